//! A simulated file, with separate contents in the page cache and on the device.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};

use runtime::Rng;
use runtime::sync::Mutex;

use super::page::{PAGE, Pages, SECTOR};

/// A file, independent of its names. It exists while a directory entry or an open handle refers to
/// it.
pub(crate) struct Inode {
    /// The inode number, which is never reused on this disk.
    pub(crate) id: u64,
    /// The identity that processes see. The restore of a disk snapshot resets it.
    pub(crate) identity: AtomicU64,
    content: Mutex<Content>,
    /// The space used by all files of the disk, in bytes.
    used: Arc<AtomicU64>,
    charged: AtomicU64,
    /// The number of open segment handles.
    open: AtomicU64,
}

impl Inode {
    pub(crate) fn new(id: u64, used: Arc<AtomicU64>) -> Self {
        Self {
            id,
            identity: AtomicU64::new(id),
            content: Mutex::default(),
            used,
            charged: AtomicU64::new(0),
            open: AtomicU64::new(0),
        }
    }

    pub(crate) fn content(&self) -> MutexGuard<'_, Content> {
        self.content.lock()
    }

    /// Records that a segment handle was opened.
    pub(crate) fn opened(&self) {
        self.open.fetch_add(1, Ordering::Relaxed);
    }

    /// Records that a segment handle was closed. Linux may forget a writeback error once a file is
    /// no longer open; the simulator always does.
    pub(crate) fn closed(&self) {
        if self.open.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.content().take_writeback_error();
        }
    }

    /// Sets the disk space used by this file to `len` bytes.
    pub(crate) fn charge(&self, len: u64) {
        let before = self.charged.swap(len, Ordering::Relaxed);
        self.used.fetch_add(len, Ordering::Relaxed);
        self.used.fetch_sub(before, Ordering::Relaxed);
    }
}

impl Drop for Inode {
    fn drop(&mut self) {
        self.charge(0);
    }
}

/// The probabilities that determine what a power failure does to unsynced data.
#[derive(Clone, Copy)]
pub(crate) struct LossChances {
    /// The probability that a dirty page, a length change or a directory change is lost.
    pub(crate) lost: f64,
    /// The probability that a surviving dirty page is torn.
    pub(crate) torn: f64,
}

/// The number of dirty pages that a power failure kept, lost and tore.
#[derive(Clone, Copy, Default)]
pub(crate) struct PageFates {
    pub(crate) kept: u64,
    pub(crate) lost: u64,
    pub(crate) torn: u64,
}

/// The cached and the durable contents of a file.
#[derive(Clone, Default)]
pub(crate) struct Content {
    /// The contents that the process sees.
    cache: Pages,
    /// The contents on the device.
    durable: Pages,
    /// The dirty pages. After a failed fsync, a page can differ from the device without being
    /// dirty; its data is lost and no further error is reported.
    dirty: BTreeSet<u64>,
    /// Whether the file was truncated to zero length and the truncation is not yet durable.
    truncated: bool,
    /// Whether background writeback failed and no fsync has reported it yet.
    has_writeback_error: bool,
    /// Pages that the device cannot read.
    bad: BTreeSet<u64>,
    /// Whether only written pages use disk space.
    sparse: bool,
    /// The number of allocated bytes of a non-sparse file. `None` means the whole file.
    blocks: Option<u64>,
    /// Clean pages that were released from memory and not accessed since. Reads of them still
    /// return the cached bytes.
    cold: BTreeSet<u64>,
    /// Whether a fault has ever changed or dropped written data.
    is_faulty: bool,
}

impl Content {
    pub(crate) fn len(&self) -> u64 {
        self.cache.len()
    }

    /// Sets the cached contents to `len` zero bytes.
    pub(crate) fn allocate(&mut self, len: u64) {
        self.cache = Pages::zeros(len);
    }

    /// Marks the clean pages in `range` as not resident in memory.
    pub(crate) fn release(&mut self, range: Range<u64>) {
        let pages = range.start.div_ceil(PAGE)..range.end / PAGE;
        self.cold.extend(pages.filter(|page| !self.dirty.contains(page)));
    }

    /// Marks the pages in `range` as resident in memory.
    pub(crate) fn load(&mut self, range: &Range<u64>) {
        for page in range.start / PAGE..range.end.div_ceil(PAGE) {
            self.cold.remove(&page);
        }
    }

    /// Returns true if all pages in `range` are resident in memory.
    pub(crate) fn is_loaded(&self, range: &Range<u64>) -> bool {
        let pages = range.start / PAGE..range.end.div_ceil(PAGE);
        self.cold.is_empty() || self.cold.range(pages).next().is_none()
    }

