//! The Y family: delayed messages are delivered on time and exactly once.

mod delivered_once;
mod delivered_unchanged;
mod due_order;
mod eventual_delivery;
mod levels_and_limits;
mod never_early;
mod reaches_groups;
mod recalled_is_not_delivered;
mod survives_retention;
mod timely_delivery;
mod unique_pending_offset;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<never_early::NeverEarly>::default(),
        Box::<timely_delivery::TimelyDelivery>::default(),
        Box::<delivered_unchanged::DeliveredUnchanged>::default(),
        Box::<levels_and_limits::LevelsAndLimits>::default(),
        Box::<delivered_once::DeliveredOnce>::default(),
        Box::<due_order::DueOrder>::default(),
        Box::<survives_retention::SurvivesRetention>::default(),
        Box::<eventual_delivery::EventualDelivery>::default(),
        Box::<reaches_groups::ReachesGroups>::default(),
        Box::<unique_pending_offset::UniquePendingOffset>::default(),
        Box::<recalled_is_not_delivered::RecalledIsNotDelivered>::default(),
    ]
}
