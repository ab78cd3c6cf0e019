//! What a broker knows about its undecided transactions: see [`crate::transactions`].

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Mutex, MutexGuard, PoisonError};

use message::{group, property, topic};
use runtime::Clock;
use runtime::sync::Watermark;
use store::Store;

use crate::config::BrokerConfig;
use crate::halves::Halves;
use crate::offsets::Offsets;

/// The queue of the half topic, and that of the op topic.
pub(crate) const QUEUE: u32 = 0;

/// By the queue offset of a half message, how often producers were asked about it.
pub(crate) type Checks = BTreeMap<u64, u32>;

/// The transactions of one broker.
pub(crate) struct Transactions {
    halves: Mutex<Halves>,
    /// Half messages with a lower queue offset were there before the start: they are known once
    /// `loaded` is 1.
    pub(crate) found_to: u64,
    /// The end of the op records from before the start.
    pub(crate) ops_found_to: u64,
    /// The end of the log at startup, including records that a master recovered from a slave.
    pub(crate) log_end_at_startup: u64,
    pub(crate) loaded: Watermark,
    /// Rises when a check may be due earlier than all before it.
    pub(crate) changed: Watermark,
    /// How often producers were asked before the start, by queue offset.
    pub(crate) asked_before: Checks,
    /// The same, as it was last written.
    written: Mutex<Checks>,
    /// How often it was.
    pub(crate) writes: AtomicU64,
}

impl Transactions {
    /// The transactions of a store that has just been opened.
    pub(crate) fn new(store: &Store, asked_before: Checks) -> Self {
        let end = |topic| store.find_queue(topic, QUEUE).map_or(0, |queue| queue.known_end().0);
        let (found_to, ops_found_to) = (end(topic::TRANS_HALF), end(topic::TRANS_OP_HALF));
        Self {
            halves: Mutex::new(Halves::new(found_to, ops_found_to)),
            found_to,
            ops_found_to,
            log_end_at_startup: store.appended().reached(),
            loaded: Watermark::default(),
            changed: Watermark::default(),
            written: Mutex::new(asked_before.clone()),
            writes: AtomicU64::new(0),
            asked_before,
        }
    }

    /// The half messages.
    pub(crate) fn halves(&self) -> MutexGuard<'_, Halves> {
        self.halves.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How often producers were asked, as it was last written.
    pub(crate) fn written(&self) -> MutexGuard<'_, Checks> {
        self.written.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A producer of the group is connected.
    pub(crate) fn producer_came(&self, group: &str, now_ms: u64) {
        if self.halves().producer_came(group, now_ms) {
            self.wake();
        }
    }

    /// Lets the checks look again when the next is due.
    pub(crate) fn wake(&self) {
        self.changed.raise_to(self.changed.reached() + 1);
    }

    /// Sets the progress by which RocketMQ and the next start find what is undecided, given how much
    /// of the log is durable.
    pub(crate) fn note_progress(&self, durable_to: u64, offsets: &mut Offsets) {
        if self.loaded.reached() == 0 {
            return;
        }
        // Op records from before the startup are not tracked individually, and may not be durable yet.
        if durable_to < self.log_end_at_startup {
            return;
        }
        let (half, op) = self.halves().progress(durable_to);
        // A broker without transactions leaves the table as it is.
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

/// The time by which checks are due, in ms: it begins with the process and never jumps. A wall clock that
/// is set back by an hour would keep producers from being asked for that hour.
pub(crate) fn steady_ms(clock: &Clock) -> u64 {
    clock.monotonic().0.as_millis() as u64
}

/// How long after its store time a producer is first asked about a half message, in ms.
pub(crate) fn immunity_ms(config: &BrokerConfig, properties: &[u8]) -> u64 {
    let asked = property::find(properties, property::CHECK_IMMUNITY_TIME_IN_SECONDS);
    let asked = asked.and_then(|text| std::str::from_utf8(text).ok()?.trim().parse::<u64>().ok());
    asked.map_or(config.transaction_timeout_ms, |seconds| seconds.saturating_mul(1_000))
}
