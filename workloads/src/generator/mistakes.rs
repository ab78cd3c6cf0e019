//! The cluster and the traffic of the `mistakes` scenario: two broker names that can be confused.

use runtime::Rng;

use super::draw::generate_dense;
use super::feature::Feature::{self, *};
use super::tables::{WorkloadRow, consume, exactly, span};
use crate::scenario::{Flush, Group, Run, Scenario};

/// The topologies of the last broker name, on which the operator works, with their weights.
const TOPOLOGIES: &[(Feature, u64)] = &[(Single, 15), (SyncPair, 25), (Raft3, 60)];

/// The share of the replicated clusters whose other broker name is replicated too.
const BOTH_SHARE: f64 = 0.15;

const WORKLOADS: &[WorkloadRow] = &[
    (
        Produce,
        100,
        &[],
        Run::Produce {
            producers: exactly(2),
            messages: span(120, 160),
            body: span(1, 1_500),
            odd: false,
        },
    ),
    (Delay, 20, &[], Run::Delay { producers: exactly(1), messages: span(20, 40), far: false }),
    (
        Transact,
        20,
        &[],
        Run::Transact { producers: exactly(1), messages: span(20, 40), members: exactly(1) },
    ),
    (Create, 20, &[], Run::Create { creators: exactly(1), creations: span(10, 20) }),
    (Consume, 70, &[], consume(Consume)),
    (Pop, 25, &[], Run::Pop { groups: exactly(1), members: exactly(1) }),
];

/// Draws the scenario. All brokers flush synchronously, so that no fault can explain a loss.
pub(super) fn generate(name: &str, rng: &Rng) -> Scenario {
    let mut scenario = generate_dense(name, (TOPOLOGIES, &[]), WORKLOADS, rng);
    let cluster = &mut scenario.cluster;
    cluster.flush = Flush::Sync;
    for group in &mut cluster.groups {
        let (Group::AsyncMaster { flush, .. }
        | Group::SyncMaster { flush, .. }
        | Group::Raft { flush, .. }) = group;
        *flush = Flush::Sync;
    }
    match cluster.groups.first().cloned().filter(|_| rng.stream("both").chance(BOTH_SHARE)) {
        Some(group) => cluster.groups.push(group),
        None => cluster.brokers = Some(exactly(cluster.alone().low + 1)),
    }
    cluster.topics = Some(span(1, 2));
    scenario.phases.calm = 30;
    scenario.phases.fault = 130;
    scenario.title = scenario.title.replace("AsyncFlush", "SyncFlush");
    scenario
}
