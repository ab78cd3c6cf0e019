//! The shared state of a group consumer and of each queue assigned to it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};

use message::{MessageExt, MessageQueue, QueueOffset};
use runtime::Monotonic;
use runtime::sync::{Mutex, Stop};
use tokio::sync::{Notify, Semaphore};

use super::listener::{ConsumeStatus, Delivery, MessageListener};
use super::local_offsets::LocalOffsets;
use super::observer::{GroupObserver, NoopObserver};
use super::ordered_queue::{Batch, OrderedQueue};
use super::processed_retries::{ProcessedRetries, Source};
use super::progress::{Progress, Taken};
use crate::applications::denial::Denial;
use crate::applications::subscription::{Subscription, TagFilter};
use crate::applications::trace::{self, Call};
use crate::client::Client;
use crate::config::{ConsumeFrom, PushConfig};

/// The state shared by the tasks of one group consumer.
pub(crate) struct Member {
    pub(crate) client: Client,
    pub(crate) config: PushConfig,
    pub(crate) subscriptions: Vec<Subscription>,
    /// The tag filter for each subscribed topic.
    pub(crate) filters: BTreeMap<String, TagFilter>,
    /// The subscription version sent in heartbeats and pulls.
    pub(crate) version: i64,
    pub(crate) listener: Arc<dyn MessageListener>,
    /// Limits concurrency; each listener call takes one permit.
    pub(crate) permits: Arc<Semaphore>,
    /// Triggers a rebalance.
    pub(crate) rebalance: Arc<Notify>,
    /// Receives rebalance, position and commit events.
    pub(crate) observer: Arc<dyn GroupObserver>,
    /// The local offset store of a broadcast consumer. Other consumers store offsets on the
    /// brokers.
    pub(crate) local: Option<LocalOffsets>,
    /// Serializes lock renewals and unlocks. A renewal that arrived after an unlock would block the
    /// queue's next owner for a minute.
    pub(crate) locking: tokio::sync::Mutex<()>,
    /// Set during shutdown, when unfinished messages are left to other consumers instead of being
    /// treated as failed.
    pub(crate) is_leaving: Stop,
    /// The ACL denial that stops this consumer, if any.
    pub(crate) denial: Arc<Denial>,
    pub(crate) processed_retries: ProcessedRetries,
    /// True if the application polls for messages instead of providing a listener.
    pub(crate) is_polled: bool,
    /// Prefetched batches that have not been polled yet.
    polled: Mutex<VecDeque<(Arc<AssignedQueue>, Batch)>>,
    polled_changed: Notify,
    assigned: Mutex<BTreeMap<MessageQueue, Arc<AssignedQueue>>>,
    /// The queues that each topic had when this consumer first fetched its route.
    first_seen: Mutex<BTreeMap<String, Vec<MessageQueue>>>,
}

/// The state of one queue that is assigned to this consumer.
pub(crate) struct AssignedQueue {
    pub(crate) queue: MessageQueue,
    /// Set when the queue is revoked. Pulls and periodic commits then stop, and only the final
    /// commit follows.
    pub(crate) dropped: Stop,
    /// Wakes the pull loop when an in-flight message finishes.
    pub(crate) freed: Notify,
    /// Cancels the current pull after a seek or offset reset.
    pub(crate) moved: Notify,
    /// The times of the last pull response and the last listener call, in milliseconds since the
    /// Unix epoch.
    pub(crate) last_pull: AtomicU64,
    pub(crate) last_consume: AtomicU64,
    /// The last committed offset and the time of that commit. The lock is held during a commit,
    /// because concurrent commits could reach the broker out of order.
    pub(crate) committed: tokio::sync::Mutex<Option<(QueueOffset, Monotonic)>>,
    /// The batch queue and lock state for ordered consumption, or `None` if unordered.
    pub(crate) ordered: Option<OrderedQueue>,
    /// True if polls skip this queue.
    is_paused: AtomicBool,
    /// For a polled consumer, the offset up to which the application has confirmed processing. This
    /// offset is committed instead of the poll position.
    settled: Option<Mutex<Option<QueueOffset>>>,
    /// The pull position and in-flight messages, or `None` until the start offset is known.
    progress: Mutex<Option<Progress>>,
    /// The epoch for the next `Progress` that is created.
    epoch: AtomicU64,
}

