//! Delta debugging: finds a minimal plan that still fails in the same way.
//!
//! Each [`Axis`] is a list of removable items: faults, clients, servers, operations or times. The
//! shrinker tries to remove the whole list, then halves, then quarters, down to single items. It
//! stops when a full pass over all axes removes nothing.

mod axis;
mod features;

pub use axis::{AXES, Axis};

use crate::plan::{Plan, Replication};

/// A plan that was run and failed in the same way as the original.
#[derive(Clone, Debug, PartialEq)]
pub struct Trial {
    /// The plan.
    pub plan: Plan,
    /// The number of events in the run.
    pub events: u64,
    /// When the first violation was seen, in ms of simulated time. `None` if the run only stalled.
    pub failed_at_ms: Option<u64>,
    /// When the run ended, in ms of simulated time.
    pub ended_ms: u64,
}

/// Runs candidate plans for the shrinker.
pub trait Oracle {
    /// Returns the first candidate that still fails in the same way; later candidates need not be
    /// run. Returns `None` if no candidate fails that way or the budget is exhausted.
    fn first(
        &mut self,
        candidates: &mut dyn Iterator<Item = (usize, Plan)>,
    ) -> Option<(usize, Trial)>;

    /// Returns true if the budget for running candidates is exhausted.
    fn is_spent(&self) -> bool;
}

/// The settle time limit while a stall is being shrunk, in ms. It is three times what a healthy run
/// needs and a sixth of the normal limit.
const SETTLE_MS: u64 = 200_000;

/// Returns the smallest variant of `first` that `oracle` confirms to fail in the same way.
pub fn shrink(first: Trial, oracle: &mut dyn Oracle) -> Trial {
    let mut best = settle(first, oracle);
    let mut grain = COARSE;
    loop {
        let before = best.plan.clone();
        best = cut(best, oracle);
        for axis in AXES {
            best = along(axis, grain, best, oracle);
        }
        let is_least = best.plan == before && grain == FINE;
        if is_least || oracle.is_spent() {
            return best;
        }
        grain = FINE;
    }
}

/// The first pass splits a list into at most this many chunks. Trying single operations is
/// affordable only once the run is short.
const COARSE: usize = 8;

/// No limit on the number of chunks, so that single items are tried.
const FINE: usize = usize::MAX;

/// Lowers the settle time limit of a stalled run, because nearly all of its events occur while it
/// waits to settle.
fn settle(best: Trial, oracle: &mut dyn Oracle) -> Trial {
    let mut plan = best.plan.clone();
    if best.failed_at_ms.is_some() || plan.phases.settle_ms <= SETTLE_MS {
        return best;
    }
    plan.phases.settle_ms = SETTLE_MS;
    oracle.first(&mut std::iter::once((0, plan))).map_or(best, |(_, trial)| trial)
}

/// Stops the run at the first violation, if that occurs well before the end. Violations found by
/// the final checks are excluded, because they would be missed if the run took slightly longer.
fn cut(best: Trial, oracle: &mut dyn Oracle) -> Trial {
    let Some(cut_ms) = best.failed_at_ms.map(|at_ms| at_ms + 1) else { return best };
    if cut_ms > best.ended_ms / 10 * 9 {
        return best;
    }
    let candidate = Plan { cut_ms: Some(cut_ms), ..best.plan.clone() };
    oracle.first(&mut std::iter::once((0, candidate))).map_or(best, |(_, trial)| trial)
}

/// Removes as many items as possible along one axis, halving the chunk size until the list is split
/// into `grain` chunks.
fn along(axis: &Axis, grain: usize, mut best: Trial, oracle: &mut dyn Oracle) -> Trial {
    let mut size = (axis.count)(&best.plan);
    let mut from = 0;
    let least = size.div_ceil(grain);
    while size > 0 && !oracle.is_spent() {
        let count = (axis.count)(&best.plan);
        let plan = &best.plan;
        let mut candidates = (from..count).step_by(size).filter_map(|start| {
            let smaller = (axis.without)(plan, start..count.min(start + size));
            (smaller != *plan && is_legal(&smaller)).then_some((start, smaller))
        });
        match oracle.first(&mut candidates) {
            // After a removal, the following items have moved to `start`. If the items were only
            // reduced, skip them; the next pass revisits them.
            Some((start, trial)) => {
                let gone = count - (axis.count)(&trial.plan);
                from = if gone == 0 { start + size } else { start };
                best = trial;
            }
            None if size <= least => break,
            None => (size, from) = (size.div_ceil(2), 0),
        }
    }
    best
}

/// Returns true if a correct product could pass the plan: one name server and one broker must stay
/// alive and reachable.
fn is_legal(plan: &Plan) -> bool {
    let is_cut = |name: &String| plan.cut_off.iter().any(|cut| cut.node == *name);
    let lives = |name: &String| !plan.stay_dead.contains(name) && !is_cut(name);
    // Only the members of a replica group run name servers in their own processes.
    let has_group = plan.brokers.last().is_some_and(|last| last.replication == Replication::Raft);
    (has_group || !plan.namesrvs.is_empty())
        && plan.namesrv_hosts().iter().any(lives)
        && plan.brokers.iter().any(|broker| lives(&broker.node))
}

