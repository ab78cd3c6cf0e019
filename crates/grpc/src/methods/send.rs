//! SendMessage and RecallMessage.

use std::time::Duration;

use bytes::Bytes;
use message::{SysFlag, TransactionType, message_id, property, topic};
use prost::encoding::{self, DecodeContext};
use protocol::body::Quota;
use protocol::header::{
    RecallMessageRequestHeader, RecallMessageResponseHeader, SendMessageRequestHeader,
    SendMessageResponseHeader,
};
use protocol::{RecallHandle, RemotingCommand, RequestCode};
use runtime::sync::{race, yield_now};

use super::request::{self, CallError};
use super::{names, registration, route};
use crate::budget::{Charge, MESSAGE_OVERHEAD, Purpose};
use crate::call::{Call, Failure, Repeat, Target, malformed, status_of, unless_unavailable};
use crate::convert::inbound::{self, Inbound};
use crate::framing::ReadError;
use crate::handles::TransactionId;
use crate::proto::{
    Code, Encoding, Message, MessageType, RecallMessageRequest, RecallMessageResponse,
    SendMessageResponse, SendResult, Status,
};
use crate::responder::GrpcStatus;
use crate::routes::{BrokerRoute, TopicRoute};
use crate::typed::{SendOutcome, TypedSend};

/// The maximum number of messages in one request.
const MESSAGES_MAX: usize = 1_024;
/// The time before the deadline at which a hold ends, so that the client receives the outcome.
const HOLD_MARGIN: Duration = Duration::from_millis(200);

/// The body of a `Message`.
#[derive(Clone, PartialEq, prost::Message)]
struct Body {
    #[prost(bytes = "bytes", tag = "4")]
    body: Bytes,
}

/// Stores the messages in order. Stores none if one is invalid, and stops at the first failure.
pub(super) async fn serve(
    call: &Call<'_>,
    request: Bytes,
    charge: &mut Charge,
) -> Result<SendMessageResponse, CallError> {
    let body_len_max = call.link.endpoint.host.body_len_max();
    let mut topic = String::new();
    let messages = validate(call, request, &mut topic, body_len_max, charge).await;
    if let Err(CallError::Status(status)) = &messages {
        call.count_rejection(&topic, status);
    }
    let messages = messages?;
    let mut entries: Vec<SendResult> = Vec::with_capacity(messages.len());
    let mut hold = None;
    for (mut message, encoding) in messages {
        let is_ok = |last: &SendResult| last.status.as_ref().is_some_and(Status::is_ok);
        let stored = match entries.last().is_none_or(is_ok) {
            true => {
                // Without memory for the wait, the send continues until the quota rejects it.
                let budget = &call.link.budget;
                let pause = hold.take().filter(|_| budget.try_move(charge, Purpose::Throttled));
                wait_for_quota(call, pause).await;
                message.body = inbound::body(message.body, encoding, body_len_max)?;
                store(call, &topic, &message, &mut hold).await
            }
            false => {
                Err(Status::new(Code::BAD_REQUEST, "not stored, because an earlier message failed"))
            }
        };
        let failure = |status| SendResult { status: Some(status), ..SendResult::default() };
        entries.push(SendResult { message_id: message.id, ..stored.unwrap_or_else(failure) });
    }
    if hold.is_some() {
        // The messages have been dropped, and all tenants share this memory.
        *charge = call.link.budget.charge(Purpose::Request);
        wait_for_quota(call, hold).await;
    }
    let status = Status::of_entries(entries.iter().filter_map(|entry| entry.status.as_ref()));
    Ok(SendMessageResponse { status: Some(status), entries })
}

/// Waits for the hold time that a broker has returned, if any.
async fn wait_for_quota(call: &Call<'_>, hold: Option<Duration>) {
    let Some(hold) = hold else { return };
    let endpoint = &call.link.endpoint;
    let left = call.deadline.since(call.now()).saturating_sub(HOLD_MARGIN);
    race(endpoint.stop.stopped(), endpoint.clock.sleep(hold.min(left))).await;
}

