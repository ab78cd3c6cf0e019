//! Keeps expensive client work from delaying the other tasks of a node, such as replication.
//!
//! tokio counts polls, not time. A worker checks its timers and sockets only after about a hundred
//! polls, and a woken task then waits for all tasks in the queue. That takes seconds if each poll
//! encrypts megabytes. On an overloaded worker, paced tasks therefore wait in a queue of their own,
//! and only a few of them run between two checks. A worker with short polls is never overloaded.

use std::cell::Cell;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::ready;
use std::time::{Duration, Instant};

use runtime::Boxed;
use tokio::sync::Semaphore;

/// The mean duration of a poll that needs no pacing. It is far above the cost of pacing a poll.
const POLL_ALLOWANCE: Duration = Duration::from_millis(1);
/// A worker is overloaded while its polls exceed their allowance by this total.
const EXCESS_MAX: Duration = Duration::from_millis(100);
/// With a second admitted task, an idle worker finds a task to steal.
const ADMITTED_PER_WORKER: usize = 2;
/// After this many short polls without a gap, a worker times only one poll in `SAMPLE_INTERVAL`.
/// An untimed long poll appears as a gap, which ends the sampling.
const SAMPLING_STREAK: u64 = 64;
const SAMPLE_INTERVAL: u64 = 8;

thread_local! {
    static LOAD: Cell<Load> = Cell::new(Load::new(Instant::now()));
}

/// The time by which a worker's paced polls exceed their allowance. All other time reduces it.
#[derive(Clone, Copy)]
struct Load {
    excess: Duration,
    at: Instant,
    /// The number of polls since the last excess or gap.
    streak: u64,
}

impl Load {
    fn new(at: Instant) -> Self {
        Self { excess: Duration::ZERO, at, streak: 0 }
    }

    /// Counts the next poll without timing it. Returns `None` if it must be timed.
    fn with_untimed_poll(self) -> Option<Self> {
        let is_timed = self.streak < SAMPLING_STREAK || self.streak.is_multiple_of(SAMPLE_INTERVAL);
        (!is_timed).then_some(Self { streak: self.streak + 1, ..self })
    }

    fn excess_at(self, now: Instant) -> Duration {
        self.excess.saturating_sub(now.saturating_duration_since(self.at))
    }

    fn is_overloaded(self, now: Instant) -> bool {
        self.excess_at(now) > EXCESS_MAX
    }

    fn with_poll(self, start: Instant, end: Instant) -> Self {
        let excess = (self.excess_at(start) + (end - start)).saturating_sub(POLL_ALLOWANCE);
        let continues_streak = excess.is_zero() && end - self.at < POLL_ALLOWANCE;
        let streak = if continues_streak { self.streak + 1 } else { 0 };
        Self { excess: excess.min(2 * EXCESS_MAX), at: end, streak }
    }
}

/// The FIFO queue of the paced tasks that overloaded workers have postponed.
#[derive(Clone)]
pub(crate) struct Pacer(Arc<Semaphore>);

impl Pacer {
    pub(crate) fn new(workers: usize) -> Self {
        Self(Arc::new(Semaphore::new(workers * ADMITTED_PER_WORKER)))
    }

    /// Returns a future that runs `task`, and waits for admission before a poll on an overloaded worker.
    pub(crate) fn pace(self, mut task: Boxed<'static, ()>) -> impl Future<Output = ()> {
        let mut admission: Option<Boxed<'static, ()>> = None;
        poll_fn(move |context| {
            if admission.is_none()
                && let Some(load) = LOAD.get().with_untimed_poll()
            {
                LOAD.set(load);
                return task.as_mut().poll(context);
            }
            let start = Instant::now();
            if admission.is_none() && LOAD.get().is_overloaded(start) {
                admission = Some(Box::pin(self.clone().admit()));
            }
            if let Some(waiting) = &mut admission {
                ready!(waiting.as_mut().poll(context));
                admission = None;
            }
            let polled = task.as_mut().poll(context);
            LOAD.set(LOAD.get().with_poll(start, Instant::now()));
            polled
        })
    }

    async fn admit(self) {
        // The semaphore is never closed.
        let _permit = self.0.acquire().await;
        if LOAD.get().is_overloaded(Instant::now()) {
            // tokio resumes the task after the worker has checked its timers and sockets.
            tokio::task::yield_now().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs consecutive polls of the given durations. Returns the load and the number of timed polls.
    fn run_polls(durations_us: impl Iterator<Item = u64>) -> (Load, usize) {
        let mut now = Instant::now();
        let mut load = Load::new(now);
        let mut timed = 0;
        for duration_us in durations_us {
            let start = now;
            now += Duration::from_micros(duration_us);
            let untimed = load.with_untimed_poll();
            timed += usize::from(untimed.is_none());
            load = untimed.unwrap_or_else(|| load.with_poll(start, now));
        }
        (load, timed)
    }

    #[test]
    fn short_polls_are_sampled_until_a_long_poll_occurs() {
        for short_count in 1_000..1_008 {
            let short = std::iter::repeat_n(10, short_count);
            let (_, timed) = run_polls(short.clone());
            assert!(timed < short_count / 5, "{timed}");
            let (load, _) = run_polls(short.chain([10, 20_000].repeat(12)));
            assert!(load.is_overloaded(load.at), "after {short_count} short polls");
        }
    }

    #[test]
    fn only_long_polls_without_gaps_overload_a_worker() {
        for (poll_us, period_us, expected) in
            [(900, 900, false), (5_000, 10_000, false), (5_000, 5_100, true)]
        {
            let origin = Instant::now();
            let mut load = Load::new(origin);
            for number in 0..10_000 {
                let start = origin + Duration::from_micros(number * period_us);
                load = load.with_poll(start, start + Duration::from_micros(poll_us));
            }
            assert_eq!(load.is_overloaded(load.at), expected, "{poll_us} of {period_us}");
            assert!(!load.is_overloaded(load.at + EXCESS_MAX));
        }
    }
}
