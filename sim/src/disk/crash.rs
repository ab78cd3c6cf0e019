//! Enumerates the possible crash states of a disk, instead of the single state that a seed selects.
//!
//! While a disk is recorded, a snapshot is taken after each operation. Snapshots are cheap because
//! they share pages. From them, this module derives the disk contents after a crash at any
//! operation, with any prefix or a random subset of the in-flight writes applied. Each crash image
//! can be installed on a node to test recovery.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use runtime::Rng;

use super::file::{Content, LossChances};
use super::page::Pages;
use super::tree::{Change, Names, Target, apply, restore_directories};

/// The complete state of a disk immediately after an operation.
#[derive(Clone)]
pub(crate) struct Snapshot {
    /// The operation's name and path.
    pub(super) operation: String,
    /// The durable directory entries.
    pub(super) names: Names,
    /// The directory changes that are not yet durable, with their sequence numbers, oldest first.
    pub(super) pending: Vec<(u64, Change)>,
    /// The total number of directory changes so far.
    pub(super) changes: u64,
    pub(super) files: BTreeMap<u64, Content>,
}

/// A crash image: the directory entries and file contents that a crash left on a disk.
#[derive(Clone)]
pub struct Wreck {
    pub(super) names: Names,
    /// The contents of each file, and whether the file is sparse.
    pub(super) files: BTreeMap<u64, (Pages, bool)>,
}

/// The snapshots of a recorded disk, oldest first. The first snapshot precedes all operations.
pub struct Crashes(Vec<Snapshot>);

impl Crashes {
    pub(crate) fn new(snapshots: Vec<Snapshot>) -> Self {
        Self(snapshots)
    }

    /// Returns the number of recorded operations.
    pub fn operations(&self) -> usize {
        self.0.len().saturating_sub(1)
    }

    /// Returns a description of operation `at`, counting from 1. Index 0 is the initial state.
    pub fn operation(&self, at: usize) -> &str {
        &self.0[at].operation
    }

    /// Returns the image left by a process kill after operation `at`, which is the contents of the
    /// page cache.
    pub fn killed(&self, at: usize) -> Wreck {
        self.wreck(at, at, &self.dirty(at))
    }

    /// Returns the images left by a power failure after operation `at`, one for each prefix of the
    /// in-flight writes. The longest prefix comes first and the empty prefix last.
    pub fn prefixes(&self, at: usize) -> Vec<Wreck> {
        let mut wrecks = vec![self.killed(at)];
        let mut kept = self.dirty(at);
        for earlier in (0..at).rev() {
            let (before, after) = (&self.0[earlier], &self.0[earlier + 1]);
            let differs = before.changes != after.changes
                || kept.iter().any(|&(file, page)| !before.has_same_page(after, file, page))
                || before.lengths() != after.lengths();
            kept.retain(|&(file, page)| before.is_dirty(file, page));
            if differs {
                wrecks.push(self.wreck(at, earlier, &kept));
            }
            let names = self.0[at].pending.first().is_some_and(|(id, _)| *id < before.changes);
            if kept.is_empty() && !names {
                break;
            }
        }
        wrecks.push(self.wreck(at, at, &BTreeSet::new()).without(&self.0[at]));
        wrecks
    }

    /// Returns the image left by a power failure after operation `at` if a random subset of the
    /// in-flight writes reached the device. Pages can be torn at sector boundaries.
    pub fn sample(&self, at: usize, rng: &Rng) -> Wreck {
        let snapshot = &self.0[at];
        let lost = [0.1, 0.5, 0.9][rng.below(3) as usize];
        let mut names = snapshot.names.clone();
        for (_, change) in snapshot.pending.iter().filter(|_| !rng.chance(lost)) {
            apply(change.clone(), &mut names);
        }
        restore_directories(&mut names);
        let survived = |content: &Content| {
            let mut content = content.clone();
            content.power_fail(rng, LossChances { lost, torn: 0.3 });
            (content.durable().clone(), content.is_sparse())
        };
        let files = snapshot.files.iter().map(|(id, content)| (*id, survived(content))).collect();
        Wreck { names, files }
    }

    /// Returns the file and page numbers of the dirty pages after operation `at`.
    fn dirty(&self, at: usize) -> BTreeSet<(u64, u64)> {
        let files = self.0[at].files.iter();
        files.flat_map(|(id, content)| content.dirty().map(|page| (*id, page))).collect()
    }

    /// Returns the device contents after operation `at`, plus the `kept` pages and the directory
    /// entries as they were cached after operation `until`.
    fn wreck(&self, at: usize, until: usize, kept: &BTreeSet<(u64, u64)>) -> Wreck {
        let (snapshot, shown) = (&self.0[at], &self.0[until]);
        let mut names = snapshot.names.clone();
        for (_, change) in snapshot.pending.iter().filter(|(id, _)| *id < shown.changes) {
            apply(change.clone(), &mut names);
        }
        restore_directories(&mut names);
        let mut files = BTreeMap::new();
        for (id, content) in &snapshot.files {
            let pages = match shown.files.get(id) {
                Some(shown) => {
                    let kept = kept.range((*id, 0)..=(*id, u64::MAX)).map(|(_, page)| *page);
                    content.with_pages_of(shown, kept)
                }
                None => content.durable().clone(),
            };
            files.insert(*id, (pages, content.is_sparse()));
        }
        Wreck { names, files }
    }
}

impl Snapshot {
    fn is_dirty(&self, file: u64, page: u64) -> bool {
        self.files.get(&file).is_some_and(|content| content.is_dirty(page))
    }

    /// Returns true if both snapshots have the same cached version of the page.
    fn has_same_page(&self, other: &Snapshot, file: u64, page: u64) -> bool {
        match (self.files.get(&file), other.files.get(&file)) {
            (Some(one), Some(other)) => one.cache().shares(other.cache(), page),
            _ => false,
        }
    }

    fn lengths(&self) -> Vec<(u64, u64)> {
        self.files.iter().map(|(id, content)| (*id, content.len())).collect()
    }
}

impl Wreck {
    /// Returns a hash of all paths and file contents.
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for (path, target) in &self.names {
            path.hash(&mut hasher);
            match target {
                Target::File(inode) => self.files.get(&inode.id).hash(&mut hasher),
                Target::Directory => u64::MAX.hash(&mut hasher),
            }
        }
        hasher.finish()
    }

    /// Discards everything that was not durable in `snapshot`, including directory entries and file
    /// lengths.
    fn without(mut self, snapshot: &Snapshot) -> Self {
        self.names = snapshot.names.clone();
        for (id, content) in &snapshot.files {
            self.files.insert(*id, (content.durable().clone(), content.is_sparse()));
        }
        self
    }
}
