//! What the kernel is told and asked about the memory behind a file.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::LazyLock;

use memmap2::{MmapOptions, MmapRaw};

/// The page of every machine that this is built for; a larger one only makes ranges coarser.
const PAGE: usize = 4096;
/// The largest unit of the page cache. One of them costs the kernel and the device far less than 512 pages.
pub(crate) const HUGE_PAGE: usize = 2 << 20;
/// The kernel keeps a list of differently advised pieces of a mapping: they are at least this long.
const CHUNK: usize = 64 << 20;
/// `MADV_POPULATE_READ`, Linux 5.14.
const POPULATE_READ: libc::c_int = 22;

/// What may be said about a range. All of it is advice: a kernel that knows it not ignores it.
#[derive(Clone, Copy)]
pub(crate) enum Advice {
    /// Read the pages from the device, now.
    Load,
    /// Let go of the pages.
    Release,
}

/// Follows the advice for `range` of the mapping, which is within it.
pub(crate) fn advise(mapping: &MmapRaw, file: &File, advice: Advice, range: Range<usize>) {
    let start = range.start / PAGE * PAGE;
    let len = range.end - start;
    let code = match advice {
        Advice::Load => POPULATE_READ,
        Advice::Release => libc::MADV_DONTNEED,
    };
    // Whoever asks says for how much. The kernel's own read-ahead, which every touch of the mapping sets
    // off, would go on: 8 MiB that are not even written yet take the processor for 20 ms, and are kept in
    // pieces of 2 MiB, of which a sync writes all for one message.
    let ours = start / CHUNK * CHUNK;
    let ours_len = (range.end.div_ceil(CHUNK) * CHUNK).min(mapping.len()) - ours;
    #[expect(unsafe_code, reason = "memmap2 does not offer these")]
    // SAFETY: the ranges are whole pages of a live shared mapping of a file, or end where it ends.
    // None of these changes what it shows: populating faults pages in, RANDOM and WILLNEED are
    // about reading ahead, DONTNEED of a shared file mapping only drops this process' page table
    // entries (what was written through them stays written), and fadvise of it drops clean pages
    // of the cache.
    unsafe {
        if matches!(advice, Advice::Load) {
            let from = mapping.as_mut_ptr().add(ours).cast();
            let _ = libc::madvise(from, ours_len, libc::MADV_RANDOM);
            let (start, len) = (start as libc::off_t, len as libc::off_t);
            let _ = libc::posix_fadvise(file.as_raw_fd(), start, len, libc::POSIX_FADV_WILLNEED);
        }
        let _ = libc::madvise(mapping.as_mut_ptr().add(start).cast(), len, code);
        if matches!(advice, Advice::Release) {
            let (start, len) = (start as libc::off_t, len as libc::off_t);
            let _ = libc::posix_fadvise(file.as_raw_fd(), start, len, libc::POSIX_FADV_DONTNEED);
        }
    }
}

/// Reads `range` of a file into the page cache, and nothing after it.
pub(crate) fn load(path: &Path, range: Range<usize>) -> io::Result<()> {
    let file = File::open(path)?;
    let mapping = MmapOptions::new().map_raw_read_only(&file)?;
    if range.end <= mapping.len() {
        advise(&mapping, &file, Advice::Load, range);
    }
    Ok(())
}

/// Asks that a touch of the mapping from `from` on makes one huge page and no more. False if the kernel has none.
pub(crate) fn use_huge_pages(mapping: &MmapRaw, from: usize) -> bool {
    // With pages of 64 KiB a huge one has 512 MiB.
    static FITS: LazyLock<bool> = LazyLock::new(|| {
        let len = std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/hpage_pmd_size");
        len.is_ok_and(|len| len.trim().parse() == Ok(HUGE_PAGE))
    });
    let advise = |advice| mapping.advise_range(advice, from, mapping.len() - from).is_ok();
    *FITS && advise(memmap2::Advice::HugePage) && advise(memmap2::Advice::Random)
}

