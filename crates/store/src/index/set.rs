//! The set of IndexFiles of a store. New entries go to the newest file, and lookups read all files.
//!
//! *Invariant:* dispatch is the only writer. A published key is found immediately, from memory
//! until it is written. A checkpoint covers it only after [`Index::sync`].

use std::collections::BTreeMap;
use std::io;

use runtime::sync::Mutex;
use runtime::{Clock, Disk, SegmentFile};

use super::active::Active;
use super::format::{Header, Shape};
use super::key::Key;
use super::name;
use crate::checkpoint::IndexMark;
use crate::layout::join;
use crate::segment_set::FileError;

/// The number of 4 KiB slot pages written back per fsync. On a busy broker the whole slot table is
/// dirty, and writing all of it every second would cost more than writing the entries.
const SLOT_PAGES_AT_SYNC_MAX: usize = 64;

/// The capacity retained for unwritten keys (24 bytes each). It is about what a busy broker
/// collects between two writes.
const UNWRITTEN_KEPT_MAX: usize = 32 << 10;

/// The key index of one open store.
pub(crate) struct Index {
    disk: Disk,
    clock: Clock,
    directory: String,
    /// The dimensions of a new file, or `None` if indexing is disabled.
    shape: Option<Shape>,
    state: Mutex<State>,
}

/// The state shared by dispatch, lookups, the checkpointer and the cleaner.
#[derive(Default)]
pub(super) struct State {
    /// The full files, by name.
    pub(super) full: BTreeMap<u64, Full>,
    /// The file that receives new entries.
    pub(super) active: Option<Active>,
    /// The previous active file's slot table, kept for reuse by the next file.
    spare_slots: Vec<u32>,
    /// The keys that are published but not written to a file yet, oldest first.
    pub(super) unwritten: Vec<Key>,
    /// The keys of all records below this log offset were already indexed at startup.
    pub(super) start: u64,
    /// Whether a file was created since the last directory fsync.
    pub(super) names_dirty: bool,
    /// Whether the index directory is known to exist.
    pub(super) has_directory: bool,
    /// The path of a file in which a lookup has found corruption.
    corrupt: Option<String>,
}

/// An IndexFile that is full.
pub(super) struct Full {
    pub(super) file: SegmentFile,
    pub(super) header: Header,
    /// Whether the whole file is durable.
    pub(super) synced: bool,
}

/// The starting point of a lookup in one file.
pub(super) struct Head {
    pub(super) name: u64,
    pub(super) file: SegmentFile,
    pub(super) header: Header,
    pub(super) shape: Shape,
    /// The number of the chain's newest entry, or `None` if it must be read from the file's slot.
    pub(super) newest: Option<u32>,
}

impl Index {
    /// Creates the index from its recovered state. A `shape` of `None` disables indexing.
    pub(super) fn new(
        (disk, clock): (Disk, Clock),
        directory: String,
        shape: Option<Shape>,
        state: State,
    ) -> Self {
        Self { disk, clock, directory, shape, state: Mutex::new(state) }
    }

    /// Returns true if indexing is enabled.
    pub(crate) fn is_enabled(&self) -> bool {
        self.shape.is_some()
    }

    /// Returns the log offset below which all keys were already indexed at startup.
    pub(super) fn start(&self) -> u64 {
        self.state.lock().start
    }

    /// Drains `keys` and makes them visible to lookups. Returns the total number of unwritten keys.
    pub(super) fn publish(&self, keys: &mut Vec<Key>) -> usize {
        let unwritten = &mut self.state.lock().unwritten;
        unwritten.append(keys);
        unwritten.len()
    }

    /// Writes the published keys.
    ///
    /// # Errors
    /// Returns an error if a write fails. The remaining keys are kept, so the call can be retried.
    pub(super) async fn commit(&self) -> io::Result<IndexMark> {
        let Some(shape) = self.shape else { return Ok(IndexMark::default()) };
        while !self.state.lock().write_keys()? {
            self.roll(shape).await?;
        }
        Ok(self.mark())
    }

    /// Returns the index state that a checkpoint may record after the next fsync.
    pub(crate) fn mark(&self) -> IndexMark {
        if self.is_enabled() { self.state.lock().mark() } else { IndexMark::default() }
    }

