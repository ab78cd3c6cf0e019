//! Pops the POP retry topic on behalf of push consumers whose subscriptions differ.
//!
//! *Invariant:* a lease ends only after its message is processed, copied or reported as dropped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use message::record::View;
use message::{permission, topic};
use protocol::body::{ConsumeType, SubscriptionGroupConfig};
use protocol::{RemotingCommand, RequestCode};
use runtime::sync::{Mutex, race, yield_now};
use runtime::{Monotonic, Tasks};
use state::Update;
use tokio::sync::Notify;

use crate::base::Refusal;
use crate::commit::Exemption;
use crate::services::consume::active_filters::ACTIVE_TIME;
use crate::services::consume::filtered_read::{matches, records};
use crate::services::consume::mixed::record_dropped;
use crate::services::foreign::direct::Listener;
use crate::services::foreign::receivers::{filter_of, has_other_topics, retry_owner};
use crate::services::pop::delivery::{Found, return_undelivered};
use crate::services::pop::service::{GroupQueue, Pops};
use crate::services::pop::{retry_relay, retry_topic};
use crate::services::retry::{TRANSFERRED, redelivery};
use crate::services::security::access::Access;
use crate::services::send_back::SendBacks;

/// The bounds for the delay of a message that is put back. Between them, the delay is its age.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// The duration of a listener's call after which other messages stop waiting for that listener.
const CALL_WAIT_MAX: Duration = Duration::from_secs(30);

/// The time for which the result of a query for a consumer's settings is used.
const SETTINGS_LIFETIME: Duration = Duration::from_secs(10);

/// The messages of one topic that wait for one group.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Backlog {
    group: String,
    origin: String,
    /// The POP retry topic.
    source: String,
}

impl Backlog {
    fn new(group: &str, origin: &str) -> Self {
        let source = topic::pop_retry(group, origin);
        Self { group: group.to_owned(), origin: origin.to_owned(), source }
    }

    fn queue(&self) -> GroupQueue<'_> {
        GroupQueue { topic: &self.source, group: &self.group, queue_id: 0 }
    }

    /// Returns the group if it has messages and a push consumer of their topic, and may read.
    fn pending_group(&self, pops: &Pops) -> Option<Arc<SubscriptionGroupConfig>> {
        retry_topic::find(&pops.tables, &self.group, &self.origin)?;
        pops.clients.consumers().subscribers(&self.group, &self.origin)?;
        let is_pending = pops.is_ready()
            && permission::is_readable(pops.config().permission)
            && redelivery::is_pulled(&pops.clients, &self.group)
            && retry_relay::pending_queues(pops, &self.source, &self.group).contains(&0);
        pops.tables.group(&self.group).filter(|group| is_pending && group.consume_enable)
    }

    /// Returns the receipt handle of a message that is not done.
    async fn handle(&self, pops: &Pops, offset: u64) -> Option<i64> {
        let group_leases = pops.table.of(&self.source, &self.group);
        let mut all = group_leases.queues.lock().await;
        Some(self.queue().load(pops, &mut all)?.state().leases.get(offset)?.handle_ms)
    }

    /// Ends a lease, which may have been renewed during a long call.
    async fn acknowledge(&self, pops: &Pops, offset: u64) -> Result<(), Refusal> {
        let Some(handle_ms) = self.handle(pops, offset).await else { return Ok(()) };
        let remove = |offset, _, update: &mut Update| update.remove.push(offset);
        self.queue().update_leased(pops, &[offset], handle_ms, remove).await
    }

    fn warn(&self, refusal: &Refusal) {
        tracing::warn!(
            group = self.group,
            "failed to deliver a foreign message: {}; retrying",
            refusal.remark
        );
    }
}

/// A direct delivery in flight.
#[derive(Clone, Copy)]
struct Call {
    /// The log offset of the message.
    position: u64,
    sent: Monotonic,
}

/// The next step for a waiting message.
enum Target {
    /// The owner of the pull retry queue accepts the message.
    RetryQueue,
    /// Only the push consumers on these connections accept the message.
    Consumers(BTreeSet<u64>),
    /// The filter for which the message was transferred has expired.
    Expired,
}

