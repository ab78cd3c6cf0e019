//! Aggregates the outcomes of all seeds of a run.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::density::Density;
use crate::outcome::SeedOutcome;
use crate::pairs::Pairs;
use crate::seed::describe_invariant;
use crate::table;

/// The totals of one scenario.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ScenarioTotals {
    seeds: u64,
    failed: u64,
    acknowledged: u64,
    /// Acknowledged messages that an observed, legal truncation removed in exact runs.
    #[serde(default)]
    excused: u64,
    processed: u64,
    simulated_ms: u64,
    /// The CPU time in ns of the seeds for which it was measured.
    cpu_ns: u64,
}

/// The totals over all seeds. Every field is a sum, a maximum or a minimum, so totals can be merged
/// in any order.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Totals {
    /// The number of seeds that passed.
    pub(crate) passed: u64,
    /// The number of seeds that failed.
    pub(crate) failed: u64,
    /// The number of seeds that acknowledged messages while faults were active.
    pub(crate) productive: u64,
    /// The number of seeds that were rerun in a different environment and produced the same
    /// history.
    pub(crate) again: u64,
    /// The number of canaries that ran, and the number that failed as expected.
    pub(crate) canaries: (u64, u64),
    /// The CPU time in ns of the seeds for which it was measured.
    pub(crate) cpu_ns: u64,
    /// The simulated time in ms of the seeds included in `cpu_ns`.
    pub(crate) cpu_simulated_ms: u64,
    /// The number of seeds included in `cpu_ns`.
    pub(crate) cpu_seeds: u64,
    /// The highest peak memory of any seed, in KiB, if known.
    pub(crate) peak_kib: Option<u64>,
    /// The number of calibration loops and their total CPU time in ns.
    pub(crate) calibrations: (u64, u64),
    /// The wall-clock time in ms, summed over all shards.
    #[serde(default)]
    pub(crate) elapsed_ms: u64,
    /// The distribution of work and replication events over the seeds.
    #[serde(default)]
    pub(crate) density: Density,
    /// The number of seeds with each pair of features.
    #[serde(default)]
    pub(crate) pairs: Pairs,
    /// The totals of each scenario.
    pub(crate) scenarios: BTreeMap<String, ScenarioTotals>,
    /// The number of checks that each invariant performed.
    pub(crate) checks: BTreeMap<String, u64>,
    /// The number of seeds in which each invariant performed a check.
    #[serde(default)]
    pub(crate) judged_seeds: BTreeMap<String, u64>,
    /// The number of injected faults of each class.
    pub(crate) faults: BTreeMap<String, u64>,
    /// The amount of each kind of degradation that violates no invariant, such as duplicate
    /// deliveries.
    #[serde(default)]
    pub(crate) harm: BTreeMap<String, u64>,
    /// How often each `sometimes!` probe was reached with a true condition.
    pub(crate) goals: BTreeMap<String, u64>,
    /// The number of failures and the lowest failing seed for each fingerprint.
    pub(crate) fingerprints: BTreeMap<String, (u64, u64)>,
}

impl Totals {
    /// Adds the outcome of one seed.
    pub(crate) fn add(&mut self, outcome: &SeedOutcome) {
        let scenario = self.scenarios.entry(outcome.scenario.clone()).or_default();
        scenario.seeds += 1;
        scenario.acknowledged += outcome.acknowledged;
        scenario.excused += outcome.excused;
        scenario.processed += outcome.processed;
        scenario.simulated_ms += outcome.simulated_ms;
        self.productive += u64::from(outcome.productive);
        self.again += outcome.again;
        self.density.add(outcome);
        self.pairs.add(&outcome.features);
        if let Some(cpu_ns) = outcome.cpu_ns {
            scenario.cpu_ns += cpu_ns;
            self.cpu_ns += cpu_ns;
            self.cpu_simulated_ms += outcome.simulated_ms;
            self.cpu_seeds += 1;
        }
        self.peak_kib = self.peak_kib.max(outcome.peak_kib);
        if outcome.passed() {
            self.passed += 1;
        } else {
            self.failed += 1;
            scenario.failed += 1;
            self.note_failure(&outcome.fingerprint(), (1, outcome.seed));
        }
        merge(&mut self.checks, &outcome.checks);
        for (id, checks) in &outcome.checks {
            *self.judged_seeds.entry(id.clone()).or_default() += u64::from(*checks > 0);
        }
        merge(&mut self.faults, &outcome.faults);
        merge(&mut self.harm, &outcome.harm);
        merge(&mut self.goals, &outcome.goals);
    }

