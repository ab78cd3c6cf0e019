//! Decides when repeated rejections begin and cease to be a problem.

use std::time::Duration;

use runtime::Monotonic;

use crate::cause::Cause;

/// The number of rejections from which they are not stray requests.
pub(crate) const COUNT_MIN: u64 = 10;
/// The longest interval within a streak. It exceeds the five minutes that Kubernetes waits before it
/// restarts a failing container.
const INTERVAL_MAX: Duration = Duration::from_mins(6);
/// The shortest time for which a report outlasts the last rejection.
const REPORT_TIME_MIN: Duration = Duration::from_mins(1);
/// The multiple of the longest pause for which a report outlasts the last rejection.
const REPORTED_PAUSES: u32 = 2;
/// The longest interval within a streak of a transient cause.
const TRANSIENT_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// The duration from which a transient cause is reported. It exceeds a failover.
const TRANSIENT_DURATION_MIN: Duration = Duration::from_secs(20);

/// Consecutive rejections with one cause, account and topic.
#[derive(Clone, Copy)]
pub(crate) struct Streak {
    cause: Cause,
    pub(crate) count: u64,
    pub(crate) first_at: Monotonic,
    pub(crate) last_at: Monotonic,
    /// The longest time between two rejections, such as the pause before a client's restart.
    longest_pause: Duration,
}

impl Streak {
    pub(crate) fn new(cause: Cause, now: Monotonic) -> Self {
        Self { cause, count: 0, first_at: now, last_at: now, longest_pause: Duration::ZERO }
    }

    pub(crate) fn add(&mut self, count: u64, now: Monotonic) {
        if self.has_ended(now) {
            *self = Self::new(self.cause, now);
        }
        self.count = self.count.saturating_add(count);
        self.longest_pause = self.longest_pause.max(now.since(self.last_at));
        self.last_at = now;
    }

    /// Returns true if the next rejection starts a new streak.
    pub(crate) fn has_ended(&self, now: Monotonic) -> bool {
        let is_transient = self.cause.is_transient();
        now.since(self.last_at) >= if is_transient { TRANSIENT_INTERVAL_MAX } else { INTERVAL_MAX }
    }

    pub(crate) fn is_reported(&self, now: Monotonic) -> bool {
        self.is_established() && now.since(self.last_at) < self.quiet_time()
    }

    fn is_established(&self) -> bool {
        match self.cause {
            // An SDK gives up after its first denial.
            Cause::Startup => true,
            cause if cause.is_transient() => {
                self.count >= COUNT_MIN && self.duration() >= TRANSIENT_DURATION_MIN
            }
            _ => self.count >= COUNT_MIN,
        }
    }

    /// Returns the time without a rejection that ends the report. It follows the client's pace, so that
    /// a slow client stays reported, and the report of a repaired busy client ends soon.
    fn quiet_time(&self) -> Duration {
        if self.cause.is_transient() {
            return TRANSIENT_INTERVAL_MAX;
        }
        if self.cause == Cause::Startup {
            return INTERVAL_MAX;
        }
        (self.longest_pause * REPORTED_PAUSES).clamp(REPORT_TIME_MIN, INTERVAL_MAX)
    }

    fn duration(&self) -> Duration {
        self.last_at.since(self.first_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds for which `count` rejections at this interval stay reported after the last.
    fn reported_seconds(cause: Cause, count: u64, interval_seconds: u64) -> usize {
        let at = |seconds| Monotonic(Duration::from_secs(seconds));
        let mut streak = Streak::new(cause, at(0));
        (0..count).for_each(|number| streak.add(1, at(number * interval_seconds)));
        let last = (count - 1) * interval_seconds;
        (last..last + 1_000).take_while(|seconds| streak.is_reported(at(*seconds))).count()
    }

    #[test]
    fn only_repeated_rejections_are_reported() {
        assert_eq!(reported_seconds(Cause::Permission, 9, 1), 0);
        assert_eq!(reported_seconds(Cause::Permission, 10, 1), 60);
        assert_eq!(reported_seconds(Cause::Permission, 100, 360), 0);
        assert_eq!(reported_seconds(Cause::Startup, 1, 1), 360);
    }

    #[test]
    fn a_slow_client_stays_reported_between_its_requests() {
        assert_eq!(reported_seconds(Cause::InvalidMessage, 10, 100), 200);
        assert_eq!(reported_seconds(Cause::InvalidMessage, 100, 300), 360);
    }

    #[test]
    fn a_client_that_fails_after_each_restart_stays_reported() {
        let at = |seconds| Monotonic(Duration::from_secs(seconds));
        let mut streak = Streak::new(Cause::Permission, at(0));
        streak.add(50, at(0));
        assert!(streak.is_reported(at(59)) && !streak.is_reported(at(60)));
        streak.add(50, at(300));
        assert!(streak.is_reported(at(600)));
    }

    #[test]
    fn a_transient_cause_must_outlast_a_failover() {
        assert_eq!(reported_seconds(Cause::Unavailable, 20, 1), 0);
        assert_eq!(reported_seconds(Cause::Unavailable, 21, 1), 10);
        assert_eq!(reported_seconds(Cause::Unavailable, 100, 10), 0);
    }
}
