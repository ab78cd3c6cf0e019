//! One replica: its configuration, its role, and its background tasks.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use cluster_auth::{ClusterSecret, LogThrottle};
use runtime::sync::{Mutex, Stop, race};
use runtime::{Boxed, Monotonic, Stream, Task};
use store::Store;

use crate::auth::Authenticator;
pub(crate) use crate::auth::HANDSHAKE_TIMEOUT;
use crate::election::{Candidate, Election, LogPosition};
use crate::epochs::{Epoch, PROMOTION};
use crate::frame::{self, Frame, Hello, NodeInfo, VERSION};
use crate::handles::Handles;
use crate::outage_log::OutageLog;
use crate::replica_state::{AssignedRole, ReplicaState, ReplicaStateError};
use crate::replicas::{Replicas, Status};

/// The interval at which a master probes its known peers for a newer master.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// A broker metadata table that is replicated to slaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Table {
    /// Topic configurations. They are sent before the first message of a topic.
    Topics,
    /// Consumer group configurations. They are sent before a group's first retry message.
    Groups,
    /// Consumer offsets. They are sent after the messages that they refer to.
    Offsets,
    /// The delivery progress of delayed messages. It is sent after the delivered messages.
    Delays,
    /// The number of transaction checks for each half message.
    Checks,
    /// Topic deletions. They are sent after the messages that they delete.
    Deletions,
}

impl Table {
    /// All of them.
    pub const ALL: [Table; 6] = [
        Table::Topics,
        Table::Groups,
        Table::Offsets,
        Table::Delays,
        Table::Checks,
        Table::Deletions,
    ];
}

/// Access to the broker's metadata tables in serialized form.
pub trait Tables: Send + Sync {
    /// Returns a number that changes whenever `table` changes.
    fn version(&self, table: Table) -> u64;
    /// Returns the current contents of `table`.
    fn text(&self, table: Table) -> Bytes;
    /// Replaces `table` with the master's version. Every table except the offsets is durable on
    /// return.
    fn take<'a>(&'a self, table: Table, text: Bytes) -> Boxed<'a, Result<(), String>>;
    /// On a slave, starts to flush the offsets that [`Tables::take`] has applied, without waiting
    /// for the next periodic flush.
    fn flush_offsets(&self) {}
    /// On a slave, returns the locally committed offsets that have not been sent to the master. If
    /// `again` is true, also returns offsets that were sent but that the master does not have yet.
    fn commits(&self, again: bool) -> Option<Bytes>;
    /// On a master, merges offsets that were committed on a slave.
    fn take_commits(&self, text: &Bytes);
    /// On a slave, determines whether the master registered with the name servers is a RocketMQ
    /// broker.
    fn foreign_master(&self) -> Boxed<'_, Foreign>;
    /// On a slave of a RocketMQ master, fetches and applies the master's tables.
    fn fetch(&self) -> Boxed<'_, Result<(), String>>;
    /// On a slave of a RocketMQ master, continues the queues whose messages have all expired there.
    fn fetch_expired_offsets(&self) -> Boxed<'_, Result<(), String>> {
        Box::pin(std::future::ready(Ok(())))
    }
    /// On a slave of a RocketMQ master, returns the reason why this broker could not replace that
    /// master, if there is one. An error means that the master could not be queried.
    fn unsupported_master(&self) -> Boxed<'_, Result<Option<String>, String>> {
        Box::pin(std::future::ready(Ok(None)))
    }
    /// On a follower, returns an opaque description of its replicated state for the handshake. With
    /// `None`, the leader sends the tables instead of a snapshot.
    fn state_summary(&self) -> Option<String> {
        None
    }
    /// On a leader, returns a snapshot if the follower that sent `summary` needs one.
    fn snapshot_for<'a>(&'a self, _summary: &'a str) -> Boxed<'a, Option<Bytes>> {
        Box::pin(std::future::ready(None))
    }
    /// On a follower, installs the leader's snapshot. The snapshot is durable on return.
    fn install(&self, _snapshot: Bytes) -> Boxed<'_, Result<(), String>> {
        Box::pin(std::future::ready(Err("this broker does not support snapshots".to_owned())))
    }
    /// On a follower, returns true if it must reconnect to request a snapshot.
    fn needs_snapshot(&self) -> bool {
        false
    }
}

