//! Appends state records on the leader, and waits until they are committed and applied.
//!
//! Changes wait in one queue, so they reach the log in the order of the calls. All queued changes
//! share one record, and the commits or POP updates of the same queue are merged while they wait.
//!
//! Requests that wait at the same time form a *batch*, whose task appends the queue once. A batch
//! only delays its requests: each then verifies the commit of its own change.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use protocol::ResponseCode;
use runtime::sync::{Either, Mutex, Stop, race};
use runtime::{Monotonic, Tasks};
use state::{Action, Change, GroupOffset, PopChange, Progress, QueueKey, change, queue_key};
use store::{AppendError, Busy, FlushMode};
use tokio::sync::Notify;

use crate::base::response::RETRY_AFTER_OVERLOAD_MS;
use crate::base::{Limits, Refusal};
use crate::commit::pending_work::PendingWork;
use crate::commit::queued_progress::QueuedProgress;
use crate::commit::receipt::Committed;
use crate::log::appended_changes::AppendedChanges;
use crate::log::local_offsets::PendingCommits;
use crate::log::replica::{Replica, deref_to_replica};

/// The maximum time that a change is queued if no request waits for it.
pub(crate) const WRITE_DELAY: Duration = Duration::from_millis(200);
/// The maximum number of queued changes. The queue grows only while the store rejects appends.
const QUEUED_MAX: usize = 200_000;
/// The number of queued changes that are searched for an update of the same queue.
const MERGE_DISTANCE_MAX: usize = 64;
/// The delay with which the simulator lets a batch grow.
const BUGGIFIED_DELAY: Duration = Duration::from_millis(2);
/// The host in a state record, which has no producer and no message ID.
pub(crate) const NO_HOST: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 0);

/// Identifies a queued change and all changes before it. The default stands for the changes of
/// earlier leaders.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(u64);

/// The leader's writer of state records.
pub(crate) struct StateLog {
    replica: Replica,
    /// The reference for the task of a batch.
    this: Weak<Self>,
    tasks: Tasks,
    backlog: Mutex<Backlog>,
    queued: Notify,
    pending_work: OnceLock<Weak<dyn PendingWork>>,
}

deref_to_replica!(StateLog.replica);

/// The changes that have not been applied yet.
#[derive(Default)]
struct Backlog {
    /// The changes that are not in the log yet.
    queued: VecDeque<Change>,
    /// The number of changes that this role has appended.
    appended: u64,
    /// For each unapplied record, its last change and its end offset.
    records: VecDeque<(Ticket, u64)>,
    /// The last change and the end offset of the last record that is known to be applied.
    applied: (Ticket, u64),
    /// The latest unapplied commit of each queue, by `topic@group` and queue ID.
    commits: BTreeMap<QueueKey, (i64, Ticket)>,
    /// The last change that [overrides commits](Change::overrides_commits) or creates a POP state.
    last_override: Ticket,
    /// The last change that resets or deletes offsets.
    last_fence: Ticket,
    /// The last change that must share a record with the changes before it.
    last_undivided: Ticket,
    /// This is appended before `queued`, so that it is as durable as the commits that caused it.
    progress: QueuedProgress,
    /// The number of consecutive changes, up to the last, that a POP update may join or overtake.
    mergeable: usize,
    /// The signal for the end of the batch that will append `queued`.
    batch: Option<Stop>,
    /// The end of the last record that was appended to a flushed log, and so started a flush.
    flushing_to: u64,
}

impl Backlog {
    fn last(&self) -> Ticket {
        Ticket(self.appended + self.queued.len() as u64)
    }

    fn push(&mut self, change: Change) -> Ticket {
        // `commit` finds the POP queues in the applied state, which lacks a queued creation.
        let creates_pop_state =
            matches!(&change, Change::Pop(PopChange { action: Action::Create(_), .. }));
        let overrides_commits = change.overrides_commits() || creates_pop_state;
        if let Change::Pop(pop) = &change
            && !self.commits.is_empty()
        {
            // The change may move the offset, so repeating the last commit would have an effect.
            self.commits.remove(&queue_key(&pop.topic, &pop.group, pop.queue_id as i32));
        }
        if change.fence().is_some() {
            self.last_fence = Ticket(self.last().0 + 1);
        }
        self.queued.push_back(change);
        self.mergeable = 0;
        if overrides_commits {
            self.commits.clear();
            self.last_override = self.last();
        }
        self.last()
    }

