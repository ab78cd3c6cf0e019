//! The handle through which the broker queries and controls the election.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use runtime::sync::{Mutex, Stop, Watermark, race};
use runtime::{Boxed, Stream, Task};
use serde::{Deserialize, Serialize};
use store::RecoveryWatch;
use tokio::sync::{mpsc, oneshot};

use super::decision::{Decision, LogPosition};
use super::members::{Change, Peer, Standing};
use super::peer_message::PeerMessage;
use crate::auth::Authenticator;
use crate::frame::Frame;
use crate::handles::Handles;

/// The configuration of one member's election.
#[derive(Clone, Debug)]
pub struct ElectionConfig {
    /// The cluster name. Peers from another cluster are rejected.
    pub cluster: String,
    /// The broker name. Peers with another broker name are rejected.
    pub name: String,
    /// The id of this member.
    pub id: u64,
    /// The initial members and their peer addresses. They apply until the first membership change.
    pub members: BTreeMap<u64, String>,
    /// The address on which this member accepts connections from its peers.
    pub listen: String,
    /// The member that should lead whenever its log is sufficiently up to date.
    pub preferred: Option<u64>,
    /// The heartbeat interval. The election timeout is ten ticks.
    pub tick: Duration,
    /// True if each replica fsyncs a message before acknowledging it. Otherwise a power loss can
    /// lose acknowledged messages.
    pub is_synced: bool,
    /// The path of the file that stores the Raft state and the election results.
    pub path: String,
}

/// A handle to the running election. Clones share the same election.
#[derive(Clone)]
pub struct Election(pub(super) Arc<Shared>);

/// This member's view of a peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// The peer's number in `dLegerPeers`, counted from 1.
    pub id: u64,
    /// The address on which the peer accepts connections from other members.
    pub address: String,
    /// The time since the peer's last report, in milliseconds, or `None` if it has not reported
    /// since this member started.
    pub silent_ms: Option<u64>,
    /// The peer's role in the replica group, or `None` if the responding broker does not report it.
    #[serde(default)]
    pub standing: Option<Standing>,
}

/// The interface through which the election observes this member's running broker.
pub(crate) trait Candidate: Send + Sync {
    /// Returns the position of the broker's log.
    fn position(&self) -> LogPosition;
    /// Returns the highest term in the log's epoch list, or 0 if no elected leader wrote the log.
    fn used_term(&self) -> u64;
    /// Returns the term in which the broker accepts messages as the leader, if any.
    fn leads(&self) -> Option<u64>;
    /// Returns true if the broker leads and a quorum has replicated everything written before its
    /// term.
    fn is_settled(&self) -> bool;
    /// Returns true if the broker's disk has stalled for a while with writes pending.
    fn is_stuck(&self) -> bool;
    /// Returns true if the broker leads and has had no contact with a quorum for a while.
    fn lacks_quorum(&self) -> bool;
    /// Serves a peer connection that carries replication traffic instead of election messages.
    fn serve_peer(&self, first: Frame, stream: Stream) -> Boxed<'static, ()>;
}

/// An input to the election task.
pub(super) enum Event {
    /// A message arrived from a peer.
    Message { from: u64, message: PeerMessage },
    /// The connection to a peer failed or closed.
    Disconnected { member: u64 },
    /// A peer rejected this member, for the given reason.
    Refused { by: u64, cause: String },
    /// The local broker started, stopped or changed its state.
    Changed,
    /// The local broker wants to start leading the term for which it was elected.
    BeginLeading { done: oneshot::Sender<Option<u64>> },
    /// The local broker has caught up and has every acknowledged message.
    Complete,
    /// An operator requested a leadership transfer to this member.
    TransferTo(u64),
    /// An operator requested a membership change.
    Change(Change),
    /// An operator accepted the loss of the quorum, so this member continues with the log that it
    /// has.
    AcceptLoss { done: oneshot::Sender<Result<(), String>> },
    /// The election is shutting down.
    Close { clean: bool, done: oneshot::Sender<()> },
}

