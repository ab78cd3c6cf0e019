//! Broker-side rebalancing for 5.x clients with `clientRebalance=false`: QUERY_ASSIGNMENT (400),
//! SET_MESSAGE_REQUEST_MODE (401) and GET_ALL_MESSAGE_REQUEST_MODE (402).
//!
//! Every broker computes the same assignment, because all brokers see the same consumers and the
//! same route.

use std::collections::BTreeSet;
use std::time::Duration;

use message::{MessageQueue, topic};
use protocol::body::{
    AssignedQueue, GetConsumerListByGroupResponseBody, MessageModel, MessageQueueAssignment,
    QueryAssignmentRequestBody, QueryAssignmentResponseBody, SetMessageRequestModeRequestBody,
    TopicRouteData,
};
use protocol::header::GetRouteInfoRequestHeader;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::Reply;
use state::Change;

use crate::base::{HandlerResult, Refusal, success};
use crate::handlers::connections;
use crate::handlers::context::{Context, Leader};
use crate::services::cluster::member_name_servers;

/// The timeout for a route query to a name server.
const ROUTE_WAIT_MAX: Duration = Duration::from_secs(3);

/// Returns the queues that are assigned to a client.
pub(crate) async fn query(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let body = QueryAssignmentRequestBody::decode(&request.body)?;
    let members = connections::group_clients(cx, request, &body.consumer_group, false);
    // A member cannot sign a query for consumers, so it relays the client's own request.
    if connections::is_relayed(request) {
        let consumer_id_list = members.await.into_iter().collect();
        let list = GetConsumerListByGroupResponseBody { consumer_id_list };
        return Ok(success(request).with_body(list.encode()).into());
    }
    let queues = queues(cx, &body.topic).await?;
    let members = members.await;

    let shared_by = cx.state().request_modes.shared_by(&body.topic, &body.consumer_group);
    let (strategy, client) = (body.strategy_name.as_str(), body.client_id.as_str());
    let allocated = match (body.message_model, shared_by) {
        (MessageModel::Broadcasting, _) => Some(numbered(queues)),
        // If the group has no registered consumers yet, the client keeps its current assignment.
        _ if members.is_empty() => None,
        (MessageModel::Clustering, None) => {
            allocate(strategy, &queues, &members, client).map(numbered)
        }
        (MessageModel::Clustering, Some(shared_by)) => {
            allocate_shared(strategy, &queues, &members, client, shared_by)
        }
    };
    let mode = match shared_by {
        Some(_) => MessageQueueAssignment::POP,
        None => MessageQueueAssignment::PULL,
    };
    let assigned = |message_queue| MessageQueueAssignment {
        message_queue,
        mode: mode.to_owned(),
        ..MessageQueueAssignment::default()
    };
    let message_queue_assignments =
        allocated.map(|allocated| allocated.into_iter().map(assigned).collect());
    let body = QueryAssignmentResponseBody { message_queue_assignments };
    Ok(success(request).with_body(body.encode()).into())
}

/// Returns the modes of all groups.
pub(crate) fn all_modes(cx: &Context, request: &RemotingCommand) -> Reply {
    success(request).with_body(cx.state().request_modes.encode()).into()
}

/// Sets whether a group pulls or pops the messages of a topic.
pub(crate) async fn set_mode(
    cx: &Context,
    leader: &Leader,
    request: &RemotingCommand,
) -> HandlerResult {
    let body = SetMessageRequestModeRequestBody::decode(&request.body)?;
    if topic::is_retry(&body.topic) {
        let remark = "retry topic is not allowed to set mode";
        return Err(Refusal::new(ResponseCode::NO_PERMISSION, remark));
    }
    cx.tables.known_topic(&body.topic)?;
    if cx.tables.group_or_default(&body.consumer_group).await?.is_none() {
        let remark = "subscription group does not exist";
        return Err(Refusal::new(ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST, remark));
    }
    if ![MessageQueueAssignment::PULL, MessageQueueAssignment::POP].contains(&body.mode.as_str()) {
        let remark = format!("the mode must be PULL or POP, not {:?}", body.mode);
        return Err(Refusal::system(remark));
    }
    let log = &leader.log;
    log.submit(vec![Change::SetMode(body)]).await?.confirm(log)?;
    Ok(success(request).into())
}

