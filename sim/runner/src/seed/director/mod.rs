//! Orchestrates a run: starts servers and clients, injects and undoes faults, and heals the
//! cluster.

mod acl_edits;
mod admission;
mod any_file;
mod branch;
mod files;
mod gateways;
mod groups;
mod manual;
mod operations;
mod routes;
mod targets;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use invariants::history::What;
use invariants::ledger::Fault;
use invariants::promise::Replication;
use runtime::Rng;
use runtime::sync::{Either, Stop, race};
use sim::{Control, DiskImages, Life, Node};
use sim_capsule::{CutOff, Strike, Target};
use tokio::sync::mpsc;
use workloads::scenario::NemesisKind;
use workloads::{Recorder, Stage, Workload};

use super::availability::{self, Served};
use super::gateways::GatewayNode;
use super::inject::CrashTrigger;
use super::observer::Observer;
use super::restored::Restore;
use super::servers::{self, DOWN, Inspections, News, Server};
use super::wholeness::Wholeness;
use super::{class, inject};

/// The master of each broker name on each name server, and when it was last seen, in ms of true time.
type Masters = BTreeMap<(Node, String), (String, u64)>;

/// How long a broker may accept messages before its startup call returns, in ms.
const START_MAX_MS: u64 = 3_000;
/// A duration longer than any run, in ms.
const FOREVER_MS: u64 = 1 << 40;

/// A workload client and the node that it runs on.
pub(crate) struct Client {
    /// The client's name.
    pub(crate) name: String,
    /// The node that the client runs on.
    pub(crate) node: Node,
    /// The workload that the client belongs to.
    pub(crate) workload: Arc<dyn Workload>,
    /// The client's index within its workload.
    pub(crate) index: usize,
}

/// The copy of one node's disk.
struct Backup {
    files: DiskImages,
    identities: BTreeMap<String, u64>,
    /// The true time of the copy.
    copied_ms: u64,
}

/// The state of multi-step faults that are in progress.
#[derive(Default)]
struct Operations {
    /// The accounts whose edit was lost with the history of its broker before it was replicated.
    lost_edits: Vec<String>,
    backups: BTreeMap<Node, Backup>,
    /// The time until which a member that was restored from a disk snapshot needs all of its peers.
    snapshot_until: Duration,
    /// The replicas of a group whose first replica still runs as a single broker.
    unconverted: Vec<Server>,
    /// Whether the shutdown of that broker has been requested.
    is_converting: bool,
    /// The path fragments of the files that each node has lost.
    lost_files: BTreeMap<String, Vec<String>>,
    /// The last file of each broker that was chosen from its listing.
    damaged_files: BTreeMap<Node, String>,
    /// See [`Director::has_shortened_a_queue`].
    has_shortened_a_queue: bool,
    /// The targets of the running actions that are not free.
    reservations: BTreeSet<Node>,
    /// The brokers that an operator keeps down.
    switched_off: BTreeSet<Node>,
    /// The configurations with which an operator has started brokers by mistake.
    wrong_configs: BTreeMap<Node, broker::BrokerConfig>,
}

/// A scheduled action.
enum Step {
    Strike(Strike),
    Undo(Strike),
    Start(Node),
    AddClient(Client),
}

