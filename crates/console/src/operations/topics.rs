//! The topic list, and the queues and consumer groups of one topic.

use std::collections::BTreeMap;

use message::permission::{is_readable, is_writable};
use protocol::body::TopicConfig;
use serde::Serialize;

use super::common::{ChartRange, Paged, Sort, name_filter, rate_key, suggest, timestamp};
use crate::cluster::{PAGE_TIMEOUT, Topic, TopicActivity, TopicKind};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::history::Series;
use crate::locale::Text;

/// The values of the parameter `kind`.
const KINDS: [(&str, Option<TopicKind>); 5] = [
    ("normal", Some(TopicKind::Normal)),
    ("retry", Some(TopicKind::Retry)),
    ("dead", Some(TopicKind::Dead)),
    ("system", Some(TopicKind::System)),
    ("all", None),
];
/// The age up to which a sample of the chart serves as the current rate, in ms.
const RATE_AGE_MS_MAX: u64 = 30_000;
/// The attribute that contains a topic's RocketMQ 5 message type.
pub(super) const MESSAGE_TYPE: &str = "message.type";

#[derive(Serialize)]
pub(crate) struct TopicList {
    pub(crate) warnings: Vec<Text>,
    pub(crate) sort: Sort,
    #[serde(flatten)]
    pub(crate) list: Paged<TopicRow>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TopicRow {
    #[serde(flatten)]
    pub(crate) summary: TopicSummary,
    /// The estimated size on the disks of the leaders, without the messages that are only in a bucket.
    pub(crate) disk_bytes: Option<u64>,
    /// True if the account may not open the topic's page.
    #[serde(skip)]
    pub(crate) is_denied: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TopicSummary {
    pub(crate) name: String,
    pub(crate) kind: TopicKind,
    pub(crate) messages: Option<i64>,
    /// The messages stored per second.
    pub(crate) rate: Option<f64>,
    pub(crate) last_stored_ms: Option<u64>,
    pub(crate) brokers: Vec<TopicSettings>,
}

/// A topic's configuration on one broker.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TopicSettings {
    pub(crate) broker: String,
    pub(crate) queues: u32,
    pub(crate) write_queues: u32,
    /// `rw`, `r`, `w` or `-`.
    pub(crate) permission: &'static str,
    pub(crate) message_type: Option<String>,
    /// The topic's own retention, such as `90m`.
    pub(crate) retention: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TopicDetails {
    pub(crate) warnings: Vec<Text>,
    #[serde(flatten)]
    pub(crate) summary: TopicSummary,
    pub(crate) queues: Vec<Queue>,
    pub(crate) groups: Vec<Subscriber>,
    /// The names of the brokers that do not host the topic.
    pub(crate) other_brokers: Vec<String>,
    /// The size of the stored messages, without their replicas.
    pub(crate) estimated_bytes: Option<u64>,
    pub(crate) range: ChartRange,
    pub(crate) messages_history: Series,
    pub(crate) rate_history: Series,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Queue {
    pub(crate) broker: String,
    pub(crate) queue: u32,
    pub(crate) min_offset: i64,
    pub(crate) max_offset: i64,
    pub(crate) last_stored_ms: Option<u64>,
}

/// A consumer group of a topic.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Subscriber {
    pub(crate) name: String,
    pub(crate) lag: Option<i64>,
    pub(crate) consumed_to_ms: Option<u64>,
    /// True if the account may not open the group's page.
    #[serde(skip)]
    pub(crate) is_denied: bool,
}

pub(crate) async fn list(cx: &Context) -> Result<TopicList> {
    let kind = cx.fields.choice("kind", &KINDS)?.unwrap_or(Some(TopicKind::Normal));
    let sort = Sort::parse(cx, &["name", "queues", "messages", "size", "rate", "updated"], "name")?;
    let topics = cx.cluster.topics().await;
    let sizes = cx.cluster.query_masters(|client, master| async move {
        client.admin().topic_sizes_at(&master.address).await
    });
    let (activity, sizes) = tokio::join!(cx.cluster.activity(topics.list.len()), sizes);
    let disk_bytes = |topic: &Topic| -> Option<u64> {
        let on = |broker: &String| {
            let (_, of_broker) = sizes.found.iter().find(|(master, _)| master.name == *broker)?;
            of_broker.of(&topic.name)
        };
        topic.configs.iter().map(|(broker, _)| on(broker)).sum()
    };
    let matches = name_filter(cx);
    let is_match = |it: &&Topic| kind.is_none_or(|kind| it.kind == kind) && matches(&it.name);
    let mut found: Vec<&Topic> = topics.list.iter().filter(is_match).collect();
    sort.apply(&mut found, |topic| {
        let activity = || activity.topics.get(&topic.name);
        match sort.column {
            "queues" => {
                Some(topic.configs.iter().map(|(_, it)| i64::from(it.read_queue_nums)).sum())
            }
            "messages" => Some(activity()?.messages),
            "size" => i64::try_from(disk_bytes(topic)?).ok(),
            "rate" => activity()?.rate.map(rate_key),
            _ => Some(activity()?.last_stored_ms).filter(|ms| *ms > 0),
        }
    });
    let list = Paged::select(cx, found, |topic| TopicRow {
        summary: summary(topic, activity.topics.get(&topic.name)),
        disk_bytes: disk_bytes(topic),
        is_denied: activity.foreign_topics.contains(&topic.name),
    })?;
    Ok(TopicList { warnings: topics.warnings.clone(), sort, list })
}

fn summary(topic: &Topic, activity: Option<&TopicActivity>) -> TopicSummary {
    TopicSummary {
        name: topic.name.clone(),
        kind: topic.kind,
        messages: activity.map(|it| it.messages),
        rate: activity.and_then(|it| it.rate),
        last_stored_ms: activity.and_then(|it| timestamp(it.last_stored_ms)),
        brokers: topic.configs.iter().map(|(broker, config)| settings(broker, config)).collect(),
    }
}

fn settings(broker: &str, config: &TopicConfig) -> TopicSettings {
    TopicSettings {
        broker: broker.to_owned(),
        queues: config.read_queue_nums,
        write_queues: config.write_queue_nums,
        permission: match (is_readable(config.perm), is_writable(config.perm)) {
            (true, true) => "rw",
            (true, false) => "r",
            (false, true) => "w",
            (false, false) => "-",
        },
        message_type: config.attributes.get(MESSAGE_TYPE).cloned(),
        retention: config.retention().map(text::format_duration),
    }
}

/// Creates the error for an unknown topic. Its suggestions link to `page`, which is a path and the
/// name of its topic parameter.
pub(super) async fn not_found(cx: &Context, name: &str, page: (&str, &str)) -> Error {
    let topics = cx.cluster.topics().await;
    let error = Error::not_found(t!("topic {name} not found", "主题 {name} 不存在"));
    let own = topics.list.iter().filter(|it| it.kind == TopicKind::Normal && it.name != name);
    suggest(error, page, name, own.map(|topic| topic.name.as_str()))
}

pub(crate) async fn show(cx: &Context) -> Result<TopicDetails> {
    let (name, range) = (cx.fields.required("name")?, ChartRange::parse(cx)?);
    let gathered = cx.cluster.query_masters(|client, master| {
        let name = name.to_owned();
        async move {
            let admin = client.admin();
            let stats = admin.topic_stats_at(&master.address, &name).await?;
            Ok((stats, admin.groups_of_at(&master.address, &name).await?))
        }
    });
    let gathered = gathered.await.permitted()?;
    let mut warnings = gathered.warnings();
    let tables = gathered.found.iter().map(|(it, (stats, _))| (it.address.clone(), stats.clone()));
    let tables: Vec<_> = tables.collect();
    let sizes = cx.cluster.query_all(tables, PAGE_TIMEOUT, |client, (address, stats)| async move {
        client.inspect(&address).estimate_bytes(&stats).await
    });
    let bytes: Option<u64> = sizes.await.into_iter().map(|(_, bytes)| bytes.ok().flatten()).sum();
    let estimated_bytes = bytes.filter(|_| warnings.is_empty());
    let (mut queues, mut lags) = (Vec::new(), BTreeMap::new());
    for (_, (stats, groups)) in gathered.found {
        queues.extend(stats.offset_table.into_iter().map(|(queue, at)| Queue {
            broker: queue.broker_name,
            queue: queue.queue_id,
            min_offset: at.min_offset,
            max_offset: at.max_offset,
            last_stored_ms: timestamp(at.last_update_timestamp),
        }));
        lags.extend(groups.into_iter().map(|group| (group, None)));
    }
    let (mut topics, groups) = tokio::join!(cx.cluster.topics(), cx.cluster.groups());
    if topics.get(name).is_none() && !queues.is_empty() {
        // The topic was created after the list was cached.
        cx.cluster.invalidate_topics();
        topics = cx.cluster.topics().await;
    }
    let known = topics.get(name);
    let has_no_queues = |topic: &Topic| topic.configs.iter().all(|(_, it)| it.read_queue_nums == 0);
    if queues.is_empty() && warnings.is_empty() && !known.is_some_and(has_no_queues) {
        return Err(not_found(cx, name, ("/topic", "name")).await);
    }
    let brokers = cx.cluster.brokers().await;
    let kind = TopicKind::of(name, &brokers);
    let unlisted = Topic { name: name.to_owned(), kind, configs: Vec::new() };
    let activity = cx.cluster.activity(topics.list.len()).await;
    let mut summary = TopicSummary {
        messages: warnings
            .is_empty()
            .then(|| queues.iter().map(|it| it.max_offset - it.min_offset).sum()),
        last_stored_ms: queues.iter().filter_map(|queue| queue.last_stored_ms).max(),
        ..summary(known.unwrap_or(&unlisted), activity.topics.get(name))
    };
    for group in &groups.list {
        lags.extend(group.topics.get(name).map(|lag| (group.name.clone(), Some(*lag))));
    }
    if warnings.is_empty() {
        warnings.clone_from(&groups.warnings);
    }
    let backlog = if cx.is_team_view { cx.cluster.backlog().await } else { Default::default() };
    let groups = lags.into_iter().map(|(name, lag)| Subscriber {
        is_denied: backlog.foreign_groups.contains(&name),
        name,
        lag: lag.map(|lag| lag.messages),
        consumed_to_ms: lag.and_then(|lag| timestamp(lag.consumed_to_ms())),
    });
    let others =
        brokers.masters().filter(|it| summary.brokers.iter().all(|at| at.broker != it.name));
    let other_brokers = others.map(|broker| broker.name.clone()).collect();
    // The sampling loop omits system topics, and all topics of a large cluster.
    if let Some(activity) = activity.topics.get(name).filter(|_| warnings.is_empty()) {
        cx.history.record_topic(range.to_ms, name, Some(*activity));
    }
    let is_readable = !queues.is_empty() || activity.topics.contains_key(name);
    let (messages, rates) = cx.history.topic(name);
    // An account's first sample has no rate, but the chart has the samples of all accounts.
    let is_current = |at_ms: u64| range.to_ms.abs_diff(at_ms) <= RATE_AGE_MS_MAX;
    let charted = rates.iter().rev().take_while(|(at_ms, _)| is_readable && is_current(*at_ms));
    summary.rate = summary.rate.or(charted.filter_map(|(_, rate)| *rate).next());
    Ok(TopicDetails {
        warnings,
        summary,
        queues,
        groups: groups.collect(),
        other_brokers,
        estimated_bytes,
        range,
        messages_history: range.clip(cx.visible_series(messages, is_readable)),
        rate_history: range.clip(cx.visible_series(rates, is_readable)),
    })
}
