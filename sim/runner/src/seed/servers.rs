//! Starts name servers and brokers on their simulated nodes, and captures broker disks before and
//! after recovery.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use broker::{Broker, BrokerConfig, RunError, StartAttempt, StartError, Supervisor};
use ha::{AssignedRole, ReplicaState};
use invariants::disk::{DiskImage, NodeDisk};
use invariants::history::{Standing, What};
use invariants::ledger::Fault;
use invariants::world::{Recovery, RecoveryEnd};
use namesrv::{Namesrv, NamesrvConfig};
use runtime::Clock;
use runtime::sync::{Either, Mutex, Stop, race};
use sim::{Control, Life, Node};
use sim_capsule::Strike;
use store::{Store, StoreConfig, StoreHandles};
use tokio::sync::mpsc::UnboundedSender;

use super::availability::LastServed;
use super::config::NAMESRV_PORT;
use super::wholeness::Reports;

/// The file in which a slave whose log has diverged records where its next startup must truncate.
const CUT_PLAN: &str = "store/cut-to";
/// The interval at which a replica of an elected group is polled for its term.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);
/// A poll that is later than this was delayed by a process pause.
const LATE_MAX: Duration = Duration::from_millis(100);

/// The kind of a server.
#[derive(Clone)]
pub(crate) enum Role {
    /// A name server, with the cluster secret that it enforces.
    Namesrv(Option<broker::ClusterSecret>),
    /// A broker.
    Broker(Box<BrokerConfig>),
}

/// A server and the node that it runs on.
#[derive(Clone)]
pub(crate) struct Server {
    /// The node.
    pub(crate) node: Node,
    /// The kind of server that runs on the node.
    pub(crate) role: Role,
    /// The last time at which the server was seen leading a group with a quorum.
    pub(crate) served: LastServed,
    /// The changes of readiness that the director has not checked yet.
    pub(crate) reports: Reports,
    /// The name server that runs on the node, if any.
    pub(crate) namesrv: RunningNamesrv,
}

/// A reference to a name server, which does not outlive its process.
pub(crate) type RunningNamesrv = Arc<Mutex<Weak<Namesrv>>>;

impl Server {
    /// Returns a server that has not started yet.
    pub(crate) fn new(node: Node, role: Role) -> Self {
        let (served, reports, namesrv) = Default::default();
        Self { node, role, served, reports, namesrv }
    }
}

/// An event that a server reports to the task that directs the run.
pub(crate) enum News {
    /// A startup attempt finished.
    Started {
        /// The node.
        node: Node,
        /// The incarnation that was started.
        incarnation: u64,
        /// The result of the startup, with the server's error message if it failed.
        end: Result<(), String>,
        /// The observed recovery, if a broker failed to start on an existing store.
        recovery: Option<Box<Recovery>>,
    },
    /// A broker's existing store was recovered, and the broker is about to start.
    Revived {
        /// The node.
        node: Node,
        /// The observed recovery.
        recovery: Box<Recovery>,
    },
    /// A broker completed a requested shutdown.
    Stopped {
        /// The node.
        node: Node,
        /// The incarnation that stopped.
        incarnation: u64,
        /// Whether the shutdown was clean.
        clean: bool,
    },
    /// A fault was injected between two disk operations of a node.
    Struck {
        /// The node.
        node: Node,
        /// The injected fault.
        fault: Fault,
        /// The fault class under which it is counted.
        class: &'static str,
    },
    /// A broker reached the probe at which this fault was waiting.
    AtProbe {
        /// The node.
        node: Node,
        /// The fault to inject now.
        strike: Box<Strike>,
    },
    /// A broker became the master or leader.
    Leads {
        /// The node.
        node: Node,
        /// The end of the broker's log at the start of its epoch.
        held_to: u64,
        /// The number of the broker's epoch.
        round: u64,
    },
    /// The health or the log start of a group member has changed; see [`Server::reports`].
    Health,
    /// An observation of a broker that belongs in the history.
    Seen(Box<What>),
    /// A broker stopped because its role changed, and restarts immediately.
    Changed {
        /// The node.
        node: Node,
        /// Whether the shutdown was clean.
        clean: bool,
    },
    /// A broker changed its role or truncated its log without a restart.
    ChangedInPlace {
        /// The node.
        node: Node,
    },
    /// A broker became a slave or follower.
    Follows {
        /// The node.
        node: Node,
    },
    /// A broker's store failed, or its restart failed, so its process must be restarted.
    Failed {
        /// The node.
        node: Node,
        /// The incarnation that failed.
        incarnation: u64,
    },
}

