//! The broker's current name servers, and the state of its registration with each.

use std::sync::Arc;

use cluster_auth::FailureLog;
use remoting::Connection;
use runtime::Rng;
use runtime::sync::{Mutex, Stop, Watermark};
use tokio::sync::Notify;

/// The name servers that `namesrvAddr` currently resolves to.
pub(crate) struct NameServers {
    servers: Mutex<Vec<Arc<NameServer>>>,
    /// Signalled once `namesrvAddr` has been resolved for the first time.
    resolved: Stop,
    refresh: Notify,
    /// The root random stream, which generates the nonces for authentication.
    pub(crate) nonces: Rng,
}

/// The registration with one name server.
pub(crate) struct NameServer {
    pub(crate) address: String,
    /// The version of the topic table that is registered. It is closed when the server is removed.
    pub(crate) topics_version: Watermark,
    pub(crate) auth_failures: FailureLog,
    /// The connection of the latest registration, or `None` if that registration failed.
    connection: Mutex<Option<Connection>>,
    /// The id of the connection on which the authentication handshake has been completed.
    authenticated: Mutex<Option<u64>>,
    /// The id of the connection on which the last probe failed.
    pub(super) silent_connection: Mutex<Option<u64>>,
    /// Counts the times at which a responsive connection failed a probe.
    pub(super) silences: Watermark,
}

impl NameServers {
    pub(crate) fn new(nonces: Rng) -> Self {
        Self { servers: Mutex::default(), resolved: Stop::new(), refresh: Notify::new(), nonces }
    }

    /// Returns the name servers in their configured order.
    pub(crate) fn current(&self) -> Vec<Arc<NameServer>> {
        self.servers.lock().clone()
    }

    /// Returns the addresses of [`NameServers::current`].
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.servers.lock().iter().map(|server| server.address.clone()).collect()
    }

    /// Returns the [responsive](NameServer::is_responsive) name servers, or all if none is responsive.
    pub(crate) fn responsive(&self) -> Vec<Arc<NameServer>> {
        let mut servers = self.current();
        if servers.iter().any(|server| server.is_responsive()) {
            servers.retain(|server| server.is_responsive());
        }
        servers
    }

    /// Replaces the name servers. A server that remains in the list keeps its state.
    pub(crate) fn replace(&self, addresses: &[String]) {
        let mut servers = self.servers.lock();
        let mut previous = std::mem::take(&mut *servers);
        for address in addresses {
            let known = previous.iter().position(|server| server.address == *address);
            let new = || Arc::new(NameServer::new(address));
            servers.push(known.map_or_else(new, |position| previous.remove(position)));
        }
        drop(servers);
        for removed in previous {
            removed.topics_version.close("the name server was removed");
        }
        self.resolved.stop();
    }

    /// Returns true if `server` is the first name server.
    pub(crate) fn is_first(&self, server: &NameServer) -> bool {
        self.servers.lock().first().is_some_and(|first| first.address == server.address)
    }

    /// Returns true if the latest registration with at least one name server is still valid.
    pub(crate) fn any_registered(&self) -> bool {
        // A name server drops a broker when the broker's connection closes.
        let is_registered = |server: &Arc<NameServer>| {
            server.connection.lock().as_ref().is_some_and(|connection| !connection.is_closed())
        };
        self.current().iter().any(is_registered)
    }

    /// Waits until every name server has this version of the topic table.
    pub(crate) async fn wait_for_topics(&self, version: u64) {
        self.resolved.stopped().await;
        for server in self.current() {
            // The wait fails only if the name server is removed.
            let _ = server.topics_version.wait(version).await;
        }
    }

    /// Requests that `namesrvAddr` is read and resolved again.
    pub(crate) fn request_refresh(&self) {
        self.refresh.notify_one();
    }

    /// Waits for a call of [`NameServers::request_refresh`].
    pub(crate) async fn refresh_requested(&self) {
        self.refresh.notified().await;
    }
}

impl NameServer {
    fn new(address: &str) -> Self {
        Self {
            address: address.to_owned(),
            topics_version: Watermark::default(),
            auth_failures: FailureLog::default(),
            connection: Mutex::default(),
            authenticated: Mutex::default(),
            silent_connection: Mutex::default(),
            silences: Watermark::default(),
        }
    }

    /// Returns the connection of the current registration.
    pub(super) fn connection(&self) -> Option<Connection> {
        self.connection.lock().clone().filter(|connection| !connection.is_closed())
    }

    /// Returns true if the broker is registered, and the name server has responded to the last probe.
    pub(crate) fn is_responsive(&self) -> bool {
        self.connection()
            .is_some_and(|connection| *self.silent_connection.lock() != Some(connection.id()))
    }

    /// Records the connection of a successful registration, or `None` after a failure.
    pub(crate) fn set_connection(&self, connection: Option<Connection>) {
        if connection.is_none() {
            // The failure may be due to an incomplete handshake, so repeat the handshake.
            *self.authenticated.lock() = None;
        }
        *self.connection.lock() = connection;
    }

    /// Returns true if `connection` needs no further authentication handshake.
    pub(crate) fn has_authenticated(&self, connection: &Connection) -> bool {
        *self.authenticated.lock() == Some(connection.id())
    }

    /// Records that `connection` needs no further authentication handshake.
    pub(crate) fn set_authenticated(&self, connection: &Connection) {
        *self.authenticated.lock() = Some(connection.id());
    }
}
