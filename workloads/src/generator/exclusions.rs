//! The combinations that no generated run has, each with its reason.
//!
//! A combination that fails despite a documented guarantee is a bug, and does not belong here.

use super::tables::{ACTIONS, AnyOf, PAIRS, REPLICATED};
use crate::feature::Feature::{self, *};
use crate::scenario::NemesisKind as Kind;

const DISK_LOSS: AnyOf = &[Fault(Kind::WipeDisk), Fault(Kind::ReplaceMachine)];
const WRONG_CLOCK: AnyOf = &[
    Fault(Kind::ClockJump),
    Fault(Kind::ClockSkew),
    Fault(Kind::ClockDrift),
    Fault(Kind::ReplaceMachine),
];

/// A combination of features. It matches a scenario that contains a feature from each list.
#[derive(Debug)]
pub(super) struct Exclusion {
    lists: &'static [AnyOf],
    pub(super) reason: &'static str,
}

impl Exclusion {
    /// Returns true if `features` contain the combination.
    pub(super) fn matches(&self, features: &[Feature]) -> bool {
        self.lists.iter().all(|any_of| any_of.iter().any(|feature| features.contains(feature)))
    }
}

const fn exclude(lists: &'static [AnyOf], reason: &'static str) -> Exclusion {
    Exclusion { lists, reason }
}

/// The excluded combinations.
pub(super) const EXCLUSIONS: &[Exclusion] = &[
    // Combinations that the product does not have.
    exclude(&[&[SecondSlave], &[Single, Raft3, Raft5]], "only a master has slaves"),
    exclude(&[&[FlowControl], &[Single]], "a single broker does not replicate"),
    exclude(&[&[Pool], &[SyncFlush]], "the buffer pool applies only to ASYNC_FLUSH"),
    exclude(
        &[&[NodeNamesrv, PreferredLeader, Routes], &[Single, AsyncPair, SyncPair]],
        "`hotfire node`, preferred leaders and stable routes need a replica group",
    ),
    exclude(&[&[Pipeline], &[Single, AsyncPair, SyncPair]], "only a replica group forwards sends"),
    exclude(&[&[Sites], &[Single, AsyncPair, SyncPair]], "only a replica group has a standby"),
    // Combinations for which the manual gives no guarantee.
    exclude(
        &[&[RollingRestart], &[SyncPair]],
        "a synchronous master cannot acknowledge sends while its slave restarts",
    ),
    exclude(
        &[&[RollingRestart], &[Chaos, Mistakes, Devices]],
        "a rolling restart guarantees successful sends only without faults",
    ),
    exclude(&[&[Pipeline], &[Chaos]], "`hotfire chaos` serves each send in its own task"),
    exclude(&[&[Scale], &[Routes]], "a join and a decommission change the writable queues"),
    exclude(
        &[&[Scale], &[Broadcast]],
        "a decommission cannot wait for broadcast consumers, which store their own offsets",
    ),
    exclude(&[&[Scale], &[StoppedGroup]], "a decommission waits until every group has caught up"),
    exclude(
        &[&[Scale, Change], &[Single], &[AsyncFlush]],
        "a power failure may undo a step that a single broker with ASYNC_FLUSH has acknowledged",
    ),
    exclude(&[&[Resend], &[SecondBroker]], "each broker name deduplicates only its own messages"),
    exclude(&[&[Resend], WRONG_CLOCK], "a wrong clock can end the window of deduplication"),
    exclude(
        &[&[Resend], &[Fault(Kind::BitRot), Fault(Kind::MisdirectedWrite)]],
        "a resent message is stored again if the original is corrupt",
    ),
    exclude(
        &[&[AsyncPair, SyncPair, Raft3], &[Fault(Kind::WipeDisk)], &[Fault(Kind::ReplaceMachine)]],
        "a pair or a group of three does not tolerate the loss of two disks",
    ),
    exclude(
        &[&[Fault(Kind::RemoveMember)], &[Fault(Kind::WipeDisk)], &[Fault(Kind::ReplaceMachine)]],
        "after the removal of a member, two of the four voters are not a minority",
    ),
    exclude(
        &[PAIRS, DISK_LOSS, &[Fault(Kind::Promote)]],
        "a pair has no guarantee if the master fails while its slave is on an empty disk",
    ),
    // Gaps of the simulator. The product supports these combinations.
    exclude(
        &[&[MixedFaults], ACTIONS],
        "the simulator schedules actions only among faults that keep the fault budget",
    ),
    exclude(
        &[&[MixedFaults, RollingRestart], &[Scale, Change]],
        "the simulator runs cluster-wide commands only among leader faults",
    ),
    exclude(
        &[&[Scale], &[Admin, State, Quota, Rollout, Pipeline, Create, Delete, Change, Mistakes]],
        "the simulator's operators and auditors assume a fixed set of broker names",
    ),
    exclude(
        &[&[Sites], &[Raft5, Mistakes, Devices, Copies, Restores, Joins, Scale, CutOff]],
        "the simulator's other actions assume that every replica votes",
    ),
    exclude(&[&[Migration], &[Bucket]], "the simulator migrates only stores without a tier"),
    exclude(&[&[LargeMessages], &[Bucket, Mistakes]], "these features need small segments"),
    exclude(
        &[&[ScarcePool], REPLICATED],
        "a scarce pool commits every 3 s, so every replicated send would exceed the 1 s timeout",
    ),
    exclude(&[&[Scale], &[TopicCopy]], "the checks of a topic copy assume one broker name"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_of_five_may_lose_two_disks_unless_a_member_is_removed() {
        let is_excluded = |kinds: &[Kind]| {
            let features = Vec::from_iter(kinds.iter().copied().map(Fault).chain([Raft5]));
            EXCLUSIONS.iter().any(|exclusion| exclusion.matches(&features))
        };
        assert!(is_excluded(&[Kind::RemoveMember, Kind::WipeDisk, Kind::ReplaceMachine]));
        assert!(!is_excluded(&[Kind::WipeDisk, Kind::ReplaceMachine]));
        assert!(!is_excluded(&[Kind::RemoveMember, Kind::WipeDisk]));
        assert!(!is_excluded(&[Kind::RemoveMember, Kind::ReplaceMachine]));
    }
}
