//! `cargo sim mutants`: inserts deliberate bugs into a copy of the product and checks that an
//! invariant detects each of them.
//!
//! One runner binary contains all mutants. The file name under which it is started selects the
//! active mutant.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::cli::MutantOptions;
use crate::entry::{self, toml_files};
use crate::error::RunnerError;
use crate::host::{progress, write};
use crate::job::Job;
use crate::mutant_builder::{Bug, Edit, MutantBuilder, Placed, workspace_root};
use crate::outcome::SeedOutcome;
use crate::schedule;
use crate::score::{self, Fate, SUITES, Verdict};
use crate::{double_run, pool, process, search};

/// The contents of a mutant file.
#[derive(Debug, Deserialize)]
struct Mutant {
    /// The file to mutate, relative to the workspace root.
    file: PathBuf,
    /// The main edit.
    #[serde(flatten)]
    edit: Edit,
    /// Further edits to the same file, if the bug needs more than one.
    #[serde(default)]
    also: Vec<Edit>,
    /// The invariants that count as killing the mutant. If empty, any failure counts.
    #[serde(default)]
    kills: Vec<String>,
    /// The scenario that must kill the mutant. Defaults to the CI gate's mix of all scenarios.
    scenario: Option<String>,
    /// The number of seeds within which the mutant must be killed.
    budget: u64,
    /// The first seed to try.
    #[serde(default = "one")]
    from: u64,
    /// A reproducer to run instead of seeds, as a path from the workspace root.
    reproducer: Option<PathBuf>,
    /// Where such a bug was seen, or why it is plausible.
    source: String,
}

impl Mutant {
    fn bug<'a>(&'a self, name: &'a str) -> Bug<'a> {
        let edits = std::iter::once(&self.edit).chain(&self.also).collect();
        Bug { name, file: &self.file, edits }
    }

    /// Returns the runs that may be used to kill the mutant.
    fn jobs(&self) -> Result<Vec<Job>, RunnerError> {
        if let Some(path) = &self.reproducer {
            return Ok(vec![Job::Capsule(workspace_root().join(path))]);
        }
        match &self.scenario {
            None => schedule::mix(self.from, self.budget),
            Some(scenario) => {
                let seeds = self.from..self.from + self.budget;
                Ok(seeds.map(|seed| Job::seed(scenario, seed)).collect())
            }
        }
    }

    fn verdict(&self, name: &str, fate: Fate) -> Verdict {
        Verdict { name: name.to_owned(), source: self.source.clone(), budget: self.budget, fate }
    }
}

/// A runner binary with one active mutant, and the seeds expected to kill it.
pub(crate) struct Built {
    /// The mutant's name.
    pub(crate) name: String,
    /// The path of the runner binary.
    pub(crate) program: PathBuf,
    /// The scenario that kills the mutant.
    pub(crate) scenario: String,
    /// The first seed to try.
    pub(crate) from: u64,
    /// The number of seeds within which the mutant must be killed.
    pub(crate) budget: u64,
}

/// The built runners for all mutants of the workspace.
pub(crate) struct Runners {
    builder: MutantBuilder,
    mutants: BTreeMap<String, Mutant>,
    placed: BTreeMap<String, Placed>,
}

impl Runners {
    /// Builds one runner that contains all mutants.
    ///
    /// # Errors
    /// Returns an error if a mutant file is malformed, or if the build fails and the failure cannot
    /// be attributed to a mutant.
    pub(crate) fn build(root: &Path) -> Result<Self, RunnerError> {
        let mut mutants = BTreeMap::new();
        for suite in SUITES {
            mutants.extend(read(&root.join(suite.dir))?);
        }
        let builder = MutantBuilder::new(root);
        eprintln!("building one runner with {} mutants", mutants.len());
        let bugs: Vec<Bug<'_>> = mutants.iter().map(|(name, mutant)| mutant.bug(name)).collect();
        let placed = builder.build_all(&bugs)?;
        drop(bugs);
        Ok(Self { builder, mutants, placed })
    }

    /// Returns the binary in which the mutant `name` is active. A mutant that could not be combined
    /// with the others is built now.
    ///
    /// # Errors
    /// Returns an error if the mutant does not apply to the source or does not build.
    fn program(&self, name: &str) -> Result<PathBuf, RunnerError> {
        match &self.placed[name] {
            Placed::Ready(program) => Ok(program.clone()),
            Placed::Unfit(problem) => {
                Err(RunnerError::Malformed { path: name.into(), problem: problem.clone() })
            }
            Placed::Alone(why) => {
                eprintln!("{name}: building separately because {why}");
                self.builder.build_alone(&self.mutants[name].bug(name))
            }
        }
    }