/// Controls the nodes and faults of a run. The phases drive it.
pub(crate) struct Director {
    pub(crate) control: Control,
    pub(crate) observer: Observer,
    pub(crate) recorder: Recorder,
    pub(crate) namesrv: Vec<String>,
    /// Whether the brokers have access control enabled.
    pub(crate) has_accounts: bool,
    /// Whether a short retention can make a broker delete segments.
    pub(crate) has_retention: bool,
    /// Whether any retention or a full disk can delete the first messages of a queue.
    pub(crate) may_trim_queues: bool,
    /// Whether brokers restart without an inspection of their recovery.
    pub(crate) starts_directly: bool,
    /// Whether a fault is skipped if it would exceed the fault budget.
    pub(crate) keeps_budget: bool,
    /// Whether a graceful shutdown is skipped unless all servers are up, as in a rolling restart.
    pub(crate) is_rolling: bool,
    /// The maximum time between a node's death and its restart.
    pub(crate) downtime_max: Duration,
    /// The number of memory budgets that were measured.
    pub(crate) memory_checks: u64,
    /// The number of faults that hit a leader or master.
    pub(crate) leader_faults: u64,
    /// The number of set-aside messages that were readable at the end.
    pub(crate) kept_checks: u64,
    /// The number of reports of injected faults that were checked.
    pub(crate) chaos_checks: u64,
    /// The time from which no new fault or action begins. A branch can advance it.
    pub(crate) heals_at: Duration,
    /// Whether faults and actions are held back until the cluster has converged.
    pub(crate) is_converging: bool,
    /// Cancels the crashes that currently wait for their triggers.
    disarmed: Stop,
    /// The number of actions that have begun and not ended.
    pub(crate) running_actions: usize,
    /// Whether the second site is the active site.
    pub(crate) has_switched: bool,
    /// Signals producers to stop sending.
    pub(crate) quiet: Stop,
    /// Signals clients to shut down.
    pub(crate) leave: Stop,
    pub(crate) wholeness: Wholeness,
    /// The restores beside the running cluster, which are judged at the end.
    pub(crate) drills: Vec<Restore>,
    /// When an operator last read the status of the replica groups, in ms of true time.
    attended_ms: u64,
    servers: BTreeMap<Node, Server>,
    gateways: BTreeMap<Node, GatewayNode>,
    /// The clients on each node, usually one.
    clients: BTreeMap<Node, Vec<Client>>,
    /// The names of the clients that have finished their workload.
    finished: Arc<runtime::sync::Mutex<BTreeSet<String>>>,
    /// The servers that have completed startup.
    up: BTreeSet<Node>,
    /// Servers that stay partitioned after the heal. They are running but exempt from the final
    /// checks.
    isolated: BTreeSet<Node>,
    agenda: BTreeMap<(Duration, u64), Step>,
    /// The signal that requests a graceful shutdown of each running server.
    stops: BTreeMap<Node, Stop>,
    /// Crashes to inject during a node's next recovery.
    recovery_crashes: BTreeMap<Node, CrashTrigger>,
    /// The faults to repeat after a node's next startup.
    repetitions: BTreeMap<Node, Strike>,
    masters: Masters,
    probe_rounds: u32,
    /// Brokers whose last reported role is leader, and since when, in ms of true time.
    leading: BTreeMap<Node, u64>,
    /// Masters that were started but have not yet reported that they lead, and since when, in ms of
    /// true time.
    starting_masters: BTreeMap<Node, u64>,
    /// Former masters that follow a promoted slave which has not yet reported that it leads, and
    /// when they had started to lead.
    yielded: BTreeMap<Node, u64>,
    /// When each broker last reported that it is a follower.
    followed: BTreeMap<Node, u64>,
    /// The number of replicas that an operator has removed or is about to remove.
    removed_replicas: Arc<AtomicUsize>,
    /// Signals that fault injection has ended.
    healed: Stop,
    operations: Operations,
    /// When each replica group was first seen to serve, in ms of true time.
    first_served: BTreeMap<String, u64>,
    /// The first outage of a group that had a healthy quorum.
    outage: Option<String>,
    steps: u64,
    news: (mpsc::UnboundedSender<News>, mpsc::UnboundedReceiver<News>),
    /// The node that runs the director's background tasks, such as server startups.
    stagehand: Node,
    rng: Rng,
    /// The target of each injected fault, by its position in the plan.
    pub(crate) targets: BTreeMap<usize, Target>,
    /// The director's actions, for the failure report.
    pub(crate) log: Vec<String>,
}

impl Director {
    /// Creates a director without servers or clients.
    pub(crate) fn new(control: Control, observer: Observer, recorder: Recorder) -> Self {
        let stagehand = control.node("stagehand");
        let rng = control.stream("fault/director");
        Self {
            control,
            observer,
            recorder,
            namesrv: Vec::new(),
            has_accounts: false,
            has_retention: false,
            may_trim_queues: false,
            starts_directly: false,
            keeps_budget: false,
            is_rolling: false,
            memory_checks: 0,
            downtime_max: DOWN.1,
            leader_faults: 0,
            kept_checks: 0,
            chaos_checks: 0,
            heals_at: Duration::MAX,
            is_converging: false,
            disarmed: Stop::new(),
            running_actions: 0,
            has_switched: false,
            quiet: Stop::new(),
            leave: Stop::new(),
            wholeness: Wholeness::default(),
            drills: Vec::new(),
            attended_ms: 0,
            servers: BTreeMap::new(),
            gateways: BTreeMap::new(),
            clients: BTreeMap::new(),
            finished: Arc::default(),
            up: BTreeSet::new(),
            isolated: BTreeSet::new(),
            agenda: BTreeMap::new(),
            stops: BTreeMap::new(),
            recovery_crashes: BTreeMap::new(),
            repetitions: BTreeMap::new(),
            masters: BTreeMap::new(),
            probe_rounds: 0,
            leading: BTreeMap::new(),
            starting_masters: BTreeMap::new(),
            yielded: BTreeMap::new(),
            followed: BTreeMap::new(),
            removed_replicas: Arc::default(),
            healed: Stop::new(),
            operations: Operations::default(),
            first_served: BTreeMap::new(),
            outage: None,
            steps: 0,
            news: mpsc::unbounded_channel(),
            stagehand,
            rng,
            targets: BTreeMap::new(),
            log: Vec::new(),
        }
    }

