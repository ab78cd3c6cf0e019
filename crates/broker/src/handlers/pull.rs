//! PULL_MESSAGE (11), LITE_PULL_MESSAGE (361) and CHECK_CLIENT_CONFIG (46).

use message::record::View;
use protocol::body::CheckClientRequestBody;
use protocol::header::{PullMessageRequestHeader, PullMessageResponseHeader};
use protocol::{RemotingCommand, ResponseCode};
use remoting::{Connection, Reply};
use state::{Change, GroupOffset, queue_key};
use store::{GetResult, GetStatus, QueueHandle};

use crate::base::{HandlerResult, success};
use crate::handlers::context::Context;
use crate::handlers::mixed_pull::Read;
use crate::services::consume::positions;
use crate::services::consume::pull::{
    admit, delay_redirect, has_leader, hold, leader_id_in_route, read_or_wait, serves_for_leader,
    wait_for_heartbeat,
};
use crate::services::pop::retry_relay;
use crate::services::queues::{bytes_behind, deleted_before, find_current, find_queue};
use crate::services::quotas::read_tokens::ReadTokens;
use crate::services::quotas::throttle::{Tenant, WaitingRead};
use crate::services::subscription::{Filter, is_tag_type, unsupported};

/// Serves one pull. The connection's task has already applied any offset commit that the pull
/// carries.
pub(crate) async fn serve(
    cx: &Context,
    connection: &Connection,
    request: &RemotingCommand,
) -> HandlerResult {
    if let Some(leader) = cx.as_leader() {
        let dispatch = |group: &str, origin: &str| leader.dispatcher.start(group, origin);
        retry_relay::before_pull(&leader.pops, request, dispatch).await;
    }
    let permit = cx.acquire_pull_permit()?;
    let mut header: PullMessageRequestHeader = request.header()?;
    if !cx.is_leader()
        && !cx.config().slave_read
        && has_leader(cx.ha.as_ref())
        && !serves_for_leader(&cx.pulls, &header, request.remark.as_deref())
        || may_have_diverged(cx)
    {
        // A consumer that kept reading here would miss the messages that only the master has.
        delay_redirect(&cx.pulls, connection, &header, &permit).await;
        return Ok(redirect_to_leader(cx, &header, request));
    }
    if cx.is_leader() && cx.ha.as_ref().is_some_and(|ha| ha.election().is_some()) {
        wait_for_heartbeat(&cx.pulls, connection, &header, &permit, cx.shared.startup.at).await;
    }
    let tenant = Tenant::of(request, &header.topic, &header.consumer_group);
    let mut tokens = ReadTokens::new(&cx.throttle, tenant);
    if !cx.state().quotas.is_empty() {
        let (begun, wait_max) = (cx.clock.monotonic(), hold(&cx.config(), &header));
        let deadline = begun + wait_max.unwrap_or_default();
        let reserves = find_queue(&cx.store, &header.topic, header.queue_id)
            .is_some_and(|queue| header.queue_offset < queue.max_offset().0 as i64);
        let read = WaitingRead {
            connection,
            permit: &permit,
            deadline,
            is_final: true,
            was_delayed: false,
            reserves,
        };
        Box::pin(tokens.admit(read)).await?;
        let waited_ms = cx.clock.monotonic().since(begun).as_millis() as i64;
        header.suspend_timeout_millis = header.suspend_timeout_millis.saturating_sub(waited_ms);
    }
    let mut pull = admit(&cx.pulls, connection, &header).await?;
    if let Some(leader) = cx.as_leader() {
        leader.decommission.record_pull(connection.id(), &header);
    }
    if let Some(redirection) = redirect_after_reset(cx, &header, &pull.queue, request) {
        return Ok(redirection);
    }
    if let Some(target) = cx.pulls.rewinds.check_pull(connection, &header, &pull.queue) {
        return Box::pin(rewind(cx, &header, target, request)).await;
    }
    let followed_queue = (!cx.is_leader()).then(|| pull.queue.clone());
    let (mut result, mut code) =
        read_or_wait(&cx.pulls, connection, &header, &mut pull, &permit, &mut tokens).await?;
    // A follower can learn of its leader's lost tail while it holds the pull.
    if let Some(queue) = followed_queue
        && let Some(target) = cx.pulls.rewinds.check_pull(connection, &header, &queue)
    {
        return Box::pin(rewind(cx, &header, target, request)).await;
    }
    let read = Read { cx, connection, header: &header, permit: &permit, pull: &pull };
    let omitted = match read.is_final(&result) {
        true => 0,
        false => Box::pin(read.complete(&mut result, &mut code)).await?,
    };
    tokens.charge(omitted + result.bytes);
    if result.next_begin.0 as i64 != header.queue_offset {
        let key = queue_key(&header.topic, &header.consumer_group, header.queue_id);
        positions::record_pull(&cx.machine, key, result.next_begin.0 as i64);
    }
    let mut statistics = cx.statistics.lock();
    match code {
        ResponseCode::SUCCESS => {
            let (given, now) = ((result.count, result.bytes), cx.clock.monotonic());
            statistics.record_delivery(&header.consumer_group, &header.topic, given, now);
        }
        _ => statistics.record_miss(),
    }
    drop(statistics);
    let from = suggested(cx, &header, &result);
    Ok(reply(request, result, code, from))
}

