//! Finds the test program that contains a named test, by reading the sources.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::entry::{files_with_extension, read};
use crate::error::RunnerError;

/// The directories whose children are the packages of the workspace.
const PACKAGE_PARENTS: [&str; 3] = ["", "crates", "sim"];

/// A test executable that cargo builds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TestProgram {
    /// The package's name.
    pub(crate) package: String,
    /// The package's directory, relative to the workspace root.
    pub(crate) dir: PathBuf,
    /// The cargo option that selects the program, such as `--lib`.
    pub(crate) selector: String,
    /// The program's root source file, relative to the workspace root.
    pub(crate) source: PathBuf,
}

/// The reason why a name does not identify a test.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LookupError {
    /// The name matches no test.
    #[error("the test does not exist")]
    Missing,
    /// The name matches several tests.
    #[error("several tests of the package have this name")]
    Ambiguous,
}

/// The programs of all tests, keyed by `PACKAGE FUNCTION`.
pub(crate) struct TestIndex(BTreeMap<String, Vec<TestProgram>>);

#[derive(Deserialize)]
struct Manifest {
    package: Package,
}

#[derive(Deserialize)]
struct Package {
    name: String,
}

impl TestIndex {
    /// Reads the tests of the workspace at `root`.
    ///
    /// # Errors
    /// Returns an error if a file cannot be read or a manifest is malformed.
    pub(crate) fn read(root: &Path) -> Result<Self, RunnerError> {
        let mut index = Self(BTreeMap::new());
        for parent in PACKAGE_PARENTS {
            let path = root.join(parent);
            let children =
                std::fs::read_dir(&path).map_err(|source| RunnerError::File { path, source })?;
            for child in children.flatten() {
                if child.path().join("Cargo.toml").exists() {
                    index.add_package(root, &Path::new(parent).join(child.file_name()))?;
                }
            }
        }
        Ok(index)
    }

    /// Returns the program that contains `test`, which has the form `PACKAGE FUNCTION`.
    ///
    /// # Errors
    /// Returns an error unless exactly one test has this name.
    pub(crate) fn program_of(&self, test: &str) -> Result<&TestProgram, LookupError> {
        match self.0.get(test).map(Vec::as_slice) {
            Some([program]) => Ok(program),
            Some(_) => Err(LookupError::Ambiguous),
            None => Err(LookupError::Missing),
        }
    }

    fn add_package(&mut self, root: &Path, dir: &Path) -> Result<(), RunnerError> {
        let absolute = root.join(dir);
        let path = absolute.join("Cargo.toml");
        let manifest: Manifest = toml::from_str(&read(&path)?)
            .map_err(|error| RunnerError::Malformed { path, problem: error.to_string() })?;
        let package = manifest.package.name;
        let program = |selector: String, source: String| TestProgram {
            package: package.clone(),
            dir: dir.to_owned(),
            selector,
            source: dir.join(source),
        };
        let unit_tests = if absolute.join("src/lib.rs").exists() {
            program("--lib".to_owned(), "src/lib.rs".to_owned())
        } else {
            program(format!("--bin={package}"), "src/main.rs".to_owned())
        };
        for file in files_with_extension(&absolute.join("src"), "rs") {
            self.add_file(&file, &unit_tests)?;
        }
        let tests = absolute.join("tests");
        for file in files_with_extension(&tests, "rs") {
            let child = file.iter().nth(tests.iter().count()).unwrap_or_default().to_string_lossy();
            let integration_tests = match child.strip_suffix(".rs") {
                Some(name) => program(format!("--test={name}"), format!("tests/{child}")),
                None => program(format!("--test={child}"), format!("tests/{child}/main.rs")),
            };
            self.add_file(&file, &integration_tests)?;
        }
        Ok(())
    }

    fn add_file(&mut self, file: &Path, program: &TestProgram) -> Result<(), RunnerError> {
        for function in test_functions(&read(file)?) {
            let test = format!("{} {function}", program.package);
            self.0.entry(test).or_default().push(program.clone());
        }
        Ok(())
    }
}

/// Returns the names of the test functions in formatted source code, including those in macros.
fn test_functions(source: &str) -> Vec<&str> {
    let mut names = Vec::new();
    let mut is_test = false;
    for line in source.lines().map(str::trim) {
        is_test |= line == "#[test]" || line.starts_with("#[tokio::test");
        if is_test && let Some(signature) = line.trim_start_matches("async ").strip_prefix("fn ") {
            names.extend(signature.split('(').next());
            is_test = false;
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_functions_with_a_test_attribute_are_tests() {
        let source = "#[test]\n#[cfg(unix)]\nfn first() {}\nfn helper() {}\n// #[test]\nfn off() {}\n\
                      #[tokio::test]\nasync fn second() {}\n";
        assert_eq!(test_functions(source), ["first", "second"]);
    }
}
