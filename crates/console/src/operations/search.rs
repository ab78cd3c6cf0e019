//! Message search with paging, and the live tail.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hotfire_client::lookup::{Search, Term};
use message::MessageQueue;
use serde::Serialize;
use text::Position;

use super::common::timestamp;
use super::message_info::MessageInfo;
use super::scan::{
    CONCURRENT_READS_MAX, Criteria, QueueScan, SEARCHED_BODY_LEN_MAX, Scanned, StopReason, scan,
};
use super::{lookup, topics};
use crate::cluster::{PAGE_TIMEOUT, Topic, TopicKind};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::fields::{invalid, link};
use crate::format;
use crate::locale::Text;

/// The default number of messages on a page.
const LIMIT_DEFAULT: u32 = 50;
/// The maximum number of messages on a page.
const LIMIT_MAX: u32 = 200;
/// The maximum number of non-empty queues that one search reads.
const QUEUES_MAX: usize = 512;
/// The number of topics that the search form offers before the visitor types.
const OFFERED_TOPICS_MAX: usize = 50;

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SearchResult {
    pub(crate) warnings: Vec<Text>,
    pub(crate) items: Vec<MessageInfo>,
    pub(crate) newest_first: bool,
    /// The number of examined messages.
    pub(crate) scanned: u64,
    /// The store time of the last examined message.
    pub(crate) reached_ms: Option<u64>,
    pub(crate) stopped: StopReason,
    /// The time range, with relative times replaced by absolute times.
    pub(crate) from_ms: Option<u64>,
    pub(crate) to_ms: Option<u64>,
    /// The cursor for the following page, or for the next poll of a live tail.
    pub(crate) next: Option<String>,
    /// The cursor for the preceding page, which must be passed with `back=true`.
    pub(crate) previous: Option<String>,
    /// The number of new messages that a live tail did not examine.
    pub(crate) skipped: u64,
    /// The topics for the search form, most recently written first.
    #[serde(skip)]
    pub(crate) topics: Vec<String>,
    /// The non-empty queues for the search form, as `BROKER:ID`.
    #[serde(skip)]
    pub(crate) queues: Vec<String>,
}

impl SearchResult {
    /// Returns the match of a complete search that has found exactly one message.
    pub(crate) fn only_match(&self) -> Option<&MessageInfo> {
        let is_complete = self.warnings.is_empty() && self.stopped == StopReason::End;
        self.items.first().filter(|_| is_complete && self.items.len() == 1)
    }

    /// Stores the result of a scan, with a warning for the queues that failed.
    ///
    /// # Errors
    /// Returns the denial if the visitor may not read the topic.
    fn record(&mut self, scanned: Scanned, queues: &[QueueScan]) -> Result<()> {
        let mut failed = queues.iter().filter_map(|it| Some((&it.queue, it.error.as_ref()?)));
        if let Some((queue, error)) = failed.next() {
            if error.is_denied() && scanned.count == 0 {
                return Err(error.clone());
            }
            let (name, cause, count) = (queue_name(queue), &error.message, failed.count() + 1);
            self.warnings.push(t!(
                "{name}: {cause}; the results are incomplete (failed queues: {count})",
                "{name}：{cause}；结果不完整（失败的队列数：{count}）"
            ));
        }
        if scanned.inconclusive > 0 {
            let count = format::messages(scanned.inconclusive as i64);
            let size = format::size(SEARCHED_BODY_LEN_MAX as u64);
            self.warnings.push(t!(
                "Partly searched: {count}. A body search covers the first {size} that can be decompressed.",
                "{count}只搜索了一部分。消息体搜索只覆盖可解压的前 {size}。"
            ));
        }
        (self.items, self.scanned) = (scanned.messages, scanned.count);
        (self.reached_ms, self.stopped) = (scanned.reached_ms, scanned.stopped);
        Ok(())
    }
}

/// A position in a topic: the offset in each queue, by broker name and queue ID. An absent queue
/// has the offset 0.
#[derive(Clone, Default)]
struct Cursor(BTreeMap<String, BTreeMap<u32, u64>>);

impl Cursor {
    fn parse(cx: &Context) -> Result<Option<Self>> {
        let Some(text) = cx.fields.get("cursor") else { return Ok(None) };
        let json = URL_SAFE_NO_PAD.decode(text).ok();
        let offsets = json.and_then(|json| serde_json::from_slice(&json).ok());
        let expected = || t!("a cursor from an earlier result", "先前结果中的游标");
        offsets.map(|it| Some(Self(it))).ok_or_else(|| invalid("cursor", text, expected()))
    }

