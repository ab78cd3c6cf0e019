//! Deletes the chunks and heads that the newest head has replaced.

use std::collections::BTreeMap;

use runtime::Monotonic;
use tier::{ChunkKey, HeadKey, StoreId, TierError};

use super::histories;
use super::policy::list_interval;
use crate::log::Replica;
use crate::log::tier::{Tier, TierStatus};
use crate::services::tier::deletion::{Deleter, Reason};

/// Periodically deletes the objects that have been unused for `tierDeleteDelay`, and lists the
/// histories that stay.
pub(super) async fn keep_deleting(replica: &Replica, tier: &Tier) {
    let mut unused_since = BTreeMap::new();
    loop {
        replica.clock.sleep(list_interval(&tier.config)).await;
        let deleted = delete_due(replica, tier, &mut unused_since).await;
        let error = deleted.and(histories::refresh(replica, tier).await).err();
        if let Some(error) = error.as_ref().filter(|_| tier.status.lock().cleanup_error.is_none()) {
            tracing::warn!(%error, "failed to delete unused backup objects; retrying");
        }
        tier.status.lock().cleanup_error = error.map(|error| error.to_string());
    }
}

async fn delete_due(
    replica: &Replica,
    tier: &Tier,
    unused_since: &mut BTreeMap<String, Monotonic>,
) -> Result<(), TierError> {
    let (unused, now) = (find_unused(replica, tier).await?, replica.clock.monotonic());
    let since = |key: &String| unused_since.get(key).copied().unwrap_or(now);
    *unused_since = unused.into_iter().map(|key| (key.clone(), since(&key))).collect();
    let due = unused_since.iter().filter(|(_, at)| now.since(**at) >= tier.config.delete_delay);
    // In key order, a store's heads are deleted before the chunks that they need.
    let due: Vec<String> = due.map(|(key, _)| key.clone()).collect();
    if due.is_empty() {
        return Ok(());
    }
    let Some(deleter) = Deleter::begin(replica, tier).await? else { return Ok(()) };
    for key in due {
        if deleter.delete(&key, Reason::Replaced).await? {
            runtime::sometimes!("tier: an unused backup object was deleted");
        }
        unused_since.remove(&key);
    }
    Ok(())
}

/// Returns the keys that a restore from this leader's head does not need. Returns none while that
/// restore is impossible.
async fn find_unused(replica: &Replica, tier: &Tier) -> Result<Vec<String>, TierError> {
    let TierStatus { epochs, head: Some((head, log_start)), backed_up_to: Some(_), .. } =
        tier.status.lock().clone()
    else {
        return Ok(Vec::new());
    };
    let is_unused = |key: &String| match (HeadKey::parse(key), ChunkKey::parse(key)) {
        (Some(other), _) => other.store != head.store || other < head,
        (_, Some(chunk)) if chunk.store != head.store => true,
        // A successor uploads chunks before its first head, which fences this leader.
        (_, Some(chunk)) if chunk.writer > head.writer => false,
        (_, Some(chunk)) => chunk.to <= log_start || !epochs.contains(&chunk),
        (None, None) => false,
    };
    let inherited = replica.state().tier.inherited.clone();
    let taken_over = inherited.into_iter().filter(|(_, is_owned)| *is_owned);
    let stores: Vec<StoreId> = taken_over.map(|(id, _)| StoreId(id)).chain([head.store]).collect();
    let mut unused = Vec::new();
    for store in stores {
        for prefix in [HeadKey::prefix(store), ChunkKey::prefix(store)] {
            let listing = tier.bucket.list(&prefix).await?;
            unused.extend(listing.into_iter().map(|object| object.key).filter(&is_unused));
        }
    }
    Ok(unused)
}
