//! Linux system calls that make file access and timers faster or more predictable. `portable.rs`
//! contains the fallback for each function.

use std::ffi::{CString, c_int};
use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::LazyLock;

use memmap2::{Advice, MmapRaw};

/// Whether this build uses the portable fallbacks.
pub(crate) const IS_PORTABLE: bool = false;

/// Allocates disk blocks for `len` bytes at `from`, and extends the file if necessary. Returns
/// `Unsupported` if the file system cannot reserve space.
pub(crate) fn allocate(file: &File, from: i64, len: i64) -> io::Result<()> {
    loop {
        // SAFETY: the call takes no pointers, and the descriptor is open while `file` is borrowed.
        match unsafe { libc::posix_fallocate(file.as_raw_fd(), from, len) } {
            0 => return Ok(()),
            libc::EINTR => {}
            // glibc emulates the call on such a file system, but musl does not.
            libc::EOPNOTSUPP => return Err(io::ErrorKind::Unsupported.into()),
            code => return Err(io::Error::from_raw_os_error(code)),
        }
    }
}

/// Makes `range` of a mapped file durable.
pub(crate) fn sync_range(_file: &File, mapping: &MmapRaw, range: Range<usize>) -> io::Result<()> {
    // This calls `msync` with MS_SYNC, which on Linux is an `fdatasync` of only these pages.
    mapping.flush_range(range.start, range.len())
}

/// Starts writing the dirty pages of `range` to the device.
pub(crate) fn start_write_back(file: &File, range: Range<usize>) -> io::Result<()> {
    sync_file_range(file, range, libc::SYNC_FILE_RANGE_WRITE)
}

/// Waits until the device has received the dirty pages of `range`, which does not make them
/// durable.
pub(crate) fn finish_write_back(file: &File, range: Range<usize>) -> io::Result<()> {
    let wait = libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    sync_file_range(file, range, libc::SYNC_FILE_RANGE_WRITE | wait)
}

fn sync_file_range(file: &File, range: Range<usize>, flags: libc::c_uint) -> io::Result<()> {
    let (from, len) = (range.start as i64, range.len() as i64);
    // SAFETY: the call takes no pointers, and the descriptor is open while `file` is borrowed.
    if unsafe { libc::sync_file_range(file.as_raw_fd(), from, len, flags) } == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    match error.raw_os_error() {
        // The file system does not support range write-back, so the next fsync does all the work.
        Some(libc::ENOSYS | libc::EINVAL | libc::ESPIPE) => Ok(()),
        _ => Err(error),
    }
}

/// Ensures that `SEEK_HOLE` does not report written data as a hole. Linux already includes the page
/// cache in its search.
pub(crate) fn prepare_hole_search(_file: &File) -> io::Result<()> {
    Ok(())
}

/// Opens `path` for I/O that bypasses the page cache.
pub(crate) fn open_direct(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    options.custom_flags(libc::O_DIRECT).open(path)
}

/// Opens `file` again for reads that bypass the page cache, even if it was renamed or deleted.
pub(crate) fn reopen_direct(file: &File) -> io::Result<File> {
    let link = format!("/proc/self/fd/{}", file.as_raw_fd());
    open_direct(OpenOptions::new().read(true), link.as_ref())
}

/// Returns true if overwriting an allocated block below `path` needs no free space. This is false
/// on the copy-on-write file systems btrfs, ZFS and bcachefs.
pub(crate) fn overwrites_in_place(path: &Path) -> bool {
    const COPY_ON_WRITE: [u32; 3] = [0x9123_683e, 0x2fc1_2fc1, 0xca45_1a4e];
    let Ok(path) = CString::new(path.as_os_str().as_bytes()) else { return true };
    // SAFETY: `path` is NUL-terminated and `stats` is a writable `statfs`. All of its fields are
    // integers, so all zeroes is a valid value.
    unsafe {
        let mut stats: libc::statfs = std::mem::zeroed();
        libc::statfs(path.as_ptr(), &mut stats) != 0
            || !COPY_ON_WRITE.contains(&(stats.f_type as u32))
    }
}

/// Returns true if no other descriptor or mapping has the file open. The kernel grants a write
/// lease only in that case.
pub(crate) fn is_sole_opener(file: &File) -> bool {
    /// `F_SETSIG`, which selects the signal that reports a lease break.
    const SET_SIGNAL: c_int = 10;
    // SAFETY: these commands take no pointers, and the descriptor is open while `file` is borrowed.
    let set = |command, value: c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, value) == 0 };
    // SIGURG is ignored by default, whereas the default lease signal, SIGIO, would kill the
    // process.
    set(SET_SIGNAL, libc::SIGURG)
        && set(libc::F_SETLEASE, libc::F_WRLCK)
        && set(libc::F_SETLEASE, libc::F_UNLCK)
}

