//! `cargo sim seeds`: checks that every regression entry passes, and that it kills its mutant.
//!
//! Any change to the product can change an entry's history. The mutant therefore also runs with the
//! variants of the entry, which have the same plan and the following seeds.

use std::path::Path;

use crate::cli::SeedsOptions;
use crate::entry::Entry;
use crate::error::RunnerError;
use crate::host::{this_program, write};
use crate::job::Job;
use crate::mutant_builder::workspace_root;
use crate::mutant_runners::{Built, Runners, read_mutants};
use crate::outcome::SeedOutcome;
use crate::seed::describe_invariant;
use crate::{capsule, entry, pool, process, search, variant};

/// A variant of an entry that fails with a mutant and passes without it.
pub(crate) struct KillingVariant {
    /// The difference between the variant's seed and the entry's seed.
    pub(crate) step: u64,
    /// The id of the first violated invariant.
    pub(crate) invariant: String,
    outcome: SeedOutcome,
}

/// The reason why an entry fails the check.
#[derive(Debug, thiserror::Error)]
enum EntryError {
    #[error("violates {0} without a mutant")]
    Violation(String),
    #[error("the entry names no mutant")]
    NoMutant,
    #[error(
        "{mutant} survived {budget} variants; seeds/README.md explains how to repair the entry"
    )]
    Survived { mutant: String, budget: u64 },
    #[error(transparent)]
    Runner(#[from] RunnerError),
}

/// Checks the selected entries and returns true if all pass and kill their mutants.
///
/// # Errors
/// Returns an error if no entry is selected, a file is malformed, or the runner does not build.
pub(crate) fn check(options: &SeedsOptions) -> Result<bool, RunnerError> {
    let root = workspace_root();
    let dir = root.join("seeds");
    let mut entries = entry::all(&dir)?;
    entries.retain(|(path, _)| {
        let path = path.display().to_string();
        options.only.is_empty() || options.only.iter().any(|text| path.contains(text.as_str()))
    });
    if entries.is_empty() {
        return Err(RunnerError::Malformed { path: dir, problem: "no entry matches".to_owned() });
    }
    let runners = if options.without_mutants {
        None
    } else {
        Some(Runners::new(&root, read_mutants(&root, &[])?, options.runner.as_deref())?)
    };
    let mut failed = 0;
    for (path, entry) in &entries {
        let result = check_entry(path, entry, runners.as_ref(), options);
        failed += usize::from(result.is_err());
        let text = result.unwrap_or_else(|error| format!("FAILS: {error}"));
        println!("{}: {text}", path.strip_prefix(&root).unwrap_or(path).display());
    }
    println!("{} passed, {failed} failed", entries.len() - failed);
    Ok(failed == 0)
}

/// Checks one entry, refreshes it if that was requested, and describes the result.
fn check_entry(
    path: &Path,
    entry: &Entry,
    runners: Option<&Runners>,
    options: &SeedsOptions,
) -> Result<String, EntryError> {
    let job = Job::Capsule(path.to_owned());
    let outcome = match runners {
        Some(runners) => runners.run(&[], &job),
        None => process::run(&this_program()?, &job, None, &[]),
    };
    if let Some(invariant) = outcome.failure_id() {
        return Err(EntryError::Violation(describe_invariant(&invariant)));
    }
    let Some(runners) = runners else { return Ok("passes".to_owned()) };
    let mutant = entry.mutant.as_deref().ok_or(EntryError::NoMutant)?;
    let budget = options.budget;
    let found = find_variant(runners, &runners.of(mutant)?, path, budget, options.jobs)?;
    let KillingVariant { step, invariant, outcome } =
        found.ok_or_else(|| EntryError::Survived { mutant: mutant.to_owned(), budget })?;
    let killer = if step == 0 { "the entry".to_owned() } else { format!("variant {step}") };
    let mut text = format!("passes; {killer} kills {mutant} by {}", describe_invariant(&invariant));
    if options.refresh && (step > 0 || !entry.has_reproducer()) {
        let plan = variant::with(&job, step, entry::plan_of)??;
        write(path, &entry.text_with(&capsule::of(plan, &outcome)))?;
        text.push_str("; saved");
    }
    Ok(text)
}

/// Returns the first of `budget` variants of the entry at `path` that kills the mutant. Variant 0
/// is the entry itself.
///
/// # Errors
/// Returns an error if the entry is malformed or a variant cannot be written.
pub(crate) fn find_variant(
    runners: &Runners,
    built: &Built<'_>,
    path: &Path,
    budget: u64,
    jobs: Option<usize>,
) -> Result<Option<KillingVariant>, RunnerError> {
    let job = Job::Capsule(path.to_owned());
    let found = search::first((0..budget).collect(), pool::width(jobs), |&step: &u64| {
        let kill = |variant: &Job| {
            let outcome = runners.run(&[built], variant);
            let invariant = outcome.failure_id()?;
            if let Some(id) = runners.run(&[], variant).failure_id() {
                eprintln!(
                    "variant {step} of {job} violates {id} without a mutant; that is a separate bug"
                );
                return None;
            }
            Some(KillingVariant { step, invariant, outcome })
        };
        variant::with(&job, step, kill).transpose()
    });
    found.transpose()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutant_runners::matches_id;

    #[test]
    fn every_entry_names_exactly_one_mutant() {
        let root = workspace_root();
        let mutants = read_mutants(&root, &[]).unwrap();
        for (path, entry) in entry::all(&root.join("seeds")).unwrap() {
            let id = entry.mutant.as_deref();
            let named = mutants.keys().filter(|name| id.is_some_and(|id| matches_id(name, id)));
            assert_eq!(named.count(), 1, "{} names {id:?}", path.display());
        }
    }
}
