//! The ordinary send path for SEND_MESSAGE (10), SEND_MESSAGE_V2 (310) and SEND_BATCH_MESSAGE
//! (320). It handles every send, including the unusual and invalid ones that the fast path leaves.

use std::sync::Arc;

use message::{SysFlag, property, topic};
use protocol::body::TopicConfig;
use protocol::header::{SendMessageRequestHeader, SendMessageResponseHeader};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, Reply};

use super::delayed;
use super::send::Send;
use super::send_batch;
use crate::put::{self, Put, Stored};
use crate::refusal::{RETRY_AFTER_OVERLOAD_MS, Refusal};
use crate::state::State;
use crate::{admission, properties, retry, topics, transactions};

/// Serves one send. As in RocketMQ, error responses also carry the region and the trace flag.
pub(crate) async fn serve(
    state: &State,
    connection: &Connection,
    request: &RemotingCommand,
) -> Reply {
    match store(state, connection, request).await {
        Ok(Answered { header, code, recall_handle }) => {
            let mut reply = RemotingCommand::response_to(request, code).with_header(&header);
            if let Some(handle) = recall_handle {
                reply.ext_fields.insert("recallHandle", handle);
            }
            reply.into()
        }
        Err(refusal) => {
            let mut reply = refusal.reply_to(request);
            reply.ext_fields.insert("MSG_REGION", state.config.region.as_str());
            reply.ext_fields.insert("TRACE_ON", state.config.trace_on.to_string());
            reply.into()
        }
    }
}

/// The contents of the response to a stored message.
struct Answered {
    header: SendMessageResponseHeader,
    code: ResponseCode,
    /// The handle with which a delayed message can be recalled.
    recall_handle: Option<String>,
}

async fn store(
    state: &State,
    connection: &Connection,
    request: &RemotingCommand,
) -> Result<Answered, Refusal> {
    let Some(_inside) = state.sends.enter() else {
        let remark = format!(
            "[OVERLOAD]system busy, start flow control for a while: {} sends at work",
            state.config.sends_in_flight_max
        );
        return Err(Refusal::busy(remark, RETRY_AFTER_OVERLOAD_MS));
    };
    if state.draining.is_stopped() {
        let remark = "the broker is shutting down; send to another one";
        return Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark));
    }
    let header: SendMessageRequestHeader = request.header()?;
    admission::check_name(&header.topic)?;
    let topic = destination(state, &header).await?;
    admission::check_permission(&state.config, &topic)?;
    let asked_queue = admission::check_queue(&topic, header.queue_id)?;
    admission::check_kind(properties::asked(header.properties.as_bytes()), header.sys_flag)?;
    let answered_queue = asked_queue.unwrap_or_else(|| random_queue(state, &topic));
    let (topic, queue_id) = dead_letter(state, &header, topic, answered_queue).await?;
    let queue = state.store.queue(&topic.topic_name, queue_id);
    let send = Send {
        header: &header,
        sys_flag: SysFlag(header.sys_flag as u32 | topics::sys_flag(&topic)),
        body: &request.body,
        born_host: connection.peer_addr(),
        store_host: state.store_host(connection.local_addr()),
        queue,
    };
    let batch = header.batch || request.request_code() == RequestCode::SEND_BATCH_MESSAGE;
    let (stored, recall_handle) = if batch {
        (send_batch::store(state, &send).await?, None)
    } else {
        store_single(state, &send).await?
    };
    let header = response(state, &send, &stored, stored.earlier_queue.unwrap_or(answered_queue));
    Ok(Answered { header, code: stored.code, recall_handle })
}

async fn store_single(state: &State, send: &Send<'_>) -> Result<(Stored, Option<String>), Refusal> {
    let raw = send.header.properties.as_bytes();
    let mut properties = Vec::with_capacity(raw.len() + 32);
    let asked = properties::store_single(raw, &state.config.cluster, &mut properties);
    if asked.transactional {
        // Validate the delay now, because it would be too late to reject it at commit time.
        send.park(state, asked.delayed, &mut properties.clone())?;
        let half = transactions::store_half(state, send, properties, asked.no_wait).await?;
        return Ok((half, None));
    }
    let parked = send.park(state, asked.delayed, &mut properties)?;
    admission::check_size(&state.config, send.body.len(), properties.len())?;
    let message = send.put(send.header.flag, send.body, &properties);
    let queue = parked.as_ref().unwrap_or(&send.queue);
    let stored = put::put(state, &[Put { queue, ..message }], asked.no_wait).await?;
    let handle = parked.zip(stored.places.first()).and_then(|(queue, place)| {
        delayed::recall_handle(state, send.queue.topic(), &queue, &properties, place)
    });
    Ok((stored, handle))
}

/// Returns the destination topic, creating it if it is missing and the template topic allows that.
async fn destination(
    state: &State,
    header: &SendMessageRequestHeader,
) -> Result<Arc<TopicConfig>, Refusal> {
    let name = &header.topic;
    let make = |known: &topics::Topics| {
        if topic::is_retry(name) {
            return Some(topics::plain(name, 1, 6));
        }
        known.derive(name, &header.default_topic, header.default_topic_queue_nums)
    };
    state.tables.topic_or(name, make).await?.ok_or_else(|| admission::unknown_topic(name))
}

/// Redirects a retry that has exhausted its attempts to the dead letter topic. Other messages keep
/// their topic and queue.
async fn dead_letter(
    state: &State,
    header: &SendMessageRequestHeader,
    topic: Arc<TopicConfig>,
    queue_id: u32,
) -> Result<(Arc<TopicConfig>, u32), Refusal> {
    let Some(group) = header.topic.strip_prefix(topic::RETRY_PREFIX) else {
        return Ok((topic, queue_id));
    };
    let Some(group) = state.tables.groups().get(group) else {
        let remark = format!("subscription group not exist, {group}{}", admission::SEE_FAQ);
        return Err(Refusal::new(ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST, remark));
    };
    if header.reconsume_times < retry::attempts_max(header.max_reconsume_times, &group) {
        return Ok((topic, queue_id));
    }
    Ok((retry::dead_letters(state, &group.group_name).await?, 0))
}

fn random_queue(state: &State, topic: &TopicConfig) -> u32 {
    state.rng.below(u64::from(topic.write_queue_nums.max(1))) as u32
}

fn response(
    state: &State,
    send: &Send<'_>,
    stored: &Stored,
    queue_id: u32,
) -> SendMessageResponseHeader {
    let first = stored.places.first().map_or(0, |first| first.queue_offset.0);
    // Clients return the transaction ID to the application.
    let properties = send.header.properties.as_bytes();
    let is_half = properties::asked(properties).transactional;
    let id = property::find(properties, property::UNIQ_KEY).filter(|_| is_half);
    SendMessageResponseHeader {
        msg_id: put::message_ids(send.store_host, &stored.places),
        queue_id: queue_id as i32,
        queue_offset: first as i64,
        transaction_id: id.and_then(|id| std::str::from_utf8(id).ok()).map(str::to_owned),
        region: Some(state.config.region.clone()),
        trace_on: Some(state.config.trace_on),
    }
}
