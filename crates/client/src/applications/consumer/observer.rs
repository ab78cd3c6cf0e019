//! Callbacks for monitoring a consumer's queue assignment, positions and commits.

use message::{MessageExt, MessageQueue, QueueOffset};

/// Receives events from a group consumer. Set it in
/// [`PushConfig::observer`](crate::PushConfig::observer).
///
/// The methods run on the consumer's internal tasks, so they must return quickly. Every method does
/// nothing by default.
pub trait GroupObserver: Send + Sync + 'static {
    /// Called when the assignment changes, with the complete list of assigned queues.
    fn rebalanced(&self, _queues: &[MessageQueue]) {}

    /// Called when consumption of a queue starts at an offset, or moves there after an offset reset
    /// or a correction by the broker. Subsequent messages can have lower offsets than those already
    /// delivered.
    fn begins(&self, _queue: &MessageQueue, _at: QueueOffset) {}

    /// Called after the broker has accepted a failed message from the queue, either for later
    /// redelivery to the group or as a dead letter.
    fn handed_back(&self, _queue: &MessageQueue, _message: &MessageExt) {}

    /// Called after an offset has been committed successfully.
    fn committed(&self, _queue: &MessageQueue, _offset: QueueOffset) {}
}

/// The default observer, which ignores all events.
pub(crate) struct NoopObserver;

impl GroupObserver for NoopObserver {}
