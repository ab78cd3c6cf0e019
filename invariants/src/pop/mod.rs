//! R8 and R9: a popped message is leased to one consumer until it is acknowledged or the lease
//! expires.

mod acked_is_not_redelivered;
mod lease_is_exclusive;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<lease_is_exclusive::LeaseIsExclusive>::default(),
        Box::<acked_is_not_redelivered::AckedIsNotRedelivered>::default(),
    ]
}
