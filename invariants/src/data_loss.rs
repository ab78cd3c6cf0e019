//! Classifies the faults that may remove data from a broker's log.

use crate::ledger::{Entry, Fault};
use crate::promise::{Broker, Flush, Replication};
use crate::world::World;

/// Returns true if this fault may have removed records that met their broker's durability
/// guarantee. Deletion by retention does not count.
pub(crate) fn may_lose_data(world: &World<'_>, entry: &Entry) -> bool {
    let mut copies = world.cluster.values().flat_map(|broker| &broker.copies);
    let of_node = copies.find(|copy| copy.node == entry.node);
    of_node.is_some_and(|copy| match &entry.fault {
        Fault::PowerLoss => copy.flush == Flush::Async,
        Fault::ProcessKill => copy.commit_ms.is_some(),
        Fault::DiskLost | Fault::PagesEvicted => true,
        fault => fault.damage().is_some(),
    })
}

/// Returns true if `lead` is the promotion of a slave that lacks a message that a client had read.
/// D1 checks whether the guarantee allows that.
pub(crate) fn lacks_read_message(world: &World<'_>, lead: &Entry) -> bool {
    let Fault::Leads { held_to: end } = lead.fault else { return false };
    let is_its_pair = |(_, broker): &(&String, &Broker)| {
        broker.replication != Replication::Raft
            && broker.copies.iter().any(|copy| copy.node == lead.node)
            && broker.served_by(lead.at_ms.saturating_sub(1), world.ledger).node != lead.node
    };
    let Some((name, _)) = world.cluster.iter().find(is_its_pair) else { return false };
    let before = world.history.events().iter().take_while(|event| event.at_ms < lead.at_ms);
    let mut reads = before.flat_map(|event| event.what.seen());
    end < u64::MAX && reads.any(|it| it.address.0 >= end && it.queue.broker_name == *name)
}

/// Returns true if this entry is the promotion of an asynchronous slave, which may lack the newest
/// records of its master.
pub(crate) fn is_async_promotion(world: &World<'_>, entry: &Entry) -> bool {
    let is_promoted_in = |broker: &Broker| {
        broker.replication == Replication::AsyncMaster
            && broker.copies.iter().any(|copy| copy.node == entry.node)
            && broker.served_by(entry.at_ms.saturating_sub(1), world.ledger).node != entry.node
    };
    matches!(entry.fault, Fault::Leads { .. }) && world.cluster.values().any(is_promoted_in)
}
