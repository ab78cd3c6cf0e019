//! Broker registration and unregistration.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::body::{BrokerData, DataVersion, QueueData, TopicConfig};
use runtime::Monotonic;

use crate::table::{LiveBroker, MASTER_ID, RouteTable};

/// The contents of a broker's registration request.
#[derive(Clone, Debug)]
pub struct Registration {
    /// The broker's cluster.
    pub cluster_name: String,
    /// The broker name, which a master shares with its slaves.
    pub broker_name: String,
    /// The broker id, which is 0 for the master.
    pub broker_id: i64,
    /// The broker's address for clients, as `ip:port`.
    pub broker_addr: String,
    /// The broker's address for replication.
    pub ha_server_addr: String,
    /// The version of the broker's topic table.
    pub data_version: DataVersion,
    /// All of the broker's topics, or only the changed topics.
    pub topics: BTreeMap<String, TopicConfig>,
    /// The id of the connection on which the request arrived.
    pub connection: u64,
    /// The number of write names in the broker's routes; see [`RouteTable::route_for_clients`].
    pub write_names: usize,
    /// The epoch number of a replicated master. If two masters register, the later epoch wins.
    pub epoch: Option<u64>,
}

/// The result of a registration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Registered {
    /// For a slave, the address of its master, if known.
    pub master_addr: Option<String>,
    /// For a slave, the replication address of its master, if known.
    pub ha_server_addr: Option<String>,
    /// The address of another live broker that held this name and id until now. A conflict is
    /// reported at most once per [`CONFLICT_TOLD_EVERY`].
    pub conflict_with: Option<String>,
    /// Set if the registration was rejected. It is the address of the live master that has a later
    /// epoch.
    pub led_by: Option<String>,
}

/// The minimum interval between two reports of a conflict over the same broker name and id.
pub const CONFLICT_TOLD_EVERY: Duration = Duration::from_secs(600);

