//! Half messages on their way in.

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

/// Stores a message whose producer has not decided yet whether it is sent.
///
/// # Errors
/// As [`put::put`]; or the broker takes no transactions.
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
        // Its group is asked what became of it.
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

/// Remembers a half message that was just stored. Call it under the append lock. Whether its check
/// is the next one, so that the checks have to be woken.
pub(crate) fn begun(state: &State, place: &store::Appended, immunity_ms: u64) -> bool {
    // One more: both clocks leave out what is less than a millisecond.
    let check_ms = steady_ms(&state.clock).saturating_add(immunity_ms).saturating_add(1);
    let half = Half::new(place.physical.0, check_ms);
    let mut halves = state.transactions.halves();
    let is_next = halves.next_check_ms().is_none_or(|next_ms| check_ms < next_ms);
    halves.append(place.queue_offset.0, half);
    is_next
}

/// The queue of one of the topics of transactions, which is made when it is first needed.
pub(super) async fn own_queue(state: &State, name: &str) -> Result<QueueHandle, Refusal> {
    state.tables.topic_or(name, |_| Some(topics::plain(name, 1, 6))).await?;
    Ok(state.store.queue(name, QUEUE))
}

/// Stores a half message again that was set aside.
///
/// # Errors
/// As [`put::put`].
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
    // Whoever asks for it has a producer that knows by now.
    let known = |places: &[store::Appended]| {
        let half = Half::new(places[0].physical.0, steady_ms(&state.clock));
        state.transactions.halves().append(places[0].queue_offset.0, half);
    };
    put::put_kept(state, &[message], known).await?;
    state.transactions.wake();
    Ok(())
}
