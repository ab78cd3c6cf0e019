//! Lists, retries and resends dead letters, which are messages that have exhausted their retries.

use std::time::Duration;

use message::{Message, MessageExt, MessageQueue, QueueOffset, property, topic};
use protocol::header::ConsumerSendMsgBackRequestHeader;
use protocol::{RemotingCommand, RequestCode};

use crate::applications::consumer::{PullConsumer, PullOptions, PullStatus};
use crate::applications::producer::{Producer, SendResult, SendStatus};
use crate::client::Client;
use crate::config::ProducerConfig;
use crate::decompress::whole_body;
use crate::error::{ClientError, SendError};
use crate::operators::admin::{Admin, Master};

/// The number of messages requested per pull.
const PULL_BATCH_SIZE: u32 = 32;
/// The timeout for each pull.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The group name used to read and resend dead letters.
const GROUP: &str = "hotfire-dlq";
/// The retry, delay and delivery properties that are removed before a dead letter is resent.
const STRIPPED_PROPERTIES: [&str; 14] = [
    property::DELAY,
    property::REAL_TOPIC,
    property::REAL_QID,
    property::TIMER_DELAY_SEC,
    property::TIMER_DELAY_MS,
    property::TIMER_DELIVER_MS,
    property::TIMER_OUT_MS,
    property::RETRY_TOPIC,
    property::RECONSUME_TIME,
    property::MAX_RECONSUME_TIMES,
    property::CONSUME_START_TIME,
    property::MIN_OFFSET,
    property::MAX_OFFSET,
    property::CLUSTER,
];

/// A message that a consumer group failed to process within its retry limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    /// The dead-letter queue that contains the message.
    pub queue: MessageQueue,
    /// The message and its storage metadata.
    pub message: MessageExt,
}

/// The result of [`Client::resend`].
#[derive(Debug, Default)]
pub struct Resent {
    /// The number of messages that were resent.
    pub sent: usize,
    /// The IDs of the messages that were skipped because their original topic is unknown.
    pub without_origin: Vec<String>,
    /// The ID of the message that failed to send, and the error. Later messages were not attempted.
    pub failed: Option<(String, SendError)>,
}

/// The result of [`Admin::retry_dead_letters`].
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Retried {
    /// The number of messages that were queued for redelivery.
    pub retried: usize,
    /// The number of messages that the broker ignored, because it had retried them within a minute.
    pub repeated: usize,
    /// The IDs of the messages that were skipped because their original topic is unknown.
    pub without_origin: Vec<String>,
    /// The ID of the message whose request failed, and the error. If the broker did not respond,
    /// that message may still be redelivered. Later messages were not attempted.
    pub failed: Option<(String, ClientError)>,
}

impl DeadLetter {
    /// Returns the topic to which the message was originally sent, if it is recorded.
    pub fn origin(&self) -> Option<&str> {
        origin(&self.message.message)
    }

    /// Returns true if `id` is the message's unique ID or its offset message ID.
    pub fn is(&self, id: &str) -> bool {
        id == self.message.message_id() || id == self.message.offset_message_id()
    }
}

/// The dead letters that a limited read returns.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Oldest,
    Newest,
}

impl Client {
    /// Returns up to `count_max` of a group's most recent dead letters, oldest first.
    ///
    /// # Errors
    /// Returns an error if the route lookup fails, if the dead-letter topic is not readable, or if
    /// any broker has no master, rejects a request or does not respond.
    pub async fn dead_letters(
        &self,
        group: &str,
        count_max: u32,
    ) -> Result<Vec<DeadLetter>, ClientError> {
        self.read_dead_letters(group, count_max, End::Newest).await
    }

    /// Returns up to `count_max` of a group's oldest dead letters, oldest first.
    ///
    /// # Errors
    /// See [`Client::dead_letters`].
    pub async fn oldest_dead_letters(
        &self,
        group: &str,
        count_max: u32,
    ) -> Result<Vec<DeadLetter>, ClientError> {
        self.read_dead_letters(group, count_max, End::Oldest).await
    }

