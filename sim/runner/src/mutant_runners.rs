//! Runs jobs with a set of mutants active. One runner binary contains all mutants.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::combine::{ACTIVE_VARIABLE, SEPARATOR};
use crate::error::RunnerError;
use crate::job::Job;
use crate::mutant_builder::{Bug, MutantBuilder, Placed};
use crate::mutant_file::{self, Mutant};
use crate::outcome::SeedOutcome;
use crate::score::SUITES;
use crate::{double_run, process};

/// The environment variable that lists further directories to compile in, in the format of `PATH`.
const DIRS_VARIABLE: &str = "HOTFIRE_MUTANT_DIRS";

/// A run with mutants is hung if it exceeds both this time and `SLOWDOWN_MAX` times the duration of
/// the run without mutants.
const TIME_LIMIT: Duration = Duration::from_secs(10);
pub(crate) const SLOWDOWN_MAX: u32 = 10;

/// A mutant that is ready to run.
pub(crate) struct Built<'a> {
    /// The mutant's name.
    pub(crate) name: &'a str,
    /// The contents of the mutant's file.
    pub(crate) mutant: &'a Mutant,
    /// The runner binary that contains the mutant. Its file name activates the mutant, unless the
    /// runner was prebuilt.
    pub(crate) program: PathBuf,
    /// The mutated functions, or `None` if the mutant cannot run together with others.
    pub(crate) functions: Option<Vec<String>>,
}

/// The built runners for all mutants.
pub(crate) struct Runners {
    builder: MutantBuilder,
    /// The combined runner.
    baseline: PathBuf,
    mutants: BTreeMap<String, Mutant>,
    /// The results of the build, which are empty for a prebuilt runner.
    placed: BTreeMap<String, Placed>,
}

/// Reads the mutants of the workspace, of `HOTFIRE_MUTANT_DIRS` and of `more_dirs`, by name.
///
/// # Errors
/// Returns an error if a mutant file is malformed.
pub(crate) fn read_mutants(
    root: &Path,
    more_dirs: &[PathBuf],
) -> Result<BTreeMap<String, Mutant>, RunnerError> {
    let mut dirs = SUITES.map(|suite| root.join(suite.dir)).to_vec();
    let listed = std::env::var_os(DIRS_VARIABLE).unwrap_or_default();
    dirs.extend(std::env::split_paths(&listed).filter(|dir| !dir.as_os_str().is_empty()));
    dirs.extend_from_slice(more_dirs);
    mutant_file::read_all(&dirs)
}

impl Runners {
    /// Builds one runner with `mutants`, unless `prebuilt` is the path of such a runner.
    ///
    /// # Errors
    /// Returns an error if the prebuilt runner does not exist, or if the build fails and the
    /// failure cannot be attributed to a mutant.
    pub(crate) fn new(
        root: &Path,
        mutants: BTreeMap<String, Mutant>,
        prebuilt: Option<&Path>,
    ) -> Result<Self, RunnerError> {
        let builder = MutantBuilder::new(root);
        if let Some(path) = prebuilt {
            let baseline = path
                .canonicalize()
                .map_err(|source| RunnerError::File { path: path.to_owned(), source })?;
            return Ok(Self { builder, baseline, mutants, placed: BTreeMap::new() });
        }
        eprintln!("building one runner with {} mutants", mutants.len());
        let bugs: Vec<Bug<'_>> = mutants.iter().map(|(name, mutant)| mutant.bug(name)).collect();
        let placed = builder.build_all(&bugs)?;
        drop(bugs);
        Ok(Self { baseline: builder.baseline(), builder, mutants, placed })
    }

    /// Returns the mutant whose name starts with `id`. A mutant that could not be combined with the
    /// others is built now.
    ///
    /// # Errors
    /// Returns an error if the mutant does not exist, does not apply or does not build.
    pub(crate) fn of(&self, id: &str) -> Result<Built<'_>, RunnerError> {
        let found = self.mutants.iter().find(|(name, _)| matches_id(name, id));
        let (name, mutant) = found.ok_or_else(|| unknown(id))?;
        let placed = match self.placed.get(name) {
            Some(placed) => placed.clone(),
            None => self.builder.locate(&mutant.bug(name), &self.baseline)?,
        };
        let (program, functions) = match placed {
            Placed::Ready { program, functions } => {
                (program, (!mutant.run_twice).then_some(functions))
            }
            Placed::Unfit(problem) => {
                return Err(RunnerError::Malformed { path: name.into(), problem });
            }
            Placed::Alone(why) => {
                eprintln!("{name}: building separately because {why}");
                (self.builder.build_alone(&mutant.bug(name))?, None)
            }
        };
        Ok(Built { name, mutant, program, functions })
    }

    /// Like [`Self::of`], but the program's file name activates the mutant even if the runner was
    /// prebuilt.
    ///
    /// # Errors
    /// Returns the errors of [`Self::of`], or an error if the link cannot be created.
    pub(crate) fn linked(&self, id: &str) -> Result<Built<'_>, RunnerError> {
        let mut built = self.of(id)?;
        if built.program == self.baseline {
            built.program = self.builder.link(&self.baseline, Some(built.name))?;
        }
        Ok(built)
    }

    /// Runs `job` with the mutants in `active`, which may be empty.
    pub(crate) fn run(&self, active: &[&Built<'_>], job: &Job) -> SeedOutcome {
        let baseline = &self.baseline;
        let program = match active {
            [] => return process::run(baseline, job, None, &[(ACTIVE_VARIABLE, "")]),
            [only] if only.mutant.run_twice => {
                // Nondeterminism that also occurs without the mutant must not kill it.
                return match double_run::pair(baseline, job).passed() {
                    true => {
                        double_run::pair_with(&only.program, job, &[(ACTIVE_VARIABLE, only.name)])
                    }
                    false => self.run(&[], job),
                };
            }
            [only] => &only.program,
            _ => baseline,
        };
        let names = active.iter().map(|built| built.name).collect::<Vec<_>>().join(SEPARATOR);
        let run =
            |limit| process::run_within(limit, program, job, &[], &[(ACTIVE_VARIABLE, &names)]);
        let outcome = run(TIME_LIMIT);
        if !outcome.is_hung() {
            return outcome;
        }
        let started = Instant::now();
        let passes = self.run(&[], job).passed();
        let limit = started.elapsed() * SLOWDOWN_MAX;
        if passes && limit > TIME_LIMIT { run(limit.min(process::HUNG_AFTER)) } else { outcome }
    }

    /// Returns the outcome of `job` with the mutant, if the job fails only with the mutant.
    pub(crate) fn try_kill(&self, built: &Built<'_>, job: &Job) -> Option<SeedOutcome> {
        let outcome = self.run(&[built], job);
        (!outcome.passed() && self.run(&[], job).passed()).then_some(outcome)
    }
}

/// Returns the error for a prefix that matches no mutant.
pub(crate) fn unknown(id: &str) -> RunnerError {
    let problem = "no mutant name starts with this prefix".to_owned();
    RunnerError::Malformed { path: id.into(), problem }
}

/// Returns true if `name` starts with `id` and the number matches exactly, so that M16 does not
/// match M160.
pub(crate) fn matches_id(name: &str, id: &str) -> bool {
    name.strip_prefix(id).is_some_and(|rest| !rest.starts_with(|next: char| next.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_matches_the_whole_number() {
        assert!(matches_id("M16-first-place", "M16") && matches_id("M16-first-place", "M16-first"));
        assert!(!matches_id("M160-half-of", "M16"));
    }
}
