//! Races two futures. The left future is always polled first, so the outcome is deterministic.

use std::task::Poll;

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
pub async fn race<A, B>(left: A, right: B) -> Either<A::Output, B::Output>
where
    A: Future,
    B: Future,
{
    let mut left = std::pin::pin!(left);
    let mut right = std::pin::pin!(right);
    std::future::poll_fn(move |context| {
        if let Poll::Ready(output) = left.as_mut().poll(context) {
            return Poll::Ready(Either::Left(output));
        }
        right.as_mut().poll(context).map(Either::Right)
    })
    .await
}
