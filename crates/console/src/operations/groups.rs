//! The consumer group list, and the offsets, consumers and queue assignment of one group.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hotfire_client::{
    OnMismatch, PopLag, PopLags, RetryCounts, effective_retry_limit, retry_policy,
};
use message::{MessageQueue, topic};
use protocol::body::{MessageModel, SubscriptionGroupConfig};
use serde::Serialize;

use super::common::{
    ChartRange, Paged, Sort, client_version, name_filter, rate_key, suggest, timestamp,
};
use super::diagnosis::{Diagnosis, diagnose};
use crate::cluster::{Backlog, Group};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::history::Series;
use crate::locale::Text;

/// The maximum number of topics that are named for each group in a list.
pub(crate) const TOPICS_SHOWN: usize = 3;
/// The maximum number of consumers that are queried for their queues.
const QUERIED_CONSUMERS_MAX: usize = 128;
/// The time that a page waits for the consumers to report their queues.
const CONSUMER_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Serialize)]
pub(crate) struct GroupList {
    pub(crate) warnings: Vec<Text>,
    pub(crate) sort: Sort,
    #[serde(flatten)]
    pub(crate) list: Paged<GroupSummary>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct GroupSummary {
    pub(crate) name: String,
    pub(crate) lag: Option<i64>,
    pub(crate) awaiting_retry: Option<u64>,
    /// The messages delivered per second.
    pub(crate) rate: f64,
    pub(crate) consumers: Option<usize>,
    /// The topics that the group has consumed, without retry topics.
    pub(crate) topics: Vec<String>,
    /// True if the account may not open the group's page.
    #[serde(skip)]
    pub(crate) is_denied: bool,
    /// The displayed topics whose pages the account may not open.
    #[serde(skip)]
    pub(crate) denied_topics: BTreeSet<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct GroupDetails {
    pub(crate) warnings: Vec<Text>,
    pub(crate) name: String,
    pub(crate) system: bool,
    pub(crate) lag: Option<i64>,
    pub(crate) awaiting_retry: Option<u64>,
    /// The lag by delivery state in each topic that the group pops, or `None` if it is unknown.
    pub(crate) pop: Option<Vec<PopLag>>,
    /// True if any broker reports that the group pops.
    #[serde(skip)]
    pub(crate) is_pop: bool,
    pub(crate) rate: Option<f64>,
    pub(crate) dead_letters: Option<i64>,
    /// True if the connected consumers use broadcast consumption.
    pub(crate) broadcasting: bool,
    pub(crate) diagnosis: Diagnosis,
    pub(crate) brokers: Vec<GroupSettings>,
    /// The topics that are in POP mode on any broker, or `None` if no broker reports the modes.
    pub(crate) pop_topics: Option<BTreeSet<String>>,
    pub(crate) queues: Vec<QueueProgress>,
    pub(crate) consumers: Vec<Consumer>,
    /// The filter expression of each subscribed topic.
    pub(crate) subscriptions: BTreeMap<String, String>,
    pub(crate) range: ChartRange,
    pub(crate) lag_history: Series,
}

/// A group's configuration on one broker.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct GroupSettings {
    pub(crate) broker: String,
    pub(crate) max_retries: i32,
    /// The limit that consumers last sent, or else `max_retries`. Unknown without a diagnosis.
    pub(crate) effective_max_retries: Option<i32>,
    /// Unknown without a diagnosis, because RocketMQ and older versions ignore the setting.
    pub(crate) on_mismatch: Option<&'static str>,
    pub(crate) retry_queues: i32,
    pub(crate) retry_policy: String,
    pub(crate) consume_enabled: bool,
    pub(crate) broadcast_enabled: bool,
    pub(crate) ordered: bool,
}

impl GroupSettings {
    pub(crate) fn new(broker: &str, config: &SubscriptionGroupConfig) -> Self {
        Self {
            broker: broker.to_owned(),
            max_retries: effective_retry_limit(config, None),
            effective_max_retries: None,
            on_mismatch: None,
            retry_queues: config.retry_queue_nums,
            retry_policy: retry_policy::format(&config.retry_policy()),
            consume_enabled: config.consume_enable,
            broadcast_enabled: config.consume_broadcast_enable,
            ordered: config.consume_message_orderly,
        }
    }

