//! Checks the `expire` records of the complete log against the retention of their topics.

use std::collections::BTreeMap;

use invariants::disk::{NodeDisk, QueueKey, Record};
use invariants::ledger::Fault;
use serde_json::Value;
use sim_capsule::Plan;

use super::director::Director;
use super::servers::Role;
use crate::outcome::BrokenInvariant;

/// How long a leader may use a retention after a record has replaced it, in ms. The record can wait
/// for a quorum.
const COMMIT_MS_MAX: u64 = 30_000;
/// The time within which a message expires when there are no faults, in ms.
const LATE_MS_MAX: u64 = 45_000;

/// The complete log of a broker name, with the true time of each record.
pub(super) struct CompleteLog {
    pub(super) records: Vec<(u64, Record)>,
    /// See [`invariants::Watch::adopted_tier_records`].
    pub(super) adopted_tier_records: Vec<(u64, Record)>,
    /// The true time at which the log was read.
    pub(super) now_ms: u64,
    /// The highest log start of a replica.
    start: u64,
}

impl CompleteLog {
    /// Returns the current log, or `None` if the run is beyond the fault budget.
    pub(super) fn of(director: &mut Director, name: &str) -> Option<Self> {
        director.observer.catch_up();
        let brokers =
            director.servers().filter(|it| matches!(&it.role, Role::Broker(it) if it.name == name));
        let disk =
            |node: &sim::Node| NodeDisk::new(node.name(), director.control.disk_image(node).cache);
        let disks: Vec<NodeDisk> = brokers.map(|server| disk(&server.node)).collect();
        let records = director.observer.watch().complete_log(name, &disks)?;
        Some(Self {
            records,
            adopted_tier_records: director.observer.watch().adopted_tier_records(name, &disks),
            now_ms: director.control.now_true_ms(),
            start: disks.iter().map(|disk| disk.log.start).max()?,
        })
    }

    /// Returns the part of the log before the offset `end`.
    pub(super) fn until(&self, end: u64) -> Self {
        let records = self.records.iter().filter(|(_, record)| record.address < end);
        let adopted_tier_records = self.adopted_tier_records.clone();
        Self { records: records.cloned().collect(), adopted_tier_records, ..*self }
    }

    /// Returns the changes of one kind, each with its true time.
    pub(super) fn changes(&self, kind: &str) -> Vec<(u64, Value)> {
        let of_record = |(at_ms, record): &(u64, Record)| {
            Vec::from_iter(record.changes(kind).into_iter().map(|change| (*at_ms, change)))
        };
        self.records.iter().flat_map(of_record).collect()
    }

    /// Returns the first offset that `expire` records have given each queue.
    pub(super) fn starts(&self) -> BTreeMap<QueueKey, u64> {
        let mut starts = BTreeMap::new();
        for (queue, start) in self.records.iter().flat_map(|(_, record)| record.expiries()) {
            let known = starts.entry(queue).or_default();
            *known = start.max(*known);
        }
        starts
    }

    /// Returns the messages of each queue, with their true times.
    pub(super) fn queues(&self) -> BTreeMap<QueueKey, Vec<&(u64, Record)>> {
        let mut queues = BTreeMap::<_, Vec<_>>::new();
        for it in self.records.iter().filter(|(_, record)| record.is_queued()) {
            queues.entry((it.1.topic.clone(), it.1.queue_id)).or_default().push(it);
        }
        queues
    }
}

/// The retentions that each topic has had.
pub(super) struct Retentions {
    /// The true time of each change and the new retention, in ms.
    changes: BTreeMap<String, Vec<(u64, u64)>>,
    default_ms: u64,
}

impl Retentions {
    /// Reads the retentions. `default_ms` applies to a topic without the attribute.
    pub(super) fn of(log: &CompleteLog, default_ms: u64) -> Self {
        let mut changes = BTreeMap::<_, Vec<_>>::new();
        for (at_ms, put) in log.changes("putTopic").iter().filter(|it| it.1["ifAbsent"] != true) {
            let own_ms = put["config"]["attributes"]["reserve.time"].as_str().and_then(parse_ms);
            let topic = put["config"]["topicName"].as_str().unwrap_or_default().to_owned();
            changes.entry(topic).or_default().push((*at_ms, own_ms.unwrap_or(default_ms)));
        }
        Self { changes, default_ms }
    }

    /// Returns each retention that `topic` had between `from_ms` and `to_ms`.
    pub(super) fn during(&self, topic: &str, from_ms: u64, to_ms: u64) -> Vec<u64> {
        let mut values = vec![self.default_ms];
        for (at_ms, value) in self.changes.get(topic).into_iter().flatten() {
            match *at_ms {
                at_ms if at_ms <= from_ms => values = vec![*value],
                at_ms if at_ms <= to_ms => values.push(*value),
                _ => {}
            }
        }
        values
    }

