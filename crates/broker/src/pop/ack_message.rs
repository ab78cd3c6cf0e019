//! Requests about popped messages: ACK_MESSAGE (200051), BATCH_ACK_MESSAGE (200151),
//! CHANGE_MESSAGE_INVISIBLETIME (200053), POLLING_INFO (200055) and DEAD_LETTER_POPPED (330004).
//!
//! A successful acknowledgement or visibility change is as durable as an acknowledged message.

use message::topic;
use protocol::body::{BatchAck, BatchAckMessageRequestBody};
use protocol::header::{
    AckMessageRequestHeader, ChangeInvisibleTimeRequestHeader, ChangeInvisibleTimeResponseHeader,
    PollingInfoRequestHeader, PollingInfoResponseHeader,
};
use protocol::{RemotingCommand, ResponseCode};

use crate::consume::progress::known_topic;
use crate::pop::context::{GroupQueue, PopContext};
use crate::pop::delivery::store_dead_letter;
use crate::pop::leases::{Handle, Mode};
use crate::pop::request::{ORDERED, millis};
use crate::pop::state::{Lease, Update};
use crate::replicated::log::Ticket;
use crate::response::{HandlerResult, Refusal, success};

/// The maximum number of acknowledgements in one change, so that every change fits in a record.
const ACKS_PER_CHANGE: usize = 64;

/// Acknowledges one message. Repeating an acknowledgement succeeds.
pub(crate) async fn ack(cx: &PopContext<'_>, request: &RemotingCommand) -> HandlerResult {
    let header: AckMessageRequestHeader = request.header()?;
    let queue = find_queue(cx, &header.topic, &header.consumer_group, header.queue_id)?;
    let offset = stored_offset(cx, &queue, header.offset)?;
    let handle = ReceiptHandle::read(&header.extra_info)?;
    cx.log.wait_until_ready().await?;
    let mut outcome = Outcome::default();
    acknowledge(cx, &queue, &handle, &[offset], &mut outcome).await?;
    outcome.confirm(cx).await?;
    Ok(success(request).into())
}

/// Acknowledges a batch of messages. Entries for unknown topics or queues are ignored. A stale
/// handle fails the request, but the other acknowledgements take effect.
pub(crate) async fn batch_ack(cx: &PopContext<'_>, request: &RemotingCommand) -> HandlerResult {
    let body = BatchAckMessageRequestBody::decode(&request.body)?;
    if body.acks.is_empty() {
        return Err(Refusal::new(
            ResponseCode::NO_MESSAGE,
            "the request contains no acknowledgements",
        ));
    }
    cx.log.wait_until_ready().await?;
    let mut outcome = Outcome::default();
    for ack in &body.acks {
        let BatchAck { topic, consumer_group, queue_id, .. } = ack;
        let is_retry = ack.retry == "1" && !topic::is_retry(topic);
        let retry_topic = is_retry.then(|| topic::pop_retry(consumer_group, topic));
        let topic = retry_topic.as_ref().unwrap_or(topic);
        let Ok(queue) = find_queue(cx, topic, consumer_group, *queue_id) else { continue };
        let handle =
            ReceiptHandle { popped_ms: ack.pop_time, is_ordered: ack.revive_queue_id == ORDERED };
        let offsets = ack.offsets().filter_map(|offset| u64::try_from(offset).ok());
        let mut offsets = offsets.peekable();
        while offsets.peek().is_some() {
            let chunk: Vec<u64> = offsets.by_ref().take(ACKS_PER_CHANGE).collect();
            acknowledge(cx, &queue, &handle, &chunk, &mut outcome).await?;
        }
    }
    outcome.confirm(cx).await?;
    Ok(success(request).into())
}

/// Moves a popped message to its group's dead letter topic. Repeating the request succeeds.
pub(crate) async fn dead_letter(cx: &PopContext<'_>, request: &RemotingCommand) -> HandlerResult {
    let header: AckMessageRequestHeader = request.header()?;
    let queue = find_queue(cx, &header.topic, &header.consumer_group, header.queue_id)?;
    let offset = stored_offset(cx, &queue, header.offset)?;
    let handle = ReceiptHandle::read(&header.extra_info)?;
    cx.log.wait_until_ready().await?;
    let ticket = {
        let group_leases = cx.group_leases(queue.topic, queue.group);
        let mut all = group_leases.queues.lock().await;
        let leases = queue.load(cx, &mut all).ok_or_else(stale_handle)?;
        match leases.check(offset, handle.popped_ms) {
            // The dead letter precedes the update in the log, so no crash can lose the message.
            Handle::Valid(lease) => store_dead_letter(cx, &queue, (offset, lease)).await?,
            Handle::Done => {}
            Handle::Stale => return Err(stale_handle()),
        }
        let update = Update { remove: vec![offset], ..leases.new_update() };
        queue.update(cx, leases, update)?
    };
    wake(cx, &queue);
    wait_until_durable(cx, ticket).await?;
    Ok(success(request).into())
}

