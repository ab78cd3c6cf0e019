//! The replicated POP state of one consumer group in one queue, and the log records that change it.
//!
//! *Invariant:* the group's committed offset never
//! passes an unacknowledged message. Dropping the state can therefore cause redeliveries, but never
//! skips a message.

use serde::{Deserialize, Serialize};

use crate::hash::{self, Hashed};
use crate::table::Table;

/// A change to one group's POP state in one queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(missing_docs, reason = "the type describes its fields")]
pub struct PopChange {
    pub topic: String,
    pub group: String,
    pub queue_id: u32,
    /// The [`PopState::generation`] that the change creates or updates.
    pub generation: u64,
    pub action: Action,
}

/// The effect of a [`PopChange`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Action {
    /// Creates the state unless it exists. The state starts at the group's committed offset, or at
    /// this offset if the group has none.
    Create(u64),
    /// Updates the state, unless the state has been dropped since the leader read it.
    Update(Update),
}

/// The result of a pop, an acknowledgement or a visibility change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Update {
    /// The new [`PopState::next`].
    pub next: u64,
    /// The new [`PopState::attempt_id`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempt_id: Option<String>,
    /// The new and changed leases, with their offsets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub put: Vec<(u64, Lease)>,
    /// The offsets of the messages that are never delivered again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remove: Vec<u64>,
}

/// One group's progress in one queue. Every message before `next` either has a lease or is done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PopState {
    /// A random ID. An offset reset or a deletion drops the state, and the next state has another
    /// ID. An update that was decided before the reset is therefore ignored.
    pub generation: u64,
    /// The first offset that has never been popped.
    pub next: u64,
    /// The `attemptId` of the last ordered pop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempt_id: Option<String>,
    /// The leases by offset. The first lease is never acknowledged.
    #[serde(default, skip_serializing_if = "rpds::RedBlackTreeMap::is_empty")]
    pub leases: Table<u64, Lease>,
}

/// The latest delivery of a message. It is stored as an array, because a queue can have many
/// leases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredLease", into = "StoredLease")]
pub struct Lease {
    /// The pop time in the valid receipt handle. Every delivery of a message has a higher value.
    pub handle_ms: i64,
    /// The wall-clock time at which the invisible time began.
    pub since_ms: u64,
    /// The length of the invisible time.
    pub invisible_ms: u64,
    /// The number of deliveries, including the latest.
    pub deliveries: u32,
    /// The number of earlier deliveries that count against the retry limit. An ordered message is
    /// not charged for a redelivery that an earlier message caused.
    pub failures: u32,
    /// True for an ordered message that was acknowledged before an earlier message. It is
    /// redelivered if the earlier message is.
    pub is_acknowledged: bool,
    /// True if the consumer returned the message unprocessed, so the next delivery replaces the
    /// latest one in both counts.
    pub is_suspended: bool,
}

#[derive(Serialize, Deserialize)]
struct StoredLease(
    i64,
    u64,
    u64,
    u32,
    u32,
    bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")] bool,
);

impl From<StoredLease> for Lease {
    fn from(stored: StoredLease) -> Self {
        Self {
            handle_ms: stored.0,
            since_ms: stored.1,
            invisible_ms: stored.2,
            deliveries: stored.3,
            failures: stored.4,
            is_acknowledged: stored.5,
            is_suspended: stored.6,
        }
    }
}

impl From<Lease> for StoredLease {
    fn from(it: Lease) -> Self {
        Self(
            it.handle_ms,
            it.since_ms,
            it.invisible_ms,
            it.deliveries,
            it.failures,
            it.is_acknowledged,
            it.is_suspended,
        )
    }
}

impl Hashed for Lease {
    fn hashed(&self) -> u64 {
        let Self { handle_ms, since_ms, invisible_ms, deliveries, failures, .. } = *self;
        let counts = u64::from(deliveries) << 32 | u64::from(failures);
        let flags = u64::from(self.is_acknowledged) << 1 | u64::from(self.is_suspended);
        hash::of_words([handle_ms as u64, since_ms, invisible_ms, counts, flags])
    }
}

impl Hashed for PopState {
    fn hashed(&self) -> u64 {
        let attempt = self.attempt_id.as_ref().map_or(0, String::hashed);
        hash::of_words([self.generation, self.next, attempt, self.leases.hashed()])
    }
}

impl PopState {
    /// Creates the state of a group that has consumed all messages before `next`.
    pub fn new(generation: u64, next: u64) -> Self {
        Self { generation, next, attempt_id: None, leases: Table::default() }
    }

    /// Applies an update.
    pub fn apply(&mut self, update: &Update) {
        if update.next < self.next {
            self.leases.retain(|offset, _| *offset < update.next);
        }
        self.next = update.next;
        self.attempt_id.clone_from(&update.attempt_id);
        update.put.iter().for_each(|(offset, lease)| self.leases.insert(*offset, *lease));
        for offset in &update.remove {
            self.leases.remove(offset);
        }
        while let Some((&first, Lease { is_acknowledged: true, .. })) = self.leases.first() {
            self.leases.remove(&first);
        }
    }

    /// Returns the group's committed offset, which is that of the oldest unacknowledged message.
    pub fn committed_offset(&self) -> u64 {
        self.leases.first().map_or(self.next, |(offset, _)| *offset)
    }

    /// Returns the number of messages from offset `from` onwards that are never delivered again.
    pub fn done_from(&self, from: u64) -> u64 {
        let leased = self.leases.size() - self.leases.range(..from).count();
        self.next.saturating_sub(from).saturating_sub(leased as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leased(offsets: std::ops::Range<u64>) -> PopState {
        let mut state = PopState::new(1, offsets.start);
        let put = offsets.clone().map(|offset| (offset, Lease::default())).collect();
        state.apply(&Update { next: offsets.end, put, ..Update::default() });
        state
    }

    #[test]
    fn offset_stops_at_the_oldest_unacknowledged_message() {
        let mut state = leased(5..8);
        for (offset, committed, done) in [(6, 5, 1), (5, 7, 0), (7, 8, 0)] {
            state.apply(&Update { next: 8, remove: vec![offset], ..Update::default() });
            assert_eq!((state.committed_offset(), state.done_from(committed)), (committed, done));
        }
    }

    #[test]
    fn ordered_acknowledgement_is_final_only_after_the_earlier_ones() {
        let mut state = leased(0..3);
        let acknowledged = Lease { is_acknowledged: true, ..Lease::default() };
        for (offset, remaining) in [(2, 3), (0, 2), (1, 0)] {
            state.apply(&Update {
                next: 3,
                put: vec![(offset, acknowledged)],
                ..Update::default()
            });
            assert_eq!(state.leases.size(), remaining);
        }
    }

    #[test]
    fn stored_format_is_stable() {
        let json = r#"{"generation":7,"next":9,"attemptId":"a","leases":{"4":[1,2,3,4,5,false]}}"#;
        let state: PopState = serde_json::from_str(json).unwrap();
        assert_eq!((state.leases[&4].invisible_ms, state.leases[&4].failures), (3, 5));
        assert_eq!(serde_json::to_string(&state).unwrap(), json);
    }
}
