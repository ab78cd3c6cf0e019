//! Signals that a message may have become available earlier than its watchers expect.

use std::collections::BTreeMap;
use std::sync::Arc;

use runtime::sync::Mutex;
use tokio::sync::Notify;

/// The signals of one group in one topic, by queue ID. `None` is the signal of the requests that
/// read all queues.
#[derive(Default)]
pub(crate) struct Freed(Mutex<BTreeMap<Option<u32>, Arc<Notify>>>);

impl Freed {
    /// Returns the signal for a request. A negative ID selects all queues.
    pub(super) fn of(&self, queue_id: i32) -> Arc<Notify> {
        let key = u32::try_from(queue_id).ok();
        let mut signals = self.0.lock();
        if let Some(signal) = signals.get(&key) {
            return signal.clone();
        }
        // The client chooses the ID, so unused signals must not accumulate.
        signals.retain(|_, signal| Arc::strong_count(signal) > 1);
        signals.entry(key).or_default().clone()
    }

    /// Wakes the watchers that read this queue.
    pub(super) fn notify_queue(&self, queue_id: u32) {
        let signals = self.0.lock();
        for signal in [None, Some(queue_id)].iter().filter_map(|key| signals.get(key)) {
            signal.notify_waiters();
        }
    }

    /// Wakes the watchers of all queues.
    pub(super) fn notify_all(&self) {
        self.0.lock().values().for_each(|signal| signal.notify_waiters());
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    #[test]
    fn queue_wakes_its_own_watchers_and_those_of_the_whole_topic() {
        let freed = Freed::default();
        let signals = [-1, 0, 1].map(|queue_id| freed.of(queue_id));
        let woken_by = |notify: &dyn Fn()| {
            let waits = signals.each_ref().map(|signal| signal.notified());
            notify();
            waits.map(|wait| pin!(wait).enable())
        };
        assert_eq!(woken_by(&|| freed.notify_queue(1)), [true, false, true]);
        assert_eq!(woken_by(&|| freed.notify_all()), [true; 3]);
    }

    #[test]
    fn unused_signals_are_removed() {
        let freed = Freed::default();
        (0..100).for_each(|queue_id| drop(freed.of(queue_id)));
        assert_eq!(freed.0.lock().len(), 1);
    }
}
