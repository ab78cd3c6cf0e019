//! Checks the ConsumeQueues against the log: every record has an entry, and every entry has a
//! record.
//!
//! The log is read sequentially, and each record is compared with its queue, which is read one
//! block at a time. All blocks together use at most [`BLOCKS_LEN_MAX`] bytes, except that each
//! queue gets at least [`BLOCK_ENTRIES_MIN`] entries. Each queue needs about 300 more bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

use bytes::Bytes;
use message::delay::Levels;
use message::record::View;
use message::{delay, property, tags_code_of, topic};
use runtime::Disk;

use super::finding::{Finding, Findings, Kind, Severity};
use super::survey::{QueueFiles, SegmentInfo, Survey};
use super::trust::Trust;
use crate::commit_log::has_queue_offset;
use crate::consume_queue::Entry;
use crate::deleted::Deleted;
use crate::layout::{ENTRY_LEN, is_directory_name};
use crate::verify::LIGHT_PREFIX;

/// The maximum total size of the blocks held in memory, in bytes.
pub(super) const BLOCKS_LEN_MAX: u64 = 64 << 20;
/// The minimum and maximum number of entries read at a time.
const BLOCK_ENTRIES_MIN: u64 = 16;
const BLOCK_ENTRIES_MAX: u64 = 4096;
/// Tags codes up to this value are addresses in RocketMQ's `ConsumeQueueExt`.
const EXT_ADDRESS_MAX: i64 = i32::MIN as i64 - 1;

/// Statistics about the queues.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) queues: u64,
    pub(super) files: u64,
    /// The number of entries whose record exists.
    pub(super) entries: u64,
    /// The number of fillers and of entries whose record retention has deleted.
    pub(super) gone: u64,
    /// The queues with errors that a rebuild from the log would fix.
    pub(super) broken: BTreeSet<(String, u32)>,
}

/// A queue with errors that a rebuild from the log would fix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BrokenQueue {
    pub(super) topic: String,
    pub(super) queue_id: u32,
    /// Whether the log has a record of this queue, from which its offsets can be recovered after
    /// its files are removed.
    pub(super) is_in_log: bool,
}

/// Cursors over all queues that advance in step with the log.
pub(super) struct Queues<'a> {
    source: Source<'a>,
    queues: BTreeMap<&'a str, BTreeMap<u32, Queue<'a>>>,
    /// The number of records of each queue that appears in the log but has no directory.
    absent: BTreeMap<(String, u32), u64>,
    /// The deleted offset ranges, for which the queues have no entries.
    deleted: Deleted,
    levels: Levels,
    /// Whether the store has RocketMQ's `ConsumeQueueExt` files, into which tags codes can point.
    has_ext: bool,
    trust: Trust,
    /// The start of the log. Entries that point below it refer to deleted records and are not
    /// errors.
    log_start: u64,
    pub(super) counts: Counts,
}

/// The disk to read entries from, and the number of entries per read.
#[derive(Clone, Copy)]
struct Source<'a> {
    disk: &'a Disk,
    block: u64,
}

/// A cursor over one queue.
struct Queue<'a> {
    files: &'a QueueFiles,
    /// The queue offset below which a topic deletion removed the messages.
    deleted_below: u64,
    /// The next expected queue offset. `None` until the log has had a record of this queue.
    next: Option<u64>,
    /// The first queue offset and the bytes of the most recently read block.
    at: u64,
    bytes: Bytes,
}

/// The contents of a queue at one offset.
enum Slot {
    Nothing,
    Entry(Entry),
    Garbage,
    Unread(io::Error),
}

