//! The state that the tasks of one replica share.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};

use cluster_auth::{ClusterSecret, LogThrottle};
use election::epochs::{Epochs, PROMOTION};
use election::identity::{Provenance, StoreIdentity};
use runtime::sync::{Mutex, Stop, Watermark};
use runtime::{Monotonic, Task};
use store::Store;

use crate::auth::Authenticator;
use crate::config::{HaConfig, Tables};
use crate::consensus::Election;
use crate::frame::{Hello, NodeInfo, VERSION};
use crate::handles::Handles;
use crate::local_files::LocalFiles;
use crate::mode::Mode;
use crate::outage_log::{OutageLog, Stage};
use crate::replica_state::{ReplicaState, ReplicaStateError};
use crate::replicas::Replicas;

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
    pub(crate) mode: Mode,
    state: Mutex<ReplicaState>,
    /// The number of conflicting queues in the last comparison with each peer.
    pub(crate) conflicts: Mutex<BTreeMap<String, usize>>,
    /// The record version of each follower, by member id or, in a pair, by replication address.
    pub(crate) record_versions: Mutex<BTreeMap<String, u32>>,
    /// Advances when a follower reports its record version.
    pub(crate) version_reports: Watermark,
    /// The durable offset when the disk last made progress, and the time of that observation.
    pub(crate) disk_progress: Mutex<Option<(u64, Monotonic)>>,
    /// When this role began.
    pub(crate) began: Monotonic,
    /// Serializes updates of the replica state file.
    pub(crate) saving: tokio::sync::Mutex<()>,
    pub(crate) identity: Mutex<Option<StoreIdentity>>,
    /// On a slave, the state of the connection to its master.
    link: Mutex<LeaderLink>,
    /// Signaled once the broker's tables are loaded and slaves may connect.
    pub(crate) started: Stop,
    /// Signaled when the broker must restart, because its role or its log has changed.
    pub(crate) changed: Stop,
    pub(crate) ended: Stop,
    /// Signaled when a stopping master has appended its last record.
    pub(crate) sealed: Stop,
    /// The log offsets at which the detached replicas that returned during this role had diverged.
    pub(crate) forks: Mutex<Vec<Fork>>,
    pub(crate) fork_added: tokio::sync::Notify,
    pub(crate) tasks: Mutex<Vec<Task>>,
}

/// A slave's view of its master.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaderLink {
    /// The master's replication address.
    pub(crate) address: Option<String>,
    /// The replication address of the registered master, which can differ from the configured one.
    pub(crate) registered: Option<String>,
    /// The master's address for clients, known after the first successful handshake.
    pub(crate) client_address: String,
    pub(crate) is_connected: bool,
    /// The record version in the last accepted handshake.
    pub(crate) record_version: Option<u32>,
    /// The highest log offset that the leader has reported on the current connection.
    pub(crate) progress: u64,
    /// The highest log offset that a RocketMQ master has reported or sent since it was last identified.
    pub(crate) rocketmq_end: u64,
    /// The reason why this slave is not replicating.
    pub(crate) last_error: Option<String>,
    pub(crate) outage_log: OutageLog,
}

