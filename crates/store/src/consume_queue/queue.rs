//! One ConsumeQueue: its offsets and its files.
//!
//! A queue has three end offsets. `next`, the offset of the next message, advances under the append
//! lock. Dispatch advances `dispatched`, the end of the visible entries, and `end`, the end of the
//! written entries. `end ≤ dispatched ≤ next`, and entries that are visible but not yet written are
//! read from memory.
//!
//! A queue does not keep its files open. They are cached in [`OpenFiles`].

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use runtime::SegmentFile;
use runtime::sync::{Mutex, RwLock, Watermark};

use super::entry::Entry;
use super::open_files::OpenFiles;
use super::stale::StaleQueues;
use super::summary::{MessageTime, Summary};
use super::writer::{GAP_MAX, InMemory, Put, ToSync, Writer};
use crate::layout::{ENTRY_LEN, Layout, is_directory_name, join, segment_name};
use crate::segment_set::FileError;

/// The number of filler entries written at a time.
const FILLERS_AT_ONCE: u64 = 512;

/// The number of bytes that recovery zeroes at a time.
const ZEROS_AT_ONCE: u64 = 64 << 10;

/// The state shared by all queues of a store.
pub(super) struct Common {
    pub(super) open_files: OpenFiles,
    pub(super) layout: Layout,
    /// The number of entries in a new file.
    pub(super) file_entries: u64,
    /// The number of entries that are buffered but not written, across all queues.
    pub(super) buffered: AtomicU64,
    /// Queues that started a new file after all messages in the previous file were deleted.
    pub(super) stale: StaleQueues,
    /// Whether a queue needs a checkpoint before the interval has passed.
    pub(super) wants_checkpoint: AtomicBool,
    /// The number of changes that may have lowered a queue's [`Queue::unused_to`].
    pub(super) start_changes: AtomicU64,
    /// Whether the last attempt to save the expired offsets has failed.
    pub(super) has_unsaved_starts: AtomicBool,
}

/// The byte range of one queue file. Byte offsets continue from one file to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    /// The byte offset at which the file starts.
    pub(crate) base: u64,
    /// The file's length in bytes.
    pub(crate) len: u64,
}

impl Span {
    /// Returns the byte offset at which the file ends.
    pub(crate) fn end(&self) -> u64 {
        self.base + self.len
    }

    /// Returns the queue offset of the file's first entry.
    pub(crate) fn first(&self) -> u64 {
        self.base / ENTRY_LEN
    }

    /// Returns the queue offset after the file's last entry.
    pub(crate) fn end_offset(&self) -> u64 {
        self.end() / ENTRY_LEN
    }
}

/// One queue of one topic. The fields used by append are grouped at the front, because with 100,000
/// queues every append is a CPU cache miss.
#[repr(C)]
pub(crate) struct Queue {
    /// The queue offset of the next message. Only written under the append lock.
    next: AtomicU64,
    /// The number of record bytes that this process has appended to the queue.
    pub(crate) appended_bytes: AtomicU64,
    topic: Arc<str>,
    queue_id: u32,
    /// The number that identifies this queue in [`OpenFiles`].
    number: u32,
    /// Whether the topic is a valid directory name.
    storable: bool,
    /// Whether the queue has buffered entries that are not visible yet. Only dispatch uses this.
    unpublished: AtomicBool,
    /// Whether the queue has buffered entries that are not written yet. Only dispatch uses this.
    unwritten: AtomicBool,
    /// Whether the queue is in the list of queues to fsync.
    listed: AtomicBool,
    /// Whether the queue is in the list of queues with messages after the checkpoint.
    active: AtomicBool,
    common: Arc<Common>,
    /// The offset of the first message that is still stored.
    min: AtomicU64,
    /// The offset after the last message that recovery found, which may not be dispatched yet. 0
    /// once dispatch has caught up with recovery.
    found: AtomicU64,
    /// The offset after the last visible entry.
    dispatched: Watermark,
    /// The queue's files, oldest first. They are contiguous.
    spans: RwLock<Vec<Span>>,
    writer: Mutex<Writer>,
}

