//! Reports a failure: writes a report directory and prints a summary of at most forty lines.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Instant;

use crate::capsule;
use crate::cli::ShrinkLimits;
use crate::entry;
use crate::error::RunnerError;
use crate::fold;
use crate::host::{command, write};
use crate::job::Job;
use crate::outcome::{BrokenInvariant, SeedOutcome};
use crate::output::{print_line, print_lines};
use crate::process;
use crate::shrink;
use crate::table;

/// The maximum number of failure summaries to print. Further failures are only counted.
const SUMMARIES_MAX: usize = 3;

/// The maximum number of lines in a summary, so that it fits on one screen.
const LINES_MAX: usize = 40;
/// The line limits for the sections of a summary.
const DETAILS_MAX: usize = 4;
const OTHERS_MAX: usize = 4;
const DERIVATION_MAX: usize = 4;
const LIFE_MAX: usize = 4;
const LAST_MAX: usize = 2;
const WORLD_MAX: usize = 3;
/// The width at which summary lines are truncated. The report files have longer lines.
const COLUMNS_MAX: usize = 140;

/// The options for reporting failures.
pub(crate) struct ReportOptions<'a> {
    /// The directory below which reports are written.
    pub(crate) reports: &'a Path,
    /// The runner binary that produced the failures.
    pub(crate) program: &'a Path,
    /// The limits on shrinking each printed failure.
    pub(crate) limits: ShrinkLimits,
}

/// Writes a report for every failure, and prints a summary for the first failure of each of the
/// first few fingerprints. A printed failure is first replayed twice and shrunk.
///
/// # Errors
/// Returns an error if a report cannot be written.
pub(crate) fn report_all(
    failures: &[SeedOutcome],
    reporting: &ReportOptions<'_>,
) -> Result<(), RunnerError> {
    let mut printed: Vec<String> = Vec::new();
    for outcome in failures {
        let print = outcome.fingerprint();
        let is_printed = printed.len() < SUMMARIES_MAX && !printed.contains(&print);
        let same = is_printed.then(|| verify(outcome, reporting.program));
        let (dir, summary) = write_report(outcome, reporting, same)?;
        if is_printed {
            printed.push(print);
            print_lines("", &summary)?;
            print_line(format_args!("  report: {} (start with violations.txt)\n", dir.display()))?;
        }
    }
    print_lines("", &groups(failures))?;
    Ok(())
}

/// Writes the report directory of a failure, and returns its path and the summary for the terminal.
/// `same` is the result of [`verify`], if it was called. Only a verified failure is shrunk.
///
/// # Errors
/// Returns an error if a file cannot be written.
pub(crate) fn write_report(
    outcome: &SeedOutcome,
    reporting: &ReportOptions<'_>,
    same: Option<bool>,
) -> Result<(PathBuf, Vec<String>), RunnerError> {
    let dir = write_details(reporting.reports, outcome)?;
    let shrunk = if same.is_some() { shrink(outcome, reporting, &dir)? } else { None };
    let summary = summary(outcome, reporting.program, same, shrunk.as_ref());
    write(&dir.join("story.txt"), &join_lines(&summary))?;
    Ok((dir, summary))
}

/// The files that describe a shrunk failure.
pub(crate) struct ShrunkFiles {
    /// The path of the reproducer.
    capsule: PathBuf,
    /// The path of the timeline.
    page: PathBuf,
    /// A one-line comparison of the shrunk run with the original.
    sum: String,
}

/// Shrinks a failure and adds the reproducer, its statistics and its timeline to the report.
/// Returns `None` if shrinking is disabled or impractical: each attempt at a hung run takes
/// minutes, and a single run cannot reproduce nondeterminism (X1).
fn shrink(
    outcome: &SeedOutcome,
    reporting: &ReportOptions<'_>,
    dir: &Path,
) -> Result<Option<ShrunkFiles>, RunnerError> {
    let cannot = |first: &BrokenInvariant| first.id == "X1" || outcome.is_hung();
    if reporting.limits.seconds == 0 || outcome.broken.first().is_none_or(cannot) {
        return Ok(None);
    }
    let minimized = shrink::minimize(
        reporting.program,
        &outcome.job(),
        outcome,
        &reporting.limits,
        Instant::now(),
    )?;
    let (capsule, page) = (dir.join("shrunk.toml"), dir.join("run.html"));
    write(&capsule, &minimized.capsule.text())?;
    write(&dir.join("shrunk.txt"), &join_lines(&minimized.lines))?;
    process::run(reporting.program, &Job::Capsule(capsule.clone()), Some(&page), &[]);
    let figures =
        serde_json::to_string(&minimized.figures).expect("the statistics are serializable");
    write(&dir.join("shrunk.json"), &figures)?;
    let doubt = if minimized.holds { "" } else { "; NOT VERIFIED: see shrunk.txt" };
    let sum = format!("{}{doubt}", minimized.figures);
    Ok(Some(ShrunkFiles { capsule, page, sum }))
}

