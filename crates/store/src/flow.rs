//! Flow control: the causes for which the store temporarily rejects appends, and their retry hints.
//!
//! *Invariant:* a rejected append writes no bytes and consumes no queue offset. The rejection ends
//! automatically, because each cause is evaluated again for later appends.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use runtime::Monotonic;

/// The exhausted resource that causes flow control.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Busy {
    /// The disk has too little free space.
    Disk,
    /// The device cannot make appended data durable fast enough.
    Flush,
    /// The off-heap pool has no free buffer.
    Memory,
    /// A write to the page cache is stalled while holding the append lock.
    PageCache,
}

impl Busy {
    /// Returns the retry delay that is suggested to clients, in ms.
    pub fn retry_after_ms(self) -> u64 {
        match self {
            // Space is freed when the cleaner next deletes segments.
            Busy::Disk => 1_000,
            // This is roughly one group commit on an overloaded device, or one commit interval of
            // the pool.
            Busy::Flush | Busy::Memory | Busy::PageCache => 200,
        }
    }
}

impl fmt::Display for Busy {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(match self {
            Busy::Disk => "DISK",
            Busy::Flush => "FLUSH",
            Busy::Memory => "MEMORY",
            Busy::PageCache => "PAGE_CACHE",
        })
    }
}

/// Measures how long an operation has been running. It can be read without a lock.
#[derive(Default)]
pub(crate) struct Stopwatch(AtomicU64);

impl Stopwatch {
    /// Starts or restarts the measurement.
    pub(crate) fn begin(&self, now: Monotonic) {
        self.0.store(now.0.as_micros() as u64 + 1, Ordering::Relaxed);
    }

    /// Stops the measurement.
    pub(crate) fn end(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    /// Returns the elapsed time, or `None` if the stopwatch is stopped. Calls `now` only if it is
    /// running.
    pub(crate) fn elapsed(&self, now: impl FnOnce() -> Monotonic) -> Option<Duration> {
        let micros = self.0.load(Ordering::Relaxed).checked_sub(1)?;
        Some(now().since(Monotonic(Duration::from_micros(micros))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stopped_stopwatch_reports_no_elapsed_time() {
        let since = Stopwatch::default();
        let at = |ms| Monotonic(Duration::from_millis(ms));
        assert_eq!(since.elapsed(|| at(7)), None);
        since.begin(at(0));
        assert_eq!(since.elapsed(|| at(7)), Some(Duration::from_millis(7)));
        since.begin(at(5));
        assert_eq!(since.elapsed(|| at(7)), Some(Duration::from_millis(2)));
        since.end();
        assert_eq!(since.elapsed(|| at(7)), None);
    }
}
