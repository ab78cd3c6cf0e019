//! The store's public interface, including startup and shutdown.

mod expired;
mod role;
mod state;

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use message::delay::Levels;
use message::record::View;
use message::{PhysicalOffset, QueueOffset};
use runtime::sync::{Closed, Either, Mutex, Stop, Watermark, race};
use runtime::{Clock, Disk, DiskLock, DiskSpace, Task, Tasks};

use crate::checkpointer::{CheckpointError, Checkpointer};
use crate::clean::{Cleaner, CleanerState};
use crate::commit_log::{
    Appender, CommitLog, Part, Tenure, is_state_record, keep_allocated, keep_committing,
    keep_flushing, keep_prepared, keep_warm,
};
use crate::config::StoreConfig;
use crate::consume_queue::{EndsStamp, QueueCache, QueueHandle, Queues, encode_ends};
use crate::delay::{SaveError, Saver};
use crate::deleted::{Deleted, Deleter};
use crate::disk_guard::Partition;
use crate::dispatch::Progress;
use crate::error::{AppendError, DeleteError, OpenError, ReadError, ReplicateError, ShutdownError};
use crate::get::{GetRequest, GetResult, OnLoss, RecordFilter, get};
use crate::histogram::Timings;
use crate::index::{Index, QueryRequest, QueryResult, query};
use crate::layout::{Layout, join, parent};
use crate::quarantine::Quarantined;
use crate::recovery::{Plan, Recovered, RecoveryContext, recover, refuse_missing_log};
use crate::retention::Retention;
use crate::search::{
    Boundary, QueueEntry, earliest_time, entries, message_at, recent_message_at, search_offset,
    store_time,
};

/// How long a shutdown waits for dispatch, which may stall on a full disk.
const DISPATCH_WAIT_MAX: Duration = Duration::from_secs(5);

/// The maximum size of one file of truncated records in `cut/`.
const TRUNCATED_FILE_LEN_MAX: u64 = 64 << 20;

/// The runtime handles that a store needs. It has no network access.
#[derive(Clone)]
pub struct StoreHandles {
    /// The disk that contains the store's files.
    pub disk: Disk,
    /// The clock for store timestamps and flush intervals.
    pub clock: Clock,
    /// Spawns the background tasks, such as flush, dispatch and segment preparation.
    pub tasks: Tasks,
}

/// An open store. It is cheap to clone. Close it with [`Store::shutdown`]. If it is dropped
/// instead, the next startup recovers it as if the process had been killed.
///
/// A handle belongs to one replication role. [`Store::change_role`] returns the next handle.
#[derive(Clone)]
pub struct Store(Arc<Shared>, Arc<Tenure>);

struct Shared {
    disk: Disk,
    clock: Clock,
    layout: Layout,
    log: Arc<CommitLog>,
    queues: Arc<Queues>,
    index: Arc<Index>,
    delays: Arc<Saver>,
    deleter: Arc<Deleter>,
    progress: Arc<Progress>,
    tasks: Tasks,
    /// Serializes role changes.
    role_change: tokio::sync::Mutex<()>,
    /// Runs after a role change to [`ReplicationMode::Ignored`](crate::ReplicationMode::Ignored), until the log closes.
    advancing_commit_point: OnceLock<Task>,
    /// The offset of the pending truncation, once the records after it are saved under `cut/`.
    truncate_to: Mutex<Option<u64>>,
    /// Set once [`Store::truncate_at_next_open`] has been called.
    truncation_pending: AtomicBool,
    checkpointer: Arc<Checkpointer>,
    cleaner: Arc<Cleaner>,
    running: Running,
    /// The ring, the store's lock and, if the log has its own path, the log's lock. A shutdown
    /// releases them.
    locks: Mutex<Vec<DiskLock>>,
}

/// The store's background tasks.
struct Running {
    /// Runs only if the transient store pool is in use.
    committing: Option<(Stop, Task)>,
    flushing: (Stop, Task),
    preparing: (Stop, Task),
    allocating: (Stop, Task),
    reading_ahead: (Stop, Task),
    warming: Option<(Stop, Task)>,
    dispatching: (Stop, Task),
    checkpointing: (Stop, Task),
    cleaning: (Stop, Task),
    saving_delays: (Stop, Task),
}

