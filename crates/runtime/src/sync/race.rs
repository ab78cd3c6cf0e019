//! Races two futures. The left future is always polled first, so the outcome is deterministic.

use std::pin::Pin;
use std::task::{Context, Poll};

use pin_project_lite::pin_project;

/// The output of whichever of two futures finished first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Either<A, B> {
    /// The left future finished first, or both were ready.
    Left(A),
    /// The right future finished first.
    Right(B),
}

/// Returns the output of the first future to finish, preferring `left` if both are ready. The other
/// future is dropped.
pub fn race<A, B>(left: A, right: B) -> impl Future<Output = Either<A::Output, B::Output>>
where
    A: Future,
    B: Future,
{
    Race::Running { right, left }
}

pin_project! {
    /// An `async fn` would store both futures twice, so nested races would grow exponentially.
    #[project = Projected]
    enum Race<A, B> {
        Running { #[pin] right: B, #[pin] left: A },
        Done,
    }
}

impl<A: Future, B: Future> Future for Race<A, B> {
    type Output = Either<A::Output, B::Output>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Projected::Running { left, right } = self.as_mut().project() else {
            panic!("a race was polled after it had finished");
        };
        let output = match left.poll(context) {
            Poll::Ready(output) => Either::Left(output),
            Poll::Pending => Either::Right(std::task::ready!(right.poll(context))),
        };
        self.set(Self::Done);
        Poll::Ready(output)
    }
}
