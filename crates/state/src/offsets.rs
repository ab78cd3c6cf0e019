//! The table of committed consumer offsets and its `consumerOffset.json` format.
//!
//! A commit may move an offset backwards, because a reset is also a commit. An offset that was
//! never committed is absent rather than 0.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use message::{group, topic};
use protocol::body::{BodyError, ConsumerOffsetSerializeWrapper};

use crate::table::{QueueKey, QueueTable, Scope, Table, queue_key, split};
use crate::{Action, Effect, Effects, Fences, GroupOffset, PopChange, PopState};

/// The progress of all groups.
#[derive(Clone, Debug, Default)]
pub struct Offsets {
    /// The committed offsets.
    pub committed: QueueTable,
    /// The target of each reset that the queue's consumer has not picked up yet.
    pub pending_resets: QueueTable,
    /// The state of each queue that a group pops. Any other change of the queue's offset drops it.
    pub pops: QueueTable<PopState>,
    /// The positions of the resets and deletions.
    pub fences: Fences,
}

impl Offsets {
    /// Returns the offset that `group` committed for the queue, if any.
    pub fn get(&self, topic: &str, group: &str, queue_id: i32) -> Option<i64> {
        self.committed.get_in(&queue_key(topic, group, queue_id)).copied()
    }

    /// Returns the group's POP state in the queue, if the group pops that queue.
    pub fn pop_state(&self, topic: &str, group: &str, queue_id: u32) -> Option<&PopState> {
        self.pops.get_in(&queue_key(topic, group, i32::try_from(queue_id).ok()?))
    }

    /// Returns true if the group last consumed a queue of the topic with POP.
    pub fn has_popped(&self, topic: &str, group: &str) -> bool {
        self.pops.contains_key(&queue_key(topic, group, 0).0)
    }

    /// Returns the topic and ID of each queue that any group pops.
    pub fn popped_queues(&self) -> BTreeSet<(String, u32)> {
        let mut popped = BTreeSet::new();
        for (key, queues) in self.pops.iter() {
            let Some((topic, _)) = split(key) else { continue };
            popped.extend(queues.keys().map(|queue_id| (topic.to_owned(), *queue_id as u32)));
        }
        popped
    }

    /// Returns the number of POP leases.
    pub fn lease_count(&self) -> usize {
        self.pops.values().flat_map(|queues| queues.values()).map(|it| it.leases.size()).sum()
    }

    /// Returns the target of the queue's pending reset, if any.
    pub fn pending_reset(&self, topic: &str, group: &str, queue_id: i32) -> Option<i64> {
        // Every pull and commit gets here, so avoid building the key.
        if self.pending_resets.is_empty() {
            return None;
        }
        self.pending_resets.get_in(&queue_key(topic, group, queue_id)).copied()
    }

    /// Returns a group's committed offsets in a topic, by queue ID.
    pub fn of(&self, topic: &str, group: &str) -> BTreeMap<i32, i64> {
        self.committed.get(&queue_key(topic, group, 0).0).map(to_map).unwrap_or_default()
    }

    /// Returns true if the group has committed an offset in any queue of the topic.
    pub fn has_any(&self, topic: &str, group: &str) -> bool {
        self.committed.get(&queue_key(topic, group, 0).0).is_some_and(|queues| !queues.is_empty())
    }

    /// Returns the topics in which a group has committed offsets.
    pub fn topics_of(&self, group: &str) -> Vec<String> {
        // Comparing the suffix is cheaper than searching every key for its separator.
        let keys = self.committed.keys().filter(|key| key.ends_with(group));
        let keys = keys.filter_map(|key| split(key));
        keys.filter(|(_, of)| *of == group).map(|(topic, _)| topic.to_owned()).collect()
    }

    /// Returns the topics that start with `prefix` and in which a group has committed offsets.
    pub fn topics_with_prefix(&self, prefix: &str, group: &str) -> Vec<String> {
        let keys = self.committed.range(prefix.to_owned()..).map(|(key, _)| key);
        let keys = keys.take_while(|key| key.starts_with(prefix)).filter_map(|key| split(key));
        keys.filter(|(_, of)| *of == group).map(|(topic, _)| topic.to_owned()).collect()
    }

    /// Returns the topics with committed offsets for every group, in one pass.
    pub fn topics_by_group(&self) -> BTreeMap<String, Vec<String>> {
        let mut all: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (topic, group) in self.committed.keys().filter_map(|key| split(key)) {
            all.entry(group.to_owned()).or_default().push(topic.to_owned());
        }
        all
    }