impl Store {
    /// Opens the store: acquires its lock, runs recovery and starts the background tasks. Nothing
    /// is read before the lock is held.
    ///
    /// # Errors
    /// Returns an [`OpenError`] if the configuration is invalid, the store is locked, or recovery
    /// fails.
    pub async fn open(handles: StoreHandles, config: StoreConfig) -> Result<Store, OpenError> {
        config.check()?;
        let StoreHandles { disk, clock, tasks } = handles;
        let layout = Layout::with(&config.root, &config.paths);
        let config = Arc::new(config);
        if !layout.root().is_empty() {
            let made = disk.create_dir(layout.root()).await;
            made.map_err(|error| OpenError::disk(layout.root(), error))?;
        }
        let mut locks = vec![lock(&disk, layout.lock()).await?];
        refuse_missing_log(&disk, &layout).await?;
        if layout.has_log_elsewhere() {
            // Lock the log's directory as well, because a store with another root may be configured
            // to use it.
            let directory = layout.commit_log();
            let made = disk.create_dir(&directory).await;
            made.map_err(|error| OpenError::disk(&directory, error))?;
            locks.push(lock(&disk, directory).await?);
        }
        // Open the ring even without direct I/O, because the previous process may have left data in
        // it.
        let ring = disk.open_ring(&layout.ring(), &layout.commit_log(), config.ring_len).await;
        // Put the ring first, so that it is closed before another process can open the store.
        locks.insert(0, ring.map_err(|error| OpenError::disk(&layout.ring(), error))?);
        let context = RecoveryContext { disk, clock, layout, config };
        let recovered = recover(&context).await?;
        let RecoveryContext { disk, clock, layout, config } = context;
        let Recovered { log, queues, index, delays, deleter, expired, dispatcher, checkpointed } =
            recovered;
        let progress = dispatcher.progress().clone();
        let tenure = log.tenure().clone();
        let checkpointer = Arc::new(Checkpointer {
            disk: disk.clone(),
            clock: clock.clone(),
            layout: layout.clone(),
            log: log.clone(),
            queues: queues.clone(),
            index: index.clone(),
            progress: progress.clone(),
            interval: Duration::from_millis(config.queue_flush_interval_ms),
            checkpointed: Watermark::new(checkpointed),
            failed: OnceLock::new(),
        });
        let cleaner = Arc::new(Cleaner {
            disk: disk.clone(),
            layout: layout.clone(),
            clock: clock.clone(),
            log: log.clone(),
            queues: queues.clone(),
            index: index.clone(),
            delays: delays.clone(),
            expired,
            dispatched: progress.position.clone(),
            checkpointer: checkpointer.clone(),
            policy: Mutex::new(config.retention.clone()),
            state: CleanerState::default(),
        });
        let running = Running {
            committing: commit(&tasks, &log, &config),
            flushing: start(&tasks.syncing(), "store.flush", |stop| {
                keep_flushing(log.clone(), stop)
            }),
            preparing: start(&tasks, "store.prepare", |stop| keep_prepared(log.clone(), stop)),
            allocating: start(&tasks, "store.allocate", |stop| keep_allocated(log.clone(), stop)),
            reading_ahead: start(&tasks, "store.read_ahead", |stop| {
                log.clone().keep_reading_ahead(stop)
            }),
            warming: warm(&tasks, &log, &config),
            dispatching: start(&tasks, "store.dispatch", |stop| {
                dispatcher.keep_dispatching(clock.clone(), stop)
            }),
            checkpointing: start(&tasks, "store.vouch", |stop| {
                checkpointer.clone().keep_checkpointing(stop)
            }),
            saving_delays: start(&tasks, "store.delay", |stop| {
                delays.clone().keep_saving(progress.position.clone(), stop)
            }),
            cleaning: start(&tasks, "store.clean", |stop| cleaner.clone().keep_cleaning(stop)),
        };
        let locks = Mutex::new(locks);
        Ok(Store(
            Arc::new(Shared {
                truncation_pending: AtomicBool::new(false),
                disk,
                clock,
                layout,
                log,
                queues,
                index,
                delays,
                deleter,
                progress,
                tasks,
                role_change: tokio::sync::Mutex::default(),
                advancing_commit_point: OnceLock::new(),
                truncate_to: Mutex::default(),
                checkpointer,
                cleaner,
                running,
                locks,
            }),
            tenure,
        ))
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.0.clock
    }

    /// Returns the store's disk and the paths of its files.
    pub(crate) fn files(&self) -> (&Disk, &Layout) {
        (&self.0.disk, &self.0.layout)
    }

    pub(crate) fn delay_levels(&self) -> &Levels {
        &self.0.log.config().delay_levels
    }

    /// Returns the end offset of the log when this handle's role started.
    pub(crate) fn found_to(&self) -> u64 {
        self.1.found_to.reached()
    }

    pub(crate) fn delays(&self) -> &Saver {
        &self.0.delays
    }

    /// Returns the queue, creating it if necessary. Keep the handle, because the lookup costs more
    /// than using it.
    pub fn queue(&self, topic: &str, queue_id: u32) -> QueueHandle {
        QueueHandle::new(self.0.queues.get(topic, queue_id))
    }

