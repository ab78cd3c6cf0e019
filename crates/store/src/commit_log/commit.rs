//! Commits the transient store pool: copies its buffers into the segments, outside the append lock.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use runtime::sync::{Closed, Either, Stop, race, yield_now};

use super::full_disk::is_full;
use super::log::CommitLog;
use super::pool::Filled;
use crate::config::PoolConfig;
use crate::disk_guard::Partition;
use crate::layout::PAGE_LEN;

/// The number of bytes written between yields. Writing a whole buffer at once would block the
/// thread for milliseconds.
const COMMIT_LEN: usize = 1 << 20;
/// The maximum time that a reader waits for the pool, which a full disk can block.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Commits appended records until `stop` is raised or the store fails. Sets no timer while idle.
pub(crate) async fn keep_committing(log: Arc<CommitLog>, pool: PoolConfig, stop: Stop) {
    loop {
        let due = log.commit_due(&pool);
        let Either::Right(Ok(())) = race(stop.stopped(), due).await else { break };
        if log.commit().await.is_err() {
            return;
        }
    }
    // Commit once more, after a shutdown or a failed fsync alike. The buffered records were
    // acknowledged, and once they are in the page cache they survive the exit of this process.
    let _ = log.commit().await;
}

impl CommitLog {
    /// Waits until all records that have been appended so far can be read from the segments.
    ///
    /// # Errors
    /// Returns an error if the pool cannot be committed in time.
    pub(crate) async fn drain_pool(&self) -> io::Result<()> {
        let end = self.appended.reached();
        if self.committed.reached() >= end {
            return Ok(());
        }
        self.commit_wanted.raise_to(end);
        let Ok(drained) = self.clock.timeout(DRAIN_TIMEOUT, self.committed.wait(end)).await else {
            let cause = "timed out waiting for the transient store pool to be written";
            return Err(io::Error::new(io::ErrorKind::TimedOut, cause));
        };
        drained.map_err(io::Error::other)
    }

    /// Waits until a commit is due.
    async fn commit_due(&self, pool: &PoolConfig) -> Result<(), Closed> {
        let committed = self.committed.reached();
        self.appended.wait(committed + 1).await?;
        let least = self.appended.wait(committed + pool.commit_pages_least * PAGE_LEN);
        let pause = Duration::from_millis(pool.commit_delay_ms());
        match self.clock.timeout(pause, race(least, self.commit_wanted.wait(committed + 1))).await {
            Ok(Either::Left(due) | Either::Right(due)) => due,
            Err(_) => Ok(()),
        }
    }

    /// Copies everything appended so far into the segments and advances `committed`. That watermark
    /// must be the end of a record, so it advances only after the last write. Does nothing without
    /// a pool.
    ///
    /// Calls must not overlap, and the future must not be cancelled, because it owns the only copy
    /// of the data that it took from the pool.
    ///
    /// # Errors
    /// Returns [`Closed`] if a segment cannot be written or the store has already failed.
    pub(crate) async fn commit(&self) -> Result<(), Closed> {
        // Without a pool, `committed` is `appended`, which must not pass the backlog.
        while !self.write_backlog()? {
            self.back_off(Partition::LogWrite).await?;
        }
        let (to, filled) = {
            let mut tail = self.locked();
            let filled = tail.pool.as_mut().map(|pool| pool.take_filled());
            (tail.end, filled.unwrap_or_default())
        };
        for Filled { segment, start, bytes } in filled {
            for (at, part) in (start..).step_by(COMMIT_LEN).zip(bytes.chunks(COMMIT_LEN)) {
                if at > start {
                    yield_now().await;
                }
                while let Err(error) = segment.write(at, &[part]) {
                    if !is_full(&error) {
                        let what = format!("failed to write the CommitLog at offset {at}: {error}");
                        return Err(self.poison(&what));
                    }
                    self.back_off(Partition::LogWrite).await?;
                }
            }
            if let Some(pool) = &mut self.locked().pool {
                pool.give_back(bytes);
            }
        }
        self.guard.set(Partition::LogWrite, false);
        self.committed.raise_to(to);
        self.committed.closed().map_or(Ok(()), Err)
    }
}