/// The result of a request's acknowledgements.
#[derive(Default)]
struct Outcome {
    /// The last change that the response must wait for.
    ticket: Option<Ticket>,
    has_stale_handle: bool,
}

impl Outcome {
    /// Waits until the acknowledgements are durable. Fails if a handle was stale.
    async fn confirm(self, cx: &PopContext<'_>) -> Result<(), Refusal> {
        if let Some(ticket) = self.ticket {
            wait_until_durable(cx, ticket).await?;
        }
        runtime::sim_assert!(
            !cx.log.is_leading() || self.ticket.is_none_or(|it| cx.log.is_applied(it)),
            "an acknowledgement was confirmed before it was committed"
        );
        if self.has_stale_handle { Err(stale_handle()) } else { Ok(()) }
    }
}

/// Acknowledges the messages at `offsets`, and adds the result to `outcome`.
async fn acknowledge(
    cx: &PopContext<'_>,
    queue: &GroupQueue<'_>,
    handle: &ReceiptHandle,
    offsets: &[u64],
    outcome: &mut Outcome,
) -> Result<(), Refusal> {
    let group_leases = cx.group_leases(queue.topic, queue.group);
    let mut all = group_leases.queues.lock().await;
    let Some(leases) = queue.load(cx, &mut all) else {
        outcome.has_stale_handle = true;
        return Ok(());
    };
    let (mut update, mut has_done) = (leases.new_update(), false);
    for offset in offsets {
        match leases.check(*offset, handle.popped_ms) {
            Handle::Valid(lease) if handle.is_ordered => {
                update.put.push((*offset, Lease { is_acknowledged: true, ..lease }));
            }
            Handle::Valid(_) => update.remove.push(*offset),
            Handle::Done => has_done = true,
            Handle::Stale => outcome.has_stale_handle = true,
        }
    }
    // The first acknowledgement of a done message may not be committed yet. An empty update gives
    // the response a later change to wait for.
    if update != leases.new_update() || has_done && outcome.ticket.is_none() {
        let was_full = leases.capacity(Mode { is_ordered: false, attempt_id: None }) == 0;
        outcome.ticket = Some(queue.update(cx, leases, update)?);
        if handle.is_ordered || was_full {
            wake(cx, queue);
        }
    }
    runtime::sim_assert!(
        offsets.iter().all(|it| !matches!(leases.check(*it, handle.popped_ms), Handle::Valid(_))),
        "a lease survived its acknowledgement"
    );
    runtime::sim_assert!(
        offsets.is_empty() || outcome.has_stale_handle || outcome.ticket.is_some(),
        "an acknowledgement succeeds without waiting for the log"
    );
    Ok(())
}

