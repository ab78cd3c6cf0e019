//! Ends and starts [tenures](super::tenure), and advances the commit point of the current one.

use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard};

use runtime::sync::{Closed, Watermark};

use super::log::CommitLog;
use super::tenure::Tenure;
use crate::config::{FlushMode, ReplicationMode};
use crate::disk_guard::Partition;

impl CommitLog {
    /// Locks and returns the latest tenure. If the append lock is needed too, acquire it first.
    pub(crate) fn tenure(&self) -> MutexGuard<'_, Arc<Tenure>> {
        self.tenure.lock()
    }

    /// Returns the watermark that an acknowledgement waits for during `tenure`.
    pub(crate) fn acknowledgeable<'a>(&'a self, tenure: &'a Tenure) -> &'a Watermark {
        match (&tenure.acknowledgeable, self.config.flush) {
            (Some(commit_point), _) => commit_point,
            (None, FlushMode::Sync) => &self.flushed,
            (None, FlushMode::Async) => &self.appended,
        }
    }

    /// Advances the commit point of the log and of `tenure`, unless the tenure has ended.
    pub(crate) fn advance_commit_point_during(&self, tenure: &Tenure, to: u64) {
        let (Some(acknowledgeable), Some(commit_point)) =
            (&tenure.acknowledgeable, &self.commit_point)
        else {
            return;
        };
        let _current = self.tenure();
        if !tenure.has_ended() {
            self.advance_commit_point(to);
            runtime::sim_assert!(
                _current.number == tenure.number,
                "a replaced role advanced the commit point"
            );
            acknowledgeable.raise_to(commit_point.reached());
        }
    }

    /// Marks the other replicas as full or not, unless `tenure` has ended.
    pub(crate) fn set_replicas_full(&self, tenure: &Tenure, are_full: bool) {
        let _current = self.tenure();
        if !tenure.has_ended() {
            self.guard.set(Partition::Replicas, are_full);
        }
    }

    /// Records that only a restart can bring the store into a consistent state for another role.
    pub(crate) fn require_reopen(&self) {
        self.must_reopen.store(true, Ordering::Release);
    }

    /// Ends `tenure`. Returns false, without any effect, if the role cannot change in place.
    pub(crate) fn end_tenure(&self, tenure: &Tenure) -> bool {
        let mut tail = self.locked();
        let Some(acknowledgeable) = &tenure.acknowledgeable else { return false };
        if tail.refusal.is_some() || self.must_reopen.load(Ordering::Acquire) {
            return false;
        }
        let _current = self.tenure();
        if !tenure.has_ended.swap(true, Ordering::AcqRel) {
            tail.is_follower = true;
            self.guard.set(Partition::Replicas, false);
            acknowledgeable.close("this broker is no longer the leader");
        }
        true
    }

    /// Starts a tenure after the previous tenure has ended. Returns `None` if the store has failed.
    pub(crate) fn begin_tenure(&self, mode: ReplicationMode) -> Option<Arc<Tenure>> {
        runtime::sim_assert!(self.tenure().has_ended(), "two roles overlap");
        runtime::sim_assert!(
            self.tenure().acknowledgeable.as_ref().is_none_or(|it| it.closed().is_some()),
            "requests still wait for the commit point of the previous role"
        );
        let mut tail = self.locked();
        if tail.refusal.is_some() {
            return None;
        }
        let mut current = self.tenure();
        *current = Tenure::new(current.number + 1, mode, tail.end, self.visible().reached());
        tail.is_follower = mode == ReplicationMode::Followed;
        self.ignores_replicas.store(mode == ReplicationMode::Ignored, Ordering::Release);
        Some(current.clone())
    }

    /// Keeps the commit point equal to the local watermark until the log is closed. Tasks that
    /// started before the log stopped counting replicas still wait on the commit point.
    pub(crate) async fn keep_advancing_commit_point(&self) -> Result<(), Closed> {
        loop {
            let held = self.visible_here().reached();
            self.advance_commit_point(held);
            self.visible_here().wait(held + 1).await?;
        }
    }
}
