//! What the rest of the broker has of an election: a handle to ask and to tell it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use runtime::sync::{Stop, Watermark, race};
use runtime::{Boxed, Stream, Task};
use serde::{Deserialize, Serialize};
use store::RecoveryWatch;
use tokio::sync::{mpsc, oneshot};

use super::decision::{Decision, LogPosition};
use super::letter::Letter;
use super::members::{Change, Peer, Standing};
use crate::frame::Frame;
use crate::handles::Handles;

/// What an election is told.
#[derive(Clone, Debug)]
pub struct ElectionConfig {
    /// The cluster; members of another one are not heard.
    pub cluster: String,
    /// The broker name; members of another one are not heard.
    pub name: String,
    /// This member.
    pub id: u64,
    /// All of them, with the address where each listens for the others, until they decide otherwise.
    pub members: BTreeMap<u64, String>,
    /// Where this one listens.
    pub listen: String,
    /// The member that leads whenever its log allows it.
    pub preferred: Option<u64>,
    /// A leader says ten times in the time in which its silence is noticed that it lives.
    pub tick: Duration,
    /// Whether an acknowledged message is on the disk of each member that counts: without it a loss of
    /// power may take some.
    pub is_synced: bool,
    /// The file of votes and decisions.
    pub path: String,
}

/// The running election. Clones are the same one.
#[derive(Clone)]
pub struct Election(pub(super) Arc<Shared>);

/// What another member is known to be.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// Its number in `dLegerPeers`, counted from 1.
    pub id: u64,
    /// Where it listens for the others.
    pub address: String,
    /// For how long nothing was heard of it, in ms; `None`: not since this one was started.
    pub silent_ms: Option<u64>,
    /// What it is to the others; `None` from a broker that does not say.
    #[serde(default)]
    pub standing: Option<Standing>,
}

/// The broker of this member, while it runs.
pub(crate) trait Candidate: Send + Sync {
    /// What it holds.
    fn position(&self) -> LogPosition;
    /// The round in which it takes messages.
    fn leads(&self) -> Option<u64>;
    /// Whether a majority holds all that was written before that round.
    fn is_settled(&self) -> bool;
    /// Whether its disk has stood still for a while, with messages that wait for it.
    fn is_stuck(&self) -> bool;
    /// Whether it leads, and has not heard a majority for a while.
    fn is_alone(&self) -> bool;
    /// Serves a connection of another member that is not about the election.
    fn meet(&self, first: Frame, stream: Stream) -> Boxed<'static, ()>;
}

/// What the task that decides is told.
pub(super) enum Event {
    /// Another member has written.
    Letter { from: u64, letter: Letter },
    /// There is no connection to it.
    Gone { member: u64 },
    /// It says that this one is no member, and why.
    Refused { by: u64, cause: String },
    /// The broker is another one, or there is none.
    Changed,
    /// The broker begins to lead.
    Begin { done: oneshot::Sender<Option<u64>> },
    /// The broker holds all that was acknowledged.
    Complete,
    /// An operator wants this member to lead.
    Wish(u64),
    /// An operator wants other members.
    Change(Change),
    /// An operator gives a majority up: this member goes on with what it holds.
    StartOver { done: oneshot::Sender<Result<(), String>> },
    /// The end.
    Close { clean: bool, done: oneshot::Sender<()> },
}

pub(super) struct Shared {
    pub(super) handles: Handles,
    pub(super) config: ElectionConfig,
    pub(super) state: Mutex<State>,
    /// Rises with every decision.
    pub(super) decisions: Watermark,
    pub(super) events: mpsc::UnboundedSender<Event>,
    pub(super) ended: Stop,
    pub(super) tasks: Mutex<Vec<Task>>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) decision: Decision,
    /// The last round in which this member began to lead.
    pub(super) led: u64,
    pub(super) candidate: Option<Arc<dyn Candidate>>,
    /// For how long the others were not heard, in ms.
    pub(super) silent_ms: BTreeMap<u64, u64>,
    /// Why others take this one for no member.
    pub(super) refusals: BTreeMap<u64, String>,
    /// Why a broker was refused last.
    pub(super) refused: String,
    /// The members that prevent an election, as a sentence for the status.
    pub(super) waiting_for: Option<String>,
    /// The progress of the store's recovery.
    pub(super) recovery: RecoveryWatch,
}

impl Election {
    /// Ends it. `clean`: the store was closed in order, and holds all that this member confirmed.
    pub async fn shutdown(&self, clean: bool) {
        let (done, saved) = oneshot::channel();
        // A driver that has ended has nothing to save.
        if self.0.events.send(Event::Close { clean, done }).is_ok() {
            let _ = saved.await;
        }
        self.0.ended.stop();
        let tasks = std::mem::take(&mut *self.tasks());
        for task in tasks {
            task.join().await;
        }
    }

