//! S7: the `abort` file exists exactly while a store is running or after it has crashed.

use std::collections::BTreeMap;

use crate::history::Placed;
use crate::ledger::Entry;
use crate::prelude::*;
use crate::world::RecoveryEnd;

/// Checks invariant S7; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct AbortFileTracksState {
    /// The last time at which each node was known to be serving, in ms of true time.
    served_ms: BTreeMap<String, u64>,
}

const CLAIM: Claim = Claim {
    id: "S7",
    sentence: "The abort file exists durably from startup until a graceful shutdown, and a startup \
               after a graceful shutdown does not modify the log or the queues.",
    source: "ROCKETMQ-320: the file is removed although dispatch lags",
    limits: "A node is known to serve after a successful recovery or an acknowledged send. A \
             failed startup does not count, because it closes the store gracefully. After a lost \
             disk or a disk error, checks resume at the next successful startup, unless the node \
             served and then had a fatal error, which must leave the abort file in place. A crash \
             after a requested shutdown has removed the file is checked as a graceful shutdown.",
};

/// Returns the fault log entry that terminated the node's last process.
fn last_end<'a>(world: &World<'a>, node: &str) -> Option<&'a Entry> {
    let ends = |entry: &&Entry| {
        let fault = &entry.fault;
        matches!(fault, Fault::ProcessKill | Fault::PowerLoss | Fault::DiskLost | Fault::Stopped)
    };
    world.ledger.of(node).rev().find(ends)
}

/// Returns true if the node had a disk error, a full disk or corruption during or after the last
/// process that is known to have served (or the process that `end` terminated). Such a node may
/// have shut down incompletely or failed to start.
fn had_disk_fault(world: &World<'_>, node: &str, end: &Entry, served_ms: Option<u64>) -> bool {
    let lives = world.ledger.of(node).filter(|entry| entry.fault == Fault::Started);
    let until_ms = served_ms.unwrap_or(u64::MAX);
    let is_before = |start: &&Entry| start.index < end.index && start.at_ms <= until_ms;
    let began = lives.take_while(is_before).last();
    let since = began.map_or(0, |start| start.index);
    world.ledger.of(node).filter(|entry| entry.index >= since).any(|entry| {
        let fault = &entry.fault;
        fault.is_disk_error() || *fault == Fault::NoSpace || fault.damage().is_some()
    })
}

/// Returns true if the process that `end` terminated had reported a fatal error while serving. Its
/// store is not clean, even if the process then exited in an orderly way.
fn gave_up(world: &World<'_>, node: &str, end: &Entry) -> bool {
    let before = world.ledger.of(node).rev().find(|entry| entry.index < end.index);
    end.fault == Fault::ProcessKill && before.is_some_and(|entry| entry.fault == Fault::GaveUp)
}

/// Returns true if `end` is a crash during a requested shutdown that had removed the abort file.
fn is_crash_after_shutdown(world: &World<'_>, end: &Entry, disk: &NodeDisk) -> bool {
    end.fault != Fault::DiskLost
        && world.ledger.was_shutting_down(end)
        && !gave_up(world, &end.node, end)
        && !disk.abort
}

/// Checks that a startup succeeded without modifying the log or the queues.
fn check_clean_startup(recovery: &Recovery, found: &mut Found) {
    let Recovery { end, before, after, .. } = recovery;
    let is_same = *end == RecoveryEnd::Started
        && before.log.records == after.log.records
        && before.queues == after.queues;
    found.check(is_same, [], || {
        "the startup after a graceful shutdown failed or changed the log or queues".to_owned()
    });
}

