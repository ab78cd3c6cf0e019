//! Compares the cost of an append with the minimum that the machine needs for the same work:
//! `cargo bench -p store --bench write_path`
//! `[SECONDS] [DIRECTORY] [--rounds=3] [--json] [--only=ASYNC/128]`.
//!
//! Each writer is a task that appends and waits for the acknowledgement. Under ASYNC_FLUSH it
//! appends [`BATCH`] messages per lock acquisition, like a busy connection. Under SYNC_FLUSH it
//! appends one. Each case runs on a new store for SECONDS (default 2) or until its segments are
//! used up. Two baselines ("floors") are measured in the same run, through the same `Disk`:
//!
//! 1. copying as many records of the same length into one mapping, with their CRC-32;
//! 2. for SYNC_FLUSH, writing and fsyncing the same batches as the group commits, sequentially.
//!
//! `ratio` is the store's time divided by the floor's time, so 1.0 means no overhead. Its floor
//! uses a file like a new segment: allocated, with pages that have never been touched. `used` is
//! the same ratio for a floor in a file that is overwritten repeatedly. Such a file needs no new
//! pages or blocks, which is never true for a log.
//!
//! A virtual machine returns free memory to its host, and touching such a page again costs several
//! times as much as an append. Whichever side is measured first may pay that cost by chance. Each
//! case therefore runs for several rounds, alternating between the store and the floors. A row
//! shows the round with the median ratio. `highest` is the worst ratio. `best` divides the store's
//! fastest round by the floor's fastest round, which approximates an undisturbed run.

#![expect(
    clippy::disallowed_methods,
    reason = "the benchmark spawns its writers directly on tokio"
)]

use std::error::Error;
use std::io::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use message::record::body_crc;
use message::{PhysicalOffset, SysFlag};
use runtime::sync::{Either, race};
use runtime::{Clock, Disk, SegmentFile};
use runtime_tokio::TokioRuntime;
use store::{
    Append, AppendError, FlushMode, PoolConfig, QueueHandle, Store, StoreConfig, StoreHandles,
};

/// Messages appended per acquisition of the append lock under ASYNC_FLUSH.
const BATCH: u64 = 32;
const QUEUES: u32 = 8;
const BODIES: [usize; 3] = [128, 1024, 16 << 10];
const WRITERS: [u64; 3] = [1, 16, 256];
/// The segment size in this benchmark, in bytes.
const SEGMENT: u64 = 256 << 20;
/// The maximum number of bytes appended in one case.
const BYTES_MAX: u64 = 512 << 20;
const PROPERTIES: &[u8] = b"TAGS\x01TagA\x02CLUSTER\x01DefaultCluster";

type Failed = Box<dyn Error + Send + Sync>;

/// The flush configuration of a case.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Async,
    Pool,
    Sync,
}

impl Mode {
    fn name(self) -> &'static str {
        match self {
            Mode::Async => "ASYNC",
            Mode::Pool => "ASYNC+pool",
            Mode::Sync => "SYNC",
        }
    }

    fn config(self) -> StoreConfig {
        StoreConfig {
            segment_size: SEGMENT,
            flush: if self == Mode::Sync { FlushMode::Sync } else { FlushMode::Async },
            pool: (self == Mode::Pool).then(PoolConfig::default),
            // Disable flow control, which would make this benchmark measure the device instead of
            // the append.
            unflushed_bytes_max: u64::MAX,
            ..StoreConfig::default()
        }
    }

    fn batch(self) -> u64 {
        if self == Mode::Sync { 1 } else { BATCH }
    }
}

/// The measurements of one case and its floors.
struct Row {
    mode: Mode,
    body: usize,
    writers: u64,
    messages: u64,
    record_len: u64,
    seconds: f64,
    cpu_seconds: f64,
    /// The floor's time for the same work in a new file, in seconds.
    floor_seconds: f64,
    /// The floor's time in a file that was written before, in seconds.
    used_seconds: f64,
    /// The number of group commits.
    commits: u64,
    /// The number of appends that flow control rejected and that were retried.
    refused: u64,
}

