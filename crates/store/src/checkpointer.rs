//! Writes checkpoints. The order is always: fsync the log, then the queues, then the index, and
//! finally write the checkpoint file.
//!
//! An fsync writes at least one page for each active queue, so checkpoints are rare while messages
//! keep arriving. In between, the file records only the committed offset of the log and the queues'
//! newest messages. Recovery needs a recent offset to distinguish corruption from a torn tail.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use runtime::sync::{Closed, Either, Mutex, Stop, Watermark, race};
use runtime::{Clock, Disk, Monotonic};

use crate::checkpoint::{Checkpoint, IndexMark};
use crate::commit_log::CommitLog;
use crate::consume_queue::Queues;
use crate::dispatch::Progress;
use crate::index::Index;
use crate::layout::Layout;
use crate::newest_messages::{self, NewestMessage};
use crate::segment_set::FileError;

/// Makes dispatched data durable and then records it in the checkpoint file.
pub(crate) struct Checkpointer {
    pub(crate) disk: Disk,
    pub(crate) clock: Clock,
    pub(crate) layout: Layout,
    pub(crate) log: Arc<CommitLog>,
    pub(crate) queues: Arc<Queues>,
    pub(crate) index: Arc<Index>,
    pub(crate) progress: Arc<Progress>,
    /// The maximum interval between two checkpoints.
    pub(crate) interval: Duration,
    /// The log offset covered by the checkpoint on disk.
    pub(crate) checkpointed: Watermark,
    /// The highest committed offset that the file may contain.
    pub(crate) committed_to: Watermark,
    /// The contents of the file, once this process has written a checkpoint.
    pub(crate) saved: Mutex<Option<Checkpoint>>,
    /// The messages that the file listed at startup, until their queues have passed them.
    pub(crate) recovered: Mutex<Vec<NewestMessage>>,
    /// Set once an fsync has failed. No further checkpoint may be written, because a retry would
    /// find no dirty pages and falsely succeed.
    pub(crate) failed: OnceLock<Closed>,
}

/// An error from writing a checkpoint.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CheckpointError {
    /// The store has failed.
    #[error("{0}")]
    Closed(#[from] Closed),
    /// The checkpoint file could not be written. The previous checkpoint remains valid.
    #[error("failed to write the checkpoint: {0}")]
    Checkpoint(io::Error),
    /// The header or the slots of an IndexFile could not be written.
    #[error("failed to write an IndexFile: {0}")]
    Index(io::Error),
}

/// A checkpoint is written early once this many bytes have been dispatched since the last one,
/// because recovery from an unclean shutdown must read them again.
const EARLY_CHECKPOINT_LEN: u64 = 64 << 20;
/// The time between two updates of the file, unless the interval is shorter or very long.
const TICK: Duration = Duration::from_secs(1);
const TICKS_PER_INTERVAL_MAX: u32 = 30;
/// The maximum number of checkpoints per tick, however much is dispatched.
const CHECKPOINTS_PER_TICK_MAX: u32 = 8;

impl Checkpointer {
    /// Checkpoints dispatched records within one interval, until `stop` is raised or the store
    /// fails. Sets no timer while idle.
    pub(crate) async fn keep_checkpointing(self: Arc<Self>, stop: Stop) {
        let mut deadline = None;
        loop {
            let tick = self.next_tick(&mut deadline);
            let Either::Right(Ok(is_due)) = race(stop.stopped(), tick).await else { return };
            let saved = *self.saved.lock();
            let written = match saved.filter(|_| !is_due) {
                Some(page) if page.committed_to >= self.committed_offset() => Ok(()),
                Some(page) => self.save(page).await,
                None => {
                    let written = self.write_checkpoint().await;
                    // A failed checkpoint stays due.
                    deadline = written.is_err().then(|| self.clock.monotonic() + self.tick());
                    written.map(drop)
                }
            };
            match written {
                Ok(()) => {}
                Err(CheckpointError::Closed(_)) => return,
                Err(error) => tracing::warn!(%error, "checkpoint failed; retrying"),
            }
        }
    }

    fn tick(&self) -> Duration {
        TICK.clamp(self.interval / TICKS_PER_INTERVAL_MAX, self.interval)
    }

