//! `hotfire bench produce`: measures sends. The other sending benchmarks reuse its load generator.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clap::{Args, ValueEnum};
use hotfire_client::pipeline::{
    KEY_PLACEHOLDER, Outgoing, PipelineError, Reply, SendPipeline, SendPipelineConfig,
};
use hotfire_client::route::Route;
use hotfire_client::{Producer, ProducerConfig};
use message::{Message, Properties, batch, property};
use protocol::{ResponseCode, SerializeType};
use runtime::sync::{Either, race};
use runtime::{Clock, Monotonic, Runtime};
use serde_json::json;
use tokio::sync::oneshot;

use super::args::BenchArgs;
use super::progress::{Counter, Progress};
use super::report::Report;
use super::tally::Tally;
use crate::cmd::common::tool::{Tool, broker_unreachable, credentials};
use crate::failure::Failure;

/// The producer group used by the benchmarks.
pub(super) const GROUP: &str = "hotfire-bench";
/// The queue count of a topic that the benchmark creates, equal to the broker's default.
pub(super) const QUEUES_MAX: u32 = 8;
/// The default duration of a run.
const DURATION_DEFAULT: Duration = Duration::from_secs(10);
/// The shortest interval at which a paced sender wakes up while it waits for responses.
const WAKE_INTERVAL_MIN: Duration = Duration::from_millis(1);

/// Arguments of `bench produce`, which the other sending benchmarks also accept.
#[derive(Debug, Args)]
pub(crate) struct BenchProduceArgs {
    #[command(flatten)]
    pub(crate) bench: BenchArgs,
    /// Allow this many requests in flight per connection
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub(crate) in_flight: u32,
    /// Set the message body size in bytes
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..=4 << 20))]
    pub(crate) size: u32,
    /// Send this many messages per request
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub(crate) batch: u32,
    /// Send this many messages per second across all connections, and measure latency from each
    /// scheduled send time [default: unlimited]
    #[arg(long, value_name = "PER_SECOND", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) rate: Option<u64>,
    /// Serialize request headers as JSON (the default of RocketMQ clients) or in RocketMQ's binary
    /// format
    #[arg(long, value_enum, default_value = "json")]
    pub(crate) headers: Headers,
    /// Set this tag on every message
    #[arg(long)]
    pub(crate) tag: Option<String>,
    /// Send in turn to the first queue of this many topics, named TOPIC-0, TOPIC-1 and so on. Only
    /// `bench produce` accepts this option
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) topics: Option<u32>,
}

/// The serialization format of request headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Headers {
    Json,
    Binary,
}

/// Sends messages until `--count` or `--duration` is reached, and prints the results.
pub(crate) async fn run(args: BenchProduceArgs) -> Result<(), Failure> {
    let tool = Tool::start(args.bench.namesrv.clone())?;
    let topic = &args.bench.topic;
    let mut lanes = connect_all(&tool, &args).await?;
    if let Some(count) = args.topics {
        let topics: Arc<[String]> = (0..count).map(|number| format!("{topic}-{number}")).collect();
        let step = topics.len() / lanes.len();
        for (number, lane) in lanes.iter_mut().enumerate() {
            lane.pipeline.rotate_topics(topics.clone(), number * step);
            lane.queues = vec![0];
        }
    }
    let progress = Progress::start(&tool.runtime, args.bench.count);
    let begin = tool.runtime.clock.monotonic();
    let load = Arc::new(Load::new(&args));
    let tally = drive(&tool.runtime, &args, load, lanes, progress.counter()).await;
    let elapsed = tool.runtime.clock.monotonic().since(begin);
    progress.finish().await;
    tool.client.shutdown().await;
    let mut setting = vec![
        ("benchmark", json!("produce")),
        ("topic", json!(topic)),
        ("connections", json!(args.bench.connections)),
        ("in flight", json!(args.in_flight)),
        ("body bytes", json!(args.size)),
        ("batch", json!(args.batch)),
    ];
    setting.extend(args.topics.map(|count| ("topics", json!(count))));
    setting.extend(args.rate.map(|rate| ("rate", json!(rate))));
    Report { setting, elapsed, tally }.write(args.bench.json)
}

