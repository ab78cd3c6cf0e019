//! POP_MESSAGE (200050) and NOTIFICATION (200054). A pop leases messages to one consumer and hides
//! them from the rest of the group for the invisible time.

use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use protocol::body::SubscriptionGroupConfig;
use protocol::header::{
    NotificationRequestHeader, NotificationResponseHeader, PopMessageRequestHeader,
    PopMessageResponseHeader,
};
use protocol::{RemotingCommand, ResponseCode};
use remoting::{Connection, Reply};
use runtime::Monotonic;
use runtime::sync::{Either, Wait, race};
use store::QueueHandle;

use crate::config::limits::Limits;
use crate::consume::pull_message::acquire_permit;
use crate::limiter::Permit;
use crate::pop::context::PopContext;
use crate::pop::delivery::{Found, Wakeups, lease_messages, return_undelivered};
use crate::pop::leases::{Leases, Mode};
use crate::pop::request::{ORDERED, PopRequest, millis, resolve};
use crate::pop::state::PopState;
use crate::pop::{retry_relay, retry_topic};
use crate::replicated::log::Ticket;
use crate::response::{HandlerResult, Refusal, success};

/// The maximum time that a request is held.
const HOLD_MAX: Duration = Duration::from_secs(60);
/// An upper bound on the length of the header of a response with one message.
const HEADER_LEN_MAX: usize = 512;

/// Pops messages, waiting up to the poll time if none are available. Responds only when the leases
/// are committed, so that the receipt handles remain valid after a restart or failover.
pub(crate) async fn serve(
    cx: &PopContext<'_>,
    connection: &Connection,
    request: &RemotingCommand,
) -> HandlerResult {
    let permit = acquire_permit(cx.config, cx.pull_limiter)?;
    let header: PopMessageRequestHeader = request.header()?;
    let pop = PopRequest::parse(cx, &header)?;
    let deadline = cx.clock.monotonic() + millis(header.poll_time).min(HOLD_MAX);
    let timeout = request.ext_fields.get(PopMessageRequestHeader::RESPONSE_TIMEOUT);
    let timeout = timeout.and_then(|it| it.parse().ok()).map_or(HOLD_MAX, millis);
    let abandoned_at = deadline + timeout.min(HOLD_MAX);
    cx.log.wait_until_ready().await?;
    let group_leases = cx.group_leases(pop.topic, pop.group);
    let found = loop {
        // Register before reading, so that no notification is missed.
        let freed = group_leases.freed.notified();
        let (group, queues) = resolve(cx, pop.topic, pop.group, header.queue_id).await?;
        let relayed = retry_relay::before_pop(cx, &group, pop.topic).await;
        let retried = lease_retried(cx, &pop, &group).await?;
        if retried.count > 0 {
            break retried;
        }
        let mut found = lease_messages(cx, &pop, &group, &group_leases, &queues).await?;
        found.wakeups.merge(retried.wakeups);
        found.wakeups.merge(relayed);
        if found.count > 0 || cx.clock.monotonic() >= deadline {
            break found;
        }
        let _waiting = group_leases.wait(header.queue_id);
        if !hold(cx, (connection, &permit), &found.wakeups, freed, deadline).await {
            break found;
        }
    };
    match found.ticket.filter(|_| found.count > 0) {
        Some(ticket) => {
            commit_leases(cx, connection, &pop, &found, ticket, abandoned_at).await?;
            runtime::sim_assert!(
                !cx.log.is_leading() || cx.log.is_applied(ticket),
                "messages were delivered before their leases were committed"
            );
            let bytes = found.records.iter().map(|record| record.len() as u64).sum();
            let (delivered, now) = ((found.count as u64, bytes), cx.clock.monotonic());
            cx.statistics.lock().record_delivery(pop.group, pop.topic, delivered, now);
        }
        None => cx.statistics.lock().record_miss(),
    }
    Ok(reply(request, &pop, found))
}

