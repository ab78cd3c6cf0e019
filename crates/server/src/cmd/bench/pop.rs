//! `hotfire bench pop`: measures POP consumption, in which each message has its own acknowledgement.

use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use hotfire_client::{ClientError, PopConsumer, PopOptions, Subscription};
use protocol::ResponseCode;
use runtime::{Clock, Monotonic};
use serde_json::json;
use tokio::sync::oneshot;

use super::args::BenchArgs;
use super::progress::{Counter, Progress};
use super::report::Report;
use super::tally::Tally;
use crate::cmd::common::diagnosis::NO_GROUP;
use crate::cmd::common::tool::Tool;
use crate::failure::Failure;

/// Arguments of `bench pop`.
#[derive(Debug, Args)]
pub(crate) struct BenchPopArgs {
    #[command(flatten)]
    bench: BenchArgs,
    /// Consume as this group. A new group starts at the oldest message
    #[arg(short, long, default_value = "hotfire-bench-pop")]
    group: String,
}

/// Consumes until the topic is empty, or until `--count` or `--duration` is reached.
pub(crate) async fn run(args: BenchPopArgs) -> Result<(), Failure> {
    let BenchArgs { namesrv, topic, connections, duration, count, json } = args.bench;
    let start = |_| Tool::start(namesrv.clone());
    let tools = (0..connections).map(start).collect::<Result<Vec<_>, _>>()?;
    let (first, clock) = (&tools[0], &tools[0].runtime.clock);
    let failed = |error: ClientError| first.failed(format!("failed to pop from {topic}"), &error);
    first.client.route_to_read(&topic).await.map_err(failed)?;
    let progress = Progress::start(&first.runtime, count);
    let begin = clock.monotonic();
    let mut results = Vec::new();
    for tool in &tools {
        let receiver = Receiver {
            consumer: PopConsumer::new(&tool.client, &args.group).map_err(failed)?,
            wanted: Subscription::new(&topic, "*"),
            clock: clock.clone(),
            end: duration.map(|duration| begin + duration),
            count_max: count.map_or(u64::MAX, |count| count.div_ceil(connections.into())),
        };
        let ((to, result), done) = (oneshot::channel(), progress.counter());
        tool.runtime.tasks.detach("bench-pop", async move {
            let _ = to.send(receiver.run(done).await);
        });
        results.push(result);
    }
    let mut tally = Tally::new();
    for result in results {
        match result.await {
            Ok(other) => tally.add(other),
            Err(_) => tally.broken.push("the connection's task panicked".to_owned()),
        }
    }
    let elapsed = clock.monotonic().since(begin);
    progress.finish().await;
    join_all(tools.iter().map(|tool| tool.client.shutdown())).await;
    if tally.messages == 0 && tally.broken.is_empty() && tally.refused.is_empty() {
        return Err(Failure::new(format!(
            "topic {topic} has no messages for group {}",
            args.group
        ))
        .remedy(format!("hotfire bench produce --topic {topic}")));
    }
    let setting = vec![
        ("benchmark", json!("pop")),
        ("topic", json!(topic)),
        ("connections", json!(connections)),
    ];
    Report { setting, elapsed, tally }.write(json)
}

/// The state of the task that drives one connection.
struct Receiver {
    consumer: PopConsumer,
    wanted: Subscription,
    clock: Clock,
    end: Option<Monotonic>,
    count_max: u64,
}

impl Receiver {
    /// Pops batches and acknowledges their messages concurrently. A latency covers both steps.
    async fn run(self, mut done: Counter) -> Tally {
        let mut tally = Tally::new();
        // A short wait distinguishes an empty topic from queues that other pops have locked.
        let hold = Duration::from_millis(100);
        let mut options = PopOptions { hold, from_first: true, ..PopOptions::default() };
        loop {
            let began = self.clock.monotonic();
            let left = self.count_max.saturating_sub(tally.messages);
            if left == 0 || self.end.is_some_and(|end| began >= end) {
                return tally;
            }
            options.count_max = left.min(options.count_max.into()) as u32;
            let batch = match self.consumer.pop(&self.wanted, &options).await {
                Ok(batch) if batch.is_empty() => return tally,
                Ok(batch) => batch,
                Err(ClientError::Refused { code: ResponseCode::FLOW_CONTROL, .. }) => {
                    tally.refuse("FLOW_CONTROL".to_owned(), 1);
                    continue;
                }
                Err(ClientError::Refused {
                    code: ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST,
                    ..
                }) => {
                    tally.broken.push(format!("the group of --group does not exist; {NO_GROUP}"));
                    return tally;
                }
                Err(error) => {
                    tally.broken.push(error.to_string());
                    return tally;
                }
            };
            let acks = join_all(batch.iter().map(|it| self.consumer.acknowledge(it))).await;
            let now = self.clock.monotonic();
            tally.record_latency(now.since(began));
            done.record_latency(now.since(began), now);
            for (popped, ack) in batch.iter().zip(acks) {
                if ack.is_err() {
                    tally.refuse("failed acknowledgement".to_owned(), 1);
                    continue;
                }
                tally.messages += 1;
                tally.bytes += popped.message.message.body.len() as u64;
                done.add(1);
            }
        }
    }
}