    async fn read_dead_letters(
        &self,
        group: &str,
        count_max: u32,
        wanted: End,
    ) -> Result<Vec<DeadLetter>, ClientError> {
        let topic = topic::dead_letter(group);
        let mut consumer = PullConsumer::new(self, GROUP)?;
        // Decompress at the end, so that one size limit applies to the whole result.
        consumer.decompresses = false;
        let options = PullOptions { timeout: TIMEOUT, ..PullOptions::default() };
        let mut dead = Vec::new();
        // Bypass the route cache, which can lack a broker that has just stored its first dead letter.
        let route = match self.current_route(&topic).await {
            // The dead-letter topic does not exist until the group's first dead letter. It also has
            // no route while its broker is down.
            Err(ClientError::TopicUnknown { .. }) => {
                return self.admin().all_masters().await.map(|_| dead);
            }
            route => route?,
        };
        let is_readable = |name: &str| route.subscribe.iter().any(|it| it.broker_name == name);
        if !route.broker_names().all(is_readable) {
            return Err(ClientError::TopicUnknown { topic });
        }
        for queue in &route.subscribe {
            let end = consumer.max_offset(queue).await?;
            let marks = self.marks_of(queue).await?.unwrap_or_default();
            let count = u64::from(count_max) + marks.count_deleted(0..end.0);
            let first = consumer.min_offset(queue).await?;
            let (mut from, end) = match wanted {
                End::Newest => (first.max(QueueOffset(end.0.saturating_sub(count))), end),
                End::Oldest => (first, end.min(QueueOffset(first.0 + count))),
            };
            while from < end {
                let pulled = consumer.pull(queue, from, PULL_BATCH_SIZE, &options).await?;
                if pulled.status == PullStatus::NoNewMessage {
                    break;
                }
                from = pulled.next_begin;
                let letter = |message| DeadLetter { queue: queue.clone(), message };
                let is_listed = |stored: &MessageExt| !marks.is_deleted(stored.queue_offset.0);
                dead.extend(pulled.messages.into_iter().filter(is_listed).map(letter));
            }
        }
        dead.sort_by_key(|letter| letter.message.store_timestamp);
        if wanted == End::Oldest {
            dead.truncate(count_max as usize);
        }
        let surplus = dead.len().saturating_sub(count_max as usize);
        let (queues, mut messages): (Vec<_>, Vec<_>) =
            dead.drain(surplus..).map(|letter| (letter.queue, letter.message)).unzip();
        self.decompress_results(&mut messages);
        let letters = queues.into_iter().zip(messages);
        Ok(letters.map(|(queue, message)| DeadLetter { queue, message }).collect())
    }

    /// Resends dead letters to their original topics, with their retry and delay properties
    /// removed. Stops at the first failure, which includes any status other than [`SendStatus::Ok`].
    ///
    /// Every group that subscribes to those topics receives the messages again. To redeliver them
    /// only to the group that failed, use [`Admin::retry_dead_letters`].
    pub async fn resend(&self, dead: &[DeadLetter]) -> Resent {
        let mut resent = Resent::default();
        // The broker has accepted these messages before, so only its own size limit applies.
        let config = ProducerConfig { body_size_max: usize::MAX, ..ProducerConfig::default() };
        let producer = match Producer::start(self, GROUP, config) {
            Ok(producer) => producer,
            Err(error) => {
                resent.failed = Some((String::new(), error.into()));
                return resent;
            }
        };
        for letter in dead {
            let id = letter.message.message_id();
            let Some(message) = restore_original(&letter.message.message) else {
                resent.without_origin.push(id);
                continue;
            };
            let sent = match whole_body(&letter.message) {
                Ok(body) => producer.send(Message { body, ..message }).await,
                Err(error) => {
                    let reason = format!("failed to decompress the body: {error}");
                    let address = letter.queue.broker_name.clone();
                    Err(ClientError::Answer { address, reason }.into())
                }
            };
            if let Err(error) = sent.and_then(require_durable) {
                resent.failed = Some((id, error));
                break;
            }
            resent.sent += 1;
        }
        producer.shutdown().await;
        let handled = &dead[..resent.sent + resent.without_origin.len()];
        if let Err(error) = self.mark_resent(handled).await {
            tracing::warn!(%error, "failed to mark the dead letters as resent");
        }
        resent
    }
}

