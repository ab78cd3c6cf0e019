//! Collects the metrics of consumer groups, in time linear in the number of groups and queues.

use message::topic::{self, DLQ_PREFIX, RETRY_PREFIX};
use message::{QueueOffset, group};
use runtime::sync::yield_now;
use state::queue_key;
use store::QueueHandle;

use crate::handlers::context::Context;
use crate::handlers::progress::{TIERED_TIMES_WAIT_MAX, consumed};
use crate::log::history::History;
use crate::node::metrics::page::{Page, flag, node_labels};
use crate::services::consume::positions;

/// The value of the `msgModel` label for clustering groups.
const CLUSTERING: &str = "1";

/// The number of groups that are collected between yields.
const GROUPS_AT_ONCE: usize = 64;

/// Adds the metrics of all groups to `page`.
pub(super) async fn collect(cx: &Context, page: &mut Page) {
    let history = cx.history().within(TIERED_TIMES_WAIT_MAX);
    let mut topics = cx.state().offsets.topics_by_group();
    for groups in cx.state().groups.names().chunks(GROUPS_AT_ONCE) {
        if cx.is_leader() {
            let mut oldest = Vec::new();
            for group in groups {
                for topic in topics.get(group).into_iter().flatten() {
                    oldest.extend(oldest_unconsumed(cx, group, topic));
                }
            }
            cx.store.preload_times(&oldest).await;
        }
        for group in groups {
            group_metrics(cx, history, group, topics.remove(group).unwrap_or_default(), page).await;
        }
        yield_now().await;
    }
}

/// Returns the first local message at or after each committed offset of a group.
fn oldest_unconsumed(cx: &Context, group: &str, topic: &str) -> Vec<(QueueHandle, QueueOffset)> {
    let commits = cx.state().offsets.of(topic, group);
    let oldest = commits.iter().filter_map(|(id, offset)| {
        let queue = cx.store.find_queue(topic, *id as u32)?;
        let next = QueueOffset((*offset).max(0) as u64).max(queue.min_offset());
        Some((queue, next))
    });
    oldest.collect()
}

async fn group_metrics(
    cx: &Context,
    history: History<'_>,
    group: &str,
    topics: Vec<String>,
    page: &mut Page,
) {
    let [cluster, kind, id] = node_labels(cx);
    let members = cx.clients.consumers().clients(group).len();
    let labels = [cluster, kind, id, ("consumer_group", group)];
    page.put("rocketmq_consumer_connections", &labels, members as f64);
    // A follower exports the counter too, because `increase` ignores the first value of a series.
    let dead_letters = cx.statistics.lock().own_dead_letters(&topic::dead_letter(group));
    page.put("rocketmq_send_to_dlq_messages_total", &labels, dead_letters as f64);
    for topic in topics {
        let Some(config) = consumed(cx, group, &topic) else { continue };
        let labels = [
            cluster,
            kind,
            id,
            ("topic", &topic),
            ("consumer_group", group),
            ("is_retry", flag(topic::is_retry(&topic))),
            ("is_system", flag(topic::is_system(&topic) || group::is_system(group))),
        ];
        let (messages, bytes) = cx.statistics.lock().delivered_of(group, &topic);
        page.put("rocketmq_messages_out_total", &labels, messages as f64);
        page.put("rocketmq_throughput_out_total", &labels, bytes as f64);
        // A slave would repeat the lag of its master, and broadcast consumers keep their own offsets.
        if !cx.is_leader() || cx.clients.consumers().is_broadcasting(group) {
            continue;
        }
        let progress = progress(cx, history, group, &topic, config.read_queue_nums).await;
        let Progress { uncommitted, unpulled, .. } = &progress;
        for (name, value) in [
            ("rocketmq_consumer_lag_messages", Some(uncommitted.messages)),
            ("rocketmq_consumer_lag_latency", uncommitted.age_ms()),
            ("rocketmq_consumer_lag_latency_milliseconds", uncommitted.age_ms()),
            ("rocketmq_consumer_inflight_messages", Some(uncommitted.messages - unpulled.messages)),
            ("rocketmq_consumer_ready_messages", Some(unpulled.messages)),
            ("rocketmq_consumer_queueing_latency_milliseconds", unpulled.age_ms()),
        ] {
            value.into_iter().for_each(|value| page.put(name, &labels, value as f64));
        }
        exporter_metrics(cx, (group, &topic), members, &progress, page);
    }
}

