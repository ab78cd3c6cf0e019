//! Lookups for operators: QUERY_CONSUME_QUEUE (321), QUERY_MESSAGE (12), which finds messages by
//! unique key or by one of their KEYS, and VIEW_MESSAGE_BY_ID (33).

use message::record::View;
use message::{PhysicalOffset, QueueOffset, property};
use protocol::access::is_query_by_destination;
use protocol::body::{ConsumeQueueData, QueryConsumeQueueResponseBody};
use protocol::header::{
    QueryConsumeQueueRequestHeader, QueryMessageRequestHeader, QueryMessageResponseHeader,
    ViewMessageRequestHeader,
};
use protocol::{RemotingCommand, ResponseCode};
use remoting::Reply;
use store::{QueryRequest, QueueEntry};

use crate::base::properties::text_of;
use crate::base::{HandlerResult, Refusal, success};
use crate::handlers::authorize::{Grant, sender};
use crate::handlers::context::Context;
use crate::services::queues::visible_message;

/// The maximum number of entries in a response.
const COUNT_MAX: u64 = 10_000;
/// The maximum total length of the records in a response of one frame, in bytes.
const RECORDS_LEN_MAX: usize = protocol::frame::FRAME_SIZE_MAX - 1_024;
/// The response field with the number of matching records that did not fit in the frame.
const OMITTED: &str = "hotfireOmitted";
/// The field with the log offset before which packs remain to be searched. A client repeats its
/// request with the value from the response.
const BEFORE: &str = "hotfireBefore";
/// The field that restricts a query of a staging topic to the records for one topic.
const DESTINATION: &str = "hotfireDestination";
/// How long a query waits for the bucket, so that the error arrives within a client's 3 s.
pub(super) const BUCKET_WAIT_MAX: std::time::Duration = std::time::Duration::from_millis(2_700);

/// Returns the requested range of queue entries.
pub(crate) async fn queue_entries(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let header: QueryConsumeQueueRequestHeader = request.header()?;
    let (topic, id, index) = (&header.topic, header.queue_id, header.index);
    let queue = u32::try_from(id).ok().and_then(|id| cx.store.find_queue(topic, id));
    let queue = queue.ok_or_else(|| Refusal::system(format!("{id}@{topic} is not exist!")))?;
    let mut body = QueryConsumeQueueResponseBody {
        max_queue_index: queue.max_offset().0 as i64,
        min_queue_index: cx.history().first_offset(&queue) as i64,
        ..QueryConsumeQueueResponseBody::default()
    };
    if let Some(group) = &header.consumer_group {
        let wanted = cx.clients.consumers().subscription(group, topic);
        body.subscription_data = wanted.map(|wanted| wanted.data.clone());
        body.filter_data = Some(match body.subscription_data {
            Some(_) => "null".to_owned(),
            None => format!("{group}@{topic} is not online!"),
        });
    }
    let count = u64::try_from(header.count).unwrap_or(0).min(COUNT_MAX);
    let from = u64::try_from(index).ok().filter(|_| index < body.max_queue_index);
    let Some(from) = from else {
        let remark = format!("Index {index} of {id}@{topic} is not exist!");
        return Ok(success(request).with_remark(remark).with_body(body.encode()).into());
    };
    let entries = cx.history().queue_entries(&queue, QueueOffset(from), count).await?;
    let entry = |entry: QueueEntry| ConsumeQueueData {
        physic_offset: entry.physical.0 as i64,
        physic_size: entry.len as i32,
        tags_code: entry.tags_code,
        ..ConsumeQueueData::default()
    };
    body.queue_data = Some(entries.into_iter().map(entry).collect());
    Ok(success(request).with_body(body.encode()).into())
}

