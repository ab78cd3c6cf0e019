//! The leader's service for pending transactions.

use std::sync::{Arc, MutexGuard};

use message::{group, property, topic};
use runtime::Clock;
use runtime::sync::{Mutex, Watermark};
use state::Change;

use crate::base::{BrokerConfig, Refusal};
use crate::commit::{StateLog, Writer};
use crate::log::deref_to_replica;
use crate::services::clients::registry::ClientRegistry;
use crate::services::metadata::Tables;
use crate::services::security::access::Access;
use crate::services::transactions::half_messages::HalfMessages;

/// The ID of the only queue in the half message topic and in the op topic.
pub(crate) const QUEUE: u32 = 0;

/// How long before its segment can expire a half message is moved to `TRANS_CHECK_MAX_TIME_TOPIC`,
/// in ms. The margin is capped at a quarter of the retention time.
const BEFORE_RETENTION_MS: u64 = 3_600_000;

/// Returns the age in ms at which a pending half message is set aside, so that retention does not
/// delete it.
pub(super) fn age_ms_max(service: &Transactions) -> u64 {
    let reserved_ms = service.default_retention().as_millis() as u64;
    let reserved_ms = reserved_ms.max(service.state().retention.held_ms(&[state::Hold::DEFAULT]));
    reserved_ms - BEFORE_RETENTION_MS.min(reserved_ms / 4)
}

/// The maximum number of check counts in one change.
const CHECKS_PER_CHANGE: usize = 64;

/// The transactions of one broker.
pub(crate) struct Transactions {
    pub(super) tables: Arc<Tables>,
    pub(super) writer: Arc<Writer>,
    pub(super) clients: Arc<ClientRegistry>,
    pub(super) access: Option<Arc<Access>>,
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
}

deref_to_replica!(Transactions.tables);

impl Transactions {
    /// Creates the state for a role that has just begun.
    pub(crate) fn new(
        tables: Arc<Tables>,
        writer: Arc<Writer>,
        clients: Arc<ClientRegistry>,
        access: Option<Arc<Access>>,
    ) -> Self {
        let store = &tables.store;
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
            tables,
            writer,
            clients,
            access,
        }
    }

    /// Locks the table of half messages.
    pub(crate) fn half_messages(&self) -> MutexGuard<'_, HalfMessages> {
        self.half_messages.lock()
    }

    /// Returns the number of pending transactions, which is unknown until they have been loaded.
    pub(crate) fn pending_count(&self) -> Option<usize> {
        (self.loaded.reached() > 0).then(|| self.half_messages().len())
    }

    /// Triggers the checks that were waiting for a producer of this group.
    pub(crate) fn producer_connected(&self, group: &str) {
        if self.half_messages().producer_connected(group, monotonic_ms(&self.clock)) {
            self.wake();
        }
    }

    /// Wakes the check task, so that it recomputes its next deadline.
    pub(crate) fn wake(&self) {
        self.changed.raise_to(self.changed.reached() + 1);
    }

    /// Queues the check counts that have changed, and the offsets from which RocketMQ or the next
    /// leader scans for pending transactions. The log is committed up to `committed_to`.
    ///
    /// # Errors
    /// See [`StateLog::queue`].
    pub(crate) fn record_progress(&self, log: &StateLog, committed_to: u64) -> Result<(), Refusal> {
        if self.loaded.reached() == 0 {
            return Ok(());
        }
        let (half, op) = self.half_messages().progress(committed_to);
        runtime::sim_check!(self.half_messages().check_progress(half));
        let mut changed = self.half_messages().checks();
        for (queue_offset, recorded) in log.state().checks.iter() {
            if *changed.entry(*queue_offset).or_insert(0) == *recorded {
                changed.remove(queue_offset);
            }
        }
        let changed: Vec<(u64, u32)> = changed.into_iter().collect();
        for part in changed.chunks(CHECKS_PER_CHANGE) {
            log.queue(Change::TransactionChecks(part.iter().copied().collect()))?;
        }
        // Leave the offset table unchanged on a broker that has never had a transaction.
        let saved = log.machine.offset(topic::TRANS_HALF, group::TRANSACTION, QUEUE as i32);
        if (half, op) != (0, 0) || saved > Some(0) {
            // The half offset comes first, because a crash can separate the two. The op offset
            // must never pass the op record of a half message that is scanned.
            log.commit((topic::TRANS_HALF, group::TRANSACTION, QUEUE as i32), half as i64)?;
            log.commit((topic::TRANS_OP_HALF, group::TRANSACTION, QUEUE as i32), op as i64)?;
        }
        Ok(())
    }
}

/// Returns the monotonic time in ms by which checks are scheduled. With the wall clock, setting the
/// time back by an hour would suspend the checks for that hour.
pub(crate) fn monotonic_ms(clock: &Clock) -> u64 {
    clock.monotonic().0.as_millis() as u64
}

/// Returns the time in ms between storing a half message and its first transaction check.
pub(crate) fn immunity_ms(config: &BrokerConfig, properties: &[u8]) -> u64 {
    immunity_ms_of(config, property::find(properties, property::CHECK_IMMUNITY_TIME_IN_SECONDS))
}

/// Like [`immunity_ms`], given the value of the property.
pub(crate) fn immunity_ms_of(config: &BrokerConfig, requested: Option<&[u8]>) -> u64 {
    let requested =
        requested.and_then(|text| std::str::from_utf8(text).ok()?.trim().parse::<u64>().ok());
    requested.map_or(config.first_check_ms(), |seconds| seconds.saturating_mul(1_000))
}
