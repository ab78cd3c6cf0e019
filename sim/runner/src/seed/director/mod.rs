//! Directs a run: starts servers and clients, strikes, undoes, heals.

mod operations;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use invariants::history::What;
use invariants::ledger::Fault;
use invariants::promise::Replication;
use runtime::Rng;
use runtime::sync::{Either, Stop, race};
use sim::{Control, DiskImages, Life, Node};
use sim_capsule::{CutOff, Strike};
use tokio::sync::mpsc;
use workloads::scenario::NemesisKind;
use workloads::{Recorder, Stage, Workload};

use super::availability::{self, Served};
use super::observer::Observer;
use super::servers::{self, DOWN, News, Server};
use super::strike::Ambush;
use super::{class, strike};

/// How long a broker may take messages before its start returns, in ms.
const START_MAX_MS: u64 = 3_000;
/// Longer than any run, in ms.
const FOR_EVER_MS: u64 = 1 << 40;

/// A client of a workload and the node it lives on.
pub(crate) struct Client {
    /// Its name.
    pub(crate) name: String,
    /// The node.
    pub(crate) node: Node,
    /// Its workload.
    pub(crate) workload: Arc<dyn Workload>,
    /// Its index there.
    pub(crate) index: usize,
}

/// The state of the operations in progress.
#[derive(Default)]
struct Operations {
    backups: BTreeMap<Node, DiskImages>,
    /// The members of a group whose first member still runs as a single broker.
    unconverted: Vec<Server>,
    /// Whether the shutdown of that broker has been requested.
    is_converting: bool,
}

/// What comes next.
enum Step {
    Strike(Strike),
    Undo(Strike),
    Start(Node),
}

/// Everything that a run needs besides its phases.
pub(crate) struct Director {
    pub(crate) control: Control,
    pub(crate) observer: Observer,
    pub(crate) recorder: Recorder,
    pub(crate) namesrv: Vec<String>,
    /// Whether brokers serve only whom they know.
    pub(crate) has_accounts: bool,
    /// Raised when nothing new shall be sent.
    pub(crate) quiet: Stop,
    /// Raised when clients shall leave.
    pub(crate) leave: Stop,
    servers: BTreeMap<Node, Server>,
    /// By node: mostly one each.
    clients: BTreeMap<Node, Vec<Client>>,
    /// Clients that have done their part, by name.
    finished: Arc<std::sync::Mutex<BTreeSet<String>>>,
    /// Servers that are up.
    up: BTreeSet<Node>,
    /// Brokers that stay cut off: they run, and owe nothing.
    isolated: BTreeSet<Node>,
    agenda: BTreeMap<(Duration, u64), Step>,
    /// How a server that runs is asked to stop.
    stops: BTreeMap<Node, Stop>,
    /// Who is struck again while it recovers.
    doomed: BTreeMap<Node, Ambush>,
    /// Brokers that said that they lead, and not since that they follow; since when, in ms of true time.
    leading: BTreeMap<Node, u64>,
    /// Masters that were started and have not said yet that they lead; since when, in ms of true time.
    beginning: BTreeMap<Node, u64>,
    /// Masters that follow a promoted slave which has not said yet that it leads; since when they had led.
    yielded: BTreeMap<Node, u64>,
    /// When a broker said last that it follows.
    followed: BTreeMap<Node, u64>,
    /// How many members an operator has taken out or is about to.
    away: Arc<AtomicUsize>,
    /// Raised when nothing strikes any more.
    healed: Stop,
    operations: Operations,
    /// When each DLedger group was first seen to serve, in ms of true time.
    first_served: BTreeMap<String, u64>,
    /// The first outage of a group that had a healthy quorum.
    outage: Option<String>,
    steps: u64,
    news: (mpsc::UnboundedSender<News>, mpsc::UnboundedReceiver<News>),
    /// The node on which starts are carried out.
    stagehand: Node,
    rng: Rng,
    /// What was done, for the report.
    pub(crate) log: Vec<String>,
}

