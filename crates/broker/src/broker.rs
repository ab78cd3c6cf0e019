//! The startup, role changes and graceful shutdown of a broker.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ha::{Election, Ha};
use remoting::{Client, ClientConfig, Handles, Server, ServerConfig};
use runtime::sync::{Either, Mutex, Stop, Watermark, race};
use runtime::{Runtime, Task};
use store::{Store, StoreHandles};

use crate::clients::registry::ClientRegistry;
use crate::cluster::replication;
use crate::config::{BrokerConfig, update};
use crate::endpoint;
use crate::error::{ShutdownError, StartError};
use crate::jobs;
use crate::limiter::Limiter;
use crate::metrics::http;
use crate::metrics::send_times::SendTimes;
use crate::metrics::statistics::Statistics;
use crate::replicated::applier::Cursor;
use crate::replicated::load;
use crate::role::{RoleConfig, RunningRole};
use crate::security::access::Access;
use crate::security::audit::Audit;
use crate::service::BrokerService;
use crate::state::{Shared, Startup};

/// Maximum time that startup waits for the first registration. An unreachable name server must not
/// keep the broker from serving clients that already know its address.
const FIRST_REGISTRATION_WAIT_MAX: Duration = Duration::from_secs(1);

/// A running broker. Stop it with [`Broker::shutdown`]; dropping it does not stop it.
pub struct Broker {
    runtime: Runtime,
    /// The configuration before a role was applied to it.
    configured: BrokerConfig,
    role: RunningRole,
    service: Arc<BrokerService>,
    server: Server,
    grpc: Option<grpc::Server>,
    client: Client,
    /// The address and the task of the metrics endpoint.
    metrics: Option<(SocketAddr, Task)>,
    /// The leader election, if this broker belongs to an elected replica group.
    election: Option<Election>,
}

impl Broker {
    /// Starts a broker: locks and recovers the store, loads the metadata and offsets, listens, and
    /// registers with the name servers, in that order. No client can connect before recovery has
    /// finished.
    ///
    /// # Errors
    /// Returns a [`StartError`] after closing everything that was opened.
    pub async fn start(runtime: &Runtime, config: BrokerConfig) -> Result<Broker, StartError> {
        crate::takeover::refuse_unsupported(&runtime.disk, &config.store).await?;
        let election = replication::start_election(runtime, &config).await?;
        let started = Self::start_in(runtime, config, election.clone()).await;
        if let (Err(_), Some(election)) = (&started, election) {
            election.shutdown(false).await;
        }
        started
    }

    /// Restarts a broker that was stopped with [`Broker::stop`], reusing its still running
    /// election.
    ///
    /// # Errors
    /// See [`Broker::start`].
    pub async fn start_in(
        runtime: &Runtime,
        config: BrokerConfig,
        election: Option<Election>,
    ) -> Result<Broker, StartError> {
        let advertise = advertise(runtime, &config).await?;
        let store_handles = StoreHandles {
            disk: runtime.disk.clone(),
            clock: runtime.clock.clone(),
            tasks: runtime.tasks.clone(),
        };
        if let Some(election) = &election {
            election.watch_recovery(config.store.recovery.clone());
        }
        loop {
            let role = resolve(runtime, &config, election.as_ref()).await?;
            let store = Store::open(store_handles.clone(), role.config.store.clone()).await?;
            // Retention must wait until the position of the snapshot is known.
            store.retain_from(0);
            // Boxing this large future keeps the callers' stack frames small.
            let starting =
                start_on(runtime, (&config, role), &store, (advertise, election.clone()));
            let started = Box::pin(starting).await;
            if let Ok(Some(broker)) = started {
                return Ok(broker);
            }
            if let Err(error) = store.shutdown().await {
                tracing::warn!(%error, "failed to close the store after an aborted startup");
            }
            started?;
            tracing::info!("the role or the log changed during startup; reopening the store");
        }
    }

    /// Switches to the role that replication now requires, while the store stays open and the
    /// clients stay connected. Returns false if the broker must be stopped and started instead.
    pub(crate) async fn change_role(&mut self) -> bool {
        let old = self.role.state.clone();
        if !old.store.end_role() {
            return false;
        }
        self.role.drain().await;
        self.role.stop().await;
        old.deduplicator.iter().for_each(|deduplicator| deduplicator.clear());
        runtime::sim_assert!(
            old.draining.is_stopped(),
            "the requests of the previous role are still held"
        );
        runtime::sim_assert!(
            !old.log.is_leading(),
            "the previous role can still acknowledge changes"
        );
        match self.start_next_role(&old.store).await {
            Ok(Some(role)) => self.role = role,
            Ok(None) => return false,
            Err(error) => {
                tracing::warn!(%error, "failed to change the role in place; restarting the broker");
                return false;
            }
        }
        let state = self.role.state.clone();
        *self.service.0.lock() = state.clone();
        let _ = old.successor.set(state.clone());
        old.replaced.stop();
        self.role.start_jobs(&self.runtime, &self.client);
        runtime::sometimes!("broker: the role changed while clients stayed connected");
        tracing::info!(role = ?state.config.role, id = state.config.id, "replication role changed");
        true
    }