/// The median round of a case, with the best and worst ratios over all rounds.
struct Measured {
    row: Row,
    best: f64,
    highest: f64,
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> Result<(), Failed> {
    let (options, plain): (Vec<_>, Vec<_>) = std::env::args()
        .skip(1)
        .filter(|argument| argument != "--bench")
        .partition(|it| it.starts_with("--"));
    let json = options.iter().any(|it| it == "--json");
    let only = options.iter().find_map(|it| it.strip_prefix("--only="));
    let rounds = options.iter().find_map(|it| it.strip_prefix("--rounds="));
    let rounds = rounds.map_or(Ok(3), str::parse::<usize>)?.max(1);
    let seconds = plain.first().map_or(Ok(2), |text| text.parse::<u64>())?;
    let base = plain.get(1).map(String::as_str);
    let mut rows = Vec::new();
    for mode in [Mode::Async, Mode::Pool, Mode::Sync] {
        for body in BODIES {
            for writers in WRITERS {
                let name = format!("{}/{body}/{writers}", mode.name());
                if only.is_some_and(|only| !name.starts_with(only)) {
                    continue;
                }
                let mut measured = Vec::new();
                for _ in 0..rounds {
                    measured.push(round(mode, body, writers, seconds, base).await?);
                }
                rows.push(Measured::of(measured));
                if !json {
                    print(&rows)?;
                }
            }
        }
    }
    if json {
        print_json(&rows)?;
    }
    Ok(())
}

async fn round(
    mode: Mode,
    body: usize,
    writers: u64,
    seconds: u64,
    base: Option<&str>,
) -> Result<Row, Failed> {
    let root = match base {
        Some(base) => tempfile::tempdir_in(base)?,
        None => tempfile::tempdir()?,
    };
    let runtime = TokioRuntime::open(root.path())?;
    let (disk, clock, tasks) = (runtime.disk.clone(), runtime.clock.clone(), runtime.tasks.clone());
    let handles = StoreHandles { disk: disk.clone(), clock: clock.clone(), tasks };
    let store = Store::open(handles, mode.config()).await?;
    // Give the background tasks time to prepare the pages ahead of the log tail.
    clock.sleep(Duration::from_millis(200)).await;
    let load = Load { store: store.clone(), body, batch: mode.batch(), writers };
    let batches = watch_commits(&store);
    let (cpu, begun) = (cpu_seconds().await?, clock.monotonic());
    let (messages, refused) = run(&load, &clock, seconds).await?;
    let spent = clock.monotonic().since(begun).as_secs_f64();
    let cpu_seconds = cpu_seconds().await? - cpu;
    let record_len = store.appended().reached() / messages.max(1);
    store.shutdown().await?;
    let batches = batches.await?;
    let mut floors = [0.0; 2];
    for (floor, used) in floors.iter_mut().zip([false, true]) {
        let file = Floor::open(&disk, used).await?;
        *floor = match mode {
            Mode::Sync => file.sync(&clock, &batches).await?,
            _ => file.copy(&clock, messages, record_len).await?,
        };
    }
    Ok(Row {
        mode,
        body,
        writers,
        messages,
        record_len,
        seconds: spent,
        cpu_seconds,
        floor_seconds: floors[0],
        used_seconds: floors[1],
        commits: batches.len() as u64,
        refused,
    })
}

/// The parameters of the writers' workload.
#[derive(Clone)]
struct Load {
    store: Store,
    body: usize,
    batch: u64,
    writers: u64,
}

/// Runs the writers. Returns the number of appended messages and of rejected attempts.
async fn run(load: &Load, clock: &Clock, seconds: u64) -> Result<(u64, u64), Failed> {
    let (stop, refused) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let each = BYTES_MAX / (load.body as u64 + 160) / load.writers;
    let writers: Vec<_> = (0..load.writers)
        .map(|number| {
            let (load, stop, refused) = (load.clone(), stop.clone(), refused.clone());
            tokio::spawn(async move { write(&load, number, each, &stop, &refused).await })
        })
        .collect();
    let (timer, after) = (stop.clone(), clock.sleep(Duration::from_secs(seconds)));
    let waiting = async {
        let mut messages = 0;
        for writer in writers {
            messages += writer.await??;
        }
        Ok::<u64, Failed>(messages)
    };
    let limit = async {
        after.await;
        timer.store(true, Ordering::Relaxed);
        std::future::pending::<()>().await;
    };
    match race(waiting, limit).await {
        Either::Left(messages) => Ok((messages?, refused.load(Ordering::Relaxed))),
        Either::Right(()) => unreachable!("the timer only sets the stop flag and never completes"),
    }
}

async fn write(
    load: &Load,
    number: u64,
    messages: u64,
    stop: &AtomicBool,
    refused: &AtomicU64,
) -> Result<u64, Failed> {
    let queue = load.store.queue("Bench", (number % u64::from(QUEUES)) as u32);
    let body = vec![7; load.body];
    let mut sent = 0;
    while sent < messages && !stop.load(Ordering::Relaxed) {
        let (appended, end, full) = append(load, &queue, &body)?;
        sent += appended;
        match full {
            None => load.store.acknowledgeable().wait(end).await?,
            Some(AppendError::SegmentNotReady) => load.store.segment_ready().await?,
            Some(AppendError::Busy { .. }) => {
                refused.fetch_add(1, Ordering::Relaxed);
                tokio::task::yield_now().await;
            }
            Some(error) => return Err(error.into()),
        }
        // Yield to other tasks even if this writer never had to wait, as a connection does.
        tokio::task::consume_budget().await;
    }
    Ok(sent)
}

/// Appends one batch. Returns the number of messages appended, the end offset of the last one, and
/// the error that stopped the batch, if any.
fn append(
    load: &Load,
    queue: &QueueHandle,
    body: &[u8],
) -> Result<(u64, u64, Option<AppendError>), Failed> {
    let host = SocketAddr::from(([127, 0, 0, 1], 10_911));
    // Compute each message's checksum before taking the lock, as a connection does.
    let mut checksums = [0; BATCH as usize];
    let checksums = &mut checksums[..load.batch as usize];
    checksums.fill_with(|| body_crc(std::hint::black_box(body)));
    let message = |body_crc| Append {
        queue,
        flag: 0,
        sys_flag: SysFlag(0),
        born_timestamp: 0,
        born_host: host,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: PhysicalOffset(0),
        body,
        body_crc,
        properties: &[PROPERTIES],
    };
    let mut end = 0;
    let mut appender = load.store.admit()?;
    for (appended, checksum) in (0..).zip(checksums) {
        match appender.append(&message(*checksum)) {
            Ok(place) => end = place.end,
            Err(error) => return Ok((appended, end, Some(error))),
        }
    }
    Ok((load.batch, end, None))
}

/// Records the size of every group commit from now on. The task returns them at shutdown.
fn watch_commits(store: &Store) -> tokio::task::JoinHandle<Vec<u64>> {
    let flushed = store.flushed().clone();
    tokio::spawn(async move {
        let (mut at, mut batches) = (flushed.reached(), Vec::new());
        while flushed.wait(at + 1).await.is_ok() {
            let reached = flushed.reached();
            batches.push(reached - at);
            at = reached;
        }
        batches
    })
}

/// A file in which a floor is measured.
struct Floor {
    disk: Disk,
    file: SegmentFile,
    used: bool,
    made: u64,
}

impl Floor {
    /// Creates a segment-sized file. If `used` is true, fills it with zeros before the fsync.
    async fn open(disk: &Disk, used: bool) -> Result<Self, Failed> {
        let name = if used { "floor-used" } else { "floor" };
        let file = disk.create_segment(&format!("{name}-0"), SEGMENT).await?;
        if used {
            let zeros = vec![0; 1 << 20];
            for at in (0..SEGMENT).step_by(zeros.len()) {
                file.write_at(at, &[&zeros])?;
            }
        }
        file.sync(0..SEGMENT).await?;
        Ok(Self { disk: disk.clone(), file, used, made: 0 })
    }

