//! The part of GET_POP_HISTORY (330031) that reports how a group's filters and its POP retry topic
//! affect one message.
//!
//! A client cannot search that topic itself, because its name may also denote another group, and a rule
//! for the group does not cover it. The response has no message content.

use message::record::View;
use message::{PhysicalOffset, property, topic};
use protocol::body::{PopEvent, PopHistory};
use serde::Serialize;
use state::queue_key;
use store::QueryRequest;

use crate::base::Refusal;
use crate::base::properties::text_of;
use crate::handlers::context::Context;
use crate::handlers::progress::unconsumed;
use crate::handlers::query::BUCKET_WAIT_MAX;
use crate::log::resets::Skip;
use crate::services::consume::deferral_log::ReadQueue;
use crate::services::consume::filtered_read::{matches, records};
use crate::services::pop::backlog;
use crate::services::pop::service::GroupQueue;
use crate::services::queues::visible_message;
use crate::services::retry::TRANSFERRED;

/// The request field with the message's log offset. It adds `routing` to the response.
pub(super) const LOG_OFFSET: &str = "hotfireLogOffset";

/// The maximum number of records in one page of the search.
const RECORDS_MAX: usize = 64;

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Routing {
    /// The numbers of a mixed group's filters that accept and reject the message.
    accepting: usize,
    rejecting: usize,
    /// True if the message will be transferred when its filter returns.
    is_deferred: bool,
    retries: Vec<Retry>,
}

/// A record of the message in the POP retry topic.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Retry {
    log_offset: u64,
    queue_offset: u64,
    stored_ms: u64,
    failures: u32,
    is_transferred: bool,
    history: PopHistory,
}

/// An offset reset that has skipped the message, or may have.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Reset {
    /// The time of the reset, or `None` if its effect is unknown.
    at_ms: Option<u64>,
    /// The POP events of the message before the reset.
    events: Vec<PopEvent>,
}

/// Returns the reset that concerns the message with this queue offset and log offset.
pub(super) fn reset_of(
    cx: &Context,
    queue: &GroupQueue<'_>,
    offset: u64,
    position: u64,
) -> Option<Reset> {
    let key = queue_key(queue.topic, queue.group, queue.queue_id as i32);
    let skip = cx.machine.resets.lock().skip_of(&key, offset, position)?;
    let Skip::At { time_ms, pop_generation } = skip else {
        return Some(Reset { at_ms: None, events: Vec::new() });
    };
    let popped = cx.as_leader().zip(pop_generation);
    let events =
        popped.map(|(leader, generation)| leader.pops.history.events_of(generation, offset));
    Some(Reset { at_ms: Some(time_ms), events: events.unwrap_or_default() })
}

/// Returns the state and the recent deliveries of the message at `offset`.
pub(super) async fn history_of(
    cx: &Context,
    queue: &GroupQueue<'_>,
    offset: u64,
) -> Result<PopHistory, Refusal> {
    // Any replica can report that the group does not pop, so pull groups do not need the leader.
    if !cx.state().offsets.has_popped(queue.topic, queue.group) {
        return Ok(PopHistory::default());
    }
    let first = unconsumed(cx, queue.group, queue.topic, queue.queue_id).start;
    let pops = &cx.leader()?.pops;
    Ok(backlog::describe(pops, queue, first, offset).await)
}

/// Returns the routing of the message at `position`. An ordinary group needs no read.
pub(super) async fn describe(
    cx: &Context,
    queue: &GroupQueue<'_>,
    position: PhysicalOffset,
) -> Result<Routing, Refusal> {
    let connected = cx.pulls.filters.connected(queue.group, queue.topic, 1);
    let stored = cx.pulls.filters.stored(queue.group, queue.topic);
    let mut filters = stored.map_or_else(Vec::new, |set| set.filters.to_vec());
    if !filters.is_empty() || connected.len() > 1 {
        filters.extend(connected.into_iter().map(|(filter, _)| filter));
    }
    let source = topic::pop_retry(queue.group, queue.topic);
    let has_retries = cx.tables.topic(&source).is_some()
        && (!cx.tables.is_retry_topic_of_a_group(&source)
            || cx.machine.offset(&source, queue.group, 0).is_some());
    if filters.is_empty() && !has_retries {
        return Ok(Routing::default());
    }
    let missing = || Refusal::system(format!("{} has no message at {position}", queue.topic));
    let record = visible_message(cx, position).await?.ok_or_else(missing)?;
    // Only the topic in the request is authorized.
    let view = View::parse(&record).ok().filter(|view| view.topic == queue.topic);
    let view = view.ok_or_else(missing)?;
    let accepting = filters.iter().filter(|filter| matches(filter, &view)).count();
    // A range ends after its transfers, so it must be read first.
    let is_deferred = is_deferred(cx, queue.group, &view);
    let retries =
        if has_retries { find_retries(cx, queue.group, &source, &view).await? } else { Vec::new() };
    Ok(Routing { accepting, rejecting: filters.len() - accepting, is_deferred, retries })
}

fn is_deferred(cx: &Context, group: &str, view: &View<'_>) -> bool {
    let Ok(leader) = cx.leader() else { return false };
    let pops = &leader.pops;
    if !pops.is_ready() {
        return false;
    }
    let queue =
        ReadQueue { group: group.to_owned(), topic: view.topic.to_owned(), id: view.queue_id };
    let ranges = pops.filters.deferrals.of(&pops.log, &queue);
    ranges.iter().any(|range| !range.is_skipped && range.contains(view))
}

/// Returns the newest records of `original` in the group's POP retry topic `source`.
async fn find_retries(
    cx: &Context,
    group: &str,
    source: &str,
    original: &View<'_>,
) -> Result<Vec<Retry>, Refusal> {
    let Some(key) = text_of(original, property::UNIQ_KEY) else { return Ok(Vec::new()) };
    let end_ms = i64::MAX as u64;
    let query = QueryRequest { topic: source, key, count_max: RECORDS_MAX, begin_ms: 0, end_ms };
    let accepts = |view: &View<'_>| {
        view.physical_offset > original.physical_offset
            && text_of(view, property::UNIQ_KEY) == Some(key)
            && text_of(view, property::RETRY_TOPIC) == Some(original.topic)
    };
    let history = cx.history().within(BUCKET_WAIT_MAX);
    let mut runs = Vec::new();
    let mut before = None;
    loop {
        let (found, next) = history.query(&query, &accepts, false, before).await?;
        if found.cut_short && found.messages.is_empty() && next.is_none() && runs.is_empty() {
            return Err(Refusal::system("too many index entries match the message's ID"));
        }
        runs.extend(found.messages);
        before = next.filter(|next| *next > original.physical_offset.0);
        if before.is_none() || runs.len() >= RECORDS_MAX {
            break;
        }
    }
    if !runs.is_empty() && cx.tables.is_retry_topic_of_a_group(source) {
        return Err(Refusal::system(format!("another group also uses the retry topic {source}")));
    }
    let queue = GroupQueue { topic: source, group, queue_id: 0 };
    let mut retries = Vec::new();
    for (view, _) in &records(&runs) {
        let history = history_of(cx, &queue, view.queue_offset.0).await?;
        retries.push(Retry {
            log_offset: view.physical_offset.0,
            queue_offset: view.queue_offset.0,
            stored_ms: view.store_timestamp,
            failures: view.reconsume_times,
            is_transferred: view.property(TRANSFERRED).is_some(),
            history,
        });
    }
    Ok(retries)
}
