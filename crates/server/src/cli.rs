//! The top-level command line: global options and the list of subcommands.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;

use crate::logging::LogFormat;
use text::Position;
use text::duration;

/// The display order that puts the global options at the end of every help page.
const LAST: usize = 900;

/// A message broker compatible with RocketMQ's model and wire protocol.
#[derive(Debug, Parser)]
#[command(name = "hotfire", version, arg_required_else_help = true)]
pub(crate) struct Cli {
    /// Set the log level, or a filter such as `store=debug,info` [default: info for servers, warn
    /// for other commands]
    #[arg(long, global = true, value_name = "FILTER", display_order = LAST)]
    pub(crate) log: Option<String>,
    /// Set the format of the log lines written to standard error
    #[arg(long, global = true, value_enum, default_value = "plain", value_name = "FORMAT",
          display_order = LAST)]
    pub(crate) log_format: LogFormat,
    /// Connect to servers with TLS
    #[arg(long, global = true, display_order = LAST)]
    pub(crate) tls: bool,
    /// Connect to servers with TLS, using the tls.client.* settings (trusted CAs, client
    /// certificate) in this file
    #[arg(long, global = true, value_name = "FILE", display_order = LAST)]
    pub(crate) tls_config: Option<PathBuf>,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a name server and a broker in one process
    Standalone(StandaloneArgs),
    /// Run a name server
    Namesrv(NamesrvArgs),
    /// Run a broker
    Broker(BrokerArgs),
    /// Serve the web console for a cluster
    Console(ConsoleArgs),
    /// Send each line of standard input as a message, or send a file as a single message
    Produce(ProduceArgs),
    /// Consume messages and print each on its own line
    Consume(ConsumeArgs),
    /// Find messages by key or by message ID
    Query(QueryArgs),
    /// List, inspect, create, update or delete topics
    #[command(subcommand)]
    Topic(TopicCommand),
    /// List, inspect or delete consumer groups, or reset their offsets
    #[command(subcommand)]
    Group(GroupCommand),
    /// Show the lag of consumer groups, largest first
    Lag(LagArgs),
    /// List brokers with their throughput and disk usage
    Cluster(ClusterCommandArgs),
    /// Monitor broker throughput and consumer lag continuously
    Top(TopArgs),
    /// List connected producers and consumers
    Clients(ClientsArgs),
    /// List, count or cancel pending delayed messages
    #[command(subcommand)]
    Delayed(DelayedCommand),
    /// Inspect, commit or roll back pending transactions
    #[command(subcommand)]
    Tx(TxCommand),
    /// List or resend the dead letters of a consumer group
    #[command(subcommand)]
    Dlq(DlqCommand),
    /// Test account permissions against an ACL file (plain_acl.yml)
    #[command(subcommand)]
    Acl(AclCommand),
    /// List masters and slaves with their replication lag
    Replicas(ReplicasArgs),
    /// Promote the slave with the longest log to master
    Promote(PromoteArgs),
    /// Benchmark the throughput and latency of a cluster
    #[command(subcommand)]
    Bench(BenchCommand),
    /// Check, dump or repair a hotfire or RocketMQ store
    #[command(subcommand)]
    Store(StoreCommand),
    /// Run a failure drill in a temporary cluster on this machine
    #[command(subcommand)]
    Drill(DrillCommand),
    /// Check whether this machine is set up to run a broker, and suggest fixes
    Doctor(DoctorArgs),
    /// List all configuration keys with their defaults, or check a configuration file
    Config(ConfigCommandArgs),
    /// Print a shell completion script
    Completion(CompletionArgs),
    /// Generate man pages
    Man(ManArgs),
}

/// Arguments of `man`.
#[derive(Debug, Args)]
pub(crate) struct ManArgs {
    /// Write one man page per command to this directory
    #[arg(value_name = "DIR")]
    pub(crate) directory: PathBuf,
}

/// Arguments of `completion`.
#[derive(Debug, Args)]
pub(crate) struct CompletionArgs {
    /// Generate the script for this shell. In bash, load it with: source <(hotfire completion bash)
    #[arg(value_enum)]
    pub(crate) shell: Shell,
}

/// Subcommands of `topic`.
#[derive(Debug, Subcommand)]
pub(crate) enum TopicCommand {
    /// List topics with their queue counts and permissions
    List(TopicListArgs),
    /// Show a topic's queue offsets and consumer groups
    Show(TopicNameArgs),
    /// Create a topic
    Create(TopicPutArgs),
    /// Update an existing topic
    Update(TopicPutArgs),
    /// Delete a topic and all its messages
    Delete(TopicDeleteArgs),
}

/// Arguments of `topic list`.
#[derive(Debug, Args)]
pub(crate) struct TopicListArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Include system, retry and dead-letter topics
    #[arg(long)]
    pub(crate) all: bool,
    /// Print one JSON object per topic
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments that select a single topic.
#[derive(Debug, Args)]
pub(crate) struct TopicNameArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Topic name
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: String,
    /// Print the result as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `topic create` and `topic update`.
