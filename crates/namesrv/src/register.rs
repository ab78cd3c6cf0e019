//! How brokers come into the route table and stay in it.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::body::{BrokerData, DataVersion, QueueData, TopicConfig};
use runtime::Monotonic;

use crate::table::{Live, MASTER_ID, RouteTable};

/// What a broker says of itself.
#[derive(Clone, Debug)]
pub struct Registration {
    /// Its cluster.
    pub cluster_name: String,
    /// The name it shares with its master or slaves.
    pub broker_name: String,
    /// 0 for the master.
    pub broker_id: i64,
    /// Where clients reach it, `ip:port`.
    pub broker_addr: String,
    /// Where its slaves replicate from.
    pub ha_server_addr: String,
    /// Of its topics.
    pub data_version: DataVersion,
    /// All its topics, or only those that changed.
    pub topics: BTreeMap<String, TopicConfig>,
    /// The connection it speaks over.
    pub connection: u64,
    /// How many further names its routes have; see [`RouteTable::route_for_clients`].
    pub write_names: usize,
    /// Of a master that is copied: the number of its epoch. Of two masters the later one leads.
    pub epoch: Option<u64>,
}

/// What a registering broker is told.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Registered {
    /// To a slave whose master is known: the master's address.
    pub master_addr: Option<String>,
    /// To the same: where to replicate from.
    pub ha_server_addr: Option<String>,
    /// The address that had this name and id until now and is alive: two brokers claim them. Said
    /// once in [`CONFLICT_TOLD_EVERY`].
    pub conflict_with: Option<String>,
    /// Nothing was registered: this address leads the broker name in a later epoch, and is alive.
    pub led_by: Option<String>,
}

/// A conflict of two brokers about a name and id is reported once in this time.
pub const CONFLICT_TOLD_EVERY: Duration = Duration::from_secs(600);

impl RouteTable {
    /// Takes a registration in.
    ///
    /// The last who registers a broker name and id has it, unless both are masters that say in which epoch
    /// they lead: RocketMQ's do not. Topics count only from a master, and only when they may be news. A topic that is missing is *not*
    /// removed, because a registration may carry only what changed.
    pub fn register(&mut self, from: Registration, now: Monotonic) -> Registered {
        if let Some(leader) = self.later_leader(&from) {
            return Registered { led_by: Some(leader), ..Registered::default() };
        }
        let moved = self
            .live
            .get(&from.broker_addr)
            .is_some_and(|live| live.broker_name != from.broker_name);
        if moved {
            self.remove_address(&from.broker_addr);
        }
        let version_is_news = self
            .live
            .get(&from.broker_addr)
            .is_none_or(|live| live.data_version != from.data_version);
        let before = self.enter_address(&from);
        let is_first = before.as_ref() != Some(&from.broker_addr);
        if from.broker_id == MASTER_ID {
            self.write_names.insert(from.broker_name.clone(), from.write_names);
            match from.epoch {
                Some(epoch) => self.epochs.insert(from.broker_name.clone(), epoch),
                None => self.epochs.remove(&from.broker_name),
            };
            let misses_topics =
                self.live.get(&from.broker_addr).is_some_and(|live| live.misses_topics);
            if is_first || version_is_news {
                self.enter_topics(&from.broker_name, &from.topics, |_| true);
            } else if misses_topics {
                // What is there may have been changed by an administrator since.
                self.enter_topics(&from.broker_name, &from.topics, |known| known.is_none());
            }
        }
        let conflict_with = before
            .filter(|before| is_first && from.epoch.is_none() && self.live.contains_key(before))
            .filter(|_| self.tells_conflict(&from, now));
        let live = Live {
            heard_at: now,
            data_version: from.data_version,
            connection: from.connection,
            ha_server_addr: from.ha_server_addr,
            broker_name: from.broker_name.clone(),
            misses_topics: false,
        };
        self.live.insert(from.broker_addr, live);
        Registered { conflict_with, ..self.master_for(&from.broker_name, from.broker_id) }
    }

    /// A leader says which of its members it does not hear. No write name leads to them: a host that is gone
    /// stays registered for two minutes, and each send to it would wait for its timeout.
    pub fn note_silent(&mut self, broker_name: &str, ids: Vec<i64>) {
        self.silent.insert(broker_name.to_owned(), ids);
    }

