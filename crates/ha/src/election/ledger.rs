//! The log of decisions, and what a member must remember of its votes: one small file, replaced whole.
//!
//! *Invariant:* no vote and no confirmation leaves before the file holds it.

use std::io;

use raft::eraftpb::{Entry, HardState, Snapshot};
use raft::storage::{RaftState, Storage};
use raft::{Error, GetEntriesContext, StorageError};
use runtime::Disk;
use serde::{Deserialize, Serialize};

use super::decision::{Decision, Step};
use super::members::{Members, Standing};

/// So many entries are kept for members that lag behind; those who lack more get the decision alone.
const ENTRIES_KEPT: usize = 64;

/// By how much the log of decisions jumps ahead when a member starts it again without the others: what they
/// decide meanwhile, if they live after all, gives way to it.
const AHEAD: u64 = 1 << 20;

/// An entry, whose index is its place in the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Note {
    /// The term of the vote in which it was written.
    pub(crate) term: u64,
    /// `None`: somebody won a vote.
    pub(crate) step: Option<Step>,
}

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Page {
    /// The latest vote that was heard of, and for whom this member voted then.
    pub(crate) term: u64,
    pub(crate) vote: u64,
    /// The last entry that is decided.
    pub(crate) commit: u64,
    /// The entries behind `from`, and that one's term.
    pub(crate) entries: Vec<Note>,
    pub(crate) from: u64,
    pub(crate) from_term: u64,
    /// What is decided by the entries up to `applied`.
    pub(crate) decision: Decision,
    pub(crate) applied: u64,
    /// The last round in which this member began to lead.
    pub(crate) led: u64,
    /// See [`Report::is_complete`](super::decision::Report::is_complete).
    pub(crate) is_complete: bool,
    /// Whether the store was closed in order.
    pub(crate) is_closed: bool,
    /// The boot of the machine whose page cache contains all that this member confirmed, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) boot_id: Option<String>,
    /// Whether it began on an empty disk and may not vote before it has heard of a decision. A file alone
    /// says nothing: a start that fails writes one, too.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_new: bool,
}

/// The log of decisions, as the raft crate asks for it.
#[derive(Clone)]
pub(crate) struct Ledger {
    disk: Disk,
    path: String,
    pub(crate) page: Page,
    saved: Page,
}

impl Ledger {
    /// What the file says, and whether this member is new. The members are those that were `configured` until
    /// they decide otherwise.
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

    /// Replaces the file, if it says something else; durable when it returns.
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

    /// Takes entries over, in place of those with the same index and all behind them.
    pub(crate) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        self.page.entries.truncate((first.index - self.page.from - 1) as usize);
        self.page.entries.extend(entries.iter().map(note));
    }

    /// Notes that an entry is decided.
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

    /// Takes over what another member has decided.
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

    /// Goes on with `own` alone, because a majority is lost for good: what this member holds is what there is.
    /// The others may come back and copy it.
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

/// What an entry of the raft crate says.
pub(crate) fn note(entry: &Entry) -> Note {
    Note { term: entry.term, step: serde_json::from_slice(&entry.data).ok() }
}

/// The entry at `index`, as the raft crate has it.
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
        // All that there can be is a few kilobytes.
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
    fn the_file_stays_small_and_holds_what_lagging_members_need() {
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
    fn entries_that_another_vote_replaces_are_gone_with_all_behind_them() {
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
    fn one_that_starts_over_is_ahead_of_all_others_and_counts_alone() {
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
