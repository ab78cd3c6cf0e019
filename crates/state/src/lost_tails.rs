//! The queue ends at which leaders continued after the log may have lost a visible tail.
//!
//! New messages reuse the offsets of the lost ones. A consumer's offset after such an end is therefore
//! valid only up to the [`Progress`] that its group has made since the loss.

use serde::{Deserialize, Serialize};

use crate::hash::{self, Hashed};
use crate::table::{QueueKey, QueueTable, Table, queue_key, split};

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
    /// Records the progress of consumers that have a valid offset, by `topic@consumer` and queue ID.
    Resume {
        #[serde(default)]
        consumers: Vec<(QueueKey, Progress)>,
    },
    /// Forgets all losses.
    Clear,
}

/// A fact about a loss, with the time at which a leader recorded that fact.
///
/// A note is stored as the [`Progress`] of a key that no consumer can have. Version 0.3.0 therefore
/// replicates it, saves it and computes the same digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TailNote<'a> {
    /// The leader has recorded the loss.
    Recorded,
    /// Another log has served the consumers, so even an offset before a queue's end can be stale.
    ForeignOffsets,
    /// This topic was created after the loss.
    LaterTopic(&'a str),
    /// This group was created after the loss.
    LaterGroup(&'a str),
}

impl TailNote<'_> {
    /// Returns the change that stores this note. It has no effect unless `loss` is the latest loss.
    pub fn change(self, loss: u64, now_ms: u64) -> TailChange {
        TailChange::Resume { consumers: vec![(self.key(), Progress::new(loss, now_ms as i64))] }
    }

    fn key(self) -> QueueKey {
        let name = match self {
            Self::Recorded => "recorded".to_owned(),
            Self::ForeignOffsets => "foreign offsets".to_owned(),
            Self::LaterTopic(topic) => format!("topic {topic}"),
            Self::LaterGroup(group) => format!("group {group}"),
        };
        (name, -1)
    }
}

/// The verified progress of a group or a broadcast host in one queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Progress {
    /// The loss after which the consumer has resumed.
    pub loss: u64,
    /// The highest offset at which any client may continue, or [`Progress::UNLIMITED`].
    pub end: i64,
    /// A hash of the last client that pulled at a valid offset. That client may continue anywhere.
    pub client: Option<u32>,
}

impl Hashed for Progress {
    fn hashed(&self) -> u64 {
        hash::of_entries([(self.loss, (self.end, self.client.unwrap_or(0)))])
    }
}

impl Progress {
    /// The end for a consumer whose commits do not show its progress.
    pub const UNLIMITED: i64 = i64::MAX;

    /// Creates the progress of a consumer that resumes at `end`.
    pub fn new(loss: u64, end: i64) -> Self {
        Self { loss, end, client: None }
    }

    /// Raises the end to a verified `offset`, which also replaces an unlimited end.
    pub fn advance(&mut self, offset: i64) {
        self.end = if self.end == Self::UNLIMITED { offset } else { self.end.max(offset) };
    }
}

/// The recent losses, and the consumers that have resumed since.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LostTails {
    takeover: u64,
    /// The queue ends by loss, topic and queue ID.
    losses: Table<u64, QueueTable>,
    staged: (u64, QueueTable),
    /// The progress by `topic@consumer` and queue ID.
    progress: QueueTable<Progress>,
}

impl Hashed for LostTails {
    fn hashed(&self) -> u64 {
        ((self.takeover, &self.losses), (&self.staged, &self.progress)).hashed()
    }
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

    /// Returns the time of the latest loss in ms, unless only version 0.3.0 has led since.
    pub fn recorded_ms(&self) -> Option<u64> {
        self.progress(&TailNote::Recorded.key()).map(|note| note.end as u64)
    }

    /// Returns true if a loss has left no message in any queue, as on an empty volume.
    pub fn has_total_loss(&self) -> bool {
        self.losses.values().any(|ends| ends.is_empty())
    }

    /// Returns the latest loss, unless the topic or the group was created after that loss.
    pub fn latest_for(&self, topic: &str, group: &str) -> Option<u64> {
        self.latest().filter(|loss| *loss > self.created_after(topic, group))
    }

