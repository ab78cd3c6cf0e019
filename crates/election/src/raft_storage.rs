//! Raft storage: the log, the current Raft term and the vote, in one small file that is replaced
//! atomically.
//!
//! *Invariant:* a vote or an acknowledgement is sent only after the file contains it.

use std::collections::BTreeMap;

use protocol::replication::Standing;
use raft::eraftpb::{Entry, HardState, Snapshot};
use raft::storage::{RaftState, Storage};
use raft::{Error, GetEntriesContext, StorageError};
use serde::{Deserialize, Serialize};

use crate::counters::{Counters, Witnessed};
use crate::decision::{Decision, Step};
use crate::members::Members;

/// The number of applied entries retained for lagging members. A member that lags further receives
/// a snapshot.
const ENTRIES_KEPT: usize = 64;

/// The amount by which the Raft term and index jump when a member forces a new group without the
/// others. If the others are in fact alive, anything they commit in the meantime is superseded.
const ACCEPT_LOSS_JUMP: u64 = 1 << 20;

/// The distance between the takeovers of two neighbouring members that the clock does not order.
const TAKEOVER_SPACING: u64 = 1_000;

/// A Raft entry as it is stored and sent. Its index follows from its position in the list.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct StoredEntry {
    /// The Raft term in which the entry was proposed.
    pub(crate) term: u64,
    /// The command, or `None` for the empty entry that a new Raft leader appends.
    pub(crate) step: Option<Step>,
}

/// The contents of the election file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct PersistentState {
    /// The current Raft term. `vote` is the member that this member voted for in it.
    pub(crate) term: u64,
    pub(crate) vote: u64,
    /// The Raft commit index.
    pub(crate) commit: u64,
    /// The entries after index `from`. `from_term` is the Raft term of the entry at `from`.
    pub(crate) entries: Vec<StoredEntry>,
    pub(crate) from: u64,
    pub(crate) from_term: u64,
    /// The result of applying all entries up to index `applied`.
    pub(crate) decision: Decision,
    pub(crate) applied: u64,
    /// The last term that this member started to lead.
    pub(crate) led: u64,
    /// See [`Report::is_complete`](crate::decision::Report::is_complete).
    pub(crate) is_complete: bool,
    /// True if the store shut down gracefully.
    pub(crate) is_closed: bool,
    /// The id of the machine boot whose page cache contains every message that this member
    /// acknowledged, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) boot_id: Option<String>,
    /// True if the member started on an empty disk and must not vote until it receives a decision.
    /// The existence of the file does not show this, because a failed startup also writes the file.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_new: bool,
    /// The start counter. Each process raises it when it first leads or catches up, so that
    /// repeated restarts cannot hide a restore.
    pub(crate) starts: u64,
    /// The highest term that the group may have used between its backup and its restore, or 0.
    pub(crate) used_term: u64,
    /// The term and the broker's commit point with which this member last accepted a loss.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) accepted_loss: Option<(u64, u64)>,
    /// The outdated state of a restored member, until the member receives a decision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) backup: Option<Box<PersistentState>>,
    /// The progress of each peer. This field is empty except in the file.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) witnessed: BTreeMap<u64, Witnessed>,
    /// The identity of the file to which this state was written. The writer sets it, and the reader
    /// calls [`PersistentState::into_restored`] if the file has another identity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<String>,
}

impl PersistentState {
    /// Returns the state at startup, given the contents of the election file if it exists. The
    /// `configured` membership applies until the first membership change.
    pub(crate) fn load(file: Option<Self>, configured: Members) -> Self {
        let mut state = file.unwrap_or(Self { is_new: true, ..Self::default() });
        if state.decision.members.since == 0 {
            state.decision.members = configured.clone();
        }
        state.is_new &= state.decision.term == 0;
        state.backup.take_if(|_| !state.is_new);
        state.relocate_backup(&configured);
        state
    }

    /// Makes member `own` incomplete if it has started to join since the membership `before`. It
    /// must catch up with the leader, whatever data it has from earlier.
    pub(crate) fn record_joining(&mut self, own: u64, before: &Members) {
        self.is_complete &= before.joins(own) || !self.decision.members.joins(own);
    }

    pub(crate) fn counters(&self, process: u64) -> Counters {
        Counters { process, starts: self.starts, raft_term: self.term, applied: self.applied }
    }

    /// Records the broker's commit point, if it is known, in the state that accepts a loss.
    pub fn record_commit_point(&mut self, offset: Option<u64>) {
        self.accepted_loss = offset.map(|offset| (self.decision.term, offset));
    }

    pub(crate) fn last(&self) -> u64 {
        self.from + self.entries.len() as u64
    }

