//! Requests about pending delayed messages: RECALL_MESSAGE (370) and LIST_DELAYED (330001).

use message::record::View;
use message::{message_id, property};
use protocol::body::{DecommissionState, DelayedList, DelayedMessage};
use protocol::header::{
    ListDelayedRequestHeader, RecallMessageRequestHeader, RecallMessageResponseHeader,
};
use protocol::{RecallHandle, RemotingCommand, ResponseCode};
use store::Waiting;

use crate::base::properties::text_of;
use crate::base::{BrokerConfig, HandlerResult, Refusal, success};
use crate::commit::Committed;
use crate::handlers::authorize::{Grant, sender};
use crate::handlers::context::Context;
use crate::services::admission;
use crate::services::delay::recall::{cancel, encode_handle, unique_id};

/// The maximum number of delayed messages that one request scans.
const SCANNED_MAX: u64 = 100_000;

/// The maximum number of messages in a response.
const LISTED_MAX: usize = 1_000;

/// Recalls a delayed message. Responds once the recall meets the durability guarantee. A repeated
/// recall also succeeds.
pub(crate) async fn recall(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let header: RecallMessageRequestHeader = request.header()?;
    let illegal =
        |why: &str| Refusal::new(ResponseCode::ILLEGAL_OPERATION, format!("recall failed, {why}"));
    if cx.tables.topic(&header.topic).is_none() {
        return Err(admission::unknown_topic(&header.topic));
    }
    let handle = RecallHandle::decode(&header.recall_handle);
    let handle = handle.map_err(|error| illegal(&error.to_string()))?;
    if handle.topic != header.topic {
        return Err(illegal("the handle belongs to a different topic"));
    }
    if handle.broker_name != cx.name {
        return Err(illegal("the handle belongs to a different broker"));
    }
    // Another broker may have a copy of the message once this broker is closed.
    let is_closed = || cx.decommission_state() >= DecommissionState::Closed;
    if is_closed() {
        return Err(illegal("the broker is being decommissioned, which invalidates its handles"));
    }
    let deadline = cx.clock.monotonic() + cx.ack_timeout();
    if !cancel(cx, &handle, deadline).await? {
        // Without a key index, follow RocketMQ, which accepts every recall before the due time.
        let is_repeated = match cx.config().store.index_enabled {
            true => {
                let found = cx.store.is_recalled(&handle.topic, handle.due_ms, &handle.message_id);
                found.await?
            }
            false => handle.due_ms > cx.clock.now_ms(),
        };
        if !is_repeated {
            return Err(illegal("the message is not pending; it may already have been delivered"));
        }
    }
    if is_closed() {
        return Err(Refusal::system(
            "the outcome is unknown: the message may have moved to another broker",
        ));
    }
    // This also covers the record of a repeated recall, whose offset is unknown.
    Committed::so_far(cx).confirm(cx)?;
    let header = RecallMessageResponseHeader { msg_id: handle.message_id };
    let mut response = success(request).with_header(&header);
    // The Java client traces a recall only if the response has a region.
    response.ext_fields.insert(property::MSG_REGION, cx.config().region.as_str());
    Ok(response.into())
}

/// Lists the pending delayed messages that the sender may see. The total includes all messages.
pub(crate) async fn list(
    cx: &Context,
    request: &RemotingCommand,
    grant: Option<&Grant<'_>>,
) -> HandlerResult {
    let caller = sender(grant, request)?;
    let header: ListDelayedRequestHeader = request.header()?;
    let max = usize::try_from(header.max_num).unwrap_or(0).min(LISTED_MAX);
    let mut list = DelayedList {
        total: cx.store.delayed_count(),
        set_aside: cx.store.delays_set_aside() as u64,
        ..DelayedList::default()
    };
    let from_ms = u64::try_from(header.from_ms).unwrap_or(0);
    let wants_one = header.msg_id.is_some();
    let mut scanned = 0;
    let seen = cx.store.each_delayed(from_ms, SCANNED_MAX, |waiting| {
        scanned += 1;
        let Ok(view) = View::parse(&waiting.record) else { return true };
        let Some(topic) = text_of(&view, property::REAL_TOPIC) else { return true };
        if header.topic.as_deref().is_some_and(|wanted| wanted != topic) {
            return true;
        }
        if let Some(wanted) = &header.msg_id
            && *wanted != unique_id(&view)
            && *wanted != message_id::encode(view.store_host, view.physical_offset)
        {
            return true;
        }
        if caller.is_some_and(|caller| !caller.may_list_message(&view)) {
            return true;
        }
        *list.by_topic.entry(topic.to_owned()).or_default() += 1;
        if list.messages.len() < max {
            list.messages.push(describe(&cx.config(), topic, &waiting, &view));
        }
        !wants_one
    });
    list.is_complete = seen.await?;
    // The index only estimates the total once retention has deleted segments.
    let is_exact = list.is_complete && from_ms == 0 && list.set_aside == 0;
    list.total = if is_exact { scanned } else { list.total.max(scanned) };
    Ok(success(request).with_body(list.encode()).into())
}

fn describe(
    config: &BrokerConfig,
    topic: &str,
    waiting: &Waiting,
    view: &View<'_>,
) -> DelayedMessage {
    let owned = |name| text_of(view, name).map(str::to_owned);
    let number = |name| text_of(view, name).and_then(|text| text.parse().ok());
    let is_timed = view.topic == message::topic::TIMER;
    DelayedMessage {
        topic: topic.to_owned(),
        queue_id: number(property::REAL_QID).unwrap_or_default(),
        due_ms: waiting.due_ms,
        stored_ms: view.store_timestamp,
        level: number(property::DELAY).filter(|_| !is_timed),
        msg_id: unique_id(view),
        keys: owned(property::KEYS),
        tags: owned(property::TAGS),
        body_len: view.body.len() as u32,
        reconsume_times: view.reconsume_times,
        recall_handle: encode_handle(config, topic, waiting.due_ms, unique_id(view)),
    }
}
