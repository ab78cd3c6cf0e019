//! Reads messages from a queue. Every result has a RocketMQ status and the offset to continue from.
//!
//! The futures of rare steps are boxed, because every pull allocates and copies the future of a read.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use message::QueueOffset;
use message::record::{Checksum, View};

use crate::cold::STEP_MIN;
use crate::commit_log::{CommitLog, check_stored};
use crate::consume_queue::{Entry, Queue, QueueHandle};
use crate::layout::ENTRY_LEN;
use crate::rebuild_entry::{rebuild_entry, rebuild_if_misplaced, verified_tags_code};
use crate::segment_set::Segment;
use crate::verify::{VerifyError, verify_records};

/// The number of entries that one read scans when the filter rejects them all, unless `count_max`
/// is larger.
const SCAN_MAX: u64 = 800;
/// The default byte limit of a pull. RocketMQ's `maxTransferBytesOnMessageInMemory`.
pub const BYTES_MAX: u64 = 256 << 10;
/// The default message limit of a pull. RocketMQ's `maxTransferCountOnMessageInMemory`.
pub const COUNT_MAX: u64 = 32;
/// The number of runs that are loading into the CPU cache while one run is verified.
const PREFETCHED_RUNS: usize = 4;

/// The number of rejected entries that one scan verifies. It bounds the cost for topics with many tags.
const VERIFIED_CODES_MAX: u32 = 16;

/// A request to read messages from a queue.
pub struct GetRequest<'a> {
    /// The queue to read.
    pub queue: &'a QueueHandle,
    /// The queue offset to start at.
    pub from: QueueOffset,
    /// The maximum number of messages.
    pub count_max: u64,
    /// The maximum number of bytes. The first message is returned regardless of its length.
    pub bytes_max: u64,
    /// Returns true for the tags codes that the consumer wants.
    pub filter: &'a (dyn Fn(i64) -> bool + Sync),
}

/// The outcome of a read. RocketMQ's `GetMessageStatus`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GetStatus {
    /// At least one message was found.
    Found,
    /// The queue does not exist. The store never returns this. It is for callers whose queue lookup
    /// failed.
    NoMatchedLogicQueue,
    /// The queue has never contained a message.
    NoMessageInQueue,
    /// The offset is below the first message that is still stored.
    OffsetTooSmall,
    /// The offset is the end of the queue, where the next message will be stored.
    OffsetOverflowOne,
    /// The offset is beyond the end of the queue.
    OffsetOverflowBadly,
    /// Messages were scanned, but none passed the filter.
    NoMatchedMessage,
    /// The scanned messages are no longer stored.
    MessageWasRemoving,
    /// The queue file that contains the offset is missing. A later file may exist.
    OffsetFoundNull,
    /// The read failed, and the broker's log has the details. The state of the messages is unknown.
    ReadFailed,
}

/// The result of reading from a queue.
#[derive(Clone, Debug)]
pub struct GetResult {
    /// The outcome of the read.
    pub status: GetStatus,
    /// The offset for the next read. Following it never skips a matching message, and loops only
    /// with [`OnLoss::Stop`].
    pub next_begin: QueueOffset,
    /// The offset of the first message that is still stored.
    pub min_offset: QueueOffset,
    /// The offset after the last visible message.
    pub max_offset: QueueOffset,
    /// The records in queue order. Records that are adjacent in the log share one slice.
    pub messages: Vec<Bytes>,
    /// The number of records.
    pub count: u64,
    /// The total length of the records in bytes.
    pub bytes: u64,
}

