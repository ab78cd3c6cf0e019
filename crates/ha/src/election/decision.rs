//! What the members decide together, and which of them may lead: pure functions.
//!
//! A *round* begins whenever a leader is looked for. From then on members confirm nothing of an earlier
//! round, and each says how much of the log it holds. Whoever holds at least as much as a majority may
//! lead: a message that was acknowledged is in the log of at least one of those, so it is in the
//! leader's, too.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::members::{Members, Peer};

/// What the members have decided last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Decision {
    /// Rises whenever a leader is looked for; 0 before the first time.
    pub(crate) round: u64,
    /// Who leads in it, once that is decided.
    pub(crate) leader: Option<u64>,
    /// The [`Report::process`] of the report that elected the leader; 0 if unknown.
    pub(crate) process: u64,
    /// Who should lead, if its log allows it: an operator asked for it.
    pub(crate) wish: Option<u64>,
    /// Who elects.
    pub(crate) members: Members,
}

/// One entry of the log of decisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Step {
    /// A leader is looked for.
    Seek {
        /// See [`Decision::wish`].
        wish: Option<u64>,
    },
    /// One was found.
    Lead {
        /// The round that it is about: another one may have begun since.
        round: u64,
        /// Who.
        member: u64,
        /// See [`Decision::process`].
        #[serde(default)]
        process: u64,
    },
    /// Others are members from now on, and one of them is looked for that leads: what was confirmed to an
    /// earlier leader was counted among the earlier members.
    Change {
        /// All of them.
        members: BTreeMap<u64, Peer>,
        /// See [`Decision::wish`].
        wish: Option<u64>,
    },
}

impl Decision {
    /// What is decided behind the entry `index` of the log.
    pub(crate) fn apply(&mut self, index: u64, step: Step) {
        match step {
            Step::Seek { wish } => {
                (self.round, self.leader, self.process, self.wish) = (index, None, 0, wish)
            }
            Step::Change { members, wish } => {
                let members = Members { since: index, all: members };
                *self = Self { round: index, leader: None, process: 0, wish, members };
            }
            Step::Lead { round, member, process }
                if round == self.round && self.leader.is_none() =>
            {
                (self.leader, self.process) = (Some(member), process);
            }
            Step::Lead { .. } => {}
        }
    }
}

/// How much of the CommitLog a member holds. The greater one holds every acknowledged message of the
/// smaller one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LogPosition {
    /// The newest epoch that its log reaches.
    pub(crate) epoch: u64,
    /// Where it ends.
    pub(crate) end: u64,
}

/// What a member says of itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Report {
    /// It confirms nothing of an earlier round any more.
    pub(crate) round: u64,
    /// What it holds; `None` while its broker starts.
    pub(crate) position: Option<LogPosition>,
    /// The round in which it takes messages.
    pub(crate) leads: Option<u64>,
    /// Whether a majority holds all that was written before this round, as its leader knows.
    #[serde(default)]
    pub(crate) is_settled: bool,
    /// Whether its disk has stood still for a while, with messages that wait for it.
    #[serde(default)]
    pub(crate) is_stuck: bool,
    /// Whether it was chosen for this round and will not lead it: it has started again since, and may have
    /// lost some of what it had said that it holds. Or it hears nobody any more.
    pub(crate) declines: bool,
    /// Whether it still has all that it ever confirmed. Not after its disk was replaced, nor after a loss
    /// of power under ASYNC_FLUSH, until it has caught up with a leader.
    pub(crate) is_complete: bool,
    /// Whether it has never heard of a decision: its disk is new.
    pub(crate) is_new: bool,
    /// A random number that identifies the reporting process. Only that process may lead on the strength
    /// of this report, because a later one may have a shorter log. Older versions send none, which is 0.
    #[serde(default)]
    pub(crate) process: u64,
    /// The last index of its Raft log. It falls when the store is restored from a backup.
    #[serde(default)]
    pub(crate) last_index: Option<u64>,
    /// True until the process has led or caught up with a leader. Until then `is_complete` comes from its
    /// disk, which may be an old backup.
    #[serde(default)]
    pub(crate) is_unverified: bool,
    /// True if it recently lost its quorum as the leader, so another member should lead.
    #[serde(default)]
    pub(crate) is_isolated: bool,
    /// True while its broker is starting and the recovery of its store makes progress.
    #[serde(default)]
    pub(crate) is_recovering: bool,
}

/// Who may lead in the round of `decision`, of `members` in all. The first of `preferred` that may, else
/// the one with the longest log.
///
/// A member that is not complete may lack what it confirmed once, so it makes no majority; where all
/// members have answered, nobody can have more than they.
pub(crate) fn choose(
    decision: &Decision,
    members: usize,
    reports: &[(u64, Report)],
    preferred: &[u64],
) -> Option<u64> {
    let answers = reports.iter().filter(|(_, report)| report.round == decision.round);
    let answers: Vec<(u64, bool, LogPosition)> = answers
        .filter_map(|(id, report)| Some((*id, report.is_complete, report.position?)))
        .collect();
    let longest = answers.iter().map(|(.., position)| *position).max()?;
    let may_lead = |own: LogPosition| {
        let not_ahead = answers.iter().filter(|(_, complete, other)| *complete && *other <= own);
        not_ahead.count() > members / 2 || answers.len() == members && own == longest
    };
    let mut able = answers.iter().filter(|(.., position)| may_lead(*position));
    let wished = preferred.iter().find(|id| able.clone().any(|(able, ..)| able == *id));
    wished.copied().or_else(|| able.find(|(.., it)| *it == longest).map(|(id, ..)| *id))
}

