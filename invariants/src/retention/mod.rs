//! The E family: retention deletes the right data, and queues and readers stay consistent with it.

mod deletion_is_due;
mod lagging_reader_is_redirected;
mod oldest_is_deleted_first;
mod pull_has_no_gap;
mod queues_follow_the_log;
mod space_is_freed;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<deletion_is_due::DeletionIsDue>::default(),
        Box::<oldest_is_deleted_first::OldestIsDeletedFirst>::default(),
        Box::<lagging_reader_is_redirected::LaggingReaderIsRedirected>::default(),
        Box::<queues_follow_the_log::QueuesFollowTheLog>::default(),
        Box::<pull_has_no_gap::PullHasNoGap>::default(),
        Box::<space_is_freed::SpaceIsFreed>::default(),
    ]
}