/// Whether a slave's master is a RocketMQ broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Foreign {
    /// The master is assumed to speak this crate's protocol.
    No,
    /// The master is a RocketMQ broker whose log covers this offset range.
    Yes(std::ops::Range<u64>),
    /// The master could not be identified.
    Unknown,
}

/// The replication settings of one broker.
#[derive(Clone, Debug)]
pub struct HaConfig {
    /// The cluster name. Replicas from another cluster are rejected.
    pub cluster: String,
    /// The broker name. Replicas with another broker name are rejected.
    pub name: String,
    /// The broker id that this broker registers with.
    pub id: i64,
    /// The configured broker id.
    pub configured_id: i64,
    /// True if this broker is the master or leader, and accepts messages.
    pub leads: bool,
    /// The number of replicas, including the master, that must have a message before it is
    /// acknowledged. `None` means asynchronous replication.
    pub copies: Option<usize>,
    /// This broker's address for clients.
    pub address: String,
    /// This broker's address for other replicas.
    pub ha_address: String,
    /// The master address that a slave tries first.
    pub master: Option<String>,
    /// The CommitLog segment size, which must be equal on all replicas.
    pub segment_size: u64,
    /// The path of the [`ReplicaState`] file.
    pub path: String,
    /// The maximum replication lag, in bytes, for a slave to be considered in sync.
    pub behind_max: u64,
    /// The maximum rate at which a connecting slave reduces its lag, in bytes per second. `None`
    /// means unlimited.
    pub catch_up_rate: Option<u64>,
    /// The heartbeat interval in both directions.
    pub heartbeat: Duration,
    /// A connection is closed after this long without a frame.
    pub silence_max: Duration,
}

impl HaConfig {
    /// Returns the time allowed for transferring and installing a snapshot, which takes many fsyncs.
    pub(crate) fn snapshot_time_max(&self) -> Duration {
        self.silence_max * 15
    }
}

/// A handle to a running replica. Clones share the same replica.
#[derive(Clone)]
pub struct Ha(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) handles: Handles,
    pub(crate) config: HaConfig,
    pub(crate) auth: Authenticator,
    /// Limits the warnings of a slave whose store is too busy to append.
    pub(crate) busy_log: LogThrottle,
    /// Limits the warnings about slaves that this master refuses.
    pub(crate) refusal_log: LogThrottle,
    pub(crate) store: Store,
    pub(crate) tables: Arc<dyn Tables>,
    pub(crate) replicas: Replicas,
    /// The election, if this broker belongs to a replica group.
    pub(crate) election: Option<Election>,
    state: Mutex<ReplicaState>,
    /// The number of conflicting queues in the last comparison with each peer.
    pub(crate) conflicts: Mutex<BTreeMap<String, usize>>,
    /// The durable offset when the disk last made progress, and the time of that observation.
    disk_progress: Mutex<Option<(u64, Monotonic)>>,
    /// Serializes updates of the replica state file.
    saving: tokio::sync::Mutex<()>,
    /// On a slave, the state of the connection to its master.
    pub(crate) master: Mutex<MasterLink>,
    /// Signaled once the broker's tables are loaded and slaves may connect.
    pub(crate) begun: Stop,
    /// Signaled when the broker must restart, because its role or its log has changed.
    pub(crate) changed: Stop,
    pub(crate) ended: Stop,
    tasks: Mutex<Vec<Task>>,
}

/// A slave's view of its master.
#[derive(Clone, Debug, Default)]
pub(crate) struct MasterLink {
    /// The master's replication address.
    pub(crate) address: Option<String>,
    /// The replication address of the registered master, which can differ from the configured one.
    pub(crate) registered: Option<String>,
    /// The master's address for clients, known after the first successful handshake.
    pub(crate) for_clients: String,
    pub(crate) is_connected: bool,
    /// The reason why this slave is not replicating.
    pub(crate) trouble: Option<String>,
    pub(crate) outage_log: OutageLog,
}

impl Ha {
    /// Creates a replica from an open store and its loaded state. No task is started yet.
    pub fn new(
        handles: Handles,
        config: HaConfig,
        store: Store,
        tables: Arc<dyn Tables>,
        (state, election): (ReplicaState, Option<Election>),
    ) -> Ha {
        Self::with_secret(handles, config, store, tables, (state, election), None)
    }

