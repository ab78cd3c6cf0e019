//! Records which of a group's idle queues have received messages, and wakes the requests whose
//! filters may match them.
//!
//! Each idle queue has one wait on its watermark, which outlives the requests. The waker of that wait
//! runs in the store's dispatch task, so it performs no I/O.
//!
//! *Invariant:* a filter only postpones a wakeup. The next pop visits the queue in any case.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Wake, Waker};

use message::QueueOffset;
use runtime::sync::{Mutex, Stop, Wait};
use store::QueueHandle;

use crate::services::subscription::{Filter, TagFilter};

/// The number of rejected messages after which a request wakes to skip them.
const REJECTED_MAX: u16 = 256;

/// The new messages of one group in one topic.
#[derive(Default)]
pub(super) struct Arrivals(Mutex<Watched>);

#[derive(Default)]
struct Watched {
    /// The queues that have received messages since the last [`Arrivals::take`].
    arrived: BTreeSet<u32>,
    /// The offset of each queue's next message, and the wait for that message.
    waits: BTreeMap<u32, (u64, Wait)>,
    listeners: Vec<Listener>,
}

/// The requests that have one filter.
struct Listener {
    filter: Filter,
    signal: Weak<Stop>,
    rejected: u16,
}

/// The waker for the message at offset `next` of a queue.
struct QueueWaker {
    arrivals: Weak<Arrivals>,
    queue: QueueHandle,
    next: u64,
}

impl Arrivals {
    /// Returns the queues with new messages, and a signal for later messages that `filter` may match.
    pub(super) fn take(&self, filter: &Filter) -> (BTreeSet<u32>, Arc<Stop>) {
        let Watched { arrived, listeners, .. } = &mut *self.0.lock();
        listeners.retain(|listener| listener.signal.strong_count() > 0);
        let known = listeners.iter().find(|listener| listener.filter == *filter);
        let signal = known.and_then(|listener| listener.signal.upgrade()).unwrap_or_else(|| {
            let signal = Arc::new(Stop::new());
            let filter = filter.clone();
            listeners.push(Listener { filter, signal: Arc::downgrade(&signal), rejected: 0 });
            signal
        });
        (std::mem::take(arrived), signal)
    }

    /// Watches for the message at offset `next`. Returns false if it exists or the queue is closed.
    pub(super) fn watch(self: &Arc<Self>, queue: &QueueHandle, next: u64) -> bool {
        self.register(&mut self.0.lock(), queue, next)
    }

    fn register(self: &Arc<Self>, watched: &mut Watched, queue: &QueueHandle, next: u64) -> bool {
        if watched.waits.get(&queue.queue_id()).is_some_and(|(awaited, _)| *awaited == next) {
            return true;
        }
        let waker = QueueWaker { arrivals: Arc::downgrade(self), queue: queue.clone(), next };
        let waker = Waker::from(Arc::new(waker));
        let mut wait = queue.dispatched().wait(next + 1);
        let is_pending = Pin::new(&mut wait).poll(&mut Context::from_waker(&waker)).is_pending();
        if is_pending {
            watched.waits.insert(queue.queue_id(), (next, wait));
        }
        is_pending
    }

    /// Records that a queue has messages from offset `from`, or that it is closed.
    fn record(self: &Arc<Self>, queue: &QueueHandle, mut from: u64) {
        let watched = &mut *self.0.lock();
        watched.arrived.insert(queue.queue_id());
        watched.waits.remove(&queue.queue_id());
        loop {
            let end = queue.max_offset().0;
            watched.notify(queue, from, end.saturating_sub(from));
            // The remaining requests still wait for the queue's next message.
            if watched.listeners.is_empty() || self.register(watched, queue, end) {
                return;
            }
            from = end;
        }
    }
}

impl Watched {
    /// Signals and removes the listeners, except those that reject `count` messages from offset `from`.
    fn notify(&mut self, queue: &QueueHandle, from: u64, count: u64) {
        let count = count.min(REJECTED_MAX.into()) as u16;
        let codes = LazyCell::new(|| queue.buffered_tags_codes(QueueOffset(from), count));
        self.listeners.retain_mut(|Listener { filter, signal, rejected }| {
            let Some(signal) = signal.upgrade() else { return false };
            *rejected += count;
            let rejects_all = count > 0
                && *rejected < REJECTED_MAX
                && matches!(filter, Filter::Tags(TagFilter::Tags { .. }) | Filter::Any(_))
                && codes
                    .as_ref()
                    .is_some_and(|codes| !codes.iter().any(|code| filter.matches_code(*code)));
            if !rejects_all {
                signal.stop();
            }
            runtime::sometimes!("broker: a waiting pop slept through another tag", rejects_all);
            rejects_all
        });
    }
}

impl Wake for QueueWaker {
    fn wake(self: Arc<Self>) {
        if let Some(arrivals) = self.arrivals.upgrade() {
            arrivals.record(&self.queue, self.next);
        }
    }
}
