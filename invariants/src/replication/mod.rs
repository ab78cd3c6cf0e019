//! The H family: replication between masters and slaves.

mod acked_is_replicated;
mod master_offset_is_monotonic;
mod metadata_is_replicated;
mod no_ack_without_slave;
mod replicas_match;
mod single_writer;
mod truncation_is_minimal;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<replicas_match::ReplicasMatch>::default(),
        Box::<acked_is_replicated::AckedIsReplicated>::default(),
        Box::<master_offset_is_monotonic::MasterOffsetIsMonotonic>::default(),
        Box::<single_writer::SingleWriter>::default(),
        Box::<no_ack_without_slave::NoAckWithoutSlave>::default(),
        Box::<truncation_is_minimal::TruncationIsMinimal>::default(),
        Box::<metadata_is_replicated::MetadataIsReplicated>::default(),
    ]
}
