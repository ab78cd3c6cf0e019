//! A1: administrative responses are well formed and agree with the operator's earlier requests.

use crate::fault_free::Faults;
use crate::history::{Administered, Basis};
use crate::ledger::{Deletion, Entry};
use crate::prelude::*;
use crate::world::SETTLE_MS;

/// The time after which a broker may expire a client's registration or lease.
const PROCEDURE_MS_MAX: u64 = 60_000;
/// The maximum time between the start of a shutdown or failover and its entry in the fault log.
const LOGGED_WITHIN_MS: u64 = 15_000;

/// Checks A1; see [`CLAIM`] for its statement.
pub(super) const CHECK: Stateless =
    Stateless { on_event, when_quiet, on_response, ..Stateless::new(&CLAIM) };

/// The statement of A1.
const CLAIM: Claim = Claim {
    id: "A1",
    sentence: "An administrative response is well formed and agrees with what the operator changed \
        or sent before, and an invalid request is rejected.",
    source: "docs/start/guarantees.md, and RocketMQ's responses as described in protocol.md",
    limits: "The workload computes the expected responses, and a timeout ends its procedure without \
        a result. A disk fault excuses mismatches until its broker has recovered, except malformed \
        responses and accepted invalid requests. Only a legal truncation excuses the loss of a \
        topic or a group.",
};

fn on_event(_world: &World<'_>, event: &Event, found: &mut Found) {
    check(event, found, |_, basis| basis.is_none_or(|basis| basis == Basis::Request));
}

/// Runs at the end, because a fault that excuses a mismatch can be logged after the mismatch.
fn when_quiet(world: &World<'_>, _disks: &[NodeDisk], found: &mut Found) {
    for event in world.history.events() {
        check(event, found, |run, basis| match basis {
            Some(Basis::Process) => !is_disturbed(world, run, event.at_ms),
            Some(Basis::Leader) => {
                !is_disturbed(world, run, event.at_ms) && has_one_leader(world, run, event.at_ms)
            }
            Some(Basis::Disk) => !has_lost_files(world, run, event.at_ms),
            _ => false,
        });
    }
}

fn on_response(model: &Model<'_>, event: &Event, found: &mut Found) {
    check(event, found, |run, basis| {
        basis == Some(Basis::Tables) && model.keeps_changes(&run.broker_name, (0, event.at_ms))
    });
}

/// Checks `event` if it is a procedure, and `applies` accepts the basis of its mismatch.
fn check(event: &Event, found: &mut Found, applies: impl Fn(&Administered, Option<Basis>) -> bool) {
    let What::Administered(run) = &event.what else { return };
    if applies(run, run.mismatch.as_ref().map(|mismatch| mismatch.basis)) {
        found.check(run.mismatch.is_none(), [event.index], || {
            let details = run.mismatch.as_ref().map_or("", |mismatch| &mismatch.details);
            format!("{} on {}: {details}", run.procedure, run.broker_name)
        });
    }
}

/// Returns the fault log entries of the procedure's broker that can have affected it.
fn faults<'a>(world: &World<'a>, run: &Administered, ended_ms: u64) -> Vec<&'a Entry> {
    let replicas = world.cluster.get(&run.broker_name).into_iter().flat_map(|it| &it.copies);
    let entries = replicas.flat_map(|replica| world.ledger.of(&replica.node));
    entries.filter(|entry| entry.at_ms <= ended_ms + LOGGED_WITHIN_MS).collect()
}

/// Returns true if a replica has lost files. No other replica has its local settings.
fn has_lost_files(world: &World<'_>, run: &Administered, ended_ms: u64) -> bool {
    let is_loss = |entry: &&Entry| entry.fault == Fault::DiskLost || entry.fault.damage().is_some();
    faults(world, run, ended_ms).iter().any(is_loss)
}

/// Returns true if the leadership cannot have moved during the procedure.
fn has_one_leader(world: &World<'_>, run: &Administered, ended_ms: u64) -> bool {
    let name = &run.broker_name;
    let period = (run.started_ms.saturating_sub(SETTLE_MS), ended_ms);
    world.cluster.get(name).is_none_or(|broker| broker.copies.len() == 1)
        || world.is_fault_free(Faults::OnBroker(name), period)
}