    fn encode(&self) -> String {
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(&self.0).expect("a map of numbers"))
    }

    fn get(&self, queue: &MessageQueue) -> u64 {
        self.0.get(&queue.broker_name).and_then(|it| it.get(&queue.queue_id)).copied().unwrap_or(0)
    }

    fn set(&mut self, queue: &MessageQueue, offset: u64) {
        self.0.entry(queue.broker_name.clone()).or_default().insert(queue.queue_id, offset);
    }
}

/// Returns the page of the topic or the group that a search from the sidebar names.
pub(crate) async fn page_by_name(cx: &Context) -> Option<String> {
    let name = cx.fields.get("q").filter(|_| cx.fields.names().all(|field| field == "q"))?;
    let (topics, groups) = tokio::join!(cx.cluster.topics(), cx.cluster.groups());
    if topics.get(name).is_some() {
        return Some(link("/topic", &[("name", name)]));
    }
    groups.list.iter().any(|group| group.name == name).then(|| link("/group", &[("name", name)]))
}

fn queue_name(queue: &MessageQueue) -> String {
    format!("{}:{}", queue.broker_name, queue.queue_id)
}

fn limit(cx: &Context) -> Result<usize> {
    Ok(cx.fields.number("limit", 1..=LIMIT_MAX)?.unwrap_or(LIMIT_DEFAULT) as usize)
}

fn criteria(cx: &Context, stored_ms: Range<u64>) -> Result<Arc<Criteria>> {
    let fields = &cx.fields;
    let tags = fields.get("tag").into_iter().flat_map(|tags| tags.split("||")).map(str::trim);
    let properties = fields.lines("property").unwrap_or_default().into_iter().map(|line| {
        let (name, value) =
            line.split_once('=').map_or((line, None), |(it, value)| (it, Some(value)));
        (name.trim().to_owned(), value.map(|value| value.trim().to_owned()))
    });
    let sql = fields.get("sql").map(filter::Expression::parse).transpose().map_err(|cause| {
        Error::bad_request(t!("invalid SQL filter: {cause}", "SQL 过滤表达式无效：{cause}"))
    })?;
    Ok(Arc::new(Criteria {
        stored_ms,
        key: fields.get("key").map(str::to_owned),
        tags: tags.filter(|tag| !["", "*"].contains(tag)).map(str::to_owned).collect(),
        properties: properties.collect(),
        sql,
        body: fields.get("body").map(str::to_ascii_lowercase),
        includes_content: fields.flag("bodies")?.unwrap_or(false),
    }))
}

/// Returns the topics that the search form offers.
async fn offered_topics(cx: &Context) -> Vec<String> {
    let topics = cx.cluster.topics().await;
    let activity = cx.cluster.activity(topics.list.len()).await;
    let mut written: Vec<_> = activity.topics.iter().filter(|(_, it)| it.messages > 0).collect();
    written.sort_by_key(|(_, it)| Reverse(it.last_stored_ms));
    let written = written.into_iter().filter_map(|(name, _)| topics.get(name));
    // After the first sample, a team lacks only the counts of other teams' topics.
    let offers_uncounted = !cx.is_team_view || activity.topics.is_empty();
    let is_empty = |topic: &&Topic| {
        activity.topics.get(&topic.name).map_or(offers_uncounted, |counts| counts.messages == 0)
    };
    let own = written.chain(topics.list.iter().filter(is_empty));
    let own = own.filter(|topic| topic.kind == TopicKind::Normal);
    own.take(OFFERED_TOPICS_MAX).map(|topic| topic.name.clone()).collect()
}

