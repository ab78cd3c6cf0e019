//! File access: preallocated segments for logs, and small, atomically replaced files for
//! configuration.
//!
//! Paths are `/`-separated strings relative to the node's root. An implementation may also accept
//! absolute paths below directories that were listed when it was opened, which may be on other
//! disks.
//!
//! Writes are not durable by default. A segment's data is durable after [`SegmentFile::sync`], and
//! a small file's data after [`Disk::sync_file`]. A creation, rename or removal is durable only
//! after [`Disk::sync_dir`] on the parent directory.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

use crate::Boxed;

/// The type of a directory entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntryKind {
    /// A file.
    File,
    /// A directory.
    Directory,
}

/// A directory entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// The last component of the entry's path.
    pub name: String,
    /// Whether the entry is a file or a directory.
    pub kind: EntryKind,
    /// The length in bytes, 0 for a directory, or [`Entry::UNKNOWN_LEN`].
    pub len: u64,
}

impl Entry {
    /// The length of an entry that cannot be examined, such as a dangling symbolic link. The entry
    /// is listed as a file, and opening it returns the error.
    pub const UNKNOWN_LEN: u64 = u64::MAX;
}

/// The space of a file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// The used space plus the available space, excluding space reserved for other users.
    pub total: u64,
    /// The space available to this process.
    pub available: u64,
}

/// The interface that a runtime implementation provides for [`Disk`].
pub trait DiskBackend: Send + Sync {
    /// See [`Disk::create_segment`].
    fn create_segment<'a>(&'a self, path: &'a str, len: u64) -> Boxed<'a, io::Result<SegmentFile>>;
    /// See [`Disk::create_growing`]. The default allocates all blocks immediately.
    fn create_growing<'a>(
        &'a self,
        path: &'a str,
        len: u64,
        _allocated: u64,
    ) -> Boxed<'a, io::Result<SegmentFile>> {
        self.create_segment(path, len)
    }
    /// See [`Disk::open_segment`].
    fn open_segment<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<SegmentFile>>;
    /// See [`Disk::open_ring`]. The default uses no ring.
    fn open_ring<'a>(
        &'a self,
        _path: &'a str,
        _directory: &'a str,
        _len: u64,
    ) -> Boxed<'a, io::Result<DiskLock>> {
        Box::pin(std::future::ready(Ok(DiskLock::new(()))))
    }
    /// See [`Disk::create_sparse`].
    fn create_sparse<'a>(&'a self, path: &'a str, len: u64) -> Boxed<'a, io::Result<SegmentFile>>;
    /// See [`Disk::open_sparse`].
    fn open_sparse<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<SegmentFile>>;
    /// See [`Disk::read_ranges`].
    fn read_ranges(&self, ranges: Vec<(String, Range<u64>)>) -> Boxed<'_, Vec<Option<Bytes>>> {
        Box::pin(async move {
            let mut parts = Vec::with_capacity(ranges.len());
            for (path, range) in ranges {
                let file = self.open_sparse(&path).await;
                parts.push(
                    file.and_then(|file| file.slice(range.start, range.end - range.start)).ok(),
                );
            }
            parts
        })
    }
    /// See [`Disk::read`].
    fn read<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<Bytes>>;
    /// See [`Disk::write`].
    fn write<'a>(&'a self, path: &'a str, bytes: &'a [u8]) -> Boxed<'a, io::Result<()>>;
    /// See [`Disk::sync_file`].
    fn sync_file<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<()>>;
    /// See [`Disk::rename`].
    fn rename<'a>(&'a self, from: &'a str, to: &'a str) -> Boxed<'a, io::Result<()>>;
    /// See [`Disk::remove_file`].
    fn remove_file<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<()>>;
    /// See [`Disk::remove_dir`].
    fn remove_dir<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<()>>;
    /// See [`Disk::create_dir`].
    fn create_dir<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<()>>;
    /// See [`Disk::sync_dir`].
    fn sync_dir<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<()>>;
    /// See [`Disk::list`].
    fn list<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<Vec<Entry>>>;
    /// See [`Disk::walk`].
    fn walk<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<Vec<Entry>>>;
    /// See [`Disk::walk_tolerant`]. The default assumes that every entry is readable.
    fn walk_tolerant<'a>(
        &'a self,
        path: &'a str,
        _is_required: fn(&str) -> bool,
    ) -> Boxed<'a, io::Result<Vec<Entry>>> {
        self.walk(path)
    }
    /// See [`Disk::pin_memory`].
    fn pin_memory(&self, bytes: &[u8]) -> io::Result<()>;
    /// See [`Disk::sync_all`].
    fn sync_all(&self) -> Boxed<'_, io::Result<()>>;
    /// See [`Disk::lock`].
    fn lock<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<DiskLock>>;
    /// See [`Disk::lock_holder`].
    fn lock_holder<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<Option<String>>>;
    /// See [`Disk::space`].
    fn space(&self) -> io::Result<DiskSpace>;
    /// See [`Disk::space_at`]. The default assumes a single file system.
    fn space_at(&self, _path: &str) -> io::Result<DiskSpace> {
        self.space()
    }
    /// See [`Disk::boot_id`]. The default returns `None`.
    fn boot_id(&self) -> Option<String> {
        None
    }
    /// See [`Disk::identity`]. The default returns `None`.
    fn identity<'a>(&'a self, _path: &'a str) -> Boxed<'a, io::Result<Option<String>>> {
        Box::pin(std::future::ready(Ok(None)))
    }
    /// See [`Disk::ignores_case`]. The default returns false.
    fn ignores_case(&self) -> bool {
        false
    }
}

