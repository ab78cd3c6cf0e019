//! QUERY_CONSUMER_OFFSET (14), UPDATE_CONSUMER_OFFSET (15), GET_ALL_CONSUMER_OFFSET (43) and
//! GET_ALL_DELAY_OFFSET (45).

use std::time::Duration;

use protocol::body::ConsumeFromWhere;
use protocol::header::{
    COMMIT_DISCARDED_REMARK, QueryConsumerOffsetRequestHeader, QueryConsumerOffsetResponseHeader,
    UpdateConsumerOffsetRequestHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, Reply};
use state::queue_key;

use crate::base::response::RETRY_AFTER_OVERLOAD_MS;
use crate::base::{HandlerResult, Refusal, success};
use crate::handlers::context::Context;
use crate::handlers::pull::may_have_diverged;
use crate::services::cluster::forward::forwarded_at;
use crate::services::consume::commit::{self, QUERY_WAIT_MAX};
use crate::services::consume::first_offsets::StartAtEnd;
use crate::services::consume::new_groups::{is_first_message_recent, must_read_all};
use crate::services::queues::{find_recovered_within, first_offset};

/// Maximum time that a new group's offset query waits for its queue to be recovered after a
/// restart. No client waits longer for a response.
const NEW_GROUP_WAIT_MAX: Duration = Duration::from_secs(30);

/// Returns true for an offset query with a valid header. A malformed query receives its error,
/// because no repetition can succeed.
pub(crate) fn is_valid_query(request: &RemotingCommand) -> bool {
    request.request_code() == RequestCode::QUERY_CONSUMER_OFFSET
        && request.header::<QueryConsumerOffsetRequestHeader>().is_ok()
}

/// Returns true if a valid offset query may receive `response`, and otherwise logs the response.
pub(crate) fn may_respond(response: &RemotingCommand) -> bool {
    let is_allowed = RequestCode::QUERY_CONSUMER_OFFSET.allows_response(response.response_code());
    if !is_allowed {
        runtime::sometimes!("broker: an offset query received no response");
        tracing::debug!(cause = response.remark, "failed to serve an offset query; not responding");
    }
    is_allowed
}

/// Returns a group's committed offset in a queue. The client receives only the errors that
/// [`may_respond`] accepts.
pub(crate) async fn query(
    cx: &Context,
    connection: &Connection,
    request: &RemotingCommand,
) -> HandlerResult {
    let header: QueryConsumerOffsetRequestHeader = request.header()?;
    cx.tables.wait_until_ready().await?;
    if may_have_diverged(cx) {
        return Err(Refusal::unavailable("this replaced master may have offsets of a lost tail"));
    }
    let deadline = cx.clock.monotonic() + QUERY_WAIT_MAX;
    if let Some(log) = &cx.tables.log
        && let Some(ticket) =
            log.unapplied_commit(&header.topic, &header.consumer_group, header.queue_id)
    {
        // If the commit is stuck, the older offset is correct.
        let _ = log.catch_up_to(ticket, deadline).await;
    }
    let committed = cx.machine.offset(&header.topic, &header.consumer_group, header.queue_id);
    let queue = (header.topic.as_str(), header.consumer_group.as_str(), header.queue_id);
    let offset = match committed {
        Some(offset) => offset.min(cx.pulls.rewinds.highest_start(queue)),
        None => start_queue(cx, connection, request, &header).await?.ok_or_else(|| {
            let remark = "Not found, V3_0_6_SNAPSHOT maybe this group consumer boot first";
            Refusal::new(ResponseCode::QUERY_NOT_FOUND, remark)
        })?,
    };
    Ok(success(request).with_header(&QueryConsumerOffsetResponseHeader { offset }).into())
}

/// Like [`starting_offset`], but first commits the offsets of a new group that starts at the end.
async fn start_queue(
    cx: &Context,
    connection: &Connection,
    request: &RemotingCommand,
    header: &QueryConsumerOffsetRequestHeader,
) -> Result<Option<i64>, Refusal> {
    let (topic, group) = (header.topic.as_str(), header.consumer_group.as_str());
    let is_first_query = !cx.pulls.new_groups.contains(topic, group);
    let start = starting_offset(cx, connection, header).await?;
    // A query for a recent queue commits nothing for that queue, so it must not visit all others again.
    let is_due = is_first_query || start.is_none();
    let at_end = start_at_end(cx, connection, request, header).filter(|_| is_due);
    let mut committed = Ok(());
    if let Some(at_end) = at_end.filter(|_| !cx.state().offsets.has_any(topic, group)) {
        committed = at_end.commit(&cx.pulls).await;
    }
    // A stalled log does not delay a consumer that has a backlog to read.
    let highest = cx.pulls.rewinds.highest_start((topic, group, header.queue_id));
    match cx.machine.offset(topic, group, header.queue_id).map(|it| it.min(highest)).or(start) {
        None => committed.map(|()| None),
        start => Ok(start),
    }
}

