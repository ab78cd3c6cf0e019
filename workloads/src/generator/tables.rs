//! The choices of the generator. A new topology weight, option, workload or fault is one row.

use super::feature::Feature::{
    self, AsyncFlush, AsyncPair, Broadcast, ClusterSecret, Consume, Create, Delay, Delete,
    DuplicateWindow, EdgeCases, Fault, FlowControl, LateGroup, Lookup, OffsetResets, Ordered, Pool,
    Pop, PreferredLeader, Produce, Raft3, Raft5, Resend, Retention, Retry, SecondBroker,
    SecondSlave, Single, SyncPair, Transact, Watch,
};
use crate::scenario::{NemesisKind as Kind, Run, Span, Target};

/// A list of features, of which a scenario must contain at least one.
pub(super) type AnyOf = &'static [Feature];

pub(super) const PAIRS: AnyOf = &[AsyncPair, SyncPair];
pub(super) const RAFT: AnyOf = &[Raft3, Raft5];
pub(super) const REPLICATED: AnyOf = &[AsyncPair, SyncPair, Raft3, Raft5];

/// Topologies and their weights.
pub(super) const TOPOLOGIES: &[(Feature, u64)] =
    &[(Single, 15), (AsyncPair, 18), (SyncPair, 24), (Raft3, 35), (Raft5, 8)];

/// A cluster option: the feature, its probability in percent, and its prerequisites.
pub(super) type OptionRow = (Feature, u64, AnyOf);

pub(super) const OPTIONS: &[OptionRow] = &[
    (SecondBroker, 12, &[]),
    (SecondSlave, 30, PAIRS),
    (Retention, 25, &[]),
    (Pool, 15, &[AsyncFlush]),
    (DuplicateWindow, 25, &[]),
    (PreferredLeader, 30, RAFT),
    (FlowControl, 30, REPLICATED),
    (ClusterSecret, 20, &[]),
];

/// A workload: the feature, its probability in percent, its prerequisites, and its traffic.
pub(super) type WorkloadRow = (Feature, u64, AnyOf, Run);

const ONE: Span = exactly(1);
const FEW: Span = span(1, 2);

/// Workloads that send messages. The first row is the fallback if a seed draws none.
pub(super) const PRODUCERS: &[WorkloadRow] = &[
    (Produce, 55, &[], produce(false)),
    (EdgeCases, 12, &[], produce(true)),
    (Delay, 13, &[], Run::Delay { producers: FEW, messages: span(10, 40), far: false }),
    (Transact, 14, &[], Run::Transact { producers: FEW, messages: span(10, 40), members: FEW }),
    (Resend, 30, &[DuplicateWindow], Run::Resend),
];

/// Workloads that consume messages. The first row is the fallback if a seed draws none.
pub(super) const CONSUMERS: &[WorkloadRow] = &[
    (Consume, 30, &[], consume(Consume)),
    (Ordered, 12, &[], consume(Ordered)),
    (OffsetResets, 6, &[], consume(OffsetResets)),
    (Broadcast, 5, &[], consume(Broadcast)),
    (LateGroup, 5, &[], consume(LateGroup)),
    (Retry, 3, &[], Run::Retry { groups: ONE, members: FEW }),
    (Pop, 12, &[], Run::Pop { groups: ONE, members: span(1, 3) }),
];

/// Optional workloads that query or administer the cluster, or that use gRPC.
pub(super) const OPERATORS: &[WorkloadRow] = &[
    (Lookup, 8, &[], Run::Lookup { users: ONE, operations: span(15, 40) }),
    (Create, 6, &[], Run::Create { creators: FEW, creations: span(5, 15) }),
    (Delete, 6, &[], Run::Delete { operators: ONE, deletions: span(2, 5) }),
    (Watch, 6, &[], Run::Watch { watchers: ONE }),
    (Feature::Admin, 40, &[], Run::Admin { procedures: span(6, 14) }),
    (Feature::State, 30, &[], Run::State { rounds: span(4, 9) }),
    (Feature::Grpc, 15, &[], Run::Grpc { producers: FEW, messages: span(15, 40), members: FEW }),
];