/// The interface that a runtime implementation provides for [`SegmentFile`].
#[expect(clippy::len_without_is_empty, reason = "a segment's length is a size, not a count")]
pub trait SegmentBackend: Send + Sync {
    /// See [`SegmentFile::len`].
    fn len(&self) -> u64;
    /// See [`SegmentFile::write_at`].
    fn write_at(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()>;
    /// See [`SegmentFile::append`].
    fn append(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.write_at(offset, parts)
    }
    /// See [`SegmentFile::slice`].
    fn slice(&self, offset: u64, len: u64) -> io::Result<Bytes>;
    /// See [`SegmentFile::prefetch`].
    fn prefetch(&self, _offset: u64, _len: u64) {}
    /// See [`SegmentFile::sync`].
    fn sync(&self, range: Range<u64>) -> Boxed<'_, io::Result<()>>;
    /// See [`SegmentFile::allocated`].
    fn allocated(&self) -> u64 {
        self.len()
    }
    /// See [`SegmentFile::allocate`].
    fn allocate(&self, _to: u64) -> Boxed<'_, io::Result<()>> {
        Box::pin(std::future::ready(Ok(())))
    }
    /// See [`SegmentFile::data_end`].
    fn data_end(&self) -> io::Result<u64>;
    /// See [`SegmentFile::populate`].
    fn populate(&self, range: Range<u64>) -> Boxed<'_, ()> {
        self.load(range)
    }
    /// See [`SegmentFile::load`].
    fn load(&self, range: Range<u64>) -> Boxed<'_, ()>;
    /// See [`SegmentFile::is_loaded`].
    fn is_loaded(&self, range: Range<u64>) -> bool;
    /// Returns the slice, or `None` if reading it would block on the device.
    fn slice_if_loaded(&self, offset: u64, len: u64) -> Option<io::Result<Bytes>> {
        self.is_loaded(offset..offset.saturating_add(len)).then(|| self.slice(offset, len))
    }
    /// Returns the slice without blocking the caller's thread.
    fn load_slice(&self, offset: u64, len: u64) -> Boxed<'_, io::Result<Bytes>> {
        Box::pin(async move {
            self.load(offset..offset.saturating_add(len).min(self.len())).await;
            self.slice(offset, len)
        })
    }
    /// See [`SegmentFile::release`].
    fn release(&self, range: Range<u64>);
    /// See [`SegmentFile::reload`].
    fn reload(&self, range: Range<u64>) -> Boxed<'_, ()> {
        self.release(range.clone());
        self.load(range)
    }
    /// See [`SegmentFile::pin`].
    fn pin(&self, pinned: bool) -> io::Result<()>;
    /// See [`SegmentFile::peek`].
    fn peek(&self, _range: Range<u64>) -> Option<Bytes> {
        None
    }
    /// See [`SegmentFile::is_durable`].
    fn is_durable(&self, _range: Range<u64>) -> Option<bool> {
        None
    }
}

