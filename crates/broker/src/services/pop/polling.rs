//! Pops messages with long polling. A pop leases messages to one consumer and hides them from the
//! rest of the group for the invisible time.

use std::time::Duration;

use futures_util::future::join;
use protocol::body::SubscriptionGroupConfig;
use protocol::header::NotificationRequestHeader;
use remoting::Connection;
use runtime::Monotonic;
use runtime::sync::Stop;
use state::PopState;

use crate::base::{Limits, Permit, Refusal};
use crate::commit::{Exemption, Ticket};
use crate::log::Replica;
use crate::services::metadata::Tables;
use crate::services::pop::delivery::{Found, lease_messages, return_undelivered};
use crate::services::pop::foreign::{Consumer, pool_of, with_reader};
use crate::services::pop::leases::{Leases, Mode};
use crate::services::pop::priority::{self, Scan};
use crate::services::pop::request::{COUNT_MAX, PopRequest, Purpose, resolve};
use crate::services::pop::service::Pops;
use crate::services::pop::views::Queues;
use crate::services::pop::waiters::{Interest, POP_GRACE, Waiter};
use crate::services::pop::wakeups::Wakeups;
use crate::services::pop::{liveness, retry_relay, retry_topic};
use crate::services::quotas::read_tokens::ReadTokens;
use crate::services::subscription::{Filter, TagFilter};

/// The maximum time that a request is held.
pub(crate) const HOLD_MAX: Duration = Duration::from_secs(60);
/// The interval at which a watcher reads the settings again, for example to find an added queue.
/// It also skips the messages that its filter has rejected.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
/// An upper bound on the length of the header of a response with one message.
const HEADER_LEN_MAX: usize = 512;

/// Limit the repeated scans of a pop that finds only foreign messages, even without a poll time.
const FOREIGN_SCANS_MAX: u32 = 32;
const FOREIGN_SCAN_TIME_MAX: Duration = Duration::from_millis(200);

/// A request that may be held until a message is available.
pub(crate) struct LongPoll<'a> {
    pub(crate) connection: &'a Connection,
    /// The client ID in the request.
    pub(crate) client: Option<&'a str>,
    pub(crate) permit: Permit,
    /// The requested queue. A negative ID selects all queues.
    pub(crate) queue_id: i32,
    pub(crate) deadline: Monotonic,
    /// Signalled when the client cancels the request or loses its permission.
    pub(crate) cancelled: Option<&'a Stop>,
    /// The arrival time of a waiting pop from another node's gRPC endpoint. See [`liveness`].
    pub(crate) remote_since: Option<Monotonic>,
}

impl LongPoll<'_> {
    fn is_cancelled(&self) -> bool {
        self.cancelled.is_some_and(Stop::is_stopped)
    }
}

/// Completes once `cancelled` is signalled, and never if it is `None`.
pub(crate) async fn cancellation(cancelled: Option<&Stop>) {
    match cancelled {
        Some(cancelled) => cancelled.stopped().await,
        None => std::future::pending().await,
    }
}

