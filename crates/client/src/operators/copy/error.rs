//! The reasons why a copy is refused or stops.

use std::fmt;

use message::MessageQueue;

use crate::error::ClientError;

/// The message at which a copy has stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SourceMessage {
    /// The source queue.
    pub queue: MessageQueue,
    /// The offset in the source queue.
    pub offset: u64,
    /// The message ID.
    pub id: String,
}

impl fmt::Display for SourceMessage {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let MessageQueue { broker_name, queue_id, .. } = &self.queue;
        write!(to, "message {} at offset {} of {broker_name}:{queue_id}", self.id, self.offset)
    }
}

/// An error from a [`TopicCopy`](super::TopicCopy). No message is lost, and a new copy resumes at the
/// group's offsets.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CopyError {
    /// The target is a system, retry or dead-letter topic.
    #[error("the target is a system, retry or dead-letter topic")]
    InternalTarget,
    /// The source and the target are the same topic of the same cluster.
    #[error("the source and the target are the same topic")]
    SameTopic,
    /// The permissions of the source topic or of one of its brokers forbid reading.
    #[error("the source topic is not readable on every broker")]
    Unreadable,
    /// The permissions of the target topic or of its brokers forbid writing.
    #[error("the target topic is read-only")]
    Unwritable,
    /// The group has neither a configuration nor an offset.
    #[error("the consumer group does not exist")]
    UnknownGroup,
    /// The group has connected consumers.
    #[error("the group has running consumers, such as {client_id}")]
    ConsumersRunning {
        /// The client ID of one consumer.
        client_id: String,
    },
    /// The group's offset changed for another reason than this copy.
    #[error(
        "a consumer, another copy, a reset or a failover has moved the group's offset in {}:{}",
        queue.broker_name,
        queue.queue_id
    )]
    OffsetMoved {
        /// The source queue.
        queue: MessageQueue,
    },
    /// A stored message cannot be sent.
    #[error("{message} {defect}")]
    Defective {
        /// The message.
        message: Box<SourceMessage>,
        /// The description of the defect.
        defect: &'static str,
    },
    /// The target rejected a message, or did not confirm it despite retries.
    #[error("the target did not acknowledge {message}")]
    NotAcknowledged {
        /// The first message that was not acknowledged.
        message: Box<SourceMessage>,
        /// The failure of the last attempt.
        source: ClientError,
    },
    /// A request to the source cluster failed.
    #[error(transparent)]
    Source(ClientError),
    /// A query of the target cluster failed.
    #[error(transparent)]
    Target(ClientError),
}
