//! The H family: replication between masters and slaves.

mod replicas_match;
mod truncation_is_minimal;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![Box::new(replicas_match::CHECK), Box::new(truncation_is_minimal::CHECK)]
}
