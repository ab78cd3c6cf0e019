//! Selects how many seeds a long test runs.

use std::ops::Range;

const VARIABLE: &str = "HOTFIRE_SEED_PERCENT";
/// The share that keeps `cargo test` quick. The gate runs 25 %, and `ci/full` runs all seeds.
const PERCENT_DEFAULT: u64 = 10;

/// Returns the first `HOTFIRE_SEED_PERCENT` percent of `seeds`, rounded up. Add the calling test to
/// `sampled_tests` in `ci/full`.
///
/// # Panics
/// Panics if the variable is not a number from 1 to 100.
pub fn test_seeds(seeds: Range<u64>) -> Range<u64> {
    let percent = std::env::var(VARIABLE).map_or(Ok(PERCENT_DEFAULT), |text| text.trim().parse());
    let Ok(percent @ 1..=100) = percent else {
        panic!("{VARIABLE} must be a number from 1 to 100");
    };
    let count = ((seeds.end - seeds.start) * percent).div_ceil(100);
    seeds.start..seeds.start + count
}
