//! Offset resets: INVOKE_BROKER_TO_RESET_OFFSET (222), which the broker relays as
//! RESET_CONSUMER_CLIENT_OFFSET (220), and CLONE_GROUP_OFFSET (314).
//!
//! Consumers cache their offsets and would overwrite a reset made only on the broker. The broker
//! therefore notifies them, and they commit the new offsets. For an offline group the response is
//! CONSUMER_NOT_ONLINE, and the admin tool commits the offsets itself. Pop consumers cache no
//! offsets, so the broker resets theirs directly.

use std::collections::BTreeMap;

use message::MessageQueue;
use protocol::body::ResetOffsetBody;
use protocol::header::{CloneGroupOffsetRequestHeader, ResetOffsetRequestHeader};
use protocol::{Language, RemotingCommand, RequestCode, ResponseCode};
use store::{Boundary, Store};

use crate::clients::registry::ClientRegistry;
use crate::consume::context::OffsetContext;
use crate::consume::offsets::Offsets;
use crate::metadata::durable_table::DurableTable;
use crate::metadata::tables::Tables;
use crate::pop::request_modes::RequestModes;
use crate::pop::table::PopTable;
use crate::response::{HandlerResult, Refusal, success};
use crate::sync::Locked;

/// Resets a group's offsets in a topic and notifies its consumers.
pub(crate) async fn reset(
    cx: &OffsetContext<'_>,
    pops: &PopTable,
    request_modes: &DurableTable<RequestModes>,
    request: &RemotingCommand,
) -> HandlerResult {
    let header: ResetOffsetRequestHeader = request.header()?;
    let error = |remark: String| Refusal::new(ResponseCode::SYSTEM_ERROR, remark);
    let topic = cx.tables.topic(&header.topic).ok_or_else(|| {
        let topic = &header.topic;
        error(format!("[reset-offset] reset offset failed, no topic in this broker. topic={topic}"))
    })?;
    let only = header.queue_id.filter(|id| *id >= 0).and_then(|id| u32::try_from(id).ok());
    let mut offset_table = BTreeMap::new();
    for id in 0..topic.write_queue_nums {
        if only.is_some_and(|only| only != id) {
            continue;
        }
        let committed = cx.offsets.lock().get(&header.topic, &header.group, id as i32);
        let Some(committed) = committed else {
            return Err(error(format!("THe consumer group <{}> not exist", header.group)));
        };
        let wanted = wanted(cx.store, &header, id).await?;
        let next = if header.is_force { wanted } else { wanted.min(committed) };
        let queue = MessageQueue::new(header.topic.as_str(), cx.config.name.as_str(), id);
        offset_table.insert(queue, next);
    }
    let members = cx.clients.consumer_channels(&header.group);
    if members.is_empty() {
        let ResetOffsetRequestHeader { group, topic, timestamp, .. } = &header;
        let remark = format!(
            "Consumer not online, so can not reset offset, Group: {group} Topic: {topic} \
             Timestamp: {timestamp}"
        );
        return Err(Refusal::new(ResponseCode::CONSUMER_NOT_ONLINE, remark));
    }
    let is_pop_mode = request_modes.current().shared_by(&header.topic, &header.group).is_some();
    if is_pop_mode || pops.has(&header.topic, &header.group) {
        for (queue, offset) in &offset_table {
            let id = queue.queue_id as i32;
            cx.offsets.lock().commit(&header.topic, &header.group, id, *offset);
        }
        pops.wake(&header.topic, &header.group);
    }
    let body = ResetOffsetBody { offset_table };
    let order = ResetOffsetRequestHeader { queue_id: None, offset: None, ..header };
    let order = RemotingCommand::request(RequestCode::RESET_CONSUMER_CLIENT_OFFSET, &order);
    for (member, channel) in members {
        // An admin tool marks a C++ consumer group by setting the request's language to C++.
        let is_cpp = [member.software.language, request.language].contains(&Language::CPP);
        let body = if is_cpp { body.encode_for_cpp() } else { body.encode() };
        if let Err(error) = channel.oneway(order.clone().with_body(body)) {
            tracing::warn!(
                client = member.client,
                %error,
                "failed to notify a consumer of an offset reset"
            );
        }
    }
    Ok(success(request).with_body(body.encode()).into())
}

/// Returns the target offset, which the request gives directly or as a timestamp.
async fn wanted(
    store: &Store,
    header: &ResetOffsetRequestHeader,
    queue_id: u32,
) -> Result<i64, Refusal> {
    if let Some(offset) = header.offset.filter(|offset| *offset >= 0) {
        return Ok(offset);
    }
    let Some(queue) = store.find_queue(&header.topic, queue_id) else { return Ok(0) };
    let offset = match u64::try_from(header.timestamp) {
        Ok(time) => {
            let found = store.search_offset(&queue, time, Boundary::Lower).await;
            found.map_err(|error| Refusal::new(ResponseCode::SYSTEM_ERROR, error.to_string()))?
        }
        Err(_) => queue.max_offset(),
    };
    Ok(offset.0 as i64)
}

/// Copies one group's offsets to another group.
pub(crate) fn clone(
    tables: &Tables,
    clients: &ClientRegistry,
    offsets: &Locked<Offsets>,
    request: &RemotingCommand,
) -> HandlerResult {
    let header: CloneGroupOffsetRequestHeader = request.header()?;
    let CloneGroupOffsetRequestHeader { src_group, dest_group, topic, offline } = &header;
    let topics = match topic.clone().filter(|topic| !topic.trim().is_empty()) {
        Some(topic) => vec![topic],
        None => offsets.lock().topics_of(src_group),
    };
    for topic in topics {
        let has_unsubscribed = clients.consumers().has_unsubscribed(src_group, &topic);
        if tables.topic(&topic).is_none() || has_unsubscribed && !offline {
            continue;
        }
        let mut offsets = offsets.lock();
        for (queue, offset) in offsets.of(&topic, src_group) {
            offsets.commit(&topic, dest_group, queue, offset);
        }
    }
    Ok(success(request).into())
}