    /// Adds the CPU time of one calibration loop, in ns.
    pub(crate) fn calibrated(&mut self, cpu_ns: u64) {
        self.calibrations.0 += 1;
        self.calibrations.1 += cpu_ns;
    }

    /// Counts a canary run. `arrived` is true if it failed as expected.
    pub(crate) fn canary(&mut self, arrived: bool) {
        self.canaries.0 += 1;
        self.canaries.1 += u64::from(arrived);
    }

    /// Adds the totals of another run.
    pub(crate) fn merge(&mut self, other: &Totals) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.productive += other.productive;
        self.again += other.again;
        self.elapsed_ms += other.elapsed_ms;
        self.density.merge(&other.density);
        self.pairs.merge(&other.pairs);
        self.canaries.0 += other.canaries.0;
        self.canaries.1 += other.canaries.1;
        self.cpu_ns += other.cpu_ns;
        self.cpu_simulated_ms += other.cpu_simulated_ms;
        self.cpu_seeds += other.cpu_seeds;
        self.peak_kib = self.peak_kib.max(other.peak_kib);
        self.calibrations.0 += other.calibrations.0;
        self.calibrations.1 += other.calibrations.1;
        for (name, share) in &other.scenarios {
            let mine = self.scenarios.entry(name.clone()).or_default();
            mine.seeds += share.seeds;
            mine.failed += share.failed;
            mine.acknowledged += share.acknowledged;
            mine.excused += share.excused;
            mine.processed += share.processed;
            mine.simulated_ms += share.simulated_ms;
            mine.cpu_ns += share.cpu_ns;
        }
        merge(&mut self.checks, &other.checks);
        merge(&mut self.judged_seeds, &other.judged_seeds);
        merge(&mut self.faults, &other.faults);
        merge(&mut self.harm, &other.harm);
        merge(&mut self.goals, &other.goals);
        for (fingerprint, known) in &other.fingerprints {
            self.note_failure(fingerprint, *known);
        }
    }

    fn note_failure(&mut self, fingerprint: &str, (count, seed): (u64, u64)) {
        let known = self.fingerprints.entry(fingerprint.to_owned()).or_insert((0, seed));
        *known = (known.0 + count, known.1.min(seed));
    }

    /// Returns the mean CPU time per seed as a multiple of the calibration loop's mean time.
    pub(crate) fn cpu_calibrated(&self) -> Option<f64> {
        let (loops, loops_ns) = self.calibrations;
        if self.cpu_seeds == 0 || loops == 0 || loops_ns == 0 {
            return None;
        }
        let seed_ns = self.cpu_ns as f64 / self.cpu_seeds as f64;
        Some(seed_ns * loops as f64 / loops_ns as f64)
    }

    /// Returns the percentage of acknowledged messages that an observed, legal truncation removed
    /// in exact runs.
    pub(crate) fn excused_percent(&self) -> f64 {
        let scenarios = || self.scenarios.values();
        let excused = scenarios().map(|share| share.excused).sum();
        percent_of(excused, scenarios().map(|share| share.acknowledged).sum())
    }

    /// Returns an error message if a canary passed, in which case the run's results cannot be
    /// trusted.
    pub(crate) fn canary_error(&self) -> Option<String> {
        let (planted, arrived) = self.canaries;
        (planted != arrived)
            .then(|| format!("only {arrived} of {planted} canary failures were detected"))
    }

    /// Returns the invariants in `all` that checked nothing. The run proves nothing about them.
    pub(crate) fn vacuous(&self, all: &[&str]) -> Vec<String> {
        let idle = |id: &&&str| self.checks.get(**id).copied().unwrap_or(0) == 0;
        all.iter().filter(idle).map(|id| (*id).to_owned()).collect()
    }

    /// Formats the final summary. `took` is the wall-clock time, if the totals come from a single
    /// run.
    pub(crate) fn lines(&self, took: Option<Duration>) -> Vec<String> {
        let mut lines = table::align(&self.rows());
        let mut section = |title: &str, counts: &BTreeMap<String, u64>| {
            lines.push(String::new());
            lines.push(title.to_owned());
            lines.extend(table::wrap(counts.iter()));
        };
        section("injected faults", &self.faults);
        section("degradation that violates no invariant", &self.harm);
        section("probes reached", &self.goals);
        lines.extend(["", "   checks   seeds  invariant"].map(str::to_owned));
        for (id, checks) in self.checks.iter().filter(|(_, checks)| **checks > 0) {
            let seeds = self.judged_seeds.get(id).unwrap_or(&0);
            lines.push(format!("{checks:>9}  {seeds:>6}  {}", describe_invariant(id)));
        }
        lines.push(String::new());
        lines.extend(self.density.lines());
        lines.push(String::new());
        lines.extend(self.figures(took));
        lines
    }

    fn rows(&self) -> Vec<Vec<String>> {
        let titles = [
            "scenario",
            "seeds",
            "failed",
            "acknowledged",
            "truncated",
            "processed",
            "simulated",
            "cpu per seed",
        ];
        let mut rows = vec![titles.map(str::to_owned).to_vec()];
        for (name, share) in &self.scenarios {
            let cpu_ms = share.cpu_ns as f64 / 1e6 / share.seeds.max(1) as f64;
            rows.push(vec![
                name.clone(),
                share.seeds.to_string(),
                share.failed.to_string(),
                share.acknowledged.to_string(),
                format!("{:.1} %", percent_of(share.excused, share.acknowledged)),
                share.processed.to_string(),
                format!("{:.1} h", share.simulated_ms as f64 / 3_600_000.0),
                format!("{cpu_ms:.0} ms"),
            ]);
        }
        rows
    }

    /// Formats the throughput, cost and coverage statistics, one per line.
    fn figures(&self, took: Option<Duration>) -> Vec<String> {
        let seeds = self.passed + self.failed;
        let mut lines = Vec::new();
        if let Some(took) = took {
            let seconds = took.as_secs_f64().max(0.001);
            let simulated: u64 = self.scenarios.values().map(|share| share.simulated_ms).sum();
            lines.push(format!(
                "{:.1} seeds/s, {:.0} simulated seconds per second",
                seeds as f64 / seconds,
                simulated as f64 / 1e3 / seconds
            ));
        }
        if self.cpu_seeds > 0 {
            let mut line = format!(
                "{:.0} ms CPU per seed, {:.0} simulated seconds per second of CPU",
                self.cpu_ns as f64 / 1e6 / self.cpu_seeds as f64,
                self.cpu_simulated_ms as f64 * 1e6 / self.cpu_ns.max(1) as f64
            );
            if let Some(loops) = self.cpu_calibrated() {
                line.push_str(&format!(", {loops:.2} calibration loops per seed"));
            }
            lines.push(line);
        }
        if let Some(kib) = self.peak_kib {
            lines.push(format!("{} MiB peak memory per seed", kib.div_ceil(1024)));
        }
        let percent = self.productive * 100 / seeds.max(1);
        lines.push(format!("{percent} % of seeds acknowledged messages during faults"));
        let excused = self.excused_percent();
        lines.push(format!(
            "{excused:.2} % of acknowledged messages were legally truncated in exact runs"
        ));
        if self.again > 0 {
            lines
                .push(format!("{} seeds had the same history in a second environment", self.again));
        }
        let (planted, arrived) = self.canaries;
        if planted > 0 {
            lines.push(format!("{arrived} of {planted} canary failures were detected"));
        }
        lines
    }
}

