//! The rules of the Raft leader: when a term starts, which member leads it, and when the membership
//! changes.

use std::time::Duration;

use crate::decision::{Decision, Report, Step, choose, choose_verified};
use crate::node::{BEGIN_TICKS, Election, Output, SILENCE_TICKS, Transfer};
use crate::wholeness::tolerate_defects;

/// How long an election waits for more reports before it relies on restarted members, in ticks.
const UNVERIFIED_TICKS: u32 = 20;
/// The minimum interval between two proposals of the same step, in ticks.
const REPEAT_TICKS: u32 = 5;
/// The minimum interval between two elections caused by a stalled disk, in ticks. The limit exists
/// because no other member may be eligible.
const STALL_TICKS: u32 = 300;
/// The minimum time that another member leads before leadership returns to the preferred member, in
/// ticks.
const RETURN_TICKS: u32 = 50;
/// The backoff after a failed transfer to the preferred member, in ticks. Each attempt briefly
/// interrupts producers.
const RETURN_AGAIN_TICKS: u32 = 300;
/// How long transfers to the preferred member are suspended after a leader's disk stalled, in
/// ticks. The stalled disk may be the preferred member's, and it can look healthy without load.
const RETURN_AFTER_STALL_TICKS: u32 = 6_000;
/// How long a membership change waits for a stable leader before it is dropped, in ticks. By then
/// the operator's command has timed out or retried.
const CHANGE_TICKS: u32 = 50;
/// How long a transfer waits for the leader's requests and for the target's log, in ticks.
const PAUSE_TICKS: u32 = 10;
/// How long a member does not campaign after it has resigned, in ticks. It exceeds every election timeout.
const RESIGNED_TICKS: u32 = 3 * SILENCE_TICKS;

impl Election {
    /// Proposes the next step, if this member is the Raft leader and a step is due.
    pub(crate) fn decide(&mut self) {
        self.resign_if_slow();
        if !self.is_coordinator() {
            self.coordinator.changes.clear();
            self.coordinator.transfer = None;
            self.coordinator.following_at = self.now.time;
            return;
        }
        let decision = self.raft.store().decision.clone();
        self.coordinator.transfer.take_if(|it| it.term != decision.term);
        // This member comes first, so it wins ties. With both leader roles on one member, there is
        // one less member whose failure matters.
        let reports = self.reports(SILENCE_TICKS);
        let step = match decision.leader {
            None if decision.term > 0 => self.elect(&decision, reports),
            _ => self.supervise(&decision, &reports),
        };
        if let Some(step) = step {
            self.propose(step);
        }
    }

    /// Leaves the Raft leadership to a quorum of faster members. After each slow write, this member would
    /// find all reports outdated, and start another term instead of completing the election.
    fn resign_if_slow(&mut self) {
        let is_repeated =
            self.coordinator.resigned_at.is_some_and(|at| self.is_within(at, STALL_TICKS));
        if !self.now.broker.is_saving_slowly || !self.is_coordinator() || is_repeated {
            return;
        }
        let members = &self.raft.store().decision.members;
        let mut faster = self.reports(RESIGNED_TICKS);
        faster.retain(|(id, report)| {
            members.votes(*id) && !(report.is_saving_slowly || report.is_stalled || report.is_new)
        });
        if faster.len() >= members.quorum() {
            tracing::warn!(
                "the election file is slow to write; another member will coordinate the elections"
            );
            self.coordinator.resigned_at = Some(self.now.time);
            let term = self.raft.raft.term;
            self.raft.raft.become_follower(term, raft::INVALID_ID);
        }
    }

    pub(crate) fn has_just_resigned(&self) -> bool {
        self.coordinator.resigned_at.is_some_and(|at| self.is_within(at, RESIGNED_TICKS))
    }

    /// Starts a new term if the group has no working leader. Otherwise returns any planned change.
    fn supervise(&mut self, decision: &Decision, reports: &[(u64, Report)]) -> Option<Step> {
        let is_starting = self.is_within(self.coordinator.decided_at, BEGIN_TICKS);
        let is_working = |it: &Report| {
            let declines = it.term == decision.term && it.declines;
            it.leader_term == Some(decision.term) || (is_starting || it.is_recovering) && !declines
        };
        let found = reports.iter().find(|(id, it)| Some(*id) == decision.leader && is_working(it));
        let Some((leader, report)) = found else {
            return Some(Step::start_term(None));
        };
        // A leader with a stalled disk cannot serve clients, so it is replaced if another voter's
        // disk is healthy.
        let is_eligible = |it: &Report| {
            it.is_complete && it.is_whole() && !it.is_stalled && it.position.is_some()
        };
        let has_other =
            reports.iter().any(|(id, it)| decision.members.votes(*id) && is_eligible(it));
        if report.is_stalled && has_other && !self.has_replaced_within(STALL_TICKS) {
            tracing::warn!(leader, "the leader's disk is stalled; starting an election");
            self.coordinator.replaced_at = Some(self.now.time);
            return Some(Step::start_term(None));
        }
        if self.coordinator.transfer.is_some() {
            return self.complete_transfer(report, reports);
        }
        // A quorum must first have replicated everything written before this term.
        if report.leader_term != Some(decision.term) || !report.is_settled {
            return None;
        }
        let change = self.next_members(decision, reports);
        change.or_else(|| {
            let target = self.hand_over(decision, report, reports);
            let target = target.or_else(|| self.transfer_to_preferred(decision, reports))?;
            self.begin_transfer(target, false)
        })
    }

