//! The Linux form of the queries and calls that have no portable form. `macos.rs` has the same
//! functions.

use std::ffi::{CStr, c_int};
use std::fs::{File, read_to_string};
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use super::{cgroup, mounts};

/// The `si_code` values of a SIGBUS that is caused by an unreadable page of a mapped file.
pub(crate) const UNREADABLE_PAGE_CODES: &[c_int] = &[libc::BUS_ADRERR];

/// Returns a pointer to the program counter in a signal handler's `context`.
///
/// # Safety
/// `context` must be the context that the kernel passed to the running handler.
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
pub(crate) unsafe fn program_counter(context: *mut libc::ucontext_t) -> *mut usize {
    // SAFETY: the caller guarantees that `context` is valid.
    let registers = unsafe { &mut (*context).uc_mcontext };
    #[cfg(target_arch = "x86_64")]
    let counter = &raw mut registers.gregs[libc::REG_RIP as usize];
    #[cfg(target_arch = "aarch64")]
    let counter = &raw mut registers.pc;
    counter.cast()
}

/// Makes all writes to the file system that contains `directory` durable.
pub(crate) fn sync_file_system(directory: &File) -> io::Result<()> {
    // SAFETY: the call takes no pointers, and the descriptor is open while `directory` is borrowed.
    match unsafe { libc::syncfs(directory.as_raw_fd()) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Returns a file's birth time in nanoseconds since the Unix epoch, if its file system records it.
/// With musl, neither `std` nor `libc` wraps `statx`.
pub(crate) fn birth_time(file: &File) -> Option<u128> {
    const STATX_BTIME: u32 = 0x800;
    #[repr(C)]
    #[derive(Default)]
    struct Statx {
        mask: u32,
        _before: [u32; 19],
        birth_seconds: u64,
        birth_nanos: u32,
        _after: [u64; 20],
    }
    const { assert!(size_of::<Statx>() == 256) };
    let (fd, mut stats) = (file.as_raw_fd(), Statx::default());
    // SAFETY: the path is NUL-terminated, and `stats` is writable and has the kernel's layout.
    let result = unsafe {
        libc::syscall(
            libc::SYS_statx,
            fd,
            c"".as_ptr(),
            libc::AT_EMPTY_PATH,
            STATX_BTIME,
            &raw mut stats,
        )
    };
    (result == 0 && stats.mask & STATX_BTIME != 0)
        .then(|| u128::from(stats.birth_seconds) * 1_000_000_000 + u128::from(stats.birth_nanos))
}

/// Returns the block size of the file system that contains `path`, and its total, free and
/// available blocks.
pub(crate) fn block_counts(path: &CStr) -> io::Result<(u64, [u64; 3])> {
    // SAFETY: `path` is NUL-terminated and `stats` is a writable `statvfs`. All of its fields are
    // integers, so all zeroes is a valid value.
    unsafe {
        let mut stats: libc::statvfs = std::mem::zeroed();
        match libc::statvfs(path.as_ptr(), &mut stats) {
            0 => Ok((stats.f_frsize, [stats.f_blocks, stats.f_bfree, stats.f_bavail])),
            _ => Err(io::Error::last_os_error()),
        }
    }
}

/// Returns the type of the file system that contains `path`, which must be canonical.
pub(crate) fn file_system_type(path: &Path) -> io::Result<String> {
    let mounts = mounts::parse(&std::fs::read("/proc/self/mountinfo")?);
    let mount = mounts::containing(&mounts, path);
    let missing = || io::Error::other(format!("found no mount point for {}", path.display()));
    Ok(mount.ok_or_else(missing)?.kind.clone())
}

/// Returns false, because Linux's native file systems distinguish case by default. A portable build
/// returns true, so that the broker behaves as on the default volume of a Mac.
pub(crate) fn ignores_case(_path: &CStr) -> bool {
    cfg!(feature = "portable")
}

/// Returns the current path of an open file.
pub(crate) fn path_of(file: &File) -> io::Result<PathBuf> {
    std::fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

/// Returns the command name of a process.
pub(crate) fn process_name(pid: libc::pid_t) -> Option<String> {
    Some(read_to_string(format!("/proc/{pid}/comm")).ok()?.trim().to_owned())
}

/// Returns an identifier that changes at every boot.
pub(crate) fn boot_id() -> Option<String> {
    Some(read_to_string("/proc/sys/kernel/random/boot_id").ok()?.trim().to_owned())
}

/// Returns the highest soft limit on open files that the kernel accepts.
pub(crate) fn open_files_max(hard_limit: u64) -> u64 {
    hard_limit
}

/// Returns the memory limit of this process's control group, in bytes.
pub(crate) fn memory_limit() -> Option<u64> {
    let mounts = mounts::parse(&std::fs::read("/proc/self/mountinfo").ok()?);
    cgroup::memory_limit(&read_to_string("/proc/self/cgroup").ok()?, &mounts)
}

/// Returns true if a time service synchronizes the wall clock.
pub(crate) fn is_clock_synchronized() -> io::Result<bool> {
    // SAFETY: all zeroes is a valid `timex`, and with `modes` 0 the call only writes to it.
    unsafe {
        let mut state: libc::timex = std::mem::zeroed();
        match libc::adjtimex(&mut state) {
            -1 => Err(io::Error::last_os_error()),
            _ => Ok(state.status & libc::STA_UNSYNC == 0),
        }
    }
}
