//! Splits any number of messages into batches and sends them.

use message::{Message, batch};

use super::payload::is_delayed;
use super::{Payload, Producer, SendResult};
use crate::error::SendError;

/// The error returned by [`Producer::send_all`] when a batch fails.
#[derive(Debug, thiserror::Error)]
#[error("{error}; {} earlier batches are stored, and {} later messages were not sent", stored.len(), untried.len())]
pub struct SendAllError {
    /// The error of the failed batch.
    #[source]
    pub error: Box<SendError>,
    /// The results of the earlier batches, which were stored.
    pub stored: Vec<SendResult>,
    /// The messages of the failed batch, including the unique IDs with which they were sent.
    pub failed: Vec<Message>,
    /// The messages after the failed batch. They were not sent.
    pub untried: Vec<Message>,
}

impl Producer {
    /// Sends any number of messages in sequential batches of at most
    /// [`batch_size_max`](crate::ProducerConfig::batch_size_max) bytes. Returns one result per
    /// batch, in message order.
    ///
    /// A new batch starts whenever the topic changes. Messages with a delay or a priority are
    /// sent individually.
    ///
    /// # Errors
    /// Stops at the first batch that fails. The [`SendAllError`] lists the messages that were
    /// stored, that failed, and that were not attempted.
    pub async fn send_all(&self, messages: Vec<Message>) -> Result<Vec<SendResult>, SendAllError> {
        let client = &self.0.sender.client;
        let mut all = Payload::batch(messages);
        // Assign the IDs up front, so that the caller can resend failed messages with the same IDs.
        all.stamp(|| client.unique_id());
        let batches = split(all.messages, self.0.sender.config.batch_size_max);
        let mut stored = Vec::new();
        let mut batches = batches.into_iter();
        while let Some(messages) = batches.next() {
            match self.send_chunk(&messages).await {
                Ok(sent) => stored.push(sent),
                Err(error) => {
                    let untried = batches.flatten().collect();
                    let error = Box::new(error);
                    return Err(SendAllError { error, stored, failed: messages, untried });
                }
            }
        }
        Ok(stored)
    }

    async fn send_chunk(&self, messages: &[Message]) -> Result<SendResult, SendError> {
        match messages {
            [only] => self.send(only.clone()).await,
            several => self.send_batch(several.to_vec()).await,
        }
    }
}

/// Splits messages into batches of at most `size_max` bytes, preserving their order. An oversized,
/// delayed or priority message gets its own batch.
fn split(messages: Vec<Message>, size_max: usize) -> Vec<Vec<Message>> {
    let mut batches: Vec<Vec<Message>> = Vec::new();
    let (mut size, mut open) = (0, false);
    for message in messages {
        let len = batch::encode(std::slice::from_ref(&message)).len();
        // RocketMQ ignores the priorities in a batch.
        let alone = is_delayed(&message) || message.priority().is_some();
        match batches.last_mut() {
            Some(last)
                if open && !alone && size + len <= size_max && has_same_topic(last, &message) =>
            {
                last.push(message);
                size += len;
            }
            _ => {
                batches.push(vec![message]);
                (size, open) = (len, !alone);
            }
        }
    }
    batches
}

fn has_same_topic(batch: &[Message], message: &Message) -> bool {
    batch.first().is_some_and(|first| first.topic == message.topic)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bodies(batches: &[Vec<Message>]) -> Vec<String> {
        let text = |message: &Message| String::from_utf8_lossy(&message.body).into_owned();
        batches.iter().map(|batch| batch.iter().map(text).collect()).collect()
    }

    #[test]
    fn batches_fill_up_to_the_limit_in_order() {
        // Each encoded message takes 22 bytes plus its body.
        let messages = || ["a", "b", "ccc", "d", "e"].map(|body| Message::new("T", body)).to_vec();
        assert_eq!(bodies(&split(messages(), 1000)), ["abcccde"]);
        assert_eq!(bodies(&split(messages(), 46)), ["ab", "ccc", "de"]);
        assert_eq!(bodies(&split(messages(), 48)), ["ab", "cccd", "e"]);
        assert_eq!(bodies(&split(messages(), 0)), ["a", "b", "ccc", "d", "e"]);
        assert!(split(Vec::new(), 1000).is_empty());
    }

    #[test]
    fn another_topic_a_delay_or_a_priority_ends_a_batch() {
        let messages = vec![
            Message::new("T", "a"),
            Message::new("T", "b").with_delay_level(3),
            Message::new("T", "c"),
            Message::new("T", "d"),
            Message::new("U", "e"),
            Message::new("U", "f").with_priority(0),
        ];
        assert_eq!(bodies(&split(messages, 1000)), ["a", "b", "cd", "e", "f"]);
    }
}