/// Authorizes and converts the messages, and sets `topic`. Returns each message with the encoding that
/// its body still has. The bodies of a batch stay compressed, so only the largest needs memory.
async fn validate(
    call: &Call<'_>,
    request: Bytes,
    topic: &mut String,
    body_len_max: usize,
    charge: &mut Charge,
) -> Result<Vec<(Inbound, Encoding)>, CallError> {
    let all = split(request)
        .map_err(|error| CallError::Transport(GrpcStatus::Internal, error.to_string()))?;
    let count = all.len();
    if !(1..=MESSAGES_MAX).contains(&count) {
        let cause = format!("a request must contain 1 to {MESSAGES_MAX} messages");
        return Err(Status::new(Code::BAD_REQUEST, cause).into());
    }
    let mut add =
        |len| (len == 0 || charge.try_add(len)).then_some(()).ok_or(ReadError::Overloaded);
    add((count - 1) * MESSAGE_OVERHEAD)?;
    let (mut messages, mut largest) = (Vec::with_capacity(count), 0);
    for encoded in all {
        let message = decode(encoded)?;
        match names::topic(message.topic.as_ref())? {
            name if topic.is_empty() => {
                call.check(RequestCode::SEND_MESSAGE_V2, |caller| caller.check_send(name))?;
                name.clone_into(topic);
            }
            name if name == topic => {}
            _ => {
                let cause = "all messages of a request must have the same topic";
                return Err(Status::new(Code::BAD_REQUEST, cause).into());
            }
        }
        let is_gzip = message.system.as_ref().is_some_and(|it| it.encoding() == Encoding::Gzip);
        let compressed = (is_gzip && count > 1).then(|| message.body.clone());
        let mut message = inbound::convert(message, topic, body_len_max)?;
        if is_gzip && message.body.len() > largest {
            add(2 * (message.body.len() - largest))?;
            largest = message.body.len();
        }
        if let Some(compressed) = compressed {
            message.body = compressed;
            messages.push((message, Encoding::Gzip));
            yield_now().await;
        } else {
            messages.push((message, Encoding::Identity));
        }
    }
    Ok(messages)
}

/// Returns the encoded messages of a `SendMessageRequest`, and stops above [`MESSAGES_MAX`]. A decoded
/// message can take hundreds of times the memory of its encoding, so the limits are checked first.
fn split(mut request: Bytes) -> Result<Vec<Bytes>, prost::DecodeError> {
    let mut messages = Vec::new();
    while !request.is_empty() && messages.len() <= MESSAGES_MAX {
        let context = DecodeContext::default();
        match encoding::decode_key(&mut request)? {
            (1, kind) => {
                encoding::bytes::merge_repeated(kind, &mut messages, &mut request, context)?
            }
            (tag, kind) => encoding::skip_field(kind, tag, &mut request, context)?,
        }
    }
    Ok(messages)
}

fn decode(encoded: Bytes) -> Result<Message, CallError> {
    if encoded.len() > request::LEN_MAX {
        let len = encoded.len() - request::decode::<Body>(encoded.clone())?.body.len();
        if len > request::LEN_MAX {
            let cause = format!("the message has {len} bytes besides its body");
            return Err(Status::new(Code::MESSAGE_PROPERTIES_TOO_LARGE, cause).into());
        }
    }
    request::decode(encoded)
}

/// Stores one message. Repeats an attempt only if the attempt certainly stored nothing.
async fn store(
    call: &Call<'_>,
    topic: &str,
    message: &Inbound,
    hold: &mut Option<Duration>,
) -> Result<SendResult, Status> {
    let (routes, turn) = (&call.link.endpoint.routes, call.link.sends.next());
    let mut unavailable: Vec<String> = Vec::new();
    let count = |status: &Status| call.count_rejection(topic, status);
    loop {
        let route = match routes.get(topic).await {
            Ok(route) => route,
            found => Box::pin(route::or_create(call, topic, found)).await.inspect_err(count)?,
        };
        let Some((broker, queue_id)) = select(&route, message.group.as_deref(), turn, &unavailable)
        else {
            let cause = format!("topic {topic} is not writable");
            return Err(Status::new(Code::FORBIDDEN, cause)).inspect_err(count);
        };
        let target = Target { topic, broker: &broker.name };
        let failure = match attempt(call, target, queue_id, message, hold).await {
            Err(failure @ Failure::Unavailable(_)) => failure,
            result => return Ok(result?),
        };
        unavailable.push(broker.name.clone());
        let is_untried = |it: &BrokerRoute| it.writable > 0 && !unavailable.contains(&it.name);
        if message.group.is_some() || !route.0.iter().any(is_untried) {
            unavailable.clear();
            if !call.back_off(topic).await {
                return Err(failure.into());
            }
        } else {
            routes.suspect(topic);
        }
    }
}

