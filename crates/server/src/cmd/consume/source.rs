//! Filtered pulls from the queues of one topic, without a consumer group's offsets.

use std::ops::Range;
use std::sync::{Arc, Once};
use std::time::Duration;

use hotfire_client::{Client, ClientError, PullConsumer, PullOptions, PullResult, Subscription};
use message::{MessageQueue, QueueOffset};
use protocol::{ResponseCode, slow_bucket};
use runtime::{Clock, Monotonic};
use text::Position;

use crate::term::{escape, output};

/// The consumer group sent in pull requests. Its offsets are never read or committed.
pub(super) const GROUP: &str = "hotfire-consume";
/// The number of messages requested per pull.
const PULL_COUNT_MAX: u32 = 32;
/// The timeout of each pull, in addition to its long-poll time.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The backoff after a quota has rejected a pull.
const QUOTA_BACKOFF: Duration = Duration::from_millis(200);

/// A topic and the filter with which it is read.
#[derive(Clone)]
pub(super) struct Source {
    consumer: PullConsumer,
    subscription: Subscription,
    clock: Clock,
    /// Limits the warnings about a quota to one.
    quota_warning: Arc<Once>,
    /// Limits the warnings about a slow bucket to one.
    bucket_warning: Arc<Once>,
}

impl Source {
    /// Creates a source for the subscription's topic.
    pub(super) fn new(
        client: &Client,
        clock: Clock,
        subscription: Subscription,
    ) -> Result<Self, ClientError> {
        let (consumer, quota_warning) = (PullConsumer::new(client, GROUP)?, Arc::new(Once::new()));
        let bucket_warning = Arc::new(Once::new());
        Ok(Self { consumer, subscription, clock, quota_warning, bucket_warning })
    }

    /// Returns the topic's readable queues.
    pub(super) async fn queues(&self) -> Result<Vec<MessageQueue>, ClientError> {
        self.consumer.queues(&self.subscription.topic).await
    }

    /// Returns the offsets of the queue's stored messages.
    pub(super) async fn range(&self, queue: &MessageQueue) -> Result<Range<u64>, ClientError> {
        Ok(self.resolve(queue, Position::First).await?.0..self.consumer.max_offset(queue).await?.0)
    }

    /// Resolves a position to an offset in `queue`.
    pub(super) async fn resolve(
        &self,
        queue: &MessageQueue,
        position: Position,
    ) -> Result<QueueOffset, ClientError> {
        let result = match position {
            Position::First => self.consumer.min_offset(queue).await,
            Position::Last => self.consumer.max_offset(queue).await,
            Position::Time(ms) => self.consumer.search_offset(queue, ms).await,
        };
        // The denial of an offset query suggests granting Get, but reading messages requires Sub.
        if result.as_ref().is_err_and(ClientError::is_denied)
            && let Err(error) = self.pull(queue, QueueOffset(0), Duration::ZERO).await
            && error.is_denied()
        {
            return Err(error);
        }
        result
    }

    /// Pulls the next matching messages. The broker waits up to `hold` for a new message.
    pub(super) async fn pull(
        &self,
        queue: &MessageQueue,
        from: QueueOffset,
        hold: Duration,
    ) -> Result<PullResult, ClientError> {
        let options = PullOptions { hold, timeout: TIMEOUT, ..PullOptions::default() };
        let Self { consumer, subscription, clock, quota_warning, bucket_warning } = self;
        let mut deadline: Option<Monotonic> = None;
        loop {
            match consumer.pull_matching(queue, from, PULL_COUNT_MAX, subscription, &options).await
            {
                Err(ClientError::Refused { code: ResponseCode::FLOW_CONTROL, remark, .. }) => {
                    quota_warning.call_once(|| {
                        output::warn(&escape::line(&format!("waiting for a quota: {remark}")));
                    });
                    clock.sleep(QUOTA_BACKOFF).await;
                }
                Err(ClientError::Refused { code, remark, .. })
                    if slow_bucket::is_reported(code, &remark)
                        && deadline.is_none_or(|deadline| clock.monotonic() < deadline) =>
                {
                    deadline = deadline.or(Some(clock.monotonic() + slow_bucket::RETRY_TIME_MAX));
                    bucket_warning.call_once(|| {
                        output::warn(&escape::line(&format!("retrying a pull: {remark}")));
                    });
                    clock.sleep(slow_bucket::BACKOFF).await;
                }
                result => return result,
            }
        }
    }
}
