//! Keeps the replicated filters of mixed groups up to date.
//!
//! A group is *mixed* on a topic once two connected consumers have different filters. Each filter then
//! stays *active* for [`ACTIVE_TIME`] after its last consumer. A uniform group writes nothing.
//!
//! *Invariant:* the leader serves a mixed group's heartbeat or read only after the filters of the
//! connected consumers are committed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use message::topic;
use protocol::body::{OnMismatch, SubscriptionGroupConfig};
use runtime::Monotonic;
use runtime::sync::Mutex;
use state::{Change, Hashed};

use crate::base::Refusal;
use crate::commit::{Exemption, StateLog, Ticket};
use crate::services::clients::registry::ClientRegistry;
use crate::services::consume::deferral_log::{DEFERRAL_VERSION, DeferralLog};
use crate::services::consume::mixed::{FilterSet, Mixed, Policy};
use crate::services::consume::poppers::Poppers;
use crate::services::consume::skip_log::SkipLog;
use crate::services::metadata::Tables;
use crate::services::subscription::{Filter, allowed};

/// The time for which a filter outlasts its last consumer. It covers the restart of an application.
pub(crate) const ACTIVE_TIME: Duration = Duration::from_secs(120);

/// The maximum number of active filters of one group in one topic.
const FILTERS_MAX: usize = 16;

/// The time in which a consumer sends two heartbeats.
const HEARTBEAT_WAIT_MAX: Duration = Duration::from_secs(65);

/// The total length of a group's filters up to which reads defer messages. Each record repeats them.
const DEFERRED_LEN_MAX: usize = 8 << 10;

const RECORD_VERSION: u32 = 4;

/// A filter and the names of its connected consumers.
pub(crate) type Connected = (Filter, BTreeSet<String>);

/// This role's memory of one group and topic.
#[derive(Default)]
struct Entry {
    /// The latest queued change.
    ticket: Ticket,
    /// The stored filters in parsed form.
    parsed: Option<FilterSet>,
    /// The time since which each stored filter has had no consumer.
    unused_since: BTreeMap<String, Monotonic>,
}

pub(crate) struct ActiveFilters {
    tables: Arc<Tables>,
    clients: Arc<ClientRegistry>,
    /// Its lock precedes that of the consumers.
    pub(crate) poppers: Mutex<Poppers>,
    /// Its lock precedes that of the poppers.
    pub(crate) skips: SkipLog,
    pub(crate) deferrals: DeferralLog,
    entries: Mutex<BTreeMap<(String, String), Entry>>,
    /// The first and the latest mixed read on each connection that has sent no heartbeat.
    unidentified: Mutex<BTreeMap<u64, (Monotonic, Monotonic)>>,
    /// The time since which this slave has had no master.
    alone_since: Mutex<Option<Monotonic>>,
}

impl ActiveFilters {
    pub(crate) fn new(tables: Arc<Tables>, clients: Arc<ClientRegistry>) -> Self {
        Self {
            tables,
            clients,
            poppers: Mutex::default(),
            skips: SkipLog::default(),
            deferrals: DeferralLog::default(),
            entries: Mutex::default(),
            unidentified: Mutex::default(),
            alone_since: Mutex::default(),
        }
    }

    pub(crate) fn is_stored(&self, group: &str, topic: &str) -> bool {
        !self.tables.state().filters.get(group, topic).is_empty()
    }

    /// Returns true if no consumer needs the skipped messages, because their group or topic is deleted.
    /// An expired filter is not enough, because a consumer's outage looks like a rollback.
    pub(crate) fn is_obsolete(&self, group: &str, topic: &str) -> bool {
        self.tables.group(group).is_none() || self.tables.topic(topic).is_none()
    }

    /// Returns true if this slave has had no master for [`ACTIVE_TIME`], so that the filters that its
    /// state may lack have expired.
    pub(crate) fn have_unknown_expired(&self) -> bool {
        let now = self.tables.clock.monotonic();
        let alone_since = *self.alone_since.lock();
        alone_since.is_some_and(|since| now.since(since) >= ACTIVE_TIME)
    }

