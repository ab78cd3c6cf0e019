//! The faults that the generator can select. A new fault is one row.

use runtime::Rng;

use super::selection::Selection;
use super::tables::{AnyOf, PAIRS, RAFT, REPLICATED, pick_weighted, span};
use crate::feature::Feature::{self, Raft5, Retention};
use crate::scenario::NemesisKind::{self, *};
use crate::scenario::Target::{self, Any, Broker, Client, Leader, Namesrv};
use crate::scenario::{Nemesis, Span};

/// The numbers of the leader's faults and of the other faults that a run within the budget draws.
const KINDS_WITHIN_BUDGET: (usize, usize) = (6, 7);

/// A fault that the generator can select.
#[derive(Clone, Copy)]
pub(super) struct FaultRow {
    pub(super) kind: NemesisKind,
    target: Target,
    /// The relative frequency of the row within the fault budget, and with `MixedFaults`.
    weights: [u64; 2],
    /// How often the fault is injected in a run with `MixedFaults`.
    times: Span,
    requires: AnyOf,
    /// Whether the fault hits all targets at the same time.
    together: bool,
}

const fn fault(kind: NemesisKind, target: Target, weights: [u64; 2], times: Span) -> FaultRow {
    FaultRow { kind, target, weights, times, requires: &[], together: false }
}

impl FaultRow {
    const fn requires(self, requires: AnyOf) -> Self {
        Self { requires, ..self }
    }

    const fn together(self) -> Self {
        Self { together: true, ..self }
    }

    fn feature(&self) -> Feature {
        match self.target {
            Client | Namesrv => Feature::PeerFault(self.kind),
            _ => Feature::Fault(self.kind),
        }
    }

    fn applies_to(&self, selection: &Selection) -> bool {
        self.requires.is_empty() || selection.has_any(self.requires)
    }

    fn nemesis(&self) -> Nemesis {
        let Self { kind, target, times, together, .. } = *self;
        Nemesis { kind, target, times, together, in_turn: false }
    }
}

/// All faults: kind, target, weights, and injections per run.
pub(super) const FAULTS: &[FaultRow] = &[
    // Processes and machines.
    fault(Kill, Broker, [6, 6], span(1, 3)),
    fault(LateTask, Broker, [6, 2], span(1, 3)),
    fault(Kill, Leader, [12, 5], span(1, 3)),
    fault(Kill, Client, [3, 3], span(1, 3)),
    fault(Kill, Namesrv, [2, 1], span(1, 2)),
    fault(PowerFail, Broker, [6, 8], span(1, 3)),
    fault(PowerFail, Leader, [12, 3], span(1, 2)),
    fault(PowerFail, Broker, [2, 1], span(1, 2)).requires(REPLICATED).together(),
    fault(PowerFail, Client, [1, 2], span(1, 2)),
    fault(Pause, Broker, [1, 3], span(1, 2)),
    fault(Pause, Leader, [6, 3], span(1, 2)),
    fault(Pause, Client, [3, 2], span(1, 3)),
    fault(Stop, Broker, [1, 3], span(1, 2)),
    fault(SlowStart, Broker, [1, 2], span(1, 2)),
    fault(KillInRecovery, Broker, [1, 2], span(1, 3)),
    fault(PowerFailInRecovery, Broker, [1, 2], span(1, 3)),
    fault(PowerFailAmid, Broker, [1, 3], span(1, 3)),
    fault(PowerFailInDanger, Broker, [1, 3], span(1, 3)),
    fault(AtProbe, Broker, [1, 5], span(1, 3)),
    fault(UnreadableTail, Broker, [1, 3], span(1, 2)),
    fault(Absence, Broker, [6, 1], span(1, 1)),
    fault(Stop, Leader, [6, 0], span(1, 2)),
    fault(LateTask, Leader, [6, 0], span(1, 2)),
    fault(AtProbe, Leader, [6, 0], span(1, 2)),
    fault(PowerFailAmid, Leader, [6, 0], span(1, 2)),
    fault(PowerFailInDanger, Leader, [6, 0], span(1, 2)),
    fault(KillInRecovery, Leader, [6, 0], span(1, 2)),
    fault(PowerFailInRecovery, Leader, [6, 0], span(1, 2)),
    // Operators and lost disks.
    fault(Promote, Broker, [0, 6], span(1, 2)).requires(PAIRS),
    fault(RemoveMember, Broker, [0, 12], span(1, 2)).requires(&[Raft5]),
    fault(ReplaceMachine, Broker, [1, 3], span(1, 1)),
    fault(WipeDisk, Broker, [12, 3], span(1, 1)),
    fault(Promote, Leader, [48, 0], span(1, 2)).requires(PAIRS),
    fault(Transfer, Leader, [24, 2], span(1, 2)).requires(RAFT),
    fault(LoseFiles, Broker, [10, 0], span(1, 2)),
    fault(RestoreGroup, Broker, [5, 0], span(1, 2)).requires(RAFT),
    // Network.
    fault(Partition, Any, [1, 3], span(1, 3)),
    fault(Partition, Broker, [1, 3], span(1, 3)).requires(REPLICATED),
    fault(Partition, Leader, [4, 3], span(1, 2)).requires(REPLICATED),
    fault(PartialPartition, Leader, [1, 3], span(1, 1)).requires(RAFT),
    fault(Isolate, Leader, [18, 0], span(1, 2)).requires(RAFT),
    fault(Isolate, Leader, [6, 2], span(1, 2)).requires(REPLICATED),
    fault(Isolate, Broker, [12, 0], span(1, 2)).requires(REPLICATED),
    fault(OneWay, Leader, [6, 0], span(1, 2)).requires(RAFT),
    fault(Reset, Leader, [6, 0], span(1, 2)).requires(PAIRS),
    fault(Reset, Broker, [4, 0], span(1, 2)),
    fault(Clog, Broker, [6, 0], span(1, 2)),
    fault(OneWay, Any, [1, 2], span(1, 3)),
    fault(OneWay, Broker, [1, 2], span(1, 2)).requires(REPLICATED),
    fault(Reset, Any, [3, 3], span(1, 4)),
    fault(HalfOpen, Any, [1, 2], span(1, 3)),
    fault(HalfOpen, Broker, [6, 2], span(1, 3)).requires(REPLICATED),
    fault(Latency, Any, [1, 2], span(1, 3)),
    fault(Loss, Any, [1, 2], span(1, 3)),
    fault(Clog, Any, [1, 2], span(1, 3)),
    fault(Refuse, Any, [1, 2], span(1, 3)),
    fault(SlowReader, Any, [1, 2], span(1, 3)),
    fault(SplitBytes, Any, [1, 2], span(1, 3)),
    fault(Bandwidth, Broker, [1, 3], span(1, 4)),
    fault(AcceptError, Broker, [1, 2], span(1, 3)),
    // Disks.
    fault(SlowDisk, Broker, [6, 3], span(1, 3)),
    fault(SlowFiles, Broker, [12, 2], span(1, 3)),
    fault(StalledDisk, Broker, [6, 2], span(1, 1)),
    fault(FullDisk, Broker, [1, 2], span(1, 2)),
    fault(NearlyFullDisk, Broker, [0, 4], span(1, 1)).together(),
    fault(SyncError, Broker, [1, 2], span(1, 2)),
    fault(WritebackError, Broker, [1, 5], span(3, 6)),
    fault(ReadError, Broker, [4, 2], span(1, 2)),
    fault(WriteError, Broker, [1, 2], span(1, 2)),
    fault(RemoveError, Broker, [1, 8], span(1, 3)).requires(&[Retention]),
    fault(BadSector, Broker, [1, 2], span(1, 3)),
    fault(Evict, Broker, [5, 2], span(1, 2)),
    fault(BitRot, Broker, [0, 2], span(1, 3)),
    fault(MisdirectedWrite, Broker, [0, 2], span(1, 3)),
    // Clocks.
    fault(ClockJump, Broker, [1, 3], span(2, 6)),
    fault(ClockJump, Client, [1, 1], span(1, 3)),
    fault(ClockSkew, Broker, [1, 2], span(1, 3)),
    fault(ClockDrift, Broker, [1, 2], span(1, 2)),
    fault(ClockDrift, Client, [1, 1], span(1, 2)),
];