/// Selects a writable queue. A message group always maps to the same queue, even if its broker is
/// unavailable. Other messages are distributed in round-robin order.
fn select<'a>(
    route: &'a TopicRoute,
    group: Option<&str>,
    turn: u64,
    unavailable: &[String],
) -> Option<(&'a BrokerRoute, u32)> {
    let brokers = || route.0.iter().filter(|it| group.is_some() || !unavailable.contains(&it.name));
    let count: u64 = brokers().map(|broker| u64::from(broker.writable)).sum();
    let mut index = match group {
        Some(group) => consistent_hash(message::java_hash(group), count),
        None => turn.checked_rem(count)?,
    };
    brokers().find_map(|broker| match index.checked_sub(broker.writable.into()) {
        Some(rest) => {
            index = rest;
            None
        }
        None => Some((broker, index as u32)),
    })
}

/// Maps `hash` to one of `buckets` with the jump consistent hash of Lamping and Veach, in the variant
/// that RocketMQ's proxy uses. Message groups therefore keep their queues in a migration.
fn consistent_hash(hash: i32, buckets: u64) -> u64 {
    let (mut state, mut bucket) = (i64::from(hash) as u64, 0);
    loop {
        state = state.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
        let uniform = f64::from(((state >> 33) as i32).wrapping_add(1)) / f64::from(1_u32 << 31);
        match u64::try_from(((bucket + 1) as f64 / uniform) as i32) {
            Ok(next) if next < buckets => bucket = next,
            _ => return bucket,
        }
    }
}

/// Sends the message to one queue, once. Sets `hold` if a quota delays the response.
async fn attempt(
    call: &Call<'_>,
    target: Target<'_>,
    queue_id: u32,
    message: &Inbound,
    hold: &mut Option<Duration>,
) -> Result<SendResult, Failure> {
    let accepted = route::accepted_types(&*call.topic(target).await?);
    if !accepted.contains(&message.kind) {
        let (topic, kind) = (target.topic, message.kind);
        let cause = format!("topic {topic} accepts only {accepted:?} messages, not {kind:?}");
        let status = Status::new(Code::MESSAGE_PROPERTY_CONFLICT_WITH_TYPE, cause);
        call.count_rejection(topic, &status);
        return Err(status.into());
    }
    let is_half = message.kind == MessageType::Transaction;
    let transaction = if is_half { TransactionType::Prepared } else { TransactionType::None };
    let mut properties = message.properties.clone();
    if is_half {
        registration::add_topic(call, target.topic);
        // A header value cannot contain the separators.
        properties.extend(["\u{2}", property::PRODUCER_CLIENT_ID, "\u{1}", call.client]);
    }
    let send = TypedSend {
        topic: target.topic.to_owned(),
        queue_id: queue_id as i32,
        sys_flag: SysFlag(0).with_transaction(transaction).0 as i32,
        born_ms: message.born_ms.unwrap_or_else(|| call.link.endpoint.clock.now_ms()),
        properties,
        body: message.body.clone(),
        login: call.login.clone(),
        deadline: call.deadline,
    };
    let outcome = match call.typed(target, |caller| caller.check_send(target.topic)) {
        Some(host) => host.send(send, &call.link.tasks).await.map_err(|_| Failure::late_host())?,
        None => SendOutcome::Declined(Box::new(send)),
    };
    let mut response = match outcome {
        SendOutcome::Stored { offset_message_id, queue_id, queue_offset } => {
            return Ok(SendResult {
                status: Some(Status::ok()),
                offset: queue_offset,
                offset_message_id,
                broker_name: target.broker.to_owned(),
                queue_id,
                ..SendResult::default()
            });
        }
        SendOutcome::Response(response) => unless_unavailable(*response)?,
        SendOutcome::Declined(send) => {
            // Boxing the larger future keeps typed sends small.
            let attempt = Box::pin(call.attempt(target, call.authorize(remoting_request(*send))?));
            attempt.await?
        }
    };
    *hold = Quota::take_hold(&mut response);
    if !response.response_code().is_stored() {
        return Err(status_of(&response).into());
    }
    let stored: SendMessageResponseHeader = response.header().map_err(malformed)?;
    let mut transaction_id = String::new();
    if is_half {
        let (_, offset) = message_id::decode(&stored.msg_id).map_err(malformed)?;
        let (queue_offset, log_offset) = (stored.queue_offset, offset.0 as i64);
        transaction_id =
            TransactionId { queue_offset, log_offset, broker_name: target.broker }.to_string();
    }
    Ok(SendResult {
        status: Some(status_of(&response)),
        message_id: String::new(),
        transaction_id,
        offset: stored.queue_offset,
        recall_handle: response.ext_fields.get("recallHandle").unwrap_or_default().to_owned(),
        offset_message_id: stored.msg_id,
        broker_name: target.broker.to_owned(),
        queue_id: stored.queue_id,
    })
}

