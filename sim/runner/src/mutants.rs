//! `cargo sim mutants`: inserts deliberate bugs into a copy of the product and reports the share
//! that seeds or directed tests detect.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use crate::cli::{ENTRY_VARIANTS, MutantOptions};
use crate::coverage::Floors;
use crate::entry::Entry;
use crate::error::RunnerError;
use crate::host::write;
use crate::job::Job;
use crate::mutant_builder::{MutantBuilder, workspace_root};
use crate::mutant_cache::KillCache;
use crate::mutant_file::{Mutant, names_in};
use crate::mutant_runners::{Built, Runners, matches_id, read_mutants, unknown};
use crate::mutant_search::{self, Finding, Run, Target};
use crate::score::{self, Fate, Kill, SUITES, Verdict};
use crate::seed_order::SeedOrder;
use crate::{directed, entry, pool, schedule, seeds, variant};

/// The number of runs between progress lines.
const RUNS_PER_LINE: u64 = 200;
/// The number of seeds of a mutant's hinted scenario to search.
pub(crate) const HINT_SEEDS: u64 = 150;
/// The number of seeds of a hinted scenario with `--quick`.
const QUICK_HINT_SEEDS: u64 = 25;
/// The number of seeds of the default mix with `--quick`, unless the mutant is required.
const QUICK_BUDGET: u64 = 150;
/// The number of seeds whose hashes show whether a surviving mutant has any effect.
const HASH_SEEDS: u64 = 20;

/// Tests the selected mutants and returns true if enough were killed. Each result is printed and
/// saved as soon as it is known.
///
/// # Errors
/// Returns an error if a mutant file is malformed, or if the build fails and the failure cannot be
/// attributed to a mutant.
pub(crate) fn run(options: &MutantOptions) -> Result<bool, RunnerError> {
    let root = workspace_root();
    let mutants = read_mutants(&root, &options.dir)?;
    let mut chosen = chosen(&root, &mutants, options)?;
    let mut saved = saved_fates(options);
    saved.retain(|name, _| chosen.contains(name));
    chosen.retain(|name| !saved.contains_key(name));
    if !saved.is_empty() {
        eprintln!("resuming with {} saved results; {} mutants remain", saved.len(), chosen.len());
    }
    let floor = floor_percent(options)?;
    let names = names(&root);
    let mut verdicts = Vec::new();
    let mut report = |name: &str, fate: Fate| {
        let mutant = &mutants[name];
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
    for (name, fate) in saved {
        report(&name, fate)?;
    }
    let for_tests = if options.directed || chosen.is_empty() {
        chosen
    } else {
        let runners = Runners::new(&root, mutants.clone(), options.runner.as_deref())?;
        let mut candidates = Vec::new();
        for name in &chosen {
            // A mutant that no longer applies is a failure, but the other mutants are still tested.
            match runners.of(name) {
                Ok(built) if options.build => println!("{}", built.program.display()),
                Ok(built) => candidates.push(built),
                Err(error) => {
                    eprintln!("{error}");
                    report(name, Fate::Unbuilt)?;
                }
            }
        }
        if options.build {
            return Ok(verdicts.is_empty());
        }
        run_seeds(&root, &runners, candidates, options, &mut report)?
    };
    directed::run(&root, &mutants, &for_tests, pool::width(options.jobs), &mut report)?;
    let (lines, passes) = score::evaluate(&verdicts, floor);
    lines.iter().for_each(|line| println!("{line}"));
    Ok(passes)
}

/// Returns the results that `--resume` keeps. A missing file contains none.
fn saved_fates(options: &MutantOptions) -> BTreeMap<String, Fate> {
    let path = options.json.as_ref().filter(|_| options.resume);
    let text = path.and_then(|path| std::fs::read_to_string(path).ok());
    score::resumable_fates(&text.unwrap_or_default())
}

/// Runs the regression entries and the search. Returns the mutants that are left for their directed
/// tests, and reports all others.
fn run_seeds(
    root: &Path,
    runners: &Runners,
    candidates: Vec<Built<'_>>,
    options: &MutantOptions,
    report: &mut impl FnMut(&str, Fate) -> Result<(), RunnerError>,
) -> Result<Vec<String>, RunnerError> {
    let entries = entry::all(&root.join("seeds"))?;
    let mut for_tests = Vec::new();
    let mut for_search = Vec::new();
    for built in candidates {
        if let Some(fate) = kill_by_entry(root, runners, &built, &entries, options)? {
            report(built.name, fate)?;
        } else if options.quick && can_use_test(built.mutant, options) {
            for_tests.push(built.name.to_owned());
        } else {
            for_search.push(built);
        }
    }
    let mut cache = KillCache::read(&MutantBuilder::new(root).output_dir());
    let mut order = SeedOrder::default();
    if options.quick && options.budget.is_none() {
        order = SeedOrder::cheap_first(&schedule::scenarios(&[])?, QUICK_BUDGET);
    }
    let targets: Vec<Target<'_>> =
        for_search.iter().map(|built| target(built, &cache, &order, options)).collect();
    let mut on_result = |built: &Built<'_>, fate: Fate| -> Result<(), RunnerError> {
        if let Fate::Killed(kill) = &fate {
            cache.save(built.name, kill)?;
        } else if can_use_test(built.mutant, options) {
            for_tests.push(built.name.to_owned());
            return Ok(());
        }
        report(built.name, fate)
    };
    find_killers(runners, &for_search, &targets, &order, options, &mut on_result)?;
    Ok(for_tests)
}

