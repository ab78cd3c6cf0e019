//! The state of one member's election, and the outputs that it produces.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raft::{Config, INVALID_ID, RawNode, StateRole};

use crate::counters::{Verdict, Witnessed};
use crate::decision::{Decision, LogPosition, Report, Step};
use crate::interface::{ElectionConfig, Now, Voter};
use crate::members::{Change, Members};
use crate::peer_message::PeerMessage;
use crate::process::{Process, record_startup};
use crate::raft_storage::PersistentState;
use crate::recovery::RecoveryResponse;
use crate::startup::{self, Evidence, FileState, StoreMode};

/// A member is considered unreachable after this many ticks without a report. This is also the Raft
/// election timeout.
pub(crate) const SILENCE_TICKS: u32 = 10;
/// How long a member may omit an unchanged report, in ticks. It is far below [`SILENCE_TICKS`].
const UNCHANGED_TICKS: u32 = 3;
/// How long an elected member may take to start as the leader without making progress, in ticks.
pub(crate) const BEGIN_TICKS: u32 = 150;
/// How long other members are preferred after a leader has lost its quorum, in ticks.
const ISOLATED_TICKS: u32 = 300;

/// An effect of a step. The caller completes each output before it starts the next.
#[derive(Debug)]
#[non_exhaustive]
pub enum Output {
    /// Replace the election file durably.
    Persist(PersistentState),
    /// Replace the election file, and continue even if the write fails.
    TryPersist(PersistentState),
    /// Send a message to a peer. The message may be lost.
    Send(u64, PeerMessage),
    /// Keep links to exactly these peers.
    Connect(BTreeMap<u64, String>),
    /// Show the broker this decision, and the last term that this member has led or declined.
    Publish(Decision, u64),
    /// Notify the broker that the published decision is durable, and step with `Input::Announced`.
    Announce,
    /// Let the broker lead this term.
    Lead(u64),
    /// Request that the broker pauses its clients, because a transfer is about to end this term.
    Pause(u64),
    /// Report each peer's silence in milliseconds, and the members that an election waits for.
    Health(BTreeMap<u64, u64>, Option<String>),
    /// Step with `Input::Timer` at this time, which replaces any earlier timer.
    SetTimer(Duration),
    /// Report an event to the simulator.
    Probe(Probe),
}

/// An event that the simulator counts or checks.
#[derive(Debug)]
#[non_exhaustive]
pub enum Probe {
    /// A vote or a Raft entry was persisted.
    Persisted,
    /// This member declined a term that an earlier process had won.
    Declined,
    /// A peer showed that this member's disk was rolled back.
    RolledBack,
    /// This member adopted the newest election state of a restored group.
    GroupRestored,
    /// An invariant was violated.
    Violation(&'static str),
}

/// The latest report from a peer, and whether the peer is still connected.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerStatus {
    pub(crate) report: Report,
    pub(crate) at: Duration,
    pub(crate) is_disconnected: bool,
    /// True if the peer has ever reported term 0, which means that it knew of no election.
    pub(crate) was_new: bool,
    /// This member's verdict on the peer's startup.
    pub(crate) verdict: Option<Verdict>,
}

/// A leadership transfer that waits for the leader to pause and for the target to catch up.
#[derive(Clone, Copy)]
pub(crate) struct Transfer {
    pub(crate) term: u64,
    pub(crate) target: u64,
    /// True if an operator requested the transfer.
    pub(crate) is_chosen: bool,
    pub(crate) began: Duration,
    /// The position of the leader's log when the leader first reported its pause.
    pub(crate) paused_at: Option<LogPosition>,
}

/// The state with which a Raft leader paces its proposals.
#[derive(Default)]
pub(crate) struct Coordinator {
    pub(crate) proposed: Option<(Step, Duration)>,
    pub(crate) transfer: Option<Transfer>,
    /// When a leader was last replaced because its disk stalled.
    pub(crate) replaced_at: Option<Duration>,
    /// When this member last gave up the Raft leadership because of its slow disk.
    pub(crate) resigned_at: Option<Duration>,
    /// The pending membership changes and their arrival times. The Raft leader applies them one at
    /// a time.
    pub(crate) changes: Vec<(Change, Duration)>,
    /// The member that should become a learner, and the term in which that request is valid.
    pub(crate) demotion: Option<(u64, u64)>,
    /// When the current [`Decision`] took effect.
    pub(crate) decided_at: Duration,
    /// When this member was last not the Raft leader.
    pub(crate) following_at: Duration,
}

