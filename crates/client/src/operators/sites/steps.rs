//! Derives the next step of a switch from a group's status. Performs no I/O.
//!
//! *Invariant:* a member of the other site loses its vote only after every awaited member of the target
//! site has a vote, and one of them leads.

use std::fmt;

use protocol::replication::Standing;

use super::view::{View, member_name};

/// The next action for one replica group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    AwaitLeader,
    /// Lets the learner with this number and peer address become a voter.
    Promote(u64, String),
    AwaitVote(u64),
    Transfer(u64),
    Demote(u64),
    /// The group has moved, and this member leads.
    Done(u64),
}

impl Step {
    /// Returns true if this step has the purpose of `earlier`. Under load, the best target of a transfer
    /// keeps changing.
    pub(super) fn repeats(&self, earlier: &Self) -> bool {
        self == earlier || matches!((self, earlier), (Self::Transfer(_), Self::Transfer(_)))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AwaitLeader => write!(to, "waiting for a leader"),
            Self::Promote(number, _) => write!(to, "promoting {}", member_name(*number)),
            Self::AwaitVote(number) => {
                write!(to, "waiting for {} to catch up", member_name(*number))
            }
            Self::Transfer(number) => {
                write!(to, "transferring the leadership to {}", member_name(*number))
            }
            Self::Demote(number) => write!(to, "demoting {}", member_name(*number)),
            Self::Done(number) => write!(to, "{} is the leader", member_name(*number)),
        }
    }
}

/// Returns the next step. The members in `unreachable` are not awaited.
pub(super) fn next(view: &View, unreachable: &[u64]) -> Step {
    let Some((leader, status)) = view.leader() else { return Step::AwaitLeader };
    let awaited = status
        .members
        .iter()
        .filter(|member| view.is_target(member.id) && !unreachable.contains(&member.id));
    for member in awaited {
        match member.standing {
            Some(Standing::Member) => {}
            Some(Standing::Learner) => return Step::Promote(member.id, member.address.clone()),
            Some(Standing::Joining) | None => return Step::AwaitVote(member.id),
        }
    }
    if !view.is_target(leader) {
        return view.best_target().map_or(Step::AwaitLeader, |(number, _)| Step::Transfer(number));
    }
    let others = status
        .members
        .iter()
        .filter(|member| !view.is_target(member.id) && member.standing != Some(Standing::Learner));
    // Without its stopped voters, the group tolerates more failures during the remaining steps.
    let first = others.min_by_key(|member| status.is_in_sync(member.id.cast_signed()));
    first.map_or(Step::Done(leader), |member| Step::Demote(member.id))
}

#[cfg(test)]
mod tests {
    use super::super::plan::tests::view;
    use super::*;

    #[test]
    fn a_switch_promotes_transfers_and_then_demotes() {
        for (roles, down, expected) in [
            ("Lvvsss", &[][..], Step::Promote(4, "peer4:1".to_owned())),
            ("Lvvvjs", &[], Step::AwaitVote(5)),
            ("Lvvvvv", &[1], Step::AwaitLeader),
            ("Lvvvvv", &[], Step::Transfer(4)),
            ("vvvLvv", &[3], Step::Demote(3)),
            ("sjsLvv", &[], Step::Demote(2)),
            ("vvvLvs", &[], Step::Promote(6, "peer6:1".to_owned())),
            ("sssvLv", &[], Step::Done(5)),
        ] {
            assert_eq!(next(&view(roles, down), &[]), expected, "{roles}");
        }
        assert_eq!(next(&view("sssLvj", &[6]), &[6]), Step::Done(4));
    }
}