impl Queue {
    /// Creates an empty queue without files.
    pub(super) fn new(common: Arc<Common>, topic: Arc<str>, queue_id: u32) -> Self {
        Self {
            number: common.open_files.number(),
            common,
            queue_id,
            storable: is_directory_name(&topic),
            topic,
            unpublished: AtomicBool::new(false),
            unwritten: AtomicBool::new(false),
            listed: AtomicBool::new(false),
            active: AtomicBool::new(false),
            next: AtomicU64::new(0),
            appended_bytes: AtomicU64::new(0),
            min: AtomicU64::new(0),
            found: AtomicU64::new(0),
            dispatched: Watermark::default(),
            spans: RwLock::default(),
            writer: Mutex::default(),
        }
    }

    pub(crate) fn topic(&self) -> &str {
        &self.topic
    }

    pub(crate) fn queue_id(&self) -> u32 {
        self.queue_id
    }

    /// Returns true if the topic is a valid directory name.
    pub(crate) fn is_storable(&self) -> bool {
        self.storable
    }

    /// Loads the fields that an append needs into the CPU cache.
    pub(crate) fn touch(&self) {
        std::hint::black_box((self.next.load(Ordering::Relaxed), self.topic.as_bytes().first()));
    }

    /// Returns the queue offset of the next message. Call this under the append lock.
    pub(crate) fn next_offset(&self) -> u64 {
        self.next.load(Ordering::Relaxed)
    }

    /// Sets the queue offset of the next message. Call this under the append lock or during
    /// recovery.
    pub(crate) fn assign_from(&self, next: u64) {
        self.next.store(next, Ordering::Relaxed);
    }

    /// Advances an empty queue to offset `next`, because the earlier offsets belong to messages that
    /// this store lacks. Returns true if it advanced. Call this under the append lock or during
    /// recovery.
    pub(crate) fn continue_at(&self, next: u64) -> bool {
        let is_empty = self.min_offset() >= self.next_offset();
        let is_reachable = || self.has_no_files() || !self.is_implausible_offset(next);
        let advances = next > self.next_offset() && is_empty && is_reachable();
        if advances {
            self.assign_from(next);
            self.raise_min(next);
            self.dispatched.raise_to(next);
        }
        advances
    }

    /// Returns true if `at` is so far beyond the next queue offset that it must be corrupt. The
    /// first message of a queue may have any offset.
    pub(crate) fn is_implausible_offset(&self, at: u64) -> bool {
        let next = self.next_offset();
        let is_first = next == 0 && self.spans.read().is_empty();
        !is_first && at > next + GAP_MAX
    }

    /// Records that recovery found a message at queue offset `at`. The next message gets a later
    /// offset, and readers can see that more messages exist than are visible. An implausibly high
    /// offset is ignored here, and dispatch reports it as corruption.
    pub(crate) fn found(&self, at: u64) {
        if at >= self.next_offset() && !self.is_implausible_offset(at) {
            self.assign_from(at + 1);
            self.found.store(at + 1, Ordering::Release);
        }
    }

    /// Makes `next` the offset of the next message, because the later messages were truncated. Call
    /// this under the append lock.
    pub(crate) fn rewind_to(&self, next: u64) {
        self.next.fetch_min(next, Ordering::Relaxed);
        self.found.fetch_min(next, Ordering::AcqRel);
    }

    /// Treats the undispatched messages as recovered, before a replica starts to accept messages.
    pub(crate) fn prepare_for_writes(&self) {
        // A replica may know of a deletion without having received the deleted messages.
        let next = self.next_offset().max(self.min_offset());
        self.assign_from(next);
        let found = if next > self.dispatched.reached() { next } else { 0 };
        self.found.store(found, Ordering::Release);
    }

    /// Returns the offset after the last message that recovery found, or 0 once all of them are
    /// dispatched.
    pub(crate) fn found_end(&self) -> u64 {
        self.found.load(Ordering::Acquire)
    }

    /// Records that dispatch has processed everything that recovery found.
    pub(crate) fn caught_up(&self) {
        self.found.store(0, Ordering::Release);
    }

    /// Returns the offset of the first message that is still stored.
    pub(crate) fn min_offset(&self) -> u64 {
        self.min.load(Ordering::Acquire)
    }

    /// Advances the queue's minimum offset to at least `min`.
    pub(crate) fn raise_min(&self, min: u64) {
        if self.min.fetch_max(min, Ordering::AcqRel) == 0 && min > 0 {
            self.note_start_change();
        }
    }

