//! The errors that stop a plan before its first step.

use crate::error::ClientError;

/// The reason why a change was refused. Nothing has been changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PlanError {
    /// Producers would write to queues that consumers do not read.
    #[error("write-queues exceeds the {readable} readable queues of topic {topic}")]
    WriteQueues {
        /// The topic name.
        topic: String,
        /// The number of readable queues.
        readable: u32,
    },
    /// The message type is unknown.
    #[error(
        "invalid message type {value:?}; use normal, fifo, delay, transaction, priority or mixed"
    )]
    MessageType {
        /// The invalid type.
        value: String,
    },
    /// A consumption mode names a topic that neither exists nor is planned.
    #[error("topic {topic} not found")]
    UnknownTopic {
        /// The topic name.
        topic: String,
    },
    /// A new account has no secret key, or a secret key is too short.
    #[error("account {account} needs a secret key of at least {len_min} characters")]
    Secret {
        /// The account name.
        account: String,
        /// The minimum length.
        len_min: usize,
    },
    /// The caller lacks the permission for a step.
    #[error("{broker} denied the change; nothing was changed")]
    Denied {
        /// The broker name, or a description of the name server.
        broker: String,
        /// The denial.
        source: ClientError,
    },
}
