//! The steps that all actions share: selecting brokers, injecting faults and running commands.

use std::cell::{RefCell, RefMut};
use std::future::poll_fn;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::time::Duration;

use broker::BrokerConfig;
use hotfire_client::health::Finding;
use hotfire_client::{Client, ClientConfig};
use runtime::sync::{Either, race};
use runtime::{Boxed, Rng};
use sim::{Bucket, Control, Node};
use sim_capsule::{BrokerPlan, Plan, Strike};

use super::director::Director;
use super::servers::Role;

/// The time limit for a command.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// The result of a command.
pub(crate) type Attempt<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;
/// The result of a step, with the description of a violation as the error.
pub(crate) type Step<T = ()> = Result<T, String>;
/// The director while actions run concurrently. No borrow may last across an `await`.
pub(crate) type SharedDirector<'a> = Rc<RefCell<&'a mut Director>>;

/// Waits for the end of the faults, which a branch can advance.
pub(crate) async fn await_end(director: &SharedDirector<'_>) {
    let control = director.borrow().control.clone();
    loop {
        let remaining = director.borrow().heals_at.saturating_sub(control.elapsed());
        if remaining.is_zero() {
            return;
        }
        control.sleep(remaining.min(Duration::from_secs(1))).await;
    }
}

pub(crate) fn share(director: &mut Director) -> SharedDirector<'_> {
    Rc::new(RefCell::new(director))
}

/// Continues the run until `task` completes.
pub(crate) async fn run_until<T>(
    director: &SharedDirector<'_>,
    task: impl Future<Output = T>,
) -> T {
    let control = director.borrow().control.clone();
    let mut task = Box::pin(task);
    loop {
        let next = director.borrow_mut().advance(Duration::MAX, |_| false);
        let ControlFlow::Continue(pause) = next else { unreachable!("the run has no end time") };
        let news = poll_fn(|context| director.borrow_mut().poll_news(context));
        match race(race(news, control.sleep(pause)), task.as_mut()).await {
            Either::Left(woken) => director.borrow_mut().wake(woken),
            Either::Right(output) => return output,
        }
    }
}

/// The operator who performs one action.
pub(crate) struct Operator<'a> {
    pub(super) director: SharedDirector<'a>,
    pub(crate) control: Control,
    pub(crate) rng: Rng,
    pub(crate) plan: &'a Plan,
    pub(crate) bucket: Option<Bucket>,
    pub(crate) strike: Strike,
    /// The target of the action.
    pub(crate) node: Node,
}

impl<'a> Operator<'a> {
    pub(crate) fn new(
        director: SharedDirector<'a>,
        plan: &'a Plan,
        bucket: Option<Bucket>,
        strike: Strike,
    ) -> Self {
        let control = director.borrow().control.clone();
        let rng = control.stream(&format!("action/{}", strike.place));
        let node = control.node(&strike.node);
        Self { director, control, rng, plan, bucket, strike, node }
    }

    /// Selects the current leader as the target, if the action is aimed at the leader.
    pub(crate) fn resolve_target(&mut self) {
        if self.strike.at_leader
            && let Some(leader) = self.leader(&self.node)
        {
            self.node = leader;
        }
    }

    /// Runs `task` outside the fault phase, while the run continues.
    pub(crate) async fn perform<T>(&self, task: impl Future<Output = T>) -> T {
        run_until(&self.director, task).await
    }