    /// Returns the runner for the mutant whose name starts with `id`.
    ///
    /// # Errors
    /// Returns an error if there is no such mutant or it does not build.
    pub(crate) fn of(&self, id: &str) -> Result<Built, RunnerError> {
        let found = self.mutants.iter().find(|(name, _)| matches_id(name, id));
        let (name, mutant) = found.ok_or_else(|| unknown(id))?;
        Ok(Built {
            name: name.clone(),
            program: self.program(name)?,
            scenario: mutant.scenario.clone().unwrap_or_default(),
            from: mutant.from,
            budget: mutant.budget,
        })
    }
}

fn one() -> u64 {
    1
}

/// A mutant selected for testing, with its runner binary.
struct Candidate<'a> {
    name: &'a str,
    mutant: &'a Mutant,
    program: PathBuf,
}

/// Tests the selected mutants and returns true if all were killed. Each result is printed and
/// written to the table as soon as it is known.
///
/// # Errors
/// Returns an error if a mutant file is malformed, or if the build fails and the failure cannot be
/// attributed to a mutant.
pub(crate) fn run(options: &MutantOptions) -> Result<bool, RunnerError> {
    let root = workspace_root();
    let runners = Runners::build(&root)?;
    let suite = if options.fresh { &SUITES[1] } else { &SUITES[0] };
    let chosen = chosen(names_in(&root, suite.dir), options)?;
    let names = names(&root);
    let (mut killed, mut failed) = (0, 0);
    let mut report = |verdict: &Verdict| {
        println!("{}", verdict.line());
        match verdict.fate {
            Fate::Killed(..) => killed += 1,
            _ => failed += 1,
        }
        let Some(path) = &options.table else { return Ok(()) };
        let old = std::fs::read_to_string(path).unwrap_or_default();
        write(path, &score::markdown(&old, &names, verdict))
    };
    let mut candidates = Vec::new();
    for name in &chosen {
        let mutant = &runners.mutants[name];
        // A mutant that no longer applies is a failure, but the other mutants are still tested.
        match runners.program(name) {
            Ok(program) if options.build => println!("{}", program.display()),
            Ok(program) => candidates.push(Candidate { name, mutant, program }),
            Err(error) => {
                eprintln!("{error}");
                report(&mutant.verdict(name, Fate::Unbuilt))?;
            }
        }
    }
    find_killers(candidates, (&root, &runners.builder.baseline()), &mut report)?;
    if !options.build {
        println!("{killed} passed, {failed} failed");
    }
    Ok(failed == 0)
}

/// Filters `names` by the `--only` and `--shard` options.
fn chosen(names: Vec<String>, options: &MutantOptions) -> Result<Vec<String>, RunnerError> {
    let MutantOptions { only, shard, .. } = options;
    if let Some(id) = only.iter().find(|id| !names.iter().any(|name| name.starts_with(*id))) {
        return Err(unknown(id));
    }
    let is_asked = |name: &String| only.is_empty() || only.iter().any(|id| name.starts_with(id));
    let (k, n) = shard.unwrap_or((1, 1));
    let asked = names.into_iter().filter(is_asked).zip(1..);
    Ok(asked.filter(|(_, number)| number % n == k % n).map(|(name, _)| name).collect())
}

fn unknown(id: &str) -> RunnerError {
    RunnerError::Malformed {
        path: id.into(),
        problem: "no mutant name starts with this prefix".to_owned(),
    }
}

/// Reads the mutants below `dir`, with their names.
fn read(dir: &Path) -> Result<Vec<(String, Mutant)>, RunnerError> {
    let mut mutants = Vec::new();
    for path in toml_files(dir) {
        let text = std::fs::read_to_string(&path)
            .map_err(|source| RunnerError::File { path: path.clone(), source })?;
        let mutant = toml::from_str(&text).map_err(|error| RunnerError::Malformed {
            path: path.clone(),
            problem: error.to_string(),
        })?;
        mutants.push((name_of(&path), mutant));
    }
    Ok(mutants)
}

fn name_of(path: &Path) -> String {
    path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
}

