//! H6: a slave takes no messages from producers.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use message::message_id;

use crate::history::{Event, What};
use crate::invariant::{Claim, Found, Invariant};
use crate::ledger::Fault;
use crate::promise::Replication;
use crate::world::{SETTLE_MS, World};

/// The property; [`Invariant::claim`] says it in words.
#[derive(Debug, Default)]
pub(crate) struct OneTakesMessages {
    /// By broker name, the address that its messages name, since when, and the event that said so.
    takes: BTreeMap<String, (SocketAddr, u64, usize)>,
}

/// What H6 claims.
const CLAIM: Claim = Claim {
    id: "H6",
    sentence: "Of the copies of a broker one takes messages, until another is said to lead.",
    source: "RocketMQ's slaves refuse producers; #6508: a broker serves before its role is sure",
    limits: "As the ids of stored messages name their broker. Not within 10 s of a change; where a leader \
             is elected, of anything that struck.",
};

impl Invariant for OneTakesMessages {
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
        let started_ms = world.history.sent(*id).map_or(event.at_ms, |sent| sent.started_ms);
        let mut of = copies.iter().flat_map(|copy| world.ledger.of(&copy.node));
        let last_ms = |is_it: fn(&Fault) -> bool| {
            let of = copies.iter().flat_map(|copy| world.ledger.of(&copy.node));
            of.filter(|entry| is_it(&entry.fault)).map(|entry| entry.at_ms).max()
        };
        // Two may have served for a while, until one of them noticed.
        let has_doubt = of.any(|entry| matches!(entry.fault, Fault::SteppedDown { .. }));
        // Who is promoted stops, and takes messages before its start returns.
        let mut changed_ms =
            last_ms(|fault| matches!(fault, Fault::Leads { .. } | Fault::Stopped)).unwrap_or(0);
        // Who is elected takes messages a moment before it is said to lead.
        if world.cluster.get(name).is_some_and(|it| it.replication == Replication::Raft) {
            changed_ms = changed_ms.max(world.undisturbed_since(event.at_ms));
        }
        let known = self.takes.get(name).filter(|(_, since_ms, _)| *since_ms >= changed_ms);
        let is_near = changed_ms > 0 && started_ms < changed_ms + SETTLE_MS;
        if has_doubt || is_near {
            return;
        }
        let Some((address, _, first)) = known else {
            self.takes.insert(name.clone(), (host, event.at_ms, event.index));
            return;
        };
        found.check(*address == host, [*first, event.index], || {
            format!("{name} takes messages at {address}, and {id} was stored at {host}")
        });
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
    fn another_one_after_a_change_is_fine() {
        let mut run = Run::pair(OneTakesMessages::default());
        stored_at(&mut run, 0, "10.0.0.1:10911");
        stored_at(&mut run, 1, "10.0.0.1:10911");
        run.fault(Fault::Leads { held_to: 0 });
        run.pass(SETTLE_MS);
        stored_at(&mut run, 2, "10.0.0.2:10911");
        run.assert_green();
    }

    #[test]
    fn another_one_without_a_change_is_caught() {
        let mut run = Run::pair(OneTakesMessages::default());
        let first = stored_at(&mut run, 0, "10.0.0.1:10911");
        let second = stored_at(&mut run, 1, "10.0.0.2:10911");
        run.assert_red(&[first, second]);
    }
}
