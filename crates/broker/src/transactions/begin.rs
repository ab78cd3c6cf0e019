//! Stores half messages and registers them as pending transactions.

use bytes::Bytes;
use message::record::View;
use message::{PhysicalOffset, TransactionType, property, topic};
use protocol::ResponseCode;
use store::QueueHandle;

use super::decide::CHECKING;
use crate::halves::Half;
use crate::processor::Send;
use crate::put::{self, Put, Stored};
use crate::refusal::Refusal;
use crate::state::State;
use crate::undecided::{QUEUE, immunity_ms, steady_ms};
use crate::{admission, delay, topics};

/// Stores a half message.
///
/// # Errors
/// Returns an error if transactions are disabled or if [`put::put`] fails.
pub(crate) async fn store_half(
    state: &State,
    send: &Send<'_>,
    mut properties: Vec<u8>,
    no_wait: bool,
) -> Result<Stored, Refusal> {
    if state.config.reject_transactions {
        let remark = "this broker takes no transactional messages (rejectTransactionMessage)";
        return Err(Refusal::new(ResponseCode::NO_PERMISSION, remark));
    }
    delay::set(&mut properties, property::REAL_TOPIC, send.queue.topic());
    delay::set(&mut properties, property::REAL_QID, &send.queue.queue_id().to_string());
    if property::find(&properties, property::PGROUP).is_none() {
        // Transaction checks are sent to this producer group.
        delay::set(&mut properties, property::PGROUP, &send.header.producer_group);
    }
    admission::check_size(&state.config, send.body.len(), properties.len())?;
    let immunity_ms = immunity_ms(&state.config, &properties);
    let queue = own_queue(state, topic::TRANS_HALF).await?;
    let message = send.put(send.header.flag, send.body, &properties);
    let sys_flag = message.sys_flag.with_transaction(TransactionType::None);
    let message = Put { queue: &queue, sys_flag, ..message };
    let known = |places: &[store::Appended]| {
        begun(state, &places[0], immunity_ms);
    };
    let stored = put::put_then(state, &[message], no_wait, known).await?;
    state.transactions.wake();
    Ok(stored)
}

/// Registers a half message that was just stored. Call it under the append lock. Returns true if
/// its check is now the earliest, in which case the caller must wake the check task.
pub(crate) fn begun(state: &State, place: &store::Appended, immunity_ms: u64) -> bool {
    // Add 1 ms, because both clocks truncate to whole milliseconds.
    let check_ms = steady_ms(&state.clock).saturating_add(immunity_ms).saturating_add(1);
    let half = Half::new(place.physical.0, check_ms);
    let mut halves = state.transactions.halves();
    let is_next = halves.next_check_ms().is_none_or(|next_ms| check_ms < next_ms);
    halves.append(place.queue_offset.0, half);
    is_next
}

/// Returns the queue of a transaction system topic, creating the topic on first use.
pub(super) async fn own_queue(state: &State, name: &str) -> Result<QueueHandle, Refusal> {
    state.tables.topic_or(name, |_| Some(topics::plain(name, 1, 6))).await?;
    Ok(state.store.queue(name, QUEUE))
}

/// Stores a message from `TRANS_CHECK_MAX_TIME_TOPIC` as a new half message.
///
/// # Errors
/// Returns an error if [`put::put_and_wait`] fails.
pub(crate) async fn resume(state: &State, record: &Bytes) -> Result<(), Refusal> {
    let Ok(view) = View::parse(record) else { return Ok(()) };
    let mut properties = view.properties.to_vec();
    delay::remove(&mut properties, &CHECKING);
    let queue = own_queue(state, topic::TRANS_HALF).await?;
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
    let known = |places: &[store::Appended]| {
        let half = Half::new(places[0].physical.0, steady_ms(&state.clock));
        state.transactions.halves().append(places[0].queue_offset.0, half);
    };
    put::put_kept(state, &[message], known).await?;
    state.transactions.wake();
    Ok(())
}