    async fn start_next_role(&self, store: &Store) -> Result<Option<RunningRole>, StartError> {
        let (runtime, mut store) = (&self.runtime, store.clone());
        loop {
            let role = resolve(runtime, &self.configured, self.election.as_ref()).await?;
            let changed = store.change_role(role.config.store.copies).await;
            let failed = |source| StartError::Disk { path: "commitlog".into(), source };
            let Some(changed) = changed.map_err(failed)? else { return Ok(None) };
            store = changed;
            let own = (&self.role.state.shared, &store);
            if let Some(role) =
                RunningRole::start(runtime, own, role, self.election.clone()).await?
            {
                return Ok(Some(role));
            }
        }
    }

    /// Opens the metrics port, if one is configured. If the port is in use, for example by another
    /// broker on the same host, the broker runs without metrics.
    async fn listen_for_metrics(&mut self) {
        let Some(address) = self.role.state.config.metrics_listen.clone() else { return };
        match http::start(&self.runtime, &address, self.service.clone()).await {
            Ok((address, job)) => {
                tracing::info!(%address, "metrics at /metrics, health at /healthz and /readyz");
                self.metrics = Some((address, job));
            }
            Err(error) => {
                tracing::warn!(
                    %error,
                    "failed to open the metrics port; set metricsPromExporterPort to a free port"
                );
            }
        }
    }

    /// Returns the address that the broker listens on.
    pub fn local_addr(&self) -> SocketAddr {
        self.server.local_addr()
    }

    /// Returns the address that appears in routes and message IDs.
    pub fn advertised_addr(&self) -> SocketAddr {
        self.role.state.send_context().store_host(self.server.local_addr())
    }

    /// Returns the address of the `/metrics` endpoint, if it is enabled.
    pub fn metrics_addr(&self) -> Option<SocketAddr> {
        self.metrics.as_ref().map(|(address, _)| *address)
    }

    /// Returns the address of the gRPC endpoint, if the endpoint is running.
    pub fn grpc_addr(&self) -> Option<SocketAddr> {
        self.grpc.as_ref().map(grpc::Server::local_addr)
    }

    /// Returns the message store, for tools that inspect it.
    pub fn store(&self) -> &Store {
        &self.role.state.store
    }

    /// Waits until the store can no longer accept writes, because an fsync or write failed or the
    /// store was shut down, or until a state record cannot be applied, and returns the reason.
    /// The broker keeps serving reads. An operator
    /// should check the disk and restart the broker.
    pub async fn failed(&self) -> String {
        let state = &self.role.state;
        match race(state.store.failed(), state.failure.wait(1)).await {
            Either::Left(closed) | Either::Right(Err(closed)) => closed.reason.to_string(),
            Either::Right(Ok(())) => std::future::pending().await,
        }
    }

    /// Waits until the broker's replication role must change: a slave was promoted or must truncate
    /// its log, or a master was replaced.
    ///
    /// [`Broker::run`] performs that change. A caller that restarts the broker instead must keep
    /// the configuration and, with [`Broker::stop`] and [`Broker::start_in`], any running election.
    pub async fn changed(&self) {
        match &self.role.state.ha {
            Some(ha) => {
                race(ha.changed(), self.role.state.machine.must_reopen.stopped()).await;
            }
            None => std::future::pending().await,
        }
    }

    /// Returns the replication status, or `None` if replication is disabled.
    pub fn copies(&self) -> Option<ha::Status> {
        self.role.state.ha.as_ref().map(Ha::status)
    }

    /// Returns the leader election, if this broker belongs to an elected replica group.
    pub fn election(&self) -> Option<Election> {
        self.election.clone()
    }

    /// Stops the broker and its election, if it has one. Calling it again is harmless.
    ///
    /// # Errors
    /// See [`Broker::stop`].
    pub async fn shutdown(&self) -> Result<(), ShutdownError> {
        let stopped = self.stop().await;
        if let Some(election) = &self.election {
            election.shutdown(stopped.is_ok()).await;
        }
        stopped
    }

