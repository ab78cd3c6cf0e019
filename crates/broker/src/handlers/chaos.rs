//! Injects the faults of a [`Chaos`] plan around the request handlers.
//!
//! The layer follows authorization and forwarding, so a request passes it once, and a denied request
//! never does. A dropped request is never confirmed, because a confirmation is a guarantee.

use message::record::views;
use protocol::body::{
    BatchAckMessageRequestBody, GetConsumerListByGroupResponseBody, HeartbeatData,
};
use protocol::header::{AckMessageRequestHeader, EndTransactionRequestHeader};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, Reply};
use runtime::Boxed;

use crate::base::chaos::handle::Chaos;
use crate::base::chaos::journal::Ack;
use crate::base::chaos::report::FindingKind;
use crate::base::{HandlerResult, Refusal};
use crate::handlers::acks::topic_of;
use crate::handlers::chaos_sends;
use crate::handlers::context::Context;
use crate::handlers::transactions::{COMMIT, ROLL_BACK};
use crate::services::delay::recall::unique_id;
use crate::services::diagnosis::service::membership_findings;
use crate::services::pop::acks::ReceiptHandle;

/// The client ID of the phantom consumer. It sorts first, so it is assigned even a single queue.
const PHANTOM: &str = "0.0.0.0@hotfire-chaos";
/// The number of acknowledgements of a batch that can cause a fault.
const BATCH_ACKS_MAX: usize = 1_024;

/// Runs `handler` for `request`, unless a fault drops the request.
pub(crate) async fn serve(
    chaos: &Chaos,
    cx: &Context,
    connection: &Connection,
    request: &RemotingCommand,
    handler: Boxed<'_, HandlerResult>,
) -> HandlerResult {
    match request.request_code() {
        RequestCode::SEND_MESSAGE
        | RequestCode::SEND_MESSAGE_V2
        | RequestCode::SEND_BATCH_MESSAGE => {
            chaos.journal().has_clients = true;
            chaos_sends::serve(chaos, cx, connection, request, handler).await
        }
        RequestCode::END_TRANSACTION => {
            intercept_end(chaos, request)?;
            handler.await
        }
        RequestCode::ACK_MESSAGE | RequestCode::BATCH_ACK_MESSAGE => {
            intercept_acks(chaos, request)?;
            handler.await
        }
        RequestCode::PULL_MESSAGE | RequestCode::LITE_PULL_MESSAGE => {
            record_reader(chaos, request);
            handler.await
        }
        RequestCode::POP_MESSAGE => {
            record_reader(chaos, request);
            let reply = handler.await?;
            record_popped(chaos, &reply);
            diagnose(chaos, cx, group_of(request));
            Ok(reply)
        }
        RequestCode::HEART_BEAT => {
            chaos.journal().has_clients = true;
            let reply = handler.await?;
            for consumer in HeartbeatData::decode(&request.body)?.consumer_data_set {
                diagnose(chaos, cx, &consumer.group_name);
                let topics = consumer.subscription_data_set.into_iter().map(|data| data.topic);
                chaos.journal().subscribed.extend(topics);
            }
            Ok(reply)
        }
        RequestCode::GET_CONSUMER_LIST_BY_GROUP => {
            let reply = handler.await?;
            if is_rebalancing(cx, request) { add_phantom(reply) } else { Ok(reply) }
        }
        _ => handler.await,
    }
}

/// Returns true if the consumer group of `request` has a phantom consumer.
pub(crate) fn is_rebalancing(cx: &Context, request: &RemotingCommand) -> bool {
    let Some(chaos) = &cx.shared.chaos else { return false };
    let now_ms = cx.clock.now_ms();
    chaos.journal().is_rebalancing(group_of(request), now_ms)
}

fn group_of(request: &RemotingCommand) -> &str {
    request.ext_fields.get("consumerGroup").unwrap_or_default()
}

