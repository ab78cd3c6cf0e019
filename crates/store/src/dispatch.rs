//! Dispatch: builds the ConsumeQueues and indexes from the log, up to the `visible` watermark.
//!
//! *Invariant:* a message is never visible before it may be acknowledged. [`Dispatcher::catch_up`]
//! enforces this limit.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use message::record::{RecordError, View};
use message::{PhysicalOffset, TransactionType, delay, property, tags_code_of, topic};
use runtime::sync::{Either, Mutex, Stop, Watermark, race, yield_now};
use runtime::{Clock, Monotonic};

use crate::checkpoint::IndexMark;
use crate::commit_log::{
    CommitLog, check_stored_fields, has_queue_offset, next_at, next_valid_offset,
};
use crate::concurrent::run_all;
use crate::consume_queue::{Entry, Put, Queue, QueueCache, Queues};
use crate::delay::{self as delayed, DelayIndex, RocketmqTimers};
use crate::deleted::Deleter;
use crate::disk_guard::Partition;
use crate::index::{Index, KeyCollector};
use crate::layout::BLANK_HEAD_LEN;
use crate::segment_set::Segment;

/// The number of log bytes read at a time.
const CHUNK_LEN_MAX: u64 = 1 << 20;
/// Buffered entries are written once there are this many, even in the middle of a chunk.
const ENTRIES_AT_ONCE: u64 = 64 << 10;
/// The limit on buffered entries (20 MiB) when they belong to more than [`QUEUES_AT_ONCE`] queues.
const ENTRIES_BUFFERED_MAX: u64 = 1 << 20;
/// The number of queues written before dispatch checks for new messages.
const QUEUES_AT_ONCE: usize = 256;
/// How long entries are buffered before a write when they belong to more than [`QUEUES_AT_ONCE`]
/// queues.
const BUFFER_TIME: Duration = Duration::from_millis(500);
/// The interval between writes of queue entries on a busy log. The entries are visible much
/// earlier. Writing hundreds of entries costs about as much as writing one.
const WRITE_INTERVAL: Duration = Duration::from_millis(500);
/// The lower limit of that interval, for a store with frequent checkpoints. It is also the interval
/// for [`Dispatcher::newest`].
const WRITE_INTERVAL_MIN: Duration = Duration::from_millis(20);
/// The entries of a few queues are written once they cover this many log bytes, because a checkpoint
/// covers only written entries.
const UNWRITTEN_LEN_MAX: u64 = 8 << 20;
/// The properties that dispatch needs from every message. They are found in a single pass.
const LOOKED_UP: [&str; 4] =
    [property::TAGS, property::TIMER_DEQUEUE_MS, property::UNIQ_KEY, property::KEYS];
/// The backoff after an I/O error.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);

/// The progress of dispatch, shared with the checkpointer and with waiters.
#[derive(Default)]
pub(crate) struct Progress {
    /// The end of the last record whose entries are written.
    pub(crate) position: Watermark,
    /// The end of the last record whose entries are visible.
    pub(crate) published: Watermark,
    /// The offset at which entries are written without delay, because a caller waits for `position`.
    pub(crate) write_wanted: Watermark,
    snapshot: Mutex<Snapshot>,
    /// The log offsets of the half messages whose commits were found in the recovered records.
    committed: Mutex<BTreeSet<u64>>,
    /// The end offset of the records found at startup or at the last role change. `None` once they
    /// are all dispatched.
    found_to: Mutex<Option<u64>>,
}

/// A consistent snapshot of the dispatch state.
#[derive(Clone, Copy, Default)]
pub(crate) struct Snapshot {
    /// The end of the last record that was dispatched.
    pub(crate) position: u64,
    /// The sum of all queues' end offsets at `position`.
    pub(crate) queue_entries: u64,
    /// The state of the key index at `position`.
    pub(crate) index: IndexMark,
    /// The store timestamp of the last dispatched record, in ms.
    pub(crate) store_timestamp: u64,
}

