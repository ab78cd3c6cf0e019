//! The simulated implementation of `DiskBackend` for one process.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use runtime::{Boxed, DiskBackend, DiskLock, DiskSpace, Entry, EntryKind, SegmentFile};

use super::file::Inode;
use super::machine::{NodeDisk, State};
use super::segment::SimSegment;
use super::tree::{Target, clean, parent};
use super::{error, sync, writeback};
use crate::incident::IncidentKind;

/// One process's view of its node's disk. Clones belong to the same process.
#[derive(Clone)]
pub(crate) struct SimDisk {
    disk: NodeDisk,
    epoch: u64,
}

impl SimDisk {
    /// Creates the backend for the node's current process.
    pub(crate) fn new(disk: NodeDisk) -> Self {
        let epoch = disk.epoch();
        Self { disk, epoch }
    }

    fn guard(&self, path: &str) -> io::Result<()> {
        if self.disk.epoch() == self.epoch { Ok(()) } else { Err(error::fenced(path)) }
    }

    /// Performs one operation with simulated latency. Part of the latency follows the effect, so a
    /// crash can occur after the operation took effect but before it returned.
    async fn operate<T>(
        &self,
        what: &'static str,
        path: &str,
        act: impl FnOnce(&mut State) -> io::Result<T>,
    ) -> io::Result<T> {
        self.guard(path)?;
        let (before, after) = self.disk.draw_latency(path);
        self.disk.wait(before).await;
        self.guard(path)?;
        let (result, pending) = {
            let mut state = self.disk.state();
            (act(&mut state), state.tree.is_pending())
        };
        if pending {
            writeback::schedule(&self.disk);
        }
        let ok = u64::from(result.is_ok());
        self.disk.shared().record(what, [ok, 0], format_args!("{path}"));
        self.disk.record_snapshot(what, path);
        self.disk.wait(after).await;
        self.guard(path)?;
        result
    }

    /// Creates a zero-filled file and allocates blocks for its first `allocated` bytes. With
    /// `None`, the file is sparse and blocks are allocated on write.
    async fn create(
        &self,
        path: &str,
        len: u64,
        allocated: Option<u64>,
    ) -> io::Result<SegmentFile> {
        let path = clean(path)?;
        let create = |state: &mut State| {
            if state.tree.get(&path).is_some() {
                return Err(error::already_exists(&path));
            }
            if !state.tree.is_directory(parent(&path)) {
                return Err(error::not_found(&path));
            }
            let file = self.disk.new_file(state, &path, allocated.unwrap_or(0))?;
            file.content().allocate(len);
            file.content().set_sparse(allocated.is_none());
            file.content().set_blocks(allocated.unwrap_or(len));
            state.tree.link(&path, file.clone());
            Ok(file)
        };
        let file = self.operate("create", &path, create).await?;
        Ok(self.segment(file, path, allocated.unwrap_or(len)))
    }

    fn segment(&self, file: Arc<Inode>, path: String, allocated: u64) -> SegmentFile {
        let len = file.content().len();
        let (disk, epoch) = (self.disk.clone(), self.epoch);
        file.opened();
        let allocated = allocated.into();
        SegmentFile::new(SimSegment { disk, epoch, file, path, len, allocated })
    }

    /// Returns the file at `path`, creating it if it does not exist.
    fn open_to_write(&self, state: &mut State, path: &str) -> io::Result<Arc<Inode>> {
        match state.tree.get(path) {
            Some(Target::File(file)) => Ok(file.clone()),
            Some(Target::Directory) => Err(error::is_a_directory(path)),
            None if !state.tree.is_directory(parent(path)) => Err(error::not_found(path)),
            None => {
                let file = self.disk.new_file(state, path, 0)?;
                state.tree.link(path, file.clone());
                Ok(file)
            }
        }
    }

    fn rewrite(&self, state: &mut State, path: &str, bytes: &[u8]) -> io::Result<()> {
        let file = self.open_to_write(state, path)?;
        // The file is truncated even if the write then fails or runs out of space.
        file.content().truncate();
        file.charge(0);
        self.disk.check_space(state, path, bytes.len() as u64)?;
        if self.disk.fails_with_chance(state.settings.write_error) {
            return Err(self.disk.shared().injected(IncidentKind::Write, path));
        }
        file.charge(bytes.len() as u64);
        file.content().rewrite(bytes);
        Ok(())
    }
}

