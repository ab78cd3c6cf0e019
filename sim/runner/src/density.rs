//! Measures density: the amount of work and the number of replication events in a typical seed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::outcome::SeedOutcome;
use crate::table;

/// The keys of [`SeedOutcome::density`]. A missing key counts as zero.
const COUNTERS: [&str; 6] = [
    "acknowledged_operations",
    "leader_faults",
    "leader_changes",
    "truncations",
    "snapshots_installed",
    "segments_deleted",
];

/// A seed is aged if it deleted at least this many segments.
const AGED_SEGMENTS: u64 = 3;

/// Each value of a counter with its number of seeds, sorted by value.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Histogram(Vec<(u64, u64)>);

impl Histogram {
    fn add(&mut self, value: u64, seeds: u64) {
        match self.0.binary_search_by_key(&value, |(known, _)| *known) {
            Ok(at) => self.0[at].1 += seeds,
            Err(at) => self.0.insert(at, (value, seeds)),
        }
    }

    /// Returns the lower median and the mean.
    fn median_and_mean(&self) -> (f64, f64) {
        let values = || self.0.iter().flat_map(|(value, seeds)| (0..*seeds).map(|_| *value));
        let seeds = values().count().max(1);
        let median = values().nth((seeds - 1) / 2).unwrap_or(0);
        (median as f64, values().sum::<u64>() as f64 / seeds as f64)
    }
}

/// The density of a run. Shards can be merged in any order.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Density {
    seeds: u64,
    aged: u64,
    replicated: u64,
    /// The number of seeds that exceeded the fault budget, by reason.
    beyond_budget: BTreeMap<String, u64>,
    /// Each counter over all seeds, and with the prefix `replicated_` over replicated seeds.
    counters: BTreeMap<String, Histogram>,
}

impl Density {
    /// Adds one seed. Regression entries are skipped, because they are shrunk.
    pub(crate) fn add(&mut self, outcome: &SeedOutcome) {
        if outcome.file.is_some() {
            return;
        }
        let value = |name: &str| outcome.density.get(name).copied().unwrap_or(0);
        self.seeds += 1;
        self.aged += u64::from(value("segments_deleted") >= AGED_SEGMENTS);
        self.replicated += u64::from(outcome.is_replicated);
        if let Some(reason) = &outcome.beyond_budget {
            *self.beyond_budget.entry(reason.clone()).or_default() += 1;
        }
        for name in COUNTERS {
            self.counters.entry(name.to_owned()).or_default().add(value(name), 1);
            if outcome.is_replicated {
                self.counters.entry(format!("replicated_{name}")).or_default().add(value(name), 1);
            }
        }
    }

    /// Adds the seeds of another run.
    pub(crate) fn merge(&mut self, other: &Density) {
        self.seeds += other.seeds;
        self.aged += other.aged;
        self.replicated += other.replicated;
        for (reason, seeds) in &other.beyond_budget {
            *self.beyond_budget.entry(reason.clone()).or_default() += seeds;
        }
        for (name, histogram) in &other.counters {
            let merged = self.counters.entry(name.clone()).or_default();
            histogram.0.iter().for_each(|(value, seeds)| merged.add(*value, *seeds));
        }
    }

    /// Returns every metric under the name that its floor has in `ci/coverage-floor.toml`.
    pub(crate) fn metrics(&self) -> BTreeMap<String, f64> {
        let mut metrics = BTreeMap::new();
        let exact = self.seeds - self.beyond_budget.values().sum::<u64>();
        for (name, seeds) in
            [("aged", self.aged), ("exact", exact), ("replicated", self.replicated)]
        {
            metrics
                .insert(format!("{name}_percent"), seeds as f64 * 100.0 / self.seeds.max(1) as f64);
        }
        for name in COUNTERS.into_iter().flat_map(|it| [it.to_owned(), format!("replicated_{it}")])
        {
            let (median, mean) = self.median_and_mean(&name);
            metrics.extend([(format!("{name}_median"), median), (format!("{name}_mean"), mean)]);
        }
        metrics
    }

    fn median_and_mean(&self, name: &str) -> (f64, f64) {
        self.counters.get(name).map(Histogram::median_and_mean).unwrap_or_default()
    }

    /// Formats the density section of a run's summary.
    pub(crate) fn lines(&self) -> Vec<String> {
        let titles = ["per seed", "median", "mean", "replicated median", "replicated mean"];
        let mut rows = vec![titles.map(str::to_owned).to_vec()];
        for name in COUNTERS {
            let mut row = vec![name.replace('_', " ")];
            for prefix in ["", "replicated_"] {
                let (median, mean) = self.median_and_mean(&format!("{prefix}{name}"));
                row.extend([format!("{median:.0}"), format!("{mean:.2}")]);
            }
            rows.push(row);
        }
        let (mut lines, metrics) = (table::align(&rows), self.metrics());
        lines.push(format!(
            "{:.1} % of seeds are exact, {:.1} % replicated, {:.1} % aged \
             ({AGED_SEGMENTS} or more segments deleted)",
            metrics["exact_percent"], metrics["replicated_percent"], metrics["aged_percent"]
        ));
        if !self.beyond_budget.is_empty() {
            lines.push("seeds beyond the fault budget".to_owned());
            lines.extend(table::wrap(self.beyond_budget.iter()));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn density(deleted: &[u64]) -> Density {
        let mut density = Density::default();
        for &count in deleted {
            density.add(&SeedOutcome {
                density: [("segments_deleted".to_owned(), count)].into(),
                is_replicated: count > 0,
                beyond_budget: (count == 15).then(|| "two lost disks".to_owned()),
                ..SeedOutcome::default()
            });
        }
        density
    }

    #[test]
    fn merged_shards_have_the_metrics_of_the_whole_run() {
        let mut merged = density(&[15, 0]);
        merged.merge(&density(&[3, 0, 2]));
        assert_eq!(merged, density(&[0, 0, 2, 3, 15]));
        for (name, value) in [
            ("segments_deleted_median", 2.0),
            ("segments_deleted_mean", 4.0),
            ("replicated_segments_deleted_median", 3.0),
            ("truncations_mean", 0.0),
            ("aged_percent", 40.0),
            ("exact_percent", 80.0),
        ] {
            assert_eq!(merged.metrics()[name], value, "{name}");
        }
    }
}