#[derive(Debug, Args)]
pub(crate) struct TopicPutArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Topic name
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: String,
    /// Set the number of queues per broker [default for a new topic: 8]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=16_384))]
    pub(crate) queues: Option<u32>,
    /// Set client permissions: r (read), w (write), rw, or - (none)
    #[arg(long, value_name = "LETTERS", value_parser = permission)]
    pub(crate) permission: Option<u32>,
    /// Set the RocketMQ 5 message type: normal, fifo, delay, transaction or mixed
    #[arg(long, value_name = "TYPE")]
    pub(crate) message_type: Option<String>,
    /// Apply the change to this broker only
    #[arg(long, value_name = "NAME")]
    pub(crate) broker: Option<String>,
}

/// Arguments of `topic delete`.
#[derive(Debug, Args)]
pub(crate) struct TopicDeleteArgs {
    #[command(flatten)]
    pub(crate) name: TopicNameArgs,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub(crate) yes: bool,
}

/// Subcommands of `group`.
#[derive(Debug, Subcommand)]
pub(crate) enum GroupCommand {
    /// List consumer groups with their total lag
    List(GroupListArgs),
    /// Show a consumer group's offsets per queue and its connected consumers
    Show(GroupShowArgs),
    /// Reset a consumer group's offsets for a topic
    Reset(GroupResetArgs),
    /// Delete a consumer group and its committed offsets
    Delete(GroupDeleteArgs),
    /// Same as `hotfire replica status`
    Status(ReplicasArgs),
    /// Same as `hotfire replica transfer`
    Transfer(GroupTransferArgs),
    /// Same as `hotfire replica add`
    Add(GroupAddArgs),
    /// Same as `hotfire replica remove`
    Remove(GroupRemoveArgs),
    /// Same as `hotfire replica accept-loss`
    AcceptLoss(GroupAcceptLossArgs),
}

/// Arguments of `replica transfer`.
#[derive(Debug, Args)]
pub(crate) struct GroupTransferArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Broker name of the replica group
    #[arg(value_name = "BROKER")]
    pub(crate) name: String,
    /// ID of the new leader in dLegerPeers, such as n1 [default: the follower with the longest log]
    #[arg(value_name = "MEMBER", value_parser = crate::members::number)]
    pub(crate) member: Option<u64>,
}

/// Arguments of `replica add`.
#[derive(Debug, Args)]
pub(crate) struct GroupAddArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Broker name of the replica group
    #[arg(value_name = "BROKER")]
    pub(crate) name: String,
    /// ID and address of the replica, as listed in its own dLegerPeers: n3-HOST:PORT
    #[arg(value_name = "MEMBER", value_parser = crate::members::peer)]
    pub(crate) member: (u64, String),
    /// Add the replica as a learner, which replicates the log but never votes or counts toward the
    /// quorum (for read or remote replicas)
    #[arg(long)]
    pub(crate) learner: bool,
}

/// Arguments of `replica remove`.
#[derive(Debug, Args)]
pub(crate) struct GroupRemoveArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Broker name of the replica group
    #[arg(value_name = "BROKER")]
    pub(crate) name: String,
    /// ID of the replica in dLegerPeers, such as n1
    #[arg(value_name = "MEMBER", value_parser = crate::members::number)]
    pub(crate) member: u64,
}

/// Arguments of `replica accept-loss`.
#[derive(Debug, Args)]
pub(crate) struct GroupAcceptLossArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Broker name of the replica group
    #[arg(value_name = "BROKER")]
    pub(crate) name: String,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub(crate) yes: bool,
}

/// Arguments of `group list`.
#[derive(Debug, Args)]
pub(crate) struct GroupListArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Include system consumer groups
    #[arg(long)]
    pub(crate) all: bool,
    /// Print one JSON object per consumer group
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `group show`.
#[derive(Debug, Args)]
pub(crate) struct GroupShowArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Consumer group name
    #[arg(value_name = "GROUP")]
    pub(crate) group: String,
    /// Print the result as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `group reset`.
#[derive(Debug, Args)]
pub(crate) struct GroupResetArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Consumer group name
    #[arg(value_name = "GROUP")]
    pub(crate) group: String,
    /// Reset the offsets for this topic
    #[arg(short, long)]
    pub(crate) topic: String,
    /// Reset to this position: first, last, a time ago (15m, 1h, 2d), or a timestamp
    /// (2026-12-17T09:00:00+08:00)
    #[arg(long, value_name = "first|last|TIME")]
    pub(crate) to: Position,
    /// Show the new offsets without applying them
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Print one JSON object per queue
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `group delete`.
#[derive(Debug, Args)]
pub(crate) struct GroupDeleteArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Consumer group name
    #[arg(value_name = "GROUP")]
    pub(crate) group: String,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub(crate) yes: bool,
}

/// Arguments of `lag`.
#[derive(Debug, Args)]
pub(crate) struct LagArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Show only this consumer group
    #[arg(short, long)]
    pub(crate) group: Option<String>,
    /// Include consumer groups that have no lag
    #[arg(long)]
    pub(crate) all: bool,
    /// Print one JSON object per consumer group and topic
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `top`.
#[derive(Debug, Args)]
pub(crate) struct TopArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Refresh at this interval
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "2s")]
    pub(crate) every: Duration,
    /// Exit after this many refreshes [default: unlimited on a terminal, otherwise 1]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) count: Option<u64>,
}

