//! The startup, role changes and graceful shutdown of a broker.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use ha::startup::StoreMode;
use ha::{Election, Ha};
use remoting::{Client, ClientConfig, Handles, Server, ServerConfig};
use runtime::sync::{Either, Mutex, Stop, Watermark, race};
use runtime::{Boxed, Runtime, Task};
use store::{Store, StoreHandles};

use crate::base::counters::send_times::SendTimes;
use crate::base::counters::statistics::Statistics;
use crate::base::error::ShutdownError;
use crate::base::pause::Pause;
use crate::base::{BrokerConfig, Limiter, Role, StartError};
use crate::commit::deduplication::Deduplicator;
use crate::handlers::context::{Shared, Startup};
use crate::log::applier::Cursor;
use crate::log::last_run::LastRun;
use crate::log::tier::Tier;
use crate::log::{Replica, retention};
use crate::node::metrics::http;
use crate::node::role::{RoleConfig, RunningRole};
use crate::node::service::BrokerService;
use crate::node::{drain, endpoint, jobs, known_logs, replication};
use crate::services::cluster::forward::own_address;
use crate::services::cluster::forward_auth::ForwardAuth;
use crate::services::cluster::member_name_servers;
use crate::services::security::access::Access;
use crate::services::security::audit::Audit;
use crate::services::takeover;
use crate::snapshot::load::{Membership, Started, load};

/// Maximum time that startup waits for the first registration. An unreachable name server must not
/// keep the broker from serving clients that already know its address.
const FIRST_REGISTRATION_WAIT_MAX: Duration = Duration::from_secs(1);

