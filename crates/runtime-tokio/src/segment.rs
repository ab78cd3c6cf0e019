//! A segment file that is memory-mapped in full.
//!
//! Readers hold views of the mapping, and writers use write system calls; both see the same pages.
//! Writing through the mapping would be slower, because a first page fault costs five times as much
//! as a write, and each fsync write-protects the page again. As the `runtime` trait requires, a
//! range that a reader can see is never rewritten.
//!
//! A view is returned only after its pages have been faulted in, so that an unreadable page causes
//! an error instead of SIGBUS; see [`crate::page_check`].

use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use memmap2::{MmapOptions, MmapRaw};

use crate::file::{BackingFile, PREZERO_LEN, ZEROS, allocate_if_supported, write_parts};
use crate::memory::{self, Advice, HUGE_PAGE, HugePages};
use crate::open_file::OpenFile;
use crate::ring::{Ring, RingView};
use crate::{direct_read, page_check, platform};

/// The unit of `st_blocks`, independent of the file system's block size.
const STAT_BLOCK: u64 = 512;

/// The size of one write-back chunk. At most two chunks are in flight.
const WRITE_BACK_LEN: usize = 8 << 20;

/// A mapped file. Clones share the mapping, which lives as long as any clone or view.
#[derive(Clone)]
pub(crate) struct Segment {
    shared: Arc<Shared>,
    /// A view of the whole mapping. Slicing it costs one reference count and no allocation.
    whole: Bytes,
    /// With direct I/O, the ring that contains the segment's newest bytes.
    in_ring: Option<Arc<RingView>>,
}

/// The state shared by a segment's clones and views.
struct Shared {
    mapping: MmapRaw,
    /// The mapping for loading huge pages, created on first use.
    huge_pages: OnceLock<Option<HugePages>>,
    /// Declared after the mappings, so that it is dropped last.
    file: OpenFile,
    /// The offset up to which disk blocks are allocated.
    allocated: AtomicU64,
}

impl Drop for Shared {
    fn drop(&mut self) {
        // Free the file first, because unmapping is fast once the mapping has no pages.
        self.file.free_if_removed();
    }
}

impl Segment {
    /// Creates a zero-filled file with disk blocks for its first `allocated` bytes. Removes the
    /// file on failure.
    pub(crate) fn create(path: &Path, len: u64, allocated: u64) -> io::Result<Self> {
        let file =
            crate::permissions::private(path).read(true).write(true).create_new(true).open(path)?;
        let made = allocate_if_supported(&file, 0..allocated).and_then(|()| file.set_len(len));
        made.and_then(|()| Self::map(file, allocated)).inspect_err(|_| {
            // Ignore a cleanup failure, because the original error is more informative.
            let _ = std::fs::remove_file(path);
        })
    }

    /// Opens an existing file at its current length. Blocks are allocated for holes within the
    /// data, which copied files and other brokers' files can have. Space after the data is
    /// allocated on demand.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        let metadata = file.metadata()?;
        let mut allocated = metadata.len();
        if metadata.blocks() * STAT_BLOCK < metadata.len() {
            allocated = memory::data_end(&file, metadata.len())?;
            allocate_if_supported(&file, 0..allocated)?;
        }
        Self::map(file, allocated)
    }

    fn map(file: File, allocated: u64) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            mapping: MmapOptions::new().map_raw_read_only(&file)?,
            huge_pages: OnceLock::new(),
            file: OpenFile::new(file),
            allocated: AtomicU64::new(allocated),
        });
        Ok(Self { whole: Bytes::from_owner(View(shared.clone())), shared, in_ring: None })
    }

    /// Routes this segment's appends through `ring`, if there is one.
    pub(crate) fn with_ring(self, ring: Option<Arc<Ring>>, path: &Path) -> Self {
        let in_ring = ring.and_then(|ring| RingView::new(ring, path, self.shared.mapping.len()));
        Self { in_ring: in_ring.map(Arc::new), ..self }
    }

    /// Loads the huge pages that lie within `range`, if the kernel supports them.
    fn load_huge(&self, range: Range<usize>) {
        let Shared { file, huge_pages, .. } = &*self.shared;
        let whole = range.start.next_multiple_of(HUGE_PAGE)..range.end / HUGE_PAGE * HUGE_PAGE;
        if !whole.is_empty()
            && let Some(huge_pages) = huge_pages.get_or_init(|| HugePages::of(file))
        {
            huge_pages.load(whole);
        }
    }

    /// Returns a view of `range`, or a copy from the device if its pages cannot be faulted in.
    fn read_file(&self, range: Range<usize>) -> io::Result<Bytes> {
        match page_check::is_readable(&self.whole[range.clone()]) {
            true => Ok(self.whole.slice(range)),
            false => direct_read::read(&self.shared.file, range.start as u64, range.len()),
        }
    }

    /// Returns the range that `parts` would occupy at `offset`, or an error if it is not allocated.
    fn allocated_range(&self, offset: u64, parts: &[&[u8]]) -> io::Result<Range<usize>> {
        let len = parts.iter().map(|part| part.len()).sum();
        let range = self.check_range(offset, len)?;
        if range.end as u64 > self.allocated() {
            let what =
                format!("{len} bytes at {offset} extend past the segment's allocated blocks");
            return Err(io::Error::new(io::ErrorKind::StorageFull, what));
        }
        Ok(range)
    }

    /// Converts the range to `usize`, or returns an error if it exceeds the segment.
    fn check_range(&self, offset: u64, len: usize) -> io::Result<Range<usize>> {
        let start = usize::try_from(offset).unwrap_or(usize::MAX);
        match start.checked_add(len) {
            Some(end) if end <= self.shared.mapping.len() => Ok(start..end),
            _ => Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("{len} bytes at {offset} extend past the segment's end at {}", self.len()),
            )),
        }
    }
}

