//! `hotfire bench delay` and `hotfire bench latency`: measure how late delayed and ordinary
//! messages reach a consumer.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use clap::Args;
use hdrhistogram::Histogram;
use hotfire_client::{ClientError, PullConsumer, PullOptions};
use message::{MessageExt, MessageQueue, Properties, QueueOffset, property};
use runtime::sync::Mutex;
use runtime::{Clock, Monotonic};
use serde_json::{Value, json};
use text::duration;

use super::access::check_readable;
use super::produce::{self, BenchProduceArgs, GROUP, Load};
use super::progress::Progress;
use super::report::Report;
use super::tally::{histogram, percentile_millis};
use crate::cmd::common::timers::require_timers;
use crate::cmd::common::tool::Tool;
use crate::failure::Failure;

/// The default number of messages to send.
const COUNT_DEFAULT: u64 = 100_000;
/// The default rate (messages per second) and duration of `bench latency`.
const RATE_DEFAULT: u64 = 1_000;
const DURATION_DEFAULT: Duration = Duration::from_secs(10);
/// The number of messages per pull, which is RocketMQ's maximum.
const PULL_MAX: u32 = 32;
/// The long-poll timeout of each pull.
const HOLD: Duration = Duration::from_secs(10);
/// Outstanding messages are considered lost when none has arrived for this long. A lagging broker
/// keeps delivering, so it does not trigger the timeout.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// How long to keep consuming at the end in order to detect duplicates.
const LINGER: Duration = Duration::from_secs(1);
/// How long to wait for a new topic to be registered with the name server.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval at which progress is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The maximum number of distinct property sets to generate with `--no-wait`.
const DISTINCT_MAX: u64 = 65_536;

/// Arguments of `bench delay`.
#[derive(Debug, Args)]
pub(crate) struct BenchDelayArgs {
    #[command(flatten)]
    pub(crate) produce: BenchProduceArgs,
    /// Delay each message by this long
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    pub(crate) delay: Duration,
    /// Add an extra delay of up to this long, distributed evenly across messages
    #[arg(long, value_name = "TIME", value_parser = duration, conflicts_with = "level")]
    pub(crate) spread: Option<Duration>,
    /// Use this delay level, as RocketMQ 4 requires. --delay must equal the level's duration
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) level: Option<u32>,
    /// Exit after sending, without waiting for delivery
    #[arg(long)]
    pub(crate) no_wait: bool,
}

/// Sends messages at a fixed rate to long-polling consumers, and reports the latency from each
/// scheduled send time to delivery.
pub(crate) async fn latency(mut args: BenchProduceArgs) -> Result<(), Failure> {
    let rate = *args.rate.get_or_insert(RATE_DEFAULT);
    let lasts = args.bench.duration.unwrap_or(DURATION_DEFAULT);
    let count = (rate as f64 * lasts.as_secs_f64()).ceil() as u64;
    args.bench.count.get_or_insert(count.max(1));
    let (delay, spread, level) = (Duration::ZERO, None, None);
    run(BenchDelayArgs { produce: args, delay, spread, level, no_wait: false }).await
}

/// Sends delayed messages, waits for their delivery, and reports how late they were.
pub(crate) async fn run(mut args: BenchDelayArgs) -> Result<(), Failure> {
    if args.produce.batch > 1 {
        return Err(Failure::new("this benchmark does not support batches").remedy("omit --batch"));
    }
    let count = *args.produce.bench.count.get_or_insert(COUNT_DEFAULT);
    let tool = Tool::start(args.produce.bench.namesrv.clone())?;
    if args.level.is_none() && !args.delay.is_zero() {
        require_timers(&tool, &args.produce.bench.topic).await?;
    }
    let lanes = produce::prepare(&tool, &args.produce).await?;
    // The run ID distinguishes this run's messages from those that an earlier run left pending in
    // the topic.
    let run = format!("{:016X}", tool.runtime.clock.now_ms());
    let delays = Delays::new(&args, if args.no_wait { count.min(DISTINCT_MAX) } else { count });
    let due: Vec<AtomicU64> = (0..delays.count).map(|_| AtomicU64::new(0)).collect();
    let tracker = DeliveryTracker::new(run.clone(), Arc::new(due));
    if !args.no_wait {
        let failed = |error: ClientError| tool.failed("failed to start the consumers", &error);
        tracker.listen(&tool, &args.produce.bench.topic).await.map_err(failed)?;
    }
    let load = Load::delayed(&args.produce, delays.properties(&run), {
        let due = tracker.due.clone();
        Arc::new(move |number: u64, sent: Monotonic, was_due: Monotonic| {
            let number = number % delays.count;
            // A delay is measured from the actual send, because it starts when the broker receives
            // the message.
            let from = if delays.is_immediate() { was_due } else { sent };
            let micros = (from.0 + delays.of(number)).as_micros() as u64;
            due[number as usize].store(micros, Ordering::Relaxed);
        })
    });
    let progress = Progress::start(&tool.runtime, Some(count));
    let begin = tool.runtime.clock.monotonic();
    let tally =
        produce::drive(&tool.runtime, &args.produce, Arc::new(load), lanes, progress.counter())
            .await;
    let elapsed = tool.runtime.clock.monotonic().since(begin);
    progress.finish().await;
    let mut setting = vec![
        ("benchmark", json!(if delays.is_immediate() { "latency" } else { "delay" })),
        ("topic", json!(args.produce.bench.topic)),
        ("connections", json!(args.produce.bench.connections)),
        ("in flight", json!(args.produce.in_flight)),
        ("body bytes", json!(args.produce.size)),
    ];
    if !delays.is_immediate() {
        setting.push(("delay ms", json!(args.delay.as_millis() as u64)));
    }
    setting.extend(args.produce.rate.map(|rate| ("rate", json!(rate))));
    let mut outcome = Ok(());
    if !args.no_wait {
        let arrivals = tracker.wait_for(&tool.runtime.clock, tally.messages).await;
        setting.extend(arrivals.metrics(tally.messages));
        outcome = arrivals.verdict(tally.messages);
    }
    tool.client.shutdown().await;
    Report { setting, elapsed, tally }.write(args.produce.bench.json).and(outcome)
}

