//! Handles writes and fsyncs of the log that fail for lack of space although their blocks are
//! allocated, as they do on a copy-on-write file system such as btrfs.
//!
//! The affected records already have their offsets, so they are kept in memory and written again
//! every second. New appends are rejected meanwhile.
//!
//! *Invariant:* no watermark passes such a record until the failed step has succeeded for it.

use std::io;
use std::time::Duration;

use runtime::sync::{Closed, Either, race, yield_now};

use super::log::CommitLog;
use super::read::{Found, next_at};
use super::unsynced_tail::SUSPECT_LEN;
use crate::disk_guard::Partition;
use crate::layout::BLANK_HEAD_LEN;
use crate::segment_set::Segment;

/// The backoff after a write or fsync has failed for lack of space.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The number of bytes rewritten between yields.
const REWRITE_LEN: usize = 1 << 20;

/// Returns true if `error` reports a full disk.
pub(super) fn is_full(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::StorageFull
}

/// A validated copy of consecutive records of one segment.
struct SavedRecords {
    segment: Segment,
    from: u64,
    bytes: Vec<u8>,
}

impl CommitLog {
    /// Rejects appends because `step` has failed for lack of space.
    pub(super) fn note_stall(&self, step: Partition) {
        self.guard.set(step, true);
        self.stalls.raise_to(self.stalls.reached() + 1);
    }

    /// Rejects appends and waits until `step` should be retried.
    ///
    /// # Errors
    /// Fails the store if it is shutting down, so that the next startup runs recovery.
    pub(super) async fn back_off(&self, step: Partition) -> Result<(), Closed> {
        self.note_stall(step);
        if self.refusal().is_some() {
            return Err(self.poison(step.cause()));
        }
        self.clock.sleep(RETRY_INTERVAL).await;
        Ok(())
    }

    /// Flushes everything appended so far and waits for the result.
    ///
    /// # Errors
    /// Returns [`Closed`] if the store has failed, or if the flush must wait for free space.
    pub(crate) async fn flush_appended(&self) -> Result<(), Closed> {
        // A truncation flushes the whole log before it rewinds `flushed`.
        let truncated = self.truncations.wait(self.truncations.reached() + 1);
        let (Either::Left(flushed) | Either::Right(flushed)) =
            race(self.flush_to_tail(), truncated).await;
        flushed
    }

    async fn flush_to_tail(&self) -> Result<(), Closed> {
        // Unlike `appended`, the tail includes the backlog.
        let (end, stalls) = (self.locked().end, self.stalls.reached());
        self.commit_wanted.raise_to(end);
        self.flush_wanted.raise_to(end);
        match race(self.flushed.wait(end), self.stalls.wait(stalls + 1)).await {
            Either::Left(flushed) => flushed,
            Either::Right(_) => {
                Err(Closed { reason: "failed to flush the CommitLog: the disk is full".into() })
            }
        }
    }

    /// Writes the backlog whenever there is one, until the store fails. Sets no timer while idle.
    pub(super) async fn keep_writing_backlog(&self) -> Result<(), Closed> {
        loop {
            let stalls = self.stalls.reached();
            match self.write_backlog()? {
                true => self.stalls.wait(stalls + 1).await?,
                false => self.back_off(Partition::LogWrite).await?,
            }
        }
    }

    /// Writes the backlog, if any, and advances `appended`. Returns false if the disk is still full.
    ///
    /// # Errors
    /// Returns [`Closed`] if a write fails for another reason, which fails the store permanently.
    pub(super) fn write_backlog(&self) -> Result<bool, Closed> {
        let mut tail = self.locked();
        if !tail.staged.has_backlog() {
            return Ok(true);
        }
        if let Some(closed) = self.appended.closed() {
            return Err(closed);
        }
        match tail.staged.write_backlog() {
            Ok(()) => {
                self.appended.raise_to(tail.end);
                self.guard.set(Partition::LogWrite, false);
                Ok(true)
            }
            Err(error) if is_full(&error) => Ok(false),
            Err(error) => {
                drop(tail);
                Err(self.poison(&format!("failed to write the CommitLog: {error}")))
            }
        }
    }

    /// Flushes the log after an fsync has failed for lack of space, retrying until there is space.
    ///
    /// The kernel may have marked the unwritten pages clean, so another fsync alone proves nothing.
    /// Each attempt first rewrites all unflushed records from a validated copy.
    ///
    /// # Errors
    /// Fails the store if the records are no longer intact, or after any other I/O error.
    pub(super) async fn flush_when_space_is_freed(&self) -> Result<(), Closed> {
        let failed = |cause: &dyn std::fmt::Display| {
            self.poison(&format!("failed to fsync the CommitLog on a full disk: {cause}"))
        };
        self.note_stall(Partition::LogSync);
        let (mut saved, mut to) = (Vec::new(), self.flushed.reached());
        loop {
            // The failure may concern any write so far, including an uncommitted one.
            let (suspect_to, committed) = (self.locked().end, self.committed.reached());
            saved.extend(self.save(to, committed).map_err(|cause| failed(&cause))?);
            to = committed;
            self.back_off(Partition::LogSync).await?;
            if to < suspect_to {
                continue;
            }
            match rewrite(&saved).await {
                Ok(()) => break,
                Err(error) if is_full(&error) => {}
                Err(error) => return Err(failed(&error)),
            }
        }
        self.flushed.raise_to(to);
        self.guard.set(Partition::LogSync, false);
        Ok(())
    }

    /// Copies the unflushed records in `from .. to`, and validates them as recovery would. A page
    /// that was evicted after the failed fsync reads as zeros and fails the validation.
    fn save(&self, from: u64, to: u64) -> Result<Vec<SavedRecords>, String> {
        // Recovery rewrites only this much of the log after a failed fsync.
        if to - self.flushed.reached() > SUSPECT_LEN {
            return Err(format!("more than {SUSPECT_LEN} bytes are not flushed"));
        }
        let mut saved = Vec::new();
        for segment in self.segments.within(from..to) {
            let (from, to) = (from.max(segment.base), to.min(segment.end()));
            let (mut at, mut written_to) = (from, to);
            let mut bytes = Vec::new();
            if from < to {
                let end = to.min(segment.allocated_to());
                bytes = segment.slice(from..end).map_err(|error| error.to_string())?.to_vec();
            }
            // Validate after copying. A page that is intact now was also intact during the copy.
            while at < to {
                if let Some(end) = self.quarantine.end_of(at) {
                    at = end;
                    continue;
                }
                match next_at(&segment, at).map_err(|bad| format!("offset {at}: {bad}"))? {
                    Found::Record(record) => at += record.len() as u64,
                    Found::SegmentEnd => (written_to, at) = (at + BLANK_HEAD_LEN, to),
                }
            }
            bytes.truncate((written_to - from) as usize);
            saved.extend((!bytes.is_empty()).then_some(SavedRecords { segment, from, bytes }));
        }
        Ok(saved)
    }
}

/// Writes the records again, and then fsyncs them.
async fn rewrite(saved: &[SavedRecords]) -> io::Result<()> {
    for SavedRecords { segment, from, bytes } in saved {
        for (at, part) in (*from..).step_by(REWRITE_LEN).zip(bytes.chunks(REWRITE_LEN)) {
            segment.write(at, &[part])?;
            yield_now().await;
        }
    }
    for SavedRecords { segment, from, bytes } in saved {
        segment.sync(*from..from + bytes.len() as u64).await?;
    }
    Ok(())
}
