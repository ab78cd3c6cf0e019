//! A group consumer that yields messages as an asynchronous stream.

use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_core::Stream;
use message::{MessageExt, MessageQueue};
use runtime::Boxed;
use runtime::sync::Wait;
use tokio::sync::{mpsc, oneshot};

use super::listener::{ConsumeStatus, Delivery, MessageListener};
use super::push::PushConsumer;
use crate::applications::subscription::Subscription;
use crate::client::Client;
use crate::config::PushConfig;
use crate::error::ClientError;

/// A consumer that yields messages one at a time, through [`MessageStream::next`] or the [`Stream`]
/// trait.
///
/// It has the same configuration and guarantees as a [`PushConsumer`].
/// [`PushConfig::concurrency_max`] limits the number of unacknowledged messages. Ordered
/// consumption allows one unacknowledged message per queue.
///
/// Dropping the stream leaves the group in the background, like [`MessageStream::shutdown`].
pub struct MessageStream {
    client: Client,
    consumer: Option<PushConsumer>,
    arrived: mpsc::Receiver<Received>,
    /// Completes when an ACL denial stops the consumer, and is `None` afterwards.
    denied: Option<Wait>,
}

/// A message from a [`MessageStream`] that has not been acknowledged yet.
///
/// Call [`Received::done`] after processing it. Dropping it without that call is equivalent to
/// [`ConsumeStatus::Later`], and the message is redelivered.
#[derive(Debug)]
pub struct Received {
    /// The queue that the message was read from.
    pub queue: MessageQueue,
    /// The message and its storage metadata.
    pub message: MessageExt,
    /// The number of earlier failed deliveries of this message to the group.
    pub failures: u32,
    done: oneshot::Sender<()>,
}

impl Received {
    /// Acknowledges the message, which allows the group's committed offset to advance past it.
    pub fn done(self) {
        // The receiver is gone if the queue was reassigned. The new owner then receives the
        // message.
        let _ = self.done.send(());
    }
}

impl Deref for Received {
    type Target = MessageExt;

    fn deref(&self) -> &MessageExt {
        &self.message
    }
}

/// A listener that forwards each message to the stream and waits for its acknowledgement.
struct Sender(mpsc::Sender<Received>);

impl MessageListener for Sender {
    fn consume<'a>(&'a self, delivery: &'a Delivery) -> Boxed<'a, ConsumeStatus> {
        Box::pin(async move {
            let (queue, failures) = (&delivery.queue, delivery.failures);
            for message in delivery.messages.clone() {
                let (done, waiting) = oneshot::channel();
                let received = Received { queue: queue.clone(), message, failures, done };
                if self.0.send(received).await.is_err() || waiting.await.is_err() {
                    return ConsumeStatus::Later;
                }
            }
            ConsumeStatus::Success
        })
    }
}

impl MessageStream {
    /// Starts a consumer and joins the group.
    ///
    /// # Errors
    /// See [`PushConsumer::start`].
    pub fn start(
        client: &Client,
        config: PushConfig,
        subscriptions: Vec<Subscription>,
    ) -> Result<Self, ClientError> {
        let (sender, arrived) = mpsc::channel(1);
        let config = PushConfig { batch_max: 1, ..config };
        let listener = Arc::new(Sender(sender));
        let consumer = PushConsumer::start(client, config, subscriptions, listener)?;
        let denied = Some(consumer.member().denial.signal());
        Ok(Self { client: client.clone(), consumer: Some(consumer), arrived, denied })
    }

    /// Waits for the next message. Returns `None` once the underlying consumer has terminated.
    /// [`MessageStream::error`] then returns the cause.
    pub async fn next(&mut self) -> Option<Received> {
        std::future::poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// Returns the ACL denial that ended the stream, if any. See [`PushConsumer::denied`].
    pub fn error(&self) -> Option<ClientError> {
        self.consumer.as_ref()?.member().denial.error()
    }

    /// Returns the queues currently assigned to this consumer, sorted.
    pub fn owned(&self) -> Vec<MessageQueue> {
        self.consumer.as_ref().map(PushConsumer::owned).unwrap_or_default()
    }

    /// Leaves the group gracefully.
    ///
    /// Messages already returned by the stream can still be acknowledged for up to
    /// [`PushConfig::shutdown_drain`]. All other messages are left to the group's other consumers
    /// and are not treated as failed.
    pub async fn shutdown(mut self) {
        if let Some(consumer) = self.consumer.take() {
            consumer.leave();
            self.arrived.close();
            while self.arrived.try_recv().is_ok() {}
            consumer.shutdown().await;
        }
    }
}

impl Stream for MessageStream {
    type Item = Received;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Received>> {
        if self.denied.as_mut().is_some_and(|denied| Pin::new(denied).poll(context).is_ready()) {
            self.denied = None;
            self.consumer.iter().for_each(PushConsumer::leave);
            self.arrived.close();
            while self.arrived.try_recv().is_ok() {}
        }
        if self.denied.is_none() {
            return Poll::Ready(None);
        }
        self.arrived.poll_recv(context)
    }
}

impl Drop for MessageStream {
    fn drop(&mut self) {
        if let Some(consumer) = self.consumer.take() {
            consumer.leave();
            self.client.0.tasks.detach("leave a group", consumer.shutdown());
        }
    }
}
