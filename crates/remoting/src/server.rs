//! The server: an accept loop that tolerates errors, and the connections that it has accepted.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, MutexGuard};

use runtime::probe::register_budget;
use runtime::sync::{Either, Mutex, Stop, race};
use runtime::{Boxed, Listener, Stream, Task, Tasks};

use crate::config::{Limits, ServerConfig};
use crate::connection::Connection;
use crate::frame_budget::FrameBudget;
use crate::handles::ServerHandles;
use crate::local::LocalConnection;
use crate::open::{OpenOptions, open};
use crate::request_limiter::RequestLimiter;
use crate::service::Service;

/// A listening server. Dropping it does not stop the server; call [`Server::shutdown`].
pub struct Server {
    inner: Arc<Inner>,
    local_addr: SocketAddr,
    accepting: Mutex<Vec<Task>>,
}

struct Inner {
    handles: ServerHandles,
    config: ServerConfig,
    service: Arc<dyn Service>,
    limiter: Arc<RequestLimiter>,
    frame_budget: Arc<FrameBudget>,
    stop: Stop,
    connections: Mutex<BTreeMap<u64, Connection>>,
}

impl Server {
    /// Listens on `HOST:PORT` and serves every connection with `service`. Port 0 picks a free port.
    ///
    /// # Errors
    /// Returns the error of [`runtime::Net::listen`].
    pub async fn start(
        handles: ServerHandles,
        address: &str,
        service: Arc<dyn Service>,
        config: ServerConfig,
    ) -> io::Result<Server> {
        let listener = handles.net.listen(address).await?;
        let local_addr = listener.local_addr();
        let inner = Arc::new(Inner {
            limiter: Arc::new(RequestLimiter::new(
                config.requests_in_flight_total_max,
                config.requests_suspended_total_max,
            )),
            frame_budget: Arc::new(FrameBudget::new(config.partial_bytes_total_max)),
            handles,
            config,
            service,
            stop: Stop::new(),
            connections: Mutex::default(),
        });
        register_budget("request permits", &inner.limiter, RequestLimiter::used);
        register_budget("bytes of incomplete frames", &inner.frame_budget, FrameBudget::used);
        let accepting = inner.handles.tasks.spawn("accept", accept(inner.clone(), listener));
        Ok(Server { inner, local_addr, accepting: Mutex::new(vec![accepting]) })
    }

    /// Listens on an additional address, with the same service and limits.
    ///
    /// # Errors
    /// Returns the error of [`runtime::Net::listen`].
    pub async fn also_listen(&self, address: &str) -> io::Result<SocketAddr> {
        let listener = self.inner.handles.net.listen(address).await?;
        let local_addr = listener.local_addr();
        let accepting = accept(self.inner.clone(), listener);
        let accepting = self.inner.handles.tasks.spawn("accept", accepting);
        self.accepting().push(accepting);
        Ok(local_addr)
    }

    /// Returns a function that serves a stream as if a listener had accepted it, in a task that it
    /// spawns on the given handle. After the shutdown, the function closes the stream.
    pub fn acceptor(&self) -> impl Fn(Stream, &Tasks) + Send + Sync + use<> {
        let inner = self.inner.clone();
        move |stream, tasks| {
            if !inner.stop.is_stopped() {
                inner.start_connection(stream, tasks);
            }
        }
    }

    /// Returns a handle with which clients in this process connect to the server.
    pub fn local_connector(&self) -> LocalConnector {
        LocalConnector(self.inner.clone())
    }