/// Faults in the pages of `range` with one system call. Returns false if the kernel lacks the call,
/// which was added in Linux 5.14.
pub(crate) fn populate(mapping: &MmapRaw, range: Range<usize>) -> bool {
    let populated = mapping.advise_range(Advice::PopulateRead, range.start, range.len());
    !populated.is_err_and(|error| error.raw_os_error() == Some(libc::EINVAL))
}

/// Reads the bytes at `offset` up to the first page that is not cached, and returns their number.
/// Returns `Unsupported` if the kernel or the file system cannot read without blocking.
pub(crate) fn read_cached(file: &File, into: &mut [u8], offset: u64) -> io::Result<usize> {
    let part = libc::iovec { iov_base: into.as_mut_ptr().cast(), iov_len: into.len() };
    let offset = libc::off_t::try_from(offset).map_err(io::Error::other)?;
    // SAFETY: `part` describes `into`, which is borrowed for the duration of the call.
    let read = unsafe { libc::preadv2(file.as_raw_fd(), &part, 1, offset, libc::RWF_NOWAIT) };
    usize::try_from(read).map_err(|_| {
        let error = io::Error::last_os_error();
        match error.raw_os_error() {
            Some(libc::EOPNOTSUPP | libc::ENOSYS | libc::EINVAL | libc::EPERM) => {
                io::ErrorKind::Unsupported.into()
            }
            _ => error,
        }
    })
}

/// Evicts the clean, unmapped pages of `range` from the page cache.
pub(crate) fn evict(file: &File, range: Range<usize>) {
    let (from, len) = (range.start as i64, range.len() as i64);
    // SAFETY: the call takes no pointers, and the descriptor is open while `file` is borrowed.
    let _ = unsafe { libc::posix_fadvise(file.as_raw_fd(), from, len, libc::POSIX_FADV_DONTNEED) };
}

/// Requests huge pages of `page_len` bytes for `range`. Returns false if the kernel has no huge
/// pages of that size. With 64 KiB base pages, for example, a huge page is 512 MiB.
pub(crate) fn advise_huge_pages(mapping: &MmapRaw, range: Range<usize>, page_len: usize) -> bool {
    static HUGE_PAGE_LEN: LazyLock<Option<usize>> = LazyLock::new(|| {
        let len = std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/hpage_pmd_size");
        len.ok()?.trim().parse().ok()
    });
    *HUGE_PAGE_LEN == Some(page_len)
        && mapping.advise_range(Advice::HugePage, range.start, range.len()).is_ok()
}

/// Sets this thread's time slice, in nanoseconds, and returns the previous value. The nice value is
/// unchanged. Returns `None` if the kernel rejects the request or the thread has another scheduling
/// policy.
pub(crate) fn replace_time_slice(slice: u64) -> Option<u64> {
    // SAFETY: the structure contains only integers, and its size is passed to the kernel.
    unsafe {
        let mut own: libc::sched_attr = std::mem::zeroed();
        let is_usual =
            libc::syscall(libc::SYS_sched_getattr, 0, &raw mut own, size_of_val(&own), 0) == 0
                && own.sched_policy == libc::SCHED_OTHER as u32;
        let before = std::mem::replace(&mut own.sched_runtime, slice);
        (is_usual && libc::syscall(libc::SYS_sched_setattr, 0, &raw const own, 0) == 0)
            .then_some(before)
    }
}

/// Creates a descriptor that becomes readable when the wall clock reaches `at_ms` or is set.
pub(crate) fn wall_clock_timer(at_ms: u64) -> io::Result<OwnedFd> {
    // SAFETY: the call takes no pointers, and the returned descriptor has no other owner.
    let timer = unsafe {
        match libc::timerfd_create(libc::CLOCK_REALTIME, libc::TFD_NONBLOCK | libc::TFD_CLOEXEC) {
            -1 => return Err(io::Error::last_os_error()),
            descriptor => OwnedFd::from_raw_fd(descriptor),
        }
    };
    let (tv_sec, tv_nsec) =
        ((at_ms / 1000).cast_signed(), (at_ms % 1000 * 1_000_000).cast_signed());
    let once = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    let when = libc::itimerspec { it_interval: once, it_value: libc::timespec { tv_sec, tv_nsec } };
    let flags = libc::TFD_TIMER_ABSTIME | libc::TFD_TIMER_CANCEL_ON_SET;
    // SAFETY: the descriptor is open, `when` is live, and the old-value pointer may be null.
    match unsafe { libc::timerfd_settime(timer.as_raw_fd(), flags, &when, std::ptr::null_mut()) } {
        0 => Ok(timer),
        _ => Err(io::Error::last_os_error()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_range_write_back_is_not_an_error() {
        finish_write_back(&File::open("/dev/null").unwrap(), 0..4096).unwrap();
    }
}
