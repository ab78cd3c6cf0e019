//! Raft storage: the log, the current Raft term and the vote, in one small file that is replaced
//! atomically.
//!
//! *Invariant:* a vote or an acknowledgement is sent only after the file contains it.

use std::io;

use raft::eraftpb::{Entry, HardState, Snapshot};
use raft::storage::{RaftState, Storage};
use raft::{Error, GetEntriesContext, StorageError};
use runtime::Disk;
use serde::{Deserialize, Serialize};

use super::decision::{Decision, Step};
use super::members::{Members, Standing};

/// The number of applied entries retained for lagging members. A member that lags further receives
/// a snapshot.
const ENTRIES_KEPT: usize = 64;

/// The amount by which the Raft term and index jump when a member forces a new group without the
/// others. If the others are in fact alive, anything they commit in the meantime is superseded.
const AHEAD: u64 = 1 << 20;

/// A Raft entry as it is stored and sent. Its index follows from its position in the list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Note {
    /// The Raft term in which the entry was proposed.
    pub(crate) term: u64,
    /// The command, or `None` for the empty entry that a new Raft leader appends.
    pub(crate) step: Option<Step>,
}

/// The contents of the election file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Page {
    /// The current Raft term. `vote` is the member that this member voted for in it.
    pub(crate) term: u64,
    pub(crate) vote: u64,
    /// The Raft commit index.
    pub(crate) commit: u64,
    /// The entries after index `from`. `from_term` is the Raft term of the entry at `from`.
    pub(crate) entries: Vec<Note>,
    pub(crate) from: u64,
    pub(crate) from_term: u64,
    /// The result of applying all entries up to index `applied`.
    pub(crate) decision: Decision,
    pub(crate) applied: u64,
    /// The last term that this member started to lead.
    pub(crate) led: u64,
    /// See [`Report::is_complete`](super::decision::Report::is_complete).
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
}

/// The `raft` crate's [`Storage`], backed by the election file.
#[derive(Clone)]
pub(crate) struct Ledger {
    disk: Disk,
    path: String,
    pub(crate) page: Page,
    saved: Page,
}

impl Ledger {
    /// Loads the file, and returns the storage and whether this member is new. The `configured`
    /// membership applies until the first membership change.
    pub(crate) async fn open(
        disk: Disk,
        path: String,
        configured: Members,
    ) -> io::Result<(Self, bool)> {
        let mut page: Page = match disk.read(&path).await {
            Ok(text) => serde_json::from_slice(&text)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Page { is_new: true, ..Page::default() }
            }
            Err(error) => return Err(error),
        };
        if page.decision.members.since == 0 {
            page.decision.members = configured;
        }
        page.is_new &= page.decision.round == 0;
        let (saved, is_new) = (Page::default(), page.is_new);
        Ok((Self { disk, path, page, saved }, is_new))
    }

    /// Replaces the file if the state has changed. The state is durable on return.
    pub(crate) async fn save(&mut self) -> io::Result<()> {
        if self.page != self.saved {
            let text = serde_json::to_vec(&self.page)?;
            self.disk.replace(&self.path, &text).await?;
            self.saved = self.page.clone();
        }
        Ok(())
    }

    /// Returns true if the file contains the current state.
    pub(crate) fn is_saved(&self) -> bool {
        self.page == self.saved
    }

    fn last(&self) -> u64 {
        self.page.from + self.page.entries.len() as u64
    }

    /// Appends `entries`, first truncating any existing entries from the same index onward.
    pub(crate) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        self.page.entries.truncate((first.index - self.page.from - 1) as usize);
        self.page.entries.extend(entries.iter().map(note));
    }

    /// Applies a committed entry, and compacts the log if it has grown too long.
    pub(crate) fn apply(&mut self, entry: &Entry) {
        if entry.index <= self.page.applied {
            return;
        }
        self.page.applied = entry.index;
        self.page.commit = self.page.commit.max(entry.index);
        if let Some(step) = note(entry).step {
            self.page.decision.apply(entry.index, step);
        }
        let decided = (self.page.applied - self.page.from) as usize;
        if decided > 2 * ENTRIES_KEPT {
            let gone = decided - ENTRIES_KEPT;
            self.page.from_term = self.page.entries[gone - 1].term;
            self.page.from += gone as u64;
            self.page.entries.drain(..gone);
        }
    }

    /// Replaces the log and the decision with a snapshot from the Raft leader.
    pub(crate) fn take_over(&mut self, snapshot: &Snapshot) {
        let about = snapshot.get_metadata();
        let Ok(mut decision) = serde_json::from_slice::<Decision>(&snapshot.data) else { return };
        if decision.members.since == 0 {
            decision.members = self.page.decision.members.clone();
        }
        self.page.entries.clear();
        (self.page.from, self.page.from_term) = (about.index, about.term);
        (self.page.decision, self.page.applied) = (decision, about.index);
        self.page.commit = self.page.commit.max(about.index);
    }

    pub(crate) fn take_vote(&mut self, vote: &HardState) {
        (self.page.term, self.page.vote) = (vote.term, vote.vote);
        self.page.commit = self.page.commit.max(vote.commit);
    }

    /// Makes `own` the only voter after the permanent loss of the quorum. This member's log becomes
    /// authoritative, and the other members can rejoin and replicate it.
    pub(crate) fn start_over(&mut self, own: u64) {
        let at = self.last() + AHEAD;
        let page = &mut self.page;
        (page.term, page.vote) = (page.term + AHEAD, 0);
        page.entries.clear();
        (page.from, page.from_term, page.commit, page.applied) = (at, page.term, at, at);
        let mut members = Members { since: at, ..page.decision.members.clone() };
        for (id, peer) in &mut members.all {
            peer.standing = match peer.standing {
                _ if *id == own => Standing::Member,
                Standing::Learner => Standing::Learner,
                Standing::Member | Standing::Joining => Standing::Joining,
            };
        }
        page.decision = Decision { round: at, leader: None, process: 0, wish: Some(own), members };
        page.is_complete = true;
    }
}

