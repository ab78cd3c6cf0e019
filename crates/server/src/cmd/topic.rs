//! `hotfire topic`: lists, inspects, creates, updates, copies, purges and deletes topics.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use clap::{Args, Subcommand, ValueEnum};
use hotfire_client::Master;
use hotfire_client::plan::{
    Change, Kind, Loss, Placement, Planner, Step, TopicSettings, format_permission, is_fifo,
    parse_permission,
};
use message::MessageQueue;
use protocol::body::TopicConfig;
use serde_json::json;
use text::{grouped, utc};

use super::common::admin::AdminSession;
use super::common::args::NameServers;
use super::common::diagnosis::topic_not_found;
use super::common::planning::{self, Review};
use super::common::retention::NewRetention;
use super::common::system_names::is_user_topic;
use super::topic_copy::{self, TopicCopyArgs};
use crate::failure::Failure;
use crate::term::table::table;
use crate::term::{escape, output};

/// Subcommands of `topic`.
#[derive(Debug, Subcommand)]
pub(crate) enum TopicCommand {
    /// List topics with their queue counts, permissions and sizes
    #[command(visible_alias = "ls")]
    List(TopicListArgs),
    /// Show a topic's queue offsets, retention and consumer groups
    #[command(visible_alias = "describe")]
    Show(TopicNameArgs),
    /// Create a topic
    Create(TopicPutArgs),
    /// Update an existing topic
    Update(TopicPutArgs),
    /// Copy a consumer group's backlog to another topic, and commit the copied messages
    Copy(TopicCopyArgs),
    /// Delete a topic's stored and delayed messages and its pending transactions. The topic and its
    /// groups' retries and dead letters remain
    Purge(TopicDeleteArgs),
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
    /// Sort by name, or by the estimated size on disk with the largest topic first
    #[arg(long, value_enum, default_value_t)]
    pub(crate) sort: TopicOrder,
    /// Print one JSON object per topic
    #[arg(long)]
    pub(crate) json: bool,
}

/// The order of `topic list`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum TopicOrder {
    #[default]
    Name,
    Size,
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
    /// Set the number of queues that producers write to. Lower it to drain queues before removing
    /// them with --queues
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=16_384))]
    pub(crate) write_queues: Option<u32>,
    /// Set client permissions: r (read), w (write), rw, or - (none)
    #[arg(long, value_name = "LETTERS", value_parser = parse_permission)]
    pub(crate) permission: Option<u32>,
    /// Set the RocketMQ 5 message type: normal, fifo, delay, transaction, priority or mixed
    #[arg(long = "type", alias = "message-type", value_name = "TYPE")]
    pub(crate) message_type: Option<String>,
    /// Keep messages for this long, such as 5s, 90m or 365d. With `default`, the broker's
    /// fileReservedTime applies
    #[arg(long, value_name = "TIME", value_parser = TopicConfig::retention_attribute)]
    pub(crate) retention: Option<String>,
    /// Show the changes and their losses without applying them
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Confirm the loss of unconsumed or tiered messages, and apply a shorter retention immediately.
    /// Otherwise a terminal prompts, and in a script such a retention applies after 24 hours
    #[arg(long)]
    pub(crate) yes: bool,
    /// Apply the change to this broker only
    #[arg(long, value_name = "NAME")]
    pub(crate) broker: Option<String>,
    /// Print one JSON object per broker
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `topic purge` and `topic delete`.
#[derive(Debug, Args)]
pub(crate) struct TopicDeleteArgs {
    #[command(flatten)]
    pub(crate) name: TopicNameArgs,
    /// Show the changes and their losses without applying them
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub(crate) yes: bool,
}

impl TopicDeleteArgs {
    fn review(&self, question: String) -> Review {
        Review {
            dry_run: self.dry_run,
            yes: self.yes,
            json: self.name.json,
            question: Some(question),
        }
    }
}

/// Runs a `topic` subcommand.
pub(crate) async fn run(command: TopicCommand) -> Result<(), Failure> {
    let servers = match &command {
        TopicCommand::List(args) => &args.servers,
        TopicCommand::Show(args) => &args.servers,
        TopicCommand::Create(args) | TopicCommand::Update(args) => &args.servers,
        TopicCommand::Copy(args) => &args.servers,
        TopicCommand::Purge(args) | TopicCommand::Delete(args) => &args.name.servers,
    };
    let session = AdminSession::start(servers)?;
    let result = match &command {
        TopicCommand::List(args) => list(&session, args).await,
        TopicCommand::Show(args) => show(&session, args).await,
        TopicCommand::Create(args) => put(&session, args, false).await,
        TopicCommand::Update(args) => put(&session, args, true).await,
        TopicCommand::Copy(args) => {
            topic_copy::run(&session.tool, args).await.map(|()| String::new())
        }
        TopicCommand::Purge(args) => purge(&session, args).await,
        TopicCommand::Delete(args) => delete(&session, args).await,
    };
    session.finish(result).await
}

