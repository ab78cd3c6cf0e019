//! The S family: the store's files are consistent, and recovery restores that consistency.

mod abort_while_running;
mod checkpoint_is_covered;
mod every_start_ends_well;
mod golden_bytes;
mod index_mirrors_the_log;
mod no_dangling_entry;
mod queues_mirror_the_log;
mod records_are_sound;
mod recovery_is_idempotent;
mod roll_is_exact;
mod start_keeps_places;
mod tables_are_handed_on;
mod tables_are_whole;

pub use tables_are_handed_on::LEFT;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<recovery_is_idempotent::RecoveryIsIdempotent>::default(),
        Box::<queues_mirror_the_log::QueuesMirrorTheLog>::default(),
        Box::<index_mirrors_the_log::IndexMirrorsTheLog>::default(),
        Box::<no_dangling_entry::NoDanglingEntry>::default(),
        Box::<records_are_sound::RecordsAreSound>::default(),
        Box::<checkpoint_is_covered::CheckpointIsCovered>::default(),
        Box::<abort_while_running::AbortWhileRunning>::default(),
        Box::<every_start_ends_well::EveryStartEndsWell>::default(),
        Box::<roll_is_exact::RollIsExact>::default(),
        Box::<golden_bytes::GoldenBytes>::default(),
        Box::<tables_are_whole::TablesAreWhole>::default(),
        Box::<tables_are_handed_on::TablesAreHandedOn>::default(),
        Box::<start_keeps_places::StartKeepsPlaces>::default(),
    ]
}
