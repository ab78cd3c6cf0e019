//! The queue ends at which leaders continued after the log may have lost a visible tail.
//!
//! New messages reuse the offsets of the lost ones. A consumer's offset after such an end is therefore
//! valid only if the consumer has resumed at or before that end since the loss.

use serde::{Deserialize, Serialize};

use crate::table::{QueueKey, QueueTable, Table, queue_key};

/// The maximum number of losses. At the limit, the two oldest are merged.
const LOSSES_MAX: usize = 4;

/// A change of [`LostTails`]. Each `loss` is a number that increases with the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
#[expect(missing_docs, reason = "the variants describe their fields")]
#[non_exhaustive]
pub enum TailChange {
    /// Stages the ends of some queues, because all ends may not fit into one record.
    Stage { loss: u64, topic: String, ends: Vec<(i32, i64)> },
    /// Adds a loss with the staged ends. A queue without an end was empty.
    Add { loss: u64, takeover: u64 },
    /// Records that a consumer has a valid offset in a queue.
    Resume { loss: u64, consumer: QueueKey },
    /// Forgets all losses.
    Clear,
}

/// The recent losses, and the consumers that have resumed since.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LostTails {
    takeover: u64,
    /// The queue ends by loss, topic and queue ID.
    losses: Table<u64, QueueTable>,
    staged: (u64, QueueTable),
    /// The latest loss after which each consumer has resumed, by `topic@consumer` and queue ID.
    resumed: QueueTable<u64>,
}

impl LostTails {
    /// Returns true if the table equals its default.
    pub fn is_empty(&self) -> bool {
        self.takeover == 0 && self.losses.is_empty() && self.staged.0 == 0
    }

    /// Returns the number of the last promotion or `accept-loss` whose loss was added.
    pub fn takeover(&self) -> u64 {
        self.takeover
    }

    /// Returns the latest loss.
    pub fn latest(&self) -> Option<u64> {
        self.losses.last().map(|(loss, _)| *loss)
    }

    /// Returns the highest offset that `consumer` can trust in its queue of `topic`, or `None` if the
    /// consumer has resumed since the latest loss.
    pub fn trusted_end(&self, topic: &str, consumer: &QueueKey) -> Option<i64> {
        let resumed = self.resumed.get_in(consumer).copied().unwrap_or(0);
        let end = |ends: &QueueTable| ends.get(topic)?.get(&consumer.1).copied();
        self.losses.range(resumed + 1..).map(|(_, ends)| end(ends).unwrap_or(0)).min()
    }

    pub(crate) fn apply(&mut self, change: &TailChange) {
        match change {
            TailChange::Stage { loss, topic, ends } => {
                let mut staged = self.take_staged(*loss);
                for (id, end) in ends {
                    staged.insert_in(&(topic.clone(), *id), *end);
                }
                self.staged = (*loss, staged);
            }
            TailChange::Add { loss, takeover } => {
                let ends = self.take_staged(*loss);
                self.losses.insert(*loss, ends);
                self.takeover = *takeover;
                if self.losses.size() > LOSSES_MAX {
                    self.merge_oldest();
                }
            }
            TailChange::Resume { loss, consumer } => {
                if self.latest() == Some(*loss) {
                    self.resumed.insert_in(consumer, *loss);
                }
            }
            TailChange::Clear => *self = Self { takeover: self.takeover, ..Self::default() },
        }
    }

    /// Records that an operator or the broker has chosen a group's offset.
    pub(crate) fn resume(&mut self, topic: &str, group: &str, queue_id: i32) {
        let Some(loss) = self.latest() else { return };
        let key = queue_key(topic, group, queue_id);
        if self.resumed.get_in(&key) != Some(&loss) {
            self.resumed.insert_in(&key, loss);
        }
    }

    fn take_staged(&mut self, loss: u64) -> QueueTable {
        let (staged_loss, ends) = std::mem::take(&mut self.staged);
        if staged_loss == loss { ends } else { QueueTable::default() }
    }

    /// Keeps the lower ends under the later number, which can only cause more redeliveries.
    fn merge_oldest(&mut self) {
        let losses = self.losses.clone();
        let Some((older, newer)) = losses.first().zip(losses.iter().nth(1)) else { return };
        let mut merged = QueueTable::default();
        for (queue, end) in older.1.entries() {
            merged.insert_in(&queue, *end.min(newer.1.get_in(&queue).unwrap_or(&0)));
        }
        self.losses.remove(older.0);
        self.losses.insert(*newer.0, merged);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stage(loss: u64) -> TailChange {
        TailChange::Stage { loss, topic: "T".into(), ends: vec![(0, 10 * loss as i64)] }
    }

    #[test]
    fn consumer_returns_to_the_first_loss_that_it_missed() {
        let mut tails = LostTails::default();
        for loss in 1..=6 {
            tails.apply(&stage(loss));
            tails.apply(&TailChange::Add { loss, takeover: 0 });
            tails.resume("T", &format!("g{loss}"), 0);
        }
        let tails: LostTails = serde_json::from_value(serde_json::json!(tails)).unwrap();
        let end = |group| tails.trusted_end("T", &queue_key("T", group, 0));
        assert_eq!(["absent", "g1", "g4", "g6"].map(end), [Some(10), Some(10), Some(50), None]);
        assert_eq!(tails.trusted_end("U", &queue_key("U", "g6", 0)), Some(0));
        assert_eq!(tails.losses.size(), LOSSES_MAX);
    }

    #[test]
    fn ends_of_an_incomplete_loss_are_ignored() {
        let mut tails = LostTails::default();
        tails.apply(&stage(1));
        assert_eq!(tails.latest(), None);
        tails.apply(&TailChange::Add { loss: 2, takeover: 0 });
        assert_eq!(tails.trusted_end("T", &queue_key("T", "g", 0)), Some(0));
    }
}