/// Pops messages, waiting up to the poll time if none are available. Returns only when the leases
/// are committed, so that the receipt handles remain valid after a restart or failover.
pub(crate) async fn receive(
    pops: &Pops,
    poll: &LongPoll<'_>,
    pop: &PopRequest<'_>,
    tokens: &mut ReadTokens<'_>,
    response_timeout: Duration,
) -> Result<Found, Refusal> {
    let abandoned_at = poll.deadline + response_timeout.min(HOLD_MAX);
    let group_leases = pops.table.of(pop.topic, pop.group);
    let Mode { is_ordered, attempt_id, .. } = pop.mode;
    let consumer = Consumer {
        name: pop.consumer,
        connection: poll.connection,
        filter: &pop.filter,
        is_ordered,
    };
    let scan_deadline = pops.clock.monotonic() + FOREIGN_SCAN_TIME_MAX;
    let mut scans = 0;
    let interest = Interest {
        queue_id: poll.queue_id,
        is_ordered,
        is_notification: false,
        filter: pool_of(&pop.filter),
    };
    let mut waiter = None;
    let mut has_waited = false;
    let freed = group_leases.freed.of(poll.queue_id);
    let found = loop {
        if poll.is_cancelled() {
            break Found::default();
        }
        // Register before reading, so that no notification is missed.
        let freed = freed.notified();
        let (group, queues) = resolve(&pops.tables, pop.topic, pop.group, poll.queue_id).await?;
        // The gRPC endpoint derives the mode from a setting, which can change during a wait.
        if has_waited && pop.auto_renew.is_some() && group.consume_message_orderly != is_ordered {
            break Found::default();
        }
        let relayed = retry_relay::before_pop(pops, &group, pop.topic).await;
        let mixed = consumer.join(pops, &group, pop.topic).await?;
        let mixed = mixed.as_ref();
        let filter = mixed.map_or_else(|| pop.filter.clone(), |mixed| mixed.union());
        let pop = &PopRequest { filter, mixed, mode: with_reader(pop.mode, mixed), ..*pop };
        let mut scan = Scan::Plain;
        if !pop.mode.is_ordered
            && priority::follows_priorities(&pops.tables, pop.topic, &group, queues)
        {
            if priority::reads_retries_first(&pops.tables) {
                let mut retries = lease_retried(pops, pop, &group).await?;
                if retries.count == 0 && retries.needed.is_none() {
                    retries = lease_messages(
                        pops,
                        pop,
                        &group,
                        &group_leases,
                        queues,
                        Scan::RetriesByPriority,
                    )
                    .await?;
                }
                if retries.count > 0 || retries.needed.is_some() {
                    break retries;
                }
            }
            // As in RocketMQ, retries follow the new messages of all priorities.
            let new = lease_messages(pops, pop, &group, &group_leases, queues, Scan::NewByPriority)
                .await?;
            if new.count > 0 || new.needed.is_some() {
                break new;
            }
            scan = Scan::AllByPriority;
        }
        let retried = lease_retried(pops, pop, &group).await?;
        if retried.count > 0 || retried.needed.is_some() {
            break retried;
        }
        let mut found = lease_messages(pops, pop, &group, &group_leases, queues, scan).await?;
        found.wakeups.merge(retried.wakeups);
        found.wakeups.merge(relayed);
        if found.has_left_foreign
            && found.count == 0
            && found.needed.is_none()
            && scans < FOREIGN_SCANS_MAX
            && pops.clock.monotonic() < scan_deadline
        {
            scans += 1;
            continue;
        }
        if found.count > 0 || found.needed.is_some() || pops.clock.monotonic() >= poll.deadline {
            break found;
        }
        waiter.get_or_insert_with(|| group_leases.waiters.join(interest, poll.client, attempt_id));
        tokens.release();
        has_waited = true;
        if !hold(pops, poll, &found.wakeups, waiter.as_ref().zip(Some(freed))).await {
            break found;
        }
        if !tokens.try_reserve() {
            // Another request must watch the queues, because its account may have tokens.
            drop(waiter.take());
            let is_admitted = tokio::select! {
                biased;
                () = cancellation(poll.cancelled) => false,
                reserved = tokens.reserve(poll.connection, &poll.permit, poll.deadline) => reserved,
            };
            if !is_admitted {
                break found;
            }
        }
    };
    group_leases.waiters.record_pop(interest, attempt_id, found.count, pops.clock.monotonic());
    drop(waiter);
    match found.ticket.filter(|_| found.count > 0) {
        Some(ticket) => {
            commit_leases(pops, poll, pop, &found, ticket, abandoned_at).await?;
            runtime::sim_assert!(
                !pops.log.is_leading() || pops.log.is_applied(ticket),
                "messages were delivered before their leases were committed"
            );
            let bytes = found.records.iter().map(|record| record.len() as u64).sum();
            let (delivered, now) = ((found.count as u64, bytes), pops.clock.monotonic());
            pops.statistics.lock().record_delivery(pop.group, pop.topic, delivered, now);
        }
        None => pops.statistics.lock().record_miss(),
    }
    Ok(found)
}

/// Waits until the leases of `found` are committed. If the consumer cannot receive the messages,
/// returns them to the group, so that the delivery does not count towards the retry limit.
async fn commit_leases(
    pops: &Pops,
    poll: &LongPoll<'_>,
    pop: &PopRequest<'_>,
    found: &Found,
    ticket: Ticket,
    abandoned_at: Monotonic,
) -> Result<(), Refusal> {
    let len: usize = found.records.iter().map(|record| record.len()).sum();
    let until = abandoned_at.min(pops.log.deadline());
    let probe = async {
        let Some(received) = poll.remote_since else { return Ok(()) };
        liveness::confirm(pops, poll.connection, received, until).await
    };
    let (committed, confirmed) = join(pops.log.wait_until(ticket, until), probe).await;
    let committed = committed.map(|leases| leases.accept_unreplicated(Exemption::PopLease));
    let (refusal, delay) = match committed.and(confirmed) {
        Err(refusal) => (refusal, Duration::ZERO),
        Ok(()) if poll.is_cancelled() => (
            Refusal::system("the pop was cancelled, or its permission was revoked"),
            Duration::ZERO,
        ),
        Ok(()) if poll.connection.is_closed() => {
            (Refusal::system("the connection is closed"), Duration::ZERO)
        }
        // Only RocketMQ and older versions store such a message. It must not block the others.
        Ok(()) if len + HEADER_LEN_MAX > Limits::current().pop_frame_len_max => {
            let remark = format!("failed to deliver a message of {len} bytes: it exceeds a frame");
            tracing::error!(pop.topic, pop.group, offsets = ?found.offsets, "{remark}");
            (Refusal::system(remark), pop.invisible_time)
        }
        Ok(()) => return Ok(()),
    };
    let retry = found.is_retry.then(|| message::topic::pop_retry(pop.group, pop.topic));
    return_undelivered(pops, retry.as_deref().unwrap_or(pop.topic), pop.group, found, delay).await;
    pops.table.wake(pop.topic, pop.group);
    Err(refusal)
}

