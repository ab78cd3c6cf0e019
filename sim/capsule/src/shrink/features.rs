//! Removes the features of the servers from a plan. The other features are clients, faults and
//! actions, which have their own axes.

use std::ops::Range;

use workloads::generator::Feature;
use workloads::scenario::NemesisKind;
use workloads::traffic::Traffic;

use crate::plan::Plan;
use crate::tier::BUCKET;

/// A feature, and the function that removes its data from a plan.
type Removal = (Feature, fn(&mut Plan));

pub(super) const REMOVALS: &[Removal] = &[
    (Feature::Tls, |_| {}),
    (Feature::Health, |plan| plan.checks_health = false),
    (Feature::Chaos, |plan| plan.chaos = None),
    (Feature::Restores, |_| {}),
    (Feature::Bucket, remove_bucket),
    (Feature::NodeNamesrv, add_separate_namesrv),
    (Feature::Acl, |plan| plan.brokers.iter_mut().for_each(|broker| broker.accounts = false)),
    (Feature::ClusterSecret, |plan| {
        plan.brokers.iter_mut().for_each(|broker| broker.cluster_secret = false);
    }),
    (Feature::Pool, |plan| plan.brokers.iter_mut().for_each(|broker| broker.pool = false)),
    (Feature::FlowControl, |plan| {
        plan.brokers.iter_mut().for_each(|broker| broker.slave_catch_up_rate = None);
    }),
    (Feature::PreferredLeader, |plan| {
        plan.brokers.iter_mut().for_each(|broker| broker.preferred_leader = None);
    }),
    (Feature::DuplicateWindow, remove_deduplication),
    (Feature::KeepUnconsumed, |_| {}),
    (Feature::ProductionTick, |_| {}),
    (Feature::LongEnding, |_| {}),
];

/// Returns the plan without a range of [`REMOVALS`].
pub(super) fn without(plan: &Plan, range: Range<usize>) -> Plan {
    let mut smaller = plan.clone();
    for (removed, remove) in &REMOVALS[range] {
        if !is_required(plan, *removed) {
            remove(&mut smaller);
            smaller.features.retain(|feature| feature != removed);
        }
    }
    smaller
}

/// Returns true if a workload checks `feature`, so that a correct product would fail without it.
fn is_required(plan: &Plan, feature: Feature) -> bool {
    feature == Feature::DuplicateWindow
        && plan.traffic.iter().any(|traffic| matches!(traffic, Traffic::Resend(_)))
}

fn remove_bucket(plan: &mut Plan) {
    let Some(tier) = plan.tier.take() else { return };
    for broker in &mut plan.brokers {
        broker.kept_ms = tier.default_retention_ms.or(broker.kept_ms);
    }
    plan.features.retain(|feature| *feature != Feature::Restores);
    plan.strikes
        .retain(|strike| strike.node != BUCKET && strike.kind != NemesisKind::RestoreBackup);
}

fn add_separate_namesrv(plan: &mut Plan) {
    if plan.namesrvs.is_empty() {
        plan.namesrvs.push("namesrv-0".to_owned());
    }
}

fn remove_deduplication(plan: &mut Plan) {
    plan.brokers.iter_mut().for_each(|broker| broker.duplicate_window_ms = None);
}
