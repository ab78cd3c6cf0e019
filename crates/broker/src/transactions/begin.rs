//! Stores half messages and registers them as pending transactions.

use bytes::Bytes;
use message::record::View;
use message::{PhysicalOffset, TransactionType, property, topic};
use protocol::ResponseCode;
use store::{QueueHandle, Store};

use crate::metadata::tables::Tables;
use crate::metadata::topics;
use crate::properties;
use crate::response::Refusal;
use crate::send::admission;
use crate::send::put::{self, Put, Stored};
use crate::send::request::SendRequest;
use crate::transactions::context::TransactionContext;
use crate::transactions::half_messages::HalfMessage;
use crate::transactions::resolve::HALF_MESSAGE_PROPERTIES;
use crate::transactions::state::{QUEUE, immunity_ms, monotonic_ms};

/// Stores a half message.
///
/// # Errors
/// Returns an error if transactions are disabled or if [`put::put`] fails.
pub(crate) async fn store_half(
    cx: &TransactionContext<'_>,
    send: &SendRequest<'_>,
    mut properties: Vec<u8>,
    no_wait: bool,
) -> Result<Stored, Refusal> {
    if cx.config.reject_transactions {
        let remark = "this broker takes no transactional messages (rejectTransactionMessage)";
        return Err(Refusal::new(ResponseCode::NO_PERMISSION, remark));
    }
    properties::set(&mut properties, property::REAL_TOPIC, send.queue.topic());
    properties::set(&mut properties, property::REAL_QID, &send.queue.queue_id().to_string());
    if property::find(&properties, property::PGROUP).is_none() {
        // Transaction checks are sent to this producer group.
        properties::set(&mut properties, property::PGROUP, &send.header.producer_group);
    }
    admission::check_size(cx.config, send.body.len(), properties.len())?;
    let immunity_ms = immunity_ms(cx.config, &properties);
    let queue = system_queue(cx.store, cx.tables, topic::TRANS_HALF).await?;
    let message = send.put(send.header.flag, send.body, &properties);
    let sys_flag = message.sys_flag.with_transaction(TransactionType::None);
    let message = Put { queue: &queue, sys_flag, ..message };
    let known = |locations: &[store::Appended]| {
        register_half(cx, &locations[0], immunity_ms);
    };
    let stored = put::put_then(&cx.writer, &[message], no_wait, known).await?;
    cx.transactions.wake();
    Ok(stored)
}

/// Registers a half message that was just stored. Call it under the append lock. Returns true if
/// its check is now the earliest, in which case the caller must wake the check task.
pub(crate) fn register_half(
    cx: &TransactionContext<'_>,
    location: &store::Appended,
    immunity_ms: u64,
) -> bool {
    // Add 1 ms, because both clocks truncate to whole milliseconds.
    let check_ms = monotonic_ms(cx.clock).saturating_add(immunity_ms).saturating_add(1);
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
    let queue = system_queue(cx.store, cx.tables, topic::TRANS_HALF).await?;
    let message = Put {
        queue: &queue,
        flag: view.flag,
        sys_flag: view.sys_flag.with_transaction(TransactionType::None),
        born_timestamp: view.born_timestamp,
        born_host: view.born_host,
        store_host: view.store_host,
        reconsume_times: view.reconsume_times,
        prepared_transaction_offset: PhysicalOffset(0),
        body: view.body,
        body_crc: view.body_crc,
        properties: &properties,
    };
    // Check immediately, because an operator resumes a transaction once its producer knows the
    // outcome.
    let known = |locations: &[store::Appended]| {
        let half = HalfMessage::new(locations[0].physical.0, monotonic_ms(cx.clock));
        cx.transactions.half_messages().append(locations[0].queue_offset.0, half);
    };
    put::put_and_wait(&cx.writer, &[message], known).await?;
    cx.transactions.wake();
    Ok(())
}
