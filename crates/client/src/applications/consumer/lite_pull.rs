//! A group consumer that the application polls for messages.

use std::sync::Arc;
use std::time::Duration;

use message::{MessageQueue, QueueOffset};
use runtime::Boxed;
use runtime::sync::{Either, race};

use super::commit;
use super::listener::{ConsumeStatus, Delivery, MessageListener};
use super::member::{AssignedQueue, Member};
use super::push::PushConsumer;
use crate::applications::subscription::Subscription;
use crate::client::Client;
use crate::config::PushConfig;
use crate::error::ClientError;

/// A consumer that the application polls for messages, like RocketMQ's `DefaultLitePullConsumer`.
///
/// Queues are balanced across the consumers of the group. Messages are prefetched in the
/// background, so [`LitePullConsumer::poll`] usually returns without a network round trip.
///
/// # Offsets
///
/// With [`auto_commit`](PushConfig::auto_commit), each poll marks all previously returned messages
/// as consumed. Otherwise, offsets advance only when the application calls
/// [`LitePullConsumer::commit`]. Failed messages are not retried automatically; use
/// [`LitePullConsumer::seek`] to read them again.
///
/// # Manual assignment
///
/// To read specific queues regardless of the group's other consumers, list them in
/// [`Allocation::Configured`](crate::Allocation::Configured).
pub struct LitePullConsumer(PushConsumer);

/// A placeholder listener that is not used for polled messages.
struct NoopListener;

impl MessageListener for NoopListener {
    fn consume<'a>(&'a self, _: &'a Delivery) -> Boxed<'a, ConsumeStatus> {
        Box::pin(std::future::ready(ConsumeStatus::Later))
    }
}

impl LitePullConsumer {
    /// Starts a consumer and joins the group.
    ///
    /// The options for listener calls, ordering and retries are ignored. `batch_max` limits the
    /// number of messages returned by one poll.
    ///
    /// # Errors
    /// See [`PushConsumer::start`].
    pub fn start(
        client: &Client,
        config: PushConfig,
        subscriptions: Vec<Subscription>,
    ) -> Result<Self, ClientError> {
        let config = PushConfig { orderly: false, ..config };
        PushConsumer::join(client, config, subscriptions, Arc::new(NoopListener), true).map(Self)
    }

    /// Returns the next batch of messages from any assigned queue, or `None` if no message arrives
    /// within `timeout`. A consumer that an ACL denial has stopped receives no further messages;
    /// use [`LitePullConsumer::try_poll`] to detect that.
    pub async fn poll(&self, timeout: Duration) -> Option<Delivery> {
        let member = self.member();
        if member.config.auto_commit {
            self.settle();
        }
        member.client.0.clock.timeout(timeout, member.next_polled()).await.ok()
    }

    /// Polls like [`LitePullConsumer::poll`], but fails immediately if the consumer is denied.
    ///
    /// # Errors
    /// Returns the broker's error if its ACL denied the consumer; see [`PushConsumer::denied`].
    pub async fn try_poll(&self, timeout: Duration) -> Result<Option<Delivery>, ClientError> {
        match race(self.0.denied(), self.poll(timeout)).await {
            Either::Left(error) => Err(error),
            Either::Right(delivery) => Ok(delivery),
        }
    }

    /// Commits the offsets of all messages returned by [`LitePullConsumer::poll`] so far.
    ///
    /// # Errors
    /// Returns the first error if a broker rejects a commit or does not respond. The other queues
    /// are still committed, and failed commits are retried in the background every few seconds.
    pub async fn commit(&self) -> Result<(), ClientError> {
        self.settle();
        let mut result = Ok(());
        for assigned in self.member().owned() {
            let done = commit::try_commit(self.member(), &assigned).await;
            result = result.and(done);
        }
        result
    }

    /// Returns the queues currently assigned to this consumer, sorted.
    pub fn owned(&self) -> Vec<MessageQueue> {
        self.0.owned()
    }

    /// Returns the offset of the next message that will be returned from `queue`. Returns `None` if
    /// the queue is not assigned to this consumer or its start offset is not known yet.
    pub fn position(&self, queue: &MessageQueue) -> Option<QueueOffset> {
        self.assigned(queue)?.with(|progress| progress.ceiling())
    }

    /// Sets the offset from which `queue` is read next. Returns false if the queue is not assigned
    /// to this consumer.
    pub fn seek(&self, queue: &MessageQueue, to: QueueOffset) -> bool {
        let assigned = self.assigned(queue);
        assigned.map(|assigned| assigned.move_to(to)).is_some()
    }

    /// Stops returning messages from `queues` until [`LitePullConsumer::resume`] is called. The
    /// paused state of a queue is cleared if a rebalance revokes it.
    pub fn pause(&self, queues: &[MessageQueue]) {
        self.set_paused(queues, true);
    }

    /// Resumes returning messages from queues that were paused.
    pub fn resume(&self, queues: &[MessageQueue]) {
        self.set_paused(queues, false);
    }

    /// Leaves the group, so that its other consumers take over the queues. With `auto_commit`, all
    /// returned messages are committed first.
    pub async fn shutdown(self) {
        if self.member().config.auto_commit {
            self.settle();
        }
        self.0.shutdown().await;
    }

    fn set_paused(&self, queues: &[MessageQueue], is_paused: bool) {
        let owned = self.member().owned();
        let meant = owned.iter().filter(|assigned| queues.contains(&assigned.queue));
        meant.for_each(|assigned| assigned.set_paused(is_paused));
        self.member().wake_pollers();
    }

    fn settle(&self) {
        self.member().owned().iter().for_each(|assigned| assigned.settle());
    }

    fn assigned(&self, queue: &MessageQueue) -> Option<Arc<AssignedQueue>> {
        self.member().owned().into_iter().find(|assigned| assigned.queue == *queue)
    }

    fn member(&self) -> &Arc<Member> {
        self.0.member()
    }
}
