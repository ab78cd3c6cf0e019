//! Write names: additional broker names in a route (`NAME#1`, `NAME#2`, ...) that point to the
//! followers of a DLedger group. A follower forwards each send to the leader.
//!
//! RocketMQ's clients retry a failed send on another broker name, never on another address of the
//! same name. Write names therefore let a client reach a new leader without refreshing its route.

use message::{permission, topic};
use protocol::body::{BrokerData, QueueData, TopicRouteData};
use protocol::route::fold_write_names;

use crate::table::{MASTER_ID, RouteTable};

impl RouteTable {
    /// Returns the route of `topic` with write names added, or `None` if no broker serves the
    /// topic.
    ///
    /// Each write name repeats all of the leader's queues as write-only queues, and queue `n` of a
    /// write name is queue `n` of the leader. Round-robin and hash-based selection therefore load
    /// the real queues evenly. The number of write names stays constant while a replica is down, so
    /// a key keeps its queue.
    ///
    /// If `topic` is itself a write name, returns a route with the address of that name. RocketMQ's
    /// proxy resolves a broker name this way, for example to commit a transaction.
    pub fn route_for_clients(&self, topic: &str) -> Option<TopicRouteData> {
        let Some(mut route) = self.stable_route(topic) else { return self.write_name_route(topic) };
        if topic::is_closed_to_producers(topic) {
            // Admin tools enumerate brokers through the routes of these topics.
            return Some(route);
        }
        for (queues, broker) in self.write_name_queues(&route) {
            route.queue_datas.push(queues);
            route.broker_datas.push(broker);
        }
        Some(route)
    }

    /// Like [`RouteTable::route_for_clients`], but without write names, which a tool would treat as
    /// further brokers. No key moves if a producer shares the tool's connection.
    pub fn route_for_tools(&self, topic: &str) -> Option<TopicRouteData> {
        let mut route = self.route_for_clients(topic)?;
        fold_write_names(&mut route);
        if route.broker_datas.len() == 1 {
            // A hash selects the same queue among one broker's queues as among their repetitions.
            route.queue_datas.truncate(1);
        }
        Some(route)
    }

    /// Returns the queues and the address of each write name of the route's writable brokers.
    fn write_name_queues(&self, route: &TopicRouteData) -> Vec<(QueueData, BrokerData)> {
        let mut all = Vec::new();
        for real in route.queue_datas.iter().filter(|queues| permission::is_writable(queues.perm)) {
            // Clients size an auto-created topic by its template's read count. RocketMQ Connect reads
            // that many queues of any topic, whatever their permission.
            let is_template = permission::is_inherited(real.perm);
            for broker in self.write_name_brokers(&real.broker_name) {
                let queues = QueueData {
                    broker_name: broker.broker_name.clone(),
                    perm: permission::WRITE,
                    read_queue_nums: if is_template { real.read_queue_nums } else { 0 },
                    ..real.clone()
                };
                all.push((queues, broker));
            }
        }
        all
    }

    /// Returns the route of `topic`, in which a follower also has id 0 if its replica group has no
    /// registered leader. Clients would otherwise drop the group's queues, which moves keys.
    pub(crate) fn stable_route(&self, topic: &str) -> Option<TopicRouteData> {
        let mut route = self.route(topic)?;
        for BrokerData { broker_name, broker_addrs, .. } in &mut route.broker_datas {
            // Clients expect at least one address.
            if broker_addrs.keys().any(|id| self.is_routed(broker_name, *id)) {
                broker_addrs.retain(|id, _| self.is_routed(broker_name, *id));
            }
            if broker_addrs.contains_key(&MASTER_ID) || topic::is_closed_to_producers(topic) {
                continue;
            }
            let was_silent =
                |id: &i64| self.silent.get(broker_name).is_some_and(|it| it.contains(id));
            let follower = broker_addrs
                .iter()
                .min_by_key(|(id, address)| (was_silent(id), self.is_catching_up(address)));
            if let Some((_, address)) = follower.filter(|_| self.is_group(broker_name)) {
                broker_addrs.insert(MASTER_ID, address.clone());
            }
        }
        Some(route)
    }

    /// Returns true if all registered replicas of `topic` are a standby, as during an outage of the
    /// link between the sites.
    pub(crate) fn has_only_standby(&self, topic: &str) -> bool {
        let names = self.topics.get(topic).into_iter().flat_map(|queues| queues.keys());
        let mut brokers = names.filter_map(|name| self.brokers.get(name)).peekable();
        let is_standby = |broker: &BrokerData| {
            !broker.broker_addrs.keys().any(|id| self.is_routed(&broker.broker_name, *id))
        };
        brokers.peek().is_some() && brokers.all(is_standby)
    }

    /// Returns the route of a write name. Permissions are ignored, because a drained broker must
    /// still receive the commits of its pending transactions.
    fn write_name_route(&self, write_name: &str) -> Option<TopicRouteData> {
        let (real_name, _) = write_name.rsplit_once('#')?;
        let mut brokers = self.write_name_brokers(real_name).into_iter();
        let broker = brokers.find(|broker| broker.broker_name == write_name)?;
        let queues = QueueData {
            broker_name: write_name.to_owned(),
            read_queue_nums: 1,
            write_queue_nums: 1,
            perm: permission::WRITE,
            ..QueueData::default()
        };
        Some(TopicRouteData {
            queue_datas: vec![queues],
            broker_datas: vec![broker],
            ..TopicRouteData::default()
        })
    }

    fn is_catching_up(&self, address: &str) -> bool {
        self.live.get(address).is_some_and(|live| live.is_catching_up)
    }

    /// Returns one entry for each write name of `broker_name`. The names are spread over the
    /// reachable followers that accept sends, and point to the leader if there is none.
    fn write_name_brokers(&self, broker_name: &str) -> Vec<BrokerData> {
        let Some(broker) = self.brokers.get(broker_name) else { return Vec::new() };
        let count = self.write_names.get(broker_name).copied().unwrap_or(0);
        // The leader's list of unreachable followers is valid only while a leader is registered.
        let leader = broker.broker_addrs.get(&MASTER_ID);
        let unreachable = leader.and(self.silent.get(broker_name));
        let can_forward =
            |id: &i64| *id != MASTER_ID && unreachable.is_none_or(|ids| !ids.contains(id));
        let followers = broker
            .broker_addrs
            .iter()
            .filter(|(id, _)| can_forward(id) && self.is_routed(broker_name, **id));
        let mut addresses: Vec<&String> = followers.map(|(_, address)| address).collect();
        // The write names must exist even if no replica accepts sends.
        if leader.is_some() || !addresses.iter().all(|address| self.is_catching_up(address)) {
            addresses.retain(|address| !self.is_catching_up(address));
        }
        if addresses.is_empty() {
            addresses.extend(leader);
        }
        let numbered = (1..=count).zip(addresses.into_iter().cycle());
        let brokers = numbered.map(|(number, address)| BrokerData {
            broker_name: format!("{broker_name}#{number}"),
            broker_addrs: [(MASTER_ID, address.clone())].into(),
            ..broker.clone()
        });
        brokers.collect()
    }
}