/// Returns the selected non-empty queues of a topic.
async fn open_queues(
    cx: &Context,
    topic: &str,
    result: &mut SearchResult,
) -> Result<Vec<QueueScan>> {
    let gathered = cx.cluster.query_readers(|client, broker| {
        let topic = topic.to_owned();
        async move { client.admin().topic_stats_at(&broker.address, &topic).await }
    });
    let gathered = gathered.await.permitted()?;
    result.warnings = gathered.warnings();
    if result.warnings.is_empty() && gathered.found.iter().all(|(_, it)| it.offset_table.is_empty())
    {
        return Err(topics::not_found(cx, topic, ("/messages", "topic")).await);
    }
    let (selected, mut is_known, mut queues) = (cx.fields.get("queue"), false, Vec::new());
    for (broker, stats) in gathered.found {
        for (queue, at) in stats.offset_table {
            let name = queue_name(&queue);
            let is_selected = selected.is_none_or(|selected| selected == name);
            let stored = at.min_offset.max(0).unsigned_abs()..at.max_offset.max(0).unsigned_abs();
            is_known |= is_selected;
            if !stored.is_empty() {
                result.queues.push(name);
            }
            if is_selected && !stored.is_empty() {
                let newest_ms = timestamp(at.last_update_timestamp);
                queues.push(QueueScan::new(queue, broker.address.clone(), stored, newest_ms));
            }
        }
    }
    if let Some(name) = selected.filter(|_| !is_known && result.warnings.is_empty()) {
        return Err(invalid(
            "queue",
            name,
            t!("BROKER:ID of an existing queue", "已有队列的 BROKER:ID"),
        ));
    }
    if queues.len() > QUEUES_MAX {
        let count = queues.len();
        result.warnings.push(t!(
            "Only the first {QUEUES_MAX} of {count} queues were searched. Select a queue to search it.",
            "只搜索了 {count} 个队列中的前 {QUEUES_MAX} 个。可选择某个队列单独搜索。"
        ));
        queues.truncate(QUEUES_MAX);
    }
    Ok(queues)
}

/// Narrows each queue to the offsets of the messages that were stored during `times`.
async fn narrow(cx: &Context, queues: &mut [QueueScan], times: &Range<u64>) {
    for chunk in queues.chunks_mut(CONCURRENT_READS_MAX) {
        let indexes: Vec<usize> = (0..chunk.len()).collect();
        let results = cx.cluster.query_all(indexes, PAGE_TIMEOUT, |client, at| {
            let scan = &chunk[at];
            let (inspector, queue) = (client.inspect(&scan.address), scan.queue.clone());
            let (stored, times, newest_ms) = (scan.unread.clone(), times.clone(), scan.newest_ms);
            async move {
                let mut bounds = [times.start, times.end];
                for bound in &mut bounds {
                    *bound = match *bound {
                        0 => stored.start,
                        time_ms if time_ms > newest_ms.unwrap_or(u64::MAX - 1) => stored.end,
                        time_ms => inspector.offset_at(&queue, time_ms).await?,
                    };
                }
                Ok(bounds.map(|bound| bound.clamp(stored.start, stored.end)))
            }
        });
        for (at, result) in results.await {
            match result {
                Ok([start, end]) => chunk[at].unread = start..end.max(start),
                Err(error) => chunk[at].error = Some(error),
            }
        }
    }
}

pub(crate) async fn search(cx: &Context) -> Result<SearchResult> {
    let time = |position| match position {
        Some(Position::Time(ms)) => Some(ms),
        _ => None,
    };
    let (from, to) = (cx.position("from")?, cx.position("to")?);
    let order = cx.fields.choice("order", &[("newest", true), ("oldest", false)])?;
    let mut result = SearchResult {
        newest_first: order.unwrap_or(matches!(from, None | Some(Position::Last))),
        from_ms: time(from),
        to_ms: time(to),
        ..SearchResult::default()
    };
    let times =
        result.from_ms.unwrap_or(0)..result.to_ms.map_or(u64::MAX, |ms| ms.saturating_add(1));
    if times.is_empty() || to == Some(Position::First) {
        let message = t!("the end time is before the start time", "结束时间早于开始时间");
        return Err(Error::bad_request(message));
    }
    let (criteria, limit, cursor) = (criteria(cx, times.clone())?, limit(cx)?, Cursor::parse(cx)?);
    if let Some(term) =
        cx.fields.get("q").map(Term::IdOrKey).or(cx.fields.get("key").map(Term::Key))
    {
        return search_index(cx, term, &criteria, result).await;
    }
    if !cx.is_api && cx.fields.get("topic").is_none() {
        return Ok(SearchResult { topics: offered_topics(cx).await, ..result });
    }
    let topic = cx.fields.required("topic")?;
    let mut queues = open_queues(cx, topic, &mut result).await?;
    if times != (0..u64::MAX) {
        narrow(cx, &mut queues, &times).await;
    }

    let is_back = cursor.is_some() && cx.fields.flag("back")?.unwrap_or(false);
    let is_forward = result.newest_first == is_back;
    let mut has_earlier_page = false;
    for QueueScan { queue, unread, .. } in &mut queues {
        let Some(cursor) = &cursor else { break };
        let (at, whole) = (cursor.get(queue).clamp(unread.start, unread.end), unread.clone());
        *unread = if is_forward { at..whole.end } else { whole.start..at };
        has_earlier_page |= *unread != whole;
    }
    let position = |queues: &[QueueScan]| {
        // Keep the offsets of brokers that are down, so that a later page resumes their queues.
        let mut position = cursor.clone().unwrap_or_default();
        for it in queues {
            let remaining = it.remaining(is_forward);
            position.set(&it.queue, if is_forward { remaining.start } else { remaining.end });
        }
        position.encode()
    };
    let start = has_earlier_page.then(|| position(&queues));
    let scanned = scan(&cx.cluster, &mut queues, &criteria, is_forward, limit).await;
    result.record(scanned, &queues)?;
    let end = (result.stopped != StopReason::End).then(|| position(&queues));
    if is_back {
        result.items.reverse();
    }
    (result.previous, result.next) = if is_back { (end, start) } else { (start, end) };
    Ok(result)
}