    /// Merges a POP update into the previous update of its queue, or else adds it. The update
    /// overtakes only those of other queues, on which it cannot depend.
    fn push_update(&mut self, pop: PopChange) -> Ticket {
        let mergeable = self.mergeable;
        let mut recent = self.queued.iter_mut().rev().take(mergeable.min(MERGE_DISTANCE_MAX));
        let previous = recent.find_map(|change| match change {
            Change::Pop(queued) if queued.has_state_of(&pop) => Some(&mut queued.action),
            _ => None,
        });
        if let (Some(Action::Update(previous)), Action::Update(update)) = (previous, &pop.action)
            && previous.merge(update)
        {
            runtime::sometimes!("broker: two POP updates were merged");
        } else {
            self.push(Change::Pop(pop));
            self.mergeable = mergeable + 1;
        }
        // A request waits only for its last ticket, which must cover its earlier changes.
        self.last()
    }

    /// Forgets the records that end at or before `applied`.
    fn prune(&mut self, applied: u64) {
        while let Some(record) = self.records.pop_front_if(|(_, end)| *end <= applied) {
            self.applied = record;
        }
        if self.applied.0 == self.last() {
            self.commits.clear();
        }
    }

    /// Checks that the tickets, the records and the merged commits agree.
    fn check(&self) {
        let mut previous = self.applied;
        for record in &self.records {
            runtime::sim_assert!(
                previous.0 < record.0 && previous.1 < record.1,
                "state records are out of order"
            );
            previous = *record;
        }
        runtime::sim_assert!(
            previous.0 == Ticket(self.appended),
            "an appended change has no record"
        );
        for ((key, queue), (offset, ticket)) in &self.commits {
            runtime::sim_assert!(
                *ticket > self.last_override,
                "a commit of {key} can be merged across a reset"
            );
            let Some(at) = ticket.0.checked_sub(self.appended + 1) else { continue };
            let queued = self.queued.get(at as usize);
            runtime::sim_assert!(
                matches!(queued, Some(Change::Commit(it)) if (it.queue, it.offset) == (*queue, *offset)),
                "the commit of {key} at {offset} is queued as {queued:?}"
            );
        }
    }

    /// Returns a log offset at or after the end of an appended change.
    fn end_of(&self, ticket: Ticket) -> u64 {
        if ticket <= self.applied.0 {
            return self.applied.1;
        }
        self.records[self.records.partition_point(|(last, _)| *last < ticket)].1
    }
}

impl StateLog {
    /// Creates the writer for a role that has just begun.
    pub(crate) fn new(replica: Replica, tasks: Tasks) -> Arc<Self> {
        let backlog = Backlog { applied: (Ticket(0), replica.role_start), ..Backlog::default() };
        *replica.machine.appended_changes.lock() = AppendedChanges::default();
        Arc::new_cyclic(|this| Self {
            replica,
            this: this.clone(),
            tasks,
            backlog: Mutex::new(backlog),
            queued: Notify::new(),
            pending_work: OnceLock::new(),
        })
    }

    /// Registers the service that retention must consult.
    pub(crate) fn set_pending_work(&self, service: Weak<dyn PendingWork>) {
        self.pending_work.get_or_init(|| service);
    }

    /// Returns the service that retention must consult, or an error if the role has ended.
    pub(crate) fn pending_work(&self) -> Result<Arc<dyn PendingWork>, Refusal> {
        let service = self.pending_work.get().and_then(Weak::upgrade);
        service.ok_or_else(|| Refusal::unavailable("this broker is no longer the leader"))
    }

