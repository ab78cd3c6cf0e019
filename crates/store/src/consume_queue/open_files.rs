//! An LRU cache of the open files of all queues.
//!
//! The kernel may forget a writeback error for a file that no process has open. The cache therefore
//! records when it closes a file with unsynced writes. The next sync then covers the whole file
//! system, which reports such errors reliably.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU32, Ordering};

use runtime::sync::Mutex;
use runtime::{Disk, SegmentFile};

/// Identifies a file by its queue's process-local number and its starting byte offset.
pub(super) type Key = (u32, u64);

/// The cache of open queue files.
pub(super) struct OpenFiles {
    disk: Disk,
    files_open_max: usize,
    queues: AtomicU32,
    open: Mutex<Open>,
}

#[derive(Default)]
struct Open {
    files: BTreeMap<Key, Slot>,
    /// The keys of `files`, ordered by last use.
    by_use: BTreeMap<u64, Key>,
    uses: u64,
    /// Whether a file with unsynced writes has been closed.
    closed_dirty: bool,
}

struct Slot {
    file: SegmentFile,
    used: u64,
    /// Whether the file has unsynced writes.
    dirty: bool,
}

impl OpenFiles {
    pub(super) fn new(disk: Disk, files_open_max: u64) -> Self {
        let files_open_max = usize::try_from(files_open_max).unwrap_or(usize::MAX).max(1);
        Self { disk, files_open_max, queues: AtomicU32::new(0), open: Mutex::default() }
    }

    pub(super) fn disk(&self) -> &Disk {
        &self.disk
    }

    /// Allocates the number that identifies a new queue in cache keys.
    pub(super) fn number(&self) -> u32 {
        self.queues.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the file if it is open.
    pub(super) fn find(&self, key: Key) -> Option<SegmentFile> {
        self.open.lock().touch(key)
    }

    /// Opens the file at `path` and adds it to the cache.
    ///
    /// # Errors
    /// Returns an error if the file cannot be opened.
    pub(super) async fn open_file(&self, key: Key, path: &str) -> io::Result<SegmentFile> {
        let file = self.disk.open_sparse(path).await?;
        Ok(self.put(key, file))
    }

    /// Adds an open file to the cache and returns it. If another task added the same file first,
    /// returns that task's handle instead.
    pub(super) fn put(&self, key: Key, file: SegmentFile) -> SegmentFile {
        let mut open = self.open.lock();
        if let Some(there) = open.touch(key) {
            return there;
        }
        while open.files.len() >= self.files_open_max {
            open.close_oldest();
        }
        open.insert(key, file.clone());
        file
    }

    /// Marks a file as dirty. The caller must still hold its handle, which keeps the file open.
    pub(super) fn wrote(&self, key: Key) {
        let mut open = self.open.lock();
        match open.files.get_mut(&key) {
            Some(slot) => slot.dirty = true,
            // The file was evicted from the cache during the write.
            None => open.closed_dirty = true,
        }
    }

    /// Marks a file as clean because the caller, which holds its handle, is about to fsync it.
    pub(super) fn syncing(&self, key: Key) {
        if let Some(slot) = self.open.lock().files.get_mut(&key) {
            slot.dirty = false;
        }
    }

    /// Marks all files as clean because a sync of the whole file system is about to start.
    pub(super) fn syncing_all(&self) {
        let mut open = self.open.lock();
        open.files.values_mut().for_each(|slot| slot.dirty = false);
        open.closed_dirty = false;
    }

    /// Forces the next sync to cover the whole file system, because any file may have unsynced
    /// writes.
    pub(super) fn require_full_sync(&self) {
        self.open.lock().closed_dirty = true;
    }

    /// Returns true if only a sync of the whole file system can make all writes durable.
    pub(super) fn has_closed_dirty(&self) -> bool {
        self.open.lock().closed_dirty
    }

    /// Closes a file that is about to be removed.
    pub(super) fn forget(&self, key: Key) {
        let mut open = self.open.lock();
        if let Some(slot) = open.files.remove(&key) {
            open.by_use.remove(&slot.used);
        }
    }

    /// Returns the number of open files.
    pub(super) fn len(&self) -> usize {
        self.open.lock().files.len()
    }
}

impl Open {
    fn touch(&mut self, key: Key) -> Option<SegmentFile> {
        let slot = self.files.get_mut(&key)?;
        // Skip the update for the most recently used file, so that a busy queue pays for only one
        // lookup.
        if slot.used != self.uses {
            self.by_use.remove(&slot.used);
            self.uses += 1;
            slot.used = self.uses;
            self.by_use.insert(self.uses, key);
        }
        Some(slot.file.clone())
    }

    fn insert(&mut self, key: Key, file: SegmentFile) {
        self.uses += 1;
        self.by_use.insert(self.uses, key);
        self.files.insert(key, Slot { file, used: self.uses, dirty: false });
    }

    fn close_oldest(&mut self) {
        let Some((_, key)) = self.by_use.pop_first() else { return };
        let slot = self.files.remove(&key);
        self.closed_dirty |= slot.is_some_and(|slot| slot.dirty);
    }
}
