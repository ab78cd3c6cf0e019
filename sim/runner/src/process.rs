//! Runs each seed in its own process, so that no state leaks from one run into the next.

use std::ffi::OsStr;
use std::io::Read;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use crate::job::Job;
use crate::meter;
use crate::outcome::SeedOutcome;

/// The wall-clock time after which a run is considered hung. This is only a watchdog; no other
/// result depends on the machine's speed.
pub(crate) const HUNG_AFTER: Duration = Duration::from_secs(240);

/// Runs one job in a new process, with `environment` added to its environment variables.
pub(crate) fn run(
    program: &Path,
    job: &Job,
    trace: Option<&Path>,
    environment: &[(&str, &str)],
) -> SeedOutcome {
    let trace: Vec<&OsStr> =
        trace.map(|path| vec![OsStr::new("--trace"), path.as_os_str()]).unwrap_or_default();
    run_with(program, job, &trace, environment)
}

/// Like [`run`], with additional command-line arguments.
pub(crate) fn run_with(
    program: &Path,
    job: &Job,
    arguments: &[&OsStr],
    environment: &[(&str, &str)],
) -> SeedOutcome {
    run_within(HUNG_AFTER, program, job, arguments, environment)
}

/// Like [`run_with`], but considers the run hung after `limit`.
pub(crate) fn run_within(
    limit: Duration,
    program: &Path,
    job: &Job,
    arguments: &[&OsStr],
    environment: &[(&str, &str)],
) -> SeedOutcome {
    let mut command = Command::new(program);
    command.arg("one").args(job.arguments()).args(arguments);
    // A run is short, so memory that it returned to the system would only be requested again.
    command.env("MIMALLOC_PURGE_DELAY", "-1").envs(environment.iter().copied());
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    match command.spawn() {
        Ok(child) => finish(child, job, limit),
        Err(error) => crashed(job, format!("failed to start {}: {error}", program.display())),
    }
}

/// Creates the outcome of a run that panicked, hung or could not be started.
fn crashed(job: &Job, details: String) -> SeedOutcome {
    match job {
        Job::Seed { scenario, seed } => SeedOutcome::crashed(scenario, *seed, details),
        Job::Capsule(path) => {
            let name = path.display().to_string();
            SeedOutcome { file: Some(path.clone()), ..SeedOutcome::crashed(&name, 0, details) }
        }
    }
}

fn finish(mut child: Child, job: &Job, limit: Duration) -> SeedOutcome {
    // Threads drain the pipes so that the child never blocks on output. They disconnect the channel
    // when the child exits. Polling the child instead would reduce throughput by a tenth.
    let (ends, ended) = mpsc::channel();
    let (out, err) = (drain(child.stdout.take(), &ends), drain(child.stderr.take(), &ends));
    drop(ends);
    // Nothing is sent on this channel. The call returns when both pipes are closed or on timeout.
    let hung = ended.recv_timeout(limit) == Err(mpsc::RecvTimeoutError::Timeout);
    if hung {
        // The kill fails only if the child has already exited.
        let _ = child.kill();
    }
    // The CPU time of the child's main thread is available until the child is reaped.
    let cpu_ns = meter::cpu_ns_of(child.id());
    let status = match child.wait() {
        _ if hung => format!("hung: still running after {} s", limit.as_secs()),
        Ok(status) => status.to_string(),
        Err(error) => format!("failed to wait for the process: {error}"),
    };
    let out = out.join().unwrap_or_default();
    let err = err.join().unwrap_or_default();
    let line = out.lines().rev().find(|line| line.starts_with('{'));
    match line.map(serde_json::from_str::<SeedOutcome>) {
        Some(Ok(outcome)) => {
            let cpu_ns = outcome.cpu_ns.zip(cpu_ns).map(|(world, first)| world + first);
            SeedOutcome { cpu_ns, ..outcome }
        }
        _ => {
            let last: Vec<&str> = err.lines().rev().take(30).collect();
            let words = last.into_iter().rev().collect::<Vec<_>>().join("\n");
            crashed(job, format!("{status}\n{words}"))
        }
    }
}

fn drain(
    pipe: Option<impl Read + Send + 'static>,
    ends: &mpsc::Sender<()>,
) -> std::thread::JoinHandle<String> {
    let ends = ends.clone();
    std::thread::spawn(move || {
        let _hangs_up = ends;
        let mut bytes = Vec::new();
        if let Some(mut pipe) = pipe {
            // Output read before an error is still worth showing.
            let _ = pipe.read_to_end(&mut bytes);
        }
        String::from_utf8_lossy(&bytes).into_owned()
    })
}