    /// Returns true while a reader without a heartbeat may be a consumer that has just reconnected.
    pub(crate) fn awaits_heartbeat(&self, connection: u64) -> bool {
        let now = self.tables.clock.monotonic();
        let mut unidentified = self.unidentified.lock();
        let (first, latest) = unidentified.entry(connection).or_insert((now, now));
        *latest = now;
        now.since(*first) < HEARTBEAT_WAIT_MAX
    }

    /// Returns the view of a reader with the filter `own`, or `None` if it may skip what it rejects.
    pub(crate) async fn for_reader(
        &self,
        group: &SubscriptionGroupConfig,
        topic: &str,
        own: &Filter,
        policy: impl FnOnce() -> Policy,
    ) -> Result<Option<Mixed>, Refusal> {
        let Some(set) = self.activate(group, topic).await? else { return Ok(None) };
        if set.filters.len() >= FILTERS_MAX && !set.filters.contains(own) {
            return Err(Refusal::system(format!(
                "the group {} has reached the limit of {FILTERS_MAX} different filters for {topic}; use a \
                 separate group for each service",
                group.group_name
            )));
        }
        let policy = policy();
        let mut absent = Vec::new();
        if policy != Policy::Wait && self.can_defer(&group.group_name, topic) {
            let connected = self.connected(&group.group_name, topic, 1);
            let mut present = Vec::from_iter(connected.into_iter().map(|(filter, _)| filter));
            present.retain(|filter| set.filters.contains(filter));
            present.push(own.clone());
            absent
                .extend(set.filters.iter().filter(|known| !known.is_covered_by(&present)).cloned());
        }
        Ok(Some(Mixed { set, own: own.clone(), policy, absent }))
    }

    /// Returns false if reads must treat an absent filter like a connected filter.
    fn can_defer(&self, group: &str, topic: &str) -> bool {
        let len: usize =
            self.tables.state().filters.get(group, topic).iter().map(String::len).sum();
        len <= DEFERRED_LEN_MAX
            && self.tables.log.as_ref().is_some_and(|log| log.supports_version(DEFERRAL_VERSION))
    }

    /// Commits the filters of the connected consumers if the group is mixed, and returns the active filters.
    pub(crate) async fn activate(
        &self,
        group: &SubscriptionGroupConfig,
        topic: &str,
    ) -> Result<Option<FilterSet>, Refusal> {
        let name = group.group_name.as_str();
        if !self.is_stored(name, topic) && self.is_uniform(name, topic)
            || !self.applies(group, topic)
        {
            return Ok(None);
        }
        let Some(log) = &self.tables.log else { return Ok(self.with_connected(name, topic)) };
        Box::pin(async {
            log.wait_until_ready().await?;
            while let Some(ticket) = self.queue_missing(log, name, topic)? {
                log.wait(ticket).await?.accept_unreplicated(Exemption::PullProgress);
            }
            if !self.deferrals.is_empty(log) {
                self.deferrals.returned.notify_one();
            }
            Ok(self.stored(name, topic))
        })
        .await
    }

    /// Returns true if the group keeps foreign messages of the topic.
    pub(crate) fn applies(&self, group: &SubscriptionGroupConfig, topic: &str) -> bool {
        OnMismatch::of(group) != OnMismatch::Skip
            && !topic::is_retry(topic)
            && self.tables.topic(topic).is_some()
            && !self.clients.consumers().is_broadcasting(&group.group_name)
    }

    /// Returns true if all connected consumers certainly have equal filters. It takes constant time.
    fn is_uniform(&self, group: &str, topic: &str) -> bool {
        let all = self.poppers.lock();
        let poppers = all.get(group, topic);
        let popped = poppers.and_then(|poppers| poppers.by_name.values().next());
        let consumers = self.clients.consumers();
        let are_equal = match consumers
            .subscribers(group, topic)
            .map(|subscribers| &subscribers.variants[..])
        {
            Some([only]) => popped
                .is_none_or(|popper| Some(&popper.filter) == only.subscription.filter.as_ref()),
            variants => variants.is_none(),
        };
        are_equal && poppers.is_none_or(|poppers| !poppers.may_differ)
    }

