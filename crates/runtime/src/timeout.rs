//! Limits the time that a future may take.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use pin_project_lite::pin_project;

use crate::Boxed;
use crate::clock::{Clock, Monotonic};

/// The error returned when a timeout expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Elapsed;

impl std::fmt::Display for Elapsed {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str("the deadline passed")
    }
}

impl std::error::Error for Elapsed {}

impl Clock {
    /// Returns the output of `future`, unless `duration` passes first.
    ///
    /// # Errors
    /// Returns [`Elapsed`] and drops the future if the timeout expires.
    pub fn timeout<F: Future>(
        &self,
        duration: Duration,
        future: F,
    ) -> impl Future<Output = Result<F::Output, Elapsed>> {
        Timeout::Running { clock: self, limit: Limit::After(duration), future }
    }

    /// Returns the output of `future`, unless the monotonic clock reaches `deadline` first.
    ///
    /// # Errors
    /// Returns [`Elapsed`] and drops the future if the deadline passes.
    pub fn timeout_at<F: Future>(
        &self,
        deadline: Monotonic,
        future: F,
    ) -> impl Future<Output = Result<F::Output, Elapsed>> {
        Timeout::Running { clock: self, limit: Limit::At(deadline), future }
    }
}

/// The time limit of a future. It needs a timer only once that future has to wait.
enum Limit {
    /// The limit starts with the first poll.
    After(Duration),
    At(Monotonic),
    Timer(Boxed<'static, ()>),
}

impl Limit {
    fn start(&mut self, clock: &Clock) {
        if let Self::After(duration) = self {
            *self = Self::At(clock.monotonic() + *duration);
        }
    }

    fn has_passed(&mut self, clock: &Clock, context: &mut Context<'_>) -> bool {
        if let Self::At(deadline) = self {
            *self = Self::Timer(clock.sleep_until(*deadline));
        }
        let Self::Timer(timer) = self else { unreachable!("the limit has started") };
        timer.as_mut().poll(context).is_ready()
    }
}

pin_project! {
    /// Nested `async fn`s would store and copy the future several times.
    #[project = Projected]
    enum Timeout<'a, F> {
        Running { clock: &'a Clock, limit: Limit, #[pin] future: F },
        Done,
    }
}

impl<F: Future> Future for Timeout<'_, F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Projected::Running { clock, limit, future } = self.as_mut().project() else {
            panic!("a timeout was polled after it had finished");
        };
        limit.start(clock);
        let output = match future.poll(context) {
            Poll::Ready(output) => Ok(output),
            Poll::Pending if limit.has_passed(clock, context) => Err(Elapsed),
            Poll::Pending => return Poll::Pending,
        };
        self.set(Self::Done);
        Poll::Ready(output)
    }
}
