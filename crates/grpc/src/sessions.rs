//! The state that a node keeps for each client, whichever connections the client's calls use.
//!
//! No call requires a session. Sessions serve to list clients, to deliver transaction checks and to
//! detect dead push consumers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use acl::Login;
use bytes::Bytes;
use runtime::Monotonic;
use runtime::sync::Mutex;
use tokio::sync::{Notify, mpsc};

use crate::budget::{self, Purpose, Share};
use crate::framing;
use crate::proto::Command;

/// The maximum number of sessions of one account.
const SESSIONS_MAX: usize = 100_000;
/// The maximum number of topics for which a producer receives transaction checks.
pub(crate) const TOPICS_MAX: usize = 1_024;
/// The length of the queued commands of one stream at which further commands are dropped.
const QUEUED_LEN_MAX: usize = 8 << 20;
/// The length of the queued commands of one stream above which commands are charged.
const UNCHARGED_LEN_MAX: usize = 64 << 10;
/// The time without a heartbeat or a receive after which a client is considered dead.
const SILENCE_MAX: Duration = Duration::from_secs(120);

/// Identifies a client. Clients choose their IDs, so each account has its own set of IDs.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClientKey {
    pub(crate) account: Option<String>,
    pub(crate) id: String,
}

/// One client.
#[derive(Default)]
pub(crate) struct Session {
    /// The topics to which the client has sent a transactional message.
    pub(crate) topics: BTreeSet<String>,
    /// The open Telemetry streams. A client can open a new stream before its old stream has ended.
    pub(crate) streams: Vec<Telemetry>,
    pub(crate) seen_at: Monotonic,
}

impl Session {
    /// Makes the streams update the client's registration. Returns false if there is no stream.
    pub(crate) fn refresh(&self) -> bool {
        self.streams.iter().for_each(|stream| stream.refresh.notify_one());
        !self.streams.is_empty()
    }
}

/// A Telemetry stream, and the account that opened it.
#[derive(Clone)]
pub(crate) struct Telemetry {
    commands: mpsc::UnboundedSender<Bytes>,
    /// The total encoded length of the queued commands.
    queued_len: Arc<AtomicUsize>,
    budget: Share,
    pub(crate) login: Option<Login>,
    /// Signalled when the stream must update the client's registration.
    pub(crate) refresh: Arc<Notify>,
}

impl PartialEq for Telemetry {
    fn eq(&self, other: &Self) -> bool {
        self.commands.same_channel(&other.commands)
    }
}

impl Telemetry {
    /// Returns a stream's handle, and the receiver of its commands.
    pub(crate) fn open(
        login: Option<Login>,
        budget: Share,
    ) -> (Self, mpsc::UnboundedReceiver<Bytes>) {
        let (commands, receiver) = mpsc::unbounded_channel();
        let (queued_len, refresh) = Default::default();
        (Self { commands, queued_len, budget, login, refresh }, receiver)
    }

    /// Queues a command. Returns `None` if the queue or the budget is full, or the stream has ended.
    pub(crate) fn push(&self, command: &Command) -> Option<()> {
        let (command, mut charge) =
            (framing::encoded(command), self.budget.charge(Purpose::Expansion));
        let is_free = self.queued_len.load(Relaxed) + command.len() <= UNCHARGED_LEN_MAX;
        if !is_free && !charge.try_add(command.len()) {
            return None;
        }
        let add = |len| (len < QUEUED_LEN_MAX).then(|| len + command.len());
        self.queued_len.try_update(Relaxed, Relaxed, add).ok()?;
        self.commands.send(budget::attach(command, charge)).ok()
    }

    /// Records that the stream has taken `command` from the queue.
    pub(crate) fn dequeued(&self, command: &Bytes) {
        self.queued_len.fetch_sub(command.len(), Relaxed);
    }
}

/// The sessions of a node, by account and client ID.
#[derive(Default)]
pub(crate) struct Sessions(Mutex<BTreeMap<Option<String>, BTreeMap<String, Session>>>);

impl Sessions {
    /// Records a call of a client, and applies `change` to the client's session. Creates the session
    /// if necessary, and returns `None` if the account has too many sessions.
    pub(crate) fn update<T>(
        &self,
        client: ClientKey,
        now: Monotonic,
        change: impl FnOnce(&mut Session) -> T,
    ) -> Option<T> {
        let mut accounts = self.0.lock();
        let all = accounts.entry(client.account).or_default();
        if all.len() >= SESSIONS_MAX && !all.contains_key(&client.id) {
            return None;
        }
        let session = all.entry(client.id).or_default();
        session.seen_at = now;
        Some(change(session))
    }

    /// Applies `action` to a client's session, if the session exists.
    pub(crate) fn with<T>(
        &self,
        client: &ClientKey,
        action: impl FnOnce(&mut Session) -> T,
    ) -> Option<T> {
        self.0.lock().get_mut(&client.account)?.get_mut(&client.id).map(action)
    }

    pub(crate) fn remove(&self, client: &ClientKey) -> Option<Session> {
        self.0.lock().get_mut(&client.account)?.remove(&client.id)
    }

    /// Removes the sessions of silent clients that have no Telemetry stream.
    pub(crate) fn expire(&self, now: Monotonic) {
        self.0.lock().retain(|_, all| {
            all.retain(|_, it| !it.streams.is_empty() || now.since(it.seen_at) < SILENCE_MAX);
            !all.is_empty()
        });
    }
}
