//! Selects the runs whose brokers inject the faults of `hotfire chaos`.

use runtime::Rng;
use workloads::traffic::Traffic;

use crate::plan::Plan;

/// The scenario that always has these faults.
const CHAOS: &str = "chaos";
/// The share of the eligible seeds. It gives about a tenth of the default mix.
const SHARE: f64 = 0.19;
const KINDS: [&str; 7] = [
    "duplicate",
    "unknown-outcome",
    "lost-response",
    "weak-ack",
    "lost-commit",
    "lost-ack",
    "rejected-send",
];

/// Adds faults to a share of the plans. No other choice depends on them.
pub(crate) fn add(plan: &mut Plan, rng: &Rng) {
    let is_dedicated = plan.scenario == CHAOS;
    let is_drawn = is_eligible(plan) && rng.chance(SHARE);
    if !(is_dedicated || is_drawn) {
        return;
    }
    let mut faults = KINDS.map(|kind| format!("{kind}={}", 2 + rng.below(10))).to_vec();
    if is_dedicated {
        *plan = plan.without_gateways(0..plan.gateways.len());
        // Other scenarios reset offsets, and limit the time until a queue's owner restarts.
        faults.push("rebalance".to_owned());
    }
    plan.chaos = Some(faults.join(","));
}

/// Returns false if a workload requires successful sends, or records other attempts than the
/// broker receives.
fn is_eligible(plan: &Plan) -> bool {
    let is_excluded = |traffic: &Traffic| {
        matches!(traffic, Traffic::Cluster(_) | Traffic::Resend(_) | Traffic::Grpc(_))
    };
    !plan.has_mistakes() && plan.gateways.is_empty() && !plan.traffic.iter().any(is_excluded)
}
