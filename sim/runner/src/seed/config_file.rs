//! A broker's configuration file, which the product's own parser reads.

use std::net::IpAddr;

use broker::BrokerConfig;
use server_config::broker::{Endpoints, broker_config};
use server_config::{Machine, Role, address, replicas};
use sim::{Bucket, Node};
use sim_capsule::{Replication, TierPlan};

use crate::seed::config::{CREDENTIALS_FILE, ELECTION_TICK_MS, SLAVES_PORT};

/// The correct `fileReservedTime`, which no message reaches.
pub(super) const RETENTION_HOURS: &str = "720";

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
    /// Returns the file of a single broker.
    pub(super) fn new(name: &str, namesrv: &[String]) -> Self {
        let all_hours = Vec::from_iter((0..24).map(|hour| format!("{hour:02}"))).join(";");
        Self::default()
            .with(
                Section::Names,
                &[
                    ("brokerClusterName", "production"),
                    ("brokerName", name),
                    ("namesrvAddr", &namesrv.join(";")),
                ],
            )
            .with(
                Section::Storage,
                &[
                    ("flushDiskType", "SYNC_FLUSH"),
                    ("mappedFileSizeCommitLog", "65536"),
                    ("mappedFileSizeConsumeQueue", "400"),
                    ("maxHashSlotNum", "160"),
                    ("maxIndexNum", "200"),
                    ("transactionCheckInterval", "5000"),
                ],
            )
            .with(
                Section::Retention,
                &[("fileReservedTime", RETENTION_HOURS), ("deleteWhen", &all_hours)],
            )
    }

    /// Makes this the file of the replica with index `own` among `nodes`.
    pub(super) fn with_replication(self, mode: Replication, nodes: &[Node], own: usize) -> Self {
        let peer = |(id, node): (usize, &Node)| format!("n{id}-{}:{SLAVES_PORT}", node.ip());
        let peers = Vec::from_iter(nodes.iter().enumerate().map(peer)).join(";");
        let section = Section::Replication;
        match (mode, own) {
            (Replication::Alone, _) => self,
            (Replication::Raft, _) => self.with(
                section,
                &[
                    ("enableDLegerCommitLog", "true"),
                    ("dLegerPeers", &peers),
                    ("dLegerSelfId", &format!("n{own}")),
                ],
            ),
            (_, 0) => self.with(section, &[("brokerRole", "SYNC_MASTER")]),
            _ => self.with(section, &[("brokerRole", "SLAVE"), ("brokerId", &own.to_string())]),
        }
    }

    /// Adds a bucket, to which segments move within seconds.
    pub(super) fn with_tier(self, bucket: &Bucket, plan: &TierPlan) -> Self {
        self.with(
            Section::Tier,
            &[
                ("tierUrl", Bucket::URL),
                ("tierEndpoint", &bucket.endpoint()),
                ("tierCredentialsFile", &format!("/{CREDENTIALS_FILE}")),
                ("tierLocalTime", "10000"),
                ("tierUploadInterval", &plan.upload_interval_ms.to_string()),
                ("tierDeleteDelay", &plan.delete_delay_ms.to_string()),
            ],
        )
    }

    /// Adds or replaces lines.
    pub(super) fn with(mut self, section: Section, lines: &[(&'static str, &str)]) -> Self {
        for (key, value) in lines {
            self.0.retain(|line| line.key != *key);
            self.0.push(Line { section, key, value: (*value).to_owned() });
        }
        self
    }

    pub(super) fn without(mut self, section: Section) -> Self {
        self.0.retain(|line| line.section != section);
        self
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.0.iter().find(|line| line.key == key).map(|line| line.value.as_str())
    }

    /// Parses the file as `hotfire broker` does on `node`, and returns its refusal as the error.
    pub(super) fn parse(&self, node: &Node) -> Result<BrokerConfig, Box<dyn std::error::Error>> {
        let text: String =
            self.0.iter().map(|line| format!("{} = {}\n", line.key, line.value)).collect();
        let settings = server_config::from_contents(Role::Broker, "broker.conf", text.as_bytes())?;
        let namesrv = address::list(&settings.text("namesrvAddr"))?;
        let endpoints = Endpoints { listen: None, host_default: "0.0.0.0", namesrv };
        let mut config = broker_config(&settings, endpoints, &Host(node))?;
        replicas::check(&settings, &config)?;
        fit_to_simulator(&mut config);
        Ok(config)
    }
}

/// Scales the files down, so that a run crosses many of them. A default size still differs from the
/// configured size.
fn fit_to_simulator(config: &mut BrokerConfig) {
    let store = &mut config.store;
    store.root = "store".to_owned();
    store.segment_size = (store.segment_size / 4).min(64 << 10);
    store.queue_segment_entries = store.queue_segment_entries.min(100);
    store.index_slots = store.index_slots.min(500);
    store.index_entries = store.index_entries.min(2_000);
    if let Some(peers) = &mut config.peers {
        peers.tick_ms = ELECTION_TICK_MS;
    }
    // A simulated disk has no absolute paths.
    for (_, path) in config.properties.iter_mut().filter(|(key, _)| key == "tierCredentialsFile") {
        *path = path.trim_start_matches('/').to_owned();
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