    /// Appends `entries`, first truncating any existing entries from the same index onward.
    pub(crate) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        self.entries.truncate((first.index - self.from - 1) as usize);
        self.entries.extend(entries.iter().map(to_stored));
    }

    /// Applies a committed entry, and compacts the log if it has grown too long.
    pub(crate) fn apply(&mut self, entry: &Entry) {
        if entry.index <= self.applied {
            return;
        }
        self.applied = entry.index;
        self.commit = self.commit.max(entry.index);
        if let Some(step) = to_stored(entry).step {
            self.decision.apply(entry.index, step);
        }
        let decided = (self.applied - self.from) as usize;
        if decided > 2 * ENTRIES_KEPT {
            let compacted = decided - ENTRIES_KEPT;
            self.from_term = self.entries[compacted - 1].term;
            self.from += compacted as u64;
            self.entries.drain(..compacted);
        }
    }

    /// Replaces the log and the decision with a snapshot from the Raft leader.
    pub(crate) fn apply_snapshot(&mut self, snapshot: &Snapshot) {
        let metadata = snapshot.get_metadata();
        let Ok(mut decision) = serde_json::from_slice::<Decision>(&snapshot.data) else { return };
        if decision.members.since == 0 {
            decision.members = self.decision.members.clone();
        }
        self.entries.clear();
        (self.from, self.from_term) = (metadata.index, metadata.term);
        (self.decision, self.applied) = (decision, metadata.index);
        self.commit = self.commit.max(metadata.index);
    }

    pub(crate) fn set_hard_state(&mut self, vote: &HardState) {
        (self.term, self.vote) = (vote.term, vote.vote);
        self.commit = self.commit.max(vote.commit);
    }

    /// Makes `own` the only voter after the permanent loss of the quorum. This member's log becomes
    /// authoritative, and the other members can rejoin and replicate it.
    pub(crate) fn accept_loss(&mut self, own: u64) {
        let at = self.last() + ACCEPT_LOSS_JUMP;
        (self.term, self.vote) = (self.term + ACCEPT_LOSS_JUMP, 0);
        self.entries.clear();
        (self.from, self.from_term, self.commit, self.applied) = (at, self.term, at, at);
        let mut members = Members { since: at, ..self.decision.members.clone() };
        for (id, peer) in &mut members.all {
            peer.standing = match peer.standing {
                _ if *id == own => Standing::Member,
                Standing::Learner => Standing::Learner,
                Standing::Member | Standing::Joining => Standing::Joining,
            };
        }
        self.decision.members = members;
        self.decision.apply(at, Step::start_term(Some(own)));
        self.is_complete = true;
    }

    /// Advances the result of [`PersistentState::accept_loss`] to the time `wall_ms`. A stopped member
    /// may have taken over earlier, and must follow when it returns.
    pub(crate) fn outrank_earlier_takeovers(&mut self, own: u64, wall_ms: u64) {
        let spacing = own * TAKEOVER_SPACING;
        let at = (self.last() + spacing).max(wall_ms.saturating_sub(self.decision.skipped));
        self.term = (self.term + spacing).max(wall_ms);
        (self.from, self.from_term, self.commit, self.applied) = (at, self.term, at, at);
        self.decision.members.since = at;
        self.decision.apply(at, Step::start_term(Some(own)));
    }
}

/// Converts an entry of the `raft` crate to its stored form.
pub(crate) fn to_stored(entry: &Entry) -> StoredEntry {
    StoredEntry { term: entry.term, step: serde_json::from_slice(&entry.data).ok() }
}

/// Converts a stored entry to the `raft` crate's entry at `index`.
pub(crate) fn to_entry(index: u64, stored: &StoredEntry) -> Entry {
    let data =
        stored.step.as_ref().and_then(|step| serde_json::to_vec(step).ok()).unwrap_or_default();
    Entry { term: stored.term, index, data: data.into(), ..Entry::default() }
}

/// Builds the `raft` crate's snapshot at an index and a Raft term.
pub(crate) fn to_snapshot(at: (u64, u64), decision: &Decision, members: &Members) -> Snapshot {
    let data = serde_json::to_vec(decision).unwrap_or_default();
    let mut snapshot = Snapshot { data: data.into(), ..Snapshot::default() };
    let metadata = snapshot.mut_metadata();
    (metadata.index, metadata.term) = at;
    metadata.set_conf_state(members.conf());
    snapshot
}

