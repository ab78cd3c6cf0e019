//! Generates the metrics reference by scraping an embedded broker.
//!
//! The broker omits metrics that have no value, so the generator runs a master with a slave, sends
//! some traffic, and waits until the conditional metrics have appeared.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use grpc::proto::{Method, QueryRouteRequest, QueryRouteResponse, Resource};
use hotfire_client::{Client, ClientConfig, Message, PullConsumer, PullOptions, QueueOffset};
use hotfire_client::{ProducerConfig, TransactionListener, TransactionProducer, TransactionState};
use message::MessageExt;
use protocol::body::TopicConfig;
use runtime::Boxed;
use runtime_tokio::TokioRuntime;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::bucket::EmptyBucket;
use super::markdown::{code, code_list, escape, table};
use crate::failure::Failure;
use crate::node::embedded::Standalone;
use crate::node::topology::Topology;

const GROUP: &str = "reference";
const THROTTLED: &str = "throttled";
/// An ordinary topic, and the retry and dead-letter topics of `GROUP`.
const TOPICS: [&str; 3] = ["Reference", "%RETRY%reference", "%DLQ%reference"];

/// One metric for each condition under which the broker exports additional metrics.
const CONDITIONAL: [&str; 17] = [
    "hotfire_group_findings",
    "hotfire_unconsumed_deleted_total",
    "hotfire_grpc_call_seconds",
    "hotfire_quota_delayed_total",
    "hotfire_replica_behind_bytes",
    "hotfire_tier_other_histories",
    "rocketmq_brokeruntime_earliest_message_timestamp",
    "rocketmq_commit_messages_total",
    "rocketmq_consumer_lag_latency",
    "rocketmq_group_diff",
    "rocketmq_group_dlqdiff",
    "rocketmq_group_retrydiff",
    "rocketmq_producer_count",
    "rocketmq_producer_message_size",
    "rocketmq_producer_offset",
    "rocketmq_topic_dlq_offset",
    "rocketmq_topic_retry_offset",
];

/// How many times to send traffic and scrape before giving up.
const ATTEMPTS: u32 = 100;
/// The delay before each attempt, and between its traffic and its scrape.
const SETTLE_TIME: Duration = Duration::from_millis(200);
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

const INTRODUCTION: &str = "\
# Metrics reference

A broker serves Prometheus metrics at `/metrics`, on the address set by `metricsPromExporterHost`
and `metricsPromExporterPort` (default `127.0.0.1:5557`). `hotfire namesrv` uses the same keys
(default `127.0.0.1:5556`) for the [name server metrics](#name-server-metrics).

A metric whose value is unknown is omitted instead of being reported as 0. Replication, topic and
consumer group metrics appear only when the broker has replicas, topics and groups, and
`hotfire_tier_*` metrics only with `tierUrl`.

Broker metrics without a `node_id` label follow the conventions of rocketmq-exporter. Request
`/metrics?exporter=false` to omit them.

";

/// The topic whose messages expire before they are consumed.
const EXPIRING: &str = "Expiring";

/// The description of a metric family.
#[derive(Debug, Default, PartialEq)]
struct Metric {
    help: String,
    kind: String,
    labels: BTreeSet<String>,
}

type Metrics = BTreeMap<String, Metric>;
type AnyError = Box<dyn Error + Send + Sync>;

/// Returns the page.
pub(super) async fn page() -> Result<String, Failure> {
    let mut metrics = collect().await?;
    // The pair has no standby, whose metrics have the labels of the leader's other gauges.
    let labels = metrics.get("hotfire_leader").map(|it| it.labels.clone()).unwrap_or_default();
    for &(name, help) in broker::STANDBY_METRICS {
        let metric =
            Metric { help: help.to_owned(), kind: "gauge".to_owned(), labels: labels.clone() };
        metrics.insert(name.to_owned(), metric);
    }
    let mut text = INTRODUCTION.to_owned();
    for title in ["hotfire metrics", "RocketMQ 5 metrics", "rocketmq-exporter metrics"] {
        let rows = metrics.iter().filter(|(name, metric)| section(name, metric) == title);
        let rows = rows.map(|(name, Metric { help, kind, labels })| {
            vec![code(name), kind.clone(), code_list(labels), escape(help)]
        });
        text += &format!("## {title}\n\n");
        text += &table(&["Metric", "Type", "Labels", "Description"], rows);
    }
    let rows = namesrv::ALL_METRICS.iter().map(|metric| {
        let labels: BTreeSet<String> = metric.labels.iter().map(ToString::to_string).collect();
        vec![code(metric.name), metric.kind().to_owned(), code_list(&labels), escape(metric.help)]
    });
    text += "## Name server metrics\n\n";
    text += &table(&["Metric", "Type", "Labels", "Description"], rows);
    let rows = gateway::METRICS.iter().map(|metric| {
        let labels = code_list(metric.labels());
        vec![code(metric.name), metric.kind().to_owned(), labels, escape(metric.help)]
    });
    text += "## Gateway metrics\n\n";
    text += &table(&["Metric", "Type", "Labels", "Description"], rows);
    let rows = hotfire_client::health::METRICS.iter().map(|&(name, labels, help)| {
        vec![code(name), "gauge".to_owned(), code_list(labels), escape(help)]
    });
    text +=
        "## Console metrics\n\n`hotfire cluster check --prometheus` prints the same metrics.\n\n";
    text += &table(&["Metric", "Type", "Labels", "Description"], rows);
    Ok(text)
}

fn section(name: &str, metric: &Metric) -> &'static str {
    if name.starts_with("hotfire_") {
        "hotfire metrics"
    } else if metric.labels.contains("node_id") {
        "RocketMQ 5 metrics"
    } else {
        "rocketmq-exporter metrics"
    }
}

