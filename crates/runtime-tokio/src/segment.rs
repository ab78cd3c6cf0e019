//! One file, mapped whole.
//!
//! Readers hold views of the mapping. Writers hand their bytes to the kernel: a page that is first touched
//! through a mapping costs five times as much as one that is written, and each sync would take the right to
//! write from it again. Both see the same pages. A range that a reader can see is never rewritten (the
//! door's rule).

use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use memmap2::{MmapOptions, MmapRaw};

use crate::file::{MachineFile, THROUGH_LEN, ZEROS, allocate, write_parts};
use crate::memory::{self, Advice, HUGE_PAGE, HugePages};
use crate::open_file::OpenFile;
use crate::ring::{InRing, Ring};

/// The unit of `st_blocks`, whatever the file system's own block is.
const STAT_BLOCK: u64 = 512;

/// So many bytes are handed to the device at once, and as many again while they are on their way.
const AT_ONCE: usize = 8 << 20;
/// Of `sync_file_range`: what was changed before and since is written, and waited for.
const WHOLE: libc::c_uint = libc::SYNC_FILE_RANGE_WAIT_BEFORE
    | libc::SYNC_FILE_RANGE_WRITE
    | libc::SYNC_FILE_RANGE_WAIT_AFTER;

/// A mapped file. Clones share the mapping, which lasts as long as they and every view of it.
#[derive(Clone)]
pub(crate) struct Segment {
    shared: Arc<Shared>,
    /// The view of all of it, from which the others are cut: one count per view, no allocation.
    whole: Bytes,
    /// With direct I/O: where its newest bytes are.
    in_ring: Option<Arc<InRing>>,
}

/// What a segment's clones and views share.
struct Shared {
    mapping: MmapRaw,
    /// Made when it is first needed.
    huge_pages: OnceLock<Option<HugePages>>,
    /// After the mappings, so that it is the last to go.
    file: OpenFile,
    /// Up to where it has blocks.
    allocated: AtomicU64,
}

impl Drop for Shared {
    fn drop(&mut self) {
        // Before the mapping goes, which is quick once it has no pages.
        self.file.free_if_removed();
    }
}

impl Segment {
    /// Creates a file of zeroes of which the first `allocated` bytes have blocks. Leaves nothing
    /// behind when it fails.
    pub(crate) fn create(path: &Path, len: u64, allocated: u64) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).write(true).create_new(true).open(path)?;
        let made = allocate(&file, 0..allocated).and_then(|()| file.set_len(len));
        made.and_then(|()| Self::map(file, allocated)).inspect_err(|_| {
            // The error we have says more than the one we might get here.
            let _ = std::fs::remove_file(path);
        })
    }

    /// Opens a file as long as it is. Holes amid its data (copies and other brokers' files have
    /// them) are filled first; what follows it gets blocks when it is asked for.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        let metadata = file.metadata()?;
        let mut allocated = metadata.len();
        if metadata.blocks() * STAT_BLOCK < metadata.len() {
            allocated = memory::data_end(&file, metadata.len())?;
            allocate(&file, 0..allocated)?;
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

    /// The same, with appends that go through `ring`, if there is one.
    pub(crate) fn through(self, ring: Option<Arc<Ring>>, path: &Path) -> Self {
        let in_ring = ring.and_then(|ring| InRing::new(ring, path, self.shared.mapping.len()));
        Self { in_ring: in_ring.map(Arc::new), ..self }
    }

    /// Loads the huge pages that lie within `range`, if the kernel has such.
    fn load_huge(&self, range: Range<usize>) {
        let Shared { file, huge_pages, .. } = &*self.shared;
        let whole = range.start.next_multiple_of(HUGE_PAGE)..range.end / HUGE_PAGE * HUGE_PAGE;
        if !whole.is_empty()
            && let Some(huge_pages) = huge_pages.get_or_init(|| HugePages::of(file))
        {
            huge_pages.load(whole);
        }
    }

    /// Where the parts go, if the segment has blocks there.
    fn room_for(&self, offset: u64, parts: &[&[u8]]) -> io::Result<Range<usize>> {
        let len = parts.iter().map(|part| part.len()).sum();
        let range = self.inside(offset, len)?;
        if range.end as u64 > self.allocated() {
            let what = format!("{len} bytes at {offset} pass the blocks that the segment has");
            return Err(io::Error::new(io::ErrorKind::StorageFull, what));
        }
        Ok(range)
    }

    /// The range in this process' numbers, if the segment has it.
    fn inside(&self, offset: u64, len: usize) -> io::Result<Range<usize>> {
        let start = usize::try_from(offset).unwrap_or(usize::MAX);
        match start.checked_add(len) {
            Some(end) if end <= self.shared.mapping.len() => Ok(start..end),
            _ => Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("{len} bytes at {offset} pass the segment's end at {}", self.len()),
            )),
        }
    }
}

