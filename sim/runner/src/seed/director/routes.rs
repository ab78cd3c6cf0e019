//! Samples the route tables of the name servers.

use invariants::history::{ClusterOp, What};
use namesrv::MASTER_ID;
use protocol::body::ClusterInfo;
use sim::{Life, Node};

use super::super::config::NAMESRV_PORT;
use super::{Director, Masters};

impl Director {
    /// Returns the brokers that each running name server lists.
    fn route_tables(&self) -> impl Iterator<Item = (&Node, ClusterInfo)> {
        self.servers.values().filter_map(|server| {
            let namesrv = server.namesrv.lock().upgrade()?;
            (self.control.life(&server.node) == Life::Running)
                .then(|| (&server.node, namesrv.clusters()))
        })
    }

    /// Records each master that a name server has replaced since the last call.
    pub(super) fn sample_routes(&mut self) {
        let now_ms = self.control.now_true_ms();
        let mut masters = Masters::new();
        for (namesrv, table) in self.route_tables() {
            for (name, mut broker) in table.broker_addr_table {
                let Some(master) = broker.broker_addrs.remove(&MASTER_ID) else { continue };
                let key = (namesrv.clone(), name);
                if let Some((previous, seen_ms)) = self.masters.get(&key)
                    && *previous != master
                    && let Some((from, to)) = self.node_at(previous).zip(self.node_at(&master))
                {
                    let op = ClusterOp::Rerouted { namesrv: namesrv.name().to_owned(), from, to };
                    self.recorder.record(What::Cluster { started_ms: *seen_ms, op });
                }
                masters.insert(key, (master, now_ms));
            }
        }
        self.masters = masters;
    }

    fn node_at(&self, address: &str) -> Option<String> {
        let listens = |node: &&Node| self.broker_of(node).is_some_and(|(_, own)| own == address);
        self.servers.keys().find(listens).map(|node| node.name().to_owned())
    }

    /// Returns the addresses of the name servers that have not been stopped or partitioned permanently.
    pub(crate) fn reachable_namesrvs(&self) -> Vec<String> {
        let addresses = self.servers().map(|server| format!("{}:{NAMESRV_PORT}", server.node.ip()));
        addresses.filter(|address| self.namesrv.contains(address)).collect()
    }

    /// Returns the leader of `replica`. A first master reports no role until a slave has connected.
    pub(super) fn current_leader(&self, replica: &Node) -> Option<Node> {
        let replicas = self.group_of(replica.name());
        let is_first_master = |node: &Node| {
            self.has_static_role(node) && (replicas.len() == 1 || !self.followed.contains_key(node))
        };
        let reported = self.leader_beside(replica.name()).cloned();
        reported.or_else(|| replicas.first().cloned().filter(is_first_master))
    }

    /// Describes a reachable name server that lacks a replica, or lists the wrong master.
    pub(crate) fn find_wrong_route(&self) -> Option<String> {
        let history = self.observer.watch().history();
        let mut tables = self.route_tables().filter(|(node, _)| !self.isolated.contains(node));
        tables.find_map(|(namesrv, table)| {
            self.servers().find_map(|server| {
                let (name, address) = self.broker_of(&server.node)?;
                let listed = table.broker_addr_table.get(&name).map(|it| &it.broker_addrs);
                let mut ids = listed.into_iter().flatten().filter(|(_, other)| **other == address);
                let leader = self.current_leader(&server.node);
                let leads = leader.as_ref() == Some(&server.node);
                let problem = match ids.next() {
                    _ if history.is_decommissioned(&name) => return None,
                    None => "is not listed",
                    Some(_) if leader.is_none() => "has no leader",
                    Some((id, _)) if leads == (*id == MASTER_ID) => return None,
                    Some(_) => "has the wrong role",
                };
                Some(format!("{} {problem} on {namesrv}", server.node))
            })
        })
    }
}