    /// Returns a log offset before which this queue has certainly used no offset, if one is known.
    pub(super) fn unused_to(&self) -> Option<u64> {
        if self.min_offset() > 0 {
            return None;
        }
        let writer = self.writer.lock();
        if writer.buffered_end() == 0 {
            return Some(u64::MAX);
        }
        writer.summary.as_ref()?.first_physical(0)
    }

    /// Returns true if the entry before `end` is the only evidence that all earlier messages have expired.
    /// Without it, every startup would take the removed file for a lost one.
    pub(super) fn is_only_record_of_start(&self, end: u64) -> bool {
        self.min_offset() == end && self.common.has_unsaved_starts.load(Ordering::Relaxed)
    }

    /// Call this after each change that can lower [`Queue::unused_to`].
    fn note_start_change(&self) {
        self.common.start_changes.fetch_add(1, Ordering::AcqRel);
    }

    /// Returns the watermark of visible entries.
    pub(crate) fn dispatched(&self) -> &Watermark {
        &self.dispatched
    }

    /// Returns the offset after the last written entry.
    pub(crate) fn end(&self) -> u64 {
        self.writer.lock().end
    }

    /// Returns true if the entry at `at` has been fsynced.
    pub(crate) fn is_durable(&self, at: u64) -> bool {
        at < self.writer.lock().to_sync().from
    }

    /// Like [`Queue::is_durable`], for an entry that seems corrupt. Requests a checkpoint if the entry
    /// is not durable, so that a later attempt can rebuild it.
    pub(crate) fn require_durable(&self, at: u64) -> bool {
        let is_durable = self.is_durable(at);
        if !is_durable {
            self.request_checkpoint();
        }
        is_durable
    }

    fn request_checkpoint(&self) {
        self.common.wants_checkpoint.store(true, Ordering::Relaxed);
    }

    /// Returns the directory of the queue's files.
    pub(crate) fn directory(&self) -> String {
        self.common.layout.queue(&self.topic, self.queue_id)
    }

    /// Returns the queue's files, oldest first.
    pub(crate) fn spans(&self) -> Vec<Span> {
        self.spans.read().clone()
    }

    /// Returns the file that contains the entry at `at`.
    pub(crate) fn span(&self, at: u64) -> Option<Span> {
        let spans = self.spans.read();
        let after = spans.partition_point(|span| span.first() <= at);
        let span = spans.get(after.checked_sub(1)?)?;
        (at < span.end_offset()).then_some(*span)
    }

    /// Reads up to `count` encoded entries starting at `at`, from at most one file plus the write
    /// buffer. Returns no bytes if neither contains `at`.
    pub(crate) async fn entries(&self, at: u64, count: u64) -> io::Result<Bytes> {
        let first = self.entries_together(at, count).await?;
        let taken = first.len() as u64 / ENTRY_LEN;
        if taken == 0 || taken == count {
            return Ok(first);
        }
        // On a busy log, the newest entries are still in the write buffer.
        match self.writer.lock().in_memory(at + taken, count - taken) {
            InMemory::Buffered(more) => Ok([first, more].concat().into()),
            InMemory::OnDisk(_) => Ok(first),
        }
    }

    /// Like [`Queue::entries`], but reads from either one file or the write buffer.
    async fn entries_together(&self, at: u64, count: u64) -> io::Result<Bytes> {
        let count = match self.writer.lock().in_memory(at, count) {
            InMemory::Buffered(bytes) => return Ok(bytes),
            InMemory::OnDisk(written) => count.min(written),
        };
        let Some(span) = self.span(at) else { return Ok(Bytes::new()) };
        let file = match self.file(span).await {
            // The cleaner removed the file concurrently.
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.span(at).is_none() => {
                return Ok(Bytes::new());
            }
            file => file?,
        };
        file.read(at * ENTRY_LEN - span.base, count.min(span.end_offset() - at) * ENTRY_LEN).await
    }

    /// Returns `count` encoded entries starting at `at`, if all of them are in the write buffer.
    pub(super) fn buffered_entries(&self, at: u64, count: u64) -> Option<Bytes> {
        let InMemory::Buffered(bytes) = self.writer.lock().in_memory(at, count) else {
            return None;
        };
        (bytes.len() as u64 == count * ENTRY_LEN).then_some(bytes)
    }