/// Selects a random subset of the faults (swarm testing). With `has_any_faults`, it ignores the
/// exclusions.
pub(super) fn select(selection: &mut Selection, has_any_faults: bool, rng: &Rng) -> Vec<Nemesis> {
    if selection.has(Feature::LeaderFaults) {
        select_within_budget(selection, rng)
    } else if selection.has(Feature::MixedFaults) {
        select_mixed(selection, has_any_faults, rng)
    } else {
        Vec::new()
    }
}

/// Selects the faults from which each episode draws. A fault that is selected twice is twice as likely.
fn select_within_budget(selection: &Selection, rng: &Rng) -> Vec<Nemesis> {
    let mut rows = FAULTS.to_vec();
    // A wrong clock can end the window of deduplication.
    let keeps_clocks = selection.has(Feature::DuplicateWindow);
    let sets_clock = |kind| matches!(kind, ClockJump | ClockSkew | ClockDrift | ReplaceMachine);
    rows.retain(|row| row.applies_to(selection) && !(keeps_clocks && sets_clock(row.kind)));
    let (of_leader, others): (Vec<_>, Vec<_>) = rows.iter().partition(|row| row.target == Leader);
    let draw = |rows: &[&FaultRow], count| {
        Vec::from_iter((0..count).map(|_| pick_weighted(rows, |row| row.weights[0], rng).nemesis()))
    };
    [draw(&of_leader, KINDS_WITHIN_BUDGET.0), draw(&others, KINDS_WITHIN_BUDGET.1)].concat()
}

/// Selects up to ten faults. The plan drops a random half of a list that is longer than three.
fn select_mixed(selection: &mut Selection, has_any_faults: bool, rng: &Rng) -> Vec<Nemesis> {
    let count = if rng.chance(0.4) { span(2, 3) } else { span(6, 10) }.draw(rng);
    let mut nemeses = Vec::new();
    for _ in 0..count {
        let row = pick_weighted(FAULTS, |row| row.weights[1], rng);
        let is_permitted = has_any_faults || selection.conflict_with(row.feature()).is_none();
        if row.applies_to(selection) && is_permitted && !selection.has(row.feature()) {
            selection.add(row.feature());
            nemeses.push(row.nemesis());
        }
    }
    nemeses
}