impl Director {
    /// A director with nobody to direct yet.
    pub(crate) fn new(control: Control, observer: Observer, recorder: Recorder) -> Self {
        let stagehand = control.node("stagehand");
        let rng = control.stream("fault/director");
        Self {
            control,
            observer,
            recorder,
            namesrv: Vec::new(),
            has_accounts: false,
            quiet: Stop::new(),
            leave: Stop::new(),
            servers: BTreeMap::new(),
            clients: BTreeMap::new(),
            finished: Arc::default(),
            up: BTreeSet::new(),
            isolated: BTreeSet::new(),
            agenda: BTreeMap::new(),
            stops: BTreeMap::new(),
            doomed: BTreeMap::new(),
            leading: BTreeMap::new(),
            beginning: BTreeMap::new(),
            yielded: BTreeMap::new(),
            followed: BTreeMap::new(),
            away: Arc::default(),
            healed: Stop::new(),
            operations: Operations::default(),
            first_served: BTreeMap::new(),
            outage: None,
            steps: 0,
            news: mpsc::unbounded_channel(),
            stagehand,
            rng,
            log: Vec::new(),
        }
    }

    /// Adds a server and starts it.
    pub(crate) fn add_server(&mut self, server: Server) {
        let node = server.node.clone();
        self.servers.insert(node.clone(), server);
        self.start(&node);
    }

    /// Adds a client and starts it.
    pub(crate) fn add_client(&mut self, client: Client) {
        let node = client.node.clone();
        if self.clients.contains_key(&node) {
            self.drive(&client);
            self.clients.entry(node).or_default().push(client);
        } else {
            self.clients.insert(node.clone(), vec![client]);
            self.start(&node);
        }
    }

    /// Lets a client do its part from the beginning.
    fn drive(&self, client: &Client) {
        let (name, finished) = (client.name.clone(), self.finished.clone());
        let drive = client.workload.drive(client.index, self.stage(&client.node));
        self.control.spawn_on(&client.node, async move {
            drive.await;
            finished.lock().unwrap_or_else(std::sync::PoisonError::into_inner).insert(name);
        });
    }

    /// The servers, but for brokers that stay cut off.
    pub(crate) fn servers(&self) -> impl Iterator<Item = &Server> {
        self.servers.values().filter(|server| !self.isolated.contains(&server.node))
    }

    /// Whether all servers that live are up, and belong to their name.
    pub(crate) fn all_up(&self) -> bool {
        self.away.load(Ordering::Relaxed) == 0
            && self.servers.keys().all(|node| self.up.contains(node))
    }

    /// The living clients that have not done their part.
    pub(crate) fn busy(&self) -> Vec<String> {
        let finished = self.finished.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        let living = self.clients.iter().filter(|(at, _)| self.control.life(at) == Life::Running);
        let names = living.flat_map(|(_, clients)| clients).map(|client| &client.name);
        names.filter(|name| !finished.contains(*name)).cloned().collect()
    }

    /// Puts the strikes of a fault phase that begins now on the agenda.
    pub(crate) fn plan(&mut self, strikes: &[Strike]) {
        let now = self.control.elapsed();
        for strike in strikes {
            self.at(now + strike.at, Step::Strike(strike.clone()));
        }
    }

    /// Lets the run go on for `duration`, doing what is on the agenda, or until `done`.
    pub(crate) async fn go_on(&mut self, duration: Duration, done: impl Fn(&Self) -> bool) -> bool {
        let end = self.control.elapsed() + duration;
        loop {
            self.note_doubts();
            self.observer.catch_up();
            self.check_availability();
            if done(self) {
                return true;
            }
            let now = self.control.elapsed();
            // What is still due stays on the agenda: the heal undoes it, or a later phase does it.
            if self.agenda.first_key_value().is_some_and(|((at, _), _)| *at <= now) {
                let (_, step) = self.agenda.pop_first().expect("it was seen");
                self.take(step);
                continue;
            }
            if end <= now {
                return false;
            }
            let next = self.agenda.first_key_value().map_or(end, |((at, _), _)| (*at).min(end));
            let pause = next.saturating_sub(now).min(Duration::from_secs(1));
            match race(self.news.1.recv(), self.control.sleep(pause)).await {
                Either::Left(Some(news)) => self.hear(news),
                Either::Left(None) | Either::Right(()) => {}
            }
        }
    }

    /// Returns the first outage of a DLedger group that had a healthy quorum.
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

