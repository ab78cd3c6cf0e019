//! Explains step by step why a message is or is not guaranteed, for failure reports.

use crate::history::Sent;
use crate::ledger::told;
use crate::ledger::{Entry, Fault, Ledger};
use crate::outcome::Class;
use crate::promise::{Excuse, Fate, Flush, Owed, Replica, Replication, fate};
use crate::world::World;

/// Returns the lines of the explanation: the broker's configuration, the guarantee of the response,
/// the later faults, and the conclusion. Times are in seconds of true time since `epoch_ms`.
#[deprecated(note = "the reference model observes loss instead")]
pub fn derive(world: &World<'_>, sent: &Sent, epoch_ms: u64) -> Vec<String> {
    let said = world.said(sent);
    let broker = sent.placed().and_then(|at| world.cluster.get(&at.queue.broker_name));
    let copies = broker.map_or(&[][..], |broker| &broker.copies);
    let mut lines: Vec<String> = copies.iter().map(describe_replica).collect();
    lines.extend(broker.and_then(|broker| describe_replication(broker.replication)));
    let server = broker.map(|broker| broker.served_by(said.at_ms, world.ledger));
    lines.push(describe_guarantee(sent, server.map_or(Flush::Sync, |copy| copy.flush)));
    let is_stored = matches!(said.class, Class::Ok | Class::Weak);
    let mut ledger = Ledger::new();
    for entry in world.ledger.entries() {
        let index = ledger.append(entry.at_ms, entry.node.clone(), entry.fault.clone());
        // A startup cannot lose a message, so it is not listed.
        let copy = copies.iter().find(|copy| copy.node == entry.node);
        let Some(copy) = copy.filter(|_| entry.fault != Fault::Started) else { continue };
        let fate = if is_stored { fate(&said, copy, &ledger) } else { Fate::Kept };
        let takes = fate.excuse() == Some(index);
        // A fault from before the send matters only if its effect was latent or still ongoing.
        if !(takes || lasts_until(entry) >= said.from_ms) {
            continue;
        }
        lines.push(format!(
            "{}: {}",
            told(entry, epoch_ms),
            describe_effect(entry, takes.then_some(fate))
        ));
    }
    lines.push(match world.owed(sent) {
        Owed::Must => "so the message is still guaranteed".to_owned(),
        Owed::MustNot => "so the message must never be visible".to_owned(),
        Owed::May(Excuse::Unknown) => {
            "so nothing is guaranteed, because the outcome is unknown".into()
        }
        Owed::May(Excuse::Fault(index)) => {
            format!("so entry {index} of the fault log excuses its loss")
        }
    });
    lines
}

/// Returns when a fault ended, in ms of true time. A stall has a duration, because it delays
/// pending flushes.
fn lasts_until(entry: &Entry) -> u64 {
    match entry.fault {
        Fault::Stall { for_ms } => entry.at_ms.saturating_add(for_ms),
        _ => entry.at_ms,
    }
}

fn describe_replica(copy: &Replica) -> String {
    let Replica { node, flush, horizon_ms, commit_ms } = copy;
    let answers = match flush {
        Flush::Sync => "SYNC_FLUSH: it acknowledges after the log is fsynced".to_owned(),
        Flush::Async => {
            format!("ASYNC_FLUSH: it acknowledges immediately and fsyncs within {horizon_ms} ms")
        }
    };
    let pool = commit_ms.map(|ms| format!(", with a buffer pool that is written within {ms} ms"));
    format!("{node} runs {answers}{}", pool.unwrap_or_default())
}

/// Describes which replicas a response waits for, or returns `None` for a standalone broker.
fn describe_replication(replication: Replication) -> Option<String> {
    match replication {
        Replication::Alone => None,
        Replication::AsyncMaster => {
            Some("ASYNC_MASTER: slaves replicate asynchronously".to_owned())
        }
        Replication::SyncMaster { in_sync } => {
            Some(format!("SYNC_MASTER: it acknowledges when {in_sync} replicas have the message"))
        }
        Replication::Raft => {
            Some("raft: it acknowledges when a majority has the message".to_owned())
        }
    }
}

