//! H5: a synchronous master does not acknowledge a message while all its slaves are down.

use crate::history::{Event, What};
use crate::invariant::{Claim, Found, Invariant};
use crate::ledger::Fault;
use crate::outcome::Class;
use crate::promise::{Replica, Replication};
use crate::world::World;

/// Checks invariant H5; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct NoAckWithoutSlave;

const CLAIM: Claim = Claim {
    id: "H5",
    sentence: "A synchronous master does not return OK for a message that was sent while all its \
               slaves were down.",
    source: "RocketMQ #5663: the in-sync set shrinks, and an acknowledgement counts a replica that \
             has left",
    limits: "Covers plain messages whose response contained an offset. Does not cover partitioned \
             slaves, because their acknowledgements may be in flight.",
};

impl Invariant for NoAckWithoutSlave {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, found: &mut Found) {
        let What::SendEnded { id, .. } = &event.what else { return };
        let Some(sent) = world.history.sent(*id).filter(|sent| sent.waits) else { return };
        let Some(placed) = sent.placed().filter(|_| sent.class() == Class::Ok) else { return };
        let Some(broker) = world.cluster.get(&placed.queue.broker_name) else { return };
        if !matches!(broker.replication, Replication::SyncMaster { .. }) {
            return;
        }
        let was_away = |copy: &&Replica| {
            let mut since = world.ledger.of(&copy.node);
            let is_back = |at_ms: u64| (sent.started_ms..=event.at_ms).contains(&at_ms);
            // A slave can acknowledge and die within the same millisecond.
            world.was_down(copy, sent.started_ms.saturating_sub(1))
                && !since.any(|entry| entry.fault == Fault::Started && is_back(entry.at_ms))
        };
        let away = broker.copies.iter().filter(was_away).count();
        found.check(away + 1 < broker.copies.len(), sent.indices(), || {
            format!("{id} was OK although all slaves were down")
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Outcome;
    use crate::testing::{Run, placed};

    #[test]
    fn ok_response_fails_only_while_the_slave_is_down() {
        let mut run = Run::pair_in_sync(NoAckWithoutSlave);
        run.send(0, 0);
        let under_way = run.begin(1);
        run.fault_on("slave", Fault::PowerLoss);
        run.end(under_way, Outcome::Ok(placed(1)));
        let weak = run.begin(2);
        run.end(weak, Outcome::Weak(placed(2)));
        let back = run.begin(3);
        run.fault_on("slave", Fault::Started);
        run.end(back, Outcome::Ok(placed(3)));
        run.assert_green();
        run.fault_on("slave", Fault::ProcessKill);
        run.send(4, 4);
        run.assert_red(&[8, 9]);
    }
}
