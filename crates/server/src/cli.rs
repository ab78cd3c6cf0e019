//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;

use crate::logging::LogFormat;
use text::Position;
use text::duration;

/// Where help texts show what every command has.
const LAST: usize = 900;

/// A message broker with RocketMQ's model and wire protocol.
#[derive(Debug, Parser)]
#[command(name = "hotfire", version, arg_required_else_help = true)]
pub(crate) struct Cli {
    /// What to log: a level, or a filter such as `store=debug,info` [default: info for servers,
    /// warn for tools]
    #[arg(long, global = true, value_name = "FILTER", display_order = LAST)]
    pub(crate) log: Option<String>,
    /// The shape of log lines on the standard error
    #[arg(long, global = true, value_enum, default_value = "plain", value_name = "FORMAT",
          display_order = LAST)]
    pub(crate) log_format: LogFormat,
    /// Connects to servers with TLS
    #[arg(long, global = true, display_order = LAST)]
    pub(crate) tls: bool,
    /// The same, with the keys of tls.client in this file: which servers are trusted, and who this is
    #[arg(long, global = true, value_name = "FILE", display_order = LAST)]
    pub(crate) tls_config: Option<PathBuf>,
    /// What to do
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The verbs.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a name server and a broker in one process
    Standalone(StandaloneArgs),
    /// Run a name server
    Namesrv(NamesrvArgs),
    /// Run a broker
    Broker(BrokerArgs),
    /// Serve the console: the cluster as web pages
    Console(ConsoleArgs),
    /// Send each line of the standard input as a message, or a file as one
    Produce(ProduceArgs),
    /// Write messages to the standard output, one per line
    Consume(ConsumeArgs),
    /// Find messages by key or by id
    Query(QueryArgs),
    /// Show which topics there are, create, change or delete them
    #[command(subcommand)]
    Topic(TopicCommand),
    /// Show how far consumer groups are, move or delete them
    #[command(subcommand)]
    Group(GroupCommand),
    /// Show which consumer groups are behind, the furthest first
    Lag(LagArgs),
    /// Show clusters and brokers, and what passes through them
    Cluster(ClusterCommandArgs),
    /// Show what passes through a cluster and who is behind, again and again
    Top(TopArgs),
    /// Show which producers and consumers are connected
    Clients(ClientsArgs),
    /// Show, count or cancel messages that wait for their time
    #[command(subcommand)]
    Delayed(DelayedCommand),
    /// Show transactions that nobody has decided, or decide them
    #[command(subcommand)]
    Tx(TxCommand),
    /// Show the dead letters of a group, or send them again
    #[command(subcommand)]
    Dlq(DlqCommand),
    /// Say what an account may do, by the file of the accounts (plain_acl.yml)
    #[command(subcommand)]
    Acl(AclCommand),
    /// Show masters and slaves, and how far each slave is
    Replicas(ReplicasArgs),
    /// Make a slave the master of its broker name: the one with the longest log
    Promote(PromoteArgs),
    /// Measure how fast a cluster takes and gives messages
    #[command(subcommand)]
    Bench(BenchCommand),
    /// Check, show or repair the files of a store, hotfire's or RocketMQ's
    #[command(subcommand)]
    Store(StoreCommand),
    /// Let something fail on purpose, in a cluster of its own on this machine
    #[command(subcommand)]
    Drill(DrillCommand),
    /// Look at what this machine lacks for a broker, and how to mend it; changes nothing
    Doctor(DoctorArgs),
    /// List every configuration key with its default and what it does here, or check a file
    Config(ConfigCommandArgs),
    /// Write what a shell needs to complete these commands
    Completion(CompletionArgs),
    /// Write these helps as pages of the manual
    Man(ManArgs),
}

/// Arguments of `man`.
#[derive(Debug, Args)]
pub(crate) struct ManArgs {
    /// Where to; one file for each command
    #[arg(value_name = "DIR")]
    pub(crate) directory: PathBuf,
}

/// Arguments of `completion`.
#[derive(Debug, Args)]
pub(crate) struct CompletionArgs {
    /// The shell; for bash: source <(hotfire completion bash)
    #[arg(value_enum)]
    pub(crate) shell: Shell,
}

