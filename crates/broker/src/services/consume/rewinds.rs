//! Moves a consumer back if its offset may be from a lost tail of the log.
//!
//! A committed offset proves nothing, because a consumer also commits its stale offset. A connection is
//! *verified* by a pull at or before the trusted end, or at an offset that this log has supplied. Only
//! verified connections raise that end: by their commits, or by their pulls if the group has no commit.
//! The end is replicated state, so a stale offset has no effect however late it arrives, and whichever
//! replica receives it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use message::group;
use protocol::header::PullMessageRequestHeader;
use remoting::Connection;
use runtime::Monotonic;
use runtime::sync::Mutex;
use state::{Progress, QueueKey, queue_key};
use store::QueueHandle;

use super::lost_tail::LostTail;
use super::positions::COMMIT_OFFSET;
use crate::commit::StateLog;
use crate::log::Replica;
use crate::services::clients::registry::ClientRegistry;
use crate::services::queues::deleted_before;

/// A consumer that advances for this long without any commit stores its offsets elsewhere.
const COMMIT_WAIT: Duration = Duration::from_secs(120);
/// The maximum number of verified connections of one consumer and queue. The oldest is forgotten.
const CONNECTIONS_MAX: usize = 64;
/// The maximum number of remembered results of offset queries.
const REPORTED_MAX: usize = 200_000;

/// A consumer that has resumed during this role.
struct Resumed {
    /// The progress, which the state may not include yet.
    progress: Progress,
    /// The verified connections, and whether each has identified its client.
    connections: BTreeMap<u64, bool>,
    has_committed: bool,
    /// True if the end was lowered, so that the state can still have a higher end.
    is_lowered: bool,
    /// The time of the first verified pull after the trusted end.
    ahead_since: Option<Monotonic>,
}

impl Resumed {
    fn record_pull(&mut self, connection: u64, client: Option<u32>, offset: i64, now: Monotonic) {
        if self.connections.len() >= CONNECTIONS_MAX && !self.connections.contains_key(&connection)
        {
            self.connections.pop_first();
        }
        // Two clients of one queue must not replace each other with every pull.
        if self.connections.insert(connection, client.is_some()) != Some(true) {
            self.progress.client = client.or(self.progress.client);
        }
        if !self.has_committed
            && offset > self.progress.end
            && now.since(*self.ahead_since.get_or_insert(now)) >= COMMIT_WAIT
        {
            self.progress.end = Progress::UNLIMITED;
        }
    }

    fn record_commit(&mut self, offset: i64) {
        if offset >= 0 {
            self.has_committed = true;
            self.progress.advance(offset);
        }
    }
}

/// Checks the offsets of pulls during one role.
pub(crate) struct Rewinds {
    replica: Replica,
    /// `None` on a follower.
    log: Option<Arc<StateLog>>,
    clients: Arc<ClientRegistry>,
    /// This leader's loss, until the state includes it.
    unrecorded: ArcSwapOption<LostTail>,
    resumed: Mutex<BTreeMap<QueueKey, Resumed>>,
    /// The result of the last offset query, by connection, topic and queue ID.
    reported: Mutex<BTreeMap<(u64, String, i32), i64>>,
}

impl Rewinds {
    pub(crate) fn new(
        replica: Replica,
        log: Option<Arc<StateLog>>,
        clients: Arc<ClientRegistry>,
        may_lack_tail: bool,
    ) -> Self {
        let unrecorded = ArcSwapOption::from_pointee(LostTail::detect(&replica, may_lack_tail));
        Self {
            replica,
            log,
            clients,
            unrecorded,
            resumed: Mutex::default(),
            reported: Mutex::default(),
        }
    }

    /// Appends this leader's loss, if any, and the consumers that resume meanwhile. Cancel safe.
    pub(crate) async fn record_loss(&self, log: &StateLog) {
        if let Some(tail) = self.unrecorded.load_full()
            && let Some(end) = tail.uncommitted_from
        {
            self.add_loss(tail.ending_at(log, end).await);
        }
        let Some(tail) = self.unrecorded.load_full() else { return };
        tail.record(log).await;
        self.unrecorded.store(None);
        for (consumer, entry) in self.resumed.lock().iter() {
            log.queue_progress(consumer.clone(), entry.progress);
        }
    }