    /// Waits until [`Replica::is_ready`] returns true.
    ///
    /// # Errors
    /// Returns SERVICE_NOT_AVAILABLE after the acknowledgement timeout, or if the role ends.
    pub(crate) async fn wait_until_ready(&self) -> Result<(), Refusal> {
        if self.is_ready() {
            return Ok(());
        }
        self.catch_up_to(Ticket(0), self.deadline()).await.map_err(|_| {
            let remark = "the broker has just become the leader and has not applied its log yet";
            Refusal::unavailable(remark)
        })
    }

    /// Queues a change, which is appended within [`WRITE_DELAY`].
    ///
    /// # Errors
    /// Returns an error if too many changes are queued, or if a replica is too old for the change.
    pub(crate) fn queue(&self, change: Change) -> Result<Ticket, Refusal> {
        self.check_version(change.version())?;
        let mut backlog = self.backlog.lock();
        self.admit(&backlog)?;
        Ok(backlog.push(change))
    }

    /// Like [`StateLog::queue`], for an update that meets the conditions of [`state::Update::merge`].
    pub(crate) fn queue_update(&self, pop: PopChange) -> Result<Ticket, Refusal> {
        let mut backlog = self.backlog.lock();
        self.admit(&backlog)?;
        Ok(backlog.push_update(pop))
    }

    /// Queues the first POP states of a group for one record, so that a failover keeps all or none.
    pub(crate) fn queue_first_states(&self, states: Vec<PopChange>) -> Result<Ticket, Refusal> {
        let mut backlog = self.backlog.lock();
        self.admit(&backlog)?;
        for state in states {
            backlog.last_undivided = backlog.push(Change::Pop(state));
        }
        Ok(backlog.last())
    }

    /// Queues the first offsets of a group in a topic for one record, so that a failover keeps all or
    /// none. Returns false and queues nothing if the group has an offset there, or if an unapplied
    /// change may create one.
    pub(crate) fn commit_first(
        &self,
        (topic, group): (&str, &str),
        offsets: &[(i32, i64)],
    ) -> Result<bool, Refusal> {
        let (name, mut backlog) = (queue_key(topic, group, 0).0, self.backlog.lock());
        backlog.prune(self.machine.applied.reached());
        let applied = backlog.applied.0;
        let mut commits = backlog.commits.range((name.clone(), 0)..=(name.clone(), i32::MAX));
        if commits.any(|(_, (_, ticket))| *ticket > applied)
            || backlog.last_override > applied
            || !self.is_ready()
            || self.state().offsets.has_any(topic, group)
        {
            return Ok(false);
        }
        self.admit(&backlog)?;
        for &(queue, offset) in offsets {
            let ticket =
                backlog.push(Change::Commit(GroupOffset::new(topic, group, queue, offset)));
            backlog.commits.insert((name.clone(), queue), (offset, ticket));
            backlog.last_undivided = ticket;
        }
        Ok(true)
    }

    /// Queues an offset commit, unless the queue will have that offset anyway.
    ///
    /// # Errors
    /// See [`StateLog::queue`].
    pub(crate) fn commit(
        &self,
        (topic, group, queue): (&str, &str, i32),
        offset: i64,
    ) -> Result<Ticket, Refusal> {
        let (key, mut backlog) = (queue_key(topic, group, queue), self.backlog.lock());
        backlog.prune(self.machine.applied.reached());
        // An unapplied POP change can move the offset too.
        let may_move =
            backlog.applied.0 < backlog.last() && self.state().offsets.pops.get_in(&key).is_some();
        match backlog.commits.get(&key).copied() {
            Some((known, ticket)) if known == offset => return Ok(ticket),
            Some((_, ticket)) if ticket.0 > backlog.appended => {
                let at = (ticket.0 - backlog.appended - 1) as usize;
                if let Change::Commit(queued) = &mut backlog.queued[at] {
                    queued.offset = offset;
                }
                backlog.commits.insert(key, (offset, ticket));
                return Ok(ticket);
            }
            None if self.is_ready()
                && backlog.last_override <= backlog.applied.0
                && !may_move
                && self.state().offsets.get(topic, group, queue) == Some(offset) =>
            {
                runtime::sim_assert!(
                    !backlog.queued.iter().any(Change::overrides_commits),
                    "a commit was dropped although an earlier change can move the offset"
                );
                return Ok(backlog.applied.0);
            }
            _ => {}
        }
        self.admit(&backlog)?;
        let ticket = backlog.push(Change::Commit(GroupOffset::new(topic, group, queue, offset)));
        backlog.commits.insert(key, (offset, ticket));
        Ok(ticket)
    }

