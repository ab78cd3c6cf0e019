//! The table of committed consumer offsets and its `consumerOffset.json` format.
//!
//! This module performs no I/O. A commit may move an offset backwards, because a reset is also a
//! commit. An offset that was never committed is absent rather than 0. Pull offsets are kept only
//! in memory.

use std::collections::BTreeMap;

use bytes::Bytes;
use message::{group, topic};
use protocol::body::{BodyError, ConsumerOffsetSerializeWrapper};
use serde::{Deserialize, Serialize};

use crate::pop::state::{Action, PopChange, PopState};

/// Committed offsets.
#[derive(Debug, Default)]
pub(crate) struct Offsets {
    stored: ConsumerOffsetSerializeWrapper,
    extra: ExtraOffsets,
    /// Incremented on every change, so that an unchanged table is not rewritten.
    changes: u64,
    /// The offset after the last delivered message.
    pulled: QueueTable,
    /// The pending resets to which this broker has already redirected a pull.
    redirected: QueueTable,
    /// True if the local commits have changed since they were last sent to the leader.
    has_unreported: bool,
}

/// The part of the offset table that RocketMQ's format has no field for.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ExtraOffsets {
    /// The target of each reset that the queue's consumer has not picked up yet.
    pending_resets: QueueTable,
    /// The commits that this replica accepted as a slave, and that the log does not contain yet.
    local: QueueTable,
    /// The state of each queue that a group pops. Any other change of the queue's offset drops it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pops: QueueTable<PopState>,
}

/// Offsets or other values by `topic@group` and queue ID.
type QueueTable<T = i64> = BTreeMap<String, BTreeMap<i32, T>>;

impl Offsets {
    /// Returns the offset that `group` committed for the queue, if any.
    pub(crate) fn get(&self, topic: &str, group: &str, queue_id: i32) -> Option<i64> {
        let key = key(topic, group);
        find(&self.stored.offset_table, &key, queue_id).max(find(&self.extra.local, &key, queue_id))
    }

    /// Records a commit. A negative offset is ignored, because some clients use it to mean "no
    /// offset yet".
    pub(crate) fn commit(&mut self, topic: &str, group: &str, queue_id: i32, offset: i64) {
        if offset < 0 || queue_id < 0 {
            return;
        }
        let key = key(topic, group);
        if find(&self.extra.local, &key, queue_id).is_some_and(|local| local <= offset) {
            remove(&mut self.extra.local, &key, queue_id);
            self.changes += 1;
        }
        let pop = self.extra.pops.get(&key).and_then(|queues| queues.get(&queue_id));
        if pop.is_some_and(|pop| pop.committed_offset() != offset as u64) {
            remove(&mut self.extra.pops, &key, queue_id);
        }
        let queues = self.stored.offset_table.entry(key).or_default();
        if queues.insert(queue_id, offset) != Some(offset) {
            self.changes += 1;
        }
    }

    /// Returns the group's POP state in the queue, if the group pops that queue.
    pub(crate) fn pop_state(&self, topic: &str, group: &str, queue_id: u32) -> Option<&PopState> {
        self.extra.pops.get(&key(topic, group))?.get(&i32::try_from(queue_id).ok()?)
    }

    /// Applies a POP change, and commits the offset of the oldest unacknowledged message.
    pub(crate) fn apply_pop(&mut self, change: &PopChange) {
        let PopChange { topic, group, generation, .. } = change;
        let (key, id) = (key(topic, group), change.queue_id as i32);
        let state = match &change.action {
            Action::Create(start) => {
                // Pop consumers cache no offsets, so they need no redirection.
                remove(&mut self.extra.pending_resets, &key, id);
                remove(&mut self.redirected, &key, id);
                let committed = find(&self.stored.offset_table, &key, id);
                let next = committed.map_or(*start, |offset| offset.max(0) as u64);
                let queues = self.extra.pops.entry(key).or_default();
                queues.entry(id).or_insert_with(|| PopState::new(*generation, next))
            }
            Action::Update(update) => {
                let state = self.extra.pops.get_mut(&key).and_then(|queues| queues.get_mut(&id));
                let Some(state) = state.filter(|it| it.generation == *generation) else { return };
                state.apply(update);
                state
            }
        };
        let offset = state.committed_offset() as i64;
        self.commit(topic, group, id, offset);
        self.changes += 1;
    }

