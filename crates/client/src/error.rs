//! The error types of the client.

use protocol::ResponseCode;
use remoting::RemotingError;

use crate::applications::attempt::Attempt;

/// An error from a client operation other than sending.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No name server address is configured.
    #[error("no name server is configured; set `namesrv` to at least one HOST:PORT")]
    NoNamesrv,
    /// The group name is invalid.
    #[error(
        "invalid group name {name:?}; use 1 to {} bytes without white space, control characters, \
         /, \\ or @",
        message::group::LEN_MAX
    )]
    Group {
        /// The invalid group name.
        name: String,
    },
    /// The topic has no route, or its route has no queue that allows the operation.
    #[error(
        "no route to topic {topic}: the topic does not exist, its masters are down, or its \
         permissions or those of its brokers forbid the operation"
    )]
    TopicUnknown {
        /// The topic name.
        topic: String,
    },
    /// The send timeout expired while the topic's route was being fetched.
    #[error("timed out fetching the route to topic {topic} from the name servers")]
    RouteTimeout {
        /// The topic name.
        topic: String,
    },
    /// This client already has a consumer, or a transactional producer, in the group.
    #[error("group {name} is already in use in this client; create a separate client")]
    GroupTaken {
        /// The group name.
        name: String,
    },
    /// The brokers do not list this client as a member of the group yet. Another heartbeat has been
    /// scheduled.
    #[error("this client is not registered in group {group} yet; sending another heartbeat")]
    NotYetAMember {
        /// The group name.
        group: String,
    },
    /// The name servers have no address for a master that the operation needs.
    #[error("{}", no_master(broker_name, topic))]
    BrokerUnknown {
        /// The broker name, or an empty string if no broker is registered at all.
        broker_name: String,
        /// The topic whose route was used, or an empty string for a cluster-wide operation.
        topic: String,
    },
    /// The server responded with an error code.
    #[error("{address} returned {code}: {remark}")]
    Refused {
        /// The server that responded.
        address: String,
        /// The response code.
        code: ResponseCode,
        /// The server's error message.
        remark: String,
    },
    /// The server's response, or an ID or handle passed by the caller, is malformed.
    #[error("failed to decode data from {address}: {reason}")]
    Answer {
        /// The source of the malformed data.
        address: String,
        /// A description of the problem.
        reason: String,
    },
    /// A broadcast consumer's offsets file cannot be read, written or locked.
    #[error("failed to access the offsets in {path}: {reason}")]
    Offsets {
        /// The path of the file.
        path: String,
        /// The cause, and a suggested fix if there is one.
        reason: String,
    },
    /// No response was received, for example because of a timeout or a connection failure.
    #[error(transparent)]
    Remoting(#[from] RemotingError),
}

/// An error from sending a message.
///
/// Only [`SendError::Unknown`] means that the message may have been stored. After any other
/// variant, the message can be resent without creating a duplicate.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// The message is invalid. No attempt was made to send it.
    #[error("the message was not sent: {reason}")]
    Message {
        /// The reason why the message is invalid, including any limit that it exceeds.
        reason: String,
    },
    /// No destination queue could be determined. No attempt was made to send the message.
    #[error(transparent)]
    Route(#[from] ClientError),
    /// Every attempt was rejected or could not be sent. The message is not stored.
    #[error("rejected with {code}: {remark}{}", tried(attempts))]
    Rejected {
        /// The last response code, or [`ResponseCode::SYSTEM_ERROR`] if no broker responded.
        code: ResponseCode,
        /// The last response's error message, or the reason why the request could not be sent.
        remark: String,
        /// All attempts, oldest first.
        attempts: Vec<Attempt>,
    },
    /// No attempt was confirmed, but at least one attempt may have stored the message. Resending
    /// the message can create a duplicate.
    #[error("the message may or may not be stored: {reason}{}", tried(attempts))]
    Unknown {
        /// The failure of the last attempt whose outcome is unknown.
        reason: String,
        /// All attempts, oldest first.
        attempts: Vec<Attempt>,
    },
}

/// An error from [`Producer::request`](crate::Producer::request).
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// Sending the request message failed.
    #[error(transparent)]
    Send(#[from] SendError),
    /// No reply arrived within the timeout. The request may or may not have been consumed.
    #[error("no reply to the request on topic {topic} within {timeout:?}")]
    NoReply {
        /// The topic to which the request was sent.
        topic: String,
        /// The timeout that expired.
        timeout: std::time::Duration,
    },
}

impl ClientError {
    /// Creates the error for a cluster-wide operation that needs the master of `broker_name`.
    pub(crate) fn no_master(broker_name: &str) -> Self {
        Self::BrokerUnknown { broker_name: broker_name.to_owned(), topic: String::new() }
    }
}

/// Formats the message of [`ClientError::BrokerUnknown`].
fn no_master(broker_name: &str, topic: &str) -> String {
    match (broker_name, topic) {
        ("", _) => "no broker is registered with the name servers".to_owned(),
        (_, "") => format!("broker {broker_name} has no registered master"),
        _ => format!("broker {broker_name} has no registered master for topic {topic}"),
    }
}

/// Formats the number of attempts for an error message, or returns an empty string if there were no
/// retries.
fn tried(attempts: &[Attempt]) -> String {
    match attempts.len() {
        0 | 1 => String::new(),
        many => format!(" (after {many} attempts)"),
    }
}

impl SendError {
    /// Returns all attempts that were made, oldest first.
    pub fn attempts(&self) -> &[Attempt] {
        match self {
            Self::Message { .. } | Self::Route(_) => &[],
            Self::Rejected { attempts, .. } | Self::Unknown { attempts, .. } => attempts,
        }
    }
}
