//! Stops and restores the sends to a RocketMQ broker through the permissions of its topics.
//!
//! RocketMQ saves a topic's permissions, and still accepts sends from producers with an old route.
//! The alternatives are unsafe: a new consumer group undoes `wipeWritePerm`, and `brokerPermission`
//! rejects send-backs, which the Go client then drops.

use message::permission;
use protocol::body::TopicRouteData;
use protocol::header::GetRouteInfoRequestHeader;
use protocol::{RemotingCommand, RequestCode, ResponseCode};

use super::broker::Broker;
use crate::admin::Admin;
use crate::error::ClientError;
use crate::health::KnownBrokers;
use crate::scaling::error::ScalingError;
use crate::scaling::inventory::{Inventory, is_writable};
use crate::transport::invalid_response;

/// Makes every user topic read-only. Returns true if a topic was writable.
pub(super) async fn stop_sends(admin: &Admin, subject: &Inventory) -> Result<bool, ClientError> {
    let broker = Broker { admin, address: &subject.master.address };
    let mut has_changed = false;
    for topic in subject.adjustable_topics() {
        if is_writable(topic) {
            broker.set_permissions(topic, topic.perm & !permission::WRITE).await?;
            has_changed = true;
        }
    }
    Ok(has_changed)
}

/// Fails if a name server has missed a change, so that producers still select the broker.
pub(super) async fn check_routes(admin: &Admin, subject: &Inventory) -> Result<(), ScalingError> {
    let transport = &admin.0.0.transport;
    for namesrv in transport.all_namesrvs().await {
        for topic in subject.adjustable_topics() {
            let header = GetRouteInfoRequestHeader {
                topic: topic.topic_name.clone(),
                accept_standard_json_only: Some(true),
            };
            let request = RemotingCommand::request(RequestCode::GET_ROUTEINFO_BY_TOPIC, &header);
            let response = match transport.request(&namesrv, request).await {
                Err(ClientError::Refused { code: ResponseCode::TOPIC_NOT_EXIST, .. }) => continue,
                // An unreachable name server gives producers no route.
                Err(ClientError::Remoting(_)) => break,
                response => response?,
            };
            let route = TopicRouteData::decode(&response.body)
                .map_err(|error| invalid_response(&namesrv, error))?;
            if route.queue_datas.iter().any(|queues| {
                queues.broker_name == subject.master.name && queues.perm & permission::WRITE != 0
            }) {
                // RocketMQ 4.9 registers the topic again, even if it is unchanged.
                let broker = Broker { admin, address: &subject.master.address };
                broker.set_permissions(topic, topic.perm).await?;
                return Err(ScalingError::StillRouted { namesrv, topic: header.topic });
            }
        }
    }
    Ok(())
}

/// Makes each topic writable that is writable on another broker.
///
/// A rollback must work while the new brokers are down. A topic that cannot be compared for that
/// reason also becomes writable.
pub(in crate::scaling) async fn restore_sends(
    admin: &Admin,
    subject: &Inventory,
    known: &KnownBrokers,
) -> Result<(), ScalingError> {
    let broker = Broker { admin, address: &subject.master.address };
    if broker.statistics().await?.version().starts_with("hotfire") {
        return Err(ScalingError::Outdated);
    }
    let mut others = Vec::new();
    let mut is_complete = true;
    for other in known.brokers.values() {
        if other.cluster != subject.master.cluster || other.name == subject.master.name {
            continue;
        }
        let inventory = match other.master() {
            Some(master) => admin.inventory(&master).await.ok(),
            None => None,
        };
        is_complete &= inventory.is_some();
        others.extend(inventory.filter(Inventory::is_in_service));
    }
    is_complete &= !others.is_empty();
    for topic in subject.adjustable_topics().filter(|topic| !is_writable(topic)) {
        let name = &topic.topic_name;
        let copies = Vec::from_iter(others.iter().filter_map(|other| other.topics.get(name)));
        let is_unknown = copies.is_empty() && !is_complete;
        if is_unknown || copies.into_iter().any(is_writable) {
            broker.set_permissions(topic, topic.perm | permission::WRITE).await?;
        }
        if is_unknown {
            tracing::warn!(
                "no available broker has the permissions of {name}, so it is now writable"
            );
        }
    }
    Ok(())
}
