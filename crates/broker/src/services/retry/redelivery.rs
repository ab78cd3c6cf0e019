//! Decides how a dead letter is redelivered to its own group, without reaching other groups.
//!
//! Push consumers read `%RETRY%GROUP`. POP consumers never read that topic, so their dead letters
//! go to `%RETRY%GROUP_TOPIC`, which the broker reads when the group pops `TOPIC`. If the group
//! consumes in the other way later, the POP service moves the messages.

use std::sync::Arc;

use message::record::View;
use message::{permission, property, topic};
use protocol::body::{SubscriptionGroupConfig, TopicConfig};
use state::{Change, GroupOffset, topics};
use store::QueueHandle;

use crate::base::{Refusal, properties};
use crate::commit::{Exemption, StateLog};
use crate::services::clients::registry::ClientRegistry;
use crate::services::metadata::Tables;
use crate::services::queues::deleted_before;

/// The property that marks a dead letter whose group received the message with a pop request.
pub(crate) const POPPED: &str = "DLQ_POPPED";

/// The properties that describe the failed deliveries. A redelivered message starts without them.
const STALE_PROPERTIES: [&str; 4] =
    [POPPED, "POP_CK", property::RECONSUME_TIME, property::MAX_RECONSUME_TIMES];

/// Returns the topic to which a dead letter of `group` was originally sent.
pub(crate) fn origin<'a>(letter: &View<'a>, group: &str) -> Result<&'a str, Refusal> {
    if letter.topic != topic::dead_letter(group) {
        return Err(refuse(format!("the message is not a dead letter of {group}")));
    }
    let names = [property::DLQ_ORIGIN_TOPIC, property::RETRY_TOPIC];
    let origin = names.into_iter().find_map(|name| letter.property(name));
    let origin = origin.and_then(|origin| std::str::from_utf8(origin).ok());
    origin.ok_or_else(|| refuse("its original topic is unknown".to_owned()))
}

/// Returns true if a record is in a user topic, which excludes delayed and half messages.
pub(crate) fn is_original(record: &View<'_>) -> bool {
    let name = record.topic;
    !(topic::is_system(name)
        || topic::is_closed_to_producers(name)
        || topic::is_retry(name)
        || topic::is_dead_letter(name))
}

/// Returns true if a connected consumer subscribes to the group's pull retry topic.
pub(crate) fn is_pulled(clients: &ClientRegistry, group: &str) -> bool {
    clients.consumers().subscription(group, &topic::retry(group)).is_some()
}

/// Returns true if the group is likely to pop its next message of `origin`.
pub(crate) fn is_popping(
    tables: &Tables,
    clients: &ClientRegistry,
    letter: &View<'_>,
    (group, origin): (&str, &str),
) -> bool {
    let has_popped = tables.state().offsets.has_popped(origin, group);
    has_popped || letter.property(POPPED).is_some() && !is_pulled(clients, group)
}

/// Returns the queue for the group's retries in `topic`, after giving the group an offset there.
/// Without an offset, the retries would not count as lag.
pub(crate) async fn tracked_queue(
    log: &StateLog,
    topic: &TopicConfig,
    group: &str,
) -> Result<QueueHandle, Refusal> {
    let queue = log.store.queue(&topic.topic_name, 0);
    let committed = log.machine.offset(queue.topic(), group, 0);
    if committed.is_none() {
        let first = deleted_before(log, &queue) as i64;
        let first = GroupOffset::new(queue.topic(), group, 0, first);
        let ticket = log.queue(Change::Raise(first))?;
        log.wait(ticket).await?.accept_unreplicated(Exemption::LaterReceipt);
    }
    Ok(queue)
}

/// Returns the retry topic that a pulling group reads, creating the topic if necessary.
pub(crate) async fn pull_destination(
    tables: &Tables,
    group: &SubscriptionGroupConfig,
) -> Result<Arc<TopicConfig>, Refusal> {
    let topic = tables.retry_topic(group, false).await?;
    topic.ok_or_else(|| refuse("the group has no retry queue; set its retryQueueNums".to_owned()))
}

/// Returns the retry topic that `group` reads when it pops `origin`, creating the topic if
/// necessary.
pub(crate) async fn pop_destination(
    tables: &Tables,
    (group, origin): (&str, &str),
) -> Result<Arc<TopicConfig>, Refusal> {
    let name = topic::pop_retry(group, origin);
    topic::validate(&name).map_err(|error| refuse(format!("{name} is invalid: {error}")))?;
    if tables.is_retry_topic_of_a_group(&name) {
        return Err(refuse(format!("{name} is the retry topic of another group")));
    }
    let config = topics::plain(&name, 1, permission::READ | permission::WRITE);
    let topic = tables.topic_or(&name, |_| Some(config)).await?;
    topic.ok_or_else(|| refuse(format!("failed to create {name}")))
}

/// Removes the state of the failed deliveries from `properties`, and records the original topic.
pub(crate) fn reset_properties(properties: &mut Vec<u8>, origin: &str) {
    properties::remove(properties, &STALE_PROPERTIES);
    properties::set(properties, property::RETRY_TOPIC, origin);
}

fn refuse(cause: String) -> Refusal {
    Refusal::system(format!("failed to retry the dead letter: {cause}"))
}
