//! Lists the backups of one broker name.

use tier::{Bucket, ForkKey, Head, HeadKey, StoreId, TierError};

use crate::snapshot::received::Received;

/// Returns the heads of a store, oldest first. The heads of a leader that has forked are omitted,
/// unless the store has no others.
pub(super) async fn heads(bucket: &Bucket, store: StoreId) -> Result<Vec<HeadKey>, TierError> {
    let mut heads = bucket.list_parsed(&HeadKey::prefix(store), HeadKey::parse).await?;
    if heads.len() > 1 {
        let forks = bucket.list_parsed(&ForkKey::prefix(store), ForkKey::parse).await?;
        let stays = |head: &HeadKey| forks.iter().all(|marker| marker.writer != head.writer);
        if heads.iter().any(stays) {
            heads.retain(stays);
        }
    }
    Ok(heads)
}

/// Returns the newest head of each store.
pub(super) async fn list(bucket: &Bucket) -> Result<Vec<HeadKey>, TierError> {
    let mut newest = Vec::new();
    for store in bucket.list_stores().await? {
        newest.extend(heads(bucket, store).await?.pop());
    }
    Ok(newest)
}

/// Downloads a head, and also returns the tier's state in its snapshot.
pub(super) async fn read(bucket: &Bucket, key: HeadKey) -> Result<(Head, state::Tier), TierError> {
    let name = key.to_string();
    let corrupt = |cause| bucket.corrupt(&name, cause);
    let head = Head::decode(&bucket.get(&name).await?).map_err(corrupt)?;
    let received =
        Received::from_whole(&head.snapshot).await.map_err(|cause| corrupt(cause.into()))?;
    let tier = received.state().tier.clone();
    Ok((head, tier))
}