    /// Returns the part of `saved` that still holds for an index that has just been opened. Without
    /// this, the checkpoint would cover rebuilt files before they are durable: their end times are
    /// old, and so are their names if the clock has stepped back.
    pub(crate) fn remaining(&self, saved: IndexMark) -> IndexMark {
        let state = self.state.lock();
        if !self.is_enabled() || (saved.count > 0 && saved.file == state.mark().file) {
            return saved;
        }
        let Some((name, last_full)) = state.full.last_key_value() else {
            return IndexMark::default();
        };
        let timestamp = saved.timestamp.min(last_full.header.end_timestamp);
        IndexMark { file: *name, count: 0, timestamp }
    }

    /// Closes the active file and creates a new one.
    async fn roll(&self, shape: Shape) -> io::Result<()> {
        let (last, has_directory) = {
            let mut state = self.state.lock();
            state.close_active()?;
            (state.last_name(), state.has_directory)
        };
        let now_ms = self.clock.now_ms();
        let local_ms = now_ms.saturating_add_signed(self.clock.utc_offset_ms(now_ms));
        let name = name::next(local_ms, last);
        if !has_directory {
            self.disk.create_dir(&self.directory).await?;
        }
        let path = join(&self.directory, &name::text(name));
        let file = self.disk.create_sparse(&path, shape.file_len()).await?;
        let mut state = self.state.lock();
        let slots = std::mem::take(&mut state.spare_slots);
        state.active = Some(Active::reusing(slots, name, file, shape));
        (state.names_dirty, state.has_directory) = (true, true);
        Ok(())
    }

    /// Makes all written entries durable. Returns RocketMQ's `indexMsgTimestamp`, the store time of
    /// the last entry of the last full file, in ms.
    ///
    /// # Errors
    /// Returns a [`FileError`] if a write or fsync fails.
    pub(crate) async fn sync(&self) -> Result<u64, FileError> {
        let Some(shape) = self.shape else { return Ok(0) };
        let (full, active, names_dirty) = {
            let mut state = self.state.lock();
            if let Some(active) = &mut state.active {
                active.write_header().map_err(FileError::Change)?;
                active.write_slots(SLOT_PAGES_AT_SYNC_MAX).map_err(FileError::Change)?;
            }
            let unsynced = state.full.iter().filter(|(_, full)| !full.synced);
            let full: Vec<_> = unsynced.map(|(name, full)| (*name, full.file.clone())).collect();
            let active = state.active.as_ref().map(|a| (a.file.clone(), a.header.count));
            (full, active, std::mem::take(&mut state.names_dirty))
        };
        for (_, file) in &full {
            file.sync(0..file.len()).await.map_err(FileError::Sync)?;
        }
        if let Some((file, count)) = active {
            file.sync(0..shape.entry_at(count)).await.map_err(FileError::Sync)?;
        }
        if names_dirty {
            self.disk.sync_dir(&self.directory).await.map_err(FileError::Sync)?;
        }
        let mut state = self.state.lock();
        for (name, _) in full {
            state.full.entry(name).and_modify(|full| full.synced = true);
        }
        let newest = state.full.values().rev().find(|full| full.synced);
        Ok(newest.map_or(0, |full| full.header.end_timestamp))
    }

    /// Writes back all dirty slots of the newest file. Called during a graceful shutdown.
    ///
    /// # Errors
    /// Returns an error if a write fails.
    pub(crate) fn write_back(&self) -> io::Result<()> {
        match &mut self.state.lock().active {
            Some(active) => active.write_slots(usize::MAX),
            None => Ok(()),
        }
    }

    /// Removes the files whose records are all below `min_physical`, oldest first. Each removal is
    /// durable before the next, and the newest file is always kept.
    ///
    /// # Errors
    /// Returns a [`FileError`]. A file that could not be unlinked is retried by the next call.
    pub(crate) async fn clean(&self, min_physical: u64) -> Result<(), FileError> {
        loop {
            let oldest = self.state.lock().oldest_before(min_physical);
            let Some(oldest) = oldest else { return Ok(()) };
            let path = join(&self.directory, &name::text(oldest));
            match self.disk.remove_file(&path).await {
                // A lookup has discarded the file.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed.map_err(FileError::Change)?,
            }
            let removed = self.state.lock().full.remove(&oldest);
            self.disk.sync_dir(&self.directory).await.map_err(FileError::Sync)?;
            // Close the file outside the lock, because closing it frees its blocks.
            drop(removed);
        }
    }

