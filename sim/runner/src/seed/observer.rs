//! Feeds client events, disk incidents and injected faults to the invariant checker, ordered by
//! true time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use invariants::Watch;
use invariants::device::Device;
use invariants::disk::LogScan;
use invariants::disk::{NodeDisk, Record};
use invariants::fault_free::Faults;
use invariants::ledger::{Deletion, Entry, Fault};
use invariants::outcome::Class;
use invariants::world::Recovery;
use invariants::world::World;
use sim::{Control, Incident, IncidentKind, Node};
use sim::{FileEvent, FileOperation, Removal};
use store::Retention;
use workloads::Recorder;

use super::budget::{Budget, Cost};
use super::{class, deletion, divergence, notes};

/// The maximum number of disk incidents kept for a report.
const INCIDENTS_MAX: usize = 1_000;

/// How long a replica needs to become a voter again after it has caught up, in ms.
const REJOIN_MS: u64 = 3_000;

/// The end of a checkpoint's path.
const CHECKPOINT: &str = "/checkpoint";

/// Observes a run without affecting it: it uses no randomness and never waits.
pub(crate) struct Observer {
    control: Control,
    recorder: Recorder,
    watch: Watch,
    budget: Budget,
    /// When the tokens of the budget were last reviewed, in ms of true time.
    reviewed_ms: u64,
    /// The nodes whose checkpoint a fault has removed at some time.
    lost_checkpoint: BTreeSet<String>,
    /// The brokers' retention policy.
    policy: Retention,
    /// The number of injected faults of each class.
    faults: BTreeMap<String, u64>,
    /// The first `INCIDENTS_MAX` disk incidents, oldest first.
    incidents: Vec<Incident>,
    /// The set-aside files that brokers have deleted.
    set_aside_removals: Vec<Removal>,
    /// When the first fault occurred and when the cluster was healed, in ms of true time.
    first_fault_ms: Option<u64>,
    healed_at_ms: Option<u64>,
    /// The number of violations of each invariant that were already written to the trace.
    reported: BTreeMap<&'static str, usize>,
    /// The simulated time and invariant id of the first violation.
    failed: Option<(Duration, &'static str)>,
}

impl Observer {
    pub(crate) fn new(
        control: Control,
        recorder: Recorder,
        watch: Watch,
        policy: Retention,
    ) -> Self {
        control.watch_files("/commitlog/");
        // A record that was set aside has left the log, so the checks must treat it as lost.
        control.hide_files("/set-aside/");
        let (faults, reported) = (BTreeMap::new(), BTreeMap::new());
        Self {
            control,
            recorder,
            watch,
            policy,
            faults,
            budget: Budget::default(),
            reviewed_ms: 0,
            lost_checkpoint: BTreeSet::new(),
            incidents: Vec::new(),
            set_aside_removals: Vec::new(),
            first_fault_ms: None,
            healed_at_ms: None,
            reported,
            failed: None,
        }
    }

    /// Processes all events since the previous call.
    pub(crate) fn catch_up(&mut self) {
        let epoch_ms = self.control.now_true_ms() - self.control.elapsed().as_millis() as u64;
        self.follow_logs(epoch_ms);
        let mut incidents = self.disk_events(epoch_ms).into_iter().peekable();
        let known_faults = self.watch.ledger().entries().len();
        let mut notes = self.recorder.take().into_iter().peekable();
        loop {
            let incident_first = match (incidents.peek(), notes.peek()) {
                (None, None) => break,
                (Some(_), None) => true,
                (None, Some(_)) => false,
                (Some((at_ms, ..)), Some((note_ms, _))) => at_ms <= note_ms,
            };
            if incident_first {
                let (at_ms, node, disk_events) =
                    incidents.next().expect("the item was just peeked");
                self.handle_disk_event(at_ms, &node, disk_events);
            } else {
                let (at_ms, what) = notes.next().expect("the item was just peeked");
                self.watch.record(at_ms, what);
            }
        }
        self.check_deletions(known_faults);
        self.note_violations();
    }

    /// Checks the disks that have deleted a segment since the fault log had `known_faults` entries.
    fn check_deletions(&mut self, known_faults: usize) {
        let entries = self.watch.ledger().entries()[known_faults..].iter();
        let deletions = entries.filter(|entry| matches!(entry.fault, Fault::Deleted(_)));
        for node in BTreeSet::from_iter(deletions.map(|entry| entry.node.clone())) {
            let image = self.control.disk_image(&self.control.node(&node)).cache;
            self.watch.deleted_segments(&node, &image);
        }
    }