/// What to do with topics.
#[derive(Debug, Subcommand)]
pub(crate) enum TopicCommand {
    /// Show them with their queues
    List(TopicListArgs),
    /// Show where the queues of one begin and end, and who consumes it
    Show(TopicNameArgs),
    /// Create one
    Create(TopicPutArgs),
    /// Change one that is there
    Update(TopicPutArgs),
    /// Delete one with all its messages
    Delete(TopicDeleteArgs),
}

/// Arguments of `topic list`.
#[derive(Debug, Args)]
pub(crate) struct TopicListArgs {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Also the brokers' own, retries and dead letters
    #[arg(long)]
    pub(crate) all: bool,
    /// Writes each as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// One topic.
#[derive(Debug, Args)]
pub(crate) struct TopicNameArgs {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// The topic
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: String,
    /// Writes a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `topic create` and `topic update`.
#[derive(Debug, Args)]
pub(crate) struct TopicPutArgs {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// The topic
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: String,
    /// Queues at each broker [default for a new topic: 8]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=16_384))]
    pub(crate) queues: Option<u32>,
    /// What clients may do: r, w, rw, or - for nothing
    #[arg(long, value_name = "LETTERS", value_parser = permission)]
    pub(crate) permission: Option<u32>,
    /// The kind of messages it is for (RocketMQ 5): normal, fifo, delay, transaction or mixed
    #[arg(long, value_name = "TYPE")]
    pub(crate) message_type: Option<String>,
    /// Only at this broker
    #[arg(long, value_name = "NAME")]
    pub(crate) broker: Option<String>,
}

/// Arguments of `topic delete`.
#[derive(Debug, Args)]
pub(crate) struct TopicDeleteArgs {
    /// Which
    #[command(flatten)]
    pub(crate) name: TopicNameArgs,
    /// Does not ask
    #[arg(long)]
    pub(crate) yes: bool,
}

/// What to do with consumer groups, and with brokers that elect their leader.
#[derive(Debug, Subcommand)]
pub(crate) enum GroupCommand {
    /// Show them with how many messages each is behind
    List(GroupListArgs),
    /// Show how far one is in each queue, and its members
    Show(GroupShowArgs),
    /// Let one go on somewhere else in a topic
    Reset(GroupResetArgs),
    /// Delete one, and forget how far it is
    Delete(GroupDeleteArgs),
    /// Of brokers that elect their leader: show who belongs to them, and how far each is
    Status(ReplicasArgs),
    /// Of brokers that elect their leader: let another one lead
    Transfer(GroupTransferArgs),
    /// Of brokers that elect their leader: take one in, or say where one is that was replaced
    Add(GroupAddArgs),
    /// Of brokers that elect their leader: take one out
    Remove(GroupRemoveArgs),
    /// Of brokers that elect their leader: go on without a majority that is lost for good
    AcceptLoss(GroupAcceptLossArgs),
}

/// Arguments of `group transfer`.
#[derive(Debug, Args)]
pub(crate) struct GroupTransferArgs {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// The broker name
    #[arg(value_name = "BROKER")]
    pub(crate) name: String,
    /// Who shall lead, as dLegerPeers calls it (n1); without it the one that is furthest
    #[arg(value_name = "MEMBER", value_parser = crate::members::number)]
    pub(crate) member: Option<u64>,
}

/// Arguments of `group add`.
#[derive(Debug, Args)]
pub(crate) struct GroupAddArgs {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// The broker name
    #[arg(value_name = "BROKER")]
    pub(crate) name: String,
    /// The member, as its own dLegerPeers says: n3-HOST:PORT
    #[arg(value_name = "MEMBER", value_parser = crate::members::peer)]
    pub(crate) member: (u64, String),
    /// It copies all messages and never counts: for reads, or far away
    #[arg(long)]
    pub(crate) learner: bool,
}

/// Arguments of `group remove`.
#[derive(Debug, Args)]
pub(crate) struct GroupRemoveArgs {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// The broker name
    #[arg(value_name = "BROKER")]
    pub(crate) name: String,
    /// The member, as dLegerPeers calls it: n1
    #[arg(value_name = "MEMBER", value_parser = crate::members::number)]
    pub(crate) member: u64,
}

/// Arguments of `group accept-loss`.
#[derive(Debug, Args)]
pub(crate) struct GroupAcceptLossArgs {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// The broker name
    #[arg(value_name = "BROKER")]
    pub(crate) name: String,
    /// Does not ask
    #[arg(long)]
    pub(crate) yes: bool,
}

/// Arguments of `group list`.
#[derive(Debug, Args)]
pub(crate) struct GroupListArgs {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Also those of tools
    #[arg(long)]
    pub(crate) all: bool,
    /// Writes each as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `group show`.
#[derive(Debug, Args)]
pub(crate) struct GroupShowArgs {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// The group
    #[arg(value_name = "GROUP")]
    pub(crate) group: String,
    /// Writes a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `group reset`.
#[derive(Debug, Args)]
pub(crate) struct GroupResetArgs {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// The group
    #[arg(value_name = "GROUP")]
    pub(crate) group: String,
    /// The topic
    #[arg(short, long)]
    pub(crate) topic: String,
    /// Where it goes on: first, last, how long ago (15m, 1h, 2d), or a time
    /// (2026-12-17T09:00:00+08:00)
    #[arg(long, value_name = "first|last|TIME")]
    pub(crate) to: Position,
    /// Shows what would move, and moves nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Writes a JSON object for each queue
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `group delete`.
#[derive(Debug, Args)]
pub(crate) struct GroupDeleteArgs {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// The group
    #[arg(value_name = "GROUP")]
    pub(crate) group: String,
    /// Does not ask
    #[arg(long)]
    pub(crate) yes: bool,
}

/// Arguments of `lag`.
#[derive(Debug, Args)]
pub(crate) struct LagArgs {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Only this group
    #[arg(short, long)]
    pub(crate) group: Option<String>,
    /// Also those that are not behind
    #[arg(long)]
    pub(crate) all: bool,
    /// Writes each as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `top`.
#[derive(Debug, Args)]
pub(crate) struct TopArgs {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// The time between two pictures
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "2s")]
    pub(crate) every: Duration,
    /// Ends after so many pictures [default: none on a terminal, else 1]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) count: Option<u64>,
}

/// Arguments of `cluster`.
#[derive(Debug, Args)]
pub(crate) struct ClusterCommandArgs {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Writes each broker as a JSON object, with all its figures
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `clients`.
#[derive(Debug, Args)]
pub(crate) struct ClientsArgs {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Only this group
    #[arg(short, long)]
    pub(crate) group: Option<String>,
    /// Writes each as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// What to do with brokers that run.
#[derive(Debug, Subcommand)]
pub(crate) enum BrokerCommand {
    /// Show the settings of brokers that run, or change some of them
    Config(BrokerSettingsArgs),
}

/// Arguments of `broker config`.
#[derive(Debug, Args)]
pub(crate) struct BrokerSettingsArgs {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Only this broker
    #[arg(long, value_name = "NAME")]
    pub(crate) broker: Option<String>,
    /// Settings to change at once; they hold after a restart, too
    #[arg(value_name = "KEY=VALUE", value_parser = setting)]
    pub(crate) set: Vec<(String, String)>,
    /// Writes a JSON object for each broker
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `doctor`.
#[derive(Debug, Args)]
pub(crate) struct DoctorArgs {
    /// Name servers, with ; between [default: namesrvAddr of the file, then $NAMESRV_ADDR]
    #[arg(short, long, value_name = "HOST:PORT[;…]")]
    pub(crate) namesrv: Option<String>,
    /// Directory of the store (RocketMQ's storePathRootDir) [default: ./hotfire-data]
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// Writes each finding as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
    /// The broker's settings
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
}

/// Arguments of `config`.
#[derive(Debug, Args)]
pub(crate) struct ConfigCommandArgs {
    /// What to do instead of listing the keys
    #[command(subcommand)]
    pub(crate) command: Option<ConfigCommand>,
}

/// What to do with a configuration.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Show what a configuration file sets, line by line, and what of it has no effect; starts
    /// nothing. Exit code: 0 it would be taken, 2 it would be refused
    Check(ConfigCheckArgs),
}

/// Arguments of `config check`.
#[derive(Debug, Args)]
pub(crate) struct ConfigCheckArgs {
    /// The file: RocketMQ's broker.conf (Java properties), or the same keys as .toml
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// It is a name server's file
    #[arg(long)]
    pub(crate) namesrv: bool,
}

/// Where the settings come from.
#[derive(Debug, Args)]
pub(crate) struct ConfigArgs {
    /// A configuration file: RocketMQ's broker.conf (Java properties), or the same keys as .toml
    #[arg(short = 'c', long = "config", value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Sets one key, above the file; may be repeated. See `hotfire config`
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) set: Vec<String>,
}

/// Arguments of `standalone`.
#[derive(Debug, Args)]
pub(crate) struct StandaloneArgs {
    /// Directory of the store (RocketMQ's storePathRootDir) [default: ./hotfire-data]
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// Address the name server listens on
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:9876")]
    pub(crate) namesrv: String,
    /// Address the broker listens on [default: 127.0.0.1:10911]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) listen: Option<String>,
    /// Address the console listens on, or off
    #[arg(long, value_name = "HOST:PORT|off", default_value = "127.0.0.1:8082")]
    pub(crate) console: String,
    /// With 2, a slave runs beside the master: its store below the master's, its port 10 above
    #[arg(long, value_name = "COUNT", default_value_t = 1,
          value_parser = clap::value_parser!(u16).range(1..=2))]
    pub(crate) replicas: u16,
    /// So many brokers that elect their leader: 3 or 5, each with its store below the first one's and its
    /// ports 10 above the one before
    #[arg(long, value_name = "COUNT", conflicts_with = "replicas", value_parser = members)]
    pub(crate) cluster: Option<u16>,
    /// Settings
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
}

/// How many brokers may elect a leader.
fn members(text: &str) -> Result<u16, String> {
    match text {
        "3" => Ok(3),
        "5" => Ok(5),
        _ => Err("expected 3 or 5, so that a majority is left when one or two are gone".to_owned()),
    }
}

/// What to let fail.
#[derive(Debug, Subcommand)]
pub(crate) enum DrillCommand {
    /// Kill the leader of brokers that elect it, while messages are sent; shows how long none succeeds
    KillLeader(DrillArgs),
}

/// Arguments of `drill`.
#[derive(Debug, Args)]
pub(crate) struct DrillArgs {
    /// How many brokers there are
    #[arg(long, value_name = "COUNT", default_value = "3", value_parser = members)]
    pub(crate) members: u16,
    /// How often the leader is killed
    #[arg(long, value_name = "COUNT", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) rounds: u32,
}

/// Arguments of `console`.
#[derive(Debug, Args)]
pub(crate) struct ConsoleArgs {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Address to listen on. Elsewhere than on this machine's own (127.0.0.1) it is read-only until the
    /// brokers have accounts
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:8082")]
    pub(crate) listen: String,
    /// A name by which browsers may ask for it, besides addresses and localhost; may be repeated
    #[arg(long, value_name = "NAME")]
    pub(crate) host: Vec<String>,
}

/// Arguments of `namesrv`.
#[derive(Debug, Args)]
pub(crate) struct NamesrvArgs {
    /// Directory of what the name server keeps [default: ./hotfire-namesrv]
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// Address to listen on [default: 0.0.0.0:9876]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) listen: Option<String>,
    /// Settings
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
}

/// Arguments of `broker`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct BrokerArgs {
    /// What to do instead of running one
    #[command(subcommand)]
    pub(crate) command: Option<BrokerCommand>,
    /// Name servers, with ; between [default: namesrvAddr of the file, then $NAMESRV_ADDR]
    #[arg(short, long, value_name = "HOST:PORT[;…]")]
    pub(crate) namesrv: Option<String>,
    /// Directory of the store (RocketMQ's storePathRootDir) [default: ./hotfire-data]
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// Address to listen on [default: 0.0.0.0:10911]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) listen: Option<String>,
    /// Settings
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
}

/// How a tool finds the cluster.
#[derive(Debug, Args)]
pub(crate) struct NameServers {
    /// Name servers, with ; between [default: $NAMESRV_ADDR, then 127.0.0.1:9876]
    #[arg(short, long, value_name = "HOST:PORT[;…]")]
    pub(crate) namesrv: Option<String>,
}

/// The topic that a tool works on, and where.
#[derive(Debug, Args)]
pub(crate) struct ClusterArgs {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Topic; a broker may create it with its first message
    #[arg(short, long)]
    pub(crate) topic: String,
}

/// Arguments of `produce`.
#[derive(Debug, Args)]
pub(crate) struct ProduceArgs {
    /// The cluster
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    /// Tag of every message
    #[arg(long)]
    pub(crate) tag: Option<String>,
    /// Key of every message; may be repeated
    #[arg(long = "key", visible_alias = "keys", value_name = "KEY")]
    pub(crate) keys: Vec<String>,
    /// Producer group
    #[arg(long, default_value = "hotfire-produce")]
    pub(crate) group: String,
    /// Sends this file as one message instead of lines
    #[arg(long, value_name = "FILE")]
    pub(crate) body_file: Option<PathBuf>,
    /// What consumers get in the order in which it was sent: all lines of the input, messages of the
    /// same --key (also of several runs), or nothing: lines are spread over all queues then
    #[arg(long, value_enum, default_value = "input", value_name = "WHAT")]
    pub(crate) ordered_by: OrderedBy,
    /// The queue to send to: its number, or BROKER:NUMBER where several brokers have the topic
    #[arg(long, value_name = "QUEUE", conflicts_with = "ordered_by")]
    pub(crate) queue: Option<String>,
    /// Delivers every message this much later than it is sent: 90s, 5m, 12h or 30d
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(crate) delay: Option<Duration>,
    /// Delivers every message at this time: 2027-01-01, '2027-01-01 09:00',
    /// 2027-01-01T09:00:00+08:00, or milliseconds since 1970
    #[arg(long, value_name = "TIME", conflicts_with = "delay", value_parser = point_in_time)]
    pub(crate) at: Option<u64>,
}

/// What keeps its order: messages of one queue do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OrderedBy {
    // All lines go to one queue.
    Input,
    // Each key has its queue.
    Key,
    // Lines go to all queues in turn.
    Nothing,
}

/// Which waiting messages are meant.
#[derive(Debug, Args)]
pub(crate) struct DelayedSelection {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Only messages meant for this topic
    #[arg(short, long)]
    pub(crate) topic: Option<String>,
}

/// What to do with messages that wait.
#[derive(Debug, Subcommand)]
pub(crate) enum DelayedCommand {
    /// Show them in the order in which they are due
    List(DelayedListArgs),
    /// Count them, by broker and topic
    Count(DelayedCountArgs),
    /// Take them back: they will not be delivered
    Cancel(DelayedCancelArgs),
}

/// Arguments of `delayed list`.
#[derive(Debug, Args)]
pub(crate) struct DelayedListArgs {
    /// Which
    #[command(flatten)]
    pub(crate) selection: DelayedSelection,
    /// Not due before this time: 2027-01-01, '2027-01-01 09:00', 2027-01-01T09:00:00+08:00, or
    /// milliseconds since 1970
    #[arg(long, value_name = "TIME", value_parser = point_in_time)]
    pub(crate) from: Option<u64>,
    /// At most this many
    #[arg(long, value_name = "COUNT", default_value_t = 32,
          value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) max: u32,
    /// Writes each message as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `delayed count`.
#[derive(Debug, Args)]
pub(crate) struct DelayedCountArgs {
    /// Which
    #[command(flatten)]
    pub(crate) selection: DelayedSelection,
    /// Writes a JSON object for each broker
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `delayed cancel`.
#[derive(Debug, Args)]
pub(crate) struct DelayedCancelArgs {
    /// Which
    #[command(flatten)]
    pub(crate) selection: DelayedSelection,
    /// The message's id, or the recall handle that its producer was told
    #[arg(value_name = "ID", required = true)]
    pub(crate) ids: Vec<String>,
}

/// What to do with undecided transactions.
#[derive(Debug, Subcommand)]
pub(crate) enum TxCommand {
    /// Show them with age, producer group and checks done, the oldest first
    List(TxListArgs),
    /// Show one
    Show(TxShowArgs),
    /// Deliver their messages, as if their producers had committed
    Commit(TxIdsArgs),
    /// Drop their messages, as if their producers had rolled back
    Rollback(TxIdsArgs),
    /// Check those again that were set aside in TRANS_CHECK_MAX_TIME_TOPIC, by their offsetMsgId
    Resume(TxIdsArgs),
}

/// Arguments of `tx list`.
#[derive(Debug, Args)]
pub(crate) struct TxListArgs {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Only those of this producer group
    #[arg(short, long)]
    pub(crate) group: Option<String>,
    /// At most this many
    #[arg(long, value_name = "COUNT", default_value_t = 32,
          value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) max: u32,
    /// Writes each as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `tx show`.
#[derive(Debug, Args)]
pub(crate) struct TxShowArgs {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// The message's id
    #[arg(value_name = "ID")]
    pub(crate) id: String,
    /// Writes a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of what is done to some transactions.
#[derive(Debug, Args)]
pub(crate) struct TxIdsArgs {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// The messages' ids
    #[arg(value_name = "ID", required = true)]
    pub(crate) ids: Vec<String>,
}

/// Arguments of `replicas`.
#[derive(Debug, Args)]
pub(crate) struct ReplicasArgs {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Only this broker name
    #[arg(value_name = "BROKER")]
    pub(crate) name: Option<String>,
    /// Writes each as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `promote`.
#[derive(Debug, Args)]
pub(crate) struct PromoteArgs {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// The broker name
    #[arg(value_name = "BROKER")]
    pub(crate) name: String,
    /// Also when the master answers. What it alone has is not in the new master's log then
    #[arg(long)]
    pub(crate) force: bool,
}

/// Whose dead letters are meant.
#[derive(Debug, Args)]
pub(crate) struct DlqSelection {
    /// Where the name servers are
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// The consumer group
    #[arg(short, long)]
    pub(crate) group: String,
}

/// What to do with dead letters.
#[derive(Debug, Subcommand)]
pub(crate) enum DlqCommand {
    /// Show them, the oldest first
    List(DlqListArgs),
    /// Send them again to the topics they come from; they stay among the dead letters, too
    Resend(DlqResendArgs),
}

/// Arguments of `dlq list`.
#[derive(Debug, Args)]
pub(crate) struct DlqListArgs {
    /// Whose
    #[command(flatten)]
    pub(crate) selection: DlqSelection,
    /// At most this many, the newest
    #[arg(long, value_name = "COUNT", default_value_t = 32,
          value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) max: u32,
    /// Writes each message as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `dlq resend`.
#[derive(Debug, Args)]
#[group(id = "which", required = true, multiple = false)]
pub(crate) struct DlqResendArgs {
    /// Whose
    #[command(flatten)]
    pub(crate) selection: DlqSelection,
    /// Those with these ids
    #[arg(value_name = "ID", group = "which")]
    pub(crate) ids: Vec<String>,
    /// All of them
    #[arg(long, group = "which")]
    pub(crate) all: bool,
}

/// What to do with accounts.
#[derive(Debug, Subcommand)]
pub(crate) enum AclCommand {
    /// Say whether an account has a right, and why; exit code 1 when it has not
    Test(AclTestArgs),
}

/// Arguments of `acl test`.
#[derive(Debug, Args)]
pub(crate) struct AclTestArgs {
    /// The account's access key
    pub(crate) access_key: String,
    /// The topic
    #[arg(value_name = "TOPIC")]
    pub(crate) name: String,
    /// To send or to receive
    #[arg(ignore_case = true, value_parser = ["PUB", "SUB"])]
    pub(crate) right: String,
    /// It is a group's name, not a topic's
    #[arg(long)]
    pub(crate) group: bool,
    /// From where it asks: some rights are for some addresses only
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) from: Option<std::net::IpAddr>,
    /// The file of the accounts; those in the directory acl beside it count, too
    #[arg(short, long, default_value = "plain_acl.yml")]
    pub(crate) file: PathBuf,
}

/// Arguments of `consume`.
#[derive(Debug, Args)]
pub(crate) struct ConsumeArgs {
    /// The cluster
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    /// Consume as a member of this group, whose progress the broker keeps. Without it every
    /// message is read, and nothing is kept
    #[arg(short, long)]
    pub(crate) group: Option<String>,
    /// Only these tags: A, or A||B
    #[arg(long, default_value = "*")]
    pub(crate) tag: String,
    /// Where to begin (a group: only in queues it has no progress in): first, last, how long ago
    /// (15m, 1h, 2d), a date or time (2026-11-20, '2026-11-20 09:30', 2026-11-20T09:30:00Z), or
    /// seconds or milliseconds since 1970
    #[arg(long, default_value = "last", value_name = "first|last|TIME")]
    pub(crate) from: Position,
    /// Ends after this many messages
    #[arg(long, value_name = "COUNT")]
    pub(crate) max: Option<u64>,
    /// Writes each message as a JSON object with its keys, tag, queue and offset
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `query`.
#[derive(Debug, Args)]
#[group(id = "what", required = true, multiple = false)]
pub(crate) struct QueryArgs {
    /// The cluster
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    /// Messages that have this key: one word of their KEYS
    #[arg(short, long, group = "what")]
    pub(crate) key: Option<String>,
    /// The message with this id: the one its producer was told (msgId), or offsetMsgId
    #[arg(long, group = "what")]
    pub(crate) id: Option<String>,
    /// Not stored before this time, written as for `consume`: 1h, 2026-11-20, …
    #[arg(long, value_name = "TIME", conflicts_with = "id")]
    pub(crate) from: Option<Position>,
    /// Not stored after this time
    #[arg(long, value_name = "TIME", conflicts_with = "id")]
    pub(crate) to: Option<Position>,
    /// At most this many, the newest
    #[arg(long, value_name = "COUNT", default_value_t = 32,
          value_parser = clap::value_parser!(u32).range(1..=64))]
    pub(crate) max: u32,
    /// Writes each message as a JSON object with its keys, tag, queue and offset
    #[arg(long)]
    pub(crate) json: bool,
}

/// What to measure.
#[derive(Debug, Subcommand)]
pub(crate) enum BenchCommand {
    /// Send messages as fast as they are taken, or at a rate
    Produce(BenchProduceArgs),
    /// Read a topic from its beginning as fast as it is given
    Consume(BenchConsumeArgs),
    /// Send messages at a rate and measure how long each takes to a waiting consumer
    Latency(BenchProduceArgs),
    /// Send delayed messages and measure how late each comes
    Delay(BenchDelayArgs),
    /// Send half messages and commit each
    Transactions(BenchTransactionsArgs),
}

/// What both measurements have.
#[derive(Debug, Args)]
pub(crate) struct BenchArgs {
    /// Name servers, with ; between [default: $NAMESRV_ADDR, then 127.0.0.1:9876]
    #[arg(short, long, value_name = "HOST:PORT[;…]")]
    pub(crate) namesrv: Option<String>,
    /// Topic
    #[arg(short, long, default_value = "hotfire-bench")]
    pub(crate) topic: String,
    /// Connections at the same time
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) connections: u32,
    /// Ends after this time [default: produce 10s, unless --count is
    /// given; consume at the end of the topic]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(crate) duration: Option<Duration>,
    /// Ends after this many messages
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) count: Option<u64>,
    /// Writes the result as one JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `bench produce`.
#[derive(Debug, Args)]
pub(crate) struct BenchProduceArgs {
    /// What both have
    #[command(flatten)]
    pub(crate) bench: BenchArgs,
    /// Requests without an answer yet, per connection
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub(crate) in_flight: u32,
    /// Bytes of a body
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..=4 << 20))]
    pub(crate) size: u32,
    /// Messages in one request
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub(crate) batch: u32,
    /// Messages per second, all connections together; latency then counts from when a message was
    /// due [default: as fast as they are taken]
    #[arg(long, value_name = "PER_SECOND", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) rate: Option<u64>,
    /// How the requests are written: as RocketMQ's clients do unless told otherwise, or in its binary
    /// form
    #[arg(long, value_enum, default_value = "json")]
    pub(crate) headers: Headers,
    /// Each message has this tag
    #[arg(long)]
    pub(crate) tag: Option<String>,
}

