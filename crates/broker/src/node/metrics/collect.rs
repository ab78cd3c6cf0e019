//! Collects the Prometheus metrics. It uses the metric names of rocketmq-exporter and RocketMQ 5,
//! so that existing dashboards and alerts work, and adds a few `hotfire_` metrics.
//!
//! A metric whose value is unknown is omitted rather than reported as 0. A slave omits the metrics
//! that would repeat those of its master, because dashboards sum over all brokers.

use std::collections::BTreeMap;

use message::topic::{self, DLQ_PREFIX, RETRY_PREFIX};
use protocol::body::BrokerStatsData;
use protocol::replication::{STANDBY_LAG_BYTES, STANDBY_LAG_MS};
use web::monitoring::TextBody;

use crate::base::counters::send_times::{SEND_TIMES, Sample};
use crate::handlers::context::Context;
use crate::handlers::ha_admin::defect;
use crate::handlers::runtime_info::{dispatch_behind, runtime_stats};
use crate::node::metrics::page::{Page, flag, node_labels};
use crate::node::metrics::{consumers, names, tier, timers, traffic};
use crate::services::cluster::standby;
use crate::services::consume::commit;

/// Renders all metrics. `without_exporter` omits those of rocketmq-exporter, whose names and labels
/// do not follow Prometheus conventions.
pub(crate) async fn page(cx: &Context, without_exporter: bool) -> TextBody {
    commit::wait_for_received(&cx.pulls).await;
    let mut page = Page::new(without_exporter);
    durations(cx, &mut page);
    broker_metrics(cx, &mut page);
    runtime(cx, &mut page).await;
    traffic::collect(cx, &mut page);
    replica_metrics(cx, &mut page);
    tier::collect(cx, &mut page);
    if cx.is_leader() {
        topic_metrics(cx, &mut page);
        producer_metrics(cx, &mut page);
        timers::collect(cx, &mut page).await;
    }
    consumers::collect(cx, &mut page).await;
    super::findings::collect(cx, &mut page).await;
    let omitted = cx.config().series_per_metric_max().map_or(0, |max| page.limit_series(max));
    page.put("hotfire_metrics_series_omitted", &node_labels(cx), omitted as f64);
    TextBody::new(page.text_len(), page.into_chunks())
}

fn durations(cx: &Context, page: &mut Page) {
    let (sends, store) = (&cx.send_times, cx.store.timings());
    let labels @ [cluster, kind, id] = node_labels(cx);
    page.put_histogram("hotfire_send_seconds", &labels, &sends.total);
    for (stage, times) in
        [("decode", &sends.decode), ("append", &sends.append), ("wait", &sends.wait)]
    {
        page.put_histogram(
            "hotfire_send_stage_seconds",
            &[cluster, kind, id, ("stage", stage)],
            times,
        );
    }
    page.put_histogram("hotfire_flush_seconds", &labels, &store.flush);
    page.put_histogram("hotfire_delay_lateness_seconds", &labels, &store.lateness);
}

/// Parses the word at `index` of a GET_BROKER_RUNTIME_INFO value as a number.
fn word(stats: &BTreeMap<String, String>, key: &str, index: usize) -> Option<f64> {
    let value: f64 = stats.get(key)?.split_whitespace().nth(index)?.parse().ok()?;
    // RocketMQ reports an unknown value as -1.
    (value >= 0.0).then_some(value)
}

/// Adds the metrics that `mqadmin brokerStatus` shows.
async fn runtime(cx: &Context, page: &mut Page) {
    let stats = runtime_stats(cx).await;
    let address = cx.advertised.get().map(ToString::to_string).unwrap_or_default();
    let startup = cx.shared.startup.wall_ms.to_string();
    let version = protocol::VERSION.to_string();
    let labels = [
        ("cluster", cx.cluster.as_str()),
        ("brokerIP", &address),
        ("brokerHost", &cx.name),
        ("des", stats.get("brokerVersionDesc").map_or("", String::as_str)),
        ("boottime", &startup),
        ("broker_version", &version),
    ];
    let stat = |name: &str| stats.get(name).map_or("", String::as_str);
    let build = [
        ("version", protocol::build::VERSION),
        ("commit", stat("buildCommit")),
        ("zone", stat("zoneName")),
    ];
    page.put("hotfire_build_info", &[node_labels(cx), build].concat(), 1.0);
    if let Some(bytes) = word(&stats, STANDBY_LAG_BYTES, 0) {
        page.put("hotfire_standby_lag_bytes", &node_labels(cx), bytes);
    }
    if let Some(age_ms) = word(&stats, STANDBY_LAG_MS, 0) {
        page.put("hotfire_standby_lag_seconds", &node_labels(cx), age_ms / 1_000.0);
    }
    for (name, key, index) in names::RUNTIME {
        // A slave's counts of stored messages are those that it has replicated.
        let is_repeated = !cx.is_leader() && key.to_lowercase().contains("put");
        if let Some(value) = word(&stats, key, *index).filter(|_| !is_repeated) {
            page.put(name, &labels, value);
        }
    }
    if let Some((_, recent)) = cx.send_times.recent(&cx.store) {
        for ((name, _), count) in SEND_TIMES.iter().zip(recent.exporter_buckets()) {
            page.put(name, &labels, count as f64);
        }
    }
    if let Some(stored_ms) = word(&stats, "earliestMessageTimeStamp", 0) {
        let age_ms = (cx.clock.now_ms() as f64 - stored_ms).max(0.0);
        page.put("rocketmq_storage_message_reserve_time_milliseconds", &node_labels(cx), age_ms);
    }
    if let Ok(space) = cx.store.disk_space() {
        page.put("rocketmq_brokeruntime_commitlogdir_capacity_total", &labels, space.total as f64);
        let free = space.available as f64;
        page.put("rocketmq_brokeruntime_commitlogdir_capacity_free", &labels, free);
    }
    let to_flush = unflushed(cx) as f64;
    page.put("rocketmq_brokeruntime_remain_howmanydata_toflush", &labels, to_flush);
}