impl Progress {
    /// Returns the latest snapshot.
    pub(crate) fn snapshot(&self) -> Snapshot {
        *self.snapshot.lock()
    }

    pub(crate) fn committed_halves(&self) -> BTreeSet<u64> {
        self.committed.lock().clone()
    }

    /// Treats the undispatched records before `end` as recovered. The log must not accept appends.
    pub(crate) fn catch_up_to(&self, end: u64, queues: &Queues) {
        let mut found_to = self.found_to.lock();
        queues.all().iter().for_each(|queue| queue.prepare_for_writes());
        *found_to = Some(end);
        self.write_wanted.raise_to(end);
        drop(found_to);
        self.finish_catch_up(queues);
    }

    /// Excludes the records after `to` from the recovered records, because they were truncated.
    pub(crate) fn truncate(&self, to: u64, queues: &Queues) {
        if let Some(found_to) = self.found_to.lock().as_mut() {
            *found_to = to.min(*found_to);
        }
        self.write_wanted.rewind_to(to);
        self.finish_catch_up(queues);
    }

    /// Notifies the queues and returns true if the last recovered record has just been dispatched.
    fn finish_catch_up(&self, queues: &Queues) -> bool {
        let mut found_to = self.found_to.lock();
        let is_finished = found_to.take_if(|end| self.position.reached() >= *end).is_some();
        if is_finished {
            queues.all().iter().for_each(|queue| queue.caught_up());
        }
        is_finished
    }

    /// Checks that the undispatched records before `end` are treated as recovered.
    pub(crate) fn check_recovers_to(&self, end: u64) {
        runtime::sim_assert!(
            self.position.reached() >= end || *self.found_to.lock() == Some(end),
            "a new leader does not wait for dispatch to reach {end}"
        );
    }

    fn note_committed(&self, half: PhysicalOffset) {
        self.committed.lock().insert(half.0);
    }

    fn set(&self, snapshot: Snapshot) {
        runtime::sim_assert!(
            snapshot.position >= self.position.reached(),
            "dispatch moved backwards"
        );
        *self.snapshot.lock() = snapshot;
        self.published.raise_to(snapshot.position);
        self.position.raise_to(snapshot.position);
    }
}

/// Returns [`QUEUES_AT_ONCE`], or sometimes 1 in the simulator, whose runs do not have hundreds of
/// queues.
fn queues_at_once() -> usize {
    if runtime::buggify!("store: two queues are many") { 1 } else { QUEUES_AT_ONCE }
}

/// Starts loading the data that dispatch will read a few records after the record of `len` bytes at
/// `offset`, assuming that they have the same length. Dispatch skips bodies, which defeats the
/// hardware prefetcher, so each record would otherwise wait for several cache misses in sequence.
fn prefetch_ahead(segment: &Segment, offset: u64, len: u64, end: u64) {
    const RECORDS_AHEAD: u64 = 4;
    /// The typical lengths of a record's topic and properties, and of the next record's head.
    const TAIL_LEN: u64 = 192;
    const HEAD_LEN: u64 = 96;
    let boundary = offset + RECORDS_AHEAD * len;
    if len > TAIL_LEN + HEAD_LEN && boundary + HEAD_LEN <= end {
        segment.prefetch(&(boundary - TAIL_LEN..boundary + HEAD_LEN));
    }
}

/// An error from dispatching a record.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DispatchError {
    /// An I/O error, which can be retried.
    #[error("failed to write a ConsumeQueue or an IndexFile: {0}")]
    Disk(#[from] io::Error),
    /// The record at the dispatch position cannot be read, which can be retried.
    #[error("failed to read the CommitLog: {0}")]
    Unreadable(io::Error),
    /// The dispatch position is in a corrupt range that another voter may supply.
    #[error("dispatch waits for the repair of a corrupt range")]
    AwaitsRepair,
    /// The log contains no valid record at `offset`.
    #[error("failed to dispatch CommitLog offset {offset}: {cause}")]
    Corrupt { offset: u64, cause: String },
}

