//! Invariants of the gateway: clients observe the same cluster as on a direct connection.

mod at_most_once;
mod equal_access;
mod latest_leader;
mod pulls_resume;
mod send_order;

#[cfg(test)]
mod tests;

use crate::invariant::Invariant;

/// Returns the invariants of this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<at_most_once::AtMostOnce>::default(),
        Box::<send_order::SendOrder>::default(),
        Box::<equal_access::EqualAccess>::default(),
        Box::<pulls_resume::PullsResume>::default(),
        Box::<latest_leader::LatestLeader>::default(),
    ]
}