    /// Stops the broker but not its election. Unregisters from the name servers, responds to held
    /// and in-flight requests, closes connections, persists offsets and metadata, and closes the
    /// store. Calling it again is harmless.
    ///
    /// # Errors
    /// Returns a [`ShutdownError`] after attempting every step.
    pub async fn stop(&self) -> Result<(), ShutdownError> {
        let state = &self.role.state;
        if let Some(grpc) = &self.grpc {
            // The endpoint's calls still need the broker to complete.
            grpc.shutdown().await;
        }
        let first = !state.stopping.is_stopped();
        state.stopping.stop();
        self.role.drain().await;
        if let Some((_, metrics)) = &self.metrics {
            metrics.join().await;
        }
        if first {
            jobs::unregister(state, &self.client, &self.runtime.tasks).await;
        }
        self.server.shutdown().await;
        if first && state.store.poisoned().is_none() {
            jobs::commit_final_changes(state).await;
        }
        self.role.stop().await;
        self.client.shutdown().await;
        let mut saved = Ok(());
        if first {
            // With the transient store pool, only a flush makes the last records visible.
            let _ = state.store.flush().await;
            saved = state.snapshots().save().await;
        }
        state.store.shutdown().await?;
        saved.map_err(|source| ShutdownError::Table { path: state.config.table_dir(), source })
    }
}

/// Determines the broker's current role, and applies it and the runtime changes to `configured`.
async fn resolve(
    runtime: &Runtime,
    configured: &BrokerConfig,
    election: Option<&Election>,
) -> Result<RoleConfig, StartError> {
    let mut config = configured.clone();
    let replica_state = replication::resolve_role(runtime, &mut config, election).await?;
    let (config, changed_settings) = update::restore(&runtime.disk, config).await?;
    Ok(RoleConfig { config, changed_settings, replica_state })
}

/// Resolves the configured advertised address, if any. IPv4 is preferred, because every client can
/// decode an IPv4 address from a message ID.
async fn advertise(
    runtime: &Runtime,
    config: &BrokerConfig,
) -> Result<Option<SocketAddr>, StartError> {
    let Some(advertise) = &config.advertise else { return Ok(None) };
    let refused = |cause: String| StartError::Config {
        setting: "advertise",
        value: advertise.clone(),
        cause,
    };
    let found = runtime.net.resolve(advertise).await.map_err(|error| {
        refused(format!("{error}; set brokerIP1 to an address or name of this host"))
    })?;
    let address = found.iter().find(|address| address.is_ipv4()).or(found.first()).copied();
    match address {
        Some(address) if address.ip().is_unspecified() || address.port() == 0 => Err(refused(
            "clients cannot connect to this address; specify an address and a port of this \
                 host"
                .into(),
        )),
        address => Ok(address),
    }
}

/// Listens on the VIP port (the listen port minus two) if it is free. The RocketMQ dashboard and
/// clients with `vipChannelEnabled` send most of their requests to that port.
async fn listen_on_vip_port(server: &Server, config: &BrokerConfig) {
    let Some((host, port)) = config.listen.rsplit_once(':') else { return };
    let port = port.parse::<u16>().ok().and_then(|port| port.checked_sub(2));
    let Some(port) = port.filter(|port| *port > 0 && config.vip_port) else { return };
    match server.also_listen(&format!("{host}:{port}")).await {
        Ok(address) => tracing::info!(%address, "listening on the VIP port"),
        Err(error) => tracing::info!(
            %error,
            "failed to open the VIP port; clients with vipChannelEnabled=true cannot reach this \
             broker"
        ),
    }
}

/// Continues startup once the store is open. Returns `None` if the role or the log has changed
/// and the store must be reopened.
async fn start_on(
    runtime: &Runtime,
    (configured, role): (&BrokerConfig, RoleConfig),
    store: &Store,
    (advertise, election): (Option<SocketAddr>, Option<Election>),
) -> Result<Option<Broker>, StartError> {
    let shared = Arc::new(open_shared(runtime, &role.config, store).await?);
    if let Some(address) = advertise {
        let _ = shared.advertised.set(address);
    }
    let started = RunningRole::start(runtime, (&shared, store), role, election.clone()).await?;
    let Some(mut role) = started else { return Ok(None) };
    let state = role.state.clone();
    let service = Arc::new(BrokerService(Mutex::new(state.clone())));
    let server = match listen(runtime, &state.config, (&shared, &service)).await {
        Ok(server) => server,
        Err(error) => {
            role.stop().await;
            return Err(error);
        }
    };
    let grpc = match endpoint::start(runtime, &service, &server).await {
        Ok(grpc) => grpc,
        Err(error) => {
            server.shutdown().await;
            role.stop().await;
            return Err(error);
        }
    };
    let client = Client::new(Handles::from(runtime), None, ClientConfig::default());
    let _ = shared.outbound.set(client.clone());
    role.start_jobs(runtime, &client);
    let (runtime, configured) = (runtime.clone(), configured.clone());
    let mut broker = Broker {
        runtime,
        configured,
        role,
        service,
        server,
        grpc,
        client,
        metrics: None,
        election,
    };
    broker.listen_for_metrics().await;
    let registered = state.registered.wait_for_topics(1);
    if state.clock.timeout(FIRST_REGISTRATION_WAIT_MAX, registered).await.is_err() {
        tracing::warn!("not yet registered with every name server; retrying in the background");
    }
    let (local, advertised) = (broker.local_addr(), broker.advertised_addr());
    tracing::info!(name = %state.config.name, %local, %advertised, "broker started");
    Ok(Some(broker))
}