    /// Waits for one tick after new records are dispatched, or less if there are many. Returns true if
    /// a checkpoint is due. Sets `deadline` to the end of the interval if it is unset.
    async fn next_tick(&self, deadline: &mut Option<Monotonic>) -> Result<bool, Closed> {
        let checkpointed = self.checkpointed.reached();
        self.progress.position.wait(checkpointed + 1).await?;
        let began = self.clock.monotonic();
        let deadline = *deadline.get_or_insert(began + self.interval);
        let end = deadline.min(began + self.tick());
        let entries = self.progress.snapshot().queue_entries;
        self.clock.sleep(self.interval.min(TICK) / CHECKPOINTS_PER_TICK_MAX).await;
        let much = self.progress.position.wait(checkpointed.saturating_add(EARLY_CHECKPOINT_LEN));
        let is_flooded = self.clock.timeout_at(end, much).await.is_ok();
        // Without new messages, a later checkpoint would write the same pages.
        let is_quiet = self.progress.snapshot().queue_entries == entries;
        // Retention deletes only checkpointed segments.
        let has_closed_segment = checkpointed < self.log.active_base();
        let is_requested = self.queues.take_checkpoint_request();
        Ok(end == deadline || is_flooded || is_quiet || has_closed_segment || is_requested)
    }

    /// Returns the offset up to which the log is durable and has been visible.
    fn committed_offset(&self) -> u64 {
        self.progress.published.reached().min(self.log.flushed.reached())
    }

    /// Writes `page` with the current committed offset and the queues' newest messages.
    async fn save(&self, page: Checkpoint) -> Result<(), CheckpointError> {
        self.committed_to.raise_to(self.committed_offset());
        let page =
            Checkpoint { committed_to: self.committed_to.reached().max(page.durable_to), ..page };
        let newest =
            newest_messages::collect(&mut self.recovered.lock(), &self.queues, page.durable_to);
        let file = newest_messages::encode(&page, &newest);
        // Persist the quarantined ranges and clock steps before the checkpoint that covers them.
        self.log.quarantine.write(&self.disk).await.map_err(CheckpointError::Checkpoint)?;
        self.log.clock_steps.write(&self.disk).await.map_err(CheckpointError::Checkpoint)?;
        let written = self.disk.replace(&self.layout.checkpoint(), &file).await;
        written.map_err(CheckpointError::Checkpoint)?;
        *self.saved.lock() = Some(page);
        Ok(())
    }

    /// Waits for the currently dispatched records to be flushed and writes a checkpoint for them.
    /// Returns the checkpointed offset. It does not wait for later records, so it finishes under
    /// any load.
    ///
    /// The order of the steps matters. If a checkpoint were ahead of the durable queue entries,
    /// recovery would start after the missing entries and never rebuild them.
    pub(crate) async fn write_checkpoint(&self) -> Result<u64, CheckpointError> {
        if let Some(failed) = self.failed.get() {
            return Err(failed.clone().into());
        }
        let checkpointed = self.try_write_checkpoint().await;
        if let Err(CheckpointError::Closed(closed)) = &checkpointed {
            self.failed.get_or_init(|| closed.clone());
        }
        checkpointed
    }

    async fn try_write_checkpoint(&self) -> Result<u64, CheckpointError> {
        let now = self.progress.snapshot();
        if now.position < self.checkpointed.reached() {
            // Dispatch is only rebuilding an index here. The queues are already checkpointed beyond
            // this position.
            return Ok(now.position);
        }
        self.log.flushed.wait(now.position).await?;
        if let Err(error) = self.queues.sync().await {
            return Err(self.log.poison(&error.to_string()).into());
        }
        let timestamp = self.index.sync().await.map_err(|error| match error {
            FileError::Change(error) => CheckpointError::Index(error),
            FileError::Sync(error) => {
                self.log.poison(&format!("failed to fsync an IndexFile: {error}")).into()
            }
        })?;
        runtime::sometimes!("store: the queues were fsynced for a checkpoint");
        crate::guard!(
            now.position <= self.log.flushed.reached(),
            "a checkpoint covers log data that is not durable"
        );
        let index = IndexMark { timestamp, ..now.index };
        let page = Checkpoint {
            durable_to: now.position,
            committed_to: now.position,
            queue_entries: now.queue_entries,
            index,
            store_timestamp: now.store_timestamp,
        };
        self.save(page).await?;
        runtime::sim_assert!(
            page.durable_to <= self.progress.position.reached(),
            "a checkpoint covers undispatched records"
        );
        self.checkpointed.raise_to(now.position);
        Ok(now.position)
    }
}