/// Arguments of `bench delay`.
#[derive(Debug, Args)]
pub(crate) struct BenchDelayArgs {
    /// What it has in common with other sends
    #[command(flatten)]
    pub(crate) produce: BenchProduceArgs,
    /// How long each message waits
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    pub(crate) delay: Duration,
    /// They wait up to this much longer, spread evenly
    #[arg(long, value_name = "TIME", value_parser = duration, conflicts_with = "level")]
    pub(crate) spread: Option<Duration>,
    /// Asks for the delay by this level, as RocketMQ 4 needs it; --delay must say the level's time
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) level: Option<u32>,
    /// Only sends: ends without waiting until the messages come
    #[arg(long)]
    pub(crate) no_wait: bool,
}

/// Arguments of `bench transactions`.
#[derive(Debug, Args)]
pub(crate) struct BenchTransactionsArgs {
    /// What it has in common with other sends
    #[command(flatten)]
    pub(crate) produce: BenchProduceArgs,
    /// Leaves this many of --count undecided, then joins their producer group and measures how
    /// long the broker takes to ask about them
    #[arg(long, value_name = "COUNT", requires = "count")]
    pub(crate) undecided: Option<u64>,
}

/// How the requests of a measurement are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Headers {
    Json,
    Binary,
}

/// Arguments of `bench consume`.
#[derive(Debug, Args)]
pub(crate) struct BenchConsumeArgs {
    /// What both have
    #[command(flatten)]
    pub(crate) bench: BenchArgs,
    /// Messages asked for in one pull
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub(crate) batch: u32,
    /// Only these tags: A, or A||B
    #[arg(long)]
    pub(crate) tags: Option<String>,
    /// Only messages for whose properties this condition is true
    #[arg(long, value_name = "CONDITION", conflicts_with = "tags")]
    pub(crate) sql: Option<String>,
}

