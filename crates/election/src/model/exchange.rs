//! Runs the real elections of some connected members until no message is in flight.
//!
//! An exchange is a pure function that many states of the group share, so its result is cached.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use super::node::{Node, Running, TICK};
use super::scenario::Disabled;
use super::shared::Shared;
use crate::node::SILENCE_TICKS;
use crate::{BrokerStatus, Change, Input, Now, Output, PeerMessage};

/// The wall clock, which is ahead of every term that precedes a restore.
const WALL_MS: u64 = 24;

/// The inputs of an exchange. The first participant receives them.
#[derive(Hash)]
pub(super) enum Script {
    /// The first participant that wins a Raft election starts a term.
    StartTerm {
        winner: u64,
    },
    /// The participants report to the Raft leader in order, which prefers `winner`.
    Elect {
        winner: u64,
        times_out: bool,
    },
    /// The Raft leader updates the second participant. The others only exchange reports.
    Update,
    /// The Raft leader receives all reports, and an operator's request if there is one.
    Change(Option<Change>),
    /// A restarted member reports to the other participants, and receives their verdicts.
    Rejoin,
    BeginLeading,
    Complete,
    Shutdown,
}

type Nodes = Vec<Shared<Node>>;

thread_local! {
    static RESULTS: RefCell<BTreeMap<u64, Option<Nodes>>> = RefCell::default();
}

/// Returns the participants after `script`, or `None` if the election's rules prevent its goal.
pub(super) fn exchange(
    script: &Script,
    participants: &[(&Shared<Node>, BrokerStatus)],
    disabled: Option<Disabled>,
    watched: Option<u64>,
) -> Option<Nodes> {
    let key = BuildHasherDefault::<DefaultHasher>::default().hash_one((
        script,
        participants,
        disabled,
        watched,
    ));
    let run = || {
        let mut network = Network {
            script,
            disabled,
            members: Vec::new(),
            time: Duration::ZERO,
            queue: VecDeque::new(),
            has_led: false,
        };
        for (at, (node, broker)) in participants.iter().enumerate() {
            let stays_leader = at == 0 && !matches!(script, Script::StartTerm { .. });
            network.members.push((node.resume(stays_leader), *broker));
        }
        network.run().then(|| {
            network
                .members
                .into_iter()
                .map(|it| Shared::new(it.0.suspend().watching(watched)))
                .collect()
        })
    };
    RESULTS.with_borrow_mut(|results| results.entry(key).or_insert_with(run).clone())
}

struct Network<'a> {
    script: &'a Script,
    disabled: Option<Disabled>,
    members: Vec<(Running, BrokerStatus)>,
    time: Duration,
    /// The messages in flight, with the positions of their senders and receivers in `members`.
    queue: VecDeque<(usize, usize, PeerMessage)>,
    has_led: bool,
}