/// Runs the regression entries that name the mutant, and returns the first kill.
fn kill_by_entry(
    root: &Path,
    runners: &Runners,
    built: &Built<'_>,
    entries: &[(PathBuf, Entry)],
    options: &MutantOptions,
) -> Result<Option<Fate>, RunnerError> {
    if needs_default_mix(built.mutant, options) {
        return Ok(None);
    }
    let variants = options.budget.unwrap_or(u64::MAX).min(ENTRY_VARIANTS);
    for (path, entry) in entries {
        if entry.mutant.as_deref().is_some_and(|id| matches_id(built.name, id))
            && let Some(found) = seeds::find_variant(runners, built, path, variants, options.jobs)?
        {
            return Ok(Some(Fate::KilledByEntry {
                entry: path.strip_prefix(root).unwrap_or(path).display().to_string(),
                variant: found.step,
                invariant: found.invariant,
            }));
        }
    }
    Ok(None)
}

/// Returns the percentage of the selected mutants that must be killed. The floors describe
/// `ci/mutants`, so any other selection must be killed completely.
fn floor_percent(options: &MutantOptions) -> Result<f64, RunnerError> {
    let is_subset = options.required || options.directed || !options.only.is_empty();
    if options.fresh || !options.dir.is_empty() || is_subset {
        return Ok(100.0);
    }
    let floors = Floors::read()?.mutants;
    if options.quick {
        return Ok(floors.quick_percent);
    }
    Ok(if options.default_mix { floors.default_mix_percent } else { floors.with_hints_percent })
}

/// Returns the names of the mutants that the options select.
fn chosen(
    root: &Path,
    mutants: &BTreeMap<String, Mutant>,
    options: &MutantOptions,
) -> Result<Vec<String>, RunnerError> {
    let MutantOptions { only, shard, dir, .. } = options;
    let suite = vec![root.join(SUITES[usize::from(options.fresh)].dir)];
    let dirs = if dir.is_empty() { &suite } else { dir };
    let names: BTreeSet<String> = dirs.iter().flat_map(|dir| names_in(dir)).collect();
    if let Some(id) = only.iter().find(|id| !names.iter().any(|name| name.starts_with(*id))) {
        return Err(unknown(id));
    }
    let is_selected = |name: &String| {
        (only.is_empty() || only.iter().any(|id| name.starts_with(id)))
            && (!options.required || mutants[name].required)
            && (!options.directed || mutants[name].directed_test.is_some())
    };
    let names: Vec<String> = names.into_iter().filter(is_selected).collect();
    if names.is_empty() {
        let problem = "no mutant matches all options".to_owned();
        return Err(RunnerError::Malformed { path: dirs[0].clone(), problem });
    }
    let (k, n) = shard.unwrap_or((1, 1));
    let selected = names.into_iter().zip(1..);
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

/// Returns true if only a seed of the default mix can kill `mutant`.
fn needs_default_mix(mutant: &Mutant, options: &MutantOptions) -> bool {
    options.default_mix || mutant.required
}

/// Returns true if a directed test can kill `mutant` instead of a seed.
fn can_use_test(mutant: &Mutant, options: &MutantOptions) -> bool {
    mutant.directed_test.is_some() && !needs_default_mix(mutant, options)
}

fn target<'a>(
    built: &'a Built<'_>,
    cache: &KillCache,
    order: &SeedOrder,
    options: &MutantOptions,
) -> Target<'a> {
    let mutant = built.mutant;
    let target = Target {
        first: None,
        hint: mutant.scenario.as_deref().filter(|_| !needs_default_mix(mutant, options)),
        budget: budget(mutant, options),
        hint_seeds: if options.quick { QUICK_HINT_SEEDS } else { HINT_SEEDS },
        is_required: mutant.required,
        functions: built.functions.as_deref().filter(|_| !options.alone),
    };
    // The complete search reports the number of seeds that a kill needs, so it keeps their order.
    let first = match cache.last_kill(built.name, &target).filter(|_| options.quick) {
        Some(Run::Mix(seed)) => Some(Run::Mix(order.position_of(seed))),
        other => other,
    };
    Target { first, ..target }
}