fn add_phantom(reply: Reply) -> HandlerResult {
    let mut body = GetConsumerListByGroupResponseBody::decode(&reply.command.body)?;
    // The list can include the response of another replica.
    body.consumer_id_list.retain(|client| client != PHANTOM);
    body.consumer_id_list.insert(0, PHANTOM.to_owned());
    Ok(reply.command.with_body(body.encode()).into())
}

/// Records a commit or rollback, and returns an error if a fault drops it.
fn intercept_end(chaos: &Chaos, request: &RemotingCommand) -> Result<(), Refusal> {
    let header: EndTransactionRequestHeader = request.header()?;
    let Ok(half) = u64::try_from(header.commit_log_offset) else { return Ok(()) };
    let commits = match header.commit_or_rollback {
        COMMIT => Some(true),
        ROLL_BACK => Some(false),
        _ => None,
    };
    if chaos.journal().end_transaction(half, commits, header.from_transaction_check) {
        return Err(Refusal::system("hotfire chaos injected the fault lost-commit"));
    }
    Ok(())
}

/// Returns an error if a fault drops the acknowledgements of `request`.
fn intercept_acks(chaos: &Chaos, request: &RemotingCommand) -> Result<(), Refusal> {
    let is_batch = request.request_code() == RequestCode::BATCH_ACK_MESSAGE;
    // The handler reports a malformed request.
    let acks = if is_batch { batch_acks(request) } else { single_ack(request) };
    if chaos.journal().acknowledge(&acks.unwrap_or_default(), is_batch) {
        // The gRPC endpoint would repeat the request after a SYSTEM_ERROR.
        let remark = "hotfire chaos injected the fault lost-ack";
        return Err(Refusal::new(ResponseCode::SYSTEM_BUSY, remark));
    }
    Ok(())
}

fn single_ack(request: &RemotingCommand) -> Option<Vec<Ack>> {
    let header: AckMessageRequestHeader = request.header().ok()?;
    let popped_ms = ReceiptHandle::read(&header.extra_info).ok()?.popped_ms;
    let position = (header.topic, header.queue_id, header.offset);
    Some(vec![Ack { group: header.consumer_group, position, popped_ms }])
}

fn batch_acks(request: &RemotingCommand) -> Option<Vec<Ack>> {
    let body = BatchAckMessageRequestBody::decode(&request.body).ok()?;
    let mut acks = Vec::new();
    for entry in &body.acks {
        for offset in entry.offsets().take(BATCH_ACKS_MAX - acks.len()) {
            let position = (topic_of(entry).into_owned(), entry.queue_id, offset);
            acks.push(Ack {
                group: entry.consumer_group.clone(),
                position,
                popped_ms: entry.pop_time,
            });
        }
    }
    Some(acks)
}

fn record_reader(chaos: &Chaos, request: &RemotingCommand) {
    let mut journal = chaos.journal();
    journal.has_clients = true;
    journal.subscribed.extend(request.ext_fields.get("topic").map(str::to_owned));
}

/// Records the positions of the messages that will lose an acknowledgement, which has no message ID.
fn record_popped(chaos: &Chaos, reply: &Reply) {
    let mut journal = chaos.journal();
    for records in std::iter::once(&reply.command.body).chain(&reply.body) {
        for (view, _) in views(records).map_while(Result::ok) {
            let key = (view.topic.to_owned(), unique_id(&view));
            if let Some(fault) = journal.awaiting_pop.remove(&key) {
                let position = (key.0, view.queue_id as i32, view.queue_offset.0 as i64);
                journal.awaiting_ack.insert(position, fault);
            }
        }
    }
}

/// Checks a group's consumers immediately, because a test can end before the next periodic sample.
fn diagnose(chaos: &Chaos, cx: &Context, group: &str) {
    for found in membership_findings(&cx.pulls, group) {
        let kind = match found.kind.as_str() {
            "duplicate-client-id" => FindingKind::DuplicateClientId,
            _ => FindingKind::DifferentSubscriptions,
        };
        chaos.journal().add_finding(kind, group, format!("in {group}, {}", found.detail));
    }
}
