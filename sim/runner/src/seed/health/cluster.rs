//! The servers of the health phase: two name servers, and one broker name with production timeouts.

use std::sync::Arc;

use broker::Broker;
use namesrv::{Namesrv, NamesrvConfig};
use runtime::Rng;
use runtime::sync::Mutex;
use sim::{Control, Node};
use sim_capsule::{Flush, Replication};

use crate::seed::config::{NAMESRV_PORT, namesrv_addresses};
use crate::seed::config_file::{ConfigFile, Section};

/// The `consumerStallTime`, in ms. It spans three commits of a consumer, and a busy period exceeds it.
const CONSUMER_STALL_MS: &str = "15000";

pub(super) struct Cluster {
    pub(super) control: Control,
    pub(super) replication: Replication,
    pub(super) flush: Flush,
    pub(super) namesrvs: Vec<Node>,
    /// The replicas. In a pair, the first is the master.
    pub(super) brokers: Vec<Node>,
    /// The node of the application and of the operator.
    pub(super) terminal: Node,
    /// The brokers that have exited, each with the result of its process.
    exited: Arc<Mutex<Vec<(Node, String)>>>,
}

impl Cluster {
    /// Draws a topology and starts its servers on new machines.
    pub(super) fn start(control: &Control, rng: &Rng) -> Self {
        let (replication, replicas) = match rng.below(100) {
            0..15 => (Replication::Alone, 1),
            15..40 => (Replication::SyncMaster, 2),
            _ => (Replication::Raft, 3),
        };
        let nodes = |role: &str, count: usize| {
            Vec::from_iter((0..count).map(|index| control.node(&format!("{role}-health-{index}"))))
        };
        let cluster = Self {
            control: control.clone(),
            replication,
            flush: if rng.chance(0.8) { Flush::Sync } else { Flush::Async },
            namesrvs: nodes("namesrv", 2),
            brokers: nodes("broker", replicas),
            terminal: control.node("application"),
            exited: Arc::default(),
        };
        cluster.namesrvs.iter().chain(&cluster.brokers).for_each(|node| cluster.restart(node));
        cluster
    }

    pub(super) fn is_group(&self) -> bool {
        self.replication == Replication::Raft
    }

    pub(super) fn brokers_except(&self, node: &Node) -> Vec<Node> {
        self.brokers.iter().filter(|other| *other != node).cloned().collect()
    }

    /// Starts a new server process on `node`.
    pub(super) fn restart(&self, node: &Node) {
        self.control.restart(node);
        match self.brokers.iter().position(|other| other == node) {
            Some(index) => self.start_broker(node, index),
            None => self.start_namesrv(node),
        }
    }

    /// Restarts the brokers that have exited, as a service manager does, and returns their results.
    pub(super) fn restart_exited(&self) -> Vec<(Node, String)> {
        let exited = std::mem::take(&mut *self.exited.lock());
        exited.iter().for_each(|(node, _)| self.restart(node));
        exited
    }

    fn start_namesrv(&self, node: &Node) {
        let runtime = self.control.runtime(node);
        let listen = format!("{}:{NAMESRV_PORT}", node.ip());
        self.control.spawn_on(node, async move {
            let config = NamesrvConfig { listen, ..NamesrvConfig::default() };
            let _server = Namesrv::start(&runtime, config).await.expect("the name server starts");
            std::future::pending::<()>().await;
        });
    }

    fn start_broker(&self, node: &Node, index: usize) {
        let flush = if self.flush == Flush::Sync { "SYNC_FLUSH" } else { "ASYNC_FLUSH" };
        let settings = [
            ("flushDiskType", flush),
            ("mappedFileSizeCommitLog", "262144"),
            ("mappedFileSizeConsumeQueue", "2000"),
            ("consumerStallTime", CONSUMER_STALL_MS),
        ];
        let file = ConfigFile::new("broker-health", &namesrv_addresses(&self.namesrvs))
            .with_replication(self.replication, &self.brokers, index)
            .with(Section::Storage, &settings);
        let config = file.parse(node).expect("the file is valid");
        let runtime = self.control.runtime(node);
        let exited = self.exited.clone();
        let own = node.clone();
        self.control.spawn_on(node, async move {
            let result = Broker::run(&runtime, &config, &()).await;
            exited.lock().push((own, format!("{result:?}")));
        });
    }
}
