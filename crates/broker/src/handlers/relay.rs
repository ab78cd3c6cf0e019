//! Admin requests that the broker relays to a consumer: GET_CONSUMER_RUNNING_INFO (307),
//! CONSUME_MESSAGE_DIRECTLY (309), and INVOKE_BROKER_TO_GET_CONSUMER_STATUS (223), which is relayed
//! as GET_CONSUMER_STATUS_FROM_CLIENT (221).

use std::time::Duration;

use message::message_id;
use protocol::body::{GetConsumerStatusBody, QueueOffsets};
use protocol::header::{
    ConsumeMessageDirectlyRequestHeader, GetConsumerRunningInfoRequestHeader,
    GetConsumerStatusRequestHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, RemotingError};

use crate::base::{HandlerResult, Refusal, success};
use crate::handlers::context::Context;
use crate::services::clients::registry::ClientRegistry;
use crate::services::queues::visible_message;

/// The timeout for a consumer's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for each consumer to report its offsets.
const STATUS_WAIT_MAX: Duration = Duration::from_secs(5);

/// Queries a consumer for its internal state.
pub(crate) async fn running_info(
    clients: &ClientRegistry,
    connection: &Connection,
    request: &RemotingCommand,
) -> HandlerResult {
    let header: GetConsumerRunningInfoRequestHeader = request.header()?;
    let relayed = RemotingCommand {
        ext_fields: request.ext_fields.clone(),
        ..RemotingCommand::request_without_header(request.request_code())
    };
    relay(clients, connection, request, (&header.consumer_group, &header.client_id), relayed).await
}

/// Makes a consumer process one message regardless of its offsets, and returns the result.
pub(crate) async fn consume_directly(
    cx: &Context,
    connection: &Connection,
    request: &RemotingCommand,
) -> HandlerResult {
    let header: ConsumeMessageDirectlyRequestHeader = request.header()?;
    let id = header.msg_id.unwrap_or_default();
    let no_message = || {
        let remark = format!("no message with ID {id:?} was found; specify its offset message ID");
        Refusal::system(remark)
    };
    let (_, offset) = message_id::decode(&id).map_err(|_| no_message())?;
    let record = visible_message(cx, offset).await?.ok_or_else(no_message)?;
    let mut relayed = RemotingCommand {
        ext_fields: request.ext_fields.clone(),
        body: record,
        ..RemotingCommand::request_without_header(request.request_code())
    };
    relayed.ext_fields.insert("brokerName", cx.name.as_str());
    let client = header.client_id.unwrap_or_default();
    relay(&cx.clients, connection, request, (&header.consumer_group, &client), relayed).await
}

/// Queries a group's consumers for their offsets.
pub(crate) async fn status(
    clients: &ClientRegistry,
    connection: &Connection,
    request: &RemotingCommand,
) -> HandlerResult {
    let header: GetConsumerStatusRequestHeader = request.header()?;
    let only = header.client_addr.as_deref().filter(|client| !client.trim().is_empty());
    let members = clients.consumer_channels(&header.group);
    if members.is_empty() {
        let remark = format!("No Any Consumer online in the consumer group: [{}]", header.group);
        return Err(Refusal::system(remark));
    }
    let relayed = GetConsumerStatusRequestHeader { client_addr: None, ..header.clone() };
    let relayed = RemotingCommand::request(RequestCode::GET_CONSUMER_STATUS_FROM_CLIENT, &relayed);
    let mut body = GetConsumerStatusBody::default();
    let waiting = connection.suspend();
    for (member, channel) in members {
        if only.is_some_and(|only| only != member.client) {
            continue;
        }
        let response = match channel.request(relayed.clone(), STATUS_WAIT_MAX).await {
            Ok(response) if response.response_code() == ResponseCode::SUCCESS => response,
            other => {
                tracing::warn!(
                    client = member.client,
                    ?other,
                    "failed to query a consumer's offsets"
                );
                continue;
            }
        };
        let offsets = GetConsumerStatusBody::decode(&response.body)?.message_queue_table;
        body.consumer_table.insert(member.client, QueueOffsets(offsets));
    }
    drop(waiting);
    Ok(success(request).with_body(body.encode()).into())
}

/// Sends a request to one consumer and returns its response to the caller.
async fn relay(
    clients: &ClientRegistry,
    connection: &Connection,
    request: &RemotingCommand,
    (group, client): (&str, &str),
    relayed: RemotingCommand,
) -> HandlerResult {
    let members = clients.consumer_channels(group);
    let Some((_, channel)) = members.into_iter().rev().find(|(member, _)| member.client == client)
    else {
        let remark = format!("The Consumer <{group}> <{client}> not online");
        return Err(Refusal::system(remark));
    };
    let waiting = connection.suspend();
    let response = channel.request(relayed, RESPONSE_TIMEOUT).await;
    drop(waiting);
    let response = response.map_err(|error| match error {
        RemotingError::Timeout { .. } => {
            let remark = format!("consumer <{group}> <{client}> Timeout: {error}");
            Refusal::new(ResponseCode::CONSUME_MSG_TIMEOUT, remark)
        }
        error => {
            let remark = format!("invoke consumer <{group}> <{client}> Exception: {error}");
            Refusal::system(remark)
        }
    })?;
    let reply = RemotingCommand {
        remark: response.remark.clone(),
        ext_fields: response.ext_fields.clone(),
        ..RemotingCommand::response_to(request, response.response_code())
    };
    // Relay the body unparsed, because its format depends on the client's language.
    Ok(reply.with_body(response.body).into())
}
