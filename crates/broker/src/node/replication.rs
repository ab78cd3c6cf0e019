//! Connects the broker to the `ha` crate: determines the replication role, and exchanges
//! snapshots of the replicated state.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use ha::startup::StoreMode;
use ha::{
    AssignedRole, Election, ElectionConfig, ElectionError, Foreign, Ha, HaConfig, Handles,
    ReplicaState, SnapshotChunks, SnapshotReader, Status, Table, role_at_startup_with_secret,
};
use protocol::body::{ClusterInfo, KvTable};
use protocol::{Cause, RemotingCommand, RequestCode, ResponseCode};
use remoting::{Client, ClientConfig};
use runtime::sync::Mutex;
use runtime::{Boxed, Runtime};
use store::FlushMode;

use crate::base::{BrokerConfig, Role, StartError};
use crate::handlers::context::Context;
use crate::log::Replica;
use crate::log::last_run::LastRun;
use crate::log::lineage::Gap;
use crate::log::local_offsets::PendingCommits;
use crate::log::replica::ResolvedRole;
use crate::log::retention::reports;
use crate::node::known_logs;
use crate::services::cluster::addresses;
use crate::services::takeover::{expired, master};
use crate::snapshot::compat::legacy;
use crate::snapshot::received::Received;

const ELECTION_FILE: &str = "election.json";
/// The timeout for queries that locate or identify a master.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for a RocketMQ master's runtime information. RocketMQ 5 scans its whole timer wheel
/// for the response, which takes seconds on a busy machine.
const RUNTIME_INFO_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a synchronous master at a new address waits for its slaves to register.
const REGISTRATION_WAIT_MAX: Duration = Duration::from_secs(5);

/// Starts the leader election, if this broker belongs to an elected replica group.
pub(crate) async fn start_election(
    runtime: &Runtime,
    config: &BrokerConfig,
) -> Result<Option<Election>, StartError> {
    let Some(peers) = &config.peers else { return Ok(None) };
    crate::services::health::reserve::release_at_startup(&runtime.disk, config).await;
    create_root(runtime, config).await?;
    let listen = config.ha_listen.clone().unwrap_or_default();
    let election = ElectionConfig {
        cluster: config.cluster.clone(),
        name: peers.group.clone(),
        id: peers.own,
        members: peers.addresses.clone(),
        listen: listen.clone(),
        preferred: peers.preferred,
        tick: Duration::from_millis(peers.tick_ms),
        is_synced: config.store.flush == FlushMode::Sync,
        path: config.root_path(ELECTION_FILE),
    };
    // Messages in the transient store pool are lost with the process, whether or not the machine
    // reboots.
    let boot_id = runtime.disk.boot_id().filter(|_| config.store.pool_in_use().is_none());
    let secret = config.cluster_secret.clone();
    let started = Election::start_with_secret(handles(runtime), election, boot_id, secret).await;
    started.map(Some).map_err(|error| match error {
        ElectionError::Listen(source) => StartError::Listen { address: listen, source },
        ElectionError::File(source) => {
            StartError::Disk { path: config.root_path(ELECTION_FILE), source }
        }
    })
}

