//! The D family: acknowledged data is durable.

mod acked_is_readable;
mod created_is_kept;
mod exposed_is_owed;
mod kept;
mod loss_is_a_suffix;
mod loss_is_bounded;
mod no_ack_after_failed_sync;
mod no_space_is_all_or_nothing;
mod progress_is_kept;
mod refused_leaves_no_byte;
mod weak_is_kept;

use crate::invariant::Invariant;

pub(crate) use progress_is_kept::{PERSIST_MS_MAX, table};

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<acked_is_readable::AckedIsReadable>::default(),
        Box::<weak_is_kept::WeakIsKept>::default(),
        Box::<refused_leaves_no_byte::RefusedLeavesNoByte>::default(),
        Box::<loss_is_bounded::LossIsBounded>::default(),
        Box::<loss_is_a_suffix::LossIsASuffix>::default(),
        Box::<exposed_is_owed::ExposedIsOwed>::default(),
        Box::<no_ack_after_failed_sync::NoAckAfterFailedSync>::default(),
        Box::<no_space_is_all_or_nothing::NoSpaceIsAllOrNothing>::default(),
        Box::<progress_is_kept::ProgressIsKept>::default(),
        Box::<created_is_kept::CreatedIsKept>::default(),
    ]
}
