//! The pause during which a leader holds new requests, because it is transferring its leadership.

use runtime::sync::Watermark;

use crate::base::limiter::{Limiter, Permit};

/// The pause of one role. Clones share their state.
#[derive(Clone)]
pub(crate) struct Pause {
    /// Counts the starts and ends of pauses, so it is odd during a pause.
    changes: Watermark,
    writes: Limiter,
}

impl Pause {
    pub(crate) fn new() -> Self {
        Self { changes: Watermark::default(), writes: Limiter::new(usize::MAX) }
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

    /// Counts a request that may append to the log, until the result is dropped.
    pub(crate) fn track_write(&self) -> Option<Permit> {
        self.writes.try_acquire()
    }

    pub(crate) fn has_writes(&self) -> bool {
        self.writes.in_use() > 0
    }
}
