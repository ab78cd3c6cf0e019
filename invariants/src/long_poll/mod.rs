//! The LP family: suspended pulls (long polling) are woken and completed on time.

mod arrival_wakes;
mod suspend_time_is_honored;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![Box::<arrival_wakes::ArrivalWakes>::default(), Box::new(suspend_time_is_honored::CHECK)]
}
