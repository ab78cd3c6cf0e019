//! The disk backend for real files below one root directory.
//!
//! Every system call that can block on the device runs on tokio's blocking threads, or as described
//! in [`crate::blocking`]. Only segment writes and slices run inline on the caller's thread.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::ErrorKind::{StorageFull, Unsupported};
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, MutexGuard, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use runtime::sync::Mutex;
use runtime::{Boxed, DiskBackend, DiskLock, DiskSpace, Entry, SegmentBackend, SegmentFile};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

use crate::file::{BackingFile, quota_as_full};
use crate::memory::Advice;
use crate::ring::{self, OpenRing, Ring};
use crate::segment::Segment;
use crate::sparse::Sparse;
use crate::sync_thread::{ThreadKind, move_to};
use crate::write_pattern::{Preparation, WritePattern};
use crate::{blocking, directory, limits, listing, lock, machine, memory, platform};

/// The backoff before an operation is retried after hitting the open file limit.
const PAUSE_WITHOUT_FILES: Duration = Duration::from_secs(1);

/// A root directory, and additional directories that may be on other disks.
pub(crate) struct OsDisk {
    root: PathBuf,
    /// The only directories below which absolute paths are accepted.
    directories: Vec<PathBuf>,
    /// One directory on each file system, opened at startup. `syncfs` reports every write failure
    /// since its descriptor was opened, even if another fsync has already reported that failure.
    opened: Vec<Arc<File>>,
    /// The direct I/O rings, keyed by the directory of their segments.
    rings: Arc<Mutex<BTreeMap<PathBuf, Weak<Ring>>>>,
    handle: Handle,
}

impl OsDisk {
    /// Opens `root`, creating it if necessary. The other directories are not created.
    pub(crate) fn open(root: &Path, others: &[PathBuf], handle: Handle) -> io::Result<Self> {
        let named = |error| with_context("open the directory", root, error);
        let root = directory::create(root).and_then(|()| root.canonicalize()).map_err(named)?;
        let above = others.iter().map(|directory| directory::existing(directory));
        let mut opened = Vec::new();
        let mut devices = Vec::new();
        for directory in std::iter::once(&*root).chain(above) {
            let named = |error| with_context("open the directory", directory, error);
            let file = File::open(directory).map_err(named)?;
            let device = file.metadata().map_err(named)?.dev();
            if !devices.contains(&device) {
                devices.push(device);
                opened.push(Arc::new(file));
            }
        }
        Ok(Self { root, directories: others.to_vec(), opened, rings: Arc::default(), handle })
    }

    /// Runs `work` on a blocking thread with the resolved path, and adds the path to any error.
    /// Hitting the open file limit is not a disk failure, so `work` is retried until descriptors
    /// are available.
    fn blocking<'a, T: Send + 'static>(
        &'a self,
        verb: &'static str,
        path: &str,
        work: impl Fn(&Path) -> io::Result<T> + Send + Sync + 'static,
    ) -> Boxed<'a, io::Result<T>> {
        let path = match self.resolve(path) {
            Ok(path) => path,
            Err(error) => return Box::pin(std::future::ready(Err(error))),
        };
        let work = Arc::new(work);
        let begin = move || {
            let (path, work) = (path.clone(), work.clone());
            self.handle.spawn_blocking(move || match work(&path) {
                Err(error) if limits::is_too_many_open_files(&error) => {
                    tracing::warn!(
                        path = %path.display(),
                        %error,
                        "failed to {verb} this path: too many open files; retrying until a file \
                         or connection is closed. Raise the limit of open files (ulimit -n, \
                         LimitNOFILE)"
                    );
                    Ok(None)
                }
                done => done.map(Some).map_err(|error| with_context(verb, &path, error)),
            })
        };
        let first = begin();
        Box::pin(async move {
            let mut done = first;
            loop {
                if let Some(done) = done.await.map_err(io::Error::other)?? {
                    return Ok(done);
                }
                tokio::time::sleep(PAUSE_WITHOUT_FILES).await;
                done = begin();
            }
        })
    }

    /// Opens a mapped segment with `open`, and attaches the ring of its directory, if any.
    fn mapped<'a>(
        &'a self,
        verb: &'static str,
        path: &str,
        open: impl Fn(&Path) -> io::Result<Segment> + Send + Sync + 'static,
    ) -> Boxed<'a, io::Result<SegmentFile>> {
        let (handle, rings) = (self.handle.clone(), self.rings.clone());
        self.blocking(verb, path, move |path| {
            let segment = open(path)?;
            let rings = rings.lock();
            let ring = path.parent().and_then(|directory| rings.get(directory)?.upgrade());
            Ok(SegmentFile::new(AsyncSegment::new(segment.with_ring(ring, path), handle.clone())))
        })
    }

    /// Resolves a path below the root or below one of the additional directories.
    fn resolve(&self, path: &str) -> io::Result<PathBuf> {
        let named = Path::new(path);
        let other = self.directories.iter().find_map(|other| named.strip_prefix(other).ok());
        let below = other.unwrap_or(named);
        if !below.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
        {
            let refusal = format!("{path}: not a plain path below the root");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, refusal));
        }
        // `join` replaces the root if `path` is absolute.
        Ok(self.root.join(path))
    }
}

