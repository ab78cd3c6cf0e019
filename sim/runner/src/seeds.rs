//! `cargo sim seeds`: checks that the regression entries pass, and reports which of them still
//! detect their bug.
//!
//! Any change to the product can change an entry's history. The entry's mutant therefore also runs
//! with the following seeds of the plan, any violation kills it, and a survivor is not a failure.

use crate::cli::SeedsOptions;
use crate::error::RunnerError;
use crate::host::this_program;
use crate::job::Job;
use crate::mutant_builder::workspace_root;
use crate::mutant_runners::Runners;
use crate::seed::describe_invariant;
use crate::{entry, pool, process, search, variant};

/// Runs every entry and returns true if all pass without a mutant.
///
/// # Errors
/// Returns an error if an entry or its mutant is malformed, or the mutant does not build.
pub(crate) fn check(options: &SeedsOptions) -> Result<bool, RunnerError> {
    let root = workspace_root();
    let mut entries = entry::all(&root.join("seeds"))?;
    entries.retain(|(path, _)| {
        let path = path.display().to_string();
        options.only.is_empty() || options.only.iter().any(|text| path.contains(text.as_str()))
    });
    let runners = if options.without_mutants { None } else { Some(Runners::build(&root, &[])?) };
    let program = this_program()?;
    let mut failed = 0;
    for (path, entry) in &entries {
        let job = Job::Capsule(path.clone());
        let failure = process::run(&program, &job, None, &[]).failure_id();
        failed += usize::from(failure.is_some());
        let result = match (failure, &runners, &entry.mutant) {
            (Some(invariant), ..) => format!("FAILS: violates {}", describe_invariant(&invariant)),
            (None, Some(runners), Some(id)) => {
                format!("passes; {}", test_mutant(runners, id, &job, options.budget)?)
            }
            _ => "passes".to_owned(),
        };
        println!("{}: {result}", path.strip_prefix(&root).unwrap_or(path).display());
    }
    println!("{} passed, {failed} failed", entries.len() - failed);
    Ok(failed == 0)
}

/// Runs up to `budget` seeds of the job's plan with the mutant `id`, and describes the result.
fn test_mutant(runners: &Runners, id: &str, job: &Job, budget: u64) -> Result<String, RunnerError> {
    let built = runners.of(id)?;
    let found = search::first((0..budget).collect(), pool::width(None), |step| {
        let kill = |job: &Job| Some((runners.try_kill(&built, job)?.failure_id()?, step + 1));
        variant::with(job, *step, kill).transpose()
    });
    Ok(match found.transpose()? {
        Some((invariant, seeds)) => {
            format!(
                "{id} killed in {seeds} of {budget} seeds by {}",
                describe_invariant(&invariant)
            )
        }
        None => format!("{id} SURVIVED {budget} seeds of the plan"),
    })
}