    /// Returns the last loss that precedes the topic or the group, or 0.
    fn created_after(&self, topic: &str, group: &str) -> u64 {
        let of_topic = self.loss_of(TailNote::LaterTopic(topic));
        of_topic.max(self.loss_of(TailNote::LaterGroup(group))).unwrap_or(0)
    }

    fn loss_of(&self, note: TailNote<'_>) -> Option<u64> {
        self.progress.get_in(&note.key()).map(|note| note.loss)
    }

    /// Returns the progress of `consumer` since the latest loss.
    pub fn progress(&self, consumer: &QueueKey) -> Option<Progress> {
        let progress = self.progress.get_in(consumer)?;
        (Some(progress.loss) == self.latest()).then_some(*progress)
    }

    /// Returns the highest offset that `consumer` can trust in its queue of `topic`, or `None` if all
    /// offsets are valid.
    pub fn trusted_end(&self, topic: &str, consumer: &QueueKey) -> Option<i64> {
        let lowest_end_after = |loss: u64| {
            let end = |ends: &QueueTable| ends.get(topic)?.get(&consumer.1).copied();
            self.losses.range(loss + 1..).map(|(_, ends)| end(ends).unwrap_or(0)).min()
        };
        self.latest()?;
        // The key of a broadcast host continues with its address.
        let group = split(&consumer.0).and_then(|(_, rest)| rest.split(' ').next());
        let never_lost = lowest_end_after(self.created_after(topic, group.unwrap_or_default()))?;
        let Some(progress) = self.progress.get_in(consumer) else { return Some(never_lost) };
        let verified =
            progress.end.min(lowest_end_after(progress.loss).unwrap_or(Progress::UNLIMITED));
        let has_foreign_offsets = self.loss_of(TailNote::ForeignOffsets).is_some();
        let end = if has_foreign_offsets { verified } else { never_lost.max(verified) };
        (verified != Progress::UNLIMITED).then_some(end)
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
            TailChange::Resume { consumers } => {
                for (consumer, progress) in consumers {
                    self.advance(consumer, *progress);
                }
            }
            TailChange::Clear => *self = Self { takeover: self.takeover, ..Self::default() },
        }
    }

    /// Records that an operator or the broker has chosen a group's offset.
    pub(crate) fn resume(&mut self, (topic, group, queue_id): (&str, &str, i32), end: i64) {
        if let Some(loss) = self.latest() {
            self.advance(&queue_key(topic, group, queue_id), Progress::new(loss, end));
        }
    }

    fn advance(&mut self, consumer: &QueueKey, newer: Progress) {
        let known = self.progress(consumer);
        let mut progress = known.unwrap_or(newer);
        progress.advance(newer.end);
        progress.client = newer.client.or(progress.client);
        if Some(newer.loss) == self.latest() && known != Some(progress) {
            self.progress.insert_in(consumer, progress);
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
            tails.resume(("T", &format!("g{loss}"), 0), Progress::UNLIMITED);
            tails.resume(("T", "slow", 0), 15);
        }
        let tails: LostTails = serde_json::from_value(serde_json::json!(tails)).unwrap();
        let end = |group| tails.trusted_end("T", &queue_key("T", group, 0));
        assert_eq!(["absent", "g1", "g4", "g6"].map(end), [Some(10), Some(10), Some(50), None]);
        assert_eq!(tails.trusted_end("U", &queue_key("U", "g6", 0)), Some(0));
        assert_eq!(end("slow"), Some(15));
        assert_eq!(tails.losses.size(), LOSSES_MAX);
    }

    #[test]
    fn later_group_is_checked_only_against_the_losses_after_its_creation() {
        let mut tails = LostTails::default();
        let ends = |tails: &LostTails| {
            ["old", "new", "new 10.0.0.1"]
                .map(|name| tails.trusted_end("T", &queue_key("T", name, 0)))
        };
        tails.apply(&stage(1));
        tails.apply(&TailChange::Add { loss: 1, takeover: 0 });
        tails.apply(&TailNote::LaterGroup("new").change(1, 7));
        assert_eq!(ends(&tails), [Some(10), None, None]);
        tails.apply(&stage(2));
        tails.apply(&TailChange::Add { loss: 2, takeover: 0 });
        assert_eq!(ends(&tails), [Some(10), Some(20), Some(20)]);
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
