//! Directory operations and file system statistics.

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use runtime::DiskSpace;

use crate::{permissions, platform};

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
    match permissions::create_directory(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => {}
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            return Err(io::Error::from_raw_os_error(libc::ENOTDIR));
        }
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

/// Returns the total and available space of the file system that contains `path`.
pub(crate) fn space(path: &Path) -> io::Result<DiskSpace> {
    let (block, counts) = platform::block_counts(&CString::new(path.as_os_str().as_bytes())?)?;
    Ok(in_bytes(block, counts))
}

/// Computes the space as `df` does: reserved blocks count as neither used nor free. Counting them
/// as used could make a half-empty disk look full and cause messages to be deleted.
fn in_bytes(block: u64, [total, free, available]: [u64; 3]) -> DiskSpace {
    let used = total.saturating_sub(free);
    DiskSpace { total: block * (used + available), available: block * available }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_blocks_do_not_count_as_used() {
        // 210 blocks are used, and 640 of the 790 free blocks are reserved.
        let space = in_bytes(4096, [1_000, 790, 150]);
        assert_eq!(space, DiskSpace { total: 360 * 4096, available: 150 * 4096 });
    }
}