/// Arguments of `cluster`.
#[derive(Debug, Args)]
pub(crate) struct ClusterCommandArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Print one JSON object per broker, including all its runtime statistics
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `clients`.
#[derive(Debug, Args)]
pub(crate) struct ClientsArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Show only the clients of this producer or consumer group
    #[arg(short, long)]
    pub(crate) group: Option<String>,
    /// Print one JSON object per client
    #[arg(long)]
    pub(crate) json: bool,
}

/// Subcommands of `broker`, which administer running brokers.
#[derive(Debug, Subcommand)]
pub(crate) enum BrokerCommand {
    /// Show or change the configuration of running brokers
    Config(BrokerSettingsArgs),
}

/// Arguments of `broker config`.
#[derive(Debug, Args)]
pub(crate) struct BrokerSettingsArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Show or change this broker only
    #[arg(long, value_name = "NAME")]
    pub(crate) broker: Option<String>,
    /// Settings to change. The changes apply immediately and persist across restarts
    #[arg(value_name = "KEY=VALUE", value_parser = setting)]
    pub(crate) set: Vec<(String, String)>,
    /// Print one JSON object per broker
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `doctor`.
#[derive(Debug, Args)]
pub(crate) struct DoctorArgs {
    /// Check these name servers, separated by semicolons [default: namesrvAddr, then $NAMESRV_ADDR]
    #[arg(short, long, value_name = "HOST:PORT[;…]")]
    pub(crate) namesrv: Option<String>,
    /// Check this store directory (RocketMQ's storePathRootDir) [default: ./hotfire-data]
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// Print one JSON object per check
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
}

/// Arguments of `config`.
#[derive(Debug, Args)]
pub(crate) struct ConfigCommandArgs {
    #[command(subcommand)]
    pub(crate) command: Option<ConfigCommand>,
}

/// Subcommands of `config`.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Validate a configuration file and list its effective and ignored settings, without starting
    /// a server. Exit code: 0 valid, 2 invalid
    Check(ConfigCheckArgs),
}

/// Arguments of `config check`.
#[derive(Debug, Args)]
pub(crate) struct ConfigCheckArgs {
    /// Configuration file: RocketMQ's broker.conf (Java properties), or a .toml file with the same
    /// keys
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Validate the file as a name server configuration
    #[arg(long)]
    pub(crate) namesrv: bool,
}

/// The sources of a server's configuration: an optional file, and overrides that take precedence.
#[derive(Debug, Args)]
pub(crate) struct ConfigArgs {
    /// Read the configuration from this file: RocketMQ's broker.conf (Java properties), or a .toml
    /// file with the same keys
    #[arg(short = 'c', long = "config", value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Set a configuration key, overriding the file. Can be repeated. `hotfire config` lists the
    /// keys
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) set: Vec<String>,
}

/// Arguments of `standalone`.
#[derive(Debug, Args)]
pub(crate) struct StandaloneArgs {
    /// Keep the store in this directory (RocketMQ's storePathRootDir) [default: ./hotfire-data]
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// Bind the name server to this address
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:9876")]
    pub(crate) namesrv: String,
    /// Bind the broker to this address [default: 127.0.0.1:10911]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) listen: Option<String>,
    /// Bind the web console to this address, or disable it with off
    #[arg(long, value_name = "HOST:PORT|off", default_value = "127.0.0.1:8082")]
    pub(crate) console: String,
    /// Run this many replicas. 2 adds a slave, with its store in a subdirectory of the master's and
    /// its ports 10 higher
    #[arg(long, value_name = "COUNT", default_value_t = 1,
          value_parser = clap::value_parser!(u16).range(1..=2))]
    pub(crate) replicas: u16,
    /// Run a replica group of 3 or 5 brokers that elect a leader. Each additional broker has its
    /// store in a subdirectory of the first broker's, and ports 10 higher than the previous broker
    #[arg(long, value_name = "COUNT", conflicts_with = "replicas", value_parser = members)]
    pub(crate) cluster: Option<u16>,
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
}

/// Parses the size of a replica group, which must be 3 or 5.
fn members(text: &str) -> Result<u16, String> {
    match text {
        "3" => Ok(3),
        "5" => Ok(5),
        _ => Err("expected 3 or 5, so that a majority is left when one or two are gone".to_owned()),
    }
}

/// Subcommands of `drill`.
#[derive(Debug, Subcommand)]
pub(crate) enum DrillCommand {
    /// Kill the leader of a replica group while sending messages, and measure how long sends are
    /// unavailable
    KillLeader(DrillArgs),
}

/// Arguments of `drill kill-leader`.
#[derive(Debug, Args)]
pub(crate) struct DrillArgs {
    /// Start this many brokers: 3 or 5
    #[arg(long, value_name = "COUNT", default_value = "3", value_parser = members)]
    pub(crate) members: u16,
    /// Kill the leader this many times
    #[arg(long, value_name = "COUNT", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) rounds: u32,
}

