//! The S family: the store's files are consistent, and recovery restores that consistency.

mod abort_file_tracks_state;
mod checkpoint_is_covered;
mod golden_bytes;
mod index_mirrors_the_log;
mod legacy_tables_are_preserved;
mod no_dangling_entry;
mod queues_mirror_the_log;
mod records_are_valid;
mod recovery_is_idempotent;
mod recovery_keeps_offsets;
mod roll_is_exact;
mod startup_never_panics;
mod tables_are_complete;

pub use legacy_tables_are_preserved::LEFT;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<recovery_is_idempotent::RecoveryIsIdempotent>::default(),
        Box::<queues_mirror_the_log::QueuesMirrorTheLog>::default(),
        Box::<index_mirrors_the_log::IndexMirrorsTheLog>::default(),
        Box::<no_dangling_entry::NoDanglingEntry>::default(),
        Box::<records_are_valid::RecordsAreValid>::default(),
        Box::<checkpoint_is_covered::CheckpointIsCovered>::default(),
        Box::<abort_file_tracks_state::AbortFileTracksState>::default(),
        Box::<startup_never_panics::StartupNeverPanics>::default(),
        Box::<roll_is_exact::RollIsExact>::default(),
        Box::<golden_bytes::GoldenBytes>::default(),
        Box::<tables_are_complete::TablesAreComplete>::default(),
        Box::<legacy_tables_are_preserved::LegacyTablesArePreserved>::default(),
        Box::<recovery_keeps_offsets::RecoveryKeepsOffsets>::default(),
    ]
}