/// The only writer of the queues and the key index.
pub(crate) struct Dispatcher {
    log: Arc<CommitLog>,
    queues: Arc<Queues>,
    deleter: Arc<Deleter>,
    index: KeyCollector,
    delays: Arc<DelayIndex>,
    /// The effects of the buffered records on the delay index.
    delay_events: Vec<delayed::Event>,
    rocketmq_timers: RocketmqTimers,
    pub(crate) progress: Arc<Progress>,
    at: Snapshot,
    /// Queues with entries that are not visible yet.
    unpublished: Vec<Arc<Queue>>,
    /// Queues with entries that are not written yet. Entries are buffered in log order and written
    /// in batches, because one write per entry would dominate the cost of dispatch.
    unwritten: Vec<Arc<Queue>>,
    /// The queue of the newest entry, while it is unwritten, if entries prove commits. That queue is
    /// written early, because recovery detects a lost log tail by an entry beyond the log.
    newest: Option<Arc<Queue>>,
    /// Whether queues are being written. New entries must not have to wait for that write.
    is_writing: bool,
    /// The time of the last write of queue entries.
    written_at: Option<Monotonic>,
    queue_cache: QueueCache,
}

impl Dispatcher {
    /// Creates a dispatcher that resumes from `at`.
    pub(crate) fn new(
        log: Arc<CommitLog>,
        (queues, index, deleter): (Arc<Queues>, Arc<Index>, Arc<Deleter>),
        delays: Arc<DelayIndex>,
        at: Snapshot,
    ) -> Self {
        let progress = Arc::new(Progress::default());
        progress.set(at);
        *progress.found_to.lock() = Some(log.appended.reached());
        progress.write_wanted.raise_to(log.appended.reached());
        Self {
            log,
            queue_cache: QueueCache::new(queues.clone()),
            queues,
            deleter,
            index: KeyCollector::new(index),
            rocketmq_timers: RocketmqTimers::new(delays.clone()),
            delays,
            delay_events: Vec::new(),
            progress,
            at,
            unpublished: Vec::new(),
            unwritten: Vec::new(),
            newest: None,
            is_writing: false,
            written_at: None,
        }
    }

    /// Dispatches records as they become visible, until `stop` is raised or the log is closed.
    pub(crate) async fn keep_dispatching(mut self, clock: Clock, stop: Stop) {
        let visible = self.log.visible().clone();
        loop {
            self.note_caught_up();
            // Wait relative to the written position, not the buffered one, so that entries left
            // unwritten by a full disk are retried.
            let more = visible.wait(self.progress.position.reached() + 1);
            let deleter = self.deleter.clone();
            let removals =
                deleter.removals().requested.wait(deleter.removals().completed().reached() + 1);
            tokio::select! {
                biased;
                () = stop.stopped() => return,
                reached = more => if reached.is_err() { return },
                reached = removals => if reached.is_err() { return },
            }
            if runtime::buggify!("store: dispatch is late") {
                clock.sleep(WRITE_INTERVAL_MIN).await;
            }
            let caught_up = match self.remove_deleted_queues().await {
                Ok(()) => self.catch_up(&clock, &stop).await,
                Err(error) => Err(error.into()),
            };
            match caught_up {
                Ok(()) => self.log.guard.set(Partition::Queues, false),
                Err(DispatchError::Unreadable(error)) => {
                    let handled = self.handle_unreadable(&error, &clock);
                    let Either::Right(()) = race(stop.stopped(), handled).await else { return };
                }
                Err(DispatchError::AwaitsRepair) => {
                    let pause = clock.sleep(PAUSE_AFTER_FAILURE);
                    let Either::Right(()) = race(stop.stopped(), pause).await else { return };
                }
                Err(DispatchError::Disk(error)) => {
                    let is_full = error.kind() == io::ErrorKind::StorageFull;
                    self.log.guard.set(Partition::Queues, is_full);
                    tracing::error!(%error, "dispatch failed; retrying");
                    let pause = clock.sleep(PAUSE_AFTER_FAILURE);
                    let Either::Right(()) = race(stop.stopped(), pause).await else { return };
                }
                Err(corruption) => {
                    self.log.poison(&corruption.to_string());
                    return;
                }
            }
        }
    }

