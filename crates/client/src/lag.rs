//! Aggregates per-queue broker statistics into consumer lag per group and topic.

use std::collections::BTreeMap;

use protocol::body::{ConsumeStatsList, OffsetWrapper};

/// The lag of a consumer group in one topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    /// The number of messages that the group has not consumed yet.
    pub messages: i64,
    /// The store time of the last message that the group consumed, in milliseconds since the Unix
    /// epoch, or 0 if it has not consumed any.
    pub consumed_to_ms: i64,
}

impl Lag {
    /// Adds the lag of one queue.
    pub fn add(&mut self, offsets: &OffsetWrapper) {
        self.messages += (offsets.broker_offset - offsets.consumer_offset).max(0);
        self.consumed_to_ms = self.consumed_to_ms.max(offsets.last_timestamp);
    }

    /// Adds one broker's statistics to `lags`, which is keyed by group and topic.
    pub fn add_all(lags: &mut BTreeMap<(String, String), Lag>, list: &ConsumeStatsList) {
        for (group, topics) in list.consume_stats_list.iter().flatten() {
            for (queue, offsets) in topics.iter().flat_map(|stats| &stats.offset_table) {
                lags.entry((group.clone(), queue.topic.clone())).or_default().add(offsets);
            }
        }
    }
}
