//! CONSUMER_SEND_MSG_BACK (36), which schedules a failed message for redelivery to its group or
//! moves it to the group's dead letter topic. With the field `retryDeadLetter`, the request
//! redelivers a dead letter to its group.

use std::sync::Arc;

use bytes::Bytes;
use message::record::View;
use message::{PhysicalOffset, TransactionType, message_id, property, topic};
use protocol::body::SubscriptionGroupConfig;
use protocol::header::ConsumerSendMsgBackRequestHeader;
use protocol::{Language, RemotingCommand, RequestCode, ResponseCode};
use runtime::sync::{Mutex, Stop};
use runtime::{Clock, Rng};
use store::{QueueHandle, Store};

use crate::clients::registry::ClientRegistry;
use crate::config::dynamic::DynamicConfig;
use crate::delay::{self, Due};
use crate::metadata::tables::Tables;
use crate::metrics::statistics::Statistics;
use crate::pop::table::PopTable;
use crate::response::{HandlerResult, Refusal, success};
use crate::retry::recent::{Claimed, RecentSendBacks};
use crate::retry::redelivery;
use crate::send::put::{self, Put};
use crate::send::writer::Writer;
use crate::send::{ack, admission};
use crate::{properties, retry};

/// The properties that a retry message does not inherit, because it is not part of a transaction
/// and is not dispatched to additional queues.
const NOT_INHERITED: [&str; 6] = [
    property::TRAN_MSG,
    property::TRAN_PREPARED_QUEUE_OFFSET,
    property::TRANSACTION_CHECK_TIMES,
    property::CHECK_IMMUNITY_TIME_IN_SECONDS,
    property::INNER_MULTI_DISPATCH,
    property::INNER_MULTI_QUEUE_OFFSET,
];

/// The parts of the broker's state that are used for send-backs.
pub(crate) struct RetryContext<'a> {
    pub(crate) config: &'a DynamicConfig,
    pub(crate) clock: &'a Clock,
    pub(crate) rng: &'a Rng,
    pub(crate) store: &'a Store,
    pub(crate) tables: &'a Tables,
    pub(crate) clients: &'a ClientRegistry,
    pub(crate) pops: &'a PopTable,
    pub(crate) statistics: &'a Mutex<Statistics>,
    pub(crate) recent_send_backs: &'a RecentSendBacks,
    pub(crate) draining: &'a Stop,
    pub(crate) writer: Writer<'a>,
}

/// Serves one send-back. Responds only once the retry message meets the durability guarantee,
/// because the client then commits past the original message.
pub(crate) async fn serve(cx: &RetryContext<'_>, request: &RemotingCommand) -> HandlerResult {
    send_back(cx, request).await?;
    Ok(success(request).into())
}

/// Returns true for a send-back from the Go client, which treats any response as success and would
/// lose the message after an error. That client receives no error response, so it times out and
/// consumes the message again.
pub(crate) fn must_suppress_errors(request: &RemotingCommand) -> bool {
    request.request_code() == RequestCode::CONSUMER_SEND_MSG_BACK
        && request.language == Language::GO
}

async fn send_back(cx: &RetryContext<'_>, request: &RemotingCommand) -> Result<(), Refusal> {
    let header: ConsumerSendMsgBackRequestHeader = request.header()?;
    if cx.draining.is_stopped() {
        let remark = "the broker is shutting down; send the message back to another broker";
        return Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark));
    }
    let Some(group) = cx.tables.group_or_default(&header.group).await? else {
        let remark =
            format!("subscription group not exist, {}{}", header.group, admission::SEE_FAQ);
        return Err(Refusal::new(ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST, remark));
    };
    let offset = u64::try_from(header.offset).map_err(|_| no_message(header.offset))?;
    let flag = request.ext_fields.get(ConsumerSendMsgBackRequestHeader::RETRY_DEAD_LETTER);
    let is_redelivery = flag == Some("true");
    let end = loop {
        match cx.recent_send_backs.claim(&header.group, offset, cx.clock.monotonic()) {
            Claimed::Granted(claim) => {
                let record = find(cx.store, &header, offset).await?;
                let view = View::parse(&record).map_err(|_| no_message(header.offset))?;
                let stored = match is_redelivery {
                    true => store_redelivery(cx, &group, &view).await?,
                    false => store_retry(cx, &header, &group, &view).await?,
                };
                let Some(end) = stored else { return Ok(()) };
                claim.stored(end);
                break end;
            }
            // If the earlier request fails, loop and claim the send-back.
            Claimed::Duplicate(end) => {
                if end.wait(1).await.is_ok() {
                    break end.reached();
                }
            }
        }
    };
    ack::wait_indefinitely(end, cx.store.promised()).await
}