/// Loads the persisted replication state and updates `role` from the configured one. A
/// promoted slave becomes a master, and a master that has been replaced becomes a slave. Returns
/// `None` if replication is disabled.
pub(crate) async fn resolve_role(
    runtime: &Runtime,
    config: &BrokerConfig,
    role: &mut ResolvedRole,
    election: Option<&Election>,
) -> Result<Option<ReplicaState>, StartError> {
    if config.ha_listen.is_none() {
        return Ok(None);
    }
    let files = config.local_files(&runtime.disk);
    let known = match election {
        Some(election) => {
            ReplicaState::load_member(&runtime.disk, files.state_path(), election).await?
        }
        None => files.load_paired().await?,
    };
    let mut replica_state = known.unwrap_or_default();
    replica_state.locate(&addresses(config).1);
    if let Some(master) = &config.ha_master {
        replica_state.confirm_peer(master);
    }
    if let (Some(election), Some(peers)) = (election, &config.peers) {
        let is_leader = election.is_chosen();
        (role.kind, role.id) =
            if is_leader { (Role::SyncMaster, 0) } else { (Role::Slave, peers.own as i64) };
        role.quorum = election.majority();
        return Ok(Some(replica_state));
    }
    let is_leader = match &replica_state.seat {
        Some(assigned) => *assigned == AssignedRole::Master,
        None => config.role != Role::Slave,
    };
    let has_suspended_peers = !replica_state.suspended_peers.is_empty();
    if is_leader && has_suspended_peers {
        Box::pin(confirm_registered(runtime, config, &mut replica_state)).await;
    }
    // Skip the search for another master right after a promotion, which an operator has requested.
    if is_leader && !replica_state.promoting {
        let own = (config.cluster.as_str(), config.name.as_str(), config.id);
        // A master on a new disk remembers no replicas, although one of them may have replaced it.
        let mut known = replica_state.clone();
        let mut registered = Registered::default();
        if known.epochs.is_empty() {
            registered = find_registered(runtime, config).await;
            known.peers.extend(registered.master);
        } else if has_suspended_peers
            || known.catch_up_to == Some(u64::MAX) && !known.peers.is_empty()
        {
            // A copy of a master's store knows only the slaves, and the original may be running.
            known.peers.extend(find_registered(runtime, config).await.master);
        }
        let (handles, secret) = (handles(runtime), config.cluster_secret.clone());
        if let Some(assigned) = role_at_startup_with_secret(&handles, own, &known, secret).await {
            tracing::warn!("another broker has become the master; starting as its slave");
            (replica_state.seat, replica_state.promoting) = (Some(assigned), false);
            create_root(runtime, config).await?;
            files.save_paired(&replica_state).await?;
        } else if let Some(slave) = registered.follower_with_log {
            let cause = format!(
                "this store has never been replicated, but the slave {slave} has the log of an \
                 earlier master; run `hotfire replica promote {}` and start this broker again. To discard \
                 that log instead, stop the slave and move its store aside",
                config.name
            );
            let value = format!("{:?}", config.role);
            return Err(StartError::Config { setting: "role", value, cause });
        }
    }
    if is_leader && !matches!(replica_state.seat, Some(AssignedRole::Slave { .. })) {
        Box::pin(respect_promotions(runtime, config, &mut replica_state)).await?;
    }
    match &replica_state.seat {
        Some(AssignedRole::Master) => {
            role.id = 0;
            if config.role == Role::Slave {
                role.kind = if replica_state.sync { Role::SyncMaster } else { Role::AsyncMaster };
            }
        }
        Some(AssignedRole::Slave { master, id }) => {
            role.kind = Role::Slave;
            // The saved id may have been borrowed while the file lacked this broker's own id.
            role.id = if config.configured_id > 0 { config.configured_id } else { *id };
            role.leader_address = Some(master.clone()).filter(|master| !master.is_empty());
        }
        None => {}
    }
    Ok(Some(replica_state))
}

/// Lets a master that has moved connect to the peers that its name servers list, because they
/// may have its log tail.
async fn confirm_registered(runtime: &Runtime, config: &BrokerConfig, state: &mut ReplicaState) {
    let is_sync = config.role == Role::SyncMaster || state.sync;
    let waits = is_sync && !state.promoting && state.has_moved(&addresses(config).1);
    let needs_tail = waits
        && !config.namesrv.is_empty()
        && LastRun::was_interrupted(&runtime.disk, config).await;
    let mut wait_max = REGISTRATION_WAIT_MAX;
    if needs_tail {
        await_name_server(runtime, config).await;
        // A slave notices a name server's power loss only at its next registration.
        wait_max += Duration::from_millis(config.register_interval_ms);
    }
    let deadline = runtime.clock.monotonic() + wait_max;
    let expected = state.peers.len();
    loop {
        let Registered { peers, master, .. } = find_registered(runtime, config).await;
        for peer in &peers {
            state.confirm_peer(peer);
            if needs_tail && master.as_ref() != Some(peer) {
                // The slave may have moved too.
                state.add_peer(peer);
            }
        }
        let has_all = state.confirmed_peers().len() >= expected;
        if !waits || has_all || runtime.clock.monotonic() >= deadline {
            return;
        }
        runtime.clock.sleep(QUERY_TIMEOUT).await;
    }
}

