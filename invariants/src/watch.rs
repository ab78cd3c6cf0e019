//! Records the events and faults of a run and passes them to every invariant.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use crate::device::{Device, DeviceFailure};
use crate::disk::{DiskImage, LogScan, NodeDisk, Record, Tables, is_discarding_log};
use crate::history::Sent;
use crate::history::{History, What};
use crate::invariant::{Found, Invariant};
use crate::ledger::{Adoption, Detachment, Fault, Ledger, Release, Restore};
use crate::model::{self, LogTree, Losses, Model};
use crate::promise::{Cluster, Excuse, Owed};
use crate::site_events::Sites;
use crate::violation::Violation;
use crate::world::{Recovery, World};

/// The history and fault log of a run, and the invariants that check them. A `Watch` cannot affect
/// the run: it draws no random numbers, never waits, and modifies only its own state.
///
/// The runner calls [`Watch::fault`], [`Watch::recovered`], [`Watch::wrote`] and
/// [`Watch::quiet`]. Workloads call [`Watch::record`] through a recorder that supplies the true time.
pub struct Watch {
    cluster: Cluster,
    history: History,
    ledger: Ledger,
    trees: BTreeMap<String, LogTree>,
    /// Why the run has left the fault budget.
    beyond_budget: Option<String>,
    /// The disks at the end of the run.
    disks: Vec<NodeDisk>,
    losses: Losses,
    watchers: Vec<(Box<dyn Invariant>, Found)>,
}

impl Watch {
    /// Creates a watch that checks `invariants` on `cluster`.
    pub fn new(cluster: Cluster, invariants: Vec<Box<dyn Invariant>>) -> Self {
        let with_found = |invariant: Box<dyn Invariant>| {
            let found = Found::new(invariant.claim());
            (invariant, found)
        };
        let watchers = invariants.into_iter().map(with_found).collect();
        let trees = cluster.keys().map(|name| (name.clone(), LogTree::default())).collect();
        Self {
            cluster,
            history: History::new(),
            ledger: Ledger::new(),
            trees,
            beyond_budget: None,
            disks: Vec::new(),
            losses: Losses::default(),
            watchers,
        }
    }

    /// Records and checks a client event at `at_ms` of true time, and returns the event's index.
    ///
    /// # Panics
    /// Panics under the same conditions as [`History::record`].
    pub fn record(&mut self, at_ms: u64, what: What) -> usize {
        let index = self.history.record(at_ms, what);
        let event = &self.history.events()[index];
        let world = World { history: &self.history, ledger: &self.ledger, cluster: &self.cluster };
        for (invariant, found) in &mut self.watchers {
            invariant.on_event(&world, event, found);
        }
        index
    }

    /// Records an injected fault, a completed startup or a shutdown at `at_ms` of true time, and
    /// returns the entry's index. The caller must record all earlier client events first.
    ///
    /// # Panics
    /// Panics under the same conditions as [`Ledger::append`].
    pub fn fault(&mut self, at_ms: u64, node: &str, fault: Fault) -> usize {
        self.ledger.append(at_ms, node, fault)
    }

    /// Records that the running process of `node` was requested to shut down gracefully.
    pub fn shutdown_requested(&mut self, node: &str) {
        let at_ms = self.world().now_ms();
        self.ledger.shutdowns_ms.push(at_ms);
        self.ledger.request_shutdown(node);
    }

    /// Records that the faults at the start and the end of a period are those of one device of `node`.
    pub fn device_failed(&mut self, node: &str, device: Device, (from_ms, to_ms): (u64, u64)) {
        let node = node.to_owned();
        self.ledger.device_failures.push(DeviceFailure { device, node, from_ms, to_ms });
    }

    /// Records that the action with this name in scenario files begins at `at_ms` of true time.
    pub fn action_started(&mut self, at_ms: u64, name: String) {
        self.ledger.actions.push((at_ms, name));
    }

