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
        Box::<never_early::NeverEarly>::default(),
        Box::<delivered_unchanged::DeliveredUnchanged>::default(),
        Box::<levels_and_limits::LevelsAndLimits>::default(),
        Box::<delivered_once::DeliveredOnce>::default(),
        Box::<due_order::DueOrder>::default(),
        Box::<eventual_delivery::EventualDelivery>::default(),
        Box::<unique_pending_offset::UniquePendingOffset>::default(),
        Box::<recalled_is_not_delivered::RecalledIsNotDelivered>::default(),
    ]
}
