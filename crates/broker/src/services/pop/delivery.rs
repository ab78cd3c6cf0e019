//! Selects and leases the messages for one pop request.
//!
//! RocketMQ redelivers a message through a retry topic. This broker redelivers it from its original
//! queue, and moves it to the dead letter topic when the group's retry limit is reached.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use message::QueueOffset;
use message::record::{View, views, with_reconsume_times};
use protocol::ResponseCode;
use protocol::body::{PopEventKind, SubscriptionGroupConfig};
use runtime::Monotonic;
use runtime::sync::{Either, race, yield_now};
use state::{Action, Holder, Lease, Phase, Update};
use store::{Boundary, GetRequest, GetResult, GetStatus, OnLoss, QueueHandle};
use tier::DeferredReads;

use crate::base::response::RETRY_AFTER_OVERLOAD_MS;
use crate::base::{Limits, Refusal};
use crate::commit::{Exemption, Ticket};
use crate::log::history::{History, READ_WAIT_MAX};
use crate::services::consume::deferral_log::ReadQueue;
use crate::services::consume::filtered_read;
use crate::services::consume::lost_tail::consumed_offset;
use crate::services::consume::mixed::{
    Mixed, Readers, record_blocked, record_dropped, record_skipped,
};
use crate::services::consume::new_groups::{is_first_message_recent, must_read_all};
use crate::services::consume::pull::record_read_time;
use crate::services::pop::budget::Budget;
use crate::services::pop::foreign;
use crate::services::pop::isolation::{Isolation, Redelivery};
use crate::services::pop::leases::{Leases, Mode};
use crate::services::pop::priority::Scan;
use crate::services::pop::request::{COUNT_MAX, PopRequest, Purpose};
use crate::services::pop::service::{GroupQueue, Pops};
use crate::services::pop::table::GroupLeases;
use crate::services::pop::views::{QueueViews, Queues};
use crate::services::pop::wakeups::Wakeups;
use crate::services::queues::{explain_failed_read, find_recovered_within, first_offset};
use crate::services::retry;
use crate::services::subscription::{Filter, TagFilter};

/// The maximum time to wait for a queue that is still being recovered after a restart.
const RECOVERY_WAIT_MAX: Duration = Duration::from_secs(10);
/// The backoff after a concurrent offset reset has dropped a queue's new state.
const RESET_BACKOFF: Duration = Duration::from_millis(100);
/// The bound for generations, below which every JSON parser reads integers exactly.
const GENERATION_END: u64 = 1 << 53;

/// The result of one attempt to pop messages.
#[derive(Default)]
pub(crate) struct Found {
    pub(crate) records: Vec<Bytes>,
    /// The offsets of `records`, by queue ID.
    pub(crate) offsets: Vec<(u32, Vec<u64>)>,
    pub(crate) count: usize,
    /// The length of the first record, if it exceeds the request's `bytes_max`.
    pub(crate) needed: Option<u64>,
    /// The pop time in the receipt handles.
    pub(crate) handle_ms: i64,
    /// The number of messages that remain in the visited queues.
    pub(crate) rest: u64,
    /// The last change that the attempt queued.
    pub(crate) ticket: Option<Ticket>,
    pub(crate) wakeups: Wakeups,
    /// True if the messages are from the group's POP retry topic.
    pub(crate) is_retry: bool,
    /// True if the attempt has left messages for readers with other filters.
    pub(crate) has_left_foreign: bool,
}

/// The messages that a request has selected in one queue, but not leased yet.
struct Selection<'a> {
    history: History<'a>,
    scan: Scan,
    /// The request's mode in this queue.
    mode: Mode<'a>,
    /// The time up to which the queue's suspects are parked.
    begun: Monotonic,
    queue: QueueHandle,
    records: Vec<Bytes>,
    /// The offset of each message, and its lease. The lease still has its previous times.
    delivered: Vec<(u64, Lease)>,
    /// The leases of ordered messages that must be redelivered after this response.
    deferred: Vec<(u64, Lease)>,
    /// The visible messages that are left for readers with other filters.
    foreign: Vec<(u64, Readers)>,
    update: Update,
}

