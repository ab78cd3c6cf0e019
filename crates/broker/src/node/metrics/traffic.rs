//! Collects RocketMQ 5's metrics about requests, producers and transactions.

use std::collections::BTreeMap;

use protocol::version;

use crate::base::counters::activity::{Activity, REQUEST_MICROS};
use crate::base::counters::distribution::Distribution;
use crate::handlers::context::Context;
use crate::node::metrics::page::{Page, flag, node_labels};
use crate::node::metrics::quotas;

/// The requests that the broker may hold until a message arrives.
const LONG_POLLING: [&str; 4] =
    ["PULL_MESSAGE", "LITE_PULL_MESSAGE", "POP_MESSAGE", "NOTIFICATION"];

/// The metrics for the creation of topics and groups, each with the name prefix of its requests.
const CREATIONS: [(&str, &str); 2] = [
    ("rocketmq_topic_create_execution_time_milliseconds", "UPDATE_AND_CREATE_TOPIC"),
    (
        "rocketmq_consumer_group_create_execution_time_milliseconds",
        "UPDATE_AND_CREATE_SUBSCRIPTIONGROUP",
    ),
];

/// Adds the metrics to `page`.
pub(super) fn collect(cx: &Context, page: &mut Page) {
    let topics = &cx.state().topics;
    let activity = {
        let mut activity = cx.activity.lock();
        activity.transactions.retain(|topic, _| topics.get(topic).is_some());
        activity.clone()
    };
    let node @ [cluster, kind, id] = node_labels(cx);
    request_metrics(node, &activity, page);
    for (processor, limiter) in
        [("send", &cx.shared.send_limiter), ("pull", &cx.shared.pull_limiter)]
    {
        let labels = [cluster, kind, id, ("processor", processor)];
        page.put("rocketmq_processor_watermark", &labels, limiter.in_use() as f64);
    }
    page.put_distribution("rocketmq_message_size", &node, &activity.message_sizes, 1.0);
    let delays = &activity.timer_delays;
    page.put_distribution("rocketmq_delay_message_latency_seconds", &node, delays, 1e3);
    for (topic, outcomes) in &activity.transactions {
        let labels = [cluster, kind, id, ("topic", topic)];
        let commits = &outcomes.commits;
        let count: u64 = commits.counts.iter().sum();
        page.put("rocketmq_commit_messages_total", &labels, count as f64);
        page.put("rocketmq_rollback_messages_total", &labels, outcomes.rollbacks as f64);
        page.put_distribution(
            "rocketmq_finish_message_latency_milliseconds",
            &labels,
            commits,
            1.0,
        );
    }
    producer_connections(cx, page);
    quotas::collect(cx, activity.throttled, page);
}

fn request_metrics(node: [(&str, &str); 3], activity: &Activity, page: &mut Page) {
    let [cluster, kind, id] = node;
    let requests = activity.requests();
    for ((request, response), latencies) in &requests {
        let labels = [
            cluster,
            kind,
            id,
            ("protocol_type", "remoting"),
            ("request_code", &request.to_lowercase()),
            ("response_code", &response.unwrap_or_default().to_lowercase()),
            ("is_long_polling", flag(LONG_POLLING.contains(request))),
            ("result", if response.is_some() { "success" } else { "oneway" }),
        ];
        page.put_distribution("rocketmq_rpc_latency_milliseconds", &labels, latencies, 1e3);
    }
    for ((method, status), latencies) in &activity.grpc_calls {
        let labels = [cluster, kind, id, ("method", *method), ("status", *status)];
        page.put_distribution("hotfire_grpc_call_seconds", &labels, latencies, 1e6);
    }
    for (name, prefix) in CREATIONS {
        for (status, is_success) in [("success", true), ("failure", false)] {
            let mut all = Distribution::new(REQUEST_MICROS);
            for ((request, response), latencies) in &requests {
                let has_status = response.is_some_and(|code| (code == "SUCCESS") == is_success);
                if request.starts_with(prefix) && has_status {
                    all.merge(latencies);
                }
            }
            let labels = [cluster, kind, id, ("invocation_status", status)];
            page.put_distribution(name, &labels, &all, 1e3);
        }
    }
}

/// Adds the number of connected producers by client language and version.
fn producer_connections(cx: &Context, page: &mut Page) {
    let mut counts: BTreeMap<(&str, String), u64> = BTreeMap::new();
    let groups = cx.clients.producers().groups();
    for group in groups {
        let members = cx.clients.producers().members(&group);
        for software in members.iter().map(|producer| producer.software) {
            // Clients choose these values, so unknown ones share a series.
            let release = version::release(software.version);
            let release = release.map_or("unknown".to_owned(), |(a, b, c)| format!("v{a}_{b}_{c}"));
            *counts.entry((software.language.name(), release)).or_default() += 1;
        }
    }
    let [cluster, kind, id] = node_labels(cx);
    for ((language, release), count) in counts {
        let labels = [
            cluster,
            kind,
            id,
            ("protocol_type", "remoting"),
            ("language", &language.to_lowercase()),
            ("version", &release),
        ];
        page.put("rocketmq_producer_connections", &labels, count as f64);
    }
}
