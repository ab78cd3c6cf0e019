//! The rule by which a member without election state rejoins its group, as a pure function.
//!
//! Such a member has forgotten the terms that it promised to respect. If it followed a deposed
//! leader, the two could form a quorum in an old term. As in Viewstamped Replication's recovery
//! protocol, the member therefore queries the other members before it accepts a Raft leader.
//!
//! *Invariant:* the first decision that a recovering member applies is at least as new as every
//! decision that a quorum knew before the member lost its state.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::raft_storage::PersistentState;

/// The election state that a member returns to a recovering member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct RecoveryResponse {
    /// The responder's Raft term.
    pub(crate) raft_term: u64,
    /// The term of the responder's decision.
    pub(crate) term: u64,
    /// The last index of the responder's Raft log.
    pub(crate) last_index: u64,
    /// True if the responder has no election state either, so its terms prove nothing.
    pub(crate) is_new: bool,
    /// The ids of the voters in the responder's membership.
    pub(crate) voters: Vec<u64>,
    /// True if the responder may not vote until it has recovered its own election state.
    pub(crate) lacks_state: bool,
    /// True if the responder has neither led nor caught up since its startup.
    pub(crate) is_unverified: bool,
    /// The responder's election state, or its backup if it `lacks_state`. Older versions omit it.
    pub(crate) state: Option<Box<PersistentState>>,
}

/// Returns true if `responses` show that no quorum has replaced the Raft leader that sent `leader`.
/// `own` is the id of the recovering member.
///
/// Every quorum must contain another voter that has kept its state and knows no later term. If all
/// other voters have responded and none knows a later term, no better evidence exists.
pub(crate) fn is_confirmed(
    own: u64,
    leader: &RecoveryResponse,
    responses: &BTreeMap<u64, RecoveryResponse>,
) -> bool {
    let others = leader.voters.iter().filter(|id| **id != own);
    let confirming = others
        .clone()
        .filter_map(|id| responses.get(id))
        .filter(|it| it.raft_term <= leader.raft_term && it.term <= leader.term);
    let quorum = leader.voters.len() / 2 + 1;
    confirming.clone().filter(|it| !it.is_new).count() + quorum > leader.voters.len()
        || confirming.count() == others.count()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns true if member 1 accepts member 2, which is in Raft term 5. Each element of `others`
    /// is the Raft term of the next member, or 0 if that member is new.
    fn confirms(voters: &[u64], others: &[u64]) -> bool {
        let response = |raft_term: &u64| RecoveryResponse {
            raft_term: *raft_term,
            is_new: *raft_term == 0,
            voters: voters.to_vec(),
            ..RecoveryResponse::default()
        };
        let responses = (2..).zip([5].iter().chain(others).map(response)).collect();
        is_confirmed(1, &response(&5), &responses)
    }

    #[test]
    fn the_responses_must_intersect_every_quorum() {
        assert!(!confirms(&[1, 2, 3], &[]));
        assert!(confirms(&[1, 2, 3], &[5]));
        assert!(!confirms(&[1, 2, 3, 4, 5], &[5]));
        assert!(confirms(&[1, 2, 3, 4, 5], &[5, 4]));
        assert!(!confirms(&[1, 2, 4], &[5]), "member 3 is not a voter");
    }

    #[test]
    fn a_voter_in_a_later_term_does_not_confirm() {
        assert!(!confirms(&[1, 2, 3], &[6]));
        assert!(confirms(&[1, 2, 3, 4, 5], &[6, 5, 5]), "a failed candidate blocks nothing");
    }

    #[test]
    fn a_new_voter_confirms_only_if_all_voters_respond() {
        assert!(!confirms(&[1, 2, 3, 4, 5], &[5, 0]));
        assert!(confirms(&[1, 2, 3, 4, 5], &[5, 0, 0]));
    }

    #[test]
    fn a_member_without_a_vote_needs_only_a_quorum() {
        assert!(confirms(&[2], &[]), "the only voter after accept-loss");
        assert!(confirms(&[2, 3, 4], &[5]));
        assert!(!confirms(&[2, 3, 4], &[]));
    }
}
