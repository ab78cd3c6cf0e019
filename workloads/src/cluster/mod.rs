//! An operator of a cluster with several broker names. Its commands run the client code of the CLI.

mod apply;
mod changes;
mod pipeline;
mod restarts;
mod routes;
mod scaling;
mod tools;
mod topic_copy;

use std::collections::BTreeSet;
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hotfire_client::{AccountChange, Client};
use invariants::history::{ClusterOp, What};
use protocol::body::TopicConfig;
use runtime::sync::{Mutex, race};
use runtime::{Boxed, Rng};
use serde::{Deserialize, Serialize};

pub use self::restarts::DRAIN_MS;
use crate::smaller::{Number, Planned, retain};
use crate::stage::{Stage, Workload};

/// The start of the name of the client that runs [`Task::Scale`]. It must finish before groups drain.
pub const SCALER: &str = "admin-scaler";

/// The access key of the administrator. All accounts of a run have the same secret key.
pub const ADMIN_ACCOUNT: &str = "operator";

/// A replicated setting that no other workload changes, and whose large values have no effect.
const UNUSED_SETTING: &str = "defaultQueryMaxNum";

/// The time in which a task can finish its last command while the other clients leave.
const FINISH_MAX: Duration = Duration::from_secs(60);

/// The result of a command, with the description of its error.
type Attempt<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The activity of the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Task {
    /// Polls the route of a topic, and visits its brokers as RocketMQ's tools do.
    Routes,
    /// Sends keyed messages during a rolling restart.
    Restart,
    /// Joins the first broker name, and then decommissions the second.
    Scale,
    /// Changes all brokers, and runs `cluster check`.
    Change,
    /// Applies revisions of a definition, and interrupts and repeats the runs.
    Apply,
    /// Pipelines sends to every member of a replica group while its leader hands over.
    Pipeline,
    /// Copies a backlog to a wider topic, and interrupts and repeats the copies.
    TopicCopy,
}

/// The plan of one operator. The caller of [`plan`] fills in the fields from `brokers` on.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Plan {
    /// The operator's number, unique within the run.
    pub number: u32,
    /// The activity, or `None` if the shrinker has removed the operator.
    pub task: Option<Task>,
    /// The seed of the operator's random decisions.
    pub seed: u32,
    /// The topics of the other workloads.
    pub topics: Vec<String>,
    /// All broker names, or only the target of the faults for [`Task::Pipeline`] and [`Task::TopicCopy`].
    pub brokers: Vec<String>,
    /// The consumer groups of the other workloads.
    pub groups: Vec<String>,
    /// The times of the graceful shutdowns and leadership transfers, in ms since the clients started.
    /// For [`Task::TopicCopy`], the times of all faults of the leader.
    pub restarts_ms: Vec<u64>,
    /// The body size in bytes of the dead letter that a decommission must move.
    pub dead_letter_len: usize,
}

/// Draws the plan of operator `number`.
pub fn plan(rng: &Rng, number: u32, task: Task, topics: Vec<String>) -> Plan {
    let (brokers, groups, restarts_ms, dead_letter_len) = Default::default();
    let (task, seed) = (Some(task), rng.next_u64() as u32);
    Plan { number, task, seed, topics, brokers, groups, restarts_ms, dead_letter_len }
}

impl Plan {
    /// Returns the broker name that must have no topic until it joins.
    pub fn joining_broker(&self) -> Option<&str> {
        self.brokers.first().filter(|_| self.task == Some(Task::Scale)).map(String::as_str)
    }

    fn name(&self) -> Option<String> {
        let role = match self.task? {
            Task::Routes => "watcher",
            Task::Restart => "producer",
            Task::Scale => SCALER,
            Task::TopicCopy => "copier",
            Task::Change | Task::Apply | Task::Pipeline => "admin",
        };
        Some(format!("{role}-{}", self.number))
    }
}

impl Planned for Plan {
    fn workload(&self) -> Arc<dyn Workload> {
        Arc::new(Cluster { plan: self.clone(), progress: Arc::default() })
    }

    fn topics(&self) -> &[String] {
        &self.topics
    }

    fn operations(&self) -> usize {
        0
    }

    fn remove_operations(&mut self, _should_remove: &mut dyn FnMut() -> bool) {}

    fn retain_topics(&mut self, kept: &[bool]) {
        retain(&mut self.topics, kept);
    }

    fn retain_clients(&mut self, keep: &dyn Fn(&str) -> bool) {
        self.task = self.name().filter(|name| keep(name)).and(self.task);
    }

    fn numbers(&mut self) -> Vec<Number<'_>> {
        Vec::new()
    }
}

