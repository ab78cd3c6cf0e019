//! A one-shot flag that any number of tasks can wait for.

use std::pin::Pin;
use std::task::{Poll, Waker};

use super::watermark::Watermark;

/// A stop signal. Once set, it stays set.
#[derive(Clone, Default)]
pub struct Stop(Watermark);

impl Stop {
    /// Creates a flag that is not set.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the flag. Idempotent.
    pub fn stop(&self) {
        self.0.raise_to(1);
    }

    /// Returns true if the flag is set.
    #[inline]
    pub fn is_stopped(&self) -> bool {
        self.0.reached() == 1
    }

    /// Waits until the flag is set. Cancel safe.
    pub async fn stopped(&self) {
        let (mut wait, mut registered) = (self.0.wait(1), None::<Waker>);
        std::future::poll_fn(move |context| {
            // A task polls its stop signal at every wake-up, so a repeated poll takes no lock.
            if !self.is_stopped()
                && registered.as_ref().is_some_and(|it| it.will_wake(context.waker()))
            {
                return Poll::Pending;
            }
            registered = Some(context.waker().clone());
            // The wait cannot fail, because this watermark is never closed.
            Pin::new(&mut wait).poll(context).map(drop)
        })
        .await;
    }
}
