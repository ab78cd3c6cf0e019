//! Decides which changes break the order of messages. Joins and decommissions use the same rule.

use protocol::body::{SubscriptionGroupConfig, TopicConfig};

use super::loss::Loss;
use super::settings::MESSAGE_TYPE_KEY;

/// Returns true if the order of a topic's messages depends on its list of queues. Any change of that
/// list then moves keys, whether or not they have a backlog yet.
pub fn is_fifo(topic: &TopicConfig) -> bool {
    let kind = topic.attributes.get(MESSAGE_TYPE_KEY);
    topic.order || kind.is_some_and(|kind| kind.eq_ignore_ascii_case("FIFO"))
}

/// Returns the losses of an update of a topic on one broker.
pub(super) fn topic_losses(before: &TopicConfig, after: &TopicConfig) -> Vec<Loss> {
    let mut losses = Vec::new();
    if is_fifo(before) {
        if before.write_queue_nums != after.write_queue_nums {
            losses.push(Loss::MovedKeys);
        }
        if !is_fifo(after) {
            losses.push(Loss::Ordering);
        }
    }
    losses
}

/// Returns the loss of an update of a consumer group.
pub(super) fn group_loss(
    before: &SubscriptionGroupConfig,
    after: &SubscriptionGroupConfig,
) -> Option<Loss> {
    (before.consume_message_orderly && !after.consume_message_orderly).then_some(Loss::Ordering)
}
