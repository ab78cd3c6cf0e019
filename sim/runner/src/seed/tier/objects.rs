//! Compares the bucket's objects with the manifest that the complete log implies.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use message::topic::{SCHEDULE, TIMER, TRANS_HALF, TRANS_OP_HALF};
use serde_json::Value;
use sim::{Bucket, Control};
use sim_capsule::TierPlan;

use crate::seed::expiry::CompleteLog;

pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The time limit for a deletion, in addition to three times `tierDeleteDelay`.
const CLEANUP_MAX: Duration = Duration::from_secs(60);

/// An index or a pack that a `tierAdd` record references.
struct Reference {
    segment: Range<u64>,
    /// The true time of the record that ended the reference.
    ended_ms: Option<u64>,
}

/// Returns a key without the prefix, the cluster name and the broker name.
fn relative(key: &str) -> &str {
    key.splitn(4, '/').last().unwrap_or_default()
}

/// Returns the epoch of the leader that wrote an object. It precedes the only dot in the object's name.
fn epoch_of(key: &str) -> Option<u64> {
    let (before, _) = relative(key).split_once('.')?;
    u64::from_str_radix(before.rsplit(['-', '/']).next()?, 16).ok()
}

/// Returns the directory of the upload in a `tierAdd` or `tierDrop` change.
fn directory(store: u64, change: &Value) -> String {
    let [base, epoch, writer, attempt] =
        [&change["base"], &change["upload"][0], &change["upload"][1], &change["upload"][2]]
            .map(number);
    format!("{store:016x}/segments/{base:020}-{epoch:016x}.{writer:016x}-{attempt}/")
}

fn number(value: &Value) -> u64 {
    value.as_u64().expect("the tier's records have this number")
}

/// Replays the manifest's records, and returns every object that it has ever referenced.
fn references(log: &CompleteLog) -> BTreeMap<String, Reference> {
    let mut all = BTreeMap::<String, Reference>::new();
    // The store id of each segment's upload, which changes with a fork.
    let mut stores = BTreeMap::new();
    let mut records = Vec::from_iter(log.records.iter().chain(&log.adopted_tier_records));
    records.sort_by_key(|(at_ms, _)| *at_ms);
    for (at_ms, record) in records {
        for add in record.changes("tierAdd") {
            let segment = number(&add["base"])..number(&add["end"]);
            for replaced in all.values_mut().filter(|it| it.segment == segment) {
                replaced.ended_ms.get_or_insert(*at_ms);
            }
            let store = number(&add["store"]);
            stores.insert(segment.start, store);
            let packs = (0..number(&add["packs"])).map(|pack| format!("pack-{pack}"));
            for name in packs.chain(["index".to_owned()]) {
                let reference = Reference { segment: segment.clone(), ended_ms: None };
                all.insert(directory(store, &add) + &name, reference);
            }
        }
        for drop in record.changes("tierDrop") {
            let store = stores.get(&number(&drop["base"])).copied().unwrap_or(0);
            let directory = directory(store, &drop);
            let packs = drop["packs"].as_array().into_iter().flatten();
            let packs: Vec<String> = packs.map(|it| format!("{directory}pack-{}", it[0])).collect();
            let mut used: Vec<_> = all.iter_mut().collect();
            used.retain(|(key, it)| key.starts_with(&directory) && it.ended_ms.is_none());
            let is_last = used.iter().all(|(key, _)| key.ends_with("index") || packs.contains(key));
            for (_, it) in used.into_iter().filter(|(key, _)| is_last || packs.contains(key)) {
                it.ended_ms = Some(*at_ms);
            }
        }
    }
    all
}

/// Returns the keys of the stored indexes and packs that `log` references at its end.
pub(super) fn referenced(bucket: &Bucket, log: &CompleteLog) -> Vec<String> {
    let references = references(log);
    let is_used =
        |key: &String| references.get(relative(key)).is_some_and(|it| it.ended_ms.is_none());
    bucket.objects().into_keys().filter(is_used).collect()
}

/// Checks that no key was written twice with different bytes.
pub(super) fn check_immutable(bucket: &Bucket) -> Result<(), String> {
    let mut first = BTreeMap::new();
    for change in bucket.changes() {
        let Some(bytes) = change.after else { continue };
        if *first.entry(change.key.clone()).or_insert(bytes.clone()) != bytes {
            return Err(format!("{} wrote other bytes to {}", change.client, change.key));
        }
    }
    Ok(())
}

