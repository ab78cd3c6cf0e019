//! Finds the other histories of this broker name in the bucket, and runs the commands that start and
//! delete a history.

use std::collections::BTreeSet;
use std::time::Duration;

use message::record::views;
use state::Change;
use tier::{Bucket, ChunkKey, ForkKey, HeadKey, SegmentKey, StoreId, TierError, chunk};

use super::catalog;
use crate::base::Refusal;
use crate::commit::{Committed, StateLog};
use crate::log::Replica;
use crate::log::tier::Tier;
use crate::services::tier::deletion::{Claims, Deleter, Reason};

/// How long `hotfire tier new-history` waits for the backup task, and how often it checks.
const START_WAIT_MAX: Duration = Duration::from_secs(30);
const START_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time after its last write for which a history is assumed to be in use.
const IN_USE_TIME: Duration = Duration::from_secs(24 * 3_600);

/// Lists the stores that only a command deletes, and logs the new ones.
pub(super) async fn refresh(replica: &Replica, tier: &Tier) -> Result<Vec<StoreId>, TierError> {
    let state = replica.state().tier.clone();
    if state.store_id.is_none() {
        return Ok(Vec::new());
    }
    let Claims { forks, longer: mut found } = Claims::list(replica, tier).await?;
    found.extend(forks.iter().map(|marker| marker.fork));
    for store in tier.bucket.list_stores().await? {
        if !state.may_delete(store.0)
            && !tier.bucket.list(&HeadKey::prefix(store)).await?.is_empty()
        {
            found.insert(store);
        }
    }
    let found = Vec::from_iter(found);
    if replica.state().tier.store_id == state.store_id {
        let known = tier.status.lock().other_histories.replace(found.clone()).unwrap_or_default();
        for store in found.iter().filter(|store| !known.contains(store)) {
            tracing::warn!(%store, "the bucket keeps another history; {}", fix(replica, *store));
        }
    }
    Ok(found)
}

/// Returns the commands that recover and delete another history.
pub(super) fn fix(replica: &Replica, store: StoreId) -> String {
    format!(
        "recover its messages with `hotfire store restore -c FILE --store-id {store} --data DIR`. \
         If no broker uses it, delete it with `hotfire tier delete-history {} {store}`, and add \
         `--force` within 24 hours of its last write",
        replica.name
    )
}

fn tier_of(replica: &Replica) -> Result<&Tier, Refusal> {
    replica.tier.as_deref().ok_or_else(|| Refusal::system("tierUrl is not set"))
}

/// Makes a leader that conflicts with the bucket continue under a new store id.
///
/// # Errors
/// Returns an error if there is no conflict, if the id was not recorded in time, or if no slave
/// has its record.
pub(crate) async fn start(replica: &Replica) -> Result<(), Refusal> {
    let tier = tier_of(replica)?;
    if tier.status.lock().is_reconciled {
        return Err(Refusal::system(
            "the broker has no conflict with its bucket; nothing was changed",
        ));
    }
    let previous = replica.store_id();
    let deadline = replica.clock.monotonic() + START_WAIT_MAX;
    tier.status.lock().wants_new_history = true;
    tier.wake_backup.notify_one();
    while replica.store_id() == previous {
        if replica.clock.monotonic() >= deadline
            || replica.pause.is_overdue()
            || !replica.sleep(START_POLL_INTERVAL).await
        {
            let mut status = tier.status.lock();
            status.wants_new_history = false;
            let cause =
                status.backup_error.as_deref().unwrap_or("the backup did not start in time");
            return Err(Refusal::system(format!("the outcome is unknown: {cause}")));
        }
    }
    Committed::so_far(replica).confirm(replica)
}

