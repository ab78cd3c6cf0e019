//! Rebuilds the pending transactions at startup from the half message queue and the op queue.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use message::record::{View, views};
use message::{PhysicalOffset, QueueOffset, TransactionType, group, property, topic};
use runtime::sync::{Either, race};
use store::{GetRequest, GetStatus, Quarantined};

use crate::base::Refusal;
use crate::commit::{Exemption, append};
use crate::services::transactions::half_messages::HalfMessage;
use crate::services::transactions::resolve::op_record;
use crate::services::transactions::service::{
    QUEUE, Transactions, age_ms_max, immunity_ms, monotonic_ms,
};

/// The number of messages per read.
const BATCH: u64 = 1024;
const BATCH_BYTES: u64 = 4 << 20;
/// Added to the maximum body size to cover a record's header, its properties and segment padding.
const RECORD_OVERHEAD_MAX: u64 = 256 << 10;
/// The backoff after a failed read or append.
const FAILURE_BACKOFF: Duration = Duration::from_secs(1);
/// The interval at which a broker with skipped half messages looks for repaired ranges.
const REPAIR_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The parts of the two queues that describe the transactions that were pending at startup.
pub(super) struct Loader {
    half_messages: Range<u64>,
    ops: Range<u64>,
    /// The physical offsets of half messages whose committed message is in the log.
    committed: BTreeSet<u64>,
    /// The queue offsets of the unresolved half messages that the last scan could not read.
    skipped: BTreeSet<u64>,
    /// The corrupt ranges of the log before the last scan.
    quarantined: Vec<Quarantined>,
}

/// Loads the transactions that were pending at startup. Returns `None` if the broker shuts down
/// first.
pub(super) async fn load(service: &Transactions) -> Option<Loader> {
    let draining = service.draining.stopped();
    let Either::Right(Ok(())) = race(draining, service.store.caught_up()).await else {
        return None;
    };
    let progress = |topic| {
        let committed = service.machine.offset(topic, group::TRANSACTION, QUEUE as i32);
        committed.and_then(|offset| u64::try_from(offset).ok()).unwrap_or(0)
    };
    let mut half_messages = progress(topic::TRANS_HALF)..service.half_end_at_startup;
    let mut ops = progress(topic::TRANS_OP_HALF)..service.op_end_at_startup;
    if half_messages.start > half_messages.end {
        // An older version has restarted the queue, so the progress refers to other messages.
        tracing::warn!("the transaction progress is beyond its queue; reading all half messages");
        (half_messages.start, ops.start) = (0, 0);
    }
    // A crash can lose the op record that follows a committed message. The message itself proves
    // the commit.
    let mut committed = service.store.committed_halves();
    if !half_messages.is_empty() {
        let scan = race(service.draining.stopped(), commits_in_log_tail(service));
        let Either::Right(in_tail) = scan.await else { return None };
        committed.extend(in_tail);
    }
    let (skipped, quarantined) = Default::default();
    let mut loader = Loader { half_messages, ops, committed, skipped, quarantined };
    if !loader.scan(service, &|_| true).await {
        return None;
    }
    service.loaded.raise_to(1);
    Some(loader)
}

impl Loader {
    /// Loads the skipped half messages when their corrupt ranges have been repaired. Never returns.
    pub(super) async fn load_repaired(mut self, service: &Transactions) {
        while !self.skipped.is_empty() {
            service.clock.sleep(REPAIR_POLL_INTERVAL).await;
            if service.store.quarantined() != self.quarantined {
                let skipped = std::mem::take(&mut self.skipped);
                self.scan(service, &|queue_offset| skipped.contains(&queue_offset)).await;
                service.wake();
            }
        }
        std::future::pending().await
    }

