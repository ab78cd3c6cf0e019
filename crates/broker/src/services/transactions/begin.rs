//! Stores half messages and registers them as pending transactions.

use bytes::Bytes;
use message::record::View;
use message::topic;
use state::topics;
use store::{Append, QueueHandle};

use crate::base::{Refusal, properties};
use crate::commit::ack;
use crate::commit::append::{self, Stored, copy_of};
use crate::services::transactions::half_messages::HalfMessage;
use crate::services::transactions::resolve::HALF_MESSAGE_PROPERTIES;
use crate::services::transactions::service::{QUEUE, Transactions, age_ms_max, monotonic_ms};

/// Stores a prepared half message and schedules its first check after `immunity_ms`.
///
/// # Errors
/// See [`append::send`].
pub(crate) async fn store_half(
    service: &Transactions,
    half: &[Append<'_>],
    immunity_ms: u64,
    no_wait: bool,
) -> Result<Stored, Refusal> {
    let known = |locations: &[store::Appended]| {
        // The message is pending even if its send fails later, for example in an election.
        if register_half(service, &locations[0], immunity_ms) {
            service.wake();
        }
    };
    append::send(&service.writer, half, None, no_wait, known).await
}

/// Registers a half message that was just stored. Call it under the append lock. Returns true if
/// its check is now the earliest, in which case the caller must wake the check task.
pub(crate) fn register_half(
    service: &Transactions,
    location: &store::Appended,
    immunity_ms: u64,
) -> bool {
    // Add 1 ms, because both clocks truncate to whole milliseconds.
    let wait_ms = immunity_ms.min(age_ms_max(service));
    let check_ms = monotonic_ms(&service.clock).saturating_add(wait_ms).saturating_add(1);
    let half = HalfMessage::new(location.physical.0, check_ms);
    let mut half_messages = service.half_messages();
    let is_next = half_messages.next_check_ms().is_none_or(|next_ms| check_ms < next_ms);
    half_messages.append(location.queue_offset.0, half);
    is_next
}

/// Returns the queue of a transaction system topic, creating the topic on first use.
pub(crate) async fn system_queue(
    service: &Transactions,
    name: &str,
) -> Result<QueueHandle, Refusal> {
    service.tables.topic_or(name, |_| Some(topics::plain(name, 1, 6))).await?;
    Ok(service.store.queue(name, QUEUE))
}

/// Stores a message from `TRANS_CHECK_MAX_TIME_TOPIC` as a new half message.
///
/// # Errors
/// Returns an error if the message was not stored, its outcome is unknown, or no slave has it.
pub(crate) async fn resume(service: &Transactions, record: &Bytes) -> Result<(), Refusal> {
    let Ok(view) = View::parse(record) else { return Ok(()) };
    ack::require_slave(service, "resumes no transaction")?;
    let mut properties = view.properties.to_vec();
    properties::remove(&mut properties, &HALF_MESSAGE_PROPERTIES);
    let queue = system_queue(service, topic::TRANS_HALF).await?;
    let mut queue_offset = 0;
    let known = |locations: &[store::Appended]| {
        queue_offset = locations[0].queue_offset.0;
        register_half(service, &locations[0], service.config().first_check_ms());
        service.wake();
    };
    let written =
        append::write(&service.writer, &[copy_of(&view, &queue, &[&properties])], known).await?;
    let committed = written.wait(service).await?;
    // Check immediately, because an operator resumes a transaction once its producer knows the
    // outcome.
    service.half_messages().postpone(queue_offset, monotonic_ms(&service.clock));
    service.wake();
    committed.confirm(service)
}
