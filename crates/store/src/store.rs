//! The store as the broker holds it.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use message::delay::Levels;
use message::record::View;
use message::{PhysicalOffset, QueueOffset};
use runtime::sync::{Closed, Either, Stop, Watermark, race};
use runtime::{Clock, Disk, DiskLock, DiskSpace, Task, Tasks};

use crate::clean::{Cleaner, Wishes};
use crate::commit_log::{
    Appender, CommitLog, Part, keep_allocated, keep_committing, keep_flushing, keep_prepared,
    keep_warm,
};
use crate::config::StoreConfig;
use crate::consume_queue::{Known, Moment, QueueHandle, Queues, encode_ends};
use crate::delay::{SaveError, Saver};
use crate::deleted::{Deleted, Deleter};
use crate::disk_guard::Partition;
use crate::dispatch::Progress;
use crate::error::{AppendError, CopyError, DeleteError, OpenError, ReadError, ShutdownError};
use crate::get::{GetRequest, GetResult, RecordFilter, get};
use crate::histogram::Timings;
use crate::index::{Index, QueryRequest, QueryResult, query};
use crate::layout::{Layout, join, parent};
use crate::quarantine::Quarantined;
use crate::recovery::{Ground, Plan, Recovered, recover, refuse_missing_log};
use crate::search::{
    Boundary, QueueEntry, earliest_time, entries, message_at, recent_message_at, search_offset,
    store_time,
};
use crate::vouch::{VouchError, Voucher};

/// How long a shutdown waits for dispatch, which may stall on a full disk.
const DISPATCH_WAIT_MAX: Duration = Duration::from_secs(5);

/// The most bytes in one file of what is cut off a log.
const CUT_LEN_MAX: u64 = 64 << 20;

/// The doors a store opens. It has no net.
#[derive(Clone)]
pub struct StoreHandles {
    /// Where the files are.
    pub disk: Disk,
    /// Store timestamps and flush intervals.
    pub clock: Clock,
    /// Flush, dispatch and preparation run as tasks.
    pub tasks: Tasks,
}

/// An open store. Cheap to clone. End it with [`Store::shutdown`]; dropped without, it is recovered
/// at the next start like one whose process was killed.
#[derive(Clone)]
pub struct Store(Arc<Shared>);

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
    /// The end of what recovery found in the log.
    found_to: u64,
    /// Set once [`Store::cut_at_next_open`] has been called.
    truncation_pending: AtomicBool,
    voucher: Arc<Voucher>,
    cleaner: Arc<Cleaner>,
    running: Running,
    /// Given back by a shutdown: the ring, the lock of the store and, when it is elsewhere, that of its log.
    locks: Mutex<Vec<DiskLock>>,
}

/// The tasks of a store, in the order in which a shutdown ends them.
struct Running {
    /// With a pool only.
    committing: Option<(Stop, Task)>,
    flushing: (Stop, Task),
    preparing: (Stop, Task),
    allocating: (Stop, Task),
    reading_ahead: (Stop, Task),
    warming: Option<(Stop, Task)>,
    dispatching: (Stop, Task),
    vouching: (Stop, Task),
    cleaning: (Stop, Task),
    saving_delays: (Stop, Task),
}