    /// Ends all faults and starts whoever is dead, except those who stay dead for ever, and the
    /// cuts that stay.
    pub(crate) fn heal(&mut self, stay_dead: &[Node], cut_off: &[CutOff]) {
        for (_, step) in std::mem::take(&mut self.agenda) {
            if let Step::Undo(strike) = step {
                strike::undo(&self.control, &strike);
            }
        }
        self.doomed.clear();
        self.healed.stop();
        sim::fault::partition::heal_all(&self.control);
        cut_off.iter().for_each(|cut| self.cut_off(cut));
        self.observer.catch_up();
        self.observer.healed();
        let nodes: Vec<Node> = self.servers.keys().chain(self.clients.keys()).cloned().collect();
        for node in nodes {
            self.control.resume(&node);
            if stay_dead.contains(&node) {
                self.bury(&node);
            } else if matches!(self.control.life(&node), Life::Dead | Life::Dark) {
                self.start(&node);
            }
        }
    }

    /// A node stays cut off from everybody for ever, in one direction.
    fn cut_off(&mut self, cut: &CutOff) {
        let Some(node) = self.control.find(&cut.node) else { return };
        if self.broker_of(&node).is_some() {
            let fault = Fault::Network { what: "OneWay for ever".into(), for_ms: FOR_EVER_MS };
            self.observer.fault(node.name(), fault);
            self.isolated.insert(node.clone());
        } else {
            runtime::sometimes!("runner: a name server is not heard for ever", cut.hears);
            runtime::sometimes!("runner: a name server hears nobody for ever", !cut.hears);
        }
        self.log(&node, if cut.hears { "is heard no more" } else { "hears nobody any more" });
        for other in self.control.nodes() {
            let (from, to) = if cut.hears { (&node, &other) } else { (&other, &node) };
            if from != to {
                sim::fault::partition::one_way(&self.control, from, to);
            }
        }
    }