/// Returns the number of bytes that are appended but not yet durable.
fn unflushed(cx: &Context) -> u64 {
    cx.store.appended().reached().saturating_sub(cx.store.flushed().reached())
}

fn broker_metrics(cx: &Context, page: &mut Page) {
    let (store, config) = (&cx.store, &cx.config());
    let now = cx.clock.monotonic();
    let address = cx.advertised.get().map(ToString::to_string).unwrap_or_default();
    let labels =
        [("cluster", config.cluster.as_str()), ("brokerIP", &address), ("broker", &config.name)];
    let statistics = cx.statistics_now();
    let minute = |data: BrokerStatsData| data.stats_minute.tps;
    let stored_tps = minute(statistics.stored_total.data(now));
    page.put("rocketmq_broker_qps", &labels, minute(statistics.delivered_total.data(now)));
    drop(statistics);
    if let Some(leader) = cx.as_leader() {
        page.put("rocketmq_broker_tps", &labels, stored_tps);
        if let Some(pending) = leader.transactions.pending_count() {
            page.put("rocketmq_half_messages", &node_labels(cx), pending as f64);
        }
    }

    let labels = node_labels(cx);
    for (reason, count) in cx.shared.audit.denial_counts() {
        let labels = [&labels[..], &[("reason", reason)]].concat();
        page.put("hotfire_acl_denials_total", &labels, count as f64);
    }
    for (result, count) in cx.shared.audit.change_counts() {
        let labels = [&labels[..], &[("result", result)]].concat();
        page.put("hotfire_admin_changes_total", &labels, count as f64);
    }
    for ((group, topic), count) in &store.unconsumed_deleted_by_group() {
        let labels =
            [&labels[..], &[("topic", topic.as_str()), ("group", group.as_str())]].concat();
        page.put("hotfire_unconsumed_deleted_total", &labels, *count as f64);
    }
    let behind = dispatch_behind(cx);
    let stored = store.appended().reached().saturating_sub(store.min_offset().0);
    let connections = cx.clients.connection_count();
    for (name, value) in [
        ("rocketmq_storage_dispatch_behind_bytes", behind as f64),
        ("rocketmq_storage_flush_behind_bytes", unflushed(cx) as f64),
        ("rocketmq_storage_size", stored as f64),
        ("rocketmq_storage_size_bytes", stored as f64),
        ("rocketmq_broker_permission", f64::from(config.permission)),
        ("rocketmq_topic_number", cx.state().topics.names().count() as f64),
        ("rocketmq_consumer_group_number", cx.state().groups.names().len() as f64),
        ("hotfire_delayed_set_aside", store.delays_set_aside() as f64),
        ("hotfire_connections", connections as f64),
        (
            "hotfire_grpc_connections",
            cx.shared.grpc.get().map_or(0, |it| (it.connections)()) as f64,
        ),
        (
            "hotfire_store_conflicting_queues",
            cx.ha.as_ref().map_or(0, ha::Ha::conflicting_queues) as f64,
        ),
        ("hotfire_store_damaged_ranges", store.quarantined().len() as f64),
        ("hotfire_store_set_aside_directories", store.set_aside().len() as f64),
        ("hotfire_store_repairs_total", store.repairs() as f64),
        ("hotfire_store_scrubbed_bytes_total", store.scrubbed_bytes() as f64),
        ("hotfire_store_scrub_passes_total", store.scrub_passes() as f64),
        ("hotfire_unconsumed_messages_deleted_total", store.unconsumed_deleted() as f64),
        ("hotfire_store_append_lock_seconds_total", store.append_lock_time().as_secs_f64()),
        ("hotfire_store_failed", f64::from(u8::from(store.poisoned().is_some()))),
        ("hotfire_disk_full", f64::from(u8::from(store.disk_full().is_some()))),
    ] {
        page.put(name, &labels, value);
    }
}