/// The operator's state, which survives restarts of its node.
#[derive(Default)]
struct Progress {
    /// The number of the task's next step.
    step: AtomicU32,
    /// The addresses of the broker that is being decommissioned.
    retiring: Mutex<BTreeSet<String>>,
    /// The true time at which the operator first started, in ms.
    origin_ms: OnceLock<u64>,
}

/// A workload that runs the operator of a [`Plan`].
struct Cluster {
    plan: Plan,
    progress: Arc<Progress>,
}

impl Workload for Cluster {
    fn clients(&self) -> Vec<String> {
        Vec::from_iter(self.plan.name())
    }

    fn drive(&self, _client: usize, stage: Stage) -> Boxed<'static, ()> {
        let (plan, progress) = (self.plan.clone(), self.progress.clone());
        let rng = Rng::from_seed([0; 32]).stream(&format!("{}.{}", plan.seed, stage.incarnation));
        let operator = Operator { plan, stage, rng, progress };
        Box::pin(async move {
            let Stage { quiet, leave, runtime, .. } = &operator.stage;
            let now = Duration::ZERO;
            let (end, time_left, task): (_, _, Boxed<'_, ()>) = match operator.plan.task {
                Some(Task::Routes) => (quiet, now, Box::pin(operator.watch_routes())),
                Some(Task::Restart) => (leave, now, Box::pin(operator.send_by_key())),
                Some(Task::Scale) => (leave, now, Box::pin(operator.replace_broker())),
                Some(Task::Change) => (leave, FINISH_MAX, Box::pin(operator.change_brokers())),
                Some(Task::Apply) => (leave, FINISH_MAX, Box::pin(operator.apply_revisions())),
                Some(Task::Pipeline) => (quiet, now, Box::pin(operator.pipeline_sends())),
                Some(Task::TopicCopy) => (leave, FINISH_MAX, Box::pin(operator.copy_backlogs())),
                None => return,
            };
            let deadline = async {
                end.stopped().await;
                runtime.clock.sleep(time_left).await;
            };
            race(deadline, task).await;
        })
    }

    fn groups(&self) -> Vec<(String, Vec<String>)> {
        Vec::new()
    }

    fn topics(&self) -> Vec<String> {
        if self.plan.task == Some(Task::Restart) { self.plan.topics.clone() } else { Vec::new() }
    }
}

/// One process of the operator.
struct Operator {
    plan: Plan,
    stage: Stage,
    rng: Rng,
    progress: Arc<Progress>,
}

impl Operator {
    fn now_ms(&self) -> u64 {
        self.stage.recorder.now_ms()
    }

    async fn sleep(&self, ms: u64) {
        self.stage.runtime.clock.sleep(Duration::from_millis(ms)).await;
    }

    fn record(&self, started_ms: u64, op: ClusterOp) {
        self.stage.recorder.record(What::Cluster { started_ms, op });
    }

    /// Runs a command with a new client, as the CLI does. Returns `None` if the command fails.
    async fn run<T, F: Future<Output = Attempt<T>>>(
        &self,
        command: impl FnOnce(Client) -> F,
    ) -> Option<T> {
        // The producer of a rolling restart has only the account of an application.
        let mut stage = self.stage.clone();
        if let Some(credentials) = &mut stage.credentials {
            credentials.access_key = ADMIN_ACCOUNT.to_owned();
        }
        let client = stage.client(format!("cli-{}.{}", self.plan.number, self.now_ms()));
        let result = command(client.clone()).await;
        client.shutdown().await;
        result.map_err(|error| self.stage.recorder.refused(error.to_string())).ok()
    }

    /// Repeats a command until it succeeds.
    async fn repeat<F: Future<Output = Attempt>>(&self, command: impl Fn(Client) -> F) {
        while self.run(&command).await.is_none() {
            self.sleep(2_000).await;
        }
    }

    /// Creates the plan's topics on all brokers but the joining one. Fails until all have registered.
    async fn create_topics(&self, client: Client) -> Attempt {
        let masters = client.admin().masters().await?;
        if masters.len() < self.plan.brokers.len() {
            return Err("a broker has not registered yet".into());
        }
        let topics = Vec::from_iter(self.plan.topics.iter().map(|name| topic_config(name)));
        for master in &masters {
            if self.plan.joining_broker() != Some(&master.name) {
                client.admin().put_topics_at(&master.address, &topics).await?;
            }
        }
        Ok(())
    }
}

/// Returns a topic with as many queues as an automatically created topic has.
fn topic_config(name: &str) -> TopicConfig {
    TopicConfig {
        topic_name: name.to_owned(),
        read_queue_nums: 4,
        write_queue_nums: 4,
        ..TopicConfig::default()
    }
}

/// Returns the definition of an account without permissions.
fn new_account() -> AccountChange {
    AccountChange { secret: Some("12345678".to_owned()), ..AccountChange::default() }
}