/// Waits until the leases of `found` are committed. If the consumer cannot receive the messages,
/// returns them to the group, so that the delivery does not count towards the retry limit.
async fn commit_leases(
    cx: &PopContext<'_>,
    connection: &Connection,
    pop: &PopRequest<'_>,
    found: &Found,
    ticket: Ticket,
    abandoned_at: Monotonic,
) -> Result<(), Refusal> {
    let len: usize = found.records.iter().map(|record| record.len()).sum();
    let failed = |remark: String| Refusal::new(ResponseCode::SYSTEM_ERROR, remark);
    let (refusal, delay) =
        match cx.log.wait_until(ticket, abandoned_at.min(cx.log.deadline())).await {
            Err(refusal) => (refusal, Duration::ZERO),
            Ok(()) if connection.is_closed() => {
                (failed("the connection is closed".into()), Duration::ZERO)
            }
            // Only RocketMQ and older versions store such a message. It must not block the others.
            Ok(()) if len + HEADER_LEN_MAX > Limits::current().pop_frame_len_max => {
                let remark =
                    format!("failed to deliver a message of {len} bytes: it exceeds a frame");
                tracing::error!(pop.topic, pop.group, offsets = ?found.offsets, "{remark}");
                (failed(remark), pop.invisible_time)
            }
            Ok(()) => return Ok(()),
        };
    let retry = found.is_retry.then(|| message::topic::pop_retry(pop.group, pop.topic));
    return_undelivered(cx, retry.as_deref().unwrap_or(pop.topic), pop.group, found, delay).await;
    cx.pops.wake(pop.topic, pop.group);
    Err(refusal)
}

/// Leases the available messages in the group's POP retry topic.
async fn lease_retried(
    cx: &PopContext<'_>,
    pop: &PopRequest<'_>,
    group: &SubscriptionGroupConfig,
) -> Result<Found, Refusal> {
    let Some(topic) = retry_topic::find(cx.tables, pop.group, pop.topic) else {
        return Ok(Found::default());
    };
    let filter = retry_topic::filter(pop.topic)?;
    let retry = PopRequest { topic: &topic, filter, from_first: true, ..*pop };
    let leases = cx.group_leases(&topic, pop.group);
    let found = lease_messages(cx, &retry, group, &leases, &retry_topic::QUEUES).await?;
    Ok(Found { is_retry: true, ..found })
}

/// Holds a request until a message may be available or `deadline` passes. Returns false if the
/// request must end because the connection, a queue or the broker is closing.
async fn hold(
    cx: &PopContext<'_>,
    (connection, permit): (&Connection, &Permit),
    wakeups: &Wakeups,
    freed: impl Future<Output = ()>,
    deadline: Monotonic,
) -> bool {
    let _held = (permit.pause(), connection.suspend());
    let until = wakeups.at.map_or(deadline, |at| at.min(deadline));
    let woken = race(arrival(&wakeups.ends), race(freed, cx.clock.sleep_until(until)));
    let closing = race(cx.draining.stopped(), connection.closed());
    !matches!(race(closing, woken).await, Either::Left(_) | Either::Right(Either::Left(false)))
}

/// Waits until one of the queues has a new message. Returns false if a queue is closed.
async fn arrival(ends: &[(QueueHandle, u64)]) -> bool {
    let mut waits: Vec<Wait> =
        ends.iter().map(|(queue, end)| queue.dispatched().wait(end + 1)).collect();
    std::future::poll_fn(|context| {
        for wait in &mut waits {
            if let Poll::Ready(arrived) = Pin::new(wait).poll(context) {
                return Poll::Ready(arrived.is_ok());
            }
        }
        Poll::Pending
    })
    .await
}