/// Returns true if the server will start as the master of a pair, according to its configuration
/// and its persisted replication state.
pub(crate) fn is_master(control: &Control, server: &Server) -> bool {
    let Role::Broker(config) = &server.role else { return false };
    if config.ha_listen.is_none() || config.peers.is_some() {
        return false;
    }
    match replica_state(&control.disk_image(&server.node).cache).and_then(|state| state.seat) {
        Some(seat) => seat == AssignedRole::Master,
        None => config.role != broker::Role::Slave,
    }
}

/// Returns the replication state on a broker's disk, or `None` if it is missing or corrupt.
pub(crate) fn replica_state(image: &DiskImage) -> Option<ReplicaState> {
    serde_json::from_slice(image.get("store/replication.json")?).ok()
}

/// How often the runner recovers a store alone and inspects it before the broker starts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Inspections {
    /// The broker starts directly from its disk.
    None,
    Once,
    /// The second recovery must change nothing.
    Twice,
}

/// Starts a server on an idle node and reports its lifecycle as [`News`]. Returns once the startup
/// has begun or the node has died. A broker shuts down gracefully when `stop` is raised.
pub(crate) async fn start(
    control: Control,
    server: Server,
    (inspections, stop): (Inspections, Stop),
    to: UnboundedSender<News>,
) {
    let node = server.node.clone();
    match server.role {
        Role::Namesrv(secret) => start_namesrv(&control, node, (secret, server.namesrv), to).await,
        Role::Broker(config) => {
            start_broker(
                &control,
                node,
                (*config, server.served, server.reports, server.namesrv),
                (inspections, stop),
                to,
            )
            .await
        }
    }
}

fn namesrv_config(node: &Node, cluster_secret: Option<broker::ClusterSecret>) -> NamesrvConfig {
    let listen = format!("{}:{NAMESRV_PORT}", node.ip());
    NamesrvConfig { listen, cluster_secret, ..NamesrvConfig::default() }
}

async fn start_namesrv(
    control: &Control,
    node: Node,
    (cluster_secret, running): (Option<broker::ClusterSecret>, RunningNamesrv),
    to: UnboundedSender<News>,
) {
    let runtime = control.runtime(&node);
    let config = namesrv_config(&node, cluster_secret);
    let incarnation = control.incarnation(&node);
    let (about, news) = (node.clone(), to);
    control.spawn_on(&node, async move {
        let started = Namesrv::start(&runtime, config).await.map(Arc::new);
        *running.lock() = started.as_ref().map_or(Weak::new(), Arc::downgrade);
        let end = started.as_ref().map(|_| ()).map_err(ToString::to_string);
        // The receiver is gone once the run is over.
        let _ = news.send(News::Started { node: about, incarnation, end, recovery: None });
        if started.is_ok() {
            std::future::pending::<()>().await;
        }
    });
}

