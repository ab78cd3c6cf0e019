//! A non-blocking limit on the number of in-flight requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Limits the number of in-flight requests of one kind.
#[derive(Clone)]
pub(crate) struct Gate {
    inside: Arc<AtomicUsize>,
    inside_max: usize,
}

/// The permit of one in-flight request. It is released when dropped.
pub(crate) struct Inside(Arc<AtomicUsize>);

impl Gate {
    /// Creates a limiter with `max` permits.
    pub(crate) fn new(inside_max: usize) -> Self {
        Self { inside: Arc::default(), inside_max }
    }

    /// Acquires a permit, or returns `None` if all permits are in use.
    pub(crate) fn enter(&self) -> Option<Inside> {
        let before = self.inside.fetch_add(1, Ordering::Relaxed);
        let inside = Inside(self.inside.clone());
        (before < self.inside_max).then_some(inside)
    }

    /// Returns the number of permits in use.
    pub(crate) fn inside(&self) -> usize {
        self.inside.load(Ordering::Relaxed)
    }
}

/// A temporarily released permit. Dropping this guard reacquires the permit, even if that exceeds
/// the limit.
pub(crate) struct Paused<'a>(&'a Inside);

impl Inside {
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

impl Drop for Inside {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_requests_above_limit_until_permit_is_released() {
        let gate = Gate::new(2);
        let (first, second) = (gate.enter(), gate.enter());
        assert!(first.is_some() && second.is_some());
        assert!(gate.enter().is_none());
        assert_eq!(gate.inside(), 2);
        drop(first);
        assert!(gate.enter().is_some());
        assert_eq!(gate.inside(), 1);
    }

    #[test]
    fn paused_permit_is_released_and_reacquired() {
        let gate = Gate::new(1);
        let first = gate.enter().expect("there is room");
        let paused = first.pause();
        let second = gate.enter();
        assert!(second.is_some() && gate.enter().is_none());
        drop(paused);
        assert_eq!(gate.inside(), 2);
        drop((first, second));
        assert_eq!(gate.inside(), 0);
    }
}
