//! Measures producer latency while consumers replay a backlog that is not in the page cache:
//! `cargo bench -p store --bench cold -- [GIB] [MIB_PER_S]… [--dir DIR]`.
//!
//! Writes GIB of backlog (default 4) and evicts it from the page cache. Then measures a SYNC_FLUSH
//! producer, first alone and then alongside consumers that replay the backlog. The replay runs once
//! per given rate limit (0 means unlimited), each time with a cold cache.

#![expect(
    clippy::disallowed_methods,
    reason = "the benchmark spawns its readers directly on tokio"
)]

use std::error::Error;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use message::record::body_crc;
use message::{PhysicalOffset, QueueOffset, SysFlag};
use runtime::Runtime;
use runtime_tokio::TokioRuntime;
use store::{Append, AppendError, FlushMode, GetRequest, GetStatus, QueueHandle, Store};
use store::{StoreConfig, StoreHandles};

const BODY: usize = 1024;
const QUEUES: u32 = 8;
/// How long the producer sleeps between an acknowledgement and its next send.
const PAUSE: Duration = Duration::from_millis(1);
/// How long the producer is measured without any consumers.
const ALONE: Duration = Duration::from_secs(10);
type Failure = Box<dyn Error + Send + Sync>;

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> Result<(), Failure> {
    let mut arguments: Vec<String> =
        std::env::args().skip(1).filter(|argument| argument != "--bench").collect();
    let directory = match arguments.iter().position(|argument| argument == "--dir") {
        Some(at) => {
            let taken: Vec<String> = arguments.drain(at..).collect();
            taken.get(1).map(PathBuf::from).ok_or("--dir requires a directory")?
        }
        None => std::env::temp_dir(),
    };
    let mut numbers = arguments.iter().map(|argument| argument.parse::<u64>());
    let gib = numbers.next().transpose()?.unwrap_or(4);
    let mut budgets = numbers.collect::<Result<Vec<_>, _>>()?;
    if budgets.is_empty() {
        budgets = vec![0, 256, 64];
    }
    let root = tempfile::tempdir_in(directory)?;
    let runtime = TokioRuntime::open(root.path())?;
    let store = open(&runtime, 0).await?;
    let messages = fill(&store, gib << 30).await?;
    end(store).await?;

    let store = open(&runtime, 0).await?;
    let latencies = measure(&runtime, &store, ALONE).await?;
    report("alone", latencies, "")?;
    end(store).await?;
    for mib in budgets {
        forget(&runtime).await?;
        let store = open(&runtime, mib << 20).await?;
        let replayed = Arc::new(AtomicBool::new(false));
        let replay = tokio::spawn(replay(store.clone(), messages, replayed.clone()));
        let begun = runtime.clock.monotonic();
        let latencies = measure_until(&runtime, &store, &replayed).await?;
        replay.await??;
        let took = runtime.clock.monotonic().since(begun);
        let rate = (gib << 10) as f64 / took.as_secs_f64();
        let name = if mib == 0 { "no rate limit".to_owned() } else { format!("{mib} MiB/s") };
        report(&name, latencies, &format!("; {gib} GiB replayed in {took:.1?}, {rate:.0} MiB/s"))?;
        end(store).await?;
    }
    Ok(())
}

/// Shuts the store down and drops its mappings, because the kernel does not evict mapped pages.
async fn end(store: Store) -> Result<(), Failure> {
    Ok(store.shutdown().await?)
}

/// Opens the store. A `bytes_per_s` of 0 lifts both the rate and the concurrency limit on cold
/// reads.
async fn open(runtime: &Runtime, bytes_per_s: u64) -> Result<Store, Failure> {
    let handles = StoreHandles {
        disk: runtime.disk.clone(),
        clock: runtime.clock.clone(),
        tasks: runtime.tasks.clone(),
    };
    let defaults = StoreConfig::default();
    let config = StoreConfig {
        flush: FlushMode::Sync,
        cold_reads_max: if bytes_per_s == 0 { 1024 } else { defaults.cold_reads_max },
        cold_read_bytes_per_s_max: bytes_per_s,
        ..defaults
    };
    Ok(Store::open(handles, config).await?)
}