    /// Returns true if a message may have expired at `at_ms` of true time.
    pub(super) fn is_due(&self, record: &Record, at_ms: u64) -> bool {
        let values = self.during(&record.topic, at_ms - COMMIT_MS_MAX, at_ms);
        values.iter().any(|ms| record.store_timestamp.saturating_add(*ms) <= at_ms)
    }
}

/// Parses the values that the `retention` workload uses.
fn parse_ms(value: &str) -> Option<u64> {
    let unit_ms = match value.chars().last()? {
        's' => 1_000,
        'd' => 86_400_000,
        _ => 3_600_000,
    };
    Some(value.trim_end_matches(['s', 'd']).parse::<u64>().ok()? * unit_ms)
}

/// Returns true if no broker has had a clock fault.
pub(super) fn clocks_hold(director: &Director) -> bool {
    let mut faults = director.observer.watch().ledger().entries().iter();
    !faults.any(|it| it.node.starts_with("broker") && matches!(it.fault, Fault::Clock { .. }))
}

/// Checks the logs of all brokers.
pub(super) fn check(director: &mut Director, plan: &Plan) -> Option<BrokenInvariant> {
    // Only with a tier do topics without the attribute have `expire` records.
    let kept_ms = plan.brokers.first()?.kept_ms;
    let default_ms = plan.tier.as_ref().and_then(|tier| tier.default_retention_ms.or(kept_ms));
    let names = Vec::from_iter(director.observer.watch().cluster().keys().cloned());
    let now_ms = clocks_hold(director).then(|| director.control.now_true_ms())?;
    let details = names.iter().find_map(|name| {
        let log = CompleteLog::of(director, name)?;
        let retentions = Retentions::of(&log, default_ms.unwrap_or(u64::MAX));
        // Without a tier, the messages of a deleted segment need no record.
        let start = if default_ms.is_some() { 0 } else { log.start };
        find_early(&log, &retentions).or_else(|| find_late(&log, &retentions, start, now_ms))
    })?;
    Some(BrokenInvariant {
        id: "EXPIRY".to_owned(),
        sentence: "A message expires no earlier than its topic's retention, and soon afterwards."
            .to_owned(),
        details,
        events: Vec::new(),
    })
}

fn find_early(log: &CompleteLog, retentions: &Retentions) -> Option<String> {
    let queues = log.queues();
    for (at_ms, record) in &log.records {
        for (queue, start) in record.expiries() {
            let mut messages = queues.get(&queue).into_iter().flatten();
            let newest = messages.rfind(|(_, it)| it.queue_offset < start);
            runtime::sometimes!("runner: an expiry was checked", newest.is_some());
            if let Some((_, newest)) = newest.filter(|(_, it)| !retentions.is_due(it, *at_ms)) {
                let (offset, age_ms) =
                    (newest.queue_offset, at_ms.abs_diff(newest.store_timestamp));
                return Some(format!("offset {offset} of {queue:?} expired after {age_ms} ms"));
            }
        }
    }
    None
}

fn find_late(
    log: &CompleteLog,
    retentions: &Retentions,
    start: u64,
    now_ms: u64,
) -> Option<String> {
    let starts = log.starts();
    // A lease postpones expiry until its message is acknowledged.
    let mut pops = log.changes("pop");
    pops.retain(|(at_ms, _)| at_ms + LATE_MS_MAX >= now_ms);
    let was_leased = |queue: &QueueKey| {
        pops.iter().any(|(_, pop)| pop["topic"] == queue.0 && pop["queueId"] == queue.1)
    };
    let is_checked = |queue: &QueueKey| queue.0.starts_with("Traffic-") && !was_leased(queue);
    log.queues().into_iter().filter(|(queue, _)| is_checked(queue)).find_map(|(queue, messages)| {
        let first = starts.get(&queue).copied().unwrap_or(0);
        let (at_ms, oldest) =
            messages.iter().find(|(_, it)| it.queue_offset >= first && it.address >= start)?;
        let longest_ms =
            retentions.during(&queue.0, now_ms - LATE_MS_MAX, now_ms).into_iter().max()?;
        (at_ms.saturating_add(longest_ms) < now_ms - LATE_MS_MAX).then(|| {
            let (offset, age_ms) = (oldest.queue_offset, now_ms - at_ms);
            format!("offset {offset} of {queue:?} has not expired after {age_ms} ms")
        })
    })
}
