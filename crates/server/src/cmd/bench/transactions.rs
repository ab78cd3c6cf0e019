//! `hotfire bench transactions`: measures half messages with their commits, and how quickly the
//! broker checks pending transactions.

use std::collections::BTreeSet;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use clap::Args;
use hotfire_client::{ProducerConfig, TransactionListener, TransactionProducer, TransactionState};
use message::{Message, MessageExt, PhysicalOffset, Properties, property};
use runtime::sync::Mutex;
use runtime::{Boxed, Clock, Monotonic};
use serde_json::{Value, json};

use super::produce::{self, BenchProduceArgs, GROUP, Load};
use super::progress::Progress;
use super::report::Report;
use crate::cmd::common::tool::Tool;
use crate::failure::Failure;

/// The number of distinct property sets, which the messages cycle through.
const DISTINCT: u64 = 65_536;
/// How long the broker waits before it checks a pending transaction. After that, all checks become
/// due as soon as a producer connects.
const IMMUNITY: Duration = Duration::from_secs(1);
/// How long to wait for the next transaction check before giving up. RocketMQ scans only once per
/// `transactionCheckInterval`.
const SILENCE_MAX: Duration = Duration::from_secs(300);
/// The interval at which progress is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Arguments of `bench transactions`.
#[derive(Debug, Args)]
pub(crate) struct BenchTransactionsArgs {
    #[command(flatten)]
    pub(crate) produce: BenchProduceArgs,
    /// Leave this many of the --count transactions pending, then join their producer group and
    /// measure how long the broker takes to check them
    #[arg(long, value_name = "COUNT", requires = "count")]
    pub(crate) undecided: Option<u64>,
}

/// Sends and commits half messages. With `--undecided`, it then connects a producer and measures
/// the broker's checks of the transactions left pending.
pub(crate) async fn run(args: BenchTransactionsArgs) -> Result<(), Failure> {
    if args.produce.batch > 1 {
        return Err(Failure::new("a batch cannot be transactional").remedy("omit --batch"));
    }
    let tool = Tool::start(args.produce.bench.namesrv.clone())?;
    let lanes = produce::prepare(&tool, &args.produce).await?;
    let (count, undecided) = (args.produce.bench.count, args.undecided.unwrap_or(0));
    let commits = move |number| !count.is_some_and(|count| stays_pending(number, undecided, count));
    let run = format!("{:016X}", tool.runtime.clock.now_ms());
    let load =
        Load::transactional(&args.produce, properties(&run, undecided > 0), Arc::new(commits));
    let progress = Progress::start(&tool.runtime, count);
    let begin = tool.runtime.clock.monotonic();
    let tally =
        produce::drive(&tool.runtime, &args.produce, Arc::new(load), lanes, progress.counter())
            .await;
    let elapsed = tool.runtime.clock.monotonic().since(begin);
    progress.finish().await;
    let mut setting = vec![
        ("benchmark", json!("transactions")),
        ("topic", json!(args.produce.bench.topic)),
        ("connections", json!(args.produce.bench.connections)),
        ("in flight", json!(args.produce.in_flight)),
        ("body bytes", json!(args.produce.size)),
    ];
    setting.extend(args.produce.rate.map(|rate| ("rate", json!(rate))));
    let mut outcome = Ok(());
    if undecided > 0 {
        let listener = CheckListener::new(&run, &tool.runtime.clock);
        let checks = listener.wait_for(&tool, undecided).await?;
        setting.extend(checks.metrics(undecided));
        outcome = checks.verdict(undecided);
    }
    tool.client.shutdown().await;
    Report { setting, elapsed, tally }.write(args.produce.bench.json).and(outcome)
}

/// Returns true if message `number` is left pending. The `undecided` pending messages are spread
/// evenly over `count` messages.
fn stays_pending(number: u64, undecided: u64, count: u64) -> bool {
    let before = |number: u64| u128::from(number) * u128::from(undecided) / u128::from(count);
    before(number) != before(number + 1)
}