    /// Repairs or quarantines the unreadable record at the current position, or else backs off.
    async fn handle_unreadable(&self, error: &io::Error, clock: &Clock) {
        let offset = self.at.position;
        tracing::error!(offset, %error, "failed to read the CommitLog for dispatch; retrying");
        if !self.log.examine(offset).await.unwrap_or(false) {
            clock.sleep(PAUSE_AFTER_FAILURE).await;
        }
    }

    /// Removes the files of deleted queues. Dispatch is their only writer, so no write can be in
    /// flight here.
    async fn remove_deleted_queues(&mut self) -> io::Result<()> {
        let (queues, number) = self.deleter.removals().all();
        for (queue, first) in &queues {
            self.at.queue_entries += queue.delete_before(*first).await?;
        }
        self.deleter.removals().complete(queues.len(), number);
        Ok(())
    }

    /// Notifies the queues once all recovered records are dispatched.
    fn note_caught_up(&mut self) {
        let position = self.progress.position.reached();
        if self.progress.finish_catch_up(&self.queues) {
            tracing::info!(position, "dispatch has caught up with recovery");
            self.rocketmq_timers.clear();
        }
    }

    /// Dispatches all currently visible records, or fewer if `stop` is raised, and writes their
    /// entries.
    ///
    /// An entry is published as soon as it is buffered. With 10,000 active queues and only some of
    /// their files open, writing one entry to each takes about a second. A message that arrives for
    /// another queue meanwhile must not wait for that.
    async fn catch_up(&mut self, clock: &Clock, stop: &Stop) -> Result<(), DispatchError> {
        let mut buffered = self.buffer_records(stop).await;
        let now = clock.monotonic();
        let checkpoint_interval = Duration::from_millis(self.log.config.queue_flush_interval_ms);
        // A checkpoint covers only written entries, so they must be recent.
        let interval = (checkpoint_interval / 50).clamp(WRITE_INTERVAL_MIN, WRITE_INTERVAL);
        let next_write = match self.written_at {
            _ if self.is_spread() => now + BUFFER_TIME,
            Some(last) => last + interval,
            None => now,
        };
        if buffered.is_ok() && next_write > now {
            buffered = self.buffer_until(next_write, clock, stop).await;
        }
        // Write even after an error, because the entries buffered before it are complete.
        self.write_buffered(stop, &mut buffered).await?;
        self.written_at = Some(clock.monotonic());
        buffered
    }

    /// Buffers and publishes the entries of all currently visible records. Stops early if the
    /// buffers are full.
    async fn buffer_records(&mut self, stop: &Stop) -> Result<(), DispatchError> {
        let limit = self.log.visible().reached();
        while self.at.position < limit && !stop.is_stopped() && !self.is_buffer_full() {
            let buffered = self.chunk(limit);
            self.publish();
            match buffered {
                Err(DispatchError::Corrupt { cause, .. }) if self.is_durable() => {
                    if !self.repair_or_quarantine().await {
                        self.quarantine_range(&cause).map_err(DispatchError::Unreadable)?;
                    }
                }
                other => other?,
            }
            if self.at.position < limit {
                // Yield between chunks, because after a restart there may be gigabytes to dispatch.
                yield_now().await;
            }
        }
        Ok(())
    }