/// The result and the time of the latest query on each connection.
type Listeners = BTreeMap<u64, (Option<Listener>, Monotonic)>;

/// Runs one task for each backlog.
pub(crate) struct Dispatcher {
    tasks: Tasks,
    access: Option<Arc<Access>>,
    send_backs: Arc<SendBacks>,
    running: Mutex<BTreeSet<Backlog>>,
    /// A connection has one call at a time, because Java's threads for calls also complete its pulls.
    calls: Mutex<BTreeMap<u64, Call>>,
    call_ended: Notify,
    /// The retry limits in the send-backs of mixed groups, by group and connection.
    retry_limits: Mutex<BTreeMap<(String, u64), i32>>,
}

impl Dispatcher {
    pub(crate) fn new(
        tasks: Tasks,
        access: Option<Arc<Access>>,
        send_backs: Arc<SendBacks>,
    ) -> Self {
        Self {
            tasks,
            access,
            send_backs,
            running: Mutex::default(),
            calls: Mutex::default(),
            call_ended: Notify::new(),
            retry_limits: Mutex::default(),
        }
    }

    fn pops(&self) -> &Pops {
        &self.send_backs.pops
    }

    /// Remembers the limit in a send-back, for a consumer whose running information lacks it.
    pub(crate) fn record_retry_limit(&self, group: &str, connection: u64, limit: i32) {
        if self.pops().state().filters.topics_of(group).next().is_some() {
            self.retry_limits.lock().insert((group.to_owned(), connection), limit);
        }
    }

    /// Starts the tasks of mixed groups, and forgets the consumers that have left.
    pub(super) fn maintain(self: &Arc<Self>) {
        let pops = self.pops();
        for (group, origin) in pops.state().filters.keys() {
            self.start(&group, &origin);
        }
        self.retry_limits.lock().retain(|(group, connection), _| {
            pops.clients.consumers().client_on(group, *connection).is_some()
        });
    }

    /// Dispatches the group's waiting messages of `origin`. Returns false if any consumer may pull them.
    pub(crate) fn start(self: &Arc<Self>, group: &str, origin: &str) -> bool {
        let pops = self.pops();
        let backlog = Backlog::new(group, origin);
        if self.running.lock().contains(&backlog) {
            return true;
        }
        let differs = pops.filters.is_stored(group, origin)
            || pops.clients.consumers().group(group).is_some_and(|members| {
                members.all().keys().any(|member| has_other_topics(members, *member, origin))
            });
        if differs {
            self.spawn(group, origin);
        }
        differs
    }

    /// Dispatches the group's waiting messages of `origin`, even if its consumers are equal.
    pub(super) fn spawn(self: &Arc<Self>, group: &str, origin: &str) {
        let backlog = Backlog::new(group, origin);
        if backlog.pending_group(self.pops()).is_some()
            && self.running.lock().insert(backlog.clone())
        {
            let dispatcher = self.clone();
            self.tasks.detach("broker.dispatch", async move {
                race(dispatcher.pops().draining.stopped(), dispatcher.run(&backlog)).await;
                dispatcher.running.lock().remove(&backlog);
            });
        }
    }

    async fn run(self: &Arc<Self>, backlog: &Backlog) {
        let mut listeners = Listeners::new();
        while backlog.pending_group(self.pops()).is_some() {
            if let Err(refusal) = self.dispatch_batch(backlog, &mut listeners).await {
                backlog.warn(&refusal);
                self.pops().clock.sleep(BACKOFF_MIN).await;
            }
            yield_now().await;
        }
    }

