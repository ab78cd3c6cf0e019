//! The LV family: the cluster makes progress after all faults are healed.

mod serves_after_the_heal;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![Box::<serves_after_the_heal::ServesAfterTheHeal>::default()]
}
