//! The segment files of a log in one directory, keyed by their start offsets.
//!
//! A segment's end is its start offset plus its actual file length, so a store stays readable after
//! the configured segment size changes.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use bytes::Bytes;
use runtime::sync::RwLock;
use runtime::{Disk, EntryKind, SegmentFile};

use crate::layout::{LOG_VOLUME, PAGE_LEN, SET_ASIDE, join, segment_base, segment_name};

/// The number of zeroed bytes that are read back. Recovery stops at the first zeros.
const VERIFIED_LEN: u64 = 1 << 20;
/// The number of attempts to store zeros before the disk counts as failed.
const ZEROING_ATTEMPTS: u32 = 8;

/// One segment of a log.
#[derive(Clone)]
pub(crate) struct Segment {
    /// The log offset of the segment's first byte.
    pub(crate) base: u64,
    pub(crate) file: SegmentFile,
}

impl Segment {
    /// Returns the log offset at which the segment ends.
    pub(crate) fn end(&self) -> u64 {
        self.base + self.file.len()
    }

    /// Returns the log offset up to which the segment has allocated blocks and may be written.
    pub(crate) fn allocated_to(&self) -> u64 {
        self.base + self.file.allocated()
    }

    /// Returns the log bytes in `range`, which must be within this segment.
    pub(crate) fn slice(&self, range: Range<u64>) -> io::Result<Bytes> {
        self.file.slice(range.start - self.base, range.end - range.start)
    }

    /// Like [`Segment::slice`], but stops before the first unreadable page. Returns the read error
    /// if fewer than `len_min` bytes precede that page.
    pub(crate) fn readable_prefix(&self, range: Range<u64>, len_min: u64) -> io::Result<Bytes> {
        readable_prefix(&self.file, self.own(range), len_min)
    }

    /// Hints that `range`, which must be within this segment, is about to be sliced.
    pub(crate) fn prefetch(&self, range: &Range<u64>) {
        self.file.prefetch(range.start - self.base, range.end - range.start);
    }

    /// Writes `parts` at log offset `offset`, which must be within this segment.
    pub(crate) fn write(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.file.write_at(offset - self.base, parts)
    }

    /// Appends `parts` at `offset`, the end of the log, which must be within this segment.
    pub(crate) fn append(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.file.append(offset - self.base, parts)
    }

    /// Fsyncs the part of `range` that is within this segment.
    pub(crate) async fn sync(&self, range: Range<u64>) -> io::Result<()> {
        let (from, to) = (range.start.max(self.base), range.end.min(self.end()));
        if from >= to {
            return Ok(());
        }
        self.file.sync(from - self.base..to - self.base).await
    }

    /// Advises the kernel to populate the pages of `range`, which must be within this segment.
    pub(crate) async fn populate(&self, range: Range<u64>) {
        self.file.populate(range.start - self.base..range.end - self.base).await;
    }

    /// Loads the part of `range` that is within this segment into memory.
    pub(crate) async fn load(&self, range: Range<u64>) {
        self.file.load(self.own(range)).await;
    }

    /// Returns true if the part of `range` that is within this segment is in memory.
    pub(crate) fn is_loaded(&self, range: Range<u64>) -> bool {
        self.file.is_loaded(self.own(range))
    }

    /// Advises the kernel that the part of `range` within this segment will not be read again soon.
    pub(crate) fn release(&self, range: Range<u64>) {
        self.file.release(self.own(range));
    }

    /// Clamps `range` to this segment and converts it to file positions.
    fn own(&self, range: Range<u64>) -> Range<u64> {
        let (from, to) = (range.start.max(self.base), range.end.min(self.end()));
        from - self.base..to.max(from) - self.base
    }

    /// Zeroes `range`. Writes unconditionally up to `surely_to`, and beyond that only where the
    /// bytes are nonzero or unreadable. Returns true if it wrote anything.
    pub(crate) fn zero(&self, range: Range<u64>, surely_to: u64) -> io::Result<bool> {
        static ZEROS: [u8; 64 << 10] = [0; 64 << 10];
        let (mut from, mut wrote) = (range.start, false);
        while from < range.end {
            let to = range.end.min(from + ZEROS.len() as u64);
            let zeros = &ZEROS[..(to - from) as usize];
            if from < surely_to || !self.slice(from..to).is_ok_and(|bytes| bytes == zeros) {
                self.write(from, &[zeros])?;
                wrote = true;
            }
            from = to;
        }
        Ok(wrote)
    }

    /// Verifies that the device has stored the fsynced zeros at the start of `range`, and writes them
    /// again otherwise. A lost write would let truncated records reappear with valid checksums.
    pub(crate) async fn verify_zeroed(&self, range: Range<u64>) -> io::Result<()> {
        let range = range.start..range.end.min(range.start + VERIFIED_LEN);
        let Range { start, end } = self.own(range.clone());
        let pages =
            start / PAGE_LEN * PAGE_LEN..end.next_multiple_of(PAGE_LEN).min(self.file.len());
        for _ in 0..ZEROING_ATTEMPTS {
            self.file.reload(pages.clone()).await;
            if !self.zero(range.clone(), range.start)? {
                return Ok(());
            }
            tracing::warn!(offset = range.start, "failed to read back zeros; check this disk");
            self.sync(range.clone()).await?;
        }
        Err(io::Error::other(format!("the device does not store zeros at {}", range.start)))
    }
}

