//! The N family: name servers report correct routes.

mod expires_dead_brokers;
mod keeps_latest_leader;
mod lists_running_brokers;
mod routes_to_master;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::new(lists_running_brokers::CHECK),
        Box::new(expires_dead_brokers::CHECK),
        Box::<routes_to_master::RoutesToMaster>::default(),
        Box::new(keeps_latest_leader::RULE),
    ]
}
