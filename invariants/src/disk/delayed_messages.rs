//! Finds the delayed messages in a raw log, with their due times, deliveries and recalls.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::log::{LogScan, Record};
use crate::due::level_ms;

/// The internal topic of messages with a delay level. It has one queue per level.
const SCHEDULE: &str = "SCHEDULE_TOPIC_XXXX";
/// The internal topic of messages with an arbitrary delivery time.
const TIMER: &str = "rmq_sys_wheel_timer";

/// A record that stores a delayed message until it is due. It may already have been delivered.
#[derive(Clone, Copy, Debug)]
pub struct Waiting<'a> {
    /// The record in the internal topic.
    pub record: &'a Record,
    /// The due time in ms by the node's clock.
    pub due_ms: u64,
    /// The delay level, or `None` for a timer message.
    pub level: Option<u32>,
    /// The destination topic.
    pub topic: &'a str,
    /// The destination queue id.
    pub queue_id: u32,
}

impl<'a> Waiting<'a> {
    /// Interprets `record` as a delayed message. Returns `None` if it is not one or has no
    /// destination.
    pub fn of(record: &'a Record) -> Option<Self> {
        let level = match record.topic.as_str() {
            SCHEDULE => Some(record.property("DELAY")?.parse().ok()?),
            TIMER => None,
            _ => return None,
        };
        let due_ms = match level {
            Some(level) => record.store_timestamp + level_ms(level),
            None => record.property("TIMER_OUT_MS")?.parse().ok()?,
        };
        let (topic, queue_id) = (record.property("REAL_TOPIC")?, record.property("REAL_QID")?);
        Some(Self { record, due_ms, level, topic, queue_id: queue_id.parse().ok()? })
    }
}

impl Record {
    /// Returns true if this record has the content, destination, retry count and due time of
    /// `original`. A message that is overdue when it is copied may become due immediately.
    pub(crate) fn is_copy_of(&self, original: &Record) -> bool {
        let [(content, due_ms), (original_content, original_ms)] = [self, original].map(|it| {
            let (topic, due_ms) =
                Waiting::of(it).map_or((&*it.topic, 0), |it| (it.topic, it.due_ms));
            let content = (it.id, it.property("UNIQ_KEY"), it.digest, it.failures, topic);
            (content, due_ms.max(self.store_timestamp))
        });
        // A due time that is computed from a delay is rounded down.
        content == original_content && (original_ms..=original_ms + 1).contains(&due_ms)
    }
}

/// The delayed messages of a log, with their deliveries and recalls.
#[derive(Debug, Default)]
pub struct Delayed<'a> {
    /// All delayed messages, whether pending or delivered, by log offset.
    pub waiting: BTreeMap<u64, Waiting<'a>>,
    /// The records that deliver or rewrite a delayed message, in log order, each with the log
    /// offset of its source record.
    pub made: Vec<(u64, &'a Record)>,
    /// The log offsets of the delayed messages that were recalled before they were due.
    pub recalled: BTreeSet<u64>,
}

impl<'a> Delayed<'a> {
    /// Collects the delayed messages of `log`, skipping corrupt records.
    pub fn of(log: &'a LogScan) -> Self {
        let mut delayed = Self::default();
        for record in log.records.iter().filter(|record| record.is_sound()) {
            if record.property("TIMER_DEL_UNIQKEY").is_some() {
                delayed.recalled.extend(record.made_of);
                continue;
            }
            delayed.made.extend(record.made_of.map(|address| (address, record)));
            delayed.waiting.extend(Waiting::of(record).map(|found| (record.address, found)));
        }
        delayed
    }

    /// Returns the delayed messages that have not been delivered, rewritten or recalled.
    pub fn undelivered(&self) -> impl Iterator<Item = &Waiting<'a>> {
        let made = self.made.iter().map(|(of, _)| *of);
        let done: BTreeSet<u64> = made.chain(self.recalled.iter().copied()).collect();
        self.waiting.values().filter(move |waiting| !done.contains(&waiting.record.address))
    }
}

/// The deletions and purges of topics in a log, which drop delayed messages. Retention deletes a
/// dropped message without leaving a record.
#[derive(Debug, Default)]
pub(crate) struct Drops {
    /// For each topic, ranges that start at a deletion or purge. It drops the messages that are
    /// stored before the range's end, which is the topic's next creation after a deletion.
    by_topic: BTreeMap<String, Vec<Range<u64>>>,
}

impl Drops {
    /// Collects the deletions and purges of `log`.
    pub(crate) fn of(log: &LogScan) -> Self {
        let mut drops = Self::default();
        for record in log.records.iter().filter(|record| record.is_state() && record.is_sound()) {
            let offset = record.address;
            for deletion in record.changes("deleteTopic") {
                drops.of_topic(&deletion["topic"]).push(offset..u64::MAX);
            }
            for creation in record.changes("putTopic") {
                let ranges = drops.of_topic(&creation["config"]["topicName"]);
                ranges.iter_mut().for_each(|range| range.end = range.end.min(offset));
            }
            // A conditional purge affects only a topic that has already been deleted.
            let purges = record.changes("deleteMessages");
            for purge in purges.iter().filter(|purge| purge["ifAbsent"] != true) {
                drops.of_topic(&purge["topic"]).push(offset..offset);
            }
        }
        drops
    }

    fn of_topic(&mut self, name: &serde_json::Value) -> &mut Vec<Range<u64>> {
        self.by_topic.entry(name.as_str().unwrap_or_default().to_owned()).or_default()
    }

    /// Returns true if `waiting` was dropped before log offset `end`.
    pub(crate) fn contains(&self, waiting: &Waiting<'_>, end: u64) -> bool {
        let mut ranges = self.by_topic.get(waiting.topic).into_iter().flatten();
        ranges.any(|range| range.start < end && waiting.record.address < range.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delayed_log::{DelayedLog, Put};

    #[test]
    fn due_times_deliveries_and_recalls_are_decoded() {
        let mut log = DelayedLog::default();
        let first = log.put(Put::level(0, 3, 1_000));
        let second = log.put(Put::timer(1, 70_000, 1_000));
        log.put(Put { made_of: Some(first), ..Put::plain(0, 11_000) });
        let disk = log.disk();
        let delayed = Delayed::of(&disk.log);
        let dues: Vec<_> = delayed.waiting.iter().map(|(at, one)| (*at, one.due_ms)).collect();
        assert_eq!(dues, [(first, 11_000), (second, 70_000)]);
        let one = delayed.waiting[&first];
        assert_eq!((one.level, one.topic, one.queue_id), (Some(3), "t", 0));
        let left = |disk: &crate::disk::NodeDisk| -> Vec<u64> {
            Delayed::of(&disk.log).undelivered().map(|one| one.record.address).collect()
        };
        assert_eq!(left(&disk), [second]);
        log.put(Put {
            made_of: Some(second),
            ..Put::timer(1, 0, 0).with("TIMER_DEL_UNIQKEY", "u")
        });
        assert_eq!(left(&log.disk()), Vec::<u64>::new());
    }
}