/// Returns the topic's readable queues on all brokers, in sorted order. Fails if no name server
/// responds.
async fn queues(cx: &Context, topic: &str) -> Result<Vec<MessageQueue>, Refusal> {
    let header = GetRouteInfoRequestHeader { topic: topic.to_owned(), ..Default::default() };
    let query = RemotingCommand::request(RequestCode::GET_ROUTEINFO_BY_TOPIC, &header);
    for address in &member_name_servers::entries(cx) {
        let Some(outbound) = cx.outbound.get() else { break };
        let response = match outbound.request(address, query.clone(), ROUTE_WAIT_MAX).await {
            Ok(response) => response,
            Err(error) => {
                tracing::debug!(address, %error, "failed to query a name server for the route");
                continue;
            }
        };
        if response.response_code() != ResponseCode::SUCCESS {
            return Ok(Vec::new());
        }
        return Ok(
            protocol::route::Route::new(topic, &TopicRouteData::decode(&response.body)?).subscribe
        );
    }
    let remark =
        "failed to get the route from any name server; the client keeps its current queues";
    Err(Refusal::system(remark))
}

/// Returns the queues that the named RocketMQ strategy allocates to `me`, or `None` if the strategy
/// is unknown.
fn allocate(
    strategy: &str,
    queues: &[MessageQueue],
    members: &BTreeSet<String>,
    me: &str,
) -> Option<Vec<MessageQueue>> {
    let Some(index) = members.iter().position(|member| member == me) else {
        return Some(Vec::new());
    };
    match strategy {
        "AVG" => {
            let (each, rest) = (queues.len() / members.len(), queues.len() % members.len());
            let start = index * each + index.min(rest);
            Some(queues[start..start + each + usize::from(index < rest)].to_vec())
        }
        "AVG_BY_CIRCLE" => {
            Some(queues.iter().skip(index).step_by(members.len()).cloned().collect())
        }
        _ => {
            tracing::warn!(strategy, "a client requested an unknown allocation strategy");
            None
        }
    }
}

/// Returns the queues of `me` in pop mode: its own allocation plus those of the next `shared_by`
/// consumers. If `shared_by` is 0 or covers all other consumers, returns one entry per broker with
/// queue ID -1, which means all queues.
fn allocate_shared(
    strategy: &str,
    queues: &[MessageQueue],
    members: &BTreeSet<String>,
    me: &str,
    shared_by: usize,
) -> Option<Vec<AssignedQueue>> {
    if shared_by == 0 || shared_by + 1 >= members.len() {
        let mut all: Vec<AssignedQueue> = numbered(queues.to_vec());
        all.iter_mut().for_each(|queue| queue.queue_id = -1);
        all.dedup();
        return Some(all);
    }
    let index = members.iter().position(|member| member == me)?;
    let ours = members.iter().cycle().skip(index).take(shared_by + 1);
    let mut mine = Vec::new();
    for member in ours {
        mine.extend(allocate(strategy, queues, members, member)?);
    }
    Some(numbered(mine))
}

fn numbered(queues: Vec<MessageQueue>) -> Vec<AssignedQueue> {
    let assigned = |queue: MessageQueue| AssignedQueue {
        broker_name: queue.broker_name,
        queue_id: queue.queue_id as i32,
        topic: queue.topic,
    };
    queues.into_iter().map(assigned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_queue_has_one_owner_under_each_strategy() {
        let queues: Vec<_> = (0..7).map(|id| MessageQueue::new("T", "b", id)).collect();
        let members = BTreeSet::from(["a", "b", "c"].map(str::to_owned));
        for (strategy, of_b) in [("AVG", vec![3, 4]), ("AVG_BY_CIRCLE", vec![1, 4])] {
            let part = |me: &str| allocate(strategy, &queues, &members, me).expect("it is known");
            let mut all: Vec<_> = members.iter().flat_map(|me| part(me)).collect();
            all.sort();
            assert_eq!(all, queues);
            assert_eq!(part("b").iter().map(|it| it.queue_id).collect::<Vec<_>>(), of_b);
            assert_eq!(part("stranger"), []);
        }
        assert_eq!(allocate("CONFIG", &queues, &members, "a"), None);
    }

    #[test]
    fn pop_consumers_share_queues() {
        let queues: Vec<_> = ["a", "b"]
            .iter()
            .flat_map(|at| (0..2).map(|id| MessageQueue::new("T", *at, id)))
            .collect();
        let members = BTreeSet::from(["1", "2", "3", "4"].map(str::to_owned));
        let part = |me: &str, shared_by| {
            let part =
                allocate_shared("AVG", &queues, &members, me, shared_by).expect("it is known");
            part.iter().map(|at| format!("{}{}", at.broker_name, at.queue_id)).collect::<Vec<_>>()
        };
        assert_eq!(part("3", 0), ["a-1", "b-1"]);
        assert_eq!(part("3", 3), ["a-1", "b-1"]);
        assert_eq!(part("1", 1), ["a0", "a1"]);
        assert_eq!(part("4", 1), ["b1", "a0"]);
    }
}
