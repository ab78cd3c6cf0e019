//! Sends one pop to a broker's leader.
//!
//! A pop is a typed call if the host is the leader, and otherwise an extended pop if the leader
//! offers those. Only these two kinds can be cancelled, so only they may wait for messages. The
//! remaining kind is a *plain pop*, which every version serves and followers forward.

use std::sync::Arc;
use std::time::Duration;

use acl::Credentials;
use protocol::body::Quota;
use protocol::header::{
    NotificationRequestHeader, PopMessageRequestHeader, PopMessageResponseHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::Connection;
use runtime::sync::{Either, race};

use crate::call::{Call, Failure, Target, malformed, unless_unavailable};
use crate::host::Leader;
use crate::routes;
use crate::typed::{PopOutcome, TypedPop};

/// The maximum number of messages in a response.
pub(super) const COUNT_MAX: i32 = 128;
/// RocketMQ's limit, which applies to plain pops and to FIFO groups.
pub(super) const PLAIN_COUNT_MAX: i32 = 32;
/// The time that a broker has for a request, in addition to any wait.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The waits for a pop's response after each cancellation, in ms. A cancellation can overtake its
/// pop at the broker, so it is repeated.
const CANCELLATION_WAITS_MS: [u64; 3] = [50, 450, 2_500];

/// Sends a pop. Returns `None` if the pop has a poll time, but the leader serves only plain pops.
pub(super) async fn send(
    call: &Call<'_>,
    target: Target<'_>,
    pop: &Arc<TypedPop>,
) -> Result<Option<PopOutcome>, Failure> {
    let header = &pop.header;
    let host =
        call.typed(target, |caller| caller.check_consume(&header.topic, &header.consumer_group));
    let Some(typed) = host.and_then(|host| host.pop(pop.clone())) else {
        return Box::pin(request(call, target, pop)).await;
    };
    match call.complete(typed).await.inspect_err(|_| pop.cancelled.stop())? {
        PopOutcome::Refused(response) => outcome_of(unless_unavailable(*response)?).map(Some),
        outcome => Ok(Some(outcome)),
    }
}

/// Sends a pop as a remoting request.
async fn request(
    call: &Call<'_>,
    target: Target<'_>,
    pop: &TypedPop,
) -> Result<Option<PopOutcome>, Failure> {
    let waits = pop.header.poll_time > 0;
    if (waits || pop.header.max_msg_nums > PLAIN_COUNT_MAX)
        && let Some(Leader::At(address)) = call.leader(target, routes::AGE_MAX)
        && let Some((connection, id)) = call.link.pop_hints.extended(&address)
    {
        match request_extended(call, target, pop, address, &connection, id).await {
            // The node may have become a follower.
            Err(Failure::Unavailable(_)) => {}
            response => return outcome_of(response?).map(Some),
        }
    }
    if waits {
        return Ok(None);
    }
    let max_msg_nums = pop.header.max_msg_nums.min(PLAIN_COUNT_MAX);
    let request = encode(pop, &PopMessageRequestHeader { max_msg_nums, ..pop.header.clone() });
    let call = call.with_timeout(RESPONSE_TIMEOUT);
    outcome_of(call.attempt(target, call.authorize(request)?).await?).map(Some)
}

/// Sends an extended pop with the poll ID `id`, and passes a cancellation to the leader.
async fn request_extended(
    call: &Call<'_>,
    target: Target<'_>,
    pop: &TypedPop,
    address: String,
    connection: &Connection,
    id: u64,
) -> Result<RemotingCommand, Failure> {
    runtime::sometimes!("grpc: an extended pop was sent to another node");
    let mut request = encode(pop, &pop.header);
    request.ext_fields.insert(PopMessageRequestHeader::POLL_ID, id.to_string());
    let request = call.authorize(request)?;
    // A revocation cancels the pop, and the account may no longer exist at that time.
    let mut credentials = None;
    call.check(RequestCode::POP_MESSAGE, |caller| {
        credentials = caller.credentials();
        Ok(())
    })?;
    // A closed connection has already ended the pop.
    let cancel = || _ = connection.oneway(cancellation(&pop.header, id, credentials.as_ref()));
    let abandoned = async {
        pop.cancelled.stopped().await;
        for ms in CANCELLATION_WAITS_MS {
            cancel();
            call.link.endpoint.clock.sleep(Duration::from_millis(ms)).await;
        }
    };
    match race(call.attempt_at(Some(Leader::At(address)), target, request), abandoned).await {
        Either::Left(Err(unknown @ Failure::Unknown(_))) => {
            // The pop may still be waiting, although its response would be discarded.
            cancel();
            Err(unknown)
        }
        Either::Left(response) => response,
        Either::Right(()) => Err(Failure::Unknown("a cancelled pop did not end".to_owned())),
    }
}

fn encode(pop: &TypedPop, header: &PopMessageRequestHeader) -> RemotingCommand {
    let mut request = RemotingCommand::request(RequestCode::POP_MESSAGE, header);
    let fields = &mut request.ext_fields;
    let timeout = pop.response_timeout.as_millis();
    fields.insert(PopMessageRequestHeader::RESPONSE_TIMEOUT, timeout.to_string());
    fields.insert(PopMessageRequestHeader::CLIENT_ID, &pop.client);
    fields.insert(PopMessageRequestHeader::AUTO_RENEW, pop.auto_renew.to_string());
    fields.insert(PopMessageRequestHeader::BYTES_MAX, pop.bytes_max.to_string());
    if let Some(age_ms) = pop.group_age_ms {
        fields.insert(PopMessageRequestHeader::GROUP_AGE, age_ms.to_string());
    }
    if pop.is_repeatable {
        fields.insert(Quota::WAIT_FIELD, "0");
    }
    if pop.was_delayed {
        fields.insert(Quota::DELAYED_FIELD, "true");
    }
    request
}

/// Returns the request that cancels the pop with the poll ID `id`.
fn cancellation(
    pop: &PopMessageRequestHeader,
    id: u64,
    credentials: Option<&Credentials>,
) -> RemotingCommand {
    let header = NotificationRequestHeader {
        consumer_group: pop.consumer_group.clone(),
        topic: pop.topic.clone(),
        ..NotificationRequestHeader::default()
    };
    let mut request = RemotingCommand::request(RequestCode::NOTIFICATION, &header);
    request.ext_fields.insert(PopMessageRequestHeader::CANCELLED_POLL_ID, id.to_string());
    if let Some(credentials) = credentials {
        credentials.sign(&mut request);
    }
    request
}

fn outcome_of(response: RemotingCommand) -> Result<PopOutcome, Failure> {
    Ok(match response.response_code() {
        ResponseCode::SUCCESS => {
            let PopMessageResponseHeader { pop_time, .. } = response.header().map_err(malformed)?;
            PopOutcome::Leased { records: vec![response.body], pop_time }
        }
        ResponseCode::POLLING_TIMEOUT => {
            let len = response.ext_fields.get(PopMessageResponseHeader::BYTES_NEEDED);
            len.and_then(|len| len.parse().ok()).map_or(PopOutcome::Empty, PopOutcome::TooLong)
        }
        _ => PopOutcome::Refused(Box::new(response)),
    })
}