    /// Returns true if the file's blocks are allocated on first write.
    pub(crate) fn is_sparse(&self) -> bool {
        self.sparse
    }

    pub(crate) fn set_sparse(&mut self, sparse: bool) {
        self.sparse = sparse;
    }

    /// Returns the disk space that the file uses, in bytes.
    pub(crate) fn space_used(&self) -> u64 {
        match self.blocks {
            _ if self.sparse => self.cache.written() * PAGE,
            Some(blocks) => blocks.min(self.len()),
            None => self.len(),
        }
    }

    /// Sets the allocated size to `to` bytes.
    pub(crate) fn set_blocks(&mut self, to: u64) {
        self.blocks = (to < self.len()).then_some(to);
    }

    /// Returns the end offset of the last page that was ever written.
    pub(crate) fn data_end(&self) -> u64 {
        self.cache.written_end().min(self.len())
    }

    pub(crate) fn read(&self, offset: u64, len: u64) -> Vec<u8> {
        self.cache.read(offset, len)
    }

    pub(crate) fn write(&mut self, offset: u64, bytes: &[u8]) {
        self.cache.write(offset, bytes);
        // A page that is written in full does not have to be read from the device again.
        let whole = offset.div_ceil(PAGE)..(offset + bytes.len() as u64) / PAGE;
        self.bad.retain(|page| !whole.contains(page));
        self.load(&(offset..offset + bytes.len() as u64));
        self.dirty.extend(Pages::touched(offset, bytes.len() as u64));
    }

    /// Truncates the cached file to zero length.
    pub(crate) fn truncate(&mut self) {
        self.cache.resize(0);
        self.dirty.clear();
        self.truncated = true;
    }

    /// Truncates the file and writes `bytes` to it.
    pub(crate) fn rewrite(&mut self, bytes: &[u8]) {
        self.truncate();
        self.cache.resize(bytes.len() as u64);
        self.write(0, bytes);
    }

    /// Returns the dirty pages in a byte range.
    pub(crate) fn dirty_in(&self, range: &Range<u64>) -> Vec<u64> {
        let pages = range.start / PAGE..range.end.div_ceil(PAGE);
        self.dirty.range(pages).copied().collect()
    }

