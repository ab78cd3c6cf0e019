//! Runs the directed tests of mutants. One build contains all of those mutants behind their runtime
//! switches. Each test runs once without a mutant, and once with each mutant that names it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::combine::ACTIVE_VARIABLE;
use crate::error::RunnerError;
use crate::mutant_builder::{Bug, MutantBuilder, Placed, TestBuild};
use crate::mutant_file::Mutant;
use crate::mutant_runners::SLOWDOWN_MAX;
use crate::pool;
use crate::process_group::ProcessGroup;
use crate::score::Fate;
use crate::test_index::{LookupError, TestIndex, TestProgram};

/// The time limit of a test without a mutant.
const BASELINE_LIMIT: Duration = Duration::from_secs(600);
/// A test with a mutant is hung if it exceeds both this time and [`SLOWDOWN_MAX`] times its
/// duration without the mutant.
const MUTANT_LIMIT_MIN: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The stack size of a test's threads. In a debug build, each mutant enlarges its function's frame.
const STACK_BYTES: usize = 16 << 20;

/// The reason why a test cannot judge a mutant.
#[derive(Debug, thiserror::Error)]
enum TestError {
    #[error(transparent)]
    Lookup(#[from] LookupError),
    #[error("the test is not compiled with the default features")]
    NotCompiled,
    #[error("the test fails without a mutant")]
    Fails,
    #[error("the test exceeds its time limit without a mutant")]
    Hangs,
    #[error("failed to run the test: {0}")]
    Io(#[from] std::io::Error),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TestResult {
    Passed,
    Failed,
    Hung,
}

/// Runs the directed tests of the mutants in `chosen`, and reports the result of each mutant.
///
/// # Errors
/// Returns the errors of `report`, or an error if the build fails and the failure cannot be
/// attributed to a mutant.
pub(crate) fn run(
    root: &Path,
    mutants: &BTreeMap<String, Mutant>,
    chosen: &[String],
    width: usize,
    report: &mut impl FnMut(&str, Fate) -> Result<(), RunnerError>,
) -> Result<(), RunnerError> {
    if chosen.is_empty() {
        return Ok(());
    }
    let index = TestIndex::read(root)?;
    // The build also contains the mutants that were not chosen, so that every selection reuses it.
    let mut bugs: Vec<Bug<'_>> = Vec::new();
    let mut by_test: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, mutant) in mutants {
        let Some(test) = mutant.directed_test.as_deref() else { continue };
        bugs.push(mutant.bug(name));
        if chosen.contains(name) {
            by_test.entry(test).or_default().push(name);
        }
    }
    let programs: BTreeSet<&TestProgram> =
        by_test.keys().filter_map(|test| index.program_of(test).ok()).collect();
    eprintln!("building {} test programs for {} directed tests", programs.len(), by_test.len());
    let build = MutantBuilder::new(root).build_tests(&bugs, &programs)?;
    for name in chosen {
        if let Some(Placed::Alone(reason) | Placed::Unfit(reason)) = build.omitted.get(name) {
            eprintln!("{name}: {reason}");
            report(name, Fate::Unbuilt)?;
        }
    }
    by_test.retain(|_, names| {
        names.retain(|name| !build.omitted.contains_key(*name));
        !names.is_empty()
    });
    let tests: Vec<&str> = by_test.keys().copied().collect();
    let work = |test: &&str| {
        let names = by_test[*test].as_slice();
        let fates = Test::find(&index, &build, test)
            .and_then(|found| judge(test, names, |active, limit| found.run(active, limit)));
        let fates = fates.unwrap_or_else(|error| {
            let fate = Fate::InvalidTest { test: (*test).to_owned(), problem: error.to_string() };
            vec![fate; names.len()]
        });
        (names, fates)
    };
    let mut reported = Ok(());
    pool::work_all(&tests, width, work, |(names, fates)| {
        reported = names.iter().zip(fates).try_for_each(|(name, fate)| report(name, fate));
        reported.is_ok()
    });
    reported
}

/// Returns the result of each of `mutants`. `run` runs `test` with a mutant and a time limit.
fn judge(
    test: &str,
    mutants: &[&str],
    run: impl Fn(Option<&str>, Duration) -> std::io::Result<TestResult>,
) -> Result<Vec<Fate>, TestError> {
    let started = Instant::now();
    match run(None, BASELINE_LIMIT)? {
        TestResult::Passed => {}
        TestResult::Failed => return Err(TestError::Fails),
        TestResult::Hung => return Err(TestError::Hangs),
    }
    let limit = MUTANT_LIMIT_MIN.max(started.elapsed() * SLOWDOWN_MAX);
    let mut fates = Vec::new();
    for &mutant in mutants {
        let test = test.to_owned();
        fates.push(match run(Some(mutant), limit)? {
            TestResult::Passed => Fate::SurvivedTest { test },
            TestResult::Failed => Fate::KilledByTest { test, hung: false },
            TestResult::Hung => Fate::KilledByTest { test, hung: true },
        });
    }
    Ok(fates)
}

/// A compiled test.
struct Test {
    executable: PathBuf,
    /// The package's directory, in which cargo would run the test.
    dir: PathBuf,
    /// The test's name, including its modules.
    full_name: String,
}

impl Test {
    fn find(index: &TestIndex, build: &TestBuild, test: &str) -> Result<Self, TestError> {
        let program = index.program_of(test)?;
        let executable = build.executables.get(program).ok_or(TestError::NotCompiled)?.clone();
        let output = Command::new(&executable).arg("--list").output()?;
        let listing = String::from_utf8_lossy(&output.stdout);
        let function = test.rsplit(' ').next();
        let mut names = listing.lines().filter_map(|line| line.strip_suffix(": test"));
        let found = names.find(|name| name.rsplit("::").next() == function);
        let full_name = found.ok_or(TestError::NotCompiled)?.to_owned();
        Ok(Self { executable, dir: build.tree.join(&program.dir), full_name })
    }