    /// Keeps buffering entries until `end`, or until a write or a removal is due.
    async fn buffer_until(
        &mut self,
        end: Monotonic,
        clock: &Clock,
        stop: &Stop,
    ) -> Result<(), DispatchError> {
        let log = self.log.clone();
        // Reuse one timer for all iterations, because setting a timer wakes a thread.
        let mut time_is_up = clock.sleep_until(end);
        let removals = self.deleter.removals();
        let mut removal = removals.requested.wait(removals.completed().reached() + 1);
        let write_wanted = self.progress.write_wanted.clone();
        let mut request = write_wanted.wait(write_wanted.reached() + 1);
        let mut pause = clock.sleep_until(self.written_at.unwrap_or_default() + WRITE_INTERVAL_MIN);
        let was_spread = self.unwritten.len() > QUEUES_AT_ONCE;
        while !self.is_write_due(was_spread) {
            tokio::select! {
                biased;
                () = stop.stopped() => break,
                () = &mut pause, if self.newest.is_some() => {
                    if let Some(queue) = self.newest.take() {
                        queue.write().await?;
                    }
                    pause = clock.sleep_until(clock.monotonic() + WRITE_INTERVAL_MIN);
                }
                more = log.visible().wait(self.at.position + 1) => if more.is_err() { break },
                () = &mut time_is_up => break,
                _ = &mut removal => break,
                _ = &mut request => request = write_wanted.wait(write_wanted.reached() + 1),
            }
            self.buffer_records(stop).await?;
        }
        Ok(())
    }

    /// Returns true if the buffered entries must be written before their interval has passed.
    /// Entries that were spread over many queues when the interval began may cover more log bytes.
    fn is_write_due(&self, was_spread: bool) -> bool {
        let written = self.progress.position.reached();
        let is_awaited =
            (written + 1..=self.at.position).contains(&self.progress.write_wanted.reached());
        let is_long = self.at.position - written >= UNWRITTEN_LEN_MAX;
        is_awaited || is_long && !was_spread || self.is_buffer_full()
    }

    /// Returns true if more queues have unwritten entries than are written in one batch.
    fn is_spread(&self) -> bool {
        self.unwritten.len() > queues_at_once()
    }

    /// Returns true if the buffers must be written before more entries are added.
    fn is_buffer_full(&self) -> bool {
        let buffered = self.queues.buffered();
        let is_spread = self.is_writing || self.unwritten.len() > QUEUES_AT_ONCE;
        self.index.is_buffer_full()
            || buffered >= if is_spread { ENTRIES_BUFFERED_MAX } else { ENTRIES_AT_ONCE }
    }

    /// Makes the buffered entries visible and wakes waiting consumers.
    fn publish(&mut self) {
        for queue in &self.unpublished {
            self.queues.note_active(queue);
        }
        self.unpublished.drain(..).for_each(|queue| queue.publish());
        // Publish keys after the queue entries, so that a key is never found before its message is
        // visible.
        self.index.publish();
        self.delays.apply(&mut self.delay_events, self.at.position);
        self.progress.published.raise_to(self.at.position);
    }

    /// Returns true if the current position is durable. Invalid data there is corruption, not the
    /// result of a failed fsync.
    fn is_durable(&self) -> bool {
        self.at.position < self.log.flushed.reached()
    }

    /// Requests the corrupt range at the current position from a replica, because consumers never
    /// return to a skipped message. Returns true if a range was repaired or quarantined.
    async fn repair_or_quarantine(&self) -> bool {
        let repairs = self.log.repairs();
        self.log.can_repair()
            && (self.log.examine(self.at.position).await.unwrap_or(false)
                || self.log.repairs() != repairs)
    }

    /// Quarantines the corrupt range at the current position.
    fn quarantine_range(&self, cause: &str) -> io::Result<()> {
        let (from, durable_to) = (self.at.position, self.log.flushed.reached());
        let to = next_valid_offset(&self.log.segments, from + 1, durable_to)?;
        // Every replica has the same bytes if dispatch rejects a record that passes validation.
        let is_valid = self.log.segments.find(from).is_some_and(|it| next_at(&it, from).is_ok());
        self.log.quarantine.set_lost(from, is_valid && self.log.config.is_in_group());
        self.log.quarantine.add(from, to, cause);
        Ok(())
    }