    /// Passes the writes and fsyncs of the CommitLogs to the model, and returns unused tokens.
    fn follow_logs(&mut self, epoch_ms: u64) {
        let ms = |at: Duration| epoch_ms + at.as_millis() as u64;
        for FileEvent { at, node, path, operation, .. } in self.control.take_file_events() {
            match operation {
                FileOperation::Write(offset, bytes) => {
                    self.watch.wrote(ms(at), node.name(), (&path, offset), &bytes)
                }
                FileOperation::Sync(range, started) => {
                    self.watch.flushed((ms(started), ms(at)), node.name(), &path, range)
                }
                _ => {}
            }
        }
        let now_ms = self.control.now_true_ms();
        if now_ms < self.reviewed_ms + 1_000 {
            return;
        }
        self.reviewed_ms = now_ms;
        self.measure_disks(now_ms);
        if self.watch.beyond_budget().is_some() && self.healed_at_ms.is_some() {
            return;
        }

        // Recovery truncates a corrupt tail, which leaves a valid log without acknowledged records.
        let is_valid_to = |node: &str, end: u64| {
            let images = self.control.disk_image(&self.control.node(node));
            let log = LogScan::of(&images.cache);
            log.is_valid()
                && log.end >= end
                && LogScan::of(&images.durable).is_valid()
                && !divergence::is_on(&images.cache)
        };
        // A member that has written recent records may not have reached its leader's commit point.
        let is_complete = |node: &str| {
            let image = self.control.disk_image(&self.control.node(node)).cache;
            let file = image.get("store/election.json");
            let state = file.and_then(|it| serde_json::from_slice::<serde_json::Value>(it).ok());
            state.is_none_or(|state| state["isComplete"] == true)
        };
        let whole = self.budget.release(|node, token| {
            let period = (token.since_ms, now_ms - REJOIN_MS);
            self.watch.replicated_to(node, period).is_some_and(|end| {
                !has_trimmed(&self.watch.world(), node, period.1)
                    && is_complete(node)
                    && (!token.is_corrupt || is_valid_to(node, end))
            })
        });
        // Beyond the budget, a fault can have taken no token.
        if self.watch.beyond_budget().is_none() {
            whole.iter().for_each(|node| self.watch.token_returned(now_ms, node));
        }
    }

    /// Records a convergence and returns true, unless a fault has had an effect since `since_ms`.
    pub(crate) fn record_convergence(&mut self, since_ms: u64) -> bool {
        self.catch_up();
        let now_ms = self.control.now_true_ms();
        // The fault log assumes a duration for a full disk, but the director knows its end.
        let is_recent = |entry: &Entry| entry.at_ms >= since_ms && entry.fault == Fault::NoSpace;
        let has_converged = self.watch.beyond_budget().is_none()
            && self.watch.world().is_fault_free(Faults::Outages, (since_ms, now_ms))
            && !self.watch.ledger().entries().iter().any(is_recent);
        if has_converged {
            self.watch.converged(now_ms);
        }
        has_converged
    }

    /// Records the disks that are full enough to justify a warning or a release.
    fn measure_disks(&mut self, now_ms: u64) {
        for node in self.control.nodes().iter().filter(|it| it.name().starts_with("broker")) {
            let used_percent = sim::fault::full_disk::used_percent(&self.control, node);
            if used_percent >= self.policy.disk_filling_percent() {
                self.watch.disk_is_filling(now_ms, node.name());
            }
            if used_percent >= self.policy.disk_forcible_percent {
                self.watch.disk_is_full(now_ms, node.name());
            }
        }
    }

    /// Records that a device of `node` fails now. The caller adds the effects to the fault log.
    pub(crate) fn device_failed(&mut self, node: &str, device: Device, lasts: Duration) {
        let now_ms = self.control.now_true_ms();
        self.watch.device_failed(node, device, (now_ms, now_ms + lasts.as_millis() as u64));
    }

    /// Records that an action of several steps begins now.
    pub(crate) fn action_started(&mut self, name: String) {
        self.watch.action_started(self.control.now_true_ms(), name);
    }

    /// Records that a name server stays partitioned from now on.
    pub(crate) fn namesrv_partitioned(&mut self) {
        self.watch.namesrv_partitioned(self.control.now_true_ms());
    }

