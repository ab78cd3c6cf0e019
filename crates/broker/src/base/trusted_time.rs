//! A wall clock that follows a forward jump only after the new time has lasted, so that a short
//! clock error deletes no messages.

use std::collections::VecDeque;
use std::time::Duration;

use runtime::sync::Mutex;
use runtime::{Clock, Monotonic};

/// How long a new time must last on the monotonic clock before it is trusted.
pub(crate) const JUMP_WAIT: Duration = Duration::from_secs(600);
/// Smaller forward steps, in ms, are rounding errors or drift.
const DRIFT_MAX_MS: i64 = 100;

/// The recent differences between the wall clock and the monotonic clock.
#[derive(Default)]
pub(crate) struct TrustedTime {
    /// The differences in ms, in ascending order, each with the time at which a higher one was first
    /// observed. The last entry is the current difference.
    offsets: Mutex<VecDeque<(i64, Monotonic)>>,
}

impl TrustedTime {
    /// Samples `clock`, and returns the earliest wall time that a sample of the last [`JUMP_WAIT`]
    /// implies.
    pub(crate) fn now_ms(&self, clock: &Clock) -> u64 {
        self.observe(clock.now_ms(), clock.monotonic())
    }

    fn observe(&self, wall_ms: u64, now: Monotonic) -> u64 {
        let uptime_ms = now.0.as_millis() as i64;
        let (offset, mut offsets) = (wall_ms as i64 - uptime_ms, self.offsets.lock());
        if let Some((_, until)) = offsets.back_mut() {
            *until = now;
        }
        while offsets.pop_back_if(|(known, _)| *known > offset).is_some() {}
        if offsets.back().is_none_or(|(known, _)| offset - known > DRIFT_MAX_MS) {
            offsets.push_back((offset, now));
        }
        while offsets.len() > 1 && now.since(offsets[0].1) >= JUMP_WAIT {
            offsets.pop_front();
        }
        u64::try_from(offsets[0].0 + uptime_ms).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forward_jump_takes_effect_after_ten_minutes_and_backward_jump_immediately() {
        let time = TrustedTime::default();
        for (uptime_s, wall_s, trusted_s) in [
            (0, 1_000, 1_000),
            (900, 1_900, 1_900),
            // This jump is reverted in time.
            (910, 90_910, 1_910),
            (1_500, 2_500, 2_500),
            (2_000, 52_000, 3_000),
            (2_599, 52_599, 3_599),
            (2_600, 52_600, 52_600),
            (2_610, 610, 610),
        ] {
            let trusted_ms = time.observe(wall_s * 1_000, Monotonic(Duration::from_secs(uptime_s)));
            assert_eq!(trusted_ms, trusted_s * 1_000, "at {uptime_s} s");
        }
    }
}