    /// Requests that the leader pauses, so that the transfer to `target` fails no request. Returns
    /// the step that starts the next term if there is no leader that can pause. `is_chosen` is true if an
    /// operator requested the transfer.
    pub(crate) fn begin_transfer(&mut self, target: u64, is_chosen: bool) -> Option<Step> {
        let term = self.raft.store().decision.term;
        let can_pause = |it: &Report| it.leader_term == Some(term) && it.paused_term.is_some();
        if !self.reports(SILENCE_TICKS).iter().any(|(_, it)| can_pause(it)) {
            return Some(Step::StartTerm { transfer_to: Some(target), is_chosen });
        }
        let earlier = self.coordinator.transfer.filter(|it| it.term == term);
        let began = earlier.map_or(self.now.time, |it| it.began);
        self.coordinator.transfer =
            Some(Transfer { term, target, is_chosen, began, paused_at: None });
        self.pause_if_leading(term);
        self.send_report(true);
        None
    }

    pub(crate) fn pause_if_leading(&mut self, term: u64) {
        if self.now.broker.leader_term == Some(term) {
            self.outputs.push(Output::Pause(term));
        }
    }

    /// Returns the step that starts the next term, once the target has the paused leader's log.
    fn complete_transfer(&mut self, leader: &Report, reports: &[(u64, Report)]) -> Option<Step> {
        let transfer = self.coordinator.transfer.as_mut()?;
        if leader.paused_term == Some(transfer.term) {
            transfer.paused_at = transfer.paused_at.or(leader.position);
        }
        let Transfer { target, is_chosen, began, paused_at, .. } = *transfer;
        let is_ready = paused_at.is_some()
            && reports.iter().any(|(id, it)| *id == target && it.position >= paused_at);
        (is_ready || !self.is_within(began, PAUSE_TICKS))
            .then_some(Step::StartTerm { transfer_to: Some(target), is_chosen })
    }

    fn has_replaced_within(&self, ticks: u32) -> bool {
        self.coordinator.replaced_at.is_some_and(|at| self.is_within(at, ticks))
    }

    /// Elects a leader once enough members have reported their log positions.
    fn elect(&self, decision: &Decision, mut reports: Vec<(u64, Report)>) -> Option<Step> {
        if let Some(skip) = decision.skip_used_terms(&reports, self.now.wall_ms) {
            // An unapplied entry may be this step, or the election that used the term.
            return (!self.has_unapplied_entries()).then_some(skip);
        }
        let Decision { term, transfer_to, ref members, .. } = *decision;
        reports.retain(|(id, _)| members.votes(*id));
        let mut healthy = reports.clone();
        healthy.retain(|(_, it)| !it.is_stalled && !it.is_isolated);
        healthy.sort_by_key(|(_, it)| {
            (it.prefers_to_follow, it.is_impaired, std::cmp::Reverse(it.position))
        });
        let is_healthy = |id: &u64| healthy.iter().any(|(other, _)| other == id);
        let yields = |id: &u64| {
            reports.iter().any(|(of, it)| of == id && (it.prefers_to_follow || it.is_impaired))
        };
        let configured = self.config.preferred.filter(|id| !yields(id));
        let targets = [transfer_to, configured].into_iter().flatten().filter(is_healthy);
        let preferred: Vec<u64> = targets.chain(healthy.iter().map(|(id, _)| *id)).collect();
        let since = self.coordinator.decided_at.max(self.coordinator.following_at);
        let timed_out = !self.is_within(since, UNVERIFIED_TICKS);
        let reports = tolerate_defects(decision, &reports, self.config.is_synced, timed_out);
        let member =
            choose_verified(decision, members.voters(), &reports, (&preferred, timed_out))?;
        // Wait briefly for outstanding reports. They may make the transfer target, or a member with
        // a healthy disk, eligible.
        let waits = self.is_within(self.coordinator.decided_at, SILENCE_TICKS)
            && reports.iter().any(|(_, it)| it.term != term || it.position.is_none());
        let is_target = transfer_to.is_none_or(|target| target == member);
        let is_final = !waits || is_target && is_healthy(&member);
        let process = reports.iter().find(|(id, _)| *id == member)?.1.process;
        is_final.then_some(Step::ElectLeader { term, member, process })
    }

