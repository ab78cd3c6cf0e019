//! The E family: retention deletes the right data, and queues and readers stay consistent with it.

mod deletion_is_due;
mod oldest_is_deleted_first;
mod queues_follow_the_log;
mod space_is_freed;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::new(deletion_is_due::CHECK),
        Box::new(oldest_is_deleted_first::CHECK),
        Box::new(queues_follow_the_log::CHECK),
        Box::new(space_is_freed::CHECK),
    ]
}
