//! Describes the manifest without reading the bucket.

use state::State;
use tier::{SegmentKey, StoreId, WriterId};

use crate::log::Replica;

pub(crate) struct PackSummary {
    pub(crate) packed_to: u64,
    pub(crate) unpacked_bytes: u64,
    pub(crate) stored_bytes: u64,
}

pub(crate) fn pack_summary(replica: &Replica) -> PackSummary {
    let (state, end) = (replica.state(), replica.store.appended().reached());
    let packed_to = state.tier.segments.values().map(|it| it.end).max().unwrap_or(0).min(end);
    let stored_bytes = state.tier.stored_bytes();
    PackSummary { packed_to, unpacked_bytes: end - packed_to, stored_bytes }
}

pub(crate) fn needed_objects(state: &State) -> Vec<String> {
    let objects = state.tier.segments.values().flat_map(|it| {
        let (epoch, writer, attempt) = it.upload;
        let (store, writer) = (StoreId(it.store_id), WriterId { epoch, writer });
        let key = SegmentKey { store, base: it.base, writer, attempt };
        std::iter::once(key.index()).chain(it.used_packs().map(move |pack| key.pack(pack)))
    });
    objects.collect()
}
