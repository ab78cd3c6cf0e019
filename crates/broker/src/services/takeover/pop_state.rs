//! Finds the messages that RocketMQ 5 would still deliver to POP consumers.
//!
//! RocketMQ commits a group's offset as soon as it pops a message. It records the popped messages
//! in a *checkpoint* record and each acknowledgement in an *ack* record. Both pass through the timer
//! topic into the revive topic, from which unacknowledged messages are copied to a retry topic.
//! hotfire reads none of these topics, so it would skip those messages.

use std::collections::{BTreeMap, BTreeSet};

use message::record::View;
use message::{property, topic};
use protocol::body::{
    ConsumerOffsetSerializeWrapper, SubscriptionGroupWrapper, TopicConfigSerializeWrapper,
};
use serde::Deserialize;
use store::rocketmq::{REVIVE_PREFIX, Unsupported};

/// The group whose offsets are those of the last processed checkpoints in the revive topic.
pub(super) const REVIVE_GROUP: &str = "CID_RMQ_SYS_REVIVE_GROUP";
/// The property that RocketMQ adds to a message in a POP retry topic.
const FIRST_POP_TIME: &str = "1ST_POP_TIME";
/// The maximum number of groups and retry topics that a refusal lists.
const LISTED_MAX: usize = 10;
const REMEDY: &str = "start RocketMQ again, stop the producers of these topics, and let the POP \
    consumers receive and acknowledge the remaining messages. Then stop RocketMQ gracefully. To \
    discard the messages instead, delete the group or the retry topic in RocketMQ";

/// The broker tables that determine which POP records are unfinished.
pub(super) struct PopTables {
    pub(super) topics: TopicConfigSerializeWrapper,
    pub(super) groups: SubscriptionGroupWrapper,
    pub(super) offsets: ConsumerOffsetSerializeWrapper,
}

/// Identifies one pop from one queue.
#[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
struct PopId {
    #[serde(rename = "c", alias = "consumerGroup")]
    group: String,
    #[serde(rename = "t", alias = "topic")]
    topic: String,
    #[serde(rename = "q", alias = "queueId")]
    queue_id: i64,
    #[serde(rename = "so", alias = "startOffset")]
    start_offset: i64,
    #[serde(rename = "pt", alias = "popTime")]
    pop_ms: i64,
}

/// The body of a checkpoint or ack record.
#[derive(Deserialize)]
struct PopRecord {
    #[serde(flatten)]
    id: PopId,
    /// In a checkpoint, the number of popped messages.
    #[serde(rename = "n", default)]
    count: u8,
    /// In a checkpoint, each message's distance from the start offset. Empty if they are
    /// consecutive.
    #[serde(rename = "d", default)]
    distances: Vec<i64>,
    /// In a checkpoint, one bit for each message that is already acknowledged.
    #[serde(rename = "bm", default)]
    acknowledged: i32,
    /// In an ack, the acknowledged offset.
    #[serde(rename = "ao", alias = "ackOffset", default)]
    ack_offset: i64,
    /// In a batch ack, the acknowledged offsets.
    #[serde(rename = "aol", alias = "ackOffsetList", default)]
    ack_offsets: Vec<i64>,
}

impl PopRecord {
    /// Returns the queue offsets of a checkpoint's unacknowledged messages.
    fn unacknowledged(&self) -> BTreeSet<i64> {
        let is_acknowledged = |number: u8| {
            self.acknowledged.checked_shr(number.into()).is_some_and(|bits| bits & 1 == 1)
        };
        let offset = |number: u8| {
            let distance = self.distances.get(usize::from(number)).copied();
            self.id.start_offset.saturating_add(distance.unwrap_or(number.into()))
        };
        (0..self.count).filter(|number| !is_acknowledged(*number)).map(offset).collect()
    }
}

/// The unfinished POP state of a log, collected record by record.
pub(super) struct UnfinishedPops<'a> {
    tables: &'a PopTables,
    /// The unacknowledged offsets of each checkpoint that RocketMQ has not processed.
    in_flight: BTreeMap<PopId, BTreeSet<i64>>,
    /// The number of unconsumed messages in each POP retry topic.
    retries: BTreeMap<String, u64>,
}

impl<'a> UnfinishedPops<'a> {
    pub(super) fn new(tables: &'a PopTables) -> Self {
        Self { tables, in_flight: BTreeMap::new(), retries: BTreeMap::new() }
    }