    /// Switches to a new file when the current one is full, unless `used` is set. Returns the time
    /// this took, in seconds.
    async fn next(&mut self, clock: &Clock) -> Result<f64, Failed> {
        let begun = clock.monotonic();
        if !self.used {
            self.made += 1;
            let name = format!("floor-{}", self.made);
            self.file = self.disk.create_segment(&name, SEGMENT).await?;
            self.file.sync(0..SEGMENT).await?;
        }
        Ok(clock.monotonic().since(begun).as_secs_f64())
    }

    /// Measures floor 1: copies `count` records of `len` bytes into a mapping and computes their
    /// CRC-32. File creation is excluded, because the store creates its files in advance.
    async fn copy(mut self, clock: &Clock, count: u64, len: u64) -> Result<f64, Failed> {
        let record = vec![7; len as usize];
        let begun = clock.monotonic();
        let (mut at, mut making) = (0, 0.0);
        for _ in 0..count {
            if at + len > SEGMENT {
                making += self.next(clock).await?;
                at = 0;
            }
            std::hint::black_box(crc32fast::hash(std::hint::black_box(&record)));
            self.file.write_at(at, &[&record])?;
            at += len;
        }
        Ok(clock.monotonic().since(begun).as_secs_f64() - making)
    }

    /// Measures floor 2: writes and fsyncs batches of the given sizes sequentially.
    async fn sync(mut self, clock: &Clock, batches: &[u64]) -> Result<f64, Failed> {
        let longest = batches.iter().copied().max().unwrap_or(0).min(SEGMENT);
        let bytes = vec![7; longest as usize];
        let begun = clock.monotonic();
        let (mut at, mut making) = (0, 0.0);
        for batch in batches {
            let batch = (*batch).min(SEGMENT);
            if at + batch > SEGMENT {
                making += self.next(clock).await?;
                at = 0;
            }
            self.file.write_at(at, &[&bytes[..batch as usize]])?;
            self.file.sync(at..at + batch).await?;
            at += batch;
        }
        Ok(clock.monotonic().since(begun).as_secs_f64() - making)
    }
}

/// Returns the CPU time of this process in seconds, with a resolution of 0.01 s, from fields 14 and
/// 15 of its `stat` file.
async fn cpu_seconds() -> Result<f64, Failed> {
    let process = TokioRuntime::open(std::path::Path::new("/proc/self"))?;
    let stat = String::from_utf8(process.disk.read("stat").await?.to_vec())?;
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split(' ').collect();
    let ticks: f64 = fields[12].parse::<f64>()? + fields[13].parse::<f64>()?;
    Ok(ticks / 100.0)
}

impl Row {
    fn rate(&self) -> f64 {
        self.messages as f64 / self.seconds
    }

