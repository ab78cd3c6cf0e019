//! `cargo sim coverage`: reports faults, probes and invariants that a run exercised too rarely. A
//! run proves nothing about a fault that it never injected or an invariant that checked nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::Deserialize;
use workloads::generator::PAIR_SEEDS;

use crate::cli::CoverageOptions;
use crate::error::RunnerError;
use crate::mutant_builder::workspace_root;
use crate::report::Report;
use crate::totals::Totals;

/// The path of the coverage thresholds, relative to the workspace root.
const FLOORS: &str = "ci/coverage-floor.toml";

/// The percentage of the seeds in which each invariant must perform a check.
const JUDGED_PERCENT_MIN: u64 = 1;

/// The coverage thresholds that a CI gate run must meet.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Floors {
    /// Runs with fewer seeds are not evaluated, because chance would dominate the result.
    seeds_min: u64,
    /// The minimum percentage of seeds that acknowledge messages while faults are active.
    productive_percent: u64,
    /// The maximum percentage of acknowledged messages that legal truncations remove in exact runs.
    excused_percent_max: f64,
    /// The percentage by which CPU use may exceed the budget before a warning is printed.
    budget_growth_percent: u64,
    /// The budget for the mean CPU time per seed, as a multiple of the calibration loop's time in
    /// the same run.
    budget_cpu: f64,
    /// The minimum number of faults of each class per 1,000 seeds.
    faults: BTreeMap<String, u64>,
    /// The maximum of each kind of tolerated degradation, such as duplicate deliveries, per 1,000
    /// seeds.
    harm: BTreeMap<String, u64>,
    /// The minimum number of times that some `sometimes!` probes hold per 1,000 seeds.
    goals: BTreeMap<String, u64>,
    /// The `sometimes!` probes that the simulator cannot reach, each with the reason.
    goals_elsewhere: BTreeMap<String, String>,
    /// The minimum percentage of each crate's lines that `coverage --lines` must execute.
    lines: BTreeMap<String, f64>,
    /// The minimum of each density metric.
    density: BTreeMap<String, f64>,
    /// The minimum scores of `cargo sim mutants`.
    pub(crate) mutants: MutantFloors,
}

/// The minimum percentages of the mutants in `ci/mutants` that must be killed.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MutantFloors {
    /// The floor when scenario hints are searched first.
    pub(crate) with_hints_percent: f64,
    /// The floor for `--default-mix`.
    pub(crate) default_mix_percent: f64,
    /// The floor for `--quick`.
    pub(crate) quick_percent: f64,
}

impl Floors {
    /// Reads the thresholds from the workspace.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read or is malformed.
    pub(crate) fn read() -> Result<Self, RunnerError> {
        let path = workspace_root().join(FLOORS);
        let text = std::fs::read_to_string(&path)
            .map_err(|source| RunnerError::File { path: path.clone(), source })?;
        toml::from_str(&text)
            .map_err(|error| RunnerError::Malformed { path, problem: error.to_string() })
    }

