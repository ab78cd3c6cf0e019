//! The combinations that `generated` avoids because the manual gives no guarantee for them.
//!
//! `generated_all` ignores the table. A combination that fails despite a documented guarantee is a bug,
//! and does not belong here.

use super::feature::Feature::{self, *};
use super::tables::{AnyOf, PAIRS};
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
pub(super) struct Exclusion(&'static [AnyOf]);

impl Exclusion {
    /// Returns true if `features` contain the combination.
    pub(super) fn matches(&self, features: &[Feature]) -> bool {
        self.0.iter().all(|any_of| any_of.iter().any(|feature| features.contains(feature)))
    }
}

/// The excluded combinations, each with the documented limit that it exceeds.
pub(super) const EXCLUSIONS: &[Exclusion] = &[
    // durability.md, With replication: the loss of two disks exceeds what a pair or a group of three
    // tolerates. The scenario for `accept-loss` covers the recovery of a group.
    Exclusion(&[
        &[AsyncPair, SyncPair, Raft3],
        &[Fault(Kind::WipeDisk)],
        &[Fault(Kind::ReplaceMachine)],
    ]),
    // durability.md: a group continues if a minority has lost its disks. After a member of a group of
    // five is removed, two of the four voters are not a minority.
    Exclusion(&[
        &[Fault(Kind::RemoveMember)],
        &[Fault(Kind::WipeDisk)],
        &[Fault(Kind::ReplaceMachine)],
    ]),
    // A pair also has no guarantee if the master fails while its slave is on an empty disk.
    Exclusion(&[PAIRS, DISK_LOSS, &[Fault(Kind::Promote)]]),
    // guarantees.md, Deduplication: a resent message is stored again under another broker name, after
    // the clock has jumped past the window, and if the original is corrupt.
    Exclusion(&[&[Resend], &[SecondBroker]]),
    Exclusion(&[&[Resend], WRONG_CLOCK]),
    Exclusion(&[&[Resend], &[Fault(Kind::BitRot), Fault(Kind::MisdirectedWrite)]]),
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