/// A filter that selects records by their contents. [`GetRequest::filter`] selects by tags code
/// instead.
pub type RecordFilter<'a> = &'a (dyn Fn(&View<'_>) -> bool + Sync);

/// How a read treats a message that is corrupt or lost in this store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnLoss {
    /// Continue with the next message. In a replica group, the read instead ends before the message,
    /// or fails, while another voter may have a valid copy.
    Skip,
    /// End the read before the message, because another replica may have it. If it is the first
    /// message, the status is [`GetStatus::MessageWasRemoving`] and `next_begin` does not advance.
    Stop,
}

/// Reads messages from a queue. Returns only messages that may be acknowledged, because dispatch
/// never passes that point.
pub(crate) async fn get(
    log: &CommitLog,
    request: &GetRequest<'_>,
    wants: Option<RecordFilter<'_>>,
    on_loss: OnLoss,
) -> GetResult {
    if on_loss == OnLoss::Skip && log.quarantine.is_used() && log.can_repair() {
        return Box::pin(read_or_repair(log, request, wants)).await;
    }
    read(log, request, wants, on_loss).await
}

/// Reads up to the first corrupt message. If the read starts at that message, requests a repair
/// before skipping it, because a replica may have returned since the last attempt.
async fn read_or_repair(
    log: &CommitLog,
    request: &GetRequest<'_>,
    wants: Option<RecordFilter<'_>>,
) -> GetResult {
    let result = read(log, request, wants, OnLoss::Stop).await;
    if (result.status, result.next_begin) != (GetStatus::MessageWasRemoving, request.from) {
        return result;
    }
    match log.request_repair().await {
        Ok(()) => read(log, request, wants, OnLoss::Skip).await,
        Err(cause) => {
            tracing::warn!(queue = ?request.queue, %cause, "failed to read a repaired message");
            GetResult { status: GetStatus::ReadFailed, ..result }
        }
    }
}

/// Checks the requested offset against the queue's bounds, and scans from it if it is within them.
async fn read(
    log: &CommitLog,
    request: &GetRequest<'_>,
    wants: Option<RecordFilter<'_>>,
    on_loss: OnLoss,
) -> GetResult {
    let queue = request.queue.queue();
    // Read this before the visible end. Any recovered message that is not visible by then will
    // become visible later.
    let found = queue.found_end();
    // Read the end before the minimum. A minimum that is read later can only be higher, which
    // results in `OffsetTooSmall`.
    let max = queue.dispatched().reached();
    let (from, min) = (request.from.0, queue.min_offset());
    let (status, next_begin) = match from {
        // Dispatch is still catching up after recovery, so it is not yet known whether the offset
        // is beyond the end. Do not reset the consumer on a guess.
        _ if from >= max && max < found => (GetStatus::OffsetOverflowOne, from),
        _ if max == 0 => (GetStatus::NoMessageInQueue, 0),
        _ if from < min => (GetStatus::OffsetTooSmall, min),
        _ if from == max => (GetStatus::OffsetOverflowOne, from),
        _ if from > max => (GetStatus::OffsetOverflowBadly, max),
        _ => {
            return scan(log, request, wants, on_loss, (min, max)).await;
        }
    };
    Batch::new(log, request, wants, on_loss).result(status, next_begin, min, max)
}

/// Scans the entries of one queue file, starting at the requested offset. If it finds corruption,
/// it repairs or records it and scans again.
async fn scan(
    log: &CommitLog,
    request: &GetRequest<'_>,
    wants: Option<RecordFilter<'_>>,
    on_loss: OnLoss,
    (min, max): (u64, u64),
) -> GetResult {
    let (queue, from) = (request.queue.queue(), request.from.0);
    let mut budget = SCAN_MAX.max(request.count_max).min(max - from);
    let retries = budget;
    for _attempt in 0..=retries {
        let repairs = log.repairs();
        let mut batch = Batch::new(log, request, wants, on_loss);
        let Some(scanned) = batch.take_from(queue, budget).await.transpose() else {
            return without_file(batch, max);
        };
        let status = match scanned {
            // Retention has deleted these records, but the queue has not been cleaned yet. Report
            // that explicitly, because a consumer that received the later messages would not notice
            // the gap.
            Ok(_) if batch.gone_to > from => {
                let next = batch.gone_to;
                queue.raise_min(next);
                return batch.result(GetStatus::OffsetTooSmall, next, min.max(next), max);
            }
            Ok(_) if batch.count > 0 => GetStatus::Found,
            Ok(next) if batch.awaits_repair && next == from => GetStatus::ReadFailed,
            Ok(_) if batch.removed > 0 => GetStatus::MessageWasRemoving,
            Ok(_) => GetStatus::NoMatchedMessage,
            // Return the messages before the unreadable record first.
            Err(ScanError::Unreadable { queue_offset, .. }) if queue_offset > from => {
                budget = queue_offset - from;
                continue;
            }
            Err(scan_error) => {
                match Box::pin(resolve_corruption(log, queue, &scan_error, repairs)).await {
                    Ok(true) => continue,
                    known => {
                        let queue = request.queue;
                        tracing::error!(?queue, from, %scan_error, ?known, "failed to read a message");
                        return batch.result(GetStatus::ReadFailed, from, min, max);
                    }
                }
            }
        };
        let next = scanned.unwrap_or(from);
        return batch.result(status, next, min, max);
    }
    Batch::new(log, request, wants, on_loss).result(GetStatus::ReadFailed, from, min, max)
}

/// Handles a failed scan by repairing or recording the corrupt record or queue entry. Returns true
/// if the scan can be retried. Returns false if the cause cannot be determined, because the data is
/// not durable or the store has failed and its page cache is unreliable. `repairs` is the repair
/// count from before the scan.
async fn resolve_corruption(
    log: &CommitLog,
    queue: &Queue,
    scan_error: &ScanError,
    repairs: u64,
) -> io::Result<bool> {
    let (ScanError::Record(VerifyError { at, .. }) | ScanError::Unreadable { at, .. }) = scan_error
    else {
        return Ok(false);
    };
    if log.examine(*at).await? || log.repairs() != repairs {
        return Ok(true);
    }
    let ScanError::Record(VerifyError { queue_offset, cause, .. }) = scan_error else {
        return Ok(false);
    };
    // The log is valid at that offset or ends before it, so the queue entry must be corrupt.
    let is_conclusive = *at < log.flushed.reached() || *at >= log.appended.reached();
    if !is_conclusive || log.refusal().is_some() || !queue.require_durable(*queue_offset) {
        return Ok(false);
    }
    if !rebuild_entry(log, queue, *queue_offset).await? {
        log.quarantine.note_corrupt_entry(queue, *queue_offset, cause);
    }
    Ok(true)
}

/// Builds the result for an offset that is within the queue's bounds but not in any file. Either
/// retention has just removed the file, or a file in the middle was removed externally.
fn without_file(batch: Batch<'_>, max: u64) -> GetResult {
    let request = batch.request;
    let (queue, from) = (request.queue.queue(), request.from.0);
    let min = queue.min_offset();
    if from < min {
        return batch.result(GetStatus::OffsetTooSmall, min, min, max);
    }
    let next = queue.next_file_after(from).unwrap_or(max);
    tracing::error!(queue = ?request.queue, from, next, "a ConsumeQueue file is missing");
    batch.result(GetStatus::OffsetFoundNull, next.min(max), min, max)
}

/// The reason why a scan failed.
#[derive(Debug, thiserror::Error)]
enum ScanError {
    /// An I/O operation failed.
    #[error(transparent)]
    Disk(#[from] io::Error),
    /// The device cannot read the record at log offset `at`.
    #[error("failed to read queue offset {queue_offset} at CommitLog offset {at}: {source}")]
    Unreadable { at: u64, queue_offset: u64, source: io::Error },
    /// A queue entry does not point to its valid record.
    #[error(transparent)]
    Record(#[from] VerifyError),
}

/// Returns true if the record passes the filter. A corrupt record passes, so that the later
/// verification reports it. An I/O error is propagated, because a second read could succeed and
/// deliver a record that the filter would have rejected.
fn is_wanted(segment: &Segment, range: &Range<u64>, wants: RecordFilter<'_>) -> io::Result<bool> {
    let record = segment.slice(range.clone())?;
    let Ok(view) = View::parse(&record) else { return Ok(true) };
    let is_corrupt = || {
        view.checksum(&record) != Checksum::Valid
            && check_stored(segment, &view, &record, range.start).is_err()
    };
    Ok(wants(&view) || is_corrupt())
}

/// A sequence of records that are adjacent in both the log and the queue.
struct Run {
    /// The index of the records' segment in [`Batch::segments`].
    segment: usize,
    range: Range<u64>,
    /// The queue offset of the first record.
    queue_offset: u64,
    /// The number of records.
    count: usize,
}

impl Run {
    /// Attributes a failed read of the run to its first unreadable record. `lens` starts with the
    /// lengths of the run's records.
    #[cold]
    fn locate(&self, segment: &Segment, error: io::Error, lens: &[u32]) -> ScanError {
        let mut at = self.range.start;
        for (queue_offset, len) in (self.queue_offset..).zip(&lens[..self.count]) {
            if let Err(source) = segment.slice(at..at + u64::from(*len)) {
                return ScanError::Unreadable { at, queue_offset, source };
            }
            at += u64::from(*len);
        }
        error.into()
    }
}

/// The messages and counters that a scan has collected so far.
struct Batch<'a> {
    log: &'a CommitLog,
    request: &'a GetRequest<'a>,
    wants: Option<RecordFilter<'a>>,
    on_loss: OnLoss,
    messages: Vec<Bytes>,
    count: u64,
    bytes: u64,
    removed: u64,
    /// The queue offset after the leading entries whose records retention has deleted, or 0 if
    /// there are none.
    gone_to: u64,
    /// Whether any record had to be read from the device, in which case the smaller size limits
    /// apply.
    on_disk: bool,
    /// The number of messages skipped because they are corrupt or lost.
    skipped: u64,
    /// Whether the scan stopped at a message that another voter may supply.
    awaits_repair: bool,
    /// The number of changes to the quarantine when the scan began.
    quarantine_changes: u64,
    /// A range of the log that is known to be in memory.
    loaded: Range<u64>,
    /// The segments that the scan has visited. A clone per record would contend with other readers
    /// for the reference count.
    segments: Vec<Segment>,
    /// The records to return after they are verified.
    runs: Vec<Run>,
    /// The length of each record in `runs`, according to its queue entry.
    lens: Vec<u32>,
    /// The log offset from which this process has recently appended the records.
    recent_from: u64,
    verified_codes: u32,
    topic_hash: Option<i32>,
}

impl<'a> Batch<'a> {
    fn new(
        log: &'a CommitLog,
        request: &'a GetRequest<'a>,
        wants: Option<RecordFilter<'a>>,
        on_loss: OnLoss,
    ) -> Self {
        Self {
            log,
            request,
            wants,
            on_loss,
            messages: Vec::new(),
            count: 0,
            bytes: 0,
            removed: 0,
            gone_to: 0,
            on_disk: false,
            skipped: 0,
            quarantine_changes: log.quarantine.changes().reached(),
            awaits_repair: false,
            loaded: log.recent(),
            segments: Vec::new(),
            runs: Vec::new(),
            lens: Vec::new(),
            recent_from: log.recent().start,
            verified_codes: 0,
            topic_hash: None,
        }
    }

    /// Scans up to `budget` entries of one file. Returns the offset after the last scanned entry,
    /// or `None` if no file contains the start offset. Reads more than `count_max` entries only if
    /// the first read did not fill the batch.
    async fn take_from(&mut self, queue: &Queue, budget: u64) -> Result<Option<u64>, ScanError> {
        let from = self.request.from.0;
        // Queue files in the simulator have fewer entries than a pull requests, so the second read
        // would never run without this.
        let short = runtime::buggify!("store: a read looks at one entry first");
        let first = if short { 1 } else { self.request.count_max.clamp(1, budget) };
        let entries = queue.entries(from, first).await?;
        if entries.is_empty() {
            return Ok(None);
        }
        let count = entries.len() / ENTRY_LEN as usize;
        self.runs.reserve(count);
        self.lens.reserve(count);
        let end_offset = from + count as u64;
        let mut next = self.take(from, &entries).await?;
        let is_file_end = queue.span(from).is_none_or(|span| span.end_offset() == end_offset);
        let has_room = first < budget && self.count < self.request.count_max;
        if next == end_offset && !is_file_end && has_room {
            let entries = queue.entries(next, budget - first).await?;
            next = self.take(next, &entries).await?;
        }
        self.end_runs()?;
        Ok(Some(next))
    }

    /// Collects the records of `entries`, which start at queue offset `next`. Returns the offset
    /// after the last scanned entry.
    async fn take(&mut self, mut next: u64, entries: &[u8]) -> Result<u64, ScanError> {
        let queue = self.request.queue.queue();
        for bytes in entries.as_chunks().0 {
            let entry = Entry::decode(bytes);
            let lost = entry.is_some_and(|entry| entry.is_filler());
            if lost || self.log.quarantine.is_corrupt_entry(queue, next) {
                if !self.skip(0..u64::MAX) {
                    break;
                }
            } else if let Some(mut entry) = entry {
                let is_match = (self.request.filter)(entry.tags_code)
                    || self.doubts_code(&entry)
                        && Box::pin(self.is_hidden_match(&mut entry, next)).await?;
                if is_match && !self.offer(&entry, next).await? {
                    break;
                }
            } else {
                let cause = "the entry was never written".into();
                return Err(VerifyError { at: u64::MAX, queue_offset: next, cause }.into());
            }
            next += 1;
        }
        Ok(next)
    }

    /// Returns true if the tags code of a rejected entry may come from the device, and is unconfirmed.
    fn doubts_code(&mut self, entry: &Entry) -> bool {
        if entry.physical >= self.recent_from || self.verified_codes == VERIFIED_CODES_MAX {
            return false;
        }
        let topic_hash = self.topic_hash();
        !self.log.tag_codes.is_confirmed(topic_hash, entry.tags_code)
    }

    fn topic_hash(&mut self) -> i32 {
        *self.topic_hash.get_or_insert_with(|| message::java_hash(self.request.queue.topic()))
    }

    /// Returns true if the filter rejected the entry only because its tags code is corrupt.
    async fn is_hidden_match(&mut self, entry: &mut Entry, queue_offset: u64) -> io::Result<bool> {
        let queue = self.request.queue.queue();
        let Some(code) = verified_tags_code(self.log, queue, queue_offset, entry).await? else {
            let is_rebuilt = rebuild_if_misplaced(self.log, queue, queue_offset, entry).await?;
            self.verified_codes += u32::from(!is_rebuilt);
            let rebuilt = if is_rebuilt { queue.entry(queue_offset).await? } else { None };
            *entry = rebuilt.unwrap_or(*entry);
            return Ok((self.request.filter)(entry.tags_code));
        };
        // Corruption rarely affects only one entry, so a corrupt entry does not count towards the limit.
        self.verified_codes += u32::from(code == entry.tags_code);
        self.log.tag_codes.confirm(self.topic_hash(), code);
        Ok((self.request.filter)(code))
    }

    /// Adds the record of `entry` to the batch if it passes the filter. Returns false if the scan
    /// must stop before this entry.
    async fn offer(&mut self, entry: &Entry, queue_offset: u64) -> Result<bool, ScanError> {
        let mut entry = *entry;
        if self.log.quarantine.end_of(entry.physical).is_some() {
            let Some(rebuilt_entry) = Box::pin(self.rebuilt_entry(&entry, queue_offset)).await?
            else {
                return Ok(self.skip(entry.physical..entry.physical + 1));
            };
            entry = rebuilt_entry;
        }
        let range = entry.physical..entry.end();
        let Some(at) = self.segment_of(&entry) else {
            if Box::pin(self.is_gone(&entry, queue_offset)).await? {
                if self.count > 0 {
                    // The next read reports the deletion, or finds the message in a bucket.
                    return Ok(false);
                }
                self.removed += 1;
                // All earlier records, including lost and filtered ones, have been deleted as well.
                self.gone_to = queue_offset + 1;
                return Ok(true);
            }
            let cause = format!("no segment contains {range:?}");
            return Err(VerifyError { at: range.start, queue_offset, cause }.into());
        };
        if self.gone_to > 0 {
            return Ok(false);
        }
        if range.end > self.segments[at].end() {
            let cause = format!("{range:?} extends beyond its segment");
            return Err(VerifyError { at: range.start, queue_offset, cause }.into());
        }
        let is_cold = self.is_cold(at, &range);
        self.on_disk |= is_cold;
        if self.is_full(&entry) {
            return Ok(false);
        }
        let segment = &self.segments[at];
        if is_cold {
            Box::pin(self.log.load(segment, range.clone())).await;
        }
        let is_wanted = match self.wants {
            Some(wants) => is_wanted(segment, &range, wants).map_err(|source| {
                ScanError::Unreadable { at: range.start, queue_offset, source }
            })?,
            None => true,
        };
        if is_wanted {
            self.add(at, range, queue_offset);
        }
        Ok(true)
    }

    /// Handles an entry that points into a quarantined range. If it is out of order relative to its
    /// neighbours, the entry itself is corrupt, and this returns the rebuilt entry. Returns `None`
    /// if the message must be skipped, and an error if the entry cannot be rebuilt safely right
    /// now.
    async fn rebuilt_entry(&self, entry: &Entry, queue_offset: u64) -> io::Result<Option<Entry>> {
        let queue = self.request.queue.queue();
        let falls = |one: &Entry, next: &Entry| {
            !one.is_filler() && !next.is_filler() && one.physical >= next.physical
        };
        let before = match queue_offset.checked_sub(1) {
            Some(before) => queue.entry(before).await?,
            None => None,
        };
        let after = if queue.is_durable(queue_offset + 1) {
            queue.entry(queue_offset + 1).await?
        } else {
            None
        };
        let is_out_of_order = before.is_some_and(|before| falls(&before, entry))
            || after.is_some_and(|after| falls(entry, &after));
        if !is_out_of_order {
            return Ok(None);
        }
        if self.log.refusal().is_some() || !queue.require_durable(queue_offset) {
            let cause = format!("the entry at {queue_offset} is out of order and may be corrupt");
            return Err(io::Error::other(cause));
        }
        if rebuild_entry(self.log, queue, queue_offset).await? {
            return queue.entry(queue_offset).await;
        }
        let cause = "the entry is out of order and points into a corrupt range of the log";
        self.log.quarantine.note_corrupt_entry(queue, queue_offset, cause);
        Ok(None)
    }

    /// Returns true if retention has deleted the record of `entry`: it points below the start of
    /// the log, and the previous entry does not point into the log. If the previous entry does,
    /// this entry is out of order and therefore corrupt.
    async fn is_gone(&self, entry: &Entry, queue_offset: u64) -> io::Result<bool> {
        let Some(first) = self.log.segments.first() else { return Ok(true) };
        if entry.physical >= first.base {
            return Ok(false);
        }
        let queue = self.request.queue.queue();
        // Once the minimum offsets have followed the log's start, only corruption points below it.
        if queue_offset == queue.min_offset()
            && *self.log.queues_start.lock() == first.base
            && queue.is_durable(queue_offset)
            && rebuild_entry(self.log, queue, queue_offset).await.unwrap_or(false)
        {
            return Ok(false);
        }
        // The previous message was deleted or never stored here.
        if self.gone_to == queue_offset || queue_offset <= queue.min_offset() {
            return Ok(true);
        }
        let before = queue.entry(queue_offset - 1).await?.filter(|before| !before.is_filler());
        let within = first.base..self.log.visible().reached();
        Ok(before.is_none_or(|before| !within.contains(&before.physical)))
    }

    /// Counts a lost message that was in `range` of the log. Returns false if the scan must stop
    /// before it.
    fn skip(&mut self, range: Range<u64>) -> bool {
        // A repair may have completed since the scan found the message missing.
        let is_outdated = self.log.config.is_in_group()
            && self.log.quarantine.changes().reached() != self.quarantine_changes;
        self.awaits_repair =
            self.on_loss == OnLoss::Skip && (is_outdated || self.log.may_restore(range));
        let skips = self.on_loss == OnLoss::Skip && !self.awaits_repair;
        self.skipped += u64::from(skips);
        self.removed += 1;
        skips
    }

    /// Returns the index in `segments` of the segment that contains the record.
    fn segment_of(&mut self, entry: &Entry) -> Option<usize> {
        let contains = |last: &Segment| last.base <= entry.physical && entry.end() <= last.end();
        if !self.segments.last().is_some_and(contains) {
            self.segments.push(self.log.segments.find(entry.physical)?);
        }
        Some(self.segments.len() - 1)
    }

    /// Returns true if reading `range` would wait for the device. One residency check covers many
    /// records, and recently appended data is not checked at all.
    fn is_cold(&mut self, segment: usize, range: &Range<u64>) -> bool {
        let segment = &self.segments[segment];
        if self.loaded.start <= range.start && range.end <= self.loaded.end {
            return false;
        }
        if let Some(resident) = self.log.resident_around(segment, range.start)
            && range.end <= resident.end
        {
            self.loaded = resident;
            return false;
        }
        let ahead = range.start..segment.end().min(range.start + STEP_MIN).max(range.end);
        if segment.is_loaded(ahead.clone()) {
            self.loaded = ahead;
            return false;
        }
        !segment.is_loaded(range.clone())
    }

    fn is_full(&self, entry: &Entry) -> bool {
        let (count, bytes) = (self.count + 1, self.bytes + u64::from(entry.len));
        let config = &self.log.config;
        let disk_is_full = count > config.disk_read_count_max || bytes > config.disk_read_bytes_max;
        self.count > 0
            && (count > self.request.count_max
                || bytes > self.request.bytes_max
                || self.on_disk && disk_is_full)
    }

    /// Adds a record to the last run if it is adjacent to it, or starts a new run.
    fn add(&mut self, segment: usize, record: Range<u64>, queue_offset: u64) {
        // The cast is safe because the length comes from the entry's `u32` field.
        let len = (record.end - record.start) as u32;
        self.count += 1;
        self.bytes += u64::from(len);
        self.lens.push(len);
        match self.runs.last_mut() {
            Some(Run { segment: own, range, queue_offset: first, count })
                if (range.end, *first + *count as u64) == (record.start, queue_offset)
                    && *own == segment =>
            {
                range.end = record.end;
                *count += 1;
            }
            _ => self.runs.push(Run { segment, range: record, queue_offset, count: 1 }),
        }
    }

    /// Reads the runs from the log and verifies every record in them.
    fn end_runs(&mut self) -> Result<(), ScanError> {
        let mut slices = Vec::with_capacity(self.runs.len());
        let prefetch = |run: &Run| self.segments[run.segment].prefetch(&run.range);
        let mut ahead = self.runs.iter();
        ahead.by_ref().take(PREFETCHED_RUNS).for_each(prefetch);
        let (queue, mut lens) = (self.request.queue.queue(), &self.lens[..]);
        for run in &self.runs {
            let segment = &self.segments[run.segment];
            let slice = segment.slice(run.range.clone());
            let slice = slice.map_err(|error| run.locate(segment, error, lens))?;
            ahead.next().into_iter().for_each(prefetch);
            let (own, others) = lens.split_at(run.count);
            verify_records(segment, &slice, run.range.start, queue, run.queue_offset, own)?;
            slices.push(slice);
            lens = others;
        }
        self.messages = slices;
        Ok(())
    }

    fn result(self, status: GetStatus, next: u64, min: u64, max: u64) -> GetResult {
        self.log.quarantine.note_skipped(self.skipped);
        // Return messages only on success, because a failed read may have collected an incomplete
        // batch.
        let found = status == GetStatus::Found;
        GetResult {
            status,
            next_begin: QueueOffset(next),
            min_offset: QueueOffset(min),
            max_offset: QueueOffset(max),
            messages: if found { self.messages } else { Vec::new() },
            count: if found { self.count } else { 0 },
            bytes: if found { self.bytes } else { 0 },
        }
    }
}
