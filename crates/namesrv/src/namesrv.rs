//! Name server startup, shutdown and broker expiry.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use remoting::{Handles, Server};
use runtime::sync::Stop;
use runtime::{Boxed, Monotonic, Runtime, Task};

use crate::access::Access;
use crate::broker_auth::BrokerAuth;
use crate::config::NamesrvConfig;
use crate::known_brokers::KnownBrokers;
use crate::kv_store::{KvLoadError, KvStore};
use crate::metrics::Monitor;
use crate::service::NamesrvService;
use crate::state::State;

/// The reason why a name server failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The key-value configuration cannot be loaded.
    #[error("failed to load the key-value configuration: {0}")]
    KvConfig(#[from] KvLoadError),
    /// The listen address cannot be bound.
    #[error("cannot listen on {address}: {source}; is another process using the port?")]
    Listen {
        /// The listen address.
        address: String,
        /// The I/O error.
        source: io::Error,
    },
}

/// A running name server. Dropping it does not stop the server; call [`Namesrv::shutdown`].
pub struct Namesrv {
    server: Arc<Server>,
    state: Arc<State>,
    started: Monotonic,
    stop: Stop,
    expiry: Task,
    saving: Task,
}

impl Namesrv {
    /// Loads the key-value configuration, then starts listening.
    ///
    /// # Errors
    /// Returns an error if the configuration file is corrupt or unreadable, or if the address
    /// cannot be bound.
    pub async fn start(runtime: &Runtime, config: NamesrvConfig) -> Result<Namesrv, StartError> {
        Self::start_with(runtime, config, KnownBrokers::new(true)).await
    }

    /// Starts a name server that saves no broker names, because it stops together with its brokers.
    ///
    /// # Errors
    /// See [`Namesrv::start`].
    pub async fn start_standalone(
        runtime: &Runtime,
        config: NamesrvConfig,
    ) -> Result<Namesrv, StartError> {
        Self::start_with(runtime, config, KnownBrokers::new(false)).await
    }

    async fn start_with(
        runtime: &Runtime,
        config: NamesrvConfig,
        known: KnownBrokers,
    ) -> Result<Namesrv, StartError> {
        let kv =
            KvStore::open(runtime.disk.clone(), &config.kv_config_path, &config.listen).await?;
        let broker_auth = config.cluster_secret.map(|secret| BrokerAuth::new(runtime, secret));
        let access = match config.acl_file {
            Some(path) => Some(Access::open(runtime, path, config.enforcement).await),
            None => None,
        };
        let state = Arc::new(State::new(
            runtime.clock.clone(),
            kv,
            known,
            config.order_message_enable,
            config.properties,
            broker_auth,
            access,
        ));
        let service = Arc::new(NamesrvService(state.clone()));
        let server = Server::start(Handles::from(runtime), &config.listen, service, config.server)
            .await
            .map_err(|source| StartError::Listen { address: config.listen, source })?;
        let expiry = expire(state.clone(), config.broker_silence_max, config.scan_interval);
        let expiry = runtime.tasks.spawn("expire brokers", expiry);
        let started = runtime.clock.monotonic();
        let stop = Stop::new();
        let (shared, stopped) = (state.clone(), stop.clone());
        let saving = runtime.tasks.spawn("save known brokers", async move {
            shared.known.keep_saving(&shared.kv, &shared.clock, &stopped).await;
        });
        Ok(Namesrv { server: Arc::new(server), state, started, stop, expiry, saving })
    }

    /// Serves `/metrics`, `/healthz` and `/readyz` on `HOST:PORT` until shutdown, and returns the
    /// bound address. Port 0 picks a free port.
    ///
    /// # Errors
    /// Returns an error if the address cannot be bound.
    pub async fn serve_metrics(&self, runtime: &Runtime, address: &str) -> io::Result<SocketAddr> {
        let listener = runtime.net.listen(address).await?;
        let address = listener.local_addr();
        let (state, server) = (self.state.clone(), self.server.clone());
        let monitor = Arc::new(Monitor { state, server, started: self.started });
        let (name, stop) = ("namesrv.http_connection", self.stop.clone());
        let serving = web::monitoring::serve(runtime.clone(), listener, name, stop, monitor);
        runtime.tasks.detach("namesrv.http", serving);
        Ok(address)
    }

    /// Makes a route query for a missing topic wait for `create`, so that a test needs no prepared
    /// topics. Only the first call has an effect.
    pub fn set_topic_creator(
        &self,
        create: impl Fn(String) -> Boxed<'static, ()> + Send + Sync + 'static,
    ) {
        let _ = self.state.topic_creator.set(Box::new(create));
    }

    /// Returns the bound listen address.
    pub fn local_addr(&self) -> SocketAddr {
        self.server.local_addr()
    }

    /// Returns the registered brokers, as a client's query does.
    pub fn clusters(&self) -> protocol::body::ClusterInfo {
        self.state.table().clusters()
    }

    /// Stops serving requests and closes all connections. Idempotent.
    pub async fn shutdown(&self) {
        self.stop.stop();
        self.expiry.cancel();
        self.expiry.join().await;
        self.server.shutdown().await;
        self.saving.join().await;
    }
}

/// Removes expired brokers. Sleeps until the next possible expiry, or until a broker registers if
/// the table is empty.
async fn expire(state: Arc<State>, silence_max: Duration, scan_interval: Duration) {
    loop {
        let seen = state.registrations.reached();
        let Some(oldest) = state.table().heard_first() else {
            // This watermark is never closed.
            let _ = state.registrations.wait(seen + 1).await;
            continue;
        };
        let now = state.clock.monotonic();
        state.clock.sleep_until((oldest + silence_max).max(now) + scan_interval).await;
        let expired = state.table().expired(state.clock.monotonic(), silence_max);
        state.table().remove_expired(&expired);
        state.counters.expired_brokers.fetch_add(expired.len() as u64, Relaxed);
        for gone in expired {
            tracing::warn!(
                broker = gone.broker_addr,
                ?silence_max,
                "broker lost: its registration expired"
            );
            let registrant = state.registrants().remove(&gone.connection);
            if let Some(connection) = registrant {
                connection.close_because("the broker's registration expired");
            }
        }
    }
}
