//! Generates the gateways of a run, their clients and their faults.

use std::ops::Range;
use std::time::Duration;

use runtime::Rng;
use workloads::cluster::Task;
use workloads::generator::Feature;
use workloads::scenario::NemesisKind as Kind;
use workloads::traffic::Traffic;

use crate::faults::strike;
use crate::plan::{GatewayPlan, Plan, Replication};
use crate::strike::Strike;

/// The start of the names of gateway nodes.
pub const GATEWAY: &str = "gateway";

/// A gateway polls the name servers four times per second, which makes a longer run too slow.
const RUN_MS_MAX: u64 = 3_600_000;
/// The maximum time from a gateway's exit to its restart, in ms.
const DOWNTIME_MS_MAX: u64 = 8_000;
/// The time for which a name server is partitioned from the brokers. It covers several elections.
const ISOLATION_TIME: Duration = Duration::from_secs(25);

const EXITS: [Kind; 4] = [Kind::Kill, Kind::Kill, Kind::PowerFail, Kind::Stop];
const DELAYS: [Kind; 8] = [
    Kind::Partition,
    Kind::PartialPartition,
    Kind::Isolate,
    Kind::OneWay,
    Kind::Reset,
    Kind::HalfOpen,
    Kind::Clog,
    Kind::Pause,
];

impl Plan {
    /// Returns the plan without a range of its gateways, whose clients then connect directly.
    #[must_use]
    pub fn without_gateways(&self, range: Range<usize>) -> Plan {
        let mut smaller = self.clone();
        for gateway in smaller.gateways.drain(range) {
            smaller.strikes.retain(|fault| fault.node != gateway.node);
        }
        if smaller.gateways.is_empty() {
            smaller.features.retain(|feature| *feature != Feature::Gateway);
            let namesrvs = &self.namesrvs;
            smaller
                .strikes
                .retain(|fault| fault.kind != Kind::Isolate || !namesrvs.contains(&fault.node));
        }
        smaller
    }
}

/// Adds one or two gateways. It must follow the choices of servers, traffic and
/// faults, so that they do not depend on the gateways.
pub(crate) fn add(plan: &mut Plan, rng: &Rng) {
    plan.skips |= plan.phases.settle_ms > RUN_MS_MAX;
    let mut direct: Vec<String> = plan.traffic.iter().flat_map(applications).collect();
    let mut relayed = Vec::new();
    // Few runs have both a gateway and a filter change, so those always meet.
    for rollout in plan.traffic.iter().filter(|traffic| matches!(traffic, Traffic::Rollout(_))) {
        relayed.extend(rollout.clients());
    }
    while relayed.len() < direct.len() {
        relayed.push(direct.swap_remove(rng.below(direct.len() as u64) as usize));
    }
    let is_list_managed =
        plan.traffic.iter().any(|traffic| matches!(traffic, Traffic::Admin(_) | Traffic::State(_)));
    let count = if rng.chance(0.3) { 2 } else { 1 };
    for (number, clients) in relayed.chunks(relayed.len().div_ceil(count).max(1)).enumerate() {
        plan.gateways.push(GatewayPlan {
            node: format!("{GATEWAY}-{number}"),
            clients: clients.to_vec(),
            is_white_listed: !is_list_managed && rng.chance(0.5),
        });
    }
    if plan.has(Feature::SlowFailures) {
        prolong_failures(plan);
    }
    // Any unplanned fault would disable the checks of a calm run or of a rolling restart.
    let is_fault = |strike: &Strike| !matches!(strike.kind, Kind::Migrate | Kind::InspectStore);
    if plan.strikes.iter().any(is_fault) && plan.operator(Task::Restart).is_none() {
        add_faults(plan, rng);
        isolate_namesrv(plan, rng);
    }
}

/// Returns the clients that may use a gateway. Admin tools and gRPC clients connect directly.
fn applications(traffic: &Traffic) -> Vec<String> {
    let is_application = matches!(
        traffic,
        Traffic::Produce(_)
            | Traffic::Consume(_)
            | Traffic::Pop(_)
            | Traffic::Lookup(_)
            | Traffic::Resend(_)
            | Traffic::Delay(_)
            | Traffic::Transact(_)
    );
    let mut clients = traffic.clients();
    clients.retain(|name| is_application && !name.starts_with("operator-"));
    clients
}

/// Makes listeners fail often and slowly, so that send-backs are pending during a switch.
fn prolong_failures(plan: &mut Plan) {
    for traffic in &mut plan.traffic {
        let Traffic::Consume(consumers) = traffic else { continue };
        let members = consumers.groups.iter_mut().flat_map(|group| &mut group.members);
        for member in members.filter(|member| member.behaviour.stubborn) {
            member.behaviour.fails_per_thousand = 300;
            member.behaviour.takes_ms_max = 1_000;
        }
    }
}

fn add_faults(plan: &mut Plan, rng: &Rng) {
    for gateway in &plan.gateways {
        for _ in 0..rng.below(4) {
            let kinds: &[Kind] = if rng.chance(0.5) { &EXITS } else { &DELAYS };
            let kind = kinds[rng.below(kinds.len() as u64) as usize];
            let mut fault = strike(kind, gateway.node.clone(), plan.phases.fault_ms, rng);
            if EXITS.contains(&kind) {
                fault.lasts = Duration::from_millis(1 + rng.below(DOWNTIME_MS_MAX));
            }
            let position = plan.strikes.partition_point(|other| other.at <= fault.at);
            plan.strikes.insert(position, fault);
        }
    }
}

/// Returns true if a leader fails in a cluster with a replica group and several name servers.
fn can_list_rivals(plan: &Plan) -> bool {
    plan.namesrvs.len() > 1
        && plan.brokers.iter().any(|broker| broker.replication == Replication::Raft)
        && plan.strikes.iter().any(|fault| fault.at_leader)
}

/// Partitions one of several name servers from the brokers just before a leader fails, so that it
/// keeps listing the deposed leader.
fn isolate_namesrv(plan: &mut Plan, rng: &Rng) {
    if !can_list_rivals(plan) {
        return;
    }
    let is_action = |kind| matches!(kind, Kind::FailingDevice | Kind::Migrate);
    let mut faults = plan.strikes.iter().filter(|fault| !is_action(fault.kind));
    let Some(first) = faults.find(|fault| fault.at_leader) else { return };
    let node = plan.namesrvs[rng.below(plan.namesrvs.len() as u64) as usize].clone();
    let mut fault = strike(Kind::Isolate, node, plan.phases.fault_ms, rng);
    fault.at = first.at;
    fault.lasts = ISOLATION_TIME;
    let position = plan.strikes.partition_point(|other| other.at < fault.at);
    plan.strikes.insert(position, fault);
}
