//! The scenario format: a small TOML file that specifies a cluster, its workloads and its faults.

use serde::{Deserialize, Serialize};

pub use crate::feature::Feature;
pub use crate::nemesis::{Nemesis, NemesisKind, Target};
pub use crate::span::Span;

/// A cluster, its workloads and its faults, as read from a scenario file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// The file name without its extension. [`all`] fills it in.
    #[serde(default)]
    pub name: String,
    /// A one-line description of the scenario.
    pub title: String,
    /// The scenario's relative share of the seeds in the default mix.
    #[serde(default = "one")]
    pub weight: u32,
    /// The features of the run. A file lists only those that its other keys cannot express.
    #[serde(default)]
    pub features: Vec<Feature>,
    /// The servers to start.
    pub cluster: Cluster,
    /// The workloads to run.
    #[serde(rename = "run")]
    pub runs: Vec<Run>,
    /// The faults to inject.
    #[serde(default, rename = "nemesis")]
    pub nemeses: Vec<Nemesis>,
    /// The duration of each phase.
    #[serde(default)]
    pub phases: Phases,
}

fn one() -> u32 {
    1
}

/// The servers of a scenario.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    /// The number of name servers.
    #[serde(default = "two")]
    pub namesrv: Span,
    /// The number of standalone brokers. The default is one or two, or zero if `groups` is set.
    #[serde(default)]
    pub brokers: Option<Span>,
    /// The flush mode of the standalone brokers.
    #[serde(default)]
    pub flush: Flush,
    /// The replicated brokers, for example `[{ mode = "sync_master", slaves = 1, flush = "sync"
    /// }]`.
    #[serde(default)]
    pub groups: Vec<Group>,
    /// `transientStorePoolEnable`: whether appends go to in-process buffers first under
    /// `ASYNC_FLUSH`.
    #[serde(default)]
    pub pool: bool,
    /// Whether the buffer pool has only two buffers and commits every three seconds regardless of
    /// their contents, so that appends can find the pool exhausted.
    #[serde(default)]
    pub pool_scarce: bool,
    /// The retention time in seconds, enforced at any hour of the day. The default is RocketMQ's 72
    /// h.
    #[serde(default)]
    pub kept_s: Option<Span>,
    /// The size of each broker's disk in KiB, for scenarios that need a small disk.
    #[serde(default)]
    pub disk_kib: Option<Span>,
    /// Whether the brokers' disks are copy-on-write, so that even an overwrite needs free space.
    #[serde(default)]
    pub copy_on_write: bool,
    /// The number of entries per IndexFile. The default is so small that index files roll
    /// constantly. With 200, a file is large enough for a power failure to tear it.
    #[serde(default)]
    pub index_entries: Option<u32>,
    /// The number of queue files that a broker keeps open. With the default of three, nearly every
    /// checkpoint fsyncs all files, which hides missing fsyncs.
    #[serde(default)]
    pub queue_files_open: Option<u64>,
    /// The number of topics that the workloads use. The default is one or two.
    #[serde(default)]
    pub topics: Option<Span>,
    /// `transactionTimeOut` of each broker in ms. The default is RocketMQ's 6 s.
    #[serde(default)]
    pub transaction_timeout_ms: Option<Span>,
    /// `transactionCheckInterval` of each broker in ms. The default is RocketMQ's 60 s.
    #[serde(default)]
    pub transaction_interval_ms: Option<Span>,
    /// Whether brokers require authentication. The first producer then uses a wrong key.
    #[serde(default)]
    pub accounts: bool,
    /// `duplicateSendWindow` of each broker in ms.
    #[serde(default)]
    pub duplicate_window_ms: Option<u64>,
    /// `preferredLeaderId` of each replica group, as a member number starting at 1.
    #[serde(default)]
    pub preferred_leader: Option<u64>,
    /// Whether one member of a replica group stays partitioned in one direction after the other
    /// faults are healed.
    #[serde(default)]
    pub cut_for_ever: bool,
    /// Overrides of other broker settings.
    #[serde(default)]
    pub settings: Settings,
}

