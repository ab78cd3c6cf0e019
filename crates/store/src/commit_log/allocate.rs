//! Allocates disk blocks ahead of the log tail. A segment has its full length from the start, as in
//! RocketMQ, but only consumes disk space as it fills.
//!
//! *Invariant:* nothing is appended to a range without allocated blocks, so a full disk
//! rejects a message before it has an offset. Copy-on-write file systems are the exception; see
//! [`super::full_disk`].

use std::sync::Arc;
use std::time::Duration;

use runtime::sync::{Either, Stop, race};

use super::log::CommitLog;
use crate::segment_set::Segment;

/// The number of bytes allocated ahead of the tail of an idle log.
pub(crate) const ALLOCATED_MIN: u64 = 1 << 20;
/// The largest share of the free space that one allocation takes, in percent. The queues, the
/// checkpoint and the snapshot need the rest.
const FREE_PERCENT_MAX: u64 = 10;
/// The backoff after a failed allocation.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);

/// Keeps blocks allocated ahead of the tail, and retries the writes that lacked space, until `stop`
/// is raised or the store fails. Sets no timer while idle.
pub(crate) async fn keep_allocated(log: Arc<CommitLog>, stop: Stop) {
    race(allocate_ahead(&log, stop), log.keep_writing_backlog()).await;
}

async fn allocate_ahead(log: &CommitLog, stop: Stop) {
    loop {
        // Read the counter before checking, so that a segment prepared in between is not missed.
        let preparations = log.preparations.reached();
        let wanted = log.wanted.reached();
        let (tail, ahead) = (log.appended.reached(), log.allocated_ahead());
        let Some((segment, from)) = log.without_blocks(tail, ahead / 2) else {
            let nearer = log.appended.wait(log.next_check_offset(tail, ahead / 2));
            let woken = tokio::select! {
                biased;
                () = stop.stopped() => return,
                woken = nearer => woken,
                woken = log.wanted.wait(wanted + 1) => woken,
                woken = log.preparations.wait(preparations + 1) => woken,
            };
            let Ok(()) = woken else { return };
            continue;
        };
        match segment.file.allocate(from + ahead - segment.base).await {
            Ok(()) => log.preparation_ended(None),
            Err(error) => {
                tracing::error!(%error, "failed to allocate space for the CommitLog; retrying");
                log.preparation_ended(Some(error.to_string()));
                let pause = log.clock.sleep(PAUSE_AFTER_FAILURE);
                let Either::Right(()) = race(stop.stopped(), pause).await else { return };
            }
        }
    }
}

impl CommitLog {
    /// Returns how many bytes should be allocated ahead of the tail. This is the amount appended
    /// since startup, capped at one segment and at a share of the free space, and at least twice the
    /// largest append that lacked space. Allocation blocks writes to a segment while the device finds
    /// free blocks, so a busy log allocates the next segment before reaching it.
    pub(super) fn allocated_ahead(&self) -> u64 {
        if self.config.warm {
            return self.config.segment_size;
        }
        let appended = self.appended.reached() - self.opened_at;
        let mut ahead = appended.min(self.config.segment_size);
        if ahead > ALLOCATED_MIN
            && let Ok(space) = self.disk.space_at(self.segments.directory())
        {
            ahead = ahead.min(space.available / 100 * FREE_PERCENT_MAX);
        }
        ahead.max(ALLOCATED_MIN).max(2 * self.wanted.reached())
    }

    /// Returns the segment that lacks blocks for `len` bytes at `tail`, and the offset to allocate
    /// from. Near the end of a segment, a long record goes into the next segment while a short one
    /// does not, so both segments need blocks.
    pub(super) fn without_blocks(&self, tail: u64, len: u64) -> Option<(Segment, u64)> {
        let segment = self.segments.find(tail)?;
        let end = segment.end();
        if segment.allocated_to() < end.min(tail + len) {
            return Some((segment, tail));
        }
        let next = self.segments.find(end).filter(|_| tail + len > end)?;
        (next.allocated_to() < next.end().min(end + len)).then_some((next, end))
    }

    /// Returns the lowest tail offset at which [`CommitLog::without_blocks`] may return a segment,
    /// given that it returned `None` for `tail`.
    fn next_check_offset(&self, tail: u64, len: u64) -> u64 {
        let allocated_to = self.segments.find(tail).map_or(tail, |segment| segment.allocated_to());
        if tail + len <= allocated_to { allocated_to - len + 1 } else { allocated_to + 1 }
    }

    /// Returns true if the largest append that ever lacked blocks or a next segment would now fit.
    pub(super) fn has_requested_space(&self) -> bool {
        let (tail, end) = {
            let tail = self.locked();
            (tail.end, tail.segment.end())
        };
        let wanted = self.wanted.reached();
        let has_segment = tail + wanted <= end || self.segments.find(end).is_some();
        has_segment && self.without_blocks(tail, wanted).is_none()
    }
}