    /// Records a commit unless the queue has a higher offset.
    pub(crate) fn raise(&mut self, topic: &str, group: &str, queue_id: i32, offset: i64) {
        let known = find(&self.stored.offset_table, &key(topic, group), queue_id);
        self.commit(topic, group, queue_id, known.map_or(offset, |known| known.max(offset)));
    }

    /// Commits `offset` for an operator. The reset is pending until [`Offsets::end_reset`].
    pub(crate) fn reset(&mut self, topic: &str, group: &str, queue_id: i32, offset: i64) {
        let key = key(topic, group);
        self.commit(topic, group, queue_id, offset);
        remove(&mut self.extra.local, &key, queue_id);
        remove(&mut self.extra.pops, &key, queue_id);
        remove(&mut self.redirected, &key, queue_id);
        self.pulled.entry(key.clone()).or_default().insert(queue_id, offset);
        self.extra.pending_resets.entry(key).or_default().insert(queue_id, offset);
        self.changes += 1;
    }

    /// Returns the target of the queue's pending reset, if any.
    pub(crate) fn pending_reset(&self, topic: &str, group: &str, queue_id: i32) -> Option<i64> {
        // Every pull and commit gets here, so avoid building the key.
        if self.extra.pending_resets.is_empty() {
            return None;
        }
        find(&self.extra.pending_resets, &key(topic, group), queue_id)
    }

    /// Returns the target of the queue's pending reset to the first caller only, who must then
    /// append the end of the reset to the log.
    pub(crate) fn take_reset(&mut self, topic: &str, group: &str, queue_id: i32) -> Option<i64> {
        let offset = self.pending_reset(topic, group, queue_id)?;
        let queues = self.redirected.entry(key(topic, group)).or_default();
        queues.insert(queue_id, offset).is_none().then_some(offset)
    }

    /// Lets [`Offsets::take_reset`] return each pending reset again, because the queued ends of
    /// resets are lost in a role change.
    pub(crate) fn forget_redirections(&mut self) {
        self.redirected.clear();
    }

    /// Ends the queue's pending reset if its target is `offset`.
    pub(crate) fn end_reset(&mut self, topic: &str, group: &str, queue_id: i32, offset: i64) {
        if self.pending_reset(topic, group, queue_id) == Some(offset) {
            remove(&mut self.extra.pending_resets, &key(topic, group), queue_id);
            remove(&mut self.redirected, &key(topic, group), queue_id);
            self.changes += 1;
        }
    }

    /// Records that the group has received the messages before `next`. A pull that was held during
    /// a reset is not recorded.
    pub(crate) fn record_pull(&mut self, topic: &str, group: &str, queue_id: i32, next: i64) {
        let key = key(topic, group);
        if self.pending_reset(topic, group, queue_id).is_none()
            || find(&self.redirected, &key, queue_id).is_some()
        {
            self.pulled.entry(key).or_default().insert(queue_id, next);
        }
    }

    /// Returns the offset after the last message that the group has popped, or has pulled since
    /// startup.
    pub(crate) fn pulled(&self, topic: &str, group: &str, queue_id: i32) -> Option<i64> {
        let key = key(topic, group);
        let pop = self.extra.pops.get(&key).and_then(|queues| queues.get(&queue_id));
        pop.map(|pop| pop.next as i64).max(find(&self.pulled, &key, queue_id))
    }

    /// Returns a group's committed offsets in a topic, by queue ID.
    pub(crate) fn of(&self, topic: &str, group: &str) -> BTreeMap<i32, i64> {
        self.stored.offset_table.get(&key(topic, group)).cloned().unwrap_or_default()
    }