/// Leases the available messages of `queues` and queues the changes for the log. If an error occurs
/// after some messages were selected, returns those messages instead of the error. Waits for the bucket
/// only if no message is available, and releases the group's lock first.
pub(crate) async fn lease_messages(
    pops: &Pops,
    pop: &PopRequest<'_>,
    group: &SubscriptionGroupConfig,
    group_leases: &GroupLeases,
    queues: Queues<'_>,
    scan: Scan,
) -> Result<Found, Refusal> {
    let mut reads = DeferredReads::default();
    let mut first_miss: Option<Monotonic> = None;
    let mut has_advanced = false;
    loop {
        let history = pops.history().deferring(&reads);
        let (found, failure) =
            try_lease(pops, history, pop, group, group_leases, queues, scan).await;
        let Some(refusal) = failure.filter(|_| found.count == 0) else { return Ok(found) };
        if !reads.is_pending() {
            return Err(refusal);
        }
        if found.needed.is_some() {
            return Ok(found);
        }
        let deadline = *first_miss.get_or_insert(pops.clock.monotonic()) + READ_WAIT_MAX;
        if found.ticket.is_some() {
            // The attempt has skipped messages, whose blocks must not accumulate in memory.
            has_advanced = true;
            reads = DeferredReads::default();
            yield_now().await;
        } else {
            let downloaded = pops.clock.timeout_at(deadline, reads.wait());
            // A leadership transfer holds all sends until this request has ended.
            if let Either::Right(()) = race(downloaded, pops.pause.begun()).await {
                return Ok(found);
            }
        }
        if pops.clock.monotonic() >= deadline {
            return if has_advanced { Ok(found) } else { Err(refusal) };
        }
    }
}

