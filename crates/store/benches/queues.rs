//! Measures the cost of many queues: `cargo bench -p store --bench queues -- [MESSAGES]
//! [TOPICS]`.
//!
//! The same messages are sent to 5 queues and to `TOPICS` × 5 queues (default 100,000). Each run
//! reports append and dispatch time, memory, open files, shutdown time, and startup time after a
//! graceful shutdown and after a kill. For the kill, the program runs itself as a child process.

#![expect(clippy::disallowed_methods, reason = "the benchmark reads its resource usage from /proc")]

use std::error::Error;
use std::io::Write;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use message::record::body_crc;
use message::{PhysicalOffset, SysFlag};
use runtime::Clock;
use runtime_tokio::TokioRuntime;
use store::{Append, AppendError, QueueHandle, Store, StoreConfig, StoreHandles};

type Failure = Box<dyn Error>;

/// Messages appended per acquisition of the append lock, as on a busy connection.
const BATCH: u64 = 32;
/// Messages appended between two clock readings.
const ROUND: u64 = 10_000;
const QUEUES_PER_TOPIC: u64 = 5;

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> Result<(), Failure> {
    let arguments: Vec<String> =
        std::env::args().skip(1).filter(|argument| argument != "--bench").collect();
    if let [verb, root, topics] = arguments.as_slice()
        && verb == "victim"
    {
        return be_killed(Path::new(root), topics.parse()?).await;
    }
    let number = |at: usize| arguments.get(at).map(|argument| argument.parse::<u64>()).transpose();
    let messages = number(0)?.unwrap_or(1_000_000);
    let topics = number(1)?.unwrap_or(20_000);
    let few = measure(1, messages).await?;
    let many = measure(topics, messages).await?;
    let mut out = std::io::stdout().lock();
    writeln!(out, "{:<34} {:>14} {:>14}", "", few.queues, many.queues)?;
    for (few, many) in few.rows.iter().zip(&many.rows) {
        writeln!(out, "{:<34} {:>14} {:>14}", few.0, few.1, many.1)?;
    }
    Ok(())
}

