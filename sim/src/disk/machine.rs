//! The disk and file system of one node, independent of the process that uses them.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;
use std::{collections::BTreeMap, io};

use runtime::Rng;
use runtime::sync::Mutex;
use tokio::sync::Notify;

use super::crash::Snapshot;
use super::danger::Danger;
use super::error;
use super::file::{Inode, LossChances, PageFates};
use super::page::{PAGE, Pages};
use super::settings::DiskSettings;
use super::tree::{Target, Tree, clean, parent};
use crate::env::SimEnv;
use crate::incident::{Incident, IncidentKind};
use crate::journal::FileOperation;
use crate::node::Node;
use crate::removal::Removal;

/// The disk of one node, which persists across restarts. Clones share the disk.
#[derive(Clone)]
pub(crate) struct NodeDisk(Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) env: SimEnv,
    pub(crate) node: Node,
    /// Identifies the process that may use the disk. It increases when the process dies.
    epoch: AtomicU64,
    /// The space used by all files, in bytes.
    used: Arc<AtomicU64>,
    state: Mutex<State>,
    /// Notified when the settings change, which may end a stall.
    released: Notify,
    /// The number of asynchronous operations started. `operated` is notified for each.
    operations: AtomicU64,
    operated: Notify,
    /// Notified when the disk enters the awaited vulnerable state.
    pub(crate) danger_reached: Notify,
    /// The number of asynchronous operations in flight.
    in_flight: AtomicU64,
    latency: Rng,
    errors: Rng,
    crashes: Rng,
    pub(crate) writeback: Rng,
}

/// The mutable state of a disk.
#[derive(Default)]
pub(crate) struct State {
    pub(crate) tree: Tree,
    pub(crate) settings: DiskSettings,
    /// The holder of each file lock, keyed by path.
    pub(crate) locks: BTreeMap<String, u64>,
    numbers: u64,
    /// How many times the machine has lost power.
    pub(crate) boots: u64,
    /// Whether a background writeback task is scheduled.
    pub(crate) writeback_due: bool,
    /// Whether background writeback failed and no `sync_all` has reported it yet.
    pub(crate) has_writeback_error: bool,
    /// The snapshots taken so far, if the disk is being recorded.
    pub(crate) snapshots: Option<Vec<Snapshot>>,
    /// The awaited vulnerable state, and how many more times it must occur.
    pub(crate) awaited: Option<(Danger, u64)>,
}

impl State {
    /// Returns the file at `path`.
    pub(crate) fn file(&self, path: &str) -> io::Result<Arc<Inode>> {
        match self.tree.get(path) {
            Some(Target::File(file)) => Ok(file.clone()),
            Some(Target::Directory) => Err(error::is_a_directory(path)),
            None => self.check_no_file_at(path).and_then(|()| Err(error::not_found(path))),
        }
    }

    /// Returns `NotADirectory` if `path` or one of its ancestors is a file.
    pub(crate) fn check_no_file_at(&self, mut path: &str) -> io::Result<()> {
        while !path.is_empty() {
            if matches!(self.tree.get(path), Some(Target::File(_))) {
                return Err(error::not_a_directory(path));
            }
            path = super::tree::parent(path);
        }
        Ok(())
    }

    /// Returns a new id that is unique on this disk.
    pub(crate) fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }
}

impl NodeDisk {
    pub(crate) fn new(env: SimEnv, node: Node) -> Self {
        let stream = |part: &str| env.stream(&format!("disk/{node}/{part}"));
        let (latency, errors) = (stream("latency"), stream("errors"));
        let (crashes, writeback) = (stream("crashes"), stream("writeback"));
        Self(Arc::new(Shared {
            env,
            node,
            epoch: AtomicU64::new(1),
            used: Arc::default(),
            state: Mutex::default(),
            released: Notify::new(),
            operations: AtomicU64::new(0),
            operated: Notify::new(),
            danger_reached: Notify::new(),
            in_flight: AtomicU64::new(0),
            latency,
            errors,
            crashes,
            writeback,
        }))
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.0
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }

    /// Returns the epoch of the process that may currently use the disk.
    pub(crate) fn epoch(&self) -> u64 {
        self.0.epoch.load(Ordering::Relaxed)
    }

    /// Handles the death of the process: fences its handles and releases its locks. The page cache
    /// is kept.
    pub(crate) fn fence(&self) {
        self.0.epoch.fetch_add(1, Ordering::Relaxed);
        self.state().locks.clear();
    }

    /// Simulates a power failure. The process must already be fenced.
    pub(crate) fn power_fail(&self) {
        let mut state = self.state();
        state.boots += 1;
        let rng = &self.0.crashes;
        let drawn = [0.0, 0.1, 0.5, 0.5, 0.9, 1.0][rng.below(6) as usize];
        let lost = state.settings.lost.unwrap_or(drawn);
        let chances = LossChances { lost, torn: state.settings.torn };
        let files = state.tree.files();
        let fates: Vec<PageFates> =
            files.values().map(|file| file.content().power_fail(rng, chances)).collect();
        let undone = state.tree.power_fail(rng, lost);
        self.record_data_loss(&fates, undone);
        for file in state.tree.files().values() {
            let space_used = file.content().space_used();
            file.charge(space_used);
        }
        let percent = (lost * 100.0) as u64;
        self.0.record(
            "power-fail",
            [undone, percent],
            format_args!("directory changes undone, % lost"),
        );
    }

    /// Records one incident for each kind of data loss that the power failure caused.
    fn record_data_loss(&self, fates: &[PageFates], undone: u64) {
        let any = |of: fn(&PageFates) -> u64| fates.iter().any(|fates| of(fates) > 0);
        let (lost, torn, kept) = (any(|t| t.lost), any(|t| t.torn), any(|t| t.kept));
        // Count it as reordering if there are several files and some pages were lost while others
        // were kept.
        let reordered = fates.len() > 1 && lost && kept;
        let occurred = [
            (IncidentKind::PagesLost, lost),
            (IncidentKind::PagesTorn, torn),
            (IncidentKind::FilesReordered, reordered),
            (IncidentKind::NamesLost, undone > 0),
        ];
        for (kind, _) in occurred.into_iter().filter(|(_, occurred)| *occurred) {
            self.0.note(kind, "");
        }
    }

    /// Erases the disk, as on a new machine. The process must already be fenced.
    pub(crate) fn wipe(&self) {
        let mut state = self.state();
        state.tree = Tree::default();
        self.0.record("wipe", [0, 0], format_args!(""));
    }

    /// Creates an inode that uses `len` bytes, or fails if there is not enough free space.
    pub(crate) fn new_file(
        &self,
        state: &mut State,
        path: &str,
        len: u64,
    ) -> io::Result<Arc<Inode>> {
        self.check_space(state, path, len)?;
        let file = Arc::new(Inode::new(state.number(), self.0.used.clone()));
        file.charge(len);
        Ok(file)
    }

    /// Fails and records an incident unless `len` bytes are free.
    pub(crate) fn check_space(&self, state: &State, path: &str, len: u64) -> io::Result<()> {
        let available = self.available(state);
        if len <= available {
            return Ok(());
        }
        self.0.note(IncidentKind::NoSpace, path);
        Err(error::full(path, len, available))
    }

    /// Allocates the pages of a sparse file for a write to `offset .. offset + len`. Returns how
    /// many of those bytes fit on the disk.
    pub(crate) fn grow(&self, state: &State, file: &Inode, offset: u64, len: u64) -> u64 {
        let content = file.content();
        let mut space_used = content.space_used();
        let room = space_used + self.available(state);
        let mut end = offset + len;
        for page in Pages::touched(offset, len) {
            let more = if content.cache().holds(page) { 0 } else { PAGE };
            if space_used + more > room {
                end = (page * PAGE).max(offset);
                break;
            }
            space_used += more;
        }
        drop(content);
        file.charge(space_used);
        end - offset
    }