/// Waits until a name server responds. Until then, clients cannot find a moved master either.
async fn await_name_server(runtime: &Runtime, config: &BrokerConfig) {
    let client = Client::new(runtime.into(), None, ClientConfig::default());
    for (attempt, namesrv) in config.namesrv.iter().cycle().enumerate() {
        let Err(cause) = request(&client, namesrv, RequestCode::GET_BROKER_CLUSTER_INFO).await
        else {
            break;
        };
        if attempt < config.namesrv.len() {
            tracing::warn!(
                namesrv,
                cause,
                "failed to look up the slaves that may have this moved master's log tail; the \
                 startup waits for a name server"
            );
        }
        runtime.clock.sleep(QUERY_TIMEOUT).await;
    }
    client.shutdown().await;
}

/// Returns true if the store last replicated at other addresses than those of `config`.
pub(crate) async fn has_moved(runtime: &Runtime, config: &BrokerConfig) -> bool {
    // `resolve_role` reports a corrupt file.
    let Ok(Some(state)) = config.local_files(&runtime.disk).load_paired().await else {
        return false;
    };
    let Some(group) = &config.peers else { return state.has_moved(&addresses(config).1) };
    !state.peers.is_empty() && group.addresses.values().all(|peer| !state.peers.contains(peer))
}

/// Makes a starting master a slave if the name servers know of a promotion that it has missed, and
/// lets a promoted slave outrank all registered masters. A master can still recover the epochs of
/// mere restarts from its slaves, so only its registration compares those.
async fn respect_promotions(
    runtime: &Runtime,
    config: &BrokerConfig,
    state: &mut ReplicaState,
) -> Result<(), StartError> {
    let Some(known) = known_logs::highest_epoch(runtime, config, state).await else {
        return Ok(());
    };
    let own = state.epochs.last().map_or(0, |epoch| epoch.number);
    if state.promoting {
        state.registered_epoch = state.registered_epoch.max(Some(known.epoch));
    } else if known.epoch / ha::PROMOTION > own / ha::PROMOTION {
        state.yield_to(known.epoch, if config.id > 0 { config.id } else { known.free_id.max(1) });
        config.local_files(&runtime.disk).save_paired(state).await?;
    } else if state.was_slave {
        // The registered epoch shows whether the previous master has run again after its handover.
        state.registered_epoch = Some(known.epoch);
    }
    Ok(())
}

/// Prepares the store of a broker without replication for appends, and returns the log's id.
pub(crate) async fn start_unreplicated(
    runtime: &Runtime,
    replica: &Replica,
    last_run: &LastRun,
) -> Result<String, StartError> {
    let files = replica.config().local_files(&runtime.disk);
    let state = files.load_paired().await?;
    if state.is_some_and(|state| state.was_slave && !state.is_unreplicated) {
        last_run.record_loss().await;
    }
    let names = (replica.cluster.as_str(), replica.name.as_str());
    Ok(ha::lead_unreplicated(&handles(runtime), files.state_path(), names, &replica.store).await?)
}

/// Detaches the store of a broker without an election from its replica group, if it had one. `state`
/// is `None` if replication is disabled, and `last_mode` is the mode in the store's identity.
pub(crate) async fn leave_group(
    runtime: &Runtime,
    config: &BrokerConfig,
    (role, state): (Role, Option<&mut ReplicaState>),
    last_mode: Option<StoreMode>,
    log: (u64, u64),
) -> Result<(), StartError> {
    let files = config.local_files(&runtime.disk);
    // A former member records another mode only after it has been detached.
    let may_be_member = last_mode.map_or(log.1 > 0, |mode| mode == StoreMode::Group);
    let mut saved =
        if state.is_none() && may_be_member { files.load_paired().await? } else { None };
    if let Some(state) = state.or(saved.as_mut()) {
        state.leave_group(&handles(runtime), &files, log, role != Role::Slave).await?;
    }
    Ok(())
}

