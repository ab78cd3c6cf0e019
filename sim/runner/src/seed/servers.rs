//! Starting name servers and brokers on their nodes, and what their disks say before and after.

use std::time::Duration;

use broker::{Broker, BrokerConfig};
use ha::{Memory, Seat};
use invariants::disk::NodeDisk;
use invariants::history::{Standing, What};
use invariants::ledger::Fault;
use invariants::world::{Recovery, RecoveryEnd};
use namesrv::{Namesrv, NamesrvConfig};
use runtime::Clock;
use runtime::sync::{Either, Stop, race};
use sim::{Control, Life, Node};
use sim_capsule::Strike;
use store::{Store, StoreConfig, StoreHandles};
use tokio::sync::mpsc::UnboundedSender;

use super::availability::LastServed;
use super::config::NAMESRV_PORT;

/// What a slave leaves for its next start when its log has gone another way than its master's.
const CUT_PLAN: &str = "store/cut-to";
/// How often a broker that elects is asked for its round.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);
/// A look that comes later than this was held up by a pause.
const LATE_MAX: Duration = Duration::from_millis(100);

/// What a server is.
#[derive(Clone)]
pub(crate) enum Role {
    /// A name server.
    Namesrv,
    /// A broker.
    Broker(Box<BrokerConfig>),
}

/// A server and the node it lives on.
#[derive(Clone)]
pub(crate) struct Server {
    /// The node.
    pub(crate) node: Node,
    /// What runs there.
    pub(crate) role: Role,
    /// When it was last seen to lead a group with a quorum.
    pub(crate) served: LastServed,
}

impl Server {
    /// Returns a server that has not started yet.
    pub(crate) fn new(node: Node, role: Role) -> Self {
        Self { node, role, served: LastServed::default() }
    }
}

/// News of a server for whoever directs the run.
pub(crate) enum News {
    /// A start ended.
    Started {
        /// The node.
        node: Node,
        /// The incarnation that was started.
        incarnation: u64,
        /// How it ended: `Err` is what the server said when it refused.
        end: Result<(), String>,
        /// For a broker that refused to start on a disk that was there before.
        recovery: Option<Box<Recovery>>,
    },
    /// A broker's store recovered on a disk that was there before, and the process that will serve
    /// was started.
    Revived {
        /// The node.
        node: Node,
        /// What was seen.
        recovery: Box<Recovery>,
    },
    /// A broker was asked to stop and did.
    Stopped {
        /// The node.
        node: Node,
        /// The incarnation that stopped.
        incarnation: u64,
        /// Whether it said that all is stored.
        clean: bool,
    },
    /// A node was struck between two operations of its disk.
    Struck {
        /// The node.
        node: Node,
        /// What struck it.
        fault: Fault,
        /// The class of fault that it counts as.
        class: &'static str,
    },
    /// A broker reached the probe at which this fault was waiting.
    AtProbe {
        /// The node.
        node: Node,
        /// The fault to inject now.
        strike: Box<Strike>,
    },
    /// A broker takes the messages of its name from now on.
    Leads {
        /// The node.
        node: Node,
        /// Where its log ended when it began to.
        held_to: u64,
        /// The number of its epoch.
        round: u64,
    },
    /// Something was seen of a broker that belongs into the history.
    Seen(Box<What>),
    /// A broker has stopped, and starts again at once as what it has become.
    Changed {
        /// The node.
        node: Node,
        /// Whether all went well.
        clean: bool,
    },
    /// A broker is the slave of another one from now on.
    Follows {
        /// The node.
        node: Node,
    },
    /// A broker can store nothing more and must be started anew.
    Failed {
        /// The node.
        node: Node,
        /// The incarnation that failed.
        incarnation: u64,
    },
}

/// Whether a server begins as the master of a pair, by its configuration and what it remembers.
pub(crate) fn is_master(control: &Control, server: &Server) -> bool {
    let Role::Broker(config) = &server.role else { return false };
    if config.ha_listen.is_none() || config.peers.is_some() {
        return false;
    }
    let images = control.disk_image(&server.node);
    let memory = images.cache.get("store/replication.json");
    let memory: Option<Memory> = memory.and_then(|text| serde_json::from_slice(text).ok());
    match memory.and_then(|memory| memory.seat) {
        Some(seat) => seat == Seat::Master,
        None => config.role != broker::Role::Slave,
    }
}