    /// Queues a consumer's progress since a lost tail, which is appended within [`WRITE_DELAY`].
    pub(crate) fn queue_progress(&self, consumer: QueueKey, progress: Progress) {
        self.backlog.lock().progress.insert(consumer, progress);
        self.queued.notify_one();
    }

    /// Like [`StateLog::queue_progress`], but also replaces a higher end.
    pub(crate) fn lower_progress(&self, consumer: QueueKey, progress: Progress) {
        self.backlog.lock().progress.lower(consumer, progress);
        self.queued.notify_one();
    }

    /// Queues a follower's commits, except those that precede a reset or a deletion. Returns false if
    /// the call must be repeated, because such a change may not be applied yet or the queue is full.
    pub(crate) fn merge(&self, commits: &PendingCommits) -> bool {
        let mut backlog = self.backlog.lock();
        backlog.prune(self.machine.applied.reached());
        if !self.is_ready() || backlog.last_fence > backlog.applied.0 {
            return false;
        }
        let offsets = &self.state().offsets;
        for commit in commits.offsets.all() {
            let key = queue_key(&commit.topic, &commit.group, commit.queue);
            let is_stale = offsets.fences.rejects(&key.0, commits.position);
            if is_stale || offsets.pending_resets.get_in(&key).is_some() {
                continue;
            }
            if self.admit(&backlog).is_err() {
                return false;
            }
            backlog.push(Change::Raise(commit));
        }
        true
    }

    /// Returns the ticket to wait for before a queue's committed offset is current, if any.
    pub(crate) fn unapplied_commit(&self, topic: &str, group: &str, queue: i32) -> Option<Ticket> {
        let mut backlog = self.backlog.lock();
        backlog.prune(self.machine.applied.reached());
        let commit = backlog.commits.get(&queue_key(topic, group, queue));
        let ticket = commit.map_or(backlog.last_override, |(_, ticket)| *ticket);
        (ticket > backlog.applied.0 || !self.is_ready()).then_some(ticket)
    }

    /// Returns the offset of a queue's latest commit, unless that commit is known to be applied.
    pub(crate) fn queued_offset(&self, key: &QueueKey) -> Option<i64> {
        self.backlog.lock().commits.get(key).map(|(offset, _)| *offset)
    }

    /// Returns the ticket of the last queued change.
    pub(crate) fn last(&self) -> Ticket {
        self.backlog.lock().last()
    }

    /// Checks that another change may be queued, and wakes the background writer.
    fn admit(&self, backlog: &Backlog) -> Result<(), Refusal> {
        if backlog.queued.len() >= QUEUED_MAX {
            let remark = format!("{QUEUED_MAX} state changes are waiting for the store");
            return Err(Refusal::busy(remark, RETRY_AFTER_OVERLOAD_MS));
        }
        if backlog.queued.is_empty() {
            self.queued.notify_one();
        }
        Ok(())
    }

    /// Returns the time at which a request that starts to wait now gives up.
    pub(crate) fn deadline(&self) -> Monotonic {
        self.clock.monotonic() + self.ack_timeout()
    }

    /// Appends a queued change with the next batch, and waits until it is committed and applied.
    ///
    /// # Errors
    /// Returns SYSTEM_ERROR if the outcome is unknown. The change may still take effect.
    pub(crate) async fn wait(&self, ticket: Ticket) -> Result<Committed, Refusal> {
        self.wait_until(ticket, self.deadline()).await
    }