/// Creates the store's directory, for files that are written before the store opens.
async fn create_root(runtime: &Runtime, config: &BrokerConfig) -> Result<(), StartError> {
    let root = &config.store.root;
    if root.is_empty() {
        return Ok(());
    }
    let created = runtime.disk.create_dir(root).await;
    created.map_err(StartError::disk(root.clone()))
}

/// The other brokers that the name servers list under a starting master's name.
#[derive(Default)]
struct Registered {
    /// The replication addresses of all of them.
    peers: Vec<String>,
    /// The replication address of another master.
    master: Option<String>,
    /// The client address of a slave that has replicated messages.
    follower_with_log: Option<String>,
}

async fn find_registered(runtime: &Runtime, config: &BrokerConfig) -> Registered {
    let client = Client::new(runtime.into(), None, ClientConfig::default());
    let mut replicas = find_replicas(&client, &config.namesrv, &config.name).await;
    replicas.retain(|_, address| *address != addresses(config).0);
    let mut found = Registered::default();
    for (id, address) in replicas {
        let Ok(status) = request(&client, &address, RequestCode::GET_BROKER_HA_STATUS).await else {
            continue;
        };
        // If the broker is an older version or denies the request, assume the default port.
        let peer = replication_address(&status).or_else(|| {
            let (host, port) = address.rsplit_once(':')?;
            Some(format!("{host}:{}", port.parse::<u16>().ok()?.checked_add(1)?))
        });
        found.peers.extend(peer.clone());
        if id == 0 {
            found.master = peer;
        } else if Status::read(&status.body).is_ok_and(|it| it.epoch > 0 && it.end > 0) {
            found.follower_with_log = Some(address);
        } else if status.response_code() == ResponseCode::NO_PERMISSION {
            tracing::warn!(
                slave = address,
                "failed to check whether the slave has an earlier master's log: access denied; if \
                 this master has lost its disk, stop it and run `hotfire replica promote`"
            );
        }
    }
    client.shutdown().await;
    found
}

/// Returns the replication address in a hotfire broker's response to GET_BROKER_HA_STATUS.
fn replication_address(status: &RemotingCommand) -> Option<String> {
    let status: serde_json::Value = serde_json::from_slice(&status.body).ok()?;
    status["haServerAddr"].as_str().map(str::to_owned)
}

fn handles(runtime: &Runtime) -> Handles {
    let Runtime { disk, clock, net, rng, tasks, .. } = runtime.clone();
    Handles { disk, clock, net, rng, tasks }
}

/// Starts replication on an open store. When this returns, a master has begun its epoch. Returns
/// `None` if the role or the log has changed and the store must be reopened.
pub(crate) async fn start(
    runtime: &Runtime,
    replica: &Replica,
    replica_state: ReplicaState,
    tables: Arc<ReplicatedTables>,
    election: Option<Election>,
) -> Result<Option<Ha>, StartError> {
    let (config, role, store) = (&replica.config(), &replica.role, replica.store.clone());
    let [heartbeat, silence_max] = config.ha_intervals();
    let (listen, is_optional) = (config.ha_listen.clone(), config.ha_optional);
    let (address, ha_address) = addresses(config);
    let (copies, secret) = (role.quorum.max(2), config.cluster_secret.clone());
    let config = HaConfig {
        cluster: config.cluster.clone(),
        name: config.name.clone(),
        id: role.id,
        configured_id: config.configured_id,
        leads: replica.is_leader(),
        copies: (role.kind == Role::SyncMaster).then_some(copies),
        address,
        ha_address,
        master: role.leader_address.clone(),
        segment_size: config.store.segment_size,
        path: config.local_files(&runtime.disk).state_path().to_owned(),
        behind_max: config.slave_behind_bytes_max,
        catch_up_rate: config.slave_catch_up_rate.filter(|_| replica.is_leader()),
        heartbeat,
        silence_max,
        ack_timeout: replica.ack_timeout(),
    };
    let ha =
        Ha::with_secret(handles(runtime), config, store, tables, (replica_state, election), secret);
    ha.load_identity().await;
    let started = async {
        if let Some(address) = listen {
            match ha.listen(&address).await {
                Err(source) if !is_optional => {
                    return Err(StartError::Listen { address, source });
                }
                Err(error) => {
                    tracing::warn!(
                        address,
                        %error,
                        "failed to open the replication port; running without slaves"
                    );
                }
                Ok(()) => {}
            }
        }
        Ok(ha.take_the_lead().await?)
    };
    match started.await {
        Ok(true) => Ok(Some(ha)),
        ended => {
            ha.shutdown().await;
            ended.map(|_| None)
        }
    }
}

