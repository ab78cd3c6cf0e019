//! Advances the election by one input, and drives the Raft node.

use std::mem;

use protocol::replication::Standing;
use raft::INVALID_ID;
use raft::eraftpb::{Entry, Message};

use crate::interface::Now;
use crate::members::Members;
use crate::node::{Election, Output, Probe, SILENCE_TICKS};
use crate::peer_message::{PeerMessage, RaftMessage};
use crate::raft_storage::PersistentState;
use crate::waiting::{waiting_for, without_accept_loss};

/// The interval at which a member reports to all peers, in ticks. The Raft leader receives a
/// changed report on every tick.
const BROADCAST_TICKS: u32 = 5;

/// An event that advances the election.
#[derive(Debug)]
#[non_exhaustive]
pub enum Input {
    /// The process has started. This must be the first input.
    Start,
    /// The time of the last [`Output::SetTimer`] has come.
    Timer,
    /// A message arrived from a peer.
    Message(u64, PeerMessage),
    /// The connection to a peer failed or closed.
    Disconnected(u64),
    /// The local broker started, stopped or changed its state.
    Changed,
    /// The caller has performed [`Output::Announce`].
    Announced,
    /// The local broker wants to start leading the term for which it was elected.
    BeginLeading,
    /// The local broker has caught up and has every acknowledged message.
    Complete,
    /// The store's recovery has truncated records that this member may have acknowledged.
    Incomplete,
    /// An operator has a request for the Raft leader, which may be this member.
    Request(PeerMessage),
    /// The caller has persisted the result of [`Election::state_after_loss`].
    LossAccepted(PersistentState),
    /// A name server lists the member at this peer address as the leader of this term.
    LeaderListed(String, u64),
    /// The process is shutting down. The flag is true if the store has flushed its whole log.
    Shutdown(bool),
}

impl Election {
    /// Processes one input. The caller must perform all outputs before the next step. If a write
    /// fails, the caller may instead discard the remaining outputs and continue with a shutdown.
    pub fn step(&mut self, now: Now, input: Input) -> Vec<Output> {
        self.now = now;
        match input {
            Input::Start => {
                (self.coordinator.decided_at, self.recovered.1) = (now.time, now.time);
                self.tick_at = now.time;
                if !self.is_new {
                    self.persist();
                }
                self.publish();
                self.update_links();
            }
            Input::Timer => {
                if now.time >= self.tick_at {
                    self.tick_once();
                }
                if self.campaign_at.take_if(|at| now.time >= *at).is_some() {
                    self.campaign_if_leaderless();
                }
            }
            Input::Message(from, message) => self.handle_message(from, message),
            Input::Disconnected(member) => self.handle_disconnect(member),
            Input::Changed => self.send_report(true),
            Input::Announced => {
                (self.coordinator.decided_at, self.coordinator.proposed) = (now.time, None);
                self.send_report(true);
            }
            Input::BeginLeading => {
                if let Some(term) = self.process.begin_leading(self.raft.mut_store(), now.wall_ms) {
                    self.persist();
                    self.outputs.push(Output::Lead(term));
                }
            }
            // The broker followed a leader from a state that has since been discarded.
            Input::Complete if self.lacks_state() => {}
            Input::Complete => {
                self.process.mark_complete(self.raft.mut_store(), now.wall_ms);
                self.persist();
            }
            Input::Incomplete => {
                let state = self.raft.mut_store();
                state.is_complete = false;
                // This process may already have reported its longer log.
                self.process.decline_through(state, state.decision.term);
                self.publish();
                self.persist();
            }
            Input::Request(it) if self.is_coordinator() => self.handle_message(self.config.id, it),
            Input::Request(it) => self.outputs.push(Output::Send(self.raft.raft.leader_id, it)),
            Input::LeaderListed(address, term) => self.observe_listed_leader(&address, term),
            Input::LossAccepted(state) => {
                self.accept_loss(state);
                return mem::take(&mut self.outputs);
            }
            Input::Shutdown(clean) => {
                // After a failed write or fsync, the page cache cannot be trusted either.
                let state =
                    self.file(PersistentState { boot_id: None, ..self.raft.store().clone() });
                return vec![Output::Persist(PersistentState { is_closed: clean, ..state })];
            }
        }
        // A new decision ends the step, because the log position in `now` is older than that
        // decision. The broker may acknowledge more messages until the decision is published.
        if !self.process_ready() {
            self.decide();
            self.process_ready();
        }
        let wake_at = self.campaign_at.map_or(self.tick_at, |at| at.min(self.tick_at));
        self.outputs.push(Output::SetTimer(wake_at));
        mem::take(&mut self.outputs)
    }