fn topic_metrics(cx: &Context, page: &mut Page) {
    let mut ends: BTreeMap<String, u64> = BTreeMap::new();
    for queue in cx.store.queues() {
        *ends.entry(queue.topic().to_owned()).or_default() += queue.known_end().0;
    }
    // A deleted topic keeps its empty queues, so that its offsets continue if it is created again.
    ends.retain(|name, _| topic::is_system(name) || cx.tables.topic(name).is_some());
    let now = cx.clock.monotonic();
    let (all, recent) = (cx.send_times.until_now(&cx.store), cx.send_times.recent(&cx.store));
    let statistics = cx.statistics.lock();
    for (topic, end) in &ends {
        let owner = [("cluster", cx.cluster.as_str()), ("broker", &cx.name)];
        let [cluster, broker] = owner;
        let labels = [cluster, broker, ("topic", topic.as_str())];
        if let Some(group) = topic.strip_prefix(DLQ_PREFIX) {
            let labels = [cluster, broker, ("group", group)];
            page.put("rocketmq_topic_dlq_offset", &labels, *end as f64);
        } else if topic.starts_with(RETRY_PREFIX) {
            page.put("rocketmq_topic_retry_offset", &labels, *end as f64);
        } else {
            page.put("rocketmq_producer_offset", &labels, *end as f64);
        }
        let data = statistics.view("TOPIC_PUT_NUMS", topic, now).unwrap_or_default();
        page.put("rocketmq_producer_tps", &labels, data.stats_minute.tps);
        let bytes = |sample: &Sample| sample.bytes.get(topic).copied().unwrap_or(0) as f64;
        if let Some((since, recent)) = recent.as_ref().filter(|(since, _)| *since < now) {
            page.put(
                "rocketmq_producer_message_size",
                &labels,
                bytes(recent) / now.since(*since).as_secs_f64(),
            );
        }
        let [cluster, kind, id] = node_labels(cx);
        let is_system = ("is_system", flag(topic::is_system(topic)));
        let labels = [cluster, kind, id, ("topic", topic.as_str()), is_system];
        page.put("rocketmq_messages_in_total", &labels, statistics.stored_of(topic) as f64);
        page.put("rocketmq_throughput_in_total", &labels, bytes(&all));
    }
}

fn producer_metrics(cx: &Context, page: &mut Page) {
    let producers = cx.clients.producers();
    let [cluster, broker] = [("cluster", cx.cluster.as_str()), ("broker", cx.name.as_str())];
    for group in producers.groups() {
        let count = producers.members(&group).len() as f64;
        page.put("rocketmq_producer_count", &[cluster, broker, ("group", &group)], count);
    }
}

/// Adds the replication role, this replica's health and the lag of each slave.
fn replica_metrics(cx: &Context, page: &mut Page) {
    let Some(ha) = &cx.ha else { return };
    let cluster = ("cluster", cx.cluster.as_str());
    let name = ("broker", cx.name.as_str());
    let (mut status, own) = (ha.status(), node_labels(cx));
    // A leader without a quorum may already have been replaced.
    let leads = status.leads && ha.lacks_majority().is_none();
    page.put("hotfire_leader", &own, f64::from(u8::from(leads)));
    page.put("hotfire_epoch", &own, status.epoch as f64);
    page.put("hotfire_replica_whole", &own, f64::from(u8::from(defect(cx, ha).is_none())));
    page.put("hotfire_state_digest_matches_total", &own, cx.machine.digests_verified() as f64);
    page.put("hotfire_state_digest_mismatches_total", &own, cx.machine.digest_mismatches() as f64);
    let log_start = cx.store.log_start().unwrap_or(cx.store.min_offset().0);
    page.put("hotfire_log_start_offset", &own, log_start as f64);
    // The standby has its own metrics, so that its outage raises only one alert.
    let standby = standby::members(cx);
    if status.leads && !standby.is_empty() {
        let lagging = standby.iter().filter(|id| !status.is_in_sync(id.cast_signed())).count();
        page.put("hotfire_standby_replicas_out_of_sync", &own, lagging as f64);
    }
    status.members.retain(|member| !standby.contains(&member.id));
    status.replicas.retain(|replica| !standby.contains(&replica.id.cast_unsigned()));
    for address in ha.disconnected_followers(&status) {
        page.put("hotfire_replica_in_sync", &[cluster, ("brokerIP", &address), name], 0.0);
    }
    for replica in status.replicas {
        let labels = [&own[..], &[("replica", &replica.address)]].concat();
        page.put("hotfire_replica_behind_bytes", &labels, replica.behind_bytes as f64);
        let labels = [cluster, ("brokerIP", &replica.address), name];
        page.put("rocketmq_broker_commitlog_diff", &labels, replica.behind_bytes as f64);
        page.put("hotfire_replica_behind_milliseconds", &labels, replica.behind_ms as f64);
        page.put("hotfire_replica_in_sync", &labels, f64::from(u8::from(replica.in_sync)));
    }
}