/// A handle to the node's files.
#[derive(Clone)]
pub struct Disk(Arc<dyn DiskBackend>, Arc<AtomicU64>);

impl Disk {
    /// Creates a handle to `backend`.
    pub fn new(backend: impl DiskBackend + 'static) -> Self {
        Self(Arc::new(backend), Arc::default())
    }

    /// Returns an identifier of the machine's current boot, or `None` if the platform has none.
    /// While it is unchanged, the page cache still contains what earlier processes wrote.
    pub fn boot_id(&self) -> Option<String> {
        self.0.boot_id()
    }

    /// Returns a file identifier that copying does not preserve, or `None` if the platform has none.
    /// Writes, renames, reboots and block-level snapshots preserve the identity.
    ///
    /// # Errors
    /// Returns `NotFound` or another I/O error.
    pub async fn identity(&self, path: &str) -> io::Result<Option<String>> {
        self.0.identity(path).await
    }

    /// Returns true if two paths that differ only in letter case may name the same file, as on the
    /// default volume of a Mac.
    pub fn ignores_case(&self) -> bool {
        self.0.ignores_case()
    }

    /// Returns how many segment files this handle and its clones have started to open, including
    /// new sparse files.
    /// The count rises throughout a store's recovery, so it shows whether a startup makes progress.
    pub fn segments_opened(&self) -> u64 {
        self.1.load(Ordering::Relaxed)
    }

    /// Creates a segment of `len` zero bytes with all of its disk blocks allocated.
    ///
    /// # Errors
    /// Returns `AlreadyExists` if the file exists, `NotFound` if its directory is missing, or
    /// `StorageFull` if the blocks cannot be allocated, in which case no file is left behind.
    pub async fn create_segment(&self, path: &str, len: u64) -> io::Result<SegmentFile> {
        self.0.create_segment(path, len).await
    }

    /// Creates a segment of `len` zero bytes with disk blocks for at least the first `allocated`
    /// bytes. [`SegmentFile::allocate`] allocates the rest.
    ///
    /// # Errors
    /// See [`Disk::create_segment`].
    pub async fn create_growing(
        &self,
        path: &str,
        len: u64,
        allocated: u64,
    ) -> io::Result<SegmentFile> {
        self.0.create_growing(path, len, allocated.min(len)).await
    }

    /// Opens an existing segment at its current length. Disk blocks are allocated at least up to
    /// the end of its data; see [`SegmentFile::allocate`].
    ///
    /// # Errors
    /// Returns `NotFound` or another I/O error.
    pub async fn open_segment(&self, path: &str) -> io::Result<SegmentFile> {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.open_segment(path).await
    }

    /// Replays into the segments in `directory` any data that a crashed process left in the direct
    /// I/O ring at `path`.
    ///
    /// Unless `len` is 0, [`SegmentFile::append`] on segments opened later may then bypass the page
    /// cache through a ring of `len` bytes, until the result is dropped. The guarantees are the
    /// same with and without a ring.
    ///
    /// # Errors
    /// Returns an I/O error. The segments may lack their newest bytes in that case.
    pub async fn open_ring(&self, path: &str, directory: &str, len: u64) -> io::Result<DiskLock> {
        self.0.open_ring(path, directory, len).await
    }