/// Returns true if a fault may have changed the state of the process that served the procedure.
fn is_disturbed(world: &World<'_>, run: &Administered, ended_ms: u64) -> bool {
    let started_ms = run.started_ms;
    let replicas = world.cluster.get(&run.broker_name).into_iter().flat_map(|it| &it.copies);
    let mut deletions = replicas.flat_map(|replica| world.ledger.deletions(&replica.node));
    let mut faults = faults(world, run, ended_ms).into_iter();
    ended_ms - started_ms > PROCEDURE_MS_MAX
        || deletions.any(|deletion| outlasts_retention(deletion, started_ms, ended_ms))
        || faults.any(|entry| disturbs(world, entry, started_ms, ended_ms))
}

/// Returns true if a segment was both written and due for deletion during a procedure. Retention
/// first ends the segment's leases, and an error can then postpone the deletion.
fn outlasts_retention(deletion: &Deletion, started_ms: u64, ended_ms: u64) -> bool {
    let latest_ms = ended_ms.saturating_sub(deletion.kept_ms);
    deletion.newest_ms.is_some_and(|newest_ms| (started_ms..=latest_ms).contains(&newest_ms))
}

/// Returns true if a fault can make a valid request fail, or can remove the procedure's state.
fn disturbs(world: &World<'_>, entry: &Entry, started_ms: u64, ended_ms: u64) -> bool {
    match &entry.fault {
        // A broker that is shutting down still responds, although its store is closing.
        // Connections survive a role change, so a procedure can continue on a follower.
        Fault::Stopped | Fault::GaveUp | Fault::RoleChanged => started_ms <= entry.at_ms,
        Fault::Deleted(_) | Fault::Clock { .. } => (started_ms..=ended_ms).contains(&entry.at_ms),
        fault => {
            let is_of_disk =
                fault.is_disk_error() || fault.damage().is_some() || *fault == Fault::NoSpace;
            let until_ms = world.ledger.excused_until_ms(entry);
            is_of_disk && entry.at_ms <= ended_ms && started_ms <= until_ms
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Mismatch;
    use crate::testing::{Run, deletion, queue};

    /// Runs a procedure after `fault`, and returns the run and the procedure's event.
    fn administer(fault: Fault, basis: Option<Basis>) -> (Run, usize) {
        let mut run = Run::new(CHECK, Flush::Sync);
        run.fault(fault);
        run.pass(1_000);
        let mismatch = basis.map(|basis| Mismatch { basis, details: "a wrong value".to_owned() });
        let (procedure, broker_name) = ("Settings".to_owned(), queue().broker_name);
        let result = Administered { procedure, broker_name, started_ms: run.now_ms(), mismatch };
        let event = run.event(What::Administered(result));
        run.quiet(&[]);
        (run, event)
    }

    #[test]
    fn a_procedure_without_a_mismatch_passes() {
        administer(Fault::ProcessKill, None).0.assert_green();
    }

    #[test]
    fn a_restart_does_not_excuse_a_mismatch() {
        for basis in [Basis::Request, Basis::Process, Basis::Leader, Basis::Disk, Basis::Tables] {
            let (run, event) = administer(Fault::PowerLoss, Some(basis));
            run.assert_red(&[event]);
        }
    }

    #[test]
    fn a_postponed_deletion_excuses_only_a_procedure_whose_messages_had_expired() {
        let deletion = Deletion { newest_ms: Some(100), kept_ms: 50, ..deletion() };
        let excused = [(100, 150), (100, 149), (101, 200)]
            .map(|(started_ms, ended_ms)| outlasts_retention(&deletion, started_ms, ended_ms));
        assert_eq!(excused, [true, false, false]);
    }

    #[test]
    fn a_lost_disk_excuses_a_lost_setting_but_not_a_malformed_response() {
        administer(Fault::DiskLost, Some(Basis::Disk)).0.assert_no_violation();
        let (run, event) = administer(Fault::DiskLost, Some(Basis::Request));
        run.assert_red(&[event]);
    }
}
