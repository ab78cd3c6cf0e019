//! `cargo sim run`: runs seeds in parallel, prints the totals, and exits with 1 on any violation.

use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use runtime::sync::Mutex;

use crate::cli::{RunOptions, ShrinkLimits};
use crate::coverage::Floors;
use crate::error::RunnerError;
use crate::failure::{self, ReportOptions};
use crate::host::{progress, this_program, write};
use crate::job::{self, Job};
use crate::outcome::SeedOutcome;
use crate::report::Report;
use crate::totals::Totals;
use crate::{double_run, meter, pool, schedule};

/// In a run with at least this many seeds, an invariant that checked nothing is a failure.
const VACUITY_SEEDS_MIN: u64 = 500;

/// The number of seeds between calibration loops. Calibration takes about 0.5% of the time.
const SEEDS_PER_CALIBRATION: u64 = 100;

/// The scenario that must always fail, which proves that failures are reported.
const CANARY: &str = "canary";

/// Runs the seeds and returns true if all passed.
///
/// # Errors
/// Returns an error if a scenario is unknown, a report cannot be written, or the canary passes.
pub(crate) fn run(options: &RunOptions) -> Result<bool, RunnerError> {
    let mut jobs = schedule::jobs(options)?;
    if options.list {
        list(&jobs);
        return Ok(true);
    }
    if options.canary {
        // The canary runs first, because a time limit drops the last jobs.
        jobs.insert(0, Job::seed(CANARY, options.range.first()));
    }
    let program = this_program()?;
    let bar = progress(jobs.len() as u64);
    let started = Instant::now();
    let limit = options.minutes.map(|minutes| Duration::from_secs_f64(minutes * 60.0));
    let mut report = Report::default();
    let meter = Meter::default();
    let work = |job: &Job| {
        meter.sample();
        double_run::run(&program, job)
    };
    pool::work_all(&jobs, pool::width(options.jobs), work, |outcome| {
        bar.inc(1);
        // The reports are written at the end, so an interrupted run would lose its failures.
        if let Some(id) = outcome.failure_id().filter(|_| outcome.scenario != CANARY) {
            bar.suspend(|| {
                eprintln!("seed {} of `{}` violates {id}", outcome.seed, outcome.scenario)
            });
        }
        take(&mut report, outcome);
        if report.totals.failed > 0 {
            bar.set_message(format!("{} failed", report.totals.failed));
        }
        let late = limit.is_some_and(|limit| started.elapsed() > limit);
        !(late || (options.until_failure && !report.failures.is_empty()))
    });
    let took = started.elapsed();
    report.totals.elapsed_ms = took.as_millis() as u64;
    let is_complete = bar.position() == jobs.len() as u64;
    bar.finish_and_clear();
    meter.add_to(&mut report);
    report.failures.sort_by(|a, b| (&a.scenario, a.seed).cmp(&(&b.scenario, b.seed)));
    let limits = ShrinkLimits {
        seconds: options.shrink_seconds,
        jobs: options.jobs,
        ..ShrinkLimits::default()
    };
    let reporting = ReportOptions { reports: &options.reports, program: &program, limits };
    failure::report_all(&report.failures, &reporting)?;
    finish(options, &report, took, is_complete)
}

/// Prints each seed with its scenario and its features, until the output is closed.
fn list(jobs: &[Job]) {
    for job in jobs {
        let Job::Seed { scenario, seed } = job else { continue };
        let names = Vec::from_iter(job::features(scenario, *seed).iter().map(ToString::to_string));
        if writeln!(std::io::stdout(), "{seed} {scenario}: {}", names.join(" ")).is_err() {
            return;
        }
    }
}

/// Adds an outcome to the report. The canary's expected failure is counted separately; if the
/// canary passes, failure detection is broken.
fn take(report: &mut Report, outcome: SeedOutcome) {
    if outcome.scenario == CANARY {
        // A panic or a stall would not prove that the invariants are checked.
        let ids = crate::seed::invariant_ids();
        report.totals.canary(outcome.broken.iter().any(|broken| ids.contains(&broken.id.as_str())));
        return;
    }
    report.totals.add(&outcome);
    if !outcome.passed() {
        report.failures.push(SeedOutcome { marks: Vec::new(), ..outcome });
    }
}

/// Measures the machine's speed while seeds run. A CPU is slower when its neighbors are busy, so
/// calibration must run under the same load as the seeds.
#[derive(Default)]
struct Meter {
    jobs: AtomicU64,
    loops_ns: Mutex<Vec<u64>>,
}

impl Meter {
    /// Runs the calibration loop before the first seed and periodically after it.
    fn sample(&self) {
        if self.jobs.fetch_add(1, Ordering::Relaxed).is_multiple_of(SEEDS_PER_CALIBRATION) {
            let mut loops_ns = self.loops_ns.lock();
            loops_ns.extend(meter::calibrate_ns());
        }
    }

    fn add_to(self, report: &mut Report) {
        let loops_ns = self.loops_ns.into_inner();
        loops_ns.into_iter().for_each(|cpu_ns| report.totals.calibrated(cpu_ns));
    }
}

/// Prints the totals, writes the JSON report, and returns true if the run passed.
fn finish(
    options: &RunOptions,
    report: &Report,
    took: Duration,
    is_complete: bool,
) -> Result<bool, RunnerError> {
    let totals = &report.totals;
    totals.lines(Some(took)).iter().for_each(|line| println!("{line}"));
    if let Some(file) = &options.json {
        write(file, &report.text())?;
    }
    let vacuous = vacuous(options, totals);
    if !vacuous.is_empty() {
        println!(
            "these invariants performed no checks, so they are untested: {}",
            Vec::from_iter(vacuous.iter().map(|id| crate::seed::describe_invariant(id))).join("; ")
        );
    }
    if options.is_default_mix()
        && let Some(words) = Floors::read()?.over_budget(totals)
    {
        println!("warning: CPU budget exceeded: {words}");
    }
    let (first, count) = (options.range.first(), options.seeds);
    let (last, end) = (
        first.saturating_add(count).saturating_sub(1),
        if is_complete { "" } else { ", stopped early" },
    );
    if options.with.is_empty() {
        println!("seeds {first} to {last}{end}");
    } else {
        println!("{count} seeds with the requested features, from seed {first}{end}");
    }
    println!("{} passed, {} failed", totals.passed, totals.failed + u64::from(!vacuous.is_empty()));
    match totals.canary_error() {
        Some(words) => Err(RunnerError::CanaryMissed(words)),
        None => Ok(totals.failed == 0 && vacuous.is_empty()),
    }
}

/// Returns the invariants that checked nothing. This applies only to a large run of all scenarios,
/// which must exercise every invariant.
fn vacuous(options: &RunOptions, totals: &Totals) -> Vec<String> {
    if !options.is_default_mix() || totals.passed + totals.failed < VACUITY_SEEDS_MIN {
        return Vec::new();
    }
    totals.vacuous(&crate::seed::invariant_ids())
}