    /// Records that the token of `node` has returned to the fault budget, because the replica is whole.
    pub fn token_returned(&mut self, at_ms: u64, node: &str) {
        self.ledger.returned_tokens.push((node.to_owned(), at_ms));
    }

    /// Records that no fault is active, all replicas are whole, all name servers list the leaders,
    /// and all groups have drained. Earlier faults excuse no later delay of a server.
    pub fn converged(&mut self, at_ms: u64) {
        self.ledger.convergences_ms.push(at_ms);
    }

    /// Records that a name server stays partitioned from `at_ms` of true time.
    pub fn namesrv_partitioned(&mut self, at_ms: u64) {
        self.ledger.namesrv_partitioned_ms.get_or_insert(at_ms);
    }

    /// Sets the brokers' `duplicateSendWindow`.
    pub fn deduplicate(&mut self, window_ms: u64) {
        self.ledger.duplicate_window_ms = (window_ms > 0).then_some(window_ms);
    }

    /// Sets whether the brokers inject the faults of `hotfire chaos`.
    pub fn inject_chaos(&mut self, has_chaos: bool) {
        self.ledger.has_chaos = has_chaos;
    }

    /// Records that all faults end at `at_ms` of true time, whatever their planned duration.
    pub fn healed(&mut self, at_ms: u64) {
        self.ledger.healed_ms = Some(at_ms);
    }

    /// Records that the disk of `node` is full enough for a warning at `at_ms` of true time.
    pub fn disk_is_filling(&mut self, at_ms: u64, node: &str) {
        self.ledger.filling_disks.push((node.to_owned(), at_ms));
    }

    /// Records that the disk of `node` is full enough for forced deletion at `at_ms` of true time.
    pub fn disk_is_full(&mut self, at_ms: u64, node: &str) {
        self.ledger.full_disks.push((node.to_owned(), at_ms));
    }

    /// Records that a fault has removed the file at `path` from the disk of `node`.
    pub fn lost_file(&mut self, node: &str, path: &str) {
        self.ledger.lost_files.push((node.to_owned(), path.to_owned()));
    }

    /// Records that an operator has replaced the store of `node` with a complete copy from `copied_ms`.
    pub fn restored(&mut self, node: &str, copied_ms: u64, at_ms: u64) {
        self.ledger.restores.push(Restore { node: node.to_owned(), copied_ms, at_ms });
    }

    /// Records that the server on `node` completed its startup at `at_ms`.
    pub fn completed_startup(&mut self, node: &str, at_ms: u64) {
        self.ledger.startups.push((node.to_owned(), at_ms));
    }

    /// Records that the replica on `node` runs as a single broker during a `period` of true time.
    pub fn detached(&mut self, node: &str, period: (u64, u64)) {
        self.ledger.detachments.push(Detachment { node: node.to_owned(), period });
    }

    /// Returns the record of the sites, which the first call creates.
    pub fn sites_mut(&mut self) -> &mut Sites {
        self.ledger.sites.get_or_insert_default()
    }

    /// Records that `records` are readable in a reported set-aside directory of `node` at the end.
    pub fn set_aside(&mut self, node: &str, records: impl Iterator<Item = Record>) {
        self.ledger.set_aside.extend(records.map(|record| (node.to_owned(), record.bytes)));
    }