impl DiskBackend for OsDisk {
    fn create_segment<'a>(&'a self, path: &'a str, len: u64) -> Boxed<'a, io::Result<SegmentFile>> {
        self.create_growing(path, len, len)
    }

    fn create_growing<'a>(
        &'a self,
        path: &'a str,
        len: u64,
        allocated: u64,
    ) -> Boxed<'a, io::Result<SegmentFile>> {
        self.mapped("create the segment", path, move |path| Segment::create(path, len, allocated))
    }

    fn open_segment<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<SegmentFile>> {
        self.mapped("open the segment", path, Segment::open)
    }

    fn open_ring<'a>(
        &'a self,
        path: &'a str,
        directory: &'a str,
        len: u64,
    ) -> Boxed<'a, io::Result<DiskLock>> {
        Box::pin(async move {
            let (directory, rings) = (self.resolve(directory)?, self.rings.clone());
            let open = move |path: &Path| {
                ring::replay(path, &directory)?;
                // The ring's file is written through a mapping, which raises SIGBUS if a
                // copy-on-write file system is full.
                let is_safe = platform::overwrites_in_place(directory::existing(path));
                if len > 0 && !is_safe {
                    tracing::warn!(
                        "direct I/O is not supported on a copy-on-write file system, on macOS or in \
                         a portable build; the CommitLog uses the page cache"
                    );
                }
                let open =
                    match (len > 0 && is_safe).then(|| OpenRing::create(path, len)).transpose() {
                        Err(error) if matches!(error.kind(), StorageFull | Unsupported) => {
                            tracing::warn!(
                                %error,
                                "failed to create the direct I/O ring: the disk is full or cannot \
                                 reserve space; continuing without direct I/O"
                            );
                            None
                        }
                        open => open?,
                    };
                let ring = open.as_ref().map(|open| Arc::downgrade(&open.ring)).unwrap_or_default();
                rings.lock().insert(directory.clone(), ring);
                Ok(DiskLock::new(open))
            };
            self.blocking("open the ring", path, open).await
        })
    }

    fn create_sparse<'a>(&'a self, path: &'a str, len: u64) -> Boxed<'a, io::Result<SegmentFile>> {
        let handle = self.handle.clone();
        self.blocking("create the sparse file", path, move |path| {
            Ok(SegmentFile::new(AsyncSegment::new(Sparse::create(path, len)?, handle.clone())))
        })
    }

    fn open_sparse<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<SegmentFile>> {
        let handle = self.handle.clone();
        self.blocking("open the sparse file", path, move |path| {
            Ok(SegmentFile::new(AsyncSegment::new(Sparse::open(path)?, handle.clone())))
        })
    }

    fn read_ranges(&self, ranges: Vec<(String, Range<u64>)>) -> Boxed<'_, Vec<Option<Bytes>>> {
        let count = ranges.len();
        let ranges: Vec<_> =
            ranges.into_iter().map(|(path, range)| (self.resolve(&path).ok(), range)).collect();
        let read = |(path, range): (Option<PathBuf>, Range<u64>)| {
            let mut bytes = vec![0; (range.end - range.start) as usize];
            File::open(path?).ok()?.read_exact_at(&mut bytes, range.start).ok()?;
            Some(Bytes::from(bytes))
        };
        let reading =
            self.handle.spawn_blocking(move || ranges.into_iter().map(read).collect::<Vec<_>>());
        Box::pin(async move { reading.await.unwrap_or_else(|_| vec![None; count]) })
    }

    fn read<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<Bytes>> {
        self.blocking("read", path, |path| std::fs::read(path).map(Bytes::from))
    }

    fn write<'a>(&'a self, path: &'a str, bytes: &'a [u8]) -> Boxed<'a, io::Result<()>> {
        // The blocking thread needs a copy, so a large file is written in parts.
        const PART_LEN: usize = 4 << 20;
        let mut parts = bytes.chunks(PART_LEN).map(<[u8]>::to_vec);
        let first = parts.next().unwrap_or_default();
        let created = self.blocking("write", path, move |path| {
            let mut file = crate::permissions::private(path)
                .write(true)
                .create(true)
                .truncate(true)
                .open(path)?;
            file.write_all(&first).map(|()| file)
        });
        Box::pin(async move {
            let file = Arc::new(created.await?);
            for part in parts {
                let file = file.clone();
                self.blocking("write", path, move |_| (&*file).write_all(&part)).await?;
            }
            Ok(())
        })
    }

    fn sync_file<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<()>> {
        self.blocking("sync", path, |path| OpenOptions::new().write(true).open(path)?.sync_all())
    }

    fn rename<'a>(&'a self, from: &'a str, to: &'a str) -> Boxed<'a, io::Result<()>> {
        match self.resolve(to) {
            Ok(to) => self.blocking("rename", from, move |from| {
                crate::permissions::inherit(from, &to)?;
                std::fs::rename(from, &to)
            }),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }

    fn remove_file<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<()>> {
        self.blocking("remove", path, |path| std::fs::remove_file(path))
    }

    fn remove_dir<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<()>> {
        self.blocking("remove the directory", path, |path| std::fs::remove_dir(path))
    }

    fn create_dir<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<()>> {
        self.blocking("create the directory", path, directory::create)
    }

    fn sync_dir<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<()>> {
        self.blocking("sync the directory", path, directory::sync)
    }

    fn list<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<Vec<Entry>>> {
        self.blocking("list", path, listing::list)
    }

    fn walk<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<Vec<Entry>>> {
        self.blocking("walk", path, |path| listing::walk(path, None))
    }

    fn walk_tolerant<'a>(
        &'a self,
        path: &'a str,
        is_required: fn(&str) -> bool,
    ) -> Boxed<'a, io::Result<Vec<Entry>>> {
        self.blocking("walk", path, move |path| listing::walk(path, Some(is_required)))
    }

    fn pin_memory(&self, bytes: &[u8]) -> io::Result<()> {
        memory::pin(bytes)
    }

    fn sync_all(&self) -> Boxed<'_, io::Result<()>> {
        let opened = self.opened.clone();
        self.blocking("sync the file system of", "", move |_| {
            opened.iter().try_for_each(|directory| platform::sync_file_system(directory))
        })
    }

    fn lock<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<DiskLock>> {
        self.blocking("lock", path, |path| lock::take(path).map(DiskLock::new))
    }

    fn lock_holder<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<Option<String>>> {
        self.blocking("query the lock of", path, lock::held_by)
    }

    fn space(&self) -> io::Result<DiskSpace> {
        directory::space(&self.root)
            .map_err(|error| with_context("query the free space of", &self.root, error))
    }

    fn boot_id(&self) -> Option<String> {
        platform::boot_id().filter(|id| !id.is_empty())
    }

    fn identity<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<Option<String>>> {
        self.blocking("examine", path, |path| {
            let file = File::open(path)?;
            let metadata = file.metadata()?;
            // The device number can change with each mount, so it only replaces a missing birth time.
            let origin = platform::birth_time(&file).unwrap_or(metadata.dev().into());
            Ok(Some(format!("{}-{origin}", metadata.ino())))
        })
    }

    fn ignores_case(&self) -> bool {
        self.directories.iter().chain([&self.root]).any(|path| machine::ignores_case(path))
    }

    fn space_at(&self, path: &str) -> io::Result<DiskSpace> {
        let path = self.resolve(path)?;
        let there = directory::existing(&path);
        directory::space(there)
            .map_err(|error| with_context("query the free space of", there, error))
    }
}

