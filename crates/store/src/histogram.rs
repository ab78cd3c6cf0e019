//! A lock-free histogram of durations.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A histogram of durations with fixed buckets.
#[derive(Debug, Default)]
pub struct Histogram {
    /// One count for each of [`Histogram::BOUNDS_MICROS`], and one for all longer durations.
    counts: [AtomicU64; Self::BUCKETS],
    sum_micros: AtomicU64,
}

impl Histogram {
    /// The inclusive upper bounds of all buckets but the last. They include RocketMQ's bounds.
    pub const BOUNDS_MICROS: [u64; 20] = [
        50, 100, 250, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000,
        1_000_000, 2_000_000, 3_000_000, 4_000_000, 5_000_000, 10_000_000, 60_000_000,
    ];
    /// The number of buckets.
    pub const BUCKETS: usize = Self::BOUNDS_MICROS.len() + 1;

    /// Records `count` samples of duration `took`.
    pub fn record(&self, took: Duration, count: u64) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let bucket = Self::BOUNDS_MICROS.partition_point(|bound| *bound < micros);
        self.counts[bucket].fetch_add(count, Ordering::Relaxed);
        self.sum_micros.fetch_add(micros.saturating_mul(count), Ordering::Relaxed);
    }

    /// Returns the number of samples in each bucket.
    pub fn counts(&self) -> [u64; Self::BUCKETS] {
        self.counts.each_ref().map(|count| count.load(Ordering::Relaxed))
    }

    /// Returns the sum of all samples.
    pub fn sum(&self) -> Duration {
        Duration::from_micros(self.sum_micros.load(Ordering::Relaxed))
    }
}

/// The latencies that a store has measured since it was opened.
#[derive(Debug, Default)]
pub struct Timings {
    /// The duration of CommitLog fsyncs.
    pub flush: Histogram,
    /// The time from a delayed message's due time until it was appended to its destination topic.
    pub lateness: Histogram,
}