    /// Returns true if the group has committed an offset in any queue of the topic.
    pub(crate) fn has_any(&self, topic: &str, group: &str) -> bool {
        self.stored.offset_table.get(&key(topic, group)).is_some_and(|queues| !queues.is_empty())
    }

    /// Returns the topics in which a group has committed offsets.
    pub(crate) fn topics_of(&self, group: &str) -> Vec<String> {
        let keys = self.stored.offset_table.keys().filter_map(|key| split(key));
        keys.filter(|(_, of)| *of == group).map(|(topic, _)| topic.to_owned()).collect()
    }

    /// Returns the topics that start with `prefix` and in which a group has committed offsets.
    pub(crate) fn topics_with_prefix(&self, prefix: &str, group: &str) -> Vec<String> {
        let keys = self.stored.offset_table.range(prefix.to_owned()..).map(|(key, _)| key);
        let keys = keys.take_while(|key| key.starts_with(prefix)).filter_map(|key| split(key));
        keys.filter(|(_, of)| *of == group).map(|(topic, _)| topic.to_owned()).collect()
    }

    /// Returns true if the group last consumed a queue of the topic with POP.
    pub(crate) fn has_popped(&self, topic: &str, group: &str) -> bool {
        self.extra.pops.contains_key(&key(topic, group))
    }

    /// Returns the topics with committed offsets for every group, in one pass.
    pub(crate) fn topics_by_group(&self) -> BTreeMap<String, Vec<String>> {
        let mut all: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (topic, group) in self.stored.offset_table.keys().filter_map(|key| split(key)) {
            all.entry(group.to_owned()).or_default().push(topic.to_owned());
        }
        all
    }

    /// Returns the groups that have committed offsets in a topic.
    pub(crate) fn groups_of(&self, topic: &str) -> Vec<String> {
        // The keys of one topic are adjacent in sort order.
        let keys = self.stored.offset_table.range(key(topic, "")..).map(|(key, _)| split(key));
        let same = keys.map_while(|key| key.filter(|(of, _)| *of == topic));
        same.map(|(_, group)| group.to_owned()).collect()
    }

    /// Removes all offsets of a group.
    pub(crate) fn forget_group(&mut self, group: &str) {
        self.retain(|_, of| of != group);
    }

    /// Removes all offsets in a topic.
    pub(crate) fn forget_topic(&mut self, topic: &str) {
        self.retain(|of, _| of != topic);
    }

    fn retain(&mut self, keep: impl Fn(&str, &str) -> bool) {
        let is_kept = |key: &String| split(key).is_none_or(|(topic, group)| keep(topic, group));
        let Self { stored, pulled, redirected, extra, .. } = self;
        let ExtraOffsets { pending_resets, local, pops } = extra;
        pops.retain(|key, _| is_kept(key));
        for table in [&mut stored.offset_table, pulled, redirected, pending_resets, local] {
            table.retain(|key, _| is_kept(key));
        }
        self.changes += 1;
    }

    /// Returns a counter that increases whenever the table changes.
    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    /// Clamps every offset to the end of its queue, and returns the number of offsets that were
    /// lowered.
    ///
    /// A file that was not written from the log can have offset 9 although a power failure has
    /// truncated the queue to 5. If the offset stayed at 9, the group would skip the new messages 5 to 8.
    pub(crate) fn lower_to(&mut self, end_of: impl Fn(&str, i32) -> i64) -> usize {
        let mut lowered = 0;
        for (key, queues) in &mut self.stored.offset_table {
            let topic = split(key).map_or(key.as_str(), |(topic, _)| topic);
            for (queue_id, offset) in queues {
                let end = end_of(topic, *queue_id);
                let pop = self.extra.pops.get(key).and_then(|queues| queues.get(queue_id));
                if pop.is_some_and(|pop| pop.next as i64 > end) {
                    remove(&mut self.extra.pops, key, *queue_id);
                    self.changes += 1;
                }
                if *offset > end {
                    *offset = end;
                    lowered += 1;
                }
            }
        }
        self.changes += u64::from(lowered > 0);
        lowered
    }

