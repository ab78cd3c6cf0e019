//! The LP family: suspended pulls (long polling) are woken and completed on time.

mod arrival_wakes;
mod held_in_bounds;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<arrival_wakes::ArrivalWakes>::default(),
        Box::<held_in_bounds::HeldInBounds>::default(),
    ]
}