    /// Starts to check pulls against a loss that was found during this role.
    pub(super) fn add_loss(&self, tail: LostTail) {
        // An ended loss may have had the same number.
        self.resumed.lock().clear();
        self.unrecorded.store(Some(Arc::new(tail)));
    }

    /// Returns true if this leader has a loss that is not in the state yet.
    pub(crate) fn has_unrecorded_loss(&self) -> bool {
        self.unrecorded.load().is_some()
    }

    /// Returns the latest loss, if a group can have seen its messages in a topic.
    fn loss_for(&self, topic: &str, group: &str) -> Option<u64> {
        let unrecorded = self.unrecorded.load().as_ref().map(|tail| tail.loss);
        let loss = unrecorded.or_else(|| self.replica.state().lost_tails.latest_for(topic, group));
        loss.filter(|_| !message::group::treatment(group).is_never_rewound)
    }

    fn latest_loss(&self) -> Option<u64> {
        let unrecorded = self.unrecorded.load().as_ref().map(|tail| tail.loss);
        unrecorded.or_else(|| self.replica.state().lost_tails.latest())
    }

    /// Returns the offset to which a valid pull must move back, if any.
    pub(crate) fn check_pull(
        &self,
        connection: &Connection,
        pull: &PullMessageRequestHeader,
        queue: &QueueHandle,
    ) -> Option<i64> {
        let name = pull.consumer_group.as_str();
        let loss = self.loss_for(&pull.topic, name)?;
        let group = queue_key(&pull.topic, name, pull.queue_id);
        let consumer = self.consumer_key(connection, name, &group);
        let client = self.client_hash(name, connection);
        let first = deleted_before(&self.replica, queue) as i64;
        // The processes of a broadcast host do not share their progress.
        let follows_pulls = consumer == group && self.committed(pull).is_none();
        let mut trusted_end = self.trusted_end(&pull.topic, &consumer, loss).max(first);
        if follows_pulls && pull.queue_offset < trusted_end && trusted_end != Progress::UNLIMITED {
            // This pull does not continue the verified pulls, so it may be from another reader.
            trusted_end = self.end_without_progress(&pull.topic, &group).max(first);
        }
        let is_valid = pull.queue_offset <= trusted_end
            || self.is_verified(connection, client, &consumer, loss)
            || self.is_verified(connection, client, &group, loss)
            || self.was_reported(connection, &pull.topic, pull.queue_id, pull.queue_offset);
        let commit = (pull.sys_flag & COMMIT_OFFSET != 0 && pull.commit_offset >= 0)
            .then_some(pull.commit_offset);
        if !is_valid {
            self.lower_commit(pull, trusted_end);
            // The consumer discards the messages that it has received but not processed.
            let processed = commit.or_else(|| self.committed(pull).filter(|_| consumer == group));
            return Some(processed.unwrap_or(trusted_end).clamp(first, trusted_end));
        }
        let now = self.replica.clock.monotonic();
        self.update(&pull.topic, consumer, loss, |entry| {
            // The pull's commit was queued before its connection was verified.
            if let Some(offset) = commit {
                entry.record_commit(offset);
            }
            entry.record_pull(connection.id(), client, pull.queue_offset, now);
            if follows_pulls && !entry.has_committed {
                entry.progress.end = entry.progress.end.max(pull.queue_offset);
            }
        });
        None
    }

    /// Returns `group`, or the key of the connection's host if the group broadcasts. Each host stores
    /// its own offsets, and a client ID can change with a restart.
    fn consumer_key(&self, connection: &Connection, name: &str, group: &QueueKey) -> QueueKey {
        let host = || (format!("{} {}", group.0, connection.peer_addr().ip()), group.1);
        let consumers = self.clients.consumers();
        // A pull can precede the group's first heartbeat.
        let broadcasts = consumers.is_broadcasting(name)
            || !consumers.is_online(name)
                && self.replica.state().lost_tails.progress(&host()).is_some();
        if broadcasts { host() } else { group.clone() }
    }