    /// Applies the next record of the log.
    pub(super) fn note(&mut self, view: &View<'_>) {
        let is_revive = view.topic.starts_with(REVIVE_PREFIX);
        let is_for_revive = || {
            let destination = view.property(property::REAL_TOPIC).unwrap_or_default();
            destination.starts_with(REVIVE_PREFIX.as_bytes())
        };
        if is_revive || (view.topic == topic::TIMER && is_for_revive()) {
            let is_processed = is_revive && self.is_processed(view);
            self.note_pop_record(view, is_processed);
        } else if self.is_unconsumed_retry(view) {
            *self.retries.entry(view.topic.to_owned()).or_default() += 1;
        }
    }

    fn note_pop_record(&mut self, view: &View<'_>, is_processed: bool) {
        // RocketMQ cannot use a malformed record either.
        let Ok(record) = serde_json::from_slice::<PopRecord>(view.body) else { return };
        let acknowledged = match view.property(property::TAGS).unwrap_or_default() {
            b"ck" if is_processed => {
                self.in_flight.remove(&record.id);
                return;
            }
            b"ck" => {
                let offsets = record.unacknowledged();
                self.in_flight.entry(record.id).or_insert(offsets);
                return;
            }
            b"ack" => std::slice::from_ref(&record.ack_offset),
            b"bAck" => &record.ack_offsets,
            _ => return,
        };
        if let Some(offsets) = self.in_flight.get_mut(&record.id) {
            offsets.retain(|offset| !acknowledged.contains(offset));
        }
    }

    /// Returns true if RocketMQ has processed this record of the revive topic.
    fn is_processed(&self, view: &View<'_>) -> bool {
        let queues =
            self.tables.offsets.offset_table.get(&format!("{}@{REVIVE_GROUP}", view.topic));
        let last = queues.and_then(|queues| queues.get(&(view.queue_id as i32)));
        last.is_some_and(|last| view.queue_offset.0 as i64 <= *last)
    }

    /// Returns true if the record is in an existing POP retry topic and has not been popped.
    fn is_unconsumed_retry(&self, view: &View<'_>) -> bool {
        let PopTables { topics, groups, offsets } = self.tables;
        let Some(name) = view.topic.strip_prefix(topic::RETRY_PREFIX) else { return false };
        // `%RETRY%group` is the retry topic of pull consumers, which hotfire serves.
        if view.property(FIRST_POP_TIME).is_none()
            || groups.subscription_group_table.contains_key(name)
            || !topics.topic_config_table.contains_key(view.topic)
        {
            return false;
        }
        // The name is `group_topic` or `group+topic`, and both parts may contain underscores.
        let owners = name.match_indices(['_', '+']).map(|(at, _)| &name[..at]);
        let owners = owners.filter(|group| groups.subscription_group_table.contains_key(*group));
        let committed = owners.map(|group| {
            let queues = offsets.offset_table.get(&format!("{}@{group}", view.topic));
            queues.and_then(|queues| queues.get(&(view.queue_id as i32))).copied().unwrap_or(0)
        });
        committed.max().is_some_and(|committed| view.queue_offset.0 as i64 >= committed)
    }

    /// Returns the refusal for the unfinished messages, or `None` if there are none.
    pub(super) fn unfinished(&self) -> Option<Unsupported> {
        let PopTables { topics, groups, .. } = self.tables;
        let mut counts: BTreeMap<(&str, &str), usize> = BTreeMap::new();
        for (id, offsets) in &self.in_flight {
            // RocketMQ drops the checkpoints of deleted topics and groups.
            if !offsets.is_empty()
                && topics.topic_config_table.contains_key(&id.topic)
                && groups.subscription_group_table.contains_key(&id.group)
            {
                *counts.entry((&id.group, &id.topic)).or_default() += offsets.len();
            }
        }
        let in_flight = counts.iter().map(|((group, topic), count)| {
            format!("{count} unacknowledged by group {group} in topic {topic}")
        });
        let retries =
            self.retries.iter().map(|(topic, count)| format!("{count} to retry in {topic}"));
        let mut listed: Vec<String> = in_flight.chain(retries).take(LISTED_MAX).collect();
        let unlisted = counts.len() + self.retries.len() - listed.len();
        if unlisted > 0 {
            listed.push(format!("and {unlisted} more"));
        }
        (!listed.is_empty()).then(|| Unsupported {
            feature: "POP consumption with unfinished messages",
            evidence: listed.join(", "),
            remedy: REMEDY,
        })
    }
}
