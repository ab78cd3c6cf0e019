//! Lets the gate run a sample of the seeds of a slow test.

use std::ops::Range;

/// Returns `seeds`, or their first quarter if the environment variable `HOTFIRE_SAMPLE_SEEDS` is set.
/// Add the calling test to `sampled_tests` in `ci/full`, which runs all seeds.
pub fn test_seeds(seeds: Range<u64>) -> Range<u64> {
    match std::env::var_os("HOTFIRE_SAMPLE_SEEDS") {
        Some(_) => seeds.start..seeds.start + (seeds.end - seeds.start).div_ceil(4),
        None => seeds,
    }
}
