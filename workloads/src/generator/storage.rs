//! The `expiry` and `tier` scenarios: the faults of `dense`, on topics that have their own retention.

use runtime::Rng;

use super::draw::generate_dense;
use super::feature::Feature::{self, *};
use super::tables::{OptionRow, RAFT, WorkloadRow, consume, exactly, span};
use crate::scenario::{Run, Scenario};

const TOPOLOGIES: &[(Feature, u64)] = &[(Single, 20), (AsyncPair, 5), (SyncPair, 15), (Raft3, 60)];

const EXPIRY_OPTIONS: &[OptionRow] = &[(Retention, 50, &[]), (PreferredLeader, 15, RAFT)];
const TIER_OPTIONS: &[OptionRow] = &[(Retention, 100, &[]), (PreferredLeader, 15, RAFT)];

const WORKLOADS: &[WorkloadRow] = &[
    (
        Produce,
        100,
        &[],
        Run::Produce {
            producers: exactly(2),
            messages: span(30, 50),
            body: span(1, 2_500),
            odd: false,
        },
    ),
    (State, 25, &[], Run::State { rounds: span(6, 12) }),
    (Delay, 45, &[], Run::Delay { producers: exactly(1), messages: span(20, 40), far: false }),
    (
        Transact,
        45,
        &[],
        Run::Transact { producers: exactly(1), messages: span(20, 40), members: exactly(1) },
    ),
    (
        Consume,
        60,
        &[],
        Run::Consume {
            groups: exactly(1),
            members: span(1, 2),
            odd: true,
            orderly: false,
            resets: exactly(0),
            broadcast: false,
            late: false,
        },
    ),
    (OffsetResets, 20, &[], consume(OffsetResets)),
    (Retry, 4, &[], Run::Retry { groups: exactly(1), members: exactly(1) }),
    (Pop, 45, &[], Run::Pop { groups: exactly(1), members: span(1, 2) }),
    (Delete, 15, &[], Run::Delete { operators: exactly(1), deletions: span(2, 4) }),
    (Lookup, 25, &[], Run::Lookup { users: exactly(1), operations: span(15, 40) }),
];

/// Draws the scenario. If it `is_tiered`, the plan adds the bucket.
pub(super) fn generate(name: &str, is_tiered: bool, rng: &Rng) -> Scenario {
    let options = if is_tiered { TIER_OPTIONS } else { EXPIRY_OPTIONS };
    let mut scenario = generate_dense(name, (TOPOLOGIES, options), WORKLOADS, rng);
    scenario.runs.push(Run::Retention { changes: span(0, 4), tiered: is_tiered });
    // With more queues than a segment has messages, some queues are only in the bucket.
    scenario.cluster.topics = Some(span(2, 3));
    (scenario.phases.calm, scenario.phases.fault) = (15, 56);
    if is_tiered {
        scenario.cluster.kept_s = Some(span(8, 16));
    }
    scenario
}
