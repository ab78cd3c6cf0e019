//! The Q family: each queue behaves as an append-only log.

mod ack_matches_offset;
mod monotonic_max_offset;
mod monotonic_min_offset;
mod offset_is_immutable;
mod offsets_are_dense;
mod pull_status_is_consistent;
mod search_by_time;
mod visible_in_time;

pub(crate) use visible_in_time::VISIBLE_MS_MAX;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<offsets_are_dense::OffsetsAreDense>::default(),
        Box::<offset_is_immutable::OffsetIsImmutable>::default(),
        Box::<monotonic_max_offset::MonotonicMaxOffset>::default(),
        Box::<monotonic_min_offset::MonotonicMinOffset>::default(),
        Box::<ack_matches_offset::AckMatchesOffset>::default(),
        Box::<pull_status_is_consistent::PullStatusIsConsistent>::default(),
        Box::<search_by_time::SearchByTime>::default(),
        Box::<visible_in_time::VisibleInTime>::default(),
    ]
}
