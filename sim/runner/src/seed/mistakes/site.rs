//! The correct state of the cluster, and the record of the mistakes that were made on it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use hotfire_client::health::Kind;
use invariants::identity::Identity;
use sim::{Bucket, Control, Node};
use sim_capsule::{BrokerPlan, Plan};

use crate::seed::config::{BROKER_PORT, namesrv_addresses};
use crate::seed::config_file::ConfigFile;
use crate::seed::tier::Tier;

/// One mistake and the recovery from it.
#[derive(Default)]
pub(super) struct Episode {
    /// The true time, in ms.
    pub(super) period: std::ops::Range<u64>,
    /// The addresses that the brokers with a wrong file or store have advertised.
    pub(super) mistaken: BTreeSet<IpAddr>,
    /// The broker names that those brokers had or should have had.
    pub(super) names: BTreeSet<String>,
    /// The machines with a copy of a store, which is no longer part of the cluster.
    pub(super) copies: Vec<Node>,
    /// The findings of `cluster check` during the mistake.
    pub(super) findings: Vec<Kind>,
    /// The messages that were outside the log and reported after the correction.
    pub(super) set_aside: Vec<Identity>,
}

/// The production cluster.
pub(crate) struct Site {
    pub(super) plan: Plan,
    pub(super) bucket: Option<Bucket>,
    /// The correct configuration of each broker.
    pub(super) files: BTreeMap<Node, ConfigFile>,
    pub(super) episodes: Vec<Episode>,
}

impl Site {
    pub(crate) fn new(control: &Control, plan: &Plan, tier: Option<&Tier>) -> Self {
        let bucket = tier.map(|tier| tier.bucket.clone());
        let namesrvs = Vec::from_iter(plan.namesrvs.iter().map(|name| control.node(name)));
        let mut files = BTreeMap::new();
        for broker in &plan.brokers {
            let replicas = plan.brokers.iter().filter(|other| other.name() == broker.name());
            let replicas = Vec::from_iter(replicas.map(|replica| control.node(&replica.node)));
            let mut file = ConfigFile::new(broker.name(), &namesrv_addresses(&namesrvs))
                .with_replication(broker.replication, &replicas, broker.id as usize);
            if let Some((bucket, tier)) = bucket.as_ref().zip(plan.tier.as_ref()) {
                file = file.with_tier(bucket, tier);
            }
            files.insert(control.node(&broker.node), file);
        }
        Self { plan: plan.clone(), bucket, files, episodes: Vec::new() }
    }

    pub(super) fn brokers(&self) -> Vec<Node> {
        self.files.keys().cloned().collect()
    }

    pub(super) fn broker(&self, node: &Node) -> &BrokerPlan {
        let found = self.plan.brokers.iter().find(|broker| broker.node == node.name());
        found.expect("the node is a broker of the plan")
    }

    /// Returns the brokers with the broker name of `node`, including `node`.
    pub(super) fn replicas(&self, node: &Node) -> Vec<Node> {
        let mut nodes = self.brokers();
        nodes.retain(|other| self.broker(other).name() == self.broker(node).name());
        nodes
    }

    pub(super) fn names(&self) -> BTreeSet<String> {
        self.plan.brokers.iter().map(|broker| broker.name().to_owned()).collect()
    }

    pub(super) fn topics(&self) -> Vec<String> {
        let topics = self.plan.traffic.iter().flat_map(|traffic| traffic.workload().topics());
        BTreeSet::from_iter(topics).into_iter().collect()
    }
}

/// Returns the client address of the broker on `node`.
pub(super) fn address(node: &Node) -> String {
    format!("{}:{BROKER_PORT}", node.ip())
}