/// Starts a server on its node, which runs nothing yet, and sends the news. Returns when the start
/// has ended, or the node has died. Every start of a broker is watched, or what one of them cut off
/// would be a riddle to the next; `twice` lets it recover once more without traffic. A broker that
/// serves stops when `stop` is raised.
pub(crate) async fn start(
    control: Control,
    server: Server,
    (twice, stop): (bool, Stop),
    to: UnboundedSender<News>,
) {
    let node = server.node.clone();
    match server.role {
        Role::Namesrv => start_namesrv(&control, node, to).await,
        Role::Broker(config) => {
            start_broker(&control, node, (*config, server.served), (twice, stop), to).await
        }
    }
}

async fn start_namesrv(control: &Control, node: Node, to: UnboundedSender<News>) {
    let runtime = control.runtime(&node);
    let listen = format!("{}:{NAMESRV_PORT}", node.ip());
    let incarnation = control.incarnation(&node);
    let (about, news) = (node.clone(), to);
    control.spawn_on(&node, async move {
        let config = NamesrvConfig { listen, ..NamesrvConfig::default() };
        let started = Namesrv::start(&runtime, config).await;
        let end = started.as_ref().map(|_| ()).map_err(ToString::to_string);
        // Nobody listens any more when the run is over.
        let _ = news.send(News::Started { node: about, incarnation, end, recovery: None });
        if started.is_ok() {
            std::future::pending::<()>().await;
        }
    });
}

async fn start_broker(
    control: &Control,
    node: Node,
    (config, served): (BrokerConfig, LastServed),
    (twice, stop): (bool, Stop),
    to: UnboundedSender<News>,
) {
    let before = control.disk_image(&node);
    let mut recovery = None;
    // A log that is to be cut is no log that a crash has shortened.
    let is_cut = before.cache.contains_key(CUT_PLAN);
    // A store alone does not know how much of such a log was ever acknowledged.
    let is_elected = config.peers.is_some();
    if !before.cache.keys().any(|path| path.starts_with("store/")) {
        for (path, text) in
            invariants::recovery::LEFT.into_iter().chain([invariants::retry::GROUPS])
        {
            let laid = control.lay_file(&node, path, text.as_bytes());
            laid.expect("the path is a constant below the root");
        }
    } else if !is_cut && !is_elected {
        let seen = watch_recovery(control, &node, &config.store, before, twice).await;
        let Some(seen) = seen else {
            return;
        };
        let seen = Box::new(seen);
        if let RecoveryEnd::Refused { error } = &seen.end {
            let (end, incarnation) = (Err(error.clone()), control.incarnation(&node));
            // Nobody listens any more when the run is over.
            let _ = to.send(News::Started { node, incarnation, end, recovery: Some(seen) });
            return;
        }
        recovery = Some(seen.clone());
        // Told before the broker is started: it answers clients before its start returns.
        let _ = to.send(News::Revived { node: node.clone(), recovery: seen });
    }
    let runtime = control.runtime(&node);
    let incarnation = control.incarnation(&node);
    let about = node.clone();
    // As `hotfire broker` does, if nobody kills it first.
    let in_order = control.stream(&format!("fault/failed/{node}/{incarnation}")).chance(0.5);
    let truth = control.clone();
    control.spawn_on(&node, async move {
        let mut started = Broker::start(&runtime, config.clone()).await;
        let end = started.as_ref().map(|_| ()).map_err(ToString::to_string);
        let recovery = end.as_ref().err().and_then(|error| {
            let mut recovery = recovery?;
            recovery.end = RecoveryEnd::Refused { error: error.clone() };
            Some(recovery)
        });
        // Nobody listens any more when the run is over.
        let _ = to.send(News::Started { node: about.clone(), incarnation, end, recovery });
        // As `hotfire broker` does: one that has become another one starts again.
        while let Ok(broker) = &started {
            let node = about.clone();
            let _ = match broker.copies() {
                Some(it) if !it.leads => to.send(News::Follows { node }),
                Some(it) if it.epoch > 0 => {
                    to.send(News::Leads { node, held_to: it.epoch_start, round: it.epoch })
                }
                _ => Ok(()),
            };
            let serves = || served.set(truth.now_true_ms());
            let watching = watch_member(broker, (&config, &about), &runtime.clock, (&to, serves));
            let ended = race(watching, race(broker.failed(), stop.stopped()));
            let Either::Left(()) = race(broker.changed(), ended).await else { break };
            // The start recovers what is left.
            let mut election = broker.election();
            let clean = broker.stop().await.is_ok();
            if !clean && let Some(election) = election.take() {
                election.shutdown(false).await;
            }
            let _ = to.send(News::Changed { node: about.clone(), clean });
            started = match election {
                Some(election) => Broker::start_in(&runtime, config.clone(), Some(election)).await,
                None => Broker::start(&runtime, config.clone()).await,
            };
            if started.is_err() {
                let _ = to.send(News::Failed { node: about.clone(), incarnation });
            }
        }
        if let Ok(broker) = started {
            let ended = race(broker.failed(), stop.stopped()).await;
            let news = match ended {
                Either::Left(_) => {
                    if in_order {
                        // That it does not end cleanly is no news.
                        let _ = broker.shutdown().await;
                    }
                    News::Failed { node: about, incarnation }
                }
                Either::Right(()) => {
                    let clean = broker.shutdown().await.is_ok();
                    News::Stopped { node: about, incarnation, clean }
                }
            };
            let _ = to.send(news);
            std::future::pending::<()>().await;
        }
    });
}

