//! The pending batches and lock state of a queue that is consumed in order.

use std::collections::VecDeque;
use std::sync::MutexGuard;

use message::MessageExt;
use runtime::sync::Mutex;
use runtime::{Clock, Monotonic};
use tokio::sync::Notify;

use super::progress::Taken;

/// The messages for one listener call.
pub(crate) struct Batch {
    pub(crate) taken: Vec<Taken>,
    pub(crate) messages: Vec<MessageExt>,
}

/// A FIFO of batches awaiting delivery, and the expiry time of the queue's broker lock.
#[derive(Default)]
pub(crate) struct OrderedQueue {
    waiting: Mutex<VecDeque<Batch>>,
    arrived: Notify,
    /// Held during a listener call. Other tasks acquire it to wait for the call to finish.
    pub(crate) calling: tokio::sync::Mutex<()>,
    /// The time until which the broker lock is known to be valid, or `None` if it is not held.
    locked_until: Mutex<Option<Monotonic>>,
    lost: Notify,
}

impl OrderedQueue {
    /// Appends a batch.
    pub(crate) fn push(&self, batch: Batch) {
        self.waiting().push_back(batch);
        self.arrived.notify_one();
    }

    /// Removes and returns the oldest batch, waiting if there is none.
    pub(crate) async fn next(&self) -> Batch {
        loop {
            let batch = self.waiting().pop_front();
            match batch {
                Some(batch) => return batch,
                None => self.arrived.notified().await,
            }
        }
    }

    /// Discards all pending batches.
    pub(crate) fn clear(&self) {
        self.waiting().clear();
    }

    /// Records the time until which the broker lock is valid. `None` means that the lock was
    /// refused.
    pub(crate) fn lock_until(&self, until: Option<Monotonic>) {
        *self.locked_until() = until;
        if until.is_none() {
            self.lost.notify_one();
        }
    }

    /// Returns true if the broker lock is still valid at `now`.
    pub(crate) fn is_locked(&self, now: Monotonic) -> bool {
        self.locked_until().is_some_and(|until| now < until)
    }

    /// Wakes [`OrderedQueue::lost`] after the caller has found that the lock expired.
    pub(crate) fn report_lost(&self) {
        self.lost.notify_one();
    }

    /// Waits until the lock is lost. Expiry is detected only when another task reports it.
    pub(crate) async fn lost(&self, clock: &Clock) {
        while self.is_locked(clock.monotonic()) {
            self.lost.notified().await;
        }
    }

    fn waiting(&self) -> MutexGuard<'_, VecDeque<Batch>> {
        self.waiting.lock()
    }

    fn locked_until(&self) -> MutexGuard<'_, Option<Monotonic>> {
        self.locked_until.lock()
    }
}
