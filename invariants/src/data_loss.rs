//! Classifies the faults that may remove data from a broker's log.

use crate::ledger::{Entry, Fault};
use crate::promise::Flush;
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
