//! A low-level consumer that reads from explicit queues and offsets.

use std::time::Duration;

use message::{MessageExt, MessageQueue, QueueOffset};
use protocol::ResponseCode;

use super::boundary::Boundary;
use super::requests::PullRequest;
use crate::applications::subscription::Subscription;
use crate::client::Client;
use crate::error::ClientError;
use crate::group;
use crate::route::MASTER_ID;

/// Options for [`PullConsumer::pull`].
#[derive(Clone, Debug)]
pub struct PullOptions {
    /// The tag filter: `*` (the default) for all messages, or tags separated by `||`.
    pub tags: String,
    /// The long-polling timeout: how long the broker may wait if no message is available. Zero (the
    /// default) returns immediately.
    pub hold: Duration,
    /// How long to wait for a response, in addition to `hold`. Defaults to 3 s.
    pub timeout: Duration,
}

impl Default for PullOptions {
    fn default() -> Self {
        Self { tags: "*".to_owned(), hold: Duration::ZERO, timeout: Duration::from_secs(3) }
    }
}

/// The outcome of a pull.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullStatus {
    /// The broker returned messages.
    Found,
    /// No message has been stored at the requested offset yet.
    NoNewMessage,
    /// The scanned messages did not match the filter. Continue at [`PullResult::next_begin`].
    NoMatch,
    /// The requested offset is out of range. [`PullResult::next_begin`] is a valid offset.
    OffsetMoved,
}

/// The result of [`PullConsumer::pull`].
#[derive(Clone, Debug)]
pub struct PullResult {
    /// The outcome of the pull.
    pub status: PullStatus,
    /// The messages, in ascending offset order. The client has reapplied the tag filter to remove
    /// hash collisions.
    pub messages: Vec<MessageExt>,
    /// The offset to use for the next pull.
    pub next_begin: QueueOffset,
    /// The offset of the queue's oldest message.
    pub min: QueueOffset,
    /// The queue's end offset, which is one past its newest message.
    pub max: QueueOffset,
}

/// A low-level consumer that reads any queue from any offset.
///
/// It does not take part in rebalancing, and it uses its group only to store offsets. The
/// application chooses the queues and commits the offsets.
#[derive(Clone)]
pub struct PullConsumer {
    client: Client,
    group: String,
    /// Whether pulled bodies are decompressed.
    pub(crate) decompresses: bool,
}

impl PullConsumer {
    /// Creates a consumer that reads and commits the offsets of `group`.
    ///
    /// # Errors
    /// Returns [`ClientError::Group`] if the group name is invalid.
    pub fn new(client: &Client, group: &str) -> Result<Self, ClientError> {
        group::validate(group)?;
        let decompresses = client.0.decompress_bodies;
        Ok(Self { client: client.clone(), group: group.to_owned(), decompresses })
    }

    /// Returns the topic's readable queues, sorted.
    ///
    /// # Errors
    /// See [`Client::route_to_read`].
    pub async fn queues(&self, topic: &str) -> Result<Vec<MessageQueue>, ClientError> {
        Ok(self.client.route_to_read(topic).await?.subscribe.clone())
    }

    /// Pulls up to `count_max` messages from `queue`, starting at offset `from`.
    ///
    /// # Errors
    /// Returns an error if the broker rejects the request, does not respond, or returns a malformed
    /// response.
    pub async fn pull(
        &self,
        queue: &MessageQueue,
        from: QueueOffset,
        count_max: u32,
        options: &PullOptions,
    ) -> Result<PullResult, ClientError> {
        let subscription = Subscription::new(queue.topic.clone(), options.tags.clone());
        self.pull_matching(queue, from, count_max, &subscription, options).await
    }

