//! Starts and ends a replication role on an open store.
//!
//! Each role has its own [`Context`], its own handle to the store and its own background tasks. The
//! store, the client connections and the committed state are [`Shared`] between roles.

use std::io::ErrorKind;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use ha::{Election, Ha, ReplicaState};
use protocol::body::KvTable;
use runtime::sync::{Mutex, Stop};
use runtime::{Boxed, Runtime, Task};
use store::{ReplicationMode, Store, StoreConfig};

use crate::base::pause::Pause;
use crate::base::{BrokerConfig, Role, StartError};
use crate::commit::deduplication::Deduplicator;
use crate::commit::{StateLog, Writer};
use crate::handlers::context::{ActiveRole, Context, Leader, Shared};
use crate::log::Replica;
use crate::log::applier::{Applier, Cursor};
use crate::log::replica::ResolvedRole;
use crate::log::retention::file_history;
use crate::node::replication::{self, ReplicatedTables};
use crate::node::{drain, jobs};
use crate::services::cluster::discovery;
use crate::services::cluster::forward::Upstream;
use crate::services::cluster::log_reports::LogReports;
use crate::services::cluster::name_servers::NameServers;
use crate::services::cluster::registration::Registrar;
use crate::services::consume::Pulls;
use crate::services::consume::active_filters::ActiveFilters;
use crate::services::consume::queue_locks::QueueLocks;
use crate::services::consume::rewinds::Rewinds;
use crate::services::decommission::Decommission;
use crate::services::foreign::dispatch::Dispatcher;
use crate::services::later_names::LaterNames;
use crate::services::metadata::Tables;
use crate::services::overrides::reconcile::Reconciler;
use crate::services::overrides::update::{self, Settings};
use crate::services::pop::service::Pops;
use crate::services::pop::table::PopTable;
use crate::services::quotas::throttle::Throttle;
use crate::services::send::ordinary::Sends;
use crate::services::send_back::SendBacks;
use crate::services::send_back::recent::RecentSendBacks;
use crate::services::tier::check_url;
use crate::services::transactions::service::Transactions;
use crate::snapshot::adopt::adopt;
use crate::snapshot::{Snapshots, gaps};

/// The settings of one role.
pub(crate) struct RoleConfig {
    /// The configuration with the runtime changes applied.
    pub(crate) config: BrokerConfig,
    pub(crate) role: ResolvedRole,
    pub(crate) changed_settings: KvTable,
    settings_repair: Option<update::Repair>,
    /// `None` if replication is disabled.
    pub(crate) replica_state: Option<ReplicaState>,
}

impl RoleConfig {
    /// Determines the broker's current role, and applies the runtime changes to `configured`.
    pub(crate) async fn resolve(
        runtime: &Runtime,
        configured: &BrokerConfig,
        election: Option<&Election>,
    ) -> Result<Self, StartError> {
        let BrokerConfig { role: kind, id, copies_wanted: quorum, .. } = *configured;
        let mut role = ResolvedRole {
            kind,
            id,
            leader_address: configured.ha_master.clone(),
            quorum,
            log_id: None,
        };
        let has_moved = Box::pin(replication::has_moved(runtime, configured));
        let (config, changed_settings, settings_repair) =
            update::restore(&runtime.disk, configured.clone(), has_moved).await?;
        let replica_state =
            replication::resolve_role(runtime, &config, &mut role, election).await?;
        Ok(Self { config, role, changed_settings, settings_repair, replica_state })
    }

    /// Rewrites any outdated file of the saved settings. The store must be locked.
    pub(crate) async fn repair_settings(&mut self, runtime: &Runtime) {
        if let Some(repair) = self.settings_repair.take() {
            repair.write(&runtime.disk).await;
        }
    }

    /// Returns the options with which this role opens the store.
    pub(crate) fn store(&self) -> StoreConfig {
        let mut store = self.config.store.clone();
        if self.replica_state.is_some() {
            store.shows_found &= self.config.peers.is_none();
            store.copies = match self.role.kind {
                Role::AsyncMaster => ReplicationMode::Ignored,
                Role::SyncMaster => ReplicationMode::Counted,
                Role::Slave => ReplicationMode::Followed,
            };
        }
        store
    }
}

