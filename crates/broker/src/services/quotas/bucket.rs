//! A token bucket that stores one second of tokens. This module performs no I/O.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use runtime::Monotonic;

/// The time for which a bucket stores tokens, in nanoseconds.
const CAPACITY: u64 = 1_000_000_000;

/// The time at which the bucket has neither tokens nor debt, in nanoseconds. It has tokens if that
/// time has passed. With this representation, a bucket needs neither a refill nor a lock.
pub(super) struct Bucket(AtomicU64);

fn nanos(at: Monotonic) -> u64 {
    u64::try_from(at.0.as_nanos()).unwrap_or(u64::MAX)
}

/// Returns the time in which a bucket gains `amount` tokens, in nanoseconds.
fn cost(amount: u64, rate: u64) -> u64 {
    amount.saturating_mul(CAPACITY).div_ceil(rate.max(1))
}

/// Returns the state of a bucket after a charge at `now`, given its state `at` before.
fn charged(at: u64, (amount, rate): (u64, u64), now: u64) -> u64 {
    at.max(now.saturating_sub(CAPACITY)).saturating_add(cost(amount, rate))
}

impl Bucket {
    /// Creates a bucket that has collected tokens since `empty_at`.
    pub(super) fn new(empty_at: Monotonic) -> Self {
        Self(AtomicU64::new(nanos(empty_at)))
    }

    /// Returns the time until the debt is paid, which is zero if the bucket has tokens.
    pub(super) fn debt(&self, now: Monotonic) -> Duration {
        Duration::from_nanos(self.0.load(Ordering::Relaxed).saturating_sub(nanos(now)))
    }

    /// Returns true if the bucket is indistinguishable from an unused one.
    pub(super) fn is_full(&self, now: Monotonic) -> bool {
        self.0.load(Ordering::Relaxed).saturating_add(CAPACITY) <= nanos(now)
    }

    /// Returns true if [`Bucket::charge`] would leave no debt.
    pub(super) fn has_tokens(&self, amount: u64, rate: u64, now: Monotonic) -> bool {
        charged(self.0.load(Ordering::Relaxed), (amount, rate), nanos(now)) <= nanos(now)
    }

    /// Takes `amount` tokens from a bucket that gains `rate` tokens per second. Returns the debt.
    pub(super) fn charge(&self, amount: u64, rate: u64, now: Monotonic) -> Duration {
        let now = nanos(now);
        let charged = |at| charged(at, (amount, rate), now);
        let (Ok(before) | Err(before)) =
            self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, |at| Some(charged(at)));
        Duration::from_nanos(charged(before).saturating_sub(now))
    }

    /// Returns tokens that [`Bucket::charge`] has taken.
    pub(super) fn refund(&self, amount: u64, rate: u64) {
        let refunded = |at: u64| Some(at.saturating_sub(cost(amount, rate)));
        // The update cannot fail, because `refunded` always returns a value.
        let _ = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, refunded);
    }

    /// Cancels the debt that would remain at `paid_at`.
    pub(super) fn limit_debt(&self, paid_at: Monotonic) {
        self.0.fetch_min(nanos(paid_at), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_stores_at_most_one_second_of_tokens() {
        let (ms, at) = (Duration::from_millis, |ms| Monotonic(Duration::from_millis(ms)));
        let bucket = Bucket::new(at(5_000));
        assert_eq!(bucket.charge(10, 100, at(5_000)), ms(100));
        assert_eq!([5_040, 5_200].map(|it| bucket.debt(at(it))), [ms(60), ms(0)]);
        assert!(!bucket.is_full(at(6_099)) && bucket.is_full(at(6_100)));
        assert_eq!([100, 101].map(|it| bucket.has_tokens(it, 100, at(60_000))), [true, false]);
        assert_eq!(bucket.charge(100, 100, at(60_000)), ms(0));
        assert_eq!(bucket.charge(500, 100, at(60_000)), ms(5_000));
        bucket.limit_debt(at(61_000));
        assert_eq!(bucket.debt(at(60_000)), ms(1_000));
    }
}