/// Arguments of `console`.
#[derive(Debug, Args)]
pub(crate) struct ConsoleArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Listen on this address. On a non-loopback address the console is read-only unless the
    /// brokers have ACLs enabled
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:8082")]
    pub(crate) listen: String,
    /// Accept this host name in browser requests, in addition to IP addresses and localhost. Can be
    /// repeated
    #[arg(long, value_name = "NAME")]
    pub(crate) host: Vec<String>,
}

/// Arguments of `namesrv`.
#[derive(Debug, Args)]
pub(crate) struct NamesrvArgs {
    /// Keep the name server's data in this directory [default: ./hotfire-namesrv]
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// Listen on this address [default: 0.0.0.0:9876]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) listen: Option<String>,
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
}

/// Arguments of `broker`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct BrokerArgs {
    #[command(subcommand)]
    pub(crate) command: Option<BrokerCommand>,
    /// Register with these name servers, separated by semicolons [default: namesrvAddr, then
    /// $NAMESRV_ADDR]
    #[arg(short, long, value_name = "HOST:PORT[;…]")]
    pub(crate) namesrv: Option<String>,
    /// Keep the store in this directory (RocketMQ's storePathRootDir) [default: ./hotfire-data]
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// Listen on this address [default: 0.0.0.0:10911]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) listen: Option<String>,
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
}

/// The name servers that a client command connects to.
#[derive(Debug, Args)]
pub(crate) struct NameServers {
    /// Connect to these name servers, separated by semicolons [default: $NAMESRV_ADDR, then
    /// 127.0.0.1:9876]
    #[arg(short, long, value_name = "HOST:PORT[;…]")]
    pub(crate) namesrv: Option<String>,
}

/// A topic, and the name servers of its cluster.
#[derive(Debug, Args)]
pub(crate) struct ClusterArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Use this topic. Brokers may create it automatically on the first send
    #[arg(short, long)]
    pub(crate) topic: String,
}

/// Arguments of `produce`.
#[derive(Debug, Args)]
pub(crate) struct ProduceArgs {
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    /// Set this tag on every message
    #[arg(long)]
    pub(crate) tag: Option<String>,
    /// Add this key to every message. Can be repeated
    #[arg(long = "key", visible_alias = "keys", value_name = "KEY")]
    pub(crate) keys: Vec<String>,
    /// Send as this producer group
    #[arg(long, default_value = "hotfire-produce")]
    pub(crate) group: String,
    /// Send this file as a single message instead of reading standard input
    #[arg(long, value_name = "FILE")]
    pub(crate) body_file: Option<PathBuf>,
    /// Choose the ordering guarantee: input keeps all lines in order, key keeps messages with the
    /// same --key in order (also across runs), and nothing spreads lines over all queues
    #[arg(long, value_enum, default_value = "input", value_name = "WHAT")]
    pub(crate) ordered_by: OrderedBy,
    /// Send to this queue: a queue ID, or BROKER:ID if several brokers host the topic
    #[arg(long, value_name = "QUEUE", conflicts_with = "ordered_by")]
    pub(crate) queue: Option<String>,
    /// Delay the delivery of every message by this long, such as 90s, 5m, 12h or 30d
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(crate) delay: Option<Duration>,
    /// Deliver every message at this time: 2027-01-01, '2027-01-01 09:00',
    /// 2027-01-01T09:00:00+08:00, or Unix time in milliseconds
    #[arg(long, value_name = "TIME", conflicts_with = "delay", value_parser = point_in_time)]
    pub(crate) at: Option<u64>,
}

/// The ordering guarantee of `produce`. Order is preserved only within a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OrderedBy {
    // All lines go to a single queue.
    Input,
    // The hash of the key selects the queue.
    Key,
    // Lines go to all queues, round-robin.
    Nothing,
}

/// Arguments that select pending delayed messages.
#[derive(Debug, Args)]
pub(crate) struct DelayedSelection {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Select only messages for this topic
    #[arg(short, long)]
    pub(crate) topic: Option<String>,
}

/// Subcommands of `delayed`.
#[derive(Debug, Subcommand)]
pub(crate) enum DelayedCommand {
    /// List pending delayed messages in order of delivery time
    List(DelayedListArgs),
    /// Count pending delayed messages by broker and topic
    Count(DelayedCountArgs),
    /// Cancel delayed messages so that they are never delivered
    Cancel(DelayedCancelArgs),
}