    /// Adds a server and starts it.
    pub(crate) fn add_server(&mut self, server: Server) {
        let node = server.node.clone();
        self.servers.insert(node.clone(), server);
        self.start(&node);
    }

    /// Starts a client after `delay`, or at the heal if that is earlier.
    pub(crate) fn add_client_after(&mut self, client: Client, delay: Duration) {
        self.at(self.control.elapsed() + delay, Step::AddClient(client));
    }

    fn add_client(&mut self, client: Client) {
        let node = client.node.clone();
        if self.clients.contains_key(&node) {
            self.drive(&client);
            self.clients.entry(node).or_default().push(client);
        } else {
            self.clients.insert(node.clone(), vec![client]);
            self.start(&node);
        }
    }

    /// Starts a client's workload on its node.
    fn drive(&self, client: &Client) {
        let (name, finished) = (client.name.clone(), self.finished.clone());
        let stage = Stage { namesrv: self.namesrv_of(&name), ..self.stage(&client.node) };
        let drive = client.workload.drive(client.index, stage);
        self.control.spawn_on(&client.node, async move {
            drive.await;
            finished.lock().insert(name);
        });
    }

    /// Returns the servers, except those that stay partitioned.
    pub(crate) fn servers(&self) -> impl Iterator<Item = &Server> {
        self.servers.values().filter(|server| !self.isolated.contains(&server.node))
    }

    /// Returns true if every remaining server is up and no replica is removed from its group.
    pub(crate) fn all_up(&self) -> bool {
        self.removed_replicas.load(Ordering::Relaxed) == 0
            && self.servers.keys().all(|node| self.up.contains(node) && !self.is_draining(node))
    }

    /// Returns true if an operator's command has not completed.
    pub(crate) fn has_pending_command(&self) -> bool {
        self.removed_replicas.load(Ordering::Relaxed) > 0
    }

    /// Returns true if every server is up, and no fault has yet to be undone.
    pub(crate) fn is_fault_free(&self) -> bool {
        let is_pending = |step: &Step| matches!(step, Step::Undo(_) | Step::Start(_));
        self.all_up() && !self.agenda.values().any(is_pending)
    }

    /// Records a convergence and returns true, unless a fault has had an effect since `since_ms`.
    pub(crate) fn record_convergence(&mut self, since_ms: u64) -> bool {
        self.is_fault_free() && self.observer.record_convergence(since_ms)
    }

    /// Returns a number that no earlier round of probe messages has.
    pub(crate) fn next_probe_round(&mut self) -> u32 {
        self.probe_rounds += 1;
        self.probe_rounds - 1
    }

    /// Returns true if the current broker process on `node` was requested to shut down.
    fn is_draining(&self, node: &Node) -> bool {
        self.stops.get(node).is_some_and(Stop::is_stopped) && self.broker_of(node).is_some()
    }

    /// Returns the names of the running clients that have not finished their workload.
    pub(crate) fn busy(&self) -> Vec<String> {
        let finished = self.finished.lock();
        let living = self.clients.iter().filter(|(at, _)| self.control.life(at) == Life::Running);
        let names = living.flat_map(|(_, clients)| clients).map(|client| &client.name);
        names.filter(|name| !finished.contains(*name)).cloned().collect()
    }

    /// Schedules `strikes` relative to the current time, which is the start of the fault phase.
    pub(crate) fn plan(&mut self, strikes: &[Strike]) {
        let now = self.control.elapsed();
        self.arm_branches(strikes);
        for strike in strikes.iter().filter(|strike| strike.branch == 0) {
            self.at(now + strike.at, Step::Strike(strike.clone()));
        }
    }

    /// Executes scheduled actions until `done` returns true or `duration` has passed. Returns true
    /// in the first case.
    pub(crate) async fn run_for(
        &mut self,
        duration: Duration,
        done: impl Fn(&Self) -> bool,
    ) -> bool {
        let end = self.control.elapsed() + duration;
        loop {
            let pause = match self.advance(end, &done) {
                ControlFlow::Break(is_done) => return is_done,
                ControlFlow::Continue(pause) => pause,
            };
            let woken = race(self.news.1.recv(), self.control.sleep(pause)).await;
            self.wake(woken);
        }
    }