    /// Returns the preferred member once it has caught up and should take over. A leader that an
    /// operator chose is not replaced.
    fn transfer_to_preferred(&self, decision: &Decision, reports: &[(u64, Report)]) -> Option<u64> {
        let preferred = self.config.preferred?;
        let transfer_to = Some(preferred);
        let backoff =
            if decision.transfer_to == transfer_to { RETURN_AGAIN_TICKS } else { RETURN_TICKS };
        let is_due = decision.leader != transfer_to
            && !decision.has_chosen_leader()
            && !self.is_within(self.coordinator.decided_at, backoff)
            && !self.has_replaced_within(RETURN_AFTER_STALL_TICKS)
            && !reports.iter().any(|(_, report)| report.is_preferred_blocked)
            && !reports.iter().any(|(id, report)| *id == preferred && report.is_impaired);
        (is_due && can_take_over(decision, reports, preferred)).then_some(preferred)
    }

    /// Returns the successor of a `leader` that prefers to follow, is impaired or is not whole, if another
    /// voter can take over.
    fn hand_over(
        &self,
        decision: &Decision,
        leader: &Report,
        reports: &[(u64, Report)],
    ) -> Option<u64> {
        let has_failed = decision.transfer_to.is_some() && decision.transfer_to != decision.leader;
        let backoff = if has_failed && !leader.is_leaving { RETURN_TICKS } else { SILENCE_TICKS };
        let yields = leader.prefers_to_follow || !leader.is_whole();
        if !(yields || leader.is_impaired) || self.is_within(self.coordinator.decided_at, backoff) {
            return None;
        }
        let targets = reports.iter().filter(|(id, _)| can_take_over(decision, reports, *id));
        let targets = targets.filter(|(_, report)| yields || !report.is_impaired);
        let (target, _) =
            targets.max_by_key(|(_, it)| (!it.is_impaired, it.has_spare_space, it.position))?;
        Some(*target)
    }

    /// Returns the next membership change to propose, if any. The caller guarantees that a quorum
    /// has replicated everything written before the leader's term.
    fn next_members(&mut self, decision: &Decision, reports: &[(u64, Report)]) -> Option<Step> {
        if self.has_unapplied_entries() {
            // An entry that is not yet applied may be another membership change.
            return None;
        }
        let members = &self.located_members();
        // Drop changes that have expired or are no longer valid. An invalid change was either
        // rejected by the member that received it or superseded by another change.
        let oldest = self.now.time.saturating_sub(self.config.tick * CHANGE_TICKS);
        let changes = &mut self.coordinator.changes;
        changes.retain(|(it, at)| *at >= oldest && matches!(members.with(it), Ok(Some(_))));
        let next = changes.first().and_then(|(change, _)| members.with(change).ok().flatten());
        // A joining member becomes a voter once it has caught up. That step keeps the stored addresses.
        let has_caught_up = |it: &Report| it.term == decision.term && it.is_complete && !it.is_new;
        let joined = reports.iter().find(|(id, it)| members.joins(*id) && has_caught_up(it));
        let next = next.or_else(|| self.members_after_demotion(decision, members, reports));
        let members = next.or_else(|| joined.map(|(id, _)| decision.members.with_member(*id)))?;
        let transfer_to = decision.leader.filter(|leader| members.contains_key(leader));
        Some(Step::ChangeMembers { members, transfer_to })
    }

    fn has_unapplied_entries(&self) -> bool {
        self.raft.store().applied < self.raft.raft.raft_log.last_index()
    }

    /// Proposes `step` unless the same step was proposed recently.
    pub(crate) fn propose(&mut self, step: Step) {
        let (now, repeat) = (self.now.time, self.config.tick * REPEAT_TICKS);
        let is_pending = |(last, at): &(Step, Duration)| *last == step && now < *at + repeat;
        if self.coordinator.proposed.as_ref().is_some_and(is_pending) {
            return;
        }
        let Ok(text) = serde_json::to_vec(&step) else { return };
        self.coordinator.proposed = Some((step, now));
        // A dropped proposal is repeated for as long as it is due.
        let _ = self.raft.propose(Vec::new(), text);
    }
}

/// Returns true if `target` is willing to lead, and would win an election among the healthy voters.
fn can_take_over(decision: &Decision, reports: &[(u64, Report)], target: u64) -> bool {
    let is_eligible = |(id, it): &(u64, Report)| {
        decision.members.votes(*id)
            && it.is_complete
            && !(it.is_stalled || it.is_isolated || it.is_unverified)
            && !(*id == target && it.prefers_to_follow)
    };
    let eligible: Vec<_> = reports.iter().copied().filter(is_eligible).collect();
    choose(decision, decision.members.voters(), &eligible, &[target]) == Some(target)
}