/// Chooses a leader as [`choose`] does, without relying on a member whose store may be an old backup.
///
/// Unverified members count towards a quorum only if the others `timed_out`. The longest log leads then,
/// whichever member is preferred. So a restored member cannot help a lagging member to win while a member
/// with a longer log is reachable.
pub(crate) fn choose_verified(
    decision: &Decision,
    members: usize,
    reports: &[(u64, Report)],
    (preferred, timed_out): (&[u64], bool),
) -> Option<u64> {
    let verified = |(id, it): &(u64, Report)| {
        (*id, Report { is_complete: it.is_complete && !it.is_unverified, ..*it })
    };
    let verified: Vec<_> = reports.iter().map(verified).collect();
    let unverified = || choose(decision, members, reports, &[]).filter(|_| timed_out);
    choose(decision, members, &verified, preferred).or_else(unverified)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND: u64 = 7;

    fn report(epoch: u64, end: u64, is_complete: bool) -> Report {
        let position = Some(LogPosition { epoch, end });
        Report { round: ROUND, position, is_complete, ..Report::default() }
    }

    fn chosen(members: usize, reports: &[(u64, Report)], preferred: &[u64]) -> Option<u64> {
        choose(&Decision { round: ROUND, ..Decision::default() }, members, reports, preferred)
    }

    #[test]
    fn a_majority_must_answer_and_the_longest_log_of_the_newest_epoch_leads() {
        let (long, newer) = ((1, report(3, 900, true)), (2, report(4, 100, true)));
        assert_eq!(chosen(3, &[long], &[]), None);
        assert_eq!(chosen(3, &[long, newer], &[]), Some(2));
        assert_eq!(chosen(5, &[long, newer], &[]), None);
        let shorter = (3, report(4, 90, true));
        assert_eq!(chosen(5, &[long, newer, shorter], &[]), Some(2));
    }

    #[test]
    fn whoever_is_wished_for_leads_if_a_majority_holds_no_more() {
        let reports =
            [(1, report(3, 900, true)), (2, report(3, 800, true)), (3, report(3, 7, true))];
        assert_eq!(chosen(3, &reports, &[2]), Some(2), "the third holds no more");
        assert_eq!(chosen(3, &reports, &[3]), Some(1), "it lacks what two hold");
        assert_eq!(chosen(3, &reports[..2], &[2]), Some(1), "only one is known to hold no more");
    }

    #[test]
    fn a_member_that_may_have_lost_something_counts_only_where_all_answer() {
        let reports =
            [(1, report(3, 500, true)), (2, report(0, 0, false)), (3, report(3, 900, false))];
        assert_eq!(chosen(3, &reports[..2], &[]), None, "the third may hold more");
        assert_eq!(chosen(3, &reports, &[1]), Some(3));
    }

    #[test]
    fn a_restarted_member_does_not_help_a_lagging_member_to_win() {
        let restored = (1, Report { is_unverified: true, ..report(3, 10, true) });
        let reports = [restored, (2, report(3, 800, true)), (3, report(3, 900, true))];
        let decision = Decision { round: ROUND, ..Decision::default() };
        let chosen = |reports, timed_out| choose_verified(&decision, 3, reports, (&[2], timed_out));
        assert_eq!(chosen(&reports, false), Some(3));
        assert_eq!(chosen(&reports, true), Some(3));
        assert_eq!(chosen(&reports[..2], false), None, "the third member may still report");
        assert_eq!(chosen(&reports[..2], true), Some(2), "the third member is down");
    }

    #[test]
    fn an_answer_of_another_round_and_one_without_a_log_count_for_nothing() {
        let old = Report { round: ROUND - 1, ..report(3, 900, true) };
        let starting = Report { position: None, ..report(3, 900, true) };
        assert_eq!(chosen(3, &[(1, report(3, 5, true)), (2, old), (3, starting)], &[]), None);
    }

    #[test]
    fn one_leader_a_round_and_none_of_a_round_that_is_over() {
        let mut decision = Decision::default();
        decision.apply(4, Step::Seek { wish: None });
        decision.apply(5, Step::Lead { round: 4, member: 2, process: 0 });
        decision.apply(6, Step::Lead { round: 4, member: 3, process: 0 });
        let expected = Decision { round: 4, leader: Some(2), ..Decision::default() };
        assert_eq!(decision, expected);
        decision.apply(7, Step::Seek { wish: Some(3) });
        decision.apply(8, Step::Lead { round: 4, member: 1, process: 0 });
        let expected = Decision { round: 7, wish: Some(3), ..Decision::default() };
        assert_eq!(decision, expected);
    }

    #[test]
    fn other_members_begin_another_round() {
        let mut decision = Decision::default();
        decision.apply(4, Step::Seek { wish: None });
        decision.apply(5, Step::Lead { round: 4, member: 2, process: 0 });
        let members = Members::configured(&[(2, "b:1".into()), (3, "c:1".into())].into());
        decision.apply(6, Step::Change { members: members.all.clone(), wish: Some(2) });
        let members = Members { since: 6, ..members };
        assert_eq!(
            decision,
            Decision { round: 6, leader: None, process: 0, wish: Some(2), members }
        );
        decision.apply(7, Step::Lead { round: 4, member: 1, process: 0 });
        assert_eq!(decision.leader, None, "chosen by others");
        decision.apply(8, Step::Seek { wish: None });
        assert_eq!(decision.members.since, 6);
    }
}
