//! The calls about received messages, and the return of leases.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use message::topic;
use protocol::header::{
    AckMessageRequestHeader, ChangeInvisibleTimeRequestHeader, ChangeInvisibleTimeResponseHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use runtime::sync::yield_now;

use super::names;
use super::settings::{INVISIBLE_MAX, retry_delays};
use crate::ack_batches::{ORDERED, body_of};
use crate::call::{Call, Failure, Repeat, Target, malformed, status_of, unless_unavailable};
use crate::handles::{NODE_PUSH_PREFIX, ReceiptHandle};
use crate::proto::{
    AckEntry, AckMessageRequest, AckMessageResponse, AckResult, ChangeInvisibleRequest,
    ChangeInvisibleResponse, Code, DeadLetterRequest, Resource, Status, StatusResponse, Time,
};
use crate::renewals::Lease;

/// The time in which a terminating consumer can still acknowledge its messages.
pub(super) const TERMINATION_GRACE: Duration = Duration::from_secs(1);
/// The maximum number of acknowledgements in one request.
const ENTRIES_MAX: usize = 512;
/// The time limit for a batch of acknowledgements.
const BATCH_TIMEOUT: Duration = Duration::from_secs(1);
/// The time limit for renewing or returning one lease.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of leases that one connection renews or returns concurrently.
const CHANGES_MAX: usize = 128;

/// Whether a change of the invisible time keeps the delivery in the message's attempt count.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Delivery {
    Counted,
    Uncounted,
}

/// The leases to which a change of the invisible time applies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Any,
    /// The leases of a push consumer, unless it has requested a retry, possibly at another node.
    Renewed,
}

/// Acknowledges messages. A repeated acknowledgement succeeds.
pub(super) async fn acknowledge(
    call: &Call<'_>,
    request: AckMessageRequest,
) -> Result<AckMessageResponse, Status> {
    let AckMessageRequest { group, topic, entries } = request;
    if !(1..=ENTRIES_MAX).contains(&entries.len()) {
        let cause = format!("a request must contain 1 to {ENTRIES_MAX} acknowledgements");
        return Err(Status::new(Code::BAD_REQUEST, cause));
    }
    let (group, topic) = (group.as_ref(), topic.as_ref());
    let acknowledge = |AckEntry { message_id, receipt_handle }| async move {
        let status = end(call, (group, topic, &receipt_handle), RequestCode::ACK_MESSAGE).await;
        let status = Some(status.err().unwrap_or_else(Status::ok));
        AckResult { message_id, receipt_handle, status }
    };
    let entries = join_all(entries.into_iter().map(acknowledge)).await;
    let status = Status::of_entries(entries.iter().filter_map(|entry| entry.status.as_ref()));
    Ok(AckMessageResponse { status: Some(status), entries })
}

/// Moves a message to its group's dead letter topic. A repeated request succeeds.
pub(super) async fn dead_letter(
    call: &Call<'_>,
    request: DeadLetterRequest,
) -> Result<StatusResponse, Status> {
    let named = (request.group.as_ref(), request.topic.as_ref(), &*request.receipt_handle);
    end(call, named, RequestCode::DEAD_LETTER_POPPED).await?;
    Ok(StatusResponse { status: Some(Status::ok()) })
}

/// Changes the invisible time of a message. The response always has a handle, because the Python
/// SDK stores the handle even after an error.
pub(super) async fn change_invisible(
    call: &Call<'_>,
    request: ChangeInvisibleRequest,
) -> Result<ChangeInvisibleResponse, Status> {
    let changing = async {
        let lease =
            parse((request.group.as_ref(), request.topic.as_ref(), &request.receipt_handle))?;
        let mut invisible = invisible_time(request.invisible.as_ref())?;
        call.link.endpoint.renewals.remove(&call.key(), &lease);
        // The push consumer of the Node.js SDK requests a thousandth of its group's retry delay.
        if request.receipt_handle.starts_with(NODE_PUSH_PREFIX) && !request.suspend {
            invisible = retry_delay(call, &lease).await.unwrap_or(invisible);
        }
        let delivery = if request.suspend { Delivery::Uncounted } else { Delivery::Counted };
        change(call, &lease, invisible, delivery, Scope::Any).await
    };
    let (status, receipt_handle) = match changing.await {
        Ok(handle) => (Status::ok(), handle.to_string()),
        Err(status) => (status, request.receipt_handle),
    };
    Ok(ChangeInvisibleResponse { status: Some(status), receipt_handle })
}

