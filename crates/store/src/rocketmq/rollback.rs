//! Prepares a store for RocketMQ to run on it again.
//!
//! RocketMQ 5 fills its timer wheel from the timer queue, starting at the offset in
//! `config/timercheck`, and ignores hotfire's deliveries and recalls. It would therefore deliver
//! all those messages. To prevent that, the pending timer messages are copied to the end of the
//! queue, the old wheel is removed, and `timercheck` is set to the first copy.

use std::io;

use message::record::{TOPIC_V1_MAX, View};
use message::{PhysicalOffset, topic};
use runtime::sync::Closed;
use runtime::{Disk, EntryKind};

use crate::delay::Entry;
use crate::error::{AppendError, ReadError, if_exists};
use crate::layout::{Layout, join};
use crate::store::Store;

/// The number of messages copied between two fsyncs.
const COPIES_PER_FLUSH: u64 = 4096;
/// The length of `timercheck`, which RocketMQ maps as one page.
const TIMER_CHECKPOINT_LEN: usize = 4096;
/// A multiple of every `timerPrecisionMs` that RocketMQ allows.
const TIMER_PRECISION_MS: u64 = 1000;

/// The RocketMQ version that will run on the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RollbackTarget {
    /// RocketMQ 4.9, which has no timer messages and no long topic names.
    Rocketmq4,
    /// RocketMQ 5.
    Rocketmq5,
}

/// An error from preparing a rollback. hotfire can still run on the store.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RollbackError {
    /// RocketMQ 4.9 would never deliver the pending timer messages.
    #[error(
        "RocketMQ 4.9 cannot deliver timer messages, and {count} are pending; wait until they are \
         delivered, cancel them with `hotfire delayed cancel`, or roll back to RocketMQ 5"
    )]
    PendingTimers {
        /// The number of pending timer messages.
        count: u64,
    },
    /// RocketMQ 4.9 would truncate the log at the first record of this topic.
    #[error(
        "RocketMQ 4.9 cannot read records of the topic {topic}, whose name is longer than 127 \
         bytes; wait until retention has deleted them, or roll back to RocketMQ 5"
    )]
    LongTopic {
        /// The topic.
        topic: String,
    },
    /// RocketMQ would truncate the log at a corrupt range.
    #[error(
        "the CommitLog has corrupt ranges (see quarantine.json), at which RocketMQ would truncate \
         it; repair them from a replica, or wait until retention has deleted them"
    )]
    Quarantined,
    /// A pending message cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A pending message cannot be copied.
    #[error("failed to copy a pending timer message: {0}")]
    Append(#[from] AppendError),
    /// The store has failed.
    #[error(transparent)]
    Closed(#[from] Closed),
    /// An I/O operation failed.
    #[error("{0}; check the disk and run the command again")]
    Disk(#[from] io::Error),
}

impl Store {
    /// Prepares the store for `target`, and returns the number of pending timer messages that
    /// RocketMQ will deliver. Call this on a store that no broker is using, and then shut the store
    /// down. After an interruption or another run of hotfire, call it again.
    ///
    /// # Errors
    /// Returns a [`RollbackError`] if `target` would lose data, or if an I/O operation fails.
    pub async fn prepare_rollback(&self, target: RollbackTarget) -> Result<u64, RollbackError> {
        self.caught_up().await?;
        if !self.quarantined().is_empty() {
            return Err(RollbackError::Quarantined);
        }
        let timers = match target {
            RollbackTarget::Rocketmq4 => self.check_for_rocketmq_4().await.map(|()| 0),
            RollbackTarget::Rocketmq5 => self.hand_over_timers().await,
        }?;
        // RocketMQ accepts only segments in this directory.
        let (disk, layout) = self.files();
        if if_exists(
            disk.remove_file(&join(&layout.commit_log(), crate::layout::LOG_VOLUME)).await,
        )?
        .is_some()
        {
            disk.sync_dir(&layout.commit_log()).await?;
        }
        Ok(timers)
    }

    async fn check_for_rocketmq_4(&self) -> Result<(), RollbackError> {
        for queue in self.queues() {
            if queue.topic().len() > TOPIC_V1_MAX && queue.min_offset() < queue.max_offset() {
                return Err(RollbackError::LongTopic { topic: queue.topic().to_owned() });
            }
        }
        let mut count = 0;
        self.each_delayed(0, u64::MAX, |waiting| {
            let is_timer =
                View::parse(&waiting.record).is_ok_and(|view| view.topic == topic::TIMER);
            count += u64::from(is_timer);
            true
        })
        .await?;
        if count > 0 { Err(RollbackError::PendingTimers { count }) } else { Ok(()) }
    }

    async fn hand_over_timers(&self) -> Result<u64, RollbackError> {
        let (disk, layout) = self.files();
        // The log is about to diverge from its replicas without a new epoch.
        for name in ["identity.json.bak", "identity.json", "epochs.json", "replication.json"] {
            if_exists(disk.remove_file(&join(layout.root(), name)).await)?;
        }
        disk.sync_dir(layout.root()).await?;
        let first_copy = self.find_queue(topic::TIMER, 0).map_or(0, |queue| queue.known_end().0);
        let index = self.delays().index();
        let (mut scan, mut count) = (index.scan(), 0_u64);
        while let Some(entry) = scan.next().await? {
            if !index.is_done(&entry) && self.copy_timer(&entry).await? {
                count += 1;
                if count.is_multiple_of(COPIES_PER_FLUSH) {
                    self.flush().await?;
                }
            }
        }
        self.flush().await?;
        remove_timer_wheel(disk, layout).await?;
        let read_ms = self.clock().now_ms() / TIMER_PRECISION_MS * TIMER_PRECISION_MS;
        // The words are the read time, the timer log's position, and two timer queue offsets.
        let mut page = [read_ms, 0, first_copy, first_copy].map(u64::to_be_bytes).concat();
        page.resize(TIMER_CHECKPOINT_LEN, 0);
        disk.create_dir(&layout.config()).await?;
        disk.replace(&join(&layout.config(), "timercheck"), &page).await?;
        Ok(count)
    }

    /// Appends a copy that replaces the pending message `entry`. Returns false, and appends nothing,
    /// if the message is not in the timer queue.
    async fn copy_timer(&self, entry: &Entry) -> Result<bool, RollbackError> {
        let record = self.message_at(PhysicalOffset(entry.physical)).await?;
        let view = record.as_deref().and_then(|record| View::parse(record).ok());
        let Some(view) = view.filter(|view| view.topic == topic::TIMER) else { return Ok(false) };
        let queue = self.queue(topic::TIMER, 0);
        loop {
            let appended = self.appender().append(&entry.copy(&view, &queue));
            match appended {
                Ok(_) => return Ok(true),
                Err(AppendError::SegmentNotReady) => self.segment_ready().await?,
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// Durably removes the timer wheel of RocketMQ's previous run, which lists messages that hotfire
/// may have delivered since.
async fn remove_timer_wheel(disk: &Disk, layout: &Layout) -> io::Result<()> {
    let timer_log = join(layout.root(), "timerlog");
    for entry in disk.list(&timer_log).await? {
        if entry.kind == EntryKind::File {
            disk.remove_file(&join(&timer_log, &entry.name)).await?;
        }
    }
    for name in ["timerwheel", "config/timermetrics", "config/timermetrics.bak"] {
        if_exists(disk.remove_file(&join(layout.root(), name)).await)?;
    }
    disk.sync_all().await
}
