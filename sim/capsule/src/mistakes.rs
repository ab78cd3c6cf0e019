//! Adds an operator's mistakes to the faults of a plan. The runner draws their details, because only
//! it can list the product's settings, stores and commands.

use std::time::Duration;

use runtime::Rng;
use workloads::delay::When;
use workloads::generator::Feature;
use workloads::scenario::NemesisKind::{self, *};
use workloads::traffic::Traffic;

use crate::faults::pick;
use crate::plan::{Plan, Replication};
use crate::strike::Strike;

/// The mistakes in each topology. A kind that is listed twice is twice as likely.
const OF_SINGLE: &[NemesisKind] = &[WrongSettings, WrongStore];
const OF_PAIR: &[NemesisKind] = &[WrongSettings, WrongSettings, WrongStore, MissingSegments];
const OF_GROUP: &[NemesisKind] =
    &[WrongSettings, WrongSettings, WrongSettings, WrongStore, WrongStore, MissingSegments];

/// The expected time for the preparation of a mistake and for the recovery from it.
const OVERHEAD_MS: u64 = 10_000;
/// The segment size with which a log usually closes two segments within [`FIRST_SEGMENTS_MS`].
const SMALL_SEGMENT_SIZE: u64 = 16 << 10;
/// The time for which other mistakes leave the fault budget to an early missing segment.
const FIRST_SEGMENTS_MS: u64 = 35_000;

impl Plan {
    /// Returns true if an operator makes mistakes in this run.
    pub fn has_mistakes(&self) -> bool {
        self.strikes.iter().any(|strike| {
            OF_GROUP.contains(&strike.kind)
                || matches!(strike.kind, ReplacedMaster | MisusedCommands | ShortenedRetention)
        })
    }
}

/// Spreads mistakes on the last broker name over the fault phase.
pub(crate) fn add(plan: &mut Plan, rng: &Rng) {
    let Some(target) = plan.brokers.last() else { return };
    let replicas = plan.brokers.iter().filter(|broker| broker.name() == target.name());
    let nodes = Vec::from_iter(replicas.map(|broker| broker.node.clone()));
    let draw = |kind, at_ms| {
        let lasts_ms = 4_000 + rng.below(pick(&[8_000, 15_000, 30_000], rng));
        let [at, lasts] = [at_ms, lasts_ms].map(Duration::from_millis);
        let mut strike = Strike::new(at, kind, pick(&nodes, rng), lasts);
        strike.at_leader = matches!(kind, ReplacedMaster | MissingSegments) || rng.chance(0.5);
        strike.place = rng.below(1 << 32);
        strike
    };
    let kinds = match target.replication {
        Replication::Alone => OF_SINGLE,
        Replication::AsyncMaster | Replication::SyncMaster => OF_PAIR,
        Replication::Raft => OF_GROUP,
    };
    // A master that lacks a segment continues to lead, and most delays end within the first minute.
    let mut from_ms = 0;
    if kinds == OF_PAIR && plan.has(Feature::Delay) {
        plan.strikes.push(draw(MissingSegments, 0));
        lengthen_first_delays(&mut plan.traffic);
        from_ms = FIRST_SEGMENTS_MS.min(plan.phases.fault_ms / 3);
        if !plan.has(Feature::Bucket) && !plan.has(Feature::EdgeCases) {
            for broker in &mut plan.brokers {
                broker.segment_size = broker.segment_size.min(SMALL_SEGMENT_SIZE);
            }
        }
    }
    // These two mistakes take over a minute, so they begin first.
    if kinds == OF_PAIR && rng.chance(0.55) {
        plan.strikes.push(draw(ReplacedMaster, from_ms));
    }
    if rng.chance(0.4) {
        plan.strikes.push(draw(ShortenedRetention, 0));
    }
    if rng.chance(0.4) {
        plan.strikes.push(draw(MisusedCommands, rng.below(plan.phases.fault_ms.max(1))));
    }
    let mut at_ms = from_ms + 1 + rng.below(5_000);
    while at_ms < plan.phases.fault_ms {
        let mistake = draw(pick(kinds, rng), at_ms);
        at_ms += mistake.lasts.as_millis() as u64 + OVERHEAD_MS;
        plan.strikes.push(mistake);
    }
    plan.starts_directly = true;
}

/// Delays the first messages of each producer by one minute, so that the oldest segment has pending
/// messages.
fn lengthen_first_delays(traffic: &mut [Traffic]) {
    for workload in traffic {
        let Traffic::Delay(delays) = workload else { continue };
        for op in delays.producers.iter_mut().flat_map(|producer| producer.ops.iter_mut().take(6)) {
            op.pause_ms = op.pause_ms.min(500);
            op.when = When::Level(5);
        }
    }
}