    /// Creates a replica like [`Ha::new`] that authenticates its peers with `secret`. An election
    /// must have been started with the same secret.
    pub fn with_secret(
        handles: Handles,
        config: HaConfig,
        store: Store,
        tables: Arc<dyn Tables>,
        (state, election): (ReplicaState, Option<Election>),
        secret: Option<ClusterSecret>,
    ) -> Ha {
        let replicas = Replicas::new(
            store.clone(),
            handles.clock.clone(),
            config.copies.filter(|_| config.leads),
            (config.behind_max, config.silence_max),
            election.clone().filter(|_| config.leads),
        );
        let master = MasterLink { address: config.master.clone(), ..MasterLink::default() };
        Ha(Arc::new(Shared {
            auth: Authenticator::new(handles.clone(), secret),
            busy_log: LogThrottle::default(),
            refusal_log: LogThrottle::default(),
            handles,
            config,
            store,
            tables,
            replicas,
            election,
            state: Mutex::new(state),
            conflicts: Mutex::default(),
            disk_progress: Mutex::default(),
            saving: tokio::sync::Mutex::default(),
            master: Mutex::new(master),
            begun: Stop::new(),
            changed: Stop::new(),
            ended: Stop::new(),
            tasks: Mutex::default(),
        }))
    }

    /// Prepares a master or leader to accept messages, and must be called before any append. A
    /// replicated master recovers its lost log tail from its slaves and starts an epoch. Returns
    /// false if the broker must reopen its store and start again, because another broker has taken
    /// over or because a log tail was recovered.
    ///
    /// Call [`Ha::listen`] first, so that two masters that start at the same time detect each
    /// other.
    ///
    /// # Errors
    /// Returns an error if the new epoch cannot be persisted.
    pub async fn take_the_lead(&self) -> Result<bool, ReplicaStateError> {
        if let Some(election) = &self.0.election {
            return if self.0.config.leads { self.lead_term(election).await } else { Ok(true) };
        }
        let is_copied = !self.state().epochs.is_empty();
        if self.0.config.leads && is_copied {
            let end = self.0.store.copied_to();
            self.recover_tail().await;
            // The broker derives its pending transactions and queue ends from the store's recovery,
            // which has not seen the records that were just fetched.
            let has_grown = self.0.store.copied_to() > end;
            if has_grown || self.0.changed.is_stopped() {
                return Ok(false);
            }
            self.begin_epoch().await?;
        }
        Ok(true)
    }

    /// Starts the epoch of the term for which this member was elected. Returns false if that term
    /// has ended.
    async fn lead_term(&self, election: &Election) -> Result<bool, ReplicaStateError> {
        let Some(term) = election.begin_to_lead().await else { return Ok(false) };
        let log = (self.0.store.min_offset().0, self.0.store.copied_to());
        let writer = self.0.handles.rng.stream("ha/writer").next_u64();
        self.update_state(|state| state.epochs.begin_term(term, writer, log)).await?;
        runtime::sometimes!("ha: a leader began its epoch");
        self.0.replicas.lead(term, log.1);
        runtime::sim_assert!(
            self.epoch() == crate::epochs::Epochs::of_term(term),
            "the leader of term {term} writes in another epoch"
        );
        runtime::sim_assert!(
            self.state().epochs.last().is_some_and(|it| it.writer == writer && it.start <= log.1),
            "the leader of term {term} did not start its own epoch"
        );
        tracing::info!(term, start = log.1, "this member is now the leader");
        Ok(true)
    }

