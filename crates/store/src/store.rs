//! The store's public interface.

mod expired;
mod lifecycle;
mod queue_search;
mod replication;
mod retention;
mod role;
mod scrub;
mod state;
mod tiering;

pub use lifecycle::RecoveredStore;
pub use queue_search::{Boundary, QueueEntry};

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use message::PhysicalOffset;
use message::delay::Levels;
use message::record::View;
use runtime::sync::{Closed, Either, Mutex, Stop, Watermark, race};
use runtime::{Clock, Disk, DiskLock, DiskSpace, Task, Tasks};

use crate::checkpointer::Checkpointer;
use crate::clean::Cleaner;
use crate::commit_log::{Appender, CommitLog, Tenure, is_state_record};
use crate::consume_queue::{QueueHandle, Queues};
use crate::delay::Saver;
use crate::deleted::{Deleted, Deleter};
use crate::disk_guard::Partition;
use crate::dispatch::Progress;
use crate::error::{AppendError, DeleteError, ReadError};
use crate::get::{GetRequest, GetResult, GetStatus, OnLoss, RecordFilter, get};
use crate::histogram::Timings;
use crate::index::{Index, QueryRequest, QueryResult, query};
use crate::layout::Layout;
use crate::quarantine::Quarantined;
use crate::retention::Retention;
use crate::search::{appended_record_at, message_at, recent_message_at, referenced_record_at};

