//! `hotfire lag`: shows the lag of consumer groups. `hotfire group` and `hotfire top` reuse its
//! queries.

use std::collections::BTreeMap;

use clap::Args;
use hotfire_client::LagSum;
use protocol::body::{ConsumerConnection, MessageModel};
use serde_json::json;
use text::{grouped, utc};

use super::common::admin::AdminSession;
use super::common::args::NameServers;
use super::common::{pop_lag, retries};
use crate::failure::Failure;
use crate::term::table::table;

/// Arguments of `lag`.
#[derive(Debug, Args)]
pub(crate) struct LagArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Show only this consumer group
    #[arg(short, long)]
    pub(crate) group: Option<String>,
    /// Include consumer groups that have neither lag nor messages that await a retry
    #[arg(long)]
    pub(crate) all: bool,
    /// Print one JSON object per consumer group and topic
    #[arg(long)]
    pub(crate) json: bool,
}

/// The lag of a consumer group in one topic.
#[derive(Default)]
pub(super) struct TopicLag {
    pub(super) total: LagSum,
    /// True if any broker has reported a message that awaits a retry.
    has_retries: bool,
}

/// Prints the lag of consumer groups.
pub(crate) async fn run(args: LagArgs) -> Result<(), Failure> {
    let session = AdminSession::start(&args.servers)?;
    let result = lags(&session, &args).await;
    session.finish(result).await
}

async fn lags(session: &AdminSession, args: &LagArgs) -> Result<String, Failure> {
    let mut lags = match &args.group {
        Some(group) => group_progress(session, group).await?,
        None => progress(session).await?,
    };
    let has_offsets = !lags.is_empty();
    if let Some(group) = args.group.as_ref().filter(|_| !has_offsets && session.is_complete()) {
        // An account may be allowed to read the lag but not the consumers.
        let members = session.admin.members(group).await.ok().flatten();
        if members.as_ref().is_some_and(is_broadcast) {
            return Ok(if args.json { String::new() } else { broadcast_note(group) });
        }
        session.tool.require_group(group).await?;
    }
    let mut pop = pop_lag::fetch(session, args.group.as_deref()).await?;
    pop.lags.retain(|key, states| {
        let Some(lag) = lags.get_mut(key) else { return false };
        if pop.is_complete {
            // The later sample replaces the earlier sample, so that the states add up to the lag.
            lag.total.messages = states.total() as i64;
        }
        args.all || lag.total.messages > 0
    });
    let awaiting = retries::fetch(session, args.group.as_deref()).await?;
    for (group, topics) in &awaiting.groups {
        for topic in topics.keys() {
            lags.entry((group.clone(), topic.clone())).or_default().has_retries = true;
        }
    }
    let lags = behind(lags, args.all);
    if args.json {
        let line = |(key @ (group, topic), lag): &GroupLag| {
            json!({
                "group": group,
                "topic": topic,
                "lag": lag.total.messages,
                "awaitingRetry": awaiting.of_topic(group, topic),
                "consumedToMs": lag.total.newest_ms,
                "oldestConsumedToMs": lag.total.oldest_ms.filter(|ms| *ms > 0),
                "pop": pop.lags.get(key).filter(|_| pop.is_complete),
            })
            .to_string()
                + "\n"
        };
        return Ok(lags.iter().map(line).collect());
    }
    if lags.is_empty() {
        let note = if awaiting.is_complete { "" } else { retries::UNKNOWN };
        return Ok(match &args.group {
            _ if !session.is_complete() => String::new(),
            None => format!("no consumer group has lag\n{note}"),
            Some(group) if has_offsets => format!("{group} has no lag\n{note}"),
            Some(group) => format!("{group} has no committed offsets, so its lag is unknown\n"),
        });
    }
    let rows = lags.into_iter().map(|((group, topic), lag)| {
        let retries =
            awaiting.of_topic(&group, &topic).map_or_else(|| "unknown".to_owned(), grouped);
        [row(((group, topic), lag)), vec![retries]].concat()
    });
    let text = table(&["GROUP", "TOPIC", "LAG", "LAST CONSUMED", "AWAITING RETRY"], rows);
    Ok(text + &pop_lag::tables(&pop, args.group.is_some()))
}

/// Fetches the lag of every consumer group from the available masters, keyed by group and topic.
pub(super) async fn progress(
    session: &AdminSession,
) -> Result<BTreeMap<(String, String), TopicLag>, Failure> {
    let mut lags: BTreeMap<(String, String), TopicLag> = BTreeMap::new();
    for master in session.available_masters().await? {
        let response = session.admin.progress_at(&master.address).await;
        let Some(list) = session.or_skip(&master.name, response)? else { continue };
        for (group, topics) in list.consume_stats_list.iter().flatten() {
            for (queue, offsets) in topics.iter().flat_map(|stats| &stats.offset_table) {
                lags.entry((group.clone(), queue.topic.clone())).or_default().total.add(offsets);
            }
        }
    }
    Ok(lags)
}

/// Like [`progress`], but requests only the queues of `group`.
async fn group_progress(
    session: &AdminSession,
    group: &str,
) -> Result<BTreeMap<(String, String), TopicLag>, Failure> {
    let mut lags: BTreeMap<(String, String), TopicLag> = BTreeMap::new();
    for master in session.available_masters().await? {
        let response = session.admin.progress_of_at(&master.address, group, None).await;
        let Some(stats) = session.or_skip(&master.name, response)? else { continue };
        for (queue, offsets) in &stats.offset_table {
            lags.entry((group.to_owned(), queue.topic.clone())).or_default().total.add(offsets);
        }
    }
    Ok(lags)
}

/// Returns true if the connected consumers use broadcast consumption.
pub(super) fn is_broadcast(members: &ConsumerConnection) -> bool {
    members.message_model == MessageModel::Broadcasting
}

/// Returns the line that replaces the lag of a broadcast group.
pub(super) fn broadcast_note(group: &str) -> String {
    format!("the lag of {group} is unknown, because broadcast consumers keep their own offsets\n")
}

/// A (consumer group, topic) pair and its lag.
pub(super) type GroupLag = ((String, String), TopicLag);

/// Sorts by lag, largest first. Entries without lag or retries are dropped unless `all` is set.
pub(super) fn behind(lags: BTreeMap<(String, String), TopicLag>, all: bool) -> Vec<GroupLag> {
    let mut lags: Vec<_> = lags
        .into_iter()
        .filter(|(_, lag)| all || lag.total.messages > 0 || lag.has_retries)
        .collect();
    lags.sort_by_key(|(_, lag)| -lag.total.messages);
    lags
}

/// Formats a lag entry as a table row.
pub(super) fn row(((group, topic), lag): GroupLag) -> Vec<String> {
    vec![group, topic, count(lag.total.messages), time(lag.total.consumed_to_ms())]
}

/// Formats a message count or an offset, showing negative values as 0.
pub(super) fn count(number: i64) -> String {
    grouped(u64::try_from(number).unwrap_or(0))
}

/// Formats a Unix time in milliseconds, or `-` if the time is unknown.
pub(super) fn time(ms: i64) -> String {
    match u64::try_from(ms) {
        Ok(ms) if ms > 0 => utc(ms),
        _ => "-".to_owned(),
    }
}
