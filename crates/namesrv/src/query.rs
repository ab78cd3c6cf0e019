//! What is read from the route table (protocol §2.8).

use std::collections::{BTreeMap, BTreeSet};

use message::permission;
use protocol::body::{BrokerData, ClusterInfo, QueueData, TopicList, TopicRouteData};

use crate::table::{MASTER_ID, RouteTable};

/// The bit of `topicSysFlag` of a topic of one unit.
const UNIT: u32 = 1;
/// The bit of `topicSysFlag` of a topic that units subscribe to.
const UNIT_SUB: u32 = 2;

/// Which topics of units are asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Units {
    /// Topics of a unit (311).
    Unit,
    /// Topics that units subscribe to (312).
    Subscribed,
    /// Topics that units subscribe to and that are of none (313).
    SubscribedOfNone,
}

impl RouteTable {
    /// Who serves `topic`; `None` when nobody does.
    pub fn route(&self, topic: &str) -> Option<TopicRouteData> {
        let queues = self.topics.get(topic)?;
        let brokers = queues.keys().filter_map(|name| self.brokers.get(name));
        let route = TopicRouteData {
            queue_datas: queues.values().cloned().collect(),
            broker_datas: brokers.cloned().collect(),
            ..TopicRouteData::default()
        };
        (!route.broker_datas.is_empty()).then_some(route)
    }

    /// The same as clients use it. Where the members of a broker name elect their leader, each other
    /// member has a name of its own besides, `NAME#1` and so on, with one queue that can be written only:
    /// it passes on what it is sent. A client that cannot reach the leader tries another name at once, but
    /// never another address of the same name. There are always as many, so that whoever chooses a queue
    /// by a key finds the same one while a member is gone.
    pub fn route_for_clients(&self, topic: &str) -> Option<TopicRouteData> {
        let mut route = self.route(topic)?;
        let leaders = route.queue_datas.clone();
        for queue in leaders.iter().filter(|queue| permission::is_writable(queue.perm)) {
            let count = self.write_names.get(&queue.broker_name).copied().unwrap_or(0);
            let Some(broker) = self.brokers.get(&queue.broker_name) else { continue };
            // What a leader said holds as long as there is one.
            let leader = broker.broker_addrs.get(&MASTER_ID);
            let silent = leader.and(self.silent.get(&queue.broker_name));
            let passes_on =
                |id: &i64| *id != MASTER_ID && silent.is_none_or(|ids| !ids.contains(id));
            let others = broker.broker_addrs.iter().filter(|(id, _)| passes_on(id));
            let mut others: Vec<&String> = others.map(|(_, address)| address).collect();
            if others.is_empty() {
                others.extend(leader);
            }
            for (number, address) in (1..=count).zip(others.iter().cycle()) {
                let broker_name = format!("{}#{number}", queue.broker_name);
                route.queue_datas.push(QueueData {
                    broker_name: broker_name.clone(),
                    read_queue_nums: 1,
                    write_queue_nums: 1,
                    perm: permission::WRITE,
                    ..queue.clone()
                });
                route.broker_datas.push(BrokerData {
                    broker_name,
                    broker_addrs: [(MASTER_ID, (*address).clone())].into(),
                    ..broker.clone()
                });
            }
        }
        Some(route)
    }

    /// All brokers, and the broker names of each cluster.
    pub fn clusters(&self) -> ClusterInfo {
        ClusterInfo {
            broker_addr_table: self.brokers.clone(),
            cluster_addr_table: self.names_by_cluster(),
        }
    }

    /// All topics, those of the system too.
    pub fn topics(&self) -> TopicList {
        TopicList { topic_list: self.topics.keys().cloned().collect(), ..TopicList::default() }
    }

    /// The topics that brokers make for their own use: one per cluster and one per broker name;
    /// and the address of one broker, for the tool to ask for more.
    pub fn system_topics(&self) -> TopicList {
        let mut list = TopicList::default();
        for (cluster, names) in self.names_by_cluster() {
            list.topic_list.push(cluster);
            list.topic_list.extend(names);
        }
        let mut addresses = self.brokers.values().flat_map(|broker| broker.broker_addrs.values());
        list.broker_addr = addresses.next().cloned();
        list
    }

    /// The topics that a cluster's brokers serve.
    pub fn topics_of_cluster(&self, cluster: &str) -> TopicList {
        let serves =
            |name: &String| self.brokers.get(name).is_some_and(|broker| broker.cluster == cluster);
        let topics = self.topics.iter().filter(|(_, brokers)| brokers.keys().any(serves));
        TopicList {
            topic_list: topics.map(|(topic, _)| topic.clone()).collect(),
            ..TopicList::default()
        }
    }

    /// The topics of units.
    pub fn topics_of_units(&self, units: Units) -> TopicList {
        let wanted = |flag: u32| match units {
            Units::Unit => flag & UNIT != 0,
            Units::Subscribed => flag & UNIT_SUB != 0,
            Units::SubscribedOfNone => flag & UNIT_SUB != 0 && flag & UNIT == 0,
        };
        // As upstream, one broker speaks for the topic: they should agree.
        let topics = self.topics.iter().filter(|(_, brokers)| {
            brokers.values().next().is_some_and(|queues| wanted(queues.topic_sys_flag))
        });
        TopicList {
            topic_list: topics.map(|(topic, _)| topic.clone()).collect(),
            ..TopicList::default()
        }
    }

    fn names_by_cluster(&self) -> BTreeMap<String, BTreeSet<String>> {
        let mut clusters: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (name, broker) in &self.brokers {
            clusters.entry(broker.cluster.clone()).or_default().insert(name.clone());
        }
        clusters
    }
}
