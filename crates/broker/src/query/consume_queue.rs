//! QUERY_CONSUME_QUEUE (321), which lets an operator inspect the entries of a queue.

use message::QueueOffset;
use protocol::body::{ConsumeQueueData, QueryConsumeQueueResponseBody};
use protocol::header::QueryConsumeQueueRequestHeader;
use protocol::{RemotingCommand, ResponseCode};
use store::{QueueEntry, Store};

use crate::clients::registry::ClientRegistry;
use crate::response::{HandlerResult, Refusal, success};

/// The maximum number of entries in a response.
const COUNT_MAX: u64 = 10_000;

/// Returns the requested range of queue entries.
pub(crate) async fn query(
    store: &Store,
    clients: &ClientRegistry,
    request: &RemotingCommand,
) -> HandlerResult {
    let header: QueryConsumeQueueRequestHeader = request.header()?;
    let (topic, id, index) = (&header.topic, header.queue_id, header.index);
    let error = |remark: String| Refusal::new(ResponseCode::SYSTEM_ERROR, remark);
    let queue = u32::try_from(id).ok().and_then(|id| store.find_queue(topic, id));
    let queue = queue.ok_or_else(|| error(format!("{id}@{topic} is not exist!")))?;
    let mut body = QueryConsumeQueueResponseBody {
        max_queue_index: queue.max_offset().0 as i64,
        min_queue_index: queue.min_offset().0 as i64,
        ..QueryConsumeQueueResponseBody::default()
    };
    if let Some(group) = &header.consumer_group {
        let wanted = clients.consumers().subscription(group, topic);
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
    let entries = store.queue_entries(&queue, QueueOffset(from), count).await;
    let entries = entries.map_err(|cause| error(cause.to_string()))?;
    let entry = |entry: QueueEntry| ConsumeQueueData {
        physic_offset: entry.physical.0 as i64,
        physic_size: entry.len as i32,
        tags_code: entry.tags_code,
        ..ConsumeQueueData::default()
    };
    body.queue_data = Some(entries.into_iter().map(entry).collect());
    Ok(success(request).with_body(body.encode()).into())
}
