//! The actions that all mistakes share: starting and stopping brokers, running commands, injecting
//! ordinary faults meanwhile, and waiting for the recovery.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use hotfire_client::health::Finding;
use hotfire_client::{Client, ClientConfig};
use protocol::replication::FullStatus;
use runtime::sync::{Either, race};
use runtime::{Boxed, Rng};
use sim::{Control, Node};
use sim_capsule::{Replication, Strike};

use super::site::{Episode, Site, address};
use crate::seed::config_file::ConfigFile;
use crate::seed::director::Director;
use crate::seed::servers::{Role, Server};

/// The time limit for a command, and for the recovery from a corrected mistake.
const WAIT_MAX: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// How long a pair is without a master before the operator promotes a slave.
const PROMOTION_WAIT: Duration = Duration::from_secs(30);

/// The result of a command.
pub(super) type Attempt<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;
/// The result of a step, with the description of a violation as the error.
pub(super) type Step<T = ()> = Result<T, String>;

/// The operator during one mistake.
pub(super) struct Operator<'a> {
    pub(super) site: &'a mut Site,
    pub(super) director: &'a mut Director,
    pub(super) control: Control,
    pub(super) rng: Rng,
    /// The time until the mistake is corrected.
    pub(super) lasts: Duration,
    pub(super) episode: Episode,
    /// The file of each broker that is switched on.
    running: BTreeMap<Node, ConfigFile>,
}

impl<'a> Operator<'a> {
    pub(super) fn new(site: &'a mut Site, director: &'a mut Director, stream: &str) -> Self {
        let control = director.control.clone();
        let rng = control.stream(&format!("mistake/{stream}"));
        let running = site.files.clone();
        Self {
            site,
            director,
            control,
            rng,
            lasts: Duration::ZERO,
            episode: Episode::default(),
            running,
        }
    }

    /// Begins the episode of a mistake, and returns its target.
    pub(super) async fn begin(&mut self, strike: &Strike) -> Node {
        self.lasts = strike.lasts;
        self.episode.period.start = self.control.now_true_ms();
        let node = self.control.node(&strike.node);
        self.leader(&node).await.filter(|_| strike.at_leader).unwrap_or(node)
    }

    fn consumers(&self) -> Vec<Node> {
        self.control.nodes().into_iter().filter(|node| node.name().contains("-member-")).collect()
    }

    pub(super) fn resume_consumers(&self) {
        self.consumers().iter().for_each(|consumer| self.control.resume(consumer));
    }

    pub(super) fn finish(mut self) {
        self.resume_consumers();
        self.episode.period.end = self.control.now_true_ms();
        self.site.episodes.push(self.episode);
    }

    /// Counts a mistake of `class` for the coverage, and describes it in the failure report.
    pub(super) fn report(&mut self, node: &Node, class: &str, details: &str) {
        self.director.observer.count(class);
        self.director.log(node, &format!("MISTAKE {class}: {details}"));
    }

    pub(super) fn pick<T: Clone>(&self, values: &[T]) -> T {
        values[self.rng.below(values.len() as u64) as usize].clone()
    }

    /// Returns one of `nodes`, which is `node` only if there is no other.
    pub(super) fn pick_other(&self, mut nodes: Vec<Node>, node: &Node) -> Node {
        nodes.retain(|other| other != node);
        if nodes.is_empty() { node.clone() } else { self.pick(&nodes) }
    }

    /// Returns a new machine with an empty disk.
    pub(super) fn spare(&self) -> Node {
        self.control.node(&format!("spare-{}", self.control.nodes().len()))
    }

    pub(super) async fn sleep(&mut self, duration: Duration) {
        self.director.run_for(duration, |_| false).await;
    }

    pub(super) fn stop(&mut self, node: &Node) {
        self.running.remove(node);
        self.director.remove_server(node);
    }

    /// Starts or restarts a broker of the cluster with its correct file.
    pub(super) fn start(&mut self, node: &Node) {
        self.start_with(node, self.site.files[node].clone());
    }

    /// Starts or restarts a broker. It stays down if the parser refuses its file.
    pub(super) fn start_with(&mut self, node: &Node, file: ConfigFile) {
        self.stop(node);
        match file.parse(node) {
            Ok(config) => {
                self.director.add_server(Server::new(node.clone(), Role::Broker(Box::new(config))));
                self.running.insert(node.clone(), file);
            }
            Err(error) => self.director.log(node, &format!("refuses its file: {error}")),
        }
    }