/// A role and its background tasks.
pub(crate) struct RunningRole {
    pub(crate) cx: Arc<Context>,
    /// The tasks that end when `draining` is signalled.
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
        shared: &Arc<Shared>,
        store: &Store,
        role: RoleConfig,
        election: Option<Election>,
    ) -> Result<Option<Self>, StartError> {
        let mut replica = Replica {
            role: role.role,
            config: Arc::new(ArcSwap::from_pointee(role.config)),
            store: store.clone(),
            ha: None,
            draining: Stop::new(),
            pause: Pause::new(),
            ..Replica::clone(&shared.latest.load())
        };
        let had_gap = replica.machine.lineage().gap.is_some();
        if role.replica_state.is_some() {
            // An adoption of the state would make a truncated deletion permanent.
            let applier = snapshots(shared, &replica).applier;
            let reverted = applier.revert_deletions(&mut *applier.cursor.lock().await).await;
            reverted.map_err(StartError::disk("commitlog"))?;
        }
        if !replica.machine.must_reopen.is_stopped() {
            prepare_state(&snapshots(shared, &replica), runtime).await?;
        }
        if replica.machine.must_reopen.is_stopped() {
            return Ok(None);
        }
        let tables = Arc::new(ReplicatedTables::default());
        let accepts_loss = had_gap && role.replica_state.as_ref().is_some_and(|it| it.promoting);
        if let Some(persisted) = role.replica_state {
            let started =
                replication::start(runtime, &replica, persisted, tables.clone(), election);
            let Some(ha) = started.await? else { return Ok(None) };
            replica.role.log_id = ha.log_id().filter(|_| replica.is_leader());
            if ha.may_lack_masters_tail() {
                shared.last_run.record_loss().await;
            }
            replica.ha = Some(ha);
        } else if replica.is_leader() {
            let log_id = replication::start_unreplicated(runtime, &replica, &shared.last_run);
            replica.role.log_id = Some(log_id.await?);
        }
        let ha = replica.ha.clone();
        let cx = async {
            Box::pin(gaps::resolve_at_start(&snapshots(shared, &replica), accepts_loss)).await?;
            replica.begin_tier_role().await?;
            new_context(runtime, shared, replica, role.changed_settings).await
        };
        let cx = match (cx.await, &ha) {
            (Err(error), Some(ha)) => {
                ha.shutdown().await;
                return Err(error);
            }
            (cx, _) => Arc::new(cx?),
        };
        // Another replica's state, which has just closed a gap, can also revert a deletion.
        if cx.machine.must_reopen.is_stopped() {
            if let Some(ha) = &ha {
                ha.shutdown().await;
            }
            return Ok(None);
        }
        runtime::sim_check!(check_new_role(&cx));
        tables.set(&cx);
        if !cx.is_leader() {
            // A leader is published later, by `Broker::forward_to_self`.
            shared.latest.store(Arc::new(Replica::clone(&cx)));
        }
        let applier_stop = Stop::new();
        let applying = jobs::apply_records(cx.clone(), applier_stop.clone());
        let applier = runtime.tasks.grouped().spawn("broker.apply", applying);
        ha.iter().for_each(Ha::begin);
        Ok(Some(Self { cx, jobs: Vec::new(), applier, applier_stop }))
    }

    /// Starts the background tasks, including the registration with the name servers.
    pub(crate) fn start_jobs(&mut self, runtime: &Runtime, client: &remoting::Client) {
        let (tasks, cx, jobs) = (&runtime.tasks, &self.cx, &mut self.jobs);
        let spawn_appending =
            |name, job: Boxed<'static, ()>| tasks.spawn(name, cx.pause.run_job(job));
        jobs.push(spawn_appending(
            "broker.lost_tail",
            Box::pin(jobs::record_lost_tail(cx.clone())),
        ));
        jobs.push(tasks.spawn("broker.offsets", jobs::write_snapshots(cx.clone())));
        jobs.push(tasks.spawn("broker.verify", jobs::verify_state(cx.clone())));
        jobs.push(tasks.spawn("broker.expiry", jobs::expire_clients(cx.clone())));
        jobs.push(
            tasks.spawn("broker.health", jobs::watch_health(cx.clone(), runtime.net.clone())),
        );
        jobs.push(tasks.spawn("broker.diagnosis", jobs::sample_groups(cx.clone())));
        jobs.push(tasks.spawn("broker.file_history", file_history::save(Replica::clone(cx))));
        jobs.push(tasks.spawn("broker.scrub", jobs::scrub_log(cx.clone())));
        jobs.push(tasks.spawn("broker.statistics", jobs::sample_statistics(cx.clone())));
        jobs.push(spawn_appending("broker.overrides", Box::pin(jobs::write_overrides(cx.clone()))));
        if let Some(leader) = cx.as_leader() {
            jobs.push(spawn_appending(
                "broker.state",
                Box::pin(jobs::write_changes(leader.clone())),
            ));
            jobs.push(spawn_appending(
                "broker.version",
                Box::pin(jobs::record_version(leader.clone())),
            ));
            jobs.push(spawn_appending(
                "broker.delay",
                Box::pin(jobs::deliver_delayed(leader.clone())),
            ));
            jobs.push(spawn_appending(
                "broker.transactions",
                Box::pin(jobs::check_transactions(leader.clone())),
            ));
            jobs.push(spawn_appending(
                "broker.retention",
                Box::pin(jobs::lead_retention(leader.clone())),
            ));
            jobs.push(spawn_appending(
                "broker.catch_up",
                Box::pin(jobs::transfer_deferred(leader.clone())),
            ));
            let progress = jobs::record_delay_progress(leader.clone());
            jobs.push(spawn_appending("broker.delay_progress", Box::pin(progress)));
        }
        if let Some(leader) = cx.as_leader().filter(|_| cx.config().peers.is_some()) {
            jobs.push(tasks.spawn("broker.transfer", drain::pause_for_transfers(leader.clone())));
        }
        if let Some(leader) = cx.as_leader().filter(|_| cx.tier.is_some()) {
            jobs.push(spawn_appending(
                "broker.backup",
                Box::pin(jobs::back_up(cx.clone(), leader.clone())),
            ));
        }
        if cx.is_leader() && !cx.machine.retired_topics.is_empty() {
            jobs.push(spawn_appending(
                "broker.retired",
                Box::pin(jobs::restore_retired_topics(cx.clone())),
            ));
        }
        if let Some(chaos) = cx.shared.chaos.as_ref().filter(|_| cx.is_leader()) {
            chaos.set_leader(Arc::<Context>::downgrade(cx), cx.clock.clone());
        }
        if cx.shared.access.is_some() {
            jobs.push(spawn_appending(
                "broker.accounts",
                Box::pin(jobs::reload_accounts(cx.clone())),
            ));
        }
        let discovery = discovery::run(runtime.clone(), cx.registrar.clone(), client.clone());
        jobs.push(tasks.spawn("broker.discovery", discovery));
    }

    /// Makes held requests respond, and stops the background tasks except replication.
    pub(crate) async fn drain(&self) {
        self.cx.draining.stop();
        for job in &self.jobs {
            job.join().await;
        }
        // The next role reads the saved settings, so wait for an update that is in flight.
        drop(self.cx.reconciler.settings.changed.lock().await);
    }

    /// Stops replication and the application of records.
    pub(crate) async fn stop(&self) {
        if let Some(ha) = &self.cx.ha {
            ha.shutdown().await;
        }
        self.applier_stop.stop();
        self.applier.join().await;
    }
}