/// A mapping through which the page cache is given huge pages of a file. It is not the readers': with this
/// advice the kernel does not count a read as a use, and evicts those pages first.
pub(crate) struct HugePages(MmapRaw);

impl HugePages {
    /// `None` if the kernel has none.
    pub(crate) fn of(file: &File) -> Option<Self> {
        let mapping = MmapOptions::new().map_raw_read_only(file).ok()?;
        use_huge_pages(&mapping, 0).then_some(Self(mapping))
    }

    /// Loads `range`, which is whole huge pages, and leaves them unmapped.
    pub(crate) fn load(&self, range: Range<usize>) {
        assert!(range.end <= self.0.len(), "the range is within the file");
        for code in [POPULATE_READ, libc::MADV_DONTNEED] {
            #[expect(unsafe_code, reason = "memmap2 has no safe form of the second")]
            // SAFETY: the range is within a live shared mapping of a file, which nobody reads.
            let _ = unsafe {
                libc::madvise(self.0.as_mut_ptr().add(range.start).cast(), range.len(), code)
            };
        }
    }
}

/// Keeps the pages of these bytes in memory until they are unmapped.
pub(crate) fn pin(bytes: &[u8]) -> io::Result<()> {
    #[expect(unsafe_code, reason = "std cannot lock memory")]
    // SAFETY: the range is a live one, and locking its pages changes none of their bytes. Pages
    // that are shared with other memory of this process stay in memory, too.
    let answer = unsafe { libc::mlock(bytes.as_ptr().cast(), bytes.len()) };
    if answer == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Whether every page of `range` is in memory; true when the kernel does not say.
pub(crate) fn is_loaded(mapping: &MmapRaw, range: Range<usize>) -> bool {
    /// So many pages are asked for at once.
    const AT_ONCE: usize = 256;
    let mut start = range.start / PAGE * PAGE;
    while start < range.end {
        let len = (range.end - start).min(AT_ONCE * PAGE);
        let mut present = [0_u8; AT_ONCE];
        #[expect(unsafe_code, reason = "mincore has no safe form")]
        // SAFETY: the pages are within a live mapping, and `present` has a byte for each of them.
        let answered = unsafe {
            let from = mapping.as_mut_ptr().add(start).cast();
            libc::mincore(from, len, present.as_mut_ptr()) == 0
        };
        if answered && present[..len.div_ceil(PAGE)].iter().any(|page| page & 1 == 0) {
            return false;
        }
        start += AT_ONCE * PAGE;
    }
    true
}

/// The offset behind the last data of a file; `len` where the file system does not tell.
pub(crate) fn data_end(file: &File, len: u64) -> io::Result<u64> {
    let (mut from, mut end) = (0, 0);
    loop {
        let Some(data) = seek(file, from, libc::SEEK_DATA, len)? else { return Ok(end) };
        match seek(file, data, libc::SEEK_HOLE, len)? {
            Some(hole) if hole < len => (from, end) = (hole, hole),
            _ => return Ok(len),
        }
    }
}

/// Where the next data or hole begins; `None` behind the last. The descriptor is used with
/// positions only, so that its own does not matter.
fn seek(file: &File, from: u64, whence: libc::c_int, len: u64) -> io::Result<Option<u64>> {
    let from = libc::off_t::try_from(from).map_err(io::Error::other)?;
    #[expect(unsafe_code, reason = "std cannot ask for holes")]
    // SAFETY: it takes numbers only, and the descriptor is open while `file` is borrowed.
    let found = unsafe { libc::lseek(file.as_raw_fd(), from, whence) };
    if let Ok(found) = u64::try_from(found) {
        return Ok(Some(found));
    }
    match io::Error::last_os_error() {
        error if error.raw_os_error() == Some(libc::ENXIO) => Ok(None),
        // A file system without holes: everything may be data.
        error if error.raw_os_error() == Some(libc::EINVAL) => {
            Ok(if whence == libc::SEEK_DATA { Some(0) } else { Some(len) })
        }
        error => Err(error),
    }
}
