//! The identifier of a message queue.

use std::fmt;

/// Identifies one queue of a topic on one broker. Queues sort by topic, broker name and queue ID,
/// which is the order that rebalancing requires.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageQueue {
    /// The topic name.
    pub topic: String,
    /// The name of the broker that hosts the queue. A master and its slaves share this name.
    pub broker_name: String,
    /// The queue's index within the topic on that broker, starting at 0.
    pub queue_id: u32,
}

impl MessageQueue {
    /// Creates a queue identifier.
    pub fn new(topic: impl Into<String>, broker_name: impl Into<String>, queue_id: u32) -> Self {
        Self { topic: topic.into(), broker_name: broker_name.into(), queue_id }
    }
}

impl fmt::Display for MessageQueue {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{}@{}:{}", self.topic, self.broker_name, self.queue_id)
    }
}
