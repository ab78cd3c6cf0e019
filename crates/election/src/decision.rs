//! The replicated election state and the rules for choosing a leader, as pure functions.
//!
//! Every election starts a new *term*. A member that has learned of a term stops acknowledging
//! messages of earlier terms and reports its log position. A member may lead if its log is at least
//! as up to date as the logs of a quorum (Raft's election restriction). Every acknowledged message
//! is in at least one log of that quorum, so it is also in the leader's log.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::counters::{Counters, Verdict};
use crate::members::{Members, Peer};

/// The election state that the replica group has committed through Raft.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Decision {
    /// The current term: the index of the Raft entry that started it plus `skipped`, or 0 before
    /// the first election.
    #[serde(rename = "round")]
    pub term: u64,
    /// The leader of this term, once elected.
    pub leader: Option<u64>,
    /// The [`Report::process`] of the report that elected the leader; 0 if unknown.
    pub(crate) process: u64,
    /// The target of a leadership transfer. It is elected if its log is sufficiently up to date.
    #[serde(rename = "wish")]
    pub(crate) transfer_to: Option<u64>,
    /// True if an operator requested the transfer. Older versions omit and ignore it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_chosen: bool,
    /// The membership of the replica group.
    pub members: Members,
    /// The number of terms that [`Step::SkipTerms`] has left out.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) skipped: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A command in the Raft log that changes the [`Decision`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Step {
    /// Starts a new term that has no leader yet.
    #[serde(rename = "seek")]
    StartTerm {
        /// See [`Decision::transfer_to`].
        #[serde(rename = "wish")]
        transfer_to: Option<u64>,
        /// See [`Decision::is_chosen`].
        #[serde(rename = "isChosen", default, skip_serializing_if = "std::ops::Not::not")]
        is_chosen: bool,
    },
    /// Starts a term above `through`, because the members' logs are older than this Raft log and
    /// have already used the lower terms.
    #[serde(rename = "skip")]
    SkipTerms { through: u64 },
    /// Elects the leader of a term.
    #[serde(rename = "lead")]
    ElectLeader {
        /// The term that the leader was chosen for. The command is ignored if a later term has
        /// started.
        #[serde(rename = "round")]
        term: u64,
        /// The id of the elected member.
        member: u64,
        /// See [`Decision::process`].
        #[serde(default)]
        process: u64,
    },
    /// Changes the membership and starts a new term, because the previous leader counted
    /// acknowledgements against the old membership.
    #[serde(rename = "change")]
    ChangeMembers {
        /// The complete new membership.
        members: BTreeMap<u64, Peer>,
        /// See [`Decision::transfer_to`].
        #[serde(rename = "wish")]
        transfer_to: Option<u64>,
    },
}

impl Step {
    /// Returns the step that starts a term which no operator has requested.
    pub(crate) fn start_term(transfer_to: Option<u64>) -> Self {
        Self::StartTerm { transfer_to, is_chosen: false }
    }
}

impl Decision {
    /// Returns true if the term began with a transfer instead of a failure.
    pub fn is_planned(&self) -> bool {
        self.transfer_to.is_some()
    }

    /// Returns true if the leader is the target of an operator's transfer.
    pub(crate) fn has_chosen_leader(&self) -> bool {
        self.is_chosen && self.transfer_to == self.leader
    }

    /// Applies the committed Raft entry at `index`.
    pub(crate) fn apply(&mut self, index: u64, step: Step) {
        match step {
            Step::StartTerm { transfer_to, is_chosen } => {
                (self.term, self.leader, self.process, self.transfer_to) =
                    (index + self.skipped, None, 0, transfer_to);
                self.is_chosen = is_chosen;
            }
            Step::SkipTerms { through } => {
                self.skipped = self.skipped.max(through);
                let Self { transfer_to, is_chosen, .. } = *self;
                self.apply(index, Step::StartTerm { transfer_to, is_chosen });
            }
            Step::ChangeMembers { members, transfer_to } => {
                self.members = Members { since: index, all: members };
                let is_chosen = self.is_chosen && transfer_to == self.transfer_to;
                self.apply(index, Step::StartTerm { transfer_to, is_chosen });
            }
            Step::ElectLeader { term, member, process }
                if term == self.term && self.leader.is_none() =>
            {
                (self.leader, self.process) = (Some(member), process);
            }
            Step::ElectLeader { .. } => {}
        }
    }

