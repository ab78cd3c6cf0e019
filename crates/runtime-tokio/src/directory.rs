//! Directory operations and file system statistics.

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use runtime::{DiskSpace, Entry, EntryKind};

/// Durably creates the directory and any missing parents.
pub(crate) fn create(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let above = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    create(above)?;
    match std::fs::create_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => {}
        result => result?,
    }
    sync(above)
}

/// Returns `path` or its nearest existing ancestor, which identifies the file system that contains
/// or would contain `path`.
pub(crate) fn existing(path: &Path) -> &Path {
    path.ancestors().find(|path| path.exists()).unwrap_or(Path::new("/"))
}

/// Fsyncs a directory, which makes its entries durable.
pub(crate) fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Lists a directory. Returns an empty list if it does not exist.
pub(crate) fn list(path: &Path) -> io::Result<Vec<Entry>> {
    let names = match std::fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        names => names?,
    };
    let mut entries = Vec::new();
    for name in names {
        let name = name?;
        let metadata = match name.metadata() {
            // The entry was removed after it was listed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            metadata => metadata?,
        };
        let (kind, len) = match metadata.is_dir() {
            true => (EntryKind::Directory, 0),
            false => (EntryKind::File, metadata.len()),
        };
        entries.push(Entry { name: name.file_name().to_string_lossy().into_owned(), kind, len });
    }
    Ok(entries)
}

/// Lists a directory recursively, with paths relative to it. Returns an empty list if it does not
/// exist.
pub(crate) fn walk(path: &Path) -> io::Result<Vec<Entry>> {
    let mut found = Vec::new();
    let mut above = vec![(String::new(), path.to_owned())];
    while let Some((prefix, directory)) = above.pop() {
        for mut entry in list(&directory)? {
            let below = directory.join(&entry.name);
            entry.name.insert_str(0, &prefix);
            if entry.kind == EntryKind::Directory {
                above.push((format!("{}/", entry.name), below));
            }
            found.push(entry);
        }
    }
    Ok(found)
}

/// Flushes the whole file system that contains `directory`.
pub(crate) fn sync_all(directory: &File) -> io::Result<()> {
    #[expect(unsafe_code, reason = "std has no wrapper for syncfs")]
    // SAFETY: the call takes no pointers, and the descriptor is open while `directory` is borrowed.
    match unsafe { libc::syncfs(directory.as_raw_fd()) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Returns the total and available space of the file system that contains `path`.
pub(crate) fn space(path: &Path) -> io::Result<DiskSpace> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let mut stats = MaybeUninit::<libc::statvfs>::zeroed();
    #[expect(unsafe_code, reason = "statvfs has no safe form in std")]
    // SAFETY: `path` is NUL-terminated and `stats` is a writable `statvfs`. All of its fields are
    // integers, so all zeroes is a valid value.
    let stats = unsafe {
        if libc::statvfs(path.as_ptr(), stats.as_mut_ptr()) != 0 {
            return Err(io::Error::last_os_error());
        }
        stats.assume_init()
    };
    Ok(in_bytes(&stats))
}

/// Computes the space as `df` does: reserved blocks count as neither used nor free. Counting them
/// as used could make a half-empty disk look full and cause messages to be deleted.
fn in_bytes(stats: &libc::statvfs) -> DiskSpace {
    let (block, available) = (stats.f_frsize, stats.f_bavail);
    let used = stats.f_blocks.saturating_sub(stats.f_bfree);
    DiskSpace { total: block * (used + available), available: block * available }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_blocks_do_not_count_as_used() {
        // SAFETY: all fields of `statvfs` are integers, so all zeroes is a valid value.
        #[expect(unsafe_code, reason = "libc has no safe constructor for statvfs")]
        let mut stats = unsafe { MaybeUninit::<libc::statvfs>::zeroed().assume_init() };
        (stats.f_frsize, stats.f_blocks) = (4096, 1_000);
        // 210 blocks are used, and 640 of the 790 free blocks are reserved.
        (stats.f_bfree, stats.f_bavail) = (790, 150);
        let space = in_bytes(&stats);
        assert_eq!(space, DiskSpace { total: 360 * 4096, available: 150 * 4096 });
    }
}