/// Returns the group's delay before the next delivery of a message, if the group's settings are known.
async fn retry_delay(call: &Call<'_>, lease: &Lease) -> Option<Duration> {
    let target = Target { topic: &lease.topic, broker: &lease.handle.broker_name };
    let speed = call.link.endpoint.host.speed();
    let delays = retry_delays(&*call.group(target, &lease.group).await.ok()?, speed);
    delays.get(lease.handle.retries as usize).or(delays.last()).copied()
}

/// Validates the invisible time of a request.
pub(super) fn invisible_time(time: Option<&Time>) -> Result<Duration, Status> {
    let time = time.filter(|it| it.seconds >= 0 && it.nanos >= 0);
    let time = time.map(|it| Duration::from_millis(it.to_ms())).filter(|it| *it <= INVISIBLE_MAX);
    time.ok_or_else(|| {
        Status::new(
            Code::ILLEGAL_INVISIBLE_TIME,
            "the invisible time must be between 0 and 12 hours",
        )
    })
}

/// The group, topic and receipt handle in a request.
type Named<'a> = (Option<&'a Resource>, Option<&'a Resource>, &'a str);

/// Returns the lease that a request names.
fn parse((group, topic, handle): Named<'_>) -> Result<Lease, Status> {
    let (group, topic) = (names::group(group)?.into(), names::topic(topic)?.into());
    Ok(Lease { handle: ReceiptHandle::parse(handle)?, group, topic })
}

/// Ends a lease with an acknowledgement or a move to the dead letter topic.
async fn end(call: &Call<'_>, named: Named<'_>, code: RequestCode) -> Result<(), Status> {
    let lease = parse(named)?;
    call.link.endpoint.renewals.remove(&call.key(), &lease);
    if code == RequestCode::DEAD_LETTER_POPPED {
        let moving = Box::pin(send(call, &lease, RemotingCommand::request(code, &header(&lease))));
        return moving.await.map(drop);
    }
    if acknowledge_in_batch(call, &lease).await {
        return Ok(());
    }
    Box::pin(acknowledge_all(call, std::slice::from_ref(&lease))).await
}

/// Acknowledges a message together with the others that have just arrived. Returns false if there are
/// no others, or if the batch failed, because its response does not identify the failed entries.
async fn acknowledge_in_batch(call: &Call<'_>, lease: &Lease) -> bool {
    let batches = &call.link.ack_batches;
    let (batch, is_new) = batches.add(lease, call.login.as_ref().and_then(|it| it.access_key()));
    if is_new {
        // The connection's other new calls run first.
        yield_now().await;
        let mut is_confirmed = false;
        let leases = batches.close(&batch);
        if leases.len() > 1 {
            runtime::sometimes!("grpc: acknowledgements were combined");
            // The other callers may have earlier deadlines.
            let call =
                Call { deadline: call.deadline.min(call.now() + BATCH_TIMEOUT), ..call.clone() };
            is_confirmed = Box::pin(acknowledge_all(&call, &leases)).await.is_ok();
        }
        batch.finish(is_confirmed);
    }
    batch.is_confirmed().await
}

/// Acknowledges one or more leases with the same destination.
async fn acknowledge_all(call: &Call<'_>, leases: &[Lease]) -> Result<(), Status> {
    let target = target_of(call, &leases[0]).await?;
    let attempt = || try_acknowledge(call, target, leases);
    check_response(call.retry(target, Repeat::Always, attempt).await?).map(drop)
}

/// Makes one attempt of [`acknowledge_all`].
async fn try_acknowledge(
    call: &Call<'_>,
    target: Target<'_>,
    leases: &[Lease],
) -> Result<RemotingCommand, Failure> {
    let host = call.typed(target, |caller| caller.check_consume(target.topic, &leases[0].group));
    let typed = host.and_then(|host| match leases {
        [lease] => host.acknowledge(storing_topic(lease), lease.group.clone(), &lease.handle),
        _ => host.acknowledge_batch(body_of(leases).acks),
    });
    if let Some(typed) = typed {
        return unless_unavailable(call.complete(typed).await?);
    }
    let request = match leases {
        [lease] => RemotingCommand::request(RequestCode::ACK_MESSAGE, &header(lease)),
        _ => RemotingCommand::request_without_header(RequestCode::BATCH_ACK_MESSAGE)
            .with_body(body_of(leases).encode()),
    };
    Box::pin(call.attempt(target, call.authorize(request)?)).await
}

