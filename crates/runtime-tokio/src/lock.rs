//! Exclusive file locks, and identification of the lock holder.
//!
//! These are open file description (OFD) locks. They exclude a second open by this or any other
//! process, including a Java broker on the same store, whose `FileChannel.tryLock` uses the
//! compatible POSIX record lock. The kernel does not report the holder of an OFD lock, so the
//! holder writes its process id into the file.

use std::fs::{File, TryLockError};
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::path::Path;

use crate::{permissions, platform};

/// Acquires the lock, which is held until the returned file is dropped.
pub(crate) fn take(path: &Path) -> io::Result<File> {
    if path.is_dir() {
        return take_directory(path);
    }
    let mut file = permissions::private(path)
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)?;
    let mut request = whole_file();
    match control(&file, libc::F_OFD_SETLK, &mut request) {
        Ok(()) => {}
        Err(error) if is_held(&error) => {
            let refusal = format!("{} holds the lock", holder(&mut file));
            return Err(io::Error::new(io::ErrorKind::WouldBlock, refusal));
        }
        Err(error) => return Err(error),
    }
    // The process id is only informative, and a full disk must not prevent the lock.
    let pid = format!("{}\n", std::process::id());
    let _ = file.set_len(0).and_then(|()| file.write_all(pid.as_bytes()));
    Ok(file)
}

/// Locks a directory. Byte-range locks need a file that is open for writing, so this uses `flock`,
/// which excludes this and other processes but not a Java broker.
fn take_directory(path: &Path) -> io::Result<File> {
    let directory = File::open(path)?;
    match directory.try_lock() {
        Ok(()) => Ok(directory),
        Err(TryLockError::WouldBlock) => {
            Err(io::Error::new(io::ErrorKind::WouldBlock, "another process holds the lock"))
        }
        // Some network file systems cannot lock directories.
        Err(TryLockError::Error(error)) => {
            tracing::warn!(
                path = %path.display(),
                %error,
                "failed to lock the directory; make sure that no other broker uses it"
            );
            Ok(directory)
        }
    }
}

/// Describes the holder of the lock, or returns `None` if it is free. The file need not be
/// writable, and is not modified.
pub(crate) fn held_by(path: &Path) -> io::Result<Option<String>> {
    let mut file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let mut request = whole_file();
    control(&file, libc::F_OFD_GETLK, &mut request)?;
    let is_free = request.l_type == libc::F_UNLCK as libc::c_short;
    Ok(if is_free { None } else { Some(holder(&mut file)) })
}

fn is_held(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EAGAIN | libc::EACCES))
}

/// Describes the holder of the lock on a best-effort basis.
fn holder(file: &mut File) -> String {
    let mut request = whole_file();
    let asked = control(file, libc::F_OFD_GETLK, &mut request);
    let mut written = String::new();
    let pid = match (asked, request.l_pid) {
        (Ok(()), pid @ 1..) => Some(pid),
        _ => file.read_to_string(&mut written).ok().and_then(|_| written.trim().parse().ok()),
    };
    let Some(pid) = pid else { return "another process".to_owned() };
    match platform::process_name(pid) {
        Some(name) => format!("process {pid} ({name})"),
        None => format!("process {pid}"),
    }
}

/// Builds a write lock request for the whole file, including future growth.
fn whole_file() -> libc::flock {
    libc::flock {
        l_type: libc::F_WRLCK as libc::c_short,
        l_whence: libc::SEEK_SET as libc::c_short,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    }
}

fn control(file: &File, command: libc::c_int, lock: &mut libc::flock) -> io::Result<()> {
    #[expect(
        unsafe_code,
        reason = "std only offers flock(2), which a Java broker does not observe"
    )]
    // SAFETY: the descriptor is open while `file` is borrowed, and both commands used here access
    // only the `flock` that `lock` points to.
    let result = unsafe { libc::fcntl(file.as_raw_fd(), command, std::ptr::from_mut(lock)) };
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_conflict_names_the_holding_process() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        let first = take(&path).unwrap();
        let refused = take(&path).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::WouldBlock);
        let pid = std::process::id().to_string();
        assert!(refused.to_string().contains(&pid), "{refused}");
        assert!(held_by(&path).unwrap().is_some_and(|holder| holder.contains(&pid)));
        drop(first);
        assert_eq!(held_by(&path).unwrap(), None);
        take(&path).unwrap();
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_file_that_cannot_grow_is_still_locked() {
        #[expect(unsafe_code, reason = "std cannot create or seal a memory file")]
        // SAFETY: the name is NUL-terminated, and `file` is the only owner of the new descriptor.
        let file = unsafe {
            let descriptor = libc::memfd_create(c"lock".as_ptr(), libc::MFD_ALLOW_SEALING);
            assert_eq!(libc::fcntl(descriptor, libc::F_ADD_SEALS, libc::F_SEAL_GROW), 0);
            <File as std::os::fd::FromRawFd>::from_raw_fd(descriptor)
        };
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        let _held = take(path.as_ref()).unwrap();
        assert_eq!(take(path.as_ref()).unwrap_err().kind(), io::ErrorKind::WouldBlock);
    }
}
