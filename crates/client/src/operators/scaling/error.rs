//! The error type of joins and decommissions.

use protocol::ResponseCode;

use crate::error::ClientError;
use crate::operators::health::Finding;

/// An error from adding or retiring a broker.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ScalingError {
    /// No name server has a broker with this name.
    #[error("broker {0} not found")]
    UnknownBroker(String),
    /// No other broker of the cluster is in service.
    #[error("the cluster has no other broker in service")]
    NoOtherBroker,
    /// A broker that is being decommissioned cannot join.
    #[error("the broker is being decommissioned")]
    Decommissioning,
    /// The joining broker runs RocketMQ or an older hotfire, which cannot store the offsets.
    #[error("the broker does not run hotfire 0.2.0 or newer")]
    Outdated,
    /// The joining broker would serve the cluster's topics without access control.
    #[error("the other brokers have access control, but this broker does not")]
    AclDisabled,
    /// No other broker can serve these topics.
    #[error("no other broker serves these topics: {}", .0.join(", "))]
    SoleTopics(Vec<String>),
    /// The broker has these FIFO topics, and the options do not include them.
    #[error("the keys of these FIFO topics would move to other queues: {}", .0.join(", "))]
    FifoTopics(Vec<String>),
    /// The state returned to `off` while the decommission was running.
    #[error("the decommission was cancelled")]
    Cancelled,
    /// The decommission is done, but a name server still has the broker's name.
    #[error("the broker is decommissioned, but a name server still lists it")]
    StillKnown(#[source] ClientError),
    /// A request failed.
    #[error(transparent)]
    Request(#[from] ClientError),
    /// The broker has unexpired messages of these topics, and the options do not allow dropping them.
    #[error("these topics would lose messages before their own retention ends: {}", .0.join(", "))]
    RetainedTopics(Vec<String>),
    /// A RocketMQ broker cannot report some messages for these reasons, and the options do not
    /// accept that.
    #[error("some pending messages cannot be counted: {}", .0.join("; "))]
    UnknownCounts(Vec<String>),
    /// Only RocketMQ brokers would remain, which cannot import dead letters.
    #[error("the cluster has no hotfire broker in service")]
    NoHotfireBroker,
    /// A name server has missed the change that made a topic read-only on a RocketMQ broker.
    #[error("the name server {namesrv} still routes the sends of {topic} to the broker")]
    StillRouted {
        /// The address of the name server.
        namesrv: String,
        /// The topic name.
        topic: String,
    },
    /// hotfire would reject these topics and groups. Each entry names one of them and the cause.
    #[error("some definitions cannot be copied: {}", .0.join("; "))]
    Unsupported(Vec<String>),
    /// The broker with this name would take over, but it still waits for its join.
    #[error("broker {0} has not joined the cluster")]
    NotJoined(String),
    /// The broker has lost its store, so it would reject the sends that a join routes to it.
    #[error("{}", .0.detail)]
    NeedsRestore(Box<Finding>),
}

impl ScalingError {
    /// Returns true if a failover, a restart or an overload can cause the error.
    pub(super) fn is_transient(&self) -> bool {
        const CODES: [ResponseCode; 6] = [
            ResponseCode::SYSTEM_ERROR,
            ResponseCode::SYSTEM_BUSY,
            ResponseCode::SERVICE_NOT_AVAILABLE,
            ResponseCode::SLAVE_NOT_AVAILABLE,
            ResponseCode::FLUSH_SLAVE_TIMEOUT,
            ResponseCode::FLUSH_DISK_TIMEOUT,
        ];
        match self {
            Self::Request(error @ ClientError::Refused { code, .. }) => {
                CODES.contains(code) && !error.is_denied()
            }
            Self::Request(error) => {
                matches!(error, ClientError::Remoting(_) | ClientError::BrokerUnknown { .. })
            }
            Self::StillKnown(error) => !error.is_denied(),
            Self::StillRouted { .. } => true,
            _ => false,
        }
    }
}
