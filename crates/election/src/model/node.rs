//! A member's [`Election`] between two actions, as a value that can be cloned and hashed.
//!
//! Any amount of time passes between actions, so reports, timers and Raft leases are dropped.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::StateRole;

use crate::counters::Witnessed;
use crate::process::Process;
use crate::{Election, ElectionConfig, Input, Now, Output, PersistentState};

pub(super) const TICK: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, PartialEq, Hash)]
pub(super) struct Node {
    pub(super) id: u64,
    /// The contents of the last [`Output::Persist`], which is all that a restart keeps.
    pub(super) file: Option<PersistentState>,
    pub(super) state: PersistentState,
    pub(super) process: Process,
    pub(super) is_new: bool,
    may_vote: bool,
    witnessed: BTreeMap<u64, Witnessed>,
    /// On a Raft leader, the last index that each member has acknowledged.
    pub(super) matched: Option<BTreeMap<u64, u64>>,
}

fn config(id: u64, is_synced: bool) -> ElectionConfig {
    let (cluster, name, listen, path) = Default::default();
    let members = (1..=id.max(3)).map(|id| (id, id.to_string())).collect();
    ElectionConfig {
        cluster,
        name,
        id,
        members,
        listen,
        preferred: None,
        tick: TICK,
        is_synced,
        path,
    }
}

impl Node {
    /// Starts a process on an election file.
    pub(super) fn start(
        id: u64,
        file: Option<PersistentState>,
        is_synced: bool,
        process: u64,
    ) -> Self {
        let boot_id = Some(String::new());
        let election = Election::new(config(id, is_synced), file.clone(), boot_id, process, || 0);
        let mut running = Running { election: election.unwrap(), file };
        running.step(Now::default(), Input::Start);
        running.suspend()
    }

    /// Drops the data that recognises a disk snapshot, except for that of the `watched` peer. The data
    /// would multiply the number of states.
    pub(super) fn watching(mut self, watched: Option<u64>) -> Self {
        self.witnessed.retain(|id, _| Some(*id) == watched);
        self.witnessed.values_mut().for_each(|it| it.counters.starts = 0);
        self.process.startup = None;
        for state in self.file.iter_mut().chain([&mut self.state]) {
            (state.starts, state.witnessed) = Default::default();
        }
        self
    }

    /// Rebuilds the election. A Raft leader has stepped down meanwhile unless it `stays_leader`.
    pub(super) fn resume(&self, stays_leader: bool) -> Running {
        let file = Some(self.state.clone());
        let mut election = Election::new(config(self.id, true), file, None, 1, || 0).unwrap();
        // Undo the rules for a startup, because the process has kept running.
        election.raft.mut_store().clone_from(&self.state);
        election.saved = self.file.clone().unwrap_or_default();
        (election.process, election.is_new, election.may_vote) =
            (self.process, self.is_new, self.may_vote);
        election.witnessed.clone_from(&self.witnessed);
        election.update_links();
        if let Some(matched) = self.matched.as_ref().filter(|_| stays_leader) {
            let raft = &mut election.raft.raft;
            (raft.state, raft.leader_id) = (StateRole::Leader, self.id);
            raft.mut_prs().iter_mut().for_each(|(id, progress)| progress.matched = matched[id]);
        }
        Running { election, file: self.file.clone() }
    }
}

/// An election and its file during an action.
pub(super) struct Running {
    pub(super) election: Election,
    file: Option<PersistentState>,
}

impl Running {
    /// Steps the election and writes its file. Returns the outputs for peers and the broker.
    pub(super) fn step(&mut self, now: Now, input: Input) -> Vec<Output> {
        let mut rest = Vec::new();
        for output in self.election.step(now, input) {
            match output {
                Output::Persist(state) => self.file = Some(state),
                Output::Announce => rest.extend(self.step(now, Input::Announced)),
                Output::Probe(crate::Probe::Violation(cause)) => panic!("{cause}"),
                Output::Send(..) | Output::Lead(_) => rest.push(output),
                _ => {}
            }
        }
        rest
    }

    pub(super) fn suspend(self) -> Node {
        // The pattern is exhaustive, so that each new field must be kept or dropped explicitly.
        let Election {
            config,
            raft,
            process,
            is_new,
            may_vote,
            now: _,
            outputs: _,
            saved: _,
            peers: _,
            witnessed,
            has_unsaved_starts: _,
            checked_by: _,
            responses: _,
            links: _,
            unknown_members: _,
            jitter: _,
            tick_at: _,
            ticked: _,
            sent: _,
            tick: _,
            raft_term: _,
            campaign_at: _,
            coordinator: _,
            isolated_at: _,
            recovered: _,
            // The model has no name server.
            listed_takeover: _,
        } = self.election;
        let matched = raft.raft.prs().iter().map(|(id, progress)| (*id, progress.matched));
        let matched = (raft.raft.state == StateRole::Leader).then(|| matched.collect());
        Node {
            id: config.id,
            file: self.file,
            state: raft.store().clone(),
            process,
            is_new,
            may_vote,
            witnessed,
            matched,
        }
    }
}