    /// Returns the valid filters of the connected consumers, each with up to `names_max` names. A
    /// consumer's pop overrides its heartbeat.
    pub(crate) fn connected(&self, group: &str, topic: &str, names_max: usize) -> Vec<Connected> {
        let mut connected = Vec::<Connected>::new();
        let mut add = |filter: &Filter, name: &String| match connected
            .iter()
            .position(|(known, _)| known == filter)
        {
            Some(at) if connected[at].1.len() < names_max => {
                _ = connected[at].1.insert(name.clone())
            }
            None if connected.len() <= 2 * FILTERS_MAX => {
                connected.push((filter.clone(), [name.clone()].into()))
            }
            _ => {}
        };
        let all = self.poppers.lock();
        let poppers = all.get(group, topic).map(|poppers| &poppers.by_name);
        let pops = |name: &String| {
            poppers
                .and_then(|all| all.get(name))
                .is_some_and(|popper| !popper.connection.is_closed())
        };
        for (name, popper) in
            poppers.into_iter().flatten().filter(|(_, popper)| !popper.connection.is_closed())
        {
            add(&popper.filter, name);
        }
        let consumers = self.clients.consumers();
        if let Some((members, subscribers)) =
            consumers.group(group).zip(consumers.subscribers(group, topic))
        {
            for variant in &subscribers.variants {
                let Some(filter) = variant.subscription.filter.clone() else { continue };
                let Ok(filter) = allowed(&self.tables.config(), filter) else { continue };
                let names =
                    variant.connections.iter().map(|connection| &members.all()[connection].client);
                names
                    .filter(|name| !pops(name))
                    .take(names_max)
                    .for_each(|name| add(&filter, name));
            }
        }
        connected
    }

    /// Returns the committed filters.
    pub(crate) fn stored(&self, group: &str, topic: &str) -> Option<FilterSet> {
        let state = self.tables.state();
        let stored = Some(state.filters.get(group, topic)).filter(|stored| !stored.is_empty())?;
        let id = stored.iter().fold(0_u64, |id, filter| (id, filter).hashed());
        let mut entries = self.entries.lock();
        let parsed = &mut entries.entry((group.to_owned(), topic.to_owned())).or_default().parsed;
        if parsed.as_ref().is_none_or(|set| set.id != id) {
            *parsed = Some(FilterSet {
                id,
                filters: stored.iter().filter_map(|filter| Filter::decode(filter)).collect(),
            });
        }
        parsed.clone()
    }

    /// Returns the filters for a follower, which cannot commit those that only it knows.
    fn with_connected(&self, group: &str, topic: &str) -> Option<FilterSet> {
        let mut filters =
            self.stored(group, topic).map_or_else(Vec::new, |set| set.filters.to_vec());
        if let Some(entry) = self.entries.lock().get(&(group.to_owned(), topic.to_owned())) {
            let now = self.tables.clock.monotonic();
            filters.retain(|filter| {
                entry
                    .unused_since
                    .get(&filter.encode())
                    .is_none_or(|since| now.since(*since) < ACTIVE_TIME)
            });
        }
        for (filter, _) in self.connected(group, topic, 1) {
            if !filters.contains(&filter) && filters.len() < FILTERS_MAX {
                filters.push(filter);
            }
        }
        (filters.len() > 1).then(|| FilterSet { id: 0, filters: filters.into() })
    }

    /// Queues the connected filters that the state lacks. Returns the change to wait for, if any.
    fn queue_missing(
        &self,
        log: &StateLog,
        group: &str,
        topic: &str,
    ) -> Result<Option<Ticket>, Refusal> {
        let connected = self.connected(group, topic, 1);
        let parsed = self.stored(group, topic);
        let mut entries = self.entries.lock();
        let entry = entries.entry((group.to_owned(), topic.to_owned())).or_default();
        // A stalled log must not grow with every request.
        if !log.is_applied(entry.ticket) {
            return Ok(Some(entry.ticket));
        }
        let state = log.state();
        let stored = state.filters.get(group, topic);
        if stored.is_empty() && connected.len() < 2 {
            return Ok(None);
        }
        let mut vacancies = FILTERS_MAX.saturating_sub(stored.len());
        let mut queued = None;
        for (filter, _) in connected {
            let known =
                parsed.iter().flat_map(|set| set.filters.iter()).find(|known| **known == filter);
            let filter = known.unwrap_or(&filter).encode();
            entry.unused_since.remove(&filter);
            if !stored.contains(&filter) && vacancies > 0 && log.supports_version(RECORD_VERSION) {
                runtime::sometimes!("broker: a filter of a mixed group became active");
                tracing::info!(group, topic, "the consumers of a group have different filters");
                vacancies -= 1;
                entry.ticket = log.queue(Change::SetFilter {
                    group: group.to_owned(),
                    topic: topic.to_owned(),
                    filter,
                    is_active: true,
                })?;
                queued = Some(entry.ticket);
            }
        }
        Ok(queued)
    }