    /// Records that a fault has removed a file.
    pub(crate) fn lost_file(&mut self, node: &str, path: &str) {
        if path.ends_with(CHECKPOINT) {
            self.lost_checkpoint.insert(node.to_owned());
        }
        self.watch.lost_file(node, path);
    }

    /// Records that the store of `node` was replaced with a copy from `copied_ms` of true time.
    pub(crate) fn restored(&mut self, node: &str, copied_ms: u64) {
        self.watch.restored(node, copied_ms, self.control.now_true_ms());
    }

    /// Records that the server on `node` has completed its startup.
    pub(crate) fn completed_startup(&mut self, node: &str) {
        self.watch.completed_startup(node, self.control.now_true_ms());
    }

    /// Records that a replica now runs as a single broker for `duration`.
    pub(crate) fn detached(&mut self, node: &str, duration: Duration) {
        let now_ms = self.control.now_true_ms();
        // A timer can fire slightly late.
        self.watch.detached(node, (now_ms, now_ms + duration.as_millis() as u64 + 2));
    }

    /// Records that the replica group `broker` has its second site on the nodes `second`.
    pub(crate) fn add_standby(&mut self, broker: &str, second: Vec<String>) {
        second.iter().for_each(|node| self.budget.add_standby(node));
        let sites = self.watch.sites_mut();
        (sites.broker, sites.second) = (broker.to_owned(), second);
    }

    /// See [`Watch::sites_mut`].
    pub(crate) fn sites_mut(&mut self) -> &mut invariants::site_events::Sites {
        self.watch.sites_mut()
    }

    /// Records that the site of `node` has returned after a takeover, which had its records up to `from_ms`.
    pub(crate) fn site_returned(&mut self, node: &str, from_ms: u64) {
        self.watch.detached(node, (from_ms, self.control.now_true_ms()));
    }

    /// See [`Watch::set_aside`].
    pub(crate) fn set_aside(&mut self, node: &str, records: impl Iterator<Item = Record>) {
        self.watch.set_aside(node, records);
    }

    /// Returns the set-aside files that brokers have deleted.
    pub(crate) fn set_aside_removals(&self) -> &[Removal] {
        &self.set_aside_removals
    }

    /// Shows the model the tables of a new master.
    pub(crate) fn became_master(&mut self, node: &Node) {
        let disk = NodeDisk::new(node.name(), self.control.disk_image(node).cache);
        self.watch.became_master(&disk);
    }

    /// Returns true if the run stays within the fault budget when `fault` hits `node`.
    pub(crate) fn permits(&self, node: &str, fault: &Fault) -> bool {
        self.budget.permits(self.watch.cluster(), node, fault)
    }

    /// See [`Cost::is_free`].
    pub(crate) fn is_free(&self, node: &str, cost: &Cost) -> bool {
        cost.is_free(self.watch.cluster(), node)
    }

    /// Returns true if no replica may lack data.
    pub(crate) fn is_budget_unused(&self) -> bool {
        self.budget.is_unused()
    }

    /// See [`Budget::permits_promotion`].
    pub(crate) fn permits_promotion(&self) -> bool {
        self.budget.permits_promotion()
    }

    /// See [`Budget::replace_disk`].
    pub(crate) fn replace_disk(&mut self, node: &str) {
        self.budget.replace_disk(node);
    }

    /// Takes a token for a fault that the fault log does not show as a loss. The token returns when
    /// `lasts` has passed and the replica is whole.
    pub(crate) fn reserve_token(&mut self, node: &str, lasts: Duration) {
        self.budget.take(node, self.control.now_true_ms() + lasts.as_millis() as u64, true);
    }

    /// Charges the budget for a loss that is equivalent to `fault`, but excuses no other check.
    pub(crate) fn charge_as(&mut self, node: &str, fault: &Fault, cause: &str) {
        if !self.budget.charge_as(self.watch.cluster(), node, fault, self.control.now_true_ms()) {
            self.watch.exceed_budget(cause.to_owned());
        }
    }

    /// Adds a fault to the fault log, and charges it to the budget.
    fn charge(&mut self, at_ms: u64, node: &str, fault: Fault) {
        let index = self.watch.fault(at_ms, node, fault);
        let world = self.watch.world();
        if let Err(reason) = self.budget.charge(&world, &world.ledger.entries()[index]) {
            self.watch.exceed_budget(reason.to_owned());
        }
    }