impl Member {
    /// Creates the state for a consumer with no assigned queues.
    pub(crate) fn new(
        client: Client,
        config: PushConfig,
        subscriptions: Vec<Subscription>,
        listener: Arc<dyn MessageListener>,
        is_polled: bool,
    ) -> Self {
        let (shared, dir) = (&client.0, &config.offsets_dir);
        let local =
            |()| LocalOffsets::new(shared.disk.clone(), dir, &shared.instance_name, &config.group);
        Self {
            local: config.broadcast.then_some(()).map(local),
            locking: tokio::sync::Mutex::new(()),
            is_leaving: Stop::new(),
            denial: Arc::default(),
            processed_retries: ProcessedRetries::default(),
            is_polled,
            polled: Mutex::default(),
            polled_changed: Notify::new(),
            filters: subscriptions.iter().map(|at| (at.topic.clone(), at.wanted())).collect(),
            version: client.subscription_version(),
            permits: Arc::new(Semaphore::new(config.concurrency_max)),
            observer: config.observer.clone().unwrap_or_else(|| Arc::new(NoopObserver)),
            client,
            config,
            subscriptions,
            listener,
            rebalance: Arc::default(),
            assigned: Mutex::default(),
            first_seen: Mutex::default(),
        }
    }

    /// Records the topic's queues if this is the first time the consumer sees the topic.
    pub(crate) fn record_initial_queues(&self, topic: &str, queues: &[MessageQueue]) {
        let mut seen = self.first_seen.lock();
        if !seen.contains_key(topic) {
            seen.insert(topic.to_owned(), queues.to_vec());
        }
    }

    /// Returns true if the queue was created after this consumer first saw its topic.
    pub(crate) fn is_new(&self, queue: &MessageQueue) -> bool {
        let seen = self.first_seen.lock();
        seen.get(&queue.topic).is_some_and(|queues| !queues.contains(queue))
    }

    /// Returns the number of queues on the broker of `queue` that a new group starts at the end, or
    /// `None` if this consumer would start `queue` elsewhere.
    pub(crate) fn count_at_end(&self, queue: &MessageQueue) -> Option<u32> {
        if self.config.from != ConsumeFrom::Last || message::topic::is_retry(&queue.topic) {
            return None;
        }
        let seen = self.first_seen.lock();
        let initial = seen.get(&queue.topic).filter(|queues| queues.contains(queue))?;
        let on_broker = initial.iter().filter(|other| other.broker_name == queue.broker_name);
        on_broker.map(|other| other.queue_id + 1).max()
    }

    /// Returns the assigned queues, sorted, excluding queues that are being released.
    pub(crate) fn queues(&self) -> Vec<MessageQueue> {
        let owned = self.owned();
        let kept = owned.iter().filter(|assigned| !assigned.dropped.is_stopped());
        kept.map(|assigned| assigned.queue.clone()).collect()
    }

    /// Returns the state of all assigned queues, sorted, including queues that are being released.
    pub(crate) fn owned(&self) -> Vec<Arc<AssignedQueue>> {
        self.assigned().values().cloned().collect()
    }