    /// Raises the trusted end to a verified commit. Call this before the commit is queued. The former
    /// owner of a queue commits its stale offset without another pull.
    pub(crate) fn record_commit(
        &self,
        connection: &Connection,
        (topic, group, queue_id): (&str, &str, i32),
        offset: i64,
    ) {
        let Some(loss) = self.loss_for(topic, group) else { return };
        let key = queue_key(topic, group, queue_id);
        if offset >= 0 && self.committed_in((topic, group, queue_id)).is_none() {
            self.forget_pulls(topic, &key, loss);
        }
        let client = self.client_hash(group, connection);
        // POP consumers never commit, so this is a tool that moves their group.
        let moves_pop =
            client.is_none() && self.replica.state().offsets.pops.get_in(&key).is_some();
        let is_verified = moves_pop || self.is_verified(connection, client, &key, loss);
        if is_verified
            || self.was_reported(connection, topic, queue_id, offset)
                && group::validate(group).is_ok()
        {
            self.update(topic, key, loss, |entry| entry.record_commit(offset));
        }
    }

    /// Discards the progress by pulls at a group's first commit. Such a group may not have processed
    /// the messages that it has pulled.
    fn forget_pulls(&self, topic: &str, group: &QueueKey, loss: u64) {
        let end = self.end_without_progress(topic, group);
        let trusted_end = self.trusted_end(topic, group, loss);
        if trusted_end <= end || trusted_end == Progress::UNLIMITED {
            return;
        }
        self.update(topic, group.clone(), loss, |entry| {
            entry.progress.end = end;
            entry.is_lowered = true;
            if let Some(log) = self.log.as_ref().filter(|_| !self.has_unrecorded_loss()) {
                log.lower_progress(group.clone(), entry.progress);
            }
        });
    }

    /// Returns the highest offset that an offset query may return. The new owner of a queue may
    /// already be verified, so its pull would not be moved back.
    pub(crate) fn highest_start(&self, (topic, group, queue_id): (&str, &str, i32)) -> i64 {
        let Some(loss) = self.loss_for(topic, group) else { return Progress::UNLIMITED };
        let key = queue_key(topic, group, queue_id);
        let has_verified = self.read(&key, loss, |entry| !entry.connections.is_empty())
            == Some(true)
            || self.recorded_client(&key, loss).is_some();
        if has_verified { self.trusted_end(topic, &key, loss) } else { Progress::UNLIMITED }
    }

    /// Trusts the offsets up to `end` for a group whose offset was reset.
    pub(crate) fn trust_group(&self, (topic, group, queue_id): (&str, &str, i32), end: i64) {
        if let Some(loss) = self.latest_loss().filter(|_| group::validate(group).is_ok()) {
            let key = queue_key(topic, group, queue_id);
            self.update(topic, key, loss, |entry| entry.progress.advance(end));
        }
    }

    /// Lets a connection pull at the result of its offset query.
    pub(crate) fn trust_offset(&self, connection: &Connection, topic: &str, id: i32, offset: i64) {
        if offset > 0 && self.latest_loss().is_some() {
            let mut reported = self.reported.lock();
            if reported.len() >= REPORTED_MAX {
                reported.pop_first();
            }
            reported.insert((connection.id(), topic.to_owned(), id), offset);
        }
    }

    fn was_reported(&self, connection: &Connection, topic: &str, id: i32, offset: i64) -> bool {
        self.reported.lock().get(&(connection.id(), topic.to_owned(), id)) == Some(&offset)
    }

    /// Identifies the client on a connection. The address distinguishes containers with equal IDs.
    fn client_hash(&self, group: &str, connection: &Connection) -> Option<u32> {
        let id = self.clients.consumers().client_on(group, connection.id())?;
        Some(crc32fast::hash(format!("{id} {}", connection.peer_addr().ip()).as_bytes()))
    }

    fn recorded_client(&self, consumer: &QueueKey, loss: u64) -> Option<u32> {
        let progress = self.replica.state().lost_tails.progress(consumer)?;
        progress.client.filter(|_| progress.loss == loss)
    }

    /// Returns true if the connection or its client has pulled at a valid offset since `loss`.
    fn is_verified(
        &self,
        connection: &Connection,
        client: Option<u32>,
        consumer: &QueueKey,
        loss: u64,
    ) -> bool {
        self.read(consumer, loss, |entry| entry.connections.contains_key(&connection.id()))
            == Some(true)
            || client.is_some() && client == self.recorded_client(consumer, loss)
    }

