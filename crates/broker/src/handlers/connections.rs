//! Queries about connected clients: GET_CONSUMER_LIST_BY_GROUP (38), GET_CONSUMER_CONNECTION_LIST
//! (203), GET_PRODUCER_CONNECTION_LIST (204), QUERY_TOPIC_CONSUME_BY_WHO (300),
//! GET_ALL_PRODUCER_INFO (328), QUERY_TOPICS_BY_CONSUMER (343) and QUERY_SUBSCRIPTION_BY_CONSUMER
//! (345).

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::body::{
    GetConsumerListByGroupResponseBody, GroupList, QuerySubscriptionResponseBody, TopicList,
};
use protocol::header::{
    GetConsumerConnectionListRequestHeader, GetConsumerListByGroupRequestHeader,
    GetProducerConnectionListRequestHeader, QuerySubscriptionByConsumerRequestHeader,
    QueryTopicsByConsumerRequestHeader, TopicRequestHeader,
};
use protocol::route::GATEWAY_FALLBACK;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::Reply;

use crate::base::{HandlerResult, Refusal, success};
use crate::handlers::context::Context;
use crate::services::consume::pull::CLIENT_REFRESH_MAX;

/// How long a recently started member waits for another member's list of consumers.
const MEMBER_QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// The remark of a query that must not be relayed again. A header field would invalidate the
/// request's signature.
const RELAYED_BY_LEADER: &str = "relayed by the leader";
/// The remark of a query for an assignment that a follower relays while a gateway uses it.
const RELAYED_BY_FOLLOWER: &str = "relayed by a follower";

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
///
/// A recently started member of a replica group has not received every heartbeat yet. Its own list
/// would leave queues with two owners or none, so it adds the consumers of the other members.
/// The lists are also incomplete while a gateway uses a follower.
pub(crate) async fn consumer_list(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let header: GetConsumerListByGroupRequestHeader = request.header()?;
    let is_recent = cx.clock.monotonic().since(cx.shared.startup.at) < CLIENT_REFRESH_MAX;
    let clients = group_clients(cx, request, &header.consumer_group, is_recent).await;
    if clients.is_empty() {
        let remark = format!("no consumer for this group, {}", header.consumer_group);
        return Err(Refusal::system(remark));
    }
    let body =
        GetConsumerListByGroupResponseBody { consumer_id_list: clients.into_iter().collect() };
    Ok(success(request).with_body(body.encode()).into())
}

/// Returns true if another member has relayed a client's query to obtain the list of consumers.
pub(crate) fn is_relayed(request: &RemotingCommand) -> bool {
    matches!(request.remark.as_deref(), Some(RELAYED_BY_LEADER | RELAYED_BY_FOLLOWER))
}

/// Returns the client IDs of `group`. Adds those of the other members if this member's list
/// `is_incomplete`, or if a gateway has recently used a follower.
pub(crate) async fn group_clients(
    cx: &Context,
    request: &RemotingCommand,
    group: &str,
    is_incomplete: bool,
) -> BTreeSet<String> {
    let now = cx.clock.monotonic();
    if matches!(request.remark.as_deref(), Some(GATEWAY_FALLBACK | RELAYED_BY_FOLLOWER)) {
        *cx.shared.gateway_fallback_at.lock() = Some(now);
    }
    let fallback_at = *cx.shared.gateway_fallback_at.lock();
    let must_merge =
        is_incomplete || fallback_at.is_some_and(|at| now.since(at) < CLIENT_REFRESH_MAX);
    let others = if must_merge { query_other_members(cx, request).await } else { Vec::new() };
    let mut clients = cx.clients.consumers().clients(group);
    clients.extend(others);
    clients
}

/// Relays a query for consumers from a follower to its leader, or from a leader to its followers.
/// Returns the client IDs in the responses that arrive in time.
async fn query_other_members(cx: &Context, request: &RemotingCommand) -> Vec<String> {
    let mut clients = Vec::new();
    let (Some(ha), Some(outbound)) = (&cx.ha, cx.outbound.get()) else { return clients };
    if ha.election().is_none() || request.remark.as_deref() == Some(RELAYED_BY_LEADER) {
        return clients;
    }
    let mut request = request.clone();
    let members: Vec<String> = if cx.is_leader() {
        request.remark = Some(RELAYED_BY_LEADER.to_owned());
        ha.status().replicas.into_iter().filter(|it| it.in_sync).map(|it| it.address).collect()
    } else {
        if request.request_code() == RequestCode::QUERY_ASSIGNMENT {
            request.remark = Some(RELAYED_BY_FOLLOWER.to_owned());
        }
        ha.master_for_clients().into_iter().collect()
    };
    for address in members {
        // The request's own timeout would close the connection, which forwarded sends share.
        let query = outbound.request(&address, request.clone(), CLIENT_REFRESH_MAX);
        let Ok(response) = cx.clock.timeout(MEMBER_QUERY_TIMEOUT, query).await else { continue };
        let response = response.ok().filter(|it| it.response_code() == ResponseCode::SUCCESS);
        let body =
            response.and_then(|it| GetConsumerListByGroupResponseBody::decode(&it.body).ok());
        clients.extend(body.into_iter().flat_map(|it| it.consumer_id_list));
    }
    clients
}