pub(super) struct Shared {
    pub(super) handles: Handles,
    pub(super) config: ElectionConfig,
    pub(super) auth: Authenticator,
    pub(super) state: Mutex<State>,
    /// Counts the decisions, and wakes waiters on each one.
    pub(super) decisions: Watermark,
    pub(super) events: mpsc::UnboundedSender<Event>,
    pub(super) ended: Stop,
    pub(super) tasks: Mutex<Vec<Task>>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) decision: Decision,
    /// The last term that this member started to lead.
    pub(super) led: u64,
    pub(super) candidate: Option<Arc<dyn Candidate>>,
    /// The time since each peer's last report, in milliseconds.
    pub(super) silent_ms: BTreeMap<u64, u64>,
    /// The reason that each peer gave for rejecting this member.
    pub(super) refusals: BTreeMap<u64, String>,
    /// The reason for which this member last rejected a peer.
    pub(super) refused: String,
    /// The members that prevent an election, as a sentence for the status.
    pub(super) waiting_for: Option<String>,
    /// The progress of the store's recovery.
    pub(super) recovery: RecoveryWatch,
}

impl Election {
    /// Stops the election. Pass `clean` if the store shut down gracefully and contains every
    /// message that this member acknowledged.
    pub async fn shutdown(&self, clean: bool) {
        let (done, saved) = oneshot::channel();
        // If the election task has already exited, there is nothing to save.
        if self.0.events.send(Event::Close { clean, done }).is_ok() {
            let _ = saved.await;
        }
        self.0.ended.stop();
        let tasks = std::mem::take(&mut *self.tasks());
        for task in tasks {
            task.join().await;
        }
    }

    /// Returns true if this member is elected for a term that it has not started to lead. Its
    /// broker must then restart as the leader.
    pub fn is_chosen(&self) -> bool {
        let state = self.state();
        state.decision.leader == Some(self.0.config.id) && state.decision.term > state.led
    }

    /// Returns the id of this member.
    pub fn id(&self) -> u64 {
        self.0.config.id
    }

    /// Returns the quorum size.
    pub fn majority(&self) -> usize {
        self.state().decision.members.quorum()
    }

    /// Returns true if member `id` is a voter.
    pub fn votes(&self, id: u64) -> bool {
        self.state().decision.members.votes(id)
    }

    /// Returns true if `id` is a member of the replica group, in any role.
    pub fn knows(&self, id: u64) -> bool {
        self.state().decision.members.all.contains_key(&id)
    }

    /// Returns the other members and the time since each one last reported.
    pub fn members(&self) -> Vec<Member> {
        let state = self.state();
        let others = state.decision.members.all.iter().filter(|(id, _)| **id != self.id());
        let member = |(id, peer): (&u64, &Peer)| Member {
            id: *id,
            address: peer.address.clone(),
            silent_ms: state.silent_ms.get(id).copied(),
            standing: Some(peer.standing),
        };
        others.map(member).collect()
    }

    /// Returns the reason why the peers reject this member, if too few accept it to form a quorum.
    pub fn refusal(&self) -> Option<String> {
        let state = self.state();
        let is_refused = state.decision.members.is_outvoted(state.refusals.len());
        state.refusals.values().next().filter(|_| is_refused).cloned()
    }

    /// Returns a sentence that names the members an election is waiting for, if too few can vote.
    pub(crate) fn waiting_for(&self) -> Option<String> {
        self.state().waiting_for.clone()
    }

    /// Sets the recovery to observe. An elected member is not replaced while its recovery makes
    /// progress.
    pub fn watch_recovery(&self, recovery: RecoveryWatch) {
        self.state().recovery = recovery;
    }