/// Leases the available messages in the group's POP retry topic.
async fn lease_retried(
    pops: &Pops,
    pop: &PopRequest<'_>,
    group: &SubscriptionGroupConfig,
) -> Result<Found, Refusal> {
    let Some(topic) = retry_topic::find(&pops.tables, pop.group, pop.topic) else {
        return Ok(Found::default());
    };
    let filter = retry_topic::filter(pop.topic)?;
    let purpose = Purpose::Retries(&pop.filter);
    let retry = PopRequest { topic: &topic, filter, purpose, from_first: true, ..*pop };
    let leases = pops.table.of(&topic, pop.group);
    let found = lease_messages(
        pops,
        &retry,
        group,
        &leases,
        Queues::Listed(&retry_topic::QUEUES),
        Scan::Plain,
    )
    .await?;
    Ok(Found { is_retry: true, ..found })
}

/// Holds a request until a message may be available or its deadline passes. Returns false if the
/// request must end because the connection, a queue or the role is ending.
async fn hold(
    replica: &Replica,
    poll: &LongPoll<'_>,
    wakeups: &Wakeups,
    pooled: Option<(&Waiter<'_>, tokio::sync::futures::Notified<'_>)>,
) -> bool {
    let (waiter, freed) = pooled.unzip();
    let watch = async {
        let is_watcher = || waiter.is_none_or(Waiter::is_watcher);
        is_watcher().then_some(())?;
        let recheck = replica.clock.monotonic() + RECHECK_INTERVAL;
        let is_open = tokio::select! {
            biased;
            is_open = wakeups.arrival() => is_open,
            Some(()) = optional(freed) => true,
            () = replica.clock.sleep_until(wakeups.at.unwrap_or(recheck).min(recheck)) => true,
        };
        // A newer request may have become the watcher.
        is_watcher().then_some(is_open)
    };
    let _held = (poll.permit.pause(), poll.connection.suspend());
    tokio::select! {
        biased;
        () = replica.draining.stopped() => false,
        () = replica.pause.begun() => false,
        _ = poll.connection.closed() => false,
        () = cancellation(poll.cancelled) => false,
        Some(is_open) = watch => is_open,
        Some(()) = optional(waiter.map(|it| it.signal.notified())) => true,
        () = replica.clock.sleep_until(poll.deadline) => true,
    }
}

async fn optional<F: Future>(future: Option<F>) -> Option<F::Output> {
    Some(future?.await)
}

