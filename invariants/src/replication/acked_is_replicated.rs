//! H2: a message that a synchronous pair acknowledged is on both disks.

use crate::history::Sent;
use crate::invariant::{Claim, Found, Invariant};
use crate::ledger::{Entry, Fault};
use crate::outcome::Class;
use crate::promise::{Broker, Replication};
use crate::world::{Recovery, World};

/// Checks invariant H2; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct AckedIsReplicated;

const CLAIM: Claim = Claim {
    id: "H2",
    sentence: "A message that a synchronous master with one slave acknowledged with OK is on both \
               disks when either node exits, and is durable there under sync flush.",
    source: "RocketMQ #3015: unrelated bytes were interpreted as a slave's acknowledgement",
    limits: "Covers plain messages that the pair must retain. Skips pairs with a corrupt log or a full \
             disk, and messages sent before the replica last stepped down.",
};

impl Invariant for AckedIsReplicated {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_recovery(&mut self, world: &World<'_>, recovery: &Recovery, found: &mut Found) {
        let node = recovery.node();
        let has_it = |(_, broker): &(&String, &Broker)| {
            let copies = broker.copies.len();
            matches!(broker.replication, Replication::SyncMaster { in_sync } if in_sync == copies)
                && broker.copies.iter().any(|copy| copy.node == node)
        };
        let Some((name, _)) = world.cluster.iter().find(has_it) else { return };
        let spoils = |fault: &Fault| fault.is_log_damage() || *fault == Fault::NoSpace;
        let mut of = world.ledger.of(node);
        let Some(end) = of.rfind(|entry| entry.fault.ends()) else { return };
        if world.has_struck_broker(name, spoils) {
            return;
        }
        for sent in world.history.all_sent().filter(|sent| is_answered(sent, end)) {
            let Some(placed) = sent.placed().filter(|it| it.queue.broker_name == *name) else {
                continue;
            };
            let is_owed = world.owed(sent).is_must() && world.must_hold(node, sent);
            let Some(address) = placed.address().filter(|_| is_owed) else { continue };
            let record = recovery.before.record_at(address.0);
            let holds = record.is_some_and(|record| record.id == Some(sent.id));
            found.about(Some(node));
            found.check(holds, sent.indices(), || {
                format!("{} was OK before {node} exited, but is not on its disk", sent.id)
            });
            found.about(None);
        }
    }
}

/// Returns true if the message was acknowledged with the full guarantee before the node exited.
fn is_answered(sent: &Sent, end: &Entry) -> bool {
    let answered_ms = sent.ended.as_ref().map(|ended| ended.at_ms);
    sent.class() == Class::Ok && sent.waits && answered_ms.is_some_and(|it| it < end.at_ms)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::Identity;
    use crate::testing::{Run, disk};

    /// Returns a run in which a pair acknowledges two messages, and one node is then killed with
    /// `messages` of them on its disk.
    fn killed(messages: usize) -> Run {
        let mut run = Run::pair_in_sync(AckedIsReplicated);
        let ids: Vec<Identity> = (0..2).map(|op| run.send(op, u64::from(op))).collect();
        run.restart(Fault::ProcessKill, disk(&ids[..messages]), disk(&ids));
        run
    }

    #[test]
    fn replica_with_both_messages_passes_and_a_missing_message_fails() {
        killed(2).assert_green();
        killed(1).assert_red(&[2, 3]);
    }
}
