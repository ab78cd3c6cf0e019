//! ConsumeQueue recovery: finds the queues' files and truncates them to the checkpoint. Later
//! entries are dispatched from the log again.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use message::record::View;
use runtime::sync::Mutex;
use runtime::{Disk, Entry as Found, EntryKind};

use crate::commit_log::{BadRecord, Walk, has_queue_offset, record_at};
use crate::concurrent::run_all;
use crate::config::StoreConfig;
use crate::consume_queue::{EndsStamp, Entry, Queue, Queues, Span, restore_ends};
use crate::deleted::Deleted;
use crate::error::{OpenError, if_exists};
use crate::expired::ExpiredOffsets;
use crate::layout::{ENTRY_LEN, Layout, join, segment_base};
use crate::quarantine::Quarantine;
use crate::segment_set::SegmentSet;
use crate::verify::is_light;

/// The number of entries at the end of a queue that are checked individually.
const LAST_ENTRIES: u64 = 512;

/// Finds all queues and their files in one directory walk, without opening any file. Removes empty
/// files, which are left over from a crash during creation. Ignores unrelated files and
/// directories.
pub(super) async fn open(
    disk: &Disk,
    layout: &Layout,
    config: &StoreConfig,
) -> Result<Queues, OpenError> {
    let queues = Queues::new(disk.clone(), layout.clone(), config);
    let root = layout.queues();
    let failed = |error| OpenError::disk(&root, error);
    let mut last: Option<Arc<Queue>> = None;
    for found in disk.walk_tolerant(&root, is_queue_path).await.map_err(failed)? {
        let Some(name) = Name::parse(&found) else {
            let name = found.name;
            tracing::warn!(
                directory = root,
                name,
                "ignoring a file that is not part of a ConsumeQueue"
            );
            continue;
        };
        let Name { topic, queue_id: Some(queue_id), base } = name else { continue };
        let queue = match last.take() {
            // The walk lists the files of a queue consecutively.
            Some(last) if last.queue_id() == queue_id && last.topic() == topic => last,
            _ => queues.get(topic, queue_id),
        };
        match base {
            Some(_) if found.len == 0 => {
                disk.remove_file(&join(&root, &found.name)).await.map_err(failed)?;
            }
            Some(base) => queue.add_span(Span { base, len: found.len }),
            None => {}
        }
        last = Some(queue);
    }
    Ok(queues)
}

/// Returns true if `path`, relative to the queues' directory, can be the directory of a topic or a
/// queue, or a queue's file. Other entries are ignored even if they are unreadable.
pub(super) fn is_queue_path(path: &str) -> bool {
    let kind = if path.split('/').count() == 3 { EntryKind::File } else { EntryKind::Directory };
    let found = Found { name: path.to_owned(), kind, len: 0 };
    Name::parse(&found)
        .is_some_and(|name| message::topic::validate(name.topic).is_ok() || name.queue_id.is_some())
}

/// A parsed path under the queues' directory: `topic/queue/file` or a prefix of it.
struct Name<'a> {
    topic: &'a str,
    queue_id: Option<u32>,
    base: Option<u64>,
}

impl<'a> Name<'a> {
    fn parse(found: &'a Found) -> Option<Self> {
        let mut parts = found.name.split('/');
        let (topic, queue, file) = (parts.next()?, parts.next(), parts.next());
        let is_file = found.kind == EntryKind::File;
        if parts.next().is_some() || is_file != file.is_some() {
            return None;
        }
        // Reject names such as "+7" and "07", which parse as numbers but are not queue directories.
        let queue_id = match queue {
            Some(name) => Some(name.parse().ok().filter(|id: &u32| id.to_string() == name)?),
            None => None,
        };
        let base = match file {
            Some(name) => Some(segment_base(name)?),
            None => None,
        };
        Some(Self { topic, queue_id, base })
    }
}

/// Removes the messages of deleted topics from the queues for which `now` returns true. This also
/// completes a deletion that a crash interrupted.
pub(super) async fn remove_deleted(
    queues: &Queues,
    deleted: &Deleted,
    now: impl Fn(&Queue) -> bool,
) -> Result<(), OpenError> {
    for (topic, queue_id, first) in deleted.all() {
        let queue = queues.get(topic, queue_id);
        if now(&queue) {
            let left = async {
                if queue.end() <= first {
                    // Remove the files durably, because the next restart may come before any other
                    // write.
                    queue.remove_from(0).await?;
                }
                queue.delete_before(first).await
            };
            left.await.map_err(|error| OpenError::disk(&queue.directory(), error))?;
        }
    }
    Ok(())
}

