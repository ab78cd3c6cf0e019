//! D6: a message that a consumer has seen is as durable as an acknowledged message.

use std::collections::BTreeMap;

use crate::history::{Event, Seen};
use crate::identity::Identity;
use crate::invariant::{Claim, Found, Invariant};
use crate::world::{Recovery, RecoveryEnd, World};

/// Checks invariant D6; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct VisibleIsDurable {
    /// The first observation of each message, by node and log offset. An entry is removed when a
    /// recovery loses the message.
    exposed: BTreeMap<(String, u64, Identity), Exposed>,
}

#[derive(Debug)]
struct Exposed {
    event: usize,
    at_ms: u64,
    seen: Seen,
}

const CLAIM: Claim = Claim {
    id: "D6",
    sentence: "A message that a consumer has read is as durable as an acknowledged message.",
    source: "RocketMQ #8239, #2830, #6609: readers receive unflushed data",
    limits: "Detects a premature read only if the message is later lost, for example in a power \
             failure. Under async flush a message is visible immediately, and may be lost within \
             the flush horizon.",
};

impl Invariant for VisibleIsDurable {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, _found: &mut Found) {
        for seen in event.what.seen() {
            let server = world.served_by(&seen.queue, event.at_ms);
            let (Some(id), Some(server)) = (seen.id, server) else { continue };
            let key = (server.node.clone(), seen.address.0, id);
            self.exposed.entry(key).or_insert_with(|| Exposed {
                event: event.index,
                at_ms: event.at_ms,
                seen: seen.clone(),
            });
        }
    }

    fn on_recovery(&mut self, world: &World<'_>, recovery: &Recovery, found: &mut Found) {
        if recovery.end != RecoveryEnd::Started {
            return;
        }
        let ended = world.ledger.of(recovery.node()).rfind(|entry| entry.fault.ends());
        self.exposed.retain(|(node, address, id), exposed| {
            if node != recovery.node() {
                return true;
            }
            // A slave served the message while this node was down. The node fetches it only after
            // its recovery.
            let has_copies = world
                .cluster
                .get(&exposed.seen.queue.broker_name)
                .is_some_and(|it| it.copies.len() > 1);
            let is_slaves = has_copies && ended.is_some_and(|ended| ended.at_ms < exposed.at_ms);
            let log = &recovery.after.log;
            let is_there = log.record_of(*id, Some(exposed.seen.address)).is_some()
                || address >= &world.readable_to(&recovery.after);
            let is_owed = world.owed_to_reader(&exposed.seen, exposed.at_ms).is_must()
                && world.must_hold_shown(node, &exposed.seen, exposed.at_ms);
            found.check(is_there || is_slaves || !is_owed, [exposed.event], || {
                format!("{id} was read at log offset {address}, but a restart lost it")
            });
            is_there
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::Fault;
    use crate::promise::Flush;
    use crate::testing::{HORIZON_MS, Run, disk, seen};

    #[test]
    fn observed_message_that_survives_passes() {
        let mut run = Run::new(VisibleIsDurable::default(), Flush::Sync);
        let a = run.send(0, 0);
        run.deliver(seen(a, 0));
        run.restart(Fault::PowerLoss, disk(&[a]), disk(&[a]));
        run.assert_green();
    }

    #[test]
    fn async_flush_may_lose_a_recently_observed_message() {
        let mut run = Run::new(VisibleIsDurable::default(), Flush::Async);
        let a = run.send(0, 0);
        run.deliver(seen(a, 0));
        run.restart(Fault::PowerLoss, disk(&[]), disk(&[]));
        run.pass(HORIZON_MS);
        run.restart(Fault::PowerLoss, disk(&[]), disk(&[]));
        run.assert_green();
    }

    #[test]
    fn response_in_flight_during_a_power_loss_passes() {
        let mut run = Run::new(VisibleIsDurable::default(), Flush::Async);
        let a = run.send(0, 0);
        run.restart(Fault::PowerLoss, disk(&[]), disk(&[]));
        run.deliver(seen(a, 0));
        run.restart(Fault::ProcessKill, disk(&[]), disk(&[]));
        run.assert_green();
    }

    #[test]
    fn kill_must_not_lose_an_observed_message_from_the_pool() {
        let mut run = Run::pooled(VisibleIsDurable::default());
        let (a, b) = (run.send(0, 0), run.send(1, 1));
        run.deliver(seen(a, 0));
        let early = run.deliver(seen(b, 1));
        run.restart(Fault::ProcessKill, disk(&[a]), disk(&[a]));
        run.assert_red(&[early]);
    }

    #[test]
    fn losing_an_observed_but_unacknowledged_message_fails() {
        let mut run = Run::new(VisibleIsDurable::default(), Flush::Sync);
        let a = run.begin(0);
        let event = run.deliver(seen(a, 0));
        run.restart(Fault::PowerLoss, disk(&[]), disk(&[]));
        run.assert_red(&[event]);
    }
}
