//! `hotfire bench consume`: measures catch-up reads of every queue of a topic, starting at the
//! oldest message.

use std::collections::BTreeMap;

use clap::Args;
use hotfire_client::pipeline::{PullLane, PullPipeline, PullPipelineConfig};
use hotfire_client::route::{MASTER_ID, Route};
use hotfire_client::{ClientError, PullConsumer, Subscription};
use message::QueueOffset;
use runtime::sync::{Either, race};
use runtime::{Clock, Monotonic};
use serde_json::json;
use tokio::sync::oneshot;

use super::access::check_readable;
use super::args::BenchArgs;
use super::progress::{Counter, Progress};
use super::report::Report;
use super::tally::Tally;
use crate::cmd::common::tool::{Tool, broker_unreachable, credentials};
use crate::failure::Failure;

/// The consumer group sent in pull requests. Its offsets are never read or committed.
const GROUP: &str = "hotfire-bench";

/// Arguments of `bench consume`.
#[derive(Debug, Args)]
pub(crate) struct BenchConsumeArgs {
    #[command(flatten)]
    pub(crate) bench: BenchArgs,
    /// Request this many messages per pull
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub(crate) batch: u32,
    /// Consume only messages with these tags, such as A or A||B
    #[arg(long = "tag", alias = "tags", value_name = "TAG")]
    pub(crate) tags: Option<String>,
    /// Consume only messages whose properties match this SQL92 expression
    #[arg(long, value_name = "CONDITION", conflicts_with = "tags")]
    pub(crate) sql: Option<String>,
}

/// Reads until the end of the topic, or until `--count` or `--duration` is reached.
pub(crate) async fn run(args: BenchConsumeArgs) -> Result<(), Failure> {
    let tool = Tool::start(args.bench.namesrv.clone())?;
    let topic = &args.bench.topic;
    let failed = |error: ClientError| tool.failed(format!("failed to read topic {topic}"), &error);
    let route = tool.client.route_to_read(topic).await.map_err(failed)?;
    let mut lanes = lanes(&tool, &route).await.map_err(failed)?;
    if let Some(count) = args.bench.count {
        limit(&mut lanes, count);
    }
    let count: u64 = lanes.values().flatten().map(|lane| lane.end.0 - lane.next.0).sum();
    if count == 0 {
        return Err(Failure::new(format!("topic {topic} has no messages"))
            .remedy(format!("hotfire bench produce --topic {topic}")));
    }
    let readers = connect(&tool, &args, &route, lanes).await?;
    let connections = readers.len();
    let progress = Progress::start(&tool.runtime, Some(count));
    let begin = tool.runtime.clock.monotonic();
    let end = args.bench.duration.map(|duration| begin + duration);
    let tally = drive(&tool, readers, end, progress.counter()).await;
    let elapsed = tool.runtime.clock.monotonic().since(begin);
    progress.finish().await;
    tool.client.shutdown().await;
    let setting = vec![
        ("benchmark", json!("consume")),
        ("topic", json!(topic)),
        ("connections", json!(connections)),
        ("batch", json!(args.batch)),
    ];
    Report { setting, elapsed, tally }.write(args.bench.json)
}

/// Returns the current offset range of every queue, grouped by broker name.
async fn lanes(tool: &Tool, route: &Route) -> Result<BTreeMap<String, Vec<PullLane>>, ClientError> {
    let consumer = PullConsumer::new(&tool.client, GROUP)?;
    let mut lanes: BTreeMap<String, Vec<PullLane>> = BTreeMap::new();
    for queue in &route.subscribe {
        let next = consumer.min_offset(queue).await?;
        let end = consumer.max_offset(queue).await?.max(next);
        check_readable(&consumer, queue, end).await?;
        let lane = PullLane { queue_id: queue.queue_id, next, end };
        lanes.entry(queue.broker_name.clone()).or_default().push(lane);
    }
    Ok(lanes)
}

/// Shortens the offset ranges to at most `count` messages in total, spread about evenly over the
/// queues.
fn limit(lanes: &mut BTreeMap<String, Vec<PullLane>>, count: u64) {
    let mut left = count;
    let mut to_come = lanes.values().map(Vec::len).sum::<usize>() as u64;
    // Process the shortest queues first, so that their unused share goes to the longer queues.
    let mut all: Vec<&mut PullLane> = lanes.values_mut().flatten().collect();
    all.sort_by_key(|lane| lane.end.0 - lane.next.0);
    for lane in all {
        let mine = (lane.end.0 - lane.next.0).min(left.div_ceil(to_come));
        lane.end = QueueOffset(lane.next.0 + mine);
        left -= mine;
        to_come -= 1;
    }
}