async fn start_broker(
    control: &Control,
    node: Node,
    (config, served, reports, running): (BrokerConfig, LastServed, Reports, RunningNamesrv),
    (inspections, stop): (Inspections, Stop),
    to: UnboundedSender<News>,
) {
    super::config::lay_credentials(control, &node, &config);
    let before = control.disk_image(&node);
    let mut recovery = None;
    // A planned truncation must not be mistaken for data loss in a crash.
    let is_cut = before.cache.contains_key(CUT_PLAN);
    // The store of an elected replica cannot determine by itself how much of its log was
    // acknowledged.
    let is_elected = config.peers.is_some();
    if !before.cache.keys().any(|path| path.starts_with("store/")) {
        for (path, text) in
            invariants::recovery::LEFT.into_iter().chain([invariants::retry::GROUPS])
        {
            let laid = control.lay_file(&node, path, text.as_bytes());
            laid.expect("the path is a constant below the root");
        }
    } else if !is_cut && !is_elected && inspections != Inspections::None {
        let twice = inspections == Inspections::Twice;
        let seen = watch_recovery(control, &node, &config.store, before, twice).await;
        let Some(seen) = seen else {
            return;
        };
        let seen = Box::new(seen);
        if let RecoveryEnd::Refused { error } = &seen.end {
            let (end, incarnation) = (Err(error.clone()), control.incarnation(&node));
            // The receiver is gone once the run is over.
            let _ = to.send(News::Started { node, incarnation, end, recovery: Some(seen) });
            return;
        }
        recovery = Some(seen.clone());
        // Report this first, because the broker serves clients before its startup returns.
        let _ = to.send(News::Revived { node: node.clone(), recovery: seen });
    }
    let runtime = control.runtime(&node);
    let incarnation = control.incarnation(&node);
    let shuts_down_on_failure =
        control.stream(&format!("fault/failed/{node}/{incarnation}")).chance(0.5);
    let reporter = Reporter {
        control: control.clone(),
        node: node.clone(),
        incarnation,
        clock: runtime.clock.clone(),
        config,
        served,
        reports,
        recovery,
        shuts_down_on_failure,
        reported_epoch: AtomicU64::new(0),
        has_restarted: AtomicBool::new(false),
        stop,
        to,
    };
    control.spawn_on(&node, async move {
        let node = reporter.node.clone();
        // Like `hotfire node`, the process starts its name server first, and stops it last.
        let own = namesrv_config(&node, reporter.config.cluster_secret.clone());
        let mut namesrv = None;
        if reporter.config.namesrv.contains(&own.listen) {
            match Namesrv::start(&runtime, own).await {
                Ok(started) => *running.lock() = Arc::downgrade(namesrv.insert(Arc::new(started))),
                Err(error) => {
                    let end = Err(error.to_string());
                    return reporter.send(News::Started { node, incarnation, end, recovery: None });
                }
            }
        }
        let result = Broker::run(&runtime, &reporter.config, &reporter).await;
        if let Some(namesrv) = namesrv.filter(|_| result.is_ok()) {
            namesrv.shutdown().await;
        }
        match result {
            Ok(()) => reporter.send(News::Stopped { node, incarnation, clean: true }),
            Err(RunError::Shutdown(_)) => {
                reporter.send(News::Stopped { node, incarnation, clean: false })
            }
            Err(RunError::Failed { .. }) => reporter.send(News::Failed { node, incarnation }),
            Err(RunError::Start(_)) if reporter.has_restarted.load(Ordering::Relaxed) => {
                reporter.send(News::Failed { node, incarnation })
            }
            // `Reporter::start` has already reported the error.
            Err(RunError::Start(_)) => {}
        }
    });
}

/// Supervises one incarnation of a broker and reports its lifecycle as [`News`].
struct Reporter {
    control: Control,
    node: Node,
    incarnation: u64,
    clock: Clock,
    config: BrokerConfig,
    served: LastServed,
    reports: Reports,
    /// The recovery that was observed before the first startup.
    recovery: Option<Box<Recovery>>,
    /// Whether a broker whose store has failed shuts down, as in production, or waits to be killed.
    shuts_down_on_failure: bool,
    /// The epoch of the last [`News::Leads`], or 0 if the broker has restarted or followed since.
    reported_epoch: AtomicU64,
    /// Whether a role change has required a restart.
    has_restarted: AtomicBool,
    stop: Stop,
    to: UnboundedSender<News>,
}