impl BackingFile for Segment {
    fn len(&self) -> u64 {
        self.shared.mapping.len() as u64
    }

    fn write_at(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        let range = self.allocated_range(offset, parts)?;
        if let Some(ring) = &self.in_ring {
            ring.check_outside(range)?;
        }
        write_parts(&self.shared.file, offset, parts)
    }

    fn append(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        let Some(ring) = &self.in_ring else { return self.write_at(offset, parts) };
        let mut at = self.allocated_range(offset, parts)?.start;
        for part in parts {
            ring.append(&self.shared.file, at, part)?;
            at += part.len();
        }
        Ok(())
    }

    fn slice(&self, offset: u64, len: u64) -> io::Result<Bytes> {
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        let range = self.check_range(offset, len)?;
        match &self.in_ring {
            Some(ring) => ring.slice(range, |range| self.read_file(range)),
            None => self.read_file(range),
        }
    }

    fn prefetch(&self, offset: u64, len: u64) {
        if let Some(bytes) = self.whole.get(offset as usize..offset.saturating_add(len) as usize) {
            page_check::prefetch(bytes);
        }
    }

    /// Blocks until `range` is durable.
    fn sync(&self, range: Range<u64>) -> io::Result<()> {
        let len = range.end.saturating_sub(range.start);
        let range = self.check_range(range.start, usize::try_from(len).unwrap_or(usize::MAX))?;
        if range.is_empty() {
            return Ok(());
        }
        if let Some(ring) = &self.in_ring {
            ring.write(range.clone())?;
        }
        // Write back in chunks, so that concurrent reads do not queue behind the whole range. Each
        // chunk is submitted before waiting for the previous chunk.
        let pieces =
            range.clone().step_by(WRITE_BACK_LEN).filter(|from| from + WRITE_BACK_LEN < range.end);
        let mut in_flight = None;
        for from in pieces {
            platform::start_write_back(&self.shared.file, chunk_at(from))?;
            if let Some(before) = in_flight.replace(from) {
                platform::finish_write_back(&self.shared.file, chunk_at(before))?;
            }
        }
        platform::sync_range(&self.shared.file, &self.shared.mapping, range)
    }

    fn allocated(&self) -> u64 {
        self.shared.allocated.load(Ordering::Acquire)
    }

    fn allocate(&self, to: u64) -> io::Result<()> {
        let from = self.allocated();
        if from < to {
            allocate_if_supported(&self.shared.file, from..to)?;
            self.shared.allocated.fetch_max(to, Ordering::AcqRel);
        }
        Ok(())
    }

    /// Returns the offset after the last byte that was ever written.
    fn data_end(&self) -> io::Result<u64> {
        memory::data_end(&self.shared.file, self.len())
    }