/// Like [`connect_all`], for the benchmarks that use a single topic.
pub(super) async fn prepare(tool: &Tool, args: &BenchProduceArgs) -> Result<Vec<Lane>, Failure> {
    if args.topics.is_some() {
        return Err(Failure::new("this benchmark uses a single topic").remedy("omit --topics"));
    }
    connect_all(tool, args).await
}

/// Creates the topic if necessary, and connects to its brokers.
async fn connect_all(tool: &Tool, args: &BenchProduceArgs) -> Result<Vec<Lane>, Failure> {
    let topic = &args.bench.topic;
    create_topic(tool, topic).await?;
    let route =
        tool.client.route_to_send(topic, QUEUES_MAX).await.map_err(|error| {
            tool.failed(format!("failed to get a route for topic {topic}"), &error)
        })?;
    connect(tool, args, &route).await
}

/// Sends a single message with the regular producer, which creates the topic and gives a detailed
/// error on failure.
async fn create_topic(tool: &Tool, topic: &str) -> Result<(), Failure> {
    let config =
        ProducerConfig { default_topic_queue_nums: QUEUES_MAX, ..ProducerConfig::default() };
    let producer = Producer::start(&tool.client, GROUP, config)
        .map_err(|error| Failure::from_error("failed to start the producer", &error))?;
    let sent = producer.send(Message::new(topic, "the first message of a benchmark")).await;
    producer.shutdown().await;
    match sent {
        Ok(_) => Ok(()),
        Err(error) => Err(tool.send_failed(format!("failed to send to {topic}"), &error).await),
    }
}

/// A connection and the queues that it sends to, round-robin.
pub(super) struct Lane {
    pipeline: SendPipeline,
    queues: Vec<u32>,
}

async fn connect(
    tool: &Tool,
    args: &BenchProduceArgs,
    route: &Route,
) -> Result<Vec<Lane>, Failure> {
    // Write names are skipped, so the benchmark measures the leader without a forwarding hop.
    let brokers: Vec<&str> = route.broker_names().collect();
    let mut lanes = Vec::new();
    for number in 0..args.bench.connections as usize {
        let broker_name = brokers[number % brokers.len()];
        let Some(address) = route.writer(broker_name) else { continue };
        let mine = route.publish.iter().filter(|queue| queue.broker_name == broker_name);
        let mut queues: Vec<u32> = mine.map(|queue| queue.queue_id).collect();
        if queues.is_empty() {
            continue;
        }
        // Rotate the queues so that concurrent connections do not all start with the same queue.
        let first = number / brokers.len() % queues.len();
        queues.rotate_left(first);
        let config = SendPipelineConfig {
            group: GROUP.to_owned(),
            topic: args.bench.topic.clone(),
            broker_name: broker_name.to_owned(),
            default_topic_queue_nums: QUEUES_MAX,
            serialize_type: match args.headers {
                Headers::Json => SerializeType::Json,
                Headers::Binary => SerializeType::RocketMq,
            },
            in_flight_max: args.in_flight as usize,
        };
        let (net, clock) = (&tool.runtime.net, &tool.runtime.clock);
        let pipeline = SendPipeline::connect(net, clock, address, config)
            .await
            .map_err(|error| broker_unreachable(address, &error))?
            .signed(credentials()?)
            .with_unique_keys(tool.runtime.rng.next_u64());
        lanes.push(Lane { pipeline, queues });
    }
    match lanes.is_empty() {
        true => Err(Failure::new("the topic has no writable queue on any broker")),
        false => Ok(lanes),
    }
}

/// Runs all senders to completion and returns their combined results.
pub(super) async fn drive(
    runtime: &Runtime,
    args: &BenchProduceArgs,
    load: Arc<Load>,
    lanes: Vec<Lane>,
    done: Counter,
) -> Tally {
    let connections = lanes.len() as u64;
    let begin = runtime.clock.monotonic();
    let duration = args.bench.duration.or(args.bench.count.is_none().then_some(DURATION_DEFAULT));
    let mut results = Vec::new();
    for (number, lane) in lanes.into_iter().enumerate() {
        let sender = Sender {
            clock: runtime.clock.clone(),
            end: duration.map(|duration| begin + duration),
            requests_max: args.bench.count.map_or(u64::MAX, |count| {
                share(count.div_ceil(u64::from(args.batch)), connections, number as u64)
            }),
            pace: args.rate.map(|rate| {
                let period = f64::from(args.batch) * connections as f64 / rate as f64;
                Pace { begin, period: Duration::from_secs_f64(period), woke: begin }
            }),
            load: load.clone(),
            first: number as u64,
            step: connections,
            done: done.clone(),
            tally: Tally::new(),
        };
        let (to, result) = oneshot::channel();
        runtime.tasks.detach("bench-produce", async move {
            let _ = to.send(sender.run(lane).await);
        });
        results.push(result);
    }
    let mut sum = Tally::new();
    for result in results {
        match result.await {
            Ok(tally) => sum.add(tally),
            Err(_) => sum.broken.push("the connection's task panicked".to_owned()),
        }
    }
    sum
}