/// Returns a table of the failures, grouped by fingerprint.
fn groups(failures: &[SeedOutcome]) -> Vec<String> {
    let mut groups: BTreeMap<String, Vec<&SeedOutcome>> = BTreeMap::new();
    for outcome in failures {
        groups.entry(outcome.fingerprint()).or_default().push(outcome);
    }
    let mut rows: Vec<Vec<String>> = groups
        .iter()
        .map(|(print, same)| vec![print.clone(), same.len().to_string(), same[0].job().to_string()])
        .collect();
    if !rows.is_empty() {
        rows.insert(0, ["failures by fingerprint", "seeds", "first run"].map(str::to_owned).into());
        rows.push(Vec::new());
    }
    let mut lines = table::align(&rows);
    for (line, same) in lines.iter_mut().skip(1).zip(groups.values()) {
        line.extend(same[0].broken.first().map(|first| format!("  {}", first.sentence)));
    }
    lines
}

/// Replays a run in two new processes and returns true if both have the same hash and fingerprint
/// as `outcome`.
pub(crate) fn verify(outcome: &SeedOutcome, program: &Path) -> bool {
    (0..2).all(|_| {
        let again = process::run(program, &outcome.job(), None, &[]);
        again.hash == outcome.hash && again.fingerprint() == outcome.fingerprint()
    })
}

/// Returns the terminal summary of a failure. `program` is the runner that failed. `same` is
/// whether the replays matched, if any were run. `shrunk` is the shrunk run, if there is one.
pub(crate) fn summary(
    outcome: &SeedOutcome,
    program: &Path,
    same: Option<bool>,
    shrunk: Option<&ShrunkFiles>,
) -> Vec<String> {
    let (command, arguments) = (command(program), outcome.job().arguments().join(" "));
    let tried = match same {
        Some(true) => "replayed twice with the same hash",
        Some(false) => "NOT DETERMINISTIC: a replay had a different history",
        None => "not replayed",
    };
    let mut lines = vec![format!("{} FAILED", outcome.job())];
    let mut part = |indent: &str, from: &[String], most: usize| {
        let shown = from.iter().take(most).map(|line| {
            let line: String = line.chars().take(COLUMNS_MAX).collect();
            format!("{indent}{line}")
        });
        lines.extend(shown);
        if from.len() > most {
            lines.push(format!("{indent}… and {} more lines", from.len() - most));
        }
    };
    if let Some(first) = outcome.broken.first() {
        let details: Vec<String> = first.details.lines().flat_map(wrap).collect();
        part("  ", &wrap(&format!("{}: {}", first.id, first.sentence)), 2);
        part("    ", &details, DETAILS_MAX);
        if let Some(culprit) = &outcome.culprit {
            part("    ", &culprit.derivation, DERIVATION_MAX);
            let skip = culprit.life.len().saturating_sub(LIFE_MAX);
            part("      ", &culprit.life[skip..], LIFE_MAX);
        }
        let mut ids = BTreeSet::from([&first.id]);
        let others = outcome.broken.iter().filter(|other| ids.insert(&other.id));
        let others = others.flat_map(|other| {
            let text = other.details.lines().next().unwrap_or_default();
            [format!("also {}: {}", other.id, other.sentence), format!("  {text}")]
        });
        part("  ", &Vec::from_iter(others), OTHERS_MAX);
    }
    if let Some(culprit) = &outcome.culprit {
        let (faults, disks) = (culprit.ledger.len(), culprit.disks.len());
        let sum = format!("{faults} entries in the fault log, {disks} disk faults");
        part("  ", &[sum], 1);
        for (of, from) in [("response", &culprit.answers), ("log", &culprit.log)] {
            let from = fold::adjacent(from);
            let skip = from.len().saturating_sub(LAST_MAX);
            part(&format!("  {of:<9}"), &from[skip..], LAST_MAX);
        }
    }
    if !outcome.buggify.is_empty() {
        part("  buggify  ", &[outcome.buggify_lines().join("; ")], 1);
    }
    part("  | ", &fold::adjacent(&outcome.world), WORLD_MAX);
    let print = outcome.fingerprint();
    let (hash, events) = (&outcome.hash, outcome.events);
    part("  ", &[format!("hash {hash} after {events} events, fingerprint {print}")], 1);
    lines.push(format!("  replay: {command} replay {arguments}    ({tried})"));
    match shrunk {
        None => lines.extend([
            format!("  shrink: {command} shrink {arguments}"),
            format!("  view:   {command} timeline {arguments} -o run.html"),
        ]),
        Some(ShrunkFiles { capsule, page, sum }) => lines.extend([
            format!("  shrunk: {command} replay {}", capsule.display()),
            format!("          {sum}"),
            format!("  view:   {}", page.display()),
        ]),
    }
    assert!(lines.len() <= LINES_MAX, "{} lines", lines.len());
    lines
}

