//! Stops and restores the sends to a RocketMQ broker through the permissions of its topics.
//!
//! RocketMQ saves a topic's permissions, and still accepts sends from producers with an old route.
//! The alternatives are unsafe: a new consumer group undoes `wipeWritePerm`, and `brokerPermission`
//! rejects send-backs, which the Go client then drops.

use message::permission;
use protocol::body::TopicRouteData;
use protocol::header::GetRouteInfoRequestHeader;
use protocol::{RemotingCommand, RequestCode, ResponseCode};

use super::access::read_accounts;
use super::broker::Broker;
use crate::error::ClientError;
use crate::operators::admin::Admin;
use crate::operators::health::KnownBrokers;
use crate::operators::scaling::error::ScalingError;
use crate::operators::scaling::inventory::{Inventory, is_writable};
use crate::transport::invalid_response;

/// Returns true if the caller is known to have the permission to update every topic.
pub(in crate::operators::scaling) async fn may_update_any_topic(
    admin: &Admin,
    subject: &Inventory,
) -> Result<bool, ClientError> {
    // A caller without an account could only have read the broker from a white-listed address.
    let Some(caller) = admin.0.0.access_key.as_deref() else { return Ok(true) };
    let accounts = read_accounts(admin, &subject.master.address, &subject.settings).await?;
    Ok(accounts
        .is_none_or(|all| all.accepts_unsigned || all.is_administrator(caller) == Some(true)))
}

/// Fails if RocketMQ would deny [`stop_sends`] for any topic. RocketMQ cannot check a request without
/// executing it, so an account that is not an administrator saves each topic's current settings.
pub(in crate::operators::scaling) async fn check_updates(
    admin: &Admin,
    subject: &Inventory,
) -> Result<(), ClientError> {
    if may_update_any_topic(admin, subject).await? {
        return Ok(());
    }
    let broker = Broker { admin, address: &subject.master.address };
    for (name, topic) in admin.topics_at(broker.address).await? {
        if subject.is_adjustable(&name) && is_writable(&topic) {
            broker.set_permissions(&topic, topic.perm).await?;
        }
    }
    Ok(())
}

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
pub(in crate::operators::scaling) async fn check_routes(
    admin: &Admin,
    subject: &Inventory,
) -> Result<(), ScalingError> {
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
            if routes_sends(&route, &subject.master.name) {
                // RocketMQ 4.9 registers the topic again, even if it is unchanged.
                let broker = Broker { admin, address: &subject.master.address };
                broker.set_permissions(topic, topic.perm).await?;
                return Err(ScalingError::StillRouted { namesrv, topic: header.topic });
            }
        }
    }
    Ok(())
}

fn routes_sends(route: &TopicRouteData, broker: &str) -> bool {
    // Producers ignore the permissions if the name server has a fixed list of queues.
    let fixed = route.order_topic_conf.as_deref().unwrap_or_default();
    fixed.split(';').any(|entry| entry.split(':').next() == Some(broker))
        || route
            .queue_datas
            .iter()
            .any(|queues| queues.broker_name == broker && queues.perm & permission::WRITE != 0)
}

/// Makes each topic writable that is writable on another broker.
///
/// A rollback must work while the new brokers are down. A topic that cannot be compared for that
/// reason also becomes writable.
pub(in crate::operators::scaling) async fn restore_sends(
    admin: &Admin,
    subject: &Inventory,
    known: &KnownBrokers,
) -> Result<(), ScalingError> {
    let broker = Broker { admin, address: &subject.master.address };
    if broker.statistics().await?.is_hotfire() {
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
    is_complete &= others.iter().any(|other| !other.is_rocketmq());
    for topic in subject.adjustable_topics().filter(|topic| !is_writable(topic)) {
        let name = &topic.topic_name;
        let is_writable_elsewhere =
            others.iter().any(|other| other.topics.get(name).is_some_and(is_writable));
        // Another RocketMQ broker may have the topic read-only for the same migration.
        let is_on_hotfire =
            others.iter().any(|other| !other.is_rocketmq() && other.topics.contains_key(name));
        let is_unknown = !is_writable_elsewhere && !is_on_hotfire && !is_complete;
        if is_unknown || is_writable_elsewhere {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fixed_list_of_queues_overrides_the_permissions() {
        for (perm, fixed, expected) in
            [(6, "", true), (4, "", false), (4, "b:4;a:4", true), (4, "ab:4", false)]
        {
            let body = serde_json::json!({
                "orderTopicConf": fixed,
                "queueDatas": [{ "brokerName": "a", "perm": perm }, { "brokerName": "b", "perm": 6 }],
            });
            let route = TopicRouteData::decode(body.to_string().as_bytes()).unwrap();
            assert_eq!(routes_sends(&route, "a"), expected, "{perm} {fixed}");
        }
    }
}