fn with_context(verb: &str, path: &Path, error: io::Error) -> io::Error {
    let error = quota_as_full(error);
    io::Error::new(error.kind(), format!("{verb} {}: {error}", path.display()))
}

/// Adapts a segment file to the async backend trait, and decides which thread blocks on the device.
struct AsyncSegment<S> {
    segment: S,
    handle: Handle,
    pattern: Mutex<WritePattern>,
    /// The latest job that starts a write-back.
    write_back: Mutex<Option<JoinHandle<()>>>,
}

impl<S: BackingFile> AsyncSegment<S> {
    fn new(segment: S, handle: Handle) -> Self {
        Self { segment, handle, pattern: Mutex::default(), write_back: Mutex::default() }
    }

    fn pattern(&self) -> MutexGuard<'_, WritePattern> {
        self.pattern.lock()
    }

    /// Fsyncs within the calling task, so that its next fsync does not have to wake a thread. The
    /// task moves to a dedicated thread if it can, and otherwise blocks a worker after handing that
    /// worker's tasks to a spare thread. For a single sender on a fast device neither is worth the
    /// cost, so the fsync runs directly on the worker.
    async fn sync_in_task(&self, range: Range<u64>) -> io::Result<()> {
        let mut is_single_sender = self.pattern().is_single_sender(&range);
        if is_single_sender {
            move_to(ThreadKind::Worker).await;
            // Yield, so that any other senders can append and be detected.
            tokio::task::yield_now().await;
            is_single_sender = self.pattern().is_single_sender(&range);
        }
        let has_thread = !is_single_sender && move_to(ThreadKind::OwnThread).await;
        let (began, sync) = (Instant::now(), || self.segment.sync(range.clone()));
        let synced = match (is_single_sender, has_thread) {
            (true, _) => blocking::block_briefly(sync),
            (_, true) => sync(),
            _ => tokio::task::block_in_place(sync),
        };
        self.pattern().synced(&range, began.elapsed());
        synced
    }

    /// Starts writing `range` to the device, unless the previous such call is still blocked. A
    /// stalled device would otherwise occupy all blocking threads.
    fn start_write_back(&self, range: Range<u64>) {
        let mut job = self.write_back.lock();
        if job.as_ref().is_none_or(JoinHandle::is_finished) {
            let segment = self.segment.clone();
            *job = Some(self.handle.spawn_blocking(move || segment.start_write_back(range)));
        }
    }

    /// Runs `work` on a blocking thread, so that it does not stall other tasks.
    async fn run_hint(&self, work: impl FnOnce(&S) + Send + 'static) {
        let segment = self.segment.clone();
        // `work` is only a hint to the kernel, so a failure is ignored.
        let _ = self.handle.spawn_blocking(move || work(&segment)).await;
    }
}

