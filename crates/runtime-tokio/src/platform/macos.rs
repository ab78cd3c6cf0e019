//! The macOS form of the queries and calls that have no portable form. `linux.rs` has the same
//! functions.

use std::ffi::{CStr, CString, OsStr, c_int};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// The `si_code` values of a SIGBUS that is caused by an unreadable page of a mapped file. The
/// kernel does not reliably distinguish this cause from a misaligned access.
pub(crate) const UNREADABLE_PAGE_CODES: &[c_int] = &[libc::BUS_ADRERR, libc::BUS_ADRALN];

/// Returns a pointer to the program counter in a signal handler's `context`.
///
/// # Safety
/// `context` must be the context that the kernel passed to the running handler.
pub(crate) unsafe fn program_counter(context: *mut libc::ucontext_t) -> *mut usize {
    // SAFETY: the caller guarantees that `context` is valid, and so are the registers that it
    // points to.
    let registers = unsafe { &mut (*(*context).uc_mcontext).__ss };
    #[cfg(target_arch = "x86_64")]
    let counter = &raw mut registers.__rip;
    #[cfg(target_arch = "aarch64")]
    let counter = &raw mut registers.__pc;
    counter.cast()
}

/// Makes all writes to the file system that contains `directory` durable.
pub(crate) fn sync_file_system(directory: &File) -> io::Result<()> {
    const SYNC_VOLUME_FULLSYNC: c_int = 0x01;
    const SYNC_VOLUME_WAIT: c_int = 0x02;
    // SAFETY: this is the declaration in `unistd.h`, and the function takes no pointers.
    unsafe extern "C" {
        safe fn fsync_volume_np(descriptor: c_int, flags: c_int) -> c_int;
    }
    // The function returns the error number and does not set `errno`.
    match fsync_volume_np(directory.as_raw_fd(), SYNC_VOLUME_FULLSYNC | SYNC_VOLUME_WAIT) {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(code)),
    }
}

/// Returns a file's birth time in nanoseconds since the Unix epoch, if its file system records it.
pub(crate) fn birth_time(file: &File) -> Option<u128> {
    let created = file.metadata().ok()?.created().ok()?;
    Some(created.duration_since(std::time::UNIX_EPOCH).ok()?.as_nanos())
}

/// Returns the block size of the file system that contains `path`, and its total, free and
/// available blocks. `statvfs` is unsuitable, because its counts have only 32 bits on macOS.
pub(crate) fn block_counts(path: &CStr) -> io::Result<(u64, [u64; 3])> {
    let stats = statfs(path)?;
    Ok((stats.f_bsize.into(), [stats.f_blocks, stats.f_bfree, stats.f_bavail]))
}

/// Returns the type of the file system that contains `path`, which must be canonical.
pub(crate) fn file_system_type(path: &Path) -> io::Result<String> {
    let name = statfs(&CString::new(path.as_os_str().as_bytes())?)?.f_fstypename;
    Ok(String::from_utf8_lossy(until_nul(&name.map(i8::cast_unsigned))).into_owned())
}

fn statfs(path: &CStr) -> io::Result<libc::statfs> {
    // SAFETY: `path` is NUL-terminated and `stats` is a writable `statfs`. All of its fields are
    // integers, so all zeroes is a valid value.
    unsafe {
        let mut stats: libc::statfs = std::mem::zeroed();
        match libc::statfs(path.as_ptr(), &mut stats) {
            0 => Ok(stats),
            _ => Err(io::Error::last_os_error()),
        }
    }
}

/// Returns true if file names in the volume that contains `path` are case-insensitive.
pub(crate) fn ignores_case(path: &CStr) -> bool {
    // SAFETY: `path` is NUL-terminated.
    unsafe { libc::pathconf(path.as_ptr(), libc::_PC_CASE_SENSITIVE) == 0 }
}

/// Returns the current path of an open file.
pub(crate) fn path_of(file: &File) -> io::Result<PathBuf> {
    let mut path = [0_u8; libc::PATH_MAX as usize];
    // SAFETY: `F_GETPATH` writes at most `PATH_MAX` bytes, and the descriptor is open while `file`
    // is borrowed.
    match unsafe { libc::fcntl(file.as_raw_fd(), libc::F_GETPATH, path.as_mut_ptr()) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(OsStr::from_bytes(until_nul(&path)).into()),
    }
}

/// Returns the command name of a process.
pub(crate) fn process_name(pid: libc::pid_t) -> Option<String> {
    let mut name = [0_u8; 256];
    // SAFETY: the call writes at most `name.len()` bytes.
    let len = unsafe { libc::proc_name(pid, name.as_mut_ptr().cast(), name.len() as u32) };
    (len > 0).then(|| String::from_utf8_lossy(until_nul(&name)).into_owned())
}

/// Returns an identifier that changes at every boot.
pub(crate) fn boot_id() -> Option<String> {
    let id = sysctl::<64>(c"kern.bootsessionuuid")?;
    Some(String::from_utf8_lossy(until_nul(&id)).into_owned())
}

/// Returns the highest soft limit on open files that the kernel accepts. The hard limit is usually
/// infinite, but the kernel has its own maximum per process.
pub(crate) fn open_files_max(hard_limit: u64) -> u64 {
    /// `OPEN_MAX` in `sys/syslimits.h`.
    const OPEN_MAX: u32 = 10_240;
    hard_limit.min(sysctl(c"kern.maxfilesperproc").map_or(OPEN_MAX, u32::from_ne_bytes).into())
}

/// Returns `None`, because macOS has no control groups.
pub(crate) fn memory_limit() -> Option<u64> {
    None
}

/// Returns `Unsupported`, because the time service of macOS has no public status query.
pub(crate) fn is_clock_synchronized() -> io::Result<bool> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "the query is not supported on macOS"))
}

/// Returns the value of a kernel variable, padded with zeros.
fn sysctl<const LEN: usize>(name: &CStr) -> Option<[u8; LEN]> {
    let (mut value, mut len) = ([0_u8; LEN], LEN);
    let no_new_value = std::ptr::null_mut();
    // SAFETY: `name` is NUL-terminated, and the call writes at most `len` bytes to `value`.
    let result = unsafe {
        libc::sysctlbyname(name.as_ptr(), value.as_mut_ptr().cast(), &mut len, no_new_value, 0)
    };
    (result == 0).then_some(value)
}

fn until_nul(bytes: &[u8]) -> &[u8] {
    CStr::from_bytes_until_nul(bytes).map_or(bytes, CStr::to_bytes)
}
