//! The handle through which the broker queries and controls the election.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use election::epochs::{Epochs, PROMOTION};
use election::identity::Provenance;
use election::{BrokerStatus, Change, Decision, ElectionConfig, Input, Peer, PeerMessage, Voter};
use protocol::replication::{Member, Standing};
use runtime::sync::{Mutex, Stop, Watermark, race};
use runtime::{Boxed, Monotonic, Stream, Task};
use store::RecoveryWatch;
use tokio::sync::{mpsc, oneshot};

use super::round_trips::RoundTrips;
use crate::auth::Authenticator;
use crate::frame::Frame;
use crate::handles::Handles;
use crate::replica_state::ReplicaStateError;

/// A request fails after this many failed writes of the election file, so that a full disk does not
/// block a role change or a shutdown.
const FAILED_WRITES_MAX: u64 = 3;

/// The reason why a member of a replaced quorum does not serve.
pub(super) const REPLACED: &str =
    "another member has taken over the group; this member resumes once it reaches the new leader";

/// A handle to the running election. Clones share the same election.
#[derive(Clone)]
pub struct Election(pub(super) Arc<Shared>);

/// The interface through which the election observes this member's running broker.
pub(crate) trait Candidate: Send + Sync {
    fn broker_status(&self) -> BrokerStatus;
    /// Returns the evidence of the store's origin.
    fn provenance(&self) -> Provenance {
        Provenance::default()
    }
    /// Serves a peer connection that carries replication traffic instead of election messages.
    fn serve_peer(&self, first: Frame, stream: Stream) -> Boxed<'_, ()>;
}

/// An input to the election task.
#[expect(clippy::large_enum_variant, reason = "almost every event is the large variant")]
pub(super) enum Event {
    Input(Input),
    BeginLeading(oneshot::Sender<Option<u64>>),
    /// Accepts the loss of the quorum. A takeover also names the members of its site.
    AcceptLoss(Option<Vec<u64>>, oneshot::Sender<Result<(), String>>),
    Incomplete(oneshot::Sender<()>),
    Close(bool, oneshot::Sender<()>),
}

pub(super) struct Shared {
    pub(super) handles: Handles,
    pub(super) config: ElectionConfig,
    pub(super) auth: Authenticator,
    pub(super) state: Mutex<State>,
    /// Counts the decisions, and wakes waiters on each one.
    pub(super) decisions: Watermark,
    pub(super) failed_writes: Watermark,
    /// The last term in which a transfer has requested that this member's broker pauses.
    pub(super) pause_requests: Watermark,
    /// Signaled when the shutdown starts. Failed writes are then no longer retried.
    pub(super) closing: Stop,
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
    pub(super) round_trips: BTreeMap<u64, RoundTrips>,
    /// The reason that each peer gave for rejecting this member.
    pub(super) refusals: BTreeMap<u64, String>,
    /// The stores of the peers that have rejected this member's store.
    pub(super) foreign: BTreeMap<u64, Provenance>,
    /// The peers whose logs have continued in a restored group without this member.
    pub(super) restored_peers: BTreeSet<u64>,
    /// When each peer last sent a message from the address at which this member knows it.
    pub(super) seen_at: BTreeMap<u64, Monotonic>,
    /// The address that each peer in `seen_at` last used.
    pub(super) seen_addresses: BTreeMap<u64, String>,
    /// The origin of this member's store while there is no `candidate`.
    pub(super) provenance: Provenance,
    /// The reason for which this member last rejected a peer.
    pub(super) refused: String,
    /// The members that prevent an election, as a sentence for the status.
    pub(super) waiting_for: Option<String>,
    /// The progress of the store's recovery.
    pub(super) recovery: RecoveryWatch,
    pub(super) voters: Vec<Voter>,
    pub(super) is_complete: bool,
    pub(super) prefers_to_follow: bool,
    pub(super) is_leaving: bool,
    pub(super) is_impaired: bool,
    pub(super) is_preferred_blocked: bool,
    /// See [`Election::record_slow_leadership`].
    pub(super) led_slowly_at: Option<Monotonic>,
    /// When the latest write of the election file ended, if that write was slow.
    pub(super) saved_slowly_at: Option<Monotonic>,
    pub(super) may_lack_tail: bool,
    /// The term and the broker's commit point with which this member last accepted a loss.
    pub(super) accepted_loss: Option<(u64, u64)>,
    /// See [`BrokerStatus::paused_term`].
    pub(super) paused_term: Option<u64>,
    /// When this member last learned that its term as the leader had ended.
    pub(super) deposed_at: Option<Monotonic>,
    /// See [`election::Election::permitted_leaders`].
    pub(super) permitted_leaders: Option<Vec<u64>>,
    /// The last term in which the broker reported a state without a defect.
    pub(super) reported_intact_in: u64,
    /// See [`election::Election::is_replaced`].
    pub(super) is_replaced: bool,
}