    /// Applies `advice` to `range`. Does nothing if the range exceeds the segment.
    fn advise(&self, advice: Advice, range: Range<u64>) {
        let len = range.end.saturating_sub(range.start);
        if let Ok(range) = self.check_range(range.start, usize::try_from(len).unwrap_or(usize::MAX))
        {
            memory::advise(&self.shared.mapping, &self.shared.file, advice, range);
        }
    }

    fn prepare(&self, range: Range<u64>) {
        self.load_huge(range.start as usize..range.end.min(self.allocated()) as usize);
    }

    fn load(&self, range: Range<u64>) {
        let load = |range: Range<usize>| {
            self.load_huge(range.clone());
            self.advise(Advice::Load, range.start as u64..range.end as u64);
        };
        let range = range.start as usize..range.end.min(self.len()) as usize;
        match &self.in_ring {
            Some(ring) => ring.outside(range).for_each(load),
            None => load(range),
        }
    }

    fn prezero(&self, end: u64) {
        let range = end as usize..(end as usize).next_multiple_of(PREZERO_LEN);
        if range.is_empty()
            || range.end as u64 > self.allocated()
            || self.in_ring.as_ref().is_some_and(|ring| ring.pad(range.clone()))
        {
            return;
        }
        // The range already reads as zeros, so a failure is harmless. The next fsync reports device
        // errors.
        let _ = write_parts(&self.shared.file, end, &[&ZEROS.0[..range.len()]])
            .and_then(|()| platform::start_write_back(&self.shared.file, chunk_at(range.start)));
    }

    fn create_folio(&self, range: Range<u64>) {
        if self.appends_to_page_cache() && !platform::IS_PORTABLE {
            // The range already reads as zeros, so a failure is harmless.
            let _ = self.write_at(range.start, &[&ZEROS.0[..(range.end - range.start) as usize]]);
        }
    }

    fn start_write_back(&self, range: Range<u64>) {
        // This call does not wait, so it does not clear the file's error for the next fsync.
        let _ =
            platform::start_write_back(&self.shared.file, range.start as usize..range.end as usize);
    }

    fn appends_to_page_cache(&self) -> bool {
        self.in_ring.is_none()
    }

    /// Returns true if the whole range is in memory.
    fn is_loaded(&self, range: Range<u64>) -> bool {
        let len = range.end.saturating_sub(range.start);
        let is_loaded = |range| memory::is_loaded(&self.shared.mapping, range);
        let range = self.check_range(range.start, usize::try_from(len).unwrap_or(usize::MAX));
        range.is_ok_and(|range| match &self.in_ring {
            Some(ring) => ring.outside(range).all(is_loaded),
            None => is_loaded(range),
        })
    }

    fn pin(&self, pinned: bool) -> io::Result<()> {
        if pinned { self.shared.mapping.lock() } else { self.shared.mapping.unlock() }
    }
}

/// Keeps the mapping alive while views of it exist.
struct View(Arc<Shared>);

impl AsRef<[u8]> for View {
    fn as_ref(&self) -> &[u8] {
        #[expect(unsafe_code, reason = "readers hold views of the mapping, not copies")]
        // SAFETY: the pointer and the length describe the mapping, which lives as long as `self`.
        // The file is not truncated while it is mapped, because this process holds the lock, and a
        // range that is being read is never written again.
        unsafe {
            std::slice::from_raw_parts(self.0.mapping.as_ptr(), self.0.mapping.len())
        }
    }
}

