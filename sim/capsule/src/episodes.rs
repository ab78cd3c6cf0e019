//! Schedules the faults of a run in episodes. An episode is a burst of faults, followed by a gap.
//!
//! Most gaps last a few seconds. Some last until the cluster has converged.

use std::time::Duration;

use runtime::Rng;
use workloads::generator::Feature;
use workloads::scenario::NemesisKind::{self, *};
use workloads::scenario::{Nemesis, Scenario, Target};

use crate::faults::{pick, strike};
use crate::plan::Plan;
use crate::strike::Strike;

/// The time from the first fault of a burst to its last, in ms.
const BURST_MS: u64 = 2_000;
/// The usual time for a convergence, in ms. If it takes longer, the runner omits the next faults.
const CONVERGENCE_MS: u64 = 14_000;
/// The numbers of the gaps that last until the cluster has converged. Each is equally likely.
const CONVERGENCES: [u64; 5] = [0, 0, 1, 1, 2];
/// The share of the bursts that hit the last broker name, which has the topology of the run.
const LAST_NAME_SHARE: f64 = 0.7;
/// The share of the exits that are repeated shortly after the restart.
const REPEATED_SHARE: f64 = 0.12;

/// Adds the faults of `scenario` to `plan`, and returns the time at which each burst ends, in ms.
pub(crate) fn add(scenario: &Scenario, plan: &mut Plan, rng: &Rng) -> Vec<u64> {
    let bursts_ms = add_gaps(scenario, plan, &rng.stream("gaps"));
    let mut faults = Vec::new();
    if plan.has(Feature::LeaderFaults) {
        for end_ms in &bursts_ms {
            faults.extend(draw_burst(&scenario.nemeses, plan, *end_ms, rng));
        }
    } else {
        // A random half of a long list is disabled (swarm testing), which finds more bugs.
        let is_enabled = |_: &&Nemesis| scenario.nemeses.len() <= 3 || rng.chance(0.5);
        for nemesis in scenario.nemeses.iter().filter(is_enabled) {
            faults.extend(spread(nemesis, plan, &bursts_ms, rng));
        }
    }
    for fault in faults.iter_mut().filter(|fault| matches!(fault.kind, Kill | PowerFail)) {
        if rng.chance(REPEATED_SHARE) {
            fault.again_ms = 1 + rng.below(pick(&[50, 500, 3_000], rng));
        }
    }
    plan.strikes.extend(faults);
    plan.strikes.sort_by_key(|fault| fault.at);
    bursts_ms
}

/// Draws the end of each burst, and adds the convergences between the bursts.
fn add_gaps(scenario: &Scenario, plan: &mut Plan, rng: &Rng) -> Vec<u64> {
    let phase_ms = plan.phases.fault_ms;
    // A join and a decommission change the routes throughout the run.
    let can_converge = !scenario.nemeses.is_empty() && !plan.has(Feature::Scale);
    let count = if can_converge { pick(&CONVERGENCES, rng) } else { 0 };
    let latest_ms = phase_ms.saturating_sub(CONVERGENCE_MS + BURST_MS);
    // A slow convergence replaces all later episodes, so the first half has none.
    let draw_ms = |_| latest_ms / 2 + rng.below(latest_ms / 2 + 1);
    let mut convergences_ms = Vec::from_iter((0..count).map(draw_ms));
    convergences_ms.retain(|_| latest_ms >= CONVERGENCE_MS);
    let mut bursts_ms = Vec::new();
    let mut end_ms = BURST_MS.min(phase_ms / 2);
    while end_ms < phase_ms {
        bursts_ms.push(end_ms);
        let mut gap_ms = 1_000 + rng.below(4_000);
        if let Some(position) = convergences_ms.iter().position(|at_ms| *at_ms <= end_ms) {
            convergences_ms.swap_remove(position);
            let (at, node) = (Duration::from_millis(end_ms + 1), plan.brokers[0].node.clone());
            let mut convergence = Strike::new(at, Converge, node, Duration::ZERO);
            convergence.place = rng.below(1 << 32);
            plan.strikes.push(convergence);
            gap_ms = CONVERGENCE_MS;
        }
        end_ms += gap_ms + BURST_MS;
    }
    bursts_ms
}

/// Draws a burst on one broker name: up to two faults of any node, and then a fault of the leader.
fn draw_burst(nemeses: &[Nemesis], plan: &Plan, end_ms: u64, rng: &Rng) -> Vec<Strike> {
    let is_last = rng.chance(LAST_NAME_SHARE);
    let first = if is_last { plan.brokers.len() - 1 } else { 0 };
    let name = pick(&plan.brokers[first..], rng).name().to_owned();
    let mut nodes = plan.nodes();
    nodes.retain(|node| plan.brokers.iter().all(|it| it.node != *node || it.name() == name));

    let (of_leader, others): (Vec<_>, Vec<_>) =
        nemeses.iter().partition(|nemesis| nemesis.target == Target::Leader);
    let mut burst = Vec::new();
    for _ in 0..rng.below(3).min(others.len() as u64) {
        let at_ms = end_ms.saturating_sub(rng.below(BURST_MS));
        burst.extend(draw(pick(&others, rng), &nodes, at_ms, rng));
    }
    if !of_leader.is_empty() {
        burst.extend(draw(pick(&of_leader, rng), &nodes, end_ms, rng));
    }
    for fault in &mut burst {
        fault.lasts = Duration::from_millis(short_duration_ms(fault.kind, rng));
    }
    burst
}

