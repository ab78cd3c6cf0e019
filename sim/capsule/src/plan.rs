//! The plan of a run: everything that is decided before the run starts.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use workloads::generator::Feature;
use workloads::traffic::Traffic;

use crate::strike::Strike;

/// A fully resolved run. Choices made during the run (latencies, task order, data lost in a crash)
/// come from random streams derived from `seed`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// The name of the scenario that generated the plan. It is informational and is never looked
    /// up.
    pub scenario: String,
    /// The scenario's title.
    pub title: String,
    /// The seed of the random streams used during the run.
    pub seed: u64,
    /// The features that were drawn. Older reproducers have none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub features: Vec<Feature>,
    /// The faults that the brokers inject, in the syntax of `hotfire chaos --faults`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chaos: Option<String>,
    /// Whether the product's `buggify!` sites may fire.
    pub buggify: bool,
    /// Whether a probe message is sent to every queue after the heal. Without these messages,
    /// nothing wakes a consumer that is stuck waiting.
    #[serde(default)]
    pub probes: bool,
    /// Whether broker clocks are set forward to the next delayed message's delivery time instead of
    /// waiting for it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skips: bool,
    /// Whether brokers restart directly from their disks, as in production. Otherwise the runner
    /// first recovers each store alone, so that the recovery invariants can inspect it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub starts_directly: bool,
    /// Whether a fault is skipped if it would exceed the fault budget.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_budget: bool,
    /// Has no effect. Older reproducers contain this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub checks_health: bool,
    /// The maximum time between a node's death and its restart in ms, if it differs from the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub downtime_ms_max: Option<u64>,
    /// The network splits one in this many writes. The default is one in three.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub split_one_in: Option<u64>,
    /// The simulated time in ms at which the run is stopped early, if any. The run then does not
    /// settle, and only violations seen up to that time count.
    #[serde(default)]
    pub cut_ms: Option<u64>,
    /// Whether all clients share the node [`TOGETHER`] instead of having one node each, which makes
    /// the timeline easier to read. Valid only if no fault targets a client.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub together: bool,
    /// The duration of each phase.
    pub phases: Phases,
    /// The node names of the name servers that do not run in a broker's process.
    pub namesrvs: Vec<String>,
    /// The nodes that stay dead after the heal.
    #[serde(default)]
    pub stay_dead: Vec<String>,
    /// The nodes that stay behind a one-way partition after the heal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cut_off: Vec<CutOff>,
    /// The clients whose clocks are skewed from the start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clocks_off: Vec<ClockOff>,
    /// The clients that start after the others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub late_starts: Vec<LateStart>,
    /// The brokers.
    #[serde(rename = "broker")]
    pub brokers: Vec<BrokerPlan>,
    /// The faults to inject, sorted by time.
    #[serde(rename = "strike", default)]
    pub strikes: Vec<Strike>,
    /// The client workloads.
    pub traffic: Vec<Traffic>,
    /// The bucket, if the brokers have one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tier: Option<TierPlan>,
    /// The gateways.
    #[serde(rename = "gateway", default, skip_serializing_if = "Vec::is_empty")]
    pub gateways: Vec<GatewayPlan>,
}

/// A gateway and its clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct GatewayPlan {
    /// The gateway's node name.
    pub node: String,
    /// The clients that use the gateway as their name server.
    pub clients: Vec<String>,
    /// Whether the brokers' ACL file exempts the gateway's own address from authentication.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_white_listed: bool,
}

/// The name of the node that all clients share when [`Plan::together`] is set.
pub const TOGETHER: &str = "clients";

/// A live node that stays partitioned from all other nodes in one direction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CutOff {
    /// The node's name.
    pub node: String,
    /// If true, the node can receive but not send. If false, it can send but not receive.
    pub hears: bool,
}

/// A client whose wall clock is skewed from the start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClockOff {
    /// The client's node name.
    pub node: String,
    /// The skew in ms.
    pub by_ms: i64,
}