impl<'a> Queues<'a> {
    pub(super) fn new(
        disk: &'a Disk,
        survey: &'a Survey,
        deleted: Deleted,
        trust: Trust,
        log_start: u64,
    ) -> Self {
        let files = &survey.queues;
        let mut queues: BTreeMap<&str, BTreeMap<u32, Queue<'_>>> = BTreeMap::new();
        for files in files {
            let deleted_below = deleted.first(&files.topic, files.queue_id);
            let queue = Queue { files, deleted_below, next: None, at: 0, bytes: Bytes::new() };
            queues.entry(&files.topic).or_default().insert(files.queue_id, queue);
        }
        let count = files.len() as u64;
        let block = BLOCKS_LEN_MAX / ENTRY_LEN / count.max(1);
        let block = block.clamp(BLOCK_ENTRIES_MIN, BLOCK_ENTRIES_MAX);
        Self {
            source: Source { disk, block },
            queues,
            absent: BTreeMap::new(),
            deleted,
            levels: Levels::default(),
            has_ext: survey.unchecked.iter().any(|path| path.ends_with("consumequeue_ext")),
            trust,
            log_start,
            counts: Counts {
                queues: count,
                files: files.iter().map(|files| files.segments.len() as u64).sum(),
                ..Counts::default()
            },
        }
    }

    /// Compares a record of the log with its queue.
    pub(super) async fn record(&mut self, view: &View<'_>, findings: &mut Findings) {
        if !has_queue_offset(view.sys_flag) || !is_directory_name(view.topic) {
            return;
        }
        let (at, queue_offset) = (view.physical_offset.0, view.queue_offset.0);
        if queue_offset < self.deleted.first(view.topic, view.queue_id) {
            return;
        }
        let severity = self.trust.severity(at, view.store_timestamp);
        let of_topic = self.queues.get_mut(view.topic);
        let Some(queue) = of_topic.and_then(|queues| queues.get_mut(&view.queue_id)) else {
            return self.record_without_queue(view, severity, findings);
        };
        let reporter = Reporter { severity, findings, counts: &mut self.counts };
        let Some(mut reporter) =
            queue.advance(self.source, queue_offset, self.log_start, reporter).await
        else {
            return;
        };
        let expected = Entry { physical: at, len: view.store_size, tags_code: 0 };
        let what = match queue.slot(self.source, queue_offset).await {
            Slot::Nothing => {
                let what = format!("entry {queue_offset} is empty; its record is at {at}");
                return reporter.add(queue, Kind::QueueMissing, queue_offset, what);
            }
            Slot::Unread(error) => {
                return reporter.add(queue, Kind::Unread, queue_offset, error.to_string());
            }
            Slot::Garbage => {
                format!("entry {queue_offset} is invalid; its record is at {at}")
            }
            Slot::Entry(Entry { physical, len, tags_code }) => {
                if (physical, len) == (expected.physical, expected.len) {
                    reporter.counts.entries += 1;
                    if self.has_ext && tags_code <= EXT_ADDRESS_MAX {
                        return;
                    }
                    return check_tags(&self.levels, view, tags_code, queue, &mut reporter);
                }
                let right = view.store_size;
                format!(
                    "entry {queue_offset} points to {len} bytes at {physical}, expected {right} \
                     at {at}"
                )
            }
        };
        reporter.add(queue, Kind::QueueEntry, queue_offset, what);
    }

    fn record_without_queue(
        &mut self,
        view: &View<'_>,
        severity: Severity,
        findings: &mut Findings,
    ) {
        let (topic, queue_id) = (view.topic, view.queue_id);
        let seen = self.absent.entry((topic.to_owned(), queue_id)).or_default();
        *seen += 1;
        if *seen == 1 {
            let at = view.physical_offset;
            let what = format!("the directory is missing, but the queue has a record at {at}");
            let file = format!("consumequeue/{topic}/{queue_id}");
            findings.add(Finding { severity, kind: Kind::QueueMissing, file, at: None, what });
        }
    }