/// Splits `count` into `parts` nearly equal shares that add up to `count`, and returns share
/// `number`.
fn share(count: u64, parts: u64, number: u64) -> u64 {
    count / parts + u64::from(number < count % parts)
}

/// A callback invoked for each sent message with its sequence number, send time and scheduled send
/// time.
pub(super) type Sent = Arc<dyn Fn(u64, Monotonic, Monotonic) + Send + Sync>;

/// A callback that returns whether to commit the half message with the given sequence number.
pub(super) type Commits = Arc<dyn Fn(u64) -> bool + Send + Sync>;

/// The payload of the benchmark's requests.
pub(super) struct Load {
    /// Encoded message properties, used round-robin.
    properties: Vec<String>,
    sent: Option<Sent>,
    /// Set if the messages are half messages.
    commits: Option<Commits>,
    body: Vec<u8>,
    /// The number of messages in `body`.
    messages: u64,
    /// The total size of the message bodies in one request, in bytes.
    bytes: u64,
}

impl Load {
    fn new(args: &BenchProduceArgs) -> Self {
        let size = args.size as usize;
        let body: Vec<u8> = (b'!'..=b'~').cycle().take(size).collect();
        let mut properties = Properties::new();
        // Use the same properties as a real client's message.
        properties.set(property::UNIQ_KEY, KEY_PLACEHOLDER);
        properties.set(property::WAIT, "true");
        if let Some(tag) = &args.tag {
            properties.set(property::TAGS, tag.clone());
        }
        let body = match args.batch {
            1 => body,
            count => {
                let message = Message { properties: properties.clone(), ..Message::new("", body) };
                batch::encode(&vec![message; count as usize]).to_vec()
            }
        };
        let messages = u64::from(args.batch);
        let properties = if args.batch == 1 { properties.encode() } else { String::new() };
        let properties = vec![properties];
        Self {
            properties,
            sent: None,
            commits: None,
            body,
            messages,
            bytes: messages * size as u64,
        }
    }

    /// Creates a load of unbatched messages that cycle through `properties`. `sent` is called for
    /// each message.
    pub(super) fn delayed(args: &BenchProduceArgs, properties: Vec<String>, sent: Sent) -> Self {
        Self { properties, sent: Some(sent), ..Self::new(args) }
    }

    /// Creates a load of half messages that cycle through `properties`. `commits` selects the
    /// messages to commit.
    pub(super) fn transactional(
        args: &BenchProduceArgs,
        properties: Vec<String>,
        commits: Commits,
    ) -> Self {
        Self { properties, commits: Some(commits), ..Self::new(args) }
    }
}

/// The send schedule of one connection when `--rate` is set.
#[derive(Clone, Copy)]
struct Pace {
    begin: Monotonic,
    /// The interval between requests on one connection.
    period: Duration,
    /// The time when the sender last woke up. No request is scheduled earlier than this, so that a
    /// late timer is not measured as broker latency.
    woke: Monotonic,
}

impl Pace {
    fn due(self, number: u64) -> Monotonic {
        self.woke.max(self.begin + self.period.mul_f64(number as f64))
    }
}

/// The state of the task that drives one connection.
struct Sender {
    clock: Clock,
    end: Option<Monotonic>,
    requests_max: u64,
    pace: Option<Pace>,
    load: Arc<Load>,
    /// The global sequence number of this connection's first request.
    first: u64,
    /// The increment between the global sequence numbers of this connection's requests.
    step: u64,
    done: Counter,
    tally: Tally,
}

