//! Finds the consumers that are connected to a RocketMQ broker, and the topics that need order.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use protocol::body::{ConsumeType, ConsumerConnection, ConsumerRunningInfo};
use protocol::header::{
    GetConsumerConnectionListRequestHeader, GetConsumerRunningInfoRequestHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};

use super::broker::Broker;
use crate::error::ClientError;
use crate::operators::admin::Admin;
use crate::operators::health::is_user_group;
use crate::operators::plan::is_fifo;
use crate::operators::scaling::inventory::Inventory;
use crate::transport::invalid_response;

/// The number of groups that are queried at a time. Each query blocks one of RocketMQ's 16 threads
/// for administration.
const CONCURRENT_GROUPS: usize = 8;
/// The maximum number of consumers that are queried in one group.
const CONSUMERS_MAX: usize = 2;
/// The interval at which the Go client samples its rates.
const GO_SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of times that a consumer is queried again after an empty response.
const EMPTY_RETRIES_MAX: usize = 3;

/// The connections and subscriptions of each connected group.
pub(super) type Connections = BTreeMap<String, ConsumerConnection>;

/// The user topics whose keys may have to stay in their queues.
#[derive(Default)]
pub(in crate::operators::scaling) struct OrderedTopics {
    /// The topics that are marked as FIFO, or that a group consumes in order.
    pub(in crate::operators::scaling) certain: BTreeSet<String>,
    /// Each other topic with connected consumers that do not report their mode, and their groups.
    pub(in crate::operators::scaling) unknown: BTreeMap<String, BTreeSet<String>>,
}

pub(super) async fn connections(
    broker: Broker<'_>,
    inventory: &Inventory,
) -> Result<Connections, ClientError> {
    let mut connections = Connections::new();
    for group in inventory.groups.keys().filter(|name| is_user_group(name)) {
        let header = GetConsumerConnectionListRequestHeader { consumer_group: group.clone() };
        let request = RemotingCommand::request(RequestCode::GET_CONSUMER_CONNECTION_LIST, &header);
        match broker.query(request, ConsumerConnection::decode).await {
            Ok(listed) if listed.connection_set.is_empty() => {}
            Ok(listed) => _ = connections.insert(group.clone(), listed),
            Err(ClientError::Refused { code: ResponseCode::CONSUMER_NOT_ONLINE, .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(connections)
}

/// Finds the topics that need order. Applications of RocketMQ 4 rarely mark a topic, so the connected
/// consumers are queried too.
pub(in crate::operators::scaling) async fn ordered_topics(
    admin: &Admin,
    inventory: &Inventory,
) -> Result<OrderedTopics, ClientError> {
    let broker = Broker { admin, address: &inventory.master.address };
    let connections = connections(broker, inventory).await?;
    let mut ordered_groups = BTreeSet::new();
    for (name, config) in &inventory.groups {
        if config.consume_message_orderly {
            ordered_groups.insert(name);
        }
    }
    let mut queried = Vec::new();
    for (group, connection) in &connections {
        let mut topics = inventory.user_topics();
        if connection.consume_type != ConsumeType::Actively
            && topics.any(|topic| connection.subscription_table.contains_key(&topic.topic_name))
        {
            queried.push((group, connection));
        }
    }
    let mut silent_groups = Vec::new();
    for batch in queried.chunks(CONCURRENT_GROUPS) {
        let mut queries = Vec::new();
        for (group, connection) in batch {
            queries.push(consumes_in_order(broker, group, connection));
        }
        for ((group, _), result) in batch.iter().zip(join_all(queries).await) {
            match result? {
                Some(true) => _ = ordered_groups.insert(*group),
                Some(false) => {}
                None => silent_groups.push(*group),
            }
        }
    }
    let is_consumed = |topic: &String, group: &String| {
        inventory.consumers.get(topic).is_some_and(|groups| groups.contains(group))
            || connections
                .get(group)
                .is_some_and(|found| found.subscription_table.contains_key(topic))
    };
    let mut ordered = OrderedTopics::default();
    for topic in inventory.user_topics() {
        let name = &topic.topic_name;
        if is_fifo(topic) || ordered_groups.iter().any(|group| is_consumed(name, group)) {
            ordered.certain.insert(name.clone());
            continue;
        }
        for group in silent_groups.iter().filter(|group| is_consumed(name, group)) {
            ordered.unknown.entry(name.clone()).or_default().insert((*group).clone());
        }
    }
    Ok(ordered)
}

/// Returns the report of the first consumer that has one.
async fn consumes_in_order(
    broker: Broker<'_>,
    group: &str,
    connection: &ConsumerConnection,
) -> Result<Option<bool>, ClientError> {
    for consumer in connection.connection_set.iter().take(CONSUMERS_MAX) {
        let header = GetConsumerRunningInfoRequestHeader {
            consumer_group: group.to_owned(),
            client_id: consumer.client_id.clone(),
            jstack_enable: false,
        };
        let properties = match running_info(broker, &header).await {
            Ok(info) => info.properties,
            Err(error) if error.is_denied() || matches!(error, ClientError::Remoting(_)) => {
                return Err(error);
            }
            Err(_) => continue,
        };
        if let Some(value) = properties.get(ConsumerRunningInfo::PROP_CONSUME_ORDERLY) {
            return Ok(Some(value == "true"));
        }
    }
    Ok(None)
}

/// Requests a consumer's running information. The Go client fails to encode a rate that has only one
/// sample, and responds with an empty body until its next sample.
async fn running_info(
    broker: Broker<'_>,
    header: &GetConsumerRunningInfoRequestHeader,
) -> Result<ConsumerRunningInfo, ClientError> {
    let request = || RemotingCommand::request(RequestCode::GET_CONSUMER_RUNNING_INFO, header);
    let mut body = broker.request(request()).await?.body;
    for _ in 0..EMPTY_RETRIES_MAX {
        if !body.is_empty() {
            break;
        }
        broker.admin.0.0.clock.sleep(GO_SAMPLE_INTERVAL).await;
        body = broker.request(request()).await?.body;
    }
    ConsumerRunningInfo::decode(&body).map_err(|error| invalid_response(broker.address, error))
}