    /// Executes the steps that are due. Returns the result of [`Director::run_for`], or the time
    /// for which to wait for news.
    pub(crate) fn advance(
        &mut self,
        end: Duration,
        done: impl Fn(&Self) -> bool,
    ) -> ControlFlow<bool, Duration> {
        loop {
            self.record_possible_split_brain();
            self.sample_routes();
            self.observer.catch_up();
            self.check_availability();
            self.attend_stopped_groups();
            if done(self) {
                return ControlFlow::Break(true);
            }
            let now = self.control.elapsed();
            // Actions that are not yet due stay scheduled, for the heal or a later phase.
            if self.agenda.first_key_value().is_some_and(|((at, _), _)| *at <= now) {
                let (_, step) = self.agenda.pop_first().expect("the first entry was just checked");
                self.take(step);
                continue;
            }
            if end <= now {
                return ControlFlow::Break(false);
            }
            let next = self.agenda.first_key_value().map_or(end, |((at, _), _)| (*at).min(end));
            return ControlFlow::Continue(next.saturating_sub(now).min(Duration::from_secs(1)));
        }
    }

    pub(crate) fn poll_news(&mut self, context: &mut Context<'_>) -> Poll<Option<News>> {
        self.news.1.poll_recv(context)
    }

    /// Handles the news or the timeout that has ended a wait.
    pub(crate) fn wake(&mut self, woken: Either<Option<News>, ()>) {
        self.check_readiness();
        if let Either::Left(Some(news)) = woken {
            self.handle_news(news);
        }
    }

    /// Returns the first outage of a replica group that had a healthy quorum.
    pub(crate) fn outage(&self) -> Option<String> {
        self.outage.clone()
    }

    fn check_availability(&mut self) {
        let watch = self.observer.watch();
        let groups = watch.cluster().iter().filter(|(_, it)| it.replication == Replication::Raft);
        for (name, group) in groups {
            let is_member =
                |it: &&Server| group.copies.iter().any(|copy| copy.node == it.node.name());
            let last_ms = self.servers.values().filter(is_member).map(|it| it.served.get()).max();
            let Some(last_ms) = last_ms.filter(|ms| *ms > 0 && self.outage.is_none()) else {
                continue;
            };
            let first_ms = *self.first_served.entry(name.clone()).or_insert(last_ms);
            let now_ms = self.control.now_true_ms();
            let outage =
                availability::outage(group, Served { first_ms, last_ms }, watch.ledger(), now_ms);
            let at = self.control.elapsed().as_secs();
            self.outage = outage.map(|outage| format!("at {at} s, {name} had {outage}"));
        }
    }

    /// Ends all faults and restarts dead nodes. The nodes in `stay_dead` are killed permanently,
    /// and the partitions in `cut_off` are applied permanently.
    pub(crate) fn heal(&mut self, stay_dead: &[Node], cut_off: &[CutOff]) {
        for (_, step) in std::mem::take(&mut self.agenda) {
            match step {
                Step::Undo(strike) => inject::undo(&self.control, &strike),
                Step::AddClient(client) => self.add_client(client),
                Step::Strike(_) | Step::Start(_) => {}
            }
        }
        self.repetitions.clear();
        self.recovery_crashes.clear();
        self.healed.stop();
        sim::fault::partition::heal_all(&self.control);
        cut_off.iter().for_each(|cut| self.cut_off(cut));
        self.observer.catch_up();
        self.observer.healed();
        self.heal_gateways();
        let nodes: Vec<Node> = self.servers.keys().chain(self.clients.keys()).cloned().collect();
        for node in nodes {
            self.control.resume(&node);
            if stay_dead.contains(&node) {
                self.kill_permanently(&node);
            } else if matches!(self.control.life(&node), Life::Dead | Life::Dark) {
                self.start(&node);
            }
        }
    }

    /// Permanently partitions a node from all other nodes in one direction.
    fn cut_off(&mut self, cut: &CutOff) {
        let Some(node) = self.control.find(&cut.node) else { return };
        if self.broker_of(&node).is_some() {
            let fault = Fault::Network { what: "OneWay, permanent".into(), for_ms: FOREVER_MS };
            self.observer.fault(node.name(), fault);
        } else {
            self.observer.namesrv_partitioned();
            runtime::sometimes!("runner: a name server is not heard for ever", cut.hears);
            runtime::sometimes!("runner: a name server hears nobody for ever", !cut.hears);
        }
        self.isolated.insert(node.clone());
        self.log(&node, if cut.hears { "can no longer send" } else { "can no longer receive" });
        for other in self.control.nodes() {
            let (from, to) = if cut.hears { (&node, &other) } else { (&other, &node) };
            if from != to {
                sim::fault::partition::one_way(&self.control, from, to);
            }
        }
    }

    /// Kills a node permanently. It randomly uses a process kill, which peers notice, or a power
    /// failure, which they do not.
    fn kill_permanently(&mut self, node: &Node) {
        self.log(node, "stays dead");
        if self.rng.chance(0.5) {
            self.end(node, Fault::ProcessKill);
        } else if self.control.life(node) != Life::Dark {
            self.control.power_fail(node);
            self.observer.fault(node.name(), Fault::PowerLoss);
        }
        self.servers.remove(node);
        self.clients.remove(node);
    }