/// The records that a replica has served in place of those of its leader.
#[derive(Debug)]
pub(crate) struct Fork {
    pub(crate) replica: String,
    pub(crate) records: std::ops::Range<u64>,
    /// When the replica returned, until the broker has recorded the fork in its log.
    pub(crate) pending_since: Option<runtime::Monotonic>,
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
        let mode = election.map_or(Mode::Pair, Mode::Group);
        let replicas =
            Replicas::new(store.clone(), handles.clock.clone(), config.clone(), mode.clone());
        let master = LeaderLink { address: config.master.clone(), ..LeaderLink::default() };
        Ha(Arc::new(Shared {
            auth: Authenticator::new(handles.clone(), secret),
            began: handles.clock.monotonic(),
            busy_log: LogThrottle::default(),
            refusal_log: LogThrottle::default(),
            handles,
            config,
            store,
            tables,
            replicas,
            mode,
            state: Mutex::new(state),
            conflicts: Mutex::default(),
            record_versions: Mutex::default(),
            version_reports: Watermark::default(),
            disk_progress: Mutex::default(),
            saving: tokio::sync::Mutex::default(),
            identity: Mutex::default(),
            link: Mutex::new(master),
            started: Stop::new(),
            changed: Stop::new(),
            ended: Stop::new(),
            sealed: Stop::new(),
            forks: Mutex::default(),
            fork_added: tokio::sync::Notify::new(),
            tasks: Mutex::default(),
        }))
    }

    /// Returns the master's address for clients, if this broker is a connected slave.
    pub fn master_for_clients(&self) -> Option<String> {
        let master = self.link();
        master.is_connected.then(|| master.client_address.clone())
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

    /// Returns the election, if this broker belongs to a replica group.
    pub fn election(&self) -> Option<&Election> {
        self.0.mode.election()
    }

    /// Returns the number of the log's last epoch, or 0 if the log was never replicated.
    pub fn epoch(&self) -> u64 {
        self.state().epochs.last().map_or(0, |epoch| epoch.number)
    }

    /// Returns the epochs of a leader's log. A master that has never had a slave starts its first
    /// epoch. Call it before [`Ha::begin`].
    ///
    /// # Errors
    /// Returns an error if the new epoch cannot be persisted.
    pub async fn leader_epochs(&self) -> Result<Epochs, ReplicaStateError> {
        if self.0.config.leads && self.state().epochs.is_empty() {
            self.begin_epoch().await?;
        }
        Ok(self.state().epochs.clone())
    }

    /// Returns the number of manual promotions in the log's history, or 0 in a replica group.
    pub fn promotions(&self) -> u64 {
        if self.election().is_some() { 0 } else { self.epoch() / PROMOTION }
    }

    /// Returns [`ReplicaState::was_slave`] in a pair. On a master, it shows that an operator has
    /// changed `brokerRole` instead of promoting the slave.
    pub fn was_slave(&self) -> bool {
        self.election().is_none() && self.state().was_slave
    }

    /// Durably clears [`Ha::was_slave`].
    ///
    /// # Errors
    /// Returns an error if the state cannot be saved.
    pub async fn clear_was_slave(&self) -> Result<(), ReplicaStateError> {
        self.update_state(|state| state.was_slave = false).await
    }

    /// Returns the address on which this broker accepts other replicas.
    pub fn ha_address(&self) -> &str {
        &self.0.config.ha_address
    }

    pub(crate) fn files(&self) -> LocalFiles {
        LocalFiles::with_state_path(&self.0.handles.disk, &self.0.config.path)
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, ReplicaState> {
        self.0.state.lock()
    }

    pub(crate) fn link(&self) -> MutexGuard<'_, LeaderLink> {
        self.0.link.lock()
    }

    /// Records that this broker replicates from `leader`.
    pub(crate) fn record_connected(&self, leader: &str) {
        let mut link = self.link();
        (link.address, link.is_connected, link.last_error) = (Some(leader.into()), true, None);
        link.outage_log.end();
    }

    /// Records why this broker is not replicating, and logs the cause at a limited rate.
    pub(crate) fn record_failure(&self, stage: Stage, master: Option<&str>, cause: String) {
        let mut link = self.link();
        if link.outage_log.record(self.0.handles.clock.monotonic(), stage, &cause) {
            tracing::warn!(master, cause, "failed to replicate from the master; retrying");
        }
        link.last_error = Some(cause);
    }

    /// Updates the replica state. The update is durable and visible on return.
    pub(crate) async fn update_state(
        &self,
        how: impl FnOnce(&mut ReplicaState),
    ) -> Result<(), ReplicaStateError> {
        let _in_order = self.0.saving.lock().await;
        let mut next = self.state().clone();
        how(&mut next);
        next.address = (!next.peers.is_empty()).then(|| self.0.config.ha_address.clone());
        if next == *self.state() {
            return Ok(());
        }
        if self.election().is_some() {
            self.files().save_state(&next).await?;
            self.files().save_state_copy(&next).await?;
        } else {
            self.files().save_paired(&next).await?;
        }
        *self.state() = next;
        Ok(())
    }

    /// Starts an epoch at the end of the log.
    pub(crate) async fn begin_epoch(&self) -> Result<(), ReplicaStateError> {
        let log = (self.0.store.min_offset().0, self.0.store.replicated_to());
        let writer = self.0.handles.rng.stream("ha/writer").next_u64();
        self.update_state(|state| {
            // Only the first epoch after a promotion jumps ahead. Later startups use ordinary epoch
            // numbers.
            let promoted = std::mem::take(&mut state.promoting);
            state.catch_up_to = None;
            if promoted {
                state.epochs = state.epochs_for_promotion();
            }
            state.was_slave &= !promoted;
            state.registered_epoch = None;
            state.master_stopped_at = None;
            let epoch = state.epochs.begin(writer, log, promoted);
            tracing::info!(number = epoch.number, start = epoch.start, "started a new log epoch");
        })
        .await
    }

    /// Returns the evidence of this store's origin.
    pub(crate) fn provenance(&self) -> Provenance {
        let identity = self.0.identity.lock().clone();
        let is_empty = self.0.store.replicated_to() == self.0.store.min_offset().0;
        let is_detached = self.detached_at().is_some();
        Provenance::new(identity, self.state().epochs.clone(), is_empty)
            .configured_as(&self.0.config.cluster, &self.0.config.name)
            .detached(is_detached)
    }

    /// Returns this replica's identity, role and epoch.
    pub(crate) fn node_info(&self) -> NodeInfo {
        let config = &self.0.config;
        let epoch = {
            let state = self.state();
            let ReplicaState { epochs, promoting, .. } = &*state;
            // Advertise the upcoming epoch, so that the replaced master steps down before that
            // epoch starts.
            if *promoting {
                Some(state.epochs_for_promotion().upcoming(self.0.store.replicated_to()))
            } else {
                epochs.last()
            }
        };
        NodeInfo {
            version: VERSION,
            cluster: config.cluster.clone(),
            name: config.name.clone(),
            is_leader: config.leads && !self.0.changed.is_stopped(),
            epoch,
            ha_address: config.ha_address.clone(),
            address: Some(config.address.clone()),
            free_id: config.configured_id,
            store: Some(Box::new(self.provenance())),
        }
    }

    pub(crate) fn hello(&self, recovers_tail: bool) -> Hello {
        let Shared { config, store, tables, .. } = &*self.0;
        let summary = if recovers_tail { None } else { tables.state_summary() };
        let is_detached = self.detached_at().is_some();
        Hello {
            version: VERSION,
            cluster: config.cluster.clone(),
            name: config.name.clone(),
            id: config.id,
            address: config.address.clone(),
            ha_address: config.ha_address.clone(),
            first: store.min_offset().0,
            end: store.replicated_to(),
            segment_size: config.segment_size,
            epochs: self.state().epochs.clone(),
            recovers_tail,
            summary,
            record_version: tables.record_version(),
            recovers_state: false,
            identity: self.0.identity.lock().clone(),
            is_member: Some(self.election().is_some()),
            is_detached,
            idle_from: None,
            checks_addresses: true,
        }
    }
}
