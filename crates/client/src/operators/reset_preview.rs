//! The effect of a planned offset reset.

use protocol::body::TopicStatsTable;

use crate::operators::admin::Move;

impl Move {
    /// Returns the number of stored messages that this move skips, or a negative number if it
    /// redelivers messages. `ranges` is the result of [`Admin::topic_stats`](crate::Admin).
    ///
    /// The count starts at the oldest stored message if the group has no commit, or if retention
    /// has deleted the message at the committed offset.
    pub fn distance(&self, ranges: &TopicStatsTable) -> i64 {
        let first = ranges.offset_table.get(&self.queue).map_or(0, |range| range.min_offset);
        self.to - self.from.unwrap_or(first).max(first)
    }
}

#[cfg(test)]
mod tests {
    use message::MessageQueue;
    use protocol::body::TopicOffset;

    use super::*;

    #[test]
    fn distance_excludes_deleted_messages() {
        let queue = MessageQueue::new("T", "broker-a", 0);
        let range = TopicOffset { min_offset: 100, max_offset: 130, ..TopicOffset::default() };
        let ranges = TopicStatsTable { offset_table: [(queue.clone(), range)].into() };
        for (from, to, expected) in
            [(None, 100, 0), (None, 130, 30), (Some(40), 130, 30), (Some(120), 100, -20)]
        {
            assert_eq!(Move { queue: queue.clone(), from, to }.distance(&ranges), expected);
        }
    }
}
