//! The listener interface that applications implement to receive messages from a push consumer.

use message::{MessageExt, MessageQueue};
use runtime::Boxed;

/// The result that a [`MessageListener`] returns for a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsumeStatus {
    /// The messages were processed. They are not redelivered to this group unless the consumer
    /// fails to commit their offsets or the commit is lost.
    Success,
    /// Processing failed, and the messages are redelivered later. By default, they become dead
    /// letters after 16 retries; see [`PushConfig::retries_max`](crate::PushConfig::retries_max).
    Later,
}

/// A batch of messages from one queue.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// The queue that the messages were pulled from.
    pub queue: MessageQueue,
    /// The messages, in ascending offset order. Never empty.
    pub messages: Vec<MessageExt>,
    /// The number of earlier failed deliveries to this group. For a batch, this is the highest
    /// count of any of its messages.
    pub failures: u32,
}

/// A callback that processes the messages received by a [`PushConsumer`](crate::PushConsumer).
///
/// The trait is implemented for closures that take a [`Delivery`] and return a future: `|delivery:
/// Delivery| async move { … ConsumeStatus::Success }`.
///
/// Unless consumption is ordered, calls run concurrently, even for the same queue, up to
/// [`PushConfig::concurrency_max`](crate::PushConfig::concurrency_max).
///
/// Delivery is at least once. A message can be redelivered after a failure, after a rebalance, or
/// after a crash loses uncommitted offsets. A call that is still running when the consumer shuts
/// down may be cancelled.
pub trait MessageListener: Send + Sync + 'static {
    /// Processes a batch of messages. A panic is treated as [`ConsumeStatus::Later`].
    fn consume<'a>(&'a self, delivery: &'a Delivery) -> Boxed<'a, ConsumeStatus>;
}

impl<F, R> MessageListener for F
where
    F: Fn(Delivery) -> R + Send + Sync + 'static,
    R: Future<Output = ConsumeStatus> + Send + 'static,
{
    fn consume<'a>(&'a self, delivery: &'a Delivery) -> Boxed<'a, ConsumeStatus> {
        Box::pin(self(delivery.clone()))
    }
}