    fn run(&self, mutant: Option<&str>, limit: Duration) -> std::io::Result<TestResult> {
        let mut command = Command::new(&self.executable);
        command
            .args(["--exact", &self.full_name])
            .current_dir(&self.dir)
            .env(ACTIVE_VARIABLE, mutant.unwrap_or_default())
            .env("RUST_BACKTRACE", "0")
            .env("RUST_MIN_STACK", STACK_BYTES.to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        // A killed test cannot stop the servers that it has started.
        let group = ProcessGroup::new()?;
        let mut child = group.spawn(&mut command)?;
        let started = Instant::now();
        loop {
            if let Some(status) = child.try_wait()? {
                return Ok(if status.success() { TestResult::Passed } else { TestResult::Failed });
            }
            if started.elapsed() > limit {
                child.kill()?;
                child.wait()?;
                return Ok(TestResult::Hung);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::mutant_builder::workspace_root;
    use crate::mutant_file::read_all;
    use crate::score::SUITES;

    #[test]
    fn every_directed_test_exists() {
        let root = workspace_root();
        let index = TestIndex::read(&root).unwrap();
        assert_eq!(index.program_of("store no_such_test"), Err(LookupError::Missing));
        let mut problems = Vec::new();
        for (name, mutant) in read_all(&SUITES.map(|suite| root.join(suite.dir))).unwrap() {
            let Some(test) = mutant.directed_test else { continue };
            match index.program_of(&test) {
                Ok(program) => assert!(root.join(&program.source).exists(), "{program:?}"),
                Err(error) => problems.push(format!("{name}: {test}: {error}")),
            }
        }
        assert!(problems.is_empty(), "{}", problems.join("\n"));
    }

    #[test]
    fn a_test_that_does_not_pass_without_a_mutant_kills_nothing() {
        for result in [TestResult::Failed, TestResult::Hung] {
            assert!(judge("store test", &["M1"], |_, _| Ok(result)).is_err());
        }
    }

    #[test]
    fn the_mutants_of_a_test_share_its_baseline_run() {
        let runs = Cell::new(0);
        let fates = judge("store test", &["M1", "M2", "M3"], |mutant, _| {
            runs.set(runs.get() + 1);
            Ok(match mutant {
                Some("M1") => TestResult::Failed,
                Some("M2") => TestResult::Hung,
                _ => TestResult::Passed,
            })
        });
        assert!(matches!(
            fates.unwrap().as_slice(),
            [
                Fate::KilledByTest { hung: false, .. },
                Fate::KilledByTest { hung: true, .. },
                Fate::SurvivedTest { .. }
            ]
        ));
        assert_eq!(runs.get(), 4);
    }
}
