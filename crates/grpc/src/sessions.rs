//! What one connection knows about its clients. Some SDKs share a connection between clients.
//!
//! No call requires a session. Sessions serve only to list clients and to deliver transaction checks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use acl::Identity;
use prost::Message as _;
use protocol::body::SubscriptionData;
use runtime::Monotonic;
use runtime::sync::Mutex;
use tokio::sync::mpsc;

use crate::proto::Command;

/// The maximum number of sessions on one connection.
const SESSIONS_MAX: usize = 1_024;
/// The maximum number of topics for which a producer receives transaction checks.
pub(crate) const TOPICS_MAX: usize = 1_024;
/// The length of the queued commands of one stream at which further commands are dropped.
const QUEUED_LEN_MAX: usize = 8 << 20;
/// The time without a heartbeat or a receive after which a client is considered dead.
const SILENCE_MAX: Duration = Duration::from_secs(120);

/// One client.
#[derive(Clone, Default)]
pub(crate) struct Session {
    /// The topics that the client sends to.
    pub(crate) topics: BTreeSet<String>,
    /// The client's consumer group, if the client is a consumer.
    pub(crate) group: Option<String>,
    pub(crate) subscriptions: Vec<SubscriptionData>,
    /// The open Telemetry stream.
    pub(crate) telemetry: Option<Telemetry>,
    seen_at: Monotonic,
}

/// A Telemetry stream, and the account that opened it.
#[derive(Clone)]
pub(crate) struct Telemetry {
    commands: mpsc::UnboundedSender<Command>,
    /// The total encoded length of the queued commands.
    queued_len: Arc<AtomicUsize>,
    pub(crate) identity: Option<Identity>,
}

impl Telemetry {
    /// Returns a stream's handle, and the receiver of its commands.
    pub(crate) fn open(identity: Option<Identity>) -> (Self, mpsc::UnboundedReceiver<Command>) {
        let (commands, receiver) = mpsc::unbounded_channel();
        (Self { commands, queued_len: Arc::default(), identity }, receiver)
    }

    /// Queues a command. Returns `None` if the queue is full or the stream has ended.
    pub(crate) fn push(&self, command: Command) -> Option<()> {
        let add = |len| (len < QUEUED_LEN_MAX).then(|| len + command.encoded_len());
        self.queued_len.fetch_update(Relaxed, Relaxed, add).ok()?;
        self.commands.send(command).ok()
    }

    /// Records that the stream has taken `command` from the queue.
    pub(crate) fn dequeued(&self, command: &Command) {
        self.queued_len.fetch_sub(command.encoded_len(), Relaxed);
    }
}

/// The sessions of one connection, by client ID.
#[derive(Default)]
pub(crate) struct Sessions {
    by_client: Mutex<BTreeMap<String, Session>>,
    /// The broker name of each remoting connection on which a client has been registered.
    pub(crate) brokers: Mutex<BTreeMap<u64, String>>,
}

impl Sessions {
    /// Applies `change` to a client's session, and creates the session if necessary. Returns `None`
    /// if the connection has too many sessions.
    pub(crate) fn update<T>(
        &self,
        client: &str,
        now: Monotonic,
        change: impl FnOnce(&mut Session) -> T,
    ) -> Option<T> {
        let mut all = self.by_client.lock();
        if !all.contains_key(client) && all.len() < SESSIONS_MAX {
            all.insert(client.to_owned(), Session::default());
        }
        let session = all.get_mut(client)?;
        session.seen_at = now;
        Some(change(session))
    }

    /// Returns a copy of a client's session.
    pub(crate) fn get(&self, client: &str) -> Option<Session> {
        self.by_client.lock().get(client).cloned()
    }

    pub(crate) fn contains(&self, client: &str) -> bool {
        self.by_client.lock().contains_key(client)
    }

    pub(crate) fn remove(&self, client: &str) -> Option<Session> {
        self.by_client.lock().remove(client)
    }

    /// Detaches a stream from its session. Returns the session's topics if the stream was current.
    pub(crate) fn close_telemetry(
        &self,
        client: &str,
        stream: &Telemetry,
    ) -> Option<BTreeSet<String>> {
        let mut all = self.by_client.lock();
        let session = all.get_mut(client)?;
        session.telemetry.take_if(|current| current.commands.same_channel(&stream.commands))?;
        Some(session.topics.clone())
    }

    /// Removes the sessions of silent clients that have no Telemetry stream.
    pub(crate) fn expire(&self, now: Monotonic) {
        let is_alive = |it: &Session| it.telemetry.is_some() || now.since(it.seen_at) < SILENCE_MAX;
        self.by_client.lock().retain(|_, session| is_alive(session));
    }

    /// Returns the Telemetry streams of the clients that send to `topic`.
    pub(crate) fn producers_of(&self, topic: &str) -> Vec<Telemetry> {
        let all = self.by_client.lock();
        let producers = all.values().filter(|session| session.topics.contains(topic));
        producers.filter_map(|session| session.telemetry.clone()).collect()
    }
}
