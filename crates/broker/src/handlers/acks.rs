//! Requests about popped messages: ACK_MESSAGE (200051), BATCH_ACK_MESSAGE (200151),
//! CHANGE_MESSAGE_INVISIBLETIME (200053), DEAD_LETTER_POPPED (330004) and RENEW_LEASES (330005).

use std::borrow::Cow;

use message::topic;
use protocol::body::{BatchAck, BatchAckMessageRequestBody};
use protocol::header::{
    AckMessageRequestHeader, ChangeInvisibleTimeRequestHeader, ChangeInvisibleTimeResponseHeader,
};
use protocol::{RemotingCommand, ResponseCode};
use state::{Lease, Phase};

use crate::base::{HandlerResult, Refusal, success};
use crate::commit::{Committed, Exemption};
use crate::services::pop::acks::{
    AckOutcome, ReceiptHandle, acknowledge, change_lease, move_to_dead_letters,
};
use crate::services::pop::renewal::{self, is_renewable};
use crate::services::pop::request::{ORDERED, millis};
use crate::services::pop::service::{GroupQueue, Pops};

/// The maximum number of acknowledgements in one change, so that every change fits in a record.
const ACKS_PER_CHANGE: usize = 64;

/// Serves the acknowledgement of one message.
pub(crate) async fn ack(pops: &Pops, request: &RemotingCommand) -> HandlerResult {
    let header: AckMessageRequestHeader = request.header()?;
    let queue = find_queue(pops, &header.topic, &header.consumer_group, header.queue_id)?;
    let offset = stored_offset(pops, &queue, header.offset)?;
    confirm_one(pops, &queue, offset, &ReceiptHandle::read(&header.extra_info)?).await?;
    Ok(success(request).into())
}

/// Acknowledges one message of the `topic` that stores it. Repeating an acknowledgement succeeds.
pub(crate) async fn acknowledge_one(
    pops: &Pops,
    topic: &str,
    group: &str,
    queue_id: i32,
    offset: i64,
    handle: &ReceiptHandle,
) -> Result<(), Refusal> {
    let queue = find_queue(pops, topic, group, queue_id)?;
    confirm_one(pops, &queue, stored_offset(pops, &queue, offset)?, handle).await
}

async fn confirm_one(
    pops: &Pops,
    queue: &GroupQueue<'_>,
    offset: u64,
    handle: &ReceiptHandle,
) -> Result<(), Refusal> {
    let mut outcome = AckOutcome::default();
    acknowledge(pops, queue, handle, &[offset], &mut outcome).await?;
    outcome.confirm(pops).await
}

/// Serves a batch of acknowledgements.
pub(crate) async fn batch_ack(pops: &Pops, request: &RemotingCommand) -> HandlerResult {
    let body = BatchAckMessageRequestBody::decode(&request.body)?;
    acknowledge_batch(pops, &body.acks).await?;
    Ok(success(request).into())
}

/// Acknowledges a batch of messages. Entries for unknown topics or queues are ignored. A stale
/// handle fails the request, but the other acknowledgements take effect.
pub(crate) async fn acknowledge_batch(pops: &Pops, acks: &[BatchAck]) -> Result<(), Refusal> {
    if acks.is_empty() {
        return Err(Refusal::new(
            ResponseCode::NO_MESSAGE,
            "the request contains no acknowledgements",
        ));
    }
    let mut outcome = AckOutcome::default();
    for ack in acks {
        let topic = topic_of(ack);
        let Ok(queue) = find_queue(pops, &topic, &ack.consumer_group, ack.queue_id) else {
            continue;
        };
        let handle =
            ReceiptHandle { popped_ms: ack.pop_time, is_ordered: ack.revive_queue_id == ORDERED };
        let offsets = ack.offsets().filter_map(|offset| u64::try_from(offset).ok());
        let mut offsets = offsets.peekable();
        while offsets.peek().is_some() {
            let chunk: Vec<u64> = offsets.by_ref().take(ACKS_PER_CHANGE).collect();
            acknowledge(pops, &queue, &handle, &chunk, &mut outcome).await?;
        }
    }
    outcome.confirm(pops).await
}

/// Renews the leases that the body lists. The response lists those that can no longer be renewed.
pub(crate) async fn renew(pops: &Pops, request: &RemotingCommand) -> HandlerResult {
    let mut body = BatchAckMessageRequestBody::decode(&request.body)?;
    for entry in &mut body.acks {
        let (topic, group) = (topic_of(entry), &entry.consumer_group);
        let Ok(queue) = find_queue(pops, &topic, group, entry.queue_id) else { continue };
        let mut ended = vec![0; entry.places.0.len()];
        let mut offsets = entry.offsets().filter_map(|at| u64::try_from(at).ok()).peekable();
        while offsets.peek().is_some() {
            let chunk: Vec<u64> = offsets.by_ref().take(ACKS_PER_CHANGE).collect();
            for offset in renewal::renew(pops, &queue, entry.pop_time, &chunk).await? {
                let bit = (offset as i64 - entry.start_offset) as usize;
                ended[bit / 8] |= 1 << (bit % 8);
            }
        }
        drop(offsets);
        entry.places.0 = ended;
    }
    body.acks.retain(|entry| entry.offsets().next().is_some());
    Ok(success(request).with_body(body.encode()).into())
}

/// Returns the topic that stores the messages of a batch entry.
pub(super) fn topic_of(entry: &BatchAck) -> Cow<'_, str> {
    match entry.retry == "1" && !topic::is_retry(&entry.topic) {
        true => topic::pop_retry(&entry.consumer_group, &entry.topic).into(),
        false => entry.topic.as_str().into(),
    }
}