    /// Encodes `consumerOffset.json`, which is also the response body of GET_ALL_CONSUMER_OFFSET.
    pub(crate) fn to_json(&self) -> Bytes {
        self.stored.encode()
    }

    /// Reads `consumerOffset.json`.
    pub(crate) fn from_json(text: &[u8]) -> Result<Self, BodyError> {
        Ok(Self { stored: ConsumerOffsetSerializeWrapper::decode(text)?, ..Self::default() })
    }
}

impl Offsets {
    /// Returns the state that is saved in the file's mark.
    pub(crate) fn extra(&self) -> &ExtraOffsets {
        &self.extra
    }

    /// Replaces this table with one from a file.
    pub(crate) fn replace(&mut self, table: Self, extra: ExtraOffsets) {
        (self.stored, self.extra) = (table.stored, extra);
        self.changes += 1;
    }

    /// Replaces this table with the leader's, but keeps the local commits that the leader lacks.
    pub(crate) fn replace_with_leaders(&mut self, table: Self, extra: ExtraOffsets) {
        let mut local = std::mem::take(&mut self.extra.local);
        local.retain(|key, queues| {
            queues.retain(|id, offset| find(&table.stored.offset_table, key, *id) < Some(*offset));
            !queues.is_empty()
        });
        self.replace(table, ExtraOffsets { local, ..extra });
    }

    /// Records a commit on a slave. A commit that moves backwards is ignored, because the leader
    /// would ignore it too.
    pub(crate) fn commit_locally(&mut self, topic: &str, group: &str, queue_id: i32, offset: i64) {
        if offset >= 0 && queue_id >= 0 && self.get(topic, group, queue_id) < Some(offset) {
            self.extra.local.entry(key(topic, group)).or_default().insert(queue_id, offset);
            (self.changes, self.has_unreported) = (self.changes + 1, true);
        }
    }

    /// Encodes the local commits for the leader if they have changed since the last call, or if
    /// `again` is set.
    pub(crate) fn unreported(&mut self, again: bool) -> Option<Bytes> {
        let is_due = std::mem::take(&mut self.has_unreported) || again;
        (is_due && !self.extra.local.is_empty()).then(|| {
            let mut table = ConsumerOffsetSerializeWrapper::default();
            table.offset_table.clone_from(&self.extra.local);
            table.encode()
        })
    }

    /// Returns the topic, group, queue ID and offset of each commit in this table.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&str, &str, i32, i64)> {
        self.stored.offset_table.iter().flat_map(|(key, queues)| {
            let queues =
                split(key).into_iter().flat_map(|key| queues.iter().map(move |it| (key, it)));
            queues.map(|((topic, group), (id, offset))| (topic, group, *id, *offset))
        })
    }

    /// Resets the transaction progress, so that the next master scans all half messages and op
    /// records.
    pub(crate) fn rewind_transactions(&mut self) {
        for topic in [topic::TRANS_HALF, topic::TRANS_OP_HALF] {
            if self.get(topic, group::TRANSACTION, 0).is_some() {
                self.commit(topic, group::TRANSACTION, 0, 0);
            }
        }
    }
}

