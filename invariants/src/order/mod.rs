//! The O family: messages are stored and delivered in order.

mod acks_keep_order;
mod answered;
mod appends_follow_time;
mod offsets_rise;
mod one_at_a_time;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<offsets_rise::OffsetsRise>::default(),
        Box::<one_at_a_time::OneAtATime>::default(),
        Box::<acks_keep_order::AcksKeepOrder>::default(),
        Box::<appends_follow_time::AppendsFollowTime>::default(),
    ]
}
