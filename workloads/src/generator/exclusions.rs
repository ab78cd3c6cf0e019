//! The combinations that `generated` avoids because they are known to fail.
//!
//! Every row is an open defect in the product, an invariant or a workload. `generated_all` ignores the table,
//! so it reproduces each row. Delete a row when its cause is fixed.

use super::feature::Feature::{self, *};
use super::tables::{AnyOf, PAIRS, RAFT, REPLICATED};
use crate::scenario::NemesisKind as Kind;

const DISK_LOSS: AnyOf = &[Fault(Kind::WipeDisk), Fault(Kind::ReplaceMachine)];
const CORRUPTION: AnyOf = &[Fault(Kind::BitRot), Fault(Kind::MisdirectedWrite)];
const POWER_LOSS: AnyOf = &[
    Fault(Kind::PowerFail),
    Fault(Kind::PowerFailAmid),
    Fault(Kind::PowerFailInDanger),
    Fault(Kind::PowerFailInRecovery),
    Fault(Kind::Absence),
    Fault(Kind::AtProbe),
    Fault(Kind::Promote),
];
const WRONG_CLOCK: AnyOf = &[
    Fault(Kind::ClockJump),
    Fault(Kind::ClockSkew),
    Fault(Kind::ClockDrift),
    Fault(Kind::ReplaceMachine),
];
/// Faults that can stop a replica for longer than the retention time.
const LONG_OUTAGE: AnyOf = &[
    Fault(Kind::Absence),
    Fault(Kind::Partition),
    Fault(Kind::PartialPartition),
    Fault(Kind::AtProbe),
    Fault(Kind::OneWay),
    Fault(Kind::Pause),
    Fault(Kind::Refuse),
    Fault(Kind::SlowReader),
    Fault(Kind::StalledDisk),
    Fault(Kind::UnreadableTail),
    Fault(Kind::BadSector),
    Fault(Kind::FullDisk),
    Fault(Kind::RemoveMember),
    Fault(Kind::ClockJump),
];
const DELAYED_REQUESTS: AnyOf =
    &[Fault(Kind::Partition), Fault(Kind::OneWay), Fault(Kind::Clog), PeerFault(Kind::Pause)];

/// A combination of features. It matches a scenario that contains a feature from each list.
#[derive(Debug)]
pub(super) struct Exclusion(&'static [AnyOf]);

impl Exclusion {
    /// Returns true if `features` contain the combination.
    pub(super) fn matches(&self, features: &[Feature]) -> bool {
        self.0.iter().all(|any_of| any_of.iter().any(|feature| features.contains(feature)))
    }
}

/// The excluded combinations, each with the failing invariant and the observed symptom.
pub(super) const EXCLUSIONS: &[Exclusion] = &[
    // D1, O2, H1, H7: a master that restarts on an empty disk accepts sends from offset 0 again,
    // and its slave keeps the old log.
    Exclusion(&[PAIRS, DISK_LOSS]),
    // S2, S4: a replica without a disk fault of its own has queue entries that point at no record.
    // It appears to have replicated the corrupt bytes.
    Exclusion(&[REPLICATED, CORRUPTION]),
    // N2: after two promotions, the name server lists only one of the two former masters.
    Exclusion(&[&[SecondSlave], &[Fault(Kind::Promote)]]),
    // T12: the broker sets a pending half message aside before its segment expires, with fewer than
    // `transactionCheckMax` checks. T12 does not model retention.
    Exclusion(&[&[Retention], &[Transact]]),
    // C6: a new group starts before a message that was acknowledged from the pool but was not yet
    // visible. C6 does not model the pool.
    Exclusion(&[&[Pool], &[LateGroup]]),
    // Y2, Y8: a delayed message is reported as late when the clocks of the replicas differ. Both
    // invariants use the clock of each replica, although only the leader delivers.
    Exclusion(&[REPLICATED, &[Delay, Retry], WRONG_CLOCK]),
    // Q5: a resent message is stored under two broker names. The duplicate window is documented to
    // apply within one name, but the resend workload expects a single copy.
    Exclusion(&[&[SecondBroker], &[Resend]]),
    // H1, H7, LV1: a replica never catches up after an outage during which segments expired. This
    // is documented for slaves, but it also happens in a Raft group.
    Exclusion(&[REPLICATED, &[Retention], LONG_OUTAGE]),
    // Y10: a group never receives a delayed message when an operator resets its offsets. Y10 does
    // not model resets. Committed transactions (T1) are excluded as a precaution.
    Exclusion(&[&[OffsetResets], &[Delay, Transact]]),
    // T10: transaction checks that were queued during a partition reach the producer together after
    // it ends. T10 measures the interval at the producer.
    Exclusion(&[&[Transact], DELAYED_REQUESTS]),
    // E5: a pull skips a quarantined message, as documented. E5 reports the gap as a retention bug.
    Exclusion(&[&[Retention], CORRUPTION]),
    // H7: a former master keeps topic deletion offsets from the part of its log that it truncated.
    Exclusion(&[&[Delete], &[Fault(Kind::Promote)]]),
    // L4, E1, S11: an empty member starts replicating at the oldest retained segment, and reports
    // that offset as visible while it is still in round 0.
    Exclusion(&[RAFT, &[Retention], DISK_LOSS]),
    // LV1, D1: two of three disks are lost. The group then needs `accept-loss`, which no workload runs.
    Exclusion(&[&[Raft3], &[Fault(Kind::WipeDisk)], &[Fault(Kind::ReplaceMachine)]]),
    // Q8: while the group has no leader, a pull does not find a message that was acknowledged just
    // before the leader lost power.
    Exclusion(&[RAFT, &[Fault(Kind::Absence)]]),
    // Q5: a new leader stores a resent message twice. The old leader's clock had jumped, which
    // probably moved the first copy out of the duplicate window.
    Exclusion(&[&[Resend], WRONG_CLOCK]),
    // Q5: a fault that the guarantee allows loses a message, and the resend stores it at another
    // offset. Q5 does not model that loss.
    Exclusion(&[&[Resend], &[AsyncFlush], POWER_LOSS]),
    Exclusion(&[&[Resend], DISK_LOSS]),
    // S1: a startup after a graceful shutdown does not check the queues, so only the second
    // recovery repairs a corrupt entry.
    Exclusion(&[&[Fault(Kind::Stop)], CORRUPTION]),
];