fn names_in(root: &Path, dir: &str) -> Vec<String> {
    toml_files(&root.join(dir)).iter().map(|path| name_of(path)).collect()
}

/// Returns the names of all mutants, grouped by suite.
pub(crate) fn names(root: &Path) -> Vec<Vec<String>> {
    SUITES.iter().map(|suite| names_in(root, suite.dir)).collect()
}

/// Runs each mutant's seeds until one of its invariants is violated. A violation counts only if it
/// does not also occur in `baseline`, the runner with no active mutant.
fn find_killers(
    mut candidates: Vec<Candidate<'_>>,
    (root, baseline): (&Path, &Path),
    report: &mut impl FnMut(&Verdict) -> Result<(), RunnerError>,
) -> Result<(), RunnerError> {
    // Start with the small budgets so that results appear early. All workers share the long
    // searches at the end.
    candidates.sort_by_key(|one| one.mutant.budget);
    let jobs: Vec<Vec<Job>> =
        candidates.iter().map(|one| one.mutant.jobs()).collect::<Result<_, _>>()?;
    let entries = entry::all(&root.join("seeds"))?;
    let bar = progress(jobs.iter().map(|jobs| jobs.len() as u64).sum());
    let work = |at: usize, job: &Job| {
        let Candidate { name, mutant, program } = &candidates[at];
        // Nondeterminism (X1) can be detected only by running a seed twice.
        let run = |program: &Path| match mutant.kills.iter().any(|id| id == "X1") {
            true => double_run::pair(program, job),
            false => process::run(program, job, None, &[]),
        };
        let id = killer(&run(program), &mutant.kills)?;
        if run(baseline).broken.iter().any(|broken| broken.id == id) {
            eprintln!(
                "{name}: {job} also violates {id} without the mutant; that is a separate bug"
            );
            return None;
        }
        Some(id)
    };
    let mut reported = Ok(());
    search::search_all(
        &jobs,
        pool::width(None),
        work,
        || bar.inc(1),
        |at, found| {
            let Candidate { name, mutant, program } = &candidates[at];
            let mut fate = found.map_or(Fate::Survived, |(id, seeds)| Fate::Killed(id, seeds));
            // Every entry in `seeds/` that names this mutant must also kill it.
            let mine = |id: &Option<String>| id.as_ref().is_some_and(|id| matches_id(name, id));
            for (path, _) in entries.iter().filter(|(_, entry)| mine(&entry.mutant)) {
                let job = Job::Capsule(path.clone());
                let outcome = process::run(program, &job, None, &[]);
                if killer(&outcome, &mutant.kills).is_none() {
                    eprintln!("{name}: {job} no longer kills this mutant");
                    fate = Fate::Survived;
                }
            }
            if reported.is_ok() {
                reported = bar.suspend(|| report(&mutant.verdict(name, fate)));
            }
        },
    );
    bar.finish_and_clear();
    reported
}

/// Returns true if `name` starts with `id` and the number matches exactly, so that M16 does not
/// match M160.
fn matches_id(name: &str, id: &str) -> bool {
    name.strip_prefix(id).is_some_and(|rest| !rest.starts_with(|next: char| next.is_ascii_digit()))
}

fn killer(outcome: &SeedOutcome, kills: &[String]) -> Option<String> {
    let mut ids = outcome.broken.iter().map(|broken| &broken.id);
    ids.find(|id| kills.is_empty() || kills.contains(id)).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_matches_the_whole_number() {
        assert!(matches_id("M16-first-place", "M16") && matches_id("M16-first-place", "M16-first"));
        assert!(!matches_id("M160-half-of", "M16"));
    }

    #[test]
    fn every_mutant_applies_to_the_source() {
        let root = workspace_root();
        let mut known = crate::seed::invariant_ids();
        known.extend(["JOIN", "LIVE", "MIGRATE", "RUN", "X1", "X5"]);
        for suite in SUITES {
            for (name, mutant) in read(&root.join(suite.dir)).expect("the mutants parse") {
                let text = std::fs::read_to_string(root.join(&mutant.file)).expect(&name);
                let edits = std::iter::once(&mutant.edit).chain(&mutant.also);
                Edit::all(edits, &text).expect(&name);
                mutant.jobs().expect(&name);
                for id in &mutant.kills {
                    assert!(known.contains(&id.as_str()), "{name}: unknown invariant {id}");
                }
            }
        }
    }
}
