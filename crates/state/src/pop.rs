//! The replicated POP state of one consumer group in one queue, and the log records that change it.
//!
//! *Invariant:* the group's committed offset never
//! passes an unacknowledged message. Dropping the state can therefore cause redeliveries, but never
//! skips a message.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::hash::{self, Hashed};
use crate::lease::{self, Lease, Runs};
use crate::lease_table::LeaseTable;
use crate::table::Table;

/// The number of consumers from which a state forgets those without a lease.
const CONSUMERS_PRUNED_FROM: usize = 64;
/// The maximum number of leases and removals in a merged update, which must fit into any record.
const MERGED_MAX: usize = 32;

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

impl PopChange {
    /// Returns true if both changes refer to the same state.
    pub fn has_state_of(&self, other: &Self) -> bool {
        self.generation == other.generation
            && self.queue_id == other.queue_id
            && self.topic == other.topic
            && self.group == other.group
    }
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
#[serde(from = "StoredUpdate", into = "StoredUpdate")]
pub struct Update {
    /// The new [`PopState::next`].
    pub next: u64,
    /// The new [`PopState::attempt_id`].
    pub attempt_id: Option<String>,
    /// The new and changed leases, with their offsets.
    pub put: Vec<(u64, Lease)>,
    /// The offsets of the messages that are never delivered again.
    pub remove: Vec<u64>,
    /// A name to add to [`PopState::consumers`].
    pub consumer: Option<String>,
}

impl Update {
    /// Adds the effect of the next update of the same state, or returns false and changes nothing.
    /// Neither update may lower [`PopState::next`], or lease a message that is done.
    pub fn merge(&mut self, later: &Self) -> bool {
        let len = self.put.len() + self.remove.len() + later.put.len() + later.remove.len();
        // The names of the consumers depend on the leases that exist between the two updates.
        let affects_names = self.consumer.is_some()
            || later.consumer.is_some()
            || later.put.iter().any(|(offset, _)| *offset >= self.next);
        if len > MERGED_MAX || affects_names {
            return false;
        }
        self.next = later.next;
        self.attempt_id.clone_from(&later.attempt_id);
        self.put.extend(&later.put);
        self.remove.extend(&later.remove);
        true
    }
}

/// One group's progress in one queue. Every message before `next` either has a lease or is done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredState", into = "StoredState")]
pub struct PopState {
    /// A random ID. An offset reset or a deletion drops the state, and the next state has another
    /// ID. An update that was decided before the reset is therefore ignored.
    pub generation: u64,
    /// The first offset that has never been popped.
    pub next: u64,
    /// The `attemptId` of the last ordered pop.
    pub attempt_id: Option<String>,
    /// The leases by offset. The first lease is never acknowledged.
    pub leases: LeaseTable,
    /// The names of the consumers that have leases, and of some earlier consumers.
    pub consumers: Table<u32, String>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredUpdate {
    next: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    attempt_id: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    put: Vec<(u64, Lease)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    remove: Vec<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    holders: Runs,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    consumer: Option<String>,
}

impl From<Update> for StoredUpdate {
    fn from(Update { next, attempt_id, put, remove, consumer }: Update) -> Self {
        let holders = lease::to_runs(put.iter().copied());
        Self { next, attempt_id, put, remove, holders, consumer }
    }
}

impl From<StoredUpdate> for Update {
    fn from(stored: StoredUpdate) -> Self {
        let StoredUpdate { next, attempt_id, put, remove, holders, consumer } = stored;
        let put = lease::with_runs(put.into_iter(), holders).collect();
        Self { next, attempt_id, put, remove, consumer }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredState {
    generation: u64,
    next: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    attempt_id: Option<String>,
    #[serde(default, skip_serializing_if = "LeaseTable::is_empty")]
    leases: LeaseTable,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    holders: Runs,
    #[serde(default, skip_serializing_if = "rpds::RedBlackTreeMap::is_empty")]
    consumers: Table<u32, String>,
}

impl From<PopState> for StoredState {
    fn from(PopState { generation, next, attempt_id, leases, consumers }: PopState) -> Self {
        let holders = lease::to_runs(leases.iter());
        Self { generation, next, attempt_id, leases, holders, consumers }
    }
}

impl From<StoredState> for PopState {
    fn from(stored: StoredState) -> Self {
        let StoredState { generation, next, attempt_id, leases, holders, consumers } = stored;
        let leases = lease::with_runs(leases.iter(), holders).collect();
        Self { generation, next, attempt_id, leases, consumers }
    }
}

impl Hashed for PopState {
    fn hashed(&self) -> u64 {
        let attempt = self.attempt_id.as_ref().map_or(0, String::hashed);
        hash::of_words([self.generation, self.next, attempt, self.leases.hashed()])
    }
}

impl PopState {
    /// Returns the state of a queue that has lost its messages from `end` on.
    pub(crate) fn truncated_to(&self, end: u64) -> Self {
        let leases = self.leases.iter_from(0).take_while(|(offset, _)| *offset < end).collect();
        Self { next: end, leases, ..self.clone() }
    }

    /// Creates the state of a group that has consumed all messages before `next`.
    pub fn new(generation: u64, next: u64) -> Self {
        Self {
            generation,
            next,
            attempt_id: None,
            leases: LeaseTable::default(),
            consumers: Table::default(),
        }
    }

    /// Applies an update.
    pub fn apply(&mut self, update: &Update) {
        if update.next < self.next {
            self.leases = self.leases.iter().take_while(|(at, _)| *at < update.next).collect();
        }
        self.next = update.next;
        self.attempt_id.clone_from(&update.attempt_id);
        self.leases.edit(&update.put, &update.remove);
        let done = self.leases.iter().take_while(|(_, lease)| lease.is_acknowledged);
        let done: Vec<u64> = done.map(|(offset, _)| offset).collect();
        self.leases.edit(&[], &done);
        if self.leases.is_empty() {
            self.consumers = Table::default();
        } else if let Some(name) = &update.consumer {
            self.add_consumer(name);
        }
    }

    fn add_consumer(&mut self, name: &str) {
        self.consumers.insert(lease::key_of(name), name.to_owned());
        let count = self.consumers.size();
        if count >= CONSUMERS_PRUNED_FROM && count.is_power_of_two() {
            let used: BTreeSet<u32> = self.leases.iter().map(|it| it.1.holder.consumer).collect();
            self.consumers.retain(|key, _| used.contains(key));
        }
    }

    /// Returns the group's committed offset, which is that of the oldest unacknowledged message.
    pub fn committed_offset(&self) -> u64 {
        self.leases.first().map_or(self.next, |(offset, _)| offset)
    }

    /// Returns the number of messages from offset `from` onwards that are never delivered again.
    pub fn done_from(&self, from: u64) -> u64 {
        let leased = self.leases.size() - self.leases.iter().take_while(|it| it.0 < from).count();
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
    fn holders_are_stored_but_not_hashed_and_unused_names_are_forgotten() {
        let mut state = leased(0..3);
        for name in (0..200).map(|it| format!("client-{it}")) {
            let holder = lease::Holder::new(&name, lease::Phase::Renewed);
            let put = vec![(1, Lease { holder, ..Lease::default() })];
            let update = Update { next: 3, put, consumer: Some(name.clone()), ..Update::default() };
            let json = serde_json::to_string(&update).unwrap();
            assert!(json.contains(r#""put":[[1,[0,0,0,0,0,false]]]"#), "{json}");
            state.apply(&serde_json::from_str(&json).unwrap());
            assert_eq!(state.consumers[&state.leases.get(1).unwrap().holder.consumer], name);
        }
        assert!(state.consumers.size() < CONSUMERS_PRUNED_FROM);
        assert_eq!(state.hashed(), leased(0..3).hashed());
        assert_eq!(state, serde_json::from_slice(&serde_json::to_vec(&state).unwrap()).unwrap());
    }

    /// Returns a random update that a leader could make in `state`.
    fn random_update(state: &PopState, seed: u64) -> Update {
        let draw = |salt, end| hash::of_words([seed, salt]) % end;
        let mut update = Update { next: state.next + draw(0, 2), ..Update::default() };
        update.attempt_id = (draw(1, 2) == 0).then(|| seed.to_string());
        update.consumer = (draw(2, 8) == 0).then(|| seed.to_string());
        for offset in state.leases.iter().map(|(offset, _)| offset).chain(state.next..update.next) {
            let lease = Lease { since_ms: seed, ..Lease::default() };
            match draw(3 + offset, 5) {
                0 => update.remove.push(offset),
                1 => update.put.push((offset, Lease { is_acknowledged: true, ..lease })),
                2 | 3 => update.put.push((offset, lease)),
                _ => {}
            }
        }
        update
    }

    #[test]
    fn merged_updates_have_the_effect_of_their_parts() {
        let mut separate = leased(0..9);
        let mut merged = separate.clone();
        let mut pending = Update { next: 9, ..Update::default() };
        let mut merges = 0;
        for seed in 0..3_000 {
            let update = random_update(&separate, seed);
            if pending.merge(&update) {
                merges += 1;
            } else {
                merged.apply(&std::mem::replace(&mut pending, update.clone()));
                assert_eq!(merged, separate);
            }
            separate.apply(&update);
        }
        assert!((1_000..2_500).contains(&merges), "{merges}");
        let mut full = Update { remove: vec![0; MERGED_MAX], ..Update::default() };
        assert!(!full.merge(&Update { remove: vec![1], ..Update::default() }));
    }

    #[test]
    fn stored_format_is_stable() {
        let json = r#"{"generation":7,"next":9,"attemptId":"a","leases":{"4":[1,2,3,4,5,false]}}"#;
        let state: PopState = serde_json::from_str(json).unwrap();
        assert_eq!(state.leases.get(4).map(|it| (it.invisible_ms, it.failures)), Some((3, 5)));
        assert_eq!(serde_json::to_string(&state).unwrap(), json);
    }
}