    /// Starts the replication tasks for this broker's role. The broker's tables must already be
    /// loaded.
    pub fn begin(&self) {
        runtime::sim_assert!(
            self.0.election.is_none() || self.0.config.leads == self.0.replicas.leads().is_some(),
            "a replica's role disagrees with its term"
        );
        self.0.begun.stop();
        if let Some(election) = &self.0.election {
            self.spawn("ha.obey", self.clone().watch_election(election.clone()));
            election.set_candidate(Some(Arc::new(self.clone())));
        }
        if !self.0.config.leads {
            self.spawn("ha.follow", self.clone().repair_during(self.clone().run_follower()));
            return;
        }
        self.spawn("ha.agree", self.clone().repair_during(self.clone().track_commit_point()));
        if self.0.election.is_none() {
            self.spawn("ha.ask", self.clone().probe_peers());
        }
    }

    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let task = self.0.handles.tasks.spawn(name, task);
        self.0.tasks.lock().push(task);
    }

    /// Applies election results. Requests a broker restart when this member gains or loses
    /// leadership.
    async fn watch_election(self, election: Election) {
        loop {
            let count = election.decisions();
            let (term, leader) = election.leader();
            let leads = self.0.replicas.leads();
            let is_other = leader.is_some_and(|(id, _)| id != election.id());
            let was_removed = election.refusal().is_some();
            if leads.is_some_and(|own| own < term) && is_other
                || leads.is_some() && was_removed
                || leads.is_none() && election.is_chosen()
            {
                self.0.changed.stop();
                return;
            }
            if leads.is_some() && election.is_chosen() {
                match self.lead_term(&election).await {
                    Ok(_) => election.set_candidate(Some(Arc::new(self.clone()))),
                    Err(error) => {
                        tracing::error!(
                            %error,
                            "failed to start the new term; restarting the broker"
                        );
                        self.0.changed.stop();
                        return;
                    }
                }
            }
            race(self.0.ended.stopped(), election.wait_for_decision(count)).await;
            if self.0.ended.is_stopped() {
                return;
            }
        }
    }

    /// Returns a description of the unreachable members if this leader has no quorum and cannot
    /// acknowledge messages.
    pub fn lacks_majority(&self) -> Option<String> {
        let election = self.0.election.as_ref().filter(|_| self.0.config.leads)?;
        if self.0.replicas.has_majority() {
            return None;
        }
        let silent = |member: &crate::Member| match member.silent_ms {
            None => format!("{} has not been seen since this broker started", member.address),
            Some(ms) => format!("{} was last seen {} s ago", member.address, ms / 1_000),
        };
        let members: Vec<String> = election.members().iter().map(silent).collect();
        Some(format!(
            "no quorum: a majority of the replica group is unreachable: {}",
            members.join("; ")
        ))
    }

    /// Returns the master's address for clients, if this broker is a connected slave.
    pub fn master_for_clients(&self) -> Option<String> {
        let master = self.master();
        master.is_connected.then(|| master.for_clients.clone())
    }

    /// Starts accepting connections from other replicas.
    ///
    /// # Errors
    /// Returns an error if `address` cannot be bound.
    pub async fn listen(&self, address: &str) -> io::Result<()> {
        if self.0.election.is_some() {
            // The election owns the listener and forwards replication connections.
            return Ok(());
        }
        let listener = self.0.handles.net.listen(address).await?;
        self.spawn("ha.listen", self.clone().accept_loop(listener));
        Ok(())
    }

    /// Returns true if enough replicas have the log up to `end`. Always returns true for
    /// asynchronous replication and in a replica group.
    pub fn is_replicated(&self, end: u64) -> bool {
        self.0.replicas.is_replicated(end)
    }

    /// Waits until the broker must restart because its role or its log has changed.
    pub async fn changed(&self) {
        self.0.changed.stopped().await;
    }

    /// Sets the master's replication address as reported by a name server or by the master itself.
    /// If the operator has configured an address, the hint only helps to find that master's successor.
    pub fn set_master_hint(&self, address: &str) {
        let config = &self.0.config;
        if address.is_empty() || address == config.ha_address {
            return;
        }
        // A replaced master's `config.master` is the saved address of its successor.
        let is_replaced = matches!(self.state().seat, Some(AssignedRole::Slave { .. }));
        let is_fixed = self.0.election.is_some() || config.master.is_some() && !is_replaced;
        let mut link = self.master();
        link.registered = Some(address.to_owned());
        if link.address.is_none() || !is_fixed && !link.is_connected {
            link.address = Some(address.to_owned());
        }
    }

    /// Returns true if the master is a hotfire broker that replicates on another host address than
    /// `client_address`. A slave may be unable to reach such a master's client address, for example
    /// behind a NAT, so the master is identified on its replication port.
    pub async fn identify_on_replication_port(&self, client_address: &str) -> bool {
        let Some(address) = self.master().address.clone() else { return false };
        let host = |address: &str| address.rsplit_once(':').map(|(host, _)| host.to_owned());
        // The known peers are probed in any case.
        let is_known = self.state().peers.contains(&address);
        !is_known
            && host(&address) != host(client_address)
            && self.0.auth.is_hotfire(&address).await
    }

    /// Durably promotes this slave to master, which completes [`Ha::changed`]. In a replica group,
    /// requests a leadership transfer to this member instead.
    ///
    /// # Errors
    /// Returns an error if the new role cannot be persisted. The broker then remains a slave.
    pub async fn promote(&self) -> Result<(), ReplicaStateError> {
        if let Some(election) = &self.0.election {
            election.transfer_to(election.id());
            return Ok(());
        }
        self.update_state(|state| {
            (state.seat, state.promoting) = (Some(AssignedRole::Master), true)
        })
        .await?;
        self.0.changed.stop();
        Ok(())
    }

    /// Returns the election, if this broker belongs to a replica group.
    pub fn election(&self) -> Option<&Election> {
        self.0.election.as_ref()
    }

    /// Returns the number of the log's last epoch, or 0 if the log was never replicated.
    pub fn epoch(&self) -> u64 {
        self.state().epochs.last().map_or(0, |epoch| epoch.number)
    }

    /// Returns the number of manual promotions in the log's history, or 0 in a replica group.
    pub fn promotions(&self) -> u64 {
        if self.0.election.is_some() { 0 } else { self.epoch() / PROMOTION }
    }

    /// Returns the address on which this broker accepts other replicas.
    pub fn ha_address(&self) -> &str {
        &self.0.config.ha_address
    }

    /// Returns the replication status of this broker and its followers.
    pub fn status(&self) -> Status {
        let config = &self.0.config;
        let master = self.master().clone();
        let epoch = self.state().epochs.reached(self.0.store.copied_to());
        let waiting = self.0.election.as_ref().and_then(Election::waiting_for);
        let trouble = match (master.trouble.or_else(|| self.lacks_majority()), waiting) {
            (Some(trouble), Some(waiting)) if !config.leads => {
                Some(format!("{trouble}; {waiting}"))
            }
            (trouble, _) => trouble,
        };
        Status {
            id: config.id,
            address: config.address.clone(),
            leads: config.leads,
            sync: config.copies.is_some(),
            epoch: epoch.map_or(0, |epoch| epoch.number),
            epoch_start: epoch.map_or(0, |epoch| epoch.start),
            end: self.0.store.appended().reached(),
            master: master.address.filter(|_| !config.leads).map(|at| (at, master.is_connected)),
            trouble,
            replicas: self.0.replicas.list(),
            members: self.0.election.as_ref().map(Election::members).unwrap_or_default(),
            number: self.0.election.as_ref().map(Election::id),
        }
    }

    /// Stops all tasks and closes all connections.
    pub async fn shutdown(&self) {
        if let Some(election) = &self.0.election {
            election.set_candidate(None);
        }
        self.0.ended.stop();
        let tasks = std::mem::take(&mut *self.0.tasks.lock());
        for task in tasks {
            task.join().await;
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, ReplicaState> {
        self.0.state.lock()
    }

    pub(crate) fn master(&self) -> MutexGuard<'_, MasterLink> {
        self.0.master.lock()
    }

    /// Updates the replica state. The update is durable and visible on return.
    pub(crate) async fn update_state(
        &self,
        how: impl FnOnce(&mut ReplicaState),
    ) -> Result<(), ReplicaStateError> {
        let _in_order = self.0.saving.lock().await;
        let mut next = self.state().clone();
        how(&mut next);
        if next == *self.state() {
            return Ok(());
        }
        next.save(&self.0.handles.disk, &self.0.config.path).await?;
        *self.state() = next;
        Ok(())
    }

    /// Starts an epoch at the end of the log.
    pub(crate) async fn begin_epoch(&self) -> Result<(), ReplicaStateError> {
        let log = (self.0.store.min_offset().0, self.0.store.copied_to());
        let writer = self.0.handles.rng.stream("ha/writer").next_u64();
        self.update_state(|state| {
            // Only the first epoch after a promotion jumps ahead. Later startups use ordinary epoch
            // numbers.
            let promoted = std::mem::take(&mut state.promoting);
            let epoch = state.epochs.begin(writer, log, promoted);
            tracing::info!(number = epoch.number, start = epoch.start, "started a new log epoch");
        })
        .await
    }

    /// Recomputes the commit point whenever the local log advances, and periodically to detect
    /// unresponsive slaves.
    async fn track_commit_point(self) {
        let Shared { store, handles, config, ended, .. } = &*self.0;
        loop {
            let held = store.held().reached();
            self.0.replicas.advance_commit_point();
            let more = race(store.held().wait(held + 1), handles.clock.sleep(config.heartbeat));
            race(ended.stopped(), more).await;
            if ended.is_stopped() || store.held().closed().is_some() {
                return;
            }
        }
    }

    /// Periodically probes the known peers, and steps down if one is a newer master.
    async fn probe_peers(self) {
        let Shared { handles, ended, .. } = &*self.0;
        loop {
            let peers = self.state().peers.clone();
            for peer in peers {
                if let Ok(info) = self.probe(&peer).await {
                    self.step_down_if_replaced(&info).await;
                }
                if ended.is_stopped() {
                    return;
                }
            }
            race(ended.stopped(), handles.clock.sleep(PROBE_INTERVAL)).await;
            if ended.is_stopped() {
                return;
            }
        }
    }

    /// Returns this replica's identity, role and epoch.
    pub(crate) fn node_info(&self) -> NodeInfo {
        let config = &self.0.config;
        let epoch = {
            let ReplicaState { epochs, promoting, .. } = &*self.state();
            // Advertise the upcoming epoch, so that the replaced master steps down before that
            // epoch starts.
            if *promoting { Some(epochs.upcoming(self.0.store.copied_to())) } else { epochs.last() }
        };
        NodeInfo {
            version: VERSION,
            cluster: config.cluster.clone(),
            name: config.name.clone(),
            leads: config.leads && !self.0.changed.is_stopped(),
            epoch,
            ha_address: config.ha_address.clone(),
            free_id: config.configured_id,
        }
    }

    pub(crate) fn hello(&self, recovers_tail: bool) -> Hello {
        let Shared { config, store, tables, .. } = &*self.0;
        let summary = if recovers_tail { None } else { tables.state_summary() };
        Hello {
            version: VERSION,
            cluster: config.cluster.clone(),
            name: config.name.clone(),
            id: config.id,
            address: config.address.clone(),
            ha_address: config.ha_address.clone(),
            first: store.min_offset().0,
            end: store.copied_to(),
            segment_size: config.segment_size,
            epochs: self.state().epochs.clone(),
            recovers_tail,
            summary,
        }
    }

    /// Exchanges [`NodeInfo`] with the replica at `address`.
    pub(crate) async fn probe(&self, address: &str) -> io::Result<NodeInfo> {
        probe(&self.0.auth, address, self.node_info()).await
    }

    /// Steps down if `other` is also a master and has a newer epoch.
    pub(crate) async fn step_down_if_replaced(&self, other: &NodeInfo) {
        let config = &self.0.config;
        if self.0.election.is_some() {
            return;
        }
        let rank = |epoch: Option<Epoch>| epoch.map(|epoch| epoch.rank());
        let is_ours = other.name == config.name && other.cluster == config.cluster;
        let mine = rank(self.node_info().epoch);
        if !(config.leads && other.leads && is_ours && rank(other.epoch) > mine) {
            return;
        }
        tracing::warn!(
            master = other.ha_address,
            "found a newer master; this broker becomes its slave"
        );
        let role = slave_role(other, config.configured_id);
        match self.update_state(|state| state.seat = Some(role)).await {
            Ok(()) => self.0.changed.stop(),
            Err(error) => tracing::error!(%error, "failed to step down as master; retrying"),
        }
    }

    /// Returns true if this slave can keep its broker id under `master`. Otherwise requests a restart
    /// with another id.
    ///
    /// The broker that is configured with id 0 borrows the id of the promoted slave. It must return
    /// that id when yet another slave is promoted, because the owner then uses it again.
    pub(crate) async fn keep_id_under(&self, master: &NodeInfo) -> bool {
        let config = &self.0.config;
        let is_borrowed = config.configured_id == 0 && self.state().seat.is_some();
        let is_ours = master.name == config.name && master.cluster == config.cluster;
        if !is_borrowed || !is_ours || master.free_id.max(1) == config.id {
            return true;
        }
        match self.update_state(|state| state.seat = Some(slave_role(master, 0))).await {
            Ok(()) => self.0.changed.stop(),
            Err(error) => tracing::error!(%error, "failed to save a new broker id; retrying"),
        }
        false
    }
}