impl<S: BackingFile> SegmentBackend for AsyncSegment<S> {
    fn len(&self) -> u64 {
        self.segment.len()
    }

    fn write_at(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.segment.write_at(offset, parts).map_err(quota_as_full)
    }

    fn append(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        let end = offset.saturating_add(parts.iter().map(|part| part.len() as u64).sum());
        let folio = self.pattern().folio_for(&(offset..end), Instant::now);
        if let Some(folio) = folio {
            self.segment.create_folio(folio);
        }
        self.segment.append(offset, parts).map_err(quota_as_full)?;
        let preparation = self.pattern().appended(offset..end, Instant::now);
        match preparation {
            Some(Preparation::HugePages(range)) if self.segment.appends_to_page_cache() => {
                let segment = self.segment.clone();
                self.handle.spawn_blocking(move || segment.prepare(range));
            }
            Some(Preparation::WriteBack(range)) if self.segment.appends_to_page_cache() => {
                self.start_write_back(range);
            }
            Some(Preparation::Prezero) => self.segment.prezero(end),
            _ => {}
        }
        Ok(())
    }

    fn slice(&self, offset: u64, len: u64) -> io::Result<Bytes> {
        self.segment.slice(offset, len)
    }

    fn prefetch(&self, offset: u64, len: u64) {
        self.segment.prefetch(offset, len);
    }

    fn sync(&self, range: Range<u64>) -> Boxed<'_, io::Result<()>> {
        Box::pin(async move {
            if blocking::can_hand_over() {
                return self.sync_in_task(range).await.map_err(quota_as_full);
            }
            let segment = self.segment.clone();
            let done = self.handle.spawn_blocking(move || segment.sync(range));
            done.await.map_err(io::Error::other)?.map_err(quota_as_full)
        })
    }

    fn allocated(&self) -> u64 {
        self.segment.allocated()
    }

    fn allocate(&self, to: u64) -> Boxed<'_, io::Result<()>> {
        Box::pin(async move {
            let segment = self.segment.clone();
            let done = self.handle.spawn_blocking(move || segment.allocate(to));
            done.await.map_err(io::Error::other)?
        })
    }

    fn data_end(&self) -> io::Result<u64> {
        self.segment.data_end()
    }

    fn load(&self, range: Range<u64>) -> Boxed<'_, ()> {
        Box::pin(self.run_hint(move |segment| segment.load(range)))
    }

    fn populate(&self, range: Range<u64>) -> Boxed<'_, ()> {
        Box::pin(self.run_hint(move |segment| segment.advise(Advice::Load, range)))
    }

    fn is_loaded(&self, range: Range<u64>) -> bool {
        self.segment.is_loaded(range)
    }

    fn slice_if_loaded(&self, offset: u64, len: u64) -> Option<io::Result<Bytes>> {
        self.segment.slice_if_loaded(offset, len)
    }

    fn load_slice(&self, offset: u64, len: u64) -> Boxed<'_, io::Result<Bytes>> {
        /// Leaves most blocking threads to the writers if the device is slow.
        static READS: Semaphore = Semaphore::const_new(64);
        let segment = self.segment.clone();
        Box::pin(async move {
            let permit = READS.acquire().await;
            let reading = self.handle.spawn_blocking(move || {
                let _permit = permit;
                segment.slice(offset, len)
            });
            reading.await.map_err(io::Error::other)?
        })
    }

    fn release(&self, range: Range<u64>) {
        self.segment.advise(Advice::Release, range);
    }

    fn pin(&self, pinned: bool) -> io::Result<()> {
        self.segment.pin(pinned)
    }
}
