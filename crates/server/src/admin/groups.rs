//! `hotfire group`: lists, inspects and deletes consumer groups, and resets their offsets.

use std::collections::{BTreeMap, BTreeSet};

use hotfire_client::{Lag, Move, ResetTo};
use protocol::body::{ConsumeStats, OffsetWrapper};
use serde_json::json;

use super::{Operator, confirm};
use crate::cli::{GroupCommand, GroupListArgs, GroupResetArgs, GroupShowArgs, LagArgs};
use crate::failure::Failure;
use crate::members;
use crate::table::table;
use text::Position;
use text::{grouped, utc};

/// Runs a `group` subcommand.
pub(crate) async fn group(command: GroupCommand) -> Result<(), Failure> {
    let servers = match &command {
        GroupCommand::List(args) => &args.servers,
        GroupCommand::Show(args) => &args.servers,
        GroupCommand::Reset(args) => &args.servers,
        GroupCommand::Delete(args) => &args.servers,
        GroupCommand::Status(args) => &args.servers,
        GroupCommand::Transfer(args) => &args.servers,
        GroupCommand::Add(args) => &args.servers,
        GroupCommand::Remove(args) => &args.servers,
        GroupCommand::AcceptLoss(args) => &args.servers,
    };
    let operator = Operator::start(servers)?;
    let result = match &command {
        GroupCommand::List(args) => list(&operator, args).await,
        GroupCommand::Show(args) => show(&operator, args).await,
        GroupCommand::Reset(args) => reset(&operator, args).await,
        GroupCommand::Delete(args) => delete(&operator, &args.group, args.yes).await,
        GroupCommand::Status(args) => members::status(&operator.tool, args).await,
        GroupCommand::Transfer(args) => members::transfer(&operator.tool, args).await,
        GroupCommand::Add(args) => members::add(&operator.tool, args).await,
        GroupCommand::Remove(args) => members::remove(&operator.tool, args).await,
        GroupCommand::AcceptLoss(args) => {
            let plan = members::plan_loss(&operator.tool, args).await;
            match plan.and_then(|plan| confirm(&plan.what, args.yes).map(|()| plan)) {
                Ok(plan) => members::accept_loss(&operator.tool, args, &plan).await,
                Err(failure) => Err(failure),
            }
        }
    };
    operator.end(result).await
}

/// Prints the lag of consumer groups.
pub(crate) async fn lag(args: LagArgs) -> Result<(), Failure> {
    let operator = Operator::start(&args.servers)?;
    let result = lags(&operator, &args).await;
    operator.end(result).await
}

/// Fetches the lag of every consumer group from all masters, keyed by group and topic.
pub(super) async fn progress(
    operator: &Operator,
) -> Result<BTreeMap<(String, String), Lag>, Failure> {
    let mut lags: BTreeMap<(String, String), Lag> = BTreeMap::new();
    for master in operator.masters(None).await? {
        let asked = operator.admin.progress_at(&master.address).await;
        let list = asked.map_err(|error| {
            operator
                .tool
                .failed(format!("cannot tell how far groups are at {}", master.name), &error)
        })?;
        Lag::add_all(&mut lags, &list);
    }
    Ok(lags)
}

async fn list(operator: &Operator, args: &GroupListArgs) -> Result<String, Failure> {
    let mut groups: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for master in operator.masters(None).await? {
        let asked = operator.admin.groups_at(&master.address).await;
        let found = asked.map_err(|error| {
            operator.tool.failed(format!("cannot tell which groups {} has", master.name), &error)
        })?;
        for name in found.into_keys() {
            groups.entry(name).or_default().insert(master.name.clone());
        }
    }
    groups.retain(|name, _| args.all || !message::group::is_system(name));
    let lags = progress(operator).await?;
    let of = |name: &str| {
        let mine = lags.iter().filter(|((group, _), _)| group == name);
        let topics = mine.clone().map(|((_, topic), _)| topic.clone()).collect::<Vec<_>>();
        (mine.map(|(_, lag)| lag.messages).sum::<i64>(), topics)
    };
    if args.json {
        let line = |(name, brokers): (&String, &BTreeSet<String>)| {
            let (lag, topics) = of(name);
            json!({ "group": name, "lag": lag, "topics": topics, "brokers": brokers }).to_string()
                + "\n"
        };
        return Ok(groups.iter().map(line).collect());
    }
    let rows = groups.keys().map(|name| {
        let (lag, topics) = of(name);
        let topics = topics.into_iter().filter(|topic| !message::topic::is_retry(topic));
        let topics = topics.collect::<Vec<_>>().join(", ");
        vec![name.clone(), count(lag), if topics.is_empty() { "-".to_owned() } else { topics }]
    });
    Ok(table(&["GROUP", "LAG", "TOPICS"], rows))
}