impl Candidate for Ha {
    fn position(&self) -> LogPosition {
        let end = self.0.store.copied_to();
        let epoch = self.state().epochs.number_at(end);
        runtime::always!(
            self.state().epochs.start_of(epoch).is_none_or(|start| start <= end),
            "a member reported epoch {epoch}, which its log does not reach"
        );
        LogPosition { epoch, end }
    }

    fn used_term(&self) -> u64 {
        self.state().epochs.highest_term()
    }

    fn leads(&self) -> Option<u64> {
        self.0.replicas.leads()
    }

    fn is_settled(&self) -> bool {
        self.0.replicas.is_settled()
    }

    fn is_stuck(&self) -> bool {
        let (store, now) = (&self.0.store, self.0.handles.clock.monotonic());
        let held = store.held().reached();
        let mut disk_progress = self.0.disk_progress.lock();
        if disk_progress.is_none_or(|(last, _)| last != held) || held >= store.appended().reached()
        {
            *disk_progress = Some((held, now));
        }
        // With ASYNC_FLUSH, `held` does not wait for an fsync, so only the store notices the stall.
        store.is_fsync_stalled()
            || disk_progress.is_some_and(|(_, since)| now.since(since) > self.0.config.silence_max)
    }

    fn lacks_quorum(&self) -> bool {
        !self.0.replicas.has_majority()
    }

