//! Generates the standby site of a run, and the actions that move the cluster between its sites.

use std::time::Duration;

use runtime::Rng;
use workloads::scenario::NemesisKind::{self, LoseSite, LoseStandby, RestoreGroup, SwitchSite};

use crate::faults::pick;
use crate::plan::{BrokerPlan, Plan};
use crate::strike::Strike;

/// The numbers of the standby's hosts. Each entry is equally likely.
const STANDBY_SIZES: [u64; 4] = [1, 3, 3, 3];

/// The sequences of actions. A run has at most one takeover.
const SEQUENCES: &[&[NemesisKind]] = &[
    &[SwitchSite, SwitchSite],
    &[SwitchSite, LoseStandby],
    &[SwitchSite, LoseSite],
    &[LoseSite, SwitchSite],
    &[LoseStandby, LoseSite],
    &[LoseStandby, SwitchSite],
];

/// Adds the second site's members to the last broker name.
pub(crate) fn add_standby(plan: &mut Plan, rng: &Rng) {
    let Some(last) = plan.brokers.last().cloned() else { return };
    for id in (last.id + 1..).take(pick(&STANDBY_SIZES, rng) as usize) {
        let node = format!("{}-{id}", last.name());
        plan.brokers.push(BrokerPlan { node, id, is_standby: true, ..last.clone() });
    }
}

/// Adds one action to each half of the fault phase. The other faults continue meanwhile.
pub(crate) fn add_actions(plan: &mut Plan, rng: &Rng) {
    let Some(node) = plan.brokers.last().map(|broker| broker.node.clone()) else { return };
    // The simulator's restore assumes that every replica votes.
    plan.strikes.retain(|strike| strike.kind != RestoreGroup);
    let half_ms = plan.phases.fault_ms / 2;
    for (index, kind) in (0..).zip(pick(SEQUENCES, rng)) {
        let at = Duration::from_millis(index * half_ms + rng.below(half_ms / 2));
        let lasts = Duration::from_millis(4_000 + rng.below(12_000));
        let mut action = Strike::new(at, *kind, node.clone(), lasts);
        action.place = rng.below(1 << 32);
        plan.strikes.push(action);
    }
}