async fn request(
    client: &Client,
    address: &str,
    code: RequestCode,
) -> Result<RemotingCommand, String> {
    let is_slow = code == RequestCode::GET_BROKER_RUNTIME_INFO;
    let timeout = if is_slow { RUNTIME_INFO_TIMEOUT } else { QUERY_TIMEOUT };
    let reply = client.request(address, RemotingCommand::request_without_header(code), timeout);
    reply.await.map_err(|error| error.to_string())
}

/// Returns the client addresses of the replicas of broker `name`, by broker id. Queries the name
/// servers in turn until one lists a master.
async fn find_replicas(
    client: &Client,
    name_servers: &[String],
    name: &str,
) -> BTreeMap<i64, String> {
    let mut replicas = BTreeMap::new();
    for namesrv in name_servers {
        let Ok(reply) = request(client, namesrv, RequestCode::GET_BROKER_CLUSTER_INFO).await else {
            continue;
        };
        let Ok(mut clusters) = ClusterInfo::decode(&reply.body) else { continue };
        if let Some(broker) = clusters.broker_addr_table.remove(name) {
            replicas.extend(broker.broker_addrs);
        }
        if replicas.contains_key(&0) {
            break;
        }
    }
    replicas
}

/// Determines whether a master is RocketMQ or hotfire. Only hotfire's replication status has the
/// key `hotfire`. That status also provides the current replication address of the master.
async fn identify_master(
    cx: &Context,
    client: &Client,
    master: &str,
    denial: &Mutex<Option<String>>,
) -> Foreign {
    let Ok(reply) = request(client, master, RequestCode::GET_BROKER_HA_STATUS).await else {
        return match &cx.ha {
            Some(ha) if ha.identify_on_replication_port(master).await => Foreign::No,
            _ => Foreign::Unknown,
        };
    };
    let status: serde_json::Value = serde_json::from_slice(&reply.body).unwrap_or_default();
    // NO_PERMISSION alone proves nothing, because RocketMQ 5.3 also responds with it.
    if status["hotfire"].is_object()
        || Cause::AccessDenied.is_in(&reply)
        || legacy::is_denial(&reply)
    {
        if let (Some(ha), Some(address)) = (&cx.ha, replication_address(&reply)) {
            ha.set_master_hint(&address);
        }
        return Foreign::No;
    }
    let stats = request(client, master, RequestCode::GET_BROKER_RUNTIME_INFO).await;
    *denial.lock() = match &stats {
        Ok(reply) => master::describe_denial(master, reply),
        Err(cause) => {
            Some(format!("failed to query the log of the running master {master}: {cause}"))
        }
    };
    let Some(Ok(stats)) = stats.ok().map(|reply| KvTable::decode(&reply.body)) else {
        return Foreign::Unknown;
    };
    let offset = |name: &str| stats.table.get(name).and_then(|text| text.parse().ok());
    match (offset("commitLogMinOffset"), offset("commitLogMaxOffset")) {
        (Some(first), Some(end)) => Foreign::Yes(first..end),
        _ => Foreign::Unknown,
    }
}

