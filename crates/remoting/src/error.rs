//! The errors of outgoing requests.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::outbox::FrameTooLarge;

/// The reason why a request received no response.
///
/// [`RemotingError::is_unknown`] indicates whether the peer may have processed the request.
#[derive(Debug, thiserror::Error)]
pub enum RemotingError {
    /// Connecting failed, so nothing was sent.
    #[error("cannot connect to {address}: {}", without_address(address, source))]
    Connect {
        /// The requested address.
        address: String,
        /// The I/O error, shared by all callers that waited for the same attempt.
        source: Arc<io::Error>,
    },
    /// A local limit was reached, so nothing was sent. Retry later.
    #[error(
        "too many requests to {peer}: {awaited} await a response (limit {awaited_max}) and \
         {queued_bytes} bytes are queued (limit {queued_bytes_max}); slow down or retry later"
    )]
    TooManyRequests {
        /// The peer's address.
        peer: SocketAddr,
        /// The number of requests that await a response.
        awaited: usize,
        /// The limit on `awaited`.
        awaited_max: usize,
        /// The number of bytes queued for sending.
        queued_bytes: usize,
        /// The limit on `queued_bytes`.
        queued_bytes_max: usize,
    },
    /// No response arrived in time. The peer may have processed the request, or may still do so.
    #[error("no response from {peer} within {timeout:?}; the outcome of the request is unknown")]
    Timeout {
        /// The peer's address.
        peer: String,
        /// The timeout that expired.
        timeout: Duration,
    },
    /// The connection closed before the response arrived.
    #[error("the connection to {peer} is closed: {cause}")]
    Closed {
        /// The peer's address.
        peer: SocketAddr,
        /// The reason why the connection closed.
        cause: Arc<str>,
        /// True if the request had already been queued, so the peer may have processed it.
        sent: bool,
    },
    /// The command exceeds the frame size limit, so nothing was sent.
    #[error("failed to send the request to {peer}: {source}")]
    Protocol {
        /// The peer's address.
        peer: SocketAddr,
        /// The size error.
        source: FrameTooLarge,
    },
}

/// Formats an I/O error without its address prefix, to avoid printing the address twice.
fn without_address(address: &str, source: &io::Error) -> String {
    let text = source.to_string();
    let named = format!("connect to {address}: ");
    text.strip_prefix(&named).map_or(text.clone(), str::to_owned)
}

impl RemotingError {
    /// Returns true if the request may have reached the peer, so its outcome is unknown. If false,
    /// the request definitely had no effect.
    pub fn is_unknown(&self) -> bool {
        match self {
            Self::Timeout { .. } => true,
            Self::Closed { sent, .. } => *sent,
            Self::Connect { .. } | Self::TooManyRequests { .. } | Self::Protocol { .. } => false,
        }
    }
}
