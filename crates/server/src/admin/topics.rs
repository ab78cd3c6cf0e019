//! `hotfire topic`: lists, inspects, creates, updates and deletes topics.

use std::collections::BTreeMap;

use message::{MessageQueue, permission, topic};
use protocol::body::TopicConfig;
use serde_json::json;

use super::{Operator, confirm};
use crate::cli::{TopicCommand, TopicListArgs, TopicNameArgs, TopicPutArgs};
use crate::failure::Failure;
use crate::table::table;
use text::{grouped, utc};

/// The default queue count of a new topic, the same as in RocketMQ's tools.
const QUEUES_DEFAULT: u32 = 8;

/// Runs a `topic` subcommand.
pub(crate) async fn topic(command: TopicCommand) -> Result<(), Failure> {
    let servers = match &command {
        TopicCommand::List(args) => &args.servers,
        TopicCommand::Show(args) => &args.servers,
        TopicCommand::Create(args) | TopicCommand::Update(args) => &args.servers,
        TopicCommand::Delete(args) => &args.name.servers,
    };
    let operator = Operator::start(servers)?;
    let result = match &command {
        TopicCommand::List(args) => list(&operator, args).await,
        TopicCommand::Show(args) => show(&operator, args).await,
        TopicCommand::Create(args) => put(&operator, args, false).await,
        TopicCommand::Update(args) => put(&operator, args, true).await,
        TopicCommand::Delete(args) => delete(&operator, &args.name.topic, args.yes).await,
    };
    operator.end(result).await
}

/// Fetches the topic configurations of all masters, keyed by topic and then by broker name.
async fn all(
    operator: &Operator,
) -> Result<BTreeMap<String, BTreeMap<String, TopicConfig>>, Failure> {
    let mut topics: BTreeMap<String, BTreeMap<String, TopicConfig>> = BTreeMap::new();
    for master in operator.masters(None).await? {
        let found = operator.admin.topics_at(&master.address).await;
        let found = found.map_err(|error| {
            operator.tool.failed(format!("cannot tell which topics {} has", master.name), &error)
        })?;
        for (name, config) in found {
            topics.entry(name).or_default().insert(master.name.clone(), config);
        }
    }
    Ok(topics)
}

async fn list(operator: &Operator, args: &TopicListArgs) -> Result<String, Failure> {
    let mut topics = all(operator).await?;
    // Each broker has one system topic named after the broker and one named after its cluster.
    let masters = operator.masters(None).await?;
    let own = |name: &str| {
        topic::is_system(name)
            || name.ends_with(topic::REPLY_SUFFIX)
            || masters.iter().any(|master| master.name == name || master.cluster == name)
    };
    let is_retry_or_dlq = |name: &str| topic::is_retry(name) || topic::is_dead_letter(name);
    topics.retain(|name, _| args.all || !own(name) && !is_retry_or_dlq(name));
    if args.json {
        let line = |(name, brokers): (&String, &BTreeMap<String, TopicConfig>)| {
            let brokers: BTreeMap<_, _> =
                brokers.iter().map(|(broker, config)| (broker, as_json(config))).collect();
            json!({ "topic": name, "brokers": brokers }).to_string() + "\n"
        };
        return Ok(topics.iter().map(line).collect());
    }
    let rows = topics.iter().flat_map(|(name, brokers)| {
        brokers.iter().map(move |(broker, config)| {
            let (write, read) = (config.write_queue_nums, config.read_queue_nums);
            let queues = if write == read {
                write.to_string()
            } else {
                format!("{write} write, {read} read")
            };
            vec![name.clone(), queues, permissions(config.perm), broker.clone()]
        })
    });
    Ok(table(&["TOPIC", "QUEUES", "PERMISSION", "BROKER"], rows))
}

fn as_json(config: &TopicConfig) -> serde_json::Value {
    json!({
        "writeQueues": config.write_queue_nums,
        "readQueues": config.read_queue_nums,
        "permission": permissions(config.perm),
        "ordered": config.order,
        "attributes": config.attributes,
    })
}

/// Formats permission bits as `rw`, `r`, `w` or `-`.
fn permissions(perm: u32) -> String {
    let letter = |bit, letter| if perm & bit == bit { letter } else { "" };
    match format!("{}{}", letter(permission::READ, "r"), letter(permission::WRITE, "w")) {
        none if none.is_empty() => "-".to_owned(),
        some => some,
    }
}

async fn show(operator: &Operator, args: &TopicNameArgs) -> Result<String, Failure> {
    let name = &args.topic;
    let failed = |error| operator.tool.failed(format!("cannot tell about topic {name}"), &error);
    let stats = operator.admin.topic_stats(name).await.map_err(failed)?.offset_table;
    if stats.is_empty() {
        return Err(unknown(name));
    }
    let groups = operator.admin.groups_of(name).await.map_err(failed)?;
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
        return Ok(json!({ "topic": name, "queues": queues, "groups": groups }).to_string() + "\n");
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
    Ok(format!("{table}consumed by: {groups}\n"))
}

fn unknown(name: &str) -> Failure {
    Failure::new(format!("there is no topic {name}"))
        .remedy("see which there are: hotfire topic list")
}

/// Creates a topic, or updates an existing topic if `exists` is set.
async fn put(operator: &Operator, args: &TopicPutArgs, exists: bool) -> Result<String, Failure> {
    let name = &args.topic;
    let topics = all(operator).await?;
    let known = topics.get(name);
    if known.is_none() && exists {
        return Err(unknown(name));
    }
    let mut text = String::new();
    for master in operator.masters(args.broker.as_deref()).await? {
        let here = known.and_then(|brokers| brokers.get(&master.name));
        if here.is_some() && !exists {
            return Err(Failure::new(format!("{} has a topic {name} already", master.name))
                .remedy(format!("to change it: hotfire topic update {name}")));
        }
        if here.is_none() && exists {
            continue;
        }
        let mut config = here.cloned().unwrap_or_else(|| TopicConfig {
            topic_name: name.clone(),
            read_queue_nums: QUEUES_DEFAULT,
            write_queue_nums: QUEUES_DEFAULT,
            ..TopicConfig::default()
        });
        if let Some(queues) = args.queues {
            (config.read_queue_nums, config.write_queue_nums) = (queues, queues);
        }
        if let Some(perm) = args.permission {
            config.perm = perm;
        }
        if let Some(kind) = &args.message_type {
            config.attributes.insert("message.type".to_owned(), kind.to_uppercase());
        }
        operator.admin.put_topic_at(&master.address, &config).await.map_err(|error| {
            let verb = if exists { "changed" } else { "created" };
            operator.tool.failed(format!("topic {name} was not {verb} at {}", master.name), &error)
        })?;
        let verb = if exists { "changed" } else { "created" };
        text += &format!("{verb} {name} at {}: {} queues\n", master.name, config.write_queue_nums);
    }
    Ok(text)
}

async fn delete(operator: &Operator, name: &str, yes: bool) -> Result<String, Failure> {
    let topics = all(operator).await?;
    let Some(brokers) = topics.get(name) else { return Err(unknown(name)) };
    confirm(&format!("delete topic {name} with all its messages"), yes)?;
    let mut masters = operator.masters(None).await?;
    masters.retain(|master| brokers.contains_key(&master.name));
    let deleted = operator.admin.delete_topic(name, &masters).await;
    deleted.map_err(|error| {
        operator.tool.failed(format!("topic {name} is not deleted everywhere"), &error)
    })?;
    Ok(format!("deleted {name}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_permissions_as_letters() {
        assert_eq!([6, 4, 2, 1].map(permissions), ["rw", "r", "w", "-"]);
    }
}