/// Draws a duration with which a fault ends in its own episode or in the next.
fn short_duration_ms(kind: NemesisKind, rng: &Rng) -> u64 {
    match kind {
        // Long enough for retention to pass the absent replica.
        Absence => 12_000 + rng.below(15_000),
        // These faults must outlast a restart or an election timeout.
        LateTask | SlowStart | UnreadableTail => 3_000 + rng.below(4_000),
        Isolate | Partition | PartialPartition | OneWay => 3_000 + rng.below(4_000),
        _ => 200 + rng.below(4_000),
    }
}

/// Puts each injection of `nemesis` into a random burst.
fn spread(nemesis: &Nemesis, plan: &Plan, bursts_ms: &[u64], rng: &Rng) -> Vec<Strike> {
    let nodes = plan.nodes();
    if nemesis.in_turn {
        let targets = targets(nemesis, &nodes);
        let turn_ms = plan.phases.fault_ms / targets.len().max(1) as u64;
        let turns = (0..).zip(targets.into_iter().rev());
        return Vec::from_iter(turns.map(|(turn, node)| {
            let mut fault = strike(nemesis.kind, node.clone(), turn_ms, rng);
            fault.at += Duration::from_millis(turn * turn_ms);
            fault
        }));
    }
    // These faults need the rest of the phase to take effect.
    let candidates = match nemesis.kind {
        NearlyFullDisk => bursts_ms.len().div_ceil(4),
        PartialPartition | Restore | AtProbe => bursts_ms.len().div_ceil(2),
        _ => bursts_ms.len(),
    };
    let mut faults = Vec::new();
    for _ in 0..nemesis.times.draw(rng) * candidates.min(1) as u64 {
        let at_ms = pick(&bursts_ms[..candidates], rng).saturating_sub(rng.below(BURST_MS));
        faults.extend(draw(nemesis, &nodes, if nemesis.kind == Convert { 0 } else { at_ms }, rng));
    }
    faults
}

/// Draws one injection of `nemesis` into one of `nodes`, or into all of them.
fn draw(nemesis: &Nemesis, nodes: &[String], at_ms: u64, rng: &Rng) -> Vec<Strike> {
    let targets = targets(nemesis, nodes);
    if targets.is_empty() {
        return Vec::new();
    }
    let mut fault = strike(nemesis.kind, pick(&targets, rng).clone(), 1, rng);
    fault.at = Duration::from_millis(at_ms);
    fault.at_leader = nemesis.target == Target::Leader;
    fault.outwards = nemesis.kind == OneWay && rng.chance(0.5);
    if !nemesis.together {
        return vec![fault];
    }
    Vec::from_iter(targets.into_iter().map(|node| {
        let mut copy = fault.clone();
        copy.node.clone_from(node);
        copy
    }))
}

fn targets<'a>(nemesis: &Nemesis, nodes: &'a [String]) -> Vec<&'a String> {
    let is_target = |node: &&String| {
        let (is_broker, is_namesrv) = (node.starts_with("broker"), node.starts_with("namesrv"));
        match nemesis.target {
            Target::Broker | Target::Leader => is_broker,
            Target::Namesrv => is_namesrv,
            Target::Client => !is_broker && !is_namesrv,
            Target::Any => true,
        }
    };
    nodes.iter().filter(is_target).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::draw::tests::drawn;

    fn of_kind(plan: &Plan, kind: NemesisKind) -> Vec<&Strike> {
        plan.strikes.iter().filter(|fault| fault.kind == kind).collect()
    }

    #[test]
    fn the_seed_determines_the_faults() {
        assert_eq!(drawn("dense", 1).strikes, drawn("dense", 1).strikes);
        assert_ne!(drawn("dense", 1).strikes, drawn("dense", 2).strikes);
    }

    #[test]
    fn simultaneous_faults_hit_all_targets_at_once() {
        let plan = drawn("blackout", 1);
        let mut failures = of_kind(&plan, PowerFail);
        failures.retain(|fault| fault.node.starts_with("broker"));
        assert!(!failures.is_empty() && failures.len().is_multiple_of(2));
        for pair in failures.chunks(2) {
            assert!(pair[0].at == pair[1].at && pair[0].node != pair[1].node, "{failures:?}");
        }
    }

    #[test]
    fn rolling_faults_hit_each_target_once_in_reverse_order() {
        let plan = drawn("upgrade", 1);
        let nodes = of_kind(&plan, Stop).into_iter().map(|fault| &fault.node);
        let stopped = Vec::from_iter(nodes.filter(|node| node.starts_with("broker")));
        assert_eq!(stopped, Vec::from_iter(plan.brokers.iter().rev().map(|broker| &broker.node)));
    }

    #[test]
    fn a_random_half_of_a_long_list_of_faults_is_disabled() {
        let count = |seed| {
            let plan = drawn("network", seed);
            BTreeSet::from_iter(plan.strikes.iter().map(|fault| fault.kind)).len()
        };
        let mean = (0..50).map(count).sum::<usize>() / 50;
        assert!((4..=8).contains(&mean), "{mean} of 12");
    }

    #[test]
    fn faults_hit_only_their_configured_targets() {
        for seed in 0..50 {
            for fault in of_kind(&drawn("slow_power_fail", seed), SlowDisk) {
                assert!(fault.node.starts_with("broker"), "{fault:?}");
            }
        }
    }

    #[test]
    fn no_burst_is_planned_during_a_convergence() {
        let mut convergences = 0;
        for plan in (0..50).map(|seed| drawn("power_fail", seed)) {
            for convergence in of_kind(&plan, Converge) {
                let gap = convergence.at..convergence.at + Duration::from_millis(CONVERGENCE_MS);
                let mut failures = of_kind(&plan, PowerFail).into_iter();
                assert!(!failures.any(|it| it.node.starts_with("broker") && gap.contains(&it.at)));
                convergences += 1;
            }
        }
        assert!((20..60).contains(&convergences), "{convergences}");
    }
}
