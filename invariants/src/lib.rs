//! The correctness checks of the simulator.
//!
//! Invariants use only three inputs: the operations and observations of clients ([`history`]), the
//! faults that were actually injected ([`ledger`]), and the raw disks, read by an independent
//! decoder ([`disk`]). They never read the product's memory, because that would inherit the
//! product's bugs.
//!
//! *Invariant:* this crate is pure. It uses no clock, randomness or file system, and it does not
//! affect the run. In a run within the fault budget, the reference [`Model`] checks every response.
//!
//! To use the crate, create a [`Watch`] with [`all`] invariants, pass it the events and faults of a
//! run, and read its violations.
//!
//! `README.md` lists all invariants. Each family of invariants has its own directory.

mod admin;
mod administered;
mod cluster;
mod cluster_event;
mod consumer;
mod delay;
pub mod derivation;
pub mod device;
pub mod digest;
pub mod disk;
pub mod due;
mod durability;
mod election;
pub mod fault_free;
mod gateway;
mod gateway_event;
pub mod harm;
mod health;
mod health_event;
pub mod history;
pub mod identity;
mod integrity;
pub mod invariant;
pub mod ledger;
mod legacy;
mod liveness;
mod long_poll;
mod lost_tail;
mod model;
mod name_servers;
mod order;
pub mod outcome;
mod phantom;
mod pop;
mod prelude;
pub mod promise;
mod queue_log;
mod rebalance;
pub mod recovery;
mod replication;
mod responses;
mod retention;
pub mod retry;
mod rollout_event;
mod send_result;
pub mod site_events;
mod state;
mod state_event;
mod transactions;
pub mod violation;
pub mod world;

mod watch;

#[cfg(test)]
mod delayed_log;
#[cfg(test)]
mod half_log;
#[cfg(test)]
mod naive_broker;
#[cfg(test)]
mod testing;

pub use model::{Losses, Model};
pub use watch::Watch;

use invariant::Invariant;

/// Returns a new instance of every invariant. Reports list violations in this order.
pub fn all() -> Vec<Box<dyn Invariant>> {
    let families = [
        responses::all(),
        durability::all(),
        state::all(),
        phantom::all(),
        integrity::all(),
        order::all(),
        queue_log::all(),
        consumer::all(),
        rebalance::all(),
        long_poll::all(),
        recovery::all(),
        retention::all(),
        replication::all(),
        election::all(),
        delay::all(),
        retry::all(),
        pop::all(),
        transactions::all(),
        name_servers::all(),
        admin::all(),
        gateway::all(),
        health::all(),
        liveness::all(),
    ];
    families.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    #[test]
    fn every_invariant_has_a_unique_id_and_documents_its_limits() {
        let claims: Vec<_> = super::all().iter().map(|invariant| invariant.claim()).collect();
        let ids: BTreeSet<&str> = claims.iter().map(|claim| claim.id).collect();
        assert_eq!(ids.len(), claims.len(), "two invariants have the same id");
        for claim in claims {
            assert!(claim.sentence.ends_with('.') && !claim.source.is_empty(), "{}", claim.id);
            assert!(!claim.limits.is_empty(), "{}", claim.id);
        }
    }
}