impl Sender {
    async fn run(mut self, mut lane: Lane) -> Tally {
        let mut requests = 0;
        loop {
            if let Err(error) = self.send_due_requests(&mut lane, &mut requests).await {
                self.tally.broken.push(error.to_string());
                return self.tally;
            }
            let now = self.clock.monotonic();
            if requests >= self.requests_max || self.end.is_some_and(|end| now >= end) {
                return self.tally;
            }
            // The pipeline runs out of requests before the end only when a rate limit is set.
            let due = self.pace.map_or(now, |pace| pace.due(requests));
            self.clock.sleep_until(self.end.map_or(due, |end| due.min(end))).await;
            if let Some(pace) = self.pace.as_mut().filter(|_| due > now) {
                pace.woke = self.clock.monotonic();
            }
        }
    }

    async fn send_due_requests(
        &mut self,
        lane: &mut Lane,
        requests: &mut u64,
    ) -> Result<(), PipelineError> {
        let Self { clock, end, requests_max, pace, load, first, step, done, tally } = self;
        let (load, end, pace, requests_max) = (&**load, *end, *pace, *requests_max);
        let due = |number: u64| pace.map(|pace| pace.due(number));
        let (queues, mut ended, encoded) = (&lane.queues, false, AtomicU64::new(*requests));
        let next = |number: u64, now: Monotonic| {
            ended |= number >= requests_max || end.is_some_and(|end| now >= end);
            if ended || due(number).is_some_and(|due| now < due) {
                return None;
            }
            encoded.store(number + 1, Ordering::Relaxed);
            let queue_id = queues[number as usize % queues.len()];
            let sequence = *first + number * *step;
            if let Some(sent) = &load.sent {
                sent(sequence, now, due(number).unwrap_or(now));
            }
            let properties = &load.properties[(sequence % load.properties.len() as u64) as usize];
            let body = &load.body;
            Some(Outgoing { queue_id, properties, body, batch: load.messages > 1 })
        };
        let report = |reply: Reply<'_>| {
            let latency = since_due(reply.latency, reply.sent_at, due(reply.number));
            tally.record_latency(latency);
            done.record_latency(latency, reply.sent_at + reply.latency);
            match reply.code {
                ResponseCode::SUCCESS => {
                    tally.messages += load.messages;
                    tally.bytes += load.bytes;
                    done.add(load.messages);
                }
                code => tally.refuse(code.to_string(), load.messages),
            }
        };
        let sending = async {
            let Some(commits) = &load.commits else { return lane.pipeline.run(next, report).await };
            let commits = |number| commits(*first + number * *step);
            lane.pipeline.run_transactions(next, commits, report).await
        };
        // The pipeline sends only when its task is woken. Without this timer, a slow response would
        // turn the following requests into a burst.
        let waking = async {
            while let Some(due) = due(encoded.load(Ordering::Relaxed)) {
                clock.sleep_until(due.max(clock.monotonic() + WAKE_INTERVAL_MIN)).await;
            }
            std::future::pending::<Infallible>().await
        };
        let Either::Left(result) = race(sending, waking).await;
        *requests = encoded.into_inner();
        result
    }
}

/// Returns a request's latency measured from its scheduled time `due`, which includes any time
/// spent waiting for earlier requests.
fn since_due(latency: Duration, sent: Monotonic, due: Option<Monotonic>) -> Duration {
    latency + due.map_or(Duration::ZERO, |due| sent.since(due))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_sum_up_to_the_count() {
        for (count, parts) in [(10, 3), (2, 16), (1000, 16), (7, 7)] {
            let sum: u64 = (0..parts).map(|number| share(count, parts, number)).sum();
            assert_eq!(sum, count);
        }
    }

    #[test]
    fn latency_is_measured_from_the_scheduled_time() {
        let at = |millis| Monotonic(Duration::from_millis(millis));
        let latency = Duration::from_millis(3);
        assert_eq!(since_due(latency, at(10), None), latency);
        assert_eq!(since_due(latency, at(10), Some(at(9))), Duration::from_millis(4));
        assert_eq!(since_due(latency, at(110), Some(at(10))), Duration::from_millis(103));
    }

    #[test]
    fn late_timer_affects_neither_latency_nor_rate() {
        let at = |millis| Monotonic(Duration::from_millis(millis));
        let pace = Pace { begin: at(0), period: Duration::from_secs(1), woke: at(1_003) };
        assert_eq!([pace.due(1), pace.due(2)], [at(1_003), at(2_000)]);
    }
}
