//! The E family: retention deletes the right data, and queues and readers stay consistent with it.

mod deletion_is_due;
mod head_goes_first;
mod lagging_reader_is_told;
mod queues_follow_the_log;
mod reader_meets_no_gap;
mod space_is_freed;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<deletion_is_due::DeletionIsDue>::default(),
        Box::<head_goes_first::HeadGoesFirst>::default(),
        Box::<lagging_reader_is_told::LaggingReaderIsTold>::default(),
        Box::<queues_follow_the_log::QueuesFollowTheLog>::default(),
        Box::<reader_meets_no_gap::ReaderMeetsNoGap>::default(),
        Box::<space_is_freed::SpaceIsFreed>::default(),
    ]
}
