//! Fallbacks for the Linux system calls in `optimized.rs`. They keep the durability guarantees and
//! omit the optimizations.

use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

use memmap2::MmapRaw;

/// Whether this build uses the portable fallbacks.
pub(crate) const IS_PORTABLE: bool = true;

/// Returns `Unsupported`. `F_PREALLOCATE` on macOS cannot allocate a range within a file, and APFS
/// is a copy-on-write file system, on which a reservation does not guarantee that a write succeeds.
pub(crate) fn allocate(_file: &File, _from: i64, _len: i64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Makes the whole file durable. On macOS, the standard library uses `F_FULLFSYNC` for this,
/// because `fsync` and `msync` leave the data in the device's volatile cache.
pub(crate) fn sync_range(file: &File, _mapping: &MmapRaw, _range: Range<usize>) -> io::Result<()> {
    file.sync_data()
}

/// Does nothing, so the next fsync writes the pages.
pub(crate) fn start_write_back(_file: &File, _range: Range<usize>) -> io::Result<()> {
    Ok(())
}

/// Does nothing, so the next fsync writes the pages.
pub(crate) fn finish_write_back(_file: &File, _range: Range<usize>) -> io::Result<()> {
    Ok(())
}

/// Writes the file's dirty pages, because APFS can report unwritten data as a hole. Unlike
/// `F_FULLFSYNC`, a plain `fsync` does not wait for the device's cache.
pub(crate) fn prepare_hole_search(file: &File) -> io::Result<()> {
    loop {
        // SAFETY: the call takes no pointers, and the descriptor is open while `file` is borrowed.
        if unsafe { libc::fsync(file.as_raw_fd()) } == 0 {
            return Ok(());
        }
        let error = io::Error::last_os_error();
        match error.raw_os_error() {
            Some(libc::EINTR) => {}
            // A read-only file system has no dirty pages.
            Some(libc::EROFS | libc::EINVAL) => return Ok(()),
            _ => return Err(error),
        }
    }
}

/// Returns `Unsupported`, so that the caller uses the page cache.
pub(crate) fn open_direct(_options: &mut OpenOptions, _path: &Path) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns `Unsupported`, so that the caller uses the page cache.
pub(crate) fn reopen_direct(_file: &File) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns false, because blocks are never reserved.
pub(crate) fn overwrites_in_place(_path: &Path) -> bool {
    false
}

/// Returns false, because other openers cannot be detected.
pub(crate) fn is_sole_opener(_file: &File) -> bool {
    false
}

/// Returns false, so that the caller faults in each page.
pub(crate) fn populate(_mapping: &MmapRaw, _range: Range<usize>) -> bool {
    false
}

/// Does nothing, so the kernel evicts the pages when it needs memory.
pub(crate) fn evict(_file: &File, _range: Range<usize>) {}

/// Returns `Unsupported`, because only Linux can read a file without blocking.
pub(crate) fn read_cached(_file: &File, _into: &mut [u8], _offset: u64) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns false, because huge pages are unavailable.
pub(crate) fn advise_huge_pages(_: &MmapRaw, _range: Range<usize>, _page_len: usize) -> bool {
    false
}

/// Returns `None`, because time slices cannot be changed.
pub(crate) fn replace_time_slice(_slice: u64) -> Option<u64> {
    None
}

/// Returns `Unsupported`, so that the caller uses a monotonic timer.
pub(crate) fn wall_clock_timer(_at_ms: u64) -> io::Result<OwnedFd> {
    Err(io::ErrorKind::Unsupported.into())
}