    /// Returns a message for each threshold that the run missed. `invariants` and `goals` list all
    /// invariant ids and all `sometimes!` probes.
    fn missed(
        &self,
        totals: &Totals,
        invariants: &[&str],
        goals: &BTreeSet<String>,
    ) -> Vec<String> {
        let seeds = (totals.passed + totals.failed).max(1);
        let mut missed = Vec::new();
        for (class, floor) in &self.faults {
            let struck = totals.faults.get(class).copied().unwrap_or(0);
            if struck * 1_000 < floor * seeds {
                let per_mille = struck as f64 * 1_000.0 / seeds as f64;
                missed.push(format!(
                    "{class}: {per_mille:.1} faults per 1,000 seeds; the minimum is {floor}"
                ));
            }
        }
        for class in totals.faults.keys().filter(|class| !self.faults.contains_key(*class)) {
            missed.push(format!("{class}: the fault class has no minimum; add one to {FLOORS}"));
        }
        for (kind, done) in &totals.harm {
            let per_mille = done * 1_000 / seeds;
            match self.harm.get(kind) {
                Some(budget) if per_mille <= *budget => {}
                Some(budget) => missed
                    .push(format!("{kind}: {per_mille} per 1,000 seeds; the budget is {budget}")),
                None => {
                    missed.push(format!("{kind}: the counter has no budget; add one to {FLOORS}"))
                }
            }
        }
        for id in invariants {
            let judged = totals.judged_seeds.get(*id).copied().unwrap_or(0);
            let required = (seeds * JUDGED_PERCENT_MIN / 100).max(1);
            if judged < required {
                let invariant = crate::seed::describe_invariant(id);
                missed
                    .push(format!("{invariant} judged {judged} seeds; the minimum is {required}"));
            }
        }
        for goal in goals.iter().filter(|goal| !self.goals_elsewhere.contains_key(*goal)) {
            if totals.goals.get(goal).copied().unwrap_or(0) == 0 {
                missed.push(format!("probe never reached: {goal}"));
            }
        }
        for (goal, floor) in &self.goals {
            let per_mille = totals.goals.get(goal).copied().unwrap_or(0) * 1_000 / seeds;
            if per_mille < *floor {
                missed.push(format!("{goal}: {per_mille} per 1,000 seeds; the minimum is {floor}"));
            }
        }
        if totals.productive * 100 < self.productive_percent * seeds {
            let percent = totals.productive * 100 / seeds;
            let floor = self.productive_percent;
            missed.push(format!(
                "{percent} % of seeds acknowledged messages during faults; the minimum is {floor} %"
            ));
        }
        let (excused, ceiling) = (totals.excused_percent(), self.excused_percent_max);
        if excused > ceiling {
            missed.push(format!(
                "{excused:.2} % of acknowledged messages were legally truncated in exact runs; \
                 the ceiling is {ceiling:.2} %"
            ));
        }
        missed.extend(self.missed_density(totals));
        if seeds >= PAIR_SEEDS {
            missed.extend(totals.pairs.missing());
        }
        missed
    }

    /// Returns a message for each density floor that the run missed.
    fn missed_density(&self, totals: &Totals) -> Vec<String> {
        let mut metrics = totals.density.metrics();
        let speed = (totals.passed + totals.failed) as f64 * 1e3 / totals.elapsed_ms.max(1) as f64;
        metrics.insert("seeds_per_second".to_owned(), speed);
        let check = |(name, floor): (&String, &f64)| match metrics.get(name) {
            Some(value) if value >= floor => None,
            Some(value) => Some(format!("{name}: {value:.2}; the minimum is {floor}")),
            None => Some(format!("{name}: unknown density metric in {FLOORS}")),
        };
        self.density.iter().filter_map(check).collect()
    }

    /// Returns a warning if the run exceeded the CPU budget. This is not a failure, because CPU
    /// time depends on the machine and its load.
    pub(crate) fn over_budget(&self, totals: &Totals) -> Option<String> {
        let cost = totals.cpu_calibrated()?;
        let limit = self.budget_cpu * (100 + self.budget_growth_percent) as f64 / 100.0;
        (cost > limit).then(|| {
            let budget = self.budget_cpu;
            format!("a seed takes {cost:.2} calibration loops of CPU, the budget is {budget:.2}")
        })
    }
}

/// Evaluates the reports and returns true if they meet every threshold.
///
/// # Errors
/// Returns an error if a report or the threshold file cannot be read.
pub(crate) fn coverage(options: &CoverageOptions) -> Result<bool, RunnerError> {
    if let Some(seeds) = options.lines {
        return crate::lines::measure(seeds, &options.of_lines, &Floors::read()?.lines);
    }
    let report = Report::read(&options.reports)?;
    report.totals.pairs.lines().iter().for_each(|line| println!("{line}"));
    let missed = evaluate(&report.totals)?;
    if let Some(words) = &missed {
        words.iter().for_each(|words| println!("{words}"));
    }
    let misses = missed.as_ref().map_or(0, Vec::len);
    match missed {
        None => println!("too few seeds to evaluate coverage"),
        Some(_) => println!("{misses} coverage thresholds were missed"),
    }
    Ok(misses == 0)
}