/// Removes the files of each queue in which an interrupted rebuild has left a hole, and rewrites
/// the others. After a failed fsync, their entries may be in the page cache but not on the device.
pub(super) async fn remove_torn(queues: &Queues) -> Result<(), OpenError> {
    for queue in queues.all() {
        let failed = |error| OpenError::disk(&queue.directory(), error);
        if has_hole(&queue).await.map_err(failed)? {
            queue.remove_from(0).await.map_err(failed)?;
        } else {
            queue.rewrite_files().await.map_err(failed)?;
            queues.note_dirty(&queue);
        }
    }
    Ok(())
}

/// Removes the files of each queue whose first files were lost in an interrupted rebuild. Only the
/// log distinguishes that loss from retention.
pub(super) async fn remove_headless(
    queues: &Queues,
    deleted: &Deleted,
    log_view: &LogView<'_>,
) -> io::Result<()> {
    let start = |queue: &Queue| queue.next_file_after(0).filter(|_| queue.span(0).is_none());
    if queues.all().iter().all(|queue| start(queue).is_none()) {
        return Ok(());
    }
    let (log, end) = (log_view.log, log_view.checkpointed);
    let mut walk = Walk::new(log, log_view.quarantine, log.first().map_or(0, |it| it.base)..end);
    loop {
        let record = match walk.next() {
            Ok(Some(record)) => record,
            // A lost segment is not quarantined yet at this step of recovery.
            Ok(None) => match log.within(walk.at..end).iter().find(|next| next.base > walk.at) {
                Some(next) => {
                    walk.at = next.base;
                    continue;
                }
                None => return Ok(()),
            },
            Err(BadRecord::Disk(error)) => return Err(error),
            Err(bad) => {
                let limit = log.find(walk.at).map_or(end, |segment| end.min(segment.end()));
                walk.pass(&bad, limit)?;
                continue;
            }
        };
        if let Ok(view) = View::parse(&record)
            && has_queue_offset(view.sys_flag)
            && let Some(queue) = queues.find(view.topic, view.queue_id)
            && let Some(start) = start(&queue)
            && (deleted.first(view.topic, view.queue_id)..start).contains(&view.queue_offset.0)
        {
            queue.remove_from(0).await?;
        }
    }
}

/// Returns true if an unwritten entry precedes a written one.
async fn has_hole(queue: &Queue) -> io::Result<bool> {
    let mut has_unwritten = false;
    for span in queue.spans() {
        let data_end = queue.data_end_offset(span).await?;
        for at in span.first()..data_end {
            match queue.entry(at).await? {
                Some(_) if has_unwritten => return Ok(true),
                Some(_) => {}
                None => has_unwritten = true,
            }
        }
        has_unwritten |= data_end < span.end_offset();
    }
    Ok(false)
}

/// Restores the queues' offsets from the file written by a graceful shutdown, if it matches
/// `stamp`. No queue file is read in that case. Returns true if the offsets were restored.
pub(super) async fn restore_offsets(
    disk: &Disk,
    layout: &Layout,
    queues: &Queues,
    stamp: Option<EndsStamp>,
) -> Result<bool, OpenError> {
    let Some(stamp) = stamp else { return Ok(false) };
    let path = layout.queue_ends();
    let bytes = if_exists(disk.read(&path).await).map_err(|error| OpenError::disk(&path, error))?;
    Ok(bytes.is_some_and(|bytes| restore_ends(&bytes, queues, &stamp)))
}

/// The log against which queue entries are validated.
pub(super) struct LogView<'a> {
    /// The log's segments, before truncation.
    pub(super) log: &'a SegmentSet,
    /// Receives the corrupt ranges that validation finds.
    pub(super) quarantine: &'a Quarantine,
    /// The checkpoint covers everything below this offset.
    pub(super) checkpointed: u64,
    /// Whether the last shutdown was unclean, so that the page cache may differ from the device.
    pub(super) unclean: bool,
    /// If set, [`truncate`] raises it above the log offset of the last entry of each queue.
    pub(super) dispatched: Option<AtomicU64>,
    /// The first offsets of the queues, unless only their entries know them.
    pub(super) starts: Option<(&'a ExpiredOffsets, &'a Deleted)>,
    /// For each segment, the offset up to which it has been scanned for corruption.
    examined: Mutex<BTreeMap<u64, u64>>,
}

