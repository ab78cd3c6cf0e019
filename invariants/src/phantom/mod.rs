//! The P family: clients never receive a message that should not exist.

mod deleted_stays_gone;
mod delivered_was_sent;
mod filter_is_sound;
mod rejected_is_not_delivered;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::new(delivered_was_sent::CHECK),
        Box::<rejected_is_not_delivered::RejectedIsNotDelivered>::default(),
        Box::<filter_is_sound::FilterIsSound>::default(),
        Box::new(deleted_stays_gone::CHECK),
    ]
}