/// Returns `part` as a percentage of `whole`, or 0 if both are 0.
pub(crate) fn percent_of(part: u64, whole: u64) -> f64 {
    part as f64 * 100.0 / whole.max(1) as f64
}

fn merge(into: &mut BTreeMap<String, u64>, from: &BTreeMap<String, u64>) {
    for (name, count) in from {
        *into.entry(name.clone()).or_default() += count;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invariant_without_checks_is_reported() {
        let mut totals = Totals::default();
        let mut outcome = SeedOutcome { scenario: "calm".into(), ..SeedOutcome::default() };
        outcome.checks.insert("D1".into(), 3);
        outcome.checks.insert("D3".into(), 0);
        totals.add(&outcome);
        assert_eq!(totals.vacuous(&["D1", "D3", "D4"]), ["D3", "D4"]);
    }

    #[test]
    fn the_excused_share_merges_and_defaults_to_zero_in_older_reports() {
        let mut totals = Totals::default();
        totals.add(&SeedOutcome { acknowledged: 10, excused: 5, ..SeedOutcome::default() });
        let json = serde_json::to_string(&totals).expect("totals are serializable");
        let older = json.replace("\"excused\":5,", "");
        let mut merged: Totals = serde_json::from_str(&older).expect("the field is optional");
        merged.merge(&totals);
        assert_eq!(format!("{:.1}", merged.excused_percent()), "25.0");
    }

    #[test]
    fn failures_count_by_fingerprint() {
        let mut totals = Totals::default();
        for seed in [7, 9] {
            totals.add(&SeedOutcome::crashed("kill", seed, "panic".into()));
        }
        totals.add(&SeedOutcome { scenario: "kill".into(), ..SeedOutcome::default() });
        assert_eq!((totals.passed, totals.failed), (1, 2));
        assert_eq!(totals.fingerprints.into_values().collect::<Vec<_>>(), [(2, 7)]);
    }
}