    /// Returns the step that must precede an election if a member's log has already used the
    /// current term, as after the restore of a whole group.
    ///
    /// A backup does not know the terms that followed it, so the step also passes `now_ms`. Terms
    /// advance more slowly than the clock. An older version cannot apply the step.
    pub(crate) fn skip_used_terms(&self, reports: &[(u64, Report)], now_ms: u64) -> Option<Step> {
        let is_supported = reports.iter().all(|(_, report)| report.used_term.is_some());
        let current = reports.iter().filter(|(_, report)| report.term == self.term);
        let used = current.filter_map(|(_, report)| report.used_term).max()?;
        (is_supported && used >= self.term).then_some(Step::SkipTerms { through: used.max(now_ms) })
    }
}

/// How up to date a member's CommitLog is. A log with a greater position contains every
/// acknowledged message of a log with a smaller one.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "camelCase")]
pub struct LogPosition {
    /// The number of the newest epoch that the log reaches.
    pub epoch: u64,
    /// The log end offset.
    pub end: u64,
}

/// The status that a member periodically sends to its peers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Report {
    /// The member's current term. The member promises not to acknowledge messages of earlier terms.
    #[serde(rename = "round")]
    pub(crate) term: u64,
    /// The member's log position, or `None` while its broker is starting.
    pub(crate) position: Option<LogPosition>,
    /// The term in which the member accepts messages as the leader, if any.
    #[serde(rename = "leads")]
    pub(crate) leader_term: Option<u64>,
    /// True if the member is the leader and a quorum has replicated everything written before its
    /// term.
    pub(crate) is_settled: bool,
    /// True if the member's disk has stalled for a while with writes pending.
    #[serde(rename = "isStuck")]
    pub(crate) is_stalled: bool,
    /// True if the member was elected for this term but will not lead it. Either it has restarted
    /// and may have lost part of the log that it reported, or it has lost its quorum.
    pub(crate) declines: bool,
    /// True if the member still has every message that it acknowledged. After a disk replacement,
    /// or a power loss under ASYNC_FLUSH, this is false until the member has caught up with a
    /// leader.
    pub(crate) is_complete: bool,
    /// True if the member started on an empty disk and has not yet received a committed
    /// [`Decision`].
    pub(crate) is_new: bool,
    /// A random number that identifies the reporting process. Only that process may be elected on
    /// this report, because a later process may have a shorter log. Older versions omit it, which
    /// reads as 0.
    pub(crate) process: u64,
    /// The last index of the member's Raft log. It decreases when the store is restored from a
    /// backup.
    pub(crate) last_index: Option<u64>,
    /// True until the process has led or caught up with a leader. Until then `is_complete` comes
    /// from its disk, which may be an old backup.
    pub(crate) is_unverified: bool,
    /// True if the member recently lost its quorum as the leader, so another member should lead.
    pub(crate) is_isolated: bool,
    /// True while the member's broker is starting and store recovery is making progress.
    pub(crate) is_recovering: bool,
    /// True if the member has no election state and requests a
    /// [`RecoveryResponse`](crate::recovery::RecoveryResponse). Older versions ignore the request.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) requests_state: bool,
    /// The highest term in the member's epoch list, or 0 while `position` is `None`. Older versions
    /// omit it.
    pub(crate) used_term: Option<u64>,
    /// See [`BrokerStatus::has_state_defect`](crate::BrokerStatus::has_state_defect).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_state_defect: bool,
    /// See [`BrokerStatus::is_trimmed`](crate::BrokerStatus::is_trimmed).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_trimmed: bool,
    /// See [`BrokerStatus::log_start`](crate::BrokerStatus::log_start).
    pub(crate) log_start: Option<u64>,
    /// See [`BrokerStatus::commit_point`](crate::BrokerStatus::commit_point).
    pub(crate) commit_point: u64,
    /// See [`BrokerStatus::has_spare_space`](crate::BrokerStatus::has_spare_space).
    pub(crate) has_spare_space: bool,
    /// See [`BrokerStatus::prefers_to_follow`](crate::BrokerStatus::prefers_to_follow).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) prefers_to_follow: bool,
    /// See [`BrokerStatus::is_impaired`](crate::BrokerStatus::is_impaired).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_impaired: bool,
    /// See [`BrokerStatus::is_preferred_blocked`](crate::BrokerStatus::is_preferred_blocked).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_preferred_blocked: bool,
    /// See [`BrokerStatus::is_saving_slowly`](crate::BrokerStatus::is_saving_slowly).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_saving_slowly: bool,
    /// See [`BrokerStatus::is_leaving`](crate::BrokerStatus::is_leaving).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_leaving: bool,
    /// See [`BrokerStatus::paused_term`](crate::BrokerStatus::paused_term).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) paused_term: Option<u64>,
    /// The term whose leader should pause, because this Raft leader is preparing a transfer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ending_term: Option<u64>,
    /// True if the member is new because its store was restored.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_restored: bool,
    /// The member's durable counters. Older versions omit them.
    pub(crate) counters: Option<Counters>,
    /// The counters that the process loaded, for as long as they may come from a disk snapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) startup: Option<Counters>,
    /// The sender's verdict on the receiver's `startup`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) verdict: Option<Verdict>,
    /// The sender's monotonic time in ms. The connections set and remove this field and the next, so
    /// the election never sees them. Older versions omit both.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sent_ms: Option<u64>,
    /// The receiver's last `sent_ms`, plus the time for which the sender has held it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub echoed_ms: Option<u64>,
}

