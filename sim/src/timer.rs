//! True time and cancellable timers.
//!
//! madsim's sleeps round up to a millisecond and cannot be cancelled, so each poll leaves another
//! timer in its heap. This module therefore keeps its own timer queue, and requests a wake-up from
//! madsim only if no earlier wake-up is already scheduled.
//!
//! Most timers are device latencies, which are short and rarely cancelled. They bypass the queue
//! and its driver task. Cancelling such a timer leaves a spurious wake-up.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, MutexGuard};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use madsim::time::{Sleep, TimeHandle};
use runtime::sync::Mutex;

/// A timer with a deadline at or beyond this time never fires.
const NEVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);
/// A timer that is due within this time bypasses the queue.
const SHORT: Duration = Duration::from_millis(2);

/// The true time of a world and its pending timers. Clones share their state.
#[derive(Clone)]
pub(crate) struct Timers(Arc<Shared>);

struct Shared {
    time: TimeHandle,
    /// Each poll of this sleep schedules one wake-up.
    sleep: Mutex<Sleep>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The pending timers, by [`sort_key`].
    queue: BTreeMap<u128, Waker>,
    arrivals: u64,
    /// The times at which madsim will wake the driver task, latest first.
    armed: Vec<Duration>,
    driver: Option<Waker>,
}

/// Returns a number that orders timers by deadline and then by registration.
fn sort_key(deadline: Duration, ticket: u64) -> u128 {
    deadline.as_nanos() << 64 | u128::from(ticket)
}

impl Timers {
    pub(crate) fn new(time: TimeHandle) -> Self {
        let sleep = Mutex::new(time.sleep(Duration::ZERO));
        Self(Arc::new(Shared { time, sleep, state: Mutex::default() }))
    }

    /// Returns the true time since the start of the simulation.
    #[inline]
    pub(crate) fn now(&self) -> Duration {
        crate::running::now().unwrap_or_else(|| self.0.time.elapsed())
    }

    /// Returns a timer that fires at `deadline`.
    pub(crate) fn at(&self, deadline: Duration) -> Timer {
        Timer { timers: self.clone(), deadline, ticket: None, waker: None }
    }

    /// Returns a timer that fires after `duration`.
    pub(crate) fn after(&self, duration: Duration) -> Timer {
        self.at(self.now().saturating_add(duration))
    }

    /// Wakes `waker` after `delay`. The wake-up cannot be cancelled.
    pub(crate) fn wake_after(&self, delay: Duration, waker: &Waker) {
        let mut sleep = self.0.sleep.lock();
        // `reset` uses the exact deadline, whereas `sleep` would round it up.
        Pin::new(&mut *sleep).reset(self.0.time.now_instant() + delay);
        if Pin::new(&mut *sleep).poll(&mut Context::from_waker(waker)).is_ready() {
            waker.wake_by_ref();
        }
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
        state.driver.get_or_insert_with(|| driver.clone());
        while state.armed.pop_if(|at| *at <= now).is_some() {}
        let mut due = Vec::new();
        while let Some(first) = state.queue.first_entry()
            && *first.key() <= sort_key(now, u64::MAX)
        {
            due.push(first.remove());
        }
        if let Some((&key, _)) = state.queue.first_key_value() {
            self.arm(&mut state, Duration::from_nanos((key >> 64) as u64));
        }
        drop(state);
        due.into_iter().for_each(Waker::wake);
    }

    /// Ensures that the driver task is woken no later than `deadline`.
    fn arm(&self, state: &mut State, deadline: Duration) {
        if let Some(driver) = &state.driver
            && state.armed.last().is_none_or(|&next| deadline < next)
        {
            self.wake_after(deadline.saturating_sub(self.now()), driver);
            state.armed.push(deadline);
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
    /// The registration number, if the timer is in the queue.
    ticket: Option<u64>,
    /// The waker that is registered for the deadline.
    waker: Option<Waker>,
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
        let Self { timers, deadline, ticket, waker } = &mut *self;
        let remaining = deadline.saturating_sub(timers.now());
        if remaining.is_zero() {
            return Poll::Ready(());
        }
        if *deadline >= NEVER || waker.as_ref().is_some_and(|it| it.will_wake(context.waker())) {
            return Poll::Pending;
        }
        let waker = waker.insert(context.waker().clone());
        if remaining <= SHORT && ticket.is_none() {
            timers.wake_after(remaining, waker);
            return Poll::Pending;
        }
        let mut state = timers.state();
        let ticket = *ticket.get_or_insert_with(|| {
            state.arrivals += 1;
            state.arrivals
        });
        state.queue.insert(sort_key(*deadline, ticket), waker.clone());
        timers.arm(&mut state, *deadline);
        Poll::Pending
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            let waker = self.timers.state().queue.remove(&sort_key(self.deadline, ticket));
            drop(waker);
        }
    }
}
