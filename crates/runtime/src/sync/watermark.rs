//! A monotonically increasing offset that tasks can wait on.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};
use std::task::{Context, Poll, Waker};

use super::lock::Mutex;

/// The error returned when a watermark is closed before it reaches the awaited offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Closed {
    /// The reason, for the response to the client and for the log.
    pub reason: Arc<str>,
}

impl std::fmt::Display for Closed {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str(&self.reason)
    }
}

impl std::error::Error for Closed {}

/// A monotonically increasing offset. Clones share the same watermark.
///
/// Waiters wake in order of their target, and then in order of arrival. Closing the watermark fails
/// only the waits for offsets that it has not reached.
#[derive(Clone, Default)]
pub struct Watermark(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// A duplicate of `State::reached` for lock-free reads.
    reached: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    reached: u64,
    closed: Option<Closed>,
    /// A sequence number that orders waiters with the same target by arrival.
    arrivals: u64,
    waiters: BTreeMap<(u64, u64), Waker>,
}

impl Watermark {
    /// Creates a watermark that starts at `reached`.
    pub fn new(reached: u64) -> Self {
        let watermark = Self::default();
        watermark.raise_to(reached);
        watermark
    }

    /// Returns the highest offset reached so far.
    #[inline]
    pub fn reached(&self) -> u64 {
        self.0.reached.load(Ordering::Acquire)
    }

    /// Raises the watermark to `to` and wakes the satisfied waiters. A lower or equal value is
    /// ignored, so concurrent callers are safe and the highest value wins.
    pub fn raise_to(&self, to: u64) {
        let mut state = self.state();
        if to <= state.reached {
            return;
        }
        state.reached = to;
        self.0.reached.store(to, Ordering::Release);
        let mut satisfied = std::iter::from_fn(|| {
            state.waiters.first_entry().filter(|first| first.key().0 <= to).map(|it| it.remove())
        });
        // A single waiter is the common case, and needs no allocation.
        let Some(first) = satisfied.next() else { return };
        let others: Vec<Waker> = satisfied.collect();
        drop(state);
        first.wake();
        others.into_iter().for_each(Waker::wake);
    }

    /// Lowers the watermark to `to`, because the log that it measures was truncated. A higher or
    /// equal value is ignored. Waiters keep their targets, even if they were woken but not yet polled.
    pub fn rewind_to(&self, to: u64) {
        let mut state = self.state();
        state.reached = state.reached.min(to);
        self.0.reached.store(state.reached, Ordering::Release);
    }

    /// Fails all current and future waits for unreached offsets with `reason`. Only the first
    /// reason is kept.
    pub fn close(&self, reason: &str) {
        let mut state = self.state();
        state.closed.get_or_insert_with(|| Closed { reason: reason.into() });
        let waiters = std::mem::take(&mut state.waiters);
        drop(state);
        waiters.into_values().for_each(Waker::wake);
    }

    /// Returns the reason for closing, or `None` if the watermark is open.
    pub fn closed(&self) -> Option<Closed> {
        self.state().closed.clone()
    }

    /// Waits until the watermark has reached `target`.
    ///
    /// # Errors
    /// The future returns [`Closed`] if the watermark is closed below `target`.
    pub fn wait(&self, target: u64) -> Wait {
        Wait { watermark: self.clone(), target, ticket: None }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }
}

/// The future returned by [`Watermark::wait`]. Cancel safe: dropping it unregisters the waiter.
pub struct Wait {
    watermark: Watermark,
    target: u64,
    /// This waiter's arrival number, assigned when it first registers.
    ticket: Option<u64>,
}

impl Future for Wait {
    type Output = Result<(), Closed>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { watermark, target, ticket } = &mut *self;
        if ticket.is_none() && watermark.reached() >= *target {
            return Poll::Ready(Ok(()));
        }
        let mut state = watermark.state();
        if state.reached >= *target {
            // The raise has already unregistered this waiter.
            *ticket = None;
            return Poll::Ready(Ok(()));
        }
        if let Some(closed) = &state.closed {
            return Poll::Ready(Err(closed.clone()));
        }
        let ticket = *ticket.get_or_insert_with(|| {
            state.arrivals += 1;
            state.arrivals
        });
        // Most polls repeat a registration, and `clone_from` then changes no reference count.
        let waiter = state.waiters.entry((*target, ticket));
        waiter
            .and_modify(|it| it.clone_from(context.waker()))
            .or_insert_with(|| context.waker().clone());
        Poll::Pending
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            self.watermark.state().waiters.remove(&(self.target, ticket));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;
    use std::task::Wake;

    use super::*;

    struct Order(usize, Arc<Mutex<Vec<usize>>>);

    impl Wake for Order {
        fn wake(self: Arc<Self>) {
            self.1.lock().push(self.0);
        }
    }

    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn waits_wake_by_target_then_by_arrival() {
        let (watermark, woken) = (Watermark::default(), Arc::new(Mutex::new(Vec::new())));
        let mut waits: Vec<_> = [30, 10, 30, 20].map(|target| watermark.wait(target)).into();
        for (number, wait) in waits.iter_mut().enumerate() {
            let waker = Waker::from(Arc::new(Order(number, woken.clone())));
            let mut context = Context::from_waker(&waker);
            assert!(Pin::new(wait).poll(&mut context).is_pending());
        }
        watermark.raise_to(20);
        assert_eq!(*woken.lock(), [1, 3]);
        watermark.raise_to(u64::MAX);
        assert_eq!(*woken.lock(), [1, 3, 0, 2]);
    }

    #[test]
    fn closing_fails_only_what_was_not_reached() {
        let watermark = Watermark::new(5);
        watermark.close("sync failed");
        watermark.close("a later reason");
        let waker = Waker::from(Arc::new(Count(AtomicUsize::new(0))));
        let mut context = Context::from_waker(&waker);
        assert_eq!(Pin::new(&mut watermark.wait(5)).poll(&mut context), Poll::Ready(Ok(())));
        let Poll::Ready(Err(closed)) = Pin::new(&mut watermark.wait(6)).poll(&mut context) else {
            panic!("a wait beyond a closed watermark succeeded");
        };
        assert_eq!(&*closed.reason, "sync failed");
    }

    #[test]
    fn a_dropped_wait_is_unregistered() {
        let watermark = Watermark::default();
        let count = Arc::new(Count(AtomicUsize::new(0)));
        let waker = Waker::from(count.clone());
        let mut wait = watermark.wait(1);
        assert!(Pin::new(&mut wait).poll(&mut Context::from_waker(&waker)).is_pending());
        drop(wait);
        watermark.raise_to(1);
        assert_eq!(count.0.load(Ordering::Relaxed), 0);
    }
}
