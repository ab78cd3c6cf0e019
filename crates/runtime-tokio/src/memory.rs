//! Page cache hints and queries for mapped files.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::LazyLock;

use memmap2::{MmapOptions, MmapRaw};

/// The page size of all supported platforms. A larger page size only makes ranges coarser.
const PAGE: usize = 4096;
/// The largest unit of the page cache. One huge page costs the kernel and the device far less than
/// 512 small pages.
pub(crate) const HUGE_PAGE: usize = 2 << 20;
/// The granularity of `MADV_RANDOM` advice. It is large because the kernel tracks each differently
/// advised range of a mapping separately.
const CHUNK: usize = 64 << 20;
/// `MADV_POPULATE_READ`, Linux 5.14.
const POPULATE_READ: libc::c_int = 22;

/// A hint about a range of a mapping. A kernel that does not support a hint ignores it.
#[derive(Clone, Copy)]
pub(crate) enum Advice {
    /// Read the pages from the device now.
    Load,
    /// Release the pages.
    Release,
}

/// Applies `advice` to `range`, which must lie within the mapping.
pub(crate) fn advise(mapping: &MmapRaw, file: &File, advice: Advice, range: Range<usize>) {
    let start = range.start / PAGE * PAGE;
    let len = range.end - start;
    let code = match advice {
        Advice::Load => POPULATE_READ,
        Advice::Release => libc::MADV_DONTNEED,
    };
    // Disable the kernel's read-ahead, because the caller specifies the exact range. Otherwise each
    // access to the mapping triggers it: reading 8 MiB of unwritten data costs 20 ms of CPU, and
    // the data is cached in 2 MiB pages that an fsync writes in full for a single message.
    let ours = start / CHUNK * CHUNK;
    let ours_len = (range.end.div_ceil(CHUNK) * CHUNK).min(mapping.len()) - ours;
    #[expect(unsafe_code, reason = "memmap2 does not offer these calls")]
    // SAFETY: the ranges are whole pages of a live shared file mapping, or end at its end. None of
    // these calls changes the contents. Populating faults pages in, and RANDOM and WILLNEED only
    // affect read-ahead. DONTNEED on a shared file mapping only drops this process's page table
    // entries, so written data is kept. `posix_fadvise` only drops clean pages from the cache.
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

/// Reads `range` of a file into the page cache, without read-ahead.
pub(crate) fn load(path: &Path, range: Range<usize>) -> io::Result<()> {
    let file = File::open(path)?;
    let mapping = MmapOptions::new().map_raw_read_only(&file)?;
    if range.end <= mapping.len() {
        advise(&mapping, &file, Advice::Load, range);
    }
    Ok(())
}

/// Advises the kernel to back each access from `from` onward with exactly one huge page. Returns
/// false if huge pages are unavailable.
pub(crate) fn use_huge_pages(mapping: &MmapRaw, from: usize) -> bool {
    // With 64 KiB base pages, a huge page is 512 MiB, which is too large.
    static FITS: LazyLock<bool> = LazyLock::new(|| {
        let len = std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/hpage_pmd_size");
        len.is_ok_and(|len| len.trim().parse() == Ok(HUGE_PAGE))
    });
    let advise = |advice| mapping.advise_range(advice, from, mapping.len() - from).is_ok();
    *FITS && advise(memmap2::Advice::HugePage) && advise(memmap2::Advice::Random)
}

/// A mapping that is used only to load a file into the page cache as huge pages. Readers use a
/// separate mapping, because with this advice the kernel does not count reads as accesses and
/// evicts those pages first.
pub(crate) struct HugePages(MmapRaw);

impl HugePages {
    /// Maps `file`, or returns `None` if huge pages are unavailable.
    pub(crate) fn of(file: &File) -> Option<Self> {
        let mapping = MmapOptions::new().map_raw_read_only(file).ok()?;
        use_huge_pages(&mapping, 0).then_some(Self(mapping))
    }

    /// Loads `range`, which must consist of whole huge pages, and leaves the pages unmapped.
    pub(crate) fn load(&self, range: Range<usize>) {
        assert!(range.end <= self.0.len(), "the range is within the file");
        for code in [POPULATE_READ, libc::MADV_DONTNEED] {
            #[expect(unsafe_code, reason = "memmap2 has no safe form of MADV_DONTNEED")]
            // SAFETY: the range is within a live shared file mapping that is never read.
            let _ = unsafe {
                libc::madvise(self.0.as_mut_ptr().add(range.start).cast(), range.len(), code)
            };
        }
    }
}

/// Locks the pages of `bytes` in memory until they are unmapped.
pub(crate) fn pin(bytes: &[u8]) -> io::Result<()> {
    #[expect(unsafe_code, reason = "std cannot lock memory")]
    // SAFETY: the range is live, and locking pages does not change their contents. Other data on
    // the same pages is also locked.
    let result = unsafe { libc::mlock(bytes.as_ptr().cast(), bytes.len()) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Returns true if every page of `range` is in memory, or if the kernel cannot report it.
pub(crate) fn is_loaded(mapping: &MmapRaw, range: Range<usize>) -> bool {
    /// The number of pages queried per system call.
    const AT_ONCE: usize = 256;
    let mut start = range.start / PAGE * PAGE;
    while start < range.end {
        let len = (range.end - start).min(AT_ONCE * PAGE);
        let mut present = [0_u8; AT_ONCE];
        #[expect(unsafe_code, reason = "mincore has no safe form")]
        // SAFETY: the pages are within a live mapping, and `present` has a byte for each of them.
        let succeeded = unsafe {
            let from = mapping.as_mut_ptr().add(start).cast();
            libc::mincore(from, len, present.as_mut_ptr()) == 0
        };
        if succeeded && present[..len.div_ceil(PAGE)].iter().any(|page| page & 1 == 0) {
            return false;
        }
        start += AT_ONCE * PAGE;
    }
    true
}

/// Returns the end offset of the file's last data extent, or `len` if the file system does not
/// report holes.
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

/// Returns the offset of the next data extent or hole, or `None` past the last one. Moving the file
/// position is harmless, because all I/O on the descriptor is positional.
fn seek(file: &File, from: u64, whence: libc::c_int, len: u64) -> io::Result<Option<u64>> {
    let from = libc::off_t::try_from(from).map_err(io::Error::other)?;
    #[expect(unsafe_code, reason = "std cannot seek to holes")]
    // SAFETY: the call takes no pointers, and the descriptor is open while `file` is borrowed.
    let found = unsafe { libc::lseek(file.as_raw_fd(), from, whence) };
    if let Ok(found) = u64::try_from(found) {
        return Ok(Some(found));
    }
    match io::Error::last_os_error() {
        error if error.raw_os_error() == Some(libc::ENXIO) => Ok(None),
        // The file system does not support holes, so treat the whole file as data.
        error if error.raw_os_error() == Some(libc::EINVAL) => {
            Ok(if whence == libc::SEEK_DATA { Some(0) } else { Some(len) })
        }
        error => Err(error),
    }
}