/// Arguments of `delayed list`.
#[derive(Debug, Args)]
pub(crate) struct DelayedListArgs {
    #[command(flatten)]
    pub(crate) selection: DelayedSelection,
    /// List only messages due at or after this time: 2027-01-01, '2027-01-01 09:00',
    /// 2027-01-01T09:00:00+08:00, or Unix time in milliseconds
    #[arg(long, value_name = "TIME", value_parser = point_in_time)]
    pub(crate) from: Option<u64>,
    /// List at most this many messages
    #[arg(long, value_name = "COUNT", default_value_t = 32,
          value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) max: u32,
    /// Print one JSON object per message
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `delayed count`.
#[derive(Debug, Args)]
pub(crate) struct DelayedCountArgs {
    #[command(flatten)]
    pub(crate) selection: DelayedSelection,
    /// Print one JSON object per broker
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `delayed cancel`.
#[derive(Debug, Args)]
pub(crate) struct DelayedCancelArgs {
    #[command(flatten)]
    pub(crate) selection: DelayedSelection,
    /// Message IDs, or the recall handles that were returned to the producer
    #[arg(value_name = "ID", required = true)]
    pub(crate) ids: Vec<String>,
}

/// Subcommands of `tx`.
#[derive(Debug, Subcommand)]
pub(crate) enum TxCommand {
    /// List pending transactions with their age, producer group and check count, oldest first
    List(TxListArgs),
    /// Show a pending transaction
    Show(TxShowArgs),
    /// Commit pending transactions on behalf of their producers, which delivers the messages
    Commit(TxIdsArgs),
    /// Roll back pending transactions on behalf of their producers, which discards the messages
    Rollback(TxIdsArgs),
    /// Resume checks for transactions that were moved to TRANS_CHECK_MAX_TIME_TOPIC, identified by
    /// offsetMsgId
    Resume(TxIdsArgs),
}

/// Arguments of `tx list`.
#[derive(Debug, Args)]
pub(crate) struct TxListArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// List only the transactions of this producer group
    #[arg(short, long)]
    pub(crate) group: Option<String>,
    /// List at most this many transactions
    #[arg(long, value_name = "COUNT", default_value_t = 32,
          value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) max: u32,
    /// Print one JSON object per transaction
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `tx show`.
#[derive(Debug, Args)]
pub(crate) struct TxShowArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Message ID of the transaction
    #[arg(value_name = "ID")]
    pub(crate) id: String,
    /// Print the result as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `tx commit`, `tx rollback` and `tx resume`.
#[derive(Debug, Args)]
pub(crate) struct TxIdsArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Message IDs of the transactions
    #[arg(value_name = "ID", required = true)]
    pub(crate) ids: Vec<String>,
}

/// Arguments of `replicas` and `replica status`.
#[derive(Debug, Args)]
pub(crate) struct ReplicasArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Broker name to show [default: all]
    #[arg(value_name = "BROKER")]
    pub(crate) name: Option<String>,
    /// Print one JSON object per replica
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `promote`.
#[derive(Debug, Args)]
pub(crate) struct PromoteArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Broker name that the master and its slaves share
    #[arg(value_name = "BROKER")]
    pub(crate) name: String,
    /// Promote even if the master is reachable. Its unreplicated messages will be missing from the
    /// new master
    #[arg(long)]
    pub(crate) force: bool,
}

/// Arguments that select a dead-letter queue.
#[derive(Debug, Args)]
pub(crate) struct DlqSelection {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Use the dead-letter queue of this consumer group
    #[arg(short, long)]
    pub(crate) group: String,
}

/// Subcommands of `dlq`.
#[derive(Debug, Subcommand)]
pub(crate) enum DlqCommand {
    /// List dead letters, oldest first
    List(DlqListArgs),
    /// Resend dead letters to their original topics. The messages also remain in the dead-letter
    /// queue
    Resend(DlqResendArgs),
}

/// Arguments of `dlq list`.
#[derive(Debug, Args)]
pub(crate) struct DlqListArgs {
    #[command(flatten)]
    pub(crate) selection: DlqSelection,
    /// List at most this many of the newest dead letters
    #[arg(long, value_name = "COUNT", default_value_t = 32,
          value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) max: u32,
    /// Print one JSON object per message
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `dlq resend`.
#[derive(Debug, Args)]
#[group(id = "which", required = true, multiple = false)]
pub(crate) struct DlqResendArgs {
    #[command(flatten)]
    pub(crate) selection: DlqSelection,
    /// Message IDs of the dead letters to resend
    #[arg(value_name = "ID", group = "which")]
    pub(crate) ids: Vec<String>,
    /// Resend all dead letters of the group
    #[arg(long, group = "which")]
    pub(crate) all: bool,
}

/// Subcommands of `acl`.
#[derive(Debug, Subcommand)]
pub(crate) enum AclCommand {
    /// Test whether an account has a permission, and show the reason. Exit code: 0 allowed, 1
    /// denied
    Test(AclTestArgs),
}

/// Arguments of `acl test`.
#[derive(Debug, Args)]
pub(crate) struct AclTestArgs {
    /// Access key of the account
    pub(crate) access_key: String,
    /// Topic name, or consumer group name with --group
    #[arg(value_name = "TOPIC")]
    pub(crate) name: String,
    /// Permission to test: PUB to send, SUB to consume
    #[arg(ignore_case = true, value_parser = ["PUB", "SUB"])]
    pub(crate) right: String,
    /// Treat TOPIC as a consumer group name
    #[arg(long)]
    pub(crate) group: bool,
    /// Test access from this client IP address, since permissions can be restricted by address
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) from: Option<std::net::IpAddr>,
    /// Read accounts from this ACL file, and from the acl directory next to it
    #[arg(short, long, default_value = "plain_acl.yml")]
    pub(crate) file: PathBuf,
}

