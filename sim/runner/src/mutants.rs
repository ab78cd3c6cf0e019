//! `cargo sim mutants`: inserts deliberate bugs into a copy of the product and reports the share
//! that the simulator detects.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::cli::MutantOptions;
use crate::coverage::Floors;
use crate::error::RunnerError;
use crate::host::write;
use crate::job::Job;
use crate::mutant_builder::workspace_root;
use crate::mutant_file::{Mutant, names_in};
use crate::mutant_runners::{Built, Runners, unknown};
use crate::mutant_search::{self, Finding, Run, Target};
use crate::score::{self, Fate, Kill, SUITES, Verdict};
use crate::{pool, schedule, variant};

/// The number of runs between progress lines.
const RUNS_PER_LINE: u64 = 200;
/// The number of seeds of a mutant's hinted scenario to search.
pub(crate) const HINT_SEEDS: u64 = 150;
/// The number of seeds of a hinted scenario with `--quick`.
const QUICK_HINT_SEEDS: u64 = 25;
/// The number of seeds of the default mix with `--quick`, unless the mutant is required.
const QUICK_BUDGET: u64 = 150;

/// Tests the selected mutants and returns true if enough were killed. Each result is printed and
/// saved as soon as it is known.
///
/// # Errors
/// Returns an error if a mutant file is malformed, or if the build fails and the failure cannot be
/// attributed to a mutant.
pub(crate) fn run(options: &MutantOptions) -> Result<bool, RunnerError> {
    let root = workspace_root();
    let (chosen, floor) = (chosen(&root, options)?, floor_percent(options)?);
    let runners = Runners::build(&root, &options.dir)?;
    let names = names(&root);
    let mut verdicts = Vec::new();
    let mut report = |name: &str, fate: Fate| {
        let mutant = &runners.mutants[name];
        let verdict = Verdict {
            name: name.to_owned(),
            source: mutant.source.clone(),
            budget: budget(mutant, options),
            required: mutant.required,
            fate,
        };
        println!("{}", verdict.line());
        if let Some(path) = &options.table {
            let old = std::fs::read_to_string(path).unwrap_or_default();
            write(path, &score::markdown(&old, &names, &verdict))?;
        }
        verdicts.push(verdict);
        options.json.iter().try_for_each(|path| write(path, &score::json_lines(&verdicts)))
    };
    let mut candidates = Vec::new();
    for name in &chosen {
        // A mutant that no longer applies is a failure, but the other mutants are still tested.
        match runners.of(name) {
            Ok(built) if options.build => println!("{}", built.program.display()),
            Ok(built) => match replacing_test(built.mutant, options) {
                Some(test) => report(name, Fate::Skipped { test: test.to_owned() })?,
                None => candidates.push(built),
            },
            Err(error) => {
                eprintln!("{error}");
                report(name, Fate::Unbuilt)?;
            }
        }
    }
    if options.build {
        return Ok(verdicts.is_empty());
    }
    find_killers(&runners, &candidates, options, &mut report)?;
    let (lines, passes) = score::evaluate(&verdicts, floor);
    lines.iter().for_each(|line| println!("{line}"));
    Ok(passes)
}

/// Returns the percentage of the selected mutants that must be killed. The floors describe
/// `ci/mutants`, so any other selection must be killed completely.
fn floor_percent(options: &MutantOptions) -> Result<f64, RunnerError> {
    if options.fresh || !options.dir.is_empty() || !options.only.is_empty() {
        return Ok(100.0);
    }
    let floors = Floors::read()?.mutants;
    if options.quick {
        return Ok(floors.quick_percent);
    }
    Ok(if options.default_mix { floors.default_mix_percent } else { floors.with_hints_percent })
}

/// Returns the names of the mutants that the options select.
fn chosen(root: &Path, options: &MutantOptions) -> Result<Vec<String>, RunnerError> {
    let MutantOptions { only, shard, dir, .. } = options;
    let suite = vec![root.join(SUITES[usize::from(options.fresh)].dir)];
    let dirs = if dir.is_empty() { &suite } else { dir };
    let names: BTreeSet<String> = dirs.iter().flat_map(|dir| names_in(dir)).collect();
    if let Some(id) = only.iter().find(|id| !names.iter().any(|name| name.starts_with(*id))) {
        return Err(unknown(id));
    }
    let is_selected = |name: &String| only.is_empty() || only.iter().any(|id| name.starts_with(id));
    let (k, n) = shard.unwrap_or((1, 1));
    let selected = names.into_iter().filter(is_selected).zip(1..);
    Ok(selected.filter(|(_, number)| number % n == k % n).map(|(name, _)| name).collect())
}

/// Returns the names of the workspace's mutants, grouped by suite.
pub(crate) fn names(root: &Path) -> Vec<Vec<String>> {
    SUITES.iter().map(|suite| names_in(&root.join(suite.dir))).collect()
}