async fn append(store: &Store, queue: &QueueHandle) -> Result<u64, Failure> {
    let host = "127.0.0.1:10911".parse()?;
    loop {
        let appended = store.appender().append(&Append {
            queue,
            flag: 0,
            sys_flag: SysFlag(0),
            born_timestamp: 0,
            born_host: host,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: PhysicalOffset(0),
            body: &[7; BODY],
            body_crc: body_crc(&[7; BODY]),
            properties: &[b"TAGS\x01TagA"],
        });
        match appended {
            Ok(appended) => return Ok(appended.end),
            Err(AppendError::SegmentNotReady) => store.segment_ready().await?,
            Err(AppendError::Busy { .. }) => {
                store.flushed().wait(store.appended().reached()).await?
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Writes the backlog. Returns the number of messages in each queue.
async fn fill(store: &Store, bytes: u64) -> Result<u64, Failure> {
    let queues: Vec<_> = (0..QUEUES).map(|number| store.queue("Backlog", number)).collect();
    let (mut rounds, mut end) = (0, 0);
    while end < bytes {
        for queue in &queues {
            end = append(store, queue).await?;
        }
        rounds += 1;
    }
    store.acknowledgeable().wait(end).await?;
    store.dispatched().wait(end).await?;
    Ok(rounds)
}

/// Evicts the CommitLog from the page cache.
async fn forget(runtime: &Runtime) -> Result<(), Failure> {
    for entry in runtime.disk.list("store/commitlog").await? {
        let segment = runtime.disk.open_segment(&format!("store/commitlog/{}", entry.name)).await?;
        segment.release(0..segment.len());
        if segment.is_loaded(0..segment.len()) {
            return Err(format!("failed to evict {} from the page cache", entry.name).into());
        }
    }
    Ok(())
}

async fn replay(store: Store, messages: u64, done: Arc<AtomicBool>) -> Result<(), Failure> {
    let readers: Vec<_> =
        (0..QUEUES).map(|number| tokio::spawn(drain(store.clone(), number, messages))).collect();
    let mut ended = Ok(());
    for reader in readers {
        ended = ended.and(reader.await?);
    }
    done.store(true, Ordering::Release);
    ended
}

/// Reads one queue like a consumer and touches every message, as writing it to a socket would.
async fn drain(store: Store, number: u32, messages: u64) -> Result<(), Failure> {
    let queue = store.queue("Backlog", number);
    let mut from = QueueOffset(0);
    let mut touched = 0_u64;
    while from.0 < messages {
        let request = GetRequest {
            queue: &queue,
            from,
            count_max: store::COUNT_MAX,
            bytes_max: store::BYTES_MAX,
            filter: &|_| true,
        };
        let result = store.get(&request).await;
        if result.status != GetStatus::Found {
            return Err(format!("{:?} at {from}", result.status).into());
        }
        for slice in &result.messages {
            touched += slice.iter().step_by(512).map(|byte| u64::from(*byte)).sum::<u64>();
        }
        from = result.next_begin;
        tokio::task::yield_now().await;
    }
    std::hint::black_box(touched);
    Ok(())
}

async fn measure(
    runtime: &Runtime,
    store: &Store,
    time: Duration,
) -> Result<Vec<Duration>, Failure> {
    let done = Arc::new(AtomicBool::new(false));
    let clock = runtime.clock.clone();
    let timer = tokio::spawn({
        let done = done.clone();
        async move {
            clock.sleep(time).await;
            done.store(true, Ordering::Release);
        }
    });
    let latencies = measure_until(runtime, store, &done).await;
    timer.await?;
    latencies
}

/// Sends one message at a time until `over` is set. Returns the latency of each acknowledgement.
async fn measure_until(
    runtime: &Runtime,
    store: &Store,
    over: &AtomicBool,
) -> Result<Vec<Duration>, Failure> {
    let queue = store.queue("Live", 0);
    let mut latencies = Vec::new();
    while !over.load(Ordering::Acquire) {
        let begun = runtime.clock.monotonic();
        let end = append(store, &queue).await?;
        store.acknowledgeable().wait(end).await?;
        latencies.push(runtime.clock.monotonic().since(begun));
        runtime.clock.sleep(PAUSE).await;
    }
    Ok(latencies)
}

fn report(what: &str, mut latencies: Vec<Duration>, more: &str) -> Result<(), Failure> {
    latencies.sort_unstable();
    let at = |part: f64| {
        let last = latencies.len().saturating_sub(1);
        latencies.get((last as f64 * part) as usize).copied().unwrap_or_default()
    };
    let (half, p99, most) = (at(0.5), at(0.99), at(1.0));
    let mut out = std::io::stdout().lock();
    let sent = latencies.len();
    writeln!(out, "{what}: {sent} sends, P50 {half:.2?}, P99 {p99:.2?}, max {most:.2?}{more}")?;
    Ok(())
}