/// Runs a temporary master and slave, and returns every metric that the master exports.
async fn collect() -> Result<Metrics, Failure> {
    let bucket = EmptyBucket::start().await;
    let bucket = bucket.map_err(|error| Failure::from_error("failed to start a bucket", &error))?;
    let server = Standalone::builder()
        .set("tierUrl", "s3://reference")
        .set("tierEndpoint", format!("http://{}", bucket.address))
        .set("tierCredentialsFile", bucket.credentials.path().display())
        .set("cleanResourceInterval", "200")
        .set("consumerStallTime", "1000")
        .topology(Topology::MasterSlave)
        .launch()?;
    let client = Client::connect(ClientConfig::new(vec![server.namesrv_addr().to_string()]))
        .map_err(|error| Failure::from_error("failed to start the client", &error))?;
    let mut result = Err(AnyError::from("no attempt was made"));
    for _ in 0..ATTEMPTS {
        tokio::time::sleep(SETTLE_TIME).await;
        result = attempt(&server, &client).await;
        if result.is_ok() {
            break;
        }
    }
    client.shutdown().await;
    result.map_err(|error| Failure::from_error("failed to collect the metrics", &*error))
}

/// Sends and consumes on each topic, then scrapes. Fails if a conditional metric is still missing.
async fn attempt(server: &Standalone, client: &Client) -> Result<Metrics, AnyError> {
    let (admin, broker) = (client.admin(), server.broker_addr().to_string());
    for topic in TOPICS.into_iter().chain([EXPIRING]) {
        let retention = (TopicConfig::RETENTION_KEY.to_owned(), "200ms".to_owned());
        let config = TopicConfig {
            attributes: (topic == EXPIRING).then_some(retention).into_iter().collect(),
            topic_name: topic.to_owned(),
            read_queue_nums: 1,
            write_queue_nums: 1,
            ..TopicConfig::default()
        };
        admin.put_topic_at(&broker, &config).await?;
    }
    let mut quota = hotfire_client::Quota::new(hotfire_client::QuotaKind::Topic, TOPICS[0]);
    quota.send_messages = Some(1_000);
    admin.set_quota_at(&broker, &quota).await?;
    let consumer = PullConsumer::new(client, GROUP)?;
    let mut queues = Vec::new();
    for topic in TOPICS.into_iter().chain([EXPIRING]) {
        queues.extend(consumer.queues(topic).await?);
    }
    let producer = client.producer(GROUP).start()?;
    for queue in &queues {
        // The first pull creates the consumer group, which a send to its retry topic requires.
        consumer.pull(queue, QueueOffset(0), 1, &PullOptions::default()).await?;
        producer.send_to(queue, Message::new(queue.topic.clone(), "sample")).await?;
        consumer.commit(queue, QueueOffset(0)).await?;
    }
    // The second read exceeds the quota, which is a finding of its group.
    let mut quota = hotfire_client::Quota::new(hotfire_client::QuotaKind::Group, THROTTLED);
    quota.read_bytes = Some(1);
    admin.set_quota_at(&broker, &quota).await?;
    let throttled = PullConsumer::new(client, THROTTLED)?;
    for _ in 0..2 {
        let options = PullOptions::default();
        let _ = tokio::time::timeout(
            SETTLE_TIME,
            throttled.pull(&queues[0], QueueOffset(0), 1, &options),
        )
        .await;
    }
    let config = ProducerConfig::default();
    let committer = TransactionProducer::start(client, "committer", config, Arc::new(Commit))?;
    let committed = committer.send(Message::new(TOPICS[0], "sample")).await;
    committer.shutdown().await;
    committed?;
    call_grpc(server).await?;
    tokio::time::sleep(SETTLE_TIME).await;
    let metrics = parse(&scrape(server).await?);
    producer.shutdown().await;
    match CONDITIONAL.iter().find(|name| !metrics.contains_key(**name)) {
        Some(missing) => Err(format!("the broker did not export {missing}").into()),
        None => Ok(metrics),
    }
}