/// Makes one attempt under the group's lock. Returns the leased messages and the first error.
async fn try_lease(
    pops: &Pops,
    history: History<'_>,
    pop: &PopRequest<'_>,
    group: &SubscriptionGroupConfig,
    group_leases: &GroupLeases,
    queues: Queues<'_>,
    scan: Scan,
) -> (Found, Option<Refusal>) {
    let mut found = Found::default();
    let mut all = group_leases.queues.lock().await;
    let mut ready =
        all.select(pops, (pop.topic, pop.group), queues, &pop.filter, &mut found.wakeups);
    let unloaded = Vec::from_iter(ready.iter().copied().filter(|id| all.get(*id).is_none()));
    let mut failure = create_states(pops, pop, &mut all, &unloaded).await.err();
    scan.sort(&mut ready, &pops.rng);
    if pop.mode.attempt_id.is_some() {
        // A repeated request must receive the same messages, so other queues must not fill it first.
        ready.sort_by_key(|id| !all.get(*id).is_some_and(|leases| leases.is_repeated(pop.mode)));
    }
    let (mut selections, mut count) = (Vec::new(), 0);
    let mut budget = Budget::new(Limits::current().pop_bytes_max, pop.bytes_max);
    let mut isolation = Isolation::new(pops, pop, retry::retries_max(group));
    for id in ready {
        let queue = pops.store.queue(pop.topic, id);
        let begun = pops.clock.monotonic();
        if all.try_mark_idle(&queue, queues, begun, &mut found.wakeups) {
            continue;
        }
        let mode = isolation.prepare(&mut all, id, begun);
        let Some(leases) = queue_of(pop, id).load(pops, &mut all) else {
            found.wakeups.wake_at(Some(pops.clock.monotonic() + RESET_BACKOFF));
            continue;
        };
        let update = leases.new_update();
        let end = queue.max_offset().0;
        let mut selection = Selection {
            history,
            scan,
            mode,
            begun,
            queue,
            records: vec![],
            delivered: vec![],
            deferred: vec![],
            foreign: vec![],
            update,
        };
        let space = (pop.count_max - count, &mut budget);
        let result = selection.select(pops, pop, group, leases, &isolation, space).await;
        isolation.record(&selection.delivered);
        record_read_time(&pops.statistics, pops.clock.monotonic().since(begun));
        count += selection.delivered.len();
        // A read can end early, and lower priorities must not overtake the remaining messages.
        let must_stop = matches!(scan, Scan::NewByPriority | Scan::AllByPriority)
            && (result.is_err()
                || selection.update.next < end
                    && selection.delivered.len() < leases.capacity(pop.mode));
        selections.push(selection);
        failure = failure.or(result.err());
        if must_stop || count >= pop.count_max || budget.is_exhausted() {
            break;
        }
    }
    found.needed = budget.needed;
    // A response has one pop time. It must invalidate the earlier handles of all its messages, even
    // within one millisecond or after the clock has jumped back.
    let now_ms = pops.clock.now_ms();
    let leases = selections.iter().flat_map(|it| it.delivered.iter().chain(&it.deferred));
    found.handle_ms = leases.map(|(_, lease)| lease.handle_ms + 1).fold(now_ms as i64, i64::max);
    for mut selection in selections {
        let id = selection.queue.queue_id();
        let Some(leases) = all.get_mut(id) else { continue };
        selection.add_leases(pop, group, leases, found.handle_ms, now_ms, pops.config().speed());
        runtime::sim_check!(leases.check_delivery(
            pop.mode,
            &selection.delivered,
            &selection.update,
            pops.clock.monotonic()
        ));
        if selection.update != leases.new_update() {
            match queue_of(pop, id).update(pops, leases, selection.update) {
                Ok(ticket) => found.ticket = Some(ticket),
                Err(refusal) => {
                    failure = Some(refusal);
                    break;
                }
            }
        }
        if let Some((offset, _)) = selection.foreign.first() {
            leases.reserve(pop.mode, &selection.foreign);
            found.has_left_foreign = true;
            group_leases.freed.notify_all();
            if pop.mode.is_ordered {
                record_blocked(pops, pop.group, &selection.queue, *offset);
            }
        }
        if !selection.delivered.is_empty() {
            if !matches!(pop.purpose, Purpose::Relay) {
                pops.record(
                    leases,
                    PopEventKind::Delivered,
                    Some(pop.consumer),
                    &selection.delivered,
                );
                record_expiries(pops, pop.group, &selection.delivered);
            }
            found.count += selection.delivered.len();
            found.offsets.push((id, selection.delivered.iter().map(|(at, _)| *at).collect()));
            found.records.extend(selection.records);
        }
        found.rest += selection.queue.max_offset().0.saturating_sub(leases.state().next);
        if !all.try_mark_idle(&selection.queue, queues, pops.clock.monotonic(), &mut found.wakeups)
            && let Some(leases) = all.get(id)
        {
            found.wakeups.watch(selection.queue, leases, selection.mode);
        }
    }
    runtime::sim_assert!(
        found.count <= pop.count_max,
        "a pop returns more messages than requested"
    );
    runtime::sim_assert!(
        found.count == 0 || found.ticket.is_some(),
        "a pop returns messages without a record"
    );
    runtime::sim_assert!(
        found.records.iter().map(|record| record.len() as u64).sum::<u64>() <= pop.bytes_max,
        "a pop returns more bytes than its consumer has reserved"
    );
    (found, failure)
}

/// Counts the expired leases among `delivered` as failures, because a simple consumer fails a message
/// by not acknowledging it. Omits a message's first failure, which any crash or failover causes.
fn record_expiries(pops: &Pops, group: &str, delivered: &[(u64, Lease)]) {
    for (_, lease) in delivered {
        if lease.failures > 1 && lease.holder.phase != Phase::Retry {
            pops.record_failure(group, lease.invisible_ms);
        }
    }
}

/// Returns the messages of `found` to their group without counting the delivery, because they never
/// left the broker. They become visible after `delay`.
pub(crate) async fn return_undelivered(
    pops: &Pops,
    topic: &str,
    group: &str,
    found: &Found,
    delay: Duration,
) {
    runtime::sometimes!("broker: undelivered messages were returned to their group");
    let (since_ms, invisible_ms) = (pops.clock.now_ms(), delay.as_millis() as u64);
    let suspend = |offset, lease: Lease, update: &mut Update| {
        let lease = Lease { holder: lease.holder.with_phase(Phase::Retry), ..lease };
        update.put.push((offset, Lease { since_ms, invisible_ms, is_suspended: true, ..lease }));
    };
    for (queue_id, offsets) in &found.offsets {
        let queue = GroupQueue { topic, group, queue_id: *queue_id };
        if let Err(refusal) = queue.update_leased(pops, offsets, found.handle_ms, suspend).await {
            tracing::warn!(
                topic,
                group,
                "failed to return undelivered messages: {}",
                refusal.remark
            );
        }
    }
}