    /// Returns the disk incidents and deletions since the previous call, ordered by true time.
    fn disk_events(&mut self, epoch_ms: u64) -> Vec<(u64, Node, DiskEvent)> {
        let at_ms = |at: Duration| epoch_ms + at.as_millis() as u64;
        let incidents = self.control.take_incidents().into_iter().map(|incident| {
            (at_ms(incident.at), incident.node.clone(), DiskEvent::Incident(incident))
        });
        let removals = self.control.take_removals();
        let set_aside = removals.iter().filter(|removal| removal.path.contains("/set-aside/"));
        self.set_aside_removals.extend(set_aside.filter(|removal| !removal.is_moved).cloned());
        let deletions = removals.into_iter().filter_map(|removal| {
            let at_ms = at_ms(removal.at);
            let deletion = deletion::of(&removal, at_ms, &self.policy)?;
            let event = if removal.is_moved { DiskEvent::SetAside } else { DiskEvent::Deletion };
            Some((at_ms, removal.node, event(deletion)))
        });
        let mut disk_events: Vec<_> = incidents.chain(deletions).collect();
        disk_events.sort_by_key(|(at_ms, ..)| *at_ms);
        disk_events
    }

    fn handle_disk_event(&mut self, at_ms: u64, node: &Node, disk_events: DiskEvent) {
        let fault = match disk_events {
            DiskEvent::Incident(incident) => {
                if self.incidents.len() < INCIDENTS_MAX {
                    self.incidents.push(incident.clone());
                }
                if let Some(class) = class::of_incident(incident.kind) {
                    self.count_at(at_ms, class);
                }
                if self.looks_like_corruption(&incident) {
                    self.charge_as(
                        node.name(),
                        &Fault::DiskLost,
                        "a torn log had lost its checkpoint",
                    );
                }
                fault_of(incident)
            }
            DiskEvent::Deletion(deletion) => Some(Fault::Deleted(deletion)),
            // A released segment leaves the log in the same way, whether or not its file is kept.
            DiskEvent::SetAside(deletion) => {
                let is_released =
                    deletion.end <= self.watch.world().released_to(node.name(), at_ms);
                (is_released && !deletion.was_last).then_some(Fault::Deleted(deletion))
            }
        };
        if let Some(fault) = fault {
            self.note_fault(at_ms, node.name(), fault);
        }
    }

    /// Returns true if a power loss tore a log whose checkpoint was lost. Only the checkpoint
    /// distinguishes pages that were never flushed from corrupt ones.
    fn looks_like_corruption(&self, Incident { kind, node, .. }: &Incident) -> bool {
        matches!(kind, IncidentKind::PagesLost | IncidentKind::PagesTorn)
            && self.lost_checkpoint.contains(node.name())
            && !self.control.disk_image(node).cache.keys().any(|it| it.ends_with(CHECKPOINT))
    }

    /// Counts a fault of `class` that occurs now.
    pub(crate) fn count(&mut self, class: &str) {
        self.count_at(self.control.now_true_ms(), class);
    }

    fn count_at(&mut self, at_ms: u64, class: &str) {
        self.first_fault_ms.get_or_insert(at_ms);
        *self.faults.entry(class.to_owned()).or_default() += 1;
    }

    /// Adds a possible fault to the fault log without writing it to the trace.
    pub(crate) fn doubt(&mut self, node: &str, fault: Fault) {
        // Earlier disk incidents must enter the fault log first.
        self.catch_up();
        self.charge(self.control.now_true_ms(), node, fault);
    }

    /// Returns true if the broker of `node` has another replica.
    pub(crate) fn has_peers(&self, node: &str) -> bool {
        let mut replicas = self.watch.world().cluster.values().map(|broker| &broker.copies);
        replicas.any(|all| all.len() > 1 && all.iter().any(|it| it.node == node))
    }

    /// Records that the running process of `node` was requested to shut down gracefully.
    pub(crate) fn shutdown_requested(&mut self, node: &str) {
        self.watch.shutdown_requested(node);
    }

    /// Records that all faults end now.
    pub(crate) fn healed(&mut self) {
        let now_ms = self.control.now_true_ms();
        self.healed_at_ms = Some(now_ms);
        self.watch.healed(now_ms);
    }

    /// Returns true if a message was acknowledged between the first fault and the heal. A run whose
    /// faults prevent all progress tests little.
    pub(crate) fn was_productive(&self) -> bool {
        let Some(from_ms) = self.first_fault_ms else { return false };
        let until_ms = self.healed_at_ms.unwrap_or(u64::MAX);
        self.watch.history().all_sent().any(|sent| {
            let ended_ms = sent.ended.as_ref().map(|ended| ended.at_ms);
            let within = |at_ms| from_ms <= at_ms && at_ms <= until_ms;
            sent.class() == Class::Ok && ended_ms.is_some_and(within)
        })
    }