    fn tick_once(&mut self) {
        self.restore_group();
        if self.is_replaced() {
            self.stand_down();
        } else if self.may_vote() && !self.has_just_resigned() {
            self.raft.tick();
        }
        let raft = &mut self.raft.raft;
        if !raft.promotable() && raft.election_elapsed > 2 * SILENCE_TICKS as usize {
            // A member without a vote never campaigns, so Raft would keep a silent leader forever.
            raft.leader_id = INVALID_ID;
        }
        let term = self.raft.raft.term;
        if term != self.raft_term || self.raft.raft.leader_id == INVALID_ID {
            self.raft_term = term;
            self.tick = self.config.tick + self.config.tick * (self.jitter)() / 1_000;
        }
        if self.is_coordinator() {
            self.tick = self.config.tick;
            if !self.raft.raft.promotable() {
                // This member was removed. The others know that by now and elect a Raft leader
                // without it.
                self.raft.raft.become_follower(term, INVALID_ID);
            }
        }
        self.ticked = self.ticked.wrapping_add(1);
        self.send_report(self.ticked.is_multiple_of(BROADCAST_TICKS));
        let Now { time, recovery_progress, .. } = self.now;
        self.tick_at = time + self.tick;
        if self.has_lost_quorum() {
            self.isolated_at = Some(time);
        }
        if recovery_progress != self.recovered.0 {
            self.recovered = (recovery_progress, time);
        }
        let ms = |at| time.saturating_sub(at).as_millis() as u64;
        let silent_ms = self.peers.iter().map(|(id, peer)| (*id, ms(peer.at))).collect();
        self.outputs.push(Output::Health(silent_ms, self.waiting_for()));
        self.save_witnessed();
    }

    fn waiting_for(&self) -> Option<String> {
        // Members report to each other less often than to the Raft leader.
        let decision = self.located_decision();
        let cause = waiting_for(&decision, self.reports(2 * SILENCE_TICKS), self.config.is_synced)?;
        let is_learner = decision.members.standing(self.config.id) == Some(Standing::Learner);
        Some(if is_learner { without_accept_loss(&cause) } else { cause })
    }

    fn handle_disconnect(&mut self, member: u64) {
        let peer = self.peers.get_mut(&member);
        let was_connected = peer.is_some_and(|it| !mem::replace(&mut it.is_disconnected, true));
        if was_connected && self.raft.raft.leader_id == member {
            let tick = self.config.tick;
            self.campaign_at = Some(self.now.time + tick / 2 + tick * (self.jitter)() / 1_000);
        }
        self.raft.report_unreachable(member);
    }

    /// Campaigns immediately if there is no reachable Raft leader.
    fn campaign_if_leaderless(&mut self) {
        let leader = self.raft.raft.leader_id;
        let is_lost = self.peers.get(&leader).is_some_and(|it| it.is_disconnected);
        if self.is_replaced() {
            return;
        }
        if (leader == INVALID_ID || is_lost) && self.may_vote() {
            self.campaign();
        }
    }

    /// Ticks the Raft node until its election timeout expires.
    fn campaign(&mut self) {
        let (term, state) = (self.raft.raft.term, self.raft.raft.state);
        for _ in 0..=SILENCE_TICKS {
            self.raft.tick();
            if (self.raft.raft.term, self.raft.raft.state) != (term, state) {
                break;
            }
        }
    }

    /// Returns the state in which this member is the only voter, with the log that it has, or the
    /// reason why an operator may not accept the loss of the other members.
    pub fn state_after_loss(&self) -> Result<PersistentState, String> {
        let state = self.raft.store();
        if self.is_new && state.backup.is_none() {
            return Err("this member's disk is new; choose a member that has messages".into());
        }
        let leader = self.raft.raft.leader_id;
        // A quorum can be running and still elect no leader, because too few members are complete.
        let is_blocked =
            self.raft.store().decision.leader.is_none() && self.waiting_for().is_some();
        if leader != INVALID_ID && !is_blocked {
            return Err(format!("n{} is reachable and has a quorum", leader.saturating_sub(1)));
        }
        let mut storage = state.backup.as_deref().unwrap_or(state).clone();
        (storage.is_closed, storage.boot_id) = (false, state.boot_id.clone());
        storage.decision.members = state.decision.members.clone();
        let configured = Members::configured(&self.config.members);
        if storage.decision.members.is_elsewhere(&configured) {
            storage.decision.members = configured;
        }
        storage.accept_loss(self.config.id);
        Ok(storage)
    }

    /// Like [`Election::state_after_loss`], for a takeover by the members in `site`. They become voters
    /// once they have caught up, and all other members become learners.
    pub fn state_after_takeover(&self, site: &[u64]) -> Result<PersistentState, String> {
        let own = self.config.id;
        let mut state = self.state_after_loss()?;
        for (id, peer) in state.decision.members.all.iter_mut().filter(|(id, _)| **id != own) {
            peer.standing = if site.contains(id) { Standing::Joining } else { Standing::Learner };
        }
        state.outrank_earlier_takeovers(own, self.now.wall_ms);
        Ok(state)
    }

    /// Returns the term and the offset of [`PersistentState::record_commit_point`].
    #[must_use]
    pub fn accepted_loss(&self) -> Option<(u64, u64)> {
        self.raft.store().accepted_loss
    }

    fn accept_loss(&mut self, state: PersistentState) {
        tracing::warn!(
            "an operator accepted the loss of the quorum; this member continues as the only voter"
        );
        self.process.reported = state.decision.term;
        (self.saved, self.may_vote) = (state.clone(), true);
        self.replace_state(state);
        self.process.mark_complete(self.raft.mut_store(), self.now.wall_ms);
        self.announce();
        // This member is the only voter, so it wins immediately.
        self.campaign();
    }