fn queue_of<'a>(pop: &PopRequest<'a>, queue_id: u32) -> GroupQueue<'a> {
    GroupQueue { topic: pop.topic, group: pop.group, queue_id }
}

/// Loads the leases of `queues` into `all`, after committing a state for each queue that has none.
/// This also commits a new group's starting offsets, so that they are chosen only once.
async fn create_states(
    pops: &Pops,
    pop: &PopRequest<'_>,
    all: &mut QueueViews,
    queues: &[u32],
) -> Result<(), Refusal> {
    let is_missing = |id: &u32| queue_of(pop, *id).load(pops, all).is_none();
    let missing: Vec<u32> = queues.iter().copied().filter(is_missing).collect();
    let mut last = None;
    let mut started_ms = None;
    if !missing.is_empty() {
        // The record of a lost tail, or a commit from that tail, may not be applied yet.
        pops.log.catch_up().await?;
        started_ms = group_start_ms(pops, pop);
    }
    let may_skip = !missing.is_empty() && !pop.from_first;
    if may_skip && !pops.state().offsets.has_any(pop.topic, pop.group) {
        last = Some(create_first_states(pops, pop, &missing, started_ms).await?);
    } else {
        for id in &missing {
            let action = Action::Create(starting_offset(pops, pop, *id, started_ms, true).await?);
            let generation = pops.rng.below(GENERATION_END);
            last = Some(queue_of(pop, *id).queue_change(pops, generation, action)?);
        }
    }
    if let Some(ticket) = last {
        pops.log.wait(ticket).await?.accept_unreplicated(Exemption::PopLease);
    }
    for id in missing {
        queue_of(pop, id).load(pops, all);
    }
    Ok(())
}

/// Queues the states of a new group in the `requested` queues, and in each other queue whose backlog
/// it skips. After a restart or failover, the group would read that queue from its first message.
async fn create_first_states(
    pops: &Pops,
    pop: &PopRequest<'_>,
    requested: &[u32],
    started_ms: Option<u64>,
) -> Result<Ticket, Refusal> {
    // A gRPC group receives the messages that are stored from now on in a queue that it reaches later.
    let others_ms = started_ms.or(pop.auto_renew.map(|_| pops.clock.now_ms()));
    let mut starts = BTreeMap::new();
    for id in requested {
        starts.insert(*id, starting_offset(pops, pop, *id, started_ms, true).await?);
    }
    for id in 0..pops.tables.topic(pop.topic).map_or(0, |config| config.read_queue_nums) {
        let queue = pops.store.find_queue(pop.topic, id).filter(|_| !starts.contains_key(&id));
        let Some(queue) = queue else { continue };
        match starting_offset(pops, pop, id, others_ms, false).await {
            Ok(start) if start > pops.history().first_offset(&queue) => {
                starts.insert(id, start);
            }
            // The gRPC endpoint repeats the request with the group's age.
            Err(refusal) if refusal.code == ResponseCode::QUERY_NOT_FOUND => return Err(refusal),
            // The failure of another queue must not fail this request.
            _ => {}
        }
    }
    let create = |(id, start)| {
        queue_of(pop, id).change(pops.rng.below(GENERATION_END), Action::Create(start))
    };
    pops.log.queue_first_states(starts.into_iter().map(create).collect())
}

/// Returns the time at which a gRPC group started to consume the topic on any broker.
fn group_start_ms(pops: &Pops, pop: &PopRequest<'_>) -> Option<u64> {
    // Only the gRPC endpoint sets `auto_renew`.
    let age_ms = pop.auto_renew.and_then(|_| pops.new_groups.age_ms(pop.topic, pop.group, pops));
    let local = age_ms.map(|age_ms| pops.clock.now_ms().saturating_sub(age_ms));
    local.into_iter().chain(pop.started_ms).min()
}