/// Returns one plan per fault in `plan`, each with that fault removed, in the order of the faults.
pub fn neighbours(plan: &Plan) -> Vec<Plan> {
    let without = |at: usize| {
        let mut neighbour = plan.clone();
        neighbour.strikes.remove(at);
        neighbour
    };
    (0..plan.strikes.len()).map(without).collect()
}

#[cfg(test)]
mod tests {
    use runtime::Rng;
    use workloads::generator::{self, Feature};
    use workloads::traffic::Traffic;

    use super::*;
    use crate::draw;
    use crate::draw::tests::drawn;

    /// An oracle for which a plan fails if it satisfies a predicate. The second field is the
    /// remaining budget.
    struct When<F>(F, usize);

    impl<F: Fn(&Plan) -> bool> Oracle for When<F> {
        fn first(
            &mut self,
            candidates: &mut dyn Iterator<Item = (usize, Plan)>,
        ) -> Option<(usize, Trial)> {
            candidates.take(self.1).find_map(|(at, plan)| {
                self.1 -= 1;
                (self.0)(&plan)
                    .then_some((at, Trial { plan, events: 1, failed_at_ms: None, ended_ms: 9 }))
            })
        }

        fn is_spent(&self) -> bool {
            self.1 == 0
        }
    }

    fn large() -> Trial {
        let plans = (0..).map(|seed| drawn("power_fail", seed));
        let has = |plan: &Plan| plan.strikes.len() > 2 && plan.brokers.len() > 1;
        let plan = plans.take(200).find(has).expect("some seed draws such a plan");
        Trial { plan, events: 9, failed_at_ms: Some(70_000), ended_ms: 130_000 }
    }

    #[test]
    fn topics_queues_and_nodes_are_removed() {
        let fails = |plan: &Plan| sends(plan) >= 1 && plan.clients().len() >= 2;
        let small = shrink(large(), &mut When(fails, 5_000)).plan;
        assert!(small.together && small.nodes().len() == 3, "{:?}", small.nodes());
        assert!(small.brokers.iter().all(|broker| broker.topic_queues == 1));
        assert!(small.traffic.iter().all(|traffic| traffic.topics().len() == 1));
    }

    #[test]
    fn clients_with_faults_keep_their_own_nodes() {
        let first = large();
        let client = first.plan.clients()[0].clone();
        let plan = Plan { stay_dead: vec![client.clone()], ..first.plan.clone() };
        let fails = |plan: &Plan| plan.stay_dead.contains(&client) && plan.clients().len() > 1;
        let small = shrink(Trial { plan, ..first }, &mut When(fails, 5_000)).plan;
        assert!(!small.together && small.nodes().contains(&client), "{:?}", small.nodes());
    }

    #[test]
    fn only_the_features_that_the_failure_needs_remain() {
        let mut plans = (0..=u8::MAX).map(|seed| {
            let rng = Rng::from_seed([seed; 32]);
            let scenario = generator::generate("reference", seed.into(), &rng).unwrap();
            draw::plan(&scenario, 1, &rng)
        });
        let plan = plans.find(|plan| plan.tier.is_some() && plan.namesrvs.is_empty()).unwrap();
        let first = Trial { plan, ..large() };
        let small = shrink(first.clone(), &mut When(|plan: &Plan| plan.tier.is_some(), 5_000)).plan;
        assert!(
            !small.has(Feature::Tls) && !small.brokers[0].accounts && small.gateways.is_empty()
        );
        assert_eq!(small.namesrvs.len(), 1);
        assert!(small.tier.unwrap().faults.is_empty());
        let small = shrink(first, &mut When(|plan: &Plan| plan.has(Feature::Tls), 5_000)).plan;
        assert!(small.has(Feature::Tls) && small.tier.is_none() && small.strikes.is_empty());
    }

    fn sends(plan: &Plan) -> usize {
        let produce = |traffic: &&Traffic| matches!(traffic, Traffic::Produce(_));
        plan.traffic.iter().filter(produce).map(Traffic::operations).sum()
    }

    #[test]
    fn items_that_the_failure_does_not_need_are_removed() {
        let first = large();
        let needed = first.plan.strikes[1].clone();
        let struck = |plan: &Plan| {
            plan.strikes.iter().any(|at| (&at.node, at.kind) == (&needed.node, needed.kind))
        };
        let fails = |plan: &Plan| struck(plan) && sends(plan) >= 3;
        let small = shrink(first, &mut When(fails, 5_000)).plan;
        assert_eq!((small.strikes.len(), sends(&small)), (1, 3));
        assert_eq!((small.namesrvs.len(), small.phases.calm_ms), (1, 0));
        assert_eq!(small.cut_ms, Some(70_001));
        let clients = small.traffic.iter().flat_map(Traffic::clients);
        assert!(clients.count() <= 3, "{:?}", small.nodes());
        assert!(neighbours(&small).iter().all(|without| !fails(without)));
    }

    #[test]
    fn one_server_of_each_kind_remains_and_the_budget_is_respected() {
        let small = shrink(large(), &mut When(|_: &Plan| true, 5_000)).plan;
        assert_eq!((small.namesrvs.len(), small.brokers.len()), (1, 1));
        assert_eq!((small.strikes.len(), sends(&small)), (0, 0));
        assert!(!small.probes && !small.buggify && small.stay_dead.is_empty());
        let mut few = When(|_: &Plan| true, 3);
        shrink(large(), &mut few);
        assert!(few.is_spent());
    }
}
