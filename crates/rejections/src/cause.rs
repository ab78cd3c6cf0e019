//! The classes of rejections.

/// The reason why a server has rejected a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Cause {
    /// The client has no key or a wrong key.
    Authentication,
    /// The client's account lacks a permission.
    Permission,
    /// Access control has denied a gRPC client, which therefore fails to start.
    Startup,
    /// The topic does not exist.
    MissingTopic,
    /// The server cannot accept the message, for example because of its size or its type.
    InvalidMessage,
    /// A setting of the broker or of the topic forbids the send.
    Forbidden,
    /// The send exceeds a quota.
    Quota,
    /// The broker is overloaded or cannot store messages.
    Unavailable,
    /// The TLS handshake has failed.
    Handshake,
}

impl Cause {
    /// Returns true if a healthy application also sees bursts of this cause, as in a failover.
    pub(crate) fn is_transient(self) -> bool {
        matches!(self, Self::Quota | Self::Unavailable)
    }
}