/// Returns the thresholds that a run missed, or `None` if it has too few seeds to evaluate.
///
/// # Errors
/// Returns an error if the threshold file cannot be read.
pub(crate) fn evaluate(totals: &Totals) -> Result<Option<Vec<String>>, RunnerError> {
    let floors = Floors::read()?;
    if totals.passed + totals.failed < floors.seeds_min {
        return Ok(None);
    }
    let goals = goals(&workspace_root());
    Ok(Some(floors.missed(totals, &crate::seed::invariant_ids(), &goals)))
}

/// Returns the names of all `sometimes!` probes in the product and the workloads. They are read
/// from the source, because a probe that no seed reaches appears in no outcome.
fn goals(root: &Path) -> BTreeSet<String> {
    let mut goals = BTreeSet::new();
    let mut dirs = vec![root.join("crates"), root.join("workloads/src")];
    while let Some(dir) = dirs.pop() {
        let Ok(listing) = std::fs::read_dir(&dir) else { continue };
        for path in listing.flatten().map(|entry| entry.path()) {
            let is_test = path.ends_with("tests") || path.ends_with("runtime");
            if path.is_dir() && !is_test {
                dirs.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = std::fs::read_to_string(&path).unwrap_or_default();
                goals.extend(goals_in(&text));
            }
        }
    }
    goals
}