    pub(crate) fn corrupt_file(&self) -> Option<String> {
        self.state.lock().corrupt.clone()
    }

    /// Unlinks a corrupt file, so that the next startup rebuilds it. The open file still serves its
    /// other chains. Returns the error for the lookup.
    pub(super) async fn discard(
        &self,
        name: u64,
        cause: &(impl std::fmt::Display + Sync),
    ) -> String {
        let path = join(&self.directory, &name::text(name));
        let error = format!("{path} is corrupt ({cause}), so restart the broker to rebuild it");
        self.state.lock().corrupt = Some(path.clone());
        if self.disk.remove_file(&path).await.is_ok() {
            let synced = self.disk.sync_dir(&self.directory).await;
            tracing::error!(?synced, "failed to look up a key: {error}");
        }
        error
    }

    /// Returns the log offsets of the unwritten keys with `hash`, newest first. Call this before
    /// [`Index::heads`], so that a key written in between is seen twice instead of being missed.
    pub(super) fn unwritten(&self, hash: u32) -> Vec<u64> {
        let state = self.state.lock();
        let keys = state.unwritten.iter().rev().filter(|key| key.hash == hash);
        keys.map(|key| key.physical).collect()
    }

    /// Returns the starting points for looking up `hash`, newest file first.
    pub(super) fn heads(&self, hash: u32) -> Vec<Head> {
        let Some(shape) = self.shape else { return Vec::new() };
        let state = self.state.lock();
        let active = state.active.iter().map(|active| Head {
            name: active.name,
            file: active.file.clone(),
            header: active.header,
            shape,
            newest: Some(active.newest(hash)),
        });
        let full = state.full.iter().rev().map(|(name, full)| Head {
            name: *name,
            file: full.file.clone(),
            header: full.header,
            shape,
            newest: None,
        });
        active.chain(full).collect()
    }

    /// Returns the store time in ms and the log offset of the last indexed record, or zeros if the
    /// index is empty.
    pub(super) fn last_update(&self) -> (u64, u64) {
        let state = self.state.lock();
        if let Some(last) = state.unwritten.last() {
            return (last.store_timestamp, last.physical);
        }
        let full = state.full.values().next_back().map(|full| full.header);
        let active = state.active.as_ref().map(|active| active.header);
        let header = active.filter(|header| header.count > 1).or(full).unwrap_or(Header::EMPTY);
        (header.end_timestamp, header.end_physical)
    }
}

impl State {
    /// Writes as many keys as fit into the active file. Returns true if no unwritten keys remain.
    fn write_keys(&mut self) -> io::Result<bool> {
        if let Some(active) = self.active.as_mut().filter(|_| !self.unwritten.is_empty()) {
            let appended = active.append(&self.unwritten)?;
            self.unwritten.drain(..appended);
            self.unwritten.shrink_to(UNWRITTEN_KEPT_MAX);
        }
        Ok(self.unwritten.is_empty())
    }

    fn mark(&self) -> IndexMark {
        let (file, count) = match (&self.active, self.full.last_key_value()) {
            (Some(active), _) => (active.name, active.header.count),
            (None, Some((name, full))) => (*name, full.header.count),
            (None, None) => (0, Header::EMPTY.count),
        };
        IndexMark { file, count, timestamp: 0 }
    }

    /// Returns the name of the newest file, or 0 if there is none.
    fn last_name(&self) -> u64 {
        let full = self.full.last_key_value().map_or(0, |(name, _)| *name);
        self.active.as_ref().map_or(full, |active| active.name)
    }

    /// Returns the oldest file's name if all its records are below `min_physical` and it is not
    /// also the newest file.
    fn oldest_before(&self, min_physical: u64) -> Option<u64> {
        let (name, oldest) = self.full.first_key_value()?;
        let is_newest = self.full.len() == 1 && self.active.is_none();
        (!is_newest && oldest.header.end_physical < min_physical).then_some(*name)
    }

    /// Writes the active file's slots and header and moves it to the full files.
    fn close_active(&mut self) -> io::Result<()> {
        let Some(active) = &mut self.active else { return Ok(()) };
        active.write_slots(usize::MAX)?;
        active.write_header()?;
        let full = Full { file: active.file.clone(), header: active.header, synced: false };
        self.full.insert(active.name, full);
        self.spare_slots = self.active.take().map(Active::into_slots).unwrap_or_default();
        Ok(())
    }
}