    /// A node is dead for ever: its process alone, or the whole machine, so that its peers hear of
    /// it or never do.
    fn bury(&mut self, node: &Node) {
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
            Step::Strike(strike) => self.strike(strike),
            Step::Undo(strike) if strike.kind == NemesisKind::Restore => self.restore(&strike),
            Step::Undo(strike) => strike::undo(&self.control, &strike),
            // One that was struck twice while it was down is up since the first of its starts.
            // Another would be a kill that no ledger knows.
            Step::Start(node) if self.lives(&node) => {}
            Step::Start(node) => self.start(&node),
        }
    }

    /// Who began last to lead the broker name of that node, and has not stepped down.
    fn leader_beside(&self, node: &str) -> Option<&Node> {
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
        let Some(faults) = strike::apply(&self.control, &strike) else { return };
        if strike.kind == NemesisKind::Stop {
            let Some(stop) = self.stops.get(&node) else { return };
            stop.stop();
        }
        if let Some(class) = class::of_strike(&strike) {
            self.observer.count(&class);
        }
        self.log(&node, &format!("{:?}", strike.kind));
        match (strike::ambush(&strike), strike.kind) {
            (Some(ambush), NemesisKind::KillInRecovery | NemesisKind::PowerFailInRecovery) => {
                self.doomed.insert(node.clone(), ambush);
            }
            (Some(ambush), _) => self.lie_in_ambush(&node, ambush),
            (None, _) => {}
        }
        match strike.kind {
            NemesisKind::Promote => self.promote_below(&node),
            NemesisKind::RemoveMember => self.remove_for(&node, strike.lasts),
            NemesisKind::Convert => self.convert(&strike),
            NemesisKind::AtProbe => self.wait_at_probe(&strike),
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
        self.at(self.control.elapsed() + strike.lasts, Step::Undo(strike));
        for fault in faults {
            self.observer.fault(node.name(), fault);
        }
    }

    /// A master that comes back may take messages beside the one that was promoted, until the two meet.
    fn note_doubts(&mut self) {
        let name = |at: &Node| self.broker_of(at).map(|(name, _)| name);
        let has_other = |node: &Node| {
            self.leading.keys().any(|at| at != node && self.lives(at) && name(at) == name(node))
        };
        let doubtful = self.beginning.iter().filter(|(node, _)| has_other(node));
        let mut doubtful: Vec<_> =
            doubtful.map(|(node, since_ms)| (node.clone(), *since_ms)).collect();
        // So may one whose slave was promoted while it lived.
        for (node, since_ms) in &self.leading {
            let is_later =
                |(at, at_ms): &(&Node, &u64)| name(at) == name(node) && *at_ms > since_ms;
            if let Some((_, later_ms)) = self.leading.iter().find(is_later)
                && self.up.contains(node)
                && self.is_of_a_pair(node)
            {
                doubtful.push((node.clone(), later_ms.saturating_sub(START_MAX_MS)));
            }
        }
        for (node, both_since_ms) in doubtful {
            self.observer.doubt(node.name(), Fault::SteppedDown { both_since_ms });
        }
    }

    /// A broker follows from now on. If it led before, it has met another one that leads, too, and that
    /// one goes on.
    fn step_down(&mut self, node: &Node) {
        self.followed.insert(node.clone(), self.control.now_true_ms());
        self.beginning.remove(node);
        let Some(since_ms) = self.leading.remove(node) else { return };
        let name = |at: &Node| self.broker_of(at).map(|(name, _)| name);
        let other = self.leading.iter().find(|(at, _)| name(at) == name(node));
        let Some((other, other_since_ms)) = other.map(|(at, since_ms)| (at.clone(), *since_ms))
        else {
            if self.is_of_a_pair(node) {
                self.yielded.insert(node.clone(), since_ms);
            }
            return;
        };
        // One that was promoted and was down until now has nothing of what this one took meanwhile.
        let has_followed = self.followed.get(&other).is_some_and(|at_ms| *at_ms >= since_ms);
        let both_since_ms = if has_followed { since_ms.max(other_since_ms) } else { since_ms };
        // A start returns when name servers know the broker; it takes messages before.
        let both_since_ms = both_since_ms.saturating_sub(START_MAX_MS);
        self.observer.fault(node.name(), Fault::SteppedDown { both_since_ms });
        // Whatever else it was answered for, it has.
        self.observer.fault(other.name(), Fault::Leads { held_to: u64::MAX });
    }

    /// Whether it is a broker that does not elect.
    fn is_of_a_pair(&self, node: &Node) -> bool {
        let role = self.servers.get(node).map(|server| &server.role);
        matches!(role, Some(servers::Role::Broker(config)) if config.peers.is_none())
    }

    /// The broker name and the address of a node that runs a broker.
    fn broker_of(&self, node: &Node) -> Option<(String, String)> {
        match &self.servers.get(node)?.role {
            servers::Role::Broker(config) => Some((config.name.clone(), config.listen.clone())),
            servers::Role::Namesrv => None,
        }
    }

    /// An operator sees that this broker is gone, and replaces it if it was the master of its name.
    fn promote_below(&self, node: &Node) {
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

    /// An operator takes a member out of those that elect their leader, and in again after a while.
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
        let (control, away) = (self.control.clone(), self.away.clone());
        away.fetch_add(1, Ordering::Relaxed);
        self.control.spawn_on(&self.stagehand, async move {
            let back = async {
                race(healed.stopped(), control.sleep(lasts)).await;
            };
            let was_out =
                workloads::operator::leave_until(&stage, &members, member, (back, &healed)).await;
            runtime::sometimes!("runner: a member was removed and came back", was_out);
            away.fetch_sub(1, Ordering::Relaxed);
        });
    }

    /// A node has ended and is started anew after a while.
    fn ended(&mut self, node: &Node) {
        let down = self.draw_down();
        self.ended_for(node, down);
    }

    fn ended_for(&mut self, node: &Node, down: Duration) {
        self.up.remove(node);
        self.at(self.control.elapsed() + down, Step::Start(node.clone()));
    }

    fn draw_down(&self) -> Duration {
        let (least, most) = DOWN;
        let span = (most - least).as_millis() as u64;
        least + Duration::from_millis(self.rng.below(span))
    }

    fn lives(&self, node: &Node) -> bool {
        matches!(self.control.life(node), Life::Running | Life::Paused)
    }

    /// Kills a node now, if it lives.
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
        // Noted now and not when it serves: a broker answers before its start returns, because it
        // waits for its registration then. A start that fails is noted as a kill.
        self.observer.fault(node.name(), Fault::Started);
        if let Some(server) = self.servers.get(node).cloned() {
            if servers::is_master(&self.control, &server) {
                self.beginning.insert(node.clone(), self.control.now_true_ms());
            }
            let twice = self.rng.chance(0.5);
            let stop = Stop::new();
            self.stops.insert(node.clone(), stop.clone());
            let (control, to) = (self.control.clone(), self.news.0.clone());
            let start = servers::start(control, server, (twice, stop), to);
            self.control.spawn_on(&self.stagehand, start);
            if let Some(ambush) = self.doomed.remove(node) {
                self.lie_in_ambush(node, ambush);
            }
        } else if let Some(clients) = self.clients.get(node) {
            clients.iter().for_each(|client| self.drive(client));
        }
    }

    /// Strikes a node in the midst of its work.
    fn lie_in_ambush(&self, node: &Node, ambush: Ambush) {
        let (control, ends) = (self.control.clone(), (self.healed.clone(), self.news.0.clone()));
        let crash = strike::lie_in_ambush(control, node.clone(), ambush, ends);
        self.control.spawn_on(&self.stagehand, crash);
    }

    /// The stage for a client on that node.
    pub(crate) fn stage(&self, node: &Node) -> Stage {
        Stage {
            runtime: self.control.runtime(node),
            namesrv: self.namesrv.clone(),
            credentials: self.has_accounts.then(|| super::config::credentials(node.name())),
            recorder: self.recorder.held_by(node.name()),
            incarnation: self.control.incarnation(node) as u32 - 1,
            quiet: self.quiet.clone(),
            leave: self.leave.clone(),
        }
    }

    fn hear(&mut self, news: News) {
        self.note_doubts();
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
                        self.up.insert(node);
                    }
                    Err(error) => {
                        self.log(&node, &format!("did not start: {error}"));
                        self.end(&node, Fault::ProcessKill);
                        self.ended(&node);
                    }
                }
            }
            News::Revived { node, recovery } => {
                self.observer.recovered(&recovery);
                self.observer.fault(node.name(), Fault::Started);
            }
            News::Leads { node, held_to, round } => {
                self.log(&node, "leads");
                if let Some((broker, _)) = self.broker_of(&node) {
                    self.recorder.record(What::Led { broker, node: node.name().to_owned(), round });
                }
                self.observer.fault(node.name(), Fault::Leads { held_to });
                self.beginning.remove(&node);
                // One that comes back and leads still has led since then.
                self.leading.entry(node.clone()).or_insert(self.control.now_true_ms());
                self.yielded.remove(&node);
                for (old, since_ms) in std::mem::take(&mut self.yielded) {
                    self.leading.insert(old.clone(), since_ms);
                    self.step_down(&old);
                }
            }
            News::AtProbe { node, strike } => self.strike_at_probe(&node, *strike),
            News::Seen(what) => {
                self.recorder.record(*what);
            }
            News::Changed { node, clean } => {
                if clean {
                    self.observer.fault(node.name(), Fault::Stopped);
                    self.observer.fault(node.name(), Fault::Started);
                }
            }
            News::Follows { node } => {
                self.step_down(&node);
            }
            News::Failed { node, incarnation } => {
                if self.control.incarnation(&node) == incarnation {
                    self.log(&node, "has failed and is started anew");
                    self.observer.fault(node.name(), Fault::GaveUp);
                    self.end(&node, Fault::ProcessKill);
                    self.ended(&node);
                }
            }
            News::Stopped { node, incarnation, clean } => {
                if self.control.incarnation(&node) == incarnation {
                    self.log(&node, if clean { "has stopped" } else { "has stopped uncleanly" });
                    let fault = if clean { Fault::Stopped } else { Fault::ProcessKill };
                    self.end(&node, fault);
                    self.ended(&node);
                    self.finish_conversion(&node);
                }
            }
            News::Struck { node, fault, class } => {
                self.log(&node, &format!("is struck between two operations: {fault:?}"));
                self.observer.count(class);
                self.observer.fault(node.name(), fault);
                self.ended(&node);
            }
        }
    }

    fn log(&mut self, node: &Node, what: &str) {
        self.control.note(node.name(), "log", [0, 0], format_args!("{what}"));
        let at = self.control.elapsed().as_secs_f64();
        self.log.push(format!("{at:>9.3} s  {:<12} {what}", node.name()));
    }
}