const fn produce(odd: bool) -> Run {
    Run::Produce { producers: FEW, messages: span(20, 70), body: span(1, 3_000), odd }
}

pub(super) const fn consume(variant: Feature) -> Run {
    Run::Consume {
        groups: ONE,
        members: if matches!(variant, Ordered | LateGroup) { span(2, 3) } else { FEW },
        odd: false,
        orderly: matches!(variant, Ordered),
        resets: if matches!(variant, OffsetResets) { span(1, 4) } else { exactly(0) },
        broadcast: matches!(variant, Broadcast),
        late: matches!(variant, LateGroup),
    }
}

/// The shortest fault phase, in seconds, in which a feature takes effect.
pub(super) const FAULT_PHASE_MIN_S: &[(Feature, u64)] = &[
    (Fault(Kind::NearlyFullDisk), 50),
    (Retention, 70),
    (Fault(Kind::StalledDisk), 60),
    (Fault(Kind::Absence), 200),
];

/// A fault that the generator can select.
#[derive(Clone, Copy)]
pub(super) struct FaultRow {
    pub(super) kind: Kind,
    pub(super) target: Target,
    /// The relative frequency of the row.
    pub(super) weight: u64,
    /// How often the fault is injected in one run.
    pub(super) times: Span,
    pub(super) requires: AnyOf,
    /// Whether the fault hits all targets at the same time.
    pub(super) together: bool,
}

const fn fault(kind: Kind, target: Target, weight: u64, times: Span) -> FaultRow {
    FaultRow { kind, target, weight, times, requires: &[], together: false }
}

impl FaultRow {
    const fn requires(self, requires: AnyOf) -> Self {
        Self { requires, ..self }
    }

    const fn together(self) -> Self {
        Self { together: true, ..self }
    }
}