    /// Creates a sparse segment of `len` zero bytes, whose blocks are allocated on first write. It
    /// suits files that have a large fixed length but are mostly empty. A sparse segment is not
    /// mapped, so its slices are copies, and keeping it open costs little more than a descriptor.
    ///
    /// # Errors
    /// Returns `AlreadyExists`, `NotFound` if its directory is missing, or another I/O error.
    pub async fn create_sparse(&self, path: &str, len: u64) -> io::Result<SegmentFile> {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.create_sparse(path, len).await
    }

    /// Opens an existing file as a sparse segment, without filling its holes. A read-only file can
    /// be opened, but writes to it fail.
    ///
    /// # Errors
    /// Returns `NotFound` or another I/O error.
    pub async fn open_sparse(&self, path: &str) -> io::Result<SegmentFile> {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.open_sparse(path).await
    }

    /// Reads one short range from each of many sparse segments, which is cheaper than opening them one
    /// by one. Returns `None` for each range that cannot be read.
    pub async fn read_ranges(&self, ranges: Vec<(String, Range<u64>)>) -> Vec<Option<Bytes>> {
        self.0.read_ranges(ranges).await
    }

    /// Reads a small file in full.
    ///
    /// # Errors
    /// Returns `NotFound` or another I/O error.
    pub async fn read(&self, path: &str) -> io::Result<Bytes> {
        self.0.read(path).await
    }

    /// Creates or truncates a small file and writes `bytes`. The write is not durable; see
    /// [`Disk::replace`].
    ///
    /// # Errors
    /// Returns `StorageFull` or another I/O error. The file's contents are then undefined.
    pub async fn write(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        self.0.write(path, bytes).await
    }

    /// Makes a small file's contents durable, but not its directory entry.
    ///
    /// # Errors
    /// A failed fsync is permanent. The file's contents after a crash are undefined, even if a
    /// later fsync succeeds.
    pub async fn sync_file(&self, path: &str) -> io::Result<()> {
        self.0.sync_file(path).await
    }

