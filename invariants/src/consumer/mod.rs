//! The C family: delivery to consumer groups, and their committed offsets.

mod broadcast_resumes;
mod deleted_group_has_no_offsets;
mod duplicates_are_explained;
mod mixed_subscriptions;
mod new_group_starts_at_end;
mod reset_takes_effect;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<broadcast_resumes::BroadcastResumes>::default(),
        Box::<duplicates_are_explained::DuplicatesAreExplained>::default(),
        Box::<new_group_starts_at_end::NewGroupStartsAtEnd>::default(),
        Box::new(reset_takes_effect::CHECK),
        Box::new(deleted_group_has_no_offsets::CHECK),
        Box::<mixed_subscriptions::MixedSubscriptions>::default(),
    ]
}
