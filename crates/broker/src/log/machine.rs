//! Publishes the committed [`State`] to readers, and keeps this replica's own data in step with it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::{ArcSwap, Guard};
use protocol::body::TopicConfig;
use rejections::Rejections;
use runtime::sync::{Mutex, Stop, Watermark};
use state::{Change, Effect, Effects, Hold, QueueTable, Record, State, UNKNOWN, queue_key};
use store::QueueStarts;

use crate::base::counters::group_events::GroupEvents;
use crate::base::retention_inputs::RetentionInputs;
use crate::base::trusted_time::TrustedTime;
use crate::log::appended_changes::AppendedChanges;
use crate::log::checks::check_effect;
use crate::log::compat_files::CompatFiles;
use crate::log::lineage::{Gap, Lineage};
use crate::log::local_offsets::{LocalOffsets, PendingCommits};
use crate::log::resets::Resets;

/// The number of changes that are remembered for incremental registrations.
const RECENT_MAX: usize = 1_024;

/// The results of comparing the state with the leader's digests.
#[derive(Default)]
pub(super) struct DigestCounts {
    pub(super) verified: u64,
    pub(super) mismatches: u64,
    pub(super) consecutive_mismatches: u64,
}

/// The work outside the [`Machine`] that applied changes require.
#[derive(Default)]
pub(crate) struct Cleanup {
    /// The queues whose messages must be deleted.
    pub(crate) deleted_queues: QueueStarts,
    pub(crate) deleted_topics: Vec<String>,
    pub(crate) deleted_groups: Vec<String>,
}

/// Counters that increase whenever a part of the state changes.
#[derive(Clone, Copy, Default)]
pub(crate) struct Versions {
    pub(crate) groups: u64,
    pub(crate) delays: u64,
}

/// A consistent copy of everything that a snapshot contains.
#[derive(Clone, Default)]
pub(crate) struct Snapshot {
    pub(crate) state: Arc<State>,
    pub(crate) local_commits: QueueTable,
    pub(crate) lineage: Lineage,
}

impl Snapshot {
    /// Returns true if both snapshots share all of their tables. Takes constant time.
    pub(crate) fn has_tables_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.state, &other.state) && self.local_commits.ptr_eq(&other.local_commits)
    }
}

#[derive(Default)]
struct History {
    versions: Versions,
    /// The topics of the last changes, up to and including [`Machine::topics_changed`].
    recent_topics: VecDeque<String>,
}

/// The committed state of one broker. It is kept for as long as the store is open.
#[derive(Default)]
pub(crate) struct Machine {
    state: ArcSwap<State>,
    /// The lock on it serializes changes of `state`.
    history: Mutex<History>,
    /// No new state is published while this lock is held.
    pub(crate) local: Mutex<LocalOffsets>,
    pub(crate) compat_files: CompatFiles,
    /// The system topics of this broker's former names.
    pub(crate) retired_topics: Vec<TopicConfig>,
    /// True if the snapshot that was loaded at startup preceded the first segment.
    pub(crate) has_skipped_segments: bool,
    lineage: Mutex<Lineage>,
    pub(super) digests: Mutex<DigestCounts>,
    pub(crate) appended_changes: Mutex<AppendedChanges>,
    pop_state_drops: AtomicU64,
    /// The version of the topic table, for the caches of connections and for registration.
    pub(crate) topics_changed: Watermark,
    /// The version of the replicated accounts and settings.
    pub(crate) overrides_changed: Watermark,
    /// The log offset up to which records and their effects have been applied.
    pub(crate) applied: Watermark,
    /// Signalled when the store must be reopened to restore messages.
    pub(crate) must_reopen: Stop,
    /// The time for expiry. Followers sample it too, because they can become the leader.
    pub(crate) trusted_time: TrustedTime,
    pub(crate) retention_inputs: Mutex<RetentionInputs>,
    pub(crate) group_events: GroupEvents,
    pub(crate) rejections: Arc<Rejections>,
    pub(crate) resets: Mutex<Resets>,
    /// The client addresses of the followers to which this leader fails to connect, by broker ID.
    pub(crate) blocked_followers: Mutex<std::collections::BTreeMap<i64, String>>,
    /// Serializes a leader's changes of retention times and holds, and counts them.
    pub(crate) retention_changes: tokio::sync::Mutex<u64>,
}

impl Machine {
    /// Creates a machine with an empty state.
    pub(crate) fn new(compat_files: CompatFiles) -> Self {
        Self { compat_files, ..Self::default() }
    }

    /// Returns the current state without taking a lock. Later records do not affect the result.
    pub(crate) fn state(&self) -> Guard<Arc<State>> {
        self.state.load()
    }

    /// Returns the cause if the state may differ from that of the other replicas.
    pub(crate) fn defect(&self) -> Option<String> {
        self.lineage.lock().defect().map(str::to_owned)
    }

    /// Returns the origin and the defects of the state.
    pub(crate) fn lineage(&self) -> Lineage {
        *self.lineage.lock()
    }