/// Returns the queues that the sender of a query is known to start at the end.
fn start_at_end<'a>(
    cx: &Context,
    connection: &Connection,
    request: &RemotingCommand,
    header: &'a QueryConsumerOffsetRequestHeader,
) -> Option<StartAtEnd<'a>> {
    let (topic, group) = (header.topic.as_str(), header.consumer_group.as_str());
    let is_exact = header.set_zero_if_not_found == Some(false);
    let queue_count = match request.ext_fields.get(QueryConsumerOffsetRequestHeader::START_AT_END) {
        Some(count) => count.parse().ok()?,
        None => {
            let is_known = cx.clients.consumers().starts_at_end(group, topic, connection.id());
            (is_known && !is_exact && cx.is_leader()).then_some(u32::MAX)?
        }
    };
    (!message::topic::is_retry(topic)).then_some(StartAtEnd { topic, group, queue_count, is_exact })
}

/// Returns the offset at which a group without a committed offset must start, or `None` if the
/// consumer's own policy applies.
///
/// # Errors
/// Returns an error if the queue is not recovered in time, or if this replica lacks its first
/// messages.
async fn starting_offset(
    cx: &Context,
    connection: &Connection,
    header: &QueryConsumerOffsetRequestHeader,
) -> Result<Option<i64>, Refusal> {
    let (topic, group) = (&header.topic, &header.consumer_group);
    let skippable = cx.pulls.new_groups.skippable_before(topic, group, cx);
    // The client searches by time only if the query finds nothing.
    let start = cx.clients.consumers().consume_mode(group).map(|mode| mode.consume_from_where);
    let starts_at_time =
        start == Some(ConsumeFromWhere::Timestamp) && !message::topic::is_retry(topic);
    let is_exact = starts_at_time || header.set_zero_if_not_found == Some(false);
    if is_exact && skippable == u64::MAX {
        return Ok(None);
    }
    let finding = find_recovered_within(cx, &header.topic, header.queue_id, NEW_GROUP_WAIT_MAX);
    let ended =
        || Refusal::unavailable("the broker is shutting down and has not recovered the queue");
    let found = tokio::select! {
        biased;
        found = finding => found,
        () = cx.draining.stopped() => Err(ended()),
        _ = connection.closed() => Err(ended()),
    };
    let Some(queue) = found? else { return Ok(Some(0)) };
    let from_first = must_read_all(cx, &queue, skippable).await
        || !is_exact && is_first_message_recent(cx, &queue).await;
    from_first.then(|| first_offset(cx, &queue).map(|first| first as i64)).transpose()
}

/// Queues the commit in `request`, and returns a future for the response.
pub(crate) fn begin_commit(
    cx: &Context,
    connection: &Connection,
    request: &RemotingCommand,
) -> Result<impl Future<Output = Result<RemotingCommand, Refusal>> + use<>, Refusal> {
    let header: UpdateConsumerOffsetRequestHeader = request.header()?;
    let (id, offset) = (header.queue_id, header.commit_offset);
    if !cx.is_ready() && forwarded_at(request).is_some() {
        // A reset may not be applied yet. The follower retries after this response.
        return Err(Refusal::unavailable("the new leader has not applied its log yet"));
    }
    if let Some(position) = forwarded_at(request)
        && cx
            .state()
            .offsets
            .fences
            .rejects(&queue_key(&header.topic, &header.consumer_group, id).0, position)
    {
        let remark = "the commit was not stored, because it may precede a reset or a deletion";
        return Err(Refusal::busy(remark.to_owned(), RETRY_AFTER_OVERLOAD_MS));
    }
    let ticket =
        commit::queue(&cx.pulls, connection, (&header.topic, &header.consumer_group, id), offset)?;
    let (log, machine, reply) = (cx.tables.log.clone(), cx.machine.clone(), success(request));
    let deadline = cx.clock.monotonic() + cx.ack_timeout();
    let is_replaced = ticket.is_none() && cx.ha.as_ref().is_some_and(ha::Ha::is_recently_replaced);
    Ok(async move {
        // The client expects a master's guarantee, but the new master does not have the commit yet.
        if is_replaced {
            let remark = "the outcome is unknown: this broker is no longer the master";
            return Err(Refusal::system(remark.to_owned()));
        }
        if let Some((log, ticket)) = log.zip(ticket) {
            log.wait_until(ticket, deadline).await?.confirm(&log)?;
        }
        // As in RocketMQ 5, a discarded commit is not an error. mqadmin commits before each reset
        // of a single queue, and an error would abort the command.
        Ok(match machine.state().offsets.pending_reset(&header.topic, &header.consumer_group, id) {
            Some(target) if target != offset => reply.with_remark(COMMIT_DISCARDED_REMARK),
            _ => reply,
        })
    })
}

/// Applies an offset commit that the connection's task left to the ordinary path.
pub(crate) async fn update(
    cx: &Context,
    connection: &Connection,
    request: &RemotingCommand,
) -> HandlerResult {
    let reply = begin_commit(cx, connection, request)?;
    Ok(if request.is_oneway() { success(request) } else { reply.await? }.into())
}

/// Returns all committed offsets. Slaves use this request to replicate them.
pub(crate) fn all(cx: &Context, request: &RemotingCommand) -> Reply {
    let table = cx.state().offsets.to_json();
    success(request).with_body(table).into()
}

/// Returns the progress of the delay levels. Slaves use this request to replicate it.
pub(crate) fn delays(cx: &Context, request: &RemotingCommand) -> Reply {
    success(request).with_body(cx.state().delays.to_json()).into()
}