/// Arguments of `consume`.
#[derive(Debug, Args)]
pub(crate) struct ConsumeArgs {
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    /// Consume as a member of this consumer group and commit offsets. Without a group, all queues
    /// are read and no offsets are committed
    #[arg(short, long)]
    pub(crate) group: Option<String>,
    /// Consume only messages with these tags, such as A or A||B
    #[arg(long, default_value = "*")]
    pub(crate) tag: String,
    /// Start at this position (with --group, only in queues without a committed offset): first,
    /// last, a time ago (15m, 1h, 2d), a date or time (2026-11-20, '2026-11-20 09:30',
    /// 2026-11-20T09:30:00Z), or Unix time in seconds or milliseconds
    #[arg(long, default_value = "last", value_name = "first|last|TIME")]
    pub(crate) from: Position,
    /// Exit after this many messages
    #[arg(long, value_name = "COUNT")]
    pub(crate) max: Option<u64>,
    /// Print each message as a JSON object, including its keys, tag, queue and offset
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `query`.
#[derive(Debug, Args)]
#[group(id = "what", required = true, multiple = false)]
pub(crate) struct QueryArgs {
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    /// Find messages with this key (a single word of the KEYS property)
    #[arg(short, long, group = "what")]
    pub(crate) key: Option<String>,
    /// Find the message with this ID: the msgId returned to the producer, or the offsetMsgId
    #[arg(long, group = "what")]
    pub(crate) id: Option<String>,
    /// Match only messages stored at or after this time, in the format of `consume --from`, such as
    /// 1h or 2026-11-20
    #[arg(long, value_name = "TIME", conflicts_with = "id")]
    pub(crate) from: Option<Position>,
    /// Match only messages stored at or before this time
    #[arg(long, value_name = "TIME", conflicts_with = "id")]
    pub(crate) to: Option<Position>,
    /// Show at most this many of the newest matches
    #[arg(long, value_name = "COUNT", default_value_t = 32,
          value_parser = clap::value_parser!(u32).range(1..=64))]
    pub(crate) max: u32,
    /// Print each message as a JSON object, including its keys, tag, queue and offset
    #[arg(long)]
    pub(crate) json: bool,
}

/// Subcommands of `bench`.
#[derive(Debug, Subcommand)]
pub(crate) enum BenchCommand {
    /// Measure send throughput and latency, at maximum speed or at a fixed rate
    Produce(BenchProduceArgs),
    /// Measure read throughput by consuming a topic from the beginning
    Consume(BenchConsumeArgs),
    /// Measure end-to-end latency from producer to consumer at a fixed rate
    Latency(BenchProduceArgs),
    /// Measure how late delayed messages are delivered
    Delay(BenchDelayArgs),
    /// Measure transaction throughput by sending and committing half messages
    Transactions(BenchTransactionsArgs),
}

/// Arguments shared by all benchmarks.
#[derive(Debug, Args)]
pub(crate) struct BenchArgs {
    /// Connect to these name servers, separated by semicolons [default: $NAMESRV_ADDR, then
    /// 127.0.0.1:9876]
    #[arg(short, long, value_name = "HOST:PORT[;…]")]
    pub(crate) namesrv: Option<String>,
    /// Use this topic
    #[arg(short, long, default_value = "hotfire-bench")]
    pub(crate) topic: String,
    /// Open this many concurrent connections
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) connections: u32,
    /// Stop after this long [default: 10s when sending, unless --count is given; the end of the
    /// topic when consuming]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(crate) duration: Option<Duration>,
    /// Stop after this many messages
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) count: Option<u64>,
    /// Print the result as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `bench produce`, which the other sending benchmarks also accept.
#[derive(Debug, Args)]
pub(crate) struct BenchProduceArgs {
    #[command(flatten)]
    pub(crate) bench: BenchArgs,
    /// Allow this many requests in flight per connection
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub(crate) in_flight: u32,
    /// Set the message body size in bytes
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..=4 << 20))]
    pub(crate) size: u32,
    /// Send this many messages per request
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub(crate) batch: u32,
    /// Send this many messages per second across all connections, and measure latency from each
    /// scheduled send time [default: unlimited]
    #[arg(long, value_name = "PER_SECOND", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) rate: Option<u64>,
    /// Serialize request headers as JSON (the default of RocketMQ clients) or in RocketMQ's binary
    /// format
    #[arg(long, value_enum, default_value = "json")]
    pub(crate) headers: Headers,
    /// Set this tag on every message
    #[arg(long)]
    pub(crate) tag: Option<String>,
}

/// Arguments of `bench delay`.
#[derive(Debug, Args)]
pub(crate) struct BenchDelayArgs {
    #[command(flatten)]
    pub(crate) produce: BenchProduceArgs,
    /// Delay each message by this long
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    pub(crate) delay: Duration,
    /// Add an extra delay of up to this long, distributed evenly across messages
    #[arg(long, value_name = "TIME", value_parser = duration, conflicts_with = "level")]
    pub(crate) spread: Option<Duration>,
    /// Use this delay level, as RocketMQ 4 requires. --delay must equal the level's duration
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) level: Option<u32>,
    /// Exit after sending, without waiting for delivery
    #[arg(long)]
    pub(crate) no_wait: bool,
}