    /// Removes the filters that have had no consumer for [`ACTIVE_TIME`] in this role, and the last
    /// filter of a group that is uniform again.
    pub(crate) fn expire(&self, now: Monotonic) {
        self.poppers.lock().expire(now);
        self.unidentified.lock().retain(|_, (_, latest)| now.since(*latest) < ACTIVE_TIME);
        let log = self.tables.log.as_ref().filter(|log| log.is_ready());
        self.entries.lock().retain(|(group, topic), entry| {
            log.is_some_and(|log| !log.is_applied(entry.ticket))
                || self.tables.state().filters.topics_of(group).any(|mixed| mixed == topic)
        });
        let Some(log) = log else { return self.track_without_master(now) };
        for (group, topic) in log.state().filters.keys() {
            if let Err(refusal) = self.expire_topic(log, &group, &topic, now) {
                tracing::debug!(
                    group,
                    topic,
                    ?refusal,
                    "failed to remove an unused filter; retrying"
                );
            }
        }
    }

    /// Times the unused filters on a slave whose master is down, because no record will remove them.
    fn track_without_master(&self, now: Monotonic) {
        let master = self.tables.ha.as_ref().and_then(|ha| ha.status().master);
        let is_alone = !self.tables.is_leader()
            && self.tables.config().peers.is_none()
            && master.is_none_or(|(_, is_connected)| !is_connected);
        let earlier = *self.alone_since.lock();
        *self.alone_since.lock() = is_alone.then_some(earlier.unwrap_or(now));
        for (group, topic) in self.tables.state().filters.keys() {
            let connected = self.connected(&group, &topic, 1);
            let Some(stored) = self.stored(&group, &topic) else { continue };
            let mut entries = self.entries.lock();
            let unused_since = &mut entries.entry((group, topic)).or_default().unused_since;
            for filter in stored.filters.iter() {
                if is_alone && connected.iter().all(|(used, _)| used != filter) {
                    unused_since.entry(filter.encode()).or_insert(now);
                } else {
                    unused_since.remove(&filter.encode());
                }
            }
        }
    }

    fn expire_topic(
        &self,
        log: &StateLog,
        group: &str,
        topic: &str,
        now: Monotonic,
    ) -> Result<(), Refusal> {
        let connected = self.connected(group, topic, 1);
        let mut entries = self.entries.lock();
        let entry = entries.entry((group.to_owned(), topic.to_owned())).or_default();
        if !log.is_applied(entry.ticket) {
            return Ok(());
        }
        let stored = log.state().filters.get(group, topic).to_vec();
        let mut expired = stored.clone();
        expired.retain(|filter| {
            let parsed = Filter::decode(filter);
            if connected.iter().any(|(used, _)| Some(used) == parsed.as_ref()) {
                entry.unused_since.remove(filter);
                return false;
            }
            now.since(*entry.unused_since.entry(filter.clone()).or_insert(now)) >= ACTIVE_TIME
        });
        // The last filter must remain while its consumers restart, because another filter may connect first.
        let is_uniform = stored.len() == expired.len() + 1
            && entry.unused_since.values().filter(|since| **since < now).count() == expired.len();
        let has_deferred = stored
            .iter()
            .filter(|filter| !expired.contains(filter))
            .filter_map(|filter| Filter::decode(filter))
            .any(|filter| self.deferrals.awaits(log, group, topic, &filter));
        for filter in if is_uniform && !has_deferred { stored } else { expired } {
            entry.unused_since.remove(&filter);
            entry.ticket = log.queue(Change::SetFilter {
                group: group.to_owned(),
                topic: topic.to_owned(),
                filter,
                is_active: false,
            })?;
        }
        Ok(())
    }
}