impl Report {
    /// Returns true if the member has the whole replicated state and all unreleased segments.
    pub(crate) fn is_whole(&self) -> bool {
        !self.has_state_defect && !self.is_trimmed
    }
}

/// Chooses the leader for the term of `decision` in a group of `members` voters. Returns the first
/// eligible member of `preferred`, or else the eligible member with the most up-to-date log.
///
/// An incomplete member may have lost messages that it acknowledged, so it does not count towards a
/// quorum. If every voter has reported, the most up-to-date log is eligible regardless, because no
/// better log exists. A member that is not whole counts towards a quorum, but is not eligible.
pub(crate) fn choose(
    decision: &Decision,
    members: usize,
    reports: &[(u64, Report)],
    preferred: &[u64],
) -> Option<u64> {
    let positions = reports.iter().filter(|(_, report)| report.term == decision.term);
    let positions: Vec<(u64, bool, LogPosition)> = positions
        .filter_map(|(id, report)| Some((*id, report.is_complete, report.position?)))
        .collect();
    let longest = positions.iter().map(|(.., position)| *position).max()?;
    let may_lead = |own: LogPosition| {
        let not_ahead = positions.iter().filter(|(_, complete, other)| *complete && *other <= own);
        not_ahead.count() > members / 2 || positions.len() == members && own == longest
    };
    let is_whole = |id: u64| reports.iter().any(|(other, it)| *other == id && it.is_whole());
    let eligible =
        positions.iter().filter(|(id, _, position)| may_lead(*position) && is_whole(*id));
    let first_preferred =
        preferred.iter().find(|id| eligible.clone().any(|(eligible, ..)| eligible == *id));
    let first_longest = eligible.rev().max_by_key(|(.., position)| *position);
    first_preferred.or(first_longest.map(|(id, ..)| id)).copied()
}

