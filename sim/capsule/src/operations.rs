//! Adapts a plan to its `cluster` workload, and describes the cluster to that workload.

use std::collections::BTreeSet;
use std::time::Duration;

use runtime::Rng;
use workloads::cluster::{self, DRAIN_MS, Task};
use workloads::scenario::NemesisKind;
use workloads::traffic::Traffic;

use crate::plan::{Plan, Replication};
use crate::strike::Strike;

/// The interval between the steps of a rolling restart, in ms. A replica drains, restarts and catches up.
const RESTART_INTERVAL_MS: u64 = DRAIN_MS + 10_000;

impl Plan {
    /// Returns the plan of the operator that has `task`.
    pub fn operator(&self, task: Task) -> Option<&cluster::Plan> {
        self.traffic.iter().find_map(|traffic| match traffic {
            Traffic::Cluster(operator) if operator.task == Some(task) => Some(operator),
            _ => None,
        })
    }
}

/// Replaces the faults with a graceful restart of each broker.
pub(crate) fn add_restarts(plan: &mut Plan, rng: &Rng) {
    let nodes = rotated(plan.brokers.iter().map(|broker| broker.node.clone()), rng);
    plan.phases.fault_ms = nodes.len() as u64 * RESTART_INTERVAL_MS;
    plan.strikes = Vec::from_iter((0..).zip(nodes).map(|(step, node)| {
        let at = Duration::from_millis(step * RESTART_INTERVAL_MS + rng.below(1_000));
        Strike::new(at, NemesisKind::Stop, node, Duration::ZERO)
    }));
}

pub(crate) fn adapt(plan: &mut Plan, rng: &Rng) {
    if plan.operator(Task::Scale).is_some() {
        // A decommission succeeds only after every name server has forgotten the broker.
        plan.stay_dead.retain(|node| !plan.namesrvs.contains(node));
        plan.cut_off.clear();
        // It also waits for the transactions, which only a producer can resolve.
        for traffic in &plan.traffic {
            if let Traffic::Grpc(clients) = traffic
                && let Some(producer) = clients.producers.first()
                && clients.has_transactions()
            {
                plan.stay_dead.retain(|node| *node != producer.name());
            }
        }
    }
    let brokers = rotated(plan.brokers.iter().map(|broker| broker.name().to_owned()), rng);
    let groups =
        Vec::from_iter(plan.traffic.iter().flat_map(|it| it.workload().groups()).map(|it| it.0));
    for traffic in &mut plan.traffic {
        if let Traffic::Grpc(clients) = traffic {
            clients.broker_names = brokers.len();
        }
        let Traffic::Cluster(operator) = traffic else { continue };
        (operator.brokers, operator.groups) = (brokers.clone(), groups.clone());
        operator.dead_letter_len = plan.brokers[0].segment_size as usize / 2 + 1;
        let stops = plan.strikes.iter().filter(|strike| strike.kind == NemesisKind::Stop);
        operator.restarts_ms =
            stops.map(|it| plan.phases.calm_ms + it.at.as_millis() as u64).collect();
    }
    aim_pipelines(plan);
    aim_topic_copies(plan);
}

/// Gives each copying operator the target of the leader faults, and the times of those faults.
fn aim_topic_copies(plan: &mut Plan) {
    for traffic in &mut plan.traffic {
        let Traffic::Cluster(operator) = traffic else { continue };
        if operator.task == Some(Task::TopicCopy) {
            operator.brokers =
                Vec::from_iter(plan.brokers.last().map(|broker| broker.name().to_owned()));
            let strikes = plan.strikes.iter().filter(|strike| strike.at_leader);
            operator.restarts_ms =
                strikes.map(|strike| plan.phases.calm_ms + strike.at.as_millis() as u64).collect();
        }
    }
}

/// Gives each pipelining client the name of a replica group and the times of its handovers.
fn aim_pipelines(plan: &mut Plan) {
    let member = plan.brokers.iter().rfind(|broker| broker.replication == Replication::Raft);
    for traffic in &mut plan.traffic {
        let Traffic::Cluster(operator) = traffic else { continue };
        if operator.task != Some(Task::Pipeline) {
            continue;
        }
        operator.brokers = Vec::from_iter(member.map(|broker| broker.name().to_owned()));
        operator.restarts_ms.clear();
        for strike in &plan.strikes {
            if matches!(strike.kind, NemesisKind::Stop | NemesisKind::Transfer) {
                operator.restarts_ms.push(plan.phases.calm_ms + strike.at.as_millis() as u64);
            }
        }
    }
}

/// Returns the distinct names in cyclic order, from a random start.
fn rotated(names: impl Iterator<Item = String>, rng: &Rng) -> Vec<String> {
    let mut names = Vec::from_iter(BTreeSet::from_iter(names));
    let start = rng.below(names.len().max(1) as u64);
    names.rotate_left(start as usize);
    names
}
