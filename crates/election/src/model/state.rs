//! The state of the modelled replica group.

use std::hash::{Hash, Hasher};
use std::ops::{Index, IndexMut, RangeInclusive};

use super::node::Node;
use super::scenario::{Disabled, Fault, Rules, Scenario};
use super::shared::Shared;
use crate::epochs::Epochs;
use crate::{BrokerStatus, Decision, LogPosition, PersistentState};

/// A CommitLog of at most eight entries, each one offset long. An entry is a non-zero byte that
/// identifies the term of its writer, and the first entry is the lowest byte.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Log(u64);

impl Log {
    pub(super) fn end(self) -> u64 {
        u64::from((u64::BITS - self.0.leading_zeros()).div_ceil(8))
    }

    pub(super) fn entry(self, offset: u64) -> u8 {
        self.0.to_le_bytes()[offset as usize]
    }

    pub(super) fn push(&mut self, entry: u8) {
        self.0 |= u64::from(entry) << (8 * self.end());
    }

    pub(super) fn prefix(self, end: u64) -> Self {
        if end >= self.end() { self } else { Self(self.0 & ((1 << (8 * end)) - 1)) }
    }

    pub(super) fn starts_with(self, other: Self) -> bool {
        self.prefix(other.end()) == other
    }

    /// Returns the length of the longest common prefix.
    pub(super) fn common(self, other: Self) -> u64 {
        u64::from((self.0 ^ other.0).trailing_zeros() / 8).min(self.end())
    }
}

/// The files of a replica, except for the election file.
#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub(super) struct Disk {
    pub(super) epochs: Shared<Epochs>,
    pub(super) log: Log,
    /// The offset up to which the log survives a power loss.
    pub(super) flushed: u64,
    /// The offset of the first entry that the replica has not deleted.
    pub(super) first: u8,
    /// The replicated log start, as far as the replica knows it.
    pub(super) log_start: u8,
    pub(super) lacks_snapshot: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Role {
    /// The replica neither leads nor has a connection to a leader.
    Idle,
    Follower {
        leader: u64,
        /// The catch-up target, until the follower has caught up.
        target: Option<u64>,
    },
    Leader(Leader),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Leader {
    /// The log end when the term began.
    pub(super) start: u8,
    pub(super) commit_point: u8,
    pub(super) is_settled: bool,
    /// The offset that each follower has acknowledged, indexed by id - 1.
    pub(super) stored: [u8; 4],
}

#[derive(Clone, Debug, PartialEq, Hash)]
pub(super) struct Replica {
    pub(super) disk: Disk,
    pub(super) node: Shared<Node>,
    pub(super) role: Role,
    /// True from an unrecognised rollback until the replica is verified. Only the assumption of the
    /// [`Scenario`] depends on this field.
    pub(super) is_restored: bool,
}

impl Replica {
    pub(super) fn decision(&self) -> &Decision {
        &self.node.state.decision
    }

    pub(super) fn report(&self) -> crate::decision::Report {
        self.node.process.report(&self.node.state)
    }

    /// Returns the status of the broker's log.
    pub(super) fn log_status(&self, rules: &Rules) -> BrokerStatus {
        let (epochs, end) = (&self.disk.epochs, self.disk.log.end());
        let position = Some(LogPosition { epoch: (rules.epoch_at)(epochs, end), end });
        let reports_defects = rules.disabled != Some(Disabled::Wholeness);
        BrokerStatus {
            position,
            has_state_defect: reports_defects && self.disk.lacks_snapshot,
            is_trimmed: reports_defects && self.disk.first > self.disk.log_start,
            log_start: self.disk.first.into(),
            used_term: epochs.highest_term(),
            ..BrokerStatus::default()
        }
    }

    /// Returns the status of the broker's role. It has no position, so no election can complete.
    pub(super) fn role_status(&self, rules: &Rules) -> BrokerStatus {
        let is_settled = |it: Leader| it.is_settled || rules.disabled == Some(Disabled::Settling);
        BrokerStatus {
            leader_term: self.leader().map(|_| self.decision().term),
            is_settled: self.leader().is_some_and(is_settled),
            ..BrokerStatus::default()
        }
    }

    pub(super) fn leader(&self) -> Option<Leader> {
        match self.role {
            Role::Leader(leader) => Some(leader),
            _ => None,
        }
    }
}

/// An invariant that an action has violated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Violation {
    AcknowledgedEntryTruncated,
    SecondWriter,
}

/// An outcome of an action that a search must reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    ElectedByQuorum,
    ElectedByAll,
    ElectedIncomplete,
    Recovered,
    Led,
    Appended,
    Connected,
    Truncated,
    Replicated,
    Committed,
    CommitDeferred,
    CaughtUp,
    CaughtUpAfterFault,
    BackedUp,
    Fault(Fault),
    LostAcknowledgedEntry,
    Added,
    Promoted,
    Removed,
    Released,
    SnapshotInstalled,
    RollbackRecognised,
}

