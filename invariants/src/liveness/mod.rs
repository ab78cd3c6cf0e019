//! The LV family: the cluster makes progress after all faults are healed.

mod available_after_faults;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![Box::new(available_after_faults::CHECK)]
}