/// Applies the visible records, adopts the state if this broker leads, and saves a new base.
async fn prepare_state(snapshots: &Snapshots, runtime: &Runtime) -> Result<(), StartError> {
    let (Replica { machine, store, .. }, applier) = (&**snapshots, &snapshots.applier);
    let mut cursor = applier.cursor.lock().await;
    // The queued ends of resets are lost in a role change, so pulls must be redirected again.
    machine.local.lock().redirected.clear();
    let base = machine.lineage().base;
    if snapshots.is_leader() && adopt(machine, store, cursor.position(), &runtime.rng) {
        store.retain_from(machine.lineage().position.min(cursor.position()));
        *cursor = Cursor::new(store, machine);
    }
    let applied = applier.catch_up(&mut cursor).await.map_err(std::io::Error::other);
    applied.map_err(StartError::disk("commitlog"))?;
    drop(cursor);
    check_url(snapshots)?;
    if snapshots.is_leader() {
        machine.keep_base_during_gap(base);
        // A snapshot can contain deletions that the store has not performed yet.
        let starts = machine.state().topics.all_queue_starts();
        store.continue_queues(&starts);
    }
    let lineage = machine.lineage();
    // A follower without a base receives one from its leader.
    if lineage.is_saved || lineage.base.is_none() {
        return Ok(());
    }
    match snapshots.save().await {
        Err(error) if error.kind() == ErrorKind::StorageFull || store.disk_full().is_some() => {
            tracing::error!(%error, "failed to write the metadata files; free some disk space");
            Ok(())
        }
        saved => saved
            .map_err(StartError::disk(snapshots.config().root_path(store::state_files::DIRECTORY))),
    }
}