    /// Returns the queue if it exists.
    pub fn find_queue(&self, topic: &str, queue_id: u32) -> Option<QueueHandle> {
        self.0.queues.find(topic, queue_id).map(QueueHandle::new)
    }

    /// Returns all queues, ordered by topic and queue id.
    pub fn queues(&self) -> Vec<QueueHandle> {
        self.0.queues.all().into_iter().map(QueueHandle::new).collect()
    }

    /// Deletes all messages of a topic and the files of its queues. After this returns, the
    /// messages are never served again, even after a crash or if the topic is recreated. The queues
    /// continue from their previous offsets. The records stay in the log until retention deletes
    /// their segments.
    ///
    /// # Errors
    /// Returns a [`DeleteError`]. Only with [`DeleteError::Closed`] is the outcome unknown.
    pub async fn delete_topic(&self, topic: &str) -> Result<(), DeleteError> {
        self.delete_topic_unless(topic, || false).await.map(drop)
    }

    /// Like [`Store::delete_topic`], but does nothing if `is_used` returns true. `is_used` is
    /// called under the append lock. Returns true if any messages were deleted.
    ///
    /// # Errors
    /// Same as [`Store::delete_topic`].
    pub async fn delete_topic_unless(
        &self,
        topic: &str,
        is_used: impl FnOnce() -> bool,
    ) -> Result<bool, DeleteError> {
        let mut queues = self.0.queues.of_topic(topic);
        {
            // Hold the append lock, so that no message arrives between the check and reading the
            // offsets.
            let _appender = self.0.log.appender();
            if is_used() {
                return Ok(false);
            }
            queues.iter_mut().for_each(|(queue, next)| *next = queue.next_offset());
        }
        queues.retain(|(_, next)| *next > 0);
        if queues.is_empty() {
            return Ok(false);
        }
        let has_messages = queues.iter().any(|(queue, next)| *next > queue.min_offset());
        let number =
            self.0.deleter.delete(queues).await.map_err(|source| DeleteError::Disk { source })?;
        match race(self.0.deleter.removals().completed().wait(number), self.failed()).await {
            Either::Left(Ok(())) => Ok(has_messages),
            Either::Left(Err(closed)) | Either::Right(closed) => Err(DeleteError::Closed(closed)),
        }
    }

    /// Returns the list of deleted queues as JSON, for sending to replicas.
    pub fn deletions(&self) -> Bytes {
        self.0.deleter.text()
    }

    /// Returns a counter that changes whenever [`Store::deletions`] changes.
    pub fn deletions_made(&self) -> u64 {
        self.0.deleter.removals().requested.reached()
    }

    /// Applies the master's list of deleted queues to this replica. After this returns, the deleted
    /// messages are never served again.
    ///
    /// # Errors
    /// Returns an error if `text` does not come from [`Store::deletions`], or if an I/O operation
    /// fails.
    pub async fn take_deletions(&self, text: &[u8]) -> io::Result<()> {
        self.delete_queues(&Deleted::decode(text)?.topics).await
    }

    /// Returns the number of open ConsumeQueue files across all queues. It is at most
    /// [`StoreConfig::queue_files_open_max`](crate::StoreConfig::queue_files_open_max).
    pub fn queue_files_open(&self) -> usize {
        self.0.queues.files_open()
    }