impl RouteTable {
    /// Applies a broker's registration.
    ///
    /// The latest registration for a broker name and id wins, unless both brokers are masters that
    /// report an epoch, which RocketMQ brokers do not. Topics are accepted only from a master, and
    /// only if they may have changed. A topic that is missing from the registration is *not*
    /// removed, because a registration may contain only the changes.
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
        let version_changed = self
            .live
            .get(&from.broker_addr)
            .is_none_or(|live| live.data_version != from.data_version);
        let before = self.insert_address(&from);
        let is_first = before.as_ref() != Some(&from.broker_addr);
        if from.broker_id == MASTER_ID {
            self.remove_slave_topics(&from.broker_name);
            self.write_names.insert(from.broker_name.clone(), from.write_names);
            match from.epoch {
                Some(epoch) => self.epochs.insert(from.broker_name.clone(), epoch),
                None => self.epochs.remove(&from.broker_name),
            };
            let misses_topics =
                self.live.get(&from.broker_addr).is_some_and(|live| live.misses_topics);
            if is_first || version_changed {
                self.insert_topics(&from.broker_name, &from.topics, |_| true);
            } else if misses_topics {
                // Keep the existing entries, because an administrator may have changed them.
                self.insert_topics(&from.broker_name, &from.topics, |known| known.is_none());
            }
        }
        let conflict_with = before
            .filter(|before| is_first && from.epoch.is_none() && self.live.contains_key(before))
            .filter(|_| self.should_report_conflict(&from, now));
        let live = LiveBroker {
            last_seen: now,
            data_version: from.data_version,
            connection: from.connection,
            ha_server_addr: from.ha_server_addr,
            broker_name: from.broker_name.clone(),
            misses_topics: false,
            is_catching_up: false,
            lacks_quorum: false,
            confirmed_at: now,
            pair_log: None,
            is_member: from.write_names > 0,
        };
        self.live.insert(from.broker_addr, live);
        Registered { conflict_with, ..self.master_for(&from.broker_name, from.broker_id) }
    }

    /// Adds the missing topics of a slave whose master is not registered, so that consumers find it.
    pub(crate) fn add_slave_topics(
        &mut self,
        broker_name: &str,
        mut topics: BTreeMap<String, TopicConfig>,
    ) {
        if !self.brokers.contains_key(broker_name) || self.master_address(broker_name).is_some() {
            return;
        }
        topics.retain(|name, _| {
            self.topics.get(name).is_none_or(|brokers| !brokers.contains_key(broker_name))
        });
        self.insert_topics(broker_name, &topics, |_| true);
        self.slave_topics.entry(broker_name.to_owned()).or_default().extend(topics.into_keys());
    }

    /// Removes the topics of a slave before its master registers, because the master may have deleted some.
    fn remove_slave_topics(&mut self, broker_name: &str) {
        for name in self.slave_topics.remove(broker_name).unwrap_or_default() {
            let Some(brokers) = self.topics.get_mut(&name) else { continue };
            brokers.remove(broker_name);
            if brokers.is_empty() {
                self.topics.remove(&name);
            }
        }
    }

    /// Records the members that a leader reports as unreachable, so that no write name points to
    /// them. A failed host stays registered for two minutes, and every send to it would time out.
    pub fn note_silent(&mut self, broker_name: &str, ids: Vec<i64>) {
        self.silent.insert(broker_name.to_owned(), ids);
    }

    /// Returns the address of a master that leads this broker name in a later epoch. A partitioned
    /// leader that has been replaced can still reach the name servers and register every 30 s, and
    /// clients must not be routed to it.
    fn later_leader(&self, from: &Registration) -> Option<String> {
        let known = *self.epochs.get(&from.broker_name)?;
        let leader = self.brokers.get(&from.broker_name)?.broker_addrs.get(&MASTER_ID)?;
        let is_late = from.broker_id == MASTER_ID && from.epoch? < known;
        (is_late && *leader != from.broker_addr).then(|| leader.clone())
    }

    /// Returns true if a conflict over this name and id should be reported now, and records the
    /// report.
    fn should_report_conflict(&mut self, from: &Registration, now: Monotonic) -> bool {
        let claimed = (from.broker_name.clone(), from.broker_id);
        let reported = self.conflicts_reported.get(&claimed);
        let is_due = reported.is_none_or(|reported| now.since(*reported) >= CONFLICT_TOLD_EVERY);
        if is_due {
            self.conflicts_reported.insert(claimed, now);
        }
        is_due
    }

    /// Removes a broker at its own request. Only the address that currently holds the id is
    /// removed, so a stale instance that shuts down late cannot remove its successor.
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

    /// Returns whether the broker must register its topics again, and the data version known here.
    /// A query with an unchanged version counts as a heartbeat.
    pub fn data_version(
        &mut self,
        address: &str,
        version: &DataVersion,
        now: Monotonic,
    ) -> (bool, Option<DataVersion>) {
        let Some(live) = self.live.get_mut(address) else { return (true, None) };
        let changed = live.data_version != *version || live.misses_topics;
        if !changed {
            live.last_seen = now;
        }
        (changed, Some(live.data_version))
    }

    /// Stores the address under its broker name and id, and returns the previous address.
    fn insert_address(&mut self, from: &Registration) -> Option<String> {
        let broker = self.brokers.entry(from.broker_name.clone()).or_insert_with(|| BrokerData {
            cluster: from.cluster_name.clone(),
            broker_name: from.broker_name.clone(),
            ..BrokerData::default()
        });
        broker.cluster.clone_from(&from.cluster_name);
        // A promoted slave registers under a new id, and must not stay listed under the old id.
        broker
            .broker_addrs
            .retain(|id, address| *id == from.broker_id || *address != from.broker_addr);
        broker.broker_addrs.insert(from.broker_id, from.broker_addr.clone())
    }

    /// Stores the topics for which `wants` returns true. `wants` receives the topic's existing
    /// entry.
    fn insert_topics(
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
