//! `cargo sim mutants`: bugs are put into a copy of the product; an invariant must see each.
//!
//! One runner holds all of them, asleep. The name under which it is started wakes one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::cli::MutantOptions;
use crate::entry::{self, toml_files};
use crate::error::RunnerError;
use crate::host::{progress, write};
use crate::job::Job;
use crate::outcome::SeedOutcome;
use crate::schedule;
use crate::score::{self, Fate, SHELVES, Verdict};
use crate::scratch::{Bug, Edit, Placed, Scratch, workspace_root};
use crate::{hunt, pool, process, twice};

/// A bug as data.
#[derive(Debug, Deserialize)]
struct Mutant {
    /// The file of the product, from the workspace's root.
    file: PathBuf,
    /// What to change there.
    #[serde(flatten)]
    edit: Edit,
    /// What else to change there, when one place alone would not be the bug.
    #[serde(default)]
    also: Vec<Edit>,
    /// The invariants that may kill it; any failure does if none is named.
    #[serde(default)]
    kills: Vec<String>,
    /// The scenario in which it must die; the gate's mix of all of them if none is named.
    scenario: Option<String>,
    /// Seeds within which it must die.
    budget: u64,
    /// The first seed to try.
    #[serde(default = "one")]
    from: u64,
    /// Where such a bug was seen, or why it is plausible.
    source: String,
}

impl Mutant {
    fn bug<'a>(&'a self, name: &'a str) -> Bug<'a> {
        let edits = std::iter::once(&self.edit).chain(&self.also).collect();
        Bug { name, file: &self.file, edits }
    }