impl<'a> LogView<'a> {
    pub(super) fn new(log: &'a SegmentSet, quarantine: &'a Quarantine, checkpointed: u64) -> Self {
        Self {
            log,
            quarantine,
            checkpointed,
            unclean: false,
            dispatched: None,
            starts: None,
            examined: Mutex::default(),
        }
    }

    /// Returns true if the log is corrupt at the checkpointed `offset`, in which case an entry that
    /// points there may be correct. Scans the segment from byte 0, the only known record
    /// boundary, and scans each part only once.
    fn is_corrupt(&self, offset: u64) -> io::Result<bool> {
        let Some(segment) = self.log.find(offset) else { return Ok(true) };
        let mut examined = self.examined.lock();
        let at = examined.entry(segment.base).or_insert(segment.base);
        let mut walk = Walk::new(self.log, self.quarantine, *at..offset + 1);
        loop {
            match walk.next() {
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(BadRecord::Disk(error)) => return Err(error),
                Err(bad) => walk.pass(&bad, self.checkpointed.min(segment.end()))?,
            }
            *at = walk.at;
        }
        Ok(self.quarantine.end_of(offset).is_some())
    }
}

/// Returns the sum of the queues' end offsets at the log offset `checkpointed`.
pub(super) async fn count_entries(
    queues: &Queues,
    deleted: &Deleted,
    checkpointed: u64,
) -> Result<u64, OpenError> {
    let sum = &AtomicU64::new(0);
    let count = |queue: Arc<Queue>| async move {
        let failed = |error| OpenError::disk(&queue.directory(), error);
        remove_misaligned_files(&queue).await.map_err(failed)?;
        let end = checkpointed_end(&queue, checkpointed).await.map_err(failed)?.unwrap_or(0);
        sum.fetch_add(end.max(deleted.first(queue.topic(), queue.queue_id())), Ordering::Relaxed);
        Ok::<_, OpenError>(())
    };
    run_all(queues.all().into_iter().map(count)).await?;
    Ok(sum.load(Ordering::Relaxed))
}

/// Truncates every queue to the entries of checkpointed records. Returns true if all those entries
/// were valid. Otherwise the queues must be rebuilt from the start of the log.
pub(super) async fn truncate(queues: &Queues, log_view: &LogView<'_>) -> Result<bool, OpenError> {
    let valid = &AtomicBool::new(true);
    let truncate = |queue: Arc<Queue>| async move {
        let is_valid = truncate_queue(queues, &queue, log_view).await;
        let is_valid = is_valid.map_err(|error| OpenError::disk(&queue.directory(), error))?;
        valid.fetch_and(is_valid, Ordering::Relaxed);
        Ok(())
    };
    run_all(queues.all().into_iter().map(truncate)).await?;
    Ok(valid.load(Ordering::Relaxed))
}

async fn truncate_queue(
    queues: &Queues,
    queue: &Arc<Queue>,
    log_view: &LogView<'_>,
) -> io::Result<bool> {
    remove_misaligned_files(queue).await?;
    // An unreadable entry after the checkpoint must not prevent the startup.
    if let Some(dispatched) = &log_view.dispatched
        && let Ok(Some(last)) = last_entry(queue).await
    {
        dispatched.fetch_max(last.physical.saturating_add(1), Ordering::Relaxed);
    }
    let scanned = match checkpointed_end(queue, log_view.checkpointed).await? {
        Some(end) => before_fillers(queue, end).await?,
        None => None,
    };
    let end = match scanned {
        Some(scanned) => matching_end(queue, log_view, scanned).await?,
        None => None,
    };
    let Some(end) = end else {
        queue.remove_from(0).await?;
        return Ok(scanned.is_none());
    };
    let min = first_message(queue, log_view.log, end).await?;
    let hidden_from = first_hidden(queue, log_view, min).await?;
    // Without a later record in the log, a rebuild could lose the queue's end. Reads repair such a queue.
    if min < end && hidden_from.is_some() {
        let directory = queue.directory();
        tracing::error!(
            directory,
            min,
            "the first entries of a ConsumeQueue are lost; rebuilding it"
        );
        queue.remove_from(0).await?;
        return Ok(false);
    }
    let (later, zeroed) = match queue.span(end) {
        Some(file) => (file.end(), queue.zero_from(file, end).await?),
        None => (end * ENTRY_LEN, false),
    };
    if log_view.unclean && !zeroed {
        queue.rewrite_zeros(end).await?;
    }
    queue.remove_from(later).await?;
    queue.recovered(hidden_from.unwrap_or(min), end, zeroed);
    if zeroed {
        queues.note_dirty(queue);
    }
    Ok(scanned == Some(end))
}