impl MachineFile for Segment {
    fn len(&self) -> u64 {
        self.shared.mapping.len() as u64
    }

    fn write_at(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        let range = self.room_for(offset, parts)?;
        if let Some(ring) = &self.in_ring {
            ring.check_outside(range)?;
        }
        write_parts(&self.shared.file, offset, parts)
    }

    fn append(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        let Some(ring) = &self.in_ring else { return self.write_at(offset, parts) };
        let mut at = self.room_for(offset, parts)?.start;
        for part in parts {
            ring.append(&self.shared.file, at, part)?;
            at += part.len();
        }
        Ok(())
    }

    fn slice(&self, offset: u64, len: u64) -> io::Result<Bytes> {
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        let range = self.inside(offset, len)?;
        Ok(match &self.in_ring {
            Some(ring) => ring.slice(&self.whole, range),
            None => self.whole.slice(range),
        })
    }

    /// Waits until the range has reached the device.
    fn sync(&self, range: Range<u64>) -> io::Result<()> {
        let len = range.end.saturating_sub(range.start);
        let range = self.inside(range.start, usize::try_from(len).unwrap_or(usize::MAX))?;
        if range.is_empty() {
            return Ok(());
        }
        if let Some(ring) = &self.in_ring {
            ring.write(range.clone())?;
        }
        // A little at a time, so that whoever reads meanwhile does not stand behind all of it.
        // The next piece is on its way before anybody waits for the one before.
        let pieces = range.clone().step_by(AT_ONCE).filter(|from| from + AT_ONCE < range.end);
        let mut under_way = None;
        for from in pieces {
            write_back(&self.shared.file, from, libc::SYNC_FILE_RANGE_WRITE)?;
            if let Some(before) = under_way.replace(from) {
                write_back(&self.shared.file, before, WHOLE)?;
            }
        }
        // MS_SYNC, from the start of the first page.
        self.shared.mapping.flush_range(range.start, range.len())
    }

    fn allocated(&self) -> u64 {
        self.shared.allocated.load(Ordering::Acquire)
    }

    fn allocate(&self, to: u64) -> io::Result<()> {
        let from = self.allocated();
        if from < to {
            allocate(&self.shared.file, from..to)?;
            self.shared.allocated.fetch_max(to, Ordering::AcqRel);
        }
        Ok(())
    }

    /// Behind the last byte that was ever written.
    fn data_end(&self) -> io::Result<u64> {
        memory::data_end(&self.shared.file, self.len())
    }