/// Topic configurations, keyed by topic and then by broker name.
type Topics = BTreeMap<String, BTreeMap<String, TopicConfig>>;

/// Fetches the topic configurations of `masters`, skipping the masters that fail to respond.
async fn fetch(session: &AdminSession, masters: &[Master]) -> Result<Topics, Failure> {
    let mut topics = Topics::new();
    for master in masters {
        let found = session.admin.topics_at(&master.address).await;
        for (name, config) in session.or_skip(&master.name, found)?.unwrap_or_default() {
            topics.entry(name).or_default().insert(master.name.clone(), config);
        }
    }
    Ok(topics)
}

async fn purge(session: &AdminSession, args: &TopicDeleteArgs) -> Result<String, Failure> {
    let name = &args.name.topic;
    let masters = session.reachable_masters(None).await?;
    let current = planning::read(session, &masters, &[Kind::Topic]).await?;
    if current.topic(name).is_empty() {
        session.check_complete()?;
        return Err(topic_not_found(name));
    }
    let mut planner = Planner::rewriting(&current);
    planner.purge_topic(name);
    let mut plan = planner.finish(&session.admin).await;
    plan.add_consumers(&session.admin).await;
    let what = format!("delete all stored, delayed and uncommitted messages of topic {name}");
    let mut text = String::new();
    for Step { target, .. } in args.review(what).run(session, &plan).await? {
        let object = json!({ "topic": name, "broker": target.name, "result": "purged" });
        let line = format!("purged {name} on {}", target.name);
        text += &output::result_line(args.name.json, &object, &line);
    }
    Ok(text)
}

async fn list(session: &AdminSession, args: &TopicListArgs) -> Result<String, Failure> {
    let masters = session.available_masters().await?;
    let mut topics = fetch(session, &masters).await?;
    topics.retain(|name, _| args.all || is_user_topic(name, &masters));
    let mut sizes = BTreeMap::new();
    for master in &masters {
        // An account that may list topics is not always permitted to read statistics.
        let found = session.admin.topic_sizes_at(&master.address).await.unwrap_or_default();
        sizes.insert(master.name.as_str(), found);
    }
    let size = |name: &str, broker: &str| sizes.get(broker)?.of(name);
    let mut topics = Vec::from_iter(topics);
    if args.sort == TopicOrder::Size {
        topics.sort_by_cached_key(|(name, brokers)| {
            let known = brokers.keys().filter_map(|broker| size(name, broker));
            Reverse(known.reduce(u64::saturating_add))
        });
    }
    if args.json {
        let line = |(name, brokers): &(String, BTreeMap<String, TopicConfig>)| {
            let describe = |(broker, config): (&String, &TopicConfig)| {
                let mut object = as_json(config);
                object["diskBytes"] = json!(size(name, broker));
                (broker.clone(), object)
            };
            let brokers: BTreeMap<_, _> = brokers.iter().map(describe).collect();
            json!({ "topic": name, "brokers": brokers }).to_string() + "\n"
        };
        return Ok(topics.iter().map(line).collect());
    }
    let rows = topics.iter().flat_map(|(name, brokers)| {
        brokers.iter().map(move |(broker, config)| {
            vec![
                name.clone(),
                queues(config),
                format_permission(config.perm).to_owned(),
                broker.clone(),
                message_type(config),
                size(name, broker).map_or("-".to_owned(), text::size),
            ]
        })
    });
    Ok(table(&["TOPIC", "QUEUES", "PERMISSION", "BROKER", "TYPE", "SIZE"], rows))
}

/// Formats a topic's queue count, with separate write and read counts if they differ.
fn queues(config: &TopicConfig) -> String {
    match (config.write_queue_nums, config.read_queue_nums) {
        (write, read) if write == read => write.to_string(),
        (write, read) => format!("{write} write, {read} read"),
    }
}

/// Formats a topic's message type. A topic with RocketMQ 4's order flag is a FIFO topic too.
fn message_type(config: &TopicConfig) -> String {
    match config.attributes.get("message.type") {
        _ if is_fifo(config) => "fifo".to_owned(),
        Some(name) => name.to_ascii_lowercase(),
        None => "-".to_owned(),
    }
}

