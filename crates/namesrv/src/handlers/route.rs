//! Handlers that query and modify routes for clients and admin tools (105, 106, 205, 206, 216, 224,
//! 304, 311–313, 327).

use std::net::SocketAddr;

use protocol::body::TopicList;
use protocol::header::{
    AddWritePermResponseHeader, DeleteTopicInNamesrvRequestHeader, GetRouteInfoRequestHeader,
    GetTopicsByClusterRequestHeader, WipeWritePermRequestHeader, WipeWritePermResponseHeader,
};
use protocol::known_brokers::{CLIENT_FIELD, ENDPOINT_FIELD};
use protocol::leader::{CLAIMS_FIELD, Claim};
use protocol::{RemotingCommand, ResponseCode};
use rejections::{Cause, Rejection};
use remoting::Connection;

use crate::admin::WritePermission;
use crate::config::ORDER_TOPIC_CONFIG;
use crate::handlers::settings::order_message_enable;
use crate::query::Units;
use crate::request_error::RequestError;
use crate::state::State;

fn success(request: &RemotingCommand) -> RemotingCommand {
    RemotingCommand::response_to(request, ResponseCode::SUCCESS)
}

/// Handles GET_ROUTEINFO_BY_TOPIC (105). JSON map keys are always quoted, which every client
/// accepts and clients from 4.9.4 onward require.
pub(crate) fn route(
    state: &State,
    connection: &Connection,
    request: &RemotingCommand,
) -> Result<RemotingCommand, RequestError> {
    let header: GetRouteInfoRequestHeader = request.header()?;
    let is_for_tool = state.tools.has_sent(connection.id(), &header);
    let topic = header.topic;
    if state.table().has_only_standby(&topic) {
        // A client keeps its last route after an error, and may still reach the active site.
        let remark = format!(
            "no voter that serves {topic} is registered; use a name server of the active site"
        );
        return Err(RequestError::new(ResponseCode::SYSTEM_ERROR, remark));
    }
    let order_conf = order_message_enable(state).then(|| {
        let kv = state.kv.current();
        kv.get(ORDER_TOPIC_CONFIG, &topic).map(str::to_owned)
    });
    let order_conf = order_conf.flatten();
    let route = match order_conf {
        // The order configuration lists the real queues, so no write names are added.
        Some(_) => state.table().stable_route(&topic),
        None if is_for_tool => state.table().route_for_tools(&topic),
        None => state.table().route_for_clients(&topic),
    };
    if request.ext_fields.get(ENDPOINT_FIELD).is_none() {
        let behind_gateway = request.ext_fields.get(CLIENT_FIELD).and_then(|it| it.parse().ok());
        count_failed_send(state, (connection, behind_gateway), &topic, route.is_some());
    }
    let Some(mut route) = route else {
        let remark = format!(
            "No topic route info in name server for the topic: {topic}\nNo live broker has \
             registered it here; create it, or wait up to 30 s for its broker to register"
        );
        return Err(RequestError::new(ResponseCode::TOPIC_NOT_EXIST, remark));
    };
    route.order_topic_conf = order_conf;
    Ok(success(request).with_body(route.encode()))
}

fn count_failed_send(
    state: &State,
    (connection, behind_gateway): (&Connection, Option<SocketAddr>),
    name: &str,
    is_found: bool,
) {
    // The request's task can start after the connection has closed, which would leave an entry.
    let is_found = is_found || connection.is_closed();
    let now = state.clock.monotonic();
    let client = (connection.id(), behind_gateway);
    let Some(topic) = state.missing_routes.observe(now, client, name, is_found) else { return };
    let of_client = behind_gateway.map(|address| format!(" for its client {}", address.ip()));
    let reason = format!("the topic {topic} has no route{}", of_client.unwrap_or_default());
    let rejection = Rejection::new(Cause::MissingTopic, connection.peer_addr().ip(), &reason);
    state.rejections.record(now, rejection.of("", &topic));
}

/// Like [`route`], but a test server first creates a missing topic.
pub(crate) async fn route_or_create(
    state: &State,
    connection: &Connection,
    request: &RemotingCommand,
) -> Result<RemotingCommand, RequestError> {
    let found = route(state, connection, request);
    let Some(create) = state.topic_creator.get().filter(|_| found.is_err()) else { return found };
    let header: GetRouteInfoRequestHeader = request.header()?;
    create(header.topic).await;
    route(state, connection, request)
}

/// Handles GET_BROKER_CLUSTER_INFO (106).
pub(crate) fn clusters(state: &State, request: &RemotingCommand) -> RemotingCommand {
    let table = state.table();
    let mut response = success(request).with_body(table.clusters().encode());
    if request.ext_fields.get(CLAIMS_FIELD).is_some() {
        let claims = table.claims(state.clock.monotonic());
        response.ext_fields.insert(CLAIMS_FIELD, Claim::encode_all(&claims));
    }
    response
}

/// Handles GET_ALL_TOPIC_LIST_FROM_NAMESERVER (206).
pub(crate) fn topics(state: &State, request: &RemotingCommand) -> RemotingCommand {
    listed(request, &state.table().topics())
}

/// Handles GET_SYSTEM_TOPIC_LIST_FROM_NS (304).
pub(crate) fn system_topics(state: &State, request: &RemotingCommand) -> RemotingCommand {
    listed(request, &state.table().system_topics())
}

/// Handles GET_TOPICS_BY_CLUSTER (224).
pub(crate) fn topics_by_cluster(
    state: &State,
    request: &RemotingCommand,
) -> Result<RemotingCommand, RequestError> {
    let header: GetTopicsByClusterRequestHeader = request.header()?;
    Ok(listed(request, &state.table().topics_of_cluster(&header.cluster)))
}

/// Handles the three requests that list unit topics (311, 312, 313).
pub(crate) fn topics_of_units(
    state: &State,
    request: &RemotingCommand,
    units: Units,
) -> RemotingCommand {
    listed(request, &state.table().topics_of_units(units))
}

/// Handles WIPE_WRITE_PERM_OF_BROKER (205).
pub(crate) fn wipe_write_permission(
    state: &State,
    request: &RemotingCommand,
) -> Result<RemotingCommand, RequestError> {
    let WipeWritePermRequestHeader { broker_name } = request.header()?;
    let wipe_topic_count =
        state.table().change_write_permission(&broker_name, WritePermission::Wipe);
    Ok(success(request).with_header(&WipeWritePermResponseHeader { wipe_topic_count }))
}

/// Handles ADD_WRITE_PERM_OF_BROKER (327).
pub(crate) fn add_write_permission(
    state: &State,
    request: &RemotingCommand,
) -> Result<RemotingCommand, RequestError> {
    let WipeWritePermRequestHeader { broker_name } = request.header()?;
    let add_topic_count = state.table().change_write_permission(&broker_name, WritePermission::Add);
    Ok(success(request).with_header(&AddWritePermResponseHeader { add_topic_count }))
}

/// Handles DELETE_TOPIC_IN_NAMESRV (216).
pub(crate) fn delete_topic(
    state: &State,
    request: &RemotingCommand,
) -> Result<RemotingCommand, RequestError> {
    let header: DeleteTopicInNamesrvRequestHeader = request.header()?;
    let cluster = header.cluster_name.as_deref().filter(|name| !name.is_empty());
    state.table().delete_topic(&header.topic, cluster);
    Ok(success(request))
}

fn listed(request: &RemotingCommand, list: &TopicList) -> RemotingCommand {
    success(request).with_body(list.encode())
}