/// Runs the search in child processes and reports the result of each candidate.
fn find_killers(
    runners: &Runners,
    candidates: &[Built<'_>],
    targets: &[Target<'_>],
    order: &SeedOrder,
    options: &MutantOptions,
    report: &mut impl FnMut(&Built<'_>, Fate) -> Result<(), RunnerError>,
) -> Result<(), RunnerError> {
    let hints: Vec<String> = targets.iter().filter_map(|it| it.hint.map(str::to_owned)).collect();
    // Report an unknown scenario here instead of in a child process.
    schedule::scenarios(&hints)?;
    let mix = schedule::scenarios(&[])?;
    let resolve = |run: Run<'_>| match run {
        Run::Hint(scenario, seed) => (scenario.to_owned(), seed),
        Run::Mix(position) | Run::Variant { seed: position, .. } => {
            let seed = order.seed_at(position);
            (schedule::pick(&mix, seed), seed)
        }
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
    let mut hashes = Vec::new();
    mutant_search::search(targets, pool::width(options.jobs), &execute, &mut |finding| {
        let (mutant, fate) = match finding {
            Finding::Killed { mutant, run, invariant } => {
                let ((scenario, seed), by_hint) = (resolve(run), matches!(run, Run::Hint(..)));
                (mutant, Fate::Killed(Kill { invariant, scenario, seed, by_hint }))
            }
            Finding::Survived(mutant) => {
                if !options.quick || targets[mutant].is_required {
                    let seeds = 1..=targets[mutant].budget.min(HASH_SEEDS);
                    let jobs = seeds.map(|position| resolve(Run::Mix(position)));
                    let jobs = jobs.map(|(scenario, seed)| Job::Seed { scenario, seed });
                    explain_survivor(runners, &candidates[mutant], jobs.collect(), &mut hashes);
                }
                (mutant, Fate::Survived)
            }
            Finding::Combination { mutants, seed: position } => {
                let seed = order.seed_at(position);
                let names: Vec<&str> = mutants.iter().map(|at| candidates[*at].name).collect();
                eprintln!("seed {seed} fails only with a combination: {}", names.join(" "));
                return;
            }
        };
        if let Err(error) = report(&candidates[mutant], fate) {
            reported = Err(error);
        }
    });
    eprintln!("{} runs in total", runs.into_inner());
    reported
}

/// Prints how many of `jobs` a surviving mutant changes. `hashes` keeps their hashes without a mutant.
fn explain_survivor(
    runners: &Runners,
    mutant: &Built<'_>,
    jobs: Vec<Job>,
    hashes: &mut Vec<String>,
) {
    hashes.extend(jobs.iter().skip(hashes.len()).map(|job| runners.run(&[], job).hash));
    let differs = |(job, hash): &(&Job, &String)| runners.run(&[mutant], job).hash != **hash;
    let changed = jobs.iter().zip(&*hashes).filter(differs).count();
    let missing = if changed == 0 { "a workload or a fault" } else { "a check" };
    let (name, count) = (mutant.name, jobs.len());
    eprintln!("{name} changes the hash of {changed} of {count} seeds, so {missing} may be missing");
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
            ("--quick", false, (QUICK_BUDGET, true)),
            ("--quick", true, (2_000, false)),
            ("--default-mix", false, (2_000, false)),
        ] {
            let Command::Mutants(options) = Cli::parse_from(["sim", "mutants", flag]).command
            else {
                panic!("the command is `mutants`");
            };
            let mutant = Mutant::parse(&format!("{text}required = {required}")).unwrap();
            assert_eq!((budget(&mutant, &options), can_use_test(&mutant, &options)), expected);
        }
    }
}
