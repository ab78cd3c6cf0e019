//! The axes along which a plan can be shrunk, such as faults, clients and operations.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use workloads::smaller::Number;
use workloads::traffic::Traffic;

use super::features;
use crate::plan::Plan;
use crate::tier::BUCKET;

/// A list of items in a plan that can be removed or reduced.
pub struct Axis {
    /// Returns the number of items in the plan.
    pub count: fn(&Plan) -> usize,
    /// Returns the plan with a range of the items removed or reduced.
    pub without: fn(&Plan, Range<usize>) -> Plan,
}

/// All axes, starting with those that shrink a plan the most.
pub const AXES: &[Axis] = &[
    Axis { count: |plan| plan.strikes.len(), without: without_strikes },
    Axis { count: |_| features::REMOVALS.len(), without: features::without },
    Axis { count: |plan| plan.gateways.len(), without: Plan::without_gateways },
    Axis { count: bucket_fault_count, without: without_bucket_faults },
    Axis { count: |plan| plan.clients().len(), without: without_clients },
    Axis { count: |plan| topics(plan).len(), without: without_topics },
    Axis { count: |plan| plan.namesrvs.len(), without: without_namesrvs },
    Axis { count: |plan| plan.brokers.len(), without: without_brokers },
    Axis { count: Plan::operations, without: without_operations },
    Axis { count: |plan| plan.stay_dead.len() + FLAGS, without: without_flags },
    Axis { count: |plan| plan.cut_off.len(), without: without_cuts },
    Axis { count: |plan| plan.clocks_off.len(), without: without_clocks },
    Axis { count: |plan| plan.late_starts.len(), without: without_late_starts },
    Axis { count: number_count, without: set_to_minimum },
    Axis { count: number_count, without: halved },
];

fn without_strikes(plan: &Plan, range: Range<usize>) -> Plan {
    let mut smaller = plan.clone();
    smaller.strikes.drain(range);
    smaller
}

fn bucket_fault_count(plan: &Plan) -> usize {
    plan.tier.as_ref().map_or(0, |tier| tier.faults.len())
}

fn without_bucket_faults(plan: &Plan, range: Range<usize>) -> Plan {
    let mut smaller = plan.clone();
    if let Some(tier) = &mut smaller.tier {
        tier.faults.drain(range);
    }
    smaller
}

fn without_clients(plan: &Plan, range: Range<usize>) -> Plan {
    let mut smaller = plan.clone();
    let gone = &plan.clients()[range];
    for traffic in &mut smaller.traffic {
        traffic.retain_clients(|name| !gone.iter().any(|other| other == name));
    }
    // A workload without clients is kept if it still has topics to read back.
    let matters = |traffic: &Traffic| !traffic.clients().is_empty() || traffic.has_topics();
    smaller.traffic.retain(matters);
    drop_references_to_removed_nodes(smaller)
}

fn topics(plan: &Plan) -> Vec<String> {
    let topics = plan.traffic.iter().flat_map(Traffic::topics);
    topics.cloned().collect::<BTreeSet<_>>().into_iter().collect()
}

fn without_topics(plan: &Plan, range: Range<usize>) -> Plan {
    let mut smaller = plan.clone();
    let gone = &topics(plan)[range];
    smaller.traffic.iter_mut().for_each(|traffic| {
        traffic.retain_topics(|topic| !gone.iter().any(|other| other == topic));
    });
    smaller
}

fn without_namesrvs(plan: &Plan, range: Range<usize>) -> Plan {
    let mut smaller = plan.clone();
    smaller.namesrvs.drain(range);
    drop_references_to_removed_nodes(smaller)
}

fn without_brokers(plan: &Plan, range: Range<usize>) -> Plan {
    let mut smaller = plan.clone();
    smaller.brokers.drain(range);
    drop_references_to_removed_nodes(smaller)
}