    /// Adds a queue to the assignment and returns its state.
    pub(crate) fn add_queue(&self, queue: &MessageQueue) -> Arc<AssignedQueue> {
        let assigned = Arc::new(AssignedQueue {
            queue: queue.clone(),
            dropped: Stop::new(),
            freed: Notify::new(),
            moved: Notify::new(),
            last_pull: AtomicU64::new(0),
            last_consume: AtomicU64::new(0),
            committed: tokio::sync::Mutex::new(None),
            ordered: self.config.orderly.then(OrderedQueue::default),
            is_paused: AtomicBool::new(false),
            settled: self.is_polled.then(Mutex::default),
            progress: Mutex::new(None),
            epoch: AtomicU64::new(0),
        });
        self.assigned().insert(queue.clone(), assigned.clone());
        assigned
    }

    /// Removes a queue from the assignment.
    pub(crate) fn remove_queue(&self, queue: &MessageQueue) {
        self.assigned().remove(queue);
    }

    /// Calls the listener with the messages that it has not yet processed.
    pub(crate) async fn call_once(&self, delivery: &Delivery, source: Source) -> ConsumeStatus {
        let remainder = self.processed_retries.remainder(delivery, source);
        let delivery = remainder.as_ref().unwrap_or(delivery);
        if delivery.messages.is_empty() {
            return ConsumeStatus::Success;
        }
        let status = self.call(delivery).await;
        if status == ConsumeStatus::Success {
            self.processed_retries.record(delivery, source);
        }
        status
    }

    /// Calls the listener, and records message traces if tracing is enabled.
    pub(crate) async fn call(&self, delivery: &Delivery) -> ConsumeStatus {
        let shared = &self.client.0;
        let Some(traces) = &shared.traces else {
            return self.listener.consume(delivery).await;
        };
        let (began, began_ms) = (shared.clock.monotonic(), shared.clock.now_ms());
        let call = Call { group: &self.config.group, host: &traces.host, began_ms };
        let (request, messages) = (self.client.unique_id(), &delivery.messages);
        traces.add(trace::consuming(&call, &request, messages));
        let status = self.listener.consume(delivery).await;
        let took = shared.clock.monotonic().since(began);
        let is_done = status == ConsumeStatus::Success;
        traces.add(trace::consumed(&call, &request, messages, took, is_done));
        status
    }

    /// Adds a prefetched batch to the poll buffer.
    pub(crate) fn add_polled(&self, assigned: &Arc<AssignedQueue>, batch: Batch) {
        self.polled().push_back((assigned.clone(), batch));
        self.polled_changed.notify_one();
    }

    /// Wakes a waiting poll so that it rechecks the buffer.
    pub(crate) fn wake_pollers(&self) {
        self.polled_changed.notify_one();
    }

    /// Waits for the next prefetched batch from a queue that is not paused.
    pub(crate) async fn next_polled(&self) -> Delivery {
        loop {
            if let Some(delivery) = self.take_polled() {
                // Wake the next waiting poll, because the buffer may contain more batches.
                self.polled_changed.notify_one();
                return delivery;
            }
            self.polled_changed.notified().await;
        }
    }

    fn take_polled(&self) -> Option<Delivery> {
        let mut polled = self.polled();
        loop {
            let at = polled.iter().position(|(at, _)| !at.is_paused.load(Ordering::Relaxed))?;
            let (assigned, Batch { mut taken, mut messages }) = polled.remove(at)?;
            assigned.retain_in_flight(&mut taken, &mut messages);
            if taken.is_empty() || assigned.dropped.is_stopped() {
                continue;
            }
            // Advance the poll position. The offset to commit is tracked separately in `settled`.
            assigned.finish(&taken);
            let failures = messages.iter().map(|message| message.reconsume_times).max();
            let (queue, failures) = (assigned.queue.clone(), failures.unwrap_or(0));
            return Some(Delivery { queue, messages, failures });
        }
    }

    fn polled(&self) -> MutexGuard<'_, VecDeque<(Arc<AssignedQueue>, Batch)>> {
        self.polled.lock()
    }

    fn assigned(&self) -> MutexGuard<'_, BTreeMap<MessageQueue, Arc<AssignedQueue>>> {
        self.assigned.lock()
    }
}

