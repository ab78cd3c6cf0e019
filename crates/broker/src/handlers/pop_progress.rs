//! Queries about the progress of POP groups: GET_POP_LAG (330030) and GET_POP_HISTORY (330031).

use message::PhysicalOffset;
use protocol::body::{PopLag, PopLagList};
use protocol::header::{GetPopHistoryRequestHeader, GetPopLagRequestHeader};
use protocol::{RemotingCommand, ResponseCode};
use runtime::sync::yield_now;
use serde_json::json;

use crate::base::{HandlerResult, Refusal, success};
use crate::handlers::context::Context;
use crate::handlers::message_routing::{self, LOG_OFFSET};
use crate::handlers::progress::{consumed, unconsumed};
use crate::services::pop::backlog;
use crate::services::pop::service::GroupQueue;

/// Returns the lag of one group or of all groups, by delivery state and consumer.
pub(crate) async fn lag(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let (header, pops) = (request.header::<GetPopLagRequestHeader>()?, &cx.leader()?.pops);
    let groups = match header.consumer_group {
        Some(group) => [(group.clone(), cx.state().offsets.topics_of(&group))].into(),
        None => cx.state().offsets.topics_by_group(),
    };
    let mut list = PopLagList::default();
    for (group, topics) in &groups {
        for topic in topics {
            let Some(config) = consumed(cx, group, topic) else { continue };
            let mut lag = PopLag::default();
            (lag.group, lag.topic) = (group.clone(), topic.clone());
            for queue_id in 0..config.read_queue_nums {
                let queue = GroupQueue { topic, group, queue_id };
                backlog::add_lag(pops, &queue, unconsumed(cx, group, topic, queue_id), &mut lag)
                    .await;
            }
            if cx.state().offsets.has_popped(topic, group) {
                list.popped.push(lag);
            } else if lag.total() > 0 {
                list.others.push(lag);
            }
        }
        yield_now().await;
    }
    Ok(success(request).with_body(list.encode()).into())
}

/// Returns the state of one message in a group, and its recent deliveries.
pub(crate) async fn history(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let header: GetPopHistoryRequestHeader = request.header()?;
    let (Ok(queue_id), Ok(offset)) = (header.queue_id.try_into(), header.offset.try_into()) else {
        let remark = "queueId and offset must not be negative";
        return Err(Refusal::new(ResponseCode::INVALID_PARAMETER, remark));
    };
    let queue = GroupQueue { topic: &header.topic, group: &header.consumer_group, queue_id };
    let history = message_routing::history_of(cx, &queue, offset).await?;
    let Some(position) = request.ext_fields.get(LOG_OFFSET) else {
        return Ok(success(request).with_body(history.encode()).into());
    };
    let position = position
        .parse::<u64>()
        .map_err(|_| Refusal::system(format!("{LOG_OFFSET} is not a log offset")))?;
    let routing = Box::pin(message_routing::describe(cx, &queue, PhysicalOffset(position))).await?;
    let mut body = json!(history);
    body["routing"] = json!(routing);
    body["routing"]["reset"] = json!(message_routing::reset_of(cx, &queue, offset, position));
    Ok(success(request).with_body(body.to_string()).into())
}