    fn accepting(&self) -> MutexGuard<'_, Vec<Task>> {
        self.accepting.lock()
    }

    /// Returns the bound listen address.
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Returns the number of open connections.
    pub fn connections(&self) -> usize {
        self.inner.connections().len()
    }

    /// Shuts down gracefully. Stops accepting and reading, waits up to `drain_max` for in-flight
    /// requests, and closes all connections. Returns after the service has been notified of each
    /// close. Idempotent.
    pub async fn shutdown(&self) {
        self.inner.stop.stop();
        let accepting = std::mem::take(&mut *self.accepting());
        for task in accepting {
            task.join().await;
        }
        let connections: Vec<_> = self.inner.connections().values().cloned().collect();
        for connection in &connections {
            connection.shared().drain();
        }
        let all_closed = async {
            for connection in &connections {
                connection.closed().await;
            }
        };
        let drain_max = self.inner.handles.clock.sleep(self.inner.config.drain_max);
        if let Either::Right(()) = race(all_closed, drain_max).await {
            for connection in &connections {
                connection.close_because("the server is shutting down");
            }
            for connection in &connections {
                connection.closed().await;
            }
        }
    }
}

/// Opens connections to a [`Server`] from within its process.
pub struct LocalConnector(Arc<Inner>);

impl LocalConnector {
    /// Opens a connection that the server sees as a connection from `peer` to `local`. `client`
    /// serves the server's requests one at a time, in a task that is spawned on `tasks`.
    ///
    /// Returns `None` after the shutdown, or if the server has too many connections.
    pub fn connect(
        &self,
        peer: SocketAddr,
        local: SocketAddr,
        client: Arc<dyn Service>,
        tasks: &Tasks,
    ) -> Option<LocalConnection> {
        let with = self.0.admit(peer).filter(|_| !self.0.stop.is_stopped())?;
        let server_side = with.connection(peer, local);
        let (connection, driven) = LocalConnection::open(server_side.clone(), with, client);
        self.0.run(server_side, driven, tasks);
        Some(connection)
    }
}

impl Inner {
    fn connections(&self) -> MutexGuard<'_, BTreeMap<u64, Connection>> {
        self.connections.lock()
    }

    fn start_connection(self: &Arc<Self>, stream: Stream, tasks: &Tasks) {
        if let Some(with) = self.admit(stream.peer_addr()) {
            let (connection, driven) = open(stream, with);
            self.run(connection, driven, tasks);
        }
    }

    /// Returns the options of a new connection, or `None` if there are too many connections.
    fn admit(&self, peer: SocketAddr) -> Option<OpenOptions> {
        let count = self.connections().len();
        if count >= self.config.connections_max {
            tracing::warn!(%peer, count, "connection refused: connections_max is reached");
            return None;
        }
        Some(OpenOptions {
            service: self.service.clone(),
            tasks: self.handles.tasks.clone(),
            clock: self.handles.clock.clone(),
            limiter: self.limiter.clone(),
            frame_budget: self.frame_budget.clone(),
            limits: Limits::from(&self.config),
        })
    }

    /// Lists a connection for as long as its task runs.
    fn run(self: &Arc<Self>, connection: Connection, driven: Boxed<'static, ()>, tasks: &Tasks) {
        let (inner, id) = (self.clone(), connection.id());
        self.connections().insert(id, connection);
        tasks.grouped().detach_paced("connection", async move {
            driven.await;
            inner.connections().remove(&id);
        });
    }
}

async fn accept(inner: Arc<Inner>, listener: Listener) {
    let local = listener.local_addr();
    loop {
        let accepted = match race(inner.stop.stopped(), listener.accept()).await {
            Either::Left(()) => return,
            Either::Right(accepted) => accepted,
        };
        match accepted {
            Ok(mut stream) => {
                // After an ordinary close, a Java 4 client waits 30 s for its long polls.
                stream.reset_on_crash();
                inner.start_connection(stream, &inner.handles.tasks);
            }
            Err(error) => {
                // The listener is still usable after errors such as too many open files, so back
                // off and retry.
                tracing::warn!(%local, "failed to accept a connection: {error}; retrying");
                let pause = inner.handles.clock.sleep(inner.config.accept_pause);
                race(inner.stop.stopped(), pause).await;
            }
        }
    }
}
