//! Queries about topic offsets and consumer progress: GET_TOPIC_STATS_INFO (202), GET_CONSUME_STATS
//! (208), QUERY_CONSUME_TIME_SPAN (303), QUERY_CORRECTION_OFFSET (308) and GET_BROKER_CONSUME_STATS
//! (317).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use message::MessageQueue;
use protocol::RemotingCommand;
use protocol::body::DeadLetterMarks;
use protocol::body::{
    ConsumeStats, ConsumeStatsList, Diagnosis, GroupDiagnosis, OffsetWrapper,
    QueryConsumeTimeSpanBody, QueryCorrectionOffsetBody, QueueTimeSpan, RetryCounts, TopicConfig,
    TopicOffset, TopicStatsTable,
};
use protocol::header::{
    GetConsumeStatsInBrokerRequestHeader, GetConsumeStatsRequestHeader,
    QueryConsumeTimeSpanRequestHeader, QueryCorrectionOffsetRequestHeader, TopicRequestHeader,
};
use runtime::sync::yield_now;
use state::queue_key;
use store::QueueHandle;

use crate::base::{HandlerResult, Refusal, success};
use crate::handlers::authorize::{Grant, sender};
use crate::handlers::context::Context;
use crate::handlers::write_names::{Treatment, treatment_of};
use crate::log::history::History;
use crate::services::consume::positions;
use crate::services::diagnosis::service::denial_of;

/// How long one request waits for the store times of tiered messages, which are otherwise unknown.
pub(crate) const TIERED_TIMES_WAIT_MAX: Duration = Duration::from_secs(1);

/// Returns the offset range and last update time of each queue of a topic.
pub(crate) async fn topic(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let header: TopicRequestHeader = request.header()?;
    let config = cx.tables.known_topic(&header.topic)?;
    let (mut stats, history) =
        (TopicStatsTable::default(), cx.history().within(TIERED_TIMES_WAIT_MAX));
    for id in 0..config.write_queue_nums.max(config.read_queue_nums) {
        let mut offset = TopicOffset::default();
        if let Some(queue) = cx.store.find_queue(&header.topic, id) {
            let max = queue.max_offset();
            offset.min_offset = history.first_offset(&queue) as i64;
            offset.max_offset = max.0 as i64;
            if request.ext_fields.get(DeadLetterMarks::FIELD).is_some() {
                let marks = cx.state().dead_letters.of(&header.topic, id);
                offset.min_offset += marks.count_deleted(offset.min_offset as u64..max.0) as i64;
            }
            offset.last_update_timestamp =
                stored_before(history, &queue, max.0).await?.unwrap_or(0);
        }
        stats.offset_table.insert(MessageQueue::new(&header.topic, &cx.name, id), offset);
    }
    Ok(success(request).with_body(stats.encode()).into())
}

/// Returns the progress of one group.
pub(crate) async fn group(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let header: GetConsumeStatsRequestHeader = request.header()?;
    let group = &header.consumer_group;
    if request.ext_fields.get(Diagnosis::FOLLOWER_FIELD).is_some() {
        return diagnosed(request, vec![denial_of(&cx.pulls, group)]);
    }
    if request.ext_fields.get(Diagnosis::FIELD).is_some() {
        let diagnosis = cx.diagnoses.of_group(&cx.pulls, &cx.leader()?.pops, group).await;
        return diagnosed(request, vec![diagnosis]);
    }
    if request.ext_fields.get(RetryCounts::FIELD).is_some() {
        return retry_counts(cx, request, Some(group)).await;
    }
    let mut topics = match header.topic.filter(|topic| !topic.trim().is_empty()) {
        Some(topic) => vec![topic],
        None => cx.state().offsets.topics_of(group),
    };
    // RocketMQ 5 tools can select several topics.
    if let Some(list) = request.ext_fields.get("topicList").filter(|list| !list.trim().is_empty()) {
        let listed: BTreeSet<&str> = list.split(';').collect();
        topics.retain(|topic| listed.contains(topic.as_str()));
    }
    let (mut all, history) = (ConsumeStats::default(), cx.history().within(TIERED_TIMES_WAIT_MAX));
    for topic in topics {
        let Some(config) = consumed(cx, group, &topic) else { continue };
        let stats = progress(cx, history, group, &topic, config.read_queue_nums).await?;
        all.consume_tps += stats.consume_tps;
        all.offset_table.extend(stats.offset_table);
    }
    if !cx.is_leader() && cx.has_write_names() && treatment_of(request) == Treatment::WithoutRate {
        all.consume_tps = 0.0;
    }
    Ok(success(request).with_body(all.encode()).into())
}

