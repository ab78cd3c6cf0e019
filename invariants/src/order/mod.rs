//! The O family: messages are stored and delivered in order.

mod offsets_increase;
mod orderly_consumption;
mod pipelined_sends;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<offsets_increase::OffsetsIncrease>::default(),
        Box::<orderly_consumption::OrderlyConsumption>::default(),
        Box::new(pipelined_sends::CHECK),
    ]
}