/// Returns the write-back chunk that starts at `from`.
fn chunk_at(from: usize) -> Range<usize> {
    from..from + WRITE_BACK_LEN
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    #[test]
    #[cfg(all(target_os = "linux", not(feature = "portable")))]
    fn blocks_are_allocated_when_a_segment_is_created() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("segment");
        Segment::create(&path, 1 << 20, 1 << 20).unwrap();
        let reserved = std::fs::metadata(&path).unwrap().blocks() * STAT_BLOCK;
        assert!(reserved >= 1 << 20, "{reserved}");
    }

    #[test]
    fn holes_amid_data_are_filled_when_a_segment_is_opened() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("segment");
        let file = File::create(&path).unwrap();
        file.set_len(64 << 20).unwrap();
        file.write_all_at(b"data", 1 << 20).unwrap();
        let segment = Segment::open(&path).unwrap();
        let blocks = || std::fs::metadata(&path).unwrap().blocks() * STAT_BLOCK;
        assert!(segment.allocated() > 1 << 20 && (platform::IS_PORTABLE || blocks() >= 1 << 20));
        assert_eq!(segment.slice(1 << 20, 4).unwrap(), "data");
    }

    #[test]
    fn a_segment_grows_and_is_never_written_where_it_has_no_blocks() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("segment");
        let segment = Segment::create(&path, 1 << 30, 1 << 20).unwrap();
        let metadata = std::fs::metadata(&path).unwrap();
        assert_eq!(metadata.len(), 1 << 30, "the file has its full length");
        assert!(metadata.blocks() * STAT_BLOCK < 64 << 20);
        let refused = segment.write_at((1 << 20) - 1, &[b"ab"]).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::StorageFull);
        segment.allocate(2 << 20).unwrap();
        segment.write_at((1 << 20) - 1, &[b"ab"]).unwrap();
        drop(segment);
        let segment = Segment::open(&path).unwrap();
        assert!(segment.allocated() > 1 << 20);
        assert_eq!(segment.slice((1 << 20) - 1, 2).unwrap(), "ab");
    }

    #[test]
    fn a_segment_that_finds_no_space_leaves_no_file_behind() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("segment");
        // This is larger than any file system.
        assert!(Segment::create(&path, 1 << 62, 1 << 62).is_err());
        assert!(!path.exists());
    }

    #[test]
    fn a_view_outlives_its_segment_and_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("segment");
        let segment = Segment::create(&path, 8192, 8192).unwrap();
        segment.write_at(4090, &[b"one ", b"two ", b"three"]).unwrap();
        let view = segment.slice(4090, 13).unwrap();
        std::fs::remove_file(&path).unwrap();
        drop(segment);
        assert_eq!(view, "one two three");
    }

    #[test]
    fn an_fsync_does_not_disturb_views_or_writers() {
        let dir = tempfile::tempdir().unwrap();
        let segment = Segment::create(&dir.path().join("segment"), 1 << 20, 1 << 20).unwrap();
        segment.write_at(0, &[&[7; 10_000]]).unwrap();
        let view = segment.slice(0, 10_000).unwrap();
        segment.sync(0..10_000).unwrap();
        segment.write_at(10_000, &[b"behind"]).unwrap();
        assert!(view.iter().all(|byte| *byte == 7));
        assert_eq!(segment.slice(9_999, 7).unwrap(), "\u{7}behind");
        // An fsync must also work on pinned pages, which cannot be unmapped.
        let _ = segment.pin(true);
        segment.sync(0..1 << 20).unwrap();
        assert_eq!(
            std::fs::read(dir.path().join("segment")).unwrap()[9_999..10_006],
            *b"\x07behind"
        );
    }

    #[test]
    fn an_fsync_of_several_chunks_succeeds() {
        let dir = tempfile::tempdir().unwrap();
        let len = 3 * WRITE_BACK_LEN as u64 + 5;
        let segment = Segment::create(&dir.path().join("segment"), len, len).unwrap();
        segment.write_at(0, &[&vec![7; 2 * WRITE_BACK_LEN], b"end"]).unwrap();
        segment.sync(1..len).unwrap();
        assert_eq!(segment.slice(2 * WRITE_BACK_LEN as u64 - 1, 4).unwrap(), "\u{7}end");
    }

    #[test]
    fn a_load_makes_exactly_the_requested_pages_resident() {
        const MIB: u64 = 1 << 20;
        // The default temporary directory may be in memory.
        let dir = tempfile::tempdir_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
        let segment = Segment::create(&dir.path().join("segment"), 32 * MIB, 32 * MIB).unwrap();
        // The range has whole huge pages, and both ends are within a page.
        let range = MIB + 5_000..9 * MIB + 70_000;
        assert!(!segment.is_loaded(range.clone()));
        segment.load(range.clone());
        assert!(
            segment.is_loaded(range.clone()) && segment.is_loaded(range.start..range.start + 1)
        );
        assert!(!segment.is_loaded(range.start..range.end + MIB), "the kernel has read ahead");
    }

    #[test]
    fn a_view_is_not_a_copy() {
        let dir = tempfile::tempdir().unwrap();
        let segment = Segment::create(&dir.path().join("segment"), 4096, 4096).unwrap();
        let view = segment.slice(100, 5).unwrap();
        assert_eq!(view.as_ptr(), segment.shared.mapping.as_ptr().wrapping_add(100));
    }
}