    /// Returns the path and the byte range of the entry at `at`, if it is written and its file is closed.
    pub(crate) fn closed_entry_location(&self, at: u64) -> Option<(String, Range<u64>)> {
        let span = self.span(at).filter(|_| at < self.end())?;
        let start = at * ENTRY_LEN - span.base;
        let is_closed = self.common.open_files.find((self.number, span.base)).is_none();
        is_closed
            .then(|| (join(&self.directory(), &segment_name(span.base)), start..start + ENTRY_LEN))
    }

    /// Returns the first queue offset of the next file after `at`, if there is one.
    pub(crate) fn next_file_after(&self, at: u64) -> Option<u64> {
        self.spans.read().iter().map(Span::first).find(|first| *first > at)
    }

    /// Returns the entry at `at`, or `None` if none was written there.
    pub(crate) async fn entry(&self, at: u64) -> io::Result<Option<Entry>> {
        let bytes = self.entries(at, 1).await?;
        Ok(bytes.first_chunk().and_then(Entry::decode))
    }

    /// Returns a queue offset from which the rest of the file is unwritten or zero.
    ///
    /// # Errors
    /// Returns an error if the file cannot be opened or queried.
    pub(crate) async fn data_end_offset(&self, span: Span) -> io::Result<u64> {
        let data_end = self.file(span).await?.data_end()?;
        Ok(span.end_offset().min(span.first() + data_end.div_ceil(ENTRY_LEN)))
    }

    /// Registers a file as the queue's newest.
    pub(crate) fn add_span(&self, span: Span) {
        self.spans.write().push(span);
    }

    /// Sets the queue's offsets after recovery. All entries below `end` are durable, and there are
    /// none after it. `zeroed` means that recovery had to zero later entries, which still needs an
    /// fsync.
    pub(crate) fn recovered(&self, min: u64, end: u64, zeroed: bool) {
        *self.writer.lock() = Writer::ending(end, zeroed);
        self.note_start_change();
        self.raise_min(min);
        self.dispatched.raise_to(end);
    }