    /// Starts a broker whose file or store is wrong. Only its own acknowledgements may be set aside.
    pub(super) fn start_mistaken(&mut self, node: &Node, file: ConfigFile) {
        let files = self.site.files.get(node).into_iter().chain([&file]);
        self.episode
            .names
            .extend(files.filter_map(|file| file.get("brokerName")).map(str::to_owned));
        let advertised = file.parse(node).ok().and_then(|config| config.advertise?.parse().ok());
        self.episode
            .mistaken
            .insert(advertised.map_or(node.ip(), |address: SocketAddr| address.ip()));
        self.start_with(node, file);
    }

    fn restart(&mut self, node: &Node) {
        if let Some(file) = self.running.get(node).cloned() {
            self.director.log(node, "is restarted");
            self.start_with(node, file);
        }
    }

    /// Runs `task` on `node` while the run continues.
    pub(super) async fn run_on<T: Send + 'static>(
        &mut self,
        node: &Node,
        task: Boxed<'static, Attempt<T>>,
    ) -> Step<T> {
        let control = self.control.clone();
        match race(control.on(node, task), self.sleep(WAIT_MAX)).await {
            Either::Left(Some(result)) => result.map_err(|error| error.to_string()),
            _ => Err("the command did not complete".to_owned()),
        }
    }

    /// Runs a command against the cluster of the name servers `namesrv`, in a process of its own.
    pub(super) async fn run_at<T: Send + 'static>(
        &mut self,
        namesrv: Vec<String>,
        command: &dyn Fn(Client) -> Boxed<'static, Attempt<T>>,
    ) -> Step<T> {
        let node = self.control.node("terminal");
        let runtime = self.control.runtime(&node);
        let start = async move { Ok(Client::start(&runtime, ClientConfig::new(namesrv))) };
        let client = self.run_on(&node, Box::pin(start)).await?;
        let result = self.run_on(&node, command(client)).await;
        self.control.restart(&node);
        result
    }

    /// Runs a command against the production cluster.
    pub(super) async fn run<T: Send + 'static>(
        &mut self,
        command: &dyn Fn(Client) -> Boxed<'static, Attempt<T>>,
    ) -> Step<T> {
        self.run_at(self.director.namesrv.clone(), command).await
    }

    /// Repeats a command until it succeeds, and returns its last error after the time limit.
    pub(super) async fn repeat<T: Send + 'static>(
        &mut self,
        command: &dyn Fn(Client) -> Boxed<'static, Attempt<T>>,
    ) -> Step<T> {
        let deadline = self.control.elapsed() + WAIT_MAX;
        loop {
            let result = self.run(command).await;
            if result.is_ok() || self.control.elapsed() >= deadline {
                return result;
            }
            self.sleep(POLL_INTERVAL).await;
        }
    }

    async fn status(&mut self, node: &Node) -> Step<FullStatus> {
        self.run(&|client| {
            let address = address(node);
            Box::pin(async move { Ok(FullStatus::read(&client.copies(&address).await?)?) })
        })
        .await
    }

    /// Returns a replica of `node` that leads, or `None` if there is none or `node` is a single broker.
    pub(super) async fn leader(&mut self, node: &Node) -> Option<Node> {
        for replica in self.site.replicas(node) {
            if self.status(&replica).await.is_ok_and(|status| status.leads) {
                return Some(replica);
            }
        }
        None
    }

    /// Requests that `node` leads, without accepting a loss.
    pub(super) async fn promote(&mut self, node: &Node) {
        let result = self
            .run(&|client| {
                let address = address(node);
                Box::pin(async move { Ok(client.promote(&address).await?) })
            })
            .await;
        self.director.log(node, &format!("is promoted: {result:?}"));
    }

    /// Promotes the slave with the newest and longest log, as `hotfire promote` does.
    async fn promote_best(&mut self, node: &Node) {
        let stage = self.director.stage(&self.control.node("terminal"));
        let members = Vec::from_iter(self.site.replicas(node).iter().map(address));
        let command = async move { Ok(workloads::operator::promote(&stage, &members).await) };
        let result = self.run_on(&self.control.node("terminal"), Box::pin(command)).await;
        self.director.log(node, &format!("has no master, so a slave is promoted: {result:?}"));
    }

    /// In most episodes, keeps `node` down for a while, so that it lags when the mistake begins. The
    /// consumers may then pause, and return with their old offsets after the recovery.
    pub(super) async fn maybe_lag(&mut self, node: &Node) {
        if self.rng.chance(0.85) {
            self.director.log(node, "is down before the mistake");
            self.stop(node);
            self.sleep(Duration::from_secs(7)).await;
            self.start(node);
            if self.rng.chance(0.8) {
                self.consumers().iter().for_each(|consumer| self.control.pause(consumer));
            }
        }
    }

    /// Lets the mistake last, with an ordinary fault on the replicas of `node` in most episodes.
    pub(super) async fn endure(&mut self, node: &Node) {
        let first_part = Duration::from_millis(1 + self.rng.below(self.lasts.as_millis() as u64));
        self.sleep(first_part).await;
        let replicas = self.site.replicas(node);
        match self.rng.below(5) {
            0 => replicas.iter().for_each(|replica| self.restart(replica)),
            1 => self.restart(&self.pick(&replicas)),
            2 if self.site.broker(node).replication == Replication::Raft => {
                self.promote(node).await
            }
            _ => {}
        }
        self.sleep(self.lasts - first_part + Duration::from_secs(1)).await;
        // The check itself can fail during a mistake.
        let findings = self.findings().await.unwrap_or_default();
        self.episode.findings = findings.iter().map(|finding| finding.kind).collect();
        self.director
            .log(node, &format!("is corrected after the findings {:?}", self.episode.findings));
    }

    /// Starts `nodes` with their correct files. In some episodes, their other replicas restart too.
    pub(super) fn correct(&mut self, nodes: &[Node]) {
        let others = if self.rng.chance(0.3) { self.site.replicas(&nodes[0]) } else { Vec::new() };
        for node in self.site.brokers() {
            if nodes.contains(&node) || others.contains(&node) {
                self.start(&node);
            }
        }
    }

    /// Returns the findings that `cluster check` reports.
    pub(super) async fn findings(&mut self) -> Step<Vec<Finding>> {
        self.run(&|client| {
            Box::pin(async move { Ok(client.admin().check_cluster().await?.findings) })
        })
        .await
    }

    /// Waits until every broker name is served and every replica is whole, which returns the mistake's
    /// token. The operator may promote a slave, but never accepts a loss.
    pub(super) async fn await_recovery(&mut self) -> Step {
        let began = self.control.elapsed();
        loop {
            self.sleep(POLL_INTERVAL).await;
            let Err(problem) = self.check_recovery().await else { return Ok(()) };
            let waited = self.control.elapsed() - began;
            if waited >= WAIT_MAX {
                let when =
                    if self.lasts.is_zero() { "without a mistake" } else { "after the correction" };
                return Err(format!("the cluster did not recover {when}\n{problem}"));
            }
            for node in self.site.brokers() {
                let is_pair = self.site.broker(&node).replication == Replication::SyncMaster;
                if is_pair && waited >= PROMOTION_WAIT && self.leader(&node).await.is_none() {
                    self.promote_best(&node).await;
                    break;
                }
            }
        }
    }

    async fn check_recovery(&mut self) -> Step {
        for node in self.site.brokers() {
            if !self.director.is_up(&node) {
                return Err(format!("{node} does not start"));
            }
            if !self.site.broker(&node).replication.is_alone() {
                let status = self.status(&node).await?;
                let in_sync = status.replicas.iter().filter(|replica| replica.in_sync).count();
                let lacks_follower = status.leads && in_sync + 1 < self.site.replicas(&node).len();
                if status.defect.is_some() || status.trouble.is_some() || lacks_follower {
                    return Err(format!("{node} has the status {status:?}"));
                }
            }
        }
        let names = self.site.names();
        self.run(&|client| {
            let names = names.clone();
            Box::pin(async move {
                let admin = client.admin();
                let masters = admin.masters().await?;
                if let Some(name) =
                    names.iter().find(|name| masters.iter().all(|master| master.name != **name))
                {
                    return Err(format!("{name} has no registered master").into());
                }
                // A broker that ran under a wrong name has left that name on the name servers.
                let known = admin.known_brokers().await?.brokers;
                for name in known.into_keys().filter(|name| !names.contains(name)) {
                    admin.forget_broker(&name).await?;
                }
                Ok(())
            })
        })
        .await
    }
}
