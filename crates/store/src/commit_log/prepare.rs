//! Creates the next segment while the current one fills, so that appends do not wait for it.

use std::sync::Arc;
use std::time::Duration;

use runtime::sync::{Either, Stop, race};

use super::log::CommitLog;
use crate::segment_set::FileError;

/// The backoff after a failed attempt to create a segment.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);

/// Keeps one spare segment after the one being written. A new segment is created as soon as the
/// last one contains its first record. Every record fits into an empty segment, so whenever an
/// append has to wait, a segment is already being created.
pub(crate) async fn keep_prepared(log: Arc<CommitLog>, stop: Stop) {
    loop {
        let Some(last) = log.segments.last() else { return };
        let entered = log.appended.wait(last.base + 1);
        // Also create a segment if the last one is empty but too short for a waiting append,
        // because it was created with a smaller configured size.
        let is_old = last.file.len() < log.config.segment_size;
        let too_short = log.wanted.wait(if is_old { last.file.len() + 1 } else { u64::MAX });
        tokio::select! {
            biased;
            () = stop.stopped() => return,
            reached = entered => if reached.is_err() { return },
            reached = too_short => if reached.is_err() { return },
        }
        let len = (log.config.segment_size, log.allocated_ahead());
        match log.segments.create_durably(&log.disk, last.end(), len).await {
            Ok(_) => log.preparation_ended(None),
            Err(FileError::Sync(error)) => {
                log.poison(&format!("failed to fsync a new segment: {error}"));
                return;
            }
            Err(FileError::Change(error)) => {
                tracing::error!(%error, "failed to create the next segment; retrying");
                log.preparation_ended(Some(error.to_string()));
                let pause = log.clock.sleep(PAUSE_AFTER_FAILURE);
                let Either::Right(()) = race(stop.stopped(), pause).await else { return };
            }
        }
    }
}

impl CommitLog {
    /// Waits until an append that failed with `SegmentNotReady` is worth retrying: either the space
    /// is available, or the attempt to provide it has failed.
    ///
    /// # Errors
    /// Returns [`runtime::sync::Closed`] if the store has failed or shut down.
    pub(crate) async fn segment_ready(&self) -> Result<(), runtime::sync::Closed> {
        // Read the counter before checking, so that an attempt that finishes in between is not
        // missed.
        let ended = self.preparations.reached();
        if self.has_requested_space() {
            return Ok(());
        }
        self.preparations.wait(ended + 1).await
    }

    /// Returns true if the last attempt to create a segment or allocate blocks has failed.
    pub(crate) fn cannot_allocate(&self) -> bool {
        self.preparation_failure.lock().is_some()
    }

    /// Waits for the next attempt to create a segment or allocate blocks that fails, or after which
    /// `is_disk_full` returns true. Also returns when the log closes.
    pub(crate) async fn ran_out_of_space(&self, is_disk_full: impl Fn() -> bool) {
        let attempts = &self.preparations;
        while attempts.wait(attempts.reached() + 1).await.is_ok() {
            if self.cannot_allocate() || is_disk_full() {
                return;
            }
        }
    }

    pub(super) fn preparation_ended(&self, failure: Option<String>) {
        // Hold the lock across the increment, because two tasks call this.
        let mut slot = self.preparation_failure.lock();
        *slot = failure;
        self.preparations.raise_to(self.preparations.reached() + 1);
    }
}