    /// Like [`StateLog::wait`], with an explicit deadline.
    pub(crate) async fn wait_until(
        &self,
        ticket: Ticket,
        until: Monotonic,
    ) -> Result<Committed, Refusal> {
        if let Some(end) = self.applied_end(ticket) {
            return Ok(Committed::new(self, end));
        }
        let applied = async {
            if let Some(batch) = self.join_batch(ticket) {
                batch.stopped().await;
            }
            self.commit_through(ticket).await
        };
        match self.clock.timeout_at(until, applied).await {
            Ok(applied) => applied.map(|end| Committed::new(self, end)),
            Err(_) => Err(timed_out("it was not committed in time")),
        }
    }

    /// Waits until the state includes all changes that are queued now. This brings a read up to
    /// date, and must not acknowledge a change.
    ///
    /// # Errors
    /// See [`StateLog::wait`].
    pub(crate) async fn catch_up(&self) -> Result<(), Refusal> {
        self.catch_up_to(self.last(), self.deadline()).await
    }

    /// Like [`StateLog::catch_up`], for the changes up to `ticket` and with an explicit deadline.
    pub(crate) async fn catch_up_to(
        &self,
        ticket: Ticket,
        until: Monotonic,
    ) -> Result<(), Refusal> {
        self.wait_until(ticket, until).await.map(drop)
    }

    /// Returns the signal for the end of the batch that appends a change, unless it is in the log.
    fn join_batch(&self, ticket: Ticket) -> Option<Stop> {
        let mut backlog = self.backlog.lock();
        if ticket.0 <= backlog.appended {
            return None;
        }
        if backlog.batch.is_some() {
            runtime::sometimes!("broker: several requests shared a state record");
            return backlog.batch.clone();
        }
        let log = self.this.upgrade()?;
        let batch = backlog.batch.insert(Stop::new()).clone();
        drop(backlog);
        let others = self.tasks.yield_to_ready();
        let ended = batch.clone();
        self.tasks.grouped().detach("broker.state_batch", async move {
            others.await;
            log.commit_batch().await;
            ended.stop();
        });
        Some(batch)
    }

    /// Closes the current batch and commits it. Its requests repeat and report any failure.
    async fn commit_batch(&self) {
        if runtime::buggify!("broker: a batch of state changes is late") {
            self.clock.sleep(BUGGIFIED_DELAY).await;
        }
        race(self.await_running_flush(), self.draining.stopped()).await;
        self.backlog.lock().batch = None;
        let committed = self.clock.timeout_at(self.deadline(), self.commit_through(self.last()));
        race(committed, self.draining.stopped()).await;
    }

    /// Waits while the running flush covers the whole log. Any later record starts the next flush as
    /// soon as this flush ends, so a longer wait would cost the batch a whole flush.
    async fn await_running_flush(&self) {
        let end = self.backlog.lock().flushing_to;
        if self.config().store.flush == FlushMode::Sync {
            race(self.store.flushed().wait(end), self.store.appended().wait(end + 1)).await;
        }
    }

    /// Appends a change if necessary, and waits until it is committed and applied. Returns a log
    /// offset at or after its end.
    async fn commit_through(&self, ticket: Ticket) -> Result<u64, Refusal> {
        self.append_through(ticket).await.map_err(|error| unknown(&error.to_string()))?;
        let end = self.backlog.lock().end_of(ticket);
        self.store.expedite(end);
        self.store.acknowledgeable().wait(end).await.map_err(|closed| unknown(&closed.reason))?;
        self.machine.applied.wait(end).await.map_err(|closed| unknown(&closed.reason))?;
        Ok(end)
    }

    /// Returns true if a change is committed and applied.
    pub(crate) fn is_applied(&self, ticket: Ticket) -> bool {
        self.applied_end(ticket).is_some()
    }

    /// Returns a log offset at or after the end of a change, if it is committed and applied.
    fn applied_end(&self, ticket: Ticket) -> Option<u64> {
        let backlog = self.backlog.lock();
        // A later role may have applied other records at the same offsets.
        let reached = self.machine.applied.reached().min(self.store.acknowledgeable().reached());
        let end = (ticket.0 <= backlog.appended).then(|| backlog.end_of(ticket));
        end.filter(|end| *end <= reached)
    }