    /// Returns the queues that need a rebuild, and whether the log still has a record of each.
    pub(super) fn broken(&self) -> Vec<BrokenQueue> {
        let broken = self.counts.broken.iter();
        let broken = broken.map(|(topic, queue_id)| {
            let queue = self.queues.get(topic.as_str()).and_then(|queues| queues.get(queue_id));
            let is_in_log = queue.is_some_and(|queue| queue.next.is_some());
            BrokenQueue { topic: topic.clone(), queue_id: *queue_id, is_in_log }
        });
        broken.collect()
    }

    /// Checks each queue's files, and the entries that follow its last record in the log.
    pub(super) async fn finish(&mut self, findings: &mut Findings) {
        let (source, log_start) = (self.source, self.log_start);
        let trust = self.trust;
        for queue in self.queues.values_mut().flat_map(BTreeMap::values_mut) {
            let severity = if trust.unclean { Severity::Note } else { Severity::Error };
            if !queue.check_files(severity, findings) && severity == Severity::Error {
                let name = (queue.files.topic.clone(), queue.files.queue_id);
                self.counts.broken.insert(name);
            }
            if queue.files.topic.starts_with(LIGHT_PREFIX) {
                let (severity, kind) = (Severity::Note, Kind::Unchecked);
                let what = "a light queue: its entries point to other topics' records".to_owned();
                let file = queue.file_of(0).0;
                findings.add(Finding { severity, kind, file, at: None, what });
                continue;
            }
            let start = queue.next.unwrap_or_else(|| queue.first());
            let mut is_behind = false;
            for queue_offsets in queue.data(source.disk, start).await {
                let mut at = queue_offsets.start;
                while at < queue_offsets.end {
                    let slot = queue.slot(source, at).await;
                    let severity = match &slot {
                        Slot::Entry(entry) => trust.severity(entry.physical, u64::MAX),
                        _ => trust.severity(u64::MAX, u64::MAX),
                    };
                    let mut reporter = Reporter { severity, findings, counts: &mut self.counts };
                    let is_gone = |entry: &Entry| entry.is_filler() || entry.end() <= log_start;
                    match slot {
                        Slot::Nothing => is_behind = true,
                        Slot::Entry(entry) if queue.next.is_none() && is_gone(&entry) => {
                            reporter.counts.gone += 1;
                        }
                        slot => reporter.stray(queue, at, &slot, is_behind),
                    }
                    at += 1;
                }
            }
            queue.bytes = Bytes::new();
        }
    }
}

/// Reports the findings for one queue offset.
struct Reporter<'a> {
    severity: Severity,
    findings: &'a mut Findings,
    counts: &'a mut Counts,
}

impl Reporter<'_> {
    fn add(&mut self, queue: &Queue<'_>, kind: Kind, queue_offset: u64, what: String) {
        let (file, at) = queue.file_of(queue_offset);
        let severity = if kind == Kind::Unread { Severity::Error } else { self.severity };
        let is_entry = !matches!(kind, Kind::PlaceGap | Kind::PlaceTwice);
        if is_entry && severity == Severity::Error {
            self.counts.broken.insert((queue.files.topic.clone(), queue.files.queue_id));
        }
        self.findings.add(Finding { severity, kind, file, at: Some(at), what });
    }

    /// Reports an entry that has no corresponding record.
    fn stray(&mut self, queue: &Queue<'_>, queue_offset: u64, slot: &Slot, is_behind: bool) {
        let what = match slot {
            Slot::Unread(error) => {
                return self.add(queue, Kind::Unread, queue_offset, error.to_string());
            }
            Slot::Nothing => return,
            // The record of a deleted message is skipped, but its entry can remain in the file.
            Slot::Entry(_) if queue_offset < queue.deleted_below => {
                self.counts.gone += 1;
                return;
            }
            Slot::Garbage => format!("entry {queue_offset} is invalid"),
            Slot::Entry(entry) if entry.is_filler() => {
                format!("entry {queue_offset} is a filler, but no later message is in the log")
            }
            Slot::Entry(entry) => {
                let (len, physical) = (entry.len, entry.physical);
                format!(
                    "entry {queue_offset} points to {len} bytes at {physical}, but no record has \
                     this queue offset"
                )
            }
        };
        let behind = if is_behind { ", and it is beyond the queue's end" } else { "" };
        self.add(queue, Kind::QueueDangling, queue_offset, what + behind);
    }
}

