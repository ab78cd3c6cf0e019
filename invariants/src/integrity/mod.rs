//! The I family: data is read exactly as it was written.

mod checksum_is_the_bodys;
mod content_is_as_sent;
mod damage_is_reported;
mod key_finds_its_messages;
mod place_reads_the_same;
mod store_time_rises;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<content_is_as_sent::ContentIsAsSent>::default(),
        Box::<place_reads_the_same::PlaceReadsTheSame>::default(),
        Box::<store_time_rises::StoreTimeRises>::default(),
        Box::<checksum_is_the_bodys::ChecksumIsTheBodys>::default(),
        Box::<key_finds_its_messages::KeyFindsItsMessages>::default(),
        Box::<damage_is_reported::DamageIsReported>::default(),
    ]
}