    /// Writes the currently buffered keys and entries. Between batches it buffers and publishes new
    /// records, unless `buffered` contains an error. The shared progress advances only after all
    /// the initial entries are written, so a concurrent checkpoint still records the old position.
    async fn write_buffered(
        &mut self,
        stop: &Stop,
        buffered: &mut Result<(), DispatchError>,
    ) -> io::Result<()> {
        let committed = self.index.commit().await;
        let mut reached = self.at;
        let mut left = std::mem::take(&mut self.unwritten);
        let mut written: io::Result<()> = Ok(());
        self.newest = None;
        self.is_writing = true;
        while !left.is_empty() {
            let rest = left.split_off(left.len().min(queues_at_once()));
            let queues = &self.queues;
            let write = |queue: Arc<Queue>| async move {
                queue.write().await?;
                queues.note_dirty(&queue);
                queue.set_unwritten(false);
                Ok(())
            };
            written = run_all(left.iter().cloned().map(write)).await;
            if written.is_err() {
                left.retain(|queue| queue.is_unwritten());
                left.extend(rest);
                break;
            }
            left = rest;
            if !left.is_empty() && buffered.is_ok() {
                *buffered = self.buffer_records(stop).await;
            }
        }
        self.is_writing = false;
        self.unwritten.append(&mut left);
        written?;
        self.at.index = committed?;
        reached.index = self.at.index;
        runtime::sim_assert!(
            self.unpublished.is_empty(),
            "dispatch passed unpublished queue entries"
        );
        runtime::sim_assert!(
            self.delay_events.is_empty(),
            "dispatch passed unscheduled delayed messages"
        );
        runtime::sim_assert!(
            self.unwritten.is_empty() || self.at.position > reached.position,
            "dispatch passed unwritten queue entries"
        );
        runtime::sim_check!(self.log.check_watermarks());
        self.progress.set(reached);
        Ok(())
    }

    /// Buffers the entries for one chunk of records from one segment, stopping at `limit`.
    fn chunk(&mut self, limit: u64) -> Result<(), DispatchError> {
        let from = self.at.position;
        if self.log.awaits_repair(from..from + 1) {
            return Err(DispatchError::AwaitsRepair);
        }
        if let Some(to) = self.log.quarantine.end_of(from) {
            self.at.position = to.min(limit);
            self.delays.note_skipped(from..self.at.position);
            return Ok(());
        }
        let Some(segment) = self.log.segments.find(from) else {
            return Err(self.corrupt("no segment contains the offset"));
        };
        if from == segment.base {
            // Retention and its safeguards treat a segment as closed once its entries are written.
            self.progress.write_wanted.raise_to(from);
        }
        let end = limit.min(segment.end());
        if end - from < BLANK_HEAD_LEN {
            self.at.position = end;
            return Ok(());
        }
        let chunk = segment.readable_prefix(from..end.min(from + CHUNK_LEN_MAX), BLANK_HEAD_LEN);
        let mut chunk = chunk.map_err(DispatchError::Unreadable)?;
        let mut at = 0;
        while !self.is_buffer_full() {
            if self.log.quarantine.end_of(self.at.position).is_some() {
                return Ok(());
            }
            match View::parse(&chunk[at..]) {
                Ok(view) => {
                    // Even a recent page may have been reloaded from the device. A corrupt field
                    // would leave a wrong queue, tag or due time in an index, also after a repair.
                    let verified =
                        check_stored_fields(&segment, &view, &chunk[at..], self.at.position);
                    verified.map_err(|bad| self.corrupt(&bad.to_string()))?;
                    let len = u64::from(view.store_size);
                    prefetch_ahead(&segment, self.at.position, len, end);
                    let [tags, dequeued, keys @ ..] =
                        property::find_all(view.properties, LOOKED_UP);
                    let (log, events) = (&self.log.segments, &mut self.delay_events);
                    self.rocketmq_timers.note(log, (&view, dequeued.is_some()), events)?;
                    self.record(&view, tags)?;
                    self.index.put(&view, keys);
                    let is_commit = view.sys_flag.transaction() == TransactionType::Commit;
                    if is_commit && self.progress.found_to.lock().is_some() {
                        self.progress.note_committed(view.prepared_transaction_offset);
                    }
                    if view.physical_offset.0 >= self.delays.from() {
                        delayed::note(&view, &self.log.config.delay_levels, &mut self.delay_events);
                    }
                    at += len as usize;
                    self.at.position += len;
                    if view.store_timestamp < self.at.store_timestamp {
                        self.log.clock_steps.note(view.physical_offset.0);
                    }
                    self.at.store_timestamp = view.store_timestamp;
                }
                Err(RecordError::Short { .. }) if at > 0 => return Ok(()),
                Err(RecordError::Short { needed, .. }) => {
                    chunk = self.read_long_record(&segment, from..end, &chunk, needed as u64)?;
                }
                Err(RecordError::Blank { .. }) => {
                    self.at.position = segment.end();
                    return Ok(());
                }
                Err(error) => return Err(self.corrupt(&error.to_string())),
            }
        }
        Ok(())
    }