    /// Returns the history, the fault log and the configuration.
    pub fn world(&self) -> World<'_> {
        World { history: &self.history, ledger: &self.ledger, cluster: &self.cluster }
    }

    /// Checks the startup of a node on an existing disk. The history must contain exactly the
    /// client events up to the time at which the disk images were taken.
    pub fn recovered(&mut self, recovery: &Recovery) {
        let world = World { history: &self.history, ledger: &self.ledger, cluster: &self.cluster };
        for (invariant, found) in &mut self.watchers {
            found.about(Some(recovery.node()));
            invariant.on_recovery(&world, recovery, found);
            found.about(None);
        }
    }

    /// Checks the files of `node` after retention. Its latest deletions must already be in the fault
    /// log.
    pub fn deleted_segments(&mut self, node: &str, image: &DiskImage) {
        if is_discarding_log(image) {
            return;
        }
        let world = World { history: &self.history, ledger: &self.ledger, cluster: &self.cluster };
        for (invariant, found) in &mut self.watchers {
            found.about(Some(node));
            invariant.on_deletion(&world, node, image, found);
            found.about(None);
        }
    }

    /// Records which messages survived the crashes of a standalone broker that has just started.
    /// Those crashes no longer excuse their loss. `image` returns the node's current files, and is
    /// called only if a crash excuses a message.
    #[deprecated(note = "the reference model observes loss instead")]
    #[expect(deprecated, reason = "this function is deprecated too")]
    pub fn started(&mut self, node: &str, image: impl FnOnce() -> DiskImage) {
        let world = World { history: &self.history, ledger: &self.ledger, cluster: &self.cluster };
        if world.copies_with(node).len() != 1 {
            return;
        }
        let faults = self.ledger.entries();
        let excused = world.stored_on(node).filter(|(sent, _)| {
            matches!(world.owed(sent), Owed::May(Excuse::Fault(index))
                if faults[index].fault.loses_unflushed_data())
        });
        let excused: Vec<_> = excused.map(|(sent, placed)| (sent.id, placed.address())).collect();
        if excused.is_empty() {
            return;
        }
        let log = LogScan::of(&image());
        for (id, address) in excused {
            if log.record_of(id, address).is_some_and(|record| record.is_sound()) {
                self.history.record_survival(id, faults.len());
            }
        }
    }

    /// Runs the end-of-run checks on every node's disk, after clients have drained or timed out.
    pub fn quiet(&mut self, disks: &[NodeDisk]) {
        let world = World { history: &self.history, ledger: &self.ledger, cluster: &self.cluster };
        for (invariant, found) in &mut self.watchers {
            invariant.when_quiet(&world, disks, found);
        }

        if self.trees.values().all(|tree| tree.records.is_empty()) {
            disks.iter().for_each(|disk| self.adopt(disk));
        }
        self.check_model(disks);
    }

    /// Checks every response against the reference model, if the run is within the fault budget.
    pub(crate) fn check_model(&mut self, disks: &[NodeDisk]) {
        self.disks = disks.to_vec();
        if self.beyond_budget.is_some() {
            return;
        }
        let world = World { history: &self.history, ledger: &self.ledger, cluster: &self.cluster };
        let model = Model::new(world, &self.trees, disks);
        self.losses = model.losses();
        for (invariant, found) in &mut self.watchers {
            self.history
                .events()
                .iter()
                .for_each(|event| invariant.on_response(&model, event, found));
            invariant.on_model(&model, found);
        }
    }

    /// Treats the log on `disk` as durable from the start, for a caller that reports no writes.
    pub(crate) fn adopt(&mut self, disk: &NodeDisk) {
        for (path, bytes) in &disk.image {
            self.wrote(0, &disk.node, (path, 0), bytes);
            self.flushed((0, 0), &disk.node, path, 0..bytes.len() as u64);
        }
    }

    /// Records that `node` wrote `bytes` at an offset of a file. Only CommitLog segments matter.
    pub fn wrote(&mut self, at_ms: u64, node: &str, (path, offset): (&str, u64), bytes: &Bytes) {
        let Some((tree, replica, base)) = self.segment(node, path) else { return };
        let known = tree.records.len();
        tree.write(at_ms, replica, base + offset, bytes);
        let Some(name) = self.replica(node).map(|(name, _)| name.to_owned()) else { return };
        let records = &self.trees[&name].records;
        for written in &records[known..] {
            let index = written.index;
            let release = |to| Release { to, node: node.to_owned(), at_ms, index };
            self.ledger.releases.extend(written.record.release().map(release));
            let ancestors = std::iter::successors(written.parent, |index| records[*index].parent)
                .map(|index| &records[index].record);
            self.ledger.lost_tails.observe((&name, node), at_ms, index, &written.record, ancestors);
        }
    }

    /// Records the tables of a broker that has just become a master. A promoted slave whose snapshot
    /// is ahead of its log adopts that snapshot under a new base, without a record.
    pub fn became_master(&mut self, disk: &NodeDisk) {
        let Some((base, tables)) = Tables::base_of(disk).zip(Tables::of(disk)) else { return };
        let tree = self.replica(&disk.node).and_then(|(name, _)| self.trees.get(name));
        let path = tree.map_or(Vec::new(), |tree| tree.path_to(model::last_record(disk, tree)));
        let is_on_path = |index: usize| path.iter().any(|written| written.index == index);
        // The same base on a shorter log or another branch shows that it is older than it seemed.
        let is_continued =
            |known: &Adoption| known.offset <= disk.log.end && known.last.is_none_or(is_on_path);
        if self.ledger.adoptions.get(&base).is_some_and(is_continued) {
            return;
        }
        let adoption = Adoption {
            node: disk.node.clone(),
            at_ms: self.world().now_ms(),
            offset: disk.log.end,
            last: path.last().map(|written| written.index),
            tables,
            tier: model::tier_manifest(&disk.image),
        };
        self.ledger.adoptions.insert(base, adoption);
    }

    /// Records a successful fsync of `range` of a file, with the true time of its start and end.
    pub fn flushed(&mut self, period: (u64, u64), node: &str, path: &str, range: Range<u64>) {
        if let Some((tree, replica, base)) = self.segment(node, path) {
            tree.flush(period, replica, &(base + range.start..base + range.end));
        }
    }

    /// Returns the records of `node`'s broker, its index among the replicas, and a segment's offset.
    fn segment(&mut self, node: &str, path: &str) -> Option<(&mut LogTree, usize, u64)> {
        let base = path.rsplit_once("commitlog/")?.1.parse().ok()?;
        let (name, replica) = self.replica(node)?;
        let name = name.to_owned();
        Some((self.trees.get_mut(&name)?, replica, base))
    }

    fn replica(&self, node: &str) -> Option<(&str, usize)> {
        self.cluster.iter().find_map(|(name, broker)| {
            Some((name.as_str(), broker.copies.iter().position(|copy| copy.node == node)?))
        })
    }

    /// Returns the end of the last record that `node` and a majority of its broker's replicas have
    /// written, if it was created during `period`. A replica writes in log order, so it then has all
    /// older records.
    pub fn replicated_to(&self, node: &str, period: (u64, u64)) -> Option<u64> {
        let (name, replica) = self.replica(node)?;
        let records = self.trees[name].records.iter().rev();
        let last = records.take_while(|it| it.at_ms() > period.0).find(|it| {
            it.copies.len() > self.cluster[name].copies.len() / 2
                && it.copy_on(replica).is_some_and(|copy| copy.written_ms <= period.1)
        });
        last.map(|it| it.record.span().end)
    }

    /// Returns a log offset that a whole replica of the broker `name` has reached, because of the
    /// messages that the broker had acknowledged as replicated before `at_ms`.
    pub fn acknowledged_end(&self, name: &str, at_ms: u64) -> u64 {
        model::replicated_end(self.world(), name, &self.trees[name], at_ms)
    }

    /// Returns true if any replica of the broker `name` has written a record of `topic`.
    pub fn has_record_of(&self, name: &str, topic: &str) -> bool {
        let mut records = self.trees.get(name).into_iter().flat_map(|tree| &tree.records);
        records.any(|written| written.record.topic == topic)
    }

    /// Returns true if `node` has not written the last record that `leader` wrote before `at_ms`.
    pub fn lags(&self, node: &str, leader: &str, at_ms: u64) -> bool {
        let Some(((name, replica), (_, leader))) = self.replica(node).zip(self.replica(leader))
        else {
            return false;
        };
        let mut records = self.trees[name].records.iter().rev();
        let last = records.find(|it| it.copy_on(leader).is_some_and(|it| it.written_ms < at_ms));
        last.is_some_and(|written| written.copy_on(replica).is_none())
    }

    /// Returns the true time at which a replica last wrote a message, or 0 if none has.
    pub fn last_message_ms(&self) -> u64 {
        let recent = self.trees.values().filter_map(|tree| {
            let last = tree.records.iter().rfind(|written| !written.record.is_state())?;
            last.copies.iter().map(|copy| copy.written_ms).max()
        });
        recent.max().unwrap_or(0)
    }

    /// Sets the retention of a segment with a pending transaction. With a tier, it is
    /// `fileReservedTime`, whereas other segments stay only for `tierLocalTime`.
    pub fn retain_transactions(&mut self, for_ms: u64) {
        self.ledger.transaction_retention_ms = for_ms;
    }

    /// Sets whether the brokers have `diskSpaceKeepUnconsumed`.
    pub fn keep_unconsumed(&mut self, is_enabled: bool) {
        self.ledger.keeps_unconsumed = is_enabled;
    }

    /// Sets the nodes that run a name server. A fault of such a broker also hits its name server.
    pub fn locate_namesrvs(&mut self, hosts: Vec<String>) {
        self.ledger.namesrv_hosts = hosts;
    }

    /// Records that the faults exceed what the configuration tolerates. The reference model then
    /// does not apply.
    pub fn exceed_budget(&mut self, reason: String) {
        self.beyond_budget.get_or_insert(reason);
    }

    /// Returns the first reason that was passed to [`Watch::exceed_budget`].
    pub fn beyond_budget(&self) -> Option<&str> {
        self.beyond_budget.as_deref()
    }

    /// Returns the losses that the reference model observed in [`Watch::quiet`].
    pub fn losses(&self) -> Losses {
        self.losses
    }

    /// Describes when each replica stored a message and what became of it, after [`Watch::quiet`].
    /// Times are in seconds since `epoch_ms`.
    pub fn explain(&self, sent: &Sent, epoch_ms: u64) -> Vec<String> {
        if self.disks.is_empty() {
            return Vec::new();
        }
        let world = World { history: &self.history, ledger: &self.ledger, cluster: &self.cluster };
        Model::new(world, &self.trees, &self.disks).explain(sent, epoch_ms)
    }

    /// Returns the complete log of a broker name that ends on `disks`, with the true time of each
    /// record. Returns `None` beyond the fault budget.
    pub fn complete_log(&self, name: &str, disks: &[NodeDisk]) -> Option<Vec<(u64, Record)>> {
        let model =
            self.beyond_budget.is_none().then(|| Model::new(self.world(), &self.trees, disks))?;
        Some(model.log(name).kept.iter().map(|it| (it.at_ms(), it.record.clone())).collect())
    }

    /// Returns the records that [`Watch::complete_log`] lacks, but whose changes to the tier's manifest
    /// a master has adopted from its snapshot. Each record has its true time.
    pub fn adopted_tier_records(&self, name: &str, disks: &[NodeDisk]) -> Vec<(u64, Record)> {
        if self.ledger.adoptions.values().all(|adoption| adoption.tier["storeId"].is_null()) {
            return Vec::new();
        }
        let model = Model::new(self.world(), &self.trees, disks);
        let records = model.log(name).adopted_tier_records();
        records.iter().map(|it| (it.at_ms(), it.record.clone())).collect()
    }

    /// Returns the history so far.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Returns the fault log so far.
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Returns the configuration of the brokers.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Returns the results of each invariant, in the order passed to [`Watch::new`].
    pub fn found(&self) -> impl Iterator<Item = &Found> {
        self.watchers.iter().map(|(_, found)| found)
    }

    /// Returns the stored violations of all invariants.
    pub fn violations(&self) -> Vec<Violation> {
        self.found().flat_map(|found| found.violations().to_vec()).collect()
    }
}
