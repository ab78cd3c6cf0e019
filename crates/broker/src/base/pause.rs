//! The pause during which a leader holds new requests, because it is transferring its leadership.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::ready;

use runtime::sync::Watermark;

use crate::base::limiter::{Limiter, Permit};

/// The pause of one role. Clones share their state.
#[derive(Clone)]
pub(crate) struct Pause {
    /// Counts the starts and ends of pauses, so it is odd during a pause.
    changes: Watermark,
    /// The value of `changes` during the last pause that was overdue.
    overdue: Watermark,
    /// Odd while the jobs are suspended.
    suspensions: Watermark,
    writes: Limiter,
}

/// Suspends the [jobs](Pause::run_job) until it is dropped.
pub(crate) struct SuspendedJobs<'a>(&'a Watermark);

impl Drop for SuspendedJobs<'_> {
    fn drop(&mut self) {
        self.0.raise_to(self.0.reached().next_multiple_of(2));
    }
}

impl Pause {
    pub(crate) fn new() -> Self {
        Self {
            changes: Watermark::default(),
            overdue: Watermark::default(),
            suspensions: Watermark::default(),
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

    /// Keeps the log at the end that the successor receives. The former leader would have to truncate
    /// a later record, and some truncations restart the broker.
    pub(crate) fn suspend_jobs(&self) -> SuspendedJobs<'_> {
        self.suspensions.raise_to(self.suspensions.reached() | 1);
        SuspendedJobs(&self.suspensions)
    }

    /// Runs background work that appends to the log. It is not polled while the jobs are suspended,
    /// so it cannot append after any of its waits.
    pub(crate) fn run_job<F: Future>(&self, job: F) -> impl Future<Output = F::Output> + use<F> {
        let suspensions = self.suspensions.clone();
        let mut job = Box::pin(job);
        let mut resumed = None;
        poll_fn(move |context| {
            while !suspensions.reached().is_multiple_of(2) {
                runtime::sometimes!("broker: a job waited for a leadership transfer");
                let wait = || suspensions.wait(suspensions.reached().next_multiple_of(2));
                let _ = ready!(Pin::new(resumed.get_or_insert_with(wait)).poll(context));
                resumed = None;
            }
            job.as_mut().poll(context)
        })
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
