//! Durations counted in buckets, without a lock.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// How often something took how long.
#[derive(Debug, Default)]
pub struct Histogram {
    /// For each of [`Histogram::BOUNDS_MICROS`], and for all that took longer.
    counts: [AtomicU64; Self::BUCKETS],
    sum_micros: AtomicU64,
}

impl Histogram {
    /// The longest duration of each bucket but the last. RocketMQ's bounds are among them.
    pub const BOUNDS_MICROS: [u64; 20] = [
        50, 100, 250, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000,
        1_000_000, 2_000_000, 3_000_000, 4_000_000, 5_000_000, 10_000_000, 60_000_000,
    ];
    /// How many buckets there are.
    pub const BUCKETS: usize = Self::BOUNDS_MICROS.len() + 1;

    /// Counts `count` things that each took this long.
    pub fn record(&self, took: Duration, count: u64) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let bucket = Self::BOUNDS_MICROS.partition_point(|bound| *bound < micros);
        self.counts[bucket].fetch_add(count, Ordering::Relaxed);
        self.sum_micros.fetch_add(micros.saturating_mul(count), Ordering::Relaxed);
    }

    /// How many there are in each bucket.
    pub fn counts(&self) -> [u64; Self::BUCKETS] {
        self.counts.each_ref().map(|count| count.load(Ordering::Relaxed))
    }

    /// How long all took together.
    pub fn sum(&self) -> Duration {
        Duration::from_micros(self.sum_micros.load(Ordering::Relaxed))
    }
}

/// What a store has timed since it was opened.
#[derive(Debug, Default)]
pub struct Timings {
    /// Flushes of the CommitLog.
    pub flush: Histogram,
    /// From when a delayed message was due until it was appended to its topic.
    pub lateness: Histogram,
}