/// One member's election, as a deterministic state machine.
pub struct Election {
    pub(crate) config: ElectionConfig,
    /// The argument and the result of the current step.
    pub(crate) now: Now,
    pub(crate) outputs: Vec<Output>,
    pub(crate) raft: RawNode<PersistentState>,
    /// The state in the last [`Output::Persist`].
    pub(crate) saved: PersistentState,
    pub(crate) process: Process,
    /// True if the disk was empty at startup and no committed [`Decision`] has arrived since.
    pub(crate) is_new: bool,
    /// True once this member may vote. A new member must wait for a decision, unless all other
    /// members are new as well.
    pub(crate) may_vote: bool,
    pub(crate) peers: BTreeMap<u64, PeerStatus>,
    /// The progress of each peer, which outlives restarts of both members.
    pub(crate) witnessed: BTreeMap<u64, Witnessed>,
    pub(crate) has_unsaved_starts: bool,
    /// The peers that have found no sign that this process started on a restored store.
    pub(crate) checked_by: BTreeSet<u64>,
    /// The latest response from each peer, while this member recovers its election state.
    pub(crate) responses: BTreeMap<u64, RecoveryResponse>,
    /// The ids of the peers in the last [`Output::Connect`].
    pub(crate) links: Vec<u64>,
    /// Members that were added or moved by a membership change that this member missed, with the
    /// term of the change and their address. Such a member may be the Raft leader by now, and it
    /// can only update this member if it receives responses.
    pub(crate) unknown_members: BTreeMap<u64, (u64, String)>,
    pub(crate) jitter: Box<dyn Fn() -> u32 + Send + Sync>,
    pub(crate) tick_at: Duration,
    pub(crate) ticked: u32,
    /// The last report that this member sent, the Raft leader of that time, and the time.
    pub(crate) sent: Option<(Report, u64, Duration)>,
    /// The current tick length. It is randomized for each Raft election, so that two members rarely
    /// campaign at the same time.
    pub(crate) tick: Duration,
    pub(crate) raft_term: u64,
    /// When to campaign ahead of the election timeout, because the connection to the Raft leader
    /// was lost.
    pub(crate) campaign_at: Option<Duration>,
    pub(crate) coordinator: Coordinator,
    /// When this member last led without a quorum.
    pub(crate) isolated_at: Option<Duration>,
    /// The progress of the store's recovery, and when it last changed.
    pub(crate) recovered: (u64, Duration),
    /// The term of a takeover that a name server has reported, and the time of the last report.
    pub(crate) listed_takeover: Option<(u64, Duration)>,
}

impl Election {
    /// Creates the election from its `file`, or fails if Raft rejects the configuration. `process`
    /// is a random non-zero id, and `jitter` returns seeded random numbers below 1,000.
    pub fn new(
        config: ElectionConfig,
        file: Option<PersistentState>,
        boot_id: Option<String>,
        process: u64,
        jitter: impl Fn() -> u32 + Send + Sync + 'static,
    ) -> raft::Result<Self> {
        let evidence = Evidence {
            election: file
                .as_ref()
                .map_or(FileState::Missing, |state| FileState::Valid(state.evidence())),
            boot_id: boot_id.clone(),
            is_synced: config.is_synced,
            ..Evidence::default()
        };
        let verdict = startup::assess(&evidence, StoreMode::Group);
        Self::open(config, file, verdict, boot_id, process, jitter)
    }

    /// Like [`Election::new`], with a `verdict` on `file` and the store's other files.
    pub fn open(
        config: ElectionConfig,
        file: Option<PersistentState>,
        verdict: startup::Verdict,
        boot_id: Option<String>,
        process: u64,
        jitter: impl Fn() -> u32 + Send + Sync + 'static,
    ) -> raft::Result<Self> {
        let mut state = PersistentState::load(file, Members::configured(&config.members));
        record_startup(&mut state, verdict, boot_id);
        Ok(Self {
            process: Process::new(config.id, process, &state),
            is_new: state.is_new,
            may_vote: !state.is_new,
            witnessed: std::mem::take(&mut state.witnessed),
            has_unsaved_starts: false,
            checked_by: BTreeSet::new(),
            raft: new_raft_node(config.id, state)?,
            tick: config.tick,
            config,
            now: Now::default(),
            outputs: Vec::new(),
            saved: PersistentState::default(),
            peers: BTreeMap::new(),
            responses: BTreeMap::new(),
            links: Vec::new(),
            unknown_members: BTreeMap::new(),
            jitter: Box::new(jitter),
            tick_at: Duration::ZERO,
            ticked: 0,
            sent: None,
            raft_term: 0,
            campaign_at: None,
            coordinator: Coordinator::default(),
            isolated_at: None,
            recovered: (0, Duration::ZERO),
            listed_takeover: None,
        })
    }