    /// Pulls like [`PullConsumer::pull`], but filters by `subscription` instead of
    /// [`PullOptions::tags`], so that the filter can be an SQL92 condition.
    ///
    /// # Errors
    /// See [`PullConsumer::pull`].
    pub async fn pull_matching(
        &self,
        queue: &MessageQueue,
        from: QueueOffset,
        count_max: u32,
        subscription: &Subscription,
        options: &PullOptions,
    ) -> Result<PullResult, ClientError> {
        let request = PullRequest {
            group: &self.group,
            queue,
            from,
            count_max,
            hold: options.hold,
            timeout: options.hold + options.timeout,
            subscription: Some(subscription),
            version: 0,
            broker_id: MASTER_ID,
        };
        let mut pulled = self.client.pull(&request).await?;
        let status = match pulled.code {
            ResponseCode::SUCCESS => PullStatus::Found,
            ResponseCode::PULL_NOT_FOUND => PullStatus::NoNewMessage,
            ResponseCode::PULL_RETRY_IMMEDIATELY => PullStatus::NoMatch,
            ResponseCode::PULL_OFFSET_MOVED => PullStatus::OffsetMoved,
            code => {
                let (address, remark) = (queue.broker_name.clone(), pulled.remark);
                return Err(ClientError::Refused { address, code, remark });
            }
        };
        let mut messages = match status {
            PullStatus::Found if self.decompresses => pulled.messages(queue)?,
            PullStatus::Found => pulled.stored_messages(queue)?,
            _ => Vec::new(),
        };
        let filter = subscription.wanted();
        messages.retain(|message| filter.wants(message.message.tags()));
        let (next_begin, min, max) = (pulled.next_begin, pulled.min, pulled.max);
        Ok(PullResult { status, messages, next_begin, min, max })
    }

    /// Returns the offset of the queue's oldest message.
    ///
    /// # Errors
    /// Returns an error if the broker rejects the request or does not respond.
    pub async fn min_offset(&self, queue: &MessageQueue) -> Result<QueueOffset, ClientError> {
        self.client.min_offset(queue).await
    }

    /// Returns the queue's end offset, which is one past the newest message visible to consumers.
    ///
    /// # Errors
    /// Returns an error if the broker rejects the request or does not respond.
    pub async fn max_offset(&self, queue: &MessageQueue) -> Result<QueueOffset, ClientError> {
        self.client.max_offset(queue).await
    }

    /// Returns the offset of the first message stored at or after `timestamp_ms`, according to the
    /// broker's clock.
    ///
    /// # Errors
    /// Returns an error if the broker rejects the request or does not respond.
    pub async fn search_offset(
        &self,
        queue: &MessageQueue,
        timestamp_ms: u64,
    ) -> Result<QueueOffset, ClientError> {
        self.client.search_offset(queue, timestamp_ms).await
    }

    /// Returns the offset of the message stored at `timestamp_ms`, according to the broker's clock.
    /// `boundary` selects the message if there is no unique exact match.
    ///
    /// # Errors
    /// Returns an error if the broker rejects the request or does not respond.
    pub async fn search_offset_by(
        &self,
        queue: &MessageQueue,
        timestamp_ms: u64,
        boundary: Boundary,
    ) -> Result<QueueOffset, ClientError> {
        self.client.search_offset_by(queue, timestamp_ms, Some(boundary)).await
    }

    /// Returns the group's committed offset for `queue`, or `None` if the broker has no offset for
    /// it.
    ///
    /// # Errors
    /// Returns an error if the broker rejects the request or does not respond.
    pub async fn committed(
        &self,
        queue: &MessageQueue,
    ) -> Result<Option<QueueOffset>, ClientError> {
        self.client.committed(&self.group, queue).await
    }

    /// Commits the group's offset for `queue`. The offset is that of the next message to consume.
    ///
    /// # Errors
    /// Returns an error if the broker rejects the request or does not respond. Without a response,
    /// the commit may still have taken effect.
    pub async fn commit(
        &self,
        queue: &MessageQueue,
        offset: QueueOffset,
    ) -> Result<(), ClientError> {
        self.client.commit(&self.group, queue, offset).await
    }
}
