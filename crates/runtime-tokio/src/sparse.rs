//! A sparse file with positional I/O, for files that have a large fixed length but are mostly
//! empty.
//!
//! The file is not mapped, for two reasons. On a full disk, writing to a mapped hole raises SIGBUS,
//! whereas a write call returns an error. The kernel also limits a process to about 65,000
//! mappings.

use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use crate::file::{BackingFile, write_parts};
use crate::memory::{self, Advice};
use crate::open_file::OpenFile;
use crate::{direct_read, platform};

/// A sparse file. Clones share the descriptor.
#[derive(Clone)]
pub(crate) struct Sparse {
    file: Arc<OpenFile>,
    len: u64,
    /// Set if the file system cannot tell whether a read would block, as on tmpfs.
    lacks_cached_reads: Arc<AtomicBool>,
}

impl Sparse {
    fn new(file: File, len: u64) -> Self {
        Self { file: Arc::new(OpenFile::new(file)), len, lacks_cached_reads: Arc::default() }
    }

    /// Creates a zero-filled file without allocating blocks. Removes the file on failure.
    pub(crate) fn create(path: &Path, len: u64) -> io::Result<Self> {
        let file =
            crate::permissions::private(path).read(true).write(true).create_new(true).open(path)?;
        file.set_len(len).inspect_err(|_| {
            // Ignore a cleanup failure, because the original error is more informative.
            let _ = std::fs::remove_file(path);
        })?;
        Ok(Self::new(file, len))
    }

    /// Opens an existing file at its current length. Falls back to read-only if the file is not
    /// writable.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let both = OpenOptions::new().read(true).write(true).open(path);
        let file = match both {
            Err(error) if is_read_only(&error) => File::open(path)?,
            both => both?,
        };
        let len = file.metadata()?.len();
        Ok(Self::new(file, len))
    }

    fn check_range(&self, offset: u64, len: usize) -> io::Result<()> {
        match offset.checked_add(len as u64) {
            Some(end) if end <= self.len => Ok(()),
            _ => Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("{len} bytes at {offset} extend past the segment's end at {}", self.len),
            )),
        }
    }
}

impl BackingFile for Sparse {
    fn len(&self) -> u64 {
        self.len
    }

    fn write_at(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        let len = parts.iter().map(|part| part.len()).sum();
        self.check_range(offset, len)?;
        write_parts(&self.file, offset, parts)
    }

    fn slice(&self, offset: u64, len: u64) -> io::Result<Bytes> {
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        self.check_range(offset, len)?;
        let mut bytes = vec![0; len];
        match self.file.read_exact_at(&mut bytes, offset) {
            Ok(()) => Ok(bytes.into()),
            Err(_) => direct_read::read(&self.file, offset, len),
        }
    }

    fn slice_if_loaded(&self, offset: u64, len: u64) -> Option<io::Result<Bytes>> {
        let buffer_len = usize::try_from(len).unwrap_or(usize::MAX);
        if let Err(error) = self.check_range(offset, buffer_len) {
            return Some(Err(error));
        }
        if !self.lacks_cached_reads.load(Ordering::Relaxed) {
            let mut bytes = vec![0; buffer_len];
            match platform::read_cached(&self.file, &mut bytes, offset) {
                Ok(read) if read == buffer_len => return Some(Ok(bytes.into())),
                Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                    self.lacks_cached_reads.store(true, Ordering::Relaxed);
                }
                // The blocking read reports any error.
                _ => return None,
            }
        }
        Some(self.slice(offset, len))
    }

    /// Blocks until the whole file is durable, because the kernel cannot fsync only a range.
    fn sync(&self, range: Range<u64>) -> io::Result<()> {
        let len = range.end.saturating_sub(range.start);
        self.check_range(range.start, usize::try_from(len).unwrap_or(usize::MAX))?;
        if range.is_empty() { Ok(()) } else { self.file.sync_data() }
    }

    fn data_end(&self) -> io::Result<u64> {
        memory::data_end(&self.file, self.len)
    }

    // The file is not mapped, so memory advice does not apply.

    fn advise(&self, _advice: Advice, _range: Range<u64>) {}

    fn is_loaded(&self, _range: Range<u64>) -> bool {
        true
    }

    fn pin(&self, _pinned: bool) -> io::Result<()> {
        Ok(())
    }
}

fn is_read_only(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn holes_use_no_space_and_data_end_covers_the_data() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("sparse");
        let sparse = Sparse::create(&path, 1 << 30).unwrap();
        assert_eq!(sparse.data_end().unwrap(), 0);
        sparse.write_at(1 << 20, &[b"a", b"b"]).unwrap();
        assert_eq!(sparse.slice((1 << 20) - 1, 4).unwrap()[..], *b"\0ab\0");
        assert!((1 << 20) + 2 <= sparse.data_end().unwrap());
        assert!(std::fs::metadata(&path).unwrap().blocks() * 512 < 1 << 29);
        assert_eq!(Sparse::open(&path).unwrap().len(), 1 << 30);
    }

    #[test]
    fn written_bytes_are_read_without_blocking() {
        let dir = tempfile::tempdir().unwrap();
        let sparse = Sparse::create(&dir.path().join("sparse"), 8192).unwrap();
        sparse.write_at(4095, &[b"ab"]).unwrap();
        assert_eq!(sparse.slice_if_loaded(4095, 2).unwrap().unwrap()[..], *b"ab");
        let past_end = sparse.slice_if_loaded(8191, 2).unwrap().unwrap_err();
        assert_eq!(past_end.kind(), io::ErrorKind::InvalidInput);
    }
}