fn as_json(config: &TopicConfig) -> serde_json::Value {
    json!({
        "writeQueues": config.write_queue_nums,
        "readQueues": config.read_queue_nums,
        "permission": format_permission(config.perm),
        "ordered": config.order,
        "attributes": config.attributes,
        "retentionMs": config.retention().map(|it| it.as_millis() as u64),
    })
}

fn retention(config: &TopicConfig) -> String {
    config.retention().map_or("default".into(), text::format_duration)
}

/// Formats one setting of a topic, with the broker names if the brokers disagree.
fn setting(brokers: &BTreeMap<String, TopicConfig>, format: fn(&TopicConfig) -> String) -> String {
    let values: Vec<String> = brokers.values().map(format).collect();
    let text = match values.first() {
        None => "unknown".to_owned(),
        Some(first) if values.iter().all(|it| it == first) => first.clone(),
        Some(_) => {
            let named =
                values.iter().zip(brokers.keys()).map(|(it, name)| format!("{it} on {name}"));
            named.collect::<Vec<_>>().join(", ")
        }
    };
    escape::line(&text)
}

async fn show(session: &AdminSession, args: &TopicNameArgs) -> Result<String, Failure> {
    let name = &args.topic;
    let failed = |error| session.tool.failed(format!("failed to query topic {name}"), &error);
    let masters = session.reachable_masters(None).await?;
    let admin = session.admin.limited_to(masters.clone());
    let stats = admin.topic_stats(name).await.map_err(failed)?.offset_table;
    if stats.is_empty() {
        return Err(topic_not_found(name));
    }
    let groups = admin.groups_of(name).await.map_err(failed)?;
    let mut brokers = BTreeMap::new();
    for master in masters {
        // An account may be permitted to read the offsets but not the configuration.
        let config = admin.topics_at(&master.address).await.ok().and_then(|mut it| it.remove(name));
        brokers.extend(config.map(|config| (master.name, config)));
    }
    if args.json {
        let queues: Vec<_> = stats
            .iter()
            .map(|(queue, offsets)| {
                json!({
                    "broker": queue.broker_name,
                    "queue": queue.queue_id,
                    "first": offsets.min_offset,
                    "end": offsets.max_offset,
                    "lastStoredMs": offsets.last_update_timestamp,
                })
            })
            .collect();
        let brokers: BTreeMap<_, _> =
            brokers.iter().map(|(name, it)| (name, as_json(it))).collect();
        let topic =
            json!({ "topic": name, "queues": queues, "groups": groups, "brokers": brokers });
        return Ok(topic.to_string() + "\n");
    }
    let number = |offset: i64| grouped(u64::try_from(offset).unwrap_or(0));
    let rows = stats.iter().map(|(queue, offsets)| {
        let MessageQueue { broker_name, queue_id, .. } = queue;
        let last = u64::try_from(offsets.last_update_timestamp).unwrap_or(0);
        vec![
            format!("{broker_name}:{queue_id}"),
            number(offsets.max_offset - offsets.min_offset),
            number(offsets.min_offset),
            number(offsets.max_offset),
            if last > 0 { utc(last) } else { "-".to_owned() },
        ]
    });
    let groups = if groups.is_empty() { "none".to_owned() } else { groups.join(", ") };
    let table = table(&["BROKER:QUEUE", "MESSAGES", "FIRST", "END", "LAST STORED"], rows);
    let message_type = setting(&brokers, message_type);
    let retention = setting(&brokers, retention);
    let groups = escape::line(&groups);
    Ok(format!("{table}type: {message_type}\nretention: {retention}\nconsumed by: {groups}\n"))
}