/// A running broker. Stop it with [`Broker::shutdown`]; dropping it does not stop it.
pub struct Broker {
    runtime: Runtime,
    /// The configuration without the runtime changes.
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
        let last_mode = check_store(runtime, &config).await?;
        let election = start_election(runtime, &config).await?;
        let started = Self::start_boxed(runtime, config, election.clone(), last_mode).await;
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
        Self::start_boxed(runtime, config, election, None).await
    }

    /// Erases the future's type, so that only this crate compiles its code. The other `_boxed`
    /// methods do the same.
    fn start_boxed(
        runtime: &Runtime,
        config: BrokerConfig,
        election: Option<Election>,
        last_mode: Option<StoreMode>,
    ) -> Boxed<'_, Result<Broker, StartError>> {
        Box::pin(Self::open_and_start(runtime, config, election, last_mode))
    }

    async fn open_and_start(
        runtime: &Runtime,
        config: BrokerConfig,
        election: Option<Election>,
        last_mode: Option<StoreMode>,
    ) -> Result<Broker, StartError> {
        let mut config = super::segment_size::keep(&runtime.disk, config).await;
        config.store.had_replicas = last_mode.is_some_and(|mode| mode != StoreMode::Single);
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
            let mut role = RoleConfig::resolve(runtime, &config, election.as_ref()).await?;
            let recovered = Store::recover(store_handles.clone(), role.store()).await?;
            role.repair_settings(runtime).await;
            if election.is_none() {
                let replica = (role.role.kind, role.replica_state.as_mut());
                let log = recovered.log_bounds();
                replication::leave_group(runtime, &config, replica, last_mode, log).await?;
            }
            let store = recovered.start().await?;
            store.set_awaits_releases(true);
            // Boxing this large future keeps the callers' stack frames small.
            let starting = start_on(runtime, &config, role, &store, advertise, election.clone());
            let started = Box::pin(starting).await;
            if let Ok(Some(broker)) = started {
                return Ok(broker);
            }
            let closed = match started {
                Ok(_) => store.close_for_reopening().await,
                Err(_) => store.shutdown().await,
            };
            if let Err(error) = closed {
                tracing::warn!(%error, "failed to close the store after an aborted startup");
            }
            started?;
            tracing::info!("the role or the log changed during startup; reopening the store");
        }
    }

    /// Switches to the role that replication now requires, while the store stays open and the
    /// clients stay connected. Returns false if the broker must be stopped and started instead.
    pub(crate) fn change_role_boxed(&mut self) -> Boxed<'_, bool> {
        Box::pin(self.change_role())
    }

    async fn change_role(&mut self) -> bool {
        let old = self.role.cx.clone();
        if !old.store.end_role() {
            return false;
        }
        self.role.drain().await;
        self.role.stop().await;
        if let Some(leader) = old.as_leader() {
            leader.sends.writer.deduplicator.iter().for_each(Deduplicator::clear);
        }
        runtime::sim_assert!(
            old.draining.is_stopped(),
            "the requests of the previous role are still held"
        );
        runtime::sim_assert!(
            old.as_leader().is_none_or(|leader| !leader.log.is_leading()),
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
        let cx = self.role.cx.clone();
        runtime::sim_assert!(
            old.is_leader() || !cx.shared.latest.load().is_leader(),
            "another thread can forward sends to this leader before it accepts connections"
        );
        *self.service.0.lock() = cx.clone();
        let _ = old.successor.set(cx.clone());
        old.replaced.stop();
        if cx.is_leader() {
            self.forward_to_self();
        }
        self.role.start_jobs(&self.runtime, &self.client);
        runtime::sometimes!("broker: the role changed while clients stayed connected");
        tracing::info!(role = ?cx.role.kind, id = cx.role.id, "replication role changed");
        true
    }

    /// Directs the requests that are waiting for a leader to this broker. They need a connection that
    /// the leader's role has accepted, because a follower's connection would forward them in a loop.
    fn forward_to_self(&self) {
        let cx = &self.role.cx;
        cx.shared.forward_pool.close_connection(&own_address(cx));
        cx.shared.latest.store(Arc::new(Replica::clone(cx)));
    }

    async fn start_next_role(&self, store: &Store) -> Result<Option<RunningRole>, StartError> {
        let (runtime, mut store) = (&self.runtime, store.clone());
        loop {
            let mut role =
                RoleConfig::resolve(runtime, &self.configured, self.election.as_ref()).await?;
            role.repair_settings(runtime).await;
            let changed = store.change_role(role.store().copies).await;
            let failed = StartError::disk("commitlog");
            let Some(changed) = changed.map_err(failed)? else { return Ok(None) };
            store = changed;
            let (shared, election) = (&self.role.cx.shared, self.election.clone());
            if let Some(role) = RunningRole::start(runtime, shared, &store, role, election).await? {
                return Ok(Some(role));
            }
        }
    }

    /// Returns the drain that precedes a shutdown. The caller must keep performing role changes.
    pub(crate) fn drain(&self) -> impl Future<Output = ()> + use<> {
        drain::run(self.role.cx.clone())
    }

    /// Opens the metrics port, if one is configured. If the port is in use, for example by another
    /// broker on the same host, the broker runs without metrics.
    async fn listen_for_metrics(&mut self) {
        let Some(address) = self.role.cx.config().metrics_listen.clone() else { return };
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
        self.role.cx.store_host(self.server.local_addr())
    }

    /// Returns the address of the `/metrics` endpoint, if it is enabled.
    pub fn metrics_addr(&self) -> Option<SocketAddr> {
        self.metrics.as_ref().map(|(address, _)| *address)
    }

    /// Returns the address of the gRPC endpoint, if the endpoint is running.
    pub fn grpc_addr(&self) -> Option<SocketAddr> {
        self.grpc.as_ref().map(grpc::Server::local_addr)
    }

    /// Returns the entries of `namesrvAddr`, including the changes since startup.
    pub fn name_servers(&self) -> Vec<String> {
        member_name_servers::entries(&self.role.cx)
    }

    /// Returns the message store, for tools that inspect it.
    pub fn store(&self) -> &Store {
        &self.role.cx.store
    }

    /// Waits until the store can no longer accept writes, because an fsync or write failed or the
    /// store was shut down, or until a state record cannot be applied, and returns the reason.
    /// The broker keeps serving reads. An operator
    /// should check the disk and restart the broker.
    pub async fn failed(&self) -> String {
        let cx = &self.role.cx;
        let failed = async {
            match race(cx.store.failed(), cx.shared.failure.wait(1)).await {
                Either::Left(closed) | Either::Right(Err(closed)) => closed.reason.to_string(),
                Either::Right(Ok(())) => std::future::pending().await,
            }
        };
        let Some(ha) = &cx.ha else { return failed.await };
        let (Either::Left(reason) | Either::Right(reason)) =
            race(failed, ha.wait_for_foreign_group()).await;
        reason
    }

    /// Waits until the broker's replication role must change: a slave was promoted or must truncate
    /// its log, or a master was replaced. Also returns if the store must be reopened.
    ///
    /// [`Broker::run`] performs that change. A caller that restarts the broker instead must keep
    /// the configuration and, with [`Broker::stop`] and [`Broker::start_in`], any running election.
    pub async fn changed(&self) {
        match &self.role.cx.ha {
            Some(ha) => {
                race(ha.changed(), self.role.cx.machine.must_reopen.stopped()).await;
            }
            None => self.role.cx.machine.must_reopen.stopped().await,
        }
    }

    /// Returns the replication status, or `None` if replication is disabled.
    pub fn copies(&self) -> Option<protocol::replication::Status> {
        self.role.cx.ha.as_ref().map(Ha::status)
    }

    /// Returns the number of the newest epoch that this replica knows, or 0 without replication. The log
    /// of a follower may not have reached that epoch yet.
    pub fn newest_epoch(&self) -> u64 {
        self.role.cx.ha.as_ref().map_or(0, Ha::epoch)
    }

    /// Returns the reason why `/readyz` fails, or `None` if the broker is ready.
    pub fn not_ready_reason(&self) -> Option<String> {
        web::monitoring::Monitored::not_ready_reason(&*self.service)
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
        self.stop_boxed().await
    }

    fn stop_boxed(&self) -> Boxed<'_, Result<(), ShutdownError>> {
        Box::pin(self.stop_services())
    }

    async fn stop_services(&self) -> Result<(), ShutdownError> {
        let cx = &self.role.cx;
        if let Some(grpc) = &self.grpc {
            // The endpoint's calls still need the broker to complete.
            grpc.shutdown().await;
        }
        let first = !cx.stopping.is_stopped();
        cx.stopping.stop();
        self.role.drain().await;
        if let Some((_, metrics)) = &self.metrics {
            metrics.join().await;
        }
        if first {
            jobs::unregister(cx, &self.client, &self.runtime.tasks).await;
        }
        self.server.shutdown().await;
        if let Some(leader) = cx.as_leader().filter(|_| first && cx.store.poisoned().is_none()) {
            jobs::commit_final_changes(leader).await;
            // A successor must record the loss that this leader has not recorded.
            if let Some(ha) = cx.ha.as_ref().filter(|_| !cx.pulls.rewinds.has_unrecorded_loss()) {
                ha.hand_over().await;
            }
        }
        self.role.stop().await;
        self.client.shutdown().await;
        self.role.cx.shared.forward_pool.shutdown().await;
        let mut saved = Ok(());
        if first {
            // With the transient store pool, only a flush makes the last records visible.
            let _ = cx.store.flush().await;
            saved = cx.snapshots.save().await;
        }
        if first && cx.store.flushed().reached() >= cx.store.visible().reached() {
            cx.shared.last_run.record_shutdown().await;
        }
        cx.store.shutdown().await?;
        saved.map_err(|source| ShutdownError::Table { path: cx.config().table_dir(), source })
    }
}

