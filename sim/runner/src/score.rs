//! Formats mutant results as terminal lines and as the tables in `docs/mutants.md`.

/// A directory of mutants and its section of the results page.
pub(crate) struct Suite {
    /// The directory, relative to the workspace root.
    pub(crate) dir: &'static str,
    heading: &'static str,
}

/// The two suites: the mutants used to develop the simulator, and the fresh mutants that were not.
pub(crate) const SUITES: [Suite; 2] = [
    Suite {
        dir: "ci/mutants",
        heading: "# Mutants\n\nMade by `cargo sim mutants --table docs/mutants.md`; a part of the \
                  mutants (`--only`, `--shard`) changes its own rows.\n\n",
    },
    Suite {
        dir: "ci/mutants-fresh",
        heading: "\n## Fresh mutants\n\nMade by `cargo sim mutants --fresh --table \
                  docs/mutants.md`. Written without a look at the invariants, and not used to tune \
                  them: whatever fails in the gate's mix of scenarios kills one, and a survivor \
                  stays here as it is. `ci/mutants-fresh/README.md` says how each was chosen, and \
                  what the survivors show.\n\n",
    },
];

const COLUMNS: &str =
    "| Mutant | Killed by | Seeds it took | Budget | Source |\n|---|---|---|---|---|\n";

/// The test result of one mutant.
pub(crate) struct Verdict {
    /// The mutant's file name, without the extension.
    pub(crate) name: String,
    /// Where such a bug was seen.
    pub(crate) source: String,
    /// The number of seeds within which the mutant must be killed.
    pub(crate) budget: u64,
    /// Whether the mutant was killed.
    pub(crate) fate: Fate,
}

/// Whether a mutant was killed, survived or could not be built.
pub(crate) enum Fate {
    /// This invariant killed the mutant after this many seeds.
    Killed(String, u64),
    /// No invariant detected the mutant.
    Survived,
    /// The mutant no longer applies to the source or does not build.
    Unbuilt,
}

impl Verdict {
    /// Formats the result as one terminal line.
    pub(crate) fn line(&self) -> String {
        let (Self { name, budget, .. }, (by, seeds)) = (self, self.cells());
        match self.fate {
            Fate::Killed(..) => format!("{name}: killed by {by}, {seeds} of {budget} seeds"),
            Fate::Survived => format!("{name}: {by} {budget} seeds"),
            Fate::Unbuilt => format!("{name}: {by}"),
        }
    }

    fn row(&self) -> String {
        let (Self { name, budget, source, .. }, (by, seeds)) = (self, self.cells());
        format!("| {name} | {by} | {seeds} | {budget} | {source} |")
    }

    fn cells(&self) -> (&str, String) {
        match &self.fate {
            Fate::Killed(by, seeds) => (by, seeds.to_string()),
            Fate::Survived => ("SURVIVED", "-".to_owned()),
            Fate::Unbuilt => ("DOES NOT BUILD", "-".to_owned()),
        }
    }
}

/// Returns the results page for the mutants in `names`. It has a new row for `verdict` and keeps
/// the other rows from `old`, so that the mutants can be tested in several runs.
pub(crate) fn markdown(old: &str, names: &[Vec<String>], verdict: &Verdict) -> String {
    let row = |name: &String| {
        let old = || old.lines().find(|line| line.starts_with(&format!("| {name} |")));
        match verdict.name == *name {
            true => verdict.row(),
            false => old().map_or_else(|| untried(name), str::to_owned),
        }
    };
    let mut text = String::new();
    for (suite, names) in SUITES.iter().zip(names).filter(|(_, names)| !names.is_empty()) {
        let rows: Vec<String> = names.iter().map(row).collect();
        text.push_str(suite.heading);
        text.push_str(COLUMNS);
        rows.iter().for_each(|row| text.push_str(&format!("{row}\n")));
        text.push_str(&format!("\n{}\n", sum(&rows)));
    }
    text
}

/// Summarizes how many mutants were killed and the median number of seeds needed.
fn sum(rows: &[String]) -> String {
    let seeds = |row: &String| row.split(" | ").nth(2).and_then(|cell| cell.parse::<u64>().ok());
    let mut killed: Vec<u64> = rows.iter().filter_map(seeds).collect();
    killed.sort_unstable();
    let (count, all) = (killed.len(), rows.len());
    match killed.get(count / 2) {
        Some(median) => format!("{count} of {all} killed, the median after {median} seeds."),
        None => format!("{count} of {all} killed."),
    }
}

fn untried(name: &str) -> String {
    format!("| {name} | not tried yet | - | - | - |")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(name: &str, seeds: u64) -> Verdict {
        Verdict {
            name: name.to_owned(),
            source: "here".to_owned(),
            budget: 64,
            fate: Fate::Killed("D1".to_owned(), seeds),
        }
    }

    #[test]
    fn a_result_updates_its_own_row_and_deleted_mutants_are_dropped() {
        let all = [vec!["M01-a".to_owned(), "M02-b".to_owned()], vec!["F01-c".to_owned()]];
        let first = markdown("| M00-gone | D1 | 1 | 1 | x |", &all, &verdict("M01-a", 7));
        assert!(first.contains("| M01-a | D1 | 7 | 64 | here |\n| M02-b | not tried yet |"));
        assert!(
            !first.contains("M00") && first.contains("1 of 2 killed, the median after 7 seeds")
        );
        let second = markdown(&first, &all, &verdict("M02-b", 9));
        assert!(
            second.contains("| M01-a | D1 | 7 | 64 | here |\n| M02-b | D1 | 9 | 64 | here |\n")
        );
        let third = markdown(&second, &all, &verdict("F01-c", 3));
        assert!(third.contains("2 of 2 killed, the median after 9 seeds.\n\n## Fresh"));
        assert!(third.ends_with(
            "| F01-c | D1 | 3 | 64 | here |\n\n1 of 1 killed, the median after 3 seeds.\n"
        ));
    }

    #[test]
    fn a_surviving_mutant_is_reported() {
        let survivor = Verdict { fate: Fate::Survived, ..verdict("F01-c", 0) };
        assert_eq!(survivor.line(), "F01-c: SURVIVED 64 seeds");
        assert_eq!(sum(&[survivor.row()]), "0 of 1 killed.");
        assert_eq!(verdict("F01-c", 3).line(), "F01-c: killed by D1, 3 of 64 seeds");
    }
}