/// Finds messages through the brokers' key index, and applies the other criteria to them.
async fn search_index(
    cx: &Context,
    term: Term<'_>,
    criteria: &Arc<Criteria>,
    mut result: SearchResult,
) -> Result<SearchResult> {
    let mut search = Search::new(term, cx.fields.get("topic"));
    search.stored_ms = criteria.stored_ms.start..=criteria.stored_ms.end - 1;
    // The queues only validate and fill the form. They need Get on the topic, unlike the search.
    if let Some(topic) = search.topic
        && let Err(error) = open_queues(cx, topic, &mut result).await
        && !error.is_denied()
    {
        return Err(error);
    }
    let (mut matches, brokers) = lookup::run(cx, &search).await?;
    // An item has no state, so a script would mistake a rolled-back message for a published message.
    if cx.is_api
        && matches!(term, Term::Key(_))
        && let Some(topic) = search.topic
    {
        lookup::retain_published(cx, topic, &mut matches).await?;
    }
    result.warnings = brokers.permitted()?.warnings();
    result.warnings.extend(matches.lacks_staged.then(lookup::staged_denied));
    let examined =
        matches.found.iter().map(|found| criteria.examine(&found.broker.name, &found.record));
    let examined: Vec<_> = examined.collect();
    let count = examined.len() as u64;
    let inconclusive = examined.iter().filter(|it| it.is_inconclusive).count() as u64;
    let mut messages: Vec<MessageInfo> =
        examined.into_iter().filter_map(|it| Some(*it.matched?)).collect();
    if let Some(queue) = cx.fields.get("queue") {
        messages.retain(|it| format!("{}:{}", it.broker, it.queue) == queue);
    }
    if result.newest_first {
        messages.reverse();
    }
    let stopped = if matches.is_truncated { StopReason::IndexLimit } else { StopReason::End };
    result.record(Scanned { messages, count, inconclusive, reached_ms: None, stopped }, &[])?;
    Ok(result)
}

/// Returns the newest messages after the cursor. If more messages arrived than one request may
/// return or examine, the older messages are skipped and counted.
pub(crate) async fn tail(cx: &Context) -> Result<SearchResult> {
    let topic = cx.fields.required("topic")?;
    let (criteria, limit, cursor) = (criteria(cx, 0..u64::MAX)?, limit(cx)?, Cursor::parse(cx)?);
    let mut result = SearchResult { newest_first: true, ..SearchResult::default() };
    let mut queues = open_queues(cx, topic, &mut result).await?;
    let mut next = cursor.clone().unwrap_or_default();
    for QueueScan { queue, unread, .. } in &mut queues {
        unread.start = next.get(queue).clamp(unread.start, unread.end);
        next.set(queue, unread.end);
    }
    let scanned = scan(&cx.cluster, &mut queues, &criteria, false, limit).await;
    result.record(scanned, &queues)?;
    if cursor.is_some() {
        let remaining = queues.iter().map(|queue| queue.remaining(false));
        result.skipped = remaining.map(|offsets| offsets.end - offsets.start).sum();
    }
    result.next = Some(next.encode());
    Ok(result)
}