    fn send_raft_messages(&mut self, messages: Vec<Message>) {
        let send = |it: &Message| {
            Output::Send(it.to, PeerMessage::Raft(RaftMessage::of(it, self.process.startup)))
        };
        self.outputs.extend(messages.iter().map(send));
    }

    /// Persists the state if it has changed. Later outputs wait for the write.
    pub(crate) fn persist(&mut self) {
        if self.saved != *self.raft.store() {
            self.saved = self.raft.store().clone();
            let file = self.file(self.saved.clone());
            self.outputs.push(Output::Persist(file));
        }
    }

    fn check(&mut self, invariant: bool, violation: &'static str) {
        self.outputs.extend((!invariant).then_some(Output::Probe(Probe::Violation(violation))));
    }

    /// Processes the Raft node's `Ready` states in the order that the `raft` crate requires.
    /// Returns true if the decision has changed.
    fn process_ready(&mut self) -> bool {
        let before = self.raft.store().decision.clone();
        while self.raft.has_ready() {
            let mut ready = self.raft.ready();
            self.send_raft_messages(ready.take_messages());
            if !ready.snapshot().is_empty() {
                self.raft.mut_store().apply_snapshot(ready.snapshot());
            }
            self.apply(&ready.take_committed_entries());
            self.raft.mut_store().append(&ready.take_entries());
            if let Some(vote) = ready.hs() {
                self.raft.mut_store().set_hard_state(vote);
            }
            self.raft.mut_store().record_joining(self.config.id, &before.members);
            self.persist();
            self.send_raft_messages(ready.take_persisted_messages());
            self.check(self.saved == *self.raft.store(), "a vote was sent before it was durable");
            self.check(!self.raft.store().is_closed, "a running member is recorded as shut down");
            self.outputs.push(Output::Probe(Probe::Persisted));
            let mut light = self.raft.advance(ready);
            if let Some(commit) = light.commit_index() {
                self.raft.mut_store().commit = commit;
            }
            self.send_raft_messages(light.take_messages());
            self.apply(&light.take_committed_entries());
            self.raft.advance_apply();
        }
        self.raft.mut_store().record_joining(self.config.id, &before.members);
        let after = &self.raft.store().decision;
        let has_changed = *after != before;
        if has_changed {
            tracing::info!(term = after.term, leader = after.leader, "the election state changed");
            if self.process.decline_unless_reported(self.raft.mut_store()) {
                self.outputs.push(Output::Probe(Probe::Declined));
            }
            self.announce();
        }
        has_changed
    }

    pub(crate) fn publish(&mut self) {
        let state = self.raft.store();
        self.outputs.push(Output::Publish(self.located_decision(), state.led));
    }

    /// Applies a new decision locally, persists it, and only then announces it.
    pub(crate) fn announce(&mut self) {
        self.raft.mut_store().backup = None;
        self.publish();
        self.persist();
        self.update_links();
        self.is_new = false;
        self.outputs.push(Output::Announce);
    }

    fn apply(&mut self, entries: &[Entry]) {
        for entry in entries {
            self.raft.mut_store().apply(entry);
            let members = self.raft.store().decision.members.clone();
            // Reconfigure Raft before the next entry, because each change is committed by the
            // membership that preceded it.
            while let Some(change) =
                members.next_change(&self.raft.raft.prs().conf().to_conf_state())
            {
                if let Err(error) = self.raft.apply_conf_change(&change) {
                    tracing::error!(%error, "failed to apply a membership change to Raft");
                    break;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use raft::Storage;
    use raft::eraftpb::MessageType;

    use super::*;
    use crate::ElectionConfig;

    #[test]
    fn a_joining_member_is_never_saved_as_complete() {
        let (cluster, name, listen, path, tick) = Default::default();
        let members = (1..=3).map(|id| (id, String::new())).collect();
        let mut survivor = PersistentState::load(None, Members::configured(&members));
        survivor.accept_loss(2);
        let mut message = Message {
            msg_type: MessageType::MsgSnapshot,
            term: survivor.term,
            ..Message::default()
        };
        message.set_snapshot(survivor.snapshot(0, 1).unwrap());

        let config = ElectionConfig {
            cluster,
            name,
            id: 1,
            members,
            listen,
            preferred: None,
            tick,
            is_synced: true,
            path,
        };
        let file = PersistentState { is_complete: true, ..PersistentState::default() };
        let mut election = Election::new(config, Some(file), None, 1, || 0).unwrap();
        election.step(Now::default(), Input::Start);
        let input = Input::Message(2, PeerMessage::Raft(RaftMessage::of(&message, None)));
        let first_write =
            election.step(Now::default(), input).into_iter().find_map(|it| match it {
                Output::Persist(state) => {
                    Some((state.decision.members.joins(1), state.is_complete))
                }
                _ => None,
            });
        assert_eq!(first_write, Some((true, false)));
    }
}