    /// Dispatches the messages that are due, or else waits for one.
    async fn dispatch_batch(
        self: &Arc<Self>,
        backlog: &Backlog,
        listeners: &mut Listeners,
    ) -> Result<(), Refusal> {
        let pops = self.pops();
        let Backlog { group, origin, source } = backlog;
        let filter = retry_topic::filter(origin)?;
        let found = retry_relay::lease(pops, group, source, &retry_topic::QUEUES, filter).await?;
        let Some(ticket) = found.ticket else {
            let latest = pops.clock.monotonic() + BACKOFF_MAX;
            let due = found.wakeups.at.map_or(latest, |at| at.min(latest));
            if matches!(pops.clock.timeout_at(due, found.wakeups.arrival()).await, Ok(false)) {
                pops.clock.sleep(BACKOFF_MIN).await;
            }
            return Ok(());
        };
        // A deposed leader must not deliver the messages that its successor delivers.
        pops.log.wait(ticket).await?.accept_unreplicated(Exemption::PopLease);
        let mut waiting = Vec::new();
        let mut delay = BACKOFF_MAX;
        for (view, record) in &records(&found.records) {
            if !self.dispatch(backlog, listeners, view, record).await? {
                let age_ms = pops.clock.now_ms().saturating_sub(view.store_timestamp);
                delay = Duration::from_millis(age_ms).clamp(BACKOFF_MIN, delay);
                waiting.push(view.queue_offset.0);
            }
        }
        if !waiting.is_empty() {
            runtime::sometimes!("broker: a foreign message was put back");
            let undelivered = Found { offsets: vec![(0, waiting)], ..found };
            return_undelivered(pops, source, group, &undelivered, delay).await;
        }
        Ok(())
    }

    /// Moves, sends or drops a leased message. Returns false if the message must be put back.
    async fn dispatch(
        self: &Arc<Self>,
        backlog: &Backlog,
        listeners: &mut Listeners,
        view: &View<'_>,
        record: &Bytes,
    ) -> Result<bool, Refusal> {
        let pops = self.pops();
        let offset = view.queue_offset.0;
        if self.is_in_flight(backlog, view) {
            return Ok(false);
        }
        loop {
            let call_ended = self.call_ended.notified();
            let Some(handle_ms) = backlog.handle(pops, offset).await else { return Ok(true) };
            let Some(group) = backlog.pending_group(pops) else { return Ok(false) };
            let connections = match self.target(&group, &backlog.origin, view) {
                Target::Consumers(connections) => connections,
                Target::RetryQueue => {
                    retry_relay::move_one(pops, &group, view, handle_ms).await?;
                    return Ok(true);
                }
                Target::Expired => {
                    record_dropped(pops, &backlog.group, view);
                    backlog.acknowledge(pops, offset).await?;
                    return Ok(true);
                }
            };
            let mut may_become_free = false;
            for listener in self.listeners(backlog, &connections, listeners).await {
                let Err(busy) = self.call(backlog, listener, view, record) else { return Ok(true) };
                may_become_free |= pops.clock.monotonic().since(busy.sent) < CALL_WAIT_MAX;
            }
            if !may_become_free {
                return Ok(false);
            }
            race(call_ended, pops.clock.sleep(BACKOFF_MIN)).await;
        }
    }

    /// Returns true if a consumer is processing the message. The consumer on a half-open connection
    /// leaves the group when its heartbeats expire.
    fn is_in_flight(&self, backlog: &Backlog, view: &View<'_>) -> bool {
        self.calls.lock().iter().any(|(connection, call)| {
            call.position == view.physical_offset.0
                && self.pops().clients.consumers().client_on(&backlog.group, *connection).is_some()
        })
    }

    fn target(&self, group: &SubscriptionGroupConfig, origin: &str, view: &View<'_>) -> Target {
        let Pops { filters, clients, .. } = self.pops();
        let name = group.group_name.as_str();
        let active = filters.stored(name, origin).filter(|_| filters.applies(group, origin));
        let is_wanted = active.is_some_and(|set| set.matching(view) != 0)
            || filters.connected(name, origin, 1).iter().any(|(filter, _)| matches(filter, view));
        let consumers = clients.consumers();
        let members = consumers.group(name).filter(|members| members.topics.contains_key(origin));
        let Some(members) = members else { return Target::Consumers(BTreeSet::new()) };
        if !is_wanted && view.property(TRANSFERRED).is_some() {
            // A decommission can move a retry here before its consumer's first heartbeat.
            let age_ms = self.pops().clock.now_ms().abs_diff(view.store_timestamp);
            let may_connect =
                view.reconsume_times > 0 && Duration::from_millis(age_ms) < ACTIVE_TIME;
            return if may_connect { Target::Consumers(BTreeSet::new()) } else { Target::Expired };
        }
        // As in RocketMQ, any consumer of the topic receives the retry of a removed tag.
        let mut accepting = BTreeSet::from_iter(members.all().keys().copied());
        accepting.retain(|member| {
            filter_of(members, *member, origin).is_some_and(|own| !is_wanted || matches(own, view))
        });
        if accepting.len() == members.all().len()
            || retry_owner(members, name).is_some_and(|owner| accepting.contains(&owner))
        {
            return Target::RetryQueue;
        }
        accepting.retain(|member| members.all()[member].consume_type == ConsumeType::Passively);
        Target::Consumers(accepting)
    }

