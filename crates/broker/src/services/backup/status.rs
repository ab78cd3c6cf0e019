//! Reports the state of the tier, and verifies that the bucket contains every needed object.

use std::collections::BTreeSet;

use protocol::body::TierReport;
use tier::{ChunkKey, HeadKey, SegmentKey, TierError, chunk};

use super::catalog;
use super::coverage::Coverage;
use crate::log::Replica;
use crate::log::tier::{Tier, TierStatus};
use crate::services::tier::{needed_objects, pack_summary};

/// The maximum number of missing objects that a report names.
const MISSING_NAMED_MAX: usize = 1_000;

/// Returns the state of a leader's tier. It does not use the bucket.
pub(crate) fn report(replica: &Replica) -> TierReport {
    let (mut report, store) = (TierReport::default(), &replica.store);
    report.broker.clone_from(&replica.name);
    report.log_start = store.min_offset().0.max(store.log_start().unwrap_or(0));
    report.log_end = store.visible().reached();
    let Some(tier) = &replica.tier else { return report };
    let (packs, status) = (pack_summary(replica), tier.status.lock().clone());
    report.url = Some(tier.config.url.clone());
    report.store_id = replica.store_id().map(|id| id.to_string());
    (report.backed_up_to, report.packed_to) = (status.backed_up_to, Some(packs.packed_to));
    report.bytes = status.backup_bytes.map(|bytes| bytes + packs.stored_bytes);
    report.fenced = status.fence.is_some();
    let fence = status.fence.map(|fence| format!("this leader is fenced: {}", fence.cause));
    report.other_histories =
        status.other_histories.map(|stores| stores.iter().map(ToString::to_string).collect());
    report.error = fence.or(status.backup_error).or(status.pack_error).or(status.cleanup_error);
    report
}

/// Returns the offset that a restore reaches according to the bucket. It needs no leader.
///
/// # Errors
/// Returns an error if the bucket cannot be read.
pub(crate) async fn backup_end(replica: &Replica) -> Result<TierReport, TierError> {
    let mut report = report(replica);
    report.log_end = replica.store.replicated_to();
    report.backed_up_to = None;
    let Some(Tier { bucket, .. }) = replica.tier.as_deref() else { return Ok(report) };
    let heads = match replica.store_id() {
        Some(store) => Vec::from_iter(catalog::heads(bucket, store).await?.pop()),
        None => catalog::list(bucket).await?,
    };
    for key in heads {
        let (head, _) = catalog::read(bucket, key).await?;
        let chunks = head.epochs.chunks(&bucket.list(&ChunkKey::prefix(key.store)).await?);
        let end = chunk::chain(&chunks, head.log_start).last().map(|last| last.to);
        if end > report.backed_up_to {
            report.backed_up_to = end;
            report.store_id = Some(key.store.to_string());
        }
    }
    Ok(report)
}

/// Returns the number of committed log bytes that a restore would lack.
pub(crate) fn backup_lag(report: &TierReport) -> u64 {
    report.log_end.saturating_sub(report.backed_up_to.unwrap_or(report.log_start))
}

/// Returns the state of a leader's tier with the objects that are missing from the bucket.
///
/// # Errors
/// Returns an error if the bucket cannot be listed.
pub(crate) async fn verify(replica: &Replica) -> Result<TierReport, TierError> {
    let Some(tier) = &replica.tier else { return Ok(report(replica)) };
    let mut missing = missing_backup(tier).await?;
    missing.extend(missing_packs(replica, tier).await?);
    let mut report = report(replica);
    report.missing_count = Some(missing.len() as u64);
    let named = missing.iter().take(MISSING_NAMED_MAX).map(|key| tier.bucket.url(key));
    report.missing = Some(named.collect());
    Ok(report)
}

/// Returns the head if it is missing, and a pattern for the first missing chunk.
async fn missing_backup(tier: &Tier) -> Result<Vec<String>, TierError> {
    let TierStatus { epochs, head, backed_up_to, .. } = tier.status.lock().clone();
    let Some((key, log_start)) = head else { return Ok(Vec::new()) };
    let heads = tier.bucket.list(&HeadKey::prefix(key.store)).await?;
    let chunks = tier.bucket.list(&ChunkKey::prefix(key.store)).await?;
    let mut missing = Vec::new();
    // A newer head may have replaced these objects meanwhile.
    if tier.status.lock().head == head {
        if !heads.iter().any(|object| HeadKey::parse(&object.key) == Some(key)) {
            missing.push(key.to_string());
        }
        let reached = Coverage::from_iter(epochs.chunks(&chunks)).reach(log_start);
        if reached < backed_up_to.unwrap_or(key.position) {
            missing.push(ChunkKey::pattern(key.store, reached));
        }
    }
    Ok(missing)
}

async fn missing_packs(replica: &Replica, tier: &Tier) -> Result<Vec<String>, TierError> {
    let mut missing = BTreeSet::from_iter(needed_objects(&replica.state()));
    let segments = missing.iter().filter_map(|key| SegmentKey::parse(key));
    let stores: BTreeSet<_> = segments.map(|(segment, _)| segment.store).collect();
    for store in stores {
        for object in tier.bucket.list(&SegmentKey::prefix(store)).await? {
            missing.remove(&object.key);
        }
    }
    // An object may have expired during the listing.
    let needed = needed_objects(&replica.state());
    Ok(needed.into_iter().filter(|key| missing.contains(key)).collect())
}
