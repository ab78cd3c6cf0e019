//! The rules for a member whose store is known to be restored, and for a whole restored group.
//!
//! A restored member acts like a member without election state, but keeps the outdated state as a
//! backup. If too few voters have a state to elect a Raft leader, the newest state among all voters
//! is adopted. A group whose stores were merely moved therefore loses nothing.

use protocol::replication::Standing;

use crate::decision::LogPosition;
use crate::members::Members;
use crate::node::{Election, Output, Probe, new_raft_node};
use crate::raft_storage::{PersistentState, to_entry};
use crate::recovery::RecoveryResponse;

impl PersistentState {
    /// Returns the state of a member whose election file may be outdated.
    #[must_use]
    pub fn into_restored(mut self) -> Self {
        let witnessed = std::mem::take(&mut self.witnessed);
        let mut state = Self { is_new: true, witnessed, ..Self::default() };
        // The membership is needed to find the peers.
        state.decision.members = self.decision.members.clone();
        let earlier = self.backup.take();
        state.backup = if self.decision.term > 0 { Some(Box::new(self)) } else { earlier };
        state
    }

    /// Returns true if the member has adopted this state in a restore, and has not caught up since.
    fn is_adopted(&self) -> bool {
        self.used_term > 0 && self.starts == 0
    }

    /// Returns the key that orders Raft logs. A group skips terms whenever it is restored, so a log
    /// from before a restore ranks lower.
    fn rank(&self) -> (u64, u64, u64) {
        let last_term = self.entries.last().map_or(self.from_term, |entry| entry.term);
        (self.decision.skipped, last_term, self.last())
    }
}

impl Election {
    /// Stops using the election state, because a peer has shown that the state is outdated.
    pub(crate) fn discard_state(&mut self) {
        self.replace_state(self.raft.store().clone().into_restored());
        (self.is_new, self.may_vote, self.process.startup) = (true, false, None);
        self.publish();
        self.persist();
        self.outputs.push(Output::Probe(Probe::RolledBack));
    }

    pub(crate) fn replace_state(&mut self, state: PersistentState) {
        let boot_id = self.raft.store().boot_id.clone();
        let state = PersistentState { boot_id, is_closed: false, ..state };
        let state = PersistentState::load(Some(state), Members::configured(&self.config.members));
        self.raft = new_raft_node(self.config.id, state).expect("startup validated the settings");
    }

    /// Returns to the configured membership if `response` shows that the group has done so since
    /// the backup, which happens when all members lose their election files.
    pub(crate) fn forget_outdated_members(&mut self, response: &RecoveryResponse) {
        let own = self.raft.store();
        if let (Some(backup), Some(theirs)) = (&own.backup, &response.state)
            && own.decision.members.since > 0
            && theirs.decision.members.since == 0
            && theirs.decision.term > backup.decision.term
        {
            let mut state = own.clone();
            state.decision.members.since = 0;
            self.replace_state(state);
            self.update_links();
        }
    }

    /// Adopts the newest election state if the group cannot elect a Raft leader otherwise.
    pub(crate) fn restore_group(&mut self) {
        let Some(state) = self.lacks_state().then(|| self.newest_state()).flatten() else { return };
        tracing::warn!(
            "a majority of the stores is restored, moved or empty; the group continues from the \
             most recent log, and any later messages are lost"
        );
        let term = state.decision.term;
        self.replace_state(state);
        self.process.decline_through(self.raft.mut_store(), term);
        self.may_vote = true;
        self.outputs.push(Output::Probe(Probe::GroupRestored));
        self.announce();
    }

    /// Returns true if a quorum of `voters` has empty stores, and no store is recognised as restored.
    /// Those voters may only lack their volumes, which contain messages that no other voter has.
    pub(crate) fn awaits_empty_quorum(&self, voters: &[u64]) -> bool {
        let own = self.recovery_response();
        let is_empty = |id: &&u64| {
            let (response, position) = if **id == self.config.id {
                (Some(&own), self.now.broker.position)
            } else {
                (self.responses.get(id), self.peers.get(id).and_then(|peer| peer.report.position))
            };
            response.is_some_and(|response| response.lacks_state)
                && position.is_none_or(|position| position == LogPosition::default())
        };
        let is_restored = |response: &RecoveryResponse| {
            response.state.as_ref().is_some_and(|state| response.lacks_state || state.is_adopted())
        };
        voters.iter().filter(is_empty).count() > voters.len() / 2
            && !self.responses.values().chain([&own]).any(is_restored)
    }

    fn newest_state(&self) -> Option<PersistentState> {
        let (id, own) = (self.config.id, self.recovery_response());
        let response = |of: &u64| if *of == id { Some(&own) } else { self.responses.get(of) };
        let all = || self.responses.values().chain([&own]);
        let states = || all().filter_map(|it| it.state.as_deref());
        let mut state = states().max_by_key(|it| it.rank())?.clone();
        let related = states().filter(|it| it.decision.skipped == state.decision.skipped);
        let applied = related.map(|it| it.applied).max()?;
        for (index, entry) in (state.from + 1..=applied).zip(state.entries.clone()) {
            state.apply(&to_entry(index, &entry));
        }
        let members = &state.decision.members;
        let (mut intact, mut may_be_backup) = (0, false);
        // A joining member may have become a voter since the backup.
        for (member, _) in members.all.iter().filter(|(_, it)| it.standing != Standing::Learner) {
            // An older version does not send its state.
            let it = response(member).filter(|it| it.lacks_state || it.state.is_some())?;
            intact += usize::from(!it.lacks_state && members.votes(*member));
            may_be_backup |= it.state.is_some() && it.is_unverified;
        }
        // A survivor that has kept running is not a backup, so an operator must accept the loss.
        let is_needed = intact < members.quorum() && may_be_backup;
        if self.awaits_empty_quorum(&members.conf().voters) {
            return None;
        }
        let term = all().map(|it| it.raft_term).chain(states().map(|it| it.term)).max()?;
        (is_needed && members.votes(id) && state.decision.term > 0).then(|| PersistentState {
            term,
            // This member may already have voted in that Raft term.
            vote: id,
            led: self.raft.store().led,
            starts: 0,
            is_complete: false,
            used_term: self.now.wall_ms.max(1),
            ..state
        })
    }
}