/// The simulator-only reports and checks.
impl Offsets {
    /// Returns the name and the contents of each part that is equal on all replicas.
    pub(crate) fn replicated(&self) -> [(&'static str, &dyn std::fmt::Debug); 3] {
        [
            ("consumer offsets", &self.stored.offset_table),
            ("pending resets", &self.extra.pending_resets),
            ("POP states", &self.extra.pops),
        ]
    }

    /// Returns the number of subscriptions and leases.
    pub(crate) fn entry_count(&self) -> usize {
        let pops = self.extra.pops.values().flat_map(BTreeMap::values);
        self.stored.offset_table.len() + pops.map(|it| it.leases.len()).sum::<usize>()
    }

    /// Checks that each POP state agrees with its group's committed offset.
    pub(crate) fn check_pop_states(&self) {
        for (key, queues) in &self.extra.pops {
            for (id, state) in queues {
                let (first, last) = (state.leases.first_key_value(), state.leases.last_key_value());
                let oldest = first.map_or(state.next, |(offset, _)| *offset);
                runtime::sim_assert!(
                    find(&self.stored.offset_table, key, *id) == Some(oldest as i64),
                    "the offset of {key}/{id} is not at its oldest unacknowledged message {oldest}"
                );
                runtime::sim_assert!(
                    first.is_none_or(|(_, lease)| !lease.is_acknowledged),
                    "an acknowledged message blocks {key}/{id}"
                );
                runtime::sim_assert!(
                    last.is_none_or(|(offset, _)| *offset < state.next),
                    "{key}/{id} has a lease on a message that it has not popped"
                );
                runtime::sim_assert!(
                    find(&self.extra.pending_resets, key, *id).is_none(),
                    "{key}/{id} has both leases and a pending reset"
                );
            }
        }
    }

    /// Checks that a new leader will redirect the consumers of all pending resets.
    pub(crate) fn check_no_redirections(&self) {
        runtime::sim_assert!(self.redirected.is_empty(), "a redirection outlived its role");
    }
}

fn find(table: &QueueTable, key: &str, queue_id: i32) -> Option<i64> {
    table.get(key)?.get(&queue_id).copied()
}

fn remove<T>(table: &mut QueueTable<T>, key: &str, queue_id: i32) {
    let Some(queues) = table.get_mut(key) else { return };
    queues.remove(&queue_id);
    if queues.is_empty() {
        table.remove(key);
    }
}

fn key(topic: &str, group: &str) -> String {
    [topic, "@", group].concat()
}

/// Splits a key into topic and group. A topic never contains `@`, but a group created by RocketMQ
/// may.
fn split(key: &str) -> Option<(&str, &str)> {
    key.split_once('@')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uncommitted_offset_is_absent() {
        let mut offsets = Offsets::default();
        offsets.commit("T", "g", 0, 7);
        assert_eq!(offsets.get("T", "g", 0), Some(7));
        assert_eq!(offsets.get("T", "g", 1), None);
        assert_eq!(offsets.get("T", "h", 0), None);
    }

    #[test]
    fn only_a_different_offset_counts_as_a_change() {
        let mut offsets = Offsets::default();
        offsets.commit("T", "g", 0, 7);
        offsets.commit("T", "g", 0, 7);
        assert_eq!(offsets.changes(), 1);
        offsets.commit("T", "g", 0, 3);
        assert_eq!((offsets.changes(), offsets.get("T", "g", 0)), (2, Some(3)));
    }

    #[test]
    fn a_reset_is_taken_once_and_ends_only_at_its_own_target() {
        let mut offsets = Offsets::default();
        offsets.reset("T", "g", 0, 5);
        assert_eq!([(); 2].map(|()| offsets.take_reset("T", "g", 0)), [Some(5), None]);
        offsets.reset("T", "g", 0, 2);
        offsets.end_reset("T", "g", 0, 5);
        assert_eq!(offsets.take_reset("T", "g", 0), Some(2));
        offsets.end_reset("T", "g", 0, 2);
        assert_eq!(offsets.pending_reset("T", "g", 0), None);
    }

    #[test]
    fn deleting_a_group_removes_its_pending_resets_and_pull_offsets() {
        let mut offsets = Offsets::default();
        offsets.reset("T", "g", 0, 7);
        offsets.record_pull("T", "g", 0, 9);
        let state = |it: &Offsets| (it.pending_reset("T", "g", 0), it.pulled("T", "g", 0));
        assert_eq!(state(&offsets), (Some(7), Some(7)));
        offsets.forget_group("g");
        assert_eq!(state(&offsets), (None, None));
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
        let advance = |next| {
            change(1, Action::Update(crate::pop::state::Update { next, ..Default::default() }))
        };
        type Edit = fn(&mut Offsets);
        let drops: [(Edit, i64); 5] = [
            (|it| it.reset("T", "g", 0, 5), 5),
            (|it| it.commit("T", "g", 0, 4), 4),
            (|it| assert_eq!(it.lower_to(|_, _| 3), 1), 3),
            (|it| it.forget_group("g"), 0),
            (|it| it.forget_topic("T"), 0),
        ];
        for (drop_state, expected) in drops {
            let mut offsets = Offsets::default();
            offsets.apply_pop(&change(1, Action::Create(2)));
            offsets.apply_pop(&advance(5));
            assert_eq!(offsets.get("T", "g", 0), Some(5));
            drop_state(&mut offsets);
            offsets.apply_pop(&change(2, Action::Create(0)));
            offsets.apply_pop(&advance(9));
            assert_eq!(offsets.get("T", "g", 0), Some(expected));
        }
    }

    #[test]
    fn file_round_trips() {
        let mut offsets = Offsets::default();
        offsets.commit("T", "g", 10, 3);
        offsets.commit("T", "g", 2, 5);
        assert_eq!(offsets.to_json(), r#"{"offsetTable":{"T@g":{2:5,10:3}}}"#);
        let read = Offsets::from_json(&offsets.to_json()).expect("the output parses");
        assert_eq!((read.get("T", "g", 2), read.get("T", "g", 10)), (Some(5), Some(3)));
    }

    #[test]
    fn an_offset_beyond_the_end_of_its_queue_is_lowered_to_it() {
        let mut offsets = Offsets::default();
        offsets.commit("T", "g", 0, 9);
        offsets.commit("T", "g", 1, 2);
        assert_eq!(offsets.lower_to(|topic, _| if topic == "T" { 5 } else { 0 }), 1);
        assert_eq!((offsets.get("T", "g", 0), offsets.get("T", "g", 1)), (Some(5), Some(2)));
    }

    #[test]
    fn slave_keeps_local_commits_until_the_log_has_them() {
        let mut offsets = Offsets::default();
        offsets.commit_locally("T", "g", 0, 7);
        offsets.commit_locally("T", "g", 0, 6);
        assert_eq!(offsets.unreported(false), Some(r#"{"offsetTable":{"T@g":{0:7}}}"#.into()));
        assert_eq!(offsets.unreported(false), None);
        offsets.commit("T", "g", 0, 5);
        assert_eq!(offsets.get("T", "g", 0), Some(7));
        assert!(offsets.unreported(true).is_some());
        offsets.raise("T", "g", 0, 7);
        offsets.commit("T", "g", 0, 4);
        assert_eq!((offsets.get("T", "g", 0), offsets.unreported(true)), (Some(4), None));
    }

    #[test]
    fn looks_up_and_removes_by_topic_and_group() {
        let mut offsets = Offsets::default();
        for (topic, group) in [("T", "g"), ("T", "g@home"), ("T-2", "g"), ("T%", "h"), ("U", "h")] {
            offsets.commit(topic, group, 0, 4);
        }
        assert_eq!(offsets.groups_of("T"), ["g", "g@home"]);
        assert_eq!(offsets.topics_of("g"), ["T-2", "T"]);
        assert_eq!(offsets.of("T", "g"), [(0, 4)].into());
        let before = offsets.changes();
        offsets.forget_topic("T");
        assert_eq!((offsets.topics_of("g"), offsets.groups_of("T").len()), (vec!["T-2".into()], 0));
        offsets.forget_group("h");
        assert_eq!(offsets.changes(), before + 2);
        assert!(offsets.topics_of("h").is_empty());
    }

    #[test]
    fn a_group_with_the_separator_in_its_name_keeps_its_offsets() {
        let mut offsets = Offsets::default();
        offsets.commit("T", "g@home", 0, 4);
        assert_eq!(offsets.lower_to(|topic, _| if topic == "T" { 5 } else { 0 }), 0);
    }
}