    /// Returns true if this role has not ended.
    pub(crate) fn is_leading(&self) -> bool {
        self.store.acknowledgeable().closed().is_none()
    }

    /// Returns true if this leader has applied all of its changes. Its tables in memory must then
    /// equal the committed state.
    pub(crate) fn is_quiescent(&self) -> bool {
        self.is_leading() && self.is_applied(self.last())
    }

    /// Appends administrative changes and waits until they are committed, applied and fsynced.
    ///
    /// # Errors
    /// Returns an error that states whether the changes were rejected or their outcome is unknown.
    pub(crate) async fn submit(&self, changes: Vec<Change>) -> Result<Committed, Refusal> {
        self.check_version(changes.iter().map(Change::version).max().unwrap_or(0))?;
        let (deadline, mut changes) = (self.deadline(), VecDeque::from(changes));
        let count = changes.len();
        let ticket = loop {
            let error = match self.append(&mut changes) {
                Ok(ticket) => break ticket,
                Err(error) => error,
            };
            let ready = self.clock.timeout_at(deadline, self.store.segment_ready());
            if matches!(error, AppendError::SegmentNotReady) && matches!(ready.await, Ok(Ok(()))) {
                continue;
            }
            return Err(match changes.len() < count || matches!(error, AppendError::Poisoned(_)) {
                true => unknown(&error.to_string()),
                false => not_stored(&error),
            });
        };
        match self.clock.timeout_at(deadline, self.store.flush()).await {
            Ok(flushed) => flushed.map_err(|closed| unknown(&closed.reason))?,
            Err(_) => return Err(timed_out("it was not flushed in time")),
        }
        runtime::sim_assert!(changes.is_empty(), "a submitted change was not appended");
        self.wait_until(ticket, deadline).await
    }

    /// Appends the queued changes periodically until the role ends. Sets no timer while idle.
    pub(crate) async fn keep_writing(&self) {
        let writing = async {
            loop {
                self.queued.notified().await;
                self.clock.sleep(WRITE_DELAY).await;
                if let Err(error) = self.append_queued().await {
                    tracing::debug!(%error, "failed to append state changes; retrying");
                    self.queued.notify_one();
                }
            }
        };
        let (Either::Left(()) | Either::Right(())) = race(self.draining.stopped(), writing).await;
    }

    /// Appends the queued changes and the queued progress, for which no ticket exists.
    pub(crate) async fn append_queued(&self) -> Result<(), AppendError> {
        self.append_through(self.last()).await
    }