/// Builds the response. Clients derive each message's receipt handle from its header.
fn reply(request: &RemotingCommand, pop: &PopRequest<'_>, found: Found) -> Reply {
    let kind = if found.is_retry || message::topic::is_retry(pop.topic) { 1 } else { 0 };
    let by_queue = |write: &dyn Fn(&[u64]) -> String| {
        let lines = found.offsets.iter().map(|(id, all)| format!("{kind} {id} {}", write(all)));
        Some(lines.collect::<Vec<_>>().join(";"))
    };
    let list = |all: &[u64]| all.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
    let header = PopMessageResponseHeader {
        pop_time: found.handle_ms,
        invisible_time: pop.invisible_time.as_millis() as i64,
        revive_qid: if pop.mode.is_ordered { ORDERED } else { 0 },
        rest_num: found.rest as i64,
        start_offset_info: by_queue(&|all| all[0].to_string()),
        msg_offset_info: by_queue(&list),
        // Each record contains its own redelivery count.
        order_count_info: None,
    };
    let (code, remark) = match found.count {
        0 => (ResponseCode::POLLING_TIMEOUT, "NO_MESSAGE_IN_QUEUE"),
        _ => (ResponseCode::SUCCESS, "FOUND"),
    };
    let command =
        RemotingCommand::response_to(request, code).with_header(&header).with_remark(remark);
    Reply::with_slices(command, found.records)
}

/// Waits until a message can be popped and reports that, without leasing anything.
pub(crate) async fn notify(
    cx: &PopContext<'_>,
    connection: &Connection,
    request: &RemotingCommand,
) -> HandlerResult {
    let permit = acquire_permit(cx.config, cx.pull_limiter)?;
    let header: NotificationRequestHeader = request.header()?;
    let (topic, group) = (header.topic.as_str(), header.consumer_group.as_str());
    let mode = Mode { is_ordered: header.order, attempt_id: header.attempt_id.as_deref() };
    let deadline = cx.clock.monotonic() + millis(header.poll_time).min(HOLD_MAX);
    let group_leases = cx.group_leases(topic, group);
    let has_msg = loop {
        let freed = group_leases.freed.notified();
        let (_, queues) = resolve(cx, topic, group, header.queue_id).await?;
        let mut wakeups = Wakeups::default();
        let mut has_message = peek(cx, (topic, group), &queues, mode, &mut wakeups).await;
        if let Some(retry) = retry_topic::find(cx.tables, group, topic) {
            has_message |=
                peek(cx, (&retry, group), &retry_topic::QUEUES, mode, &mut wakeups).await;
        }
        if let Some((retry, queues)) = retry_relay::unread_pull_retries(cx, group, topic) {
            has_message |=
                peek(cx, (&retry, group), &queues, retry_relay::MODE, &mut wakeups).await;
        }
        if has_message
            || cx.clock.monotonic() >= deadline
            || !hold(cx, (connection, &permit), &wakeups, freed, deadline).await
        {
            break has_message;
        }
    };
    let response = NotificationResponseHeader { has_msg, polling_full: false };
    Ok(success(request).with_header(&response).into())
}

/// Returns true if one of the queues has a message to pop. Otherwise adds the queues to `wakeups`.
async fn peek(
    cx: &PopContext<'_>,
    (topic, group): (&str, &str),
    queues: &[u32],
    mode: Mode<'_>,
    wakeups: &mut Wakeups,
) -> bool {
    let group_leases = cx.group_leases(topic, group);
    let all = group_leases.queues.lock().await;
    let (now_ms, now) = (cx.clock.now_ms(), cx.clock.monotonic());
    for id in queues {
        let queue = cx.store.queue(topic, *id);
        let offsets = cx.offsets.lock();
        let state = offsets.pop_state(topic, group, *id);
        let generation = state.map(|state| state.generation);
        // A follower serves this request too, so it must not keep a view that would become stale.
        let temporary;
        let leases = match all.get(id).filter(|it| Some(it.state().generation) == generation) {
            Some(leases) => leases,
            None => {
                let committed = offsets.get(topic, group, *id as i32);
                let next = committed.map_or(queue.min_offset().0, |offset| offset.max(0) as u64);
                let state = state.cloned().unwrap_or_else(|| PopState::new(0, next));
                temporary = Leases::restore(state, now_ms, now)
                    .limited_to(Limits::current().pop_leases_max);
                &temporary
            }
        };
        let has_new = leases.capacity(mode) > 0 && queue.max_offset().0 > leases.state().next;
        if has_new || !leases.due(mode, now, 1).is_empty() {
            return true;
        }
        wakeups.watch(queue, leases, mode);
    }
    false
}