impl AssignedQueue {
    /// Initializes the position to `from`, unless an offset reset has already set it. Returns the
    /// resulting position.
    pub(crate) fn begin(&self, from: QueueOffset) -> QueueOffset {
        let next = self.progress().get_or_insert_with(|| self.progress_from(from)).next();
        self.settled().as_mut().map(|settled| settled.get_or_insert(next));
        next
    }

    /// Clears the position and invalidates all in-flight messages.
    pub(crate) fn forget(&self) {
        if let Some(old) = self.progress().take() {
            self.epoch.store(old.epoch() + 1, Ordering::Relaxed);
        }
    }

    fn progress_from(&self, from: QueueOffset) -> Progress {
        Progress::in_epoch(from, self.epoch.load(Ordering::Relaxed))
    }

    /// Returns the highest offset that is safe to commit, or `None` if the start offset is not
    /// known yet.
    pub(crate) fn ceiling(&self) -> Option<QueueOffset> {
        match self.settled() {
            Some(settled) => *settled,
            None => self.with(|progress| progress.ceiling()),
        }
    }

    /// Continues at the offset with which the broker has corrected a pull of `epoch`.
    pub(crate) fn correct(&self, epoch: u64, to: QueueOffset) {
        if self.with_progress_in_epoch(epoch, |progress| progress.restart(to)).is_some()
            && let Some(mut settled) = self.settled()
        {
            *settled = settled.min(Some(to));
        }
    }

    /// Marks all polled messages as processed, so that their offsets can be committed.
    pub(crate) fn settle(&self) {
        if let (Some(at), Some(mut settled)) = (self.with(|it| it.ceiling()), self.settled()) {
            *settled = Some(at);
        }
    }

    /// Sets whether polls skip this queue.
    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.is_paused.store(is_paused, Ordering::Relaxed);
    }

    /// Removes messages that a position change has invalidated from `taken` and `messages`. Those
    /// messages are either pulled again or skipped.
    pub(crate) fn retain_in_flight(&self, taken: &mut Vec<Taken>, messages: &mut Vec<MessageExt>) {
        let held = |taken: &Taken| self.with(|progress| progress.holds(*taken)) == Some(true);
        let mut at = taken.iter().map(held).collect::<Vec<_>>().into_iter();
        messages.retain(|_| at.next() == Some(true));
        taken.retain(held);
    }

    /// Moves the position to `to`, for a seek or an offset reset.
    pub(crate) fn move_to(&self, to: QueueOffset) {
        self.progress().get_or_insert_with(|| self.progress_from(to)).move_to(to);
        if let Some(mut settled) = self.settled() {
            *settled = Some(to);
        }
        self.moved.notify_one();
        self.freed.notify_one();
    }

    /// Runs `look` on the progress. Returns `None` if the start offset is not known yet.
    pub(crate) fn with<T>(&self, look: impl FnOnce(&mut Progress) -> T) -> Option<T> {
        self.progress().as_mut().map(look)
    }

    /// Runs `look` on the progress only if its epoch is still `epoch`. This discards the results of
    /// pulls that were issued before a position change.
    pub(crate) fn with_progress_in_epoch<T>(
        &self,
        epoch: u64,
        look: impl FnOnce(&mut Progress) -> T,
    ) -> Option<T> {
        self.progress().as_mut().filter(|progress| progress.epoch() == epoch).map(look)
    }

    /// Marks messages as processed and wakes the pull loop.
    pub(crate) fn finish(&self, all: &[Taken]) {
        self.with(|progress| {
            for taken in all {
                progress.finish(*taken);
            }
        });
        self.freed.notify_one();
    }

    fn settled(&self) -> Option<MutexGuard<'_, Option<QueueOffset>>> {
        let settled = self.settled.as_ref()?;
        Some(settled.lock())
    }

    fn progress(&self) -> MutexGuard<'_, Option<Progress>> {
        self.progress.lock()
    }
}
