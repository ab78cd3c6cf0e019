//! The wall clock and the monotonic clock, which have separate types so that they are never mixed.

use std::sync::Arc;
use std::time::Duration;

use crate::Boxed;

/// An instant on this node's monotonic clock, measured from an origin that is private to this
/// process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Monotonic(pub Duration);

impl Monotonic {
    /// Returns the time from `earlier` to this instant, or zero if `earlier` is later.
    pub fn since(self, earlier: Monotonic) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl std::ops::Add<Duration> for Monotonic {
    type Output = Monotonic;

    fn add(self, by: Duration) -> Monotonic {
        Monotonic(self.0.saturating_add(by))
    }
}

/// The interface that a runtime implementation provides for [`Clock`].
pub trait ClockBackend: Send + Sync {
    /// Returns this node's wall clock time, in milliseconds since the Unix epoch. It can drift, and
    /// can jump in either direction.
    fn now_ms(&self) -> u64;
    /// See [`Clock::utc_offset_ms`].
    fn utc_offset_ms(&self, at_ms: u64) -> i64;
    /// Returns this node's monotonic time. It never decreases and is unaffected by wall clock
    /// jumps.
    fn monotonic(&self) -> Monotonic;
    /// Completes at `deadline` or slightly later, never earlier.
    fn sleep_until(&self, deadline: Monotonic) -> Boxed<'static, ()>;
    /// See [`Clock::sleep_until_ms`].
    fn sleep_until_ms(&self, at_ms: u64) -> Boxed<'static, ()> {
        let left = Duration::from_millis(at_ms.saturating_sub(self.now_ms()));
        self.sleep_until(self.monotonic() + left)
    }
}

/// A handle to the node's clocks and timers.
#[derive(Clone)]
pub struct Clock(Arc<dyn ClockBackend>);

impl Clock {
    /// Creates a handle to `backend`.
    pub fn new(backend: impl ClockBackend + 'static) -> Self {
        Self(Arc::new(backend))
    }

    /// Returns the wall clock time in milliseconds since the Unix epoch, for timestamps that are
    /// stored or displayed. It can jump, so it must not be used for timeouts.
    #[inline]
    pub fn now_ms(&self) -> u64 {
        self.0.now_ms()
    }

    /// Returns local time minus UTC, in milliseconds, at wall clock time `at_ms`. It is used for
    /// settings that operators give in local hours.
    pub fn utc_offset_ms(&self, at_ms: u64) -> i64 {
        self.0.utc_offset_ms(at_ms)
    }

    /// Returns the monotonic time, for timeouts, leases and intervals.
    #[inline]
    pub fn monotonic(&self) -> Monotonic {
        self.0.monotonic()
    }

    /// Waits for `duration`.
    pub async fn sleep(&self, duration: Duration) {
        self.sleep_until(self.monotonic() + duration).await;
    }

    /// Waits until the monotonic clock reaches `deadline`.
    pub fn sleep_until(&self, deadline: Monotonic) -> Boxed<'static, ()> {
        self.0.sleep_until(deadline)
    }

    /// Waits until the wall clock reaches `at_ms`, as precisely as the platform allows. If the
    /// clock is set meanwhile, this can return early, or late if the platform does not report the
    /// change. Callers should recheck the clock and limit each sleep to the lateness that they can
    /// tolerate.
    pub fn sleep_until_ms(&self, at_ms: u64) -> Boxed<'static, ()> {
        self.0.sleep_until_ms(at_ms)
    }
}
