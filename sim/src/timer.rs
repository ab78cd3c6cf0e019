//! True time and cancellable timers.
//!
//! madsim's sleeps round up to a millisecond and cannot be cancelled, so each poll leaves another
//! timer in its heap. This module therefore keeps its own timer queue, and requests a wake-up from
//! madsim only if no earlier wake-up is already scheduled.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::{Arc, MutexGuard};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use madsim::time::TimeHandle;
use runtime::sync::Mutex;

/// A timer with a deadline at or beyond this time never fires.
const NEVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// The true time of a world and its pending timers. Clones share their state.
#[derive(Clone)]
pub(crate) struct Timers(Arc<Shared>);

struct Shared {
    time: TimeHandle,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The pending timers, ordered by deadline and then by registration order.
    queue: BTreeMap<(Duration, u64), Waker>,
    arrivals: u64,
    /// The times at which madsim will wake the driver task.
    armed: BTreeSet<Duration>,
    driver: Option<Waker>,
}

impl Timers {
    pub(crate) fn new(time: TimeHandle) -> Self {
        Self(Arc::new(Shared { time, state: Mutex::default() }))
    }

    /// Returns the true time since the start of the simulation.
    pub(crate) fn now(&self) -> Duration {
        self.0.time.elapsed()
    }

    /// Returns a timer that fires at `deadline`.
    pub(crate) fn at(&self, deadline: Duration) -> Timer {
        Timer { timers: self.clone(), deadline, ticket: None }
    }

    /// Returns a timer that fires after `duration`.
    pub(crate) fn after(&self, duration: Duration) -> Timer {
        self.at(self.now().saturating_add(duration))
    }

    /// Fires timers as they become due, and never returns. The world runs this as a background
    /// task.
    pub(crate) async fn drive(self) {
        std::future::poll_fn(|context| {
            self.tick(context.waker());
            Poll::<()>::Pending
        })
        .await;
    }

    /// Drops all timers, so that the tasks waiting for them can be freed.
    pub(crate) fn clear(&self) {
        let cleared = std::mem::take(&mut *self.state());
        drop(cleared);
    }

    fn tick(&self, driver: &Waker) {
        let now = self.now();
        let mut state = self.state();
        state.driver = Some(driver.clone());
        while state.armed.first().is_some_and(|at| *at <= now) {
            state.armed.pop_first();
        }
        let mut due = Vec::new();
        while let Some(first) = state.queue.first_entry()
            && first.key().0 <= now
        {
            due.push(first.remove());
        }
        if let Some((&(deadline, _), _)) = state.queue.first_key_value() {
            self.arm(&mut state, deadline);
        }
        drop(state);
        due.into_iter().for_each(Waker::wake);
    }

    /// Ensures that the driver task is woken no later than `deadline`.
    fn arm(&self, state: &mut State, deadline: Duration) {
        let Some(driver) = state.driver.clone() else { return };
        if state.armed.first().is_some_and(|&first| first <= deadline) {
            return;
        }
        let now = self.now();
        let mut sleep = self.0.time.sleep(Duration::ZERO);
        // `reset` uses the exact deadline, whereas `sleep` would round it up.
        let wait = deadline.saturating_sub(now);
        Pin::new(&mut sleep).reset(self.0.time.now_instant() + wait);
        match Pin::new(&mut sleep).poll(&mut Context::from_waker(&driver)) {
            Poll::Ready(()) => driver.wake(),
            Poll::Pending => {
                state.armed.insert(deadline);
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }
}

/// A future that completes at a point in true time. Dropping it cancels the timer.
pub(crate) struct Timer {
    timers: Timers,
    deadline: Duration,
    ticket: Option<u64>,
}

impl Timer {
    /// Returns the time at which the timer fires.
    pub(crate) fn deadline(&self) -> Duration {
        self.deadline
    }
}

impl Future for Timer {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.timers.now() >= self.deadline {
            return Poll::Ready(());
        }
        if self.deadline >= NEVER {
            return Poll::Pending;
        }
        let Self { timers, deadline, ticket } = &mut *self;
        let mut state = timers.state();
        let ticket = *ticket.get_or_insert_with(|| {
            state.arrivals += 1;
            state.arrivals
        });
        match state.queue.get_mut(&(*deadline, ticket)) {
            // The timer is already queued and the driver is armed for it, so only update the waker.
            Some(waker) => waker.clone_from(context.waker()),
            None => {
                state.queue.insert((*deadline, ticket), context.waker().clone());
                timers.arm(&mut state, *deadline);
            }
        }
        Poll::Pending
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            let waker = self.timers.state().queue.remove(&(self.deadline, ticket));
            drop(waker);
        }
    }
}
