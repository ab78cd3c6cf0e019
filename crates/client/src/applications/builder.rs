//! Builders for producers and consumers.
//!
//! ```no_run
//! # use hotfire_client::{Client, ConsumeFrom, ConsumeStatus, Delivery};
//! # fn example(client: Client) -> Result<(), hotfire_client::ClientError> {
//! let consumer = client
//!     .consumer("warehouse")
//!     .subscribe("Orders")
//!     .from(ConsumeFrom::First)
//!     .in_order()
//!     .start(|delivery: Delivery| async move {
//!         println!("{} messages of {}", delivery.messages.len(), delivery.queue);
//!         ConsumeStatus::Success
//!     })?;
//! # Ok(())
//! # }
//! ```

use std::sync::Arc;
use std::time::Duration;

use message::Compression;

use crate::applications::consumer::{
    LitePullConsumer, MessageListener, MessageStream, PushConsumer,
};
use crate::applications::producer::Producer;
use crate::applications::rebalance::Allocation;
use crate::applications::subscription::Subscription;
use crate::applications::transaction::TransactionProducer;
use crate::applications::transaction_check::TransactionListener;
use crate::client::Client;
use crate::config::{ConsumeFrom, ProducerConfig, PushConfig};
use crate::error::ClientError;

impl Client {
    /// Returns a builder for a consumer in the consumer group `group`.
    pub fn consumer(&self, group: impl Into<String>) -> ConsumerBuilder {
        let (client, config) = (self.clone(), PushConfig::new(group));
        ConsumerBuilder { client, config, subscriptions: Vec::new() }
    }

    /// Returns a builder for a producer in the producer group `group`.
    pub fn producer(&self, group: impl Into<String>) -> ProducerBuilder {
        let (client, config) = (self.clone(), ProducerConfig::default());
        ProducerBuilder { client, group: group.into(), config }
    }
}

/// Configures and starts a consumer. Created by [`Client::consumer`].
///
/// Options that are not set keep the defaults of [`PushConfig::new`].
#[must_use = "a builder does nothing until it is started"]
pub struct ConsumerBuilder {
    client: Client,
    config: PushConfig,
    subscriptions: Vec<Subscription>,
}

impl ConsumerBuilder {
    /// Adds a subscription. Pass a topic name to receive all of its messages, or a [`Subscription`]
    /// to filter them.
    pub fn subscribe(mut self, topic: impl Into<Subscription>) -> Self {
        self.subscriptions.push(topic.into());
        self
    }

    /// Sets where consumption starts in queues for which the group has no committed offset.
    pub fn from(self, from: ConsumeFrom) -> Self {
        self.set(|config| config.from = from)
    }

    /// Delivers the messages of each queue in order. See [`PushConfig::orderly`].
    pub fn in_order(self) -> Self {
        self.set(|config| config.orderly = true)
    }

    /// Delivers every message to every consumer in the group. See [`PushConfig::broadcast`].
    pub fn broadcast(self) -> Self {
        self.set(|config| config.broadcast = true)
    }

    /// Sets the maximum number of concurrent listener calls or, for a stream, of unacknowledged
    /// messages.
    pub fn concurrency(self, max: usize) -> Self {
        self.set(|config| config.concurrency_max = max)
    }

    /// Sets the maximum number of messages in one [`Delivery`](crate::Delivery).
    pub fn batch(self, max: usize) -> Self {
        self.set(|config| config.batch_max = max)
    }

    /// Sets the maximum number of times a failed message is retried before it becomes a dead
    /// letter.
    pub fn retries(self, max: u32) -> Self {
        self.set(|config| config.retries_max = Some(max))
    }

    /// Sets the strategy that assigns queues to the group's consumers.
    pub fn allocation(self, allocation: Allocation) -> Self {
        self.set(|config| config.allocation = allocation)
    }

    /// Disables automatic commits, so that offsets advance only when the application calls
    /// [`LitePullConsumer::commit`].
    pub fn commit_by_hand(self) -> Self {
        self.set(|config| config.auto_commit = false)
    }

    /// Modifies the [`PushConfig`] directly, for options that have no builder method.
    pub fn set(mut self, change: impl FnOnce(&mut PushConfig)) -> Self {
        change(&mut self.config);
        self
    }

    /// Starts a consumer that delivers messages to `listener`.
    ///
    /// # Errors
    /// See [`PushConsumer::start`].
    pub fn start(self, listener: impl MessageListener) -> Result<PushConsumer, ClientError> {
        PushConsumer::start(&self.client, self.config, self.subscriptions, Arc::new(listener))
    }

    /// Starts a consumer that yields messages as an asynchronous stream.
    ///
    /// # Errors
    /// See [`PushConsumer::start`].
    pub fn stream(self) -> Result<MessageStream, ClientError> {
        MessageStream::start(&self.client, self.config, self.subscriptions)
    }

    /// Starts a consumer that the application polls for messages.
    ///
    /// # Errors
    /// See [`PushConsumer::start`].
    pub fn start_polled(self) -> Result<LitePullConsumer, ClientError> {
        LitePullConsumer::start(&self.client, self.config, self.subscriptions)
    }
}

/// Configures and starts a producer. Created by [`Client::producer`].
///
/// Options that are not set keep the defaults of [`ProducerConfig::default`].
#[must_use = "a builder does nothing until it is started"]
pub struct ProducerBuilder {
    client: Client,
    group: String,
    config: ProducerConfig,
}

impl ProducerBuilder {
    /// Compresses message bodies of at least [`ProducerConfig::compress_from`] bytes.
    pub fn compress(self, compression: Compression) -> Self {
        self.set(|config| config.compression = Some(compression))
    }

    /// Sets the total time limit for one send, including retries.
    pub fn timeout(self, timeout: Duration) -> Self {
        self.set(|config| config.send_timeout = timeout)
    }

    /// Sets the maximum number of retries after the first attempt.
    pub fn retries(self, max: u32) -> Self {
        self.set(|config| config.retries_max = max)
    }

    /// Temporarily avoids brokers that respond slowly. See [`ProducerConfig::avoid_slow`].
    pub fn avoid_slow(self) -> Self {
        self.set(|config| config.avoid_slow = true)
    }

    /// Modifies the [`ProducerConfig`] directly, for options that have no builder method.
    pub fn set(mut self, change: impl FnOnce(&mut ProducerConfig)) -> Self {
        change(&mut self.config);
        self
    }

    /// Starts the producer.
    ///
    /// # Errors
    /// See [`Producer::start`].
    pub fn start(self) -> Result<Producer, ClientError> {
        Producer::start(&self.client, &self.group, self.config)
    }

    /// Starts a transactional producer that uses `listener` to run and check local transactions.
    ///
    /// # Errors
    /// See [`TransactionProducer::start`].
    pub fn start_transactional(
        self,
        listener: impl TransactionListener,
    ) -> Result<TransactionProducer, ClientError> {
        let listener = Arc::new(listener);
        TransactionProducer::start(&self.client, &self.group, self.config, listener)
    }
}