    /// Returns the groups that have committed offsets in a topic.
    pub fn groups_of(&self, topic: &str) -> Vec<String> {
        // The keys of one topic are adjacent in sort order.
        let keys = self.committed.range(format!("{topic}@")..).map(|(key, _)| split(key));
        let same = keys.map_while(|key| key.filter(|(of, _)| *of == topic));
        same.map(|(_, group)| group.to_owned()).collect()
    }

    /// Returns all committed offsets.
    pub fn all(&self) -> impl Iterator<Item = GroupOffset> {
        self.committed.entries().filter_map(|((key, id), offset)| {
            split(&key).map(|(topic, group)| GroupOffset::new(topic, group, id, *offset))
        })
    }

    /// Returns true if `other` is an unchanged clone. Takes constant time.
    pub fn is_same(&self, other: &Self) -> bool {
        self.committed.ptr_eq(&other.committed)
            && self.pending_resets.ptr_eq(&other.pending_resets)
            && self.pops.ptr_eq(&other.pops)
            && self.fences.is_same(&other.fences)
    }

    /// Records a commit. A negative offset is ignored, because some clients use it to mean "no
    /// offset yet".
    pub(crate) fn commit(&mut self, key: QueueKey, offset: i64) -> Option<Effect<'static>> {
        if offset < 0 || key.1 < 0 {
            return None;
        }
        if self.pops.get_in(&key).is_some_and(|pop| pop.committed_offset() != offset as u64) {
            self.pops.remove_in(&key);
        }
        if self.committed.get_in(&key) != Some(&offset) {
            self.committed.insert_in(&key, offset);
        }
        Some(Effect::Committed(key, offset))
    }

    /// Applies a POP change, and commits the offset of the oldest unacknowledged message.
    pub(crate) fn apply_pop(&mut self, change: &PopChange, effects: &mut Effects<'_>) {
        let key = queue_key(&change.topic, &change.group, change.queue_id as i32);
        let state = match (&change.action, self.pops.get_in(&key).cloned()) {
            (Action::Create(start), known) => {
                // Pop consumers cache no offsets, so they need no redirection.
                self.pending_resets.remove_in(&key);
                effects.push(Effect::ResetEnded(key.clone()));
                let next = self.committed.get_in(&key).map_or(*start, |at| (*at).max(0) as u64);
                known.unwrap_or_else(|| PopState::new(change.generation, next))
            }
            (Action::Update(update), Some(mut state)) if state.generation == change.generation => {
                state.apply(update);
                state
            }
            (Action::Update(_), _) => return,
        };
        let offset = state.committed_offset() as i64;
        self.pops.insert_in(&key, state);
        effects.extend(self.commit(key, offset));
    }

    /// Records a commit unless the queue has a higher offset.
    pub(crate) fn raise(&mut self, key: QueueKey, offset: i64) -> Option<Effect<'static>> {
        let offset = self.committed.get_in(&key).map_or(offset, |known| offset.max(*known));
        self.commit(key, offset)
    }

    /// Commits `offset` for an operator. The reset is pending until [`Offsets::end_reset`].
    pub(crate) fn reset(&mut self, key: QueueKey, offset: i64) -> Effect<'static> {
        self.commit(key.clone(), offset);
        self.pops.remove_in(&key);
        self.pending_resets.insert_in(&key, offset);
        Effect::ResetStarted(key, offset)
    }

    /// Ends the queue's pending reset if its target is `offset`.
    pub(crate) fn end_reset(&mut self, key: QueueKey, offset: i64) -> Option<Effect<'static>> {
        self.pending_resets.get_in(&key).filter(|target| **target == offset)?;
        self.pending_resets.remove_in(&key);
        Some(Effect::ResetEnded(key))
    }

    /// Removes all offsets of a topic or a group.
    pub(crate) fn delete<'a>(&mut self, scope: Scope<'a>) -> Effect<'a> {
        self.committed.retain(|key, _| !scope.contains(key));
        self.pending_resets.retain(|key, _| !scope.contains(key));
        self.pops.retain(|key, _| !scope.contains(key));
        Effect::OffsetsDeleted(scope)
    }

    /// Returns the table with every offset clamped to the end of its queue, and the number of
    /// offsets that were lowered.
    ///
    /// A file that was not written from the log can have offset 9 although a power failure has
    /// truncated the queue to 5. At offset 9, the group would skip the new messages 5 to 8.
    pub fn lowered_to(&self, end_of: impl Fn(&str, i32) -> i64) -> (Self, usize) {
        let (mut lowered, mut count) = (self.clone(), 0);
        for (key, offset) in self.committed.entries() {
            let end = end_of(split(&key.0).map_or(&key.0, |(topic, _)| topic), key.1);
            if let Some(pop) = self.pops.get_in(&key).filter(|pop| pop.next as i64 > end) {
                // The leases and acknowledgements of the remaining messages stay valid. Even a state
                // without leases must remain, because a master can still recover the log's tail,
                // whose acknowledgements apply only to this generation.
                lowered.pops.insert_in(&key, pop.truncated_to(end as u64));
            }
            if *offset > end {
                lowered.committed.insert_in(&key, end);
                count += 1;
            }
        }
        (lowered, count)
    }

    /// Returns the table without its transaction progress, so that the next leader scans all half
    /// messages and op records.
    pub fn with_transactions_rewound(mut self) -> Self {
        for topic in [topic::TRANS_HALF, topic::TRANS_OP_HALF] {
            if self.get(topic, group::TRANSACTION, 0).is_some() {
                self.commit(queue_key(topic, group::TRANSACTION, 0), 0);
            }
        }
        self
    }

    /// Encodes `consumerOffset.json`, which is also the response body of GET_ALL_CONSUMER_OFFSET.
    pub fn to_json(&self) -> Bytes {
        let table = self.committed.iter().map(|(key, queues)| (key.clone(), to_map(queues)));
        ConsumerOffsetSerializeWrapper { offset_table: table.collect() }.encode()
    }

    /// Reads `consumerOffset.json`.
    pub fn from_json(text: &[u8]) -> Result<Self, BodyError> {
        let table = ConsumerOffsetSerializeWrapper::decode(text)?.offset_table.into_iter();
        let committed = table.map(|(key, queues)| (key, Table::from_iter(queues))).collect();
        Ok(Self { committed, ..Self::default() })
    }
}