/// Moves a popped message to its group's dead letter topic. Repeating the request succeeds.
pub(crate) async fn dead_letter(pops: &Pops, request: &RemotingCommand) -> HandlerResult {
    let header: AckMessageRequestHeader = request.header()?;
    let queue = find_queue(pops, &header.topic, &header.consumer_group, header.queue_id)?;
    let offset = stored_offset(pops, &queue, header.offset)?;
    let handle = ReceiptHandle::read(&header.extra_info)?;
    move_to_dead_letters(pops, &queue, &handle, offset).await?;
    Ok(success(request).into())
}

/// Extends or shortens the invisible time of a popped message. As in RocketMQ, this replaces the
/// receipt handle, unless the message is ordered or the request keeps the handle.
pub(crate) async fn change_time(pops: &Pops, request: &RemotingCommand) -> HandlerResult {
    let header: ChangeInvisibleTimeRequestHeader = request.header()?;
    let queue = find_queue(pops, &header.topic, &header.consumer_group, header.queue_id)?;
    let offset = stored_offset(pops, &queue, header.offset)?;
    let ReceiptHandle { popped_ms, is_ordered } = ReceiptHandle::read(&header.extra_info)?;
    let invisible_ms = millis(header.invisible_time).as_millis() as u64;
    let is_set = |field| request.ext_fields.get(field) == Some("true");
    let keeps_handle = is_ordered || is_set(ChangeInvisibleTimeRequestHeader::KEEP_HANDLE);
    let is_suspended = is_set(ChangeInvisibleTimeRequestHeader::SUSPEND);
    let if_renewed = is_set(ChangeInvisibleTimeRequestHeader::IF_RENEWED);
    // RocketMQ's remoting consumer changes the time only to request a retry.
    let is_retry = is_suspended || !is_set(ChangeInvisibleTimeRequestHeader::KEEP_HANDLE);
    let mut was_renewed = false;
    let renew = |lease: Lease| {
        if if_renewed && !is_renewable(&lease) {
            return None;
        }
        was_renewed = lease.holder.phase == Phase::Renewed;
        let holder = lease.holder.with_phase(match lease.holder.phase {
            _ if is_retry => Phase::Retry,
            _ if if_renewed => Phase::Renewed,
            Phase::Renewed | Phase::Retry => Phase::Retry,
            _ => Phase::Fixed,
        });
        let since_ms = pops.clock.now_ms();
        let handle_ms = if keeps_handle { popped_ms } else { (since_ms as i64).max(popped_ms + 1) };
        Some(Lease { handle_ms, since_ms, invisible_ms, is_suspended, holder, ..lease })
    };
    let (ticket, lease) = change_lease(pops, &queue, (offset, popped_ms), renew).await?;
    let check = |committed: Committed| {
        if !was_renewed {
            return committed.confirm(pops);
        }
        // A push consumer would repeat a failed retry request forever.
        committed.accept_unreplicated(Exemption::PopLease);
        Ok(())
    };
    if let Err(refusal) = pops.log.wait(ticket).await.and_then(check) {
        // The consumer does not receive the new handle, so its old handle must remain valid.
        let restore = |lease| Some(Lease { handle_ms: popped_ms, ..lease });
        if let Err(cause) = change_lease(pops, &queue, (offset, lease.handle_ms), restore).await {
            tracing::debug!(cause = cause.remark, "failed to restore a receipt handle");
        }
        return Err(refusal);
    }
    runtime::sim_assert!(
        !pops.log.is_leading() || pops.log.is_applied(ticket),
        "a receipt handle was returned before it was committed"
    );
    // Clients compute the deadline as the sum of the pop time and the invisible time.
    let age_ms = (lease.since_ms as i64).saturating_sub(lease.handle_ms).max(0);
    let response = ChangeInvisibleTimeResponseHeader {
        pop_time: lease.handle_ms,
        invisible_time: header.invisible_time.saturating_add(age_ms),
        revive_qid: if is_ordered { ORDERED } else { 0 },
    };
    Ok(success(request).with_header(&response).into())
}

/// Checks that the topic has a readable queue with this ID.
fn find_queue<'a>(
    pops: &Pops,
    topic: &'a str,
    group: &'a str,
    queue_id: i32,
) -> Result<GroupQueue<'a>, Refusal> {
    let count = pops.tables.known_topic(topic)?.read_queue_nums;
    match u32::try_from(queue_id).ok().filter(|id| *id < count) {
        Some(queue_id) => Ok(GroupQueue { topic, group, queue_id }),
        None => {
            let remark = format!(
                "queueId[{queue_id}] is illegal, topic:[{topic}] topicConfig.readQueueNums:[{count}]"
            );
            Err(Refusal::new(ResponseCode::MESSAGE_ILLEGAL, remark))
        }
    }
}

/// Checks that the offset is within the queue's stored range.
fn stored_offset(pops: &Pops, of: &GroupQueue<'_>, offset: i64) -> Result<u64, Refusal> {
    let queue = pops.store.queue(of.topic, of.queue_id);
    let (min, end) = (pops.history().first_offset(&queue), queue.known_end().0);
    u64::try_from(offset).ok().filter(|offset| (min..end).contains(offset)).ok_or_else(|| {
        let (topic, id) = (of.topic, of.queue_id);
        let remark =
            format!("offset is illegal, key:{topic}@{id}, commit:{offset}, store:{min}~{end}");
        Refusal::new(ResponseCode::NO_MESSAGE, remark)
    })
}