    /// The address that leads this broker name in a later epoch. Scenario: 1. a leader is cut off from the
    /// members, who elect another one; 2. it still reaches the name servers, and registers as every 30 s;
    /// 3. clients would be sent to it.
    fn later_leader(&self, from: &Registration) -> Option<String> {
        let known = *self.epochs.get(&from.broker_name)?;
        let leader = self.brokers.get(&from.broker_name)?.broker_addrs.get(&MASTER_ID)?;
        let is_late = from.broker_id == MASTER_ID && from.epoch? < known;
        (is_late && *leader != from.broker_addr).then(|| leader.clone())
    }

    /// Whether a conflict about this name and id is to be reported now.
    fn tells_conflict(&mut self, from: &Registration, now: Monotonic) -> bool {
        let claimed = (from.broker_name.clone(), from.broker_id);
        let told = self.conflicts_told.get(&claimed);
        let tells = told.is_none_or(|told| now.since(*told) >= CONFLICT_TOLD_EVERY);
        if tells {
            self.conflicts_told.insert(claimed, now);
        }
        tells
    }

    /// Takes a broker out that says it leaves. Only the address that has the id now can: a stale
    /// instance that shuts down late must not remove its successor.
    pub fn unregister(&mut self, broker_name: &str, broker_id: i64, address: &str) {
        let registered = self.live.get(address).is_some_and(|live| live.broker_name == broker_name);
        let current = self
            .brokers
            .get(broker_name)
            .and_then(|broker| broker.broker_addrs.get(&broker_id))
            .is_none_or(|known| known == address);
        if registered && current {
            self.remove_address(address);
        }
    }

    /// Whether the topics of that version would be news, and the version known here. No news is a
    /// sign of life.
    pub fn data_version(
        &mut self,
        address: &str,
        version: &DataVersion,
        now: Monotonic,
    ) -> (bool, Option<DataVersion>) {
        let Some(live) = self.live.get_mut(address) else { return (true, None) };
        let is_news = live.data_version != *version || live.misses_topics;
        if !is_news {
            live.heard_at = now;
        }
        (is_news, Some(live.data_version))
    }

    /// Enters the address under its name and id; the address that had them before.
    fn enter_address(&mut self, from: &Registration) -> Option<String> {
        let broker = self.brokers.entry(from.broker_name.clone()).or_insert_with(|| BrokerData {
            cluster: from.cluster_name.clone(),
            broker_name: from.broker_name.clone(),
            ..BrokerData::default()
        });
        broker.cluster.clone_from(&from.cluster_name);
        // A slave that became master comes under a new id: it must not stay under both.
        broker
            .broker_addrs
            .retain(|id, address| *id == from.broker_id || *address != from.broker_addr);
        broker.broker_addrs.insert(from.broker_id, from.broker_addr.clone())
    }

    /// Enters those topics that `wants`, which is given what is known of each.
    fn enter_topics(
        &mut self,
        broker_name: &str,
        topics: &BTreeMap<String, TopicConfig>,
        wants: impl Fn(Option<&QueueData>) -> bool,
    ) {
        for (name, topic) in topics {
            let queues = QueueData {
                broker_name: broker_name.to_owned(),
                read_queue_nums: topic.read_queue_nums,
                write_queue_nums: topic.write_queue_nums,
                perm: topic.perm,
                topic_sys_flag: topic.topic_sys_flag,
            };
            let brokers = self.topics.entry(name.clone()).or_default();
            if wants(brokers.get(broker_name)) {
                brokers.insert(broker_name.to_owned(), queues);
            }
        }
    }

    fn master_for(&self, broker_name: &str, broker_id: i64) -> Registered {
        let master = self
            .brokers
            .get(broker_name)
            .filter(|_| broker_id != MASTER_ID)
            .and_then(|broker| broker.broker_addrs.get(&MASTER_ID));
        let Some(master) = master else { return Registered::default() };
        Registered {
            master_addr: Some(master.clone()),
            ha_server_addr: self.live.get(master).map(|live| live.ha_server_addr.clone()),
            ..Registered::default()
        }
    }
}
