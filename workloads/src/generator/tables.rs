//! The choices of the generator. A new feature is one row.

use runtime::Rng;

use crate::feature::Feature::{self, *};
use crate::scenario::{NemesisKind as Kind, Span};

/// A list of features, of which a scenario must contain at least one.
pub(super) type AnyOf = &'static [Feature];

pub(super) const PAIRS: AnyOf = &[AsyncPair, SyncPair];
pub(super) const RAFT: AnyOf = &[Raft3, Raft5];
pub(super) const REPLICATED: AnyOf = &[AsyncPair, SyncPair, Raft3, Raft5];

/// The features whose actions have a precondition and a cost in the fault budget.
pub const ACTIONS: &[Feature] = &[Mistakes, Devices, Copies, Restores, Joins];
/// Every run has a producer and a consumer. The first of each list is the fallback.
pub(super) const PRODUCERS: AnyOf = &[Produce, EdgeCases, Delay, Transact, Resend];
pub(super) const CONSUMERS: AnyOf =
    &[Consume, Ordered, OffsetResets, Broadcast, LateGroup, Retry, Pop, Grpc];

/// The fault schedules, topologies and flush modes, with their weights. A run has one of each.
pub(super) const CHOICES: [&[(Feature, u64)]; 3] = [
    &[(LeaderFaults, 80), (MixedFaults, 16), (RollingRestart, 4)],
    &[(Single, 16), (AsyncPair, 10), (SyncPair, 21), (Raft3, 48), (Raft5, 5)],
    &[(SyncFlush, 45), (AsyncFlush, 55)],
];

/// One independent draw of an optional feature.
#[derive(Clone, Copy)]
pub(super) struct FeatureRow {
    pub(super) feature: Feature,
    /// The usual probability, and the probability in the short runs with `MixedFaults`.
    pub(super) percent: [u64; 2],
    /// The feature without which this draw is skipped.
    pub(super) given: Option<Feature>,
    /// The feature that is always added with this feature. Only a feature's first row sets it.
    pub(super) requires: Option<Feature>,
}

const fn row(feature: Feature, usual: u64, mixed: u64) -> FeatureRow {
    FeatureRow { feature, percent: [usual, mixed], given: None, requires: None }
}

impl FeatureRow {
    const fn given(self, feature: Feature) -> Self {
        Self { given: Some(feature), ..self }
    }

    const fn requires(self, feature: Feature) -> Self {
        Self { requires: Some(feature), ..self }
    }
}

/// The optional features. A second row raises a probability where two features interact most.
pub(super) const FEATURES: &[FeatureRow] = &[
    // Operations. A rolling restart is one of the choices above.
    row(RollingRestart, 0, 0).requires(SecondBroker),
    row(Scale, 4, 0).requires(SecondBroker),
    row(Change, 2, 0).requires(SecondBroker),
    // The cluster.
    row(SecondBroker, 3, 12),
    row(SecondSlave, 8, 30),
    row(NodeNamesrv, 12, 12),
    row(Acl, 12, 8),
    row(Acl, 35, 0).given(Change),
    row(Tls, 3, 4),
    row(ClusterSecret, 10, 20),
    row(Gateway, 18, 12),
    row(Bucket, 7, 3).requires(Retention),
    row(Retention, 68, 25),
    row(TopicRetention, 3, 2),
    row(TopicRetention, 50, 50).given(Bucket),
    row(Pool, 10, 15),
    row(DuplicateWindow, 12, 25),
    row(PreferredLeader, 15, 30),
    row(FlowControl, 5, 30),
    // Actions.
    row(Mistakes, 19, 0).requires(SecondBroker),
    row(Devices, 10, 0).requires(Health),
    row(Copies, 8, 0),
    row(Copies, 12, 0).given(Bucket),
    row(Restores, 50, 0).given(Bucket).requires(Bucket),
    row(Joins, 8, 0),
    row(Tools, 20, 30),
    // Applications.
    row(Produce, 100, 55),
    row(EdgeCases, 1, 12),
    row(Delay, 30, 13),
    row(Delay, 60, 0).given(Mistakes),
    row(Transact, 30, 14),
    row(Resend, 35, 30).given(DuplicateWindow).requires(DuplicateWindow),
    row(Pipeline, 18, 6),
    row(Consume, 20, 30),
    row(Ordered, 10, 12),
    row(OffsetResets, 6, 6),
    row(Broadcast, 1, 5),
    row(LateGroup, 4, 5),
    row(LateGroup, 40, 0).given(Scale),
    row(Retry, 3, 3),
    row(Pop, 30, 12),
    row(Grpc, 20, 15),
    row(Rollout, 18, 2),
    row(Quota, 8, 2),
    row(Lookup, 14, 8),
    // Operators and auditors.
    row(Create, 3, 6),
    row(Delete, 11, 6),
    row(Watch, 1, 6),
    row(Routes, 10, 2),
    row(Routes, 100, 0).given(RollingRestart),
    row(Admin, 28, 40),
    row(State, 60, 30),
    row(Health, 9, 9),
    row(Chaos, 10, 10),
];