/// A connection and the queues that it reads.
struct Reader {
    pipeline: PullPipeline,
    lanes: Vec<PullLane>,
}

/// Connects to every broker. Each queue is read by a single connection, so a broker gets at most
/// one connection per queue.
async fn connect(
    tool: &Tool,
    args: &BenchConsumeArgs,
    route: &Route,
    lanes: BTreeMap<String, Vec<PullLane>>,
) -> Result<Vec<Reader>, Failure> {
    let topic = args.bench.topic.as_str();
    let wanted = match &args.sql {
        Some(condition) => Subscription::sql(topic, condition),
        None => Subscription::new(topic, args.tags.as_deref().unwrap_or("*")),
    };
    let per_broker = (args.bench.connections as usize).div_ceil(lanes.len().max(1));
    let mut readers = Vec::new();
    for (broker_name, lanes) in lanes {
        let Some(address) = route.reader(&broker_name, MASTER_ID) else { continue };
        let connections = per_broker.min(lanes.len());
        for number in 0..connections {
            let config = PullPipelineConfig {
                group: GROUP.to_owned(),
                topic: args.bench.topic.clone(),
                broker_name: broker_name.clone(),
                count_max: args.batch,
            };
            let (net, clock) = (&tool.runtime.net, &tool.runtime.clock);
            let pipeline = PullPipeline::connect(net, clock, address, config)
                .await
                .map_err(|error| broker_unreachable(address, &error))?
                .signed(credentials()?)
                .wanting(&wanted);
            let lanes = lanes.iter().copied().skip(number).step_by(connections).collect();
            readers.push(Reader { pipeline, lanes });
        }
    }
    Ok(readers)
}

/// Runs all readers to completion and returns their combined results.
async fn drive(tool: &Tool, readers: Vec<Reader>, end: Option<Monotonic>, done: Counter) -> Tally {
    let mut results = Vec::new();
    for reader in readers {
        let (to, result) = oneshot::channel();
        let (clock, done) = (tool.runtime.clock.clone(), done.clone());
        tool.runtime.tasks.detach("bench-consume", async move {
            let _ = to.send(read(reader, clock, end, done).await);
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

async fn read(reader: Reader, clock: Clock, end: Option<Monotonic>, mut done: Counter) -> Tally {
    let Reader { mut pipeline, lanes } = reader;
    let mut tally = Tally::new();
    let reading = pipeline.run(lanes, |page| {
        let count = page.count();
        tally.messages += count;
        tally.bytes += page.records.len() as u64;
        tally.record_latency(page.latency);
        done.add(count);
        done.record_latency(page.latency, clock.monotonic());
    });
    let until = async {
        match end {
            Some(end) => clock.sleep_until(end).await,
            None => std::future::pending().await,
        }
    };
    let result = race(reading, until).await;
    match result {
        Either::Right(()) => {}
        Either::Left(Err(error)) => tally.broken.push(error.to_string()),
        Either::Left(Ok(lanes)) => {
            let missed: u64 = lanes.iter().map(|lane| lane.end.0.saturating_sub(lane.next.0)).sum();
            if missed > 0 {
                tally.refuse("no answer with messages".to_owned(), missed);
            }
        }
    }
    tally
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lane(len: u64) -> PullLane {
        PullLane { queue_id: 0, next: QueueOffset(5), end: QueueOffset(5 + len) }
    }

    #[test]
    fn count_limit_is_spread_over_queues_and_never_exceeded() {
        for (lens, count, expected) in [
            (vec![10, 10], 10, 10),
            (vec![1, 100, 100], 50, 50),
            (vec![3, 3], 100, 6),
            (vec![0, 7], 3, 3),
        ] {
            let mut lanes = BTreeMap::from([(
                "b".to_owned(),
                lens.iter().map(|len| lane(*len)).collect::<Vec<_>>(),
            )]);
            limit(&mut lanes, count);
            let left: u64 = lanes["b"].iter().map(|lane| lane.end.0 - lane.next.0).sum();
            assert_eq!(left, expected, "{lens:?} limited to {count}");
        }
    }
}
