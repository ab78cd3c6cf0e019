//! SEND_MESSAGE (10), SEND_MESSAGE_V2 (310), SEND_BATCH_MESSAGE (320) and CONSUMER_SEND_MSG_BACK (36).
//!
//! Request-reply messaging: SEND_REPLY_MESSAGE (324) and SEND_REPLY_MESSAGE_V2 (325).
//!
//! 1. A producer sends a message with its client ID in `REPLY_TO_CLIENT`, and waits.
//! 2. A consumer sends a reply message that carries the same client ID.
//! 3. The broker pushes the reply over the producer's connection
//!    (PUSH_REPLY_MESSAGE_TO_CLIENT, 326), and stores it in the reply topic.

use std::time::Duration;

use message::property;
use protocol::body::Quota;
use protocol::body::{DeadLetterMark, DeadLetterMarks};
use protocol::header::{
    ConsumerSendMsgBackRequestHeader, SendMessageRequestHeader, SendMessageResponseHeader,
};
use protocol::{Language, RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, Reply};

use crate::base::{HandlerResult, Refusal, properties, success};
use crate::handlers::context::{Context, Leader};
use crate::services::send::ordinary::{self, SendResponse, Sends};
use crate::services::send_back;

/// The timeout for the producer to confirm that it received the reply.
const PUSH_WAIT_MAX: Duration = Duration::from_secs(10);

/// Pushes the reply to the waiting producer and stores it. The response reflects the result of the
/// push, because a stored reply is of no use to that producer. `is_allowed` selects the
/// connections that may receive the reply.
pub(crate) async fn reply(
    cx: &Context,
    connection: &Connection,
    request: &RemotingCommand,
    is_allowed: impl Fn(u64) -> bool,
) -> HandlerResult {
    let sends = &cx.leader()?.sends;
    let pushed = push(cx, connection, request, is_allowed).await;
    let stored = match cx.config().store_replies {
        true => Some(send(sends, connection, request).await),
        false => None,
    };
    let refusal = match (pushed, stored) {
        (Ok(()), Some(stored)) if stored.command.ext_fields.get("msgId").is_some() => {
            return Ok(stored);
        }
        (Ok(()), _) => {
            // Clients require a message ID and an offset, but ignore their values.
            let header = SendMessageResponseHeader {
                msg_id: "0".to_owned(),
                region: Some(cx.config().region.clone()),
                trace_on: Some(cx.config().trace_on),
                ..SendMessageResponseHeader::default()
            };
            let reply = RemotingCommand::response_to(request, ResponseCode::SUCCESS);
            return Ok(reply.with_header(&header).into());
        }
        (Err(refusal), _) => refusal,
    };
    Err(refusal)
}

async fn push(
    cx: &Context,
    connection: &Connection,
    request: &RemotingCommand,
    is_allowed: impl Fn(u64) -> bool,
) -> Result<(), Refusal> {
    let mut header: SendMessageRequestHeader = request.header()?;
    let client = property::find(header.properties.as_bytes(), property::REPLY_TO_CLIENT);
    let client = client.and_then(|client| std::str::from_utf8(client).ok()).map(str::to_owned);
    let Some(client) = client else {
        let name = property::REPLY_TO_CLIENT;
        return Err(Refusal::system(format!("reply message properties[{name}] is null")));
    };
    let Some(channel) = cx.clients.producer_channel(&client, is_allowed) else {
        return Err(Refusal::system(format!(
            "push reply message fail, channel of <{client}> not found."
        )));
    };
    let now_ms = cx.clock.now_ms().to_string();
    let mut properties = std::mem::take(&mut header.properties).into_bytes();
    properties::set(&mut properties, property::PUSH_REPLY_TIME, &now_ms);
    header.properties = String::from_utf8_lossy(&properties).into_owned();
    let mut push = RemotingCommand::request(RequestCode::PUSH_REPLY_MESSAGE_TO_CLIENT, &header)
        .with_body(request.body.clone());
    let store_host = cx.store_host(connection.local_addr());
    push.ext_fields.insert("bornHost", connection.client_addr().to_string());
    push.ext_fields.insert("storeHost", store_host.to_string());
    push.ext_fields.insert("storeTimestamp", now_ms);
    let waiting = connection.suspend();
    let response = channel.request(push, PUSH_WAIT_MAX).await;
    drop(waiting);
    match response {
        Ok(response) if response.response_code() == ResponseCode::SUCCESS => Ok(()),
        other => {
            tracing::warn!(client, ?other, "failed to push a reply to its requester");
            Err(Refusal::system(format!("push reply message to {client}fail.")))
        }
    }
}

