//! Measures how soon a store accepts messages after `kill -9`, and when dispatch has caught up:
//! `cargo bench -p store --bench recovery -- [GIB] [BYTES] [--no-checkpoint]`.
//!
//! A child process writes GIB of messages and is killed while it is still writing. This process
//! then opens the child's store. `--no-checkpoint` removes the checkpoint first, which forces
//! recovery to read the whole log.

use std::error::Error;
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use message::record::body_crc;
use message::{PhysicalOffset, SysFlag};
use runtime::Clock;
use runtime_tokio::TokioRuntime;
use store::{Append, AppendError, QueueHandle, Store, StoreConfig, StoreHandles};

/// Messages appended per acquisition of the append lock, as on a busy connection.
const BATCH: u64 = 32;
const QUEUES: u32 = 8;
/// The line that the child prints once it has written enough. The child then keeps writing.
const ENOUGH: &str = "enough";

type Outcome = Result<(), Box<dyn Error>>;

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> Outcome {
    let mut arguments: Vec<String> =
        std::env::args().skip(1).filter(|argument| argument != "--bench").collect();
    let forgets = arguments.iter().position(|argument| argument == "--no-checkpoint");
    let forgets = forgets.map(|at| arguments.remove(at)).is_some();
    let number = |at: usize| arguments.get(at).map(|number| number.parse::<u64>()).transpose();
    let (gib, bytes) = (number(0)?.unwrap_or(10), number(1)?.unwrap_or(1024));
    if let Some(root) = arguments.get(2) {
        return write_until_killed(Path::new(root), gib << 30, bytes as usize).await;
    }
    let root = tempfile::tempdir()?;
    write_and_kill(root.path(), gib, bytes)?;
    if forgets {
        TokioRuntime::open(root.path())?.disk.remove_file("store/checkpoint").await?;
    }
    recover(root.path(), bytes as usize).await
}

/// Runs this program as a writer and kills it once it has written enough.
fn write_and_kill(root: &Path, gib: u64, bytes: u64) -> Outcome {
    let mut writer = Command::new(std::env::current_exe()?)
        .args([gib.to_string(), bytes.to_string()])
        .arg(root)
        .stdout(Stdio::piped())
        .spawn()?;
    let output = writer.stdout.take().ok_or("the writer has no output")?;
    let said = BufReader::new(output).lines().next().transpose()?;
    let enough = said.as_deref() == Some(ENOUGH);
    writer.kill()?;
    writer.wait()?;
    if enough { Ok(()) } else { Err("the writer ended early".into()) }
}

async fn open(root: &Path) -> Result<Store, Box<dyn Error>> {
    let runtime = TokioRuntime::open(root)?;
    let handles = StoreHandles { disk: runtime.disk, clock: runtime.clock, tasks: runtime.tasks };
    Ok(Store::open(handles, StoreConfig::default()).await?)
}

async fn write_until_killed(root: &Path, enough: u64, bytes: usize) -> Outcome {
    let clock = TokioRuntime::open(root)?.clock;
    let store = open(root).await?;
    let body = vec![7; bytes];
    let mut told = false;
    loop {
        append_batch(&store, &clock, BATCH, &body).await?;
        if !told && store.appended().reached() >= enough {
            writeln!(std::io::stdout(), "{ENOUGH}")?;
            told = true;
        }
    }
}

async fn append_batch(store: &Store, clock: &Clock, count: u64, body: &[u8]) -> Outcome {
    let queues: Vec<QueueHandle> = (0..QUEUES).map(|number| store.queue("Bench", number)).collect();
    let host: SocketAddr = "127.0.0.1:10911".parse()?;
    for number in 0..count {
        let message = Append {
            queue: &queues[(number % u64::from(QUEUES)) as usize],
            flag: 0,
            sys_flag: SysFlag(0),
            born_timestamp: 0,
            born_host: host,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: PhysicalOffset(0),
            body,
            body_crc: body_crc(body),
            properties: &[b"TAGS\x01TagA"],
        };
        loop {
            let appended = store.appender().append(&message);
            match appended {
                Ok(_) => break,
                Err(AppendError::SegmentNotReady) => store.segment_ready().await?,
                // The device is not keeping up, so back off.
                Err(AppendError::Busy { .. }) => {
                    clock.sleep(Duration::from_millis(1)).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(())
}

/// Opens the killed writer's store and prints the elapsed time after each step.
async fn recover(root: &Path, bytes: usize) -> Outcome {
    let clock = TokioRuntime::open(root)?.clock;
    let begun = clock.monotonic();
    let report = |what: &str| {
        let took = clock.monotonic().since(begun).as_secs_f64();
        writeln!(std::io::stdout(), "{took:8.3} s  {what}")
    };
    let store = open(root).await?;
    let found = store.appended().reached();
    report(&format!("open: {:.2} GiB of log", found as f64 / f64::from(1 << 30)))?;
    report(&format!(
        "lag: dispatch {} MiB, flush {} MiB",
        (found - store.dispatched().reached()) >> 20,
        (found - store.flushed().reached()) >> 20,
    ))?;
    append_batch(&store, &clock, 1, &vec![7; bytes]).await?;
    report("first message accepted")?;
    store.caught_up().await?;
    report("caught up: all recovered messages are visible")?;
    store.flushed().wait(found).await?;
    report("all recovered messages are durable")?;
    store.shutdown().await?;
    Ok(())
}
