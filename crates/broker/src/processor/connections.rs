//! Queries about connected clients: GET_CONSUMER_LIST_BY_GROUP (38), GET_CONSUMER_CONNECTION_LIST
//! (203), GET_PRODUCER_CONNECTION_LIST (204), QUERY_TOPIC_CONSUME_BY_WHO (300),
//! GET_ALL_PRODUCER_INFO (328), QUERY_TOPICS_BY_CONSUMER (343) and QUERY_SUBSCRIPTION_BY_CONSUMER
//! (345).

use protocol::body::{GroupList, QuerySubscriptionResponseBody, TopicList};
use protocol::header::{
    GetConsumerConnectionListRequestHeader, GetProducerConnectionListRequestHeader,
    QuerySubscriptionByConsumerRequestHeader, QueryTopicsByConsumerRequestHeader,
    TopicRequestHeader,
};
use protocol::{RemotingCommand, ResponseCode};
use remoting::Reply;

use super::answer::{Answer, success};
use crate::refusal::Refusal;
use crate::state::State;

/// Returns a group's consumers and subscriptions.
pub(crate) fn consumers(state: &State, request: &RemotingCommand) -> Answer {
    let header: GetConsumerConnectionListRequestHeader = request.header()?;
    let group = &header.consumer_group;
    let body = state.members.consumer_connection(group).ok_or_else(|| {
        let remark = format!("the consumer group[{group}] not online");
        Refusal::new(ResponseCode::CONSUMER_NOT_ONLINE, remark)
    })?;
    Ok(success(request).with_body(body.encode()).into())
}

/// Returns a group's producers.
pub(crate) fn producers(state: &State, request: &RemotingCommand) -> Answer {
    let header: GetProducerConnectionListRequestHeader = request.header()?;
    let group = &header.producer_group;
    let body = state.members.producer_connection(group).ok_or_else(|| {
        let remark = format!("the producer group[{group}] not exist");
        Refusal::new(ResponseCode::SYSTEM_ERROR, remark)
    })?;
    Ok(success(request).with_body(body.encode()).into())
}

/// Returns the producers of all groups.
pub(crate) fn all_producers(state: &State, request: &RemotingCommand) -> Reply {
    let (now_ms, now) = (state.clock.now_ms() as i64, state.clock.monotonic());
    let table = state.members.producer_table(|heard| now_ms - now.since(heard).as_millis() as i64);
    success(request).with_body(table.encode()).into()
}

/// Returns the groups that subscribe to a topic or have committed offsets in it.
pub(crate) fn groups_of_topic(state: &State, request: &RemotingCommand) -> Answer {
    let header: TopicRequestHeader = request.header()?;
    let mut groups = state.members.consumers().who_wants(&header.topic);
    groups.extend(state.offsets().groups_of(&header.topic));
    let body = GroupList { group_list: groups.into_iter().collect() };
    Ok(success(request).with_body(body.encode()).into())
}

/// Returns the topics in which a group has committed offsets.
pub(crate) fn topics_of_group(state: &State, request: &RemotingCommand) -> Answer {
    let header: QueryTopicsByConsumerRequestHeader = request.header()?;
    let topic_list = state.offsets().topics_of(&header.group);
    Ok(success(request).with_body(TopicList { broker_addr: None, topic_list }.encode()).into())
}

/// Returns a group's subscription to a topic.
pub(crate) fn subscription(state: &State, request: &RemotingCommand) -> Answer {
    let QuerySubscriptionByConsumerRequestHeader { group, topic } = request.header()?;
    let wanted = state.members.consumers().subscription(&group, &topic);
    let subscription_data = wanted.map(|wanted| wanted.data.clone());
    let body = QuerySubscriptionResponseBody { group, subscription_data, topic };
    Ok(success(request).with_body(body.encode()).into())
}