    /// Atomically renames a file, replacing any existing file at `to`. The rename is durable after
    /// [`Disk::sync_dir`].
    ///
    /// # Errors
    /// Returns `NotFound` or another I/O error.
    pub async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to).await
    }

    /// Removes a file. Existing slices of the file remain readable.
    ///
    /// # Errors
    /// Returns `NotFound` or another I/O error.
    pub async fn remove_file(&self, path: &str) -> io::Result<()> {
        self.0.remove_file(path).await
    }

    /// Removes an empty directory.
    ///
    /// # Errors
    /// Returns `DirectoryNotEmpty`, `NotFound` or another I/O error.
    pub async fn remove_dir(&self, path: &str) -> io::Result<()> {
        self.0.remove_dir(path).await
    }

    /// Durably creates a directory and any missing parents.
    ///
    /// # Errors
    /// Returns an I/O error if a directory cannot be created or fsynced.
    pub async fn create_dir(&self, path: &str) -> io::Result<()> {
        self.0.create_dir(path).await
    }

    /// Makes the creations, renames and removals in a directory durable.
    ///
    /// # Errors
    /// Returns an I/O error. The failure is permanent, as for [`Disk::sync_file`].
    pub async fn sync_dir(&self, path: &str) -> io::Result<()> {
        self.0.sync_dir(path).await
    }

    /// Returns the entries of a directory, sorted by name, or an empty list if it does not exist.
    /// Symbolic links are followed.
    ///
    /// # Errors
    /// Returns an I/O error if the directory cannot be read.
    pub async fn list(&self, path: &str) -> io::Result<Vec<Entry>> {
        let mut entries = self.0.list(path).await?;
        entries.sort();
        Ok(entries)
    }

    /// Returns all entries below a directory, named by their relative paths and sorted, or an empty
    /// list if it does not exist. The contents of a real disk's `lost+found` are omitted.
    ///
    /// # Errors
    /// Returns an I/O error if a directory cannot be read.
    pub async fn walk(&self, path: &str) -> io::Result<Vec<Entry>> {
        let mut entries = self.0.walk(path).await?;
        entries.sort();
        Ok(entries)
    }

    /// Like [`Disk::walk`], but lists an unreadable directory without its contents, unless
    /// `is_required` returns true for its relative path.
    ///
    /// # Errors
    /// Returns an I/O error if `path` or a required entry cannot be read.
    pub async fn walk_tolerant(
        &self,
        path: &str,
        is_required: fn(&str) -> bool,
    ) -> io::Result<Vec<Entry>> {
        let mut entries = self.0.walk_tolerant(path, is_required).await?;
        entries.sort();
        Ok(entries)
    }

    /// Makes all earlier writes and directory changes on this disk durable. Use it when there are
    /// too many files to fsync individually.
    ///
    /// # Errors
    /// A failure is permanent for every file on the disk, as for [`SegmentFile::sync`].
    pub async fn sync_all(&self) -> io::Result<()> {
        self.0.sync_all().await
    }

    /// Prevents a buffer that is destined for files from being paged out, until its memory is
    /// returned to the operating system. This is a hint and never changes the contents.
    ///
    /// # Errors
    /// Returns an I/O error, usually because the locked memory limit (`ulimit -l`) is too low.
    pub fn pin_memory(&self, bytes: &[u8]) -> io::Result<()> {
        self.0.pin_memory(bytes)
    }

    /// Acquires an exclusive lock on a file, which is created if necessary, or on an existing
    /// directory. The lock is held until it is dropped or the process dies.
    ///
    /// # Errors
    /// Returns `WouldBlock` if another process holds the lock. The message names that process if
    /// it is known.
    pub async fn lock(&self, path: &str) -> io::Result<DiskLock> {
        self.0.lock(path).await
    }

    /// Describes the holder of a file's lock, or returns `None` if the lock is free or the file
    /// does not exist. This does not acquire the lock, so the result can be stale immediately.
    ///
    /// # Errors
    /// Returns an I/O error if the lock cannot be queried.
    pub async fn lock_holder(&self, path: &str) -> io::Result<Option<String>> {
        self.0.lock_holder(path).await
    }

    /// Returns the space of the file system that contains the root.
    ///
    /// # Errors
    /// Returns an I/O error if the query fails. Unknown space is never reported as zero.
    pub fn space(&self) -> io::Result<DiskSpace> {
        self.0.space()
    }

    /// Returns the space of the file system that contains `path`, or would contain it.
    ///
    /// # Errors
    /// See [`Disk::space`].
    pub fn space_at(&self, path: &str) -> io::Result<DiskSpace> {
        self.0.space_at(path)
    }

    /// Replaces a small file atomically and durably. After a crash, the file has either the old or
    /// the new contents.
    ///
    /// The new contents go to a temporary file, so that a crash leaves the old file intact. The
    /// temporary file is fsynced before the rename, so that the name never refers to data that a
    /// power loss could undo. Finally, the directory is fsynced to make the rename durable.
    ///
    /// # Errors
    /// Returns `StorageFull` or another I/O error. The file keeps its old contents, or has either
    /// version if only the last step failed.
    pub async fn replace(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        let temporary = self.write_temporary(path, bytes).await?;
        self.rename(&temporary, path).await?;
        self.sync_dir(parent(path)).await
    }

    /// Replaces a small file like [`Disk::replace`], with contents that `encode` builds from the new
    /// file's [identity](Disk::identity). A reader can then detect contents that were copied.
    ///
    /// # Errors
    /// Returns the error of `encode` or of [`Disk::replace`].
    pub async fn replace_with_identity(
        &self,
        path: &str,
        encode: impl FnOnce(Option<String>) -> io::Result<Vec<u8>>,
    ) -> io::Result<()> {
        let temporary = temporary_path(path);
        self.write(&temporary, &[]).await?;
        let bytes = encode(self.identity(&temporary).await?)?;
        self.replace(path, &bytes).await
    }

    /// Replaces a small file like [`Disk::replace`], and keeps the previous version as `kept`, in
    /// the same directory. After a crash, either `path` has the old or the new contents, or `path`
    /// is missing and `kept` has the old contents. `kept` is never more than one version behind.
    ///
    /// The directory is also fsynced between the two renames. Otherwise a power loss could undo the
    /// first rename but not the second, leaving `kept` two versions behind.
    ///
    /// # Errors
    /// Returns `StorageFull` or another I/O error. The old contents remain under one of the two
    /// names, or the new contents may be in place if only the last step failed.
    pub async fn replace_keeping(&self, path: &str, kept: &str, bytes: &[u8]) -> io::Result<()> {
        let temporary = self.write_temporary(path, bytes).await?;
        match self.rename(path, kept).await {
            Ok(()) => self.sync_dir(parent(kept)).await?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        self.rename(&temporary, path).await?;
        self.sync_dir(parent(path)).await
    }

    /// Durably writes `bytes` to a temporary file next to `path`, and returns the temporary file's
    /// path.
    async fn write_temporary(&self, path: &str, bytes: &[u8]) -> io::Result<String> {
        let temporary = temporary_path(path);
        self.write(&temporary, bytes).await?;
        self.sync_file(&temporary).await?;
        Ok(temporary)
    }
}

