//! Starts and ends a replication role on an open store.
//!
//! Each role has its own [`State`], its own handle to the store and its own background tasks. The
//! store, the client connections and the committed state are [`Shared`] between roles.

use std::io::ErrorKind;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ha::{Election, Ha, ReplicaState};
use protocol::body::KvTable;
use runtime::sync::{Mutex, Stop};
use runtime::{Runtime, Task};
use store::Store;

use crate::cluster::discovery;
use crate::cluster::name_servers::NameServers;
use crate::cluster::replication::{self, SlaveTables};
use crate::config::BrokerConfig;
use crate::config::dynamic::DynamicConfig;
use crate::consume::queue_locks::QueueLocks;
use crate::error::StartError;
use crate::jobs;
use crate::metadata::tables::Tables;
use crate::pop::table::PopTable;
use crate::replicated::applier::Cursor;
use crate::replicated::load;
use crate::replicated::log::StateLog;
use crate::replicated::snapshot::Snapshots;
use crate::retry::recent::RecentSendBacks;
use crate::send::deduplication::Deduplicator;
use crate::state::{Shared, State};
use crate::transactions::state::Transactions;

/// The settings of one role.
pub(crate) struct RoleConfig {
    /// The configuration with the role and the runtime changes applied.
    pub(crate) config: BrokerConfig,
    pub(crate) changed_settings: KvTable,
    /// `None` if replication is disabled.
    pub(crate) replica_state: Option<ReplicaState>,
}

/// A role and its background tasks.
pub(crate) struct RunningRole {
    pub(crate) state: Arc<State>,
    /// The tasks that end when `state.draining` is signalled.
    jobs: Vec<Task>,
    /// The task that applies state records. Requests in flight need it until the end.
    applier: Task,
    applier_stop: Stop,
}

impl RunningRole {
    /// Starts replication and applies the log. Returns `None` if the role or the log has changed
    /// in the meantime.
    pub(crate) async fn start(
        runtime: &Runtime,
        (shared, store): (&Arc<Shared>, &Store),
        role: RoleConfig,
        election: Option<Election>,
    ) -> Result<Option<Self>, StartError> {
        let config = Arc::new(DynamicConfig::new(role.config));
        prepare_state(shared, store, &config, runtime).await?;
        let tables = Arc::new(SlaveTables::default());
        let mut ha = None;
        if let Some(replica_state) = role.replica_state {
            let own = (store.clone(), tables.clone());
            ha = replication::start(runtime, &config, replica_state, own, election).await?;
            if ha.is_none() {
                return Ok(None);
            }
        }
        let parts = (config, role.changed_settings, ha.clone());
        let state = match (new_state(runtime, (shared, store), parts).await, &ha) {
            (Err(error), Some(ha)) => {
                ha.shutdown().await;
                return Err(error);
            }
            (state, _) => Arc::new(state?),
        };
        runtime::sim_check!(check_new_role(&state));
        tables.set(&state);
        let applier_stop = Stop::new();
        let applying = jobs::apply_records(state.clone(), applier_stop.clone());
        let applier = runtime.tasks.spawn("broker.apply", applying);
        ha.iter().for_each(Ha::begin);
        Ok(Some(Self { state, jobs: Vec::new(), applier, applier_stop }))
    }

    /// Starts the background tasks, including the registration with the name servers.
    pub(crate) fn start_jobs(&mut self, runtime: &Runtime, client: &remoting::Client) {
        let (tasks, state, jobs) = (&runtime.tasks, &self.state, &mut self.jobs);
        jobs.push(tasks.spawn("broker.offsets", jobs::write_snapshots(state.clone())));
        jobs.push(tasks.spawn("broker.expiry", jobs::expire_clients(state.clone())));
        jobs.push(tasks.spawn("broker.statistics", jobs::sample_statistics(state.clone())));
        jobs.push(tasks.spawn("broker.overrides", jobs::write_overrides(state.clone())));
        // Only the master runs jobs that append to the log.
        if !state.config.is_slave() {
            jobs.push(tasks.spawn("broker.state", jobs::write_changes(state.clone())));
            jobs.push(tasks.spawn("broker.delay", jobs::deliver_delayed(state.clone())));
            jobs.push(tasks.spawn("broker.transactions", jobs::check_transactions(state.clone())));
            let progress = jobs::record_delay_progress(state.clone());
            jobs.push(tasks.spawn("broker.delay_progress", progress));
        }
        if state.access.is_some() {
            jobs.push(tasks.spawn("broker.accounts", jobs::reload_accounts(state.clone())));
        }
        let discovery = discovery::run(runtime.clone(), state.clone(), client.clone());
        jobs.push(tasks.spawn("broker.discovery", discovery));
    }