/// Returns true if the master may have other messages at the last offsets of this slave.
pub(crate) fn may_have_diverged(cx: &Context) -> bool {
    !cx.is_leader() && cx.ha.as_ref().is_some_and(ha::Ha::may_have_diverged)
}

/// Returns the response that makes the consumer repeat its pull on the master. The offsets are
/// required, because the Go client restarts at offset 0 if `nextBeginOffset` is missing.
fn redirect_to_leader(
    cx: &Context,
    header: &PullMessageRequestHeader,
    request: &RemotingCommand,
) -> Reply {
    let from = header.queue_offset;
    let queue = find_queue(&cx.store, &header.topic, header.queue_id);
    let unchanged = PullMessageResponseHeader {
        suggest_which_broker_id: leader_id_in_route(&cx.pulls, header),
        next_begin_offset: from,
        min_offset: queue
            .as_ref()
            .map_or(from, |it| from.min(cx.history().first_offset(it) as i64)),
        max_offset: queue.as_ref().map_or(from, |it| from.max(it.max_offset().0 as i64)),
    };
    let remark = match may_have_diverged(cx) {
        true => "this broker is a replaced master, and has not reached its successor yet",
        false => "this broker is a slave and its master is available; see slaveReadEnable",
    };
    let response = RemotingCommand::response_to(request, ResponseCode::PULL_RETRY_IMMEDIATELY);
    response.with_header(&unchanged).with_remark(remark).into()
}

/// Returns the response that moves a consumer back from an offset in a lost tail.
async fn rewind(
    cx: &Context,
    header: &PullMessageRequestHeader,
    target: i64,
    request: &RemotingCommand,
) -> HandlerResult {
    let PullMessageRequestHeader { topic, consumer_group: group, queue_id, queue_offset, .. } =
        header;
    let queue = find_current(cx, topic, *queue_id).await?;
    let first = queue.as_ref().map_or(0, |queue| deleted_before(cx, queue) as i64);
    let end = first.max(queue.map_or(0, |queue| queue.max_offset().0 as i64));
    let target = target.clamp(first, end);
    tracing::info!(
        topic,
        group,
        queue_id,
        queue_offset,
        target,
        "moved a consumer back after a lost tail"
    );
    cx.clients.notify_after_move(group, cx.clock.monotonic());
    let offsets = PullMessageResponseHeader {
        next_begin_offset: target,
        min_offset: first,
        max_offset: end,
        suggest_which_broker_id: 0,
    };
    let moved = RemotingCommand::response_to(request, ResponseCode::PULL_OFFSET_MOVED);
    Ok(moved.with_header(&offsets).with_remark("OFFSET_IN_LOST_TAIL").into())
}