impl Storage for PersistentState {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let PersistentState { term, vote, commit, .. } = *self;
        let vote = HardState { term, vote, commit, ..HardState::default() };
        Ok(RaftState::new(vote, self.decision.members.conf()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        _size_max: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        // The size limit is ignored because the whole log is only a few kilobytes.
        if low <= self.from {
            return Err(Error::Store(StorageError::Compacted));
        }
        let at = |index: u64| (index - self.from - 1) as usize;
        let range = self.entries.get(at(low)..at(high));
        let range = range.ok_or(Error::Store(StorageError::Unavailable))?;
        Ok((low..high).zip(range).map(|(index, stored)| to_entry(index, stored)).collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        match index.checked_sub(self.from) {
            None => Err(Error::Store(StorageError::Compacted)),
            Some(0) => Ok(self.from_term),
            Some(at) => {
                let stored = self.entries.get(at as usize - 1);
                stored.map(|stored| stored.term).ok_or(Error::Store(StorageError::Unavailable))
            }
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.from + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, _index: u64, _to: u64) -> raft::Result<Snapshot> {
        let position = (self.applied, self.term(self.applied)?);
        Ok(to_snapshot(position, &self.decision, &self.decision.members))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members() -> Members {
        Members::configured(&(1..=3).map(|id| (id, format!("10.0.0.{id}:1"))).collect())
    }

    fn reload(state: &PersistentState) -> PersistentState {
        let file = serde_json::from_slice(&serde_json::to_vec(state).unwrap()).unwrap();
        PersistentState::load(Some(file), members())
    }

    fn new_terms(range: std::ops::RangeInclusive<u64>, term: u64) -> Vec<Entry> {
        let stored = StoredEntry { term, step: Some(Step::start_term(None)) };
        range.map(|index| to_entry(index, &stored)).collect()
    }

    #[test]
    fn compaction_bounds_the_log_and_lagging_members_get_a_snapshot() {
        let mut storage = PersistentState::load(None, members());
        assert!(storage.is_new);
        for index in 1..=1_000 {
            let entries = new_terms(index..=index, 4);
            storage.append(&entries);
            storage.apply(&entries[0]);
        }
        let storage = reload(&storage);
        assert!(!storage.is_new && storage.entries.len() <= 2 * ENTRIES_KEPT + 1);
        assert_eq!((storage.decision.term, storage.last_index().unwrap()), (1_000, 1_000));
        let first = storage.first_index().unwrap();
        assert_eq!(storage.term(first - 1).unwrap(), 4);
        assert!(storage.term(first - 2).is_err(), "gone");
        let snapshot = storage.snapshot(0, 2).unwrap();
        let mut other = PersistentState::load(None, members());
        other.apply_snapshot(&snapshot);
        assert_eq!(other.last(), 1_000);
        assert_eq!(other.decision, storage.decision);
    }

    #[test]
    fn a_conflicting_entry_truncates_the_rest_of_the_log() {
        let mut storage = PersistentState::load(None, members());
        storage.append(&new_terms(1..=5, 1));
        storage.append(&new_terms(3..=3, 2));
        assert_eq!((storage.last(), storage.term(3).unwrap(), storage.term(2).unwrap()), (3, 2, 1));
    }

    #[test]
    fn a_later_takeover_outranks_an_earlier_one_and_no_two_are_equal() {
        let rank = |own: u64, wall_ms: u64| {
            let mut storage = PersistentState::load(None, members());
            storage.accept_loss(own);
            storage.outrank_earlier_takeovers(own, wall_ms);
            [storage.term, storage.last(), storage.decision.term]
        };
        let now_ms = 1_800_000_000_000;
        for (lower, higher) in
            [(rank(3, now_ms), rank(1, now_ms + 9_000)), (rank(1, 0), rank(2, 0))]
        {
            assert!(lower.iter().zip(higher).all(|(lower, higher)| *lower < higher));
        }
    }

    #[test]
    fn accepting_loss_jumps_ahead_and_leaves_a_single_voter() {
        let mut storage = PersistentState::load(None, members());
        storage.append(&new_terms(1..=5, 4));
        storage.set_hard_state(&HardState { term: 6, vote: 3, commit: 5, ..HardState::default() });
        storage.accept_loss(2);
        let storage = reload(&storage);
        let state = storage.initial_state().unwrap();
        assert_eq!((state.hard_state.term, state.hard_state.vote), (6 + ACCEPT_LOSS_JUMP, 0));
        assert_eq!((state.conf_state.voters, state.conf_state.learners), (vec![2], vec![1, 3]));
        assert_eq!(storage.last_index().unwrap(), 5 + ACCEPT_LOSS_JUMP);
        assert_eq!(storage.decision.term, 5 + ACCEPT_LOSS_JUMP);
    }
}