impl Invariant for AbortFileTracksState {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, _found: &mut Found) {
        let What::SendEnded { id, outcome } = &event.what else { return };
        let served_by = |at: &Placed| world.served_by(&at.queue, event.at_ms);
        let server = outcome.placed().and_then(served_by);
        let (Some(server), Some(sent)) = (server, world.history.sent(*id)) else { return };
        let served_ms = self.served_ms.entry(server.node.clone()).or_default();
        *served_ms = sent.started_ms.max(*served_ms);
    }

    fn on_recovery(&mut self, world: &World<'_>, recovery: &Recovery, found: &mut Found) {
        let (node, before) = (recovery.node(), &recovery.before);
        let served_ms = self.served_ms.get(node).copied();
        match last_end(world, node) {
            // A startup that fails after opening the store closes the store gracefully.
            Some(end)
                if had_disk_fault(world, node, end, served_ms) && !gave_up(world, node, end) => {}
            Some(end) if end.fault == Fault::Stopped => {
                found.check(!before.abort && !before.abort_is_durable(), [], || {
                    "the abort file exists after a graceful shutdown".to_owned()
                });
                check_clean_startup(recovery, found);
            }
            // Removing the file is the last step of a shutdown. A crash after that step is
            // equivalent to a graceful shutdown, so the store must be clean.
            Some(end) if is_crash_after_shutdown(world, end, before) => {
                check_clean_startup(recovery, found);
            }
            Some(end) if end.fault != Fault::DiskLost => {
                // A process that was killed before it served may not have created the file yet,
                // including on an empty disk.
                let is_new =
                    |entry: &&Entry| matches!(entry.fault, Fault::Stopped | Fault::DiskLost);
                let begun_ms = world.ledger.of(node).filter(is_new).map(|entry| entry.at_ms).max();
                // A startup that opens the store and then fails is reported twice.
                if served_ms.is_some_and(|ms| ms > begun_ms.unwrap_or(0) && ms <= end.at_ms) {
                    found.check(before.abort && before.abort_is_durable(), [], || {
                        "the node crashed while serving, but has no durable abort file".to_owned()
                    });
                }
            }
            _ => {}
        }
        let now_ms = world.ledger.of(node).next_back().map_or(0, |entry| entry.at_ms);
        if recovery.end == RecoveryEnd::Started {
            found.check(recovery.after.abort, [], || {
                "the node started without an abort file".to_owned()
            });
            self.served_ms.insert(node.to_owned(), now_ms);
        } else {
            // A failed startup may have opened the store and then closed it gracefully.
            self.served_ms.remove(node);
        }
    }

    fn when_quiet(&mut self, world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
        for disk in disks.iter().filter(|disk| world.ledger.down(&disk.node).is_none()) {
            found.about(Some(&disk.node));
            found.check(disk.abort && disk.abort_is_durable(), [], || {
                "the node is running without a durable abort file".to_owned()
            });
            found.about(None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Run, disk, image};

    /// Returns the disk of a running or crashed store, which has an `abort` file.
    fn raised(ids: &[Identity]) -> NodeDisk {
        let mut image = image(ids);
        image.insert("store/abort".to_owned(), Default::default());
        NodeDisk::new("n", image)
    }

    fn run() -> (Run, Identity) {
        let mut run = Run::new(AbortFileTracksState::default(), Flush::Sync);
        let a = run.send(0, 0);
        (run, a)
    }

    #[test]
    fn crash_and_graceful_shutdown_are_distinguished() {
        let (mut run, a) = run();
        run.restart(Fault::PowerLoss, raised(&[a]), raised(&[a]));
        run.restart(Fault::Stopped, disk(&[a]), raised(&[a]));
        run.quiet(&[raised(&[a])]);
        run.assert_green();
    }

    #[test]
    fn kill_during_startup_after_a_graceful_shutdown_passes() {
        let (mut run, a) = run();
        run.fault(Fault::Stopped);
        run.fault(Fault::Started);
        run.restart(Fault::ProcessKill, disk(&[a]), raised(&[a]));
        run.assert_green();
    }

    #[test]
    fn crash_at_the_end_of_a_shutdown_must_leave_a_clean_store() {
        let (mut clean, a) = run();
        clean.request_shutdown("n");
        clean.restart(Fault::ProcessKill, disk(&[a]), raised(&[a]));
        clean.assert_green();
        let (mut truncated, a) = run();
        truncated.request_shutdown("n");
        truncated.restart(Fault::ProcessKill, disk(&[a]), raised(&[]));
        truncated.assert_red(&[]);
    }

    #[test]
    fn shutdown_request_applies_only_to_the_process_that_received_it() {
        let (mut other_node, a) = run();
        other_node.request_shutdown("other");
        other_node.restart(Fault::ProcessKill, disk(&[a]), raised(&[a]));
        other_node.assert_red(&[]);
        let (mut next_process, a) = run();
        next_process.request_shutdown("n");
        next_process.restart(Fault::ProcessKill, raised(&[a]), raised(&[a]));
        next_process.restart(Fault::ProcessKill, disk(&[a]), raised(&[a]));
        next_process.assert_red(&[]);
    }

    #[test]
    fn failed_startup_may_close_the_store_gracefully() {
        let (mut run, a) = run();
        let (before, after) = (raised(&[a]), disk(&[a]));
        let end = RecoveryEnd::Refused { error: "a table could not be written".to_owned() };
        run.recover(Fault::PowerLoss, Recovery { end, before, after, again: None });
        run.restart(Fault::ProcessKill, disk(&[a]), raised(&[a]));
        run.assert_green();
    }

    #[test]
    fn startup_that_opens_the_store_and_fails_does_not_make_the_previous_process_serve() {
        let (mut run, a) = run();
        [Fault::Stopped, Fault::Started, Fault::GaveUp].into_iter().for_each(|it| run.fault(it));
        run.restart(Fault::ProcessKill, disk(&[a]), raised(&[a]));
        let end = RecoveryEnd::Refused { error: "a table could not be read".to_owned() };
        let (before, after) = (disk(&[a]), disk(&[a]));
        run.recover(Fault::Started, Recovery { end, before, after, again: None });
        run.assert_green();
    }

    #[test]
    fn disk_error_during_shutdown_or_startup_is_excused() {
        let error = || Fault::InputOutputError { path: "store/abort".into() };
        let (mut stalled, a) = run();
        stalled.fault(error());
        stalled.restart(Fault::Stopped, raised(&[a]), raised(&[a]));
        stalled.assert_green();
        let (mut lost, a) = run();
        lost.fault(Fault::DiskLost);
        lost.fault(Fault::Started);
        lost.fault(error());
        lost.restart(Fault::ProcessKill, disk(&[]), raised(&[]));
        lost.assert_green();
        let (mut earlier, a) = (lost, a);
        earlier.fault(Fault::Started);
        earlier.restart(Fault::Stopped, raised(&[a]), raised(&[a]));
        earlier.assert_red(&[]);
    }

    #[test]
    fn kill_during_startup_keeps_an_earlier_disk_error_as_an_excuse() {
        let killed_amid_a_start = |error: Option<Fault>| {
            let (mut run, a) = run();
            error.into_iter().for_each(|error| run.fault(error));
            run.fault(Fault::ProcessKill);
            run.fault(Fault::Started);
            run.restart(Fault::PowerLoss, disk(&[a]), raised(&[a]));
            run
        };
        // The process may have closed its store gracefully before the full disk made the rest fail.
        killed_amid_a_start(Some(Fault::NoSpace)).assert_green();
        killed_amid_a_start(None).assert_red(&[]);
    }

    #[test]
    fn fatal_error_must_leave_the_abort_file() {
        let life = |before: fn(&[Identity]) -> NodeDisk| {
            let (mut run, a) = run();
            run.fault(Fault::InputOutputError { path: "store/commitlog/0".into() });
            run.fault(Fault::GaveUp);
            run.restart(Fault::ProcessKill, before(&[a]), raised(&[a]));
            run
        };
        life(raised).assert_green();
        life(disk).assert_red(&[]);
    }

    #[test]
    fn missing_or_stale_abort_file_or_changed_store_fails() {
        let (mut bare, a) = run();
        bare.restart(Fault::ProcessKill, disk(&[a]), raised(&[a]));
        bare.assert_red(&[]);
        let (mut left, a) = run();
        left.restart(Fault::Stopped, raised(&[a]), raised(&[a]));
        left.assert_red(&[]);
        let (mut cut, a) = run();
        cut.restart(Fault::Stopped, disk(&[a]), raised(&[]));
        cut.assert_red(&[]);
        let (mut unraised, a) = run();
        unraised.quiet(&[disk(&[a])]);
        unraised.assert_red(&[]);
    }

    #[test]
    fn restarted_master_keeps_its_abort_file_while_it_resolves_its_role() {
        let mut run = Run::pair(AbortFileTracksState::default());
        let a = run.send(0, 0);
        run.restart(Fault::PowerLoss, raised(&[a]), raised(&[a]));
        run.restart(Fault::PowerLoss, disk(&[a]), raised(&[a]));
        run.assert_red(&[]);
    }
}
