//! Limits and timeouts, with RocketMQ's defaults where they exist.

use std::sync::Arc;
use std::time::Duration;

use protocol::RemotingCommand;

/// The limits and timeouts of a server.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// A connection is closed after this long without receiving or sending a byte. Default: 120 s.
    pub idle_max: Duration,
    /// The maximum number of concurrent ordinary-path requests per connection. Further requests
    /// receive `SYSTEM_BUSY`.
    pub requests_in_flight_max: usize,
    /// The maximum number of concurrent ordinary-path requests across all connections.
    pub requests_in_flight_total_max: usize,
    /// The maximum number of suspended requests, such as long polls, across all connections
    /// ([`Connection::suspend`](crate::Connection::suspend)). Requests beyond this limit count as
    /// in flight.
    pub requests_suspended_total_max: usize,
    /// The maximum number of fast-path requests with a pending response. Above this limit, the
    /// connection stops reading.
    pub unanswered_max: usize,
    /// The maximum number of bytes queued for sending on one connection. Above this limit, the
    /// connection stops reading and [`Connection::request`](crate::Connection::request) fails.
    pub outbound_bytes_max: usize,
    /// The maximum total size of partially received frames larger than 256 KiB, across all
    /// connections. Above this limit, a connection stops reading until another connection completes
    /// its frame.
    pub partial_bytes_total_max: usize,
    /// The maximum number of outgoing requests to one peer that await a response.
    pub pending_max: usize,
    /// The maximum number of open connections. Further connections are accepted and closed
    /// immediately.
    pub connections_max: usize,
    /// The maximum size of one read, in bytes. Reads start small and grow while they fill the
    /// buffer.
    pub read_bytes_max: usize,
    /// How long [`Server::shutdown`](crate::Server::shutdown) waits for requests in flight.
    pub drain_max: Duration,
    /// The backoff after a failed accept, for example when too many files are open.
    pub accept_pause: Duration,
}

impl Default for ServerConfig {
    fn default() -> Self {
        Self {
            idle_max: Duration::from_secs(120),
            requests_in_flight_max: 16_384,
            requests_in_flight_total_max: 131_072,
            requests_suspended_total_max: 1_000_000,
            unanswered_max: 65_536,
            outbound_bytes_max: 8 << 20,
            partial_bytes_total_max: 256 << 20,
            pending_max: 16_384,
            connections_max: 65_536,
            read_bytes_max: 256 << 10,
            drain_max: Duration::from_secs(3),
            accept_pause: Duration::from_millis(100),
        }
    }
}

/// A hook that modifies each outgoing request before it is sent, for example to sign it.
#[derive(Clone)]
pub struct BeforeSend(pub Arc<dyn Fn(&mut RemotingCommand) + Send + Sync>);

impl std::fmt::Debug for BeforeSend {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str("BeforeSend")
    }
}

/// The limits and timeouts of a client.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// The connect timeout. Default: 3 s.
    pub connect_max: Duration,
    /// The idle timeout, which is slightly shorter than in [`ServerConfig`]. The client should
    /// close first, or its next request could be sent on a connection that the server is closing.
    pub idle_max: Duration,
    /// The maximum number of concurrent requests *from* the peer, per connection.
    pub requests_in_flight_max: usize,
    /// The maximum number of concurrent requests from peers, across all connections.
    pub requests_in_flight_total_max: usize,
    /// See [`ServerConfig::unanswered_max`].
    pub unanswered_max: usize,
    /// See [`ServerConfig::outbound_bytes_max`].
    pub outbound_bytes_max: usize,
    /// The maximum number of requests to one peer that await a response.
    pub pending_max: usize,
    /// See [`ServerConfig::read_bytes_max`].
    pub read_bytes_max: usize,
    /// The hook that [`Client::request`](crate::Client::request) and
    /// [`Client::oneway`](crate::Client::oneway) apply to each request.
    pub before_send: Option<BeforeSend>,
}

impl Default for ClientConfig {
    fn default() -> Self {
        let server = ServerConfig::default();
        Self {
            connect_max: Duration::from_secs(3),
            idle_max: Duration::from_secs(110),
            requests_in_flight_max: 1_024,
            requests_in_flight_total_max: 16_384,
            unanswered_max: server.unanswered_max,
            outbound_bytes_max: 32 << 20,
            pending_max: 65_536,
            read_bytes_max: server.read_bytes_max,
            before_send: None,
        }
    }
}

/// The limits of one connection, on either the client or the server side.
#[derive(Clone, Debug)]
pub(crate) struct Limits {
    pub(crate) idle_max: Duration,
    pub(crate) requests_in_flight_max: usize,
    pub(crate) unanswered_max: usize,
    pub(crate) outbound_bytes_max: usize,
    pub(crate) pending_max: usize,
    pub(crate) read_bytes_max: usize,
}

impl From<&ServerConfig> for Limits {
    fn from(config: &ServerConfig) -> Self {
        Self {
            idle_max: config.idle_max,
            requests_in_flight_max: config.requests_in_flight_max,
            unanswered_max: config.unanswered_max,
            outbound_bytes_max: config.outbound_bytes_max,
            pending_max: config.pending_max,
            read_bytes_max: config.read_bytes_max,
        }
    }
}

impl From<&ClientConfig> for Limits {
    fn from(config: &ClientConfig) -> Self {
        Self {
            idle_max: config.idle_max,
            requests_in_flight_max: config.requests_in_flight_max,
            unanswered_max: config.unanswered_max,
            outbound_bytes_max: config.outbound_bytes_max,
            pending_max: config.pending_max,
            read_bytes_max: config.read_bytes_max,
        }
    }
}