impl Reporter {
    fn send(&self, news: News) {
        // The receiver is gone once the run is over.
        let _ = self.to.send(news);
    }

    /// Reports whether the broker leads or follows.
    fn report_role(&self, broker: &Broker) {
        let (node, Some(status)) = (self.node.clone(), broker.copies()) else { return };
        let epoch = if status.leads { status.epoch } else { 0 };
        let reported = self.reported_epoch.swap(epoch, Ordering::Relaxed);
        if !status.leads {
            self.send(News::Follows { node });
        } else if epoch != reported && epoch > 0 {
            self.send(News::Leads { node, held_to: status.epoch_start, round: epoch });
        }
    }
}

impl Supervisor for Reporter {
    async fn stop_requested(&self) {
        self.stop.stopped().await;
    }

    async fn start(&self, attempt: StartAttempt<'_>) -> Result<Option<Broker>, StartError> {
        let is_restart = attempt.is_restart();
        let started = attempt.run().await;
        let (node, incarnation) = (self.node.clone(), self.incarnation);
        if !is_restart {
            let end = started.as_ref().map(|_| ()).map_err(ToString::to_string);
            let recovery = end.as_ref().err().and_then(|error| {
                let mut recovery = self.recovery.clone()?;
                recovery.end = RecoveryEnd::Refused { error: error.clone() };
                Some(recovery)
            });
            self.send(News::Started { node, incarnation, end, recovery });
        }
        let broker = started?;
        self.reported_epoch.store(0, Ordering::Relaxed);
        self.report_role(&broker);
        Ok(Some(broker))
    }

    fn role_changed(&self, broker: &Broker) {
        self.send(News::ChangedInPlace { node: self.node.clone() });
        self.report_role(broker);
    }

    async fn serving(&self, broker: &Broker) {
        let serves = || self.served.set(self.control.now_true_ms());
        watch_member(
            broker,
            (&self.config, &self.node),
            &self.clock,
            (&self.to, &self.reports, serves),
        )
        .await;
    }

    fn restarting(&self, clean: bool) {
        self.has_restarted.store(true, Ordering::Relaxed);
        self.send(News::Changed { node: self.node.clone(), clean });
    }

    async fn failed(&self, _reason: &str) {
        if !self.shuts_down_on_failure {
            self.send(News::Failed { node: self.node.clone(), incarnation: self.incarnation });
            std::future::pending::<()>().await;
        }
    }
}