fn to_map(queues: &Table<i32, i64>) -> BTreeMap<i32, i64> {
    queues.iter().map(|(id, offset)| (*id, *offset)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uncommitted_offset_is_absent() {
        let mut offsets = Offsets::default();
        offsets.commit(queue_key("T", "g", 0), 7);
        assert_eq!(offsets.get("T", "g", 0), Some(7));
        assert_eq!(offsets.get("T", "g", 1), None);
        assert_eq!(offsets.get("T", "h", 0), None);
    }

    #[test]
    fn only_a_different_offset_counts_as_a_change() {
        let mut offsets = Offsets::default();
        for (offset, is_same) in [(7, false), (7, true), (3, false)] {
            let before = offsets.clone();
            offsets.commit(queue_key("T", "g", 0), offset);
            assert_eq!(
                (offsets.is_same(&before), offsets.get("T", "g", 0)),
                (is_same, Some(offset))
            );
        }
    }

    #[test]
    fn pop_update_is_ignored_after_its_state_was_dropped() {
        let change = |generation, action| PopChange {
            topic: "T".into(),
            group: "g".into(),
            queue_id: 0,
            generation,
            action,
        };
        let advance =
            |next| change(1, Action::Update(crate::Update { next, ..Default::default() }));
        type Edit = fn(&mut Offsets);
        let drops: [(Edit, i64); 4] = [
            (|it| _ = it.reset(queue_key("T", "g", 0), 5), 5),
            (|it| _ = it.commit(queue_key("T", "g", 0), 4), 4),
            (|it| _ = it.delete(Scope::Group("g")), 0),
            (|it| _ = it.delete(Scope::Topic("T")), 0),
        ];
        for (drop_state, expected) in drops {
            let mut offsets = Offsets::default();
            offsets.apply_pop(&change(1, Action::Create(2)), &mut Vec::new());
            offsets.apply_pop(&advance(5), &mut Vec::new());
            assert_eq!(offsets.get("T", "g", 0), Some(5));
            drop_state(&mut offsets);
            offsets.apply_pop(&change(2, Action::Create(0)), &mut Vec::new());
            offsets.apply_pop(&advance(9), &mut Vec::new());
            assert_eq!(offsets.get("T", "g", 0), Some(expected));
        }
    }

    #[test]
    fn truncated_queue_keeps_its_earlier_acknowledgements() {
        let mut offsets = Offsets::default();
        let leases = [2, 8].map(|offset| (offset, crate::Lease::default())).into_iter().collect();
        offsets.commit(queue_key("T", "g", 0), 2);
        offsets.pops.insert_in(&queue_key("T", "g", 0), PopState { leases, ..PopState::new(1, 9) });
        let (lowered, _) = offsets.lowered_to(|_, _| 6);
        let pop = lowered.pop_state("T", "g", 0).expect("offsets 3 to 5 are acknowledged");
        assert_eq!((pop.committed_offset(), pop.next, pop.leases.size()), (2, 6, 1));
    }

    #[test]
    fn acknowledgements_in_a_recovered_tail_apply_to_a_lowered_queue() {
        let apply = |offsets: &mut Offsets, action| {
            let (topic, group) = ("T".into(), "g".into());
            let change = PopChange { topic, group, queue_id: 0, generation: 1, action };
            offsets.apply_pop(&change, &mut Vec::new());
        };
        let put = [3, 4].map(|offset| (offset, crate::Lease::default())).to_vec();
        let tail = [
            Action::Update(crate::Update { next: 5, put, ..Default::default() }),
            Action::Update(crate::Update { next: 5, remove: vec![3], ..Default::default() }),
        ];
        let mut offsets = Offsets::default();
        apply(&mut offsets, Action::Create(3));
        tail.iter().for_each(|action| apply(&mut offsets, action.clone()));
        let (mut lowered, _) = offsets.lowered_to(|_, _| 3);
        assert_eq!(lowered.get("T", "g", 0), Some(3));
        tail.into_iter().for_each(|action| apply(&mut lowered, action));
        assert_eq!(lowered.get("T", "g", 0), Some(4));
        assert_eq!(lowered.pop_state("T", "g", 0), offsets.pop_state("T", "g", 0));
    }

    #[test]
    fn popped_queues_omit_the_queues_that_are_only_pulled() {
        let mut offsets = Offsets::default();
        offsets.commit(queue_key("T", "pulling", 0), 2);
        for group in ["g", "g@home"] {
            offsets.pops.insert_in(&queue_key("T", group, 1), PopState::new(1, 9));
        }
        assert_eq!(offsets.popped_queues(), BTreeSet::from([("T".to_owned(), 1)]));
    }

    #[test]
    fn file_round_trips() {
        let mut offsets = Offsets::default();
        offsets.commit(queue_key("T", "g", 10), 3);
        offsets.commit(queue_key("T", "g", 2), 5);
        assert_eq!(offsets.to_json(), r#"{"offsetTable":{"T@g":{2:5,10:3}}}"#);
        let read = Offsets::from_json(&offsets.to_json()).expect("the output parses");
        assert_eq!((read.get("T", "g", 2), read.get("T", "g", 10)), (Some(5), Some(3)));
    }

    #[test]
    fn an_offset_beyond_the_end_of_its_queue_is_lowered_to_it() {
        let mut offsets = Offsets::default();
        offsets.commit(queue_key("T", "g", 0), 9);
        offsets.commit(queue_key("T", "g", 1), 2);
        let (offsets, count) = offsets.lowered_to(|topic, _| if topic == "T" { 5 } else { 0 });
        assert_eq!(count, 1);
        assert_eq!((offsets.get("T", "g", 0), offsets.get("T", "g", 1)), (Some(5), Some(2)));
    }

    #[test]
    fn looks_up_and_removes_by_topic_and_group() {
        let mut offsets = Offsets::default();
        for (topic, group) in [("T", "g"), ("T", "g@home"), ("T-2", "g"), ("T%", "h"), ("U", "h")] {
            offsets.commit(queue_key(topic, group, 0), 4);
        }
        assert_eq!(offsets.groups_of("T"), ["g", "g@home"]);
        assert_eq!(offsets.topics_of("g"), ["T-2", "T"]);
        assert_eq!(offsets.of("T", "g"), [(0, 4)].into());
        let before = offsets.clone();
        offsets.delete(Scope::Topic("T"));
        assert_eq!((offsets.topics_of("g"), offsets.groups_of("T").len()), (vec!["T-2".into()], 0));
        offsets.delete(Scope::Group("h"));
        assert!(!offsets.is_same(&before));
        assert!(offsets.topics_of("h").is_empty());
    }

    #[test]
    fn a_group_with_the_separator_in_its_name_keeps_its_offsets() {
        let mut offsets = Offsets::default();
        offsets.commit(queue_key("T", "g@home", 0), 4);
        assert_eq!(offsets.lowered_to(|topic, _| if topic == "T" { 5 } else { 0 }).1, 0);
    }
}