/// Chooses a leader as [`choose`] does, without relying on a member whose store may be an old
/// backup.
///
/// Unverified members count towards a quorum only after the wait for the others has `timed_out`.
/// The most up-to-date log then wins, whichever member is preferred. A restored member therefore
/// cannot help a lagging member to win while a member with a longer log is reachable.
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

    const TERM: u64 = 7;

    fn report(epoch: u64, end: u64, is_complete: bool) -> Report {
        let position = Some(LogPosition { epoch, end });
        Report { term: TERM, position, is_complete, ..Report::default() }
    }

    fn chosen(members: usize, reports: &[(u64, Report)], preferred: &[u64]) -> Option<u64> {
        choose(&Decision { term: TERM, ..Decision::default() }, members, reports, preferred)
    }

    #[test]
    fn a_quorum_must_report_and_the_most_up_to_date_log_wins() {
        let (long, newer) = ((1, report(3, 900, true)), (2, report(4, 100, true)));
        assert_eq!(chosen(3, &[long], &[]), None);
        assert_eq!(chosen(3, &[long, newer], &[]), Some(2));
        assert_eq!(chosen(5, &[long, newer], &[]), None);
        let shorter = (3, report(4, 90, true));
        assert_eq!(chosen(5, &[long, newer, shorter], &[]), Some(2));
    }

    #[test]
    fn a_preferred_member_wins_if_it_is_as_up_to_date_as_a_quorum() {
        let reports =
            [(1, report(3, 900, true)), (2, report(3, 800, true)), (3, report(3, 7, true))];
        assert_eq!(chosen(3, &reports, &[2]), Some(2), "the third member's log is shorter");
        assert_eq!(chosen(3, &reports, &[3]), Some(1), "the preferred member lags behind a quorum");
        assert_eq!(
            chosen(3, &reports[..2], &[2]),
            Some(1),
            "the preferred member is not known to match a quorum"
        );
    }

    #[test]
    fn incomplete_members_can_elect_only_when_all_members_report() {
        let reports =
            [(1, report(3, 500, true)), (2, report(0, 0, false)), (3, report(3, 900, false))];
        assert_eq!(chosen(3, &reports[..2], &[]), None, "the third member may have a longer log");
        assert_eq!(chosen(3, &reports, &[1]), Some(3));
    }

    #[test]
    fn a_restarted_member_does_not_help_a_lagging_member_to_win() {
        let restored = (1, Report { is_unverified: true, ..report(3, 10, true) });
        let reports = [restored, (2, report(3, 800, true)), (3, report(3, 900, true))];
        let decision = Decision { term: TERM, ..Decision::default() };
        let chosen = |reports, timed_out| choose_verified(&decision, 3, reports, (&[2], timed_out));
        assert_eq!(chosen(&reports, false), Some(3));
        assert_eq!(chosen(&reports, true), Some(3));
        assert_eq!(chosen(&reports[..2], false), None, "the third member may still report");
        assert_eq!(chosen(&reports[..2], true), Some(2), "the third member is down");
    }

    #[test]
    fn reports_from_another_term_or_without_a_position_are_ignored() {
        let old = Report { term: TERM - 1, ..report(3, 900, true) };
        let starting = Report { position: None, ..report(3, 900, true) };
        assert_eq!(chosen(3, &[(1, report(3, 5, true)), (2, old), (3, starting)], &[]), None);
    }

    #[test]
    fn a_term_has_one_leader_and_stale_results_are_ignored() {
        let mut decision = Decision::default();
        decision.apply(4, Step::start_term(None));
        decision.apply(5, Step::ElectLeader { term: 4, member: 2, process: 0 });
        decision.apply(6, Step::ElectLeader { term: 4, member: 3, process: 0 });
        let expected = Decision { term: 4, leader: Some(2), ..Decision::default() };
        assert_eq!(decision, expected);
        decision.apply(7, Step::start_term(Some(3)));
        decision.apply(8, Step::ElectLeader { term: 4, member: 1, process: 0 });
        let expected = Decision { term: 7, transfer_to: Some(3), ..Decision::default() };
        assert_eq!(decision, expected);
    }

    #[test]
    fn a_membership_change_keeps_an_operators_choice_but_makes_none() {
        for (is_chosen, leader, expected) in [(true, 2, true), (true, 3, false), (false, 2, false)]
        {
            let mut decision = Decision::default();
            decision.apply(4, Step::StartTerm { transfer_to: Some(2), is_chosen });
            decision.apply(5, Step::ElectLeader { term: 4, member: leader, process: 0 });
            assert_eq!(decision.has_chosen_leader(), expected);
            let members = BTreeMap::new();
            decision.apply(6, Step::ChangeMembers { members, transfer_to: Some(leader) });
            decision.apply(7, Step::ElectLeader { term: 6, member: leader, process: 0 });
            assert_eq!(decision.has_chosen_leader(), expected);
        }
    }

    #[test]
    fn a_membership_change_starts_a_new_term() {
        let mut decision = Decision::default();
        decision.apply(4, Step::start_term(None));
        decision.apply(5, Step::ElectLeader { term: 4, member: 2, process: 0 });
        let members = Members::configured(&[(2, "b:1".into()), (3, "c:1".into())].into());
        decision
            .apply(6, Step::ChangeMembers { members: members.all.clone(), transfer_to: Some(2) });
        let members = Members { since: 6, ..members };
        assert_eq!(
            decision,
            Decision {
                term: 6,
                leader: None,
                process: 0,
                transfer_to: Some(2),
                is_chosen: false,
                members,
                skipped: 0
            }
        );
        decision.apply(7, Step::ElectLeader { term: 4, member: 1, process: 0 });
        assert_eq!(decision.leader, None, "the result belongs to the old membership");
        decision.apply(8, Step::start_term(None));
        assert_eq!(decision.members.since, 6);
    }
}