/// Assigns a delay to each message and encodes it as message properties.
#[derive(Clone, Copy)]
struct Delays {
    first: Duration,
    spread: Duration,
    level: Option<u32>,
    count: u64,
}

impl Delays {
    fn new(args: &BenchDelayArgs, count: u64) -> Self {
        Self {
            first: args.delay,
            spread: args.spread.unwrap_or_default(),
            level: args.level,
            count,
        }
    }

    /// Returns true if the messages have no delay.
    fn is_immediate(self) -> bool {
        self.first.is_zero() && self.spread.is_zero() && self.level.is_none()
    }

    /// Returns the delay of message `number`. Delays are spread evenly, and consecutive messages
    /// get very different delays so that delivery order differs from send order.
    fn of(self, number: u64) -> Duration {
        /// 2⁶⁴ divided by the golden ratio.
        const STEP: u64 = 0x9E37_79B9_7F4A_7C15;
        let part = number.wrapping_mul(STEP) as f64 / u64::MAX as f64;
        Duration::from_millis((self.first + self.spread.mul_f64(part)).as_millis() as u64)
    }

    /// Returns the encoded properties of every message. The unique key contains the message's
    /// number.
    fn properties(self, run: &str) -> Vec<String> {
        let encode = |number| {
            let mut properties = Properties::new();
            properties.set(property::UNIQ_KEY, format!("{run}{number:016}"));
            properties.set(property::WAIT, "true");
            match self.level {
                None if self.is_immediate() => {}
                Some(level) => properties.set(property::DELAY, level.to_string()),
                None => {
                    let delay = self.of(number).as_millis().to_string();
                    properties.set(property::TIMER_DELAY_MS, delay);
                }
            }
            properties.encode()
        };
        (0..self.count).map(encode).collect()
    }
}

/// Tracks when each message is due and when it arrives.
#[derive(Clone)]
struct DeliveryTracker {
    run: Arc<str>,
    /// The due time of each message by number, in µs of the monotonic clock. Zero until the message
    /// is sent.
    due: Arc<Vec<AtomicU64>>,
    arrivals: Arc<Mutex<Arrivals>>,
}

/// Statistics about the messages received so far.
#[derive(Clone)]
struct Arrivals {
    count: u64,
    duplicates: u64,
    /// Whether each message has arrived, indexed by message number.
    seen: Vec<bool>,
    late: Histogram<u64>,
    last: Monotonic,
}

impl DeliveryTracker {
    fn new(run: String, due: Arc<Vec<AtomicU64>>) -> Self {
        let (late, last) = (histogram(), Monotonic::default());
        let arrivals =
            Arrivals { count: 0, duplicates: 0, seen: vec![false; due.len()], late, last };
        Self { run: run.into(), due, arrivals: Arc::new(Mutex::new(arrivals)) }
    }