impl Queue<'_> {
    /// Advances the cursor to a record's `queue_offset` and reports gaps and duplicates. Returns
    /// `None` for a duplicate, which has no entry to compare with.
    async fn advance<'b>(
        &mut self,
        source: Source<'_>,
        queue_offset: u64,
        log_start: u64,
        mut reporter: Reporter<'b>,
    ) -> Option<Reporter<'b>> {
        let next = self.next.replace(queue_offset + 1);
        match next {
            None => {
                self.check_gone(source, self.first()..queue_offset, log_start, &mut reporter).await
            }
            Some(next) if queue_offset < next => {
                self.next = Some(next);
                let what = format!("queue offset {queue_offset} repeats after {}", next - 1);
                reporter.add(self, Kind::PlaceTwice, queue_offset, what);
                return None;
            }
            Some(next) if queue_offset > next => {
                let what = format!("queue offset {} is followed by {queue_offset}", next - 1);
                reporter.add(self, Kind::PlaceGap, next, what);
                let holes = next..queue_offset.min(next + self.capacity());
                self.check_gone(source, holes, 0, &mut reporter).await;
            }
            Some(_) => {}
        }
        Some(reporter)
    }

    /// Checks that the entries at `queue_offsets` are fillers or point to deleted records.
    async fn check_gone(
        &mut self,
        source: Source<'_>,
        queue_offsets: Range<u64>,
        log_start: u64,
        reporter: &mut Reporter<'_>,
    ) {
        for queue_offset in queue_offsets {
            match self.slot(source, queue_offset).await {
                Slot::Entry(entry) if entry.is_filler() || entry.end() <= log_start => {
                    reporter.counts.gone += 1;
                }
                slot => reporter.stray(self, queue_offset, &slot, false),
            }
        }
    }

    /// Reads the contents of the queue at `queue_offset`.
    async fn slot(&mut self, source: Source<'_>, queue_offset: u64) -> Slot {
        let held = self.at..self.at + self.bytes.len() as u64 / ENTRY_LEN;
        if !held.contains(&queue_offset) {
            match self.read(source, queue_offset).await {
                Ok(bytes) => (self.at, self.bytes) = (queue_offset, bytes),
                Err(error) => return Slot::Unread(error),
            }
        }
        let from = ((queue_offset - self.at) * ENTRY_LEN) as usize;
        let bytes = self.bytes.get(from..).and_then(|bytes| bytes.first_chunk());
        match bytes.map(|bytes| (Entry::decode(bytes), bytes)) {
            None => Slot::Nothing,
            Some((Some(entry), _)) => Slot::Entry(entry),
            Some((None, bytes)) if *bytes == [0; ENTRY_LEN as usize] => Slot::Nothing,
            Some(_) => Slot::Garbage,
        }
    }

    /// Reads up to one block of entries from one file, starting at `queue_offset`. Returns no bytes
    /// if no file contains that offset.
    async fn read(&self, source: Source<'_>, queue_offset: u64) -> io::Result<Bytes> {
        let byte = queue_offset * ENTRY_LEN;
        let segment = self.files.segments.iter().rfind(|segment| segment.base <= byte);
        let Some(segment) = segment.filter(|segment| byte < segment.end()) else {
            return Ok(Bytes::new());
        };
        let file = source.disk.open_sparse(&segment.path).await?;
        let from = byte - segment.base;
        file.slice(from, (source.block * ENTRY_LEN).min(file.len().saturating_sub(from)))
    }

    /// Returns, for each file, the range of queue offsets from `start` that may contain data.
    async fn data(&self, disk: &Disk, start: u64) -> Vec<Range<u64>> {
        let mut ranges = Vec::new();
        for segment in &self.files.segments {
            let end = match disk.open_sparse(&segment.path).await {
                Ok(file) => segment.base + file.data_end().unwrap_or(segment.len).min(segment.len),
                Err(_) => segment.end(),
            };
            let queue_offsets = (segment.base / ENTRY_LEN).max(start)..end.div_ceil(ENTRY_LEN);
            ranges.extend(Some(queue_offsets).filter(|queue_offsets| !queue_offsets.is_empty()));
        }
        ranges
    }

    /// Returns the queue offset at which the first file starts.
    fn first(&self) -> u64 {
        self.files.segments.first().map_or(0, |segment| segment.base / ENTRY_LEN)
    }

    /// Returns the total capacity of the queue's files, in entries.
    fn capacity(&self) -> u64 {
        self.files.segments.iter().map(|segment| segment.len / ENTRY_LEN).sum()
    }

    /// Returns the file that contains `queue_offset` and the byte position within it.
    fn file_of(&self, queue_offset: u64) -> (String, u64) {
        let byte = queue_offset * ENTRY_LEN;
        match self
            .files
            .segments
            .iter()
            .rfind(|segment| segment.base <= byte && byte < segment.end())
        {
            Some(segment) => (segment.path.clone(), byte - segment.base),
            None => (self.files.directory.clone(), byte),
        }
    }

    /// Checks that the files are contiguous and contain whole entries. Returns true if they do.
    fn check_files(&self, severity: Severity, findings: &mut Findings) -> bool {
        let mut is_sound = true;
        let mut add = |segment: &SegmentInfo, what: String| {
            is_sound = false;
            let kind = Kind::QueueFile;
            findings.add(Finding { severity, kind, file: segment.path.clone(), at: None, what });
        };
        for segment in &self.files.segments {
            if segment.len % ENTRY_LEN != 0 || segment.base % ENTRY_LEN != 0 {
                let (base, len) = (segment.base, segment.len);
                add(segment, format!("not aligned to whole entries: start {base}, length {len}"));
            }
        }
        for pair in self.files.segments.windows(2) {
            if pair[0].end() != pair[1].base {
                let expected = pair[0].end();
                add(&pair[1], format!("not contiguous: the previous file ends at {expected}"));
            }
        }
        is_sound
    }
}

