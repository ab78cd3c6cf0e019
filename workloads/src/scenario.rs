//! A scenario: which cluster, which traffic, which faults, as a small TOML file.

use serde::{Deserialize, Serialize};

pub use crate::nemesis::{Nemesis, NemesisKind, Target};
pub use crate::span::Span;

/// One scenario.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// Its file's name without the ending; filled in by [`all`].
    #[serde(default)]
    pub name: String,
    /// One line.
    pub title: String,
    /// Its share among all scenarios.
    #[serde(default = "one")]
    pub weight: u32,
    /// The servers.
    pub cluster: Cluster,
    /// The traffic.
    #[serde(rename = "run")]
    pub runs: Vec<Run>,
    /// The faults.
    #[serde(default, rename = "nemesis")]
    pub nemeses: Vec<Nemesis>,
    /// How long each phase lasts.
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
    /// Name servers.
    #[serde(default = "two")]
    pub namesrv: Span,
    /// Brokers without copies; without, one or two, or none where there are groups.
    #[serde(default)]
    pub brokers: Option<Span>,
    /// What an acknowledgement of theirs waits for.
    #[serde(default)]
    pub flush: Flush,
    /// Brokers with copies: `[{ mode = "sync_master", slaves = 1, flush = "sync" }]`.
    #[serde(default)]
    pub groups: Vec<Group>,
    /// `transientStorePoolEnable`: whether appends go to private buffers first, under ASYNC_FLUSH.
    #[serde(default)]
    pub pool: bool,
    /// Whether that pool has two buffers only, and is committed every three seconds whatever they
    /// hold, so that appends meet none that is free.
    #[serde(default)]
    pub pool_scarce: bool,
    /// For how many seconds brokers keep messages, at any hour; without, for RocketMQ's 72 h.
    #[serde(default)]
    pub kept_s: Option<Span>,
    /// The size of each broker's disk in KiB, where it is a small one.
    #[serde(default)]
    pub disk_kib: Option<Span>,
    /// Entries of an IndexFile: without, so few that files follow each other all the time; with
    /// 200, so many that a power failure can tear one.
    #[serde(default)]
    pub index_entries: Option<u32>,
    /// How many queue files a broker keeps open. Without, three: nearly every checkpoint syncs
    /// everything then, and hides what would not be synced otherwise.
    #[serde(default)]
    pub queue_files_open: Option<u64>,
    /// How many topics the traffic goes to; without, one or two.
    #[serde(default)]
    pub topics: Option<Span>,
    /// `transactionTimeOut` of each broker in ms; without, RocketMQ's 6 s.
    #[serde(default)]
    pub transaction_timeout_ms: Option<Span>,
    /// `transactionCheckInterval` of each broker in ms; without, RocketMQ's 60 s.
    #[serde(default)]
    pub transaction_interval_ms: Option<Span>,
    /// Whether brokers serve only whom they know. The first producer has a wrong key.
    #[serde(default)]
    pub accounts: bool,
    /// `duplicateSendWindow` of each broker in ms.
    #[serde(default)]
    pub duplicate_window_ms: Option<u64>,
    /// `preferredLeaderId` of each group that elects, as the number of a member, from 1.
    #[serde(default)]
    pub preferred_leader: Option<u64>,
    /// Whether one broker stays cut off in one direction after the heal. For groups that elect.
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
}