/// What to do with a store's files.
#[derive(Debug, Subcommand)]
pub(crate) enum StoreCommand {
    /// Verify CommitLog, ConsumeQueues, index, checkpoint and configuration against each other;
    /// changes nothing. Exit code: 0 sound, 1 errors found, 2 could not check
    Check(StoreCheckArgs),
    /// Show messages, in the order of the CommitLog or of a queue
    Dump(StoreDumpArgs),
    /// Rebuild or remove what the CommitLog shows to be wrong, after asking; never touches the
    /// CommitLog itself
    Repair(StoreRepairArgs),
}

/// Arguments of `store check`.
#[derive(Debug, Args)]
pub(crate) struct StoreCheckArgs {
    /// The store's root directory (storePathRootDir)
    #[arg(value_name = "DIR")]
    pub(crate) dir: PathBuf,
    /// The broker's configuration, which says what of the store is elsewhere
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
    /// Read it though a broker has it; what is found about the newest messages may be wrong
    #[arg(long)]
    pub(crate) live: bool,
    /// Slots of an IndexFile (maxHashSlotNum), where its length does not tell
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) index_slots: Option<u64>,
    /// Writes the result as one JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `store dump`.
#[derive(Debug, Args)]
pub(crate) struct StoreDumpArgs {
    /// The store's root directory (storePathRootDir)
    #[arg(value_name = "DIR")]
    pub(crate) dir: PathBuf,
    /// The broker's configuration, which says what of the store is elsewhere
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
    /// Only this topic
    #[arg(short, long)]
    pub(crate) topic: Option<String>,
    /// Only this queue of the topic, read through its ConsumeQueue
    #[arg(long, value_name = "NUMBER", requires = "topic")]
    pub(crate) queue: Option<u32>,
    /// The first queue offset
    #[arg(long, value_name = "QUEUE_OFFSET", requires = "topic")]
    pub(crate) from: Option<u64>,
    /// The queue offset to stop before
    #[arg(long, value_name = "QUEUE_OFFSET", requires = "topic")]
    pub(crate) to: Option<u64>,
    /// The offset in the CommitLog to begin at, where a record starts
    #[arg(long, value_name = "PHYSICAL_OFFSET")]
    pub(crate) offset: Option<u64>,
    /// Ends after this many messages
    #[arg(long, value_name = "COUNT")]
    pub(crate) count: Option<u64>,
    /// Writes each message as a JSON object with its properties and its body
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `store repair`.
#[derive(Debug, Args)]
pub(crate) struct StoreRepairArgs {
    /// The store's root directory (storePathRootDir)
    #[arg(value_name = "DIR")]
    pub(crate) dir: PathBuf,
    /// The broker's configuration, which says what of the store is elsewhere
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
    /// Does not ask
    #[arg(long)]
    pub(crate) yes: bool,
    /// Slots of an IndexFile (maxHashSlotNum), where its length does not tell
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) index_slots: Option<u64>,
}

/// A permission in letters.
fn permission(text: &str) -> Result<u32, String> {
    match text {
        "r" => Ok(message::permission::READ),
        "w" => Ok(message::permission::WRITE),
        "rw" | "wr" => Ok(message::permission::READ | message::permission::WRITE),
        "-" => Ok(0),
        _ => Err("expected r, w, rw or -".to_owned()),
    }
}

/// A setting and its value.
fn setting(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(name, _)| !name.trim().is_empty());
    let (name, value) = pair.ok_or("expected KEY=VALUE")?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}

/// A point in time as [`Position`] has it.
fn point_in_time(text: &str) -> Result<u64, String> {
    const EXPECTED: &str = "expected a point in time, such as 2027-01-01T09:00:00+08:00";
    if duration(text).is_ok() {
        // A position would take it for how long ago.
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
    fn the_definition_has_no_contradictions() {
        Cli::command().debug_assert();
    }

    #[test]
    fn help_is_one_screen_whichever_way_it_is_asked_for() {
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
    fn the_commands_of_the_readme_parse() {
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
    fn what_makes_no_sense_is_a_usage_error() {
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
    fn durations_have_units() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        for bad in ["", "5", "s", "0s", "5 s", "99999999999999999999s", "18446744073709551615h"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }
}