    fn diagnosed(broker: &str, config: &SubscriptionGroupConfig, diagnosis: &Diagnosis) -> Self {
        let mut settings = Self::new(broker, config);
        if let Some(limit) = diagnosis.client_retry_limits.get(broker) {
            settings.effective_max_retries = Some(effective_retry_limit(config, *limit));
            settings.on_mismatch = Some(OnMismatch::of(config).name());
        }
        settings
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueueProgress {
    pub(crate) topic: String,
    pub(crate) broker: String,
    pub(crate) queue: u32,
    pub(crate) lag: i64,
    pub(crate) consumer_offset: i64,
    pub(crate) broker_offset: i64,
    pub(crate) consumed_to_ms: Option<u64>,
    /// The client IDs of the consumers that report owning the queue.
    pub(crate) owners: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Consumer {
    pub(crate) client_id: String,
    pub(crate) address: String,
    pub(crate) language: String,
    pub(crate) version: Option<String>,
    /// The number of queues that the consumer owns, or `None` if it did not report its queues.
    pub(crate) queues: Option<usize>,
}

pub(crate) async fn list(cx: &Context) -> Result<GroupList> {
    let sort = Sort::parse(cx, &["name", "lag", "awaitingRetry", "rate", "consumers"], "-lag")?;
    let includes_system = cx.fields.flag("all")?.unwrap_or(false);
    let (groups, backlog) = tokio::join!(cx.cluster.groups(), cx.cluster.backlog());
    let matches = name_filter(cx);
    let is_match = |it: &&Group| (includes_system || !it.is_system) && matches(&it.name);
    let mut found: Vec<&Group> = groups.list.iter().filter(is_match).collect();
    sort.apply(&mut found, |group| match sort.column {
        "lag" => group.lag(),
        "awaitingRetry" => group.awaiting_retry.map(|count| count as i64),
        "rate" => Some(rate_key(group.rate)),
        _ => Some(*backlog.consumers.get(&group.name)? as i64),
    });
    let mut list = Paged::select(cx, found, |group| summary(group, &backlog))?;
    mark_denied_topics(cx, &mut list.items).await;
    Ok(GroupList { warnings: groups.warnings.clone(), sort, list })
}

pub(super) fn summary(group: &Group, backlog: &Backlog) -> GroupSummary {
    GroupSummary {
        name: group.name.clone(),
        lag: group.lag(),
        awaiting_retry: group.awaiting_retry,
        rate: group.rate,
        consumers: backlog.consumers.get(&group.name).copied(),
        topics: group.topics.keys().filter(|name| !topic::is_retry(name)).cloned().collect(),
        is_denied: backlog.foreign_groups.contains(&group.name),
        denied_topics: BTreeSet::new(),
    }
}

/// Marks the displayed topics that belong to another team. Does nothing outside a team's view.
pub(super) async fn mark_denied_topics(cx: &Context, groups: &mut [GroupSummary]) {
    let own_groups = groups.iter().filter(|group| cx.is_team_view && !group.is_denied);
    let displayed = own_groups.flat_map(|group| group.topics.iter().take(TOPICS_SHOWN));
    let displayed = BTreeSet::from_iter(displayed);
    if displayed.is_empty() {
        return;
    }
    let denied = cx.cluster.denied_topics(&displayed).await;
    for group in groups {
        group.denied_topics =
            group.topics.iter().filter(|name| denied.contains(*name)).cloned().collect();
    }
}

/// Creates the error for an unknown group, with suggestions.
pub(super) async fn not_found(cx: &Context, name: &str) -> Error {
    let groups = cx.cluster.groups().await;
    let error = Error::not_found(t!("consumer group {name} not found", "消费者组 {name} 不存在"));
    let own = groups.list.iter().filter(|group| !group.is_system && group.name != name);
    suggest(error, ("/group", "name"), name, own.map(|group| group.name.as_str()))
}

pub(crate) async fn show(cx: &Context) -> Result<GroupDetails> {
    let (name, range) = (cx.fields.required("name")?, ChartRange::parse(cx)?);
    let gathered = cx.cluster.query_masters(|client, master| {
        let name = name.to_owned();
        async move {
            let (admin, address) = (client.admin(), &master.address);
            let progress = admin.progress_of_at(address, &name, None).await?;
            let dead = client.message_counts_at(address, &topic::dead_letter(&name)).await.ok();
            let dead: Option<i64> = dead
                .map(|it| it.offset_table.values().map(|it| it.max_offset - it.min_offset).sum());
            Ok((progress, admin.members_at(address, &name).await?, dead))
        }
    });
    let (gathered, awaiting_retry, pop, pop_topics, diagnosis, mut groups) = tokio::join!(
        gathered,
        count_retries(cx, name),
        pop_lags(cx, name),
        pop_topics(cx, name),
        diagnose(cx, name),
        cx.cluster.groups()
    );
    let gathered = gathered.permitted()?;
    let warnings = gathered.warnings();
    let is_complete = warnings.is_empty();
    let is_readable = !gathered.found.is_empty() || groups.get(name).is_some();
    let dead_letters: Option<i64> = gathered.found.iter().map(|(_, (.., dead))| *dead).sum();
    let (mut offsets, mut rate, mut broadcasting) = (BTreeMap::new(), 0.0, false);
    let (mut connections, mut subscriptions) = (BTreeMap::new(), BTreeMap::new());
    for (master, (progress, online, _)) in gathered.found {
        offsets.extend(progress.offset_table);
        rate += progress.consume_tps;
        let Some(online) = online else { continue };
        broadcasting |= online.message_model == MessageModel::Broadcasting;
        subscriptions
            .extend(online.subscription_table.into_iter().map(|(at, it)| (at, it.sub_string)));
        // A consumer connects to every broker, so deduplicate by client ID.
        for connection in online.connection_set {
            connections.insert(connection.client_id.clone(), (master.address.clone(), connection));
        }
    }
    if broadcasting {
        offsets.clear();
    }
    if groups.get(name).is_none() {
        // The group may have been created after the list was cached.
        cx.cluster.invalidate_groups();
        groups = cx.cluster.groups().await;
    }
    let is_unused = offsets.is_empty() && connections.is_empty();
    if groups.get(name).is_none() && is_unused && is_complete && groups.warnings.is_empty() {
        return Err(not_found(cx, name).await);
    }

    let queried = connections.iter().map(|(id, (broker, _))| (id.clone(), broker.clone()));
    let queried: Vec<_> = queried.take(QUERIED_CONSUMERS_MAX).collect();
    let assignments = assignments(cx, name, queried).await;
    let mut owners: BTreeMap<&MessageQueue, Vec<String>> = BTreeMap::new();
    for (id, queues) in &assignments {
        queues.iter().for_each(|queue| owners.entry(queue).or_default().push(id.clone()));
    }
    let queues = offsets.iter().map(|(queue, at)| QueueProgress {
        topic: queue.topic.clone(),
        broker: queue.broker_name.clone(),
        queue: queue.queue_id,
        lag: (at.broker_offset - at.consumer_offset).max(0),
        consumer_offset: at.consumer_offset,
        broker_offset: at.broker_offset,
        consumed_to_ms: timestamp(at.last_timestamp),
        owners: owners.get(queue).cloned().unwrap_or_default(),
    });
    let queues: Vec<QueueProgress> = queues.collect();
    let consumers = connections.into_values().map(|(_, it)| Consumer {
        queues: assignments.get(&it.client_id).map(Vec::len),
        client_id: it.client_id,
        address: it.client_addr,
        language: it.language,
        version: client_version(it.version),
    });
    let configs = groups.get(name).into_iter().flat_map(|group| &group.configs);
    Ok(GroupDetails {
        warnings,
        name: name.to_owned(),
        system: message::group::treatment(name).is_hidden,
        lag: (is_complete && !queues.is_empty()).then(|| queues.iter().map(|it| it.lag).sum()),
        awaiting_retry,
        is_pop: !pop.lags.is_empty(),
        pop: pop.is_complete.then(|| pop.lags.into_values().collect()),
        rate: is_complete.then_some(rate),
        dead_letters: dead_letters.filter(|_| is_complete),
        broadcasting,
        pop_topics,
        brokers: configs
            .map(|(broker, config)| GroupSettings::diagnosed(broker, config, &diagnosis))
            .collect(),
        diagnosis,
        queues,
        consumers: consumers.collect(),
        subscriptions,
        range,
        lag_history: range.clip(cx.visible_series(cx.history.group_lag(name), is_readable)),
    })
}

/// Queries every master for the topics that the group is configured to pop.
async fn pop_topics(cx: &Context, group: &str) -> Option<BTreeSet<String>> {
    let gathered = cx.cluster.query_masters(|client, master| async move {
        client.admin().pop_subscriptions_at(&master.address).await
    });
    let tables: Vec<_> = gathered.await.found.into_iter().filter_map(|(_, table)| table).collect();
    let own = tables.iter().flatten().filter(|(name, _)| name == group);
    (!tables.is_empty()).then(|| own.map(|(_, topic)| topic.clone()).collect())
}

/// Returns the number of the group's messages that await a retry, if every master reports it.
async fn count_retries(cx: &Context, group: &str) -> Option<u64> {
    let gathered = cx.cluster.query_masters(|client, master| {
        let group = group.to_owned();
        async move { client.inspect(&master.address).retry_counts(Some(&group)).await }
    });
    let gathered = gathered.await;
    let sum: RetryCounts = gathered.found.iter().map(|(_, counts)| counts).collect();
    sum.of_group(group).filter(|_| gathered.warnings().is_empty())
}

/// Queries every master for the group's lag by delivery state.
async fn pop_lags(cx: &Context, group: &str) -> PopLags {
    let gathered = cx.cluster.query_masters(|client, master| {
        let group = group.to_owned();
        async move { client.inspect(&master.address).pop_lag(Some(&group)).await }
    });
    let gathered = gathered.await;
    let missing = gathered.warnings().into_iter().map(|_| None);
    gathered.found.into_iter().map(|(_, list)| list).chain(missing).collect()
}

/// Queries each consumer for its queues, through the broker whose address is paired with its client
/// ID. Omits the consumers that do not respond.
async fn assignments(
    cx: &Context,
    group: &str,
    consumers: Vec<(String, String)>,
) -> BTreeMap<String, Vec<MessageQueue>> {
    let results = cx.cluster.query_all(consumers, CONSUMER_TIMEOUT, |client, (id, broker)| {
        let group = group.to_owned();
        async move { client.inspect(&broker).assigned_queues(&group, &id).await }
    });
    results.await.into_iter().filter_map(|((id, _), queues)| Some((id, queues.ok()?))).collect()
}