impl Store {
    /// Opens the store: lock, recovery, tasks. Nothing is read before the lock is held.
    ///
    /// # Errors
    /// [`OpenError`].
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
            // Another root may name the same log.
            let directory = layout.commit_log();
            let made = disk.create_dir(&directory).await;
            made.map_err(|error| OpenError::disk(&directory, error))?;
            locks.push(lock(&disk, directory).await?);
        }
        // Also without direct I/O: the last process may have had it.
        let ring = disk.open_ring(&layout.ring(), &layout.commit_log(), config.ring_len).await;
        // First, so that it is closed before another process can open the store.
        locks.insert(0, ring.map_err(|error| OpenError::disk(&layout.ring(), error))?);
        let ground = Ground { disk, clock, layout, config };
        let recovered = recover(&ground).await?;
        let Ground { disk, clock, layout, config } = ground;
        let Recovered { log, queues, index, delays, deleter, dispatcher, vouched } = recovered;
        let progress = dispatcher.progress().clone();
        let found_to = log.appended().reached();
        let voucher = Arc::new(Voucher {
            disk: disk.clone(),
            clock: clock.clone(),
            layout: layout.clone(),
            log: log.clone(),
            queues: queues.clone(),
            index: index.clone(),
            progress: progress.clone(),
            interval: Duration::from_millis(config.queue_flush_interval_ms),
            vouched: Watermark::new(vouched),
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
            dispatched: progress.position.clone(),
            voucher: voucher.clone(),
            policy: config.retention.clone(),
            wishes: Wishes::default(),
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
            vouching: start(&tasks, "store.vouch", |stop| voucher.clone().keep_vouching(stop)),
            saving_delays: start(&tasks, "store.delay", |stop| {
                delays.clone().keep_saving(progress.position.clone(), stop)
            }),
            cleaning: start(&tasks, "store.clean", |stop| cleaner.clone().keep_cleaning(stop)),
        };
        let locks = Mutex::new(locks);
        Ok(Store(Arc::new(Shared {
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
            found_to,
            voucher,
            cleaner,
            running,
            locks,
        })))
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.0.clock
    }

    pub(crate) fn delay_levels(&self) -> &Levels {
        &self.0.log.config().delay_levels
    }

    /// The end of what recovery found in the log.
    pub(crate) fn found_to(&self) -> u64 {
        self.0.found_to
    }

    pub(crate) fn delays(&self) -> &Saver {
        &self.0.delays
    }

    /// The queue, made if there was none. Keep it: looking it up costs more than using it.
    pub fn queue(&self, topic: &str, queue_id: u32) -> QueueHandle {
        QueueHandle::new(self.0.queues.get(topic, queue_id))
    }

    /// The queue, if there is one.
    pub fn find_queue(&self, topic: &str, queue_id: u32) -> Option<QueueHandle> {
        self.0.queues.find(topic, queue_id).map(QueueHandle::new)
    }

    /// All queues, by topic and number.
    pub fn queues(&self) -> Vec<QueueHandle> {
        self.0.queues.all().into_iter().map(QueueHandle::new).collect()
    }

    /// Deletes every message of a topic, and the files of its queues. When it returns, none of them is
    /// ever shown again, also not after a crash or when the topic is made again; the queues go on with
    /// the numbers they had. The log keeps the records until their segments go.
    ///
    /// # Errors
    /// [`DeleteError`]: whether the messages are deleted is unknown with `Closed` only.
    pub async fn delete_topic(&self, topic: &str) -> Result<(), DeleteError> {
        self.delete_topic_unless(topic, || false).await.map(drop)
    }

    /// As [`Store::delete_topic`], unless the topic is in use: that is asked while nobody can append. Gives
    /// whether there was something to delete.
    ///
    /// # Errors
    /// As [`Store::delete_topic`].
    pub async fn delete_topic_unless(
        &self,
        topic: &str,
        is_used: impl FnOnce() -> bool,
    ) -> Result<bool, DeleteError> {
        let mut queues = self.0.queues.of_topic(topic);
        {
            // No message comes between two looks.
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
        match race(self.0.deleter.leaving().gone().wait(number), self.failed()).await {
            Either::Left(Ok(())) => Ok(has_messages),
            Either::Left(Err(closed)) | Either::Right(closed) => Err(DeleteError::Closed(closed)),
        }
    }

    /// What was deleted with its topic, as a text for copies of this log.
    pub fn deletions(&self) -> Bytes {
        self.0.deleter.text()
    }

    /// Another number whenever [`Store::deletions`] is another text.
    pub fn deletions_made(&self) -> u64 {
        self.0.deleter.leaving().asked.reached()
    }

    /// Deletes what was deleted in the log that this one is a copy of. When it returns, none of it is ever
    /// shown again.
    ///
    /// # Errors
    /// The text is none of [`Store::deletions`], or the disk fails.
    pub async fn take_deletions(&self, text: &[u8]) -> io::Result<()> {
        let (theirs, ours) = (Deleted::decode(text)?, Deleted::decode(&self.deletions())?);
        let is_new = |(topic, id, first): &(&str, u32, u64)| *first > ours.first(topic, *id);
        let queue = |(topic, id, first)| (self.0.queues.get(topic, id), first);
        let queues: Vec<_> = theirs.all().filter(is_new).map(queue).collect();
        if !queues.is_empty() {
            // Otherwise a power loss could leave a queue that starts after the end of its records.
            self.flush().await.map_err(io::Error::other)?;
            self.0.deleter.delete(queues).await?;
        }
        Ok(())
    }

    /// How many ConsumeQueue files are open, over all queues; at most
    /// [`StoreConfig::queue_files_open_max`](crate::StoreConfig::queue_files_open_max).
    pub fn queue_files_open(&self) -> usize {
        self.0.queues.files_open()
    }

    /// Takes the append lock, unless its holder stands still: what whoever serves clients calls.
    /// Synchronous; let go of it before any await.
    ///
    /// # Errors
    /// [`AppendError::Busy`], cause [`Busy::PageCache`](crate::Busy::PageCache).
    pub fn admit(&self) -> Result<Appender<'_>, AppendError> {
        self.0.log.admit()
    }

    /// Takes the append lock, however long that takes. Synchronous; let go of it before any await.
    pub fn appender(&self) -> Appender<'_> {
        self.0.log.appender()
    }

    /// Returns when an append that ended with `SegmentNotReady` is worth another try.
    ///
    /// # Errors
    /// [`Closed`] when the store has failed or ended.
    pub async fn segment_ready(&self) -> Result<(), Closed> {
        self.0.log.segment_ready().await
    }

    /// The end of what was appended.
    pub fn appended(&self) -> &Watermark {
        self.0.log.appended()
    }

    /// The end of what survives power loss. Closed for ever by a failed sync.
    pub fn flushed(&self) -> &Watermark {
        self.0.log.flushed()
    }

    /// Makes all records appended so far durable, in either flush mode. Call this before persisting
    /// state that refers to those records.
    ///
    /// # Errors
    /// [`Closed`] if the store failed or was shut down before the records became durable.
    pub async fn flush(&self) -> Result<(), Closed> {
        let end = self.appended().reached();
        self.0.log.flush_wanted().raise_to(end);
        self.flushed().wait(end).await
    }

    /// What an acknowledgement waits for: `flushed` under `SYNC_FLUSH`, `appended` otherwise.
    pub fn promised(&self) -> &Watermark {
        self.0.log.promised()
    }

    /// What nothing visible passes: `flushed` under `SYNC_FLUSH`, otherwise what stands in the
    /// segments, which is less than what is promised only with the pool.
    pub fn visible(&self) -> &Watermark {
        self.0.log.visible()
    }

    /// The end of what was dispatched to the queues.
    pub fn dispatched(&self) -> &Watermark {
        &self.0.progress.position
    }

    /// The half messages, by the offsets of their records, whose committed messages recovery has
    /// dispatched. A power loss may have taken what else said that they are decided.
    pub fn committed_halves(&self) -> BTreeSet<u64> {
        self.0.progress.committed_halves()
    }

    /// Returns once everything that recovery found is visible. Appends need not wait for it.
    ///
    /// # Errors
    /// [`Closed`] when the store fails or ends before.
    pub async fn caught_up(&self) -> Result<(), Closed> {
        match race(self.0.progress.position.wait(self.0.found_to), self.failed()).await {
            Either::Left(reached) => reached,
            Either::Right(closed) => Err(closed),
        }
    }

    /// The damage that readers meet from now on, for whoever can reach other copies of the log. Readers wait
    /// until each is repaired or dropped. Only the first caller hears of any.
    pub fn damages(&self) -> tokio::sync::mpsc::Receiver<crate::Damage> {
        self.0.log.damages()
    }

    /// Reports every quarantined range to [`Store::damages`], and ends the quarantine of those that are repaired.
    /// True when the store must be opened again before their messages can be read.
    ///
    /// # Errors
    /// What the disk says.
    pub async fn repair_quarantined(&self) -> io::Result<bool> {
        let Shared { log, queues, disk, layout, .. } = &*self.0;
        crate::restore::restore(log, queues, disk, layout).await
    }

    /// How many damaged ranges were repaired since the store opened.
    pub fn repairs(&self) -> u64 {
        self.0.log.repairs()
    }

    /// The bytes of a range of the log as they are, for a copy that is damaged there.
    ///
    /// # Errors
    /// What the disk says; `NotFound` when no segment holds all of it, or it is longer than 64 MiB.
    pub async fn unchecked(&self, range: std::ops::Range<u64>) -> io::Result<Bytes> {
        self.0.log.unchecked(range).await
    }

    /// The ranges of the log that are damaged, in its order; `quarantine.json` holds the same.
    pub fn quarantined(&self) -> Vec<Quarantined> {
        self.0.log.quarantine().all()
    }

    /// How many messages readers were told are gone, since the store opened, because nothing can
    /// be read where they stood.
    pub fn skipped_count(&self) -> u64 {
        self.0.log.quarantine().skipped()
    }

    /// The first offset of the log that is still stored.
    pub fn min_offset(&self) -> PhysicalOffset {
        PhysicalOffset(self.0.log.min_offset())
    }

    /// Enough copies hold everything before `to`: it is promised and visible as far as this one does.
    /// Without effect where [`Copies::Ignored`](crate::Copies::Ignored).
    pub fn agree(&self, to: u64) {
        self.0.log.agree(to);
    }

    /// The end of what would be visible if there were no other copies: what this one holds as the
    /// flush mode says.
    pub fn held(&self) -> &Watermark {
        self.0.log.visible_here()
    }

    /// The end of what [`Store::part`] can read: all that was appended, unless there is a pool.
    pub fn readable(&self) -> &Watermark {
        self.0.log.committed()
    }

    /// What stands at `from` in the log, visible or not: whole records, up to `bytes_max` bytes of them
    /// or one. `None` at the end.
    ///
    /// # Errors
    /// What the disk says; `NotFound` when it was cleaned away.
    pub async fn part(&self, from: u64, bytes_max: u64) -> io::Result<Option<Part>> {
        self.0.log.part(from, bytes_max).await
    }

    /// As [`Store::part`], but also records that were appended lately are checked.
    ///
    /// # Errors
    /// The same.
    pub async fn checked_part(&self, from: u64, bytes_max: u64) -> io::Result<Option<Part>> {
        self.0.log.read_part(from, bytes_max, false).await
    }

    /// Shows, in order, the records that are no older than `age`, visible or not, within the last `len_max`
    /// bytes of the log.
    ///
    /// # Errors
    /// What the disk says.
    pub async fn each_newest(
        &self,
        age: Duration,
        len_max: u64,
        seen: impl FnMut(&View<'_>),
    ) -> io::Result<()> {
        let since_ms = self.0.clock.now_ms().saturating_sub(age.as_millis() as u64);
        self.0.log.each_since(since_ms, len_max, seen).await
    }

    /// Where the next part of a copy begins.
    pub fn copied_to(&self) -> u64 {
        self.0.log.copied_to()
    }

    /// Takes over a part of another broker's log; all of it is appended when this returns.
    ///
    /// # Errors
    /// [`CopyError`]; [`Store::copied_to`] says what was taken before it.
    pub async fn append_copied(&self, part: &Part) -> Result<(), CopyError> {
        let log = &self.0.log;
        let (mut from, mut rest) = match part {
            Part::Damaged { from, to } => return log.copy_damage(*from, *to).await,
            Part::Records { from, bytes, .. } => (*from, &bytes[..]),
        };
        let mut queues = Known::new(self.0.queues.clone());
        while !rest.is_empty() {
            let taken = log.copy_some(&mut queues, from, rest)?;
            rest = &rest[taken.len..];
            from = log.copied_to();
            if let Some(len) = taken.damaged {
                log.copy_damage(from, from + len).await?;
                rest = &rest[len as usize..];
                from = log.copied_to();
            } else if !rest.is_empty() {
                log.segment_ready().await.map_err(AppendError::Poisoned)?;
            }
        }
        Ok(())
    }

    /// Has the next opening cut off what stands from `to` on, where a record begins. What is cut off
    /// is kept below `cut/`, in files named by the offsets of their first byte and the one behind.
    ///
    /// # Errors
    /// What the disk says; nothing will be cut then.
    pub async fn cut_at_next_open(&self, to: u64) -> io::Result<()> {
        let Shared { disk, layout, log, .. } = &*self.0;
        self.0.truncation_pending.store(true, Ordering::Release);
        let directory = layout.cut();
        disk.create_dir(&directory).await?;
        let mut at = to;
        while let Some(part) = log.part(at, CUT_LEN_MAX).await? {
            if let Part::Records { from, bytes, .. } = &part {
                let path =
                    join(&directory, &format!("{from:020}-{:020}", from + bytes.len() as u64));
                disk.replace(&path, bytes).await?;
            }
            at = part.next();
        }
        disk.replace(&layout.plan(), Plan::CutTo(to).encode().as_bytes()).await
    }

    /// Returns true if [`Store::cut_at_next_open`] was called, so the next open may truncate the log.
    pub fn is_truncation_pending(&self) -> bool {
        self.0.truncation_pending.load(Ordering::Acquire)
    }

    /// Has the next opening begin the log at `at`, where a segment of the original begins.
    ///
    /// # Errors
    /// What the disk says, or that the log is not empty; it stays as it is then.
    pub async fn begin_at_next_open(&self, at: u64) -> io::Result<()> {
        let Shared { disk, layout, log, .. } = &*self.0;
        if log.appended().reached() > log.min_offset() {
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, "the log holds messages"));
        }
        disk.replace(&layout.plan(), Plan::BeginAt(at).encode().as_bytes()).await
    }

    /// Reads messages of a queue.
    pub async fn get(&self, request: &GetRequest<'_>) -> GetResult {
        get(&self.0.log, request, None).await
    }

    /// Reads messages of a queue of which `wants` wants the records: what a queue's entry cannot
    /// tell. Those it does not want are passed over like those of other tags.
    pub async fn get_where(&self, request: &GetRequest<'_>, wants: RecordFilter<'_>) -> GetResult {
        get(&self.0.log, request, Some(wants)).await
    }

    /// The record at `offset`, if a whole one that is promised starts there.
    ///
    /// # Errors
    /// [`ReadError`] when the disk refuses, or the record is damaged.
    pub async fn message_at(&self, offset: PhysicalOffset) -> Result<Option<Bytes>, ReadError> {
        message_at(&self.0.log, offset).await
    }

    /// The same without waiting, for a record that was appended lately. `None` says nothing:
    /// [`Store::message_at`] does.
    pub fn recent_message_at(&self, offset: PhysicalOffset) -> Option<Bytes> {
        recent_message_at(&self.0.log, offset)
    }

    /// Messages by unique key or by a word of KEYS: the newest that match, in the order of the log.
    /// Every one was read and compared. Records before [`Store::dispatched`] are in the index.
    ///
    /// # Errors
    /// [`ReadError`] when the disk refuses, or all that could have matched is damaged.
    pub async fn query(&self, request: &QueryRequest<'_>) -> Result<QueryResult, ReadError> {
        query(&self.0.index, &self.0.log, request).await
    }

    /// The place in the queue of the message stored at `timestamp_ms`, or next to it.
    ///
    /// # Errors
    /// [`ReadError`] when the disk refuses.
    pub async fn search_offset(
        &self,
        queue: &QueueHandle,
        timestamp_ms: u64,
        boundary: Boundary,
    ) -> Result<QueueOffset, ReadError> {
        search_offset(&self.0.log, queue, timestamp_ms, boundary).await
    }

    /// When the first message of the queue that is still there was stored, in ms.
    ///
    /// # Errors
    /// [`ReadError`] when the disk refuses.
    pub async fn earliest_time(&self, queue: &QueueHandle) -> Result<Option<u64>, ReadError> {
        earliest_time(&self.0.log, queue).await
    }

    /// When a message was stored, in ms; `None` when it is not there.
    ///
    /// # Errors
    /// [`ReadError`] when the disk refuses.
    pub async fn store_time(
        &self,
        queue: &QueueHandle,
        at: QueueOffset,
    ) -> Result<Option<u64>, ReadError> {
        store_time(&self.0.log, queue, at).await
    }

    /// When the first message of the log that is still there was stored, in ms; `None` when there is
    /// none.
    ///
    /// # Errors
    /// [`ReadError`] when the disk refuses, or its record is damaged.
    pub async fn earliest_store_time(&self) -> Result<Option<u64>, ReadError> {
        let first = self.message_at(self.min_offset()).await?;
        Ok(first.and_then(|record| Some(View::parse(&record).ok()?.store_timestamp)))
    }

    /// What a queue says of its messages from `from` on; at most `count`, and fewer at the end of a
    /// file.
    ///
    /// # Errors
    /// [`ReadError`] when the disk refuses.
    pub async fn queue_entries(
        &self,
        queue: &QueueHandle,
        from: QueueOffset,
        count: u64,
    ) -> Result<Vec<QueueEntry>, ReadError> {
        entries(queue, from, count).await
    }

    /// Deletes the segments that are expired, whatever the hour, in the next passes of the cleaner:
    /// at once, and for some minutes more. Returns before anything is deleted.
    pub fn delete_expired(&self) {
        self.0.cleaner.delete_expired();
    }

    /// Lets every queue's lowest place and files follow the log's lowest offset.
    ///
    /// # Errors
    /// [`Closed`] when a removal could not be made durable: the store has failed.
    pub async fn clean_queues(&self) -> Result<(), Closed> {
        self.0.cleaner.follow().await
    }

    /// How long things took.
    pub fn timings(&self) -> &Timings {
        &self.0.log.timings
    }

    /// For how long an append has been under way, in ms; 0 while there is none.
    pub fn append_held_ms(&self) -> u64 {
        u64::try_from(self.0.log.held().as_millis()).unwrap_or(u64::MAX)
    }

    /// Why nothing is taken because the disk is too full, if so.
    pub fn disk_full(&self) -> Option<&'static str> {
        self.0.log.guard().full().map(Partition::cause)
    }

    /// The space of the disk that holds the CommitLog.
    ///
    /// # Errors
    /// What the operating system says; the space is unknown then.
    pub fn disk_space(&self) -> std::io::Result<DiskSpace> {
        self.0.disk.space_at(&self.0.layout.commit_log())
    }

    /// Why the store takes nothing more, if so.
    pub fn poisoned(&self) -> Option<Closed> {
        self.0.log.refusal()
    }

    /// Returns when the store takes nothing more: a sync or a write has failed, or it was shut
    /// down.
    pub async fn failed(&self) -> Closed {
        match self.flushed().wait(u64::MAX).await {
            Err(closed) => closed,
            Ok(()) => Closed { reason: "the log is full".into() },
        }
    }

    /// Ends the store: takes nothing more, flushes and dispatches what was taken, writes the
    /// checkpoint, removes the abort file and gives the lock back. Again is harmless.
    ///
    /// # Errors
    /// [`ShutdownError`]: the next start recovers what a crash would have left.
    pub async fn shutdown(&self) -> Result<(), ShutdownError> {
        let held_to_the_end =
            std::mem::take(&mut *self.0.locks.lock().unwrap_or_else(PoisonError::into_inner));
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
        let is_sound = &*closed.reason == reason;
        let ended =
            if is_sound { self.finish().await } else { Err(ShutdownError::Poisoned(closed)) };
        end(&running.saving_delays).await;
        end(&running.dispatching).await;
        end(&running.vouching).await;
        log.close(reason);
        ended
    }

    /// The last steps of a sound store, each vouching for the one before.
    async fn finish(&self) -> Result<(), ShutdownError> {
        let Shared { disk, clock, layout, log, index, progress, voucher, running, .. } = &*self.0;
        log.commit().await.map_err(ShutdownError::Poisoned)?;
        log.flush().await.map_err(ShutdownError::Poisoned)?;
        if log.config().shows_found {
            // Nobody reads any more, and the next start shows it anyway.
            log.agree(u64::MAX);
        }
        let dispatched = progress.position.wait(log.visible().reached());
        if clock.timeout(DISPATCH_WAIT_MAX, dispatched).await.is_err() {
            tracing::warn!("dispatch stalls; the next start makes up for it");
        }
        end(&running.dispatching).await;
        end(&running.vouching).await;
        match self.0.delays.save().await {
            Ok(_) => {}
            Err(SaveError::Closed(closed)) => return Err(ShutdownError::Poisoned(closed)),
            Err(error) => tracing::warn!(%error, "the next start reads more of the log"),
        }
        // Otherwise the next start recovers, and makes the slots again: a follower that has just been elected
        // does not wait for 20 MB of them to be written.
        if progress.position.reached() >= log.appended().reached() {
            index.write_back().map_err(|error| failed(&layout.index(), error))?;
        }
        let vouched = voucher.vouch().await.map_err(|error| match error {
            VouchError::Index(error) => failed(&layout.index(), error),
            VouchError::Closed(closed) => ShutdownError::Poisoned(closed),
            VouchError::Checkpoint(error) => failed(&layout.checkpoint(), error),
        })?;
        if vouched < log.appended().reached() {
            // Without its abort file RocketMQ would take the queues for complete.
            tracing::warn!(vouched, "queues lack what the log holds; the next start recovers");
            return Ok(());
        }
        let moment = Moment {
            durable_to: vouched,
            queue_entries: progress.snapshot().queue_entries,
            log_first: log.min_offset(),
        };
        let ends = encode_ends(&self.0.queues, &moment);
        if let Err(error) = disk.replace(&layout.queue_ends(), &ends).await {
            tracing::warn!(%error, "the next start looks into every ConsumeQueue");
        }
        let abort = layout.abort();
        disk.remove_file(&abort).await.map_err(|error| failed(&abort, error))?;
        let directory = parent(&abort);
        disk.sync_dir(directory).await.map_err(|error| failed(directory, error))
    }
}

