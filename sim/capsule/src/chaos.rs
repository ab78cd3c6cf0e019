//! Draws the rates of the faults of `hotfire chaos`.

use runtime::Rng;
use workloads::generator::Feature;

use crate::plan::Plan;

const KINDS: [&str; 7] = [
    "duplicate",
    "unknown-outcome",
    "lost-response",
    "weak-ack",
    "lost-commit",
    "lost-ack",
    "rejected-send",
];

/// Makes the brokers inject faults.
pub(crate) fn add(plan: &mut Plan, rng: &Rng) {
    let mut faults = KINDS.map(|kind| format!("{kind}={}", 2 + rng.below(10))).to_vec();
    // Most scenarios reset offsets, or limit the time until a queue's owner restarts.
    if plan.has(Feature::Rebalances) {
        faults.push("rebalance".to_owned());
    }
    plan.chaos = Some(faults.join(","));
}
