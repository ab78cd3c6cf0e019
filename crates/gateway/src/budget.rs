//! Amounts that all connections share, such as bytes of memory.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// The sum of all shares.
pub(crate) struct Budget(Arc<AtomicUsize>);

impl Budget {
    /// Creates an empty budget, which the simulator checks for leaks under `name`.
    pub(crate) fn new(name: &'static str) -> Self {
        let budget = Self(Arc::default());
        runtime::probe::register_budget(name, &budget.0, |used| used.load(Relaxed));
        budget
    }

    pub(crate) fn used(&self) -> usize {
        self.0.load(Relaxed)
    }

    pub(crate) fn take(&self, amount: usize) -> Share {
        self.0.fetch_add(amount, Relaxed);
        Share { total: self.0.clone(), amount }
    }

    /// Returns a share, unless the sum would exceed `limit`. The first share is always granted.
    pub(crate) fn try_take(&self, amount: usize, limit: usize) -> Option<Share> {
        let share = self.take(amount);
        (self.used() <= limit.max(amount)).then_some(share)
    }
}

/// One connection's part of a budget, which is released on drop.
pub(crate) struct Share {
    total: Arc<AtomicUsize>,
    amount: usize,
}

impl Share {
    pub(crate) fn resize(&mut self, amount: usize) {
        if amount != self.amount {
            self.total.fetch_add(amount.wrapping_sub(self.amount), Relaxed);
            self.amount = amount;
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.resize(0);
    }
}