    /// Appends the queued changes if `ticket` is among them, waiting for a segment if necessary.
    async fn append_through(&self, ticket: Ticket) -> Result<(), AppendError> {
        let is_due = |backlog: &Backlog| {
            backlog.appended < ticket.0 || backlog.last() == ticket && !backlog.progress.is_empty()
        };
        while is_due(&self.backlog.lock()) {
            match self.append(&mut VecDeque::new()) {
                Ok(_) => {}
                Err(AppendError::SegmentNotReady) => {
                    self.store.segment_ready().await.map_err(AppendError::Poisoned)?;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Appends the queued changes and then `more`. Leaves in `more` what was not appended.
    fn append(&self, more: &mut VecDeque<Change>) -> Result<Ticket, AppendError> {
        if !self.machine.lineage().is_saved {
            let why = "the broker has not been able to write its metadata files".into();
            return Err(AppendError::Busy { cause: Busy::Disk, why });
        }
        let backlog = &mut *self.backlog.lock();
        backlog.prune(self.machine.applied.reached());
        runtime::sim_check!(backlog.check());
        runtime::sim_assert!(
            self.machine.lineage().base.is_some() || !self.is_leading(),
            "a leader without a base appends state records"
        );
        let len_max = self.store.state_len_max().min(Limits::current().state_record_len_max);
        backlog
            .progress
            .drain(len_max, |body| self.store.state_appender().append_state(body, NO_HOST))?;
        let is_compact = backlog.queued.iter().any(Change::has_compact_form)
            && self.supports_version(change::COMPACT_VERSION)
            && !runtime::buggify!("broker: POP updates are encoded for an older replica");
        while !backlog.queued.is_empty() {
            let encode = if is_compact { change::encode_compact } else { change::encode };
            let is_undivided = backlog.appended < backlog.last_undivided.0;
            let len_max = if is_undivided { self.store.state_len_max() } else { len_max };
            let (body, count) = encode(&backlog.queued, len_max);
            let mut appender = self.store.state_appender();
            let is_flushed = self.store.flushed().reached() >= self.store.appended().reached();
            let end = appender.append_state(&body, NO_HOST)?;
            // The record becomes visible to the applier once the appender is dropped.
            let changes = backlog.queued.drain(..count).collect();
            self.machine.appended_changes.lock().push(end, body, changes);
            drop(appender);
            if is_flushed {
                backlog.flushing_to = end;
            }
            backlog.appended += count as u64;
            backlog.records.push_back((Ticket(backlog.appended), end));
        }
        if more.is_empty() {
            return Ok(backlog.last());
        }
        // The queue ends must be those at the position of the record.
        let mut appender = self.store.state_appender();
        for (topic, ends) in more.iter_mut().filter_map(Change::ends_mut) {
            *ends = self.store.next_offsets(topic);
        }
        while !more.is_empty() {
            let (body, count) = change::encode(&*more, len_max);
            let end = appender.append_state(&body, NO_HOST)?;
            for change in more.drain(..count) {
                backlog.push(change);
            }
            backlog.queued.clear();
            backlog.appended += count as u64;
            backlog.records.push_back((Ticket(backlog.appended), end));
        }
        Ok(backlog.last())
    }
}

fn unknown(cause: &str) -> Refusal {
    let remark = format!("the outcome is unknown: {cause}");
    Refusal::system(remark)
}

fn timed_out(cause: &str) -> Refusal {
    Refusal { is_timeout: true, ..unknown(cause) }
}

fn not_stored(error: &AppendError) -> Refusal {
    let code = match error {
        AppendError::IsCopy => ResponseCode::SERVICE_NOT_AVAILABLE,
        AppendError::SegmentNotReady => ResponseCode::SYSTEM_BUSY,
        AppendError::Busy { cause, .. } if *cause != store::Busy::Disk => ResponseCode::SYSTEM_BUSY,
        _ => ResponseCode::SYSTEM_ERROR,
    };
    Refusal::new(code, format!("the change was not stored: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acknowledgement(queue_id: u32, offsets: &[u64]) -> PopChange {
        let update = state::Update { next: 9, remove: offsets.into(), ..Default::default() };
        let action = Action::Update(update);
        PopChange { topic: "T".into(), group: "g".into(), queue_id, generation: 1, action }
    }

    #[test]
    fn pop_update_overtakes_only_the_updates_of_other_queues() {
        let mut backlog = Backlog::default();
        let tickets = [(0, 1), (1, 2), (0, 3)]
            .map(|(queue_id, offset)| backlog.push_update(acknowledgement(queue_id, &[offset])));
        assert_eq!(tickets, [1, 2, 2].map(Ticket));
        let commit = Change::Commit(GroupOffset::new("T", "g", 0, 0));
        backlog.push(commit.clone());
        backlog.push_update(acknowledgement(1, &[4]));
        let pop = |queue_id, offsets: &[u64]| Change::Pop(acknowledgement(queue_id, offsets));
        assert_eq!(backlog.queued, [pop(0, &[1, 3]), pop(1, &[2]), commit, pop(1, &[4])]);
    }

    #[test]
    fn change_that_an_overloaded_store_rejects_can_be_retried() {
        let code = |cause| not_stored(&AppendError::Busy { cause, why: String::new() }).code;
        assert_eq!(code(Busy::Memory), ResponseCode::SYSTEM_BUSY);
        assert_eq!(code(Busy::Flush), ResponseCode::SYSTEM_BUSY);
        assert_eq!(code(Busy::Disk), ResponseCode::SYSTEM_ERROR);
        assert_eq!(not_stored(&AppendError::SegmentNotReady).code, ResponseCode::SYSTEM_BUSY);
    }
}