    /// Requests a membership change. The change takes effect only if the group has a stable leader
    /// within a few seconds.
    ///
    /// # Errors
    /// Returns a message for the operator if the change is invalid.
    pub fn change(&self, change: Change) -> Result<(), String> {
        self.state().decision.members.with(&change)?;
        // Send the request even if it changes nothing, because it may have to cancel a pending
        // request for the opposite. After shutdown the request is dropped.
        let _ = self.0.events.send(Event::Change(change));
        Ok(())
    }

    /// Accepts the permanent loss of the quorum. This member continues with the log that it has,
    /// and the other members replicate that log if they return.
    ///
    /// # Errors
    /// Returns a message for the operator if a quorum is available or this member's disk is new.
    pub async fn accept_loss(&self) -> Result<(), String> {
        let (done, result) = oneshot::channel();
        let ends = |_| "the broker is shutting down".to_owned();
        self.0.events.send(Event::AcceptLoss { done }).map_err(|_| ends(()))?;
        result.await.map_err(|_| ends(()))?
    }

    /// Requests a leadership transfer to `member`. The transfer succeeds only if the member's log
    /// is sufficiently up to date.
    pub fn transfer_to(&self, member: u64) {
        // After shutdown the request is dropped.
        let _ = self.0.events.send(Event::TransferTo(member));
    }

    /// Records that this member starts to lead the term for which it was elected, and returns the
    /// term. Returns `None` if a later term has started.
    ///
    /// A member never leads a term twice. Otherwise records that it appended and then lost would
    /// share an epoch with the records that it appends next.
    pub(crate) async fn begin_to_lead(&self) -> Option<u64> {
        let (done, result) = oneshot::channel();
        self.0.events.send(Event::BeginLeading { done }).ok()?;
        result.await.ok().flatten()
    }

    /// Records that this member has every message acknowledged so far.
    pub(crate) fn mark_complete(&self) {
        let _ = self.0.events.send(Event::Complete);
    }

    /// Registers the running broker with the election, or unregisters it if `candidate` is `None`.
    pub(crate) fn set_candidate(&self, candidate: Option<Arc<dyn Candidate>>) {
        self.state().candidate = candidate;
        let _ = self.0.events.send(Event::Changed);
    }

    /// Returns the current term, and the id and address of its leader if one is elected.
    pub(crate) fn leader(&self) -> (u64, Option<(u64, String)>) {
        let state = self.state();
        let Decision { term, leader, members, .. } = &state.decision;
        let address = |id: u64| Some((id, members.all.get(&id)?.address.clone()));
        (*term, leader.and_then(address))
    }

    /// Returns the number of decisions so far; see [`Election::wait_for_decision`].
    pub(crate) fn decisions(&self) -> u64 {
        self.0.decisions.reached()
    }

    /// Waits until there have been more than `count` decisions.
    pub(crate) async fn wait_for_decision(&self, count: u64) {
        let _ = self.0.decisions.wait(count + 1).await;
    }

    /// Waits until a different member becomes the leader. If there is no leader now, the next
    /// elected leader is the baseline, because the previous leader may be re-elected.
    pub async fn leader_changed(&self) {
        let mut first = None;
        loop {
            let count = self.decisions();
            if let Some((leader, _)) = self.leader().1
                && *first.get_or_insert(leader) != leader
            {
                return;
            }
            self.wait_for_decision(count).await;
        }
    }

    /// Waits until this member has moved to a term after `term`.
    pub(crate) async fn wait_for_term_end(&self, term: u64) {
        loop {
            let count = self.decisions();
            if self.leader().0 > term {
                return;
            }
            self.wait_for_decision(count).await;
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }

    fn tasks(&self) -> MutexGuard<'_, Vec<Task>> {
        self.0.tasks.lock()
    }

    pub(super) fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let ended = self.0.ended.clone();
        let task = async move {
            race(ended.stopped(), task).await;
        };
        let task = self.0.handles.tasks.spawn(name, task);
        self.tasks().push(task);
    }
}
