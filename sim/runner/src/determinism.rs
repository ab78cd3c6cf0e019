//! `cargo sim check-determinism`: checks that a seed produces the same history in any process and
//! environment.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::cli::DeterminismOptions;
use crate::double_run::{ALTERNATE_ENV, common_event_count, is_same_history, run_in_alternate_env};
use crate::error::RunnerError;
use crate::host::{progress, this_program, write};
use crate::job::Job;
use crate::outcome::SeedOutcome;
use crate::pool;
use crate::process;
use crate::schedule;

/// Runs each seed twice and returns true if every pair of runs is identical.
///
/// # Errors
/// Returns an error if a trace cannot be read or the log cannot be written.
pub(crate) fn check(options: &DeterminismOptions) -> Result<bool, RunnerError> {
    let chosen = schedule::scenarios(&[])?;
    let first = options.range.first();
    let jobs: Vec<Job> = (first..first.saturating_add(options.seeds))
        .map(|seed| {
            let scenario = &chosen[usize::try_from(seed).unwrap_or(0) % chosen.len()].0;
            Job::seed(scenario, seed)
        })
        .collect();
    let program = this_program()?;
    let other = options.with.as_ref().unwrap_or(&program);
    let (bar, started) = (progress(jobs.len() as u64), Instant::now());
    let (mut same, mut differ) = (0u64, Vec::new());
    let pair = |job: &Job| {
        let one = process::run(&program, job, None, &[]);
        (job.clone(), one, run_in_alternate_env(other, job))
    };
    pool::work_all(&jobs, pool::width(options.jobs), pair, |(job, first, second)| {
        if is_same_history(&first, &second) {
            same += 1;
            // A violation is not a determinism failure, but it should still be reported.
            if let Some(broken) = first.broken.first() {
                bar.suspend(|| {
                    println!(
                        "{job} is deterministic but violates {}: {}",
                        broken.id, broken.sentence
                    )
                });
            }
        } else {
            differ.push((job, first, second));
        }
        bar.inc(1);
        true
    });
    bar.finish_and_clear();
    for (job, first, second) in &differ {
        println!("{job} is not deterministic");
        println!("  {} and {}", first.hash, second.hash);
        println!("  {}", first_difference([&program, other], job, (first, second))?);
    }
    if let Some(path) = &options.log {
        log(path, first, (same, differ.len()), started.elapsed())?;
    }
    println!("{same} passed, {} failed", differ.len());
    Ok(differ.is_empty())
}

/// Appends the result to the Markdown table at `path`.
fn log(
    path: &Path,
    first: u64,
    (same, differ): (u64, usize),
    took: Duration,
) -> Result<(), RunnerError> {
    let mut text = std::fs::read_to_string(path)
        .map_err(|source| RunnerError::File { path: path.to_owned(), source })?;
    let (commit, hours) = (commit(), took.as_secs_f64() / 3_600.0);
    let runs = same + differ as u64;
    text.push_str(&format!("| {commit} | {first} | {runs} | {hours:.2} | {differ} |\n"));
    write(path, &text)
}

/// Returns the checked-out commit, or "unknown" if git does not report it.
fn commit() -> String {
    let asked =
        std::process::Command::new("git").args(["rev-parse", "--short=12", "HEAD"]).output();
    let output = asked.ok().filter(|output| output.status.success());
    output.map_or("unknown".to_owned(), |output| {
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    })
}

/// Describes the first event that differs between two runs. The hash checkpoints locate it, so only
/// that part of each run is traced.
fn first_difference(
    programs: [&PathBuf; 2],
    job: &Job,
    (first, second): (&SeedOutcome, &SeedOutcome),
) -> Result<String, RunnerError> {
    let from = common_event_count(first, second);
    let path = |run: u8| -> PathBuf {
        std::env::temp_dir().join(format!("hotfire-{run}-{}.trace", std::process::id()))
    };
    let mut texts = Vec::new();
    for (run, program, environment) in
        [(1, programs[0], &[][..]), (2, programs[1], &ALTERNATE_ENV[..])]
    {
        let (trace, number) = (path(run), from.to_string());
        let window = ["--trace-from", &number, "--trace"].map(OsStr::new);
        let arguments = [&window[..], &[trace.as_os_str()]].concat();
        process::run_with(program, job, &arguments, environment);
        let text = std::fs::read_to_string(&trace)
            .map_err(|source| RunnerError::File { path: trace.clone(), source })?;
        // A failed removal only leaves a file in the temporary directory.
        let _ = std::fs::remove_file(trace);
        texts.push(text);
    }
    Ok(describe_divergence(&texts[0], &texts[1], from))
}

/// Describes the first line that differs between two traces.
fn describe_divergence(one: &str, two: &str, from: u64) -> String {
    let (mut one, mut two) = (one.lines(), two.lines());
    let mut before = None;
    loop {
        match (one.next(), two.next()) {
            (None, None) => {
                return "the traces agree, so the difference is not in the traced events".into();
            }
            (a, b) if a == b => before = a,
            (a, b) => {
                let [before, a, b] = [before, a, b].map(|line| line.unwrap_or("(end of trace)"));
                return format!(
                    "the runs diverge after event {from}; last common event:\n    {before}\n  \
                     first run:\n    {a}\n  second run:\n    {b}"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_difference_is_shown_with_the_preceding_event() {
        let output = describe_divergence("a\nb\nc\n", "a\nb\nd\n", 1_024);
        assert!(
            output.contains("1024") && output.contains("    b\n") && output.contains("    d"),
            "{output}"
        );
        assert!(describe_divergence("a\n", "a\n", 0).contains("agree"));
    }
}