fn count(number: i64) -> String {
    grouped(u64::try_from(number).unwrap_or(0))
}

fn time(ms: i64) -> String {
    match u64::try_from(ms) {
        Ok(ms) if ms > 0 => utc(ms),
        _ => "-".to_owned(),
    }
}

async fn show(operator: &Operator, args: &GroupShowArgs) -> Result<String, Failure> {
    let name = &args.group;
    let failed = |error| operator.tool.failed(format!("cannot tell about group {name}"), &error);
    let stats = operator.admin.progress(name, None).await.map_err(failed)?;
    let members = operator.admin.members(name).await.map_err(failed)?;
    let members = members.map(|members| members.connection_set).unwrap_or_default();
    if stats.offset_table.is_empty() && members.is_empty() {
        return Err(Failure::new(format!("group {name} has consumed nothing and has no member"))
            .remedy("see which groups there are: hotfire group list"));
    }
    if args.json {
        let queues: Vec<_> = stats
            .offset_table
            .iter()
            .map(|(queue, offsets)| {
                json!({
                    "topic": queue.topic,
                    "broker": queue.broker_name,
                    "queue": queue.queue_id,
                    "committed": offsets.consumer_offset,
                    "end": offsets.broker_offset,
                    "consumedToMs": offsets.last_timestamp,
                })
            })
            .collect();
        let members: Vec<_> = members
            .iter()
            .map(|member| {
                json!({
                    "client": member.client_id,
                    "address": member.client_addr,
                    "language": member.language,
                })
            })
            .collect();
        let lag = stats.total_diff();
        return Ok(json!({ "group": name, "lag": lag, "queues": queues, "members": members })
            .to_string()
            + "\n");
    }
    let rows = rows(&stats);
    let mut text =
        table(&["TOPIC", "BROKER:QUEUE", "LAG", "COMMITTED", "END", "CONSUMED TO"], rows);
    text += "\n";
    let members = members.into_iter().map(|it| vec![it.client_id, it.client_addr, it.language]);
    text += &table(&["MEMBER", "ADDRESS", "LANGUAGE"], members);
    Ok(text)
}

fn rows(stats: &ConsumeStats) -> Vec<Vec<String>> {
    let row = |(queue, offsets): (&message::MessageQueue, &OffsetWrapper)| {
        vec![
            queue.topic.clone(),
            format!("{}:{}", queue.broker_name, queue.queue_id),
            count(offsets.broker_offset - offsets.consumer_offset),
            count(offsets.consumer_offset),
            count(offsets.broker_offset),
            time(offsets.last_timestamp),
        ]
    };
    stats.offset_table.iter().map(row).collect()
}

async fn lags(operator: &Operator, args: &LagArgs) -> Result<String, Failure> {
    let mut lags = behind(progress(operator).await?, args.all);
    lags.retain(|((group, _), _)| args.group.as_ref().is_none_or(|wanted| wanted == group));
    if args.json {
        let line = |((group, topic), lag): &((String, String), Lag)| {
            json!({
                "group": group,
                "topic": topic,
                "lag": lag.messages,
                "consumedToMs": lag.consumed_to_ms,
            })
            .to_string()
                + "\n"
        };
        return Ok(lags.iter().map(line).collect());
    }
    if lags.is_empty() {
        return Ok("no group is behind\n".to_owned());
    }
    Ok(table(&["GROUP", "TOPIC", "LAG", "CONSUMED TO"], lags.into_iter().map(row)))
}

