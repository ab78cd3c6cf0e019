//! The order in which a search for mutants tries the seeds of the default mix.

use workloads::generator::Feature;

use crate::{job, schedule};

/// A permutation of the first seeds. Positions start at 1, and later seeds keep their positions.
#[derive(Default)]
pub(crate) struct SeedOrder(Vec<u64>);

impl SeedOrder {
    /// Moves the seeds with TLS to the end of the first `count`. They have the largest clusters,
    /// and cost several times as much as the others.
    pub(crate) fn cheap_first(mix: &[(String, u64)], count: u64) -> Self {
        let has_tls =
            |seed: &u64| job::features(&schedule::pick(mix, *seed), *seed).contains(&Feature::Tls);
        let mut seeds = Vec::from_iter(1..=count);
        seeds.sort_by_cached_key(has_tls);
        Self(seeds)
    }

    pub(crate) fn seed_at(&self, position: u64) -> u64 {
        (1..).zip(&self.0).find(|(at, _)| *at == position).map_or(position, |(_, seed)| *seed)
    }

    pub(crate) fn position_of(&self, seed: u64) -> u64 {
        (1..).zip(&self.0).find(|(_, other)| **other == seed).map_or(seed, |(at, _)| at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reference_seeds_are_postponed_and_none_is_omitted() {
        let mix = schedule::scenarios(&[]).unwrap();
        let order = SeedOrder::cheap_first(&mix, 100);
        for seed in 1..=110 {
            let position = order.position_of(seed);
            assert_eq!(order.seed_at(position), seed);
            assert_eq!(position <= 100, seed <= 100);
            assert!(position > 50 || schedule::pick(&mix, seed) != "reference", "{seed}");
        }
    }
}
