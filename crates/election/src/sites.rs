//! The rules for a group with two sites: demoting voters, and stopping the voters that a takeover has
//! replaced.
//!
//! A takeover, like `accept-loss`, advances the Raft index by far more than a group can between two
//! contacts. Each side therefore recognises the other by the index in its reports.

use std::collections::BTreeMap;

use raft::INVALID_ID;
use raft::eraftpb::{Message, MessageType};

use crate::decision::{Decision, Report};
use crate::epochs::SKIPPED_TERMS_MIN;
use crate::members::{Members, Peer};
use crate::node::{Election, SILENCE_TICKS};

/// How long a name server's evidence of a takeover is valid, in ticks. Each registration renews it.
const LISTING_TICKS: u32 = 750;

impl Election {
    /// Records a request to make member `id` a learner.
    pub(crate) fn request_demotion(&mut self, id: u64, term: u64) {
        let decision = &self.raft.store().decision;
        if term != decision.term || decision.leader == Some(id) {
            return;
        }
        if id != self.config.id {
            self.coordinator.demotion = Some((id, term));
            return;
        }
        // A learner could not complete the election that follows its own demotion. The operator's
        // command repeats the request, and the group's leader serves meanwhile.
        self.coordinator.resigned_at = Some(self.now.time);
        let raft_term = self.raft.raft.term;
        self.raft.raft.become_follower(raft_term, INVALID_ID);
    }

    /// Returns `members` after the demotion that was requested in the term of `decision`, if any.
    /// The remaining voters must have a running quorum.
    pub(crate) fn members_after_demotion(
        &self,
        decision: &Decision,
        members: &Members,
        reports: &[(u64, Report)],
    ) -> Option<BTreeMap<u64, Peer>> {
        let (id, _) = self.coordinator.demotion.filter(|(_, term)| *term == decision.term)?;
        let all = members.with_learner(id).filter(|_| decision.leader != Some(id))?;
        let remaining = Members { all, ..members.clone() };
        let running =
            reports.iter().filter(|(id, report)| remaining.votes(*id) && report.is_complete);
        (running.count() >= remaining.quorum()).then_some(remaining.all)
    }

    /// Returns true if another member leads without this member's quorum. Until this member has
    /// received the new decision, it must neither lead nor coordinate elections. The evidence expires,
    /// so that a lost or outdated peer cannot stop a working group.
    pub fn is_replaced(&self) -> bool {
        let skipped_index = self.raft.raft.raft_log.last_index() + SKIPPED_TERMS_MIN;
        let has_peer_skipped = self.peers.values().any(|peer| {
            peer.report.last_index >= Some(skipped_index)
                && peer.report.leader_term.is_some()
                && self.is_within(peer.at, 2 * SILENCE_TICKS)
        });
        let is_listed = self.listed_takeover.is_some_and(|(term, at)| {
            self.raft.store().decision.term < term && self.is_within(at, LISTING_TICKS)
        });
        !self.is_new && (has_peer_skipped || is_listed)
    }

    /// Records a takeover if a name server lists one of this member's learners as the leader.
    pub(crate) fn observe_listed_leader(&mut self, address: &str, term: u64) {
        let decision = &self.raft.store().decision;
        let members = &decision.members;
        let is_learner =
            members.all.iter().any(|(id, peer)| peer.address == address && !members.votes(*id));
        if is_learner && term >= decision.term + SKIPPED_TERMS_MIN {
            self.listed_takeover = Some((term, self.now.time));
        }
    }

    /// Ends this member's Raft leadership or campaign, and forgets a silent Raft leader.
    pub(crate) fn stand_down(&mut self) {
        let leader = self.raft.raft.leader_id;
        let reports = self.reports(2 * SILENCE_TICKS);
        if leader == self.config.id || reports.iter().all(|(id, _)| *id != leader) {
            let raft_term = self.raft.raft.term;
            self.raft.raft.become_follower(raft_term, INVALID_ID);
        }
    }

    /// Returns true if the sender of `message` still acts for a quorum that was replaced. That quorum
    /// can elect Raft leaders in ever higher terms, which would keep this member from electing its own.
    pub(crate) fn is_from_replaced_quorum(&self, message: &Message) -> bool {
        let is_response = [MessageType::MsgAppendResponse, MessageType::MsgHeartbeatResponse]
            .contains(&message.msg_type);
        let own_index = self.raft.raft.raft_log.last_index();
        let sender_index = self.peers.get(&message.from).and_then(|peer| peer.report.last_index);
        !is_response && sender_index.is_some_and(|index| index + SKIPPED_TERMS_MIN <= own_index)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::peer_message::PeerMessage;
    use crate::raft_storage::PersistentState;
    use crate::{ElectionConfig, Input, Now};

    /// Returns the started member 1 of a group of four voters.
    fn member() -> Election {
        let (cluster, name, listen, path) = Default::default();
        let config = ElectionConfig {
            cluster,
            name,
            id: 1,
            members: (1..=4).map(|id| (id, format!("host{id}:1"))).collect(),
            listen,
            preferred: None,
            tick: Duration::from_millis(100),
            is_synced: true,
            path,
        };
        let file = PersistentState { is_complete: true, ..PersistentState::default() };
        let mut election = Election::new(config, Some(file), None, 1, || 0).unwrap();
        election.step(Now::default(), Input::Start);
        election
    }

    fn is_replaced_at(election: &mut Election, seconds: u64) -> bool {
        election.now.time = Duration::from_secs(seconds);
        election.is_replaced()
    }

    #[test]
    fn only_a_current_report_of_a_leader_replaces_the_quorum() {
        for leader_term in [None, Some(1 << 20)] {
            let mut election = member();
            let report = Report { last_index: Some(1 << 20), leader_term, ..election.report() };
            election.step(Now::default(), Input::Message(2, PeerMessage::Report(report)));
            assert_eq!(is_replaced_at(&mut election, 1), leader_term.is_some());
            assert!(!is_replaced_at(&mut election, 3));
        }
    }

    #[test]
    fn the_listing_of_a_learner_as_the_leader_expires() {
        let mut election = member();
        let members = &mut election.raft.mut_store().decision.members;
        members.all = members.with_learner(4).unwrap();
        election.observe_listed_leader("host3:1", 1 << 20);
        assert!(!is_replaced_at(&mut election, 0));
        election.observe_listed_leader("host4:1", 1 << 20);
        assert!(is_replaced_at(&mut election, 60));
        assert!(!is_replaced_at(&mut election, 90));
    }

    #[test]
    fn a_demotion_leaves_a_running_quorum() {
        let mut election = member();
        let decision = election.raft.store().decision.clone();
        election.coordinator.demotion = Some((2, decision.term));
        let report = Report { is_complete: true, ..election.report() };
        for (running, is_demoted) in [([1, 2], false), ([1, 3], true)] {
            let reports = running.map(|id| (id, report));
            let members = election.members_after_demotion(&decision, &decision.members, &reports);
            assert_eq!(members.is_some(), is_demoted);
        }
    }
}