    /// Records a gap, unless the state has a more severe gap.
    pub(super) fn add_gap(&self, gap: Gap) {
        self.lineage.lock().add_gap(gap);
    }

    /// Removes a gap whose only evidence is the digest of a failed leader.
    pub(crate) fn dismiss_mismatch(&self) {
        self.lineage.lock().gap.take_if(|gap| *gap == Gap::DigestMismatch);
    }

    /// See [`Lineage::keep_base_during_gap`].
    pub(crate) fn keep_base_during_gap(&self, base: Option<u64>) {
        self.lineage.lock().keep_base_during_gap(base);
    }

    /// Records that both generations on disk continue the installed state.
    pub(crate) fn mark_saved(&self) {
        self.lineage.lock().is_saved = true;
    }

    /// Counts a digest that did not match a loaded state.
    pub(crate) fn count_mismatch(&self) {
        self.digests.lock().mismatches += 1;
    }

    /// Returns the number of digests that matched the state.
    pub(crate) fn digests_verified(&self) -> u64 {
        self.digests.lock().verified
    }

    /// Returns the number of digests that did not match the state.
    pub(crate) fn digest_mismatches(&self) -> u64 {
        self.digests.lock().mismatches
    }

    /// Returns a log offset before which this replica has applied all resets and deletions.
    pub(crate) fn commit_position(&self) -> u64 {
        let position = self.applied.reached().max(self.state().offsets.fences.latest());
        self.lineage.lock().intact_base().map_or(0, |_| position)
    }

    /// Returns this replica's own commits if they have changed since the last call, or if `again` is
    /// set.
    pub(crate) fn pending_commits(&self, again: bool) -> Option<PendingCommits> {
        // The lock keeps a reset from being applied between the two reads.
        let mut local = self.local.lock();
        Some(PendingCommits { offsets: local.unreported(again)?, position: self.commit_position() })
    }

    /// Returns a group's offset in a queue, including a commit that only this replica has.
    pub(crate) fn offset(&self, topic: &str, group: &str, queue_id: i32) -> Option<i64> {
        self.local.lock().get(&self.state().offsets, &queue_key(topic, group, queue_id))
    }

    /// Returns the existing topics that have changed after `version`, or `None` if any topic may
    /// have changed.
    pub(crate) fn topics_changed_since(&self, version: u64) -> Option<Vec<Arc<TopicConfig>>> {
        let recent = &self.history.lock().recent_topics;
        let count = usize::try_from(self.topics_changed.reached().checked_sub(version)?).ok()?;
        let names = recent.range(recent.len().checked_sub(count)?..);
        Some(names.filter_map(|name| self.state().topics.get(name)).collect())
    }

    /// Copies the state in constant time.
    pub(crate) fn snapshot(&self) -> Snapshot {
        let local = self.local.lock();
        Snapshot {
            state: self.state.load_full(),
            local_commits: local.commits.clone(),
            lineage: self.lineage(),
        }
    }

    pub(crate) fn versions(&self) -> Versions {
        self.history.lock().versions
    }

    /// Returns a number that increases after anything but a POP change has altered the POP states.
    pub(crate) fn pop_state_drops(&self) -> u64 {
        self.pop_state_drops.load(Ordering::Acquire)
    }

    /// Applies the changes of the record at `offset`, and publishes them together.
    pub(crate) fn apply(&self, changes: &[Change], offset: u64, time_ms: u64, out: &mut Cleanup) {
        if self.lineage().position == UNKNOWN {
            return;
        }
        let mut history = self.history.lock();
        let (mut state, mut effects) = (State::clone(&self.state()), Effects::new());
        let mut drops_pop_state = false;
        for change in changes {
            let pops = (!matches!(change, Change::Pop(_))).then(|| state.offsets.pops.clone());
            if let Change::Reset(reset) = change {
                self.resets.lock().record(&state.offsets, reset, time_ms);
            }
            let record = Record::new(change, offset, time_ms);
            effects.extend(state.apply(&record));
            drops_pop_state |= pops.is_some_and(|pops| !pops.ptr_eq(&state.offsets.pops));
            runtime::sim_check!(check_effect(&state, &record, &effects));
        }
        let (mut local, mut topic_changes) = (self.local.lock(), 0);
        for effect in effects {
            match effect {
                Effect::TopicChanged(topic) => {
                    if history.recent_topics.len() == RECENT_MAX {
                        history.recent_topics.pop_front();
                    }
                    history.recent_topics.push_back(topic.to_owned());
                    topic_changes += 1;
                }
                Effect::MessagesDeleted(topic) => {
                    out.deleted_queues.insert(topic.to_owned(), state.topics.queue_starts(topic));
                }
                Effect::TopicDeleted(topic) => out.deleted_topics.push(topic.to_owned()),
                Effect::GroupDeleted(group) => out.deleted_groups.push(group.to_owned()),
                Effect::Committed(key, offset) => local.confirm(&key, offset),
                Effect::ResetStarted(key, offset) => {
                    if let Some((topic, group)) = key.0.split_once('@') {
                        self.group_events.reset(group, &(topic.to_owned(), key.1 as u32), offset);
                    }
                    local.reset(key, offset)
                }
                Effect::ResetEnded(key) => _ = local.redirected.remove(&key),
                Effect::OffsetsDeleted(scope) => {
                    self.resets.lock().delete(scope);
                    local.delete(scope)
                }
            }
        }
        if state.overrides.decommission_state() != self.state().overrides.decommission_state() {
            // The state determines the permissions of all topics, in routes and in the fast path.
            state.topics = state.topics.renewed(time_ms);
            history.recent_topics.clear();
            topic_changes += 1;
        }
        let old = self.state.swap(Arc::new(state));
        self.pop_state_drops.fetch_add(drops_pop_state.into(), Ordering::Release);
        drop(local);
        self.advance_versions(&mut history.versions, &old, topic_changes);
    }