/// Tells how a broker that elects stands: at its start, in each new round, and when it first shows more in
/// that round or after a pause. Never returns.
async fn watch_member(
    broker: &Broker,
    (config, node): (&BrokerConfig, &Node),
    clock: &Clock,
    (to, serves): (&UnboundedSender<News>, impl Fn()),
) {
    let Some(peers) = &config.peers else { return std::future::pending().await };
    let name = &config.name;
    let tell = |what| drop(to.send(News::Seen(Box::new(what))));
    let (store, mut last, mut has_risen) = (broker.store(), None::<Standing>, false);
    while let Some(status) = broker.copies() {
        if status.leads && status.trouble.is_none() && status.replicas.iter().any(|it| it.in_sync) {
            serves();
        }
        let standing = Standing {
            round: status.epoch,
            start: status.epoch_start,
            leads: status.leads,
            is_preferred: peers.preferred == Some(peers.own),
            shown: store.visible().reached(),
            held: store.held().reached(),
        };
        let is_new = last.is_none_or(|last| last.round != standing.round);
        if is_new && last.is_some() && standing.leads {
            // It was elected again, and went on without a start.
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
        let more = store.visible().wait(if has_risen { u64::MAX } else { standing.shown + 1 });
        match race(more, clock.sleep(LOOK_INTERVAL)).await {
            Either::Left(Err(_closed)) => break,
            Either::Left(Ok(())) => {}
            // One that was paused takes in all that it has missed.
            Either::Right(()) => {
                has_risen &= clock.monotonic().since(looked) <= LOOK_INTERVAL + LATE_MAX
            }
        }
    }
    std::future::pending().await
}

/// Opens the store alone, without traffic, and `twice` once more after a kill, and takes the disk's
/// image each time. `None` when somebody else killed the node meanwhile.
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
    // Somebody else may have killed it in the moment between.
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
    let handles = StoreHandles { disk: runtime.disk, clock: runtime.clock, tasks: runtime.tasks };
    let opened = control.on(node, async move {
        let store = Store::open(handles, config).await.map_err(|error| error.to_string())?;
        // Queues hold again what the log holds only then.
        store.caught_up().await.map_err(|closed| closed.to_string())
    });
    opened.await
}

/// How long after its death a node is started again, at the least and at the most.
pub(crate) const DOWN: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(8));
