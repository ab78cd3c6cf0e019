//! The ordinary send path, which also handles the unusual and invalid sends.

use std::sync::Arc;

use message::{property, topic};
use protocol::body::{Quota, TopicConfig};
use protocol::header::{SendMessageRequestHeader, SendMessageResponseHeader};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::Connection;
use runtime::{Monotonic, Rng};
use state::topics;

use crate::base::{Limiter, Refusal, properties};
use crate::commit::Writer;
use crate::commit::append::{self, Stored};
use crate::log::deref_to_replica;
use crate::services::delay::recall;
use crate::services::metadata::Tables;
use crate::services::quotas::throttle::{Tenant, Throttle};
use crate::services::send::prepare::{
    BATCH_PROPERTIES_MAX, Hosts, PreparedSend, SendBuffer, SendRequest,
};
use crate::services::transactions::service::Transactions;
use crate::services::{admission, retry, transactions};

/// The leader's service for sends.
pub(crate) struct Sends {
    pub(crate) tables: Arc<Tables>,
    pub(crate) writer: Arc<Writer>,
    pub(crate) transactions: Arc<Transactions>,
    pub(crate) limiter: Limiter,
    pub(crate) throttle: Arc<Throttle>,
}

deref_to_replica!(Sends.tables);

/// The contents of the response to a stored message.
pub(crate) struct SendResponse {
    pub(crate) header: SendMessageResponseHeader,
    pub(crate) code: ResponseCode,
    /// The handle with which a delayed message can be recalled.
    pub(crate) recall_handle: Option<String>,
}

/// Validates and appends a send, and waits for its acknowledgement. Sets `held_until` if a quota
/// holds the response.
pub(crate) async fn store(
    sends: &Sends,
    connection: &Connection,
    header: SendMessageRequestHeader,
    request: &RemotingCommand,
    held_until: &mut Option<Monotonic>,
) -> Result<SendResponse, Refusal> {
    let _permit = sends.limiter.acquire("sends are in flight")?;
    if sends.draining.is_stopped() {
        let remark = "the broker is shutting down; send to another broker";
        return Err(Refusal::unavailable(remark));
    }

    admission::check_name(&header.topic)?;
    // An earlier leader may have deleted the topic or revoked its write permission.
    sends.tables.wait_until_ready().await?;
    sends.writer.await_send_gate().await;
    sends.writer.check_open()?;
    let topic = destination(&sends.tables, &header).await?;
    admission::check_permission(&sends.config(), &topic)?;
    let requested_queue = admission::check_queue(&topic, header.queue_id)?;
    // Preparation repeats this check, but an invalid send must not create a dead letter topic.
    admission::check_kind(properties::options(header.properties.as_bytes()), header.sys_flag)?;
    let mut response_queue = requested_queue.unwrap_or_else(|| random_queue(&sends.rng, &topic));
    let (topic, queue_id) = dead_letter(&sends.tables, &header, topic, response_queue).await?;
    let mut send = SendRequest {
        writer: &sends.writer,
        config: &sends.config.load_full(),
        topic: &topic.topic_name,
        queue_id,
        topic_sys_flag: topics::sys_flag(&topic),
        is_dead_letter: topic::is_retry(&header.topic) && topic::is_dead_letter(&topic.topic_name),
        is_batch: header.batch || request.request_code() == RequestCode::SEND_BATCH_MESSAGE,
        producer_group: header.producer_group.as_bytes(),
        sys_flag: header.sys_flag,
        flag: header.flag,
        born_timestamp: u64::try_from(header.born_timestamp).unwrap_or(0),
        reconsume_times: u32::try_from(header.reconsume_times).unwrap_or(0),
        properties: header.properties.as_bytes(),
        body: &request.body,
    };
    let hosts =
        Hosts { born: connection.client_addr(), store: sends.store_host(connection.local_addr()) };
    let mut buffer = SendBuffer::new(BATCH_PROPERTIES_MAX);
    let prepared = buffer.prepare(&send)?;
    let tenant = Tenant::of(request, &header.topic, &header.producer_group);
    if let Some(meters) = sends.throttle.send_meters(&sends.state().quotas, tenant) {
        let now = sends.clock.monotonic();
        if let Some(excess) = meters.exhausted(now) {
            *held_until = Some(now + Quota::REJECTION_HOLD);
            return Err(sends.throttle.reject_send(excess, prepared.usage));
        }
        *held_until = sends.throttle.charge_send(&meters, prepared.usage, now);
    }
    if let Some(queue_id) = prepared.priority_queue(&topic) {
        (send.queue_id, response_queue) = (queue_id, queue_id);
    }
    let (stored, recall_handle) = append(sends, &send, &buffer, prepared, hosts).await?;
    let queue_id = stored.earlier_queue.unwrap_or(response_queue);
    let header = response(&send, hosts, &stored, queue_id);
    Ok(SendResponse { header, code: stored.code, recall_handle })
}

/// Appends a prepared send. Also returns the recall handle of a single delayed message.
async fn append(
    sends: &Sends,
    send: &SendRequest<'_>,
    buffer: &SendBuffer,
    prepared: PreparedSend,
    hosts: Hosts,
) -> Result<(Stored, Option<String>), Refusal> {
    let mut queue = sends.store.queue(send.topic, send.queue_id);
    if prepared.check_after_ms.is_some() {
        queue = transactions::system_queue(&sends.transactions, topic::TRANS_HALF).await?;
    }
    let messages = buffer.messages(&prepared);
    let properties: Vec<_> = messages.iter().map(|it| buffer.properties(it)).collect();
    let appends: Vec<_> =
        buffer.appends(&prepared, send.body, &queue, &properties, hosts).collect();
    let fingerprints = messages.iter().map(|it| it.fingerprint).collect();
    let stored = match prepared.check_after_ms {
        Some(ms) => {
            transactions::store_half(&sends.transactions, &appends, ms, prepared.no_wait).await?
        }
        None => {
            append::send(&sends.writer, &appends, fingerprints, prepared.no_wait, |_| ()).await?
        }
    };
    if stored.earlier_queue.is_none() {
        sends.activity.lock().record_messages(&appends, &stored.locations);
    }
    let message = &messages[0];
    let delay_queue = message.delay_queue.as_ref().filter(|_| !send.is_batch);
    let handle = delay_queue.zip(stored.locations.first()).and_then(|(queue, location)| {
        recall::recall_handle(
            &sends.config(),
            send.topic,
            queue,
            buffer.properties(message),
            location,
        )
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
    let Some(group) = tables.group(group) else {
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
    send: &SendRequest<'_>,
    hosts: Hosts,
    stored: &Stored,
    queue_id: u32,
) -> SendMessageResponseHeader {
    let first = stored.locations.first().map_or(0, |first| first.queue_offset.0);
    // Clients return the transaction ID to the application.

    let is_half = properties::options(send.properties).transactional;
    let id = property::find(send.properties, property::UNIQ_KEY).filter(|_| is_half);
    SendMessageResponseHeader {
        msg_id: append::message_ids(hosts.store, &stored.locations),
        queue_id: queue_id as i32,
        queue_offset: first as i64,
        transaction_id: id.and_then(|id| std::str::from_utf8(id).ok()).map(str::to_owned),
        region: Some(send.config.region.clone()),
        trace_on: Some(send.config.trace_on),
    }
}