    /// Replaces the whole state. The caller must hold the applier's cursor.
    pub(crate) fn install(&self, state: State, lineage: Lineage) {
        *self.resets.lock() = Resets::after(&state.offsets);
        self.publish(|current| *current = state);
        *self.lineage.lock() = lineage;
    }

    /// Installs the current state under a new `base` despite its gap, with a `hold` on retention and
    /// the `deleted` queues, whose records the gap may contain.
    pub(crate) fn accept_gap(&self, base: u64, hold: Option<Hold>, deleted: &QueueStarts) {
        self.publish(|state| {
            state.topics = state.topics.clone().with_queue_starts(deleted);
            if let Some(hold) = hold {
                state.retention.holds.insert(Hold::LOST_TABLES.into(), hold);
            }
        });
        let mut local = self.local.lock();
        let mut lineage = self.lineage.lock();
        if lineage.gap.take().is_some() {
            lineage.base = Some(base);
            local.drop_fenced(&self.state().offsets.fences, 0);
        }
    }

    fn publish(&self, replace: impl FnOnce(&mut State)) {
        let (mut history, old) = (self.history.lock(), self.state.load_full());
        let mut state = State::clone(&old);
        replace(&mut state);
        let has_new_topics = !state.topics.is_same(&old.topics);
        if has_new_topics {
            history.recent_topics.clear();
        }
        let local = self.local.lock();
        self.state.store(Arc::new(state));
        self.pop_state_drops.fetch_add(1, Ordering::Release);
        drop(local);
        self.advance_versions(&mut history.versions, &old, u64::from(has_new_topics));
    }

    /// Increments the version of the topic table, which triggers a full registration.
    pub(crate) fn renew_topics(&self, now_ms: u64) {
        self.publish(|state| state.topics = state.topics.renewed(now_ms));
    }

    fn advance_versions(&self, versions: &mut Versions, old: &State, topic_changes: u64) {
        let new = self.state();
        versions.groups += u64::from(!new.groups.is_same(&old.groups));
        versions.delays += u64::from(new.delays != old.delays);
        self.topics_changed.raise_to(self.topics_changed.reached() + topic_changes);
        if !new.overrides.0.ptr_eq(&old.overrides.0) {
            self.overrides_changed.raise_to(self.overrides_changed.reached() + 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use state::{GroupOffset, topics};

    use super::*;

    impl Machine {
        pub(crate) fn apply_one(&self, change: Change) {
            self.apply(&[change], 0, 1, &mut Cleanup::default());
        }
    }

    #[test]
    fn recent_changes_are_listed_until_all_topics_change() {
        let machine = Machine::default();
        for config in ["A", "B"].map(|name| topics::plain(name, 1, 6)) {
            machine.apply_one(Change::PutTopic { config, if_absent: false, ends: [].into() });
        }
        assert_eq!(machine.topics_changed_since(1), Some(vec![Arc::new(topics::plain("B", 1, 6))]));
        machine.renew_topics(3);
        assert_eq!([2, 3].map(|it| machine.topics_changed_since(it)), [None, Some(Vec::new())]);
    }

    #[test]
    fn follower_keeps_local_commits_until_the_log_has_them() {
        let (machine, at) = (Machine::default(), |offset| GroupOffset::new("T", "g", 0, offset));
        let unreported = |again| machine.local.lock().unreported(again).map(|it| it.to_json());
        for offset in [7, 6] {
            machine.local.lock().commit(&machine.state().offsets, &queue_key("T", "g", 0), offset);
        }
        assert_eq!(unreported(false), Some(r#"{"offsetTable":{"T@g":{0:7}}}"#.into()));
        assert_eq!(unreported(false), None);
        machine.apply_one(Change::Commit(at(5)));
        assert_eq!(machine.offset("T", "g", 0), Some(7));
        assert!(unreported(true).is_some());
        machine.apply_one(Change::Raise(at(7)));
        machine.apply_one(Change::Commit(at(4)));
        assert_eq!((machine.offset("T", "g", 0), unreported(true)), (Some(4), None));
    }
}
