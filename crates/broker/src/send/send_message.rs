//! The ordinary send path for SEND_MESSAGE (10), SEND_MESSAGE_V2 (310) and SEND_BATCH_MESSAGE
//! (320). It handles every send, including the unusual and invalid ones that the fast path leaves.

use std::sync::Arc;

use message::{SysFlag, property, topic};
use protocol::body::TopicConfig;
use protocol::header::{SendMessageRequestHeader, SendMessageResponseHeader};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, Reply};
use runtime::Rng;

use crate::config::BrokerConfig;
use crate::delay::recall;
use crate::metadata::tables::Tables;
use crate::metadata::topics;
use crate::response::{RETRY_AFTER_OVERLOAD_MS, Refusal};
use crate::send::context::SendContext;
use crate::send::put::{self, Put, Stored};
use crate::send::request::SendRequest;
use crate::send::{admission, send_batch};
use crate::{properties, retry, transactions};

/// Serves one send. As in RocketMQ, error responses also carry the region and the trace flag.
pub(crate) async fn serve(
    cx: &SendContext<'_>,
    connection: &Connection,
    request: &RemotingCommand,
) -> Reply {
    match store(cx, connection, request).await {
        Ok(SendResponse { header, code, recall_handle }) => {
            let mut reply = RemotingCommand::response_to(request, code).with_header(&header);
            if let Some(handle) = recall_handle {
                reply.ext_fields.insert("recallHandle", handle);
            }
            reply.into()
        }
        Err(refusal) => {
            let mut reply = refusal.reply_to(request);
            reply.ext_fields.insert("MSG_REGION", cx.config.region.as_str());
            reply.ext_fields.insert("TRACE_ON", cx.config.trace_on.to_string());
            reply.into()
        }
    }
}

/// The contents of the response to a stored message.
struct SendResponse {
    header: SendMessageResponseHeader,
    code: ResponseCode,
    /// The handle with which a delayed message can be recalled.
    recall_handle: Option<String>,
}

async fn store(
    cx: &SendContext<'_>,
    connection: &Connection,
    request: &RemotingCommand,
) -> Result<SendResponse, Refusal> {
    let Some(_permit) = cx.send_limiter.try_acquire() else {
        let remark = format!(
            "[OVERLOAD]system busy, start flow control for a while: {} sends at work",
            cx.config.sends_in_flight_max
        );
        return Err(Refusal::busy(remark, RETRY_AFTER_OVERLOAD_MS));
    };
    if cx.draining.is_stopped() {
        let remark = "the broker is shutting down; send to another one";
        return Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark));
    }
    let header: SendMessageRequestHeader = request.header()?;
    admission::check_name(&header.topic)?;
    let topic = destination(cx.tables, &header).await?;
    admission::check_permission(cx.config, &topic)?;
    let requested_queue = admission::check_queue(&topic, header.queue_id)?;
    admission::check_kind(properties::options(header.properties.as_bytes()), header.sys_flag)?;
    let response_queue = requested_queue.unwrap_or_else(|| random_queue(cx.rng, &topic));
    let (topic, queue_id) = dead_letter(cx.tables, &header, topic, response_queue).await?;
    let queue = cx.store.queue(&topic.topic_name, queue_id);
    let send = SendRequest {
        header: &header,
        sys_flag: SysFlag(header.sys_flag as u32 | topics::sys_flag(&topic)),
        body: &request.body,
        born_host: connection.peer_addr(),
        store_host: cx.store_host(connection.local_addr()),
        queue,
    };
    let batch = header.batch || request.request_code() == RequestCode::SEND_BATCH_MESSAGE;
    let (stored, recall_handle) = if batch {
        (send_batch::store(cx, &send).await?, None)
    } else {
        store_single(cx, &send).await?
    };
    let header =
        response(cx.config, &send, &stored, stored.earlier_queue.unwrap_or(response_queue));
    Ok(SendResponse { header, code: stored.code, recall_handle })
}

async fn store_single(
    cx: &SendContext<'_>,
    send: &SendRequest<'_>,
) -> Result<(Stored, Option<String>), Refusal> {
    let raw = send.header.properties.as_bytes();
    let mut properties = Vec::with_capacity(raw.len() + 32);
    let options = properties::store_single(raw, &cx.config.cluster, &mut properties);
    if options.transactional {
        // Validate the delay now, because it would be too late to reject it at commit time.
        send.park(cx, options.delayed, &mut properties.clone())?;
        let half =
            transactions::store_half(&cx.transaction_context, send, properties, options.no_wait)
                .await?;
        return Ok((half, None));
    }
    let parked = send.park(cx, options.delayed, &mut properties)?;
    admission::check_size(cx.config, send.body.len(), properties.len())?;
    let message = send.put(send.header.flag, send.body, &properties);
    let queue = parked.as_ref().unwrap_or(&send.queue);
    let stored = put::put(&cx.writer, &[Put { queue, ..message }], options.no_wait).await?;
    let handle = parked.zip(stored.locations.first()).and_then(|(queue, location)| {
        recall::recall_handle(cx.config, send.queue.topic(), &queue, &properties, location)
    });
    Ok((stored, handle))
}

/// Returns the destination topic, creating it if it is missing and the template topic allows that.
async fn destination(
    tables: &Tables,
    header: &SendMessageRequestHeader,
) -> Result<Arc<TopicConfig>, Refusal> {
    let name = &header.topic;
    let make = |known: &topics::Topics| {
        if topic::is_retry(name) {
            return Some(topics::plain(name, 1, 6));
        }
        known.derive(name, &header.default_topic, header.default_topic_queue_nums)
    };
    tables.topic_or(name, make).await?.ok_or_else(|| admission::unknown_topic(name))
}

/// Redirects a retry that has exhausted its attempts to the dead letter topic. Other messages keep
/// their topic and queue.
async fn dead_letter(
    tables: &Tables,
    header: &SendMessageRequestHeader,
    topic: Arc<TopicConfig>,
    queue_id: u32,
) -> Result<(Arc<TopicConfig>, u32), Refusal> {
    let Some(group) = header.topic.strip_prefix(topic::RETRY_PREFIX) else {
        return Ok((topic, queue_id));
    };
    let Some(group) = tables.groups().get(group) else {
        let remark = format!("subscription group not exist, {group}{}", admission::SEE_FAQ);
        return Err(Refusal::new(ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST, remark));
    };
    if header.reconsume_times < retry::attempts_max(header.max_reconsume_times, &group) {
        return Ok((topic, queue_id));
    }
    Ok((retry::dead_letters(tables, &group.group_name).await?, 0))
}

fn random_queue(rng: &Rng, topic: &TopicConfig) -> u32 {
    rng.below(u64::from(topic.write_queue_nums.max(1))) as u32
}

fn response(
    config: &BrokerConfig,
    send: &SendRequest<'_>,
    stored: &Stored,
    queue_id: u32,
) -> SendMessageResponseHeader {
    let first = stored.locations.first().map_or(0, |first| first.queue_offset.0);
    // Clients return the transaction ID to the application.
    let properties = send.header.properties.as_bytes();
    let is_half = properties::options(properties).transactional;
    let id = property::find(properties, property::UNIQ_KEY).filter(|_| is_half);
    SendMessageResponseHeader {
        msg_id: put::message_ids(send.store_host, &stored.locations),
        queue_id: queue_id as i32,
        queue_offset: first as i64,
        transaction_id: id.and_then(|id| std::str::from_utf8(id).ok()).map(str::to_owned),
        region: Some(config.region.clone()),
        trace_on: Some(config.trace_on),
    }
}