/// Returns the report directory for a failure.
pub(crate) fn dir(reports: &Path, outcome: &SeedOutcome) -> PathBuf {
    let (print, scenario) = (outcome.fingerprint(), slug(&outcome.scenario));
    reports.join(format!("{print}-{scenario}-{}", outcome.seed))
}

/// Writes all details of a failure below `reports` and returns the report directory.
///
/// # Errors
/// Returns an error if a file cannot be written.
pub(crate) fn write_details(reports: &Path, outcome: &SeedOutcome) -> Result<PathBuf, RunnerError> {
    let dir = dir(reports, outcome);
    std::fs::create_dir_all(&dir)
        .map_err(|source| RunnerError::File { path: dir.clone(), source })?;
    write(&dir.join("buggify.txt"), &join_lines(&outcome.buggify_lines()))?;
    write(&dir.join("violations.txt"), &join_lines(&outcome.violation_lines()))?;
    write(&dir.join("world.txt"), &join_lines(&outcome.world))?;
    if let Some(culprit) = &outcome.culprit {
        write(&dir.join("derivation.txt"), &join_lines(&culprit.derivation))?;
        write(&dir.join("culprit.txt"), &join_lines(&culprit.life))?;
        write(&dir.join("ledger.txt"), &join_lines(&culprit.ledger))?;
        write(&dir.join("disks.txt"), &join_lines(&culprit.disks))?;
        write(&dir.join("log.txt"), &join_lines(&culprit.log))?;
        write(&dir.join("answers.txt"), &join_lines(&culprit.answers))?;
    }
    let capsule = capsule::of(entry::plan_of(&outcome.job())?, outcome);
    write(&dir.join("capsule.toml"), &capsule.text())?;
    let json = serde_json::to_string_pretty(outcome).expect("an outcome is serializable");
    write(&dir.join("outcome.json"), &json)?;
    Ok(dir)
}

/// Splits a sentence at the last space that fits into a line of the summary.
fn wrap(text: &str) -> Vec<String> {
    match text.get(..COLUMNS_MAX).and_then(|head| head.rfind(' ')) {
        Some(at) => vec![text[..at].to_owned(), text[at..].to_owned()],
        None => vec![text.to_owned()],
    }
}

fn join_lines(lines: &[String]) -> String {
    lines.iter().map(|line| format!("{line}\n")).collect()
}

/// Converts a scenario name or a path into a string that is safe in a directory name.
fn slug(name: &str) -> String {
    name.chars().map(|letter| if letter.is_alphanumeric() { letter } else { '_' }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::Diagnosis;

    #[test]
    fn a_summary_always_fits_on_one_screen() {
        let many = |what: &str| vec![what.repeat(90); 300];
        let broken = BrokenInvariant {
            id: "D1".into(),
            sentence: "It stays.".into(),
            details: many("gone ").join("\n"),
            events: many("event "),
        };
        let culprit = Diagnosis {
            derivation: many("why "),
            life: many("life "),
            ledger: many("PK "),
            disks: many("a sync failed "),
            log: many("WARN "),
            answers: many("SYSTEM_BUSY "),
        };
        let outcome = SeedOutcome {
            broken: vec![broken.clone(), broken],
            world: many("node "),
            buggify: [("a late response".to_owned(), 2)].into(),
            culprit: Some(culprit),
            ..SeedOutcome::default()
        };
        let shrunk = ShrunkFiles {
            capsule: "reports/shrunk.toml".into(),
            page: "reports/run.html".into(),
            sum: "1 of 9 events".into(),
        };
        let bug = Path::new("target/mutants/M07");
        let lines = summary(&outcome, bug, Some(true), Some(&shrunk));
        assert!(lines.len() < LINES_MAX, "{}", lines.join("\n"));
        assert_eq!(lines[1], "  D1: It stays.");
        for expected in [
            "target/mutants/M07 replay",
            "300 disk faults",
            "2 × a late response",
            "SYSTEM_BUSY",
            "WARN",
            "shrunk.toml",
            "1 of 9",
            "replayed twice",
            "It stays.",
            "fingerprint D1-",
            "fault log",
        ] {
            assert!(lines.iter().any(|line| line.contains(expected)), "{expected}");
        }
    }
}
