//! The Q family: each queue behaves as an append-only log.

mod ack_names_the_place;
mod max_never_falls;
mod min_never_falls;
mod offsets_are_dense;
mod place_is_immutable;
mod pull_tells_the_truth;
mod search_brackets;
mod visible_in_time;

pub(crate) use visible_in_time::VISIBLE_MS_MAX;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<offsets_are_dense::OffsetsAreDense>::default(),
        Box::<place_is_immutable::PlaceIsImmutable>::default(),
        Box::<max_never_falls::MaxNeverFalls>::default(),
        Box::<min_never_falls::MinNeverFalls>::default(),
        Box::<ack_names_the_place::AckNamesThePlace>::default(),
        Box::<pull_tells_the_truth::PullTellsTheTruth>::default(),
        Box::<search_brackets::SearchBrackets>::default(),
        Box::<visible_in_time::VisibleInTime>::default(),
    ]
}