/// Takes the lock of a file or directory of the store.
async fn lock(disk: &Disk, path: String) -> Result<DiskLock, OpenError> {
    disk.lock(&path).await.map_err(|source| match source.kind() {
        std::io::ErrorKind::WouldBlock => OpenError::Locked { path, source },
        _ => OpenError::disk(&path, source),
    })
}

fn failed(what: &str, source: std::io::Error) -> ShutdownError {
    ShutdownError::Disk { what: what.into(), source }
}

/// Starts a task that ends when its flag is raised, at one of its waits and never amid a sync.
fn start<F>(tasks: &Tasks, name: &'static str, task: impl FnOnce(Stop) -> F) -> (Stop, Task)
where
    F: Future<Output = ()> + Send + 'static,
{
    let stop = Stop::new();
    let task = tasks.spawn(name, task(stop.clone()));
    (stop, task)
}

/// Starts the task that commits, where there is a pool.
fn commit(tasks: &Tasks, log: &Arc<CommitLog>, config: &StoreConfig) -> Option<(Stop, Task)> {
    let pool = config.pool_in_use().cloned()?;
    Some(start(tasks, "store.commit", |stop| keep_committing(log.clone(), pool, stop)))
}

/// Starts the warm-up, where it is wanted.
fn warm(tasks: &Tasks, log: &Arc<CommitLog>, config: &StoreConfig) -> Option<(Stop, Task)> {
    config.warm.then(|| start(tasks, "store.warm", |stop| keep_warm(log.clone(), stop)))
}

/// Ends a task and waits until it has ended.
async fn end((stop, task): &(Stop, Task)) {
    stop.stop();
    task.join().await;
}