/// Sets the remaining invisible time, and returns the valid handle.
pub(super) async fn change(
    call: &Call<'_>,
    lease: &Lease,
    invisible: Duration,
    delivery: Delivery,
    scope: Scope,
) -> Result<ReceiptHandle, Status> {
    let AckMessageRequestHeader { consumer_group, topic, queue_id, extra_info, offset } =
        header(lease);
    let invisible_time = invisible.as_millis() as i64;
    let header = ChangeInvisibleTimeRequestHeader {
        consumer_group,
        topic,
        queue_id,
        extra_info,
        offset,
        invisible_time,
    };
    let mut request = RemotingCommand::request(RequestCode::CHANGE_MESSAGE_INVISIBLETIME, &header);
    request.ext_fields.insert(ChangeInvisibleTimeRequestHeader::KEEP_HANDLE, "true");
    if delivery == Delivery::Uncounted {
        request.ext_fields.insert(ChangeInvisibleTimeRequestHeader::SUSPEND, "true");
    }
    if scope == Scope::Renewed {
        request.ext_fields.insert(ChangeInvisibleTimeRequestHeader::IF_RENEWED, "true");
    }
    let response = send(call, lease, request).await?;
    // A broker of an earlier version replaces the handle.
    let changed: ChangeInvisibleTimeResponseHeader = response.header().map_err(malformed)?;
    Ok(ReceiptHandle { pop_time: changed.pop_time, ..lease.handle.clone() })
}

/// Returns the fields that identify a lease in a remoting request.
fn header(lease: &Lease) -> AckMessageRequestHeader {
    let Lease { handle, group, .. } = lease;
    let revive_queue_id = if handle.is_ordered { ORDERED } else { 0 };
    AckMessageRequestHeader {
        consumer_group: group.to_string(),
        topic: storing_topic(lease).to_string(),
        queue_id: handle.queue_id,
        extra_info: format!("0 {} 0 {revive_queue_id}", handle.pop_time),
        offset: handle.offset,
    }
}

/// Returns the topic that stores a leased message.
fn storing_topic(Lease { handle, group, topic }: &Lease) -> Arc<str> {
    if handle.is_retry { topic::pop_retry(group, topic).into() } else { topic.clone() }
}

async fn target_of<'a>(call: &Call<'_>, lease: &'a Lease) -> Result<Target<'a>, Status> {
    call.target(&lease.topic, &lease.handle.broker_name, Code::INVALID_RECEIPT_HANDLE).await
}

/// Sends a request about a lease.
pub(super) async fn send(
    call: &Call<'_>,
    lease: &Lease,
    request: RemotingCommand,
) -> Result<RemotingCommand, Status> {
    check_response(call.request(target_of(call, lease).await?, request, Repeat::Always).await?)
}

/// Checks the response to a request about a lease. The SDKs repeat such a request forever unless it
/// fails with INVALID_RECEIPT_HANDLE, so every permanent failure has that code.
fn check_response(response: RemotingCommand) -> Result<RemotingCommand, Status> {
    let invalid = Code::INVALID_RECEIPT_HANDLE;
    match response.response_code() {
        ResponseCode::SUCCESS => Ok(response),
        ResponseCode::NO_MESSAGE
        | ResponseCode::MESSAGE_ILLEGAL
        | ResponseCode::TOPIC_NOT_EXIST => Err(Status { code: invalid.0, ..status_of(&response) }),
        _ => Err(status_of(&response)),
    }
}

/// Makes unprocessed messages visible after `delay`, without counting their delivery as an attempt.
/// A lease that cannot be returned expires instead.
pub(super) async fn give_back(call: &Call<'_>, leases: Vec<Lease>, delay: Duration, scope: Scope) {
    let call = &call.with_timeout(CHANGE_TIMEOUT);
    let give_back = |lease| async move {
        if let Err(status) = change(call, &lease, delay, Delivery::Uncounted, scope).await {
            tracing::debug!(%status, "failed to return a message; its lease will expire");
        }
    };
    run_limited(leases.into_iter().map(give_back).collect()).await;
}

/// Runs `futures`, at most [`CHANGES_MAX`] at a time.
pub(super) async fn run_limited<F: Future<Output = ()>>(futures: Vec<F>) {
    let mut running = FuturesUnordered::new();
    for future in futures {
        if running.len() == CHANGES_MAX {
            running.next().await;
        }
        running.push(future);
    }
    while running.next().await.is_some() {}
}