    /// Adds the unresolved half messages whose queue offsets `is_wanted` accepts to the table.
    /// Returns false if the broker shuts down first.
    async fn scan(
        &mut self,
        service: &Transactions,
        is_wanted: &(dyn Fn(u64) -> bool + Sync),
    ) -> bool {
        self.quarantined = service.store.quarantined();
        let (committed, ops_from) = (&self.committed, self.ops.start);
        // Maps the queue offset of each resolved half message to the physical offset of its op
        // record.
        let mut decided = BTreeMap::new();
        let seen = read(service, topic::TRANS_OP_HALF, self.ops.clone(), |view| {
            decided.extend(
                parse_op_body(view.body).into_iter().map(|half| (half, view.physical_offset.0)),
            );
        });
        if !seen.await {
            return false;
        }
        let (mut found, mut incomplete) = (BTreeMap::new(), Vec::new());
        let (mut copies, mut gaps) = (CheckCopies::default(), Gaps::new(self.half_messages.start));
        let (now_ms, wall_ms) = (monotonic_ms(&service.clock), service.clock.now_ms());
        let seen = read(service, topic::TRANS_HALF, self.half_messages.clone(), |view| {
            let queue_offset = view.queue_offset.0;
            copies.note(view);
            gaps.note(queue_offset);
            if decided.contains_key(&queue_offset) || !is_wanted(queue_offset) {
                return;
            }
            let immunity_ms =
                immunity_ms(&service.config(), view.properties).min(age_ms_max(service));
            let waited_ms = wall_ms.saturating_sub(view.store_timestamp);
            let counted = view.property(property::TRANSACTION_CHECK_TIMES);
            let counted = counted.and_then(|text| std::str::from_utf8(text).ok()?.parse().ok());
            let before = service.state().checks.get(&queue_offset).copied();
            let half = HalfMessage {
                physical: view.physical_offset.0,
                check_ms: now_ms + immunity_ms.saturating_sub(waited_ms) + 1,
                checks: before.or(counted).unwrap_or(0),
                ops_from,
            };
            if committed.contains(&half.physical) {
                incomplete.push((queue_offset, half));
            } else {
                found.insert(queue_offset, half);
            }
        });
        if !seen.await {
            return false;
        }
        for (queue_offset, half) in incomplete {
            if !complete_commit(service, queue_offset, half).await {
                return false;
            }
        }
        if !copies.0.is_empty() {
            let decided_at = |view: &View<'_>| {
                let lost = committed.contains(&view.physical_offset.0).then_some(u64::MAX);
                decided.get(&view.queue_offset.0).copied().or(lost)
            };
            let seen = read(service, topic::TRANS_HALF, self.half_messages.clone(), |view| {
                copies.remove_superseded(view, decided_at(view), &mut found);
            });
            if !seen.await {
                return false;
            }
        }
        if !found.is_empty() {
            runtime::sometimes!("broker: a start found undecided half messages");
            tracing::info!(undecided = found.len(), "loaded pending transactions");
        }
        if !self.quarantined.is_empty() || !service.store.quarantined().is_empty() {
            let queue = service.store.find_queue(topic::TRANS_HALF, QUEUE);
            let retained = queue.map_or(u64::MAX, |it| it.min_offset().0)..self.half_messages.end;
            let is_pending = |offset: &u64| is_wanted(*offset) && !decided.contains_key(offset);
            self.skipped = gaps.within(retained).filter(is_pending).collect();
        }
        let mut half_messages = service.half_messages();
        for (queue_offset, half) in found {
            half_messages.add(queue_offset, half);
        }
        half_messages.set_first_skipped(self.skipped.first().map(|first| (*first, ops_from)));
        true
    }
}

/// The queue offsets that a scan has not returned.
struct Gaps {
    ranges: Vec<Range<u64>>,
    next: u64,
}

impl Gaps {
    fn new(next: u64) -> Self {
        Self { ranges: Vec::new(), next }
    }

    /// Records a message. Call it in queue order.
    fn note(&mut self, queue_offset: u64) {
        if self.next < queue_offset {
            self.ranges.push(self.next..queue_offset);
        }
        self.next = queue_offset + 1;
    }

    /// Returns the missing offsets in `range`.
    fn within(self, range: Range<u64>) -> impl Iterator<Item = u64> {
        let gaps = self.ranges.into_iter().chain(std::iter::once(self.next..range.end));
        gaps.flat_map(move |gap| gap.start.max(range.start)..gap.end)
    }
}

/// Returns the physical offsets of the half messages that the last records of the startup log
/// commit.
///
/// Replication can stop between a committed message and its op record. Recovery does not report
/// that message if it precedes the checkpoint of a promoted slave, or if a master fetched it from a
/// slave after recovery. The transaction would then be committed a second time.
async fn commits_in_log_tail(service: &Transactions) -> BTreeSet<u64> {
    let (store, log_end) = (&service.store, service.log_end_at_startup);
    let mut half_messages = BTreeSet::new();
    if store.readable().wait(log_end).await.is_err() {
        return half_messages;
    }
    let appended_since = store.appended().reached() - log_end;
    let len = appended_since + service.config().body_size_max as u64 + RECORD_OVERHEAD_MAX;
    let any_age = Duration::from_millis(u64::MAX);
    let scanned = store.each_newest(any_age, len, |view| {
        let is_commit = view.sys_flag.transaction() == TransactionType::Commit;
        if is_commit && view.physical_offset.0 < log_end {
            half_messages.insert(view.prepared_transaction_offset.0);
        }
    });
    if let Err(error) = scanned.await {
        tracing::warn!(%error, "failed to read the log tail; its last commit may be repeated");
    }
    half_messages
}