/// Gives the `ha` crate access to the broker's metadata tables once the broker has started.
#[derive(Default)]
pub(crate) struct ReplicatedTables {
    context: OnceLock<Weak<Context>>,
    /// The cause if the master was running, but denied or failed the last attempt to identify it.
    denial: Mutex<Option<String>>,
}

impl ReplicatedTables {
    /// Attaches the broker's state. The reference is weak, to avoid a reference cycle.
    pub(crate) fn set(&self, cx: &Arc<Context>) {
        let _ = self.context.set(Arc::downgrade(cx));
    }

    fn context(&self) -> Result<Arc<Context>, &'static str> {
        self.context.get().and_then(Weak::upgrade).ok_or("the broker is shutting down")
    }

    /// Returns the context, the client, and the client address of the registered master.
    async fn master(&self) -> Result<(Arc<Context>, Client, String), &'static str> {
        let cx = self.context()?;
        let client = cx.outbound.get().ok_or("the broker is still starting")?.clone();
        let master =
            find_replicas(&client, &cx.registrar.servers.addresses(), &cx.name).await.remove(&0);
        Ok((cx, client, master.ok_or("no master is registered with the name servers")?))
    }
}

impl ha::Tables for ReplicatedTables {
    fn version(&self, table: Table) -> u64 {
        self.context().map_or(0, |cx| legacy::table_version(&cx, table))
    }

    fn text(&self, table: Table) -> Bytes {
        self.context().map(|cx| legacy::encode_table(&cx, table)).unwrap_or_default()
    }

