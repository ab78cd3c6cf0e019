//! Acknowledges popped messages and changes their leases.
//!
//! An acknowledgement succeeds even if no slave is in sync, because its loss only causes a redelivery.

use message::topic;
use protocol::ResponseCode;
use protocol::body::PopEventKind;
use state::{Lease, Phase, Update};
use store::GetResult;

use crate::base::Refusal;
use crate::commit::{Exemption, Ticket};
use crate::services::pop::delivery::{read_leased, store_dead_letter};
use crate::services::pop::leases::{Handle, Mode};
use crate::services::pop::request::ORDERED;
use crate::services::pop::service::{GroupQueue, Pops};
use crate::services::pop::table::GroupLeases;

/// Moves a leased message to the dead letter topic, and waits until the move is durable.
pub(crate) async fn move_to_dead_letters(
    pops: &Pops,
    queue: &GroupQueue<'_>,
    handle: &ReceiptHandle,
    offset: u64,
) -> Result<(), Refusal> {
    let mut prepared: Option<GetResult> = None;
    let ticket = loop {
        let group_leases = pops.table.of(queue.topic, queue.group);
        let mut all = group_leases.queues.lock().await;
        let leases = queue.load(pops, &mut all).ok_or_else(stale_handle)?;
        match leases.check(offset, handle.popped_ms) {
            Handle::Valid(lease) => {
                let Some(read) = prepared.take() else {
                    // The read can wait for the bucket, so the handle is checked again afterwards.
                    drop(all);
                    let stored = pops.store.queue(queue.topic, queue.queue_id);
                    prepared = Some(read_leased(pops, pops.history(), &stored, offset).await?);
                    continue;
                };
                // The dead letter precedes the update in the log, so no crash can lose the message.
                store_dead_letter(pops, queue, &read, (offset, lease)).await?;
                pops.record_failure(queue.group, 0);
            }
            Handle::Done => {}
            Handle::Stale => return Err(stale_handle()),
        }
        let update = Update { remove: vec![offset], ..leases.new_update() };
        break queue.update(pops, leases, update)?;
    };
    wake(pops, &pops.table.of(queue.topic, queue.group), queue);
    pops.log.wait(ticket).await?.accept_unreplicated(Exemption::PopLease);
    Ok(())
}

/// The result of a request's acknowledgements.
#[derive(Default)]
pub(crate) struct AckOutcome {
    /// The last change that the response must wait for.
    ticket: Option<Ticket>,
    has_stale_handle: bool,
}

impl AckOutcome {
    /// Waits until the acknowledgements are durable. Fails if a handle was stale.
    pub(crate) async fn confirm(self, pops: &Pops) -> Result<(), Refusal> {
        if let Some(ticket) = self.ticket {
            pops.log.wait(ticket).await?.accept_unreplicated(Exemption::PopLease);
        }
        runtime::sim_assert!(
            !pops.log.is_leading() || self.ticket.is_none_or(|it| pops.log.is_applied(it)),
            "an acknowledgement was confirmed before it was committed"
        );
        if self.has_stale_handle { Err(stale_handle()) } else { Ok(()) }
    }
}

/// Acknowledges the messages at `offsets`, and adds the result to `outcome`.
pub(crate) async fn acknowledge(
    pops: &Pops,
    queue: &GroupQueue<'_>,
    handle: &ReceiptHandle,
    offsets: &[u64],
    outcome: &mut AckOutcome,
) -> Result<(), Refusal> {
    let group_leases = pops.table.of(queue.topic, queue.group);
    let mut all = group_leases.queues.lock().await;
    let Some(leases) = queue.load(pops, &mut all) else {
        outcome.has_stale_handle = true;
        return Ok(());
    };
    let (mut update, mut has_done) = (leases.new_update(), false);
    let mut acknowledged = Vec::new();
    for offset in offsets {
        let status = leases.check(*offset, handle.popped_ms);
        if let Handle::Valid(lease) = status {
            acknowledged.push((*offset, lease));
        }
        match status {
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
        let was_full = leases.capacity(Mode::PLAIN) == 0;
        outcome.ticket = Some(queue.update(pops, leases, update)?);
        pops.record(leases, PopEventKind::Acknowledged, None, &acknowledged);
        if handle.is_ordered || was_full {
            wake(pops, &group_leases, queue);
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

/// Replaces the lease of the message at `offset` if the handle is valid and `change` returns a
/// lease. Returns the new lease.
pub(crate) async fn change_lease(
    pops: &Pops,
    queue: &GroupQueue<'_>,
    (offset, handle_ms): (u64, i64),
    change: impl FnOnce(Lease) -> Option<Lease>,
) -> Result<(Ticket, Lease), Refusal> {
    let group_leases = pops.table.of(queue.topic, queue.group);
    let mut all = group_leases.queues.lock().await;
    let leases = queue.load(pops, &mut all).ok_or_else(stale_handle)?;
    let Handle::Valid(lease) = leases.check(offset, handle_ms) else { return Err(stale_handle()) };
    let was_returned = lease.holder.phase == Phase::Retry;
    let lease = change(lease).ok_or_else(stale_handle)?;
    let update = Update { put: vec![(offset, lease)], ..leases.new_update() };
    let ticket = queue.update(pops, leases, update)?;
    if lease.holder.phase == Phase::Retry && !was_returned {
        pops.record(leases, PopEventKind::Returned, None, &[(offset, lease)]);
        if !lease.is_suspended {
            pops.record_failure(queue.group, lease.invisible_ms);
        }
    }
    // The lease may now expire sooner.
    wake(pops, &group_leases, queue);
    Ok((ticket, lease))
}

/// Wakes the requests that are waiting for the queue's messages.
fn wake(pops: &Pops, group_leases: &GroupLeases, queue: &GroupQueue<'_>) {
    group_leases.freed.notify_queue(queue.queue_id);
    // The requests for each queue of a topic also read its retries.
    if let Some(origin) = topic::pop_retry_origin(queue.topic, queue.group) {
        pops.table.wake(origin, queue.group);
    }
}

fn stale_handle() -> Refusal {
    let remark = "the receipt handle is stale: the message was redelivered or acknowledged, its \
                  invisible time was changed, or the group's offset was reset";
    Refusal::new(ResponseCode::NO_MESSAGE, remark)
}

/// The receipt handle of a popped message. Clients build it from eight fields separated by spaces:
/// start offset, pop time, invisible time, revive queue ID, retry flag, broker name, queue ID and
/// offset.
pub(crate) struct ReceiptHandle {
    pub(crate) popped_ms: i64,
    pub(crate) is_ordered: bool,
}

impl ReceiptHandle {
    pub(crate) fn read(text: &str) -> Result<Self, Refusal> {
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
