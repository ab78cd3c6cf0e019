//! Cooperative yielding for long computations.

use std::future::poll_fn;
use std::task::Poll;

/// Yields once, so that other ready tasks can run. A task that never waits monopolizes its thread,
/// so it should call this between units of work.
pub async fn yield_now() {
    let mut has_waited = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn the_future_is_pending_exactly_once() {
        let mut future = pin!(yield_now());
        let mut context = Context::from_waker(Waker::noop());
        assert!(future.as_mut().poll(&mut context).is_pending());
        assert!(future.as_mut().poll(&mut context).is_ready());
    }
}
