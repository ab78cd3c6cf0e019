//! Queries about connected clients: GET_CONSUMER_LIST_BY_GROUP (38), GET_CONSUMER_CONNECTION_LIST
//! (203), GET_PRODUCER_CONNECTION_LIST (204), QUERY_TOPIC_CONSUME_BY_WHO (300),
//! GET_ALL_PRODUCER_INFO (328), QUERY_TOPICS_BY_CONSUMER (343) and QUERY_SUBSCRIPTION_BY_CONSUMER
//! (345).

use protocol::body::{
    GetConsumerListByGroupResponseBody, GroupList, QuerySubscriptionResponseBody, TopicList,
};
use protocol::header::{
    GetConsumerConnectionListRequestHeader, GetConsumerListByGroupRequestHeader,
    GetProducerConnectionListRequestHeader, QuerySubscriptionByConsumerRequestHeader,
    QueryTopicsByConsumerRequestHeader, TopicRequestHeader,
};
use protocol::{RemotingCommand, ResponseCode};
use remoting::Reply;

use crate::base::{HandlerResult, Refusal, success};
use crate::handlers::context::Context;

/// Returns a group's consumers and subscriptions.
pub(crate) fn consumers(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let header: GetConsumerConnectionListRequestHeader = request.header()?;
    let group = &header.consumer_group;
    let body = cx.clients.consumer_connection(group).ok_or_else(|| {
        let remark = format!("the consumer group[{group}] not online");
        Refusal::new(ResponseCode::CONSUMER_NOT_ONLINE, remark)
    })?;
    Ok(success(request).with_body(body.encode()).into())
}

/// Returns a group's producers.
pub(crate) fn producers(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let header: GetProducerConnectionListRequestHeader = request.header()?;
    let group = &header.producer_group;
    let body = cx.clients.producer_connection(group).ok_or_else(|| {
        let remark = format!("the producer group[{group}] not exist");
        Refusal::system(remark)
    })?;
    Ok(success(request).with_body(body.encode()).into())
}

/// Returns the producers of all groups.
pub(crate) fn all_producers(cx: &Context, request: &RemotingCommand) -> Reply {
    let (now_ms, now) = (cx.clock.now_ms() as i64, cx.clock.monotonic());
    let table = cx
        .clients
        .producer_table(|last_heartbeat| now_ms - now.since(last_heartbeat).as_millis() as i64);
    success(request).with_body(table.encode()).into()
}

/// Returns the groups that subscribe to a topic or have committed offsets in it.
pub(crate) fn groups_of_topic(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let header: TopicRequestHeader = request.header()?;
    let mut groups = cx.clients.consumers().subscribers_of(&header.topic);
    groups.extend(cx.state().offsets.groups_of(&header.topic));
    let body = GroupList { group_list: groups.into_iter().collect() };
    Ok(success(request).with_body(body.encode()).into())
}

/// Returns the topics in which a group has committed offsets.
pub(crate) fn topics_of_group(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let header: QueryTopicsByConsumerRequestHeader = request.header()?;
    let topic_list = cx.state().offsets.topics_of(&header.group);
    Ok(success(request).with_body(TopicList { broker_addr: None, topic_list }.encode()).into())
}

/// Returns a group's subscription to a topic.
pub(crate) fn subscription(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let QuerySubscriptionByConsumerRequestHeader { group, topic } = request.header()?;
    let wanted = cx.clients.consumers().subscription(&group, &topic);
    let subscription_data = wanted.map(|wanted| wanted.data.clone());
    let body = QuerySubscriptionResponseBody { group, subscription_data, topic };
    Ok(success(request).with_body(body.encode()).into())
}

/// Returns the distinct client IDs of a consumer group, which clients use to rebalance.
pub(crate) fn consumer_list(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let header: GetConsumerListByGroupRequestHeader = request.header()?;
    let clients = cx.clients.consumers().clients(&header.consumer_group);
    if clients.is_empty() {
        let remark = format!("no consumer for this group, {}", header.consumer_group);
        return Err(Refusal::system(remark));
    }
    let body =
        GetConsumerListByGroupResponseBody { consumer_id_list: clients.into_iter().collect() };
    Ok(success(request).with_body(body.encode()).into())
}
