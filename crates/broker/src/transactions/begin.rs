//! Stores half messages and registers them as pending transactions.

use bytes::Bytes;
use message::record::View;
use message::{PhysicalOffset, TransactionType, topic};

use store::{QueueHandle, Store};

use crate::metadata::tables::Tables;
use crate::metadata::topics;
use crate::properties;
use crate::response::Refusal;
use crate::send::put::{self, Put, Stored};
use crate::transactions::context::TransactionContext;
use crate::transactions::half_messages::HalfMessage;
use crate::transactions::resolve::HALF_MESSAGE_PROPERTIES;
use crate::transactions::state::{QUEUE, age_ms_max, monotonic_ms};

/// Returns the half message queue, creating its topic on first use.
pub(crate) async fn half_queue(cx: &TransactionContext<'_>) -> Result<QueueHandle, Refusal> {
    system_queue(cx.store, cx.tables, topic::TRANS_HALF).await
}

/// Stores a prepared half message and schedules its first check after `immunity_ms`.
///
/// # Errors
/// See [`put::put`].
pub(crate) async fn store_half(
    cx: &TransactionContext<'_>,
    half: &[Put<'_>],
    immunity_ms: u64,
    no_wait: bool,
) -> Result<Stored, Refusal> {
    let known = |locations: &[store::Appended]| {
        // The message is pending even if its send fails later, for example in an election.
        if register_half(cx, &locations[0], immunity_ms) {
            cx.transactions.wake();
        }
    };
    put::put_then(&cx.writer, half, no_wait, known).await
}

/// Registers a half message that was just stored. Call it under the append lock. Returns true if
/// its check is now the earliest, in which case the caller must wake the check task.
pub(crate) fn register_half(
    cx: &TransactionContext<'_>,
    location: &store::Appended,
    immunity_ms: u64,
) -> bool {
    // Add 1 ms, because both clocks truncate to whole milliseconds.
    let wait_ms = immunity_ms.min(age_ms_max(cx.config));
    let check_ms = monotonic_ms(cx.clock).saturating_add(wait_ms).saturating_add(1);
    let half = HalfMessage::new(location.physical.0, check_ms);
    let mut half_messages = cx.transactions.half_messages();
    let is_next = half_messages.next_check_ms().is_none_or(|next_ms| check_ms < next_ms);
    half_messages.append(location.queue_offset.0, half);
    is_next
}

/// Returns the queue of a transaction system topic, creating the topic on first use.
pub(super) async fn system_queue(
    store: &Store,
    tables: &Tables,
    name: &str,
) -> Result<QueueHandle, Refusal> {
    tables.topic_or(name, |_| Some(topics::plain(name, 1, 6))).await?;
    Ok(store.queue(name, QUEUE))
}

/// Stores a message from `TRANS_CHECK_MAX_TIME_TOPIC` as a new half message.
///
/// # Errors
/// Returns an error if [`put::put_and_wait`] fails.
pub(crate) async fn resume(cx: &TransactionContext<'_>, record: &Bytes) -> Result<(), Refusal> {
    let Ok(view) = View::parse(record) else { return Ok(()) };
    let mut properties = view.properties.to_vec();
    properties::remove(&mut properties, &HALF_MESSAGE_PROPERTIES);
    let queue = half_queue(cx).await?;
    let message = Put {
        queue: &queue,
        flag: view.flag,
        sys_flag: view.sys_flag.with_transaction(TransactionType::None),
        born_timestamp: view.born_timestamp,
        born_host: view.born_host,
        store_host: view.store_host,
        reconsume_times: view.reconsume_times,
        prepared_transaction_offset: PhysicalOffset(0),
        fingerprint: None,
        body: view.body,
        body_crc: view.body_crc,
        properties: &properties,
    };
    let mut queue_offset = 0;
    let known = |locations: &[store::Appended]| {
        queue_offset = locations[0].queue_offset.0;
        register_half(cx, &locations[0], cx.config.transaction_timeout_ms);
        cx.transactions.wake();
    };
    put::put_and_wait(&cx.writer, &[message], known).await?;
    // Check immediately, because an operator resumes a transaction once its producer knows the
    // outcome.
    cx.transactions.half_messages().postpone(queue_offset, monotonic_ms(cx.clock));
    cx.transactions.wake();
    Ok(())
}
