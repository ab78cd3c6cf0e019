//! H6: only one replica of a broker accepts messages from producers.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use message::message_id;

use crate::disk::NodeDisk;
use crate::history::{Event, What};
use crate::invariant::{Claim, Found, Invariant};
use crate::ledger::Fault;
use crate::outcome::Class;
use crate::promise::Replication;
use crate::world::{SETTLE_MS, World};

/// Checks invariant H6; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct SingleWriter {
    /// For each broker name, the address in its message ids, with the time and event index of its
    /// first observation.
    takes: BTreeMap<String, (SocketAddr, u64, usize)>,
    /// The sends that were stored at another address. They are judged at the end, because a new
    /// leader accepts messages before it reports that it leads.
    suspects: Vec<Suspect>,
}

#[derive(Debug)]
struct Suspect {
    at_ms: u64,
    /// The replicas whose startup as a master could explain the send.
    nodes: Vec<String>,
    events: [usize; 2],
    details: String,
}

/// How long a master may accept messages before its startup call returns, in ms.
const START_MAX_MS: u64 = 3_000;

const CLAIM: Claim = Claim {
    id: "H6",
    sentence: "Only one replica of a broker accepts messages between two leadership changes.",
    source: "RocketMQ's slaves reject sends; #6508: a broker serves before its role is certain",
    limits: "The message id identifies the broker that stored a message. In a raft group, a waiting \
             SEND_OK is skipped only if the send overlaps a restart or role change. Other sends are \
             skipped for 10 s after a role change or split brain, and in a raft group also for 10 s \
             after a fault on a member. In a pair, sends are also skipped for 3 s before a promoted \
             slave reports that its startup has ended.",
};

impl Invariant for SingleWriter {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, found: &mut Found) {
        let What::SendEnded { id, outcome } = &event.what else { return };
        let Some(placed) = outcome.placed() else { return };
        let name = &placed.queue.broker_name;
        let copies = world.copies_of(&placed.queue);
        let Ok((host, _)) = message_id::decode(&placed.offset_message_id) else { return };
        if copies.len() < 2 {
            return;
        }
        let Some(sent) = world.history.sent(*id) else { return };
        let is_raft = world.cluster.get(name).is_some_and(|it| it.replication == Replication::Raft);
        let entries = || copies.iter().flat_map(|copy| world.ledger.of(&copy.node));
        // The runner logs `SteppedDown` repeatedly for as long as a pair has two masters.
        let changes = entries().filter(|entry| match entry.fault {
            Fault::Leads { .. }
            | Fault::Stopped
            | Fault::RoleChanged
            | Fault::SteppedDown { .. } => true,
            Fault::Started => is_raft,
            _ => false,
        });
        let changed_ms = changes.map(|entry| entry.at_ms).max();
        let unsettled_until_ms = if !is_raft {
            changed_ms.map(|at_ms| at_ms + SETTLE_MS)
        } else if sent.waits && sent.class() == Class::Ok {
            // A deposed leader has no majority, so it cannot acknowledge a later send.
            changed_ms
        } else {
            entries().map(|entry| entry.ends_ms().saturating_add(SETTLE_MS)).max()
        };
        if unsettled_until_ms.is_some_and(|until_ms| sent.started_ms <= until_ms) {
            return;
        }
        let known = self.takes.get(name).filter(|(_, since_ms, _)| Some(*since_ms) > changed_ms);
        let Some((address, _, first)) = known else {
            self.takes.insert(name.clone(), (host, event.at_ms, event.index));
            return;
        };
        let events = [*first, event.index];
        let details =
            || format!("{name} accepts messages at {address}, but {id} was stored at {host}");
        if is_raft || *address == host {
            found.check(*address == host, events, details);
        } else {
            let nodes = copies.iter().map(|copy| copy.node.clone()).collect();
            self.suspects.push(Suspect { at_ms: event.at_ms, nodes, events, details: details() });
        }
    }

    fn when_quiet(&mut self, world: &World<'_>, _disks: &[NodeDisk], found: &mut Found) {
        for Suspect { at_ms, nodes, events, details } in self.suspects.drain(..) {
            let is_starting = nodes.iter().flat_map(|node| world.ledger.of(node)).any(|entry| {
                matches!(entry.fault, Fault::Leads { .. })
                    && (at_ms..=at_ms + START_MAX_MS).contains(&entry.at_ms)
            });
            found.check(is_starting, events, || details);
        }
    }
}

#[cfg(test)]
mod tests {
    use message::PhysicalOffset;

    use super::*;
    use crate::history::Outcome;
    use crate::testing::{Run, placed};

    fn stored_at(run: &mut Run, op: u32, host: &str) -> usize {
        let id = run.begin(op);
        let host = host.parse().expect("an address");
        let offset_message_id = message_id::encode(host, PhysicalOffset(0));
        let placed = crate::history::Placed { offset_message_id, ..placed(u64::from(op)) };
        run.end(id, Outcome::Ok(placed))
    }

    #[test]
    fn new_address_after_a_leader_change_passes() {
        let mut run = Run::pair(SingleWriter::default());
        stored_at(&mut run, 0, "10.0.0.1:10911");
        stored_at(&mut run, 1, "10.0.0.1:10911");
        run.fault(Fault::Leads { held_to: 0 });
        run.pass(SETTLE_MS);
        stored_at(&mut run, 2, "10.0.0.2:10911");
        run.assert_green();
    }

    #[test]
    fn a_step_down_suspends_the_check_only_until_the_pair_has_settled() {
        let mut run = Run::pair(SingleWriter::default());
        run.fault(Fault::SteppedDown { both_since_ms: 0 });
        stored_at(&mut run, 0, "10.0.0.1:10911");
        stored_at(&mut run, 1, "10.0.0.2:10911");
        run.pass(SETTLE_MS);
        let first = stored_at(&mut run, 2, "10.0.0.2:10911");
        let second = stored_at(&mut run, 3, "10.0.0.1:10911");
        run.quiet(&[]);
        run.assert_red(&[first, second]);
    }

    #[test]
    fn a_deposed_raft_leader_that_acknowledges_during_a_partition_is_caught() {
        let mut run = Run::elected(SingleWriter::default());
        stored_at(&mut run, 0, "10.0.0.1:10911");
        run.fault(Fault::Network { what: "Partition".into(), for_ms: 60_000 });
        run.fault_on("slave", Fault::Leads { held_to: 0 });
        let first = stored_at(&mut run, 1, "10.0.0.2:10911");
        let second = stored_at(&mut run, 2, "10.0.0.1:10911");
        run.assert_red(&[first, second]);
    }

    #[test]
    fn new_address_without_a_leader_change_fails() {
        let mut run = Run::pair(SingleWriter::default());
        let first = stored_at(&mut run, 0, "10.0.0.1:10911");
        let second = stored_at(&mut run, 1, "10.0.0.2:10911");
        run.quiet(&[]);
        run.assert_red(&[first, second]);
    }

    #[test]
    fn a_promoted_slave_may_accept_messages_only_during_its_startup() {
        for (startup_ms, is_violation) in [(START_MAX_MS - 10, false), (START_MAX_MS + 10, true)] {
            let mut run = Run::pair(SingleWriter::default());
            stored_at(&mut run, 0, "10.0.0.1:10911");
            stored_at(&mut run, 1, "10.0.0.2:10911");
            run.pass(startup_ms);
            run.fault_on("slave", Fault::Leads { held_to: 0 });
            run.quiet(&[]);
            assert_eq!(run.has_violation(), is_violation);
        }
    }
}