/// Arguments of `bench transactions`.
#[derive(Debug, Args)]
pub(crate) struct BenchTransactionsArgs {
    #[command(flatten)]
    pub(crate) produce: BenchProduceArgs,
    /// Leave this many of the --count transactions pending, then join their producer group and
    /// measure how long the broker takes to check them
    #[arg(long, value_name = "COUNT", requires = "count")]
    pub(crate) undecided: Option<u64>,
}

/// The serialization format of request headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Headers {
    Json,
    Binary,
}

/// Arguments of `bench consume`.
#[derive(Debug, Args)]
pub(crate) struct BenchConsumeArgs {
    #[command(flatten)]
    pub(crate) bench: BenchArgs,
    /// Request this many messages per pull
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub(crate) batch: u32,
    /// Consume only messages with these tags, such as A or A||B
    #[arg(long)]
    pub(crate) tags: Option<String>,
    /// Consume only messages whose properties match this SQL92 expression
    #[arg(long, value_name = "CONDITION", conflicts_with = "tags")]
    pub(crate) sql: Option<String>,
}

/// Subcommands of `store`.
#[derive(Debug, Subcommand)]
pub(crate) enum StoreCommand {
    /// Verify that the CommitLog, ConsumeQueues, index, checkpoint and configuration files are
    /// consistent, without modifying them. Exit code: 0 valid, 1 errors found, 2 check could not
    /// run
    Check(StoreCheckArgs),
    /// Print stored messages in CommitLog order or in queue order
    Dump(StoreDumpArgs),
    /// Rebuild or remove files that are inconsistent with the CommitLog, after confirmation. The
    /// CommitLog is never modified
    Repair(StoreRepairArgs),
}

/// Arguments of `store check`.
#[derive(Debug, Args)]
pub(crate) struct StoreCheckArgs {
    /// Root directory of the store (storePathRootDir)
    #[arg(value_name = "DIR")]
    pub(crate) dir: PathBuf,
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
    /// Check the store even if a broker is running on it. Findings about the newest messages may be
    /// inaccurate
    #[arg(long)]
    pub(crate) live: bool,
    /// Assume this many hash slots per IndexFile (maxHashSlotNum) if the file size is ambiguous
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) index_slots: Option<u64>,
    /// Print the result as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `store dump`.
#[derive(Debug, Args)]
pub(crate) struct StoreDumpArgs {
    /// Root directory of the store (storePathRootDir)
    #[arg(value_name = "DIR")]
    pub(crate) dir: PathBuf,
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
    /// Print only messages of this topic
    #[arg(short, long)]
    pub(crate) topic: Option<String>,
    /// Print only this queue of the topic, reading through its ConsumeQueue
    #[arg(long, value_name = "NUMBER", requires = "topic")]
    pub(crate) queue: Option<u32>,
    /// Start at this queue offset
    #[arg(long, value_name = "QUEUE_OFFSET", requires = "topic")]
    pub(crate) from: Option<u64>,
    /// Stop before this queue offset
    #[arg(long, value_name = "QUEUE_OFFSET", requires = "topic")]
    pub(crate) to: Option<u64>,
    /// Start at this CommitLog offset, which must be the start of a record
    #[arg(long, value_name = "PHYSICAL_OFFSET")]
    pub(crate) offset: Option<u64>,
    /// Stop after this many messages
    #[arg(long, value_name = "COUNT")]
    pub(crate) count: Option<u64>,
    /// Print each message as a JSON object, including its properties and body
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `store repair`.
#[derive(Debug, Args)]
pub(crate) struct StoreRepairArgs {
    /// Root directory of the store (storePathRootDir)
    #[arg(value_name = "DIR")]
    pub(crate) dir: PathBuf,
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub(crate) yes: bool,
    /// Assume this many hash slots per IndexFile (maxHashSlotNum) if the file size is ambiguous
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) index_slots: Option<u64>,
}

/// Parses `r`, `w`, `rw` or `-` into RocketMQ's permission bits.
fn permission(text: &str) -> Result<u32, String> {
    match text {
        "r" => Ok(message::permission::READ),
        "w" => Ok(message::permission::WRITE),
        "rw" | "wr" => Ok(message::permission::READ | message::permission::WRITE),
        "-" => Ok(0),
        _ => Err("expected r, w, rw or -".to_owned()),
    }
}

/// Parses a `KEY=VALUE` argument.
fn setting(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(name, _)| !name.trim().is_empty());
    let (name, value) = pair.ok_or("expected KEY=VALUE")?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}