async fn retry_counts(
    cx: &Context,
    request: &RemotingCommand,
    group: Option<&str>,
) -> HandlerResult {
    let counts = cx.diagnoses.retries.count(&cx.leader()?.pops, group).await;
    let mut response = success(request).with_body(counts.encode());
    response.ext_fields.insert(RetryCounts::FIELD, "true");
    Ok(response.into())
}

fn diagnosed(request: &RemotingCommand, groups: Vec<GroupDiagnosis>) -> HandlerResult {
    let mut body = Diagnosis::default();
    body.groups = groups;
    let mut response = success(request).with_body(body.encode());
    response.ext_fields.insert(Diagnosis::FIELD, "true");
    Ok(response.into())
}

/// Returns the progress of all groups, or the diagnoses that the sender may see.
pub(crate) async fn all_groups(
    cx: &Context,
    request: &RemotingCommand,
    grant: Option<&Grant<'_>>,
) -> HandlerResult {
    if request.ext_fields.get(Diagnosis::FIELD).is_some() {
        let mut groups = cx.diagnoses.of_all(&cx.pulls).await;
        if let Some(caller) = sender(grant, request)? {
            groups.retain(|diagnosis| caller.may_list_findings(&diagnosis.group));
        }
        return diagnosed(request, groups);
    }
    if request.ext_fields.get(RetryCounts::FIELD).is_some() {
        return retry_counts(cx, request, None).await;
    }
    let header: GetConsumeStatsInBrokerRequestHeader = request.header()?;
    let address = cx.advertised.get().map(ToString::to_string).unwrap_or_default();
    let mut all = ConsumeStatsList { broker_addr: address, ..ConsumeStatsList::default() };
    let mut topics = cx.state().offsets.topics_by_group();
    let history = cx.history().within(TIERED_TIMES_WAIT_MAX);
    for group in cx.state().groups.names() {
        let mut by_topic = Vec::new();
        for topic in topics.remove(&group).unwrap_or_default() {
            let Some(config) = consumed(cx, &group, &topic) else { continue };
            if header.is_order && !config.order {
                continue;
            }
            let stats = progress(cx, history, &group, &topic, config.read_queue_nums).await?;
            all.total_diff += stats.total_diff();
            by_topic.push(stats);
        }
        all.consume_stats_list.push([(group, by_topic)].into());
        // There may be thousands of groups, so let other tasks on this thread run.
        yield_now().await;
    }
    Ok(success(request).with_body(all.encode()).into())
}

/// Returns the time range of each queue of a topic, and the group's position within that range.
pub(crate) async fn time_span(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let header: QueryConsumeTimeSpanRequestHeader = request.header()?;
    let config = cx.tables.known_topic(&header.topic)?;
    let now_ms = cx.clock.now_ms() as i64;
    let (mut body, history) =
        (QueryConsumeTimeSpanBody::default(), cx.history().within(TIERED_TIMES_WAIT_MAX));
    for id in 0..config.read_queue_nums {
        let message_queue = MessageQueue::new(&header.topic, &cx.name, id);
        let unknown = QueueTimeSpan {
            min_time_stamp: -1,
            max_time_stamp: -1,
            consume_time_stamp: -1,
            delay_time: 0,
            message_queue,
        };
        let Some(queue) = cx.store.find_queue(&header.topic, id) else {
            body.consume_time_span_set.push(unknown);
            continue;
        };
        let next = unconsumed(cx, &header.group, &header.topic, id).start;
        let max = queue.max_offset().0;
        let first = match history.starts_in_tier(&queue).await {
            true => history.store_time_if_available(&queue, history.first_offset(&queue)).await?,
            false => cx.store.earliest_time(&queue).await?,
        };
        let min_time_stamp = first.map_or(-1, |time| time as i64);
        let consumed = match next > history.first_offset(&queue) {
            true => stored_before(history, &queue, next).await?,
            false => Some(min_time_stamp),
        };
        let waiting =
            if next < max { stored_before(history, &queue, next + 1).await? } else { None };
        body.consume_time_span_set.push(QueueTimeSpan {
            min_time_stamp,
            max_time_stamp: stored_before(history, &queue, max).await?.unwrap_or(-1),
            consume_time_stamp: consumed.unwrap_or(-1),
            delay_time: waiting.map_or(0, |since| (now_ms - since).max(0)),
            ..unknown
        });
    }
    Ok(success(request).with_body(body.encode()).into())
}