/// Waits until a message can be popped, without leasing anything. Returns false at the deadline.
/// A follower has no POP service, and uses only the committed state.
pub(crate) async fn wait_for_message(
    tables: &Tables,
    pops: Option<&Pops>,
    poll: &LongPoll<'_>,
    header: &NotificationRequestHeader,
    filter: Option<&Filter>,
) -> Result<bool, Refusal> {
    let (topic, group) = (header.topic.as_str(), header.consumer_group.as_str());
    let attempt_id = header.attempt_id.as_deref();
    let mode = Mode { is_ordered: header.order, attempt_id, ..Mode::PLAIN };
    let client = poll.client.unwrap_or_default();
    let group_leases = pops.map(|pops| pops.table.of(topic, group));
    let interest = Interest {
        queue_id: poll.queue_id,
        is_ordered: header.order,
        is_notification: true,
        filter: filter.map_or(0, pool_of),
    };
    let mut waiter: Option<Waiter<'_>> = None;
    let freed = group_leases.as_ref().map(|leases| leases.freed.of(poll.queue_id));
    loop {
        let freed = freed.as_ref().map(|signal| signal.notified());
        let (config, queues) = resolve(tables, topic, group, poll.queue_id).await?;
        let mut mixed = None;
        if let (Some(pops), Some(name), Some(filter)) = (pops, poll.client, filter) {
            let consumer =
                Consumer { name, connection: poll.connection, filter, is_ordered: header.order };
            mixed = consumer.join(pops, &config, topic).await?;
        }
        let mode = with_reader(mode, mixed.as_ref());
        // The pops of a mixed group also classify the foreign messages.
        let all = Filter::Tags(TagFilter::All);
        let filter = filter.filter(|_| mixed.is_none()).unwrap_or(&all);
        let mut wakeups = Wakeups::default();
        let mut available =
            peek(tables, pops, (topic, group, client), queues, mode, filter, &mut wakeups).await;
        if let Some(name) = retry_topic::find(tables, group, topic) {
            let queues = Queues::Listed(&retry_topic::QUEUES);
            available +=
                peek(tables, pops, (&name, group, client), queues, mode, &all, &mut wakeups).await;
        }
        let unread = pops.and_then(|pops| retry_relay::unread_pull_retries(pops, group, topic));
        if let Some((name, ids)) = unread {
            let queues = Queues::Listed(&ids);
            let mode = retry_relay::MODE;
            available +=
                peek(tables, pops, (&name, group, client), queues, mode, &all, &mut wakeups).await;
        }
        let now = tables.clock.monotonic();
        if waiter.as_ref().map_or(available > 0, |it| it.claim(available, now))
            || now >= poll.deadline
        {
            return Ok(available > 0);
        }
        wakeups.wake_at((available > 0).then(|| now + POP_GRACE));
        if let Some(it) = &group_leases {
            waiter.get_or_insert_with(|| it.waiters.join(interest, poll.client, mode.attempt_id));
        }
        if !hold(tables, poll, &wakeups, waiter.as_ref().zip(freed)).await {
            return Ok(false);
        }
    }
}

/// Returns the number of consumers for which the queues have messages, and adds the events that
/// increase this number to `wakeups`.
async fn peek(
    replica: &Replica,
    pops: Option<&Pops>,
    (topic, group, client): (&str, &str, &str),
    queues: Queues<'_>,
    mode: Mode<'_>,
    filter: &Filter,
    wakeups: &mut Wakeups,
) -> u64 {
    let group_leases = pops.map(|pops| pops.table.of(topic, group));
    let mut all = if let Some(it) = &group_leases { Some(it.queues.lock().await) } else { None };
    let ready = match &mut all {
        Some(all) => all.select(replica, (topic, group), queues, filter, wakeups),
        None => queues.ids(),
    };
    let (now_ms, now) = (replica.clock.now_ms(), replica.clock.monotonic());
    let (leader_since, mut available) = (pops.map_or(now, |it| it.leader_since), 0);
    let mut has_suspect = None;
    for id in &ready {
        let queue = replica.store.queue(topic, *id);
        if all.as_mut().is_some_and(|all| all.try_mark_idle(&queue, queues, now, wakeups)) {
            continue;
        }
        let offsets = &replica.state().offsets;
        let state = offsets.pop_state(topic, group, *id);
        let generation = state.map(|state| state.generation);
        // A follower serves this request too, so it must not keep a view that would become stale.
        let temporary;
        let view = all.as_ref().and_then(|all| all.get(*id));
        let leases = match view.filter(|it| Some(it.state().generation) == generation) {
            Some(leases) => leases,
            None => {
                let committed = replica.machine.offset(topic, group, *id as i32);
                let next = committed.map_or_else(
                    || replica.history().first_offset(&queue),
                    |offset| offset.max(0) as u64,
                );
                let state = state.cloned().unwrap_or_else(|| PopState::new(0, next));
                temporary = Leases::restore(state, now_ms, now, leader_since);
                &temporary
            }
        };
        let mut mode = mode;
        if let Some(all) = all.as_ref().filter(|_| leases.has_parked() && mode.reader.is_none()) {
            mode.has_suspect = *has_suspect.get_or_insert_with(|| all.has_suspect(client, now));
        }
        let end = queue.max_offset().0.max(leases.state().next);
        let new = (end - leases.state().next).min(leases.capacity(mode) as u64);
        match new + leases.due(mode, now, COUNT_MAX).len() as u64 {
            _ if leases.is_blocked(mode) => {}
            0 => wakeups.watch(queue, leases, mode),
            _ if mode.is_ordered => available += 1,
            count => {
                available += count;
                wakeups.ends.push((queue, end));
            }
        }
    }
    available
}