/// Creates a topic, or updates an existing topic if `exists` is set.
async fn put(session: &AdminSession, args: &TopicPutArgs, exists: bool) -> Result<String, Failure> {
    let name = &args.topic;
    // A broker can have a topic that is named after its host, and an update must reach that topic.
    if !exists && let Err(error) = message::topic::validate(name) {
        return Err(
            Failure::from_error(format!("failed to create topic {name}"), &error).usage_error()
        );
    }
    let masters = session.reachable_masters(args.broker.as_deref()).await?;
    let current = planning::read(session, &masters, &[Kind::Topic]).await?;
    let known = current.topic(name);
    let has_fifo = known.iter().any(|(_, config)| is_fifo(config));
    match (known.first().map(|(master, _)| &master.name), exists, &args.broker) {
        (None, true, None) => return Err(topic_not_found(name)),
        (None, true, Some(broker)) => {
            return Err(topic_not_found(name).because(format!("{broker} does not host the topic")));
        }
        // Repeating a creation completes it on the brokers that it missed.
        (Some(broker), false, _) if known.len() == masters.len() || has_fifo => {
            return Err(Failure::new(format!("topic {name} already exists on {broker}")).remedy(
                format!(
                    "change it with `hotfire topic update {name}`, or add a broker with --broker"
                ),
            ));
        }
        _ => {}
    }
    let mut settings = TopicSettings::default();
    settings.queues = args.queues;
    settings.write_queues = args.write_queues;
    settings.permission = args.permission;
    settings.message_type.clone_from(&args.message_type);
    settings.retention.clone_from(&args.retention);
    settings.writes_defaults = true;
    let mut planner = Planner::rewriting(&current);
    if let Some(broker) = args.broker.as_deref() {
        planner.limit_to(&[broker]);
    }
    let placement = if exists { Placement::Existing } else { Placement::Missing };
    planner
        .put_topic(name, &settings, placement)
        .map_err(|error| planning::failure(session, error))?;
    let plan = planner.finish(&session.admin).await;
    let review = Review { dry_run: args.dry_run, yes: args.yes, json: args.json, question: None };
    let Some(authorized) = review.approve(session, &plan).await? else { return Ok(String::new()) };
    let has_prompted = planning::is_interactive() && plan.steps.iter().any(Step::expires_messages);
    let is_confirmed = args.retention.is_some() && (args.yes || has_prompted);
    let mut text = String::new();
    for step in planning::execute(session, authorized, is_confirmed).await {
        if let Change::Topic { after: Some(config), .. } = &step.change {
            text += &report_saved(session, args, step, config).await;
        }
    }
    Ok(text)
}

/// Formats the result of a step that has stored `config`.
async fn report_saved(
    session: &AdminSession,
    args: &TopicPutArgs,
    step: &Step,
    config: &TopicConfig,
) -> String {
    let Step { name, target, .. } = step;
    let verb = format!("{}d", step.operation().name());
    let removal = step.losses.iter().find(|loss| matches!(loss, Loss::Queues { .. }));
    let mut object = as_json(config);
    object["topic"] = json!(name);
    object["broker"] = json!(target.name);
    object["result"] = json!(verb);
    object["warning"] = json!(removal.map(|loss| planning::describe(step, loss)));
    let count = queues(config);
    let noun = if count == "1" { "queue" } else { "queues" };
    let mut line = format!("{verb} {name} on {}: {count} {noun}", target.name);
    let permission = format_permission(config.perm);
    if permission != "rw" {
        line += &format!("; permission {permission}");
    }
    if let Some(time) = config.retention() {
        line += &format!("; retention {}", text::format_duration(time));
    }
    if args.retention.is_some()
        && let Some(time_ms) =
            NewRetention::Topic(config).report_pending(&session.admin, target).await
    {
        object["retentionAppliesAtMs"] = json!(time_ms);
        line += &format!("; pending until {}", utc(time_ms));
    }
    output::result_line(args.json, &object, &line)
}

async fn delete(session: &AdminSession, args: &TopicDeleteArgs) -> Result<String, Failure> {
    let name = &args.name.topic;
    let masters = session.reachable_masters(None).await?;
    let mut current = planning::read(session, &masters, &[Kind::Topic]).await?;
    if current.topic(name).is_empty() {
        // Otherwise, the route may belong to a broker that did not respond.
        if session.is_complete() {
            current.routed_topics = planning::routed_topics(session).await?;
        }
        if !current.routed_topics.contains(name) {
            return Err(topic_not_found(name));
        }
    }
    let mut planner = Planner::rewriting(&current);
    planner.delete_topic(name);
    let mut plan = planner.finish(&session.admin).await;
    plan.add_consumers(&session.admin).await;
    let review = args.review(format!("delete topic {name} and all its messages"));
    if review.run(session, &plan).await?.is_empty() {
        return Ok(String::new());
    }
    let object = json!({ "topic": name, "result": "deleted" });
    Ok(output::result_line(args.name.json, &object, &format!("deleted {name}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_the_type_of_each_broker_if_they_differ() {
        let attributes = [("message.type".to_owned(), "DELAY".to_owned())].into();
        let brokers = [
            ("a".to_owned(), TopicConfig { attributes, ..TopicConfig::default() }),
            ("b".to_owned(), TopicConfig { order: true, ..TopicConfig::default() }),
        ];
        assert_eq!(setting(&brokers.into(), message_type), "delay on a, fifo on b");
    }

    #[test]
    fn formats_permissions_as_letters() {
        assert_eq!([6, 4, 2, 1].map(format_permission), ["rw", "r", "w", "-"]);
    }
}