    /// Borrows the director. The borrow must end before the next call of this operator.
    pub(crate) fn director(&self) -> RefMut<'_, Director> {
        RefMut::map(self.director.borrow_mut(), |director| &mut **director)
    }

    /// Injects a single fault now, if the budget permits it.
    pub(crate) fn inject(&self, strike: Strike) {
        self.director().inject(strike);
    }

    /// Counts an action of `class` for the coverage, and describes it in the failure report.
    pub(crate) fn report(&self, node: &Node, class: &str, details: &str) {
        self.director().observer.count(class);
        self.log(node, &format!("{class}: {details}"));
    }

    pub(crate) fn log(&self, node: &Node, text: &str) {
        self.director().log(node, text);
    }

    pub(crate) fn pick<T: Clone>(&self, values: &[T]) -> T {
        values[self.rng.below(values.len() as u64) as usize].clone()
    }

    /// Returns one of `nodes`, which is `node` only if there is no other.
    pub(crate) fn pick_other(&self, mut nodes: Vec<Node>, node: &Node) -> Node {
        nodes.retain(|other| other != node);
        if nodes.is_empty() { node.clone() } else { self.pick(&nodes) }
    }

    pub(crate) async fn sleep(&self, duration: Duration) {
        self.control.sleep(duration).await;
    }

    pub(crate) fn brokers(&self) -> Vec<Node> {
        self.plan.brokers.iter().map(|broker| self.control.node(&broker.node)).collect()
    }

    pub(crate) fn broker(&self, node: &Node) -> &'a BrokerPlan {
        let found = self.plan.brokers.iter().find(|broker| broker.node == node.name());
        found.expect("the node is a broker of the plan")
    }

    /// Returns the brokers with the broker name of `node`, including `node`.
    pub(crate) fn replicas(&self, node: &Node) -> Vec<Node> {
        let mut nodes = self.brokers();
        nodes.retain(|other| self.broker(other).name() == self.broker(node).name());
        nodes
    }

    /// Returns the correct configuration of the broker on `node`.
    pub(crate) fn config(&self, node: &Node) -> Option<BrokerConfig> {
        let director = self.director();
        let server = director.servers().find(|server| server.node == *node)?;
        let Role::Broker(config) = &server.role else { return None };
        Some((**config).clone())
    }

    /// Returns the replica of `node` that last became the leader, or `None` for a single broker.
    pub(crate) fn leader(&self, node: &Node) -> Option<Node> {
        self.director().leader_beside(node.name()).cloned()
    }

    /// Returns the machine on which this operator runs commands. Its name selects the admin account.
    pub(crate) fn terminal(&self) -> Node {
        self.control.node(&format!("stagehand-{}", self.strike.place))
    }

    /// Runs `task` on `node`.
    pub(crate) async fn run_on<T: Send + 'static>(
        &self,
        node: &Node,
        task: Boxed<'static, Attempt<T>>,
    ) -> Step<T> {
        match race(self.control.on(node, task), self.sleep(WAIT_MAX)).await {
            Either::Left(Some(result)) => result.map_err(|error| error.to_string()),
            _ => Err("the command did not complete".to_owned()),
        }
    }

    /// Runs a command against the cluster of the name servers `namesrv`, in a process of its own.
    pub(crate) async fn run_at<T: Send + 'static>(
        &self,
        namesrv: Vec<String>,
        command: &dyn Fn(Client) -> Boxed<'static, Attempt<T>>,
    ) -> Step<T> {
        let node = self.terminal();
        let stage = self.director().stage(&node);
        let config = ClientConfig { credentials: stage.credentials, ..ClientConfig::new(namesrv) };
        let runtime = stage.runtime;
        let start = async move { Ok(Client::start(&runtime, config)) };
        let client = self.run_on(&node, Box::pin(start)).await?;
        let result = self.run_on(&node, command(client)).await;
        self.control.restart(&node);
        result
    }

    /// Runs a command against the cluster of the run.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        command: &dyn Fn(Client) -> Boxed<'static, Attempt<T>>,
    ) -> Step<T> {
        let namesrv = self.director().namesrv.clone();
        self.run_at(namesrv, command).await
    }

    /// Returns the findings that `cluster check` reports.
    pub(crate) async fn findings(&self) -> Step<Vec<Finding>> {
        self.run(&|client| {
            Box::pin(async move { Ok(client.admin().check_cluster().await?.findings) })
        })
        .await
    }
}