fn remoting_request(send: TypedSend) -> RemotingCommand {
    let header = SendMessageRequestHeader {
        producer_group: send.topic.clone(),
        topic: send.topic,
        default_topic: topic::AUTO_CREATE.to_owned(),
        default_topic_queue_nums: route::AUTO_CREATED_QUEUES as i32,
        queue_id: send.queue_id,
        sys_flag: send.sys_flag,
        born_timestamp: send.born_ms as i64,
        properties: send.properties,
        ..SendMessageRequestHeader::default()
    };
    RemotingCommand::request(RequestCode::SEND_MESSAGE_V2, &header).with_body(send.body)
}

/// Recalls a delayed message that has not been delivered yet.
pub(super) async fn recall(
    call: &Call<'_>,
    request: RecallMessageRequest,
) -> Result<RecallMessageResponse, Status> {
    let topic = names::topic(request.topic.as_ref())?;
    let handle = RecallHandle::decode(&request.recall_handle)
        .map_err(|error| Status::new(Code::BAD_REQUEST, error.to_string()))?;
    let target = call.target(topic, &handle.broker_name, Code::BAD_REQUEST).await?;
    let header = RecallMessageRequestHeader {
        topic: topic.to_owned(),
        recall_handle: request.recall_handle,
        ..RecallMessageRequestHeader::default()
    };
    let recall = RemotingCommand::request(RequestCode::RECALL_MESSAGE, &header);
    let response = call.request(target, recall, Repeat::Always).await?;
    let status = status_of(&response);
    if !status.is_ok() {
        return Err(status);
    }
    let recalled: RecallMessageResponseHeader = response.header().map_err(malformed)?;
    Ok(RecallMessageResponse { status: Some(status), message_id: recalled.msg_id })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(writable: &[u32]) -> TopicRoute {
        let broker = |(index, writable): (usize, &u32)| BrokerRoute {
            name: index.to_string(),
            leader: None,
            readable: 4,
            writable: *writable,
        };
        TopicRoute(writable.iter().enumerate().map(broker).collect())
    }

    fn selected(route: &TopicRoute, group: Option<&str>, turn: u64, down: &[String]) -> String {
        select(route, group, turn, down)
            .map_or("none".into(), |(it, id)| format!("{}/{id}", it.name))
    }

    #[test]
    fn round_robin_skips_read_only_and_unavailable_brokers() {
        let (all, down) = (route(&[2, 0, 1]), ["0".to_owned()]);
        assert_eq!(
            [0, 1, 2, 3].map(|it| selected(&all, None, it, &[])),
            ["0/0", "0/1", "2/0", "0/0"]
        );
        assert_eq!(selected(&all, None, 0, &down), "2/0");
        assert_eq!([None, Some("a")].map(|it| selected(&route(&[0]), it, 0, &[])), ["none"; 2]);
    }

    #[test]
    fn message_group_keeps_its_queue_while_a_broker_is_unavailable() {
        let (all, down) = (route(&[4, 4]), ["0".to_owned()]);
        for group in ["a", "b", "c", "d", "e"].map(Some) {
            assert_eq!(selected(&all, group, 0, &[]), selected(&all, group, 7, &down));
        }
    }

    /// The expected values are the results of Guava's `Hashing.consistentHash(hash, 100)`.
    #[test]
    fn consistent_hash_matches_the_proxy() {
        let buckets = [0, 1, 2, 3, 4, 5, 6, 7].map(|hash| consistent_hash(hash, 100));
        assert_eq!(buckets, [0, 55, 62, 8, 45, 59, 86, 97]);
    }
}
