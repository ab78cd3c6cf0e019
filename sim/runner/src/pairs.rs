//! Counts the seeds in which each pair of features occurs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use workloads::generator::{self, Feature};

/// The number of seeds by first and second feature, in ascending order. The pair of a feature with
/// itself counts that feature's seeds.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Pairs(BTreeMap<Feature, BTreeMap<Feature, u64>>);

impl Pairs {
    /// Adds the features of one seed.
    pub(crate) fn add(&mut self, features: &[Feature]) {
        for first in features {
            for second in features.iter().filter(|second| *second >= first) {
                *self.0.entry(*first).or_default().entry(*second).or_default() += 1;
            }
        }
    }

    /// Adds the counts of another run.
    pub(crate) fn merge(&mut self, other: &Pairs) {
        for (first, row) in &other.0 {
            for (second, seeds) in row {
                *self.0.entry(*first).or_default().entry(*second).or_default() += seeds;
            }
        }
    }

    fn seeds(&self, [first, second]: [Feature; 2]) -> u64 {
        self.0.get(&first).and_then(|row| row.get(&second)).copied().unwrap_or(0)
    }

    /// Returns a message for each permitted pair that no seed had.
    pub(crate) fn missing(&self) -> Vec<String> {
        let pairs = generator::permitted_pairs().into_iter().filter(|pair| self.seeds(*pair) == 0);
        pairs.map(|[first, second]| format!("no seed had both {first} and {second}")).collect()
    }

    /// Formats a triangle with one character per pair. A feature's name ends its row and heads its column.
    pub(crate) fn lines(&self) -> Vec<String> {
        let features = generator::features();
        let permitted = generator::permitted_pairs();
        let cell = |pair: [Feature; 2]| match self.seeds(pair) {
            0 if permitted.contains(&pair) => '!',
            0 => '-',
            seeds @ 1..=9 => char::from(b'0' + seeds as u8),
            _ => '#',
        };
        let legend = "seeds per pair of features (# ten or more, - excluded, ! missing)";
        let mut lines = vec![legend.to_owned()];
        for (index, feature) in features.iter().copied().enumerate() {
            let row: String =
                features[..index].iter().map(|other| cell([*other, feature])).collect();
            lines.push(format!("{:>6}  {row}\\ {feature}", self.seeds([feature, feature])));
        }
        let total = permitted.len();
        let covered = permitted.iter().filter(|pair| self.seeds(**pair) > 0).count();
        lines.push(format!("{covered} of {total} permitted pairs occurred"));
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::Feature::{LeaderFaults, Single};
    use super::*;

    #[test]
    fn the_table_shows_counts_exclusions_and_gaps_of_merged_shards() {
        let mut pairs = Pairs::default();
        pairs.add(&[Single, LeaderFaults]);
        let json = serde_json::to_string(&pairs).expect("the counts are serializable");
        pairs.merge(&serde_json::from_str(&json).expect("the counts parse"));
        assert_eq!(pairs.lines()[3..5], ["     0  --\\ rolling_restart", "     2  2!!\\ single"]);
        assert_eq!(pairs.missing()[0], "no seed had both leader_faults and async_pair");
    }
}