    fn serve_peer(&self, first: Frame, stream: Stream) -> Boxed<'static, ()> {
        let ha = self.clone();
        Box::pin(async move { ha.serve_connection(Some(first), stream).await })
    }
}

/// Returns the slave role under `master` for a broker whose configured id is `id`.
fn slave_role(master: &NodeInfo, id: i64) -> AssignedRole {
    let id = if id > 0 { id } else { master.free_id.max(1) };
    AssignedRole::Slave { master: master.ha_address.clone(), id }
}

/// Sends this replica's [`NodeInfo`] to `address` and returns the peer's.
pub(crate) async fn probe(
    auth: &Authenticator,
    address: &str,
    info: NodeInfo,
) -> io::Result<NodeInfo> {
    let mut stream = auth.connect(address).await?;
    let exchange = async {
        frame::write(&mut stream, &Frame::NodeInfo(info)).await?;
        match frame::read(&mut stream).await? {
            Frame::NodeInfo(info) => Ok(info),
            Frame::Refused(refused) => {
                Err(io::Error::new(io::ErrorKind::PermissionDenied, refused.cause))
            }
            _ => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "unexpected response to a role probe",
            )),
        }
    };
    let response = auth.handles.clock.timeout(HANDSHAKE_TIMEOUT, exchange).await;
    response.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// Probes the known peers of a starting master. If one is a master with a newer epoch, returns the