/// All faults: kind, target, weight, and injections per run.
pub(super) const FAULTS: &[FaultRow] = &[
    // Processes and machines.
    fault(Kind::Kill, Target::Broker, 6, span(1, 3)),
    fault(Kind::LateTask, Target::Broker, 2, span(1, 3)),
    fault(Kind::Kill, Target::Leader, 5, span(1, 3)).requires(REPLICATED),
    fault(Kind::Kill, Target::Client, 3, span(1, 3)),
    fault(Kind::Kill, Target::Namesrv, 1, span(1, 2)),
    fault(Kind::PowerFail, Target::Broker, 8, span(1, 3)),
    fault(Kind::PowerFail, Target::Leader, 3, span(1, 2)).requires(REPLICATED),
    fault(Kind::PowerFail, Target::Broker, 1, span(1, 2)).requires(REPLICATED).together(),
    fault(Kind::PowerFail, Target::Client, 2, span(1, 2)),
    fault(Kind::Pause, Target::Broker, 3, span(1, 2)),
    fault(Kind::Pause, Target::Leader, 3, span(1, 2)).requires(REPLICATED),
    fault(Kind::Pause, Target::Client, 2, span(1, 3)),
    fault(Kind::Stop, Target::Broker, 3, span(1, 2)),
    fault(Kind::SlowStart, Target::Broker, 2, span(1, 2)),
    fault(Kind::KillInRecovery, Target::Broker, 2, span(1, 3)),
    fault(Kind::PowerFailInRecovery, Target::Broker, 2, span(1, 3)),
    fault(Kind::PowerFailAmid, Target::Broker, 3, span(1, 3)),
    fault(Kind::PowerFailInDanger, Target::Broker, 3, span(1, 3)),
    fault(Kind::AtProbe, Target::Broker, 5, span(1, 3)),
    fault(Kind::UnreadableTail, Target::Broker, 3, span(1, 2)),
    fault(Kind::Absence, Target::Broker, 1, span(1, 1)),
    // Operators and lost disks.
    fault(Kind::Promote, Target::Broker, 6, span(1, 2)).requires(PAIRS),
    fault(Kind::RemoveMember, Target::Broker, 12, span(1, 2)).requires(&[Raft5]),
    fault(Kind::ReplaceMachine, Target::Broker, 3, span(1, 1)),
    fault(Kind::WipeDisk, Target::Broker, 3, span(1, 1)),
    // Network.
    fault(Kind::Partition, Target::Any, 3, span(1, 3)),
    fault(Kind::Partition, Target::Broker, 3, span(1, 3)).requires(REPLICATED),
    fault(Kind::Partition, Target::Leader, 3, span(1, 2)).requires(REPLICATED),
    fault(Kind::PartialPartition, Target::Leader, 3, span(1, 1)).requires(RAFT),
    fault(Kind::OneWay, Target::Any, 2, span(1, 3)),
    fault(Kind::OneWay, Target::Broker, 2, span(1, 2)).requires(REPLICATED),
    fault(Kind::Reset, Target::Any, 3, span(1, 4)),
    fault(Kind::HalfOpen, Target::Any, 2, span(1, 3)),
    fault(Kind::HalfOpen, Target::Broker, 2, span(1, 3)).requires(REPLICATED),
    fault(Kind::Latency, Target::Any, 2, span(1, 3)),
    fault(Kind::Loss, Target::Any, 2, span(1, 3)),
    fault(Kind::Clog, Target::Any, 2, span(1, 3)),
    fault(Kind::Refuse, Target::Any, 2, span(1, 3)),
    fault(Kind::SlowReader, Target::Any, 2, span(1, 3)),
    fault(Kind::SplitBytes, Target::Any, 2, span(1, 3)),
    fault(Kind::Bandwidth, Target::Broker, 3, span(1, 4)),
    fault(Kind::AcceptError, Target::Broker, 2, span(1, 3)),
    // Disks.
    fault(Kind::SlowDisk, Target::Broker, 3, span(1, 3)),
    fault(Kind::SlowFiles, Target::Broker, 2, span(1, 3)),
    fault(Kind::StalledDisk, Target::Broker, 2, span(1, 1)),
    fault(Kind::FullDisk, Target::Broker, 2, span(1, 2)),
    fault(Kind::NearlyFullDisk, Target::Broker, 4, span(1, 1)).together(),
    fault(Kind::SyncError, Target::Broker, 2, span(1, 2)),
    fault(Kind::WritebackError, Target::Broker, 5, span(3, 6)),
    fault(Kind::ReadError, Target::Broker, 2, span(1, 2)),
    fault(Kind::WriteError, Target::Broker, 2, span(1, 2)),
    fault(Kind::RemoveError, Target::Broker, 8, span(1, 3)).requires(&[Retention]),
    fault(Kind::BadSector, Target::Broker, 2, span(1, 3)),
    fault(Kind::Evict, Target::Broker, 2, span(1, 2)),
    fault(Kind::BitRot, Target::Broker, 2, span(1, 3)),
    fault(Kind::MisdirectedWrite, Target::Broker, 2, span(1, 3)),
    // Clocks.
    fault(Kind::ClockJump, Target::Broker, 3, span(2, 6)),
    fault(Kind::ClockJump, Target::Client, 1, span(1, 3)),
    fault(Kind::ClockSkew, Target::Broker, 2, span(1, 3)),
    fault(Kind::ClockDrift, Target::Broker, 2, span(1, 2)),
    fault(Kind::ClockDrift, Target::Client, 1, span(1, 2)),
];

pub(super) const fn span(low: u64, high: u64) -> Span {
    Span { low, high }
}

pub(super) const fn exactly(value: u64) -> Span {
    span(value, value)
}