/// The optional features that are in no covering set, so a new row changes only the seeds that draw it.
pub(super) const UNPAIRED: &[FeatureRow] = &[
    row(TopicCopy, 8, 0).given(LeaderFaults),
    row(PreferredLeader, 45, 0).given(Devices),
    row(KeepUnconsumed, 45, 45),
    row(StoppedGroup, 35, 35),
    row(StoppedGroup, 60, 60).given(KeepUnconsumed),
    row(HeavyTraffic, 10, 30),
    row(LargeMessages, 1, 3),
    row(LongDelays, 3, 10).given(Delay),
    row(ManyQueues, 1, 3),
    row(SlowChecks, 3, 10).given(Transact),
    row(ScarcePool, 0, 50).given(Pool),
    row(ProductionTick, 8, 8),
    row(RealCiphers, 10, 10).given(Tls),
    row(Migration, 15, 15),
    row(Sites, 30, 0).given(LeaderFaults),
    row(LongEnding, 3, 3),
    row(LongEnding, 12, 12).given(PreferredLeader),
];

/// Returns the features that the generator draws in addition to [`features`].
pub fn unpaired_features() -> Vec<Feature> {
    let mut all = Vec::from_iter(UNPAIRED.iter().map(|row| row.feature));
    all.dedup();
    all
}

/// Returns the features of the covering sets, in ascending order.
pub fn features() -> Vec<Feature> {
    let options = CHOICES.into_iter().flatten().map(|(option, _)| *option);
    let mut all = Vec::from_iter(options.chain(FEATURES.iter().map(|row| row.feature)));
    all.sort();
    all.dedup();
    all
}

/// The shortest fault phase, in seconds, in which a feature takes effect.
pub(super) const FAULT_PHASE_MIN_S: &[(Feature, u64)] = &[
    (Fault(Kind::NearlyFullDisk), 50),
    (LeaderFaults, 68),
    (Mistakes, 84),
    (Scale, 84),
    (Sites, 84),
    (Bucket, 70),
    (Devices, 140),
    (RollingRestart, 60),
    (Retention, 45),
    (TopicRetention, 56),
    (Fault(Kind::StalledDisk), 60),
    (Fault(Kind::Absence), 200),
];

pub(super) fn pick<T: Copy>(values: &[T], rng: &Rng) -> T {
    values[rng.below(values.len() as u64) as usize]
}

pub(super) fn pick_weighted<'a, T>(rows: &'a [T], weight: impl Fn(&T) -> u64, rng: &Rng) -> &'a T {
    let mut position = rng.below(rows.iter().map(&weight).sum());
    for row in rows {
        match position.checked_sub(weight(row)) {
            Some(rest) => position = rest,
            None => return row,
        }
    }
    unreachable!("the position is below the sum of the weights")
}

pub(super) const fn span(low: u64, high: u64) -> Span {
    Span { low, high }
}

pub(super) const fn exactly(value: u64) -> Span {
    span(value, value)
}
