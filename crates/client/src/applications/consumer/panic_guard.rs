//! A drop guard that recovers from listener panics.
//!
//! A panic ends the delivery task. Without the guard, the task's messages would stay in flight
//! forever and block the group's committed offset.

/// A guard that runs a closure if it is dropped during a panic.
pub(crate) struct PanicGuard<F: FnOnce()>(Option<F>);

impl<F: FnOnce()> PanicGuard<F> {
    pub(crate) fn new(then: F) -> Self {
        Self(Some(then))
    }

    /// Consumes the guard without running the closure.
    pub(crate) fn disarm(mut self) {
        self.0 = None;
    }
}

impl<F: FnOnce()> Drop for PanicGuard<F> {
    fn drop(&mut self) {
        if let Some(then) = self.0.take().filter(|_| std::thread::panicking()) {
            then();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::*;

    #[test]
    fn runs_only_on_panic() {
        let done = Cell::new(0);
        let count = || done.set(done.get() + 1);
        drop(PanicGuard::new(count));
        PanicGuard::new(count).disarm();
        assert_eq!(done.get(), 0);
        let panicked = catch_unwind(AssertUnwindSafe(|| {
            let _guard = PanicGuard::new(count);
            std::panic::resume_unwind(Box::new("simulated listener panic"));
        }));
        assert!(panicked.is_err());
        assert_eq!(done.get(), 1);
    }
}