/// Ends the queue's pending offset reset, if any. Returns PULL_OFFSET_MOVED unless the consumer
/// already pulls from the new offset.
///
/// A pull that was held during the reset is not redirected. A notified consumer has abandoned that
/// pull, and the Java client would apply the reset a second time.
fn redirect_after_reset(
    cx: &Context,
    header: &PullMessageRequestHeader,
    queue: &QueueHandle,
    request: &RemotingCommand,
) -> Option<Reply> {
    let (topic, group) = (&header.topic, &header.consumer_group);
    let log = &cx.as_leader()?.log;
    let target = positions::take_reset(&cx.machine, topic, group, header.queue_id)?;
    cx.pulls.rewinds.trust_group((topic, group, header.queue_id), target);
    let end = Change::EndReset(GroupOffset::new(topic, group, header.queue_id, target));
    if log.queue(end).is_err() {
        cx.machine.local.lock().redirected.clear();
    }
    // Each broadcast consumer has its own offsets, so redirecting one of them would be arbitrary.
    if target == header.queue_offset || cx.clients.consumers().is_broadcasting(group) {
        return None;
    }
    let moved = PullMessageResponseHeader {
        suggest_which_broker_id: 0,
        next_begin_offset: target,
        min_offset: cx.history().first_offset(queue) as i64,
        max_offset: queue.max_offset().0 as i64,
    };
    let response = RemotingCommand::response_to(request, ResponseCode::PULL_OFFSET_MOVED);
    Some(response.with_header(&moved).with_remark("OFFSET_RESET").into())
}

/// Returns the broker ID that the consumer should pull from next. With `slaveReadEnable`, a
/// consumer that reads data too old to be in memory is redirected to a slave. A consumer that
/// reaches a lost message is redirected to the master.
fn suggested(cx: &Context, header: &PullMessageRequestHeader, result: &GetResult) -> i64 {
    if result.status == GetStatus::MessageWasRemoving && !cx.is_leader() {
        return leader_id_in_route(&cx.pulls, header);
    }
    if !cx.config().slave_read || result.status == GetStatus::MessageWasRemoving {
        return 0;
    }
    let first = result.messages.first().and_then(|record| View::parse(record).ok());
    let behind = first.map_or(0, |first| bytes_behind(&cx.store, first.physical_offset));
    let group = cx.tables.group(&header.consumer_group);
    let (slow, usual) =
        group.map_or((1, 0), |group| (group.which_broker_when_consume_slowly, group.broker_id));
    if behind > cx.config().young_queue_bytes_max { slow } else { usual }
}

fn remark_of(status: GetStatus) -> &'static str {
    match status {
        GetStatus::Found => "FOUND",
        GetStatus::NoMatchedLogicQueue => "NO_MATCHED_LOGIC_QUEUE",
        GetStatus::NoMessageInQueue => "NO_MESSAGE_IN_QUEUE",
        GetStatus::OffsetTooSmall => "OFFSET_TOO_SMALL",
        GetStatus::OffsetOverflowOne => "OFFSET_OVERFLOW_ONE",
        GetStatus::OffsetOverflowBadly => "OFFSET_OVERFLOW_BADLY",
        GetStatus::NoMatchedMessage => "NO_MATCHED_MESSAGE",
        GetStatus::MessageWasRemoving => "MESSAGE_WAS_REMOVING",
        GetStatus::OffsetFoundNull => "OFFSET_FOUND_NULL",
        GetStatus::ReadFailed => "READ_FAILED",
    }
}

/// Builds the response, whose body references the log without copying. All four header fields are
/// always set, because the Java client dereferences them without a null check.
fn reply(
    request: &RemotingCommand,
    result: GetResult,
    code: ResponseCode,
    suggest_which_broker_id: i64,
) -> Reply {
    let header = PullMessageResponseHeader {
        suggest_which_broker_id,
        next_begin_offset: result.next_begin.0 as i64,
        min_offset: result.min_offset.0 as i64,
        max_offset: result.max_offset.0 as i64,
    };
    let command = RemotingCommand::response_to(request, code)
        .with_header(&header)
        .with_remark(remark_of(result.status));
    Reply::with_slices(command, result.messages)
}

/// Serves CHECK_CLIENT_CONFIG (46), with which a consumer validates a non-tag filter expression
/// before it starts.
pub(crate) fn check_client_config(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let data = CheckClientRequestBody::decode(&request.body)?.subscription_data;
    if !is_tag_type(Some(&data.expression_type)) {
        if !cx.config().property_filter {
            return Err(unsupported(&data.expression_type));
        }
        Filter::parse(Some(&data.expression_type), &data.sub_string)?;
    }
    Ok(success(request).into())
}
