//! The offsets that only this replica knows. They follow the effects of the applied records.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::de::IgnoredAny;
use state::{Fences, Offsets, QueueKey, QueueTable, Scope};

use crate::log::mark;

/// The commits that a replica accepted as a follower.
pub(crate) struct PendingCommits {
    pub(crate) offsets: Offsets,
    /// The commits follow all resets and deletions before this log offset.
    pub(crate) position: u64,
}

impl PendingCommits {
    /// Encodes the commits with their position in a mark, which older leaders ignore.
    pub(crate) fn encode(&self) -> Bytes {
        mark::add(&self.offsets.to_json(), self.position, &())
    }

    /// Decodes the commits of a follower whose log ends at `end`. Older versions send no position.
    pub(crate) fn decode(text: &[u8], end: u64) -> Result<Self, String> {
        let position = mark::read::<IgnoredAny>(text)?.map_or(end, |mark| mark.position);
        Ok(Self { offsets: Offsets::from_json(text).map_err(|error| error.to_string())?, position })
    }
}

/// A replica's own offsets.
#[derive(Default)]
pub(crate) struct LocalOffsets {
    /// The commits that this replica accepted as a follower, and that the log does not contain yet.
    pub(crate) commits: QueueTable,
    /// True if `commits` has changed since it was last sent to the leader.
    has_unreported: bool,
    /// The offset after the last delivered message.
    pub(crate) pulled: BTreeMap<QueueKey, i64>,
    /// The pending resets to which this role has already redirected a pull.
    pub(crate) redirected: BTreeSet<QueueKey>,
}

impl LocalOffsets {
    /// Records a commit on a follower. A commit that moves backwards or meets a pending reset is
    /// ignored, because the leader would ignore it too.
    pub(crate) fn commit(&mut self, replicated: &Offsets, key: &QueueKey, offset: i64) {
        let is_valid = offset >= 0 && key.1 >= 0 && replicated.pending_resets.get_in(key).is_none();
        if is_valid && self.get(replicated, key) < Some(offset) {
            self.commits.insert_in(key, offset);
            self.has_unreported = true;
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
    pub(crate) fn confirm(&mut self, key: &QueueKey, offset: i64) {
        if self.commits.get_in(key).is_some_and(|local| *local <= offset) {
            self.commits.remove_in(key);
        }
    }

    /// Drops the commits that the leader's table includes.
    pub(crate) fn confirm_all(&mut self, leader: &Offsets) {
        for (key, _) in self.commits.clone().entries() {
            if let Some(offset) = leader.committed.get_in(&key) {
                self.confirm(&key, *offset);
            }
        }
    }

    /// Drops the commits that a reset or a deletion after `position` has made obsolete.
    pub(crate) fn drop_fenced(&mut self, fences: &Fences, position: u64) {
        self.commits.retain(|key, _| !fences.rejects(key, position));
    }

    pub(super) fn reset(&mut self, key: QueueKey, offset: i64) {
        self.confirm(&key, i64::MAX);
        // The leader may have dropped the commits for the group's other queues.
        self.has_unreported = true;
        self.redirected.remove(&key);
        self.pulled.insert(key, offset);
    }

    pub(super) fn delete(&mut self, scope: Scope<'_>) {
        self.commits.retain(|key, _| !scope.contains(key));
        self.pulled.retain(|key, _| !scope.contains(&key.0));
        self.redirected.retain(|key| !scope.contains(&key.0));
    }
}
