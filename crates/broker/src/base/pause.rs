//! The pause during which a leader holds new requests, because it is transferring its leadership.

use runtime::sync::Watermark;

use crate::base::limiter::{Limiter, Permit};

/// The pause of one role. Clones share their state.
#[derive(Clone)]
pub(crate) struct Pause {
    /// Counts the starts and ends of pauses, so it is odd during a pause.
    changes: Watermark,
    /// The value of `changes` during the last pause that was overdue.
    overdue: Watermark,
    writes: Limiter,
}

impl Pause {
    pub(crate) fn new() -> Self {
        Self {
            changes: Watermark::default(),
            overdue: Watermark::default(),
            writes: Limiter::new(usize::MAX),
        }
    }

    pub(crate) fn is_active(&self) -> bool {
        !self.changes.reached().is_multiple_of(2)
    }

    pub(crate) fn begin(&self) {
        self.changes.raise_to(self.changes.reached() | 1);
    }

    pub(crate) fn end(&self) {
        self.changes.raise_to(self.changes.reached().next_multiple_of(2));
    }

    /// Completes once a pause is active.
    pub(crate) async fn begun(&self) {
        let _ = self.changes.wait(self.changes.reached() | 1).await;
    }

    /// Completes once no pause is active.
    pub(crate) async fn ended(&self) {
        let _ = self.changes.wait(self.changes.reached().next_multiple_of(2)).await;
    }

    /// Ends all waits for the bucket during this pause, because requests are delaying the transfer.
    pub(crate) fn mark_overdue(&self) {
        self.overdue.raise_to(self.changes.reached());
    }

    /// Returns a watermark, and the value that it reaches once this or a later pause is overdue.
    pub(crate) fn overdue_signal(&self) -> (&Watermark, u64) {
        (&self.overdue, self.changes.reached() | 1)
    }

    pub(crate) fn is_overdue(&self) -> bool {
        let (signal, target) = self.overdue_signal();
        signal.reached() >= target
    }

    /// Counts a request that may append to the log, until the result is dropped.
    pub(crate) fn track_write(&self) -> Option<Permit> {
        self.writes.try_acquire()
    }

    pub(crate) fn has_writes(&self) -> bool {
        self.writes.in_use() > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overdue_pause_does_not_affect_later_reads() {
        let pause = Pause::new();
        for _ in 0..2 {
            pause.begin();
            assert!(!pause.is_overdue());
            pause.mark_overdue();
            assert!(pause.is_overdue());
            pause.end();
            assert!(!pause.is_overdue());
        }
    }
}