/// Overrides of the settings of every broker. An unset field keeps the simulator's default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Settings {
    /// The size of a CommitLog file in bytes.
    pub segment_size: Option<u64>,
    /// The number of entries in a ConsumeQueue file.
    pub queue_segment_entries: Option<u64>,
    /// The maximum number of queues that are flushed concurrently.
    pub queue_syncs_max: Option<u64>,
    /// `flushIntervalCommitLog` in ms.
    pub flush_interval_ms: Option<u64>,
    /// `flushCommitLogLeastPages`.
    pub flush_pages_least: Option<u64>,
    /// `flushCommitLogThoroughInterval` in ms.
    pub flush_thorough_ms: Option<u64>,
    /// `flushIntervalConsumeQueue` in ms.
    pub queue_flush_interval_ms: Option<u64>,
    /// `maxHaTransferByteInSecond`. Setting it enables replication flow control.
    pub slave_catch_up_rate: Option<u64>,
    /// Whether all brokers and name servers enforce a `clusterSecret`.
    pub cluster_secret: bool,
}

impl Cluster {
    /// Returns the range for the number of standalone brokers.
    pub fn alone(&self) -> Span {
        self.brokers.unwrap_or_else(|| if self.groups.is_empty() { two() } else { none() })
    }
}

fn two() -> Span {
    Span { low: 1, high: 2 }
}

fn none() -> Span {
    Span { low: 0, high: 0 }
}

/// Brokers that share a broker name and replicate the same log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "mode", rename_all = "snake_case", deny_unknown_fields)]
pub enum Group {
    /// A master with asynchronous replication (`ASYNC_MASTER`).
    AsyncMaster {
        /// The number of slaves.
        #[serde(default = "one_slave")]
        slaves: Span,
        /// The flush mode of each broker.
        #[serde(default)]
        flush: Flush,
    },
    /// A master with synchronous replication (`SYNC_MASTER`).
    SyncMaster {
        /// The number of slaves.
        #[serde(default = "one_slave")]
        slaves: Span,
        /// The flush mode of each broker.
        #[serde(default)]
        flush: Flush,
    },
    /// A replica group with an elected leader.
    Raft {
        /// The number of replicas.
        #[serde(default = "three_members")]
        members: Span,
        /// The flush mode of each broker.
        #[serde(default)]
        flush: Flush,
    },
}

fn one_slave() -> Span {
    Span { low: 1, high: 1 }
}

fn three_members() -> Span {
    Span { low: 3, high: 3 }
}

/// The flush mode of a broker (`flushDiskType`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Flush {
    /// `SYNC_FLUSH`: an acknowledgement waits for the fsync.
    Sync,
    /// `ASYNC_FLUSH`: an acknowledgement does not wait for the fsync.
    Async,
    /// Either mode, chosen by the seed.
    #[default]
    Any,
}

/// A workload and its parameters in a scenario file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "workload", rename_all = "snake_case", deny_unknown_fields)]
pub enum Run {
    /// Producers of ordinary messages.
    Produce {
        /// The number of producers.
        producers: Span,
        /// The number of messages that each producer sends.
        messages: Span,
        /// The body length in bytes.
        #[serde(default = "body")]
        body: Span,
        /// Whether messages exercise edge cases: segment boundaries, a checksum of 0, `WAIT=false`.
        #[serde(default)]
        odd: bool,
    },
    /// Push consumers.
    Consume {
        /// The number of groups.
        groups: Span,
        /// The number of consumers in each group.
        members: Span,
        /// Whether the reader queries offsets and pulls from out-of-range offsets.
        #[serde(default)]
        odd: bool,
        /// Whether the groups use orderly consumption.
        #[serde(default)]
        orderly: bool,
        /// The number of offset resets that an operator performs.
        #[serde(default = "none")]
        resets: Span,
        /// Whether the groups use broadcast mode.
        #[serde(default)]
        broadcast: bool,
        /// Whether the groups start at the end of their queues, with a different tag filter for
        /// each consumer.
        #[serde(default)]
        late: bool,
    },
    /// Consumers that pop messages with an invisible time.
    Pop {
        /// The number of groups.
        groups: Span,
        /// The number of consumers in each group.
        members: Span,
    },
    /// Producers and one consumer group that use gRPC.
    Grpc {
        /// The number of producers.
        producers: Span,
        /// The number of messages that each producer sends.
        messages: Span,
        /// The number of consumers.
        members: Span,
    },
    /// Push consumers that fail repeatedly on some messages and permanently on a few.
    Retry {
        /// The number of groups.
        groups: Span,
        /// The number of consumers in each group.
        members: Span,
    },
    /// Producers of delayed messages.
    Delay {
        /// The number of producers.
        producers: Span,
        /// The number of messages that each producer sends.
        messages: Span,
        /// Whether some messages are delayed by days or years.
        #[serde(default)]
        far: bool,
    },
    /// Producers of transactional messages.
    Transact {
        /// The number of producers.
        producers: Span,
        /// The number of messages that each producer sends.
        messages: Span,
        /// The number of additional producers in the group that send nothing and only respond to
        /// transaction checks.
        members: Span,
    },
    /// Clients that send messages with keys and query them by key.
    Lookup {
        /// The number of clients.
        users: Span,
        /// The number of sends and queries that each client performs.
        operations: Span,
    },
    /// A producer that resends messages, which the broker must store only once.
    Resend,
    /// Clients that create topics and consumer groups.
    Create {
        /// The number of clients.
        creators: Span,
        /// The number of topics and groups that each client creates.
        creations: Span,
    },
    /// An operator who administers and monitors the brokers, and sends invalid requests.
    Admin {
        /// The number of procedures that the operator runs.
        procedures: Span,
    },
    /// An auditor that changes topics, offsets, locks and POP state, and reads them back.
    State {
        /// The number of rounds of changes and reads.
        rounds: Span,
    },
    /// A tenant that changes its quota, reads it back and exceeds it.
    Quota {
        /// The number of rounds of changes and traffic.
        rounds: Span,
    },
    /// A group whose consumers change their filters one by one.
    Rollout {
        /// The number of rounds, each of which replaces at most one consumer.
        rounds: Span,
    },
    /// An operator of a cluster with several broker names.
    Cluster {
        /// The operator's activity.
        task: crate::cluster::Task,
    },
    /// An operator who sets the retention of each topic.
    Retention {
        /// The number of later changes.
        changes: Span,
        /// Whether the brokers have a bucket, so that a retention may be long.
        #[serde(default)]
        tiered: bool,
    },
    /// A group that has offsets but no consumer.
    StoppedGroup,
    /// Operators that poll the name servers for the broker list.
    Watch {
        /// The number of operators.
        watchers: Span,
    },
    /// Operators that delete active topics and recreate them.
    Delete {
        /// The number of operators.
        operators: Span,
        /// The number of times that each operator deletes its topic.
        deletions: Span,
    },
}