    /// Makes held requests respond, and stops the background tasks except replication.
    pub(crate) async fn drain(&self) {
        self.state.draining.stop();
        for job in &self.jobs {
            job.join().await;
        }
        // The next role reads the saved settings, so wait for an update that is in flight.
        drop(self.state.changed_settings.lock().await);
    }

    /// Stops replication and the application of records.
    pub(crate) async fn stop(&self) {
        if let Some(ha) = &self.state.ha {
            ha.shutdown().await;
        }
        self.applier_stop.stop();
        self.applier.join().await;
    }
}

/// Applies the visible records, adopts the state if this broker leads, and saves a new base.
async fn prepare_state(
    shared: &Shared,
    store: &Store,
    config: &DynamicConfig,
    runtime: &Runtime,
) -> Result<(), StartError> {
    let Snapshots { applier, .. } = shared.snapshots(store, config);
    let (machine, mut cursor) = (&shared.machine, shared.cursor.lock().await);
    machine.offsets.lock().forget_redirections();
    if !config.is_slave() && load::adopt(machine, store, cursor.position(), &runtime.rng) {
        store.retain_from(machine.lineage.lock().positions.min().min(cursor.position()));
        *cursor = Cursor::new(store, machine);
    }
    applier.catch_up(&mut cursor).await.map_err(|error| StartError::Disk {
        path: "commitlog".into(),
        source: std::io::Error::other(error),
    })?;
    drop(cursor);
    if !config.is_slave() {
        // A snapshot can contain deletions that the store has not performed yet.
        let starts = machine.topics.lock().all_queue_starts();
        store.continue_queues(&starts);
    }
    let lineage = *machine.lineage.lock();
    // A follower without a base receives one from its leader.
    if lineage.is_saved || lineage.base.is_none() {
        return Ok(());
    }
    match shared.snapshots(store, config).save().await {
        Err(error) if error.kind() == ErrorKind::StorageFull || store.disk_full().is_some() => {
            tracing::error!(%error, "failed to write the metadata files; free some disk space");
            Ok(())
        }
        saved => saved.map_err(|source| StartError::Disk { path: config.table_dir(), source }),
    }
}

async fn new_state(
    runtime: &Runtime,
    (shared, store): (&Arc<Shared>, &Store),
    (config, changed_settings, ha): (Arc<DynamicConfig>, KvTable, Option<Ha>),
) -> Result<State, StartError> {
    let clock = &runtime.clock;
    let mut deduplicator = None;
    if config.duplicate_window_ms > 0 && !config.is_slave() {
        let window = Duration::from_millis(config.duplicate_window_ms);
        let loaded = Deduplicator::load(store, clock.clone(), window).await;
        deduplicator =
            Some(loaded.map_err(|source| StartError::Disk { path: "commitlog".into(), source })?);
    }
    let writer = (store.clone(), ha.clone());
    let log =
        Arc::new(StateLog::new(writer, clock.clone(), config.clone(), shared.machine.clone()));
    let are_new = std::mem::take(&mut *shared.is_new.lock());
    let lease = Duration::from_millis(config.queue_lock_lease_ms);
    let promotions = ha.as_ref().map_or(0, Ha::promotions);
    Ok(State {
        shared: shared.clone(),
        successor: OnceLock::new(),
        replaced: Stop::new(),
        changed_settings: tokio::sync::Mutex::new(changed_settings),
        store: store.clone(),
        tables: Tables {
            clock: clock.clone(),
            config: config.clone(),
            log: log.clone(),
            are_new,
            case_check: runtime.disk.ignores_case().then(Default::default),
        },
        log,
        ha,
        queue_locks: Mutex::new(QueueLocks::new(lease, clock.monotonic(), promotions)),
        registered: NameServers::new(runtime.rng.clone()),
        pops: PopTable::default(),
        deduplicator,
        recent_send_backs: RecentSendBacks::default(),
        transactions: Transactions::new(store),
        draining: Stop::new(),
        config,
    })
}

/// Checks that the state of a new leader describes a prefix of its log.
fn check_new_role(state: &State) {
    if state.config.is_slave() {
        return;
    }
    let (lineage, start) = (*state.machine.lineage.lock(), state.log.start());
    runtime::sim_assert!(
        start == state.store.appended().reached(),
        "a new leader would not wait for all records of earlier leaders"
    );
    runtime::sim_assert!(lineage.base.is_some(), "a leader's state has no base");
    runtime::sim_assert!(
        lineage.positions.max() <= start,
        "a leader would skip its own state records"
    );
    runtime::sim_assert!(
        state.machine.applied.reached() <= start,
        "a leader's state is ahead of its log"
    );
    runtime::sim_assert!(
        !state.store.is_truncation_pending(),
        "a leader's log is about to be truncated"
    );
    state.machine.offsets.lock().check_no_redirections();
}