fn describe_guarantee(sent: &Sent, flush: Flush) -> String {
    let id = sent.id;
    match (sent.class(), flush) {
        (Class::Unknown, _) => format!("{id} got no response, so it has no guarantee"),
        (Class::Rejected, _) => format!("{id} was rejected: no part of it may be stored"),
        (Class::Weak, _) => {
            format!("{id} was stored but not flushed: it survives only a process kill")
        }
        (Class::Ok, Flush::Sync) if sent.waits => {
            format!("{id} was OK: it survives a process kill and a power loss")
        }
        (Class::Ok, _) => {
            format!("{id} was OK: it survives a process kill, and a power loss once it is fsynced")
        }
    }
}

fn describe_effect(entry: &Entry, taken: Option<Fate>) -> &'static str {
    match (&entry.fault, taken) {
        (_, Some(Fate::Gone(_))) => "removed the message",
        (_, Some(_)) => "may have lost the message",
        (Fault::ProcessKill, _) => "loses nothing that was written to a file",
        (Fault::PowerLoss, _) => "loses nothing that was fsynced, and the fsync was due earlier",
        (Fault::Deleted(_), _) => "removed only lower log offsets",
        (Fault::SyncError { .. }, _) => "loses nothing by itself",
        (Fault::Stall { .. }, _) => "loses nothing, but delays the flush",
        _ => "loses no stored data",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{History, Kind, Outcome, What};
    use crate::identity::Identity;
    use crate::promise::Broker;
    use crate::testing::{message, placed};

    fn derived(flush: Flush, fault: Fault) -> String {
        derived_of(flush, [(1_020, fault)])
    }

    fn derived_of<const N: usize>(flush: Flush, faults: [(u64, Fault); N]) -> String {
        let (mut history, mut ledger) = (History::new(), Ledger::new());
        let id = Identity::new(0, 0, 0);
        history.record(1_000, What::send_started(&message(id), Kind::Plain));
        history.record(1_010, What::SendEnded { id, outcome: Outcome::Ok(placed(0)) });
        for (at_ms, fault) in faults {
            ledger.append(at_ms, "n", fault);
        }
        let copy = Replica { node: "n".into(), flush, horizon_ms: 2_000, commit_ms: None };
        let cluster = [("b".to_owned(), Broker::alone(copy))].into();
        let world = World { history: &history, ledger: &ledger, cluster: &cluster };
        derive(&world, history.sent(id).expect("the message was sent"), 0).join("\n")
    }

    #[test]
    fn derivation_lists_configuration_faults_and_conclusion() {
        let owed = derived(Flush::Sync, Fault::PowerLoss);
        for step in ["SYNC_FLUSH", "was OK", "PL PowerLoss: loses nothing", "still guaranteed"] {
            assert!(owed.contains(step), "{owed}");
        }
    }

    #[test]
    fn derivation_lists_earlier_faults_only_if_relevant() {
        let path = "store/commitlog/00000000000000000000".to_owned();
        let rot = || Fault::BitRot { path: path.clone(), offset: 0, len: 1 };
        let told = derived_of(Flush::Sync, [(10, Fault::ProcessKill), (20, rot())]);
        assert!(told.contains("BR BitRot") && told.contains("so entry 1"), "{told}");
        assert!(!told.contains("ProcessKill"), "{told}");
        let stall = |for_ms| [(900, Fault::Stall { for_ms }), (2_500, Fault::PowerLoss)];
        assert!(derived_of(Flush::Async, stall(200)).contains("delays the flush"));
        assert!(!derived_of(Flush::Async, stall(50)).contains("Stall"));
    }

    #[test]
    fn derivation_names_the_fault_that_excuses_a_loss() {
        let excused = derived(Flush::Async, Fault::PowerLoss);
        assert!(excused.contains("may have lost the message\nso entry 0"), "{excused}");
    }
}