    /// Acquires the append lock unless its current holder is stalled. Use this when serving
    /// clients. The call blocks, and the guard must be dropped before any await.
    ///
    /// # Errors
    /// Returns [`AppendError::Busy`] with cause [`Busy::PageCache`](crate::Busy::PageCache) if the
    /// holder is stalled.
    pub fn admit(&self) -> Result<Appender<'_>, AppendError> {
        Ok(self.0.log.admit()?.during(&self.1))
    }

    /// Acquires the append lock, however long that takes. The call blocks, and the guard must be
    /// dropped before any await.
    pub fn appender(&self) -> Appender<'_> {
        self.0.log.appender().during(&self.1)
    }

    /// Releases the append lock like dropping `appender`. If other writers are active, the records
    /// are written shortly afterwards, together with theirs. The watermarks advance only then.
    ///
    /// Returns the end of the log, which the caller passes as `previous_end` in its next call.
    pub fn release_combining(&self, appender: Appender<'_>, previous_end: u64) -> u64 {
        self.0.log.release_combining(appender, previous_end, &self.0.tasks)
    }

    /// Returns the total time for which appends have held the append lock.
    pub fn append_lock_time(&self) -> std::time::Duration {
        self.0.log.held_total()
    }

    /// Waits until an append that failed with `SegmentNotReady` is worth retrying.
    ///
    /// # Errors
    /// Returns [`Closed`] if the store has failed or shut down.
    pub async fn segment_ready(&self) -> Result<(), Closed> {
        self.0.log.segment_ready().await
    }

    /// Returns the watermark of appended records.
    pub fn appended(&self) -> &Watermark {
        self.0.log.appended()
    }

    /// Returns the watermark of records that survive a power loss. A failed fsync closes it
    /// permanently.
    pub fn flushed(&self) -> &Watermark {
        self.0.log.flushed()
    }

    /// Makes all records appended so far durable, in either flush mode. Call this before persisting
    /// state that refers to those records.
    ///
    /// # Errors
    /// [`Closed`] if the store failed or was shut down before the records became durable, or if the
    /// disk is too full to flush them.
    pub async fn flush(&self) -> Result<(), Closed> {
        self.0.log.flush_appended().await
    }

    /// Returns the watermark that an acknowledgement waits for: `flushed` under `SYNC_FLUSH` and
    /// `appended` otherwise. If replicas count, it is the commit point set by [`Store::advance_commit_point`].
    pub fn acknowledgeable(&self) -> &Watermark {
        self.0.log.acknowledgeable(&self.1)
    }

    /// Returns the watermark that limits what consumers see. Under `SYNC_FLUSH` it is `flushed`.
    /// Otherwise it is the end of the records written to the segments, which lags behind
    /// [`Store::acknowledgeable`] only with the pool. If replicas count, it is the commit point.
    pub fn visible(&self) -> &Watermark {
        self.0.log.visible()
    }

    /// Returns the watermark of records that have been dispatched to the queues.
    pub fn dispatched(&self) -> &Watermark {
        &self.0.progress.position
    }

    /// Returns the log offsets of the half messages whose commits were found in the recovered
    /// records. A power loss may have dropped the other evidence that these transactions are
    /// committed.
    pub fn committed_halves(&self) -> BTreeSet<u64> {
        self.0.progress.committed_halves()
    }

    /// Waits until all recovered records are visible. Appends do not have to wait for this.
    ///
    /// # Errors
    /// Returns [`Closed`] if the store fails or shuts down first.
    pub async fn caught_up(&self) -> Result<(), Closed> {
        match race(self.0.progress.position.wait(self.found_to()), self.failed()).await {
            Either::Left(reached) => reached,
            Either::Right(closed) => Err(closed),
        }
    }

    /// Returns true if the whole log that this role started with meets the durability guarantee.
    /// [`QueueHandle::known_end`] is then final, even if dispatch has not reached it yet.
    pub fn is_recovered_log_visible(&self) -> bool {
        self.visible().reached() >= self.found_to()
    }

    /// Subscribes to the corrupt ranges that readers find, so that the caller can repair them from
    /// replicas. A reader waits until its report is repaired or dropped. A new subscriber receives
    /// reports only if the previous receiver is closed.
    pub fn corruptions(&self) -> tokio::sync::mpsc::Receiver<crate::Corruption> {
        self.0.log.corruptions()
    }

    /// Reports every quarantined range through [`Store::corruptions`] and releases the repaired ones
    /// from quarantine. Returns true if the store must be reopened before their messages can be
    /// read.
    ///
    /// # Errors
    /// Returns an error if an I/O operation fails.
    pub async fn repair_quarantined(&self) -> io::Result<bool> {
        let Shared { log, queues, disk, layout, .. } = &*self.0;
        crate::restore::restore(log, queues, disk, layout).await
    }

    /// Waits until a read is about to skip a quarantined message. The read waits briefly for the
    /// next call of [`Store::repair_quarantined`].
    pub async fn repair_requested(&self) {
        self.0.log.repair_requested().await;
    }

    /// Returns the number of corrupt ranges repaired since the store opened.
    pub fn repairs(&self) -> u64 {
        self.0.log.repairs()
    }

    /// Reads a range of the log without validation, for a replica on which that range is corrupt.
    ///
    /// # Errors
    /// Returns an I/O error if the read fails, or `NotFound` if the range is not within one segment
    /// or is longer than 64 MiB.
    pub async fn unchecked(&self, range: std::ops::Range<u64>) -> io::Result<Bytes> {
        self.0.log.unchecked(range).await
    }

    /// Returns the corrupt ranges of the log in offset order, as recorded in `quarantine.json`.
    pub fn quarantined(&self) -> Vec<Quarantined> {
        self.0.log.quarantine().all()
    }

    /// Returns how often [`Store::quarantined`] has changed since the store opened.
    pub fn quarantine_changes(&self) -> &Watermark {
        self.0.log.quarantine().changes()
    }

    /// Returns the number of unreadable messages that readers have skipped since the store opened.
    pub fn skipped_count(&self) -> u64 {
        self.0.log.quarantine().skipped()
    }

    /// Returns the first log offset that is still stored.
    pub fn min_offset(&self) -> PhysicalOffset {
        PhysicalOffset(self.0.log.min_offset())
    }

    /// Advances the commit point because enough replicas have everything before `to`. Those records
    /// can be acknowledged and become visible, up to [`Store::held`]. Has no effect with
    /// [`ReplicationMode::Ignored`](crate::ReplicationMode::Ignored), or after this handle's role has ended.
    pub fn advance_commit_point(&self, to: u64) {
        self.0.log.advance_commit_point_during(&self.1, to);
    }

    /// Returns the watermark of records that this replica has stored as its flush mode requires.
    /// Without replication, these records would be visible.
    pub fn held(&self) -> &Watermark {
        self.0.log.visible_here()
    }

    /// Returns the watermark of records that [`Store::part`] can read. It equals
    /// [`Store::appended`] unless there is a pool.
    pub fn readable(&self) -> &Watermark {
        self.0.log.committed()
    }

    /// Reads whole records starting at `from`, whether or not they are visible. Returns at most
    /// `bytes_max` bytes, but at least one record. Returns `None` at the end of the log.
    ///
    /// # Errors
    /// Returns an I/O error if the read fails, or `NotFound` if retention has deleted the offset.
    pub async fn part(&self, from: u64, bytes_max: u64) -> io::Result<Option<Part>> {
        self.refuse_unacknowledged_gap(self.0.log.part(from, bytes_max).await?)
    }

    /// Like [`Store::part`], but also validates recently appended records.
    ///
    /// # Errors
    /// Same as [`Store::part`].
    pub async fn checked_part(&self, from: u64, bytes_max: u64) -> io::Result<Option<Part>> {
        self.refuse_unacknowledged_gap(self.0.log.read_part(from, bytes_max, false).await?)
    }

    /// Fails the store if `part` skips a corrupt record whose sender still waits for the replicas.
    /// The replicas would confirm the range without storing the record, and the sender would get
    /// SEND_OK. After the restart, no sender waits for the range.
    fn refuse_unacknowledged_gap(&self, part: Option<Part>) -> io::Result<Option<Part>> {
        let acknowledged_to = self.acknowledgeable().reached().max(self.found_to());
        match part {
            // No sender is acknowledged after the role has ended.
            part if self.has_role_ended() => Ok(part),
            Some(Part::Damaged { from, to })
                if self.1.mode == crate::ReplicationMode::Counted && to > acknowledged_to =>
            {
                let cause = format!("the record at {from} was corrupted before it was replicated");
                Err(io::Error::other(self.0.log.poison(&cause)))
            }
            part => Ok(part),
        }
    }

    /// Calls `seen`, in log order, for each record that is no older than `age` and within the last
    /// `len_max` bytes of the log. Includes records that are not visible yet.
    ///
    /// # Errors
    /// Returns an error if the log cannot be read.
    pub async fn each_newest(
        &self,
        age: Duration,
        len_max: u64,
        mut seen: impl FnMut(&View<'_>),
    ) -> io::Result<()> {
        let since_ms = self.0.clock.now_ms().saturating_sub(age.as_millis() as u64);
        let seen = |view: &View<'_>| {
            if !is_state_record(view) {
                seen(view);
            }
        };
        self.0.log.each_since(since_ms, len_max, seen).await
    }

    /// Returns the offset at which the next replicated part must start.
    pub fn replicated_to(&self) -> u64 {
        self.0.log.replicated_to()
    }

    /// Appends a part of another broker's log. On success, the whole part has been appended.
    ///
    /// # Errors
    /// Returns a [`ReplicateError`]. [`Store::replicated_to`] then returns how much was appended.
    pub async fn append_replicated(&self, part: &Part) -> Result<(), ReplicateError> {
        let log = &self.0.log;
        let (mut from, mut rest) = match part {
            Part::Damaged { from, to } => return log.skip_corrupt_range(&self.1, *from, *to).await,
            Part::Records { from, bytes, .. } => (*from, &bytes[..]),
        };
        let mut queues = QueueCache::new(self.0.queues.clone());
        while !rest.is_empty() {
            let taken =
                log.replicate_records(&self.1, &mut queues, &self.0.deleter.current(), from, rest)?;
            rest = &rest[taken.len..];
            from = log.replicated_to();
            if let Some(len) = taken.corrupt {
                log.skip_corrupt_range(&self.1, from, from + len).await?;
                rest = &rest[len as usize..];
                from = log.replicated_to();
            } else if !rest.is_empty() {
                log.segment_ready().await.map_err(AppendError::Poisoned)?;
            }
        }
        Ok(())
    }

    /// Makes the next startup or [`Store::change_role`] truncate the log at `to`, which must be the
    /// start of a record. The records to be truncated are first saved under `cut/`, in files named
    /// after their start and end offsets.
    ///
    /// # Errors
    /// Returns an error if an I/O operation fails. The log may still be truncated if only the plan
    /// file could not be written.
    pub async fn truncate_at_next_open(&self, to: u64) -> io::Result<()> {
        let Shared { disk, layout, log, .. } = &*self.0;
        self.0.truncation_pending.store(true, Ordering::Release);
        let directory = layout.truncated();
        disk.create_dir(&directory).await?;
        log.drain_pool().await?;
        let mut at = to;
        while let Some(part) = log.part(at, TRUNCATED_FILE_LEN_MAX).await? {
            if let Part::Records { from, bytes, .. } = &part {
                let path =
                    join(&directory, &format!("{from:020}-{:020}", from + bytes.len() as u64));
                disk.replace(&path, bytes).await?;
            }
            at = part.next();
        }
        *self.0.truncate_to.lock() = Some(to);
        disk.replace(&layout.plan(), Plan::TruncateTo(to).encode().as_bytes()).await
    }

    /// Returns true if [`Store::truncate_at_next_open`] was called, so the next open may truncate the log.
    pub fn is_truncation_pending(&self) -> bool {
        self.0.truncation_pending.load(Ordering::Acquire)
    }

    /// Makes the next startup discard the log and begin it at `at`, which must be the start of a
    /// segment on the master.
    ///
    /// # Errors
    /// Returns an error if the log has a record at or after `at`, or if an I/O operation fails. The
    /// log stays unchanged in that case.
    pub async fn begin_at_next_open(&self, at: u64) -> io::Result<()> {
        let Shared { disk, layout, log, .. } = &*self.0;
        if log.appended().reached() > log.min_offset().max(at) {
            let cause = format!("the log has records after offset {at}");
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, cause));
        }
        log.require_reopen();
        disk.replace(&layout.plan(), Plan::BeginAt(at).encode().as_bytes()).await
    }

    /// Reads messages from a queue.
    pub async fn get(&self, request: &GetRequest<'_>) -> GetResult {
        self.get_with(request, None, OnLoss::Skip).await
    }

    /// Like [`Store::get`], but also filters by record contents, which the queue entries do not
    /// contain. Records that `wants` rejects are skipped like those with other tags.
    pub async fn get_where(&self, request: &GetRequest<'_>, wants: RecordFilter<'_>) -> GetResult {
        self.get_with(request, Some(wants), OnLoss::Skip).await
    }

    /// Like [`Store::get_where`], but the filter is optional, and `on_loss` determines whether corrupt
    /// messages are skipped.
    pub async fn get_with(
        &self,
        request: &GetRequest<'_>,
        wants: Option<RecordFilter<'_>>,
        on_loss: OnLoss,
    ) -> GetResult {
        get(&self.0.log, request, wants, on_loss).await
    }

    /// Returns the record at `offset` if a valid, visible message starts there. State records are
    /// never returned, because they can contain secrets.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if the read fails or the record is corrupt.
    pub async fn message_at(&self, offset: PhysicalOffset) -> Result<Option<Bytes>, ReadError> {
        Ok(message_at(&self.0.log, offset).await?.filter(is_message))
    }

    /// Like [`Store::message_at`], but never waits and only finds recently appended records. `None`
    /// is inconclusive, so the caller must then use [`Store::message_at`].
    pub fn recent_message_at(&self, offset: PhysicalOffset) -> Option<Bytes> {
        recent_message_at(&self.0.log, offset).filter(is_message)
    }

    /// Looks up messages by unique key or by a key in the KEYS property. Returns the newest matches
    /// in log order, each read and compared with the key. All records before [`Store::dispatched`]
    /// are indexed.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if a read fails, or if nothing matches and a candidate record is
    /// corrupt.
    pub async fn query(&self, request: &QueryRequest<'_>) -> Result<QueryResult, ReadError> {
        query(&self.0.index, &self.0.log, request).await
    }

    /// Returns the queue offset of the message stored at or nearest to `timestamp_ms`.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if a read fails.
    pub async fn search_offset(
        &self,
        queue: &QueueHandle,
        timestamp_ms: u64,
        boundary: Boundary,
    ) -> Result<QueueOffset, ReadError> {
        search_offset(&self.0.log, queue, timestamp_ms, boundary).await
    }

    /// Returns the store time in ms of the queue's first remaining message.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if a read fails.
    pub async fn earliest_time(&self, queue: &QueueHandle) -> Result<Option<u64>, ReadError> {
        earliest_time(&self.0.log, queue).await
    }

    /// Returns the store time in ms of the message at queue offset `at`, or `None` if it is not
    /// stored.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if a read fails or the message is corrupt.
    pub async fn store_time(
        &self,
        queue: &QueueHandle,
        at: QueueOffset,
    ) -> Result<Option<u64>, ReadError> {
        store_time(&self.0.log, queue, at).await
    }

    /// Returns the store time in ms of the log's first remaining message, or `None` if the log is
    /// empty.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if the read fails or the record is corrupt.
    pub async fn earliest_store_time(&self) -> Result<Option<u64>, ReadError> {
        let first = message_at(&self.0.log, self.min_offset()).await?;
        Ok(first.and_then(|record| Some(View::parse(&record).ok()?.store_timestamp)))
    }

    /// Returns up to `count` entries of a queue starting at `from`. Returns fewer at the end of a
    /// file.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if a read fails.
    pub async fn queue_entries(
        &self,
        queue: &QueueHandle,
        from: QueueOffset,
        count: u64,
    ) -> Result<Vec<QueueEntry>, ReadError> {
        entries(queue, from, count).await
    }

    /// Makes the cleaner delete expired segments regardless of the hour, starting immediately and
    /// continuing for a few minutes. Returns before anything is deleted.
    pub fn delete_expired(&self) {
        self.0.cleaner.delete_expired();
    }

    /// Replaces the retention settings, except `interval_ms`, from the next cleaning pass on.
    pub fn set_retention(&self, retention: &Retention) {
        self.0.cleaner.set_policy(retention);
    }

    /// Cleans all queues and the key index up to the log's minimum offset.
    ///
    /// # Errors
    /// Returns [`Closed`] if a removal could not be made durable, which fails the store.
    pub async fn clean_queues(&self) -> Result<(), Closed> {
        self.0.cleaner.clean_derived().await
    }

    /// Returns the store's latency histograms.
    pub fn timings(&self) -> &Timings {
        &self.0.log.timings
    }

    /// Returns how long the append lock has been held in ms, or 0 if it is free.
    pub fn append_held_ms(&self) -> u64 {
        u64::try_from(self.0.log.held().as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns true if appends are rejected because an fsync has been running for too long.
    pub fn is_fsync_stalled(&self) -> bool {
        self.0.log.stalled_fsync().is_some()
    }

    /// Returns the reason if appends are rejected because a disk is too full.
    pub fn disk_full(&self) -> Option<&'static str> {
        self.0.log.guard().full().map(Partition::cause)
    }

    /// Sets whether messages are rejected because the replicas that must store them are too full.
    pub fn set_replicas_full(&self, are_full: bool) {
        self.0.log.set_replicas_full(&self.1, are_full);
    }

    /// Returns the total and free space of the CommitLog's disk.
    ///
    /// # Errors
    /// Returns an error if the operating system cannot report the space.
    pub fn disk_space(&self) -> std::io::Result<DiskSpace> {
        self.0.disk.space_at(&self.0.layout.commit_log())
    }

    /// Returns the reason if the store has failed or is shutting down.
    pub fn poisoned(&self) -> Option<Closed> {
        self.0.log.refusal()
    }

    /// Waits until the store stops accepting messages, because an fsync or write failed or it was
    /// shut down. Returns the reason.
    pub async fn failed(&self) -> Closed {
        match self.flushed().wait(u64::MAX).await {
            Err(closed) => closed,
            Ok(()) => Closed { reason: "the log is full".into() },
        }
    }

    /// Shuts the store down gracefully. Rejects new appends, flushes and dispatches the accepted
    /// ones, writes the checkpoint, removes the abort file and releases the lock. Further calls do
    /// nothing.
    ///
    /// # Errors
    /// Returns a [`ShutdownError`] if a step fails. The next startup then runs crash recovery.
    pub async fn shutdown(&self) -> Result<(), ShutdownError> {
        let held_to_the_end = std::mem::take(&mut *self.0.locks.lock());
        if held_to_the_end.is_empty() {
            return Ok(());
        }
        let Shared { running, log, .. } = &*self.0;
        let reason = "the store is shutting down";
        let closed = log.refuse(reason);
        end(&running.cleaning).await;
        if let Some(committing) = &running.committing {
            end(committing).await;
        }
        end(&running.flushing).await;
        end(&running.preparing).await;
        end(&running.allocating).await;
        end(&running.reading_ahead).await;
        if let Some(warming) = &running.warming {
            end(warming).await;
        }
        let is_healthy = &*closed.reason == reason;
        let ended =
            if is_healthy { self.finish().await } else { Err(ShutdownError::Poisoned(closed)) };
        end(&running.saving_delays).await;
        end(&running.dispatching).await;
        end(&running.checkpointing).await;
        log.close(reason);
        if let Some(advancing_commit_point) = self.0.advancing_commit_point.get() {
            advancing_commit_point.join().await;
        }
        ended
    }

    /// Runs the final shutdown steps of a store that has not failed. Each step relies on the
    /// previous one being durable.
    async fn finish(&self) -> Result<(), ShutdownError> {
        let Shared { disk, clock, layout, log, index, progress, checkpointer, running, .. } =
            &*self.0;
        log.commit().await.map_err(ShutdownError::Poisoned)?;
        log.flush().await.map_err(ShutdownError::Poisoned)?;
        if log.config().shows_found {
            // No consumer reads from here on, and the next startup would make these records visible
            // anyway.
            log.advance_commit_point(u64::MAX);
        }
        let dispatched = progress.position.wait(log.visible().reached());
        if clock.timeout(DISPATCH_WAIT_MAX, dispatched).await.is_err() {
            tracing::warn!("dispatch is stalled; the next startup will finish it");
        }
        end(&running.dispatching).await;
        end(&running.checkpointing).await;
        match self.0.delays.save().await {
            Ok(_) => {}
            Err(SaveError::Closed(closed)) => return Err(ShutdownError::Poisoned(closed)),
            Err(error) => {
                tracing::warn!(
                    %error,
                    "failed to save the delay index; the next startup reads more of the log"
                )
            }
        }
        // Write the index slots only if dispatch is complete. Otherwise the next startup rebuilds
        // them anyway, and a newly elected follower should not wait for a 20 MB write.
        if progress.position.reached() >= log.appended().reached() {
            index.write_back().map_err(|error| failed(&layout.index(), error))?;
        }
        let checkpointed = checkpointer.write_checkpoint().await.map_err(|error| match error {
            CheckpointError::Index(error) => failed(&layout.index(), error),
            CheckpointError::Closed(closed) => ShutdownError::Poisoned(closed),
            CheckpointError::Checkpoint(error) => failed(&layout.checkpoint(), error),
        })?;
        if checkpointed < log.appended().reached() {
            // Keep the abort file, because without it RocketMQ would assume that the queues are
            // complete.
            tracing::warn!(
                checkpointed,
                "some records are not dispatched; the next startup will run recovery"
            );
            return Ok(());
        }
        let stamp = EndsStamp {
            durable_to: checkpointed,
            queue_entries: progress.snapshot().queue_entries,
            log_first: log.min_offset(),
        };
        let ends = encode_ends(&self.0.queues, &stamp);
        if let Err(error) = disk.replace(&layout.queue_ends(), &ends).await {
            tracing::warn!(
                %error,
                "failed to save the queue offsets; the next startup reads every ConsumeQueue"
            );
        }
        let abort = layout.abort();
        disk.remove_file(&abort).await.map_err(|error| failed(&abort, error))?;
        let directory = parent(&abort);
        disk.sync_dir(directory).await.map_err(|error| failed(directory, error))
    }
}

