//! Per-connection benchmark counters, which are merged at the end of a run.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;

/// Latencies are recorded in µs with three significant digits, and are capped at this value.
const LATENCY_MAX: Duration = Duration::from_secs(3600);
const DIGITS: u8 = 3;

/// Creates an empty histogram of durations in µs.
pub(super) fn histogram() -> Histogram<u64> {
    let most = LATENCY_MAX.as_micros() as u64;
    Histogram::new_with_bounds(1, most, DIGITS)
        .expect("the bounds and digits are in the histogram's range")
}

/// Returns the given percentile of `times` in milliseconds.
pub(super) fn percentile_millis(times: &Histogram<u64>, percent: f64) -> f64 {
    times.value_at_percentile(percent) as f64 / 1000.0
}

/// The message counts and request latencies of one or more connections.
pub(crate) struct Tally {
    /// The number of messages acknowledged or read.
    pub(crate) messages: u64,
    /// The total size of those messages, in bytes.
    pub(crate) bytes: u64,
    /// The number of rejected messages, by response code.
    pub(crate) refused: BTreeMap<String, u64>,
    /// The error of each connection that failed before the end of the run.
    pub(crate) broken: Vec<String>,
    /// Request latencies in µs.
    pub(crate) latency: Histogram<u64>,
}

impl Tally {
    /// Creates an empty tally.
    pub(crate) fn new() -> Self {
        let (refused, broken) = (BTreeMap::new(), Vec::new());
        Self { messages: 0, bytes: 0, refused, broken, latency: histogram() }
    }

    /// Records the latency of a completed request.
    pub(crate) fn record_latency(&mut self, latency: Duration) {
        // Round up, so that a latency is never under-reported.
        let micros = latency.min(LATENCY_MAX).as_nanos().div_ceil(1000);
        self.latency.saturating_record(u64::try_from(micros).unwrap_or(u64::MAX));
    }

    /// Records rejected messages under the given response code.
    pub(crate) fn refuse(&mut self, code: String, messages: u64) {
        *self.refused.entry(code).or_default() += messages;
    }

    /// Merges another connection's results into this tally.
    pub(crate) fn add(&mut self, other: Tally) {
        self.messages += other.messages;
        self.bytes += other.bytes;
        for (code, messages) in other.refused {
            self.refuse(code, messages);
        }
        self.broken.extend(other.broken);
        self.latency.add(other.latency).expect("both have the same bounds");
    }

    /// Returns the given percentile of the request latency in µs.
    pub(crate) fn percentile_us(&self, percent: f64) -> u64 {
        self.latency.value_at_percentile(percent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_tally_covers_all_samples() {
        let (mut fast, mut slow) = (Tally::new(), Tally::new());
        for _ in 0..99 {
            fast.record_latency(Duration::from_micros(100));
        }
        slow.record_latency(Duration::from_millis(50));
        slow.refuse("SYSTEM_BUSY".to_owned(), 2);
        fast.add(slow);
        assert_eq!(fast.percentile_us(50.0), 100);
        assert!(fast.percentile_us(100.0) >= 50_000);
        assert_eq!(fast.refused["SYSTEM_BUSY"], 2);
    }

    #[test]
    fn excessive_latency_is_capped() {
        let mut tally = Tally::new();
        tally.record_latency(Duration::MAX);
        tally.record_latency(Duration::ZERO);
        assert!(tally.percentile_us(100.0) >= LATENCY_MAX.as_micros() as u64);
    }
}