impl Network<'_> {
    /// Runs the script, and returns true if it has reached its goal.
    fn run(&mut self) -> bool {
        let before = self.decision(0).clone();
        match *self.script {
            Script::StartTerm { winner } => {
                if self.members.iter().filter(|it| it.0.election.is_new).count() > 1 {
                    self.report();
                    self.report();
                    (0..self.members.len()).for_each(|at| self.tick(at));
                }
                // The new Raft leader has no report from the leader, so it starts a term.
                let Some(at) = (0..self.members.len()).find(|at| self.campaign(*at)) else {
                    return false;
                };
                if self.decision(at).leader.is_some() {
                    // The Raft leader is the leader itself, so an operator requests the election.
                    self.input(at, Input::Request(PeerMessage::TransferTo(winner)));
                }
                if self.members.iter().any(|it| it.0.election.is_new) {
                    self.update(at);
                }
                return self.decision(at).leader.is_none();
            }
            Script::Elect { winner, times_out } => {
                self.members[0].0.election.config.preferred = Some(winner);
                self.report();
                if times_out && self.decision(0).leader.is_none() {
                    self.time += TICK * 3 * SILENCE_TICKS;
                    self.report();
                }
                return self.decision(0).leader == Some(winner);
            }
            Script::Update => {
                self.keep_leader();
                self.update(0);
                self.members.truncate(2);
            }
            Script::Change(ref change) => {
                self.keep_leader();
                if let Some(change) = change.clone() {
                    self.input(0, Input::Request(PeerMessage::Change(change)));
                }
                self.report();
                return self.decision(0).members != before.members;
            }
            Script::Rejoin => {
                self.input(0, Input::Changed);
                self.members.truncate(1);
            }
            Script::BeginLeading => {
                self.keep_leader();
                self.input(0, Input::BeginLeading);
                return self.has_led;
            }
            Script::Complete => {
                self.keep_leader();
                self.input(0, Input::Complete);
            }
            Script::Shutdown => self.input(0, Input::Shutdown(true)),
        }
        true
    }

    fn decision(&self, at: usize) -> &crate::Decision {
        &self.members[at].0.election.raft.store().decision
    }

    /// Repeats the winning report of the leader, so that the Raft leader detects no failure.
    fn keep_leader(&mut self) {
        let (election, decision) = (&self.members[0].0.election, self.decision(0));
        let other =
            decision.leader.filter(|id| *id != election.config.id && election.is_coordinator());
        if let Some(leader) = other {
            let report = crate::decision::Report { term: decision.term, ..Default::default() };
            self.input(0, Input::Message(leader, PeerMessage::Report(report)));
        }
    }

    /// Expires a member's election timeout, and returns true if it becomes the Raft leader.
    fn campaign(&mut self, at: usize) -> bool {
        self.members[at].0.election.raft.raft.election_elapsed = SILENCE_TICKS as usize;
        self.tick(at);
        self.members[at].0.election.is_coordinator()
    }

    /// Sends heartbeats and reports. A member with a new disk needs a report to request the state
    /// of its peers, and their responses to accept a heartbeat.
    fn update(&mut self, coordinator: usize) {
        self.tick(coordinator);
        self.report();
        if self.members.iter().any(|it| it.0.election.is_new) {
            self.report();
        }
        self.tick(coordinator);
    }

    fn tick(&mut self, at: usize) {
        self.members[at].0.election.tick_at = self.time;
        self.input(at, Input::Timer);
    }

    fn report(&mut self) {
        (0..self.members.len()).for_each(|at| self.input(at, Input::Changed));
    }

    /// Gives a member an input, and delivers all resulting messages in order.
    fn input(&mut self, at: usize, input: Input) {
        self.step(at, input);
        for _ in 0..10_000 {
            let Some((from, to, mut message)) = self.queue.pop_front() else { return };
            let is_witness = matches!(self.script, Script::Update) && from.max(to) > 1;
            match (&mut message, self.disabled) {
                (PeerMessage::Raft(_), _) if is_witness => continue,
                _ if is_witness && from.min(to) != 1 => continue,
                (PeerMessage::Report(it), Some(Disabled::Verification)) => it.is_unverified = false,
                (PeerMessage::Report(it), Some(Disabled::Counters)) => it.counters = None,
                (PeerMessage::Recovery(it), Some(Disabled::Confirmation)) if is_witness => {
                    (it.raft_term, it.term) = (0, 0)
                }
                _ => {}
            }
            self.step(to, Input::Message(self.members[from].0.election.config.id, message));
        }
        panic!("the members exchange messages forever");
    }

    fn step(&mut self, at: usize, input: Input) {
        let (member, broker) = &mut self.members[at];
        let wall_ms = if self.disabled == Some(Disabled::Clock) { 0 } else { WALL_MS };
        for output in
            member.step(Now { time: self.time, wall_ms, broker: *broker, ..Now::default() }, input)
        {
            self.has_led |= matches!(output, Output::Lead(_));
            if let Output::Send(id, message) = output
                && let Some(to) = self.members.iter().position(|it| it.0.election.config.id == id)
            {
                self.queue.push_back((at, to, message));
            }
        }
    }
}
