//! `cargo sim planted`: an end-to-end test of failure reporting, with one mutant per invariant
//! family.
//!
//! For each mutant, seeds run until one fails. The failure is then reported, replayed, shrunk and
//! rendered as a timeline. Each result becomes a table row.

use std::path::Path;

use serde::Deserialize;

use crate::cli::{PlantedOptions, ShrinkLimits};
use crate::error::RunnerError;
use crate::failure::{self, ReportOptions};
use crate::host::write;
use crate::job::Job;
use crate::mutant_builder::workspace_root;
use crate::mutant_runners::{Built, Runners, read_mutants};
use crate::mutants::HINT_SEEDS;
use crate::outcome::SeedOutcome;
use crate::pool;
use crate::process;
use crate::shrink::{Figures, UNCHECKED};
use crate::{schedule, search};

/// The maximum number of terminal lines for a failure, including the line with the report's path.
const LINES_MAX: usize = 40;

/// The contents of `ci/planted.toml`.
#[derive(Deserialize)]
struct List {
    planted: Vec<Planted>,
}

/// An invariant family and a mutant that the family detects.
#[derive(Deserialize)]
struct Planted {
    /// A label for the kind of failure. The violated invariant may have any id.
    family: String,
    /// A prefix of the mutant's name.
    mutant: String,
    /// An entry of `seeds/` to try first, for a failure that few seeds have.
    entry: Option<String>,
    /// Whether the failure must shrink to a single fault, which damages a file.
    #[serde(default)]
    one_file: bool,
}

/// The result for one family.
struct Row {
    family: String,
    mutant: String,
    /// The outcome of the seed that failed.
    failed: SeedOutcome,
    figures: Figures,
    /// The number of lines printed on the terminal.
    lines: usize,
    /// The problems found in the report.
    problems: Vec<&'static str>,
}

/// Tests the mutants listed in `ci/planted.toml`. Returns true if each was detected, summarized
/// briefly, replayed, shrunk and rendered.
///
/// # Errors
/// Returns an error if the list or a mutant is malformed, or a report cannot be read.
pub(crate) fn run(options: &PlantedOptions) -> Result<bool, RunnerError> {
    let root = workspace_root();
    let list = root.join("ci/planted.toml");
    let list: List = toml::from_str(&read(&list)?)
        .map_err(|error| RunnerError::Malformed { path: list, problem: error.to_string() })?;
    let runners = Runners::new(&root, read_mutants(&root, &[])?, options.runner.as_deref())?;
    let (mut rows, mut whole) = (Vec::new(), true);
    for planted in list.planted {
        if !options.only.is_empty() && !options.only.contains(&planted.family) {
            continue;
        }
        let built = runners.linked(&planted.mutant)?;
        let row = plant(&planted, &runners, &built, options)?;
        println!("{}", row.as_ref().map_or_else(|| planted.missing(), Row::text));
        whole &= row.as_ref().is_some_and(|row| row.problems.is_empty());
        rows.push(row.map_or_else(|| planted.missing(), |row| row.text()));
    }
    if let Some(path) = &options.table {
        write(path, &page(&rows))?;
    }
    Ok(whole)
}

impl Planted {
    fn missing(&self) -> String {
        let Self { family, mutant, .. } = self;
        format!("| {family} | {mutant} | NOT DETECTED | | | | | | | |")
    }
}

/// Runs seeds with the mutant until one fails, then reports, shrinks and renders that failure.
fn plant(
    planted: &Planted,
    runners: &Runners,
    built: &Built<'_>,
    options: &PlantedOptions,
) -> Result<Option<Row>, RunnerError> {
    let hint = built.mutant.scenario.as_deref();
    let entry = planted.entry.as_ref().map(|path| workspace_root().join(path));
    let mut jobs = Vec::from_iter(entry.map(Job::Capsule));
    jobs.extend((1..=HINT_SEEDS).filter_map(|seed| Some(Job::seed(hint?, seed))));
    jobs.extend(schedule::mix(1, built.mutant.budget)?);
    // A hung run cannot be shrunk.
    let work = |job: &Job| runners.try_kill(built, job).filter(|outcome| !outcome.is_hung());
    let failed = search::first(jobs, pool::width(None), work);
    let Some(failed) = failed else { return Ok(None) };
    let reports = options.reports.join(&planted.family);
    let limits = ShrinkLimits { seconds: options.shrink_seconds, ..ShrinkLimits::default() };
    let reporting = ReportOptions { reports: &reports, program: &built.program, limits };
    failure::report_all(std::slice::from_ref(&failed), &reporting)?;
    let dir = failure::dir(&reports, &failed);
    let figures = serde_json::from_str(&read(&dir.join("shrunk.json"))?).map_err(|error| {
        RunnerError::Malformed { path: dir.join("shrunk.json"), problem: error.to_string() }
    })?;
    let mut problems = problems(&failed, &built.program, &dir)?;
    let faults = crate::entry::capsule(&dir.join("shrunk.toml"))?.plan.strikes;
    if planted.one_file && !matches!(&faults[..], [fault] if fault.recorded_file().is_some()) {
        problems.push("the failure did not shrink to one damaged file");
    }
    let lines = lines(&dir)?;
    let (family, mutant) = (planted.family.clone(), built.name.to_owned());
    Ok(Some(Row { family, mutant, failed, figures, lines, problems }))
}