/// Writes the missing op record of a half message whose commit was interrupted by a crash.
/// Otherwise a later recovery could start after the committed message and treat the transaction as
/// pending. Returns false if the broker shuts down first.
async fn complete_commit(service: &Transactions, queue_offset: u64, half: HalfMessage) -> bool {
    let half_messages = || service.half_messages();
    half_messages().add(queue_offset, half);
    half_messages().claim(queue_offset);
    loop {
        match store_op(service, queue_offset, half).await {
            Ok(()) => {
                runtime::sometimes!("broker: a start completed a commit that a crash had cut");
                return true;
            }
            Err(refusal) => {
                tracing::warn!(?refusal, "failed to complete an interrupted commit; retrying")
            }
        }
        if !service.sleep(FAILURE_BACKOFF).await {
            return false;
        }
    }
}

async fn store_op(
    service: &Transactions,
    queue_offset: u64,
    half: HalfMessage,
) -> Result<(), Refusal> {
    let record = service.store.known_message_at(PhysicalOffset(half.physical)).await?;
    let Some(record) = record else {
        let mut half_messages = service.half_messages();
        half_messages.release(queue_offset);
        half_messages.forget(queue_offset);
        return Ok(());
    };
    let view = View::parse(&record).map_err(Refusal::system)?;
    let (queue, body) =
        (service.store.queue(topic::TRANS_OP_HALF, QUEUE), queue_offset.to_string());
    let op = op_record(&view, &queue, body.as_bytes());
    let decided = |locations: &[store::Appended]| {
        let op = locations[0];
        service.half_messages().mark_resolved(queue_offset, op.queue_offset.0, op.end);
    };
    let written = append::write_for_retention(&service.writer, &[op], decided).await?;
    written.accept_uncommitted(Exemption::NoClientWaits);
    Ok(())
}

/// The copies that RocketMQ makes of a half message on each check. After a RocketMQ crash, stale
/// progress can make loading find several copies, of which only the last is valid. Maps each unique
/// key to the queue offset and physical offset of its last copy.
#[derive(Default)]
struct CheckCopies(BTreeMap<Vec<u8>, (u64, u64)>);

impl CheckCopies {
    /// Records a half message if it is a copy. Call it for every half message in queue order.
    fn note(&mut self, view: &View<'_>) {
        if view.property(property::TRANSACTION_CHECK_TIMES).is_some()
            && let Some(key) = view.property(property::UNIQ_KEY)
        {
            self.0.insert(key.to_vec(), (view.queue_offset.0, view.physical_offset.0));
        }
    }

    /// Removes a half message from `found` if a later copy exists. Also removes the last copy if
    /// this older one was resolved after that copy was stored.
    fn remove_superseded(
        &self,
        view: &View<'_>,
        decided_at: Option<u64>,
        found: &mut BTreeMap<u64, HalfMessage>,
    ) {
        let key = view.property(property::UNIQ_KEY);
        let Some(&(last, physical)) = key.and_then(|key| self.0.get(key)) else { return };
        if view.queue_offset.0 < last {
            found.remove(&view.queue_offset.0);
            if decided_at.is_some_and(|op| op > physical) {
                found.remove(&last);
            }
        }
    }
}

/// Parses the queue offsets in an op record. RocketMQ 5 writes several, separated by commas.
fn parse_op_body(body: &[u8]) -> Vec<u64> {
    let text = std::str::from_utf8(body).unwrap_or_default();
    text.split(',').filter_map(|number| number.trim().parse().ok()).collect()
}

/// Calls `each` for every retained message in this range of the queue. Returns false if the broker
/// shuts down first.
async fn read(
    service: &Transactions,
    topic: &str,
    range: Range<u64>,
    mut each: impl FnMut(&View<'_>),
) -> bool {
    let Some(queue) = service.store.find_queue(topic, QUEUE) else { return true };
    let mut from = range.start;
    while from < range.end {
        let request = GetRequest {
            queue: &queue,
            from: QueueOffset(from),
            count_max: BATCH.min(range.end - from),
            bytes_max: BATCH_BYTES,
            filter: &|_| true,
        };
        let got = service.store.get(&request).await;
        for run in &got.messages {
            views(run).map_while(Result::ok).for_each(|(view, _)| each(&view));
        }
        match got.status {
            GetStatus::NoMessageInQueue
            | GetStatus::NoMatchedLogicQueue
            | GetStatus::OffsetOverflowBadly => return true,
            GetStatus::ReadFailed | GetStatus::OffsetOverflowOne => {
                if !service.sleep(FAILURE_BACKOFF).await {
                    return false;
                }
            }
            _ => from = got.next_begin.0.max(from + u64::from(got.count == 0)),
        }
        if service.draining.is_stopped() {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_op_records_of_rocketmq_4_and_5() {
        assert_eq!(parse_op_body(b"17"), [17]);
        assert_eq!(parse_op_body(b"17,18,21,"), [17, 18, 21]);
        assert!(parse_op_body(b"").is_empty() && parse_op_body(b"\xff").is_empty());
    }
}
