//! Moves a consumer back if its offset may be from a lost tail of the log.
//!
//! A committed offset proves nothing, because a consumer also commits its stale offset. Only a pull
//! at or before the recorded end, or an offset that this log has supplied, makes a consumer trusted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use message::group;
use protocol::header::PullMessageRequestHeader;
use remoting::Connection;
use runtime::Monotonic;
use runtime::sync::Mutex;
use state::{Change, QueueKey, TailChange, queue_key};
use store::QueueHandle;

use super::lost_tail::{LostTail, is_exempt};
use super::positions::{self, COMMIT_OFFSET};
use crate::log::{Replica, StateLog};
use crate::services::clients::registry::ClientRegistry;

/// The time after a group's first valid pull during which each connection is checked separately. It
/// covers the route refresh and the rebalance of the group's other consumers.
const PER_CONNECTION_TIME: Duration = Duration::from_secs(120);
/// The maximum number of remembered results of offset queries.
const REPORTED_MAX: usize = 200_000;

/// A consumer that has resumed during this role.
struct Resumed {
    loss: u64,
    /// The highest offset that the consumer's other connections can trust until `checked_until`.
    trusted_end: i64,
    checked_until: Monotonic,
    /// The connections that have pulled at a valid offset.
    connections: BTreeSet<u64>,
    /// Whether the last commit is beyond `trusted_end`, and is not from one of `connections`.
    may_have_stale_commit: bool,
    is_logged: bool,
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
        let Some(tail) = self.unrecorded.load_full() else { return };
        tail.record(log).await;
        self.unrecorded.store(None);
        let mut resumed = self.resumed.lock();
        let consumers: Vec<QueueKey> = resumed.keys().cloned().collect();
        for consumer in consumers {
            self.resume(&mut resumed, consumer, tail.loss, 0);
        }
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
        let loss = self.latest_loss()?;
        let name = pull.consumer_group.as_str();
        if is_exempt(name) {
            return None;
        }
        let group = queue_key(&pull.topic, name, pull.queue_id);
        let mut consumer = group.clone();
        if self.clients.consumers().is_broadcasting(name) {
            // Each host stores its own offsets, and a client ID can change with a restart.
            consumer.0 = format!("{} {}", group.0, connection.peer_addr().ip());
        }
        let now = self.replica.clock.monotonic();
        let mut resumed = self.resumed.lock();
        let current = |key| resumed.get(key).filter(|entry| entry.loss == loss);
        let trusted_end = match current(&consumer) {
            Some(entry) if now >= entry.checked_until => i64::MAX,
            Some(entry) => self.delivered_end(entry, &group),
            None => self.recorded_end(&pull.topic, &consumer)?,
        };
        let trusted_end = trusted_end.max(self.replica.history().first_offset(queue) as i64);
        let is_trusted = pull.queue_offset <= trusted_end
            || current(&group).is_some_and(|entry| entry.connections.contains(&connection.id()))
            || self.was_reported(connection, pull);
        if !is_trusted {
            self.lower_commit(pull, trusted_end);
            return Some(trusted_end);
        }
        if current(&group).is_none() {
            // The last pull that this replica served may precede the loss.
            positions::record_pull(&self.replica.machine, group.clone(), pull.queue_offset);
        }
        let carries_last_commit = pull.sys_flag & COMMIT_OFFSET != 0
            && self.committed(&group) == Some(pull.commit_offset);
        // A broadcast consumer is known only by its group until its heartbeat arrives.
        for key in [consumer, group] {
            let entry = self.resume(&mut resumed, key, loss, trusted_end);
            entry.may_have_stale_commit &= !carries_last_commit;
            if now < entry.checked_until {
                entry.connections.insert(connection.id());
            }
        }
        None
    }

    /// Records the origin of a commit before it is queued. The former owner of a queue commits its
    /// stale offset without another pull.
    pub(crate) fn record_commit(
        &self,
        connection: &Connection,
        queue: (&str, &str, i32),
        offset: i64,
    ) {
        self.while_checked(queue, |entry, group| {
            if entry.connections.contains(&connection.id()) {
                entry.may_have_stale_commit = false;
            } else {
                entry.trusted_end = self.delivered_end(entry, group);
                entry.may_have_stale_commit = offset > entry.trusted_end;
            }
        });
    }

    /// Returns the highest offset that an offset query may return. The new owner of a queue may
    /// already be trusted, so its pull would not be moved back.
    pub(crate) fn highest_start(&self, queue: (&str, &str, i32)) -> i64 {
        let limit = self.while_checked(queue, |entry, _| {
            entry.may_have_stale_commit.then_some(entry.trusted_end)
        });
        limit.flatten().unwrap_or(i64::MAX)
    }

    /// Calls `action` if the group's connections are still checked separately.
    fn while_checked<T>(
        &self,
        (topic, group, queue_id): (&str, &str, i32),
        action: impl FnOnce(&mut Resumed, &QueueKey) -> T,
    ) -> Option<T> {
        let loss = self.latest_loss()?;
        let key = queue_key(topic, group, queue_id);
        let mut resumed = self.resumed.lock();
        let entry = resumed.get_mut(&key).filter(|entry| entry.loss == loss)?;
        (self.replica.clock.monotonic() < entry.checked_until).then(|| action(entry, &key))
    }

    /// Trusts all offsets of a group that is new to a queue, or whose offset was reset.
    pub(crate) fn trust_group(&self, topic: &str, group: &str, queue_id: i32) {
        let Some(loss) = self.latest_loss().filter(|_| group::validate(group).is_ok()) else {
            return;
        };
        let key = queue_key(topic, group, queue_id);
        self.resume(&mut self.resumed.lock(), key, loss, i64::MAX).trusted_end = i64::MAX;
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

    fn was_reported(&self, connection: &Connection, pull: &PullMessageRequestHeader) -> bool {
        let key = (connection.id(), pull.topic.clone(), pull.queue_id);
        self.reported.lock().get(&key) == Some(&pull.queue_offset)
    }

    /// Returns the lowest queue end among the losses since which the consumer has not resumed.
    fn recorded_end(&self, topic: &str, consumer: &QueueKey) -> Option<i64> {
        let end_in = |tail: &LostTail| tail.ends.get(topic)?.get(&consumer.1).copied();
        let unrecorded = self.unrecorded.load().as_deref().map(|tail| end_in(tail).unwrap_or(0));
        let recorded = self.replica.state().lost_tails.trusted_end(topic, consumer);
        unrecorded.into_iter().chain(recorded).min()
    }

    /// Returns the offset up to which a new connection continues its group's progress. A pull alone
    /// is no progress, because a consumer discards its result when it loses the queue.
    fn delivered_end(&self, entry: &Resumed, group: &QueueKey) -> i64 {
        let pulled = positions::pulled(&self.replica.machine, group);
        let committed = self.committed(group).filter(|_| !entry.may_have_stale_commit);
        entry.trusted_end.max(pulled.min(committed).unwrap_or(0))
    }

    /// Returns the group's last commit, which may not be applied yet.
    fn committed(&self, group: &QueueKey) -> Option<i64> {
        let queued = self.log.as_ref().and_then(|log| log.queued_offset(group));
        queued.or_else(|| self.replica.state().offsets.committed.get_in(group).copied())
    }

    /// Undoes a stale commit, so that the next owner of the queue does not start there.
    fn lower_commit(&self, pull: &PullMessageRequestHeader, offset: i64) {
        let Some(log) = &self.log else { return };
        let PullMessageRequestHeader { topic, consumer_group: group, queue_id, .. } = pull;
        let key = queue_key(topic, group, *queue_id);
        let latest = log.queued_offset(&key).max(log.machine.offset(topic, group, *queue_id));
        log.machine.local.lock().confirm(&key, i64::MAX);
        if latest > Some(offset) {
            // The consumer's next commit repeats a rejected one.
            let _ = log.commit((topic, group, *queue_id), offset);
        }
    }

    /// Returns the consumer's entry for `loss`, after creating and logging it if necessary.
    fn resume<'a>(
        &self,
        resumed: &'a mut BTreeMap<QueueKey, Resumed>,
        consumer: QueueKey,
        loss: u64,
        trusted_end: i64,
    ) -> &'a mut Resumed {
        let new = || Resumed {
            loss,
            trusted_end,
            checked_until: self.replica.clock.monotonic() + PER_CONNECTION_TIME,
            connections: BTreeSet::new(),
            may_have_stale_commit: self.committed(&consumer) > Some(trusted_end),
            is_logged: false,
        };
        let entry = resumed.entry(consumer.clone()).or_insert_with(new);
        if entry.loss != loss {
            *entry = new();
        }
        if let Some(log) = &self.log
            && !entry.is_logged
            && log.state().lost_tails.latest() == Some(loss)
        {
            entry.is_logged =
                log.queue(Change::LostTail(TailChange::Resume { loss, consumer })).is_ok();
        }
        entry
    }
}