    fn arrivals(&self) -> MutexGuard<'_, Arrivals> {
        self.arrivals.lock()
    }

    /// Spawns one task per queue, which consumes from the queue's current end until the process
    /// exits.
    async fn listen(&self, tool: &Tool, topic: &str) -> Result<(), ClientError> {
        let consumer = PullConsumer::new(&tool.client, GROUP)?;
        let began = tool.runtime.clock.monotonic();
        // A broker registers a new topic with the name server shortly after creating it.
        let queues = loop {
            match consumer.queues(topic).await {
                Err(ClientError::TopicUnknown { .. })
                    if tool.runtime.clock.monotonic().since(began) < REGISTRATION_TIMEOUT =>
                {
                    tool.runtime.clock.sleep(POLL_INTERVAL).await;
                }
                settled => break settled?,
            }
        };
        for queue in queues {
            let next = consumer.max_offset(&queue).await?;
            check_readable(&consumer, &queue, next).await?;
            let (tracker, consumer) = (self.clone(), consumer.clone());
            let clock = tool.runtime.clock.clone();
            tool.runtime.tasks.detach("bench-delay", async move {
                tracker.read(&clock, &consumer, &queue, next).await;
            });
        }
        Ok(())
    }

    async fn read(
        &self,
        clock: &Clock,
        consumer: &PullConsumer,
        queue: &MessageQueue,
        mut next: QueueOffset,
    ) {
        let options = PullOptions { hold: HOLD, ..PullOptions::default() };
        loop {
            match consumer.pull(queue, next, PULL_MAX, &options).await {
                Ok(pulled) => {
                    self.note(&pulled.messages, clock.monotonic());
                    next = pulled.next_begin;
                }
                // Retry. If the error persists, the undelivered messages are reported as missing.
                Err(_) => clock.sleep(POLL_INTERVAL).await,
            }
        }
    }

    fn note(&self, messages: &[MessageExt], now: Monotonic) {
        let mut arrivals = self.arrivals();
        for message in messages {
            let key = message.message.unique_key().and_then(|key| key.strip_prefix(&*self.run));
            let Some(number) = key.and_then(|number| number.parse::<u64>().ok()) else { continue };
            let Some(due) = self.due.get(number as usize) else { continue };
            if std::mem::replace(&mut arrivals.seen[number as usize], true) {
                arrivals.duplicates += 1;
                continue;
            }
            arrivals.count += 1;
            // The broker's clock has millisecond resolution, so a message can arrive up to 1 ms
            // early. Treat that as on time.
            let late = (now.0.as_micros() as u64).saturating_sub(due.load(Ordering::Relaxed));
            arrivals.late.saturating_record(late);
            arrivals.last = now;
        }
    }

    /// Waits until `count` messages have arrived, or until none has arrived for `SILENCE_MAX`.
    async fn wait_for(&self, clock: &Clock, count: u64) -> Arrivals {
        let last_due = self.due.iter().map(|due| due.load(Ordering::Relaxed)).max().unwrap_or(0);
        let last_due = Monotonic(Duration::from_micros(last_due));
        loop {
            let (arrived, last) = {
                let arrivals = self.arrivals();
                (arrivals.count, arrivals.last)
            };
            if arrived >= count || clock.monotonic() > last.max(last_due) + SILENCE_MAX {
                break;
            }
            clock.sleep(POLL_INTERVAL).await;
        }
        clock.sleep(LINGER).await;
        self.arrivals().clone()
    }
}

impl Arrivals {
    fn metrics(&self, sent: u64) -> Vec<(&'static str, Value)> {
        let late = |percent| json!(percentile_millis(&self.late, percent));
        vec![
            ("late P50 ms", late(50.0)),
            ("late P99 ms", late(99.0)),
            ("late max ms", late(100.0)),
            ("missing", json!(sent.saturating_sub(self.count))),
            ("came twice", json!(self.duplicates)),
        ]
    }

    fn verdict(&self, sent: u64) -> Result<(), Failure> {
        let missing = sent.saturating_sub(self.count);
        match (missing, self.duplicates) {
            (0, 0) => Ok(()),
            (0, duplicates) => {
                Err(Failure::new(format!("{duplicates} messages were delivered more than once")))
            }
            (missing, _) => Err(Failure::new(format!("{missing} messages were not delivered"))
                .remedy("with --level, set --delay to the duration of that level")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delays(level: Option<u32>, spread_s: u64) -> Delays {
        let (first, spread) = (Duration::from_secs(5), Duration::from_secs(spread_s));
        Delays { first, spread, level, count: 1000 }
    }

    #[test]
    fn delays_fill_the_spread_evenly() {
        let mut all: Vec<u128> =
            (0..1000).map(|number| delays(None, 10).of(number).as_millis()).collect();
        all.sort_unstable();
        for (tenth, part) in all.chunks(100).enumerate() {
            let from = 5000 + tenth as u128 * 1000;
            assert!(part[0] >= from - 50 && part[99] <= from + 1050, "{tenth}: {part:?}");
        }
        assert_eq!(delays(None, 0).of(7), Duration::from_secs(5));
    }

    #[test]
    fn undelayed_messages_have_no_delay_property() {
        let (first, spread) = (Duration::ZERO, Duration::ZERO);
        let none = Delays { first, spread, level: None, count: 2 }.properties("run");
        let properties = Properties::decode(&none[1]);
        assert_eq!(properties.get(property::TIMER_DELAY_MS), None);
        assert_eq!(properties.get(property::UNIQ_KEY), Some("run0000000000000001"));
    }

    #[test]
    fn delay_level_replaces_the_timer_property() {
        let level = Properties::decode(&delays(Some(2), 0).properties("run")[3]);
        assert_eq!(
            (level.get(property::DELAY), level.get(property::TIMER_DELAY_MS)),
            (Some("2"), None)
        );
        let time = Properties::decode(&delays(None, 0).properties("run")[3]);
        assert_eq!(
            (time.get(property::DELAY), time.get(property::TIMER_DELAY_MS)),
            (None, Some("5000"))
        );
    }
}