/// Reports the state of an elected replica in each new role and term, and when its visible
/// offset first advances in a term or after a pause. Never returns.
async fn watch_member(
    broker: &Broker,
    (config, node): (&BrokerConfig, &Node),
    clock: &Clock,
    (to, reports, serves): (&UnboundedSender<News>, &Reports, impl Fn()),
) {
    let Some(peers) = &config.peers else { return std::future::pending().await };
    let name = &config.name;
    let tell = |what| drop(to.send(News::Seen(Box::new(what))));
    let (store, mut last, mut has_risen) = (broker.store(), None::<Standing>, false);
    let (mut reported, mut notified) = (None, None);
    while let Some(status) = broker.copies() {
        let (reason, start) = (broker.not_ready_reason(), store.min_offset().0);
        // The director collects the reports at least once a second, and at once if they concern health.
        let is_healthy = reason.as_deref().is_none_or(|it| it == ha::Ha::CATCHING_UP);
        if notified.replace((is_healthy, start)) != Some((is_healthy, start)) || !is_healthy {
            drop(to.send(News::Health));
        }
        let current = (reason.is_none(), start);
        if reported.replace(current) != Some(current) || reason.is_some() {
            reports.lock().push(reason.map_or(Ok(start..status.end), Err));
        }

        if status.leads && status.trouble.is_none() && status.replicas.iter().any(|it| it.in_sync) {
            serves();
        }
        let standing = Standing {
            round: status.epoch,
            start: status.epoch_start,
            leads: status.leads,
            is_preferred: peers.preferred == Some(peers.own),
            // An empty log shows nothing, wherever it starts.
            shown: Some(store.visible().reached())
                .filter(|to| *to > store.min_offset().0)
                .unwrap_or(0),
            held: store.held().reached(),
            follows_later_term: status.epoch < broker.newest_epoch(),
        };
        let is_new = last.is_none_or(|last| last.round != standing.round);
        if is_new && last.is_some_and(|last| last.leads) && standing.leads {
            // The leader was re-elected and continued in its role.
            tell(What::Led {
                broker: name.into(),
                node: node.name().into(),
                round: standing.round,
            });
        }
        if is_new || !has_risen && last.is_some_and(|last| last.shown != standing.shown) {
            tell(What::Stands { broker: name.into(), node: node.name().into(), standing });
            (last, has_risen) = (Some(standing), !is_new);
        }
        let looked = clock.monotonic();
        let more =
            store.visible().wait(if has_risen { u64::MAX } else { store.visible().reached() + 1 });
        match race(more, clock.sleep(LOOK_INTERVAL)).await {
            Either::Left(Err(_closed)) => break,
            Either::Left(Ok(())) => {}
            // After a pause, the replica catches up on everything that it missed, so report it
            // again.
            Either::Right(()) => {
                has_risen &= clock.monotonic().since(looked) <= LOOK_INTERVAL + LATE_MAX
            }
        }
    }
    std::future::pending().await
}

/// Opens the store without a broker and captures the disk image after recovery. If `twice` is set,
/// kills the node and repeats this. Returns `None` if a fault killed the node in the meantime.
async fn watch_recovery(
    control: &Control,
    node: &Node,
    config: &StoreConfig,
    before: sim::DiskImages,
    twice: bool,
) -> Option<Recovery> {
    let image = |control: &Control| NodeDisk::new(node.name(), control.disk_image(node).cache);
    let before = NodeDisk::new(node.name(), before.cache).on_device(before.durable);
    let first = open_alone(control, node, config.clone()).await?;
    // A fault may have killed the node right after recovery.
    if control.life(node) != Life::Running {
        return None;
    }
    let after = image(control);
    let end = match first {
        Ok(()) => RecoveryEnd::Started,
        Err(error) => RecoveryEnd::Refused { error },
    };
    if end != RecoveryEnd::Started {
        return Some(Recovery { end, before, after, again: None });
    }
    revive(control, node);
    let mut again = None;
    if twice {
        let second = open_alone(control, node, config.clone()).await?;
        if control.life(node) != Life::Running {
            return None;
        }
        again = second.is_ok().then(|| image(control));
        revive(control, node);
    }
    Some(Recovery { end, before, after, again })
}

fn revive(control: &Control, node: &Node) {
    control.kill(node);
    control.restart(node);
}

async fn open_alone(
    control: &Control,
    node: &Node,
    config: StoreConfig,
) -> Option<Result<(), String>> {
    let runtime = control.runtime(node);
    let note =
        format_args!("the runner opens the store without a broker, and then ends the process");
    control.note(node.name(), "inspection", [0, 0], note);
    let handles = StoreHandles { disk: runtime.disk, clock: runtime.clock, tasks: runtime.tasks };
    let opened = control.on(node, async move {
        let store = Store::open(handles, config).await.map_err(|error| error.to_string())?;
        // The queues match the log only once dispatch has caught up.
        store.caught_up().await.map_err(|closed| closed.to_string())
    });
    opened.await
}

/// The minimum and maximum time between a node's death and its restart.
pub(crate) const DOWN: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(8));