/// slave role that this broker must take.
pub async fn role_at_startup(
    handles: &Handles,
    broker: (&str, &str, i64),
    state: &ReplicaState,
) -> Option<AssignedRole> {
    role_at_startup_with_secret(handles, broker, state, None).await
}

/// Determines the role like [`role_at_startup`], and authenticates the peers with `secret`.
pub async fn role_at_startup_with_secret(
    handles: &Handles,
    (cluster, name, id): (&str, &str, i64),
    state: &ReplicaState,
    secret: Option<ClusterSecret>,
) -> Option<AssignedRole> {
    let auth = Authenticator::new(handles.clone(), secret);
    let epoch = state.epochs.last();
    let info = NodeInfo {
        version: VERSION,
        cluster: cluster.to_owned(),
        name: name.to_owned(),
        leads: false,
        epoch,
        ha_address: String::new(),
        free_id: id,
    };
    for peer in &state.peers {
        let Ok(other) = probe(&auth, peer, info.clone()).await else { continue };
        let is_later = other.epoch.map(|it| it.rank()) > epoch.map(|it| it.rank());
        if other.leads && is_later && other.name == name && other.cluster == cluster {
            return Some(slave_role(&other, id));
        }
    }
    None
}

/// Returns the remote address of a connection.
pub(crate) fn peer_addr(stream: &Stream) -> String {
    stream.peer_addr().to_string()
}