    /// Opens a link to every current peer and closes the links to former peers.
    pub(crate) fn update_links(&mut self) {
        let own = self.config.id;
        let members = self.located_members();
        self.peers.retain(|id, _| members.all.contains_key(id));
        self.witnessed.retain(|id, _| members.all.contains_key(id));
        self.unknown_members.retain(|_, (since, _)| *since > members.since);
        let known = members.all.into_iter().map(|(id, peer)| (id, peer.address));
        let new = self.unknown_members.iter().map(|(id, (_, address))| (*id, address.clone()));
        let mut addresses: BTreeMap<_, _> = known.chain(new).filter(|(id, _)| *id != own).collect();
        self.links = addresses.keys().copied().collect();
        addresses.retain(|_, address| !address.is_empty());
        self.outputs.push(Output::Connect(addresses));
    }

    /// Returns true if this member may vote. A member with a new disk may have voted before the
    /// disk was replaced, so it waits for a [`Decision`] from the Raft leader, unless all members
    /// are new.
    pub(crate) fn may_vote(&mut self) -> bool {
        let new = self.peers.values().filter(|peer| peer.was_new).count();
        self.may_vote |=
            !self.is_new || new == self.links.len() && self.raft.store().backup.is_none();
        self.raft.mut_store().is_new &= !self.may_vote;
        self.may_vote
    }

    /// Returns true if this member has no election state, and cannot rule out that it had some.
    pub(crate) fn lacks_state(&self) -> bool {
        self.is_new && !self.may_vote
    }

    /// Returns true if at most `ticks` have passed since `at`.
    pub(crate) fn is_within(&self, at: Duration, ticks: u32) -> bool {
        self.now.time.saturating_sub(at) <= self.config.tick * ticks
    }

    pub(crate) fn is_coordinator(&self) -> bool {
        self.raft.raft.state == StateRole::Leader
    }

    /// Returns true if the broker leads the current term without a quorum. Such a leader steps
    /// down, even if it still reaches the Raft leader.
    pub(crate) fn has_lost_quorum(&self) -> bool {
        let broker = &self.now.broker;
        broker.lacks_quorum && broker.leader_term == Some(self.raft.store().decision.term)
    }

    /// Builds this member's current report.
    pub(crate) fn report(&self) -> Report {
        let (broker, has_lost_quorum) = (self.now.broker, self.has_lost_quorum());
        let report = self.process.report(self.raft.store());
        let is_elected = self.raft.store().decision.leader == Some(self.config.id);
        // Without its epoch list, a log ranks below logs that lack its acknowledged messages.
        let lacks_epochs = broker.position.is_some_and(|it| it.epoch == 0 && it.end > 0);
        let was_isolated = self.isolated_at.is_some_and(|at| self.is_within(at, ISOLATED_TICKS));
        // A leader that finds a defect in its state restarts as a follower.
        let has_resigned = broker.has_state_defect
            && broker.leader_term.is_none()
            && self.raft.store().led >= report.term;
        let has_state = |it: &Report| !it.is_new || it.is_restored;
        let is_group_known =
            report.is_restored || self.peers.values().any(|it| has_state(&it.report));
        Report {
            is_complete: report.is_complete && !lacks_epochs,
            used_term: Some(broker.used_term.max(self.raft.store().used_term)),
            declines: report.declines || is_elected && (has_lost_quorum || has_resigned),
            position: broker.position,
            leader_term: broker.leader_term.filter(|_| !has_lost_quorum),
            is_isolated: has_lost_quorum || was_isolated,
            is_recovering: broker.position.is_none()
                && self.is_within(self.recovered.1, BEGIN_TICKS),
            is_settled: broker.is_settled,
            is_stalled: broker.is_stalled,
            is_new: self.is_new,
            requests_state: self.lacks_state() && is_group_known,
            has_state_defect: broker.has_state_defect,
            is_trimmed: broker.is_trimmed,
            log_start: broker.position.map(|_| broker.log_start),
            commit_point: broker.commit_point,
            has_spare_space: broker.has_spare_space,
            prefers_to_follow: broker.prefers_to_follow || broker.is_leaving,
            is_leaving: broker.is_leaving,
            is_impaired: broker.is_impaired,
            is_preferred_blocked: broker.is_preferred_blocked,
            is_saving_slowly: broker.is_saving_slowly,
            paused_term: broker.paused_term,
            ending_term: self.coordinator.transfer.map(|it| it.term),
            counters: Some(self.saved.counters(report.process)),
            last_index: Some(self.raft.raft.raft_log.last_index()),
            ..report
        }
    }