/// Deletes another history. This store takes over the packs that it has inherited from that history.
///
/// # Errors
/// Returns an error if the history may be in use, or if a request fails. The call can be repeated.
pub(crate) async fn delete(log: &StateLog, store: StoreId, force: bool) -> Result<(), Refusal> {
    let tier = tier_of(log)?;
    let bucket = &tier.bucket;
    let conflict =
        || Refusal::system("this leader may not delete objects; see `hotfire tier status`");
    let deleter = Deleter::begin(log, tier).await.map_err(Refusal::system)?.ok_or_else(conflict)?;
    let others = refresh(log, tier).await.map_err(Refusal::system)?;
    if !others.contains(&store) {
        return Err(Refusal::system(format!(
            "{store} is not another history of {}; `hotfire tier status` lists them",
            log.name
        )));
    }
    let mut owned = check_unused(log, tier, store, &others, force).await?;
    let state = log.state().tier.clone();
    let store_ids =
        Vec::from_iter(owned.iter().copied().filter(|id| state.inherited.get(id) == Some(&false)));
    let adoption = (!store_ids.is_empty()).then_some(Change::TierAdopt { store_ids });
    log.check_version(adoption.as_ref().map_or(0, Change::version))?;

    // A promoted slave could still refer to the history.
    Committed::so_far(log).confirm_unchanged(log, "nothing was deleted")?;

    // A broker that still uses the history then keeps its local log.
    bucket.put_marker(&store.superseded()).await.map_err(Refusal::system)?;
    if let Some(adoption) = adoption {
        log.submit(vec![adoption]).await?.confirm_unchanged(log, "nothing was deleted")?;
    }
    // Its heads and markers keep an incompletely deleted history listed, so they are deleted last.
    let stores = bucket.list_stores().await.map_err(Refusal::system)?;
    owned.remove(&store.0);
    for history in owned.into_iter().map(StoreId).chain([store]) {
        let mut prefixes = vec![SegmentKey::prefix(history)];
        for id in log.store_id().into_iter().chain([history]) {
            prefixes.extend([ChunkKey::prefix(id), HeadKey::prefix(id)]);
        }
        prefixes.extend(stores.iter().copied().map(ForkKey::prefix));
        for prefix in prefixes {
            for object in bucket.list(&prefix).await.map_err(Refusal::system)? {
                deleter
                    .delete(&object.key, Reason::Command(history))
                    .await
                    .map_err(Refusal::system)?;
            }
        }
    }
    if !deleter.is_valid() {
        return Err(conflict());
    }
    tracing::warn!(%store, "deleted another history at an operator's request");
    refresh(log, tier).await.map(drop).map_err(Refusal::system)
}

/// Checks that no other history depends on `store`, and that its last write is old. Returns its id,
/// and those of the stores that it has taken over and that no other history needs.
async fn check_unused(
    replica: &Replica,
    tier: &Tier,
    store: StoreId,
    others: &[StoreId],
    force: bool,
) -> Result<BTreeSet<u64>, Refusal> {
    let bucket = &tier.bucket;
    let mut owned = BTreeSet::from([store.0]);
    let mut needed = BTreeSet::new();
    let mut written_ms = None;
    for other in others.iter().copied() {
        needed.insert(other.0);
        let heads = catalog::heads(bucket, other).await.map_err(Refusal::system)?;
        let Some(key) = heads.last() else { continue };
        let (head, state) = match catalog::read(bucket, *key).await {
            Err(error) if error.is_lost() && force && other == store => continue,
            read => read.map_err(Refusal::system)?,
        };
        if other == store {
            owned.extend(state.inherited.keys().filter(|id| state.may_delete(**id)));
            written_ms = Some(head.created_ms);
        } else if state.inherited.contains_key(&store.0) {
            return Err(Refusal::system(format!(
                "the history {other} reads the packs of {store}; if no broker uses {other}, first \
                 run `hotfire tier delete-history {} {other}`",
                replica.name
            )));
        } else {
            needed.extend(state.inherited.keys());
        }
    }
    owned.retain(|id| *id == store.0 || !needed.contains(id));
    if force {
        return Ok(owned);
    }
    let written_ms = written_ms.max(last_record_ms(bucket, store).await.map_err(Refusal::system)?);
    let age_of = |ms| Duration::from_millis(replica.clock.now_ms().saturating_sub(ms));
    if let Some(ms) = written_ms.filter(|ms| age_of(*ms) < IN_USE_TIME) {
        return Err(Refusal::system(format!(
            "{store} was written at {}, so a broker may still use it; wait for 24 hours, or \
             pass --force if that broker is gone",
            text::utc(ms)
        )));
    }
    Ok(owned)
}

/// Returns the newest store time in the last chunk of a store.
async fn last_record_ms(bucket: &Bucket, store: StoreId) -> Result<Option<u64>, TierError> {
    let chunks = bucket.list_parsed(&ChunkKey::prefix(store), ChunkKey::parse).await?;
    let Some(key) = chunks.into_iter().max_by_key(|chunk| chunk.to) else { return Ok(None) };
    let name = key.to_string();
    let records = chunk::decode(&key, &bucket.get(&name).await?);
    let records = records.map_err(|cause| bucket.corrupt(&name, cause))?.unwrap_or_default();
    Ok(views(&records).map_while(Result::ok).map(|(view, _)| view.store_timestamp).max())
}
