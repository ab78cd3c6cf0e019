//! `cargo sim replay`: repeats one run exactly and shows what happened.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::Write;
use std::path::Path;

use crate::cli::{ReplayOptions, ShrinkLimits};
use crate::entry;
use crate::error::RunnerError;
use crate::failure::{self, ReportOptions};
use crate::host::this_program;
use crate::job::Job;
use crate::outcome::SeedOutcome;
use crate::output::{print_line, print_lines};
use crate::totals::percent_of;
use crate::{fold, pool, process, variant};

/// Runs the seed three times and prints all injected faults. On a failure, writes the same report
/// directory as `run`. Returns true if the seed passed and all three runs were identical.
///
/// # Errors
/// Returns an error if the scenario or input file is invalid, or a file cannot be written.
pub(crate) fn replay(options: &ReplayOptions) -> Result<bool, RunnerError> {
    let job = options.which.job();
    // Report an invalid scenario or file here instead of in a child process.
    entry::plan_of(&job)?;
    let program = this_program()?;
    if let Some(count) = options.variants {
        return replay_variants(&program, &job, count, options);
    }
    let outcome = run_and_print_trace(&program, &job, options)?;
    let same = failure::verify(&outcome, &program);
    if outcome.passed() {
        print_line(format_args!("{job} passed"))?;
        print_lines("  | ", &fold::adjacent(&outcome.world))?;
        let SeedOutcome { acknowledged, excused, processed, .. } = outcome;
        let share = percent_of(excused, acknowledged);
        print_line(format_args!(
            "  {acknowledged} acknowledged, {excused} legally truncated ({share:.1} %), \
             {processed} processed"
        ))?;
        print_lines("  buggify ", &outcome.buggify_lines())?;
        if let Some(reason) = &outcome.beyond_budget {
            print_line(format_args!("  beyond the fault budget: {reason}"))?;
        }
        print_line(format_args!("  hash {}", outcome.hash))?;
    } else {
        // A shrunk reproducer has the scenario and seed of the original run, so its report would
        // overwrite the original report.
        let reports = match options.which.file {
            Some(_) => options.reports.join("replayed"),
            None => options.reports.clone(),
        };
        let limits = ShrinkLimits { seconds: options.shrink_seconds, ..ShrinkLimits::default() };
        let reporting = ReportOptions { reports: &reports, program: &program, limits };
        let (dir, summary) = failure::write_report(&outcome, &reporting, Some(same))?;
        print_lines("", &summary)?;
        print_line(format_args!("  report: {} (start with violations.txt)", dir.display()))?;
        print_faults(&outcome)?;
    }
    let verdict = if same { "the same hash" } else { "NOT DETERMINISTIC: a different history" };
    print_line(format_args!("  replayed in two other processes: {verdict}"))?;
    Ok(outcome.passed() && same)
}

/// Prints the complete faults and violations of a failed run, which its summary abbreviates.
fn print_faults(outcome: &SeedOutcome) -> Result<(), RunnerError> {
    let mut sections = vec![
        ("violations", outcome.violation_lines()),
        ("cluster and injected faults", fold::adjacent(&outcome.world)),
        ("buggify", outcome.buggify_lines()),
    ];
    if let Some(culprit) = &outcome.culprit {
        sections.push(("fault log", fold::adjacent(&culprit.ledger)));
        sections.push(("disk faults", fold::repeated(&culprit.disks)));
    }
    for (title, lines) in sections.into_iter().filter(|(_, lines)| !lines.is_empty()) {
        print_line(format_args!("\n{title}"))?;
        print_lines("  | ", &lines)?;
    }
    Ok(())
}

/// Runs the job once, and prints its trace or its log if the options request either.
fn run_and_print_trace(
    program: &Path,
    job: &Job,
    options: &ReplayOptions,
) -> Result<SeedOutcome, RunnerError> {
    if !options.trace && options.log.is_none() {
        return Ok(process::run(program, job, None, &[]));
    }
    let trace = std::env::temp_dir().join(format!("hotfire-{}.trace", std::process::id()));
    let mut arguments = vec![OsStr::new("--trace"), trace.as_os_str()];
    if let Some(filter) = &options.log {
        arguments.extend(["--log", filter.as_str()].map(OsStr::new));
    }
    if !options.trace {
        arguments.push(OsStr::new("--log-only"));
    }
    let outcome = process::run_with(program, job, &arguments, &[]);
    let file_error = |source| RunnerError::File { path: trace.clone(), source };
    let text = std::fs::read_to_string(&trace).map_err(file_error)?;
    std::fs::remove_file(&trace).map_err(file_error)?;
    std::io::stdout().write_all(text.as_bytes()).map_err(RunnerError::Output)?;
    Ok(outcome)
}

/// Runs the job and `count` variants, and reports the failures. Returns true if all runs passed.
fn replay_variants(
    program: &Path,
    job: &Job,
    count: u64,
    options: &ReplayOptions,
) -> Result<bool, RunnerError> {
    let reports = options.reports.join("variants");
    let run = |variant: &Job| -> Result<SeedOutcome, RunnerError> {
        let mut outcome = process::run(program, variant, None, &[]);
        if !outcome.passed() {
            // The variant's own file is temporary.
            outcome.file = Some(failure::write_details(&reports, &outcome)?.join("capsule.toml"));
        }
        Ok(outcome)
    };
    let mut results = BTreeMap::new();
    pool::work_all(
        &Vec::from_iter(0..=count),
        pool::width(options.jobs),
        |step| (*step, variant::with(job, *step, run)),
        |(step, result)| {
            results.insert(step, result);
            true
        },
    );
    let mut outcomes = Vec::new();
    for result in results.into_values() {
        outcomes.push(result??);
    }
    let verdict = if outcomes[0].passed() { "passed" } else { "FAILED" };
    let failed = outcomes[1..].iter().filter(|outcome| !outcome.passed()).count();
    outcomes.retain(|outcome| !outcome.passed());
    let limits = ShrinkLimits {
        seconds: options.shrink_seconds,
        jobs: options.jobs,
        ..ShrinkLimits::default()
    };
    failure::report_all(&outcomes, &ReportOptions { reports: &reports, program, limits })?;
    print_line(format_args!("{job} {verdict}; {failed} of {count} variants failed"))?;
    Ok(outcomes.is_empty())
}