/// Returns the offset at which a group starts to pop a queue. The group skips no message that was
/// stored at or after `started_ms`, nor the last message of a queue that `is_requested`.
async fn starting_offset(
    pops: &Pops,
    pop: &PopRequest<'_>,
    queue_id: u32,
    started_ms: Option<u64>,
    is_requested: bool,
) -> Result<u64, Refusal> {
    let id = queue_id as i32;
    let committed = pops.machine.offset(pop.topic, pop.group, id);
    if let Some(committed) = committed {
        // A new POP state starts at the stored commit, which may be from a lost tail.
        let state = pops.state();
        let valid = consumed_offset(&state, pop.topic, pop.group, id);
        if let Some(valid) = valid.filter(|_| valid < state.offsets.get(pop.topic, pop.group, id)) {
            pops.log.commit((pop.topic, pop.group, id), valid)?;
        }
        return Ok(u64::try_from(committed).unwrap_or(0));
    }
    let skippable = pops.new_groups.skippable_before(pop.topic, pop.group, pops);
    let queue = find_recovered_within(pops, pop.topic, id, RECOVERY_WAIT_MAX).await?;
    Ok(match &queue {
        None => 0,
        Some(queue)
            if pop.from_first
                || must_read_all(pops, queue, skippable).await
                || is_first_message_recent(pops, queue).await =>
        {
            first_offset(pops, queue)?
        }
        Some(queue) => {
            // As in RocketMQ, a new group starts at the last existing message.
            let first = pops.history().first_offset(queue);
            let last = queue.max_offset().0.saturating_sub(1).max(first);
            if pop.confirms_skip && first < last {
                let remark = "the group has no offset, and would skip messages".to_owned();
                return Err(Refusal::new(ResponseCode::QUERY_NOT_FOUND, remark));
            }
            match started_ms.filter(|_| first < last) {
                Some(ms) => {
                    let found = pops.history().search_offset(queue, ms, Boundary::Lower).await?;
                    if is_requested { found.min(last) } else { found }
                }
                None => last,
            }
        }
    })
}

