//! The offsets that only this replica knows. They follow the effects of the applied records.

use std::collections::{BTreeMap, BTreeSet};

use state::{Offsets, QueueKey, QueueTable, Scope};

/// A replica's own offsets.
#[derive(Default)]
pub(crate) struct LocalOffsets {
    /// The commits that this replica accepted as a follower, and that the log does not contain yet.
    pub(super) commits: QueueTable,
    /// Increases whenever `commits` may have changed, because snapshots include them.
    pub(super) version: u64,
    /// True if `commits` has changed since it was last sent to the leader.
    has_unreported: bool,
    /// The offset after the last delivered message.
    pub(crate) pulled: BTreeMap<QueueKey, i64>,
    /// The pending resets to which this role has already redirected a pull.
    pub(crate) redirected: BTreeSet<QueueKey>,
}

impl LocalOffsets {
    /// Records a commit on a follower. A commit that moves backwards is ignored, because the leader
    /// would ignore it too.
    pub(crate) fn commit(&mut self, replicated: &Offsets, key: &QueueKey, offset: i64) {
        if offset >= 0 && key.1 >= 0 && self.get(replicated, key) < Some(offset) {
            self.commits.insert_in(key, offset);
            (self.version, self.has_unreported) = (self.version + 1, true);
        }
    }

    /// Returns the higher of the replicated and the local offset.
    pub(super) fn get(&self, replicated: &Offsets, key: &QueueKey) -> Option<i64> {
        replicated.committed.get_in(key).max(self.commits.get_in(key)).copied()
    }

    /// Returns the commits for the leader if they have changed since the last call, or if `again`
    /// is set.
    pub(crate) fn unreported(&mut self, again: bool) -> Option<Offsets> {
        let is_due = std::mem::take(&mut self.has_unreported) || again;
        let committed = self.commits.clone();
        (is_due && !committed.is_empty()).then(|| Offsets { committed, ..Offsets::default() })
    }

    /// Drops the commit for a queue if the leader has reached `offset`.
    pub(super) fn confirm(&mut self, key: &QueueKey, offset: i64) {
        if self.commits.get_in(key).is_some_and(|local| *local <= offset) {
            self.commits.remove_in(key);
            self.version += 1;
        }
    }

    /// Drops the commits that the leader's table includes.
    pub(super) fn confirm_all(&mut self, leader: &Offsets) {
        leader.committed.entries().for_each(|(key, offset)| self.confirm(&key, *offset));
    }

    pub(super) fn reset(&mut self, key: QueueKey, offset: i64) {
        self.confirm(&key, i64::MAX);
        self.redirected.remove(&key);
        self.pulled.insert(key, offset);
    }

    pub(super) fn delete(&mut self, scope: Scope<'_>) {
        self.commits.retain(|key, _| !scope.contains(key));
        self.pulled.retain(|key, _| !scope.contains(&key.0));
        self.redirected.retain(|key| !scope.contains(&key.0));
        self.version += 1;
    }
}