/// Checks that each index and pack was deleted only after its last reference.
pub(super) fn check_deletions(bucket: &Bucket, log: &CompleteLog) -> Result<(), String> {
    let references = references(log);
    for deletion in bucket.changes().iter().filter(|it| it.after.is_none()) {
        let Some(reference) = references.get(relative(&deletion.key)) else { continue };
        runtime::sometimes!("runner: the deletion of a pack was checked");
        if reference.ended_ms.is_none_or(|ended_ms| ended_ms > deletion.at_ms) {
            return Err(format!("{} deleted {}, which was in use", deletion.client, deletion.key));
        }
    }
    Ok(())
}

/// Returns true if the fork with the marker `forks/ID-OFFSET-WRITER` has written or may read `key`.
fn is_kept_by(marker: &str, key: &str) -> bool {
    let [_, offset, writer] = Vec::from_iter(marker.split('-'))[..] else { return false };
    // All offsets have 20 digits.
    key.contains(writer) || key.split_once("/segments/").is_some_and(|(_, name)| name < offset)
}

/// Waits until the objects that are unused at the end of `log` have been deleted.
pub(super) async fn await_cleanup(
    control: &Control,
    bucket: &Bucket,
    plan: &TierPlan,
    log: &CompleteLog,
) -> Result<(), String> {
    let (references, starts) = (references(log), log.starts());
    let has_expired = |segment: &Range<u64>| {
        let records = log.records.iter().map(|(_, record)| record);
        let mut messages = records.filter(|it| segment.contains(&it.address) && it.is_queued());
        messages.all(|it| {
            [SCHEDULE, TIMER, TRANS_HALF, TRANS_OP_HALF].contains(&it.topic.as_str())
                || starts.get(&(it.topic.clone(), it.queue_id)) > Some(&it.queue_offset)
        })
    };
    let log_start = log.records.iter().filter_map(|(_, record)| record.release()).max();
    let stores = log.changes("tierStart");
    let Some((_, start)) = stores.last() else { return Err("the store has no id".to_owned()) };
    let store = format!("{:016x}/", number(&start["storeId"]));
    let is_unused = |key: &str| match relative(key).strip_prefix(&store) {
        Some(name) if name.starts_with("segments/") => references
            .get(relative(key))
            .is_none_or(|it| it.ended_ms.is_some() || has_expired(&it.segment)),
        Some(name) if name.starts_with("log/") => name
            .split('-')
            .nth(1)
            .and_then(|to| to.parse().ok())
            .is_some_and(|to| Some(to) <= log_start),
        _ => false,
    };
    // The `tierAdd` record of a recent upload can be after the end of `log`.
    let recent_ms = log.now_ms - POLL_INTERVAL.as_millis() as u64;
    let mut unused: Vec<String> = bucket.objects().into_keys().collect();
    let recent = Vec::from_iter(bucket.changes().into_iter().filter(|it| it.at_ms > recent_ms));
    // A copy of the store can stop before its first head. A leader cannot tell it from a successor.
    let last_head =
        unused.iter().filter(|key| relative(key).starts_with(&format!("{store}heads/")));
    let last_epoch = last_head.filter_map(|key| epoch_of(key)).max();
    unused.retain(|key| epoch_of(key) <= last_epoch);
    unused.retain(|key| is_unused(key) && recent.iter().all(|it| it.key != *key));
    let limit = Duration::from_millis(3 * plan.delete_delay_ms) + CLEANUP_MAX;
    let deadline = control.elapsed() + limit;
    while !unused.is_empty() {
        if control.elapsed() >= deadline {
            return Err(format!("these objects are unused, but remain: {unused:?}"));
        }
        control.sleep(POLL_INTERVAL).await;
        let objects = bucket.objects();
        let markers = objects.keys().filter_map(|key| relative(key).strip_prefix(&store));
        let markers = Vec::from_iter(markers.filter(|name| name.starts_with("forks/")));
        unused.retain(|key| {
            objects.contains_key(key) && !markers.iter().any(|marker| is_kept_by(marker, key))
        });
    }
    Ok(())
}