    pub(crate) fn dirty(&self) -> impl Iterator<Item = u64> + '_ {
        self.dirty.iter().copied()
    }

    /// Writes a page from the cache to the device, if it is still dirty.
    pub(crate) fn flush(&mut self, page: u64) {
        if self.dirty.remove(&page) {
            self.commit_truncation();
            self.durable.copy_page(page, &self.cache);
            self.bad.remove(&page);
        }
    }

    /// Writes a dirty page to the wrong position `onto` on the device.
    pub(crate) fn misdirect(&mut self, page: u64, onto: u64) {
        self.is_faulty = true;
        if self.dirty.remove(&page) {
            self.commit_truncation();
            self.durable.misplace_page(page, &self.cache, onto);
        }
    }

    /// Evicts a clean page from the cache, so that the next read returns the device's contents.
    pub(crate) fn reload(&mut self, page: u64) {
        if !self.truncated && self.durable.len() == self.cache.len() && !self.dirty.contains(&page)
        {
            self.cache.copy_page(page, &self.durable);
        }
    }

    /// Returns the pages that exist on the device and have no newer version in the cache.
    pub(crate) fn clean_pages(&self) -> Vec<u64> {
        if self.truncated {
            return Vec::new();
        }
        self.durable.numbers().filter(|page| !self.dirty.contains(page)).collect()
    }

    /// Records a background writeback error, which the next fsync reports once.
    pub(crate) fn set_writeback_error(&mut self) {
        self.has_writeback_error = true;
    }

    /// Clears the pending writeback error and returns true if there was one.
    pub(crate) fn take_writeback_error(&mut self) -> bool {
        std::mem::take(&mut self.has_writeback_error)
    }

    /// Makes the page at `offset` unreadable.
    pub(crate) fn add_bad_sector(&mut self, offset: u64) {
        self.bad.insert(offset / PAGE);
    }

    /// Makes all pages readable again.
    pub(crate) fn clear_bad_sectors(&mut self) {
        self.bad.clear();
    }

    /// Returns true if the range contains no unreadable page.
    pub(crate) fn is_readable(&self, offset: u64, len: u64) -> bool {
        self.bad.is_empty() || self.bad.range(Pages::touched(offset, len)).next().is_none()
    }

    /// Marks a page as clean without writing it to the device.
    pub(crate) fn forget(&mut self, page: u64) {
        self.is_faulty = true;
        self.dirty.remove(&page);
    }

    /// Makes the file's length durable.
    pub(crate) fn flush_len(&mut self) {
        self.commit_truncation();
        self.durable.resize(self.cache.len());
    }

    /// Simulates a power failure. The device keeps its durable data and a random part of the
    /// unsynced data.
    pub(crate) fn power_fail(&mut self, rng: &Rng, chances: LossChances) -> PageFates {
        let mut fates = PageFates::default();
        if self.truncated && rng.chance(chances.lost) {
            // The truncation did not reach the device, so the old contents remain.
            self.truncated = false;
            self.dirty.clear();
        }
        self.commit_truncation();
        if self.durable.len() != self.cache.len() && !rng.chance(chances.lost) {
            self.durable.resize(self.cache.len());
        }
        for page in std::mem::take(&mut self.dirty) {
            self.survive(page, rng, chances, &mut fates);
        }
        self.durable.trim();
        self.has_writeback_error = false;
        self.cache = self.durable.clone();
        fates
    }

    /// Decides whether one dirty page is lost, kept, or torn at sector boundaries.
    fn survive(&mut self, page: u64, rng: &Rng, chances: LossChances, fates: &mut PageFates) {
        if rng.chance(chances.lost) {
            fates.lost += 1;
            return;
        }
        if !rng.chance(chances.torn) {
            fates.kept += 1;
            self.durable.copy_page(page, &self.cache);
            return;
        }
        fates.torn += 1;
        for sector in page * PAGE / SECTOR..(page + 1) * PAGE / SECTOR {
            if rng.chance(0.5) {
                self.durable.copy_sector(sector, &self.cache);
            }
        }
    }

    /// Flips one bit on the device. The cache also shows the flip unless the page is dirty.
    pub(crate) fn rot(&mut self, offset: u64, bit: u8) {
        self.is_faulty = true;
        if offset < self.durable.len() {
            self.durable.flip(offset, bit);
            if !self.dirty.contains(&(offset / PAGE)) {
                self.cache.copy_page(offset / PAGE, &self.durable);
            }
        }
    }

    /// Evicts all clean pages from the cache. Data in clean pages that never reached the device is
    /// lost.
    pub(crate) fn evict(&mut self) {
        if self.truncated || self.durable.len() != self.cache.len() {
            return;
        }
        let mut evicted = self.durable.clone();
        for &page in &self.dirty {
            evicted.copy_page(page, &self.cache);
        }
        self.cache = evicted;
    }

    /// Returns true if no fault has changed the file, dropped a write or made a page unreadable.
    pub(crate) fn is_intact(&self) -> bool {
        !self.is_faulty && self.bad.is_empty()
    }

    /// Returns true if all writes to `range` have reached the device.
    pub(crate) fn is_durable(&self, range: &Range<u64>) -> bool {
        self.dirty_in(range).into_iter().all(|page| {
            // A write outside the range can have made the first or the last page dirty.
            let from = range.start.max(page * PAGE);
            let len = range.end.min((page + 1) * PAGE) - from;
            len < PAGE
                && from + len <= self.durable.len().min(self.len())
                && self.cache.read(from, len) == self.durable.read(from, len)
        })
    }

    pub(crate) fn is_dirty(&self, page: u64) -> bool {
        self.dirty.contains(&page)
    }

    /// Returns the device contents after writing `pages` and the file length from `shown`, which is
    /// the current or an earlier state of this file.
    pub(crate) fn with_pages_of(&self, shown: &Content, pages: impl Iterator<Item = u64>) -> Pages {
        if self.truncated {
            // A truncation and its rewrite, which only small files use, are applied atomically.
            return if shown.truncated { shown.cache.clone() } else { self.durable.clone() };
        }
        let mut device = self.durable.clone();
        if device.len() != self.cache.len() {
            device.resize(shown.cache.len());
        }
        pages.for_each(|page| device.copy_page(page, &shown.cache));
        device.trim();
        device
    }

    /// Replaces both the cached and the durable contents with `pages`.
    pub(crate) fn install(&mut self, pages: Pages, sparse: bool) {
        *self = Self { cache: pages.clone(), durable: pages, sparse, ..Self::default() };
    }

    pub(crate) fn cache(&self) -> &Pages {
        &self.cache
    }

    pub(crate) fn durable(&self) -> &Pages {
        &self.durable
    }

    fn commit_truncation(&mut self) {
        if std::mem::take(&mut self.truncated) {
            self.durable = Pages::default();
        }
    }
}