    /// Returns the first `needed` bytes of `rest`, for a record that is longer than `chunk`.
    fn read_long_record(
        &self,
        segment: &Segment,
        rest: Range<u64>,
        chunk: &[u8],
        needed: u64,
    ) -> Result<Bytes, DispatchError> {
        if needed > rest.end - rest.start || needed <= chunk.len() as u64 {
            return Err(self.corrupt("the record extends beyond the visible log"));
        }
        segment.slice(rest.start..rest.start + needed).map_err(DispatchError::Unreadable)
    }

    /// Buffers the queue entry of one record.
    fn record(&mut self, view: &View<'_>, tags: Option<&[u8]>) -> Result<(), DispatchError> {
        runtime::sim_assert!(
            self.at.position < self.log.visible().reached(),
            "an invisible record was dispatched"
        );
        if !has_queue_offset(view.sys_flag) {
            return Ok(());
        }
        let tags_code = self.tags_code(view, tags);
        let queue = self.queue_cache.get(view.topic, view.queue_id);
        if !queue.is_storable() {
            tracing::error!(
                view.topic,
                "skipped a record whose topic is not a valid directory name"
            );
            return Ok(());
        }
        let entry = Entry { physical: self.at.position, len: view.store_size, tags_code };
        let queue_offset = view.queue_offset.0;
        match queue.put(queue_offset, &entry, view.store_timestamp) {
            Put::Done(moved) => self.at.queue_entries += moved,
            Put::Already => {}
            Put::Gap => return Err(self.corrupt("the queue offset is far beyond the queue's end")),
        }
        if self.log.config.entries_prove_commits() {
            self.newest = Some(queue.clone());
        }
        if !queue.mark_unpublished() {
            self.unpublished.push(queue.clone());
        }
        if !queue.set_unwritten(true) {
            self.unwritten.push(queue.clone());
        }
        Ok(())
    }

    /// Returns the tags code of a record: the hash of its tags or, as in RocketMQ, the due time of
    /// a delayed message.
    fn tags_code(&self, view: &View<'_>, tags: Option<&[u8]>) -> i64 {
        if view.topic == topic::SCHEDULE
            && let Some(level) = view.property(property::DELAY)
            && let Some(level) = std::str::from_utf8(level).ok().and_then(delay::level)
            && let Some(delay_ms) = self.log.config.delay_levels.delay_ms(level)
        {
            return view.store_timestamp.saturating_add(delay_ms) as i64;
        }
        tags.map_or(0, tags_code_of)
    }

    fn corrupt(&self, cause: &str) -> DispatchError {
        DispatchError::Corrupt { offset: self.at.position, cause: cause.into() }
    }
}