/// Adds rocketmq-exporter's metrics for one group and topic.
fn exporter_metrics(
    cx: &Context,
    (group, topic): (&str, &str),
    members: usize,
    progress: &Progress,
    page: &mut Page,
) {
    let labels = [
        ("group", group),
        ("topic", topic),
        ("countOfOnlineConsumers", &members.to_string()),
        ("msgModel", CLUSTERING),
    ];
    let name = match topic {
        topic if topic.starts_with(RETRY_PREFIX) => "rocketmq_group_retrydiff",
        topic if topic.starts_with(DLQ_PREFIX) => "rocketmq_group_dlqdiff",
        _ => "rocketmq_group_diff",
    };
    page.put(name, &labels, progress.uncommitted.messages as f64);

    let (cluster, broker) = (cx.cluster.as_str(), cx.name.as_str());
    let labels = [("cluster", cluster), ("broker", broker), ("topic", topic), ("group", group)];
    let (key, now) = (format!("{topic}@{group}"), cx.clock.monotonic());
    let minute = |name| cx.statistics.lock().view(name, &key, now).unwrap_or_default().stats_minute;
    let tps = minute("GROUP_GET_NUMS").tps;
    page.put("rocketmq_consumer_tps", &labels, tps);
    page.put("rocketmq_group_consume_tps", &labels, tps);
    page.put("rocketmq_consumer_message_size", &labels, minute("GROUP_GET_SIZE").tps);
    page.put("rocketmq_send_back_nums", &labels, minute("SNDBCK_PUT_NUMS").sum as f64);
    page.put("rocketmq_consumer_offset", &labels, progress.committed as f64);
    page.put("rocketmq_group_consume_total_offset", &labels, progress.committed as f64);
    if let Some(age_ms) = progress.uncommitted.age_ms() {
        page.put("rocketmq_group_get_latency_by_storetime", &labels, age_ms as f64);
    }
}

/// A consumer group's progress in all readable queues of one topic.
#[derive(Default)]
struct Progress {
    /// The sum of the committed offsets.
    committed: u64,
    /// The messages from the committed offsets onwards, except for acknowledged POP messages.
    uncommitted: Backlog,
    /// The subset of `uncommitted` that has not been delivered.
    unpulled: Backlog,
}

/// The messages at the end of a topic's queues.
#[derive(Default)]
struct Backlog {
    messages: u64,
    /// The age of the oldest readable message.
    oldest_ms: Option<u64>,
}

impl Backlog {
    fn add(&mut self, messages: u64, age_ms: Option<u64>) {
        self.messages += messages;
        self.oldest_ms = self.oldest_ms.max(age_ms.filter(|_| messages > 0));
    }

    /// Returns the age of the oldest message, 0 if there is none, or `None` if it is unknown.
    fn age_ms(&self) -> Option<u64> {
        self.oldest_ms.or((self.messages == 0).then_some(0))
    }
}

async fn progress(
    cx: &Context,
    history: History<'_>,
    group: &str,
    topic: &str,
    queues: u32,
) -> Progress {
    let mut progress = Progress::default();
    let commits = cx.state().offsets.of(topic, group);
    for id in 0..queues {
        let committed = commits.get(&(id as i32)).map_or(0, |offset| (*offset).max(0) as u64);
        progress.committed += committed;
        let Some(queue) = cx.store.find_queue(topic, id) else { continue };
        let end = queue.known_end().0;
        // Messages deleted by retention are not lag.
        let next = committed.max(cx.history().first_offset(&queue)).min(end);
        let pulled = positions::pulled(&cx.machine, &queue_key(topic, group, id as i32));
        let pulled = pulled.map_or(next, |offset| (offset as u64).clamp(next, end));
        let done = cx.state().offsets.pop_state(topic, group, id).map(|it| it.done_from(next));
        let mut age = age_ms(cx, history, &queue, next).await;
        progress.uncommitted.add(end - next - done.unwrap_or(0).min(pulled - next), age);
        if pulled != next {
            age = age_ms(cx, history, &queue, pulled).await;
        }
        progress.unpulled.add(end - pulled, age);
    }
    progress
}

/// Returns the age of the message at `offset`, if that message is readable. While the bucket does not
/// return a tiered message, its age is at least that of the oldest local message.
async fn age_ms(
    cx: &Context,
    history: History<'_>,
    queue: &QueueHandle,
    offset: u64,
) -> Option<u64> {
    if offset >= queue.max_offset().0 {
        return None;
    }
    let found = history.store_time_if_available(queue, offset).await;
    let mut stored_ms = found.unwrap_or_else(|refusal| {
        tracing::debug!(refusal.remark, "failed to read the store time of an unconsumed message");
        None
    });
    if stored_ms.is_none() && offset < queue.min_offset().0 {
        stored_ms = cx.store.earliest_store_time().await.ok()?;
    }
    Some(cx.clock.now_ms().saturating_sub(stored_ms?))
}
