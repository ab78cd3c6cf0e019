//! Handles the messages of peers, including the rules for replaced and restored disks.

use raft::eraftpb::{Message, MessageType};
use raft::{ProgressState, SnapshotStatus};

use crate::counters::Verdict;
use crate::decision::{Decision, Report};
use crate::node::{Election, Output, PeerStatus};
use crate::peer_message::{PeerMessage, RaftMessage};
use crate::recovery::{RecoveryResponse, is_confirmed};

impl Election {
    pub(crate) fn handle_message(&mut self, from: u64, message: PeerMessage) {
        match message {
            PeerMessage::Report(report) => self.handle_report(from, report),
            PeerMessage::TransferTo(member) if self.is_coordinator() => {
                if let Some(step) = self.begin_transfer(member, true) {
                    self.propose(step);
                }
            }
            PeerMessage::Change(change) if self.is_coordinator() => {
                // The latest request for a member replaces earlier ones.
                self.coordinator.changes.retain(|(earlier, _)| earlier.id() != change.id());
                self.coordinator.changes.push((change, self.now.time));
            }
            PeerMessage::Handshake(peer) if peer.is_assigned => {
                self.unknown_members.insert(from, (peer.since, peer.address));
                self.update_links();
            }
            PeerMessage::Demote { id, term } if self.is_coordinator() => {
                self.request_demotion(id, term);
            }
            PeerMessage::TransferTo(_)
            | PeerMessage::Change(_)
            | PeerMessage::Demote { .. }
            | PeerMessage::Handshake(_) => {}
            PeerMessage::Recovery(response) => {
                self.forget_outdated_members(&response);
                self.responses.insert(from, response);
            }
            PeerMessage::Raft(message) => self.handle_raft_message(from, &message),
        }
    }

    fn handle_report(&mut self, from: u64, mut report: Report) {
        self.accept_verdict(from, &report);
        let verdict = self.witness(from, &report);
        if let Some(Verdict::Restored(_)) = verdict {
            // No election may rely on this member until it has recovered.
            (report.is_complete, report.position) = (false, None);
        }
        let was_new = self.peers.get(&from).is_some_and(|peer| peer.was_new);
        let was_new = (was_new || report.term == 0) && !report.is_restored;
        let peer =
            PeerStatus { report, at: self.now.time, is_disconnected: false, was_new, verdict };
        let earlier = self.peers.insert(from, peer).and_then(|it| it.verdict);
        if verdict.is_some() && verdict != earlier {
            self.outputs
                .push(Output::Send(from, PeerMessage::Report(Report { verdict, ..self.report() })));
        }
        // Messages can be lost, and the `raft` crate would wait forever for the response to
        // a snapshot.
        let progress = self.raft.raft.prs().get(from);
        if progress.is_some_and(|it| it.state == ProgressState::Snapshot) {
            self.raft.report_snapshot(from, SnapshotStatus::Finish);
        }
        report.ending_term.into_iter().for_each(|term| self.pause_if_leading(term));
        if report.requests_state {
            self.outputs.push(Output::Send(from, PeerMessage::Recovery(self.recovery_response())));
        }
        if self.lacks_state() {
            if report.last_index.is_none() {
                // An older version never responds, so its report must suffice.
                let (term, is_new) = (report.term, report.is_new);
                let response = RecoveryResponse { term, is_new, ..Default::default() };
                self.responses.insert(from, response);
            }
            // This member may have led this term before its disk was replaced, and must not
            // lead a term twice.
            self.process.decline_through(self.raft.mut_store(), report.term);
        }
        // A member whose disk was replaced or restored needs entries that it had already
        // acknowledged.
        let kept = if report.is_new { 0 } else { report.last_index.unwrap_or(u64::MAX) };
        let progress = self.raft.raft.mut_prs().get_mut(from);
        if let Some(progress) = progress.filter(|it| it.matched > kept) {
            progress.matched = 0;
            progress.become_probe();
        }
    }

    fn handle_raft_message(&mut self, from: u64, message: &RaftMessage) {
        if let Some(startup) = message.startup {
            let verdict = self.peers.get(&from).and_then(|peer| peer.verdict);
            if verdict == Some(Verdict::Restored(startup.process))
                || self.has_regressed(from, startup, None)
            {
                return;
            }
        }
        let (own, members) = (self.config.id, &self.raft.store().decision.members);
        let Some(mut message) = message.message(from, own, members) else { return };
        if self.is_from_replaced_quorum(&message) {
            return;
        }
        let log = &self.raft.raft.raft_log;
        if message.msg_type == MessageType::MsgHeartbeat && message.commit > log.last_index() {
            // This member acknowledged entries that it no longer has, so its disk is new or
            // restored. The entries that it does have may differ from the Raft leader's.
            message.commit = log.committed;
            // The member stays complete only if this process has already led or caught up.
            self.raft.mut_store().is_complete &= !self.process.is_unverified;
        }
        if self.lacks_state() && !self.admit_during_recovery(&mut message) {
            return;
        }
        let requests_vote = [MessageType::MsgRequestVote, MessageType::MsgRequestPreVote]
            .contains(&message.msg_type);
        if requests_vote && !self.may_vote() {
            return;
        }
        // Raft rejects stale messages, which are safe to drop.
        let _ = self.raft.step(message);
    }

    /// Builds the response to a peer that recovers its election state.
    pub(crate) fn recovery_response(&self) -> RecoveryResponse {
        let (state, lacks_state) = (self.raft.store(), self.lacks_state());
        let Decision { term, members, .. } = &state.decision;
        RecoveryResponse {
            raft_term: self.raft.raft.term,
            term: *term,
            last_index: self.raft.raft.raft_log.last_index(),
            is_new: self.is_new,
            voters: members.conf().voters,
            lacks_state,
            is_unverified: self.process.is_unverified,
            state: if lacks_state { state.backup.clone() } else { Some(Box::new(state.clone())) },
        }
    }

    /// Returns true if this member may process a Raft message although it has no election state.
    /// Clears the message's commit index if that would apply an outdated decision.
    fn admit_during_recovery(&self, message: &mut Message) -> bool {
        // The sender's report determines which terms this member must decline.
        let Some(sender) = self.peers.get(&message.from) else { return false };
        if sender.report.last_index.is_none() {
            // An older version does not send its voters, so no quorum can confirm it.
            return true;
        }
        let Some(leader) = self.responses.get(&message.from) else { return false };
        if leader.raft_term != message.term
            || !is_confirmed(self.config.id, leader, &self.responses)
        {
            return false;
        }
        if self.awaits_empty_quorum(&leader.voters) {
            return false;
        }
        // The Raft leader's log contains every decision that this member has forgotten.
        let commits_to = match message.msg_type {
            MessageType::MsgSnapshot => {
                return message.get_snapshot().get_metadata().index >= leader.last_index;
            }
            MessageType::MsgAppend => {
                message.commit.min(message.index + message.entries.len() as u64)
            }
            _ => message.commit,
        };
        if commits_to < leader.last_index {
            message.commit = 0;
        }
        true
    }
}