    /// Adds a fault that occurs now to the fault log and the trace.
    pub(crate) fn fault(&mut self, node: &str, fault: Fault) {
        self.catch_up();
        let now = self.control.now_true_ms();
        self.note_fault(now, node, fault);
    }

    fn note_fault(&mut self, at_ms: u64, node: &str, fault: Fault) {
        notes::fault(&self.control, node, &fault);
        self.charge(at_ms, node, fault);
    }

    /// Checks the invariants against a broker's recovery.
    pub(crate) fn recovered(&mut self, recovery: &Recovery) {
        self.catch_up();
        self.watch.recovered(recovery);
        self.note_violations();
    }

    /// Runs the final invariant checks against the brokers' disks.
    pub(crate) fn quiet(&mut self, disks: &[NodeDisk]) {
        self.catch_up();
        self.watch.quiet(disks);
        self.note_violations();
    }

    /// Records the time of the first violation. If the trace has a sink, writes new violations to
    /// it.
    fn note_violations(&mut self) {
        if self.failed.is_none() {
            let broken = self.watch.found().find(|found| found.broken() > 0);
            self.failed = broken.map(|found| (self.control.elapsed(), found.claim().id));
        }
        if !self.control.trace().is_watched() {
            return;
        }
        for found in self.watch.found() {
            let reported = self.reported.entry(found.claim().id).or_default();
            for violation in found.violations().iter().skip(*reported) {
                notes::violation(&self.control, violation);
            }
            *reported = found.violations().len();
        }
    }

    /// Returns the brokers' retention policy.
    pub(crate) fn policy(&self) -> &Retention {
        &self.policy
    }

    /// Returns the invariant checker, with the history and the fault log.
    pub(crate) fn watch(&self) -> &Watch {
        &self.watch
    }

    /// Returns the simulated time and invariant id of the first violation.
    pub(crate) fn failed(&self) -> Option<(Duration, &'static str)> {
        self.failed
    }

    /// Returns the disk incidents, oldest first.
    pub(crate) fn incidents(&self) -> &[Incident] {
        &self.incidents
    }

    /// Returns the number of injected faults of each class.
    pub(crate) fn faults(&self) -> &BTreeMap<String, u64> {
        &self.faults
    }
}

/// Returns true if the current disk of `node` has deleted a segment that was unreleased at `at_ms`.
fn has_trimmed(world: &World<'_>, node: &str, at_ms: u64) -> bool {
    let released_to = world.released_to(node, at_ms);
    let mut entries = world.ledger.of(node).rev().take_while(|it| it.fault != Fault::DiskLost);
    entries.any(|entry| matches!(&entry.fault, Fault::Deleted(it) if it.end > released_to && it.end > world.released_to(node, it.at_ms)))
}

/// A disk event that has not been processed yet.
enum DiskEvent {
    Incident(Incident),
    Deletion(Deletion),
    SetAside(Deletion),
}

/// Returns the fault log entry for a disk incident. Returns `None` for the effects of a power
/// failure, which already has an entry.
fn fault_of(incident: Incident) -> Option<Fault> {
    let Incident { kind, path, range, .. } = incident;
    Some(match kind {
        // The broker retries only the CommitLog's fsync; see "Copy-on-write" in durability.md.
        IncidentKind::SyncNoSpace if path.contains("/commitlog/") => Fault::NoSpace,
        IncidentKind::Sync | IncidentKind::SyncNoSpace => Fault::SyncError { path },
        IncidentKind::Read | IncidentKind::Write | IncidentKind::Remove => {
            Fault::InputOutputError { path }
        }
        IncidentKind::NoSpace => Fault::NoSpace,
        // A page lost by a silent writeback failure is treated like a page whose fsync failed.
        IncidentKind::Writeback => Fault::SyncError { path },
        IncidentKind::Misdirected | IncidentKind::Overwritten => {
            let range = range.unwrap_or(0..u64::MAX);
            Fault::Misdirected { path, offset: range.start, len: range.end - range.start }
        }
        IncidentKind::PagesLost
        | IncidentKind::PagesTorn
        | IncidentKind::FilesReordered
        | IncidentKind::NamesLost => return None,
    })
}
