//! `hotfire group reset`: moves a consumer group's offsets in a topic or in one queue.

use std::collections::BTreeSet;

use clap::Args;
use hotfire_client::plan::{Change, Plan};
use hotfire_client::{Move, ResetTo};
use protocol::body::{SubscriptionGroupConfig, TopicStatsTable};
use serde_json::json;
use text::{Position, utc};

use crate::cmd::common::admin::AdminSession;
use crate::cmd::common::args::NameServers;
use crate::cmd::common::diagnosis::{group_not_found, topic_not_found};
use crate::cmd::common::queue::{self, label};
use crate::cmd::lag::count;
use crate::failure::Failure;
use crate::term::output;
use crate::term::table::table;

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
    /// Reset to this position: first, last or now (skip all stored messages), a time ago (15m,
    /// 1h30m, 2d), or a timestamp (2026-12-17T09:00:00+08:00)
    #[arg(long, value_name = "first|last|now|TIME", required_unless_present = "offset")]
    pub(crate) to: Option<Position>,
    /// Reset only this queue: a queue ID, or BROKER:ID if several brokers host the topic
    #[arg(long, value_name = "QUEUE")]
    pub(crate) queue: Option<String>,
    /// Reset the selected queue so that the message at this offset is consumed next
    #[arg(long, requires = "queue", conflicts_with = "to")]
    pub(crate) offset: Option<u64>,
    /// Create the consumer group if it does not exist
    #[arg(long)]
    pub(crate) create: bool,
    /// Show the new offsets without applying them
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Print one JSON object per queue
    #[arg(long)]
    pub(crate) json: bool,
}

/// Formats the planned offset changes, and applies them unless this is a dry run.
pub(super) async fn run(session: &AdminSession, args: &GroupResetArgs) -> Result<String, Failure> {
    let (group, topic) = (&args.group, &args.topic);
    let to = match args.to {
        Some(Position::First) | None => ResetTo::First,
        Some(Position::Last) => ResetTo::Last,
        Some(Position::Time(ms)) => ResetTo::Time(ms),
    };
    let failed =
        |error| session.tool.failed(format!("failed to reset the offsets of {group}"), &error);
    let broker = args.queue.as_deref().and_then(|it| Some(it.rsplit_once(':')?.0));
    let masters = session.reachable_masters(broker.filter(|_| !args.create)).await?;
    let admin = session.admin.limited_to(masters.clone());
    let exists = admin.group_exists(group).await.map_err(failed)?;
    if !exists && !args.create {
        return Err(group_not_found(group).remedy(
            "list the consumer groups with `hotfire group list`, or pass --create for a new group",
        ));
    }
    let mut moves = admin.plan_reset(group, topic, to).await.map_err(failed)?;
    if moves.is_empty() {
        return Err(topic_not_found(topic));
    }
    let ranges = admin.topic_stats(topic).await.map_err(failed)?;
    if let Some(wanted) = &args.queue {
        let selected = queue::select(topic, moves.iter().map(|it| &it.queue), wanted)?;
        moves.retain(|it| it.queue == selected);
        if let Some(offset) = args.offset {
            let range = ranges.offset_table.get(&selected).ok_or_else(|| topic_not_found(topic))?;
            let range = range.min_offset.unsigned_abs()..=range.max_offset.unsigned_abs();
            queue::check_offset(&selected, offset, range)?;
            moves[0].to = offset.cast_signed();
        }
    }
    if let ResetTo::Time(ms) = to {
        output::status(&format!("the target time is {}", utc(ms)));
    }
    let skipped: i64 = moves.iter().map(|planned| planned.distance(&ranges).max(0)).sum();
    if skipped > 0 {
        let noun = if skipped == 1 { "message" } else { "messages" };
        output::warn(&format!("the reset makes {group} skip {} {noun}", count(skipped)));
    }
    let mut text = match args.json {
        true => lines(&moves),
        false => plan(&moves, &ranges),
    };
    if args.dry_run {
        output::write(text.as_bytes())?;
        output::status("dry run: nothing was changed");
        return Ok(String::new());
    }
    let mut planned = Plan::default();
    if !exists {
        let config = SubscriptionGroupConfig { group_name: group.clone(), ..Default::default() };
        for master in &masters {
            planned.push(
                master,
                group,
                Change::Group { before: None, after: Some(config.clone()) },
            );
        }
    }
    planned.push_reset(&masters, group, args.queue.is_none().then_some(to), &moves);
    let report = planned.assume_authorized(&admin).execute(false, |_| {}).await;
    let mut is_reset = false;
    let mut reported = BTreeSet::new();
    for (step, result) in planned.steps.iter().zip(&report.results) {
        is_reset |= result.is_ok() && matches!(step.change, Change::Reset { .. });
        if let Err(error) = result
            && reported.insert(&step.target)
        {
            let what = format!("failed to reset the offsets of {group} on {}", step.target.name);
            session.or_miss::<()>(Err(session.tool.failed(what, error)));
        }
    }
    if !is_reset {
        return Ok(String::new());
    }
    if !args.json {
        text += match report.has_notified_consumers {
            true => "offsets reset; connected consumers resume at the new offsets in about 10 s\n",
            false => "offsets reset\n",
        };
    }
    Ok(text)
}

/// Formats the planned offset changes as a table.
fn plan(moves: &[Move], ranges: &TopicStatsTable) -> String {
    let rows = moves.iter().map(|it| {
        let from = it.from.map_or("-".to_owned(), count);
        let step = it.distance(ranges);
        let what = match step {
            0 if it.from.is_none() => "starts at the first message".to_owned(),
            0 => "no change".to_owned(),
            skipped if skipped > 0 => format!("skips {}", count(skipped)),
            again => format!("redelivers {}", count(-again)),
        };
        vec![label(&it.queue), from, count(it.to), what]
    });
    table(&["BROKER:QUEUE", "COMMITTED", "NEXT", "EFFECT"], rows)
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

#[cfg(test)]
mod tests {
    use message::MessageQueue;

    use super::*;

    #[test]
    fn reset_plan_describes_each_offset_change() {
        let at =
            |queue_id, from, to| Move { queue: MessageQueue::new("T", "b", queue_id), from, to };
        let text =
            plan(&[at(0, Some(5), 2), at(1, Some(5), 9), at(2, None, 0)], &Default::default());
        let wanted = "BROKER:QUEUE  COMMITTED  NEXT  EFFECT\n\
                      b:0           5          2     redelivers 3\n\
                      b:1           5          9     skips 4\n\
                      b:2           -          0     starts at the first message\n";
        assert_eq!(text, wanted);
    }
}
