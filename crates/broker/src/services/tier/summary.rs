//! Describes the manifest without reading the bucket.

use std::sync::atomic::Ordering;

use state::{State, TierSegment};

use crate::base::{Role, StartError};
use crate::log::Replica;
use crate::log::history::upload_of;

/// The progress of packing.
pub(crate) struct PackSummary {
    /// The log offset before which no segment waits to be packed.
    pub(crate) packed_to: u64,
    /// The length of the log after `packed_to`.
    pub(crate) unpacked_bytes: u64,
    /// The total length of the indexes and packs in the manifest.
    pub(crate) stored_bytes: u64,
}

pub(crate) fn pack_summary(replica: &Replica) -> PackSummary {
    let (state, end) = (replica.state(), replica.store.appended().reached());
    let recorded = state.tier.segments.last().map_or(0, |(_, segment)| segment.end);
    // A segment without messages to pack has no entry, so only the leader knows about it.
    let examined = replica.tier.as_ref().map_or(0, |it| it.packed_to.load(Ordering::Relaxed));
    let packed_to = recorded.max(examined).max(state.log_start.unwrap_or(0)).min(end);
    PackSummary {
        packed_to,
        unpacked_bytes: end - packed_to,
        stored_bytes: state.tier.stored_bytes(),
    }
}

/// Returns the keys of the index and of the used packs of a segment.
pub(super) fn objects_of(segment: &TierSegment) -> impl Iterator<Item = String> {
    let key = upload_of(segment).key;
    std::iter::once(key.index()).chain(segment.used_packs().map(move |pack| key.pack(pack)))
}

/// Returns the keys of all objects that the manifest references.
pub(crate) fn needed_objects(state: &State) -> Vec<String> {
    state.tier.segments.values().flat_map(objects_of).collect()
}

/// Checks that `tierUrl` names the bucket that contains the tiered messages, if there are any. A
/// replica that can follow starts anyway, because it may be needed for a quorum or a promotion.
///
/// # Errors
/// Returns an error that names the recorded URL.
pub(crate) fn check_url(replica: &Replica) -> Result<(), StartError> {
    let (state, url) = (replica.state(), replica.tier.as_ref().map(|it| it.config.url.as_str()));
    let (count, recorded) = (state.tier.segments.size(), &state.tier.url);
    // A replica that has lost its snapshot replays entries without the first record, which has the
    // URL. It receives both with the leader's snapshot.
    let is_unknown = recorded.is_empty() && url.is_some();
    if count == 0 || is_unknown || url == Some(recorded.as_str()) {
        return Ok(());
    }
    let config = replica.config();
    if config.peers.is_some() || config.role == Role::Slave || !replica.is_leader() {
        tracing::error!("this replica cannot read the tiered messages; set tierUrl={recorded}");
        replica.store.set_tiered(None);
        return Ok(());
    }
    let cause = format!(
        "{count} segments of this store are in {recorded}; set tierUrl={recorded}. To stop using \
         that bucket, first delete the tiered topics or let their messages expire"
    );
    Err(StartError::Config { setting: "tierUrl", value: url.unwrap_or_default().to_owned(), cause })
}