/// Parses an absolute time in any format that [`Position`] accepts, and returns Unix time in
/// milliseconds.
fn point_in_time(text: &str) -> Result<u64, String> {
    const EXPECTED: &str = "expected a point in time, such as 2027-01-01T09:00:00+08:00";
    if duration(text).is_ok() {
        // `Position` would interpret a duration as a time in the past.
        return Err(format!("{EXPECTED}; to send with a delay of {text}: --delay {text}"));
    }
    match text.parse::<Position>()? {
        Position::Time(ms) => Ok(ms),
        Position::First | Position::Last => Err(EXPECTED.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    fn parse(line: &str) -> Result<Cli, clap::Error> {
        Cli::try_parse_from(line.split_whitespace())
    }

    #[test]
    fn clap_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn short_and_long_help_are_identical() {
        fn check(command: &clap::Command, path: &[&str]) {
            let help = |flag| {
                let asked = Cli::try_parse_from(path.iter().copied().chain([flag]));
                asked.unwrap_err().to_string()
            };
            assert_eq!(help("-h"), help("--help"));
            for verb in command.get_subcommands() {
                check(verb, &[path, &[verb.get_name()]].concat());
            }
        }
        check(&Cli::command(), &["hotfire"]);
    }

    #[test]
    fn documented_commands_parse() {
        for line in [
            "hotfire standalone",
            "hotfire standalone --data d --namesrv a:1 --listen b:2 -c f.conf --set a=1 --set b=2",
            "hotfire namesrv --listen 0.0.0.0:9876 --log debug --log-format json",
            "hotfire broker -n a:9876;b:9876 -c broker.conf --set flushDiskType=SYNC_FLUSH",
            "hotfire produce --topic t --tag a --key k1 --keys k2",
            "hotfire produce --topic t --key k1 --ordered-by key",
            "hotfire produce --topic t --queue broker-a:3 --body-file f",
            "hotfire consume --topic t --group g --tag a||b --from first --max 10",
            "hotfire consume --topic t --from 1700000000000",
            "hotfire query --topic t --key k --from 1700000000000 --to last --max 3 --json",
            "hotfire query --topic t --id 7F0000010000001E",
            "hotfire produce --topic t --delay 90s",
            "hotfire produce --topic t --at 2027-01-01T09:00:00+08:00",
            "hotfire delayed list --topic t --from 2027-01-01T00:00:00Z --max 5 --json",
            "hotfire delayed count --json",
            "hotfire delayed cancel --topic t 7F0000010000001E a",
            "hotfire tx list --group g --max 5 --json",
            "hotfire tx show 7F0000010000001E",
            "hotfire tx commit -n a:9876 7F0000010000001E 7F0000010000001F",
            "hotfire dlq list --group g --max 5 --json",
            "hotfire dlq resend --group g 7F0000010000001E",
            "hotfire dlq resend --group g --all",
            "hotfire bench produce --connections 1 --in-flight 1 --size 10 --duration 5s --json",
            "hotfire bench consume --count 1000",
            "hotfire bench delay --count 1000 --delay 5s --level 2 --rate 100",
            "hotfire bench delay --delay 300d --spread 60d --no-wait --json",
            "hotfire bench transactions --connections 1 --in-flight 1",
            "hotfire bench transactions --count 1000 --undecided 10 --json",
            "hotfire topic list --all --json",
            "hotfire topic create t --queues 4 --permission rw --message-type fifo --broker b",
            "hotfire topic delete t --yes",
            "hotfire group reset g --topic t --to 2026-12-17T09:00:00+08:00 --dry-run",
            "hotfire group delete g --yes",
            "hotfire lag --group g",
            "hotfire cluster --json",
            "hotfire clients -n a:9876 --group g",
            "hotfire broker config --broker b brokerPermission=4 traceOn=false",
            "hotfire completion zsh",
            "hotfire config",
            "hotfire config check broker.conf",
            "hotfire config check namesrv.conf --namesrv",
            "hotfire store check dir --live --json --index-slots 16",
            "hotfire store dump dir --topic t --queue 0 --from 5 --to 9 --count 3 --json",
            "hotfire store dump dir --offset 4096",
            "hotfire store repair dir --yes",
        ] {
            parse(line).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }

    #[test]
    fn invalid_arguments_are_usage_errors() {
        for line in [
            "hotfire produce",
            "hotfire produce --topic t --delay 1s --at 1",
            "hotfire produce --topic t --at first",
            "hotfire delayed list --from 1h",
            "hotfire delayed cancel",
            "hotfire dlq resend --group g",
            "hotfire dlq resend --group g --all a",
            "hotfire consume --topic t --from yesterday",
            "hotfire group reset g --topic t",
            "hotfire topic create t --permission x",
            "hotfire broker config brokerPermission",
            "hotfire query --topic t",
            "hotfire query --topic t --key k --id i",
            "hotfire query --topic t --key k --max 65",
            "hotfire bench produce --connections 0",
            "hotfire bench transactions --undecided 10",
            "hotfire bench produce --duration 5",
            "hotfire standalone --lisen a:1",
            "hotfire store dump dir --queue 0",
        ] {
            assert_eq!(parse(line).unwrap_err().exit_code(), 2, "{line}");
        }
    }

    #[test]
    fn durations_require_a_unit() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        for bad in ["", "5", "s", "0s", "5 s", "99999999999999999999s", "18446744073709551615h"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }
}
