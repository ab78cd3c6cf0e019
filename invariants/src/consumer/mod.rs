//! The C family: delivery to consumer groups, and their committed offsets.

mod at_least_once;
mod broadcast_goes_on;
mod commit_keeps_behind;
mod commit_never_falls;
mod commit_outlives_a_restart;
mod deleted_group_begins_anew;
mod duplicates_are_explained;
mod late_group_begins_at_the_end;
mod member_gets_what_it_wants;
mod reset_takes_effect;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<commit_never_falls::CommitNeverFalls>::default(),
        Box::<commit_keeps_behind::CommitKeepsBehind>::default(),
        Box::<commit_outlives_a_restart::CommitOutlivesARestart>::default(),
        Box::<at_least_once::AtLeastOnce>::default(),
        Box::<broadcast_goes_on::BroadcastGoesOn>::default(),
        Box::<duplicates_are_explained::DuplicatesAreExplained>::default(),
        Box::<late_group_begins_at_the_end::LateGroupBeginsAtTheEnd>::default(),
        Box::<reset_takes_effect::ResetTakesEffect>::default(),
        Box::<deleted_group_begins_anew::DeletedGroupBeginsAnew>::default(),
        Box::<member_gets_what_it_wants::MemberGetsWhatItWants>::default(),
    ]
}
