//! The leader's service for decommissions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use message::topic;
use protocol::ResponseCode;
use runtime::Monotonic;
use runtime::sync::Mutex;
use state::QueueKey;
use store::QueueHandle;

use super::owner::Owner;
use crate::base::Refusal;
use crate::commit::{StateLog, Writer};
use crate::log::deref_to_replica;
use crate::services::clients::registry::ClientRegistry;
use crate::services::consume::lost_tail::consumed_offset;
use crate::services::metadata::Tables;
use crate::services::queues::first_offset;
use crate::services::send::ordinary::Sends;
use crate::services::transactions::service::Transactions;

/// The groups that have an offset on any broker, by topic.
pub(super) type Consumers = BTreeMap<String, BTreeSet<String>>;

/// The offset of the last pull, by a group's queue and client ID. A new leader starts without
/// entries, so it waits for another pull from every consumer.
type PullOffsets = BTreeMap<(QueueKey, String), i64>;

/// Retires this broker, or receives the messages of a retiring broker.
pub(crate) struct Decommission {
    pub(super) log: Arc<StateLog>,
    pub(super) tables: Arc<Tables>,
    pub(super) writer: Arc<Writer>,
    pub(super) transactions: Arc<Transactions>,
    pub(super) clients: Arc<ClientRegistry>,
    pub(super) pull_offsets: Mutex<PullOffsets>,
    pub(crate) owner: Owner,
    pub(super) leads_since: Monotonic,
    /// Whether this leader began the decommission. If so, its consumers had the route wait to connect.
    pub(super) has_begun_here: AtomicBool,
    /// Serializes the changes of the state.
    pub(super) changing: tokio::sync::Mutex<()>,
}

deref_to_replica!(Decommission.log);

impl Decommission {
    pub(crate) fn new(log: Arc<StateLog>, sends: &Sends, clients: Arc<ClientRegistry>) -> Self {
        let (tables, writer) = (sends.tables.clone(), sends.writer.clone());
        let (transactions, changing) = (sends.transactions.clone(), Default::default());
        Self {
            leads_since: log.clock.monotonic(),
            has_begun_here: AtomicBool::new(false),
            log,
            tables,
            writer,
            transactions,
            clients,
            pull_offsets: Mutex::default(),
            owner: Owner::default(),
            changing,
        }
    }

    /// Waits until the state, the queues and the delay index include everything written so far.
    pub(super) async fn wait_until_current(&self) -> Result<(), Refusal> {
        self.log.catch_up().await?;
        if self.store.is_trimmed() {
            // No count includes the delayed messages and the transactions in those segments.
            return Err(busy(
                "the broker lacks unreleased segments, as `hotfire cluster check` shows",
            ));
        }
        let end = self.store.appended().reached();
        self.store.expedite(end);
        match self.clock.timeout(self.ack_timeout(), self.store.published().wait(end)).await {
            Ok(Ok(())) if self.store.are_delays_loaded() => Ok(()),
            _ => Err(busy("the broker has not indexed its latest messages")),
        }
    }

    /// Returns the offsets of the stored messages after a group's committed offset.
    pub(super) fn unconsumed(
        &self,
        queue: &QueueHandle,
        group: &str,
    ) -> Result<Range<u64>, Refusal> {
        let committed =
            consumed_offset(&self.state(), queue.topic(), group, queue.queue_id() as i32);
        self.stored_from(queue, committed)
    }

    /// Returns the offsets of the stored messages that start at `from`, or at the first message.
    pub(super) fn stored_from(
        &self,
        queue: &QueueHandle,
        from: Option<i64>,
    ) -> Result<Range<u64>, Refusal> {
        let mut start = from.map_or(0, |offset| offset.max(0).unsigned_abs());
        if start < self.history().first_offset(queue) {
            start = first_offset(self, queue)?;
        }
        Ok(start..queue.appended_end().0.max(start))
    }

    /// Returns the queues that belong to an existing topic.
    pub(super) fn queues(&self) -> Vec<QueueHandle> {
        let mut queues = self.store.queues();
        queues.retain(|queue| {
            let config = self.tables.topic(queue.topic());
            config.is_some_and(|it| queue.queue_id() < it.read_queue_nums.max(it.write_queue_nums))
        });
        queues
    }
}

/// Returns true if the topic's messages wait for an operator, so that they must be copied.
pub(super) fn is_copied(topic: &str) -> bool {
    topic::is_dead_letter(topic) || topic == topic::TRANS_CHECK_MAX_TIME
}

/// Returns an error after which the admin client retries.
pub(super) fn busy(cause: &str) -> Refusal {
    Refusal::new(ResponseCode::SYSTEM_BUSY, format!("{cause}; try again"))
}
