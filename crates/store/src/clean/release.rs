//! Applies the replicated log start to retention. The leader releases a segment before it deletes
//! the segment, and followers delete the released segments.
//!
//! *Invariant:* a replica deletes an unreleased segment only as a last resort on a full disk, or if
//! its leader is too old to release segments. With a tier, it never does. A segment that is merely
//! missing from the directory is never a reason for a release.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use runtime::DiskSpace;

use super::leader::RetentionLeader;
use super::policy::{Candidate, Conditions, Reason, is_above, is_due, select_segments};
use super::task::Cleaner;
use crate::log_start::SavedStart;
use crate::segment_set::Segment;

/// How long a full replica waits for a release, in addition to the interval between two passes.
const RELEASE_WAIT: Duration = Duration::from_secs(5);

impl Cleaner {
    pub(crate) fn log_start(&self) -> Option<u64> {
        *self.state.log_start.lock()
    }

    /// See [`crate::Store::is_trimmed`].
    pub(crate) fn is_trimmed(&self) -> bool {
        // Unlike the minimum offset, the first segment changes before any read can miss a message.
        let first = self.log.segments.first().map_or(0, |first| first.base);
        self.log_start().is_some_and(|start| start < first)
    }

    /// Advances the log start. Returns true if it has changed.
    pub(crate) fn raise_log_start(&self, offset: u64) -> bool {
        let mut log_start = self.state.log_start.lock();
        let is_higher = Some(offset) > *log_start;
        *log_start = Some(offset).max(*log_start);
        is_higher
    }

    /// See [`crate::Store::revoke_releases`].
    pub(crate) fn lower_log_start(&self, offset: u64) {
        let mut log_start = self.state.log_start.lock();
        *log_start = Some(offset).min(*log_start);
    }

    /// Advances a known log start under a leader that lets each replica decide its own.
    pub(crate) fn release_locally(&self, offset: u64) {
        if self.log_start().is_some() {
            self.raise_log_start(offset);
        }
    }

    /// See [`crate::Store::accepted_loss`].
    pub(crate) fn accepted_loss(&self) -> u64 {
        self.state.accepted_loss.load(Ordering::Relaxed)
    }

    /// Records that a full disk or an operator has given up the log before `offset`.
    pub(crate) fn accept_loss(&self, offset: u64) {
        self.state.accepted_loss.fetch_max(offset, Ordering::Relaxed);
    }

    /// Reads the saved log start. It only explains earlier deletions, so a corrupt file causes none.
    pub(crate) async fn load_log_start(&self) {
        if let Some(saved) = SavedStart::read(&self.disk, &self.layout).await {
            self.raise_log_start(saved.released().min(self.log.min_offset()));
            self.accept_loss(saved.accepted_loss().min(self.log.min_offset()));
            *self.state.saved_log_start.lock().await = Some(saved);
        }
    }

    /// Saves the log start. After a restart, its record may stay invisible until a leader is elected,
    /// and the election must not mistake released segments for missing ones.
    pub(crate) async fn save_log_start(&self) -> io::Result<()> {
        let mut saved = self.state.saved_log_start.lock().await;
        let current = self.log_start().map(|start| SavedStart::new(start, self.accepted_loss()));
        if let Some(start) = current.filter(|start| Some(*start) != *saved) {
            start.write(&self.disk, &self.layout).await?;
            *saved = Some(start);
        }
        Ok(())
    }

    /// Returns true if the disk has been full for so long that deletion cannot wait for a release.
    pub(super) fn is_last_resort(&self, space: Option<DiskSpace>) -> bool {
        let (policy, now) = (self.policy(), self.clock.monotonic());
        let exceeds = |percent| is_above(space, percent) == Some(true);
        let is_full = exceeds(policy.disk_warning_percent)
            || self.log.cannot_allocate() && exceeds(policy.disk_used_max_percent);
        let mut since = self.state.full_since.lock();
        *since = is_full.then_some(since.unwrap_or(now));
        let wait = Duration::from_millis(policy.interval_ms) + RELEASE_WAIT;
        since.is_some_and(|since| self.is_trimmed() || now.since(since) >= wait)
    }

    /// Selects the segments to delete in this pass. Returns one reason for each, oldest first.
    pub(super) fn select(
        &self,
        conditions: &Conditions,
        leader: Option<&dyn RetentionLeader>,
        is_last_resort: bool,
    ) -> Vec<Reason> {
        let (mut policy, segments) = (self.policy(), self.log.segments.all());
        let count_before = |offset| segments.partition_point(|it| it.end() <= offset);
        let released = count_before(self.log_start().unwrap_or(0));
        let (by_quorum, by_any) = leader.map_or((0, 0), RetentionLeader::deleted_by_voters);
        let decides_alone = !self.awaits_releases() || is_last_resort && released == 0;
        let decides = leader.is_some() || decides_alone && !self.is_tiered();
        policy.forcible &= !leader.is_some_and(RetentionLeader::is_handing_over);
        if released == 0 && count_before(by_any) == 0 && !(decides && is_due(conditions, &policy)) {
            return Vec::new();
        }
        let candidates = self.candidates();
        let movable = &candidates[..self.count_movable(&segments, &candidates)];
        let own = select_segments(if decides { movable } else { &[] }, conditions, &policy);
        // A voter that has deleted expired segments must not wait for `deleteWhen` to be whole.
        let any_hour = Conditions { manual: true, space: None, ..*conditions };
        let expired = select_segments(movable, &any_hour, &policy).len().min(count_before(by_any));
        let reason = |at| match at {
            _ if at < released => Some(Reason::Released),
            _ if at < expired => Some(Reason::Expired),
            _ if at < count_before(by_quorum) => Some(Reason::DeletedByQuorum),
            _ => own.get(at).copied(),
        };
        (0..candidates.len()).map_while(reason).collect()
    }

    /// Returns the number of `candidates` before the first one that must stay out of the bucket.
    fn count_movable(&self, segments: &[Segment], candidates: &[Candidate]) -> usize {
        let newest_local = *self.state.newest_local.lock();
        let Some((age, len_max)) = newest_local.filter(|_| self.is_tiered()) else {
            return candidates.len();
        };
        let since_ms = self.clock.now_ms().saturating_sub(age.as_millis() as u64);
        let since_offset = self.log.appended.reached().saturating_sub(len_max);
        let is_movable = |(segment, candidate): &(&Segment, &Candidate)| {
            segment.end() <= since_offset || candidate.newest_ms.is_none_or(|time| time < since_ms)
        };
        segments.iter().zip(candidates).take_while(is_movable).count()
    }

    /// Releases the log before `end` if this replica may do so.
    pub(super) async fn release(
        &self,
        end: u64,
        leader: Option<&dyn RetentionLeader>,
    ) -> Result<(), String> {
        match leader {
            _ if self.log_start() >= Some(end) => {}
            Some(leader) => leader.release(end).await?,
            None if self.awaits_releases() || self.is_tiered() => {
                return Err("the leader still needs it".into());
            }
            None => {}
        }
        self.release_locally(end);
        Ok(())
    }

    fn awaits_releases(&self) -> bool {
        self.state.awaits_releases.load(Ordering::Relaxed)
    }
}
