//! Heartbeat and NotifyClientTermination, which register a client with the brokers of its topics.
//!
//! Registration is best effort, because sending and receiving do not depend on it, and the next
//! heartbeat repeats it.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use protocol::body::{ConsumeType, ConsumerData, HeartbeatData, ProducerData};
use protocol::header::UnregisterClientRequestHeader;
use protocol::{RemotingCommand, RequestCode};

use super::{lease, names};
use crate::call::{Call, Target};
use crate::host::Leader;
use crate::loopback::HOST_ADDRESS;
use crate::proto::{ClientType, HeartbeatRequest, Status, StatusResponse, TerminationRequest};
use crate::routes;
use crate::sessions::TOPICS_MAX;

/// The maximum time that a call waits for the brokers to register its client.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// Keeps the client registered.
pub(super) async fn heartbeat(
    call: &Call<'_>,
    request: HeartbeatRequest,
) -> Result<StatusResponse, Status> {
    let is_consumer = matches!(request.client_type(), ClientType::Push | ClientType::Simple);
    let group = is_consumer.then(|| names::group(request.group.as_ref())).transpose()?;
    call.link.sessions.update(call.client, call.now(), |session| {
        session.group = group.map(str::to_owned);
    });
    register(call).await?;
    Ok(StatusResponse { status: Some(Status::ok()) })
}

/// Registers the client for the transaction checks of `topic`. The SDKs list a new topic in their
/// settings only after several minutes.
pub(super) async fn add_topic(call: &Call<'_>, topic: &str) {
    let is_new = call.link.sessions.update(call.client, call.now(), |session| {
        session.topics.len() < TOPICS_MAX && session.topics.insert(topic.to_owned())
    });
    if is_new == Some(true) {
        // The caller has already checked the permission to send.
        let _ = register(call).await;
    }
}

/// Sends the client's heartbeat to the host's own leader and to the brokers of the client's topics.
///
/// # Errors
/// Returns an error only if the ACL denies the heartbeat.
pub(super) async fn register(call: &Call<'_>) -> Result<(), Status> {
    let (link, endpoint) = (call.link, &call.link.endpoint);
    let Some(session) = link.sessions.get(call.client) else { return Ok(()) };
    // A producer without a Telemetry stream would use up checks that it cannot receive.
    let published = session.topics.iter().filter(|_| session.telemetry.is_some());
    let consumer = |group: &String| ConsumerData {
        consume_type: ConsumeType::Pop,
        group_name: group.clone(),
        subscription_data_set: session.subscriptions.clone(),
        ..ConsumerData::default()
    };
    let data = HeartbeatData {
        client_id: call.client.to_owned(),
        producer_data_set: published.map(|it| ProducerData { group_name: it.clone() }).collect(),
        consumer_data_set: session.group.iter().map(consumer).collect(),
        ..HeartbeatData::default()
    };
    let request = RemotingCommand::request_without_header(RequestCode::HEART_BEAT);
    let request = call.authorize(request.with_body(data.encode()))?;
    let subscribed = session.subscriptions.iter().map(|it| &it.topic);
    let topics: Vec<&String> = session.topics.iter().chain(subscribed).collect();
    let send = async |broker: &str, topic: &str| {
        let address = match call.leader(Target { topic, broker }, routes::AGE_MAX)? {
            Leader::Host => HOST_ADDRESS.to_owned(),
            Leader::At(address) => address,
        };
        let connection = link.upstream.connection(&address).await.ok()?;
        link.sessions.brokers.lock().insert(connection.id(), broker.to_owned());
        connection.request(request.clone(), WAIT_MAX).await.ok()
    };
    let registering = async {
        let routes = join_all(topics.iter().map(|topic| endpoint.routes.get(topic))).await;
        let mut brokers = BTreeMap::from([(endpoint.broker_name.as_str(), "")]);
        for (topic, route) in topics.iter().zip(&routes) {
            let all = route.iter().flat_map(|route| &route.0);
            brokers.extend(all.map(|broker| (broker.name.as_str(), topic.as_str())));
        }
        let mut sends = Vec::new();
        for (broker, topic) in brokers {
            sends.push(send(broker, topic));
        }
        join_all(sends).await;
    };
    let _ = endpoint.clock.timeout(WAIT_MAX, registering).await;
    Ok(())
}

/// Removes the client from a consumer group and from the producers of `topics`, on all brokers.
pub(super) fn unregister<'a>(
    call: &Call<'_>,
    group: Option<&'a String>,
    topics: impl Iterator<Item = &'a String>,
) {
    let connections = call.link.upstream.connections();
    let groups = group.map(|it| (None, Some(it))).into_iter();
    for (producer, consumer) in groups.chain(topics.map(|it| (Some(it), None))) {
        let header = UnregisterClientRequestHeader {
            client_id: call.client.to_owned(),
            producer_group: producer.cloned(),
            consumer_group: consumer.cloned(),
            broker_name: None,
        };
        let request = RemotingCommand::request(RequestCode::UNREGISTER_CLIENT, &header);
        let Ok(request) = call.authorize(request) else { continue };
        for (_, connection) in &connections {
            // A broker that misses this request removes the client after its heartbeats have ended.
            let _ = connection.oneway(request.clone());
        }
    }
}

/// Ends the client's session, and returns its unprocessed messages to its group.
pub(super) async fn terminate(
    call: &Call<'_>,
    _request: TerminationRequest,
) -> Result<StatusResponse, Status> {
    if let Some(session) = call.link.sessions.remove(call.client) {
        unregister(call, session.group.as_ref(), session.topics.iter());
    }
    let leases = call.link.renewals.remove_client(call.client);
    lease::give_back(call, leases, lease::TERMINATION_GRACE).await;
    Ok(StatusResponse { status: Some(Status::ok()) })
}