impl Election {
    /// Stops the election. Pass `clean` if the store shut down gracefully and contains every
    /// message that this member acknowledged.
    pub async fn shutdown(&self, clean: bool) {
        self.0.closing.stop();
        // If the election task has already exited, there is nothing to save.
        let _ = self.request(|done| Event::Close(clean, done)).await;
        self.0.ended.stop();
        let tasks = std::mem::take(&mut *self.0.tasks.lock());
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

    /// Returns this member's role, or `None` if it has been removed.
    pub fn standing(&self) -> Option<Standing> {
        self.state().decision.members.standing(self.id())
    }

    /// Returns true if `id` is a member of the replica group, in any role.
    pub fn knows(&self, id: u64) -> bool {
        self.state().decision.members.all.contains_key(&id)
    }

    /// Returns true if member `id` is a learner that is not becoming a voter.
    pub(crate) fn is_learner(&self, id: u64) -> bool {
        let state = self.state();
        state.decision.members.all.get(&id).is_some_and(|peer| peer.standing == Standing::Learner)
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

    /// Returns the address and the round-trip time of each voter that has recently reported. A
    /// learner takes no part in elections, so it has no result.
    pub fn round_trips(&self) -> Vec<(String, Duration)> {
        let (state, now) = (self.state(), self.0.handles.clock.monotonic());
        let measured = |(id, peer): (&u64, &Peer)| {
            Some((peer.address.clone(), state.round_trips.get(id)?.shortest(now)?))
        };
        let members = &state.decision.members;
        let voters =
            members.all.iter().filter(|(id, _)| members.votes(**id) && members.votes(self.id()));
        voters.filter_map(measured).collect()
    }

    /// Returns true if `member` has connected from its address since this member started.
    pub fn has_connected(&self, member: &Member) -> bool {
        self.state().seen_addresses.get(&member.id) == Some(&member.address)
    }

    /// Returns the reason why the peers reject this member, if too few accept it to form a quorum.
    pub fn refusal(&self) -> Option<String> {
        let state = self.state();
        if state.is_replaced {
            return Some(REPLACED.to_owned());
        }
        // The learners of a misconfigured standby must not depose the leader.
        let members = &state.decision.members;
        let mut refusals = state.refusals.iter().filter(|(id, _)| members.votes(**id));
        let is_refused = members.is_outvoted(refusals.clone().count());
        refusals.next().filter(|_| is_refused).map(|(_, cause)| cause.clone())
    }

    /// Returns the evidence of the origin of this member's store.
    pub(super) fn provenance(&self) -> Provenance {
        let candidate = self.state().candidate.clone();
        candidate.map_or_else(|| self.state().provenance.clone(), |broker| broker.provenance())
    }

    /// Returns the store of a peer, if too many voters are foreign to `own` for a quorum.
    pub(crate) fn foreign_majority(&self, own: &Provenance) -> Option<Provenance> {
        let state = self.state();
        let members = &state.decision.members;
        let voters = state.foreign.iter().filter(|(id, _)| members.votes(**id));
        let mut foreign = voters.map(|(_, store)| store).filter(|store| own.is_foreign_to(store));
        let is_outvoted = members.is_outvoted(foreign.clone().count());
        foreign.next().filter(|_| is_outvoted).cloned()
    }

    /// Returns a sentence that names the members an election is waiting for, if too few can vote.
    pub(crate) fn waiting_for(&self) -> Option<String> {
        let waiting = self.state().waiting_for.clone()?;
        Some(self.describe_foreign_peer().unwrap_or(waiting))
    }

    /// Returns the cause and the remedy if a running peer has another log.
    fn describe_foreign_peer(&self) -> Option<String> {
        let own = self.provenance();
        let state = self.state();
        let (id, theirs) = state.foreign.iter().find(|(_, theirs)| own.is_foreign_to(theirs))?;
        Some(format!(
            "this member has {own}, but n{} has {theirs}; stop the member with the wrong volume",
            id.saturating_sub(1)
        ))
    }

    pub(crate) fn voters(&self) -> Vec<Voter> {
        self.state().voters.clone()
    }

    /// Returns true if this member has every message that it has acknowledged.
    pub(crate) fn is_complete(&self) -> bool {
        self.state().is_complete
    }

    /// Returns true if every later leader must have the records that this member knows to be
    /// committed. `accept-loss` ends that guarantee, because it removes this member's vote.
    pub(crate) fn are_commits_final(&self) -> bool {
        self.0.config.is_synced && self.is_complete() && self.votes(self.id())
    }

    /// Returns false until `leader` has checked this member's store for signs of a restore.
    pub(crate) fn may_follow(&self, leader: u64) -> bool {
        self.state().permitted_leaders.as_ref().is_none_or(|ids| ids.contains(&leader))
    }

    /// Returns true if this member has neither led nor caught up since it restarted.
    pub(crate) fn is_unverified(&self) -> bool {
        self.state().permitted_leaders.is_some()
    }

    pub(crate) fn set_prefers_to_follow(&self, prefers: bool) {
        self.state().prefers_to_follow = prefers;
    }

    pub(crate) fn set_impaired(&self, is_impaired: bool) {
        self.state().is_impaired = is_impaired;
    }

    /// Suspends or resumes the transfers to the preferred member; see
    /// [`BrokerStatus::is_preferred_blocked`].
    pub fn set_preferred_blocked(&self, is_blocked: bool) {
        self.state().is_preferred_blocked = is_blocked;
    }

    /// Records that this member leads with a slow disk. The time is kept here, because a slow member
    /// often has to reopen its store, and only the election continues meanwhile.
    pub fn record_slow_leadership(&self, now: Monotonic) {
        self.state().led_slowly_at = Some(now);
    }

    /// Returns the last time at which this member led with a slow disk.
    pub fn led_slowly_at(&self) -> Option<Monotonic> {
        self.state().led_slowly_at
    }

    /// Announces a shutdown. From now on, this member leads only if no other voter can.
    pub fn announce_leaving(&self) {
        self.state().is_leaving = true;
        self.send(Input::Changed);
    }

    /// Waits until a transfer requests a pause in a term above `after`, and returns that term.
    pub async fn pause_requested(&self, after: u64) -> u64 {
        let _ = self.0.pause_requests.wait(after + 1).await;
        self.0.pause_requests.reached()
    }

    /// Reports that the leader of `term` has paused, or with `None` that the broker serves its
    /// clients. Transfers wait for a pause only after the first call.
    pub fn report_pause(&self, term: Option<u64>) {
        self.state().paused_term = Some(term.unwrap_or(0));
        self.send(Input::Changed);
    }

    /// Returns true if the current term began with a transfer instead of a failure.
    pub fn is_planned_term(&self) -> bool {
        self.state().decision.is_planned()
    }

    /// Returns true if this member last began to lead without a quorum of complete voters, so that
    /// its log may lack acknowledged messages.
    pub fn may_lack_tail(&self) -> bool {
        self.state().may_lack_tail
    }

    /// Returns the id of the elected leader.
    pub fn leader_id(&self) -> Option<u64> {
        self.state().decision.leader
    }

    /// Returns true if this member has learned within `period` that it is no longer the leader.
    pub fn was_deposed_within(&self, period: Duration) -> bool {
        let now = self.0.handles.clock.monotonic();
        self.state().deposed_at.is_some_and(|at| now.since(at) < period)
    }

    /// Returns true if this member was elected despite a defect in its state, because no voter has
    /// better data. A leader that finds a defect later must step down and be elected again.
    pub fn may_adopt_state(&self) -> bool {
        let state = self.state();
        state.decision.leader == Some(self.id()) && state.reported_intact_in != state.decision.term
    }

    /// Durably records that this member may have lost acknowledged messages. Returns false after shutdown.
    pub(crate) async fn mark_incomplete(&self) -> Result<bool, ReplicaStateError> {
        Ok(self.request(Event::Incomplete).await?.is_some())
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
        // request for the opposite.
        self.send(Input::Request(PeerMessage::Change(change)));
        Ok(())
    }

    /// Accepts the permanent loss of the quorum. This member continues with the log that it has,
    /// and the other members replicate that log if they return.
    ///
    /// # Errors
    /// Returns a message for the operator if a quorum is available or this member's disk is new.
    pub async fn accept_loss(&self) -> Result<(), String> {
        self.continue_alone(None).await
    }

    /// Like [`Election::accept_loss`], but only the members in `site` become voters again. All other
    /// members become learners.
    ///
    /// # Errors
    /// See [`Election::accept_loss`].
    pub async fn take_over(&self, site: Vec<u64>) -> Result<(), String> {
        self.continue_alone(Some(site)).await
    }

    /// Returns the commit point that this member knew when it accepted the loss that has led to
    /// `epoch`. The lost members may have replaced the later records with others.
    #[must_use]
    pub fn commit_point_at_loss(&self, epoch: u64) -> Option<u64> {
        let (term, commit_point) = self.state().accepted_loss?;
        (Epochs::of_term(term) / PROMOTION == epoch / PROMOTION).then_some(commit_point)
    }

    async fn continue_alone(&self, site: Option<Vec<u64>>) -> Result<(), String> {
        if let Some(cause) = self.describe_foreign_peer() {
            return Err(cause);
        }
        let response = self.request(|done| Event::AcceptLoss(site, done)).await;
        response.map_err(|error| error.to_string())?.ok_or("the broker is shutting down")?
    }

    /// Requests that member `id` becomes a learner. The request expires with the current term.
    ///
    /// # Errors
    /// Returns a message for the operator unless this member leads, and `id` is another member.
    pub fn demote(&self, id: u64) -> Result<(), String> {
        let (term, leader) = self.leader();
        if leader.is_none_or(|(leader, _)| leader != self.id()) {
            return Err("only the leader can demote a member".to_owned());
        }
        if id == self.id() || !self.knows(id) {
            return Err(format!("n{} is not a follower of this leader", id.saturating_sub(1)));
        }
        self.send(Input::Request(PeerMessage::Demote { id, term }));
        Ok(())
    }

    /// Reports that a name server lists the member at the peer `address` as the leader in `epoch`. A
    /// member whose site has been taken over then stops serving.
    pub fn observe_listed_leader(&self, address: &str, epoch: u64) {
        if let Some(term) = epoch.checked_sub(Epochs::of_term(0)) {
            self.send(Input::LeaderListed(address.to_owned(), term));
        }
    }

    /// Requests a leadership transfer to `member`. The transfer succeeds only if the member's log
    /// is sufficiently up to date.
    pub fn transfer_to(&self, member: u64) {
        self.send(Input::Request(PeerMessage::TransferTo(member)));
    }

    /// Records that this member starts to lead the term for which it was elected, and returns the
    /// term. Returns `None` if a later term has started.
    ///
    /// A member never leads a term twice. Otherwise records that it appended and then lost would
    /// share an epoch with the records that it appends next.
    pub(crate) async fn begin_to_lead(&self) -> Result<Option<u64>, ReplicaStateError> {
        Ok(self.request(Event::BeginLeading).await?.flatten())
    }

    /// Records that this member has every message acknowledged so far.
    pub(crate) fn mark_complete(&self) {
        self.send(Input::Complete);
    }

    /// Registers the running broker with the election, or unregisters it if `candidate` is `None`.
    pub(crate) fn set_candidate(&self, candidate: Option<Arc<dyn Candidate>>) {
        let provenance = self.provenance();
        self.state().provenance = provenance;
        self.state().candidate = candidate;
        self.send(Input::Changed);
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
        self.wait_until(|it| it.leader.is_some_and(|id| *first.get_or_insert(id) != id)).await;
    }

    /// Waits until the current decision satisfies `condition`.
    pub(crate) async fn wait_until(&self, mut condition: impl FnMut(&Decision) -> bool) {
        loop {
            let count = self.decisions();
            if condition(&self.state().decision) {
                return;
            }
            self.wait_for_decision(count).await;
        }
    }

    /// Wakes the tasks that wait for a decision.
    pub(super) fn notify(&self) {
        // The lock serializes the increments of different tasks.
        let _state = self.state();
        self.0.decisions.raise_to(self.decisions() + 1);
    }

    /// Queues an input. After shutdown the input is dropped.
    pub(super) fn send(&self, input: Input) {
        let _ = self.0.events.send(Event::Input(input));
    }

    /// Returns the election task's response to `event`, or `None` after shutdown.
    async fn request<T>(
        &self,
        event: impl FnOnce(oneshot::Sender<T>) -> Event,
    ) -> Result<Option<T>, ReplicaStateError> {
        let ((done, response), failures) = (oneshot::channel(), &self.0.failed_writes);
        let _ = self.0.events.send(event(done));
        tokio::select! {
            biased;
            response = response => Ok(response.ok()),
            _ = failures.wait(failures.reached() + FAILED_WRITES_MAX) => {
                let source = std::io::Error::other("writes keep failing; see the log for the cause");
                Err(ReplicaStateError::Disk { path: self.0.config.path.clone(), source })
            }
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }

    pub(super) fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let ended = self.0.ended.clone();
        let task = async move { _ = race(ended.stopped(), task).await };
        let task = self.0.handles.tasks.spawn(name, task);
        self.0.tasks.lock().push(task);
    }

    /// Spawns a task that client traffic must not delay, and that ends with the election.
    pub(super) fn spawn_urgent(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let tasks = &self.0.handles.tasks;
        let ended = self.0.ended.clone();
        let urgent = tasks.run_urgent(async move { _ = race(ended.stopped(), task).await });
        let task = tasks.spawn(name, urgent);
        self.0.tasks.lock().push(task);
    }
}