/// Listens for clients, and sets the advertised address if none is configured.
async fn listen(
    runtime: &Runtime,
    config: &BrokerConfig,
    (shared, service): (&Shared, &Arc<BrokerService>),
) -> Result<Server, StartError> {
    let limits =
        ServerConfig { connections_max: config.connections_max, ..ServerConfig::default() };
    let server = Server::start(Handles::from(runtime), &config.listen, service.clone(), limits)
        .await
        .map_err(|source| StartError::Listen { address: config.listen.clone(), source })?;
    if shared.advertised.get_or_init(|| server.local_addr()).ip().is_unspecified() {
        server.shutdown().await;
        return Err(StartError::Config {
            setting: "listen",
            value: config.listen.clone(),
            cause: "clients cannot connect to this address; set advertise (brokerIP1) to this \
                 host's IP:PORT"
                .to_owned(),
        });
    }
    listen_on_vip_port(&server, config).await;
    Ok(server)
}

/// Loads the accounts and the snapshot, and creates the state that all roles share.
async fn open_shared(
    runtime: &Runtime,
    config: &BrokerConfig,
    store: &Store,
) -> Result<Shared, StartError> {
    let (disk, clock, dir) = (&runtime.disk, &runtime.clock, config.table_dir());
    disk.create_dir(&dir).await.map_err(|source| StartError::Disk { path: dir.clone(), source })?;
    let access = match &config.acl_file {
        Some(path) => Some(Access::open(disk, clock.clone(), path).await?),
        None => None,
    };
    let (machine, saved, is_new) = load::load((disk, clock), config, store).await?;
    match machine.compat_files.write(disk, config).await {
        // A full disk must not keep consumers from reading.
        Err(error) if error.kind() == ErrorKind::StorageFull => {
            tracing::error!(%error, "failed to rewrite the metadata files; free some disk space");
        }
        written => written.map_err(|source| StartError::Disk { path: dir, source })?,
    }
    machine.compat_files.log_unused_filters();
    let machine = Arc::new(machine);
    let routing = machine.clone();
    store.set_delay_router(Arc::new(move |topic, id, at| {
        routing.topics.lock().route(topic, id, at)
    }));
    let state = machine.clone();
    store.retain_transactions(move || {
        let progress =
            state.offsets.lock().get(message::topic::TRANS_HALF, message::group::TRANSACTION, 0);
        progress.map_or(0, |offset| offset.max(0) as u64)
    });
    store.retain_from(saved.position());
    let startup = Startup {
        wall_ms: clock.now_ms(),
        at: clock.monotonic(),
        log_end: store.appended().reached(),
    };
    let queues = store.queues();
    let ends = queues.iter().map(|queue| (queue.topic(), queue.known_end().0));
    let send_times = SendTimes::default();
    send_times.sample(store, startup.at);
    Ok(Shared {
        clock: clock.clone(),
        disk: disk.clone(),
        rng: runtime.rng.stream("broker"),
        cursor: tokio::sync::Mutex::new(Cursor::new(store, &machine)),
        machine,
        saved: tokio::sync::Mutex::new(saved),
        is_new: Mutex::new(is_new),
        failure: Watermark::default(),
        access,
        audit: Audit::default(),
        clients: ClientRegistry::default(),
        new_groups: Default::default(),
        send_limiter: Limiter::new(config.sends_in_flight_max),
        pull_limiter: Limiter::new(config.pulls_in_flight_max),
        advertised: OnceLock::new(),
        outbound: OnceLock::new(),
        grpc: OnceLock::new(),
        statistics: Mutex::new(Statistics::new(ends, startup.at)),
        send_times,
        activity: Mutex::default(),
        startup,
        stopping: Stop::new(),
    })
}