impl Cluster {
    /// How many brokers without copies there may be.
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

/// Brokers of one name that hold copies of the same log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "mode", rename_all = "snake_case", deny_unknown_fields)]
pub enum Group {
    /// ASYNC_MASTER.
    AsyncMaster {
        /// Its slaves.
        #[serde(default = "one_slave")]
        slaves: Span,
        /// What an acknowledgement waits for on each.
        #[serde(default)]
        flush: Flush,
    },
    /// SYNC_MASTER.
    SyncMaster {
        /// Its slaves.
        #[serde(default = "one_slave")]
        slaves: Span,
        /// What an acknowledgement waits for on each.
        #[serde(default)]
        flush: Flush,
    },
    /// A group that elects its leader.
    Raft {
        /// Its members.
        #[serde(default = "three_members")]
        members: Span,
        /// What an acknowledgement waits for on each.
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

/// `flushDiskType`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Flush {
    /// SYNC_FLUSH.
    Sync,
    /// ASYNC_FLUSH.
    Async,
    /// One of both, drawn by the seed.
    #[default]
    Any,
}

/// One kind of traffic.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "workload", rename_all = "snake_case", deny_unknown_fields)]
pub enum Run {
    /// Producers.
    Produce {
        /// How many.
        producers: Span,
        /// Messages each sends.
        messages: Span,
        /// Bytes of a body.
        #[serde(default = "body")]
        body: Span,
        /// Whether messages hit edges: the ends of log files, a checksum of 0, `WAIT=false`.
        #[serde(default)]
        odd: bool,
    },
    /// Push consumers.
    Consume {
        /// How many groups.
        groups: Span,
        /// Members of each.
        members: Span,
        /// Whether the reader asks for bounds and times and pulls where nothing can be.
        #[serde(default)]
        odd: bool,
        /// Whether they consume each queue in its order.
        #[serde(default)]
        orderly: bool,
        /// How often an operator moves a group elsewhere.
        #[serde(default = "none")]
        resets: Span,
        /// Whether each member gets every message.
        #[serde(default)]
        broadcast: bool,
        /// Whether they begin at the end, and want different tags within one group.
        #[serde(default)]
        late: bool,
    },
    /// Consumers that get messages one by one, each for a time.
    Pop {
        /// How many groups.
        groups: Span,
        /// Members of each.
        members: Span,
    },
    /// Push consumers that fail on some messages again and again, and on a few always.
    Retry {
        /// How many groups.
        groups: Span,
        /// Members of each.
        members: Span,
    },
    /// Producers whose messages are to come later.
    Delay {
        /// How many.
        producers: Span,
        /// Messages each sends.
        messages: Span,
        /// Whether some are to come in days or years.
        #[serde(default)]
        far: bool,
    },
    /// Producers whose messages depend on local transactions.
    Transact {
        /// How many.
        producers: Span,
        /// Messages each sends.
        messages: Span,
        /// Members of their group that send nothing, and can be asked about others' transactions.
        members: Span,
    },
    /// Users who send messages with keys and look them up.
    Lookup {
        /// How many.
        users: Span,
        /// Messages and questions of each.
        operations: Span,
    },
    /// A producer that sends messages again, which are to be stored once.
    Resend,
    /// Those who create topics and groups.
    Create {
        /// How many.
        creators: Span,
        /// What each creates.
        creations: Span,
    },
    /// Operators who look at the cluster again and again.
    Watch {
        /// How many.
        watchers: Span,
    },
    /// Those who delete topics that are in use, and make them again.
    Delete {
        /// How many.
        operators: Span,
        /// How often each deletes its topic.
        deletions: Span,
    },
}

fn body() -> Span {
    Span { low: 1, high: 3000 }
}

/// The phases of a run after its preparation, in seconds of true time.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Phases {
    /// Traffic without faults.
    pub calm: u64,
    /// Traffic with faults.
    pub fault: u64,
    /// The most that draining may take.
    pub settle: u64,
}

impl Default for Phases {
    fn default() -> Self {
        Self { calm: 5, fault: 60, settle: 1200 }
    }
}

/// The files of `scenarios/`, found when this package is built: name and text, by name.
const TEXTS: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/scenarios.rs"));

/// All scenarios of this repository, by name.
pub fn all() -> Vec<Scenario> {
    TEXTS.iter().map(|(name, text)| parse(name, text).expect("a test parses each")).collect()
}

/// The scenario of that name, without a look at the others.
pub fn named(name: &str) -> Option<Scenario> {
    let (name, text) = TEXTS.iter().find(|(known, _)| *known == name)?;
    Some(parse(name, text).expect("a test parses each"))
}

/// Reads a scenario.
///
/// # Errors
/// When the text is no scenario; the message names line and key.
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
    fn a_fault_is_called_as_in_scenario_files() {
        assert_eq!(NemesisKind::HalfOpen.name(), "half_open");
    }

    #[test]
    fn an_unknown_fault_is_refused() {
        let (_, text) = TEXTS.iter().find(|(name, _)| *name == "kill").expect("it is there");
        let text = text.replace("\"kill\"", "\"kil\"");
        assert!(parse("kill", &text).is_err_and(|error| error.to_string().contains("kil")));
    }
}