/// A client that starts late.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct LateStart {
    /// The client's name.
    pub client: String,
    /// The time since the start of the calm phase, in ms.
    pub after_ms: u64,
}

/// The durations of the phases that follow cluster startup, in ms of simulated time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Phases {
    /// The duration of traffic without faults.
    pub calm_ms: u64,
    /// The duration of traffic with faults.
    pub fault_ms: u64,
    /// The time limit for consumers to drain all queues after the heal.
    pub settle_ms: u64,
}

/// A broker's `flushDiskType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Flush {
    /// SYNC_FLUSH.
    Sync,
    /// ASYNC_FLUSH.
    Async,
}

/// The replication mode of the brokers that share a broker name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Replication {
    /// A single broker without replication.
    #[default]
    Alone,
    /// ASYNC_MASTER and its slaves.
    AsyncMaster,
    /// SYNC_MASTER and its slaves.
    SyncMaster,
    /// A replica group that elects its leader.
    Raft,
}

impl Replication {
    /// Returns true if the broker is not replicated.
    pub fn is_alone(&self) -> bool {
        *self == Replication::Alone
    }

    /// Returns the mode's name in scenario files.
    pub fn name(self) -> &'static str {
        match self {
            Replication::Alone => "alone",
            Replication::AsyncMaster => "async_master",
            Replication::SyncMaster => "sync_master",
            Replication::Raft => "raft",
        }
    }
}

/// One broker and the settings in which it differs from the defaults. Brokers with the same name
/// are replicas of the same log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BrokerPlan {
    /// The broker's node name.
    pub node: String,
    /// `brokerName`. Defaults to the node name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// `brokerId`: 0 is the master.
    #[serde(default, skip_serializing_if = "is_master")]
    pub id: u64,
    /// The replication mode. All brokers with the same name have the same mode.
    #[serde(default, skip_serializing_if = "Replication::is_alone")]
    pub replication: Replication,
    /// The flush mode, which determines what an acknowledgement waits for.
    pub flush: Flush,
    /// Whether appends first go to the off-heap buffer pool. Applies only to ASYNC_FLUSH.
    pub pool: bool,
    /// Whether the pool has few buffers and commits them rarely.
    #[serde(default)]
    pub pool_scarce: bool,
    /// The retention time in ms, enforced at any hour. Defaults to RocketMQ's 72 h, enforced at its
    /// deletion hour.
    #[serde(default)]
    pub kept_ms: Option<u64>,
    /// The disk capacity in bytes, if it is limited.
    #[serde(default)]
    pub disk_bytes: Option<u64>,
    /// Whether the disk is copy-on-write.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub copy_on_write: bool,
    /// The size of a CommitLog file in bytes.
    pub segment_size: u64,
    /// The number of entries in a ConsumeQueue file.
    pub queue_segment_entries: u64,
    /// The number of hash slots in an IndexFile.
    pub index_slots: u32,
    /// The number of entries in an IndexFile.
    pub index_entries: u32,
    /// The maximum number of open ConsumeQueue files.
    pub queue_files_open_max: u64,
    /// The maximum number of queues that are fsynced concurrently.
    pub queue_syncs_max: u64,
    /// The number of delayed messages kept in memory before they spill to a run file. Defaults to
    /// one million.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delays_in_memory_max: Option<u64>,
    /// The number of queues in a topic that a client creates automatically.
    pub topic_queues: u32,
    /// How long a response waits for the flush, in ms.
    pub sync_flush_timeout_ms: u64,
    /// `transactionTimeOut` in ms, if it differs from the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transaction_timeout_ms: Option<u64>,
    /// `transactionCheckInterval` in ms, if it differs from the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transaction_interval_ms: Option<u64>,
    /// Whether access control (ACL) is enabled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accounts: bool,
    /// `duplicateSendWindow`, in ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duplicate_window_ms: Option<u64>,
    /// `preferredLeaderId`, as the number of a replica.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preferred_leader: Option<u64>,
    /// `flushIntervalCommitLog` in ms, if it differs from the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flush_interval_ms: Option<u64>,
    /// `flushCommitLogLeastPages`, if it differs from the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flush_pages_least: Option<u64>,
    /// `flushCommitLogThoroughInterval` in ms, if it differs from the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flush_thorough_ms: Option<u64>,
    /// `flushIntervalConsumeQueue` in ms, if it differs from the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue_flush_interval_ms: Option<u64>,
    /// `maxHaTransferByteInSecond`, if replication flow control is enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slave_catch_up_rate: Option<u64>,
    /// Whether the broker and the name servers enforce a `clusterSecret`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cluster_secret: bool,
    /// Whether the broker is at the second site, which begins as the standby.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_standby: bool,
}

