//! Requests about pending delayed messages: RECALL_MESSAGE (370) and LIST_DELAYED (330001).

use message::record::View;
use message::{message_id, property};
use protocol::body::{DelayedList, DelayedMessage};
use protocol::header::{
    ListDelayedRequestHeader, RecallMessageRequestHeader, RecallMessageResponseHeader,
};
use protocol::{RecallHandle, RemotingCommand, ResponseCode};
use store::{Appended, QueueHandle, Store, Waiting};

use crate::config::BrokerConfig;
use crate::config::dynamic::DynamicConfig;
use crate::metadata::tables::Tables;
use crate::response::{HandlerResult, Refusal, success};
use crate::send::{ack, admission, put};

/// The maximum number of delayed messages that one request scans.
const SCANNED_MAX: u64 = 100_000;
/// The maximum number of messages in a response.
const LISTED_MAX: usize = 1_000;

/// Recalls a delayed message. Responds once the recall meets the durability guarantee.
pub(crate) async fn recall(
    config: &DynamicConfig,
    store: &Store,
    tables: &Tables,
    request: &RemotingCommand,
) -> HandlerResult {
    let header: RecallMessageRequestHeader = request.header()?;
    let illegal =
        |why: &str| Refusal::new(ResponseCode::ILLEGAL_OPERATION, format!("recall failed, {why}"));
    if tables.topic(&header.topic).is_none() {
        return Err(admission::unknown_topic(&header.topic));
    }
    let handle = RecallHandle::decode(&header.recall_handle);
    let handle = handle.map_err(|error| illegal(&error.to_string()))?;
    if handle.topic != header.topic {
        return Err(illegal("the handle belongs to a different topic"));
    }
    if handle.broker_name != config.name {
        return Err(illegal("the handle belongs to a different broker"));
    }
    let mut found = None;
    let seen = store.each_delayed(handle.due_ms, u64::MAX, |waiting| {
        if waiting.due_ms == handle.due_ms && is_named(&waiting, &handle) {
            found = Some(waiting);
            return false;
        }
        waiting.due_ms == handle.due_ms
    });
    seen.await.map_err(|error| Refusal::new(ResponseCode::SYSTEM_ERROR, error.to_string()))?;
    let gone = || illegal("the message is not pending; it has already been delivered or recalled");
    let recalled = store.recall(&found.ok_or_else(gone)?).await;
    let end = recalled.map_err(|error| put::refuse(&error))?.ok_or_else(gone)?;
    ack::wait_indefinitely(end, store.promised()).await?;
    let header = RecallMessageResponseHeader { msg_id: handle.message_id };
    Ok(success(request).with_header(&header).into())
}

fn is_named(waiting: &Waiting, handle: &RecallHandle) -> bool {
    let Ok(view) = View::parse(&waiting.record) else { return false };
    text(&view, property::REAL_TOPIC) == Some(&handle.topic) && id(&view) == handle.message_id
}

/// Lists pending delayed messages.
pub(crate) async fn list(
    config: &DynamicConfig,
    store: &Store,
    request: &RemotingCommand,
) -> HandlerResult {
    let header: ListDelayedRequestHeader = request.header()?;
    let max = usize::try_from(header.max_num).unwrap_or(0).min(LISTED_MAX);
    let mut list = DelayedList {
        total: store.delayed_count(),
        set_aside: store.delays_set_aside() as u64,
        ..DelayedList::default()
    };
    let from_ms = u64::try_from(header.from_ms).unwrap_or(0);
    let wants_one = header.msg_id.is_some();
    let seen = store.each_delayed(from_ms, SCANNED_MAX, |waiting| {
        let Ok(view) = View::parse(&waiting.record) else { return true };
        let Some(topic) = text(&view, property::REAL_TOPIC) else { return true };
        if header.topic.as_deref().is_some_and(|wanted| wanted != topic) {
            return true;
        }
        if let Some(wanted) = &header.msg_id
            && *wanted != id(&view)
            && *wanted != message_id::encode(view.store_host, view.physical_offset)
        {
            return true;
        }
        *list.by_topic.entry(topic.to_owned()).or_default() += 1;
        if list.messages.len() < max {
            list.messages.push(describe(config, topic, &waiting, &view));
        }
        !wants_one
    });
    let seen = seen.await;
    list.is_complete =
        seen.map_err(|error| Refusal::new(ResponseCode::SYSTEM_ERROR, error.to_string()))?;
    Ok(success(request).with_body(list.encode()).into())
}

fn describe(
    config: &BrokerConfig,
    topic: &str,
    waiting: &Waiting,
    view: &View<'_>,
) -> DelayedMessage {
    let owned = |name| text(view, name).map(str::to_owned);
    let number = |name| text(view, name).and_then(|text| text.parse().ok());
    let is_timed = view.topic == message::topic::TIMER;
    DelayedMessage {
        topic: topic.to_owned(),
        queue_id: number(property::REAL_QID).unwrap_or_default(),
        due_ms: waiting.due_ms,
        stored_ms: view.store_timestamp,
        level: number(property::DELAY).filter(|_| !is_timed),
        msg_id: id(view),
        keys: owned(property::KEYS),
        tags: owned(property::TAGS),
        body_len: view.body.len() as u32,
        reconsume_times: view.reconsume_times,
        recall_handle: handle(config, topic, waiting.due_ms, id(view)),
    }
}

/// Returns the recall handle of a delayed message for `topic` that is stored at `location` in the
/// system queue `parked`. Returns `None` if the message has no unique key.
pub(crate) fn recall_handle(
    config: &BrokerConfig,
    topic: &str,
    parked: &QueueHandle,
    properties: &[u8],
    place: &Appended,
) -> Option<String> {
    let text = |name| std::str::from_utf8(property::find(properties, name)?).ok();
    let due_ms = if parked.topic() == message::topic::TIMER {
        text(property::TIMER_OUT_MS)?.parse().ok()?
    } else {
        place.store_timestamp + config.store.delay_levels.delay_ms(parked.queue_id() + 1)?
    };
    Some(handle(config, topic, due_ms, text(property::UNIQ_KEY)?.to_owned()))
}

/// Encodes the handle with which a client recalls a message.
fn handle(config: &BrokerConfig, topic: &str, due_ms: u64, message_id: String) -> String {
    let broker_name = config.name.clone();
    RecallHandle { topic: topic.to_owned(), broker_name, due_ms, message_id }.encode()
}

/// Returns the message's unique key, or its offset message ID if it has none.
fn id(view: &View<'_>) -> String {
    let place = || message_id::encode(view.store_host, view.physical_offset);
    text(view, property::UNIQ_KEY).map_or_else(place, str::to_owned)
}

fn text<'a>(view: &View<'a>, name: &str) -> Option<&'a str> {
    std::str::from_utf8(view.property(name)?).ok()
}