/// Stores the retry message or dead letter, and returns the end of its record. Returns `None` if
/// the message is dropped because the group has no retry queue.
async fn store_retry(
    cx: &RetryContext<'_>,
    header: &ConsumerSendMsgBackRequestHeader,
    group: &Arc<SubscriptionGroupConfig>,
    view: &View<'_>,
) -> Result<Option<u64>, Refusal> {
    let failures = i32::try_from(view.reconsume_times).unwrap_or(i32::MAX);
    let is_dead = header.delay_level < 0
        || failures >= retry::attempts_max(header.max_reconsume_times, group);
    let topic = if is_dead {
        retry::dead_letters(cx.tables, &group.group_name).await?
    } else if group.retry_queue_nums <= 0 {
        tracing::debug!(
            group = group.group_name,
            offset = header.offset,
            "dropped a failed message because the group has no retry queue"
        );
        return Ok(None);
    } else {
        let topic = cx.tables.retry_topic(group, false).await?;
        topic.ok_or_else(|| admission::unknown_topic(&topic::retry(&group.group_name)))?
    };
    admission::check_writable(cx.config, &topic)?;
    let queue_id = cx.rng.below(u64::from(topic.write_queue_nums.max(1))) as u32;
    let levels = &cx.config.store.delay_levels;
    let due = match u32::try_from(header.delay_level) {
        _ if is_dead => Due::Now,
        Ok(asked) if asked > 0 => Due::Level(asked.min(levels.max())),
        _ => match retry::policy_delay(&group.retry_policy(), view.reconsume_times) {
            Some(backoff) => Due::At(cx.clock.now_ms() + backoff.as_millis() as u64),
            None => Due::Level(delay::retry_level(view.reconsume_times, levels)),
        },
    };
    let mut properties = retry_properties(view, is_dead);
    if is_dead && cx.pops.has(view.topic, &group.group_name) {
        properties::set(&mut properties, redelivery::POPPED, "true");
    }
    let name = topic.topic_name.as_str();
    let parked = delay::park(due, (name, queue_id), &mut properties);
    let (name, queue_id) = parked.unwrap_or((name, queue_id));
    let queue = cx.store.queue(name, queue_id);
    let stored = put::put(&cx.writer, &[copy(view, &queue, &properties)], true).await?;
    cx.statistics.lock().record_send_back(&group.group_name, view.topic, cx.clock.monotonic());
    Ok(stored.locations.last().map(|place| place.end))
}

/// Stores a copy of a dead letter in a retry topic of its group, and returns the end of the new
/// record. The copy is due immediately and has a retry count of zero.
async fn store_redelivery(
    cx: &RetryContext<'_>,
    group: &SubscriptionGroupConfig,
    letter: &View<'_>,
) -> Result<Option<u64>, Refusal> {
    let name = group.group_name.as_str();
    let origin = redelivery::origin(letter, name)?;
    let topic = match redelivery::is_popping(cx.tables, cx.clients, letter, (name, origin)) {
        true => redelivery::pop_destination(cx.tables, (name, origin)).await?,
        false => redelivery::pull_destination(cx.tables, group).await?,
    };
    admission::check_writable(cx.config, &topic)?;
    let mut properties = retry_properties(letter, false);
    redelivery::reset_properties(&mut properties, origin);
    let queue = redelivery::tracked_queue(cx.tables, cx.store, &topic, name).await?;
    let copy = Put { reconsume_times: 0, ..copy(letter, &queue, &properties) };
    let stored = put::put(&cx.writer, &[copy], true).await?;
    // Pop requests do not wait on a retry queue that did not exist or had no retries.
    cx.pops.wake(origin, name);
    Ok(stored.locations.last().map(|place| place.end))
}

/// Returns the record that copies a failed message to `queue` and increments its retry count.
pub(crate) fn copy<'a>(view: &View<'a>, queue: &'a QueueHandle, properties: &'a [u8]) -> Put<'a> {
    Put {
        queue,
        flag: view.flag,
        sys_flag: view.sys_flag.with_transaction(TransactionType::None),
        born_timestamp: view.born_timestamp,
        born_host: view.born_host,
        store_host: view.store_host,
        reconsume_times: view.reconsume_times.saturating_add(1),
        prepared_transaction_offset: PhysicalOffset(0),
        fingerprint: None,
        body: view.body,
        body_crc: view.body_crc,
        properties,
    }
}

/// Returns the record at `offset`. Fails unless the record is the message that the request names.
async fn find(
    store: &Store,
    header: &ConsumerSendMsgBackRequestHeader,
    offset: u64,
) -> Result<Bytes, Refusal> {
    let found = store.message_at(PhysicalOffset(offset)).await;
    let found = found.map_err(|error| Refusal::new(ResponseCode::SYSTEM_ERROR, error.to_string()));
    let record = found?.ok_or_else(|| no_message(header.offset))?;
    let view = View::parse(&record).map_err(|_| no_message(header.offset))?;
    if !view.is_called(header.origin_msg_id.as_deref().unwrap_or_default()) {
        return Err(no_message(header.offset));
    }
    Ok(record)
}

/// Returns the properties of a retry message or dead letter: those of the original, plus its
/// origin.
pub(super) fn retry_properties(view: &View<'_>, is_dead: bool) -> Vec<u8> {
    let mut properties = view.properties.to_vec();
    properties::remove(&mut properties, &NOT_INHERITED);
    delay::clear(&mut properties);
    if !topic::is_retry(view.topic) && !topic::is_dead_letter(view.topic) {
        // ACL authorizes a retry message by its original topic, so a producer must not choose it.
        properties::remove(&mut properties, &[property::RETRY_TOPIC, property::DLQ_ORIGIN_TOPIC]);
    }
    let mut keep_first = |name: &str, value: &str| {
        if property::find(&properties, name).is_none() {
            properties::set(&mut properties, name, value);
        }
    };
    let id = message_id::encode(view.store_host, view.physical_offset);
    keep_first(property::RETRY_TOPIC, view.topic);
    keep_first(property::ORIGIN_MESSAGE_ID, &id);
    if is_dead {
        let topic = text(view, property::RETRY_TOPIC).unwrap_or(view.topic);
        let id = text(view, property::ORIGIN_MESSAGE_ID).unwrap_or(&id);
        keep_first(property::DLQ_ORIGIN_TOPIC, topic);
        keep_first(property::DLQ_ORIGIN_MESSAGE_ID, id);
    }
    properties
}

fn text<'a>(view: &View<'a>, name: &str) -> Option<&'a str> {
    std::str::from_utf8(view.property(name)?).ok()
}

fn no_message(offset: i64) -> Refusal {
    let remark = format!("look message by offset failed, {offset}: the message no longer exists");
    Refusal::new(ResponseCode::SYSTEM_ERROR, remark)
}