fn is_master(id: &u64) -> bool {
    *id == 0
}

impl BrokerPlan {
    /// Returns the broker name, which the broker shares with its replicas.
    pub fn name(&self) -> &str {
        self.name.as_deref().unwrap_or(&self.node)
    }
}

/// The settings of the tier, the faults of the bucket and the restores. Times are relative to the
/// start of the fault phase.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TierPlan {
    /// `fileReservedTime` in ms. If it is set, the brokers' `kept_ms` is their `tierLocalTime`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_retention_ms: Option<u64>,
    /// `tierUploadInterval`.
    pub upload_interval_ms: u64,
    /// `tierDeleteDelay`.
    pub delete_delay_ms: u64,
    /// `tierCacheBytes`.
    pub cache_bytes: u64,
    /// The times of the drills in a reproducer of version 0.3.0; see [`Plan::convert_drills`].
    pub drills_ms: Vec<u64>,
    /// Whether the restore at the end of the run takes over.
    pub takes_over: bool,
    /// Whether the bucket lacks ListObjectsV2.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lists_in_version_1: bool,
    /// The faults of the bucket.
    pub faults: Vec<BucketStrike>,
}

/// A period in which a fault hits some of the bucket's requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BucketStrike {
    /// The name of the fault.
    pub fault: String,
    /// The start of the period.
    pub at_ms: u64,
    /// The length of the period.
    pub lasts_ms: u64,
    /// The share of the requests.
    pub percent: u64,
}

impl Plan {
    /// Returns true if `feature` was drawn.
    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// Returns the nodes that run a name server, alone or in the process of a broker.
    pub fn namesrv_hosts(&self) -> Vec<String> {
        let group = self.brokers.last().filter(|_| self.has(Feature::NodeNamesrv));
        let name = group.map(BrokerPlan::name);
        let members = self.brokers.iter().filter(|broker| Some(broker.name()) == name);
        self.namesrvs.iter().chain(members.map(|broker| &broker.node)).cloned().collect()
    }

    /// Returns every node that a fault can target, in creation order.
    pub fn nodes(&self) -> Vec<String> {
        let servers = self.namesrvs.iter().chain(self.brokers.iter().map(|broker| &broker.node));
        let mut clients = self.clients();
        if self.together && !clients.is_empty() {
            clients = vec![TOGETHER.to_owned()];
        }
        let gateways = self.gateways.iter().map(|gateway| &gateway.node);
        servers.chain(gateways).cloned().chain(clients).collect()
    }

    /// Returns the names of all clients, in startup order.
    pub fn clients(&self) -> Vec<String> {
        self.traffic.iter().flat_map(Traffic::clients).collect()
    }

    /// Returns the distinct topics that are read back at the end of the run.
    pub fn topics(&self) -> Vec<String> {
        let topics = self.traffic.iter().flat_map(|traffic| traffic.workload().topics());
        BTreeSet::from_iter(topics).into_iter().collect()
    }

    /// Returns the node on which `client` runs.
    pub fn node_of<'a>(&self, client: &'a str) -> &'a str {
        if self.together { TOGETHER } else { client }
    }

    /// Returns the number of planned client operations, such as sends and consumer joins.
    pub fn operations(&self) -> usize {
        self.traffic.iter().map(Traffic::operations).sum()
    }
}