/// Returns true unless `record` is a state record.
fn is_message(record: &Bytes) -> bool {
    !View::parse(record).is_ok_and(|view| is_state_record(&view))
}

/// Locks a file or directory of the store.
async fn lock(disk: &Disk, path: String) -> Result<DiskLock, OpenError> {
    disk.lock(&path).await.map_err(|source| match source.kind() {
        std::io::ErrorKind::WouldBlock => OpenError::Locked { path, source },
        _ => OpenError::disk(&path, source),
    })
}

fn failed(what: &str, source: std::io::Error) -> ShutdownError {
    ShutdownError::Disk { what: what.into(), source }
}

/// Spawns a task with a stop flag. The task checks the flag at its wait points, never during an
/// fsync.
fn start<F>(tasks: &Tasks, name: &'static str, task: impl FnOnce(Stop) -> F) -> (Stop, Task)
where
    F: Future<Output = ()> + Send + 'static,
{
    let stop = Stop::new();
    let task = tasks.spawn(name, task(stop.clone()));
    (stop, task)
}

/// Starts the commit task if the transient store pool is in use.
fn commit(tasks: &Tasks, log: &Arc<CommitLog>, config: &StoreConfig) -> Option<(Stop, Task)> {
    let pool = config.pool_in_use().cloned()?;
    Some(start(tasks, "store.commit", |stop| keep_committing(log.clone(), pool, stop)))
}

/// Starts the warm-up task if it is enabled.
fn warm(tasks: &Tasks, log: &Arc<CommitLog>, config: &StoreConfig) -> Option<(Stop, Task)> {
    config.warm.then(|| start(tasks, "store.warm", |stop| keep_warm(log.clone(), stop)))
}

/// Stops a task and waits for it to finish.
async fn end((stop, task): &(Stop, Task)) {
    stop.stop();
    task.join().await;
}