    /// Returns this member's report, followed by those of the peers that reported within `ticks`.
    pub(crate) fn reports(&self, ticks: u32) -> Vec<(u64, Report)> {
        let is_reachable = |it: &PeerStatus| !it.is_disconnected && self.is_within(it.at, ticks);
        let others = self.peers.iter().filter(|(_, peer)| is_reachable(peer));
        let others = others.map(|(id, peer)| (*id, peer.report));
        [(self.config.id, self.report())].into_iter().chain(others).collect()
    }

    /// Returns true if this member has every message that it has acknowledged.
    pub fn is_complete(&self) -> bool {
        self.raft.store().is_complete
    }

    /// Returns true if a quorum of voters is reachable and complete.
    pub fn has_complete_quorum(&self) -> bool {
        let members = &self.raft.store().decision.members;
        let reports = self.reports(2 * SILENCE_TICKS);
        let complete =
            reports.iter().filter(|(id, report)| members.votes(*id) && report.is_complete);
        complete.count() >= members.quorum()
    }

    /// Returns the status of the other voters.
    pub fn voters(&self) -> Vec<Voter> {
        let (members, reports) =
            (&self.raft.store().decision.members, self.reports(2 * SILENCE_TICKS));
        let voter = |&id: &u64| match reports.iter().find(|(of, _)| *of == id) {
            None => Voter { id, ..Voter::default() },
            Some((_, it)) => Voter {
                id,
                is_reachable: true,
                is_whole: it.is_whole() && it.is_complete && it.position.is_some(),
                log_start: it.log_start,
                has_spare_space: it.has_spare_space,
                prefers_to_follow: it.prefers_to_follow,
                has_slow_disk: it.is_impaired && it.is_saving_slowly,
            },
        };
        self.links.iter().filter(|id| members.votes(**id)).map(voter).collect()
    }

    /// Sends this member's report to the Raft leader, or to every peer if `all` is true or there is
    /// no Raft leader. An unchanged report to the Raft leader is repeated only after a few ticks.
    pub(crate) fn send_report(&mut self, all: bool) {
        let (report, leader) = (self.report(), self.raft.raft.leader_id);
        let is_repeated = self.sent.is_some_and(|(sent, to, at)| {
            (sent, to) == (report, leader) && self.is_within(at, UNCHANGED_TICKS)
        });
        if is_repeated && !all && leader != INVALID_ID {
            return;
        }
        self.sent = Some((report, leader, self.now.time));
        let peers = self.links.iter().filter(|to| all || leader == INVALID_ID || **to == leader);
        for to in peers {
            let verdict = self.peers.get(to).and_then(|peer| peer.verdict);
            self.outputs.push(Output::Send(*to, PeerMessage::Report(Report { verdict, ..report })));
        }
    }
}

/// Creates the Raft node on top of `storage`.
pub(crate) fn new_raft_node(
    id: u64,
    storage: PersistentState,
) -> raft::Result<RawNode<PersistentState>> {
    let ticks = SILENCE_TICKS as usize;
    let raft = Config {
        id,
        election_tick: ticks,
        // The `raft` crate's own randomization is not seeded, so the tick length is randomized
        // instead.
        min_election_tick: ticks,
        max_election_tick: ticks + 1,
        heartbeat_tick: 1,
        applied: storage.applied,
        check_quorum: true,
        pre_vote: true,
        ..Config::default()
    };
    let silent = slog::Logger::root(slog::Discard, slog::o!());
    RawNode::new(&raft, storage, &silent)
}
