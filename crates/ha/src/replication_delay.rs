//! Detects a follower that receives the log later than a send can wait, for example over a slow link.
//!
//! Such a follower lags by few bytes and is never silent, but its group stops serving as soon as the
//! quorum needs it.

use std::time::Duration;

use runtime::Monotonic;

/// The number of consecutive late samples of a slow follower. A short outage causes only one.
const LATE_SAMPLES_MIN: u8 = 2;

/// Samples the time in which one follower reaches the end of its leader's log.
#[derive(Default)]
pub(crate) struct ReplicationDelay {
    /// The leader's log end at the previous acknowledgement.
    previous_end: u64,
    /// The log offset and the start time of the current sample.
    sample: Option<(u64, Monotonic)>,
    late_samples: u8,
}

impl ReplicationDelay {
    /// Records that the follower has acknowledged `appended` while the leader's log ends at `end`.
    pub(crate) fn record(&mut self, appended: u64, end: u64, now: Monotonic, timeout: Duration) {
        // An unchanged end was sent long ago, so its sample would be too short.
        if std::mem::replace(&mut self.previous_end, end) < end {
            self.sample.get_or_insert((end, now));
        }
        if let Some((_, began)) = self.sample.take_if(|(offset, _)| *offset <= appended) {
            let is_late = now.since(began) > timeout;
            self.late_samples = if is_late { self.late_samples.saturating_add(1) } else { 0 };
        }
    }

    pub(crate) fn exceeds_timeout(&self) -> bool {
        self.late_samples >= LATE_SAMPLES_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Appends one byte per second, of which the follower lacks `lag(second)`. Returns the seconds in
    /// which the delay exceeds a timeout of 3 s.
    fn slow_seconds(lag: impl Fn(u64) -> u64) -> Vec<u64> {
        let mut delay = ReplicationDelay::default();
        let is_slow = |second: &u64| {
            let now = Monotonic(Duration::from_secs(*second));
            delay.record(second - lag(*second), *second, now, Duration::from_secs(3));
            delay.exceeds_timeout()
        };
        (10..40).filter(is_slow).collect()
    }

    #[test]
    fn only_a_lasting_delay_beyond_the_timeout_is_reported() {
        assert!(slow_seconds(|_| 3).is_empty());
        assert!(slow_seconds(|second| if second < 30 { second - 10 } else { 0 }).is_empty());
        assert_eq!(slow_seconds(|second| if second < 22 { 4 } else { 0 }), [19, 20, 21]);
    }
}
