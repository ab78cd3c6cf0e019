//! The Y family: delayed messages are delivered on time and exactly once.

mod delivered_once;
mod delivered_unchanged;
mod due_order;
mod eventual_delivery;
mod levels_and_limits;
mod never_early;
mod recalled_is_not_delivered;
mod unique_pending_offset;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::new(never_early::CHECK),
        Box::new(delivered_unchanged::CHECK),
        Box::new(levels_and_limits::CHECK),
        Box::new(delivered_once::CHECK),
        Box::new(due_order::CHECK),
        Box::new(eventual_delivery::CHECK),
        Box::new(unique_pending_offset::CHECK),
        Box::<recalled_is_not_delivered::RecalledIsNotDelivered>::default(),
    ]
}
