//! Reads mutant files. `ci/mutants/README.md` describes their format.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::entry::toml_files;
use crate::error::RunnerError;
use crate::mutant_builder::{Bug, Edit};

/// The contents of a mutant file.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Mutant {
    /// The file to mutate, relative to the workspace root.
    file: PathBuf,
    /// The main edit.
    #[serde(flatten)]
    edit: Edit,
    /// Further edits to the same file, if the bug needs more than one.
    #[serde(default)]
    also: Vec<Edit>,
    /// A hint: the scenario to search briefly before the default mix.
    pub(crate) scenario: Option<String>,
    /// The number of seeds of the default mix to search.
    #[serde(default = "default_budget")]
    pub(crate) budget: u64,
    /// Whether the default mix must kill the mutant, regardless of the score.
    #[serde(default)]
    pub(crate) required: bool,
    /// Whether each seed runs twice, which is the only way to detect nondeterminism.
    #[serde(default)]
    pub(crate) run_twice: bool,
    /// Where such a bug was seen, or why it is plausible.
    pub(crate) source: String,
    /// The crate and the name of the test that detects the mutant, from the file's comment.
    #[serde(skip)]
    pub(crate) directed_test: Option<String>,
    from: Option<IgnoredAny>,
    reproducer: Option<IgnoredAny>,
}

fn default_budget() -> u64 {
    2_000
}

impl Mutant {
    /// Parses the contents of a mutant file.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mutant: Self = toml::from_str(text).map_err(|error| error.to_string())?;
        if mutant.from.is_some() || mutant.reproducer.is_some() {
            return Err("a mutant cannot be pinned to a run; remove `from` and `reproducer`".into());
        }
        let test = text.lines().find_map(|line| line.strip_prefix("# Directed test: "));
        Ok(Self { directed_test: test.map(|test| test.trim().to_owned()), ..mutant })
    }

    /// Returns the mutant's source changes.
    pub(crate) fn bug<'a>(&'a self, name: &'a str) -> Bug<'a> {
        let edits = std::iter::once(&self.edit).chain(&self.also).collect();
        Bug { name, file: &self.file, edits }
    }
}

/// Reads the mutants below `dirs`, by name. A later copy of a mutant replaces an earlier copy.
///
/// # Errors
/// Returns an error if a directory has no mutants, a file is malformed, or two different mutants
/// have the same name.
pub(crate) fn read_all(dirs: &[PathBuf]) -> Result<BTreeMap<String, Mutant>, RunnerError> {
    let malformed = |path: &Path, problem: &str| RunnerError::Malformed {
        path: path.to_owned(),
        problem: problem.to_owned(),
    };
    let mut mutants: BTreeMap<String, Mutant> = BTreeMap::new();
    for dir in dirs {
        let paths = toml_files(dir);
        if paths.is_empty() {
            return Err(malformed(dir, "the directory is missing or contains no mutants"));
        }
        for path in paths {
            let text = std::fs::read_to_string(&path)
                .map_err(|source| RunnerError::File { path: path.clone(), source })?;
            let mutant = Mutant::parse(&text).map_err(|problem| malformed(&path, &problem))?;
            let name = name_of(&path);
            if mutants.get(&name).is_some_and(|other| other.bug(&name) != mutant.bug(&name)) {
                return Err(malformed(&path, "a different mutant has the same file name"));
            }
            mutants.insert(name, mutant);
        }
    }
    Ok(mutants)
}

fn name_of(path: &Path) -> String {
    path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
}

/// Returns the names of the mutants below `dir`.
pub(crate) fn names_in(dir: &Path) -> Vec<String> {
    toml_files(dir).iter().map(|path| name_of(path)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutant_builder::workspace_root;
    use crate::score::SUITES;

    #[test]
    fn a_pinned_mutant_is_rejected() {
        let text = "file = 'a.rs'\nfind = 'a'\nreplace = 'b'\nsource = 'A bug.'\n";
        assert_eq!(Mutant::parse(text).unwrap().budget, 2_000);
        for pin in ["from = 7", "reproducer = 'seeds/a.toml'"] {
            assert!(Mutant::parse(&format!("{text}{pin}")).unwrap_err().contains("pinned"));
        }
    }

    #[test]
    fn every_mutant_applies_to_the_source() {
        let root = workspace_root();
        let mut problems = Vec::new();
        for (name, mutant) in read_all(&SUITES.map(|suite| root.join(suite.dir))).unwrap() {
            problems.extend(mutant.bug(&name).text(&root).err().map(|it| format!("{name}: {it}")));
            crate::schedule::scenarios(mutant.scenario.as_slice()).expect(&name);
        }
        assert!(problems.is_empty(), "{}", problems.join("\n"));
    }
}
