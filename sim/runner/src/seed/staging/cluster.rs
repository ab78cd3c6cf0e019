//! A staging cluster: new machines with their own name servers, and the names of production.

use broker::{Broker, BrokerConfig, Role};
use invariants::disk::DiskImage;
use namesrv::{Namesrv, NamesrvConfig};
use sim::{Control, Node};
use store::ReplicationMode;

use crate::seed::config::{
    ACCOUNTS, BROKER_PORT, NAMESRV_PORT, SLAVES_PORT, lay_credentials, namesrv_addresses,
};

/// The machines of one action. Dropping the value stops them.
pub(crate) struct Staging {
    control: Control,
    pub(crate) machines: Vec<Node>,
}

impl Staging {
    /// Creates `count` machines with empty disks, whose names start with `purpose`.
    pub(crate) fn new(control: &Control, purpose: &str, count: usize) -> Self {
        let create = |_| control.foreign_node(&format!("{purpose}-{}", control.nodes().len()));
        Self { control: control.clone(), machines: (0..count).map(create).collect() }
    }

    pub(crate) fn namesrv(&self) -> Vec<String> {
        namesrv_addresses(&self.machines)
    }

    pub(crate) fn copy_files(&self, machine: &Node, files: &DiskImage) {
        for (path, bytes) in files {
            self.control.lay_file(machine, path, bytes).expect("the path is from another disk");
        }
    }

    /// Returns the configuration of a production broker without any address of production.
    pub(crate) fn relocate(&self, machine: &Node, mut config: BrokerConfig) -> BrokerConfig {
        config.listen = format!("{}:{BROKER_PORT}", machine.ip());
        config.ha_listen = config.ha_listen.map(|_| replication_address(machine));
        config.namesrv = self.namesrv();
        config.advertise = None;
        config.ha_master = None;
        config.metrics_listen = None;
        config.grpc_listen = None;
        // The handle records its duplicates in production's history.
        config.chaos = None;
        config.auto_create_group = true;
        if let Some(peers) = &mut config.peers {
            peers.addresses = (1..).zip(self.machines.iter().map(replication_address)).collect();
        }
        config
    }

    /// Writes the files that `config` names, unless `machine` has them.
    pub(super) fn install(&self, machine: &Node, config: &BrokerConfig) {
        lay_credentials(&self.control, machine, config);
        if let Some(path) = &config.acl_file
            && !self.control.disk_image(machine).cache.contains_key(path)
        {
            self.control.lay_file(machine, path, ACCOUNTS.as_bytes()).expect("the path is valid");
        }
    }

    /// Replaces the process on `machine` with a name server for the broker of `config`.
    pub(crate) async fn start_namesrv(&self, machine: &Node, config: &BrokerConfig) {
        self.control.restart(machine);
        let runtime = self.control.runtime(machine);
        let config = NamesrvConfig {
            listen: format!("{}:{NAMESRV_PORT}", machine.ip()),
            cluster_secret: config.cluster_secret.clone(),
            ..NamesrvConfig::default()
        };
        let start = async move { Namesrv::start(&runtime, config).await.ok() };
        let namesrv = self.control.on(machine, start).await.flatten();
        self.keep(machine, namesrv.expect("the port is free"));
    }

    /// Keeps a server running until the process on `machine` ends.
    pub(super) fn keep(&self, machine: &Node, server: impl Send + 'static) {
        self.control.spawn_on(machine, async move {
            let _server = server;
            std::future::pending::<()>().await;
        });
    }

    /// Runs a broker that may refuse its store or its configuration.
    pub(crate) fn spawn_broker(&self, machine: &Node, config: BrokerConfig) {
        self.install(machine, &config);
        let runtime = self.control.runtime(machine);
        self.control.spawn_on(machine, async move {
            if let Err(error) = Box::pin(Broker::run(&runtime, &config, &())).await {
                tracing::warn!(%error, "the staging broker has exited");
            }
        });
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.machines.iter().for_each(|machine| self.control.kill(machine));
        }
    }
}

pub(super) fn replication_address(machine: &Node) -> String {
    format!("{}:{SLAVES_PORT}", machine.ip())
}

/// Returns `config` for a single broker.
pub(super) fn without_replication(mut config: BrokerConfig) -> BrokerConfig {
    config.role = Role::AsyncMaster;
    config.id = 0;
    config.configured_id = 0;
    config.ha_listen = None;
    config.peers = None;
    config.store.copies = ReplicationMode::Ignored;
    config
}