/// Returns the first offset in the queue's files that is before `min`, where the entries seem to
/// start, although its message has neither expired nor been deleted. Returns `min` for a lost file.
async fn first_hidden(queue: &Queue, log_view: &LogView<'_>, min: u64) -> io::Result<Option<u64>> {
    let Some((expired, deleted)) = log_view.starts else { return Ok(None) };
    let log_start = log_view.log.first().map_or(0, |segment| segment.base);
    let in_files = queue.spans().first().map_or(min, Span::first);
    let start = match expired.start_of(queue, log_start) {
        Some(start) => start,
        None if min > in_files && queue.entry(min - 1).await?.is_none() => min - 1,
        None => min,
    };
    let start = start.max(deleted.first(queue.topic(), queue.queue_id()));
    let is_hidden = min > start && !is_light(queue) && !queue.follows_filler(min).await?;
    Ok(is_hidden.then_some(start.max(in_files)))
}

/// Returns the last entry that is not a filler. After a power loss, this may be an earlier entry.
async fn last_entry(queue: &Queue) -> io::Result<Option<Entry>> {
    let Some(end) = checkpointed_end(queue, u64::MAX).await? else { return Ok(None) };
    let Some(end) = before_fillers(queue, end).await? else { return Ok(None) };
    queue.entry(end - 1).await
}

/// Removes the first file that is not contiguous with its predecessor or not aligned to whole
/// entries, and all later files.
async fn remove_misaligned_files(queue: &Queue) -> io::Result<()> {
    let mut expected = None;
    for file in queue.spans() {
        let fits = file.len.is_multiple_of(ENTRY_LEN) && file.base.is_multiple_of(ENTRY_LEN);
        if !fits || expected.is_some_and(|expected| expected != file.base) {
            let (directory, Span { base, len }) = (queue.directory(), file);
            tracing::error!(
                directory,
                base,
                len,
                "removing a misaligned or noncontiguous ConsumeQueue file"
            );
            return queue.remove_from(file.base).await;
        }
        expected = Some(file.end());
    }
    Ok(())
}