/// The events of the action that led to a state. They do not distinguish states.
#[derive(Debug, Default)]
pub(super) struct Events(pub(super) Vec<Event>);

impl Clone for Events {
    /// Returns no events, because a state is cloned to apply the next action.
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl PartialEq for Events {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Hash for Events {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// The state of the whole group. Indexing it with an id returns that replica.
#[derive(Clone, Debug, PartialEq, Hash)]
pub(super) struct Group {
    replicas: Vec<Replica>,
    pub(super) backup: Option<(Shared<Node>, Disk)>,
    pub(super) elections: u8,
    pub(super) appends: u8,
    pub(super) faults: u8,
    pub(super) changes: u8,
    /// The highest log start that a leader has released.
    pub(super) released: u8,
    /// The acknowledged entries. An entry is removed only if faults destroy all of its replicas.
    acknowledged: Log,
    /// The term in which each of those entries was first acknowledged.
    acknowledged_in: Log,
    /// The set of terms whose epoch has been started, as a bit mask.
    pub(super) started_terms: u64,
    pub(super) violation: Option<Violation>,
    pub(super) events: Events,
}

impl Group {
    /// Creates a group that has held no election yet.
    pub(super) fn new(scenario: &Scenario) -> Self {
        let (mut existing, mut acknowledged_in) = (Log::default(), Log::default());
        for _ in 0..scenario.existing {
            existing.push(u8::MAX);
            acknowledged_in.push(1);
        }
        let replica = |id: u64| {
            let log = if id == 1 { existing } else { Log::default() };
            Replica {
                disk: Disk { log, flushed: log.end(), ..Disk::default() },
                node: start_node(scenario, id, None, 1),
                role: Role::Idle,

                is_restored: false,
            }
        };
        Self {
            replicas: (1..=if scenario.changes > 0 { 4 } else { 3 }).map(replica).collect(),
            backup: None,
            elections: 0,
            appends: 0,
            faults: 0,
            changes: 0,
            released: 0,
            acknowledged: existing,
            acknowledged_in,
            started_terms: 0,
            violation: None,
            events: Events::default(),
        }
    }

    pub(super) fn ids(&self) -> RangeInclusive<u64> {
        1..=self.replicas.len() as u64
    }

    /// Returns the current decision, which some replicas may not know yet.
    pub(super) fn decision(&self) -> &Decision {
        self.replicas.iter().rev().max_by_key(|it| it.node.state.applied).unwrap().decision()
    }

    /// Returns all acknowledged entries.
    pub(super) fn acknowledged(&self) -> Log {
        self.acknowledged
    }

    /// Returns the entries that were acknowledged in `term` or earlier.
    pub(super) fn acknowledged_by(&self, term: u64) -> Log {
        let is_included = |offset: &u64| u64::from(self.acknowledged_in.entry(*offset)) <= term;
        self.acknowledged
            .prefix((0..self.acknowledged.end()).take_while(is_included).count() as u64)
    }

    /// Records that the leader of `term` has acknowledged all of `log`.
    pub(super) fn record_acknowledged(&mut self, log: Log, term: u64) {
        if self.acknowledged.starts_with(log) {
            return;
        }
        if !log.starts_with(self.acknowledged) {
            self.violation = Some(Violation::AcknowledgedEntryTruncated);
            return;
        }
        (self.acknowledged.end()..log.end()).for_each(|_| self.acknowledged_in.push(term as u8));
        self.acknowledged = log;
        self.record(Event::Committed);
    }

    /// Forgets the acknowledged entries that no disk contains after a fault.
    pub(super) fn forget_destroyed_entries(&mut self) {
        let kept = self.replicas.iter().map(|it| it.disk.log.common(self.acknowledged));
        let end = kept.max().unwrap_or(0);
        self.acknowledged = self.acknowledged.prefix(end);
        self.acknowledged_in = self.acknowledged_in.prefix(end);
    }

    pub(super) fn record(&mut self, event: Event) {
        self.events.0.push(event);
    }
}

impl Index<u64> for Group {
    type Output = Replica;

    fn index(&self, id: u64) -> &Replica {
        &self.replicas[id as usize - 1]
    }
}

impl IndexMut<u64> for Group {
    fn index_mut(&mut self, id: u64) -> &mut Replica {
        &mut self.replicas[id as usize - 1]
    }
}

/// Starts a process of replica `id` on an election file.
pub(super) fn start_node(
    scenario: &Scenario,
    id: u64,
    file: Option<PersistentState>,
    process: u64,
) -> Shared<Node> {
    let disabled = scenario.rules.disabled;
    let is_synced = scenario.is_synced || disabled == Some(Disabled::FlushMode);
    let process = if disabled == Some(Disabled::ProcessIds) { 1 } else { process };
    let node = Node::start(id, file, is_synced, process);
    Shared::new(if scenario.has(Fault::Rollback) { node } else { node.watching(None) })
}
