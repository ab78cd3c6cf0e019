//! Compares the observations of a restore with the committed log.

use std::collections::BTreeMap;

use invariants::disk::{QueueKey, Record};

use crate::seed::expiry::{CompleteLog, Retentions, clocks_hold};
use crate::seed::operator::{Operator, Step};
use crate::seed::restored::{Restore, RestoredStore, ServedQueue};
use crate::seed::staging::restore::TOPIC_PREFIX;

/// Returns true if a drill may have restored another history than the committed log. A restore
/// selects the newest writer of a store id, which can be a copy or a leader whose log was truncated.
pub(super) fn may_have_other_history(operator: &Operator<'_>, drill: &Restore) -> bool {
    let heads = format!("/{}/heads/", drill.report.store_id.as_deref().unwrap_or_default());
    let replicas = operator.replicas(&operator.node);
    let mut changes = operator.bucket.iter().flat_map(|bucket| bucket.changes());
    let has_other_writer = changes.any(|change| {
        change.key.contains(&heads) && replicas.iter().all(|node| node.ip() != change.client)
    });
    let mode = operator.broker(&operator.node).replication;
    let is_pair = !mode.is_alone() && mode != sim_capsule::Replication::Raft;
    let truncations = operator.director().observer.watch().losses().truncations;
    has_other_writer || (is_pair || operator.plan.has_mistakes()) && truncations > 0
}

/// Checks the restored log, and the queues if they were read. `retention_ms` is the default retention.
pub(super) fn check(
    operator: &Operator<'_>,
    restore: &Restore,
    log: &CompleteLog,
    retention_ms: u64,
) -> Step {
    let store = restore.result.as_ref()?;
    let reported = restore.report.backed_up_to.unwrap_or(0);
    let director = operator.director();
    let mut records = log.records.iter().map(|(_, record)| record);
    let is_later =
        |record: &&Record| restore.until_ms.is_some_and(|ms| record.store_timestamp > ms);
    let first_later = records.find(is_later).map_or(u64::MAX, |record| record.address);
    if store.range.end < reported.min(first_later) {
        return Err(format!("the log is {:?}, but the backup reached {reported}", store.range));
    }
    runtime::sometimes!("runner: a restore ended at a point in time", first_later < reported);
    if store.range.end > first_later && clocks_hold(&director) {
        return Err(format!("the log is {:?}, but {first_later} follows the time", store.range));
    }
    let faults = director.observer.watch().ledger().entries();
    let log = log.until(store.range.end);
    check_log(store, &log, faults.iter().any(|entry| entry.fault.is_log_damage()))?;
    if store.read_error.is_some() {
        return Ok(());
    }
    let retentions = Retentions::of(&log, retention_ms);
    let starts = log.starts();
    let has_true_times = clocks_hold(&director);
    let mut queues = log.queues();
    queues.retain(|(topic, _), _| topic.starts_with(TOPIC_PREFIX));
    for (queue, messages) in queues {
        let records = Vec::from_iter(messages.iter().map(|(_, record)| record));
        let served = store.queues.get(&queue).ok_or(format!("{queue:?} was not restored"))?;
        check_queue(&queue, served, &records)?;
        let first = served.offsets.start;
        let newest = records.iter().rfind(|record| record.queue_offset < first);
        let is_expired = newest.is_none_or(|record| retentions.is_due(record, store.read_at_ms));
        if has_true_times && !is_expired && starts.get(&queue) < Some(&first) {
            return Err(format!("the restored {queue:?} starts at the unexpired offset {first}"));
        }
    }
    runtime::sometimes!("runner: a restored broker served its queues");
    Ok(())
}

/// Checks that the restored log has the same records as `log`.
fn check_log(store: &RestoredStore, log: &CompleteLog, has_corruption: bool) -> Step {
    let RestoredStore { range, records, .. } = store;
    let committed = log.records.iter().map(|(_, record)| (record.address, record));
    let mut expected = BTreeMap::from_iter(committed).split_off(&range.start);
    for record in records.iter().filter(|it| range.contains(&it.address) && it.is_sound()) {
        if expected.remove(&record.address).is_none_or(|it| it.bytes != record.bytes) {
            return Err(format!("the record at {} is not in the committed log", record.address));
        }
    }
    // The decoder stops at a range that the group could not repair.
    match expected.keys().next().filter(|_| !has_corruption) {
        Some(address) => Err(format!("the log is {range:?}, but lacks the record at {address}")),
        None => Ok(()),
    }
}

/// Checks that a queue has served `records` from its first offset on.
fn check_queue(queue: &QueueKey, served: &ServedQueue, records: &[&Record]) -> Step {
    let end = served.offsets.end;
    if records.last().is_some_and(|last| last.queue_offset >= end) {
        return Err(format!("the restored {queue:?} ends at {end}, and would reuse an offset"));
    }
    for record in records.iter().filter(|record| record.queue_offset >= served.offsets.start) {
        let offset = record.queue_offset;
        let read = served.messages.get(&offset).map(|seen| (seen.address.0, seen.id));
        if read != Some((record.address, record.id)) {
            return Err(format!(
                "offset {offset} of the restored {queue:?} returned {read:?} instead of {:?}",
                record.id
            ));
        }
    }
    Ok(())
}
