//! Queries about a queue's offsets: SEARCH_OFFSET_BY_TIMESTAMP (29), GET_MAX_OFFSET (30),
//! GET_MIN_OFFSET (31) and GET_EARLIEST_MSG_STORETIME (32). An unknown queue is treated as empty.

use std::time::Duration;

use message::PhysicalOffset;
use protocol::header::{
    GetEarliestMsgStoreTimeRequestHeader, GetEarliestMsgStoreTimeResponseHeader,
    GetMaxOffsetRequestHeader, GetMaxOffsetResponseHeader, GetMinOffsetRequestHeader,
    GetMinOffsetResponseHeader, SearchOffsetRequestHeader, SearchOffsetResponseHeader,
};
use protocol::{RemotingCommand, ResponseCode};
use runtime::Clock;
use runtime::sync::{Either, race};
use store::{Boundary, QueueHandle, ReadError, Store};

use crate::response::{HandlerResult, Refusal, success};

/// Maximum time that a request waits for the recovered or acknowledged messages of a queue to become
/// visible.
pub(crate) const CATCH_UP_WAIT_MAX: Duration = Duration::from_secs(2);

fn find(store: &Store, topic: &str, queue_id: i32) -> Option<QueueHandle> {
    store.find_queue(topic, u32::try_from(queue_id).ok()?)
}

/// Returns the queue once all of its recovered and acknowledged messages are visible.
pub(crate) async fn find_current(
    clock: &Clock,
    store: &Store,
    topic: &str,
    queue_id: i32,
) -> Result<Option<QueueHandle>, Refusal> {
    let queue = find_recovered_within(clock, store, topic, queue_id, CATCH_UP_WAIT_MAX).await?;
    if let Some(queue) = &queue {
        await_acknowledged(clock, store, queue).await?;
    }
    Ok(queue)
}

/// Waits until the queue's acknowledged messages are visible. A send is acknowledged before it is
/// dispatched, so a client can know an offset beyond the visible end of the queue.
pub(crate) async fn await_acknowledged(
    clock: &Clock,
    store: &Store,
    queue: &QueueHandle,
) -> Result<(), Refusal> {
    let appended = queue.appended_end().0;
    if queue.max_offset().0 >= appended {
        return Ok(());
    }
    // The queue's last messages may never be acknowledged. The store's progress excludes them, but
    // advances only after the queue entries are written.
    let acknowledged = store.dispatched().wait(store.promised().reached());
    let visible = race(queue.dispatched().wait(appended), acknowledged);
    if let Ok(Either::Left(Ok(())) | Either::Right(Ok(()))) =
        clock.timeout(CATCH_UP_WAIT_MAX, visible).await
    {
        return Ok(());
    }
    let remark = format!("the latest messages of {queue:?} are not visible yet; try again");
    Err(Refusal::new(ResponseCode::SYSTEM_BUSY, remark))
}

/// Returns the queue once all of its recovered messages are visible, waiting for at most `wait_max`.
/// Until then its end is unknown and must not be reported.
pub(crate) async fn find_recovered_within(
    clock: &Clock,
    store: &Store,
    topic: &str,
    queue_id: i32,
    wait_max: Duration,
) -> Result<Option<QueueHandle>, Refusal> {
    let Some(queue) = find(store, topic, queue_id) else { return Ok(None) };
    if !queue.is_caught_up() {
        let waited = clock.timeout(wait_max, queue.caught_up()).await;
        if !matches!(waited, Ok(Ok(()))) && !queue.is_caught_up() {
            return Err(still_recovering(&queue));
        }
    }
    Ok(Some(queue))
}

/// Returns the error for a queue that is still being recovered.
pub(crate) fn still_recovering(queue: &QueueHandle) -> Refusal {
    let remark = format!("the broker is still recovering {queue:?} after a restart; try again");
    Refusal::new(ResponseCode::SYSTEM_BUSY, remark)
}

fn unreadable(error: ReadError) -> Refusal {
    Refusal::new(ResponseCode::SYSTEM_ERROR, error.to_string())
}

/// Returns the offset of the first message stored at or after a time. With the boundary type UPPER,
/// returns the last message stored at or before it.
pub(crate) async fn search(
    clock: &Clock,
    store: &Store,
    request: &RemotingCommand,
) -> HandlerResult {
    let header: SearchOffsetRequestHeader = request.header()?;
    let upper = header.boundary_type.as_deref().is_some_and(|b| b.eq_ignore_ascii_case("UPPER"));
    let boundary = if upper { Boundary::Upper } else { Boundary::Lower };
    let timestamp = u64::try_from(header.timestamp).unwrap_or(0);
    let offset = match find_current(clock, store, &header.topic, header.queue_id).await? {
        Some(queue) => {
            store.search_offset(&queue, timestamp, boundary).await.map_err(unreadable)?.0 as i64
        }
        None => 0,
    };
    Ok(success(request).with_header(&SearchOffsetResponseHeader { offset }).into())
}

/// Returns the offset after the last visible message, once all acknowledged messages are visible.
/// A new group starts at this offset, and must not receive messages that predate it.
pub(crate) async fn max(clock: &Clock, store: &Store, request: &RemotingCommand) -> HandlerResult {
    let header: GetMaxOffsetRequestHeader = request.header()?;
    let queue = find_current(clock, store, &header.topic, header.queue_id).await?;
    let offset = queue.map_or(0, |queue| queue.max_offset().0 as i64);
    Ok(success(request).with_header(&GetMaxOffsetResponseHeader { offset }).into())
}

/// Returns the offset of the oldest retained message.
pub(crate) fn min(store: &Store, request: &RemotingCommand) -> HandlerResult {
    let header: GetMinOffsetRequestHeader = request.header()?;
    let offset =
        find(store, &header.topic, header.queue_id).map_or(0, |queue| queue.min_offset().0 as i64);
    Ok(success(request).with_header(&GetMinOffsetResponseHeader { offset }).into())
}

/// Returns the store time in ms of the oldest retained message, or -1 if there is none.
pub(crate) async fn earliest_time(
    clock: &Clock,
    store: &Store,
    request: &RemotingCommand,
) -> HandlerResult {
    let header: GetEarliestMsgStoreTimeRequestHeader = request.header()?;
    let earliest = match find_current(clock, store, &header.topic, header.queue_id).await? {
        Some(queue) => store.earliest_time(&queue).await.map_err(unreadable)?,
        None => None,
    };
    let timestamp = earliest.map_or(-1, |time| time as i64);
    Ok(success(request).with_header(&GetEarliestMsgStoreTimeResponseHeader { timestamp }).into())
}

/// Returns the distance in bytes from a record to the end of the log.
pub(crate) fn bytes_behind(store: &Store, offset: PhysicalOffset) -> u64 {
    store.appended().reached().saturating_sub(offset.0)
}