/// Returns the newest matching records in log order, without copying them.
pub(crate) async fn by_key(
    cx: &Context,
    request: &RemotingCommand,
    grant: Option<&Grant<'_>>,
) -> HandlerResult {
    let header: QueryMessageRequestHeader = request.header()?;

    // A query by unique key ignores the client's limit.
    let wanted = match header.unique_key_query {
        Some(true) => cx.config().query_count_default,
        _ => usize::try_from(header.max_num).unwrap_or(0),
    };
    let query = QueryRequest {
        topic: &header.topic,
        key: &header.key,
        count_max: wanted.min(cx.config().query_count_max),
        begin_ms: u64::try_from(header.begin_timestamp).unwrap_or(0),
        end_ms: u64::try_from(header.end_timestamp).unwrap_or(0),
    };
    let before = request.ext_fields.get(BEFORE).map(str::parse).transpose();
    let before = before.map_err(|_| Refusal::system(format!("{BEFORE} is not a log offset")))?;
    let (history, is_unique) =
        (cx.history().within(BUCKET_WAIT_MAX), header.unique_key_query == Some(true));
    // All topics share the staging topics, so records for other topics must not use up the limit.
    let is_filtered = is_query_by_destination(request);
    let caller = if is_filtered { sender(grant, request)? } else { None };
    let code = request.request_code();
    let destination = request.ext_fields.get(DESTINATION);
    let accepts = |view: &View<'_>| {
        let is_allowed = caller.is_none_or(|caller| caller.check_message(code, view).is_ok());
        let is_wanted = destination.is_none() || text_of(view, property::REAL_TOPIC) == destination;
        !is_filtered || is_wanted && is_allowed && !is_purged(cx, view)
    };
    let mut found = history.query(&query, &accepts, is_unique, before).await;
    let unbounded = QueryRequest { begin_ms: 0, end_ms: i64::MAX as u64, ..query };
    if is_unique
        && (query.begin_ms, query.end_ms) != (unbounded.begin_ms, unbounded.end_ms)
        && found.as_ref().is_ok_and(|(found, next)| found.messages.is_empty() && next.is_none())
    {
        // Clients derive the range from the ID, which depends on the producer's clock and time zone.
        found = history.query(&unbounded, &accepts, is_unique, before).await;
    }
    let (mut found, next) = found?;
    // Only hotfire's client accepts an empty page.
    if found.messages.is_empty() && (next.is_none() || !request.has_parts_flag()) {
        let remark = match found.cut_short && wanted > 0 {
            _ if next.is_some() => "older segments were not searched; query an earlier time range",
            false => "can not find message, maybe time range not correct",
            true => "too many index entries match this key; query a later time range",
        };
        return Err(Refusal::new(ResponseCode::QUERY_NOT_FOUND, remark));
    }
    let mut reply = success(request).with_header(&QueryMessageResponseHeader {
        index_last_update_timestamp: found.index_timestamp as i64,
        index_last_update_phyoffset: found.index_physical as i64,
    });
    if let Some(next) = next {
        reply.ext_fields.insert(BEFORE, next.to_string());
    }
    let omitted = if request.has_parts_flag() { 0 } else { trim_to_frame(&mut found.messages) };
    if omitted > 0 {
        reply.ext_fields.insert(OMITTED, omitted.to_string());
        reply.remark =
            Some(format!("{omitted} older messages do not fit; query an earlier time range"));
    }
    Ok(Reply::with_slices(reply, found.messages))
}

/// Returns true if the destination of a delayed or half message has since been purged or deleted.
fn is_purged(cx: &Context, view: &View<'_>) -> bool {
    let destination = text_of(view, property::REAL_TOPIC);
    destination.is_some_and(|topic| cx.tables.route(topic, 0, view.physical_offset.0).is_none())
}

/// Removes the oldest records that do not fit in a frame, and returns their number.
fn trim_to_frame(records: &mut Vec<bytes::Bytes>) -> usize {
    let mut len = 0;
    let overflow = records.iter().rposition(|record| {
        len += record.len();
        len > RECORDS_LEN_MAX
    });
    let omitted = overflow.map_or(0, |index| (index + 1).min(records.len() - 1));
    records.drain(..omitted).count()
}

/// Returns the record without copying it.
pub(crate) async fn by_offset(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let header: ViewMessageRequestHeader = request.header()?;
    let found = match u64::try_from(header.offset) {
        Ok(offset) => visible_message(cx, PhysicalOffset(offset)).await?,
        Err(_) => None,
    };
    match found {
        Some(record) => Ok(Reply::with_slices(success(request), vec![record])),
        None => {
            let remark = format!("can not find message by the offset, {}", header.offset);
            Err(Refusal::system(remark))
        }
    }
}