    fn take<'a>(&'a self, table: Table, text: Bytes) -> Boxed<'a, Result<(), String>> {
        Box::pin(async move { Ok(self.context()?.snapshots.replace_table(table, &text).await?) })
    }

    fn state_summary(&self) -> Option<String> {
        Some(self.context().ok()?.snapshots.summary())
    }

    fn snapshot_for<'a>(&'a self, summary: &'a str) -> Boxed<'a, Option<Bytes>> {
        Box::pin(async move {
            let snapshots = &self.context().ok()?.snapshots;
            if snapshots.must_send(summary).ok()? { snapshots.whole().await.ok() } else { None }
        })
    }

    fn install(&self, snapshot: Bytes) -> Boxed<'_, Result<(), String>> {
        Box::pin(async move {
            Ok(self.context()?.snapshots.install(Received::from_whole(&snapshot).await?).await?)
        })
    }

    fn needs_snapshot(&self) -> bool {
        // The same leader would send the same gap again.
        let lineage = self.context().map(|cx| cx.machine.lineage());
        lineage.is_ok_and(|it| it.defect().is_some() && it.gap != Some(Gap::Inherited))
    }

    fn registered_replicas(&self) -> Boxed<'_, Option<Vec<String>>> {
        Box::pin(async move {
            let Ok(cx) = self.context() else { return Some(Vec::new()) };
            if cx.config().namesrv.is_empty() {
                return None;
            }
            let Some(client) = cx.outbound.get() else { return Some(Vec::new()) };
            // Two replicas may have only one name server in common.
            let name_servers = cx.registrar.servers.addresses();
            let mut queries = Vec::new();
            for name_server in name_servers.chunks(1) {
                queries.push(find_replicas(client, name_server, &cx.name));
            }
            let responses = join_all(queries).await;
            Some(responses.into_iter().flat_map(BTreeMap::into_values).collect())
        })
    }

    fn is_restored(&self) -> bool {
        self.context().is_ok_and(|cx| !cx.state().tier.inherited.is_empty())
    }

    fn record_version(&self) -> u32 {
        state::change::NEWEST_VERSION
    }

    fn state_defect(&self) -> Option<String> {
        let cx = self.context().ok()?;
        // A master resolves its gaps at startup, and a promotion adopts tables that have no base.
        let is_slave_with_gap = !cx.is_leader() && cx.machine.lineage().gap.is_some();
        cx.machine.defect().filter(|_| cx.config().peers.is_some() || is_slave_with_gap)
    }

    fn state_base(&self) -> Option<u64> {
        self.context().ok()?.machine.lineage().base
    }

    fn must_send_snapshot(&self, summary: &str) -> Result<bool, String> {
        self.context()?.snapshots.must_send(summary)
    }

    fn snapshot_chunks_for(&self, version: u32) -> Boxed<'_, Result<SnapshotChunks, String>> {
        Box::pin(async move { Ok(self.context()?.snapshots.chunks(version).await?) })
    }

    fn install_chunks<'a>(&'a self, from: &'a mut SnapshotReader) -> Boxed<'a, Result<(), String>> {
        Box::pin(async move {
            Ok(self.context()?.snapshots.install(Received::from_chunks(from).await?).await?)
        })
    }

    fn master_denial(&self) -> Option<String> {
        self.denial.lock().clone()
    }

    fn commits(&self, again: bool) -> Option<Bytes> {
        let cx = self.context().ok()?;
        reports::encode(&cx, again, || cx.reconciler.proposals.take_outgoing())
            .or_else(|| Some(cx.machine.pending_commits(again)?.encode()))
    }

    fn foreign_master(&self) -> Boxed<'_, Foreign> {
        Box::pin(async move {
            if self.context().is_ok_and(|cx| cx.config().namesrv.is_empty()) {
                return Foreign::No;
            }
            *self.denial.lock() = None;
            let Ok((cx, client, master)) = self.master().await else { return Foreign::Unknown };
            identify_master(&cx, &client, &master, &self.denial).await
        })
    }

    fn fetch(&self) -> Boxed<'_, Result<(), String>> {
        Box::pin(async move {
            let (_, client, master) = self.master().await?;
            for (code, table) in [
                (RequestCode::GET_ALL_TOPIC_CONFIG, Table::Topics),
                (RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, Table::Groups),
                (RequestCode::GET_ALL_CONSUMER_OFFSET, Table::Offsets),
                (RequestCode::GET_ALL_DELAY_OFFSET, Table::Delays),
            ] {
                let reply = request(&client, &master, code).await?;
                if reply.response_code() != ResponseCode::SUCCESS {
                    let (code, remark) = (reply.code, reply.remark.unwrap_or_default());
                    return Err(format!(
                        "failed to fetch {table:?} from {master}: code {code}: {remark}"
                    ));
                }
                // The body is empty if the master has never delivered a delayed message.
                if !reply.body.is_empty() {
                    self.take(table, reply.body).await?;
                }
            }
            Ok(())
        })
    }

    fn fetch_expired_offsets(&self) -> Boxed<'_, Result<(), String>> {
        Box::pin(async move {
            let (cx, client, master) = self.master().await?;
            let topics = cx.state().topics.clone();
            expired::adopt(&client, &master, &topics, &cx.store).await
        })
    }

    fn unsupported_master(&self) -> Boxed<'_, Result<Option<String>, String>> {
        Box::pin(async move {
            let (cx, client, master) = self.master().await?;
            master::unsupported(&client, &master, &cx.store).await
        })
    }

    fn master_log_end(&self) -> Boxed<'_, Option<u64>> {
        Box::pin(async move {
            let (_, client, master) = self.master().await.ok()?;
            master::log_end(&client, &master).await
        })
    }

    fn take_commits(&self, text: &Bytes) {
        self.try_take_commits(text, 0);
    }

    fn try_take_commits(&self, text: &Bytes, end: u64) -> bool {
        let Ok(cx) = self.context() else { return true };
        let Some(leader) = cx.as_leader() else { return true };
        reports::receive(leader, text);
        if cx.shared.access.is_some() {
            cx.reconciler.proposals.receive(text);
        }
        PendingCommits::decode(text, end)
            .inspect_err(|error| tracing::warn!(error, "failed to parse a slave's offset commits"))
            .ok()
            .is_none_or(|commits| {
                commits.offsets.committed.is_empty() || leader.log.merge(&commits)
            })
    }
}