/// Removes the faults, permanent deaths and partitions of nodes that are no longer in the plan.
fn drop_references_to_removed_nodes(mut plan: Plan) -> Plan {
    let nodes = plan.nodes();
    plan.strikes.retain(|strike| strike.node == BUCKET || nodes.contains(&strike.node));
    plan.stay_dead.retain(|node| nodes.contains(node));
    plan.cut_off.retain(|cut| nodes.contains(&cut.node));
    plan
}

fn without_operations(plan: &Plan, range: Range<usize>) -> Plan {
    let mut smaller = plan.clone();
    let mut before = 0;
    for traffic in &mut smaller.traffic {
        let count = traffic.operations();
        let own = |at: usize| at.clamp(before, before + count) - before;
        traffic.remove_operations(own(range.start)..own(range.end));
        before += count;
    }
    smaller
}

/// The number of run-wide flags that can be simplified: `buggify`, `probes` and `together`.
const FLAGS: usize = 3;

/// Simplifies a range of items from this list: the nodes in `stay_dead`, followed by the run-wide
/// flags.
fn without_flags(plan: &Plan, range: Range<usize>) -> Plan {
    let mut smaller = plan.clone();
    let dead = plan.stay_dead.len();
    smaller.buggify &= !range.contains(&dead);
    smaller.probes &= !range.contains(&(dead + 1));
    smaller.stay_dead.drain(range.start.min(dead)..range.end.min(dead));
    smaller.together |= range.contains(&(dead + 2)) && can_clients_share_a_node(&smaller);
    smaller
}

/// Returns true if there are several clients and no fault targets any of them. Only then can they
/// share a node, because the fault log records faults per node and would excuse all of its clients.
fn can_clients_share_a_node(plan: &Plan) -> bool {
    let clients = plan.clients();
    let mut struck = plan.strikes.iter().map(|strike| &strike.node).chain(&plan.stay_dead);
    clients.len() > 1 && !struck.any(|node| clients.contains(node))
}

fn without_cuts(plan: &Plan, range: Range<usize>) -> Plan {
    let mut smaller = plan.clone();
    smaller.cut_off.drain(range);
    smaller
}

fn without_late_starts(plan: &Plan, range: Range<usize>) -> Plan {
    let mut smaller = plan.clone();
    smaller.late_starts.drain(range);
    smaller
}

fn without_clocks(plan: &Plan, range: Range<usize>) -> Plan {
    let mut smaller = plan.clone();
    smaller.clocks_off.drain(range);
    smaller
}

fn number_count(plan: &Plan) -> usize {
    let mut count = 0;
    with_numbers(&mut plan.clone(), |_, _| count += 1);
    count
}

fn set_to_minimum(plan: &Plan, range: Range<usize>) -> Plan {
    let mut smaller = plan.clone();
    with_numbers(&mut smaller, |at, number| {
        if range.contains(&at) {
            *number.value = number.low.min(*number.value);
        }
    });
    smaller
}

fn halved(plan: &Plan, range: Range<usize>) -> Plan {
    let mut smaller = plan.clone();
    with_numbers(&mut smaller, |at, number| {
        if range.contains(&at) {
            *number.value = (*number.value / 2).max(number.low).min(*number.value);
        }
    });
    smaller
}

/// Calls `show` with every number that can be reduced and its index in a stable order. The settle
/// time limit is excluded, because a correct product needs that time.
fn with_numbers(plan: &mut Plan, mut show: impl FnMut(usize, Number<'_>)) {
    let mut at = 0;
    let mut next = |number: Number<'_>| {
        show(at, number);
        at += 1;
    };
    next(Number::new(&mut plan.phases.calm_ms, 0));
    next(Number::new(&mut plan.phases.fault_ms, 1));
    for strike in &mut plan.strikes {
        for time in [&mut strike.at, &mut strike.lasts] {
            let mut ms = time.as_millis() as u64;
            next(Number::new(&mut ms, 1));
            *time = Duration::from_millis(ms);
        }
    }
    for broker in &mut plan.brokers {
        let mut queues = u64::from(broker.topic_queues);
        next(Number::new(&mut queues, 1));
        broker.topic_queues = queues as u32;
    }
    plan.traffic.iter_mut().flat_map(Traffic::numbers).for_each(next);
}
