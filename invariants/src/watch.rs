//! Records the events and faults of a run and passes them to every invariant.

use crate::disk::{DiskImage, LogScan, NodeDisk};
use crate::history::{History, What};
use crate::invariant::{Found, Invariant};
use crate::ledger::{Fault, Ledger};
use crate::promise::{Cluster, Excuse, Owed};
use crate::violation::Violation;
use crate::world::{Recovery, World};

/// The history and fault log of a run, and the invariants that check them. A `Watch` cannot affect
/// the run: it draws no random numbers, never waits, and modifies only its own state.
///
/// The runner calls [`Watch::fault`], [`Watch::recovered`], [`Watch::started`] and
/// [`Watch::quiet`]. Workloads call [`Watch::record`] through a recorder that supplies the true time.
pub struct Watch {
    cluster: Cluster,
    history: History,
    ledger: Ledger,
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
        Self { cluster, history: History::new(), ledger: Ledger::new(), watchers }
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
        self.ledger.request_shutdown(node);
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

    /// Records which messages survived the crashes of a standalone broker that has just started.
    /// Those crashes no longer excuse their loss. `image` returns the node's current files, and is
    /// called only if a crash excuses a message.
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
