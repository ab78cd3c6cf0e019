//! The B family: a consumer group distributes its queues among its consumers.

mod one_owner;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![Box::<one_owner::OneOwner>::default()]
}
