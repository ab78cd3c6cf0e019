//! Writes checkpoints. The order is always: fsync the log, then the queues, then the index, and
//! finally write the checkpoint file.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use runtime::sync::{Closed, Either, Stop, Watermark, race};
use runtime::{Clock, Disk};

use crate::checkpoint::{Checkpoint, IndexMark};
use crate::commit_log::CommitLog;
use crate::consume_queue::Queues;
use crate::dispatch::Progress;
use crate::index::Index;
use crate::layout::Layout;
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
    /// The interval between two checkpoints.
    pub(crate) interval: Duration,
    /// The log offset covered by the checkpoint on disk.
    pub(crate) checkpointed: Watermark,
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
/// The maximum number of checkpoints per interval, however much is dispatched.
const CHECKPOINTS_PER_INTERVAL_MAX: u32 = 8;

impl Checkpointer {
    /// Checkpoints dispatched records within one interval, until `stop` is raised or the store
    /// fails. Sets no timer while idle.
    pub(crate) async fn keep_checkpointing(self: Arc<Self>, stop: Stop) {
        loop {
            let due = self.due(self.checkpointed.reached());
            let Either::Right(Ok(())) = race(stop.stopped(), due).await else { return };
            match self.write_checkpoint().await {
                Ok(_) => {}
                Err(CheckpointError::Closed(_)) => return,
                Err(error) => tracing::warn!(%error, "checkpoint failed; retrying"),
            }
        }
    }

    /// Waits until a checkpoint is due: one interval after new records are dispatched, or sooner if
    /// there are many.
    async fn due(&self, checkpointed: u64) -> Result<(), Closed> {
        self.progress.position.wait(checkpointed + 1).await?;
        let pause = self.interval / CHECKPOINTS_PER_INTERVAL_MAX;
        self.clock.sleep(pause).await;
        let much = self.progress.position.wait(checkpointed.saturating_add(EARLY_CHECKPOINT_LEN));
        match self.clock.timeout(self.interval - pause, much).await {
            Ok(reached) => reached,
            Err(_elapsed) => Ok(()),
        }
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
            queue_entries: now.queue_entries,
            index,
            store_timestamp: now.store_timestamp,
        };
        // Persist the quarantined ranges and clock steps before the checkpoint that covers them.
        self.log.quarantine.write(&self.disk).await.map_err(CheckpointError::Checkpoint)?;
        self.log.clock_steps.write(&self.disk).await.map_err(CheckpointError::Checkpoint)?;
        let written = self.disk.replace(&self.layout.checkpoint(), &page.encode()).await;
        written.map_err(CheckpointError::Checkpoint)?;
        runtime::sim_assert!(
            page.durable_to <= self.progress.position.reached(),
            "a checkpoint covers undispatched records"
        );
        self.checkpointed.raise_to(now.position);
        Ok(now.position)
    }
}
