//! A non-blocking limit on the number of in-flight requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::base::response::{RETRY_AFTER_OVERLOAD_MS, Refusal};

/// The number of connections that it takes to use all permits through [`Limiter::acquire_share`].
const CONNECTION_SHARES: usize = 10;

/// Limits the number of in-flight requests of one kind.
#[derive(Clone)]
pub(crate) struct Limiter {
    in_use: Arc<AtomicUsize>,
    max: usize,
}

/// The permit of one in-flight request. It is released when dropped.
pub(crate) struct Permit(Arc<AtomicUsize>);

impl Limiter {
    /// Creates a limiter with `max` permits.
    pub(crate) fn new(max: usize) -> Self {
        Self { in_use: Arc::default(), max }
    }

    /// Creates a limiter of the whole broker, which the simulator checks for leaks under `name`.
    pub(crate) fn named(name: &'static str, max: usize) -> Self {
        let limiter = Self::new(max);
        runtime::probe::register_budget(name, &limiter.in_use, |used| used.load(Ordering::Relaxed));
        limiter
    }

    /// Acquires a permit, or returns `None` if all permits are in use.
    pub(crate) fn try_acquire(&self) -> Option<Permit> {
        let before = self.in_use.fetch_add(1, Ordering::Relaxed);
        let permit = Permit(self.in_use.clone());
        (before < self.max).then_some(permit)
    }

    /// Acquires a permit, or returns SYSTEM_BUSY. `activity` describes the limited requests.
    pub(crate) fn acquire(&self, activity: &str) -> Result<Permit, Refusal> {
        self.try_acquire().ok_or_else(|| overloaded(self.max, activity))
    }

    /// Like [`Limiter::acquire`], for a connection that has `held` permits and may have at most a
    /// tenth of all permits.
    pub(crate) fn acquire_share(&self, held: usize, activity: &str) -> Result<Permit, Refusal> {
        match self.max.div_ceil(CONNECTION_SHARES) {
            share if held >= share => {
                Err(overloaded(share, &format!("{activity} for this connection")))
            }
            _ => self.acquire(activity),
        }
    }

    /// Returns the number of permits in use.
    pub(crate) fn in_use(&self) -> usize {
        self.in_use.load(Ordering::Relaxed)
    }
}

fn overloaded(max: usize, activity: &str) -> Refusal {
    let prefix = "[OVERLOAD]system busy, start flow control for a while";
    Refusal::busy(format!("{prefix}: {max} {activity}"), RETRY_AFTER_OVERLOAD_MS)
}

/// A temporarily released permit. Dropping this guard reacquires the permit, even if that exceeds
/// the limit.
pub(crate) struct Paused<'a>(&'a Permit);

impl Permit {
    /// Releases the permit while its request is idle.
    pub(crate) fn pause(&self) -> Paused<'_> {
        self.0.fetch_sub(1, Ordering::Relaxed);
        Paused(self)
    }
}

impl Drop for Paused<'_> {
    fn drop(&mut self) {
        self.0.0.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_requests_above_limit_until_permit_is_released() {
        let limiter = Limiter::new(2);
        let (first, second) = (limiter.try_acquire(), limiter.try_acquire());
        assert!(first.is_some() && second.is_some());
        assert!(limiter.try_acquire().is_none());
        assert_eq!(limiter.in_use(), 2);
        drop(first);
        assert!(limiter.try_acquire().is_some());
        assert_eq!(limiter.in_use(), 1);
    }

    #[test]
    fn paused_permit_is_released_and_reacquired() {
        let limiter = Limiter::new(1);
        let first = limiter.try_acquire().expect("the disk has space");
        let paused = first.pause();
        let second = limiter.try_acquire();
        assert!(second.is_some() && limiter.try_acquire().is_none());
        drop(paused);
        assert_eq!(limiter.in_use(), 2);
        drop((first, second));
        assert_eq!(limiter.in_use(), 0);
    }
}