impl Selection<'_> {
    /// Selects up to `count_max` messages: first redeliveries, then new messages. The selection
    /// remains valid after an error.
    async fn select(
        &mut self,
        pops: &Pops,
        pop: &PopRequest<'_>,
        group: &SubscriptionGroupConfig,
        leases: &Leases,
        isolation: &Isolation<'_>,
        (count_max, budget): (usize, &mut Budget),
    ) -> Result<(), Refusal> {
        if leases.is_blocked(pop.mode) {
            return Ok(());
        }
        let is_ordered = pop.mode.is_ordered;
        // An ordered request handles the whole previous batch, even if it returns only a part.
        let due = leases.due(self.mode, self.begun, if is_ordered { COUNT_MAX } else { count_max });
        let is_unblocked = due.len() == leases.state().leases.size();
        let is_repeated = leases.is_repeated(pop.mode);
        let (mut result, mut is_head) = (Ok(()), true);
        for (offset, lease) in due {
            if !self.scan.redelivers(&lease, leases.capacity(pop.mode)) {
                continue;
            }
            if lease.is_acknowledged && self.delivered.is_empty() && result.is_ok() {
                // Every earlier message is done, so the acknowledgement is final.
                continue;
            }
            let is_full = self.delivered.len() == count_max || budget.is_exhausted();
            if is_ordered && (result.is_err() || is_full || !self.foreign.is_empty()) {
                self.deferred.push((offset, lease));
                continue;
            }
            let is_repeated = is_repeated || lease.is_suspended;
            let has_failed = !is_repeated && (is_head || !is_ordered);
            is_head = false;
            let Redelivery { lease: next, is_dead, is_alone, .. } =
                isolation.judge(leases, (offset, lease), is_repeated, has_failed);
            if is_alone && !is_dead && !budget.is_unused() {
                budget.close();
                break;
            }
            if has_failed
                && lease.holder.phase == Phase::Fixed
                && lease.invisible_ms > 0
                && let Some(chaos) = &pops.config().chaos
            {
                chaos.journal().expire_lease(pop.group, pop.topic, &lease);
            }
            result =
                self.redeliver(pops, pop, group, (offset, next), is_dead, budget).await.and(result);
            if is_alone && self.delivered.last().is_some_and(|(last, _)| *last == offset) {
                budget.close();
            }
            match budget.is_exhausted() {
                true if is_ordered && budget.needed.is_none() => {
                    self.deferred.push((offset, lease))
                }
                true => break,
                // An unreadable message must follow the redelivered ones, even if it is acknowledged.
                false if is_ordered && result.is_err() => self.deferred.push((offset, lease)),
                false if is_ordered && !self.foreign.is_empty() => {
                    self.deferred.push((offset, lease))
                }
                false => {}
            }
        }
        // A parked message comes first. It is not alone if its consumer has turned out to be running.
        if let Some(((first, _), others)) = self.delivered.split_first() {
            let position = others.partition_point(|(offset, _)| offset < first);
            self.delivered[..=position].rotate_left(1);
            self.records[..=position].rotate_left(1);
        }
        runtime::sim_assert!(
            !is_ordered
                || self.delivered.first().is_none_or(|(first, _)| {
                    let removed =
                        self.update.remove.iter().filter(|offset| *offset > first).count();
                    let handled = self.delivered.len() + self.deferred.len() + removed;
                    handled == leases.state().leases.iter_from(*first).count()
                }),
            "an ordered redelivery omits a message of its batch"
        );
        result?;
        let capacity = match is_ordered {
            true if is_unblocked && self.deferred.is_empty() => count_max,
            true => leases.capacity(pop.mode),
            // Dead letters and deleted messages no longer count towards the limit.
            false => leases.capacity(pop.mode) + self.update.remove.len(),
        };
        match capacity.min(count_max - self.delivered.len()) {
            0 => Ok(()),
            _ if budget.is_exhausted() => Ok(()),
            _ if self.scan == Scan::RetriesByPriority => Ok(()),
            count => self.select_new(pops, pop, count, budget).await,
        }
    }

    /// Selects a message for redelivery with `lease` if it fits, or moves it to the dead letter topic.
    async fn redeliver(
        &mut self,
        pops: &Pops,
        pop: &PopRequest<'_>,
        group: &SubscriptionGroupConfig,
        (offset, lease): (u64, Lease),
        is_dead: bool,
        budget: &mut Budget,
    ) -> Result<(), Refusal> {
        runtime::sim_assert!(
            !is_dead || lease.deliveries.saturating_sub(1) > retry::retries_max(group),
            "a message with {lease:?} became a dead letter before its last retry"
        );
        let read = read_leased(pops, self.history, &self.queue, offset).await?;
        let earlier = lease.deliveries.saturating_sub(1);
        let earlier = if matches!(pop.purpose, Purpose::Relay) { 0 } else { earlier };
        let Some(record) = redelivered_record(&read, offset, earlier) else {
            runtime::sim_assert!(
                offset < self.queue.max_offset().0 || self.queue.is_caught_up(),
                "the lease of offset {offset} was dropped before dispatch had reached its message"
            );
            // The message has been deleted from the store.
            self.update.remove.push(offset);
            return Ok(());
        };
        if let Ok(view) = View::parse(&record) {
            let mixed = pop.mixed.filter(|mixed| !foreign::skips(pop.mode, mixed));
            if let Some(readers) = mixed.and_then(|mixed| mixed.foreign(&view)) {
                self.foreign.push((offset, readers));
                return Ok(());
            }
            if foreign::is_unclaimed(&lease) && !filtered_read::matches(&pop.filter, &view)
                || foreign::is_abandoned(pop, &view)
            {
                record_dropped(pops, pop.group, &view);
                self.update.remove.push(offset);
                return Ok(());
            }
        }
        if is_dead && let Ok(view) = View::parse(&record) {
            // The dead letter precedes the update in the log, so no crash can lose the message.
            match retry::store_popped(&pops.writer, &pops.tables, &group.group_name, &view).await {
                Ok(()) => {
                    self.update.remove.push(offset);
                    return Ok(());
                }
                // The lease stays expired, so the next pop tries again.
                Err(refusal) if refusal.is_transient() => return Err(refusal),
                Err(refusal) => tracing::warn!(
                    group = group.group_name,
                    topic = view.topic,
                    offset,
                    "failed to store a dead letter: {}; redelivering the message",
                    refusal.remark
                ),
            }
        }
        if !budget.reserve(record.len() as u64) {
            return Ok(());
        }
        runtime::sometimes!("broker: a popped message was redelivered");
        self.records.push(record);
        self.delivered.push((offset, lease));
        Ok(())
    }

    /// Selects up to `count` messages that have never been popped.
    async fn select_new(
        &mut self,
        pops: &Pops,
        pop: &PopRequest<'_>,
        count: usize,
        budget: &mut Budget,
    ) -> Result<(), Refusal> {
        let filter = &pop.filter;
        let mut next = self.update.next.max(pops.first_unreleased(&self.queue).await?);
        let mut new =
            read(pops, self.history, &self.queue, next, count as u64, budget.left(), filter)
                .await?;
        if new.status == GetStatus::OffsetTooSmall {
            // Retention or a purge has deleted the next message, but later messages may exist.
            next = new.next_begin.0;
            new = read(pops, self.history, &self.queue, next, count as u64, budget.left(), filter)
                .await?;
        }
        let first = new.messages.first().and_then(|records| views(records).next()?.ok());
        if first.is_some_and(|(view, _)| pops.expiring.contains(&view, pops.clock.monotonic())) {
            let remark = "retention is deleting the next messages; try again";
            return Err(Refusal::busy(remark, RETRY_AFTER_OVERLOAD_MS));
        }
        let left = pop.mixed.map(|mixed| (mixed, foreign::extract(&mut new, pop.mode, mixed)));
        if !budget.reserve(new.bytes) {
            return Ok(());
        }
        if let Some((mixed, left)) = left {
            if let Purpose::Topic = pop.purpose
                && let Some(range) = mixed.deferral(next..new.next_begin.0)
            {
                let queue = ReadQueue::new(pop.group, &self.queue);
                let has_filtered = new.next_begin.0 > next + new.count;
                pops.filters.deferrals.add(&pops.log, &queue, range, has_filtered)?;
            }
            self.leave_foreign(pops, pop, mixed, left)?;
        }
        foreign::drop_abandoned(pops, pop, &mut new);
        for (view, _) in new.messages.iter().flat_map(|it| views(it).map_while(Result::ok)) {
            self.delivered.push((view.queue_offset.0, Lease { deliveries: 1, ..Lease::default() }));
            next = next.max(view.queue_offset.0 + 1);
        }
        // The group's offset moves back only if it is also beyond the messages that are not visible.
        let is_beyond_end = self.delivered.is_empty()
            && matches!(new.status, GetStatus::OffsetOverflowBadly | GetStatus::NoMessageInQueue)
            && next > self.queue.known_end().max(self.queue.appended_end()).0;
        self.update.next =
            if is_beyond_end { new.next_begin.0 } else { next.max(new.next_begin.0) };
        self.records.extend(new.messages);
        Ok(())
    }

    /// Leases, reserves or skips foreign messages that have never been popped.
    fn leave_foreign(
        &mut self,
        pops: &Pops,
        pop: &PopRequest<'_>,
        mixed: &Mixed,
        left: Vec<(u64, Readers)>,
    ) -> Result<(), Refusal> {
        if foreign::skips(pop.mode, mixed) && !left.is_empty() {
            for (offset, _) in left {
                record_skipped(pops, pop.group, &mixed.own, &self.queue, offset);
            }
            // The skip precedes the update in the log, so no crash can leave it unreported.
            return pops.filters.skips.queue(&pops.log, pop.group);
        }
        if !pop.mode.is_ordered && !left.is_empty() {
            runtime::sometimes!("broker: a foreign message got a visible lease");
            let lease = foreign::unclaimed_lease(pops.clock.now_ms());
            self.update.put.extend(left.iter().map(|(offset, _)| (*offset, lease)));
            pops.machine
                .group_events
                .update(pop.group, |events| events.transferred_count += left.len() as u64);
        }
        self.foreign.extend(left);
        Ok(())
    }

    /// Adds the leases of the selected messages to the update.
    fn add_leases(
        &mut self,
        pop: &PopRequest<'_>,
        group: &SubscriptionGroupConfig,
        leases: &Leases,
        handle_ms: i64,
        since_ms: u64,
        speed: u32,
    ) {
        if self.delivered.is_empty() {
            return;
        }
        let phase = if pop.auto_renew == Some(true) { Phase::Renewed } else { Phase::Fixed };
        let holder = Holder::new(pop.consumer, phase);
        let is_known = leases.state().consumers.contains_key(&holder.consumer);
        self.update.consumer = (!is_known).then(|| pop.consumer.to_owned());
        let renew = |lease: &Lease, invisible_time: Duration| {
            let invisible_ms = invisible_time.as_millis() as u64;
            Lease { handle_ms, since_ms, invisible_ms, is_acknowledged: false, holder, ..*lease }
        };
        let policy = group.retry_policy();
        for (offset, lease) in &self.delivered {
            let has_retry = lease.failures < retry::retries_max(group);
            let backoff = retry::policy_delay(&policy, lease.failures).filter(|_| has_retry);
            let backoff = backoff.map(|backoff| backoff / speed);
            // The gRPC SDKs apply the retry policy themselves.
            let backoff = backoff.filter(|_| pop.auto_renew.is_none());
            let invisible_time = pop.invisible_time.max(backoff.unwrap_or_default());
            self.update.put.push((*offset, renew(lease, invisible_time)));
        }
        let deferred = self.deferred.iter().map(|(at, lease)| (*at, renew(lease, Duration::ZERO)));
        self.update.put.extend(deferred);
        self.update.put.sort_by_key(|(offset, _)| *offset);
        self.update.attempt_id = pop.mode.attempt_id.map(str::to_owned);
    }
}

