//! `cargo sim replay`: repeats one run exactly and shows what happened.

use std::path::Path;

use crate::cli::{ReplayOptions, ShrinkLimits};
use crate::entry;
use crate::error::RunnerError;
use crate::failure::{self, ReportOptions};
use crate::host::this_program;
use crate::outcome::SeedOutcome;
use crate::process;
use crate::totals::percent_of;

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
    let trace = std::env::temp_dir().join(format!("hotfire-{}.trace", std::process::id()));
    let outcome = process::run(&program, &job, options.trace.then_some(trace.as_path()), &[]);
    if options.trace {
        show(&trace)?;
    }
    let same = failure::verify(&outcome, &program);
    if outcome.passed() {
        println!("{job} passed");
        outcome.world.iter().for_each(|line| println!("  | {line}"));
        let SeedOutcome { acknowledged, excused, processed, .. } = outcome;
        let share = percent_of(excused, acknowledged);
        println!(
            "  {acknowledged} acknowledged, {excused} legally truncated ({share:.1} %), \
             {processed} processed"
        );
        outcome.buggify_lines().iter().for_each(|line| println!("  buggify {line}"));
        if let Some(reason) = &outcome.beyond_budget {
            println!("  beyond the fault budget: {reason}");
        }
        println!("  hash {}", outcome.hash);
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
        print_faults(&outcome);
        summary.iter().for_each(|line| println!("{line}"));
        println!("  report: {} (start with violations.txt)", dir.display());
    }
    let verdict = if same { "the same hash" } else { "NOT DETERMINISTIC: a different history" };
    println!("  replayed in two other processes: {verdict}");
    Ok(outcome.passed() && same)
}

/// Prints the complete faults and violations of a failed run, which its summary abbreviates.
fn print_faults(outcome: &SeedOutcome) {
    let buggify = outcome.buggify_lines();
    let mut sections = vec![("cluster and injected faults", &outcome.world), ("buggify", &buggify)];
    if let Some(culprit) = &outcome.culprit {
        sections.extend([("fault log", &culprit.ledger), ("disk faults", &culprit.disks)]);
    }
    let violations = outcome.violation_lines();
    sections.push(("violations", &violations));
    for (title, lines) in sections.into_iter().filter(|(_, lines)| !lines.is_empty()) {
        println!("{title}");
        lines.iter().for_each(|line| println!("  | {line}"));
        println!();
    }
}

fn show(trace: &Path) -> Result<(), RunnerError> {
    let file = |source| RunnerError::File { path: trace.to_owned(), source };
    let text = std::fs::read_to_string(trace).map_err(file)?;
    print!("{text}");
    std::fs::remove_file(trace).map_err(file)
}
