//! Regression entries: the files in `seeds/`, each describing a run that once failed.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use sim_capsule::{Capsule, Expected, Plan};

use crate::error::RunnerError;
use crate::job::{self, Job};

/// A regression test for a fixed failure. The run is given either as a scenario and a seed, or as a
/// reproducer, which is unaffected by changes to scenarios and generators.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Entry {
    /// A one-line summary.
    pub(crate) title: String,
    /// A few sentences on what happened, why, and how it was fixed.
    pub(crate) story: String,
    /// The scenario's name.
    scenario: Option<String>,
    /// The seed.
    seed: Option<u64>,
    /// Whether the run has the gateways that its seed draws.
    #[serde(default)]
    gateways: bool,
    /// Whether the brokers inject the faults of `hotfire chaos` that the seed draws.
    #[serde(default)]
    chaos: bool,
    /// The reproducer, as an alternative to a scenario and a seed.
    capsule: Option<Capsule>,
    /// The id of the invariant that was violated at the time. It may no longer exist.
    pub(crate) invariant: String,
    /// The mutant that reintroduces the bug. Only entries of older releases lack it.
    pub(crate) mutant: Option<String>,
}

impl Entry {
    /// Reads the entry at `path`.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read or is malformed.
    pub(crate) fn read(path: &Path) -> Result<Self, RunnerError> {
        toml::from_str(&read(path)?).map_err(|error| malformed(path, error.to_string()))
    }

    /// Returns true if the entry contains its plan, instead of a scenario and a seed.
    pub(crate) fn has_reproducer(&self) -> bool {
        self.capsule.is_some()
    }

    /// Serializes the entry with `capsule` as its run.
    pub(crate) fn text_with(&self, capsule: &Capsule) -> String {
        #[derive(Serialize)]
        struct Saved<'a> {
            title: &'a str,
            story: &'a str,
            invariant: &'a str,
            mutant: Option<&'a str>,
            capsule: &'a Capsule,
        }
        let Self { title, story, invariant, mutant, .. } = self;
        let saved = Saved { title, story, invariant, mutant: mutant.as_deref(), capsule };
        toml::to_string(&saved).expect("an entry is serializable")
    }

    fn capsule(self, path: &Path) -> Result<Capsule, RunnerError> {
        match (self.capsule, self.scenario, self.seed) {
            (Some(capsule), None, None) => Ok(capsule),
            (None, Some(scenario), Some(seed)) => {
                let mut plan = job::draw(&scenario, seed)?;
                if !self.chaos {
                    plan.chaos = None;
                }
                if !self.gateways {
                    plan = plan.without_gateways(0..plan.gateways.len());
                }
                Ok(Capsule::new("", Expected::default(), plan))
            }
            _ => Err(malformed(path, "set either `scenario` and `seed`, or `capsule`".to_owned())),
        }
    }
}

/// Returns the plan of a job, read from its file or generated from its scenario and seed.
///
/// # Errors
/// Returns an error if the scenario is unknown or the file contains no reproducer.
pub(crate) fn plan_of(job: &Job) -> Result<Plan, RunnerError> {
    match job {
        Job::Capsule(path) => Ok(capsule(path)?.plan),
        Job::Seed { scenario, seed } => job::draw(scenario, *seed),
    }
}

/// Reads a reproducer from a reproducer file or a regression entry.
///
/// # Errors
/// Returns an error if the file cannot be read or has neither format.
pub(crate) fn capsule(path: &Path) -> Result<Capsule, RunnerError> {
    let text = read(path)?;
    // `toml::Table` is not used because it cannot represent integers above 2⁶³.
    let head: Head = toml::from_str(&text).map_err(|error| malformed(path, error.to_string()))?;
    let mut capsule = match head.story {
        Some(_) => Entry::read(path)?.capsule(path)?,
        None => Capsule::parse(&text).map_err(|error| malformed(path, error.to_string()))?,
    };
    capsule.plan.convert_drills();
    Ok(capsule)
}

/// Distinguishes a regression entry, which has a `story` key, from a reproducer.
#[derive(Deserialize)]
struct Head {
    story: Option<serde::de::IgnoredAny>,
}

/// Reads all entries below `dir`, sorted by path.
///
/// # Errors
/// Returns an error if a file cannot be read or is malformed.
pub(crate) fn all(dir: &Path) -> Result<Vec<(PathBuf, Entry)>, RunnerError> {
    let mut entries = Vec::new();
    for path in toml_files(dir) {
        let entry = Entry::read(&path)?;
        entries.push((path, entry));
    }
    Ok(entries)
}

/// Returns the sorted paths of the TOML files below `dir`, or nothing if `dir` does not exist.
pub(crate) fn toml_files(dir: &Path) -> Vec<PathBuf> {
    files_with_extension(dir, "toml")
}

/// Returns the sorted paths of the files below `dir` that have the extension `wanted`.
pub(crate) fn files_with_extension(dir: &Path, wanted: &str) -> Vec<PathBuf> {
    let Ok(listing) = std::fs::read_dir(dir) else { return Vec::new() };
    let mut files = Vec::new();
    for path in listing.flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            files.extend(files_with_extension(&path, wanted));
        } else if path.extension().is_some_and(|extension| extension == wanted) {
            files.push(path);
        }
    }
    files.sort();
    files
}

/// Reads a text file.
///
/// # Errors
/// Returns an error that includes the path if the file cannot be read.
pub(crate) fn read(path: &Path) -> Result<String, RunnerError> {
    std::fs::read_to_string(path)
        .map_err(|source| RunnerError::File { path: path.to_owned(), source })
}

fn malformed(path: &Path, problem: String) -> RunnerError {
    RunnerError::Malformed { path: path.to_owned(), problem }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refreshed_entry_keeps_its_description_and_replaces_its_run() {
        let text = "title = 'a'\nstory = 'b'\nscenario = 'kill'\nseed = 1\ninvariant = 'D1'\nmutant = 'M01'";
        let old: Entry = toml::from_str(text).unwrap();
        let variant = Capsule::new("", Expected::default(), job::draw("kill", 2).unwrap());
        let new: Entry = toml::from_str(&old.text_with(&variant)).unwrap();
        assert_eq!((&new.title, &new.story, &new.mutant), (&old.title, &old.story, &old.mutant));
        assert_eq!(new.capsule(Path::new("entry.toml")).unwrap(), variant);
    }

    #[test]
    fn every_regression_entry_describes_a_run() {
        for (path, _) in
            all(&crate::mutant_builder::workspace_root().join("seeds")).expect("the entries parse")
        {
            assert!(!capsule(&path).expect("the entry describes a run").plan.nodes().is_empty());
        }
    }
}