/// Returns the number of seeds of the default mix to search for `mutant`.
fn budget(mutant: &Mutant, options: &MutantOptions) -> u64 {
    let budget = options.budget.unwrap_or(mutant.budget);
    if options.quick && !mutant.required { budget.min(QUICK_BUDGET) } else { budget }
}

/// Returns the directed test that replaces the search for `mutant`, if the options allow that.
fn replacing_test<'a>(mutant: &'a Mutant, options: &MutantOptions) -> Option<&'a str> {
    mutant.directed_test.as_deref().filter(|_| options.quick && !mutant.required)
}

fn target<'a>(built: &'a Built<'_>, options: &MutantOptions) -> Target<'a> {
    let mutant = built.mutant;
    Target {
        hint: mutant.scenario.as_deref().filter(|_| !options.default_mix && !mutant.required),
        budget: budget(mutant, options),
        hint_seeds: if options.quick { QUICK_HINT_SEEDS } else { HINT_SEEDS },
        is_required: mutant.required,
        functions: built.functions.as_deref().filter(|_| !options.alone),
    }
}

/// Runs the search in child processes and reports the result of each candidate.
fn find_killers(
    runners: &Runners,
    candidates: &[Built<'_>],
    options: &MutantOptions,
    report: &mut impl FnMut(&str, Fate) -> Result<(), RunnerError>,
) -> Result<(), RunnerError> {
    let targets: Vec<Target<'_>> = candidates.iter().map(|built| target(built, options)).collect();
    let hints: Vec<String> = targets.iter().filter_map(|it| it.hint.map(str::to_owned)).collect();
    // Report an unknown scenario here instead of in a child process.
    schedule::scenarios(&hints)?;
    let mix = schedule::scenarios(&[])?;
    let resolve = |run: Run<'_>| match run {
        Run::Hint(scenario, seed) => (scenario.to_owned(), seed),
        Run::Mix(seed) | Run::Variant { seed, .. } => (schedule::pick(&mix, seed), seed),
    };
    let runs = AtomicU64::new(0);
    let execute = |active: &[usize], run: Run<'_>| {
        let active: Vec<&Built<'_>> = active.iter().map(|at| &candidates[*at]).collect();
        let (scenario, seed) = resolve(run);
        let job = Job::Seed { scenario, seed };
        let count = runs.fetch_add(1, Ordering::Relaxed) + 1;
        if count.is_multiple_of(RUNS_PER_LINE) {
            eprintln!("run {count}: {job} with {} mutants", active.len());
        }
        if let Run::Variant { step, .. } = run {
            let outcome = variant::with(&job, step, |job| runners.run(&active, job));
            return outcome.inspect_err(|error| eprintln!("{error}")).ok()?.failure_id();
        }
        let id = runners.run(&active, &job).failure_id()?;
        if active.is_empty() {
            eprintln!("{job} violates {id} without a mutant; that is a separate bug");
        }
        Some(id)
    };
    let mut reported = Ok(());
    mutant_search::search(&targets, pool::width(options.jobs), &execute, &mut |finding| {
        let (mutant, fate) = match finding {
            Finding::Killed { mutant, run, invariant } => {
                let ((scenario, seed), by_hint) = (resolve(run), matches!(run, Run::Hint(..)));
                (mutant, Fate::Killed(Kill { invariant, scenario, seed, by_hint }))
            }
            Finding::Survived(mutant) => (mutant, Fate::Survived),
            Finding::Combination { mutants, seed } => {
                let names: Vec<&str> = mutants.iter().map(|at| candidates[*at].name).collect();
                eprintln!("seed {seed} fails only with a combination: {}", names.join(" "));
                return;
            }
        };
        if let Err(error) = report(candidates[mutant].name, fate) {
            reported = Err(error);
        }
    });
    eprintln!("{} runs in total", runs.into_inner());
    reported
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::{Cli, Command};

    #[test]
    fn a_quick_search_shortens_only_mutants_that_are_not_required() {
        let text = "# Directed test: store t\nfile = 'a'\nfind = 'a'\nreplace = 'b'\nsource = ''\n";
        for (flag, required, expected) in [
            ("--quick", false, (QUICK_BUDGET, Some("store t"))),
            ("--quick", true, (2_000, None)),
            ("--default-mix", false, (2_000, None)),
        ] {
            let Command::Mutants(options) = Cli::parse_from(["sim", "mutants", flag]).command
            else {
                panic!("the command is `mutants`");
            };
            let mutant = Mutant::parse(&format!("{text}required = {required}")).unwrap();
            assert_eq!((budget(&mutant, &options), replacing_test(&mutant, &options)), expected);
        }
    }
}