/// Returns the name of each `sometimes!("name", …)` call in `text`.
fn goals_in(text: &str) -> Vec<String> {
    let calls = text.split("sometimes!(").skip(1);
    let name = |call: &str| {
        let quoted = call.trim_start().strip_prefix('"')?;
        Some(quoted.split_once('"')?.0.to_owned())
    };
    calls.filter_map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::SeedOutcome;

    fn floors() -> Floors {
        Floors {
            seeds_min: 1,
            productive_percent: 70,
            excused_percent_max: 10.0,
            budget_growth_percent: 15,
            budget_cpu: 2.0,
            faults: [("kill".to_owned(), 20)].into(),
            harm: [("delivered_again".to_owned(), 5_000)].into(),
            goals: BTreeMap::new(),
            goals_elsewhere: [("a far goal".to_owned(), "needs a real disk".to_owned())].into(),
            lines: BTreeMap::new(),
            density: BTreeMap::new(),
            mutants: MutantFloors::default(),
        }
    }

    fn totals(kills: u64) -> Totals {
        let mut totals = Totals::default();
        let mut outcome = SeedOutcome { productive: true, ..SeedOutcome::default() };
        outcome.faults.insert("kill".into(), kills);
        outcome.checks.insert("D1".into(), 1);
        outcome.goals.insert("a goal".into(), 1);
        totals.add(&outcome);
        totals
    }

    #[test]
    fn missing_faults_checks_and_probes_are_reported() {
        let goals: BTreeSet<String> = ["a goal", "a far goal"].map(str::to_owned).into();
        assert!(floors().missed(&totals(1), &["D1"], &goals).is_empty());
        let more: BTreeSet<String> = ["another goal".to_owned()].into();
        let missed = floors().missed(&totals(0), &["D1", "D2"], &more);
        let [kill, vacuous, goal] = &missed[..] else { panic!("{missed:?}") };
        assert!(kill.starts_with("kill: 0.0 faults per 1,000 seeds; the minimum is 20"), "{kill}");
        assert_eq!(
            (vacuous.as_str(), goal.as_str()),
            ("D2 judged 0 seeds; the minimum is 1", "probe never reached: another goal")
        );
        let unknown = Floors { faults: BTreeMap::new(), ..floors() };
        assert_eq!(unknown.missed(&totals(1), &["D1"], &goals).len(), 1);
    }

    #[test]
    fn degradation_above_or_without_a_budget_is_reported() {
        let goals = BTreeSet::new();
        let with = |kind: &str, done| {
            let mut totals = totals(1);
            totals.harm.insert(kind.to_owned(), done);
            floors().missed(&totals, &["D1"], &goals)
        };
        assert!(with("delivered_again", 5).is_empty());
        assert_eq!(with("delivered_again", 6).len(), 1);
        assert_eq!(with("another", 0).len(), 1);
    }

    #[test]
    fn a_probe_below_its_floor_is_reported() {
        for (floor, misses) in [(1_000, 0), (1_001, 1)] {
            let floors = Floors { goals: [("a goal".to_owned(), floor)].into(), ..floors() };
            assert_eq!(floors.missed(&totals(1), &["D1"], &BTreeSet::new()).len(), misses);
        }
    }

    #[test]
    fn an_excused_share_above_the_ceiling_fails() {
        for (excused, misses) in [(10, 0), (11, 1)] {
            let mut totals = totals(1);
            let base = SeedOutcome { productive: true, ..SeedOutcome::default() };
            totals.add(&SeedOutcome { acknowledged: 100, excused, ..base });
            assert_eq!(floors().missed(&totals, &["D1"], &BTreeSet::new()).len(), misses);
        }
    }

    #[test]
    fn a_missed_or_unknown_density_floor_is_reported() {
        for (name, misses) in [("exact_percent", 0), ("aged_percent", 1), ("misspelled", 1)] {
            let floors = Floors { density: [(name.to_owned(), 30.0)].into(), ..floors() };
            assert_eq!(floors.missed(&totals(1), &["D1"], &BTreeSet::new()).len(), misses);
        }
    }

    #[test]
    fn a_missing_pair_fails_a_run_that_is_large_enough_for_all_pairs() {
        for (passed, is_reported) in [(PAIR_SEEDS - 1, false), (PAIR_SEEDS, true)] {
            let missed = floors().missed(&Totals { passed, ..totals(1) }, &[], &BTreeSet::new());
            let pair = "no seed had both bucket and grpc".to_owned();
            assert_eq!(missed.contains(&pair), is_reported);
        }
    }

    #[test]
    fn too_few_productive_seeds_are_reported() {
        let mut idle = totals(1);
        (0..9).for_each(|_| idle.add(&SeedOutcome::default()));
        let missed = floors().missed(&idle, &["D1"], &BTreeSet::new());
        assert_eq!(
            missed,
            ["10 % of seeds acknowledged messages during faults; the minimum is 70 %"]
        );
    }

    #[test]
    fn cpu_use_beyond_the_tolerance_is_reported() {
        let mut costly = totals(1);
        assert_eq!(floors().over_budget(&costly), None, "nothing was measured");
        costly.cpu_ns = 230;
        costly.cpu_seeds = 1;
        costly.calibrated(100);
        assert_eq!(floors().over_budget(&costly), None);
        costly.cpu_ns = 231;
        assert!(floors().over_budget(&costly).is_some());
    }

    #[test]
    fn goals_are_read_from_the_sources() {
        let text =
            "sometimes!(\"one\", x); // no\n sometimes!(\n    \"two\",\n y); sometimes!(name)";
        assert_eq!(goals_in(text), ["one", "two"]);
        assert!(goals(&workspace_root()).len() >= 10);
    }

    #[test]
    fn the_threshold_file_is_well_formed() {
        let floors = Floors::read().expect("the file parses");
        assert!(floors.faults.len() >= 25, "{} classes", floors.faults.len());
        assert!(floors.faults.values().all(|floor| *floor >= 1));
    }
}