/// Checks that the store is supported and belongs to this broker. Returns its recorded mode.
fn check_store<'a>(
    runtime: &'a Runtime,
    config: &'a BrokerConfig,
) -> Boxed<'a, Result<Option<StoreMode>, StartError>> {
    Box::pin(async move {
        takeover::refuse_unsupported(&runtime.disk, &config.store).await?;
        known_logs::refuse_foreign_store(runtime, config).await
    })
}

/// Starts the election of a replica group's member.
fn start_election<'a>(
    runtime: &'a Runtime,
    config: &'a BrokerConfig,
) -> Boxed<'a, Result<Option<Election>, StartError>> {
    Box::pin(replication::start_election(runtime, config))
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
    configured: &BrokerConfig,
    role: RoleConfig,
    store: &Store,
    advertise: Option<SocketAddr>,
    election: Option<Election>,
) -> Result<Option<Broker>, StartError> {
    let shared = Arc::new(open_shared(runtime, &role, store, advertise).await?);
    let started = RunningRole::start(runtime, &shared, store, role, election.clone()).await?;
    let Some(mut role) = started else { return Ok(None) };
    let cx = role.cx.clone();
    shared.last_run.record_startup().await;
    let service = Arc::new(BrokerService(Mutex::new(cx.clone())));
    let server = match listen(runtime, &service).await {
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
    let _ = cx.outbound.set(client.clone());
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
    let registered = cx.registrar.servers.wait_for_topics(1);
    if cx.clock.timeout(FIRST_REGISTRATION_WAIT_MAX, registered).await.is_err() {
        tracing::warn!("not yet registered with every name server; retrying in the background");
    }
    let (local, advertised) = (broker.local_addr(), broker.advertised_addr());
    tracing::info!(name = %cx.name, %local, %advertised, "broker started");
    Ok(Some(broker))
}

/// Listens for clients, and sets the advertised address if none is configured.
async fn listen(runtime: &Runtime, service: &Arc<BrokerService>) -> Result<Server, StartError> {
    let cx = service.context();
    let config = &cx.config();
    let limits =
        ServerConfig { connections_max: config.connections_max, ..ServerConfig::default() };
    let server = Server::start(Handles::from(runtime), &config.listen, service.clone(), limits)
        .await
        .map_err(|source| StartError::Listen { address: config.listen.clone(), source })?;
    if cx.advertised.get_or_init(|| server.local_addr()).ip().is_unspecified() {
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
    RoleConfig { config, role, replica_state, .. }: &RoleConfig,
    store: &Store,
    advertise: Option<SocketAddr>,
) -> Result<Shared, StartError> {
    let (disk, clock, dir) = (&runtime.disk, &runtime.clock, config.table_dir());
    disk.create_dir(&dir).await.map_err(StartError::disk(dir.clone()))?;
    let access = match &config.acl_file {
        Some(path) => Some(Arc::new(Access::open(disk, clock.clone(), path, config).await?)),
        None => None,
    };
    let tier = Tier::open(runtime, config).await?.map(Arc::new);
    tier.iter().for_each(|tier| store.set_tiered(tier.config.local_time));
    let membership = Membership {
        is_leader: role.kind != Role::Slave,
        has_epochs: replica_state.as_ref().is_some_and(|state| !state.epochs.is_empty()),
        has_peers: replica_state.as_ref().is_some_and(|state| !state.peers.is_empty()),
    };
    let Started { machine, saved, is_new } =
        Box::pin(load(runtime, config, store, membership)).await?;
    match machine.compat_files.write(disk, config).await {
        // A full disk must not keep consumers from reading.
        Err(error) if error.kind() == ErrorKind::StorageFull => {
            tracing::error!(%error, "failed to rewrite the metadata files; free some disk space");
        }
        written => written.map_err(StartError::disk(dir))?,
    }
    machine.compat_files.log_unused_filters();
    let position = machine.lineage().position;
    let is_ahead = position > store.appended().reached() && position != state::UNKNOWN;
    let last_run = LastRun::load(disk, config, is_ahead).await;
    let machine = Arc::new(machine);
    let routing = machine.clone();
    store.set_delay_router(Arc::new(move |topic, id, at| {
        routing.state().topics.route(topic, id, at)
    }));
    let retaining = machine.clone();
    store.retain_transactions(move || {
        let progress = retaining.offset(message::topic::TRANS_HALF, message::group::TRANSACTION, 0);
        progress.map_or(0, |offset| offset.max(0) as u64)
    });
    store.retain_from(saved.retained_from());
    let startup = Startup {
        wall_ms: clock.now_ms(),
        at: clock.monotonic(),
        log_end: store.appended().reached(),
    };
    let queues = store.queues();
    let ends = queues.iter().map(|queue| (queue.topic(), queue.known_end().0));
    let send_times = SendTimes::default();
    send_times.sample(store, startup.at);
    let cursor = Arc::new(Cursor::new(store, &machine).into());
    let replica = Replica {
        name: config.name.clone(),
        cluster: config.cluster.clone(),
        clock: clock.clone(),
        disk: disk.clone(),
        rng: runtime.rng.stream("broker"),
        machine,
        statistics: Arc::new(Mutex::new(Statistics::new(ends, startup.at))),
        send_times: Arc::new(send_times),
        activity: Arc::default(),
        advertised: Arc::new(advertise.map(OnceLock::from).unwrap_or_default()),
        outbound: Arc::default(),
        stopping: Stop::new(),
        leaving: Stop::new(),
        tier,
        role: role.clone(),
        config: Arc::new(ArcSwap::from_pointee(config.clone())),
        store: store.clone(),
        ha: None,
        role_start: startup.log_end,
        draining: Stop::new(),
        pause: Pause::new(),
    };
    crate::services::backlogs::enable(&replica);
    retention::rules::enable(&replica).await;
    let forward_auth = ForwardAuth::new(runtime, config.cluster_secret.clone());
    let handshake: Arc<dyn remoting::Service> = Arc::new(forward_auth.clone());
    Ok(Shared {
        forward_auth,
        gateway_fallback_at: Mutex::default(),
        forward_pool: Client::new(Handles::from(runtime), Some(handshake), ClientConfig::default()),
        tasks: runtime.tasks.clone(),
        health: Default::default(),
        latest: Arc::new(ArcSwap::from_pointee(replica)),
        cursor,
        saved: Arc::new(saved.into()),
        written_overrides: Arc::default(),
        account_edits: Default::default(),
        is_new: Mutex::new(is_new),
        failure: Watermark::default(),
        access,
        audit: Audit::default(),
        clients: Arc::default(),
        new_groups: Arc::default(),
        send_limiter: Limiter::named("send permits", config.sends_in_flight_max),
        pull_limiter: Limiter::named("pull permits", config.pulls_in_flight_max),
        grpc: OnceLock::new(),
        last_run,
        chaos: config.chaos.clone(),
        startup,
    })
}