/// The results of the run with one queue count.
struct Results {
    queues: String,
    rows: Vec<(&'static str, String)>,
}

async fn measure(topics: u64, messages: u64) -> Result<Results, Failure> {
    let root = tempfile::tempdir()?;
    let mut rows = Vec::new();
    let runtime = TokioRuntime::open(root.path())?;
    let clock = runtime.clock.clone();
    let since = |begun| clock.monotonic().since(begun);
    let each = |took: Duration| format!("{} ns", took.as_nanos() / u128::from(messages.max(1)));

    let store = open(root.path()).await?;
    let queues = handles(&store, topics);
    let begun = clock.monotonic();
    fill(&store, &queues, 0..queues.len() as u64).await?;
    rows.push(("first message of every queue", format!("{:.1?}", since(begun))));
    store.dispatched().wait(store.appended().reached()).await?;
    rows.push(("… and its file", format!("{:.1?}", since(begun))));
    let appends = rounds(&store, &queues, messages).await?;
    rows.push(("append CPU time: to 5 queues", each(appends.few)));
    rows.push(("… to all, round-robin", each(appends.all)));
    rows.push(("… to 5 while all are dispatched", each(appends.few_beside)));
    let begun = clock.monotonic();
    fill(&store, &queues, 0..messages).await?;
    store.dispatched().wait(store.appended().reached()).await?;
    rows.push(("append and dispatch", each(since(begun))));
    rows.push(("find a queue by its name", each(find(&store, topics, messages, &clock)?)));
    rows.push(("queue files open", store.queue_files_open().to_string()));
    rows.push(("descriptors", std::fs::read_dir("/proc/self/fd")?.count().to_string()));
    rows.push(("anonymous memory", anonymous()?));
    drop(queues);
    let begun = clock.monotonic();
    store.shutdown().await?;
    rows.push(("shut down", format!("{:.1?}", since(begun))));
    drop(store);

    let begun = clock.monotonic();
    let store = open(root.path()).await?;
    rows.push(("startup after graceful shutdown", format!("{:.1?}", since(begun))));
    store.shutdown().await?;
    drop(store);
    let program = std::env::current_exe()?;
    let mut victim = Command::new(program);
    victim.arg("victim").arg(root.path()).arg(topics.to_string()).status()?;
    let begun = clock.monotonic();
    let store = open(root.path()).await?;
    rows.push(("startup after a kill", format!("{:.1?}", since(begun))));
    store.caught_up().await?;
    rows.push(("… until all is visible", format!("{:.1?}", since(begun))));
    store.shutdown().await?;
    let queues = format!("{} queues", topics * QUEUES_PER_TOPIC);
    Ok(Results { queues, rows })
}

/// Appends one message to every queue and exits without shutting the store down.
async fn be_killed(root: &Path, topics: u64) -> Result<(), Failure> {
    let store = open(root).await?;
    let queues = handles(&store, topics);
    fill(&store, &queues, 0..queues.len() as u64).await?;
    std::process::exit(0)
}

/// CPU time that the appending thread spends in each append pattern.
#[derive(Default)]
struct Rounds {
    /// Appends to the first five queues.
    few: Duration,
    /// Appends to all queues, round-robin.
    all: Duration,
    /// Appends to the first five queues while dispatch is busy with all queues.
    few_beside: Duration,
}

/// Interleaves the three append patterns, so that machine noise affects them equally.
async fn rounds(store: &Store, queues: &[QueueHandle], messages: u64) -> Result<Rounds, Failure> {
    let mut rounds = Rounds::default();
    let few = &queues[..5];
    for begin in (0..messages).step_by(ROUND as usize) {
        let numbers = begin..messages.min(begin + ROUND);
        rounds.few += fill_and_time(store, few, numbers.clone()).await?;
        store.dispatched().wait(store.appended().reached()).await?;
        rounds.all += fill_and_time(store, queues, numbers.clone()).await?;
        rounds.few_beside += fill_and_time(store, few, numbers).await?;
        store.dispatched().wait(store.appended().reached()).await?;
    }
    Ok(rounds)
}

async fn fill_and_time(
    store: &Store,
    queues: &[QueueHandle],
    numbers: Range<u64>,
) -> Result<Duration, Failure> {
    let ran = thread_cpu_time()?;
    fill(store, queues, numbers).await?;
    Ok(thread_cpu_time()?.saturating_sub(ran))
}

/// Returns the CPU time of this thread, which excludes the time it was preempted.
fn thread_cpu_time() -> Result<Duration, Failure> {
    let times = std::fs::read_to_string("/proc/thread-self/schedstat")?;
    let ran = times.split(' ').next().ok_or("failed to parse /proc/thread-self/schedstat")?;
    Ok(Duration::from_nanos(ran.parse()?))
}

async fn open(root: &Path) -> Result<Store, Failure> {
    let runtime = TokioRuntime::open(root)?;
    let handles = StoreHandles { disk: runtime.disk, clock: runtime.clock, tasks: runtime.tasks };
    Ok(Store::open(handles, StoreConfig::default()).await?)
}

fn handles(store: &Store, topics: u64) -> Vec<QueueHandle> {
    let numbers = 0..topics * QUEUES_PER_TOPIC;
    // Adjacent queues in this list belong to different topics.
    let handle = |number| {
        let topic = format!("Topic{:05}", number % topics);
        store.queue(&topic, (number / topics) as u32)
    };
    numbers.map(handle).collect()
}

/// Measures the time to look up the queue of each message by name.
fn find(store: &Store, topics: u64, messages: u64, clock: &Clock) -> Result<Duration, Failure> {
    let names: Vec<String> = (0..topics).map(|number| format!("Topic{number:05}")).collect();
    let begun = clock.monotonic();
    for number in 0..messages {
        // Use a stride so that consecutive lookups do not hit adjacent topics.
        let topic = &names[(number * 7919 % topics) as usize];
        let queue_id = (number / topics % QUEUES_PER_TOPIC) as u32;
        store.find_queue(topic, queue_id).ok_or("queue not found")?;
    }
    Ok(clock.monotonic().since(begun))
}

async fn fill(store: &Store, queues: &[QueueHandle], numbers: Range<u64>) -> Result<(), Failure> {
    let mut sent = numbers.start;
    while sent < numbers.end {
        let end = numbers.end.min(sent + BATCH);
        match batch(store, queues, sent..end) {
            Ok(()) => sent = end,
            Err((at, AppendError::SegmentNotReady)) => {
                sent = at;
                store.segment_ready().await?;
            }
            Err((_, error)) => return Err(error.into()),
        }
    }
    Ok(())
}

fn batch(
    store: &Store,
    queues: &[QueueHandle],
    numbers: Range<u64>,
) -> Result<(), (u64, AppendError)> {
    let host = std::net::SocketAddr::from(([127, 0, 0, 1], 10_911));
    let queue = |number: u64| &queues[(number % queues.len() as u64) as usize];
    // Prefetch the queues before taking the lock, as the broker does.
    numbers.clone().for_each(|number| queue(number).touch());
    let mut appender = store.appender();
    for number in numbers {
        let message = Append {
            queue: queue(number),
            flag: 0,
            sys_flag: SysFlag(0),
            born_timestamp: 0,
            born_host: host,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: PhysicalOffset(0),
            body: &[7; 128],
            body_crc: body_crc(std::hint::black_box(&[7; 128])),
            properties: &[b"TAGS\x01TagA\x02WAIT\x01true"],
        };
        appender.append(&message).map_err(|error| (number, error))?;
    }
    Ok(())
}

/// Returns the anonymous (not file-backed) resident memory of this process.
fn anonymous() -> Result<String, Failure> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find(|line| line.starts_with("RssAnon"));
    Ok(line.and_then(|line| line.split_once(':')).map_or("?", |(_, kb)| kb.trim()).into())
}