fn body() -> Span {
    Span { low: 1, high: 3000 }
}

/// The duration of each phase that follows the setup of a run, in seconds of true time.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Phases {
    /// The duration of the traffic before faults start.
    pub calm: u64,
    /// The duration of the traffic while faults are injected.
    pub fault: u64,
    /// The time limit for consumer groups to drain.
    pub settle: u64,
}

impl Default for Phases {
    fn default() -> Self {
        Self { calm: 5, fault: 60, settle: 1200 }
    }
}

/// The name and contents of each file in `scenarios/`, sorted by name. `build.rs` generates the
/// list.
const TEXTS: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/scenarios.rs"));

/// Returns all built-in scenarios, sorted by name.
pub fn all() -> Vec<Scenario> {
    TEXTS
        .iter()
        .map(|(name, text)| parse(name, text).expect("a test parses every built-in scenario"))
        .collect()
}

/// Returns the built-in scenario `name` without parsing the others.
pub fn named(name: &str) -> Option<Scenario> {
    let (name, text) = TEXTS.iter().find(|(known, _)| *known == name)?;
    Some(parse(name, text).expect("a test parses every built-in scenario"))
}

/// Parses the contents of a scenario file.
///
/// # Errors
/// Returns an error that names the line and key if `text` is not a valid scenario.
pub fn parse(name: &str, text: &str) -> Result<Scenario, toml::de::Error> {
    let mut scenario: Scenario = toml::from_str(text)?;
    scenario.name = name.to_owned();
    Ok(scenario)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_scenario_parses_and_sends_something() {
        for (name, text) in TEXTS {
            let scenario = parse(name, text).unwrap_or_else(|error| panic!("{name}: {error}"));
            assert!(
                scenario.runs.iter().any(|run| matches!(
                    run,
                    Run::Produce { .. } | Run::Resend | Run::Delay { .. } | Run::Transact { .. }
                )),
                "{name}"
            );
            assert!(text.lines().count() <= 75, "{name} is long");
        }
    }

    #[test]
    fn fault_name_matches_the_scenario_files() {
        assert_eq!(NemesisKind::HalfOpen.name(), "half_open");
    }

    #[test]
    fn unknown_fault_is_rejected() {
        let (_, text) =
            TEXTS.iter().find(|(name, _)| *name == "upgrade").expect("the scenario exists");
        let text = text.replace("\"stop\"", "\"stob\"");
        assert!(parse("upgrade", &text).is_err_and(|error| error.to_string().contains("stob")));
    }
}