    /// Whether this member is to lead a round in which it has not led yet. Its broker must start again
    /// then, in that role.
    pub fn is_chosen(&self) -> bool {
        let state = self.state();
        state.decision.leader == Some(self.0.config.id) && state.decision.round > state.led
    }

    /// This member's number.
    pub fn id(&self) -> u64 {
        self.0.config.id
    }

    /// How many members are a majority.
    pub fn majority(&self) -> usize {
        self.state().decision.members.voters() / 2 + 1
    }

    /// Whether the copy of `id` counts.
    pub fn votes(&self, id: u64) -> bool {
        self.state().decision.members.votes(id)
    }

    /// Whether `id` belongs to this broker name.
    pub fn knows(&self, id: u64) -> bool {
        self.state().decision.members.all.contains_key(&id)
    }

    /// The other members, and whether they are heard.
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

    /// Why this one takes no part although it runs, if so: the others do not know it.
    pub fn refusal(&self) -> Option<String> {
        let state = self.state();
        let is_refused = state.decision.members.is_outvoted(state.refusals.len());
        state.refusals.values().next().filter(|_| is_refused).cloned()
    }

    /// Names the members that prevent an election, if too few can vote.
    pub(crate) fn waiting_for(&self) -> Option<String> {
        self.state().waiting_for.clone()
    }

    /// Sets the recovery to observe. An elected member is not replaced while its recovery makes progress.
    pub fn watch_recovery(&self, recovery: RecoveryWatch) {
        self.state().recovery = recovery;
    }

    /// Takes a member in or out, if the others agree on who leads within some seconds.
    ///
    /// # Errors
    /// It cannot be, in words for an operator.
    pub fn change(&self, change: Change) -> Result<(), String> {
        self.state().decision.members.with(&change)?;
        // Also when it is so already: an earlier wish for the contrary may be on its way. An election that
        // has ended changes nothing.
        let _ = self.0.events.send(Event::Change(change));
        Ok(())
    }

    /// Gives up a majority that is lost for good: this member goes on with what it holds, and the others
    /// copy that if they come back.
    ///
    /// # Errors
    /// A majority is there, or this member holds nothing, in words for an operator.
    pub async fn start_over(&self) -> Result<(), String> {
        let (done, noted) = oneshot::channel();
        let ends = |_| "the broker ends".to_owned();
        self.0.events.send(Event::StartOver { done }).map_err(|_| ends(()))?;
        noted.await.map_err(|_| ends(()))?
    }

    /// Asks that `member` leads, which happens if its log allows it.
    pub fn wish(&self, member: u64) {
        // An election that has ended fulfils none.
        let _ = self.0.events.send(Event::Wish(member));
    }

    /// Notes that this member leads the round for which it was chosen, and gives the round; `None` when
    /// another one has begun meanwhile. It leads no round twice: what it appended and lost in between
    /// would have one name with what it appends next.
    pub(crate) async fn begin_to_lead(&self) -> Option<u64> {
        let (done, noted) = oneshot::channel();
        self.0.events.send(Event::Begin { done }).ok()?;
        noted.await.ok().flatten()
    }

    /// Notes that this member holds all that was acknowledged until now.
    pub(crate) fn is_complete(&self) {
        let _ = self.0.events.send(Event::Complete);
    }

    /// The broker takes part from now on, or no more.
    pub(crate) fn set_candidate(&self, candidate: Option<Arc<dyn Candidate>>) {
        self.state().candidate = candidate;
        let _ = self.0.events.send(Event::Changed);
    }

    /// The round that this member obeys, and who leads in it: its number and address.
    pub(crate) fn leader(&self) -> (u64, Option<(u64, String)>) {
        let state = self.state();
        let Decision { round, leader, members, .. } = &state.decision;
        let address = |id: u64| Some((id, members.all.get(&id)?.address.clone()));
        (*round, leader.and_then(address))
    }

    /// The count of decisions until now; see [`Election::decided`].
    pub(crate) fn decisions(&self) -> u64 {
        self.0.decisions.reached()
    }

    /// Returns when there is a decision behind the first `count`.
    pub(crate) async fn decided(&self, count: u64) {
        let _ = self.0.decisions.wait(count + 1).await;
    }

    /// Returns when another member leads than does now. Where none does at the moment, the next one may well
    /// be the same again.
    pub async fn is_replaced(&self) {
        let mut first = None;
        loop {
            let count = self.decisions();
            if let Some((leader, _)) = self.leader().1
                && *first.get_or_insert(leader) != leader
            {
                return;
            }
            self.decided(count).await;
        }
    }

    /// Returns when this member obeys a later round.
    pub(crate) async fn is_over(&self, round: u64) {
        loop {
            let count = self.decisions();
            if self.leader().0 > round {
                return;
            }
            self.decided(count).await;
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn tasks(&self) -> MutexGuard<'_, Vec<Task>> {
        self.0.tasks.lock().unwrap_or_else(PoisonError::into_inner)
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
