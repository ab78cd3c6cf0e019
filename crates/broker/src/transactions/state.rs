//! The shared state of a broker's pending transactions. See [`crate::transactions`] for an
//! overview.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Mutex, MutexGuard, PoisonError};

use message::{group, property, topic};
use runtime::Clock;
use runtime::sync::Watermark;
use store::Store;

use crate::config::BrokerConfig;
use crate::consume::offsets::Offsets;
use crate::transactions::half_messages::HalfMessages;

/// The ID of the only queue in the half message topic and in the op topic.
pub(crate) const QUEUE: u32 = 0;

/// The number of transaction checks of each half message, by queue offset.
pub(crate) type Checks = BTreeMap<u64, u32>;

/// The transactions of one broker.
pub(crate) struct Transactions {
    half_messages: Mutex<HalfMessages>,
    /// The end of the half message queue at startup. Earlier half messages are known only once
    /// `loaded` is 1.
    pub(crate) half_end_at_startup: u64,
    /// The end of the op queue at startup.
    pub(crate) op_end_at_startup: u64,
    /// The end of the log at startup, including records that a master recovered from a slave.
    pub(crate) log_end_at_startup: u64,
    pub(crate) loaded: Watermark,
    /// Advances to wake the check task when a check may be due earlier than planned.
    pub(crate) changed: Watermark,
    /// The check counts that were loaded at startup.
    pub(crate) checks_at_startup: Checks,
    /// The check counts as they were last persisted.
    written: Mutex<Checks>,
    /// The number of times that the check counts were persisted.
    pub(crate) writes: AtomicU64,
}

impl Transactions {
    /// Creates the state for a store that has just been opened.
    pub(crate) fn new(store: &Store, checks_at_startup: Checks) -> Self {
        let end = |topic| store.find_queue(topic, QUEUE).map_or(0, |queue| queue.known_end().0);
        let (half_end_at_startup, op_end_at_startup) =
            (end(topic::TRANS_HALF), end(topic::TRANS_OP_HALF));
        Self {
            half_messages: Mutex::new(HalfMessages::new(half_end_at_startup, op_end_at_startup)),
            half_end_at_startup,
            op_end_at_startup,
            log_end_at_startup: store.appended().reached(),
            loaded: Watermark::default(),
            changed: Watermark::default(),
            written: Mutex::new(checks_at_startup.clone()),
            writes: AtomicU64::new(0),
            checks_at_startup,
        }
    }

    /// Locks the table of half messages.
    pub(crate) fn half_messages(&self) -> MutexGuard<'_, HalfMessages> {
        self.half_messages.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the check counts as they were last persisted.
    pub(crate) fn written(&self) -> MutexGuard<'_, Checks> {
        self.written.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Triggers the checks that were waiting for a producer of this group.
    pub(crate) fn producer_connected(&self, group: &str, now_ms: u64) {
        if self.half_messages().producer_connected(group, now_ms) {
            self.wake();
        }
    }

    /// Wakes the check task, so that it recomputes its next deadline.
    pub(crate) fn wake(&self) {
        self.changed.raise_to(self.changed.reached() + 1);
    }

    /// Commits the offsets from which RocketMQ or the next startup scans for pending transactions,
    /// given that the log is durable up to `durable_to`.
    pub(crate) fn note_progress(&self, durable_to: u64, offsets: &mut Offsets) {
        if self.loaded.reached() == 0 {
            return;
        }
        // Op records from before the startup are not tracked individually, and may not be durable
        // yet.
        if durable_to < self.log_end_at_startup {
            return;
        }
        let (half, op) = self.half_messages().progress(durable_to);
        // Leave the offset table unchanged on a broker that has never had a transaction.
        if (half, op) == (0, 0) {
            return;
        }
        offsets.commit(topic::TRANS_HALF, group::TRANSACTION, QUEUE as i32, half as i64);
        offsets.commit(topic::TRANS_OP_HALF, group::TRANSACTION, QUEUE as i32, op as i64);
    }
}

/// Resets the transaction progress, so that the next master scans all half messages and op records.
pub(crate) fn rewind_progress(offsets: &mut Offsets) {
    for topic in [topic::TRANS_HALF, topic::TRANS_OP_HALF] {
        if offsets.get(topic, group::TRANSACTION, QUEUE as i32).is_some() {
            offsets.commit(topic, group::TRANSACTION, QUEUE as i32, 0);
        }
    }
}

/// Returns the monotonic time in ms by which checks are scheduled. With the wall clock, setting the
/// time back by an hour would suspend the checks for that hour.
pub(crate) fn monotonic_ms(clock: &Clock) -> u64 {
    clock.monotonic().0.as_millis() as u64
}

/// Returns the time in ms between storing a half message and its first transaction check.
pub(crate) fn immunity_ms(config: &BrokerConfig, properties: &[u8]) -> u64 {
    let asked = property::find(properties, property::CHECK_IMMUNITY_TIME_IN_SECONDS);
    let asked = asked.and_then(|text| std::str::from_utf8(text).ok()?.trim().parse::<u64>().ok());
    asked.map_or(config.transaction_timeout_ms, |seconds| seconds.saturating_mul(1_000))
}