    /// Returns the consumers on `connections` that can receive a direct delivery, from a random start.
    async fn listeners(
        &self,
        backlog: &Backlog,
        connections: &BTreeSet<u64>,
        known: &mut Listeners,
    ) -> Vec<Listener> {
        let pops = self.pops();
        let mut listeners = Vec::new();
        if pops.state().locks.of(&backlog.group).next().is_some() {
            return listeners;
        }
        known.retain(|_, (_, at)| pops.clock.monotonic().since(*at) < SETTINGS_LIFETIME);
        for (member, connection) in pops.clients.consumer_channels(&backlog.group) {
            let id = member.connection;
            if !connections.contains(&id) || !self.may_read(id, backlog) {
                continue;
            }
            let entry = match known.remove(&id) {
                Some(entry) => entry,
                None => {
                    let queried = Listener::query(&backlog.group, member, connection).await;
                    (queried, pops.clock.monotonic())
                }
            };
            listeners.extend(entry.0.clone());
            known.insert(id, entry);
        }
        let first = pops.rng.below(listeners.len().max(1) as u64) as usize;
        listeners.rotate_left(first);
        listeners
    }

    fn may_read(&self, connection: u64, backlog: &Backlog) -> bool {
        let Some(access) = &self.access else { return true };
        let mut pull = RemotingCommand::request_without_header(RequestCode::PULL_MESSAGE);
        pull.ext_fields.insert("topic", backlog.origin.as_str());
        pull.ext_fields.insert("consumerGroup", backlog.group.as_str());
        let acl = access.acl();
        access.recipients.caller(&acl, connection).is_some_and(|caller| caller.check(&pull).is_ok())
    }

    /// Starts a direct delivery, or returns the call with which the listener is busy.
    fn call(
        self: &Arc<Self>,
        backlog: &Backlog,
        mut listener: Listener,
        view: &View<'_>,
        record: &Bytes,
    ) -> Result<(), Call> {
        let id = listener.connection.id();
        let sent = self.pops().clock.monotonic();
        let mut calls = self.calls.lock();
        if let Some(busy) = calls.get(&id) {
            return Err(*busy);
        }
        calls.insert(id, Call { position: view.physical_offset.0, sent });
        drop(calls);
        let sent_limit = self.retry_limits.lock().get(&(backlog.group.clone(), id)).copied();
        listener.retry_limit = listener.retry_limit.or(sent_limit);
        let dispatcher = self.clone();
        let backlog = backlog.clone();
        let record = record.clone();
        self.tasks.detach("broker.direct_delivery", async move {
            let pops = dispatcher.pops();
            let events = &pops.machine.group_events;
            events.update(&backlog.group, |events| _ = events.direct.insert(id, sent));
            race(pops.draining.stopped(), dispatcher.deliver(&backlog, &listener, &record)).await;
            events.update(&backlog.group, |events| _ = events.direct.remove(&id));
            dispatcher.calls.lock().remove(&id);
            dispatcher.call_ended.notify_waiters();
        });
        Ok(())
    }

    /// Completes a direct delivery. Without a result, the lease expires and the message is sent again.
    async fn deliver(&self, backlog: &Backlog, listener: &Listener, record: &Bytes) {
        let Ok(view) = View::parse(record) else { return };
        if listener.deliver(&self.send_backs, &backlog.group, &view, record).await {
            runtime::sometimes!("broker: a foreign retry was delivered directly");
            if let Err(refusal) = backlog.acknowledge(self.pops(), view.queue_offset.0).await {
                backlog.warn(&refusal);
            }
        }
    }
}