/// Queries a route over gRPC.
async fn call_grpc(server: &Standalone) -> Result<(), AnyError> {
    let address = server.grpc_addr().ok_or("the broker has no gRPC endpoint")?.to_string();
    let runtime = TokioRuntime::open(Path::new("."))?;
    let client = grpc::Client::connect(&runtime, &address, GROUP, None).await?;
    let request = QueryRouteRequest { topic: Resource::named(TOPICS[0]), endpoints: None };
    let _: QueryRouteResponse = client.call(Method::QueryRoute, &request, CALL_TIMEOUT).await?;
    Ok(())
}

/// Commits every transaction.
struct Commit;

impl TransactionListener for Commit {
    fn execute<'a>(&'a self, _: &'a Message) -> Boxed<'a, TransactionState> {
        Box::pin(async { TransactionState::Commit })
    }

    fn check<'a>(&'a self, _: &'a MessageExt) -> Boxed<'a, TransactionState> {
        Box::pin(async { TransactionState::Commit })
    }
}

/// Fetches `/metrics` and returns the response body.
async fn scrape(server: &Standalone) -> Result<String, AnyError> {
    let address = server.metrics_addr().ok_or("the broker has no metrics endpoint")?;
    let mut stream = tokio::net::TcpStream::connect(address).await?;
    let request = format!("GET /metrics HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    let (_, body) = response.split_once("\r\n\r\n").ok_or("the HTTP response has no body")?;
    Ok(body.to_owned())
}

/// Parses Prometheus' text format. Label values must not contain quotes.
fn parse(text: &str) -> Metrics {
    let mut metrics = Metrics::new();
    for family in text.split("# HELP ").skip(1) {
        let mut lines = family.lines();
        let Some((name, help)) = lines.next().and_then(|line| line.split_once(' ')) else {
            continue;
        };
        let kind = lines.next().and_then(|line| line.rsplit(' ').next()).unwrap_or_default();
        let pairs =
            lines.filter_map(|line| line.split_once('{')).flat_map(|(_, rest)| rest.split("\","));
        let labels = pairs.filter_map(|pair| Some(pair.split_once('=')?.0));
        // `le` is the bucket bound that every histogram has.
        let labels = labels.filter(|label| *label != "le").map(str::to_owned).collect();
        metrics.insert(
            name.to_owned(),
            Metric { help: help.to_owned(), kind: kind.to_owned(), labels },
        );
    }
    metrics
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_help_type_and_label_names() {
        let text = "# HELP a_seconds Time taken.\n# TYPE a_seconds histogram\n\
                    a_seconds_bucket{node=\"x,y=z\",stage=\"s\",le=\"1\"} 2\n\
                    # HELP b Count.\n# TYPE b gauge\nb 1\n";
        let metrics = parse(text);
        let labels = ["node", "stage"].map(str::to_owned).into();
        let expected = Metric { help: "Time taken.".into(), kind: "histogram".into(), labels };
        assert_eq!(metrics["a_seconds"], expected);
        assert!(metrics["b"].labels.is_empty());
    }
}