    /// The runs in which it must die.
    fn jobs(&self) -> Result<Vec<Job>, RunnerError> {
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

/// A runner with a bug in the product, and where it shows.
pub(crate) struct Built {
    /// The mutant's name.
    pub(crate) name: String,
    /// The runner.
    pub(crate) program: PathBuf,
    /// The scenario in which it dies.
    pub(crate) scenario: String,
    /// The first seed to try.
    pub(crate) from: u64,
    /// Seeds within which it must die.
    pub(crate) budget: u64,
}

/// All mutants of the workspace, built.
pub(crate) struct Runners {
    scratch: Scratch,
    mutants: BTreeMap<String, Mutant>,
    placed: BTreeMap<String, Placed>,
}

impl Runners {
    /// Builds one runner that holds all mutants.
    ///
    /// # Errors
    /// When a mutant's file is malformed, or the copy does not build and no mutant is to blame.
    pub(crate) fn build(root: &Path) -> Result<Self, RunnerError> {
        let mut mutants = BTreeMap::new();
        for shelf in SHELVES {
            mutants.extend(read(&root.join(shelf.dir))?);
        }
        let scratch = Scratch::new(root);
        eprintln!("building one runner with {} mutants in it", mutants.len());
        let bugs: Vec<Bug<'_>> = mutants.iter().map(|(name, mutant)| mutant.bug(name)).collect();
        let placed = scratch.build_all(&bugs)?;
        drop(bugs);
        Ok(Self { scratch, mutants, placed })
    }

    /// The program in which this mutant is awake. One that cannot stand beside the others is built
    /// now.
    ///
    /// # Errors
    /// When it does not fit the tree, or does not build.
    fn program(&self, name: &str) -> Result<PathBuf, RunnerError> {
        match &self.placed[name] {
            Placed::Ready(program) => Ok(program.clone()),
            Placed::Unfit(problem) => {
                Err(RunnerError::Malformed { path: name.into(), problem: problem.clone() })
            }
            Placed::Alone(why) => {
                eprintln!("{name}: building it alone: {why}");
                self.scratch.build_alone(&self.mutants[name].bug(name))
            }
        }
    }

    /// The runner with the mutant whose file's name begins with `id`.
    ///
    /// # Errors
    /// When there is none, or it does not build.
    pub(crate) fn of(&self, id: &str) -> Result<Built, RunnerError> {
        let found = self.mutants.iter().find(|(name, _)| is_called(name, id));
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

/// One of those that are tried.
struct Tried<'a> {
    name: &'a str,
    mutant: &'a Mutant,
    program: PathBuf,
}

/// Tries every mutant and says whether all died. Each verdict is told, and stands in the table, as
/// soon as it is known.
///
/// # Errors
/// When a mutant's file is malformed, or the copy does not build and no mutant is to blame.
pub(crate) fn run(options: &MutantOptions) -> Result<bool, RunnerError> {
    let root = workspace_root();
    let runners = Runners::build(&root)?;
    let shelf = if options.fresh { &SHELVES[1] } else { &SHELVES[0] };
    let chosen = chosen(names_in(&root, shelf.dir), options)?;
    let names = names(&root);
    let (mut killed, mut failed) = (0, 0);
    let mut tell = |verdict: &Verdict| {
        println!("{}", verdict.line());
        match verdict.fate {
            Fate::Killed(..) => killed += 1,
            _ => failed += 1,
        }
        let Some(path) = &options.table else { return Ok(()) };
        let old = std::fs::read_to_string(path).unwrap_or_default();
        write(path, &score::markdown(&old, &names, verdict))
    };
    let mut tried = Vec::new();
    for name in &chosen {
        let mutant = &runners.mutants[name];
        // One that does not fit the tree any more is a failure, and no reason to leave the others
        // untried.
        match runners.program(name) {
            Ok(program) if options.build => println!("{}", program.display()),
            Ok(program) => tried.push(Tried { name, mutant, program }),
            Err(error) => {
                eprintln!("{error}");
                tell(&mutant.verdict(name, Fate::Unbuilt))?;
            }
        }
    }
    hunt(tried, (&root, &runners.scratch.asleep()), &mut tell)?;
    if !options.build {
        println!("{killed} passed, {failed} failed");
    }
    Ok(failed == 0)
}

/// The names that were asked for.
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
    RunnerError::Malformed { path: id.into(), problem: "no mutant's name begins so".to_owned() }
}

/// The mutants below a directory, by name.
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

/// The names of all mutants, shelf by shelf.
pub(crate) fn names(root: &Path) -> Vec<Vec<String>> {
    SHELVES.iter().map(|shelf| names_in(root, shelf.dir)).collect()
}

/// Runs the seeds of all these mutants until one of its invariants is broken in each, which holds in
/// the runner `asleep`.
fn hunt(
    mut tried: Vec<Tried<'_>>,
    (root, asleep): (&Path, &Path),
    tell: &mut impl FnMut(&Verdict) -> Result<(), RunnerError>,
) -> Result<(), RunnerError> {
    // What is quickly known is told first. The long searches at the end are shared by all.
    tried.sort_by_key(|one| one.mutant.budget);
    let jobs: Vec<Vec<Job>> =
        tried.iter().map(|one| one.mutant.jobs()).collect::<Result<_, _>>()?;
    let entries = entry::all(&root.join("seeds"))?;
    let bar = progress(jobs.iter().map(|jobs| jobs.len() as u64).sum());
    let work = |at: usize, job: &Job| {
        let Tried { name, mutant, program } = &tried[at];
        // Two histories of one seed show only when it runs twice.
        let run = |program: &Path| match mutant.kills.iter().any(|id| id == "X1") {
            true => twice::pair(program, job),
            false => process::run(program, job, None, &[]),
        };
        let id = killer(&run(program), &mutant.kills)?;
        if run(asleep).broken.iter().any(|broken| broken.id == id) {
            eprintln!("{name}: {job} breaks {id} without the mutant, too; that is another bug");
            return None;
        }
        Some(id)
    };
    let mut told = Ok(());
    hunt::search_all(
        &jobs,
        pool::width(None),
        work,
        || bar.inc(1),
        |at, found| {
            let Tried { name, mutant, program } = &tried[at];
            let mut fate = found.map_or(Fate::Survived, |(id, seeds)| Fate::Killed(id, seeds));
            // The entries of `seeds/` that say that they kill it must do so, too.
            let mine = |id: &Option<String>| id.as_ref().is_some_and(|id| is_called(name, id));
            for (path, _) in entries.iter().filter(|(_, entry)| mine(&entry.mutant)) {
                let job = Job::Capsule(path.clone());
                let outcome = process::run(program, &job, None, &[]);
                if killer(&outcome, &mutant.kills).is_none() {
                    eprintln!("{name}: {job} does not kill it any more");
                    fate = Fate::Survived;
                }
            }
            if told.is_ok() {
                told = bar.suspend(|| tell(&mutant.verdict(name, fate)));
            }
        },
    );
    bar.finish_and_clear();
    told
}

/// Whether a mutant's name begins with `id`: M16 is not M160.
fn is_called(name: &str, id: &str) -> bool {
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
    fn a_number_names_one_mutant() {
        assert!(is_called("M16-first-place", "M16") && is_called("M16-first-place", "M16-first"));
        assert!(!is_called("M160-half-of", "M16"));
    }

    #[test]
    fn every_mutant_fits_the_tree() {
        let root = workspace_root();
        let mut known = crate::seed::invariant_ids();
        known.extend(["LIVE", "RUN", "X1", "X5"]);
        for shelf in SHELVES {
            for (name, mutant) in read(&root.join(shelf.dir)).expect("they parse") {
                let text = std::fs::read_to_string(root.join(&mutant.file)).expect(&name);
                let edits = std::iter::once(&mutant.edit).chain(&mutant.also);
                Edit::all(edits, &text).expect(&name);
                mutant.jobs().expect(&name);
                for id in &mutant.kills {
                    assert!(known.contains(&id.as_str()), "{name}: no invariant is called {id}");
                }
            }
        }
    }
}