/// Extends or shortens the invisible time of a popped message. As in RocketMQ, this replaces the
/// receipt handle, unless the message is ordered or the request keeps the handle.
pub(crate) async fn change_time(cx: &PopContext<'_>, request: &RemotingCommand) -> HandlerResult {
    let header: ChangeInvisibleTimeRequestHeader = request.header()?;
    let queue = find_queue(cx, &header.topic, &header.consumer_group, header.queue_id)?;
    let offset = stored_offset(cx, &queue, header.offset)?;
    let ReceiptHandle { popped_ms, is_ordered } = ReceiptHandle::read(&header.extra_info)?;
    cx.log.wait_until_ready().await?;
    let invisible_ms = millis(header.invisible_time).as_millis() as u64;
    let is_set = |field| request.ext_fields.get(field) == Some("true");
    let keeps_handle = is_ordered || is_set(ChangeInvisibleTimeRequestHeader::KEEP_HANDLE);
    let is_suspended = is_set(ChangeInvisibleTimeRequestHeader::SUSPEND);
    let renew = |lease: Lease| {
        let since_ms = cx.clock.now_ms();
        let handle_ms = if keeps_handle { popped_ms } else { (since_ms as i64).max(popped_ms + 1) };
        Lease { handle_ms, since_ms, invisible_ms, is_suspended, ..lease }
    };
    let (ticket, lease) = change_lease(cx, &queue, (offset, popped_ms), renew).await?;
    if let Err(refusal) = wait_until_durable(cx, ticket).await {
        // The consumer does not receive the new handle, so its old handle must remain valid.
        let restore = |lease| Lease { handle_ms: popped_ms, ..lease };
        if let Err(cause) = change_lease(cx, &queue, (offset, lease.handle_ms), restore).await {
            tracing::debug!(cause = cause.remark, "failed to restore a receipt handle");
        }
        return Err(refusal);
    }
    runtime::sim_assert!(
        !cx.log.is_leading() || cx.log.is_applied(ticket),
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

/// Replaces the lease of the message at `offset` if the handle is valid, and returns the new lease.
async fn change_lease(
    cx: &PopContext<'_>,
    queue: &GroupQueue<'_>,
    (offset, handle_ms): (u64, i64),
    change: impl FnOnce(Lease) -> Lease,
) -> Result<(Ticket, Lease), Refusal> {
    let group_leases = cx.group_leases(queue.topic, queue.group);
    let mut all = group_leases.queues.lock().await;
    let leases = queue.load(cx, &mut all).ok_or_else(stale_handle)?;
    let Handle::Valid(lease) = leases.check(offset, handle_ms) else { return Err(stale_handle()) };
    let lease = change(lease);
    let update = Update { put: vec![(offset, lease)], ..leases.new_update() };
    let ticket = queue.update(cx, leases, update)?;
    // The lease may now expire sooner.
    wake(cx, queue);
    Ok((ticket, lease))
}

async fn wait_until_durable(cx: &PopContext<'_>, ticket: Ticket) -> Result<(), Refusal> {
    cx.log.wait(ticket).await?;
    cx.log.check_replicated(ticket)
}

/// Wakes the requests that are waiting for the queue's messages.
fn wake(cx: &PopContext<'_>, queue: &GroupQueue<'_>) {
    cx.pops.wake(queue.topic, queue.group);
    if let Some(origin) = topic::pop_retry_origin(queue.topic, queue.group) {
        cx.pops.wake(origin, queue.group);
    }
}

fn stale_handle() -> Refusal {
    let remark = "the receipt handle is stale: the message was redelivered or acknowledged, its \
                  invisible time was changed, or the group's offset was reset";
    Refusal::new(ResponseCode::NO_MESSAGE, remark)
}

/// Returns the number of pop requests that are waiting on a queue.
pub(crate) fn polling_info(cx: &PopContext<'_>, request: &RemotingCommand) -> HandlerResult {
    let header: PollingInfoRequestHeader = request.header()?;
    known_topic(cx.tables, &header.topic)?;
    let waiting = cx.pops.waiting(&header.topic, &header.consumer_group, header.queue_id);
    let response = PollingInfoResponseHeader { polling_num: waiting as i32 };
    Ok(success(request).with_header(&response).into())
}

/// The receipt handle of a popped message. Clients build it from eight fields separated by spaces:
/// start offset, pop time, invisible time, revive queue ID, retry flag, broker name, queue ID and
/// offset.
struct ReceiptHandle {
    popped_ms: i64,
    is_ordered: bool,
}

impl ReceiptHandle {
    fn read(text: &str) -> Result<Self, Refusal> {
        let mut parts = text.split(' ').skip(1);
        let popped_ms = parts.next().and_then(|popped| popped.parse().ok());
        let revive_queue_id: Option<i32> =
            parts.nth(1).and_then(|revive_queue_id| revive_queue_id.parse().ok());
        match (popped_ms, revive_queue_id) {
            (Some(popped_ms), Some(revive_queue_id)) => {
                Ok(Self { popped_ms, is_ordered: revive_queue_id == ORDERED })
            }
            _ => {
                let remark = format!("{text:?} is not a valid receipt handle");
                Err(Refusal::new(ResponseCode::MESSAGE_ILLEGAL, remark))
            }
        }
    }
}

/// Checks that the topic has a readable queue with this ID.
fn find_queue<'a>(
    cx: &PopContext<'_>,
    topic: &'a str,
    group: &'a str,
    queue_id: i32,
) -> Result<GroupQueue<'a>, Refusal> {
    let count = known_topic(cx.tables, topic)?.read_queue_nums;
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
fn stored_offset(cx: &PopContext<'_>, of: &GroupQueue<'_>, offset: i64) -> Result<u64, Refusal> {
    let queue = cx.store.queue(of.topic, of.queue_id);
    let (min, end) = (queue.min_offset().0, queue.known_end().0);
    u64::try_from(offset).ok().filter(|offset| (min..end).contains(offset)).ok_or_else(|| {
        let (topic, id) = (of.topic, of.queue_id);
        let remark =
            format!("offset is illegal, key:{topic}@{id}, commit:{offset}, store:{min}~{end}");
        Refusal::new(ResponseCode::NO_MESSAGE, remark)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_receipt_handles_of_rocketmq_clients() {
        let handle = ReceiptHandle::read("5 1795166152475 60000 999 0 broker-a 3 7")
            .expect("the input is valid");
        assert_eq!((handle.popped_ms, handle.is_ordered), (1_795_166_152_475, true));
        assert!(
            !ReceiptHandle::read("5 17 60000 0 0 b 3 7").expect("the input is valid").is_ordered
        );
        for text in ["", "5", "5 x 60000 0 0 b 3 7", "5 17 60000"] {
            assert!(ReceiptHandle::read(text).is_err(), "{text:?}");
        }
    }
}