/// Returns the lowest committed offset of any group for each queue of a topic, or `i64::MAX` where
/// the comparison group's offset is even lower.
pub(crate) fn correction(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let header: QueryCorrectionOffsetRequestHeader = request.header()?;
    let left_out: std::collections::BTreeSet<&str> =
        header.filter_groups.as_deref().unwrap_or("").split(',').map(str::trim).collect();
    let offsets = &cx.state().offsets;
    let mut least: BTreeMap<i32, i64> = BTreeMap::new();
    for group in offsets.groups_of(&header.topic) {
        if left_out.contains(group.as_str()) {
            continue;
        }
        for (queue, offset) in offsets.of(&header.topic, &group) {
            let known = least.entry(queue).or_insert(i64::MAX);
            *known = offset.min(*known);
        }
    }
    for (queue, offset) in offsets.of(&header.topic, &header.compare_group) {
        let known = least.entry(queue).or_insert(i64::MAX);
        if *known > offset {
            *known = i64::MAX;
        }
    }
    let body = QueryCorrectionOffsetBody { correction_offsets: least };
    Ok(success(request).with_body(body.encode()).into())
}

/// Returns the topic's configuration, unless the topic does not exist or the group has unsubscribed
/// from it.
pub(crate) fn consumed(cx: &Context, group: &str, topic: &str) -> Option<Arc<TopicConfig>> {
    let config = cx.tables.topic(topic)?;
    // POP consumers receive their retries without subscribing to a retry topic.
    let is_own_retry = topic.strip_prefix(message::topic::RETRY_PREFIX) == Some(group)
        || message::topic::pop_retry_origin(topic, group).is_some();
    (is_own_retry || !cx.clients.consumers().has_unsubscribed(group, topic)).then_some(config)
}

/// Returns a group's progress in the first `queues` queues of a topic.
async fn progress(
    cx: &Context,
    history: History<'_>,
    group: &str,
    topic: &str,
    queues: u32,
) -> Result<ConsumeStats, Refusal> {
    let now = cx.clock.monotonic();
    let consume_tps = cx.statistics.lock().delivered_tps(group, topic, now);
    let mut stats = ConsumeStats { consume_tps, ..ConsumeStats::default() };
    // Broadcast consumers keep their own offsets, so the broker knows no lag.
    if cx.clients.consumers().is_broadcasting(group) {
        return Ok(stats);
    }
    for id in 0..queues {
        let consumer_offset = unconsumed(cx, group, topic, id).start;
        let mut offset =
            OffsetWrapper { consumer_offset: consumer_offset as i64, ..OffsetWrapper::default() };
        if let Some(queue) = cx.store.find_queue(topic, id) {
            offset.broker_offset = queue.max_offset().0 as i64;
            let last = stored_before(history, &queue, consumer_offset).await?;
            offset.last_timestamp = last.unwrap_or(0);
        }
        if let Some(state) = cx.state().offsets.pop_state(topic, group, id) {
            // Tools compute the lag from this offset, so it includes the acknowledged messages
            // after the oldest unacknowledged message.
            offset.consumer_offset += state.done_from(consumer_offset) as i64;
        }
        let pulled =
            positions::pulled(&cx.machine, &queue_key(topic, group, id as i32)).unwrap_or(0);
        offset.pull_offset = pulled.min(offset.broker_offset).max(offset.consumer_offset);
        stats.offset_table.insert(MessageQueue::new(topic, &cx.name, id), offset);
    }
    Ok(stats)
}

/// Returns the offsets from a group's committed offset to the end of the queue. The range excludes
/// the messages that retention has deleted, because they are not lag.
pub(crate) fn unconsumed(cx: &Context, group: &str, topic: &str, queue_id: u32) -> Range<u64> {
    let offset = cx.machine.offset(topic, group, i32::try_from(queue_id).unwrap_or(i32::MAX));
    let committed = offset.and_then(|offset| u64::try_from(offset).ok()).unwrap_or(0);
    let queue = cx.store.find_queue(topic, queue_id);
    let (first, end) =
        queue.map_or((0, 0), |it| (cx.history().first_offset(&it), it.max_offset().0));
    committed.max(first)..end
}

/// Returns the store time of the message before `offset`, if that message still exists.
async fn stored_before(
    history: History<'_>,
    queue: &QueueHandle,
    offset: u64,
) -> Result<Option<i64>, Refusal> {
    let Some(before) = offset.checked_sub(1) else { return Ok(None) };
    let time = history.store_time_if_available(queue, before).await?;
    Ok(time.map(|time| time as i64))
}