/// Returns the number of terminal lines: the summary plus the line with the report's path.
fn lines(dir: &Path) -> Result<usize, RunnerError> {
    Ok(read(&dir.join("story.txt"))?.lines().count() + 1)
}

/// Checks a failure report and returns its problems.
fn problems(
    failed: &SeedOutcome,
    program: &Path,
    dir: &Path,
) -> Result<Vec<&'static str>, RunnerError> {
    let mut problems = Vec::new();
    let again = process::run(program, &Job::Capsule(dir.join("shrunk.toml")), None, &[]);
    if again.fingerprint() != failed.fingerprint() || !failure::verify(&again, program) {
        problems.push("the reproducer does not reproduce the failure");
    }
    let verification = read(&dir.join("shrunk.txt"))?;
    if verification.contains(UNCHECKED) {
        problems.push("the verification did not finish");
    }
    if verification.contains("not needed") {
        problems.push("an unnecessary fault remains");
    }
    let first = failed.broken.first().map_or("", |broken| broken.id.as_str());
    if !read(&dir.join("run.html"))?.contains(first) {
        problems.push("the timeline does not show the violation");
    }
    if lines(dir)? > LINES_MAX || !read(&dir.join("story.txt"))?.contains("the same hash") {
        problems.push("the summary exceeds 40 lines or its replay was not verified");
    }
    Ok(problems)
}

impl Row {
    fn text(&self) -> String {
        let Self { family, mutant, failed, figures, lines, problems } = self;
        let cell = |what| {
            let (before, after) = figures.of(what);
            format!("{before} → {after}")
        };
        let (print, percent) = (failed.fingerprint(), figures.percent("events"));
        let seconds = figures.seconds;
        let verdict = if problems.is_empty() { "yes".to_owned() } else { problems.join("; ") };
        let (scenario, seed) = (&failed.scenario, failed.seed);
        format!(
            "| {family} | {mutant} | `{scenario}` {seed} | {print} | {} ({percent:.1} %) | {} | {} \
             | {} | {seconds:.1} s | {lines} | {verdict} |",
            cell("events"),
            cell("nodes"),
            cell("faults"),
            cell("operations"),
        )
    }
}

/// Returns the complete Markdown page.
fn page(rows: &[String]) -> String {
    let head = "# Planted failures\n\n\
        Generated by `cargo sim planted --table FILE`, an end-to-end test \
        of failure reporting. For each invariant family, it builds the mutant listed in \
        `ci/planted.toml` and runs seeds until one fails. The failure is then summarized, saved \
        as a report, shrunk, replayed and rendered as a timeline. *Lines* is the length of the \
        terminal summary. *Found* is \"yes\" if the shrunk reproducer has the original \
        fingerprint and a stable hash, every remaining fault is needed, the timeline shows the \
        violation, and the summary has at most 40 lines.\n\n\
        | Family | Mutant | Scenario, seed | Fingerprint | Events | Nodes | Faults | Operations \
        | Shrunk in | Lines | Found |\n|---|---|---|---|---|---|---|---|---|---|---|\n";
    let rows: String = rows.iter().map(|row| format!("{row}\n")).collect();
    format!("{head}{rows}")
}

fn read(path: &Path) -> Result<String, RunnerError> {
    std::fs::read_to_string(path)
        .map_err(|source| RunnerError::File { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::BrokenInvariant;

    #[test]
    fn a_row_has_as_many_cells_as_the_head() {
        let broken = BrokenInvariant {
            id: "D4".into(),
            sentence: String::new(),
            details: "gone".into(),
            events: Vec::new(),
        };
        let failed = SeedOutcome { broken: vec![broken], ..SeedOutcome::default() };
        let counts = vec![("events".to_owned(), 1_000, 25)];
        let figures = Figures { counts, seconds: 3.0 };
        let (family, mutant) = ("D".to_owned(), "M01-x".to_owned());
        let row = Row { family, mutant, failed, figures, lines: 20, problems: Vec::new() };
        let page = page(&[row.text()]);
        let cells: Vec<usize> = page
            .lines()
            .filter(|line| line.starts_with('|'))
            .map(|line| line.split('|').count())
            .collect();
        assert_eq!(cells, [13; 3], "{page}");
        assert!(page.contains("| 1000 → 25 (2.5 %) |") && page.contains("| 20 | yes |"), "{page}");
    }

    #[test]
    fn the_list_names_existing_mutants() {
        let root = workspace_root();
        let list: List = toml::from_str(&read(&root.join("ci/planted.toml")).unwrap()).unwrap();
        let names = crate::mutants::names(&root).concat();
        for Planted { family, mutant, entry, .. } in list.planted {
            assert!(entry.is_none_or(|path| root.join(path).exists()), "{family}");
            assert!(names.iter().any(|name| name.starts_with(&mutant)), "{family} {mutant}");
        }
    }
}
