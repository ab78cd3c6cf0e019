//! Retries and dead letters for messages that a consumer failed to process.

pub(crate) mod marks;
pub(crate) mod redelivery;

use std::sync::Arc;
use std::time::Duration;

use message::record::View;
use message::{message_id, property, topic};
use protocol::body::{GroupRetryPolicy, SubscriptionGroupConfig, TopicConfig};
use state::topics;

use crate::base::Refusal;
use crate::base::properties::{self, text_of};
use crate::commit::append::{self, copy_of};
use crate::commit::{Exemption, Writer};
use crate::services::admission;
use crate::services::delay::{self, DELAY_MAX_MS};
use crate::services::metadata::Tables;

/// RocketMQ's default number of retries.
const ATTEMPTS_DEFAULT: i32 = 16;

/// Returns the number of retries after which a message becomes a dead letter. The client's value
/// takes precedence over the group's, and a negative value selects the default.
pub(crate) fn attempts_max(requested: Option<i32>, group: &SubscriptionGroupConfig) -> i32 {
    let attempts = requested.unwrap_or(group.retry_max_times);
    if attempts < 0 { ATTEMPTS_DEFAULT } else { attempts }
}

/// Returns the number of retries of a popped message. A pop request cannot override the group's
/// value.
pub(crate) fn retries_max(group: &SubscriptionGroupConfig) -> u32 {
    attempts_max(None, group).unsigned_abs()
}

/// Returns the delay before the retry of a message that has been retried `retries` times, or `None`
/// if the group has no retry policy of its own.
pub(crate) fn policy_delay(policy: &GroupRetryPolicy, retries: u32) -> Option<Duration> {
    let delay = policy.delay(i32::try_from(retries).unwrap_or(i32::MAX));
    (!policy.is_default()).then(|| delay.min(Duration::from_millis(DELAY_MAX_MS)))
}

/// Returns a group's dead letter topic, creating it if necessary.
pub(crate) async fn dead_letters(
    tables: &Tables,
    group: &str,
) -> Result<Arc<TopicConfig>, Refusal> {
    let name = topic::dead_letter(group);
    let made = tables.topic_or(&name, |_| Some(topics::plain(&name, 1, 6))).await?;
    made.ok_or_else(|| admission::unknown_topic(&name))
}

/// The property of a message whose first reader had another filter. Its retries keep the property, so
/// that they never reach a consumer that rejects the message.
pub(crate) const TRANSFERRED: &str = "HOTFIRE_TRANSFERRED";

/// The properties that a retry message does not inherit, because it is not part of a transaction
/// and is not dispatched to additional queues.
const NOT_INHERITED: [&str; 6] = [
    property::TRAN_MSG,
    property::TRAN_PREPARED_QUEUE_OFFSET,
    property::TRANSACTION_CHECK_TIMES,
    property::CHECK_IMMUNITY_TIME_IN_SECONDS,
    property::INNER_MULTI_DISPATCH,
    property::INNER_MULTI_QUEUE_OFFSET,
];

/// Returns the properties of a retry message or dead letter: those of the original, plus its
/// origin.
pub(crate) fn retry_properties(view: &View<'_>, is_dead: bool) -> Vec<u8> {
    let mut properties = view.properties.to_vec();
    properties::remove(&mut properties, &NOT_INHERITED);
    delay::clear(&mut properties);
    if !topic::is_retry(view.topic) && !topic::is_dead_letter(view.topic) {
        // ACL authorizes a retry message by its original topic, so a producer must not choose it.
        properties::remove(&mut properties, &[property::RETRY_TOPIC, property::DLQ_ORIGIN_TOPIC]);
    }
    if is_dead || !topic::is_retry(view.topic) {
        properties::remove(&mut properties, &[TRANSFERRED]);
    }
    let mut keep_first = |name: &str, value: &str| {
        if property::find(&properties, name).is_none() {
            properties::set(&mut properties, name, value);
        }
    };
    let id = message_id::encode(view.store_host, view.physical_offset);
    keep_first(property::RETRY_TOPIC, view.topic);
    keep_first(property::ORIGIN_MESSAGE_ID, &id);
    if is_dead {
        let topic = text_of(view, property::RETRY_TOPIC).unwrap_or(view.topic);
        let id = text_of(view, property::ORIGIN_MESSAGE_ID).unwrap_or(&id);
        keep_first(property::DLQ_ORIGIN_TOPIC, topic);
        keep_first(property::DLQ_ORIGIN_MESSAGE_ID, id);
    }
    properties
}

/// Appends a copy of a popped message to the group's dead letter topic. Does not wait for its
/// commit, because the caller removes the lease with a later record.
pub(crate) async fn store_popped(
    writer: &Writer,
    tables: &Tables,
    group: &str,
    view: &View<'_>,
) -> Result<(), Refusal> {
    let topic = dead_letters(tables, group).await?;
    admission::check_writable(&writer.config(), &topic)?;
    let mut properties = retry_properties(view, true);
    properties::set(&mut properties, redelivery::POPPED, "true");
    let queue = writer.store.queue(&topic.topic_name, 0);
    // The caller has already counted the last failure.
    let letter = append::write(writer, &[copy_of(view, &queue, &[&properties])], |_| ()).await?;
    letter.accept_uncommitted(Exemption::LaterReceipt);
    Ok(())
}

/// Like [`store_popped`] for a message whose retention ends. Neither a full disk nor a read-only
/// topic rejects the dead letter, because the message cannot be redelivered instead.
pub(crate) async fn store_expired(
    writer: &Writer,
    tables: &Tables,
    group: &str,
    view: &View<'_>,
) -> Result<(), Refusal> {
    let queue = writer.store.queue(&dead_letters(tables, group).await?.topic_name, 0);
    let mut marked = retry_properties(view, true);
    properties::set(&mut marked, redelivery::POPPED, "true");
    let letter =
        append::write_for_retention(writer, &[copy_of(view, &queue, &[&marked])], |_| ()).await?;
    letter.accept_uncommitted(Exemption::LaterReceipt);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_limit_overrides_group_and_negative_selects_default() {
        let group = |retry_max_times| SubscriptionGroupConfig {
            retry_max_times,
            ..SubscriptionGroupConfig::default()
        };
        assert_eq!(attempts_max(Some(2), &group(5)), 2);
        assert_eq!(attempts_max(None, &group(5)), 5);
        assert_eq!(attempts_max(Some(-1), &group(5)), 16);
        assert_eq!(attempts_max(None, &group(-1)), 16);
        assert_eq!(attempts_max(Some(0), &group(5)), 0);
    }
}