/// A (consumer group, topic) pair and its lag.
pub(super) type GroupLag = ((String, String), Lag);

/// Sorts by lag, largest first. Entries without lag are dropped unless `all` is set.
pub(super) fn behind(lags: BTreeMap<(String, String), Lag>, all: bool) -> Vec<GroupLag> {
    let mut lags: Vec<_> = lags.into_iter().filter(|(_, lag)| all || lag.messages > 0).collect();
    lags.sort_by_key(|(_, lag)| -lag.messages);
    lags
}

/// Formats a lag entry as a table row.
pub(super) fn row(((group, topic), lag): GroupLag) -> Vec<String> {
    vec![group, topic, count(lag.messages), time(lag.consumed_to_ms)]
}

async fn reset(operator: &Operator, args: &GroupResetArgs) -> Result<String, Failure> {
    let (group, topic) = (&args.group, &args.topic);
    let to = match args.to {
        Position::First => ResetTo::First,
        Position::Last => ResetTo::Last,
        Position::Time(ms) => ResetTo::Time(ms),
    };
    let failed = |error| operator.tool.failed(format!("group {group} was not moved"), &error);
    let moves = operator.admin.plan_reset(group, topic, to).await.map_err(failed)?;
    if moves.is_empty() {
        return Err(Failure::new(format!("there is no topic {topic}"))
            .remedy("see which there are: hotfire topic list"));
    }
    let mut text = if args.json { lines(&moves) } else { plan(&moves) };
    if args.dry_run {
        return Ok(text);
    }
    let has_members = operator.admin.reset(group, topic, to, &moves).await.map_err(failed)?;
    if !args.json {
        text += match has_members {
            true => "moved; its members are told and go on there within some 10 s\n",
            false => "moved\n",
        };
    }
    Ok(text)
}

/// Formats the planned offset changes as a table.
fn plan(moves: &[Move]) -> String {
    let rows = moves.iter().map(|it| {
        let queue = format!("{}:{}", it.queue.broker_name, it.queue.queue_id);
        let from = it.from.map_or("-".to_owned(), count);
        let step = it.to - it.from.unwrap_or(0);
        let what = match step {
            0 => "nothing changes".to_owned(),
            skipped if skipped > 0 => format!("skips {}", count(skipped)),
            again => format!("consumes {} again", count(-again)),
        };
        vec![queue, from, count(it.to), what]
    });
    table(&["BROKER:QUEUE", "COMMITTED", "NEXT", "WHAT IT MEANS"], rows)
}

fn lines(moves: &[Move]) -> String {
    let line = |it: &Move| {
        json!({
            "broker": it.queue.broker_name,
            "queue": it.queue.queue_id,
            "committed": it.from,
            "next": it.to,
        })
        .to_string()
            + "\n"
    };
    moves.iter().map(line).collect()
}

async fn delete(operator: &Operator, name: &str, yes: bool) -> Result<String, Failure> {
    confirm(&format!("delete group {name} and forget how far it is"), yes)?;
    for master in operator.masters(None).await? {
        let deleted = operator.admin.delete_group_at(&master.address, name).await;
        deleted.map_err(|error| {
            operator.tool.failed(format!("group {name} is not deleted at {}", master.name), &error)
        })?;
    }
    Ok(format!("deleted {name}\n"))
}

#[cfg(test)]
mod tests {
    use message::MessageQueue;

    use super::*;

    #[test]
    fn reset_plan_describes_each_offset_change() {
        let at =
            |queue_id, from, to| Move { queue: MessageQueue::new("T", "b", queue_id), from, to };
        let text = plan(&[at(0, Some(5), 2), at(1, Some(5), 9), at(2, None, 0)]);
        let wanted = "BROKER:QUEUE  COMMITTED  NEXT  WHAT IT MEANS\n\
                      b:0           5          2     consumes 3 again\n\
                      b:1           5          9     skips 4\n\
                      b:2           -          0     nothing changes\n";
        assert_eq!(text, wanted);
    }
}