    fn cpu_micros(&self) -> f64 {
        self.cpu_seconds * 1e6 / self.messages.max(1) as f64
    }

    fn ratio(&self) -> f64 {
        self.seconds / self.floor_seconds
    }

    fn used_ratio(&self) -> f64 {
        self.seconds / self.used_seconds
    }
}

impl Measured {
    /// Summarizes `rounds`, which must not be empty.
    fn of(mut rounds: Vec<Row>) -> Self {
        rounds.sort_by(|one, other| one.ratio().total_cmp(&other.ratio()));
        let each = |row: &Row, seconds: f64| seconds / row.messages.max(1) as f64;
        let own = rounds.iter().map(|row| each(row, row.seconds)).fold(f64::MAX, f64::min);
        let floor = rounds.iter().map(|row| each(row, row.floor_seconds)).fold(f64::MAX, f64::min);
        let highest = rounds.last().map_or(f64::NAN, Row::ratio);
        Self { row: rounds.swap_remove(rounds.len() / 2), best: own / floor, highest }
    }
}

/// Prints the last row, preceded by the table header if it is the first row.
fn print(rows: &[Measured]) -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    if rows.len() == 1 {
        writeln!(
            out,
            "{:<10} {:>6} {:>7} {:>7} {:>9} {:>11} {:>7} {:>8} {:>8} {:>6} {:>6} {:>7} {:>6} \
             {:>7}",
            "mode",
            "body",
            "record",
            "writers",
            "messages",
            "messages/s",
            "MB/s",
            "CPU us",
            "commits",
            "ratio",
            "best",
            "highest",
            "used",
            "refused"
        )?;
    }
    let Some(Measured { row, best, highest }) = rows.last() else { return Ok(()) };
    writeln!(
        out,
        "{:<10} {:>6} {:>7} {:>7} {:>9} {:>11.0} {:>7.0} {:>8.3} {:>8} {:>6.2} {best:>6.2} \
         {highest:>7.2} {:>6.2} {:>7}",
        row.mode.name(),
        row.body,
        row.record_len,
        row.writers,
        row.messages,
        row.rate(),
        row.rate() * row.record_len as f64 / 1e6,
        row.cpu_micros(),
        row.commits,
        row.ratio(),
        row.used_ratio(),
        row.refused
    )
}

fn print_json(rows: &[Measured]) -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    let rows: Vec<String> = rows
        .iter()
        .map(|Measured { row, best, highest }| {
            format!(
                "{{\"mode\":\"{}\",\"body\":{},\"record\":{},\"writers\":{},\"messages\":{},\
                 \"seconds\":{:.6},\"per_second\":{:.0},\"cpu_us\":{:.3},\"commits\":{},\
                 \"floor_seconds\":{:.6},\"ratio\":{:.3},\"ratio_best\":{best:.3},\
                 \"ratio_highest\":{highest:.3},\"used_ratio\":{:.3},\"refused\":{}}}",
                row.mode.name(),
                row.body,
                row.record_len,
                row.writers,
                row.messages,
                row.seconds,
                row.rate(),
                row.cpu_micros(),
                row.commits,
                row.floor_seconds,
                row.ratio(),
                row.used_ratio(),
                row.refused
            )
        })
        .collect();
    writeln!(out, "[{}]", rows.join(",\n"))
}