impl DiskBackend for SimDisk {
    fn create_segment<'a>(&'a self, path: &'a str, len: u64) -> Boxed<'a, io::Result<SegmentFile>> {
        Box::pin(self.create(path, len, Some(len)))
    }

    fn create_growing<'a>(
        &'a self,
        path: &'a str,
        len: u64,
        allocated: u64,
    ) -> Boxed<'a, io::Result<SegmentFile>> {
        Box::pin(self.create(path, len, Some(allocated)))
    }

    fn open_segment<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<SegmentFile>> {
        Box::pin(async move {
            let path = clean(path)?;
            let open = |state: &mut State| {
                let file = state.file(&path)?;
                // Holes within the data are filled before the file is mapped. Blocks after the data
                // stay allocated but are not reported.
                let mut content = file.content();
                let (len, space_used, data_end) =
                    (content.len(), content.space_used(), content.data_end());
                let blocks = if content.is_sparse() { data_end } else { space_used.max(data_end) };
                self.disk.check_space(state, &path, blocks.saturating_sub(space_used))?;
                content.set_sparse(false);
                content.set_blocks(blocks);
                drop(content);
                file.charge(blocks);
                Ok((file, if blocks == len { len } else { data_end }))
            };
            let (file, allocated) = self.operate("open", &path, open).await?;
            Ok(self.segment(file, path, allocated))
        })
    }

    fn create_sparse<'a>(&'a self, path: &'a str, len: u64) -> Boxed<'a, io::Result<SegmentFile>> {
        Box::pin(self.create(path, len, None))
    }

    fn open_sparse<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<SegmentFile>> {
        Box::pin(async move {
            let path = clean(path)?;
            let file = self.operate("open", &path, |state| state.file(&path)).await?;
            let len = file.content().len();
            Ok(self.segment(file, path, len))
        })
    }

    fn read<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<Bytes>> {
        Box::pin(async move {
            let path = clean(path)?;
            self.operate("read", &path, |state| {
                let file = state.file(&path)?;
                let content = file.content();
                let unreadable = !content.is_readable(0, content.len());
                if unreadable || self.disk.fails_with_chance(state.settings.read_error) {
                    return Err(self.disk.shared().injected(IncidentKind::Read, &path));
                }
                Ok(content.read(0, content.len()).into())
            })
            .await
        })
    }

    fn write<'a>(&'a self, path: &'a str, bytes: &'a [u8]) -> Boxed<'a, io::Result<()>> {
        Box::pin(async move {
            let path = clean(path)?;
            self.operate("rewrite", &path, |state| self.rewrite(state, &path, bytes)).await?;
            writeback::schedule(&self.disk);
            Ok(())
        })
    }

    fn sync_file<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<()>> {
        Box::pin(async move {
            let path = clean(path)?;
            self.guard(&path)?;
            let file = self.disk.state().file(&path)?;
            let len = file.content().len();
            sync::sync(&self.disk, &file, &path, 0..len).await?;
            self.guard(&path)
        })
    }

    fn rename<'a>(&'a self, from: &'a str, to: &'a str) -> Boxed<'a, io::Result<()>> {
        Box::pin(async move {
            let (from, to) = (clean(from)?, clean(to)?);
            let usage = (parent(&from) != parent(&to)).then(|| self.disk.usage());
            self.operate("rename", &to, |state| {
                let file = state.file(&from)?;
                if state.tree.is_directory(&to) {
                    return Err(error::is_a_directory(&to));
                }
                if !state.tree.is_directory(parent(&to)) {
                    return Err(error::not_found(&to));
                }
                if from != to {
                    state.tree.rename(&from, &to);
                }
                if let Some(usage) = usage {
                    self.disk.note_removal(state, &from, &file, usage, true);
                }
                Ok(())
            })
            .await
        })
    }

    fn remove_file<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<()>> {
        Box::pin(async move {
            let path = clean(path)?;
            let usage = self.disk.usage();
            self.operate("remove", &path, |state| {
                let file = state.file(&path)?;
                if state.settings.remove_errors_due > 0 {
                    state.settings.remove_errors_due -= 1;
                    return Err(self.disk.shared().injected(IncidentKind::Remove, &path));
                }
                state.tree.unlink(&path);
                self.disk.note_removal(state, &path, &file, usage, false);
                Ok(())
            })
            .await
        })
    }

    fn remove_dir<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<()>> {
        Box::pin(async move {
            let path = clean(path)?;
            self.operate("remove-dir", &path, |state| match state.tree.get(&path) {
                None => Err(error::not_found(&path)),
                Some(Target::File(_)) => Err(error::not_a_directory(&path)),
                Some(Target::Directory) if state.tree.below(&path).next().is_some() => {
                    Err(error::not_empty(&path))
                }
                Some(Target::Directory) => {
                    state.tree.remove_directory(&path);
                    Ok(())
                }
            })
            .await
        })
    }

    fn create_dir<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<()>> {
        Box::pin(async move {
            let path = clean(path)?;
            self.operate("create-dir", &path, |state| {
                state.check_no_file_at(&path)?;
                state.tree.make_directories(&path);
                Ok(())
            })
            .await
        })
    }

    fn sync_dir<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<()>> {
        Box::pin(async move {
            let path = clean(path)?;
            let fails = self.disk.sync_fails();
            self.operate("sync-dir", &path, |state| {
                if !state.tree.is_directory(&path) {
                    return Err(error::not_found(&path));
                }
                if fails {
                    return Err(self.disk.shared().injected(IncidentKind::Sync, &path));
                }
                state.tree.sync(&path);
                Ok(())
            })
            .await
        })
    }

    fn list<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<Vec<Entry>>> {
        Box::pin(async move {
            let path = clean(path)?;
            self.operate("list", &path, |state| {
                state.check_no_file_at(&path)?;
                Ok(state.tree.below(&path).map(entry).collect())
            })
            .await
        })
    }

    fn walk<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<Vec<Entry>>> {
        Box::pin(async move {
            let path = clean(path)?;
            self.operate("walk", &path, |state| {
                state.check_no_file_at(&path)?;
                Ok(state.tree.under(&path).map(entry).collect())
            })
            .await
        })
    }

    fn pin_memory(&self, _bytes: &[u8]) -> io::Result<()> {
        Ok(())
    }

    fn sync_all(&self) -> Boxed<'_, io::Result<()>> {
        Box::pin(async move {
            self.guard("")?;
            sync::sync_all(&self.disk).await?;
            self.guard("")
        })
    }

    fn lock<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<DiskLock>> {
        Box::pin(async move {
            let path = clean(path)?;
            let lock = |state: &mut State| {
                if state.locks.contains_key(&path) {
                    return Err(error::locked(&path));
                }
                if !state.tree.is_directory(&path) {
                    self.open_to_write(state, &path)?;
                }
                let holder = state.number();
                state.locks.insert(path.clone(), holder);
                // The guard exists from now on, so that a cancelled call releases the lock.
                Ok(HeldLock { disk: self.disk.clone(), path: path.clone(), holder })
            };
            self.operate("lock", &path, lock).await.map(DiskLock::new)
        })
    }

    fn lock_holder<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<Option<String>>> {
        Box::pin(async move {
            let path = clean(path)?;
            self.operate("lock-holder", &path, |state| {
                let holder = state.locks.get(&path);
                Ok(holder.map(|holder| format!("holder {holder} on this node")))
            })
            .await
        })
    }

    fn identity<'a>(&'a self, path: &'a str) -> Boxed<'a, io::Result<Option<String>>> {
        Box::pin(async move {
            self.guard(path)?;
            let identity = self.disk.state().file(&clean(path)?)?.identity.load(Ordering::Relaxed);
            Ok(Some(format!("{}-{identity}", self.disk.shared().node)))
        })
    }

    fn boot_id(&self) -> Option<String> {
        Some(self.disk.state().boots.to_string())
    }

    fn space(&self) -> io::Result<DiskSpace> {
        self.guard("")?;
        let state = self.disk.state();
        Ok(DiskSpace { total: state.settings.capacity, available: self.disk.available(&state) })
    }
}

fn entry((name, target): (&str, &Target)) -> Entry {
    let (kind, len) = match target {
        Target::File(file) => (EntryKind::File, file.content().len()),
        Target::Directory => (EntryKind::Directory, 0),
    };
    Entry { name: name.to_owned(), kind, len }
}

/// A file lock that is released on drop, unless its process died and another process now holds the
/// lock.
struct HeldLock {
    disk: NodeDisk,
    path: String,
    holder: u64,
}

impl Drop for HeldLock {
    fn drop(&mut self) {
        let mut state = self.disk.state();
        if state.locks.get(&self.path) == Some(&self.holder) {
            state.locks.remove(&self.path);
        }
    }
}
