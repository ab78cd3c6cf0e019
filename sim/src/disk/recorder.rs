//! Records disk snapshots, detects vulnerable states, and installs crash images.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use super::crash::{Snapshot, Wreck};
use super::danger::Danger;
use super::file::Inode;
use super::machine::NodeDisk;
use super::page::Pages;
use super::tree::{Target, clean};

impl NodeDisk {
    /// Starts taking a snapshot after every operation.
    pub(crate) fn record_crashes(&self) {
        self.state().snapshots = Some(Vec::new());
        self.record_snapshot("begin", "");
    }

    /// Returns the number of operations recorded so far.
    pub(crate) fn recorded_operations(&self) -> usize {
        self.state().snapshots.as_ref().map_or(0, |snapshots| snapshots.len().saturating_sub(1))
    }

    /// Stops recording and returns the snapshots.
    pub(crate) fn recorded_crashes(&self) -> Vec<Snapshot> {
        self.state().snapshots.take().unwrap_or_default()
    }

    /// Waits until the disk enters the state `danger` for the `count`th time. The disk is still in
    /// that state on return.
    pub(crate) async fn after_dangers(&self, danger: Danger, count: u64) {
        self.state().awaited = Some((danger, count.max(1)));
        loop {
            let danger_reached = self.shared().danger_reached.notified();
            if self.state().awaited.is_none() {
                return;
            }
            danger_reached.await;
        }
    }

    /// Checks for the awaited vulnerable state. Called after an operation takes effect and before
    /// it returns.
    pub(crate) fn check_for_danger(&self, what: &str, path: &str) {
        let mut state = self.state();
        let Some((danger, left)) = state.awaited else { return };
        if danger.begins(what, path, &state.tree) {
            state.awaited = (left > 1).then_some((danger, left - 1));
            if left == 1 {
                self.shared().danger_reached.notify_waiters();
            }
        }
    }

    /// Takes a snapshot after an operation, if the disk is being recorded. The caller must hold
    /// none of the disk's locks.
    pub(crate) fn record_snapshot(&self, what: &str, path: &str) {
        self.check_for_danger(what, path);
        let mut state = self.state();
        if state.snapshots.is_none() {
            return;
        }
        let files = state.tree.files();
        let snapshot = Snapshot {
            operation: format!("{what} {path}"),
            names: state.tree.durable().clone(),
            pending: state.tree.pending().to_vec(),
            changes: state.tree.changes(),
            files: files.iter().map(|(id, file)| (*id, file.content().clone())).collect(),
        };
        if let Some(snapshots) = &mut state.snapshots {
            snapshots.push(snapshot);
        }
    }

    /// Replaces the disk's contents with a crash image. The process must be dead.
    pub(crate) fn install(&self, wreck: &Wreck) {
        let mut state = self.state();
        let mut files = BTreeMap::new();
        for (id, (pages, sparse)) in &wreck.files {
            let file = Arc::new(Inode::new(state.number(), self.shared().used()));
            file.content().install(pages.clone(), *sparse);
            let space_used = file.content().space_used();
            file.charge(space_used);
            files.insert(*id, file);
        }
        let names = wreck.names.iter().map(|(path, target)| {
            let target = match target {
                Target::File(file) => Target::File(files[&file.id].clone()),
                Target::Directory => Target::Directory,
            };
            (path.clone(), target)
        });
        let names = names.collect();
        state.tree.install(names);
    }

    /// Creates a file that is already durable.
    pub(crate) fn lay_file(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        let path = clean(path)?;
        let mut state = self.state();
        let file = Arc::new(Inode::new(state.number(), self.shared().used()));
        let mut pages = Pages::zeros(bytes.len() as u64);
        pages.write(0, bytes);
        file.content().install(pages, false);
        file.charge(bytes.len() as u64);
        state.tree.lay_file(&path, file);
        Ok(())
    }
}
