//! The interface between the endpoint and the broker in whose process it runs.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use acl::{Authorizer, Denial};
use protocol::{ExtFields, RemotingCommand};
use rejections::Rejections;
use remoting::{Connection, Relay, RemotingError, Service};
use runtime::sync::Watermark;
use runtime::{Boxed, Tasks};

use crate::proto::Method;
use crate::typed::HostConnection;

/// The replica that accepts writes for the host's broker name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leader {
    /// The host itself.
    Host,
    /// The replica with this `HOST:PORT`.
    At(String),
}

/// The memory that all calls may use for requests and received messages, in bytes.
pub const BUDGET_LEN: usize = protocol::limits::GRPC_BUDGET_LEN;

/// The field of a request in [`Host::record_denial`] whose denial keeps an SDK from starting.
pub const STARTUP_FIELD: &str = "grpcStartup";

/// The field of a handshake response with which a node offers *extended pops*. Such a pop has a poll
/// ID, can be cancelled, returns up to 128 messages, and is never forwarded.
pub const EXTENDED_POPS_FIELD: &str = "extendedPops";

/// The broker in whose process the endpoint runs.
pub trait Host: Send + Sync + 'static {
    /// Opens a connection for the client at `peer`. `client` serves the broker's requests in a task
    /// on `tasks`. Returns `None` if the broker accepts no further connection.
    fn connect(
        &self,
        peer: SocketAddr,
        client: Arc<dyn Service>,
        tasks: &Tasks,
    ) -> Option<Arc<dyn HostConnection>>;

    /// Performs the forwarding handshake on a new connection to a broker, requesting the mode `wanted`.
    /// Returns the fields of the broker's first response.
    fn introduce(
        &self,
        connection: Connection,
        wanted: Relay,
    ) -> Boxed<'static, Result<ExtFields, RemotingError>>;

    /// Returns the leader of the host's broker name, if the host knows a leader.
    fn leader(&self) -> Option<Leader>;

    /// Returns the addresses of the name servers.
    fn name_servers(&self) -> Vec<String>;

    /// Returns the current accounts, or `None` if access control is disabled.
    fn acl(&self) -> Option<Arc<Authorizer>>;

    /// Returns false while a starting replica may lack accounts or permissions.
    fn has_current_accounts(&self) -> bool {
        true
    }

    /// Returns a watermark that rises after each change of the accounts.
    fn acl_version(&self) -> Watermark;

    /// Returns the maximum size of a message body, in bytes.
    fn body_len_max(&self) -> usize;

    /// Returns the memory that all calls may use, in bytes. It is read once, at startup.
    fn budget_len(&self) -> usize {
        BUDGET_LEN
    }

    /// Returns the divisor of retry delays, which exceeds 1 only in a test broker.
    fn speed(&self) -> u32 {
        1
    }

    /// Returns true if the host is ready for clients, which `grpc.health.v1` reports.
    fn is_ready(&self) -> bool {
        true
    }

    /// Adds a denied request to the audit log.
    fn record_denial(&self, peer: SocketAddr, request: &RemotingCommand, denied: &Denial);

    /// Returns the table for the requests that the endpoint rejects before they reach a broker.
    fn rejections(&self) -> Arc<Rejections>;

    /// Adds a completed call to the metrics. `status` is the name of its status code.
    fn record_call(&self, method: Method, status: &'static str, took: Duration);
}
