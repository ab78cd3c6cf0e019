//! The events after which a waiting request may find a message.

use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use runtime::Monotonic;
use runtime::sync::{Stop, Wait};
use store::QueueHandle;

use crate::services::pop::leases::{Leases, Mode};

/// The events that one attempt to find messages has collected.
#[derive(Default)]
pub(crate) struct Wakeups {
    /// The queues whose new messages the request may lease, each with the next offset to read.
    pub(super) ends: Vec<(QueueHandle, u64)>,
    /// The signal for a new message in an idle queue. Only a request's own topic has one.
    pub(super) idle_queues: Option<Arc<Stop>>,
    /// The time of the next redelivery.
    pub(crate) at: Option<Monotonic>,
}

impl Wakeups {
    /// Adds the events of one queue.
    pub(super) fn watch(&mut self, queue: QueueHandle, leases: &Leases, mode: Mode<'_>) {
        if leases.is_blocked(mode) {
            return;
        }
        self.wake_at(leases.next_redelivery(mode));
        if leases.capacity(mode) > 0 {
            self.ends.push((queue, leases.state().next));
        }
    }

    /// Adds the events of a retry topic.
    pub(super) fn merge(&mut self, other: Self) {
        runtime::sim_assert!(
            other.idle_queues.is_none(),
            "a request lost the signal of its idle queues"
        );
        self.wake_at(other.at);
        self.ends.extend(other.ends);
    }

    /// Adds a time.
    pub(super) fn wake_at(&mut self, at: Option<Monotonic>) {
        self.at = self.at.into_iter().chain(at).min();
    }

    /// Waits until one of the queues has a new message. Returns false if a queue is closed.
    pub(crate) async fn arrival(&self) -> bool {
        let mut waits: Vec<Wait> =
            self.ends.iter().map(|(queue, end)| queue.dispatched().wait(end + 1)).collect();
        let in_ready_queue = std::future::poll_fn(|context| {
            for wait in &mut waits {
                if let Poll::Ready(arrived) = Pin::new(wait).poll(context) {
                    return Poll::Ready(arrived.is_ok());
                }
            }
            Poll::Pending
        });
        let Some(in_idle_queue) = &self.idle_queues else { return in_ready_queue.await };
        tokio::select! {
            biased;
            is_open = in_ready_queue => is_open,
            () = in_idle_queue.stopped() => true,
        }
    }
}