fn temporary_path(path: &str) -> String {
    format!("{path}.tmp")
}

/// Returns the parent directory of `path`, or the empty string for the node's root.
fn parent(path: &str) -> &str {
    match path.rsplit_once('/') {
        Some(("", _)) => "/",
        Some((parent, _)) => parent,
        None => "",
    }
}

/// A fixed-length file that is memory-mapped, appended to, and read in slices.
///
/// The caller must never rewrite a range of which a reader may hold a slice. Sparse segments are
/// exempt, because they are not mapped and their slices are copies.
#[derive(Clone)]
pub struct SegmentFile {
    backend: Arc<dyn SegmentBackend>,
    /// Cached, because every append checks against it.
    len: u64,
}

impl SegmentFile {
    /// Wraps a backend's segment.
    pub fn new(backend: impl SegmentBackend + 'static) -> Self {
        Self { len: backend.len(), backend: Arc::new(backend) }
    }

    /// Returns the bytes in `range` without any side effect, for assertions. Returns `None` outside
    /// the simulator, and if an injected fault has affected the file.
    pub fn peek(&self, range: Range<u64>) -> Option<Bytes> {
        self.backend.peek(range)
    }

    /// Returns whether all writes to `range` are on the device, for assertions. Returns `None`
    /// in the same cases as [`SegmentFile::peek`].
    pub fn is_durable(&self, range: Range<u64>) -> Option<bool> {
        self.backend.is_durable(range)
    }

    /// Returns the length in bytes, which is fixed at creation.
    #[expect(clippy::len_without_is_empty, reason = "a segment's length is a size, not a count")]
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Writes the parts consecutively, starting at `offset`. The data survives a process crash
    /// immediately, but survives a power loss only after [`SegmentFile::sync`].
    ///
    /// # Errors
    /// Returns `InvalidInput` if the parts extend past the segment's end, or `StorageFull` if they
    /// extend past [`SegmentFile::allocated`]; nothing is written in either case. A sparse segment,
    /// or any segment on a copy-on-write file system, can also return `StorageFull` after writing a
    /// prefix. The same write can then be repeated. Other I/O errors are returned unchanged.
    pub fn write_at(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.backend.write_at(offset, parts)
    }

    /// Writes like [`SegmentFile::write_at`], at the end of a log. The segment must contain only
    /// zeros from `offset` onward. Later writes to segments in this directory must either use
    /// `append` after these parts, or lie before the first append. Other open handles to the file
    /// see the data after an fsync or [`Disk::open_ring`].
    ///
    /// # Errors
    /// See [`SegmentFile::write_at`].
    pub fn append(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.backend.append(offset, parts)
    }