fn snapshots(shared: &Shared, replica: &Replica) -> Snapshots {
    let applier = Applier { replica: replica.clone(), cursor: shared.cursor.clone() };
    Snapshots { applier, saved: shared.saved.clone() }
}

/// Creates the services of a role that begins at the current end of the log.
async fn new_context(
    runtime: &Runtime,
    shared: &Arc<Shared>,
    mut replica: Replica,
    changed_settings: KvTable,
) -> Result<Context, StartError> {
    replica.role_start = replica.store.appended().reached();
    let tables = Arc::new(Tables {
        replica: replica.clone(),
        log: replica.is_leader().then(|| StateLog::new(replica.clone(), runtime.tasks.clone())),
        are_new: std::mem::take(&mut *shared.is_new.lock()),
        later_names: LaterNames::new(replica.clone(), shared.clients.clone()),
        case_check: runtime.disk.ignores_case().then(Default::default),
    });
    let throttle = Arc::new(Throttle::new(replica.clone()));
    let filters = Arc::new(ActiveFilters::new(tables.clone(), shared.clients.clone()));
    let active = match tables.log.clone() {
        Some(log) => ActiveRole::Leader(Arc::new(
            new_leader(runtime, shared, &tables, &throttle, &filters, log).await?,
        )),
        None => ActiveRole::Follower(replica.config().peers.is_some().then(|| {
            let (latest, send_limiter) = (shared.latest.clone(), shared.send_limiter.clone());
            let pool = shared.forward_pool.clone();
            Arc::new(Upstream { replica: replica.clone(), latest, send_limiter, pool })
        })),
    };
    let servers = NameServers::new(runtime.rng.clone());
    let log_reports = LogReports::new(&replica);
    let accounts_confirmed = shared.access.as_ref().map(|access| access.confirmed.clone());
    let registrar =
        Arc::new(Registrar { tables: tables.clone(), servers, log_reports, accounts_confirmed });
    let settings = Settings { registrar: registrar.clone(), changed: changed_settings.into() };
    let (access, written) = (shared.access.clone(), shared.written_overrides.clone());
    let (clients, new_groups) = (shared.clients.clone(), shared.new_groups.clone());
    let may_lack_tail = shared.last_run.may_lack_tail().await;
    let rewinds = Rewinds::new(replica.clone(), tables.log.clone(), clients.clone(), may_lack_tail);
    Ok(Context {
        shared: shared.clone(),
        active,
        pulls: Pulls {
            tables: tables.clone(),
            clients: clients.clone(),
            new_groups,
            rewinds,
            filters,
        },
        diagnoses: Default::default(),
        tables,
        clients,
        throttle,
        registrar,
        reconciler: Reconciler {
            settings,
            access,
            written,
            reconciled: Stop::new(),
            proposals: Default::default(),
        },
        snapshots: snapshots(shared, &replica),
        successor: OnceLock::new(),
        replaced: Stop::new(),
    })
}