fn properties(run: &str, has_undecided: bool) -> Vec<String> {
    let encode = |number| {
        let mut properties = Properties::new();
        properties.set(property::UNIQ_KEY, format!("{run}{number:016}"));
        properties.set(property::WAIT, "true");
        properties.set(property::TRAN_MSG, "true");
        properties.set(property::PGROUP, GROUP);
        if has_undecided {
            let immunity = IMMUNITY.as_secs().to_string();
            properties.set(property::CHECK_IMMUNITY_TIME_IN_SECONDS, immunity);
        }
        properties.encode()
    };
    (0..DISTINCT).map(encode).collect()
}

/// A transaction listener that commits every checked transaction and records the times of this
/// run's checks.
struct CheckListener {
    run: String,
    clock: Clock,
    checks: Mutex<Checks>,
}

#[derive(Clone, Default)]
struct Checks {
    halves: BTreeSet<PhysicalOffset>,
    first: Monotonic,
    last: Monotonic,
}

impl CheckListener {
    fn new(run: &str, clock: &Clock) -> Arc<Self> {
        Arc::new(Self { run: run.to_owned(), clock: clock.clone(), checks: Mutex::default() })
    }

    fn checks(&self) -> MutexGuard<'_, Checks> {
        self.checks.lock()
    }

    /// Joins the producer group, and leaves it after `count` transactions were checked or no check
    /// arrived for `SILENCE_MAX`.
    async fn wait_for(self: Arc<Self>, tool: &Tool, count: u64) -> Result<Checks, Failure> {
        self.clock.sleep(2 * IMMUNITY).await;
        let config = ProducerConfig::default();
        let producer = TransactionProducer::start(&tool.client, GROUP, config, self.clone());
        let producer = producer
            .map_err(|error| Failure::from_error("failed to join the producer group", &error))?;
        let begin = self.clock.monotonic();
        loop {
            let checks = self.checks().clone();
            let silent = self.clock.monotonic().since(begin.max(checks.last));
            if checks.halves.len() as u64 >= count || silent > SILENCE_MAX {
                producer.shutdown().await;
                return Ok(checks);
            }
            self.clock.sleep(POLL_INTERVAL).await;
        }
    }
}

impl TransactionListener for CheckListener {
    fn execute<'a>(&'a self, _: &'a Message) -> Boxed<'a, TransactionState> {
        Box::pin(async { TransactionState::Unknown })
    }

    fn check<'a>(&'a self, message: &'a MessageExt) -> Boxed<'a, TransactionState> {
        let now = self.clock.monotonic();
        // Ignore pending transactions left by earlier runs.
        if message.message.unique_key().is_some_and(|key| key.starts_with(&self.run)) {
            let mut checks = self.checks();
            if checks.halves.is_empty() {
                checks.first = now;
            }
            if checks.halves.insert(message.physical_offset) {
                checks.last = now;
            }
        }
        Box::pin(async { TransactionState::Commit })
    }
}

impl Checks {
    fn metrics(&self, undecided: u64) -> Vec<(&'static str, Value)> {
        let round = self.last.since(self.first).as_secs_f64() * 1000.0;
        vec![("undecided", json!(undecided)), ("first to last question ms", json!(round))]
    }

    fn verdict(&self, undecided: u64) -> Result<(), Failure> {
        match undecided.saturating_sub(self.halves.len() as u64) {
            0 => Ok(()),
            missing => Err(Failure::new(format!(
                "the broker did not check {missing} pending transactions"
            ))
            .remedy("list pending transactions with `hotfire tx list`")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pending_transactions_are_spread_evenly() {
        for (undecided, count) in [(100, 1_000_000), (7, 100), (3, 3), (0, 10)] {
            let left: Vec<u64> =
                (0..count).filter(|number| stays_pending(*number, undecided, count)).collect();
            assert_eq!(left.len() as u64, undecided);
            assert!(left.windows(2).all(|pair| pair[1] - pair[0] >= count / undecided));
        }
    }
}
