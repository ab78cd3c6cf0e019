//! What must never happen: history, ledger, promises and one property per file.
//!
//! Verdicts come from three things only: what clients did and saw ([`history`]), the faults that
//! were really applied ([`ledger`]), and the raw disks, read by a decoder of their own ([`disk`]).
//! Never from the product's memory: it would inherit the product's mistakes.
//!
//! *Invariant:* this package is pure. It knows no clock, no randomness and no file; it observes and
//! changes nothing. Whatever a property excuses, it excuses with an entry of the ledger, by way of
//! the one function [`promise::owes`]. The exception is the reference model in `model.rs`, which
//! checks durability independently of that function.
//!
//! How to use it: make a [`Watch`] with [`all`] properties, feed it, and read its violations.
//!
//! `README.md` has the table of all properties; each stands in a file of its family.

mod answer;
mod consumer;
mod delay;
pub mod derivation;
pub mod digest;
pub mod disk;
pub mod due;
mod durability;
mod election;
mod fate;
pub mod harm;
pub mod history;
pub mod identity;
mod integrity;
pub mod invariant;
pub mod ledger;
mod liveness;
mod long_poll;
mod model;
mod name_servers;
mod order;
pub mod outcome;
mod phantom;
mod pop;
pub mod promise;
mod queue_log;
mod rebalance;
pub mod recovery;
mod replication;
mod retention;
pub mod retry;
mod reused_place;
mod taken;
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

pub use watch::Watch;

use invariant::Invariant;

/// Every property there is, each fresh. What was found first in the order of this list leads a report.
pub fn all() -> Vec<Box<dyn Invariant>> {
    let families = [
        durability::all(),
        vec![Box::new(model::ReferenceModel) as Box<dyn Invariant>],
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
        liveness::all(),
    ];
    families.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    #[test]
    fn every_property_has_a_name_of_its_own_and_says_what_it_does_not_see() {
        let claims: Vec<_> = super::all().iter().map(|invariant| invariant.claim()).collect();
        let ids: BTreeSet<&str> = claims.iter().map(|claim| claim.id).collect();
        assert_eq!(ids.len(), claims.len(), "two properties have one name");
        for claim in claims {
            assert!(claim.sentence.ends_with('.') && !claim.source.is_empty(), "{}", claim.id);
            assert!(!claim.limits.is_empty(), "{}", claim.id);
        }
    }
}
