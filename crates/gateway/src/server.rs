//! Starts and stops the listeners and the background tasks.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use remoting::Handles;
use runtime::sync::{Stop, race};
use runtime::{Listener, Runtime, Task};
use web::monitoring::Monitored;

use crate::budget::Budget;
use crate::config::{GatewayConfig, PortRange};
use crate::dial::Dialer;
use crate::directory::Directory;
use crate::error::GatewayError;
use crate::port::Port;
use crate::shared::{Shared, Totals};
use crate::{connection, leader, report, series};

/// The interval at which a shutdown checks for open connections.
const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The interval between two attempts to open the port of an unlisted broker name.
const LISTEN_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// A running gateway. Dropping it does not stop the gateway; call [`Gateway::shutdown`].
pub struct Gateway {
    shared: Arc<Shared>,
    tasks: Vec<Task>,
    stopped: Stop,
}

impl Gateway {
    /// Listens on the port of each broker name. The cluster need not be running yet.
    ///
    /// `runtime` must not have TLS, because the PROXY header precedes the handshake. Use
    /// [`GatewayConfig::tls`] instead.
    ///
    /// # Errors
    /// Returns an error if the configuration is invalid or a port cannot be bound.
    pub async fn start(runtime: &Runtime, config: GatewayConfig) -> Result<Gateway, GatewayError> {
        config.check()?;
        let dialer = Dialer { runtime: runtime.clone(), tls: config.tls.clone() };
        let net = dialer.with_tls(runtime.net.clone());
        let range = PortRange::parse(&config.listen, config.port_count())?;
        let mut listeners = Vec::new();
        // A reserved port still serves routes, because clients may use it as their name server.
        for index in 0..config.port_count() {
            let address = range.address(index);
            let bound = net.listen(&address).await;
            listeners.push(bound.map_err(|source| GatewayError::Listen { address, source })?);
        }
        let shared = Arc::new(Shared {
            config,
            local_addr: listeners[0].local_addr(),
            clock: runtime.clock.clone(),
            dialer,
            directory: Directory::new(Handles { net, ..Handles::from(runtime) }),
            ports: (0..listeners.len().max(series::LEN_MAX)).map(|_| Port::default()).collect(),
            connections: Budget::new("client connections"),
            retained: Budget::new("bytes of retained requests"),
            partial: Budget::new("bytes of incomplete requests"),
            responses: Budget::new("bytes of responses"),
            totals: Totals::default(),
            rejections: Default::default(),
            stopping: Stop::new(),
        });
        let mut tasks = Vec::new();
        for address in shared.config.namesrv.clone() {
            let shared = shared.clone();
            let watching = async move { shared.directory.watch(&address).await };
            tasks.push(runtime.tasks.spawn("gateway.namesrv", watching));
        }
        for index in listeners.len()..shared.ports.len() {
            tasks.push(runtime.tasks.spawn("gateway.port", serve_unlisted(shared.clone(), index)));
        }
        for (index, listener) in listeners.into_iter().enumerate() {
            let shared = shared.clone();
            tasks.push(
                runtime.tasks.spawn("gateway.accept", accept(shared.clone(), index, listener)),
            );
            let following = async move { leader::follow(&shared, index).await };
            tasks.push(runtime.tasks.spawn("gateway.leader", following));
        }
        let reporter = shared.clone();
        let reporting = async move { report::keep_reporting(&reporter).await };
        tasks.push(runtime.tasks.spawn("gateway.report", reporting));
        Ok(Gateway { shared, tasks, stopped: Stop::new() })
    }

    /// Returns the address of the first port.
    pub fn local_addr(&self) -> SocketAddr {
        self.shared.local_addr
    }

    /// Returns the reason why `/readyz` fails, if it does.
    pub fn not_ready_reason(&self) -> Option<String> {
        self.shared.not_ready_reason()
    }

    /// Serves `/metrics`, `/healthz` and `/readyz` on `HOST:PORT` until the shutdown is complete,
    /// and returns the bound address.
    ///
    /// # Errors
    /// Returns an error if the address cannot be bound.
    pub async fn serve_metrics(&self, runtime: &Runtime, address: &str) -> io::Result<SocketAddr> {
        let listener = runtime.net.listen(address).await?;
        let address = listener.local_addr();
        let serving = web::monitoring::serve(
            runtime.clone(),
            listener,
            "gateway.http_connection",
            self.stopped.clone(),
            self.shared.clone(),
        );
        runtime.tasks.detach("gateway.http", serving);
        Ok(address)
    }

    /// Stops accepting, completes pending writes, ends long polls and closes all connections.
    pub async fn shutdown(&self) {
        self.shared.stopping.stop();
        for task in &self.tasks {
            task.cancel();
            task.join().await;
        }
        for port in &self.shared.ports {
            port.changes.close("the gateway is stopping");
        }
        report::report_shutdown(&self.shared).await;
        // Each connection enforces `drain_max` itself.
        while self.shared.connections.used() > 0 {
            self.shared.clock.sleep(CLOSE_POLL_INTERVAL).await;
        }
        self.shared.directory.shutdown().await;
        self.stopped.stop();
    }
}

/// Opens and serves the port at `index` once its broker name has registered.
async fn serve_unlisted(shared: Arc<Shared>, index: usize) {
    let port = &shared.ports[index];
    let changes = &shared.directory.changes;
    let name = loop {
        let changed = changes.wait(changes.reached() + 1);
        if let Some(name) = shared.expected_name(index)
            && (port.requested.is_stopped() || !shared.directory.replicas(&name).is_empty())
        {
            break name;
        }
        race(changed, port.requested.stopped()).await;
    };
    let net = shared.dialer.with_tls(shared.dialer.runtime.net.clone());
    let address = PortRange::from(shared.local_addr).address(index);
    let listener = loop {
        match net.listen(&address).await {
            Ok(listener) => break listener,
            Err(_) if port.attempted.is_stopped() => {}
            Err(error) => tracing::warn!("failed to open the port of {name}: {error}; retrying"),
        }
        port.attempted.stop();
        shared.clock.sleep(LISTEN_RETRY_INTERVAL).await;
    };
    tracing::info!(broker = name, address, "opened the port of an unlisted broker name");
    runtime::sometimes!("gateway: an unlisted broker name got a port");
    port.added_name.get_or_init(|| name);
    port.attempted.stop();
    race(leader::follow(&shared, index), accept(shared.clone(), index, listener)).await;
}

async fn accept(shared: Arc<Shared>, index: usize, listener: Listener) {
    let limits = &shared.config.limits;
    let tasks = shared.dialer.runtime.tasks.grouped();
    loop {
        let mut stream = match listener.accept().await {
            Ok(stream) => stream,
            Err(error) => {
                tracing::warn!("failed to accept a connection: {error}; retrying");
                shared.clock.sleep(limits.accept_pause).await;
                continue;
            }
        };
        let limit = limits.connections_max;
        let Some(permit) = shared.connections.try_take(1, limit) else {
            tracing::warn!(limit, "failed to accept a connection: the limit is reached");
            continue;
        };
        // After an ordinary close, a Java 4 client waits 30 s for its long polls.
        stream.reset_on_crash();
        let shared = shared.clone();
        tasks.detach_paced("gateway.connection", async move {
            connection::serve(shared, index, stream).await;
            drop(permit);
        });
    }
}