impl Admin {
    /// Redelivers dead letters from [`Client::dead_letters`] only to the group that failed to
    /// process them. Stops at the first failure. The messages also remain in the dead-letter topic.
    ///
    /// A hotfire broker resets the retry count, supports POP groups, and ignores a repeated request
    /// for the same dead letter within one minute. A RocketMQ broker keeps the count and redelivers
    /// only to push consumers.
    ///
    /// # Errors
    /// Returns an error if the brokers cannot be listed. No message was retried in that case.
    pub async fn retry_dead_letters(&self, dead: &[DeadLetter]) -> Result<Retried, ClientError> {
        let (masters, mut result) = (self.masters().await?, Retried::default());
        for letter in dead {
            let id = letter.message.message_id();
            if letter.origin().is_none() {
                result.without_origin.push(id);
                continue;
            }
            match self.retry_dead_letter(&masters, letter).await {
                Ok(true) => result.retried += 1,
                Ok(false) => result.repeated += 1,
                Err(error) => {
                    result.failed = Some((id, error));
                    break;
                }
            }
        }
        Ok(result)
    }

    /// Sends a dead letter back to the master of the broker that stores it. Returns false if the
    /// broker ignored the request as a duplicate.
    async fn retry_dead_letter(
        &self,
        masters: &[Master],
        letter: &DeadLetter,
    ) -> Result<bool, ClientError> {
        let MessageQueue { topic, broker_name, .. } = &letter.queue;
        let master = masters.iter().find(|master| master.name == *broker_name);
        let master = master.ok_or_else(|| ClientError::no_master(broker_name))?;
        let header = ConsumerSendMsgBackRequestHeader {
            offset: letter.message.physical_offset.0 as i64,
            group: topic.strip_prefix(topic::DLQ_PREFIX).unwrap_or_default().to_owned(),
            origin_msg_id: Some(letter.message.message_id()),
            origin_topic: Some(topic.clone()),
            // These values make a broker that ignores `retryDeadLetter` store an ordinary retry.
            delay_level: 1,
            max_reconsume_times: Some(i32::MAX),
            unit_mode: false,
            broker_name: None,
        };
        let mut request = RemotingCommand::request(RequestCode::CONSUMER_SEND_MSG_BACK, &header);
        request.ext_fields.insert(ConsumerSendMsgBackRequestHeader::RETRY_DEAD_LETTER, "true");
        let response = self.0.0.transport.request(&master.address, request).await?;
        Ok(response.ext_fields.get(ConsumerSendMsgBackRequestHeader::REPEATED) != Some("true"))
    }
}

/// Fails if a crash or a failover can still lose the message, so that its dead letter is not marked.
fn require_durable(sent: SendResult) -> Result<(), SendError> {
    let reason = match sent.status {
        SendStatus::Ok => return Ok(()),
        SendStatus::FlushDiskTimeout => "the broker has not flushed it to disk",
        SendStatus::FlushSlaveTimeout | SendStatus::SlaveNotAvailable => {
            "no slave has confirmed it"
        }
    };
    Err(SendError::Unknown { reason: reason.to_owned(), attempts: sent.attempts })
}

fn origin(message: &Message) -> Option<&str> {
    let properties = &message.properties;
    properties.get(property::DLQ_ORIGIN_TOPIC).or_else(|| properties.get(property::RETRY_TOPIC))
}

/// Reconstructs the original message from a dead letter. Returns `None` if the original topic is
/// unknown.
fn restore_original(dead: &Message) -> Option<Message> {
    let mut message = Message { topic: origin(dead)?.to_owned(), ..dead.clone() };
    for name in STRIPPED_PROPERTIES {
        message.properties.remove(name);
    }
    Some(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_letter_is_restored_to_its_original_topic() {
        let mut dead = Message::new("%DLQ%g", "body").with_keys("k");
        assert_eq!(restore_original(&dead), None, "the original topic is unknown");
        for (name, value) in [("RETRY_TOPIC", "T"), ("DELAY", "18"), ("REAL_TOPIC", "%RETRY%g")] {
            dead.properties.set(name, value);
        }
        let message = restore_original(&dead).expect("the original topic is recorded");
        assert_eq!((message.topic.as_str(), message.keys()), ("T", Some("k")));
        assert_eq!(message.properties.len(), 1);
    }
}
