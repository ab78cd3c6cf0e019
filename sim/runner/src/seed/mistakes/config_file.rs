//! Describes a drawn configuration as a file, and applies a mistake in that file through the product's
//! own parser.

use std::net::IpAddr;

use broker::BrokerConfig;
use server_config::broker::{Endpoints, broker_config};
use server_config::{Machine, Role, address, replicas};
use sim::Node;
use store::ReplicationMode;

use crate::seed::config::ELECTION_TICK_MS;

/// The retention that results from any `fileReservedTime` below the correct value, in ms. Hours are
/// too long for a run.
const SHORT_RETENTION_MS: u64 = 1_000;

type Refusal = Box<dyn std::error::Error>;

/// A paragraph of the file, whose lines are often forgotten or copied together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Section {
    Names,
    Replication,
    Storage,
    Retention,
    Tier,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Line {
    pub(super) section: Section,
    pub(super) key: &'static str,
    pub(super) value: String,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ConfigFile(pub(super) Vec<Line>);

impl ConfigFile {
    /// Returns the file of a broker with `config`.
    pub(super) fn of(config: &BrokerConfig) -> Self {
        let store = &config.store;
        let mut file = Self::default()
            .with(Section::Names, "brokerClusterName", &config.cluster)
            .with(Section::Names, "brokerName", &config.name)
            .with(Section::Names, "namesrvAddr", config.namesrv.join(";"))
            // The parser accepts no segments as small as those of a run.
            .with(Section::Storage, "mappedFileSizeCommitLog", 1 << 20)
            .with(Section::Storage, "mappedFileSizeConsumeQueue", 20 * store.queue_segment_entries)
            .with(Section::Retention, "fileReservedTime", 720)
            .with_replication(config);
        for key in ["tierUrl", "tierEndpoint", "tierCredentialsFile"] {
            if let Some((_, value)) = config.properties.iter().find(|(name, _)| name == key) {
                // The parser would resolve a relative path on the real machine.
                let root = if key == "tierCredentialsFile" { "/" } else { "" };
                file = file.with(Section::Tier, key, format!("{root}{value}"));
            }
        }
        file
    }

    fn with_replication(self, config: &BrokerConfig) -> Self {
        let section = Section::Replication;
        if let Some(peers) = &config.peers {
            let members =
                peers.addresses.iter().map(|(id, address)| format!("n{}-{address}", id - 1));
            return self
                .with(section, "enableDLegerCommitLog", true)
                .with(section, "dLegerPeers", Vec::from_iter(members).join(";"))
                .with(section, "dLegerSelfId", format!("n{}", peers.own - 1));
        }
        match config.role {
            _ if config.ha_listen.is_none() => self,
            broker::Role::AsyncMaster => self.with(section, "brokerRole", "ASYNC_MASTER"),
            broker::Role::SyncMaster => self.with(section, "brokerRole", "SYNC_MASTER"),
            broker::Role::Slave => {
                self.with(section, "brokerRole", "SLAVE").with(section, "brokerId", config.id)
            }
        }
    }

    /// Adds or replaces a line.
    pub(super) fn with(
        mut self,
        section: Section,
        key: &'static str,
        value: impl ToString,
    ) -> Self {
        self.0.retain(|line| line.key != key);
        self.0.push(Line { section, key, value: value.to_string() });
        self
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.0.iter().find(|line| line.key == key).map(|line| line.value.as_str())
    }

    /// Parses the file as `hotfire broker` does on `node`, and returns its refusal as the error.
    fn parse(&self, node: &Node) -> Result<BrokerConfig, Refusal> {
        let text: String =
            self.0.iter().map(|line| format!("{} = {}\n", line.key, line.value)).collect();
        let settings = server_config::from_contents(Role::Broker, "broker.conf", text.as_bytes())?;
        let namesrv = address::list(&settings.text("namesrvAddr"))?;
        let endpoints = Endpoints { listen: None, host_default: "0.0.0.0", namesrv };
        let config = broker_config(&settings, endpoints, &Host(node))?;
        replicas::check(&settings, &config)?;
        Ok(config)
    }

    /// Returns `config` with each value that this file changes, or the parser's refusal.
    pub(super) fn apply(
        &self,
        node: &Node,
        mut config: BrokerConfig,
    ) -> Result<BrokerConfig, Refusal> {
        let correct = Self::of(&config).parse(node).expect("the correct file is valid");
        let wrong = self.parse(node)?;
        macro_rules! take_changed {
            ($($($field:ident).+),+) => {$(
                if wrong.$($field).+ != correct.$($field).+ {
                    config.$($field).+.clone_from(&wrong.$($field).+);
                }
            )+};
        }
        take_changed!(name, cluster, namesrv, register_interval_ms, register_timeout_ms);
        take_changed!(role, id, configured_id, peers, ha_listen, ha_master);
        take_changed!(ha_advertise_host, ha_advertise_port, ha_heartbeat_ms, ha_silence_ms_max);
        take_changed!(slave_timeout_ms, slave_catch_up_rate, slave_behind_bytes_max);
        take_changed!(
            store.queue_files_open_max,
            store.queue_syncs_max,
            store.delays_in_memory_max
        );
        take_changed!(store.retention.hours, store.retention.interval_ms);
        for (key, value) in
            wrong.properties.iter().filter(|pair| !correct.properties.contains(pair))
        {
            config.properties.retain(|(name, _)| name != key);
            config.properties.push((key.clone(), value.trim_start_matches('/').to_owned()));
        }
        config.cluster_secret = wrong.cluster_secret.or(config.cluster_secret);
        if let Some(peers) = &mut config.peers {
            peers.tick_ms = ELECTION_TICK_MS;
        }
        // The sizes and the retention keep the scale of the run.
        let store = &mut config.store;
        if wrong.store.segment_size != correct.store.segment_size {
            store.segment_size *= 2;
        }
        if wrong.store.queue_segment_entries != correct.store.queue_segment_entries {
            store.queue_segment_entries *= 2;
        }
        if wrong.store.retention.reserved_ms < correct.store.retention.reserved_ms {
            store.retention.reserved_ms = SHORT_RETENTION_MS;
        }
        if wrong.ha_listen.is_none() {
            store.copies = ReplicationMode::Ignored;
            config.role = wrong.role;
            config.id = wrong.id;
            config.configured_id = wrong.configured_id;
        }
        Ok(config)
    }
}

struct Host<'a>(&'a Node);

impl Machine for Host<'_> {
    fn host_name(&self) -> String {
        format!("host-{}", self.0)
    }

    fn address(&self) -> IpAddr {
        self.0.ip()
    }

    fn memory_bytes(&self) -> Option<u64> {
        Some(8 << 30)
    }
}