/// Serves one send. As in RocketMQ, error responses also carry the region and the trace flag.
pub(crate) async fn send(
    sends: &Sends,
    connection: &Connection,
    request: &RemotingCommand,
) -> Reply {
    let mut held_until = None;
    let storing = async {
        ordinary::store(sends, connection, request.header()?, request, &mut held_until).await
    };
    let mut response = match storing.await {
        Ok(SendResponse { header, code, recall_handle }) => {
            let mut reply = RemotingCommand::response_to(request, code).with_header(&header);
            if let Some(handle) = recall_handle {
                reply.ext_fields.insert("recallHandle", handle);
            }
            reply
        }
        Err(refusal) => {
            let mut reply = refusal.reply_to(request);
            reply.ext_fields.insert("MSG_REGION", sends.config().region.as_str());
            reply.ext_fields.insert("TRACE_ON", sends.config().trace_on.to_string());
            reply
        }
    };
    if let Some(until) = held_until {
        Quota::add_hold(&mut response, until.since(sends.clock.monotonic()));
    }
    response.into()
}

/// Returns true for a send-back from the Go client, which treats any response as success and would
/// lose the message after an error. That client receives no error response, so it times out and
/// consumes the message again.
pub(crate) fn must_suppress_errors(request: &RemotingCommand) -> bool {
    request.request_code() == RequestCode::CONSUMER_SEND_MSG_BACK
        && request.language == Language::GO
}

/// Serves one send-back. With the field `retryDeadLetter`, it redelivers a dead letter.
pub(crate) async fn back(
    leader: &Leader,
    connection: &Connection,
    request: &RemotingCommand,
) -> HandlerResult {
    if request.ext_fields.get(DeadLetterMarks::RESENT_FIELD).is_some() {
        send_back::mark(&leader.send_backs, request.header()?, DeadLetterMark::Resent).await?;
        return Ok(success(request).into());
    }
    let flag = request.ext_fields.get(ConsumerSendMsgBackRequestHeader::RETRY_DEAD_LETTER);
    let is_redelivery = flag == Some("true");
    let allows_any =
        request.ext_fields.get(ConsumerSendMsgBackRequestHeader::ANY_MESSAGE).is_some();
    let header: ConsumerSendMsgBackRequestHeader = request.header()?;
    if let Some(limit) = header.max_reconsume_times.filter(|_| !is_redelivery) {
        leader.dispatcher.record_retry_limit(&header.group, connection.id(), limit);
    }
    let is_repeated =
        send_back::store(&leader.send_backs, header, is_redelivery, allows_any).await?;
    if is_redelivery {
        // The copy is durable, so an error would only make the operator redeliver it twice.
        let marked =
            send_back::mark(&leader.send_backs, request.header()?, DeadLetterMark::Retried).await;
        if let Err(refusal) = marked {
            tracing::warn!("failed to mark a dead letter as retried: {}", refusal.remark);
        }
    }
    let mut response = success(request);
    if is_redelivery && is_repeated {
        response.ext_fields.insert(ConsumerSendMsgBackRequestHeader::REPEATED, "true");
    }
    Ok(response.into())
}
