//! `cargo sim seeds`: finds regression entries that no longer reproduce their bug.
//!
//! An entry that names a mutant must violate its invariant with that mutant and pass without it. An
//! entry without a mutant only has to pass.

use std::path::PathBuf;

use crate::cli::SeedsOptions;
use crate::entry::{self, Entry};
use crate::error::RunnerError;
use crate::host::this_program;
use crate::job::Job;
use crate::mutant_builder::workspace_root;
use crate::mutants::Runners;
use crate::process;
use crate::table;

/// Checks every entry against its mutant and returns true if none is stale.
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
    let runners = if options.without_mutants { None } else { Some(Runners::build(&root)?) };
    let program = this_program()?;
    let mut rows =
        vec![["entry", "without mutant", "mutant", "with mutant"].map(str::to_owned).to_vec()];
    let mut stale = 0;
    for (path, entry) in &entries {
        let job = Job::Capsule(path.clone());
        let without = process::run(&program, &job, None, &[]);
        let with = match (&runners, &entry.mutant) {
            (Some(runners), Some(id)) => {
                let with = process::run(&runners.of(id)?.program, &job, None, &[]);
                Some(with.broken.into_iter().map(|broken| broken.id).collect::<Vec<_>>())
            }
            _ => None,
        };
        let kills = with.as_ref().is_none_or(|ids| ids.contains(&entry.invariant));
        stale += usize::from(!without.passed() || !kills);
        rows.push(row(&root, (path, entry), without.passed(), with.as_deref()));
    }
    table::align(&rows).iter().for_each(|line| println!("{line}"));
    println!("{} passed, {stale} failed", entries.len() - stale);
    Ok(stale == 0)
}

fn row(
    root: &std::path::Path,
    (path, entry): (&PathBuf, &Entry),
    passes: bool,
    with: Option<&[String]>,
) -> Vec<String> {
    let name = path.strip_prefix(root).unwrap_or(path).display().to_string();
    let wanted = &entry.invariant;
    let killed = match with {
        None => "-".to_owned(),
        Some(ids) if ids.contains(wanted) => format!("violates {wanted}"),
        Some([]) => "STALE: passes".to_owned(),
        Some(ids) => format!("STALE: {} instead of {wanted}", ids.join(" ")),
    };
    let without = if passes { "passes" } else { "STALE: fails" };
    vec![name, without.to_owned(), entry.mutant.clone().unwrap_or_else(|| "-".into()), killed]
}
