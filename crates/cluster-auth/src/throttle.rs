//! Limits the rate of log lines that a remote peer can cause.

use std::time::Duration;

use runtime::Monotonic;
use runtime::sync::Mutex;

/// The minimum interval between two log lines.
const INTERVAL: Duration = Duration::from_secs(10);

/// Allows one log line every 10 s, and counts the suppressed lines.
#[derive(Default)]
pub struct LogThrottle(Mutex<Option<(Monotonic, u64)>>);

impl LogThrottle {
    /// Returns the number of lines suppressed since the previous line if a line may be logged now.
    pub fn admit(&self, now: Monotonic) -> Option<u64> {
        let mut last = self.0.lock();
        match &mut *last {
            Some((logged_at, suppressed)) if now.since(*logged_at) < INTERVAL => {
                *suppressed += 1;
                None
            }
            last => Some(last.replace((now, 0)).map_or(0, |(_, suppressed)| suppressed)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admits_one_line_per_interval_and_counts_the_others() {
        let throttle = LogThrottle::default();
        let admit = |seconds| throttle.admit(Monotonic(Duration::from_secs(seconds)));
        assert_eq!([0, 1, 9, 10, 19, 40].map(admit), [Some(0), None, None, Some(2), None, Some(1)]);
    }
}
