//! The checks that precede a copy.

use std::sync::Arc;

use message::{MessageExt, MessageQueue, QueueOffset};

use super::error::CopyError;
use super::source::Source;
use super::target::Target;
use crate::applications::consumer::{PullConsumer, PullOptions};
use crate::client::Client;
use crate::error::ClientError;
use crate::route::Route;

/// The group that reads without offsets, and without the permission on a group.
const BROWSING_GROUP: &str = "hotfire-consume";

/// Returns the route of `topic`, unless it may lack queues because a broker has no master. A copy
/// would omit such queues of the source, and would move keys away from such queues of the target.
pub(super) async fn complete_route(
    client: &Client,
    topic: &str,
) -> Result<Arc<Route>, ClientError> {
    let earlier = client.current_route(topic).await?;
    let known = match client.admin().known_brokers().await {
        // A proxy does not list its brokers.
        Err(ClientError::Refused { .. }) => Default::default(),
        known => known?,
    };
    if let Some(stopped) = known.brokers.values().find(|broker| broker.addresses.is_empty()) {
        return Err(ClientError::no_master(&stopped.name));
    }
    // A broker may have stopped or started between the queries.
    let route = client.current_route(topic).await?;
    for name in earlier.broker_names().chain(route.broker_names()) {
        if earlier.writer(name).is_none() || route.writer(name).is_none() {
            let broker_name = name.to_owned();
            return Err(ClientError::BrokerUnknown { broker_name, topic: topic.to_owned() });
        }
    }
    Ok(route)
}

/// Fails unless every broker of the source's `route` has readable queues.
pub(super) fn require_readable(route: &Route) -> Result<(), CopyError> {
    let is_readable = |name: &str| route.subscribe.iter().any(|queue| queue.broker_name == name);
    if route.broker_names().all(is_readable) { Ok(()) } else { Err(CopyError::Unreadable) }
}

/// Fails if the group does not exist, because a misspelt group would copy the consumed messages too.
pub(super) async fn require_group(source: &Source, route: &Route) -> Result<(), CopyError> {
    for queue in &route.subscribe {
        // Some brokers report 0 for a group without an offset.
        if source.committed(queue).await.map_err(CopyError::Source)? > Some(0) {
            return Ok(());
        }
    }
    match source.client.admin().group_exists(&source.group).await {
        Ok(false) => Err(CopyError::UnknownGroup),
        // An application's account and a proxy cannot list groups. The first pull then decides.
        Ok(true) | Err(ClientError::Refused { .. }) => Ok(()),
        Err(error) => Err(CopyError::Source(error)),
    }
}

/// Fails if the source and the target are one topic. One cluster can have different addresses, for
/// example at a gateway, so this also searches the target for the newest record of a source queue.
pub(super) async fn require_distinct(source: &Source, target: &Target) -> Result<(), CopyError> {
    if source.topic != target.topic {
        return Ok(());
    }
    let from = source.client.route_to_read(&source.topic).await.map_err(CopyError::Source)?;
    let to = target.client.route_to_read(&target.topic).await.map_err(CopyError::Target)?;
    if from.addresses().any(|address| to.addresses().any(|other| other == address)) {
        return Err(CopyError::SameTopic);
    }
    for queue in &from.subscribe {
        if !to.subscribe.contains(queue) {
            continue;
        }
        let end = browse(&source.client, queue, 0).await.map_err(CopyError::Source)?.end;
        let Some(last) = end.checked_sub(1) else { continue };
        let newest = browse(&source.client, queue, last).await.map_err(CopyError::Source)?;
        if newest.record.is_some() {
            let other = browse(&target.client, queue, last).await.map_err(CopyError::Target)?;
            return if other.record == newest.record { Err(CopyError::SameTopic) } else { Ok(()) };
        }
    }
    Ok(())
}

/// The result of reading one offset of a queue.
#[derive(Default)]
struct Browsed {
    end: u64,
    /// The physical offset, the store time and the checksum of the record.
    record: Option<(u64, u64, u32)>,
}

/// Reads one offset. A queue that the account may not browse appears empty, because a copy does not
/// need that permission.
async fn browse(
    client: &Client,
    queue: &MessageQueue,
    offset: u64,
) -> Result<Browsed, ClientError> {
    let mut consumer = PullConsumer::new(client, BROWSING_GROUP)?;
    consumer.decompresses = false;
    let options = PullOptions::default();
    let pulled = match consumer.pull(queue, QueueOffset(offset), 1, &options).await {
        Err(ClientError::Refused { .. }) => return Ok(Browsed::default()),
        pulled => pulled?,
    };
    let identify =
        |stored: &MessageExt| (stored.physical_offset.0, stored.store_timestamp, stored.body_crc);
    Ok(Browsed { end: pulled.max.0, record: pulled.messages.first().map(identify) })
}