/// Appends the leased message at `offset` to its group's dead letter topic, unless the message has
/// been deleted from the store.
pub(crate) async fn store_dead_letter(
    pops: &Pops,
    of: &GroupQueue<'_>,
    read: &GetResult,
    (offset, lease): (u64, Lease),
) -> Result<(), Refusal> {
    let record = redelivered_record(read, offset, lease.deliveries);
    match record.as_deref().map(View::parse) {
        Some(Ok(view)) => retry::store_popped(&pops.writer, &pops.tables, of.group, &view).await,
        _ => Ok(()),
    }
}

/// Reads a leased message. After a restart or a failover, it first waits for dispatch to reach the
/// message, which would otherwise appear to be deleted.
pub(super) async fn read_leased(
    pops: &Pops,
    history: History<'_>,
    queue: &QueueHandle,
    offset: u64,
) -> Result<GetResult, Refusal> {
    if offset >= queue.max_offset().0 {
        let (topic, id) = (queue.topic(), queue.queue_id() as i32);
        find_recovered_within(pops, topic, id, RECOVERY_WAIT_MAX).await?;
    }
    read(pops, history, queue, offset, 1, u64::MAX, &Filter::Tags(TagFilter::All)).await
}

async fn read(
    pops: &Pops,
    history: History<'_>,
    queue: &QueueHandle,
    from: u64,
    count_max: u64,
    bytes_max: u64,
    filter: &Filter,
) -> Result<GetResult, Refusal> {
    let request = GetRequest {
        queue,
        from: QueueOffset(from),
        count_max,
        bytes_max: bytes_max.min(u64::from(pops.config().pull_bytes_max)),
        filter: &|code| filter.matches_code(code),
    };
    let result = filtered_read::read(history, &request, filter, OnLoss::Skip).await?;
    if result.status == GetStatus::ReadFailed || runtime::buggify!("broker: a POP read fails") {
        let remark = format!("failed to read the messages at offset {from} from the disk");
        return Err(explain_failed_read(&pops.store, Refusal::system(remark)));
    }
    Ok(result)
}

/// Returns the record at `offset` with its reconsume count increased by `earlier`, or `None` if
/// `read` does not start with that record.
pub(super) fn redelivered_record(read: &GetResult, offset: u64, earlier: u32) -> Option<Bytes> {
    let record = read.messages.first()?;
    let (view, _) = views(record).next()?.ok()?;
    let times = view.reconsume_times.saturating_add(earlier);
    (view.queue_offset.0 == offset)
        .then(|| with_reconsume_times(&record[..view.store_size as usize], times))
        .flatten()
        .map(Bytes::from)
}