async fn new_leader(
    runtime: &Runtime,
    shared: &Shared,
    tables: &Arc<Tables>,
    throttle: &Arc<Throttle>,
    filters: &Arc<ActiveFilters>,
    log: Arc<StateLog>,
) -> Result<Leader, StartError> {
    let (window, mut deduplicator) =
        (Duration::from_millis(log.config().duplicate_window_ms), None);
    if !window.is_zero() {
        let loaded = Deduplicator::load(&log.store, &log.clock, &log.rng, window).await;
        deduplicator = Some(loaded.map_err(StartError::disk("commitlog"))?);
    }
    let writer =
        Arc::new(Writer { replica: tables.replica.clone(), deduplicator, is_sealed: false.into() });
    let (tables, writer, clients) =
        (|| tables.clone(), || writer.clone(), || shared.clients.clone());
    let transactions =
        Arc::new(Transactions::new(tables(), writer(), clients(), shared.access.clone()));
    let pops = Arc::new(Pops {
        tables: tables(),
        clients: clients(),
        log: log.clone(),
        writer: writer(),
        new_groups: shared.new_groups.clone(),
        history: Default::default(),
        filters: filters.clone(),
        cancellations: Default::default(),
        expiring: Default::default(),
        table: PopTable::new(log.machine.clone()),
        leader_since: log.clock.monotonic(),
    });
    log.set_pending_work(Arc::<Pops>::downgrade(&pops));
    let (limiter, recent) = (shared.send_limiter.clone(), RecentSendBacks::default());
    let sends = Sends {
        tables: tables(),
        writer: writer(),
        transactions: transactions.clone(),
        limiter,
        throttle: throttle.clone(),
    };
    let send_backs =
        Arc::new(SendBacks { tables: tables(), writer: writer(), pops: pops.clone(), recent });
    let dispatcher =
        Dispatcher::new(runtime.tasks.clone(), shared.access.clone(), send_backs.clone());
    let lease = Duration::from_millis(log.config().queue_lock_lease_ms);
    let promotions = log.ha.as_ref().map_or(0, Ha::promotions);
    let was_slave = log.ha.as_ref().is_some_and(Ha::was_slave);
    let queue_locks =
        Mutex::new(QueueLocks::new(lease, log.clock.monotonic(), promotions, was_slave));
    let decommission = Decommission::new(log.clone(), &sends, pops.clients.clone());
    Ok(Leader {
        log,
        sends: Arc::new(sends),
        transactions,
        pops,
        send_backs,
        transfers: Default::default(),
        dispatcher: Arc::new(dispatcher),
        queue_locks,
        decommission,
        originals: Default::default(),
    })
}

/// Checks that the state of a new leader describes a prefix of its log.
fn check_new_role(cx: &Context) {
    if !cx.is_leader() {
        return;
    }
    let (lineage, start) = (cx.machine.lineage(), cx.role_start);
    runtime::sim_assert!(
        start == cx.store.appended().reached(),
        "a new leader would not wait for all records of earlier leaders"
    );
    runtime::sim_assert!(lineage.base.is_some(), "a leader's state has no base");
    runtime::sim_assert!(lineage.position <= start, "a leader would skip its own state records");
    runtime::sim_assert!(
        cx.machine.applied.reached() <= start,
        "a leader's state is ahead of its log"
    );
    runtime::sim_assert!(
        !cx.store.is_truncation_pending(),
        "a leader's log is about to be truncated"
    );
    let redirected = &cx.machine.local.lock().redirected;
    runtime::sim_assert!(redirected.is_empty(), "a redirection outlived its role");
}