    /// Gives the kernel a piece of advice about a range, if the segment has it.
    fn advise(&self, advice: Advice, range: Range<u64>) {
        let len = range.end.saturating_sub(range.start);
        if let Ok(range) = self.inside(range.start, usize::try_from(len).unwrap_or(usize::MAX)) {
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

    fn write_through(&self, end: u64) {
        let range = end as usize..(end as usize).next_multiple_of(THROUGH_LEN);
        if range.is_empty()
            || range.end as u64 > self.allocated()
            || self.in_ring.as_ref().is_some_and(|ring| ring.pad(range.clone()))
        {
            return;
        }
        // Zeros were there before. If the device fails, the next sync says so.
        let _ = write_parts(&self.shared.file, end, &[&ZEROS.0[..range.len()]])
            .and_then(|()| write_back(&self.shared.file, range.start, libc::SYNC_FILE_RANGE_WRITE));
    }

    fn appends_to_page_cache(&self) -> bool {
        self.in_ring.is_none()
    }

    /// Whether all of the range is in memory.
    fn is_loaded(&self, range: Range<u64>) -> bool {
        let len = range.end.saturating_sub(range.start);
        let is_loaded = |range| memory::is_loaded(&self.shared.mapping, range);
        let range = self.inside(range.start, usize::try_from(len).unwrap_or(usize::MAX));
        range.is_ok_and(|range| match &self.in_ring {
            Some(ring) => ring.outside(range).all(is_loaded),
            None => is_loaded(range),
        })
    }

    fn pin(&self, pinned: bool) -> io::Result<()> {
        if pinned { self.shared.mapping.lock() } else { self.shared.mapping.unlock() }
    }
}

/// Keeps the mapping while views of it are held.
struct View(Arc<Shared>);

impl AsRef<[u8]> for View {
    fn as_ref(&self) -> &[u8] {
        #[expect(unsafe_code, reason = "readers hold views of the mapping, not copies")]
        // SAFETY: the pointer and length are the mapping's, which lives as long as `self`. The
        // file is not shortened while it is mapped (it is locked by this process), and a range
        // that is looked at is not written any more.
        unsafe {
            std::slice::from_raw_parts(self.0.mapping.as_ptr(), self.0.mapping.len())
        }
    }
}

/// Hands a piece of the file to the device, and with [`WHOLE`] waits until it has all of it: not until it is
/// durable.
fn write_back(file: &File, from: usize, how: libc::c_uint) -> io::Result<()> {
    #[expect(unsafe_code, reason = "std has no form of it")]
    // SAFETY: it takes numbers only, and the descriptor is open while `file` is borrowed.
    let code = unsafe { libc::sync_file_range(file.as_raw_fd(), from as i64, AT_ONCE as i64, how) };
    match code {
        0 => Ok(()),
        _ => match io::Error::last_os_error() {
            // A file system that knows no ranges: the sync that follows does all.
            error
                if matches!(
                    error.raw_os_error(),
                    Some(libc::ENOSYS | libc::EINVAL | libc::ESPIPE)
                ) =>
            {
                Ok(())
            }
            error => Err(error),
        },
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    #[test]
    fn blocks_are_allocated_when_a_segment_is_created() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("segment");
        Segment::create(&path, 1 << 20, 1 << 20).unwrap();
        assert!(std::fs::metadata(&path).unwrap().blocks() * STAT_BLOCK >= 1 << 20);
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
        assert!(segment.allocated() > 1 << 20 && blocks() >= 1 << 20);
        assert_eq!(segment.slice(1 << 20, 4).unwrap(), "data");
    }

    #[test]
    fn a_segment_grows_and_is_never_written_where_it_has_no_blocks() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("segment");
        let segment = Segment::create(&path, 1 << 30, 1 << 20).unwrap();
        let metadata = std::fs::metadata(&path).unwrap();
        assert_eq!(metadata.len(), 1 << 30, "as long as ever");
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
        // More than any file system has.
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
    fn a_sync_takes_nothing_from_views_and_writers() {
        let dir = tempfile::tempdir().unwrap();
        let segment = Segment::create(&dir.path().join("segment"), 1 << 20, 1 << 20).unwrap();
        segment.write_at(0, &[&[7; 10_000]]).unwrap();
        let view = segment.slice(0, 10_000).unwrap();
        segment.sync(0..10_000).unwrap();
        segment.write_at(10_000, &[b"behind"]).unwrap();
        assert!(view.iter().all(|byte| *byte == 7));
        assert_eq!(segment.slice(9_999, 7).unwrap(), "\u{7}behind");
        // What is pinned cannot be taken out of the table; a sync is a sync all the same.
        let _ = segment.pin(true);
        segment.sync(0..1 << 20).unwrap();
        assert_eq!(
            std::fs::read(dir.path().join("segment")).unwrap()[9_999..10_006],
            *b"\x07behind"
        );
    }

    #[test]
    fn a_long_sync_takes_all_of_it() {
        let dir = tempfile::tempdir().unwrap();
        let len = 3 * AT_ONCE as u64 + 5;
        let segment = Segment::create(&dir.path().join("segment"), len, len).unwrap();
        segment.write_at(0, &[&vec![7; 2 * AT_ONCE], b"end"]).unwrap();
        segment.sync(1..len).unwrap();
        let without_ranges = File::open("/dev/null").unwrap();
        assert!(write_back(&without_ranges, 0, WHOLE).is_ok(), "left to the sync that follows");
        assert_eq!(segment.slice(2 * AT_ONCE as u64 - 1, 4).unwrap(), "\u{7}end");
    }

    #[test]
    fn a_view_is_not_a_copy() {
        let dir = tempfile::tempdir().unwrap();
        let segment = Segment::create(&dir.path().join("segment"), 4096, 4096).unwrap();
        let view = segment.slice(100, 5).unwrap();
        assert_eq!(view.as_ptr(), segment.shared.mapping.as_ptr().wrapping_add(100));
    }
}