    fn at(&mut self, when: Duration, step: Step) {
        self.steps += 1;
        self.agenda.insert((when, self.steps), step);
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Strike(_) if self.is_converging => {}
            Step::Strike(strike) => self.strike(strike),
            Step::AddClient(client) => self.add_client(client),
            Step::Undo(strike) if strike.kind == NemesisKind::Restore => self.restore(&strike),
            Step::Undo(strike) => inject::undo(&self.control, &strike),
            // A node that was hit twice while down has two startups scheduled. The second would
            // kill the process without an entry in the fault log.
            Step::Start(node) if self.lives(&node) => {}
            Step::Start(node) if self.operations.switched_off.contains(&node) => {}
            Step::Start(node) if self.gateways.contains_key(&node) => self.restart_gateway(&node),
            Step::Start(node) => self.start(&node),
        }
    }

    /// Returns the broker in the replica group of `node` that most recently became leader and has
    /// not stepped down.
    pub(crate) fn leader_beside(&self, node: &str) -> Option<&Node> {
        let name = |at: &Node| self.broker_of(at).map(|(name, _)| name);
        let wanted = name(&self.control.find(node)?);
        let leaders = self.leading.iter().filter(|(at, _)| name(at) == wanted);
        leaders.max_by_key(|(_, since_ms)| **since_ms).map(|(leader, _)| leader)
    }

    fn strike(&mut self, mut strike: Strike) {
        if strike.kind == NemesisKind::Restore {
            return self.back_up(strike);
        }
        if let Some(leader) = self.leader_beside(&strike.node).filter(|_| strike.at_leader) {
            leader.name().clone_into(&mut strike.node);
        }
        let Some(node) = self.control.find(&strike.node) else { return };
        if self.gateways.contains_key(&node) {
            self.record_injection(&strike, &node, &[]);
            return self.strike_gateway(&node, strike);
        }
        if self.replaces_retired_replica(&node, &strike)
            || self.operations.switched_off.contains(&node)
        {
            return;
        }
        if self.keeps_budget && !self.fit_to_budget(&mut strike) {
            return;
        }
        if strike.kind == NemesisKind::BitRot && !strike.files.is_empty() {
            self.record_injection(&strike, &node, &[]);
            return self.corrupt_stopped(&node, &strike);
        }
        self.edit_accounts(&node);
        let Some(faults) = inject::apply(&self.control, &strike) else { return };
        if strike.kind == NemesisKind::Stop && !self.request_shutdown(&node) {
            return;
        }
        self.record_injection(&strike, &node, &faults);
        if let Some(class) = class::of_strike(&strike) {
            self.observer.count(&class);
        }
        self.leader_faults += u64::from(self.leader_beside(&strike.node) == Some(&node));
        self.log(&node, &format!("{:?}", strike.kind));
        match (inject::crash_trigger(&strike), strike.kind) {
            (
                Some(crash_trigger),
                NemesisKind::KillInRecovery | NemesisKind::PowerFailInRecovery,
            ) => {
                self.recovery_crashes.insert(node.clone(), crash_trigger);
            }
            (Some(crash_trigger), _) => self.crash_when_triggered(&node, crash_trigger),
            (None, _) => {}
        }
        match strike.kind {
            NemesisKind::Promote => self.promote_slave_of(&node),
            NemesisKind::RemoveMember => self.remove_for(&node, strike.lasts),
            NemesisKind::Transfer => self.transfer(&node, strike.place),
            NemesisKind::LoseFiles if strike.files == sim_capsule::ANY_FILE => {
                self.damage_any_file(&node, &strike)
            }
            NemesisKind::LoseFiles => self.lose_files(&node, &strike),
            NemesisKind::RestoreGroup => self.restore_group(&strike),
            NemesisKind::NearlyFullDisk if self.keeps_budget && !strike.whole_group => {
                self.observer.reserve_token(node.name(), strike.lasts)
            }
            NemesisKind::MisdirectedWrite if self.keeps_budget => {
                self.observer.reserve_token(node.name(), Duration::ZERO)
            }
            NemesisKind::Convert => self.convert(&strike),
            NemesisKind::AcceptLoss => self.lose_majority(&node, strike.lasts),
            NemesisKind::ChangeAddress => self.change_address(&node),
            NemesisKind::AtProbe => self.wait_at_probe(&strike),
            NemesisKind::WipeDisk | NemesisKind::ReplaceMachine => self.rejoin_as_slave(&node),
            _ => {}
        }
        let ends = |fault: &Fault| {
            matches!(fault, Fault::ProcessKill | Fault::PowerLoss | Fault::DiskLost)
        };
        if strike.kind == NemesisKind::Absence {
            self.ended_for(&node, strike.lasts);
        } else if faults.iter().any(ends) {
            self.ended(&node);
        }
        for fault in faults {
            self.observer.fault(node.name(), fault);
        }
        if matches!(strike.kind, NemesisKind::WipeDisk | NemesisKind::ReplaceMachine) {
            self.observer.replace_disk(node.name());
        }
        if strike.again_ms > 0 {
            self.repetitions.insert(node, strike.clone());
        }
        self.at(self.control.elapsed() + strike.lasts, Step::Undo(strike));
    }

    /// Requests a graceful shutdown. Returns false if the request is skipped.
    fn request_shutdown(&mut self, node: &Node) -> bool {
        if self.is_rolling && !self.all_up() {
            return false;
        }
        let Some(stop) = self.stops.get(node) else { return false };
        stop.stop();
        if self.lives(node) {
            self.observer.shutdown_requested(node.name());
            // A member gives up its leadership and its registration before it stops.
            if self.broker_of(node).is_some() && !self.has_static_role(node) {
                self.observer
                    .fault(node.name(), Fault::Network { what: "Transfer".to_owned(), for_ms: 0 });
            }
        }
        true
    }

    /// Records possible split brain. A returning master may accept messages alongside the promoted
    /// slave until the two connect.
    fn record_possible_split_brain(&mut self) {
        let name = |at: &Node| self.broker_of(at).map(|(name, _)| name);
        let has_other = |node: &Node| {
            self.leading.keys().any(|at| at != node && self.lives(at) && name(at) == name(node))
        };
        let doubtful = self.starting_masters.iter().filter(|(node, _)| has_other(node));
        let mut doubtful: Vec<_> =
            doubtful.map(|(node, since_ms)| (node.clone(), *since_ms)).collect();
        // Split brain is also possible if a slave was promoted while its master was alive.
        for (node, since_ms) in &self.leading {
            let is_later =
                |(at, at_ms): &(&Node, &u64)| name(at) == name(node) && *at_ms > since_ms;
            if let Some((_, later_ms)) = self.leading.iter().find(is_later)
                && self.up.contains(node)
                && self.has_static_role(node)
            {
                doubtful.push((node.clone(), later_ms.saturating_sub(START_MAX_MS)));
            }
        }
        for (node, both_since_ms) in doubtful {
            self.observer.doubt(node.name(), Fault::SteppedDown { both_since_ms });
        }
    }

    /// Records that a broker became a follower. If it was a leader, it has found another leader,
    /// which continues to lead.
    fn step_down(&mut self, node: &Node) {
        self.followed.insert(node.clone(), self.control.now_true_ms());
        self.starting_masters.remove(node);
        let Some(since_ms) = self.leading.remove(node) else { return };
        let name = |at: &Node| self.broker_of(at).map(|(name, _)| name);
        let other = self.leading.iter().find(|(at, _)| name(at) == name(node));
        let Some((other, other_since_ms)) = other.map(|(at, since_ms)| (at.clone(), *since_ms))
        else {
            if self.has_static_role(node) {
                self.yielded.insert(node.clone(), since_ms);
            }
            return;
        };
        // A promoted slave that was down until now has none of the messages that this broker
        // accepted in the meantime.
        let has_followed = self.followed.get(&other).is_some_and(|at_ms| *at_ms >= since_ms);
        let both_since_ms = if has_followed { since_ms.max(other_since_ms) } else { since_ms };
        // A broker accepts messages before its startup call returns, because that call waits for
        // registration with the name servers.
        let both_since_ms = both_since_ms.saturating_sub(START_MAX_MS);
        self.observer.fault(node.name(), Fault::SteppedDown { both_since_ms });
        // The remaining leader has all other messages that were acknowledged.
        self.observer.fault(other.name(), Fault::Leads { held_to: u64::MAX });
    }

    /// Returns true if `node` runs a broker that is not in an elected replica group.
    fn has_static_role(&self, node: &Node) -> bool {
        let role = self.servers.get(node).map(|server| &server.role);
        matches!(role, Some(servers::Role::Broker(config)) if config.peers.is_none())
    }

    /// Returns the broker name and address of the broker on `node`, if any.
    fn broker_of(&self, node: &Node) -> Option<(String, String)> {
        match &self.servers.get(node)?.role {
            servers::Role::Broker(config) => Some((config.name.clone(), config.listen.clone())),
            servers::Role::Namesrv(_) => None,
        }
    }

    /// Simulates an operator who promotes a slave if the failed broker on `node` was its master.
    pub(crate) fn promote_slave_of(&self, node: &Node) {
        let Some((name, gone)) = self.broker_of(node) else { return };
        let members = self.servers.keys().filter_map(|node| self.broker_of(node));
        let others = members.filter(|(other, listen)| *other == name && *listen != gone);
        let others: Vec<String> = others.map(|(_, listen)| listen).collect();
        let stage = self.stage(&self.stagehand);
        self.control.spawn_on(&self.stagehand, async move {
            let promoted = workloads::operator::promote(&stage, &others).await;
            runtime::sometimes!("runner: a slave was promoted", promoted.is_some());
        });
    }

    /// Simulates an operator who removes a replica from its group and adds it back after `lasts`.
    fn remove_for(&self, node: &Node, lasts: Duration) {
        let Some(servers::Role::Broker(config)) = self.servers.get(node).map(|it| &it.role) else {
            return;
        };
        let Some(peers) = &config.peers else { return };
        let member = (peers.own, peers.addresses.get(&peers.own).cloned().unwrap_or_default());
        let members = self.servers.keys().filter_map(|node| self.broker_of(node));
        let members = members.filter(|(name, _)| *name == config.name);
        let members: Vec<String> = members.map(|(_, listen)| listen).collect();
        let (stage, healed) = (self.stage(&self.stagehand), self.healed.clone());
        let (control, removed_replicas) = (self.control.clone(), self.removed_replicas.clone());
        removed_replicas.fetch_add(1, Ordering::Relaxed);
        self.control.spawn_on(&self.stagehand, async move {
            let back = async {
                race(healed.stopped(), control.sleep(lasts)).await;
            };
            let was_out =
                workloads::operator::leave_until(&stage, &members, member, (back, &healed)).await;
            runtime::sometimes!("runner: a member was removed and came back", was_out);
            removed_replicas.fetch_sub(1, Ordering::Relaxed);
        });
    }

    /// Marks a node as down and schedules its restart after a random downtime.
    fn ended(&mut self, node: &Node) {
        let down = self.draw_down();
        self.ended_for(node, down);
    }

    fn ended_for(&mut self, node: &Node, down: Duration) {
        self.up.remove(node);
        self.at(self.control.elapsed() + down, Step::Start(node.clone()));
    }

    fn draw_down(&self) -> Duration {
        let (least, most) = (DOWN.0, self.downtime_max);
        let span = (most - least).as_millis() as u64;
        least + Duration::from_millis(self.rng.below(span))
    }

    fn lives(&self, node: &Node) -> bool {
        matches!(self.control.life(node), Life::Running | Life::Paused)
    }

    /// Kills the process on `node`, if it is alive, and records `fault`.
    fn end(&mut self, node: &Node, fault: Fault) {
        if self.lives(node) {
            self.control.kill(node);
            self.observer.fault(node.name(), fault);
        }
        self.up.remove(node);
    }

    fn start(&mut self, node: &Node) {
        if !matches!(self.control.life(node), Life::Running) || self.up.contains(node) {
            self.control.restart(node);
        }
        // Record the startup now, because a broker serves requests while its startup call still
        // waits for registration. A failed startup is recorded as a kill.
        self.observer.fault(node.name(), Fault::Started);
        if let Some(mut again) = self.repetitions.remove(node) {
            let delay = Duration::from_millis(std::mem::take(&mut again.again_ms));
            (again.at_leader, again.index) = (false, None);
            self.at(self.control.elapsed() + delay, Step::Strike(again));
        }
        if let Some(server) = self.configured_server(node) {
            self.install_acl_file(node);
            if servers::is_master(&self.control, &server) {
                self.starting_masters.insert(node.clone(), self.control.now_true_ms());
            }
            let inspections = match self.rng.chance(0.5) {
                _ if self.starts_directly => Inspections::None,
                true => Inspections::Twice,
                false => Inspections::Once,
            };
            let stop = Stop::new();
            self.stops.insert(node.clone(), stop.clone());
            let (control, to) = (self.control.clone(), self.news.0.clone());
            let start = servers::start(control, server, (inspections, stop), to);
            let (control, target) = (self.control.clone(), node.clone());
            let incarnation = control.incarnation(node);
            self.control.spawn_on(&self.stagehand, async move {
                // An operator can restart a server twice in the same instant.
                if control.incarnation(&target) == incarnation {
                    start.await;
                }
            });
            if let Some(crash_trigger) = self.recovery_crashes.remove(node) {
                self.crash_when_triggered(node, crash_trigger);
            }
        } else if let Some(clients) = self.clients.get(node) {
            clients.iter().for_each(|client| self.drive(client));
        }
    }

    /// Crashes `node` in the background when the trigger's condition is met.
    fn crash_when_triggered(&self, node: &Node, crash_trigger: CrashTrigger) {
        let control = self.control.clone();
        let ends = ([self.healed.clone(), self.disarmed.clone()], self.news.0.clone());
        let crash = inject::crash_when_triggered(control, node.clone(), crash_trigger, ends);
        self.control.spawn_on(&self.stagehand, crash);
    }

    /// Cancels the crashes whose triggers have not occurred yet.
    pub(crate) fn disarm_crashes(&mut self) {
        std::mem::replace(&mut self.disarmed, Stop::new()).stop();
    }

    /// Returns the environment for a client on `node`.
    pub(crate) fn stage(&self, node: &Node) -> Stage {
        Stage {
            runtime: self.control.runtime(node),
            namesrv: self.namesrv.clone(),
            credentials: self.has_accounts.then(|| super::config::credentials(node.name())),
            has_retention: self.has_retention,
            may_trim_queues: self.may_trim_queues,
            recorder: self.recorder.held_by(node.name()),
            incarnation: self.control.incarnation(node) as u32 - 1,
            quiet: self.quiet.clone(),
            leave: self.leave.clone(),
        }
    }

    fn handle_news(&mut self, news: News) {
        self.record_possible_split_brain();
        match news {
            News::Started { node, incarnation, end, recovery } => {
                if let Some(recovery) = recovery {
                    self.observer.recovered(&recovery);
                }
                if self.control.incarnation(&node) != incarnation {
                    return;
                }
                match end {
                    Ok(()) => {
                        self.observer.completed_startup(node.name());
                        if !self.observer.has_peers(node.name()) {
                            self.watch_leader(&node);
                        }
                        self.up.insert(node);
                    }
                    Err(error) => {
                        self.log(&node, &format!("failed to start: {error}"));
                        let cause = "a member failed to start while another lacked data";
                        self.observer.charge_as(node.name(), &Fault::GaveUp, cause);
                        self.end(&node, Fault::ProcessKill);
                        self.replace_refused_store(&node, &error);
                        self.remove_refused_table(&node, &error);
                        self.ended(&node);
                    }
                }
            }
            News::Revived { node, recovery } => {
                self.log(&node, "had its store inspected by the runner; the broker starts now");
                self.observer.recovered(&recovery);
                self.observer.fault(node.name(), Fault::Started);
            }
            News::Leads { node, held_to, round } => {
                self.log(&node, "became leader");
                self.watch_leader(&node);
                if let Some((broker, _)) = self.broker_of(&node) {
                    self.recorder.record(What::Led { broker, node: node.name().to_owned(), round });
                }
                self.observer.fault(node.name(), Fault::Leads { held_to });
                if self.has_static_role(&node) && self.observer.watch().beyond_budget().is_none() {
                    self.observer.became_master(&node);
                }
                self.starting_masters.remove(&node);
                // A leader that restarts and still leads keeps its original start time.
                self.leading.entry(node.clone()).or_insert(self.control.now_true_ms());
                self.yielded.remove(&node);
                for (old, since_ms) in std::mem::take(&mut self.yielded) {
                    self.leading.insert(old.clone(), since_ms);
                    self.step_down(&old);
                }
            }
            News::AtProbe { node, strike } => self.strike_at_probe(&node, *strike),
            News::Health => {}
            News::Seen(mut what) => {
                // A member keeps its log when an operator gives it a wrong name.
                if let What::Stands { broker, node, .. } | What::Led { broker, node, .. } =
                    &mut *what
                    && let Some((name, _)) = self.broker_of(&self.control.node(node))
                {
                    *broker = name;
                }
                self.recorder.record(*what);
            }
            News::Changed { node, clean } => {
                if clean {
                    self.observer.fault(node.name(), Fault::Stopped);
                    self.observer.fault(node.name(), Fault::Started);
                }
            }
            News::ChangedInPlace { node } => self.observer.fault(node.name(), Fault::RoleChanged),
            News::Follows { node } => self.step_down(&node),
            News::Failed { node, incarnation } => {
                if self.control.incarnation(&node) == incarnation {
                    self.log(&node, "failed and will be restarted");
                    self.observer.fault(node.name(), Fault::GaveUp);
                    self.end(&node, Fault::ProcessKill);
                    self.ended(&node);
                }
            }
            News::Stopped { node, incarnation, clean } => {
                if self.control.incarnation(&node) == incarnation {
                    self.log(
                        &node,
                        if clean { "shut down gracefully" } else { "shut down uncleanly" },
                    );
                    let fault = if clean { Fault::Stopped } else { Fault::ProcessKill };
                    self.end(&node, fault);
                    self.ended(&node);
                    self.finish_conversion(&node);
                }
            }
            News::Struck { node, fault, class } => {
                self.log(&node, &format!("crashed between two disk operations: {fault:?}"));
                self.observer.count(class);
                self.observer.fault(node.name(), fault);
                self.ended(&node);
            }
        }
    }

    /// Adds an action to the trace and to the failure report.
    pub(crate) fn log(&mut self, node: &Node, what: &str) {
        self.control.note(node.name(), "log", [0, 0], format_args!("{what}"));
        let at = self.control.elapsed().as_secs_f64();
        self.log.push(format!("{at:>9.3} s  {:<12} {what}", node.name()));
    }
}