    /// Returns the offset up to which any connection may continue. The result of a pull is no progress,
    /// because a consumer discards it when it loses the queue.
    fn trusted_end(&self, topic: &str, consumer: &QueueKey, loss: u64) -> i64 {
        let lowered =
            self.read(consumer, loss, |entry| entry.is_lowered.then_some(entry.progress.end));
        // The state has the lower end once it has the first commit.
        if let Some(end) = lowered.flatten()
            && self.replica.state().offsets.committed.get_in(consumer).is_none()
        {
            return end;
        }
        // A follower's entry does not follow the commits that end an unlimited progress.
        let own = self.read(consumer, loss, |entry| entry.progress.end).filter(|end| {
            *end != Progress::UNLIMITED
                || self.log.is_some()
                || self.replica.state().offsets.committed.get_in(consumer).is_none()
        });
        self.recorded_end(topic, consumer).max(own.unwrap_or(0))
    }

    /// Returns the trusted end without the progress that only this role knows.
    fn recorded_end(&self, topic: &str, consumer: &QueueKey) -> i64 {
        let end_in = |tail: &LostTail| {
            tail.commits
                .get_in(consumer)
                .or_else(|| tail.ends.get(topic)?.get(&consumer.1))
                .copied()
        };
        let unrecorded = self.unrecorded.load().as_deref().map(|tail| end_in(tail).unwrap_or(0));
        let recorded = self.replica.state().lost_tails.trusted_end(topic, consumer);
        unrecorded.into_iter().chain(recorded).min().unwrap_or(Progress::UNLIMITED)
    }

    /// Returns the end that a group can trust before it has resumed.
    fn end_without_progress(&self, topic: &str, group: &QueueKey) -> i64 {
        // The key names the group, but no host.
        self.recorded_end(topic, &(format!("{} ", group.0), group.1))
    }

    fn committed(&self, pull: &PullMessageRequestHeader) -> Option<i64> {
        self.committed_in((&pull.topic, &pull.consumer_group, pull.queue_id))
    }

    /// Returns the group's last commit, which may not be applied yet.
    fn committed_in(&self, (topic, group, queue_id): (&str, &str, i32)) -> Option<i64> {
        let key = queue_key(topic, group, queue_id);
        let queued = self.log.as_ref().and_then(|log| log.queued_offset(&key));
        queued.or_else(|| self.replica.machine.offset(topic, group, queue_id))
    }

    /// Undoes a stale commit, so that the next owner of the queue does not start there.
    fn lower_commit(&self, pull: &PullMessageRequestHeader, offset: i64) {
        let Some(log) = &self.log else { return };
        let PullMessageRequestHeader { topic, consumer_group: group, queue_id, .. } = pull;
        let key = queue_key(topic, group, *queue_id);
        let latest = self.committed(pull);
        log.machine.local.lock().confirm(&key, i64::MAX);
        if latest > Some(offset) {
            // The consumer's next commit repeats a rejected one.
            let _ = log.commit((topic, group, *queue_id), offset);
        }
    }

    fn read<T>(
        &self,
        consumer: &QueueKey,
        loss: u64,
        read: impl FnOnce(&Resumed) -> T,
    ) -> Option<T> {
        self.resumed.lock().get(consumer).filter(|entry| entry.progress.loss == loss).map(read)
    }

    /// Creates or changes the consumer's entry for `loss`, and queues its progress on a leader.
    fn update(
        &self,
        topic: &str,
        consumer: QueueKey,
        loss: u64,
        change: impl FnOnce(&mut Resumed),
    ) {
        let mut resumed = self.resumed.lock();
        let before = resumed.get(&consumer).map(|entry| entry.progress);
        if before.is_some_and(|progress| progress.loss != loss) {
            resumed.remove(&consumer);
        }
        let entry = resumed.entry(consumer.clone()).or_insert_with(|| Resumed {
            progress: Progress::new(loss, self.recorded_end(topic, &consumer)),
            connections: BTreeMap::new(),
            has_committed: false,
            is_lowered: false,
            ahead_since: None,
        });
        change(entry);
        // `record_loss` queues the progress that precedes the record of its loss.
        if let Some(log) = &self.log
            && before != Some(entry.progress)
            && self.unrecorded.load().is_none()
        {
            log.queue_progress(consumer, entry.progress);
        }
    }
}