#[derive(Default)]
struct ScrubCounters {
    bytes: AtomicU64,
    passes: AtomicU64,
}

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
    /// Runs after a role change to [`ReplicationMode::Ignored`](crate::ReplicationMode::Ignored),
    /// until the log closes.
    advancing_commit_point: OnceLock<Task>,
    /// The offset of the pending truncation, once the records after it are saved under `cut/`.
    truncate_to: Mutex<Option<u64>>,
    /// Set once [`Store::truncate_at_next_open`] has been called.
    truncation_pending: AtomicBool,
    has_lost_tail: AtomicBool,
    scrubbed: ScrubCounters,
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
    pub(crate) fn clock(&self) -> &Clock {
        &self.0.clock
    }

    /// Returns the store's disk and the paths of its files.
    pub(crate) fn files(&self) -> (&Disk, &Layout) {
        (&self.0.disk, &self.0.layout)
    }

    pub(crate) fn delay_levels(&self) -> &Levels {
        &self.0.log.config.delay_levels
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
        let removed = self.wait_unless_failed(self.0.deleter.removals().completed(), number).await;
        removed.map(|()| has_messages).map_err(DeleteError::Closed)
    }

    /// Returns the list of deleted queues as JSON, for sending to replicas.
    pub fn deletions(&self) -> Bytes {
        self.0.deleter.current().encode().into()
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
        &self.0.log.appended
    }

    /// Returns the watermark of records that survive a power loss. A failed fsync closes it
    /// permanently.
    pub fn flushed(&self) -> &Watermark {
        &self.0.log.flushed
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
    /// `appended` otherwise. If replicas count, it is the commit point set by
    /// [`Store::advance_commit_point`].
    pub fn acknowledgeable(&self) -> &Watermark {
        self.0.log.acknowledgeable(&self.1)
    }

    /// Returns the watermark that limits what consumers see. Under `SYNC_FLUSH` it is `flushed`.
    /// Otherwise it is the end of the records written to the segments, which lags behind
    /// [`Store::acknowledgeable`] only with the pool. If replicas count, it is the commit point.
    pub fn visible(&self) -> &Watermark {
        self.0.log.visible()
    }

    /// Returns the watermark of records that readers find in the queues and indexes.
    pub fn published(&self) -> &Watermark {
        &self.0.progress.published
    }

    /// Makes [`Store::dispatched`] reach `end` as soon as that offset is published.
    pub fn expedite_dispatch(&self, end: u64) {
        self.0.progress.write_wanted.raise_to(end);
    }

    /// Returns the watermark of records whose queue entries are written to their files. It follows
    /// [`Store::published`] by up to about half a second.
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
        self.wait_unless_failed(self.dispatched(), self.found_to()).await
    }

    /// Waits until `watermark` reaches `target`, or until the store fails or shuts down.
    async fn wait_unless_failed(&self, watermark: &Watermark, target: u64) -> Result<(), Closed> {
        match race(watermark.wait(target), self.failed()).await {
            Either::Left(reached) => reached,
            Either::Right(closed) => Err(closed),
        }
    }

    /// Returns true if the whole log that this role started with meets the durability guarantee.
    /// [`QueueHandle::known_end`] is then final, even if dispatch has not reached it yet.
    pub fn is_recovered_log_visible(&self) -> bool {
        self.visible().reached() >= self.found_to()
    }

    /// Returns the corrupt ranges of the log in offset order, as recorded in `quarantine.json`.
    pub fn quarantined(&self) -> Vec<Quarantined> {
        self.0.log.quarantine.all()
    }

    /// Returns how often [`Store::quarantined`] has changed since the store opened.
    pub fn quarantine_changes(&self) -> &Watermark {
        self.0.log.quarantine.changes()
    }

    /// Returns the number of unreadable messages that readers have skipped since the store opened.
    pub fn skipped_count(&self) -> u64 {
        self.0.log.quarantine.skipped()
    }

    /// Returns the first log offset that is still stored.
    pub fn min_offset(&self) -> PhysicalOffset {
        PhysicalOffset(self.0.log.min_offset())
    }

    /// Returns the record that was appended at `offset`, even if it is not visible yet. Waits until
    /// the record is written. Returns `None` if it is deleted or permanently lost.
    ///
    /// # Errors
    /// Returns an error if the record cannot be read now, or awaits a repair.
    pub async fn appended_record_at(&self, offset: PhysicalOffset) -> io::Result<Option<Bytes>> {
        appended_record_at(&self.0.log, offset.0).await
    }

    /// Calls `seen`, in log order, for each record that is no older than `age` and within the last
    /// `len_max` bytes of the log. Includes records that are not visible yet. Returns the corrupt
    /// ranges that may contain such records, for [`Store::each_repaired`].
    ///
    /// # Errors
    /// Returns an error if the log cannot be read.
    pub async fn each_newest(
        &self,
        age: Duration,
        len_max: u64,
        mut seen: impl FnMut(&View<'_>),
    ) -> io::Result<Vec<std::ops::Range<u64>>> {
        let since_ms = self.0.clock.now_ms().saturating_sub(age.as_millis() as u64);
        let seen = |view: &View<'_>| {
            if !is_state_record(view) {
                seen(view);
            }
        };
        self.0.log.each_since(since_ms, len_max, seen).await
    }

    /// Calls `seen` for each repaired message in a `range` that [`Store::each_newest`] has skipped.
    ///
    /// # Errors
    /// Returns an error if a record cannot be read now, or awaits a repair.
    pub async fn each_repaired(
        &self,
        range: std::ops::Range<u64>,
        mut seen: impl FnMut(&View<'_>),
    ) -> io::Result<()> {
        let seen = |view: &View<'_>| {
            if !is_state_record(view) {
                seen(view);
            }
        };
        self.0.log.each_repaired(range, seen).await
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
        let result = get(&self.0.log, request, wants, on_loss).await;
        if result.status != GetStatus::OffsetTooSmall || !self.is_trimmed() {
            return result;
        }
        // Another replica may still have the messages.
        let status = match on_loss {
            OnLoss::Skip => GetStatus::ReadFailed,
            OnLoss::Stop => GetStatus::MessageWasRemoving,
        };
        GetResult { status, next_begin: request.from, ..result }
    }

    /// Returns the record at `offset` if a valid, visible message starts there. State records are
    /// never returned, because they can contain secrets.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if the read fails or the record is corrupt.
    pub async fn message_at(&self, offset: PhysicalOffset) -> Result<Option<Bytes>, ReadError> {
        Ok(message_at(&self.0.log, offset).await?.filter(is_message))
    }

    /// Like [`Store::message_at`] for an offset at which a message is known to start, so that a corrupt
    /// header is repaired or reported too.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if the read fails or the record is corrupt.
    pub async fn known_message_at(
        &self,
        offset: PhysicalOffset,
    ) -> Result<Option<Bytes>, ReadError> {
        Ok(referenced_record_at(&self.0.log, offset).await?.filter(is_message))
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
        self.query_filtered(request, &|_| true).await
    }

    /// Like [`Store::query`], but skips the records that `accepts` rejects, without counting them.
    ///
    /// # Errors
    /// See [`Store::query`].
    pub async fn query_filtered(
        &self,
        request: &QueryRequest<'_>,
        accepts: RecordFilter<'_>,
    ) -> Result<QueryResult, ReadError> {
        query(&self.0.index, &self.0.log, request, accepts).await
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

    /// Returns the store time in ms of the first remaining record at or after `offset`, which must be the
    /// end of a record. Returns `None` if there is no such visible record.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if the read fails or the record is corrupt.
    pub async fn store_time_after(&self, offset: PhysicalOffset) -> Result<Option<u64>, ReadError> {
        let offset = offset.max(self.min_offset());
        let mut record = message_at(&self.0.log, offset).await?;
        if record.is_none() {
            // The rest of the segment is padding.
            let next_segment = (offset.0 + 1).next_multiple_of(self.0.log.config.segment_size);
            record = message_at(&self.0.log, PhysicalOffset(next_segment)).await?;
        }
        Ok(record.and_then(|record| Some(View::parse(&record).ok()?.store_timestamp)))
    }

    /// Returns the store time in ms of the last dispatched record, if it is known.
    pub fn last_store_time(&self) -> Option<u64> {
        Some(self.0.progress.snapshot().store_timestamp).filter(|time_ms| *time_ms > 0)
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

    /// Returns the path of a corrupt IndexFile, which the next startup rebuilds.
    pub fn corrupt_index_file(&self) -> Option<String> {
        self.0.index.corrupt_file()
    }

    /// Returns true if appends are rejected because an fsync has been running for too long.
    pub fn is_fsync_stalled(&self) -> bool {
        self.0.log.stalled_fsync().is_some()
    }

    /// Returns the reason if appends are rejected because a disk is too full.
    pub fn disk_full(&self) -> Option<&'static str> {
        self.0.log.guard.full().map(Partition::cause)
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
}

/// Returns true unless `record` is a state record.
fn is_message(record: &Bytes) -> bool {
    !View::parse(record).is_ok_and(|view| is_state_record(&view))
}
