//! What a run is: everything that is decided before it begins.

use serde::{Deserialize, Serialize};
use workloads::traffic::Traffic;

use crate::strike::Strike;

/// A run, fully resolved. What is still drawn while it runs (latencies, which tasks go first, what
/// a crash takes) comes from streams of `seed`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// The scenario it was drawn from, for the reader: nothing is looked up there any more.
    pub scenario: String,
    /// The scenario's title.
    pub title: String,
    /// Where the remaining streams start.
    pub seed: u64,
    /// Whether `buggify!` sites of the product may misbehave.
    pub buggify: bool,
    /// Whether somebody sends to every queue after the heal. Where nobody does, a member that waits
    /// for ever is not woken by it.
    #[serde(default)]
    pub probes: bool,
    /// Whether clocks of brokers are set forward to when their next delayed message is due, instead
    /// of waiting for it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skips: bool,
    /// When the run is cut off, in ms of simulated time, if it is: nobody settles then, and the
    /// verdict is what was seen until then.
    #[serde(default)]
    pub cut_ms: Option<u64>,
    /// Whether all clients live on one node, [`TOGETHER`], instead of one each: what is easier to
    /// look at. Only where nothing strikes a client.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub together: bool,
    /// How long each phase lasts.
    pub phases: Phases,
    /// The name servers' nodes.
    pub namesrvs: Vec<String>,
    /// Who stays dead for ever after the heal.
    #[serde(default)]
    pub stay_dead: Vec<String>,
    /// Who stays half cut off for ever after the heal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cut_off: Vec<CutOff>,
    /// Whose clocks are wrong from the beginning.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clocks_off: Vec<ClockOff>,
    /// The brokers.
    #[serde(rename = "broker")]
    pub brokers: Vec<BrokerPlan>,
    /// Every fault, in order of its time.
    #[serde(rename = "strike", default)]
    pub strikes: Vec<Strike>,
    /// What clients do.
    pub traffic: Vec<Traffic>,
}

/// The node of clients that live together.
pub const TOGETHER: &str = "clients";

/// A node that lives, and whose ways to or from everybody else stay cut.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CutOff {
    /// The node.
    pub node: String,
    /// Whether it still hears the others, and is not heard; otherwise the other way round.
    pub hears: bool,
}

/// A client whose wall clock is off from the beginning.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClockOff {
    /// Its node.
    pub node: String,
    /// By how much, in ms.
    pub by_ms: i64,
}

/// The phases after the preparation, in ms of true time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Phases {
    /// Traffic without faults.
    pub calm_ms: u64,
    /// Traffic with faults.
    pub fault_ms: u64,
    /// The most that draining may take.
    pub settle_ms: u64,
}

/// `flushDiskType`, drawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Flush {
    /// SYNC_FLUSH.
    Sync,
    /// ASYNC_FLUSH.
    Async,
}

/// How the brokers of one name depend on each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Replication {
    /// There is one.
    #[default]
    Alone,
    /// ASYNC_MASTER and its slaves.
    AsyncMaster,
    /// SYNC_MASTER and its slaves.
    SyncMaster,
    /// A group that elects its leader.
    Raft,
}

impl Replication {
    /// Whether there are no copies.
    pub fn is_alone(&self) -> bool {
        *self == Replication::Alone
    }

    /// What scenario files call it.
    pub fn name(self) -> &'static str {
        match self {
            Replication::Alone => "alone",
            Replication::AsyncMaster => "async_master",
            Replication::SyncMaster => "sync_master",
            Replication::Raft => "raft",
        }
    }
}

/// One broker, with everything in which it differs from the product's defaults. Several with the
/// same name hold copies of the same log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BrokerPlan {
    /// Its node.
    pub node: String,
    /// `brokerName`; without, that of its node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// `brokerId`: 0 is the master.
    #[serde(default, skip_serializing_if = "is_master")]
    pub id: u64,
    /// How it depends on the others of its name, which say the same.
    #[serde(default, skip_serializing_if = "Replication::is_alone")]
    pub replication: Replication,
    /// What an acknowledgement waits for.
    pub flush: Flush,
    /// Whether appends go to private buffers first, under ASYNC_FLUSH.
    pub pool: bool,
    /// Whether it has few buffers and commits them rarely.
    #[serde(default)]
    pub pool_scarce: bool,
    /// How long it keeps messages, in ms, at any hour; without, for RocketMQ's 72 h at its hour.
    #[serde(default)]
    pub kept_ms: Option<u64>,
    /// The size of its disk in bytes, where it is a small one.
    #[serde(default)]
    pub disk_bytes: Option<u64>,
    /// Bytes of a CommitLog file.
    pub segment_size: u64,
    /// Entries of a ConsumeQueue file.
    pub queue_segment_entries: u64,
    /// Slots of an IndexFile.
    pub index_slots: u32,
    /// Entries of an IndexFile.
    pub index_entries: u32,
    /// Queue files it keeps open.
    pub queue_files_open_max: u64,
    /// Queues it syncs at the same time.
    pub queue_syncs_max: u64,
    /// Delayed messages that it keeps in memory before it writes them into a run; without, a million.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delays_in_memory_max: Option<u64>,
    /// Queues of a topic that a client makes.
    pub topic_queues: u32,
    /// How long an answer waits for the flush, in ms.
    pub sync_flush_timeout_ms: u64,
    /// `transactionTimeOut`, in ms; without, RocketMQ's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transaction_timeout_ms: Option<u64>,
    /// `transactionCheckInterval`, in ms; without, RocketMQ's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transaction_interval_ms: Option<u64>,
    /// Whether it serves only whom it knows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accounts: bool,
    /// `duplicateSendWindow`, in ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duplicate_window_ms: Option<u64>,
    /// `preferredLeaderId`, as the number of a member.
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
}

fn is_master(id: &u64) -> bool {
    *id == 0
}

impl BrokerPlan {
    /// Its name: what clients and name servers call it and its copies.
    pub fn name(&self) -> &str {
        self.name.as_deref().unwrap_or(&self.node)
    }
}

impl Plan {
    /// Every node that faults may strike, in the order in which they are made.
    pub fn nodes(&self) -> Vec<String> {
        let servers = self.namesrvs.iter().chain(self.brokers.iter().map(|broker| &broker.node));
        let mut clients = self.clients();
        if self.together && !clients.is_empty() {
            clients = vec![TOGETHER.to_owned()];
        }
        servers.cloned().chain(clients).collect()
    }

    /// Every client, in the order in which they begin.
    pub fn clients(&self) -> Vec<String> {
        self.traffic.iter().flat_map(Traffic::clients).collect()
    }

    /// The node on which a client lives.
    pub fn node_of<'a>(&self, client: &'a str) -> &'a str {
        if self.together { TOGETHER } else { client }
    }

    /// What clients are told to do: sends, and the members that come.
    pub fn operations(&self) -> usize {
        self.traffic.iter().map(Traffic::operations).sum()
    }
}
