//! Sends messages to a queue chosen by key or by a custom selector.

use std::time::Duration;

use message::{Message, MessageQueue, java_hash};
use runtime::Monotonic;

use super::{Payload, Producer, SendResult, combine_failures, has_denied, is_retriable, target};
use crate::applications::attempt::AttemptOutcome;
use crate::applications::producer::sender::AttemptResult;
use crate::error::SendError;

/// The backoff before retrying the same queue. Such sends cannot fail over to another broker.
const SAME_QUEUE_BACKOFF: Duration = Duration::from_millis(200);

impl Producer {
    /// Sends a message to the queue selected by the hash of `key`.
    ///
    /// Messages with the same key that are sent sequentially are stored in order in one queue, as
    /// long as the topic's queues do not change. RocketMQ's `SelectMessageQueueByHash` selects the
    /// same queue for the same string.
    ///
    /// # Errors
    /// See [`Producer::send`].
    pub async fn send_by_key(&self, message: Message, key: &str) -> Result<SendResult, SendError> {
        self.send_selected(message, |queues, _| by_hash(queues.len(), key)).await
    }

    /// Sends a message to the queue chosen by `select`, which receives the sorted writable queues
    /// and returns an index.
    ///
    /// The same queue is retried after a transient failure, such as a busy broker. An attempt with
    /// an unknown outcome is never retried, because a delayed duplicate could be stored after later
    /// messages.
    ///
    /// # Errors
    /// See [`Producer::send`]. Returns [`SendError::Message`] if the index is out of range.
    pub async fn send_selected(
        &self,
        message: Message,
        select: impl FnOnce(&[MessageQueue], &Message) -> usize + Send,
    ) -> Result<SendResult, SendError> {
        let mut payload = Payload::single(message);
        let deadline = self.prepare(&mut payload)?;
        let route = self.route(&payload, deadline).await?;
        let index = select(&route.publish, &payload.messages[0]);
        let Some(queue) = route.publish.get(index) else {
            let count = route.publish.len();
            let reason = format!("queue index {index} is out of range for {count} queues");
            return Err(SendError::Message { reason });
        };
        self.send_with_same_queue_retries(queue, deadline, &mut payload).await
    }

    /// Sends to `queue`, retrying after transient failures that definitely did not store the
    /// message.
    pub(super) async fn send_with_same_queue_retries(
        &self,
        queue: &MessageQueue,
        deadline: Monotonic,
        payload: &mut Payload,
    ) -> Result<SendResult, SendError> {
        let clock = &self.0.sender.client.0.clock;
        let mut attempts = Vec::new();
        for number in 0..=self.0.sender.config.retries_max {
            // Look up the route for every attempt, because the broker's address may have changed.
            let route = match self.route(payload, deadline).await {
                Ok(route) => route,
                Err(error) if attempts.is_empty() => return Err(error),
                Err(_) => break,
            };
            match self.attempt(&target(number, queue, &route, deadline), payload).await {
                AttemptResult::Stored((result, attempt)) => {
                    attempts.push(attempt);
                    return Ok(SendResult { attempts, ..result });
                }
                AttemptResult::Throttled(attempt, delay) => {
                    attempts.push(attempt);
                    if !self.0.sender.wait_for_quota(number, delay, deadline).await {
                        break;
                    }
                }
                AttemptResult::Failed(attempt) => {
                    let is_over = !is_retriable(&attempt.outcome)
                        || matches!(attempt.outcome, AttemptOutcome::Unknown { .. });
                    attempts.push(attempt);
                    let next = clock.monotonic() + SAME_QUEUE_BACKOFF;
                    if is_over || has_denied(queue, &attempts) || next >= deadline {
                        break;
                    }
                    clock.sleep_until(next).await;
                }
            }
        }
        Err(combine_failures(attempts))
    }
}

/// Maps a key to a queue index below `count`, like RocketMQ's `SelectMessageQueueByHash`.
pub(crate) fn by_hash(count: usize, key: &str) -> usize {
    let hash = i64::from(java_hash(key)) % (count.max(1) as i64);
    hash.unsigned_abs() as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_selects_the_same_queue_as_java() {
        // The Java hash of "polygenelubricants" is `i32::MIN`.
        assert_eq!(by_hash(7, "polygenelubricants"), 2);
        assert_eq!(by_hash(4, "TagA"), 2_598_919 % 4);
        assert_eq!(by_hash(4, "TagD"), 2_598_922 % 4);
        assert_eq!(by_hash(0, "no queue"), 0);
    }
}