    /// Deletes all messages before `next`, and removes the queue's files unless it has entries at
    /// or after `next`. Only dispatch and recovery call this. Returns the amount by which the
    /// end offset advanced, which is 0 if it was already past `next`.
    ///
    /// # Errors
    /// Returns an error if a file cannot be removed. The call can be retried.
    pub(crate) async fn delete_before(&self, next: u64) -> io::Result<u64> {
        self.raise_min(next);
        if self.writer.lock().buffered_end() > next {
            return Ok(0);
        }
        // Unregister the files first, so that a reader that gets `NotFound` knows they were
        // deleted.
        let spans = std::mem::take(&mut *self.spans.write());
        for (at, span) in spans.iter().enumerate() {
            match self.unlink(span).await {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    *self.spans.write() = spans[at..].to_vec();
                    return Err(error);
                }
                _ => {}
            }
        }
        let (buffered, moved) = self.writer.lock().strip(next);
        self.common.buffered.fetch_sub(buffered, Ordering::Relaxed);
        self.dispatched.raise_to(next);
        if !spans.is_empty()
            && let Err(error) = self.common.open_files.disk().remove_dir(&self.directory()).await
        {
            tracing::debug!(
                directory = self.directory(),
                %error,
                "failed to remove the directory of a deleted queue"
            );
        }
        Ok(moved)
    }

    /// Returns true if the queue has no files.
    pub(crate) fn has_no_files(&self) -> bool {
        self.spans.read().is_empty()
    }

    /// Buffers the entry for queue offset `at`. [`Queue::publish`] makes it visible, and
    /// [`Queue::write`] writes it.
    pub(crate) fn put(&self, at: u64, entry: &Entry, stored_ms: u64) -> Put {
        let mut writer = self.writer.lock();
        let was_empty = writer.buffered_end() <= self.min_offset();
        let before = writer.buffered_count();
        let put = writer.put(at, entry, || !self.spans.read().is_empty());
        let more = writer.buffered_count() - before;
        self.common.buffered.fetch_add(more, Ordering::Relaxed);
        if matches!(put, Put::Done(_)) {
            let message = MessageTime { offset: at, physical: entry.physical, stored_ms };
            writer.summary.get_or_insert_default().record_newest(message, was_empty);
            if was_empty {
                self.note_start_change();
            }
        }
        put
    }

    /// Calls `access` with the queue's cached values, under the lock of the write buffer.
    pub(crate) fn with_summary<T>(&self, access: impl FnOnce(&mut Summary) -> T) -> T {
        let mut writer = self.writer.lock();
        let summary: &mut Box<Summary> = writer.summary.get_or_insert_default();
        access(summary)
    }

    /// Returns false if no message from the minimum offset `min` onwards precedes the log offset
    /// `position`. Reads no file, so true is inconclusive.
    pub(crate) fn may_start_before(&self, min: u64, position: u64) -> bool {
        let writer = self.writer.lock();
        let first = writer.summary.as_ref().and_then(|summary| summary.first_physical(min));
        min < writer.buffered_end() && first.is_none_or(|physical| physical < position)
    }

    /// Writes the buffered entries, creating files as needed.
    ///
    /// # Errors
    /// Returns an I/O error, typically because the disk is full. Unwritten entries stay buffered,
    /// so the call can be retried.
    pub(crate) async fn write(&self) -> io::Result<()> {
        loop {
            let Some(at) = self.writer.lock().unwritten() else { return Ok(()) };
            let span = match self.span(at) {
                Some(span) => span,
                None => self.add_file(at).await?,
            };
            let file = self.file(span).await?;
            self.write_into(span, &file)?;
        }
    }

    /// Writes the buffered entries that belong in `span`.
    fn write_into(&self, span: Span, file: &SegmentFile) -> io::Result<()> {
        // Copy the entries, so that readers do not wait for the lock during the write. No entries
        // are added meanwhile, because dispatch both buffers and writes them.
        let (from, is_late, buffered) = {
            let writer = self.writer.lock();
            let Some(from) = writer.unwritten() else { return Ok(()) };
            (from, writer.starts_late(), writer.buffered_to(span.end_offset()).to_vec())
        };
        if is_late {
            // The earlier messages were deleted or never stored here, so pad the file with fillers.
            fill(file, span, from)?;
        }
        let bytes = &buffered[..];
        file.write_at(from * ENTRY_LEN - span.base, &[bytes])?;
        self.common.open_files.wrote((self.number, span.base));
        self.writer.lock().wrote(bytes.len());
        self.common.buffered.fetch_sub(bytes.len() as u64 / ENTRY_LEN, Ordering::Relaxed);
        if is_late {
            self.raise_min(from);
        }
        Ok(())
    }

    /// Overwrites the corrupt entry at `at`. Does not wait for an fsync.
    ///
    /// # Errors
    /// Returns an error if the file cannot be opened or written.
    pub(crate) async fn rewrite(&self, at: u64, entry: &Entry) -> io::Result<()> {
        let Some(span) = self.span(at) else { return Ok(()) };
        let file = self.file(span).await?;
        file.write_at(at * ENTRY_LEN - span.base, &[&entry.encode()])?;
        self.with_summary(|summary| {
            summary.last_deleted = None;
            if at == self.min_offset() {
                summary.first = Some((at, entry.physical));
                self.note_start_change();
            }
        });
        self.common.open_files.wrote((self.number, span.base));
        Ok(())
    }

    /// Overwrites all entries with themselves, so that the next fsync writes them to the device.
    pub(crate) async fn rewrite_files(&self) -> io::Result<()> {
        const STEP: u64 = 64 << 10;
        for span in self.spans() {
            let file = self.file(span).await?;
            let data_end = file.data_end()?.min(span.len);
            for from in (0..data_end).step_by(STEP as usize) {
                file.write_at(from, &[&file.slice(from, STEP.min(data_end - from))?])?;
            }
            self.common.open_files.wrote((self.number, span.base));
        }
        Ok(())
    }

    /// Creates the file for the entry at `at`.
    async fn add_file(&self, at: u64) -> io::Result<Span> {
        let len = self.common.file_entries * ENTRY_LEN;
        let last = self.spans.read().last().copied();
        let base = match last {
            Some(last) => last.end(),
            None => at / self.common.file_entries * len,
        };
        let (disk, directory) = (self.common.open_files.disk(), self.directory());
        if last.is_none() {
            disk.create_dir(&directory).await?;
        }
        let file = disk.create_sparse(&join(&directory, &segment_name(base)), len).await?;
        let span = Span { base, len };
        self.common.open_files.put((self.number, base), file);
        self.writer.lock().changed();
        self.add_span(span);
        if last.is_some() && self.min_offset() >= span.first() {
            self.common.stale.note(&self.topic, self.queue_id);
        }
        Ok(span)
    }

    /// Schedules this queue for the cleaner's next pass.
    pub(super) fn clean_again(&self) {
        self.common.stale.keep(&self.topic, self.queue_id);
    }

    /// Marks the queue as having entries that are not visible yet. Returns the previous value.
    pub(crate) fn mark_unpublished(&self) -> bool {
        replace(&self.unpublished, true)
    }

    /// Makes all buffered entries visible and wakes waiting consumers. Until the entries are
    /// written they are read from memory. After a crash they are dispatched from the log again.
    pub(crate) fn publish(&self) {
        self.unpublished.store(false, Ordering::Relaxed);
        let (late_start, end) = {
            let writer = self.writer.lock();
            (writer.late_start(), writer.buffered_end())
        };
        if let Some(first) = late_start {
            self.raise_min(first);
        }
        self.dispatched.raise_to(end);
    }

    /// Sets whether the queue has unwritten entries. Returns the previous value.
    pub(crate) fn set_unwritten(&self, unwritten: bool) -> bool {
        replace(&self.unwritten, unwritten)
    }

    /// Returns true if the queue has unwritten entries.
    pub(crate) fn is_unwritten(&self) -> bool {
        self.unwritten.load(Ordering::Relaxed)
    }

    /// Sets whether the queue is in the list of queues to fsync. Returns the previous value.
    pub(super) fn set_listed(&self, listed: bool) -> bool {
        self.listed.swap(listed, Ordering::AcqRel)
    }

    /// Sets whether the queue is in the list of active queues. Returns the previous value.
    pub(super) fn set_active(&self, active: bool) -> bool {
        self.active.swap(active, Ordering::AcqRel)
    }

    /// Returns the last message that this process has dispatched, unless the queue was deleted since.
    pub(super) fn newest(&self) -> Option<MessageTime> {
        self.writer.lock().summary.as_ref()?.newest
    }

    /// Makes all written entries and the names of their files durable.
    ///
    /// # Errors
    /// Returns an error if an fsync fails. The error is fatal, because the durable state of the
    /// entries is then unknown.
    pub(super) async fn sync(&self) -> io::Result<()> {
        let begun = self.to_sync();
        if begun.from == begun.end && !begun.changed {
            return Ok(());
        }
        // Sync to the end of the file, so that entries zeroed by recovery are durably zero.
        let to = self.span(begun.end).map_or(begun.end * ENTRY_LEN, |span| span.end());
        for span in self.spans() {
            let (from, to) = ((begun.from * ENTRY_LEN).max(span.base), to.min(span.end()));
            if from < to {
                let file = match self.file(span).await {
                    // The queue was deleted concurrently, so there is nothing to sync.
                    Err(error) if self.is_deleted(&error) => continue,
                    file => file?,
                };
                self.common.open_files.syncing((self.number, span.base));
                file.sync(from - span.base..to - span.base).await?;
            }
        }
        if begun.changed && !self.has_no_files() {
            match self.common.open_files.disk().sync_dir(&self.directory()).await {
                Err(error) if self.is_deleted(&error) => {}
                synced => synced?,
            }
        }
        self.synced(&begun);
        Ok(())
    }

    /// Returns true if `error` reports a file that is missing because the queue was deleted.
    fn is_deleted(&self, error: &io::Error) -> bool {
        error.kind() == io::ErrorKind::NotFound && self.has_no_files()
    }

    /// Returns the state that an fsync starting now would make durable. See [`Queue::synced`].
    pub(super) fn to_sync(&self) -> ToSync {
        self.writer.lock().to_sync()
    }

    /// Records that an fsync has made `confirmed` durable.
    pub(super) fn synced(&self, confirmed: &ToSync) {
        self.writer.lock().synced(confirmed);
    }

    /// Zeroes the file from the entry at `at` to its end. Returns true if any byte had to be
    /// written.
    pub(crate) async fn zero_from(&self, span: Span, at: u64) -> io::Result<bool> {
        let file = self.file(span).await?;
        let (mut from, data_end) = (at * ENTRY_LEN - span.base, file.data_end()?.min(span.len));
        let mut wrote = false;
        while from < data_end {
            let len = (data_end - from).min(ZEROS_AT_ONCE);
            let bytes = file.slice(from, len)?;
            if bytes.iter().any(|byte| *byte != 0) {
                file.write_at(from, &[&vec![0; len as usize]])?;
                self.common.open_files.wrote((self.number, span.base));
                wrote = true;
            }
            from += len;
        }
        Ok(wrote)
    }

    /// Writes the first zeros after the queue's `end` again, so that the next sync of the file system
    /// covers them. After a failed fsync, the page cache can contain the zeros of an earlier recovery
    /// while the device still has the entries of lost records.
    pub(crate) async fn rewrite_zeros(&self, end: u64) -> io::Result<()> {
        let Some(span) = self.span(end) else { return Ok(()) };
        let file = self.file(span).await?;
        let from = end * ENTRY_LEN - span.base;
        let len = file.data_end()?.min(span.len).saturating_sub(from).min(ZEROS_AT_ONCE);
        if len == 0 {
            return Ok(());
        }
        match file.write_at(from, &[&vec![0; len as usize]]) {
            // A store must open on a full disk, because only then can it delete segments.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(()),
            result => result,
        }
    }

    /// Removes the files that start at or after byte offset `base`, newest first. Each removal is
    /// durable before the next, so a crash leaves no gap.
    pub(crate) async fn remove_from(&self, base: u64) -> io::Result<()> {
        while let Some(last) = self.spans().last().filter(|last| last.base >= base) {
            self.unlink(last).await?;
            self.common.open_files.disk().sync_dir(&self.directory()).await?;
            self.spans.write().pop();
        }
        Ok(())
    }

    /// Durably removes the oldest file. The file is unregistered before it is unlinked, so that a
    /// reader that gets `NotFound` knows it was deleted.
    pub(super) async fn remove_first(&self, first: Span) -> Result<(), FileError> {
        runtime::sim_assert!(
            first.end_offset() <= self.min_offset(),
            "retention removed live queue entries"
        );
        self.spans.write().retain(|span| *span != first);
        if let Err(error) = self.unlink(&first).await {
            self.spans.write().insert(0, first);
            return Err(FileError::Change(error));
        }
        match self.common.open_files.disk().sync_dir(&self.directory()).await {
            // A concurrent topic deletion has removed the directory, and `deleted.json` covers the file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            synced => synced.map_err(FileError::Sync),
        }
    }

    async fn unlink(&self, span: &Span) -> io::Result<()> {
        // Recovery rebuilds all queues if it cannot find the end offsets of the last checkpoint.
        self.request_checkpoint();
        self.common.open_files.forget((self.number, span.base));
        let path = join(&self.directory(), &segment_name(span.base));
        self.common.open_files.disk().remove_file(&path).await
    }

    /// Returns the file of `span`, opening it if necessary.
    async fn file(&self, span: Span) -> io::Result<SegmentFile> {
        let key = (self.number, span.base);
        if let Some(file) = self.common.open_files.find(key) {
            return Ok(file);
        }
        let path = join(&self.directory(), &segment_name(span.base));
        self.common.open_files.open_file(key, &path).await
    }
}

/// Sets a single-writer flag and returns its previous value. Skips the store if the value is
/// unchanged, because a store would take the cache line away from the CPU that appends.
fn replace(flag: &AtomicBool, value: bool) -> bool {
    let before = flag.load(Ordering::Relaxed);
    if before != value {
        flag.store(value, Ordering::Relaxed);
    }
    before
}

/// Writes filler entries from the start of the file up to queue offset `to`.
fn fill(file: &SegmentFile, span: Span, to: u64) -> io::Result<()> {
    let block = Entry::FILLER.encode().repeat(FILLERS_AT_ONCE as usize);
    let (mut at, end) = (0, to * ENTRY_LEN - span.base);
    while at < end {
        let len = (end - at).min(block.len() as u64);
        file.write_at(at, &[&block[..len as usize]])?;
        at += len;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_queue_is_small() {
        // This keeps 100,000 queues below 40 MB, including one file and a watermark of about 100
        // bytes each. A queue with messages also has a `Summary`.
        assert!(size_of::<Queue>() <= 208, "{}", size_of::<Queue>());
    }
}