    /// Returns the bytes `offset .. offset + len`. In production, this is a view of the mapping,
    /// not a copy. The view's pages are in memory when this returns, but they can be evicted later.
    /// After a long wait, take a new slice or see [`Stream::check_readable`](crate::Stream).
    ///
    /// # Errors
    /// Returns `InvalidInput` if the range extends past the segment's end, or another error if any
    /// page of the range cannot be read.
    pub fn slice(&self, offset: u64, len: u64) -> io::Result<Bytes> {
        self.backend.slice(offset, len)
    }

    /// Like [`SegmentFile::slice`], but does not block other tasks if the bytes are not in memory.
    ///
    /// # Errors
    /// See [`SegmentFile::slice`].
    pub async fn read(&self, offset: u64, len: u64) -> io::Result<Bytes> {
        match self.backend.slice_if_loaded(offset, len) {
            Some(slice) => slice,
            None => self.backend.load_slice(offset, len).await,
        }
    }

    /// Hints that the caller is about to take this slice. Hinting several slices first lets their
    /// CPU cache misses overlap.
    pub fn prefetch(&self, offset: u64, len: u64) {
        self.backend.prefetch(offset, len);
    }

    /// Makes all earlier writes to `range` durable against power loss.
    ///
    /// # Errors
    /// **A failure is permanent.** The kernel may have dropped the pages and marked them clean, so
    /// the range is undefined even if a later fsync succeeds. The caller must stop acknowledging
    /// messages, unless it first rewrites everything that it wrote since the last successful fsync.
    pub async fn sync(&self, range: Range<u64>) -> io::Result<()> {
        self.backend.sync(range).await
    }

    /// Returns the offset up to which disk blocks are allocated. Only data before this offset can
    /// be written. For a sparse segment, it is the full length.
    pub fn allocated(&self) -> u64 {
        self.backend.allocated()
    }

    /// Allocates disk blocks up to `to`, or up to the end of the segment if that is smaller.
    ///
    /// # Errors
    /// Returns `StorageFull` or another I/O error. [`SegmentFile::allocated`] is then unchanged.
    pub async fn allocate(&self, to: u64) -> io::Result<()> {
        self.backend.allocate(to.min(self.len)).await
    }

    /// Returns an offset after which nothing was ever written, so that all later bytes are zero.
    /// Returns the full length if the file system does not report holes.
    ///
    /// # Errors
    /// Returns an I/O error if the query fails.
    pub fn data_end(&self) -> io::Result<u64> {
        self.backend.data_end()
    }

    /// Pre-faults the pages of `range`, so that later writes do not have to allocate them. This is
    /// a hint and may do nothing.
    pub async fn populate(&self, range: Range<u64>) {
        self.backend.populate(range).await;
    }

    /// Reads `range` from the device into memory. This is a hint and may do nothing.
    pub async fn load(&self, range: Range<u64>) {
        self.backend.load(range).await;
    }

    /// Returns true if all of `range` is in memory, so that reading it does not block on the
    /// device. Also returns true if that cannot be determined.
    pub fn is_loaded(&self, range: Range<u64>) -> bool {
        self.backend.is_loaded(range)
    }

    /// Hints that `range` will not be read again soon, so its memory can be reclaimed.
    pub fn release(&self, range: Range<u64>) {
        self.backend.release(range);
    }

    /// Replaces the clean pages within `range` by the device's contents, so that a read verifies a
    /// write. This is a hint and may do nothing.
    pub async fn reload(&self, range: Range<u64>) {
        self.backend.reload(range).await;
    }

    /// Locks the whole segment in memory, or unlocks it.
    ///
    /// # Errors
    /// Returns an I/O error, usually because the locked memory limit (`ulimit -l`) is too low.
    pub fn pin(&self, pinned: bool) -> io::Result<()> {
        self.backend.pin(pinned)
    }
}

/// An exclusive file lock that is released on drop.
pub struct DiskLock(#[expect(dead_code, reason = "held for its drop")] Box<dyn Send + Sync>);

impl DiskLock {
    /// Wraps the backend's guard for the lock.
    pub fn new(held: impl Send + Sync + 'static) -> Self {
        Self(Box::new(held))
    }
}
