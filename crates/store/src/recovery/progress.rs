//! Reports the progress of a long recovery, to a [`RecoveryWatch`] or in log messages.

use std::ops::Range;
use std::time::Duration;

use runtime::{Clock, Monotonic};

use crate::recovery_watch::RecoveryWatch;

/// The minimum interval between progress log messages.
const PAUSE: Duration = Duration::from_secs(3);
/// The number of bytes read between two progress updates.
const LOOK_LEN: u64 = 16 << 20;

/// The progress of the recovery scan.
pub(super) struct Progress<'a> {
    clock: &'a Clock,
    watch: &'a RecoveryWatch,
    from: u64,
    /// The end of the last segment, which is an upper bound on the end of the log.
    to: u64,
    begun: Monotonic,
    logged_at: Monotonic,
    /// The offset at which the next progress update is due.
    look_at: u64,
}

impl<'a> Progress<'a> {
    /// Starts tracking a scan and reports the maximum amount to be read.
    pub(super) fn begin(
        clock: &'a Clock,
        watch: &'a RecoveryWatch,
        Range { start: from, end: to }: Range<u64>,
    ) -> Self {
        let now = clock.monotonic();
        watch.report(0, to.saturating_sub(from));
        let mb_max = to.saturating_sub(from) / 1_000_000;
        tracing::info!(from, mb_max, "reading the CommitLog from the checkpoint");
        Self { clock, watch, from, to, begun: now, logged_at: now, look_at: from + LOOK_LEN }
    }

    /// Records that the scan has reached `offset`.
    pub(super) fn at(&mut self, offset: u64) {
        if offset < self.look_at {
            return;
        }
        self.look_at = offset + LOOK_LEN;
        self.watch.report(offset - self.from, self.to.saturating_sub(self.from));
        let now = self.clock.monotonic();
        if !self.watch.is_watched() && now.since(self.logged_at) >= PAUSE {
            self.logged_at = now;
            let (percent, mb_per_s) =
                percent_and_speed(self.from..self.to, offset, now.since(self.begun));
            tracing::info!(offset, percent, mb_per_s, "still reading the CommitLog");
        }
    }
}

/// Returns the percentage of `all` that has been read and the speed in MB/s.
fn percent_and_speed(all: Range<u64>, at: u64, took: Duration) -> (u64, u64) {
    let (len, read) = (all.end.saturating_sub(all.start), at.saturating_sub(all.start));
    let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX).max(1);
    ((read.saturating_mul(100) / len.max(1)).min(100), read / micros)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percent_and_speed_are_relative_to_the_scan_start() {
        let gigabyte = 1_000_000_000;
        let took = Duration::from_secs(2);
        assert_eq!(percent_and_speed(7..7 + 4 * gigabyte, 7 + gigabyte, took), (25, 500));
        assert_eq!(percent_and_speed(7..7, 7, Duration::ZERO), (0, 0));
        assert_eq!(percent_and_speed(0..10, 20, took).0, 100);
    }
}