/// Returns the queue offset after the last checkpointed entry, or `None` if there is none.
///
/// Checkpointed entries are durable and in log order. They are followed only by zeros or by entries
/// of later records, because every startup zeroes the rest. A binary search therefore finds the
/// end.
async fn checkpointed_end(queue: &Queue, checkpointed: u64) -> io::Result<Option<u64>> {
    let spans = queue.spans();
    let (mut low, mut high) = (0, spans.len());
    while low < high {
        let middle = low.midpoint(high);
        if is_checkpointed(queue, spans[middle].first(), checkpointed).await? {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    let Some(file) = low.checked_sub(1).map(|last| spans[last]) else { return Ok(None) };
    // Search only the part of the file that has data. Reading a hole allocates a page of memory,
    // which would happen at every search step in each of 100,000 queues.
    let (mut low, mut high) = (file.first() + 1, queue.data_end_offset(file).await?);
    while low < high {
        let middle = low.midpoint(high);
        if is_checkpointed(queue, middle, checkpointed).await? {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    in_order(queue, file.first()..low, checkpointed).await.map(Some)
}

/// Returns the offset after the last entry before `end` that is not a filler, if there is one.
///
/// Trailing fillers stand for corrupt records, which recovery may truncate. Another replica then
/// sends those records again, even to a master, and dispatch needs their queue offsets. Otherwise
/// dispatch writes the fillers again.
async fn before_fillers(queue: &Queue, mut end: u64) -> io::Result<Option<u64>> {
    let filler = Entry::FILLER.encode();
    while let Some(file) = end.checked_sub(1).and_then(|last| queue.span(last)) {
        let from = file.first().max(end.saturating_sub(LAST_ENTRIES));
        let entries = queue.entries(from, end - from).await?;
        let (entries, _) = entries.as_chunks();
        if let Some(last) = entries.iter().rposition(|entry| *entry != filler) {
            return Ok(Some(from + last as u64 + 1));
        }
        end = from;
    }
    Ok(None)
}

/// Returns true if there is an entry at `at` and the checkpoint covers it.
async fn is_checkpointed(queue: &Queue, at: u64, checkpointed: u64) -> io::Result<bool> {
    let entry = queue.entry(at).await?;
    Ok(entry.is_some_and(|entry| entry.is_filler() || entry.end() <= checkpointed))
}

/// Returns the end of `range`, or the offset of the first entry among its last [`LAST_ENTRIES`]
/// that is missing, out of order or not checkpointed. The search can pass such an entry, because a
/// later filler has no log offset to compare with the checkpoint.
async fn in_order(queue: &Queue, range: Range<u64>, checkpointed: u64) -> io::Result<u64> {
    let Range { start: first, end } = range;
    let from = first.max(end.saturating_sub(LAST_ENTRIES));
    let entries = queue.entries(from, end - from).await?;
    let (mut at, mut order) = (from, 0);
    for bytes in entries.as_chunks().0 {
        let Some(entry) = Entry::decode(bytes) else { break };
        if !entry.is_filler() {
            if entry.physical < order || entry.end() > checkpointed {
                break;
            }
            order = entry.end();
        }
        at += 1;
    }
    Ok(at)
}

/// Returns the offset after the last entry before `end` that [`matches()`] its record. Skips the
/// fillers before a mismatch, because the entries before those fillers may not be checkpointed.
async fn matching_end(queue: &Queue, log_view: &LogView<'_>, end: u64) -> io::Result<Option<u64>> {
    let mut next = Some(end);
    while let Some(end) = next {
        if matches(queue, log_view, end - 1).await? {
            return Ok(Some(end));
        }
        let queue_id = queue.queue_id();
        tracing::error!(
            topic = queue.topic(),
            queue_id,
            at = end - 1,
            "a ConsumeQueue entry does not match its record"
        );
        next = before_fillers(queue, end - 1).await?;
    }
    Ok(None)
}

/// Returns true if the entry at `at` points to its own record, to a deleted record, or into a
/// corrupt or unreadable range of the log.
///
/// An entry for a corrupt record must be kept. A consumer group may have committed an offset past
/// it, and would skip the next message if that message reused the queue offset.
async fn matches(queue: &Queue, log_view: &LogView<'_>, at: u64) -> io::Result<bool> {
    let Some(entry) = queue.entry(at).await? else { return Ok(false) };
    let log = log_view.log;
    let first = log.first().map_or(0, |segment| segment.base);
    if entry.is_filler() || entry.physical < first {
        return Ok(true);
    }
    // The entry is in the checkpointed range but points beyond the checkpoint, so it is corrupt and
    // must be rebuilt from the log.
    if entry.end() > log_view.checkpointed {
        return Ok(false);
    }
    let Some(segment) = log.find(entry.physical) else { return Ok(true) };
    let record = match record_at(&segment, entry.physical) {
        Ok(record) => record,
        // A read error must neither truncate a checkpointed entry nor block startup. Every pull
        // verifies the entry again.
        Err(BadRecord::Disk(_)) => return Ok(true),
        Err(_) => return log_view.is_corrupt(entry.physical),
    };
    let is_its_own = View::parse(&record).is_ok_and(|record| {
        record.queue_offset.0 == at
            && record.queue_id == queue.queue_id()
            && record.topic == queue.topic()
            && record.store_size == entry.len
    });
    Ok(is_its_own || log_view.is_corrupt(entry.physical)?)
}

/// Returns the first queue offset before `end` whose record is still in the log, or `end` if there
/// is none.
async fn first_message(queue: &Queue, log: &SegmentSet, end: u64) -> io::Result<u64> {
    let log_first = log.first().map_or(0, |segment| segment.base);
    queue.first_at(log_first, end).await
}