    /// Records that the process removed a file.
    pub(crate) fn note_removal(
        &self,
        state: &State,
        path: &str,
        file: &Inode,
        (used, capacity): (u64, u64),
        is_moved: bool,
    ) {
        let left = state.tree.below(parent(path)).filter_map(|(name, target)| match target {
            Target::File(file) => Some((name.to_owned(), !file.content().cache().is_zero())),
            Target::Directory => None,
        });
        let content = file.content();
        self.0.env.removals.note(Removal {
            at: self.0.env.now(),
            node: self.0.node.clone(),
            path: path.to_owned(),
            bytes: content.read(0, content.len()).into(),
            left: left.collect(),
            used,
            capacity,
            is_moved,
        });
    }

    /// Returns the used bytes and the capacity.
    pub(crate) fn usage(&self) -> (u64, u64) {
        let settings = &self.state().settings;
        (self.0.used.load(Ordering::Relaxed) + settings.foreign_bytes, settings.capacity)
    }

    /// Returns the disk usage in percent.
    pub(crate) fn used_percent(&self) -> u64 {
        let state = self.state();
        100 - self.available(&state).saturating_mul(100).div_ceil(state.settings.capacity.max(1))
    }

    /// Durably removes the entries that `is_lost` selects.
    pub(crate) fn remove_files(&self, is_lost: impl Fn(&str) -> bool) {
        let mut state = self.state();
        let mut names = state.tree.cached().clone();
        names.retain(|path, target| match target {
            Target::File(_) => !is_lost(path),
            Target::Directory => !is_lost(&format!("{path}/")),
        });
        state.tree.install(names);
    }

    /// Returns the free space in bytes.
    pub(crate) fn available(&self, state: &State) -> u64 {
        state
            .settings
            .capacity
            .saturating_sub(self.0.used.load(Ordering::Relaxed) + state.settings.foreign_bytes)
    }

    /// Samples the latency of an operation on `path`. Returns the parts before and after the
    /// operation takes effect.
    pub(crate) fn draw_latency(&self, path: &str) -> (Duration, Duration) {
        self.0.operations.fetch_add(1, Ordering::Relaxed);
        self.0.operated.notify_waiters();
        let (latency, slow, delay) = {
            let settings = &self.state().settings;
            let (part, delay) = &settings.slow_files;
            let is_slow = !delay.is_zero() && path.contains(part.as_str());
            (settings.latency, settings.slow, if is_slow { *delay } else { Duration::ZERO })
        };
        let all = latency.draw(&self.0.latency) * slow + delay;
        let before = all * (self.0.latency.below(101) as u32) / 100;
        (before, all - before)
    }

    /// Waits until `count` more asynchronous operations have started.
    pub(crate) async fn after_operations(&self, count: u64) {
        let end = self.0.operations.load(Ordering::Relaxed) + count;
        loop {
            let operated = self.0.operated.notified();
            if self.0.operations.load(Ordering::Relaxed) >= end {
                return;
            }
            operated.await;
        }
    }

    /// Waits for `duration`, and then until the disk is not stalled.
    pub(crate) async fn wait(&self, duration: Duration) {
        let _in_flight = InFlight::begin(&self.0);
        if !duration.is_zero() {
            self.0.env.after(duration).await;
        }
        loop {
            let released = self.0.released.notified();
            if !self.state().settings.stalled {
                return;
            }
            released.await;
        }
    }

    /// Returns the number of asynchronous operations in flight.
    pub(crate) fn in_flight(&self) -> u64 {
        self.0.in_flight.load(Ordering::Relaxed)
    }

    /// Returns true if the disk is stalled.
    pub(crate) fn is_stalled(&self) -> bool {
        self.state().settings.stalled
    }

    /// Flips one bit of a file. Returns false if the file does not exist.
    pub(crate) fn rot(&self, path: &str, offset: u64, bit: u8) -> bool {
        let file = clean(path).and_then(|path| self.state().file(&path));
        file.map(|file| file.content().rot(offset, bit)).is_ok()
    }

    /// Returns the path and page number of every clean page on the device, sorted.
    pub(crate) fn clean_pages(&self) -> Vec<(String, u64)> {
        let state = self.state();
        let named = state.tree.cached().iter();
        named
            .flat_map(|(path, target)| {
                let Target::File(file) = target else { return Vec::new() };
                let pages = file.content().clean_pages();
                pages.into_iter().map(|page| (path.clone(), page)).collect()
            })
            .collect()
    }