/// Returns the bytes of `range` in `file` that precede its first unreadable page.
///
/// # Errors
/// Returns the read error if there are fewer than `len_min` such bytes.
pub(crate) fn readable_prefix(
    file: &SegmentFile,
    range: Range<u64>,
    len_min: u64,
) -> io::Result<Bytes> {
    file.slice(range.start, range.end - range.start).or_else(|error| {
        let mut end = range.start;
        while end < range.end && file.slice(end, 1).is_ok() {
            end = range.end.min((end + 1).next_multiple_of(PAGE_LEN));
        }
        let len = end - range.start;
        if len < len_min { Err(error) } else { file.slice(range.start, len) }
    })
}

/// The segments of one log.
pub(crate) struct SegmentSet {
    directory: String,
    segments: RwLock<BTreeMap<u64, SegmentFile>>,
}

impl SegmentSet {
    /// Opens every segment in `directory`. Removes empty files, which are left over from a crash
    /// during creation. Ignores files that are not named like segments.
    pub(crate) async fn open(disk: &Disk, directory: String) -> io::Result<Self> {
        let set = Self { directory, segments: RwLock::default() };
        for entry in disk.list(&set.directory).await? {
            if entry.name == SET_ASIDE || entry.name == LOG_VOLUME {
                continue;
            }
            let Some(base) = segment_base(&entry.name).filter(|_| entry.kind == EntryKind::File)
            else {
                tracing::warn!(
                    directory = set.directory,
                    name = entry.name,
                    "ignoring a file that is not a segment"
                );
                continue;
            };
            let path = join(&set.directory, &entry.name);
            if entry.len == 0 {
                disk.remove_file(&path).await?;
                continue;
            }
            let file = disk.open_segment(&path).await?;
            set.segments.write().insert(base, file);
        }
        Ok(set)
    }

    /// Returns the directory of the segments.
    pub(crate) fn directory(&self) -> &str {
        &self.directory
    }

    /// Returns the segment that contains `offset`.
    pub(crate) fn find(&self, offset: u64) -> Option<Segment> {
        let segments = self.segments.read();
        let (base, file) = segments.range(..=offset).next_back()?;
        let segment = Segment { base: *base, file: file.clone() };
        (offset < segment.end()).then_some(segment)
    }

    /// Returns the oldest segment.
    pub(crate) fn first(&self) -> Option<Segment> {
        self.segments.read().first_key_value().map(|(base, file)| segment(*base, file))
    }

    /// Returns the newest segment.
    pub(crate) fn last(&self) -> Option<Segment> {
        self.segments.read().last_key_value().map(|(base, file)| segment(*base, file))
    }

    /// Returns all segments, oldest first.
    pub(crate) fn all(&self) -> Vec<Segment> {
        self.segments.read().iter().map(|(base, file)| segment(*base, file)).collect()
    }

    /// Returns the segments that overlap `range`, oldest first.
    pub(crate) fn within(&self, range: Range<u64>) -> Vec<Segment> {
        let mut segments = self.all();
        segments.retain(|segment| segment.base < range.end && range.start < segment.end());
        segments
    }

    /// Creates a segment with blocks for its first `allocated` bytes. The segment is added to the
    /// set only after its length and name are durable, so that nothing is written to a file that a
    /// power loss could remove.
    pub(crate) async fn create_durably(
        &self,
        disk: &Disk,
        base: u64,
        (len, allocated): (u64, u64),
    ) -> Result<Segment, FileError> {
        let path = join(&self.directory, &segment_name(base));
        let file = disk.create_growing(&path, len, allocated).await;
        let file = file.map_err(FileError::Change)?;
        runtime::sometimes!("store: a segment was created but not yet fsynced");
        if let Err(error) = file.sync(0..len).await {
            // The file contains no data, so it can be created again when there is space.
            let is_retried =
                error.kind() == io::ErrorKind::StorageFull && disk.remove_file(&path).await.is_ok();
            return Err(if is_retried { FileError::Change(error) } else { FileError::Sync(error) });
        }
        disk.sync_dir(&self.directory).await.map_err(FileError::Sync)?;
        self.segments.write().insert(base, file.clone());
        Ok(Segment { base, file })
    }

    /// Adds a segment whose file exists.
    pub(crate) fn insert(&self, segment: Segment) {
        self.segments.write().insert(segment.base, segment.file);
    }

    /// Takes a segment whose file is gone out of the set.
    pub(crate) fn forget(&self, base: u64) {
        self.segments.write().remove(&base);
    }

    /// Takes the oldest segment out of the set if it ends at or before `below` and is not the last.
    pub(crate) fn take_front(&self, below: u64) -> Option<Segment> {
        let mut segments = self.segments.write();
        let (base, file) = segments.first_key_value()?;
        let first = segment(*base, file);
        if segments.len() < 2 || first.end() > below {
            return None;
        }
        segments.remove(&first.base);
        Some(first)
    }
}

fn segment(base: u64, file: &SegmentFile) -> Segment {
    Segment { base, file: file.clone() }
}

/// The step at which a durable change to a file failed.
#[derive(Debug)]
pub(crate) enum FileError {
    /// Creating, writing or removing the file failed. The caller can retry.
    Change(io::Error),
    /// An fsync failed, so the state on disk is unknown and the store must fail.
    Sync(io::Error),
}

impl From<FileError> for io::Error {
    fn from(error: FileError) -> Self {
        match error {
            FileError::Change(error) | FileError::Sync(error) => error,
        }
    }
}
