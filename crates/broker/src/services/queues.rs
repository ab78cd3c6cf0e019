//! Finds queues and messages, and waits until acknowledged messages are visible.

use std::time::Duration;

use bytes::Bytes;
use message::PhysicalOffset;
use protocol::ResponseCode;
use runtime::sync::{Either, race};
use store::{QueueHandle, Store};

use crate::base::Refusal;
use crate::commit::ack;
use crate::log::Replica;

/// Maximum time that a request waits for the recovered or acknowledged messages of a queue to become
/// visible.
pub(crate) const CATCH_UP_WAIT_MAX: Duration = Duration::from_secs(2);

pub(crate) fn find_queue(store: &Store, topic: &str, queue_id: i32) -> Option<QueueHandle> {
    store.find_queue(topic, u32::try_from(queue_id).ok()?)
}

/// Returns the queue once all of its recovered and acknowledged messages are visible.
pub(crate) async fn find_current(
    replica: &Replica,
    topic: &str,
    queue_id: i32,
) -> Result<Option<QueueHandle>, Refusal> {
    let queue = find_recovered_within(replica, topic, queue_id, CATCH_UP_WAIT_MAX).await?;
    if let Some(queue) = &queue {
        await_acknowledged(replica, queue).await?;
    }
    Ok(queue)
}

/// Waits until the queue's acknowledged messages are visible. A send is acknowledged before it is
/// dispatched, so a client can know an offset beyond the visible end of the queue.
pub(crate) async fn await_acknowledged(
    replica: &Replica,
    queue: &QueueHandle,
) -> Result<(), Refusal> {
    let appended = queue.appended_end().0;
    if queue.max_offset().0 >= appended {
        return Ok(());
    }
    // The queue's last messages may never be acknowledged. The store's progress excludes them.
    let acknowledged = ack::wait_until_published(&replica.store);
    let visible = race(queue.dispatched().wait(appended), acknowledged);
    if let Ok(Either::Left(Ok(())) | Either::Right(Ok(()))) =
        replica.clock.timeout(CATCH_UP_WAIT_MAX, visible).await
    {
        return Ok(());
    }
    let remark = format!("the latest messages of {queue:?} are not visible yet; try again");
    Err(Refusal::new(ResponseCode::SYSTEM_BUSY, remark))
}

/// Returns the queue once all of its recovered messages are visible, waiting for at most `wait_max`.
/// Until then its end is unknown and must not be reported.
pub(crate) async fn find_recovered_within(
    replica: &Replica,
    topic: &str,
    queue_id: i32,
    wait_max: Duration,
) -> Result<Option<QueueHandle>, Refusal> {
    let Some(queue) = find_queue(&replica.store, topic, queue_id) else { return Ok(None) };
    if !queue.is_caught_up() {
        let waited = replica.clock.timeout(wait_max, queue.caught_up()).await;
        if !matches!(waited, Ok(Ok(()))) && !queue.is_caught_up() {
            return Err(still_recovering(&queue));
        }
    }
    Ok(Some(queue))
}

/// Returns the offset of the queue's oldest message, unless another replica may have older ones.
pub(crate) fn first_offset(replica: &Replica, queue: &QueueHandle) -> Result<u64, Refusal> {
    replica.history().check_manifest(queue)?;
    let first = replica.history().first_offset(queue);
    if first > 0 && replica.store.is_trimmed() {
        let remark =
            "this replica lacks unreleased segments; try again, or see `hotfire cluster check`";
        return Err(Refusal::new(ResponseCode::SYSTEM_BUSY, remark));
    }
    Ok(first)
}

/// Returns an offset before which all messages of the queue are known to be deleted.
pub(crate) fn deleted_before(replica: &Replica, queue: &QueueHandle) -> u64 {
    first_offset(replica, queue).unwrap_or(0)
}

/// Adds the cause to the error of a failed read if the read waits for another replica.
pub(crate) fn explain_failed_read(store: &Store, mut refusal: Refusal) -> Refusal {
    if store.awaits_repair(0..u64::MAX) {
        refusal.remark +=
            ": a corrupt range awaits a repair; start or remove the unreachable voters";
    } else if store.is_trimmed() {
        refusal.remark += ": this replica lacks unreleased segments; see `hotfire cluster check`";
    }
    refusal
}

/// Returns the error for a queue that is still being recovered.
pub(crate) fn still_recovering(queue: &QueueHandle) -> Refusal {
    let remark = format!("the broker is still recovering {queue:?} after a restart; try again");
    Refusal::new(ResponseCode::SYSTEM_BUSY, remark)
}

/// Returns the distance in bytes from a record to the end of the log.
pub(crate) fn bytes_behind(store: &Store, offset: PhysicalOffset) -> u64 {
    store.appended().reached().saturating_sub(offset.0)
}

/// Returns the record at `offset` if it is visible to consumers, so that guessing an offset cannot
/// expose a message early.
pub(crate) async fn visible_message(
    replica: &Replica,
    offset: PhysicalOffset,
) -> Result<Option<Bytes>, Refusal> {
    let (store, found) = (&replica.store, replica.history().message_at(offset).await?);
    let visible = |record: &Bytes| ack::is_reached(offset.0 + record.len() as u64, store.visible());
    Ok(found.filter(visible))
}
