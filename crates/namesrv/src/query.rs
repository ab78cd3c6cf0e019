//! Route table queries (protocol §2.8).

use std::collections::{BTreeMap, BTreeSet};

use protocol::body::{ClusterInfo, TopicList, TopicRouteData};

use crate::table::RouteTable;

/// The `topicSysFlag` bit that marks a unit topic.
const UNIT: u32 = 1;
/// The `topicSysFlag` bit that marks a topic with unit subscriptions.
const UNIT_SUB: u32 = 2;

/// A filter on topics by the flags of RocketMQ's unit mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Units {
    /// Unit topics (311).
    Unit,
    /// Topics with unit subscriptions (312).
    Subscribed,
    /// Topics that have unit subscriptions but are not unit topics (313).
    SubscribedOfNone,
}

impl RouteTable {
    /// Returns the route of `topic`, or `None` if no broker serves it.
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

    /// Returns all brokers, and the broker names of each cluster.
    pub fn clusters(&self) -> ClusterInfo {
        ClusterInfo {
            broker_addr_table: self.brokers.clone(),
            cluster_addr_table: self.names_by_cluster(),
        }
    }

    /// Returns all topics, including system topics.
    pub fn topics(&self) -> TopicList {
        TopicList { topic_list: self.topics.keys().cloned().collect(), ..TopicList::default() }
    }

    /// Returns the system topics that are named after each cluster and broker name. The result
    /// includes one broker's address, from which an admin tool can fetch the other system topics.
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

    /// Returns the topics that the brokers of `cluster` serve.
    pub fn topics_of_cluster(&self, cluster: &str) -> TopicList {
        let serves =
            |name: &String| self.brokers.get(name).is_some_and(|broker| broker.cluster == cluster);
        let topics = self.topics.iter().filter(|(_, brokers)| brokers.keys().any(serves));
        TopicList {
            topic_list: topics.map(|(topic, _)| topic.clone()).collect(),
            ..TopicList::default()
        }
    }

    /// Returns the topics whose unit flags match `units`.
    pub fn topics_of_units(&self, units: Units) -> TopicList {
        let wanted = |flag: u32| match units {
            Units::Unit => flag & UNIT != 0,
            Units::Subscribed => flag & UNIT_SUB != 0,
            Units::SubscribedOfNone => flag & UNIT_SUB != 0 && flag & UNIT == 0,
        };
        // As in RocketMQ, only the first broker's flags are checked, because all brokers should
        // agree.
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
