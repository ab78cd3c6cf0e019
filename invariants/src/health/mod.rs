//! The responses of `cluster check`, and the reaction of a cluster to a failing device.

mod applications;
mod devices;
mod losses;
mod outages;
mod samples;
mod settled;
#[cfg(test)]
mod tests;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::new(outages::RULE),
        Box::new(settled::RULE),
        Box::new(losses::RULE),
        Box::new(devices::SINGLE),
        Box::new(devices::SHARED),
    ]
}