/// Compares an entry's tags code with the code computed from its record.
fn check_tags(
    levels: &Levels,
    view: &View<'_>,
    code: i64,
    queue: &Queue<'_>,
    reporter: &mut Reporter<'_>,
) {
    let queue_offset = view.queue_offset.0;
    let hash = view.property(property::TAGS).map_or(0, tags_code_of);
    if code == hash && view.topic != topic::SCHEDULE {
        return;
    }
    let delay = view.property(property::DELAY).filter(|_| view.topic == topic::SCHEDULE);
    let level = delay.and_then(|text| std::str::from_utf8(text).ok()).and_then(delay::level);
    let Some(delay_ms) = level.and_then(|level| levels.delay_ms(level)) else {
        if code != hash {
            let what = format!("entry {queue_offset} has tags code {code}, expected {hash}");
            reporter.add(queue, Kind::QueueTags, queue_offset, what);
        }
        return;
    };
    let due = view.store_timestamp.saturating_add(delay_ms) as i64;
    if code != due {
        // This is at most a warning, because the broker may be configured with other delay levels.
        reporter.severity = reporter.severity.min(Severity::Warning);
        let why =
            if code == hash { ", the hash of its tags (RocketMQ rebuilt the queue)" } else { "" };
        let what = format!("entry {queue_offset} is due at {due} ms, but its code is {code}{why}");
        reporter.add(queue, Kind::QueueTags, queue_offset, what);
    }
}