    /// Makes one page of a file unreadable. Returns false if the file does not exist.
    pub(crate) fn add_bad_sector(&self, path: &str, offset: u64) -> bool {
        let file = clean(path).and_then(|path| self.state().file(&path));
        file.map(|file| file.content().add_bad_sector(offset)).is_ok()
    }

    /// Makes all pages readable again.
    pub(crate) fn clear_bad_sectors(&self) {
        self.state().tree.files().values().for_each(|file| file.content().clear_bad_sectors());
    }

    /// Returns true, and consumes one pending misdirection, if the current fsync of `path` must
    /// misdirect a page.
    pub(crate) fn misdirects(&self, path: &str) -> bool {
        let settings = &mut self.state().settings;
        let misdirects =
            settings.misdirections_due > 0 && path.contains(&settings.misdirections_within);
        settings.misdirections_due -= u32::from(misdirects);
        misdirects
    }

    /// Returns a random number below `bound` from the disk's error stream.
    pub(crate) fn pick(&self, bound: u64) -> u64 {
        self.0.errors.below(bound)
    }

    /// Evicts all clean pages from the cache.
    pub(crate) fn evict(&self) {
        self.state().tree.files().values().for_each(|file| file.content().evict());
    }

    /// Changes the disk's settings.
    pub(crate) fn configure(&self, configure: impl FnOnce(&mut DiskSettings)) {
        configure(&mut self.state().settings);
        self.0.released.notify_waiters();
    }

    /// Returns true with probability `chance`. Consumes no randomness if `chance` is 0.
    pub(crate) fn fails_with_chance(&self, chance: f64) -> bool {
        chance > 0.0 && self.0.errors.chance(chance)
    }

    /// Decides whether the current fsync fails.
    pub(crate) fn sync_fails(&self) -> bool {
        let chance = {
            let settings = &mut self.state().settings;
            if settings.sync_errors_due > 0 {
                settings.sync_errors_due -= 1;
                return true;
            }
            settings.sync_error
        };
        self.fails_with_chance(chance)
    }

    /// Returns a random boolean from the disk's error stream.
    pub(crate) fn coin(&self) -> bool {
        self.0.errors.chance(0.5)
    }
}

/// Counts an operation as in flight until dropped.
struct InFlight<'a>(&'a Shared);

impl<'a> InFlight<'a> {
    fn begin(shared: &'a Shared) -> Self {
        shared.in_flight.fetch_add(1, Ordering::Relaxed);
        Self(shared)
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Shared {
    /// Reports an operation on the file at `path`, if that file is watched.
    pub(crate) fn journal(&self, path: &str, operation: impl FnOnce() -> FileOperation) {
        self.env.journal.note(self.env.now(), &self.node, path, operation);
    }

    /// Returns the counter of used space, which all files of the disk share.
    pub(crate) fn used(&self) -> Arc<AtomicU64> {
        self.used.clone()
    }

    /// Records an incident and returns the injected error for an operation on `path`.
    pub(crate) fn injected(&self, kind: IncidentKind, path: &str) -> std::io::Error {
        self.note(kind, path);
        error::failed(path, &format!("{kind:?}").to_lowercase())
    }

    /// Records that an injected fault took effect.
    pub(crate) fn note(&self, kind: IncidentKind, path: &str) {
        self.note_at(kind, path, None);
    }

    /// Like [`Shared::note`], with the affected byte range.
    pub(crate) fn note_at(&self, kind: IncidentKind, path: &str, range: Option<Range<u64>>) {
        let (at, node) = (self.env.now(), self.node.clone());
        self.env.incidents.note(Incident { at, node, kind, path: path.to_owned(), range });
    }

    /// Adds a disk event to the trace.
    pub(crate) fn record(
        &self,
        what: &'static str,
        numbers: [u64; 2],
        detail: std::fmt::Arguments<'_>,
    ) {
        self.env.record(&self.node, what, numbers, detail);
    }
}