/// Converts an entry of the `raft` crate to its stored form.
pub(crate) fn note(entry: &Entry) -> Note {
    Note { term: entry.term, step: serde_json::from_slice(&entry.data).ok() }
}

/// Converts a stored entry to the `raft` crate's entry at `index`.
pub(crate) fn entry(index: u64, note: &Note) -> Entry {
    let data =
        note.step.as_ref().and_then(|step| serde_json::to_vec(step).ok()).unwrap_or_default();
    Entry { term: note.term, index, data: data.into(), ..Entry::default() }
}

impl Storage for Ledger {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let Page { term, vote, commit, .. } = self.page;
        let vote = HardState { term, vote, commit, ..HardState::default() };
        Ok(RaftState::new(vote, self.page.decision.members.conf()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        _size_max: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        // The size limit is ignored because the whole log is only a few kilobytes.
        if low <= self.page.from {
            return Err(Error::Store(StorageError::Compacted));
        }
        let at = |index: u64| (index - self.page.from - 1) as usize;
        let range = self.page.entries.get(at(low)..at(high));
        let range = range.ok_or(Error::Store(StorageError::Unavailable))?;
        Ok((low..high).zip(range).map(|(index, note)| entry(index, note)).collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        match index.checked_sub(self.page.from) {
            None => Err(Error::Store(StorageError::Compacted)),
            Some(0) => Ok(self.page.from_term),
            Some(at) => {
                let note = self.page.entries.get(at as usize - 1);
                note.map(|note| note.term).ok_or(Error::Store(StorageError::Unavailable))
            }
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.page.from + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, _index: u64, _to: u64) -> raft::Result<Snapshot> {
        let data = serde_json::to_vec(&self.page.decision).unwrap_or_default();
        let mut snapshot = Snapshot { data: data.into(), ..Snapshot::default() };
        let about = snapshot.mut_metadata();
        about.index = self.page.applied;
        about.term = self.term(self.page.applied)?;
        about.set_conf_state(self.page.decision.members.conf());
        Ok(snapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members() -> Members {
        Members::configured(&(1..=3).map(|id| (id, format!("10.0.0.{id}:1"))).collect())
    }

    fn seeks(range: std::ops::RangeInclusive<u64>, term: u64) -> Vec<Entry> {
        let note = Note { term, step: Some(Step::Seek { wish: None }) };
        range.map(|index| entry(index, &note)).collect()
    }

    #[test]
    fn compaction_bounds_the_log_and_lagging_members_get_a_snapshot() {
        let world = sim::World::new(1);
        let disk = world.runtime(&world.node("broker")).disk;
        world.block_on(async {
            let open = || Ledger::open(disk.clone(), "election.json".into(), members());
            let (mut ledger, is_new) = open().await.unwrap();
            assert!(is_new);
            for index in 1..=1_000 {
                let entries = seeks(index..=index, 4);
                ledger.append(&entries);
                ledger.apply(&entries[0]);
            }
            ledger.save().await.unwrap();
            let (ledger, is_new) = open().await.unwrap();
            assert!(!is_new && ledger.page.entries.len() <= 2 * ENTRIES_KEPT + 1);
            assert_eq!((ledger.page.decision.round, ledger.last_index().unwrap()), (1_000, 1_000));
            let first = ledger.first_index().unwrap();
            assert_eq!(ledger.term(first - 1).unwrap(), 4);
            assert!(ledger.term(first - 2).is_err(), "gone");
            let snapshot = ledger.snapshot(0, 2).unwrap();
            let (mut other, _) = Ledger::open(disk, "other.json".into(), members()).await.unwrap();
            other.take_over(&snapshot);
            assert_eq!(other.last(), 1_000);
            assert_eq!(other.page.decision, ledger.page.decision);
        });
    }

    #[test]
    fn a_conflicting_entry_truncates_the_rest_of_the_log() {
        let world = sim::World::new(1);
        let disk = world.runtime(&world.node("broker")).disk;
        world.block_on(async {
            let opened = Ledger::open(disk, "election.json".into(), members()).await;
            let (mut ledger, _) = opened.unwrap();
            ledger.append(&seeks(1..=5, 1));
            ledger.append(&seeks(3..=3, 2));
            assert_eq!(
                (ledger.last(), ledger.term(3).unwrap(), ledger.term(2).unwrap()),
                (3, 2, 1)
            );
        });
    }

    #[test]
    fn accepting_loss_jumps_ahead_and_leaves_a_single_voter() {
        let world = sim::World::new(1);
        let disk = world.runtime(&world.node("broker")).disk;
        world.block_on(async {
            let opened = Ledger::open(disk.clone(), "election.json".into(), members()).await;
            let (mut ledger, _) = opened.unwrap();
            ledger.append(&seeks(1..=5, 4));
            ledger.take_vote(&HardState { term: 6, vote: 3, commit: 5, ..HardState::default() });
            ledger.start_over(2);
            ledger.save().await.unwrap();
            let (ledger, _) =
                Ledger::open(disk, "election.json".into(), Members::default()).await.unwrap();
            let state = ledger.initial_state().unwrap();
            assert_eq!((state.hard_state.term, state.hard_state.vote), (6 + AHEAD, 0));
            assert_eq!((state.conf_state.voters, state.conf_state.learners), (vec![2], vec![1, 3]));
            assert_eq!(ledger.last_index().unwrap(), 5 + AHEAD);
            assert_eq!(ledger.page.decision.round, 5 + AHEAD);
        });
    }
}
