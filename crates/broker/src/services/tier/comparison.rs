//! Compares the objects under the store's id with the leader's log, and fences a replaced leader.
//!
//! Two logs that share an epoch are equal up to the point at which either leaves that epoch. An
//! object that ends after that point contains committed records that this leader lacks.

use std::collections::{BTreeMap, BTreeSet};

use tier::{ChunkKey, ForkKey, Head, HeadKey, History, Object, StoreId, TierError, WriterId};

use crate::log::Replica;
use crate::log::tier::{Fence, Tier};

/// The backup under one store id, as a leader has listed it.
pub(crate) struct Comparison {
    pub(crate) store: StoreId,
    pub(crate) heads: Vec<Object>,
    pub(crate) chunks: Vec<Object>,
    pub(crate) forks: Vec<ForkKey>,
    /// The writers outside this log that continue under another id. Their objects are ignored.
    pub(crate) departed: BTreeSet<WriterId>,
    /// The newest earlier writer that has uploaded records which this log lacks.
    pub(crate) diverged: Option<WriterId>,
}

/// Lists the backup of `store`, and updates the leader's fence.
///
/// # Errors
/// Returns an error if the bucket cannot be read. The caller must then write and delete nothing.
pub(crate) async fn compare(
    replica: &Replica,
    tier: &Tier,
    store: StoreId,
) -> Result<Comparison, TierError> {
    let bucket = &tier.bucket;
    let chunks = bucket.list(&ChunkKey::prefix(store)).await?;
    let heads = bucket.list(&HeadKey::prefix(store)).await?;
    let forks = bucket.list_parsed(&ForkKey::prefix(store), ForkKey::parse).await?;
    let superseded = bucket.list(&store.superseded()).await?;
    // The listings can contain an epoch that this leader has started in the meantime.
    let epochs = tier.status.lock().epochs.clone();
    let mut departed: BTreeSet<WriterId> = forks.iter().map(|marker| marker.writer).collect();
    departed.retain(|writer| epochs.end_of(*writer).is_none());

    let mut head_keys = Vec::from_iter(heads.iter().filter_map(|head| HeadKey::parse(&head.key)));
    head_keys.retain(|head| !departed.contains(&head.writer));
    let mut ends = BTreeMap::from_iter(head_keys.iter().map(|head| (head.writer, head.position)));
    for chunk in chunks.iter().filter_map(|object| ChunkKey::parse(&object.key)) {
        let end = ends.entry(chunk.writer).or_default();
        *end = chunk.to.max(*end);
    }
    ends.retain(|writer, _| Some(*writer) < epochs.writer() && !departed.contains(writer));
    let mut diverged = None;
    for (writer, end) in ends {
        if end > common_end(tier, &epochs, writer, &head_keys).await? {
            diverged = Some(writer);
        }
    }

    let takeover = superseded.first().map(|marker| Fence {
        writer: None,
        cause: format!("a restored store has taken over ({})", bucket.url(&marker.key)),
    });
    let newer = head_keys.last().filter(|head| Some(head.writer) > epochs.writer());
    let successor = newer.map(|head| Fence {
        writer: Some(head.writer),
        cause: format!("a newer leader has written {}", bucket.url(&head.to_string())),
    });
    let comparison = Comparison { store, heads, chunks, forks, departed, diverged };
    if replica.store_id() == Some(store) {
        update_fence(tier, &comparison, takeover.or(successor));
    }
    Ok(comparison)
}

/// Returns the offset up to which the log of an earlier `writer` equals this log.
async fn common_end(
    tier: &Tier,
    epochs: &History,
    writer: WriterId,
    heads: &[HeadKey],
) -> Result<u64, TierError> {
    let cached = tier.status.lock().common_ends.get(&writer).copied();
    if let Some(end) = epochs.end_of(writer).or(cached) {
        return Ok(end);
    }
    // A log omits its empty and its oldest epochs. Each of them has ended where the next one starts.
    let next = epochs.0.iter().find(|epoch| epoch.writer > writer);
    let end_if_omitted = next.map_or(0, |epoch| epoch.start);
    let Some(key) = heads.iter().rfind(|head| head.writer == writer) else {
        return Ok(end_if_omitted);
    };
    let Ok(head) = Head::decode(&tier.bucket.get(&key.to_string()).await?) else {
        return Ok(end_if_omitted);
    };
    let oldest = epochs.0.first().filter(|epoch| epoch.writer > writer);
    let end = epochs.common_end(&head.epochs).or(oldest.map(|epoch| epoch.start)).unwrap_or(0);
    tier.status.lock().common_ends.insert(writer, end);
    Ok(end)
}

/// Sets the fence. Only a fork marker removes it, because a listing without its cause may be stale.
fn update_fence(tier: &Tier, comparison: &Comparison, found: Option<Fence>) {
    let mut status = tier.status.lock();
    let has_departed = |writer| comparison.departed.contains(&writer);
    if status.fence.take_if(|fence| fence.writer.is_some_and(has_departed)).is_some() {
        tracing::info!("the newer leader continues under another store id; its fence is lifted");
    }
    match (found, &status.fence) {
        (Some(fence), None) => {
            tracing::error!(
                cause = fence.cause,
                "this leader is fenced; it releases no segment and deletes no object"
            );
            status.fence = Some(fence);
        }
        (Some(takeover @ Fence { writer: None, .. }), _) => status.fence = Some(takeover),
        _ => {}
    }
    if status.fence.is_some() || comparison.diverged.is_some() {
        status.is_reconciled = false;
        status.backed_up_to = None;
    }
}
