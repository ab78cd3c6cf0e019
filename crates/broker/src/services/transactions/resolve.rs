//! Commits and rolls back half messages.

use std::borrow::Cow;

use bytes::Bytes;
use message::record::{View, body_crc};
use message::{PhysicalOffset, TransactionType, property, topic};
use protocol::ResponseCode;
use store::{Append, Appended, QueueHandle, Store};

use crate::base::Refusal;
use crate::base::counters::activity::Activity;
use crate::base::properties::{self, SendOptions};
use crate::commit::append::{self, copy_of};
use crate::commit::{Written, ack};
use crate::services::delay::{self, Due};
use crate::services::transactions::half_messages::Claim;
use crate::services::transactions::service::{QUEUE, Transactions};

/// A producer's decision about a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// Deliver the message.
    Commit,
    /// Discard the message.
    RollBack,
}

/// Identifies a half message by the values that its producer received in the send response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HalfMessageId<'a> {
    /// The physical offset of the record.
    pub(crate) physical: u64,
    /// The offset in the half message queue.
    pub(crate) queue_offset: u64,
    /// The producer group that makes the request.
    pub(crate) group: &'a str,
    /// The message's unique key, or an empty string if the request omits it.
    pub(crate) unique_key: &'a str,
}

/// The outcome of a commit or rollback request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resolution {
    /// The decision was applied and meets the durability guarantee.
    Applied,
    /// An earlier decision had already been applied and remains in effect.
    AlreadyResolved,
}

/// Commits or rolls back a half message. Only the first decision is applied, even if several arrive
/// on different connections.
///
/// # Errors
/// Returns an error if the ID does not match a half message of that group, or if the decision
/// cannot be stored. A transaction whose decision was not stored remains pending.
pub(crate) async fn resolve(
    service: &Transactions,
    half: HalfMessageId<'_>,
    decision: Decision,
) -> Result<Resolution, Refusal> {
    wait_until_readable(service, half.physical).await?;
    let record = find(&service.store, half).await?;
    if half.queue_offset < service.half_end_at_startup {
        // The state of a half message from before startup is unknown until loading has finished.
        let loaded = service.loaded.wait(1);
        let in_time = service.clock.timeout(service.ack_timeout(), loaded).await;
        if !matches!(in_time, Ok(Ok(()))) {
            let remark = "the broker is still loading pending transactions after a restart; it \
                          will check this transaction later";
            return Err(Refusal::new(ResponseCode::SYSTEM_BUSY, remark));
        }
    }
    let right = service.half_messages().claim(half.queue_offset);
    match right {
        Claim::Granted => {}
        Claim::Resolved => {
            let end = service.half_messages().decision_end(half.queue_offset);
            // An earlier process may have stored the decision without a slave.
            let decision = Written::up_to(end.max(service.role_start));
            decision.wait(service).await?.confirm(service)?;
            return Ok(Resolution::AlreadyResolved);
        }
        Claim::Busy => {
            runtime::sometimes!("broker: two decided about a half message at the same time");
            let remark = "another request is committing or rolling back this transaction";
            return Err(Refusal::new(ResponseCode::SYSTEM_BUSY, remark));
        }
    }
    let mut claim = ClaimGuard { service, queue_offset: Some(half.queue_offset) };
    let view = View::parse(&record).map_err(|_| no_half(half))?;
    if runtime::buggify!("broker: a transaction decision cannot be stored") {
        return Err(Refusal::new(ResponseCode::SYSTEM_BUSY, "the store is busy"));
    }
    let ops = service.store.queue(topic::TRANS_OP_HALF, QUEUE);
    let records = Records::new(service, &ops, half, decision, view)?;
    let properties = records.properties();
    let appends = records.appends(&properties);
    let written = append::write(&service.writer, &appends, claim.mark_resolved()).await?;
    let committed = written.wait(service).await?;
    records.count(&mut service.activity.lock(), service.clock.now_ms());
    committed.confirm(service)?;
    Ok(Resolution::Applied)
}

/// A claim on a half message. Dropping it releases the claim unless the decision was stored, which
/// also covers cancelled requests.
pub(super) struct ClaimGuard<'a> {
    pub(super) service: &'a Transactions,
    pub(super) queue_offset: Option<u64>,
}

impl ClaimGuard<'_> {
    /// Returns an append callback that marks the half message as resolved by the last record.
    pub(super) fn mark_resolved(&mut self) -> impl FnMut(&[Appended]) {
        |locations| {
            if let (Some(op), Some(half)) = (locations.last(), self.queue_offset.take()) {
                self.service.half_messages().mark_resolved(half, op.queue_offset.0, op.end);
            }
        }
    }
}

impl Drop for ClaimGuard<'_> {
    fn drop(&mut self) {
        if let Some(queue_offset) = self.queue_offset {
            self.service.half_messages().release(queue_offset);
            self.service.wake();
        }
    }
}

/// Appends, in one write, the decisions that need no waiting. Returns the location of each
/// decision's op record, which must meet the durability guarantee before the response is sent.
/// `None` means that nothing was done, and the caller must use [`resolve`].
pub(crate) fn try_resolve_all(
    service: &Transactions,
    decisions: &[(HalfMessageId<'_>, Decision)],
) -> Vec<Option<Appended>> {
    let read = |(half, _): &(HalfMessageId<'_>, _)| {
        service.store.recent_message_at(PhysicalOffset(half.physical))
    };
    let half_messages: Vec<Option<Bytes>> = decisions.iter().map(read).collect();
    let ops = service.store.queue(topic::TRANS_OP_HALF, QUEUE);
    let mut ready: Vec<Option<Ready<'_>>> = decisions
        .iter()
        .zip(&half_messages)
        .map(|((half, decision), record)| {
            prepare(service, &ops, *half, *decision, record.as_ref()?)
        })
        .collect();
    let mut appender = service.writer.lock_log().ok();
    let append = |ready: &mut Option<Ready<'_>>| {
        let Ready { records, claim } = ready.as_mut()?;
        let properties = records.properties();
        let appends = records.appends(&properties);
        let stored = append::append_all(appender.as_mut()?, &appends, &mut claim.mark_resolved());
        stored.ok()??.pop()
    };
    let locations: Vec<Option<Appended>> = ready.iter_mut().map(append).collect();
    drop(appender);
    let (now_ms, mut activity) = (service.clock.now_ms(), service.activity.lock());
    for (ready, location) in ready.iter().zip(&locations) {
        if let (Some(ready), Some(_)) = (ready, location) {
            ready.records.count(&mut activity, now_ms);
        }
    }
    locations
}

/// A claimed decision that is ready to be appended.
struct Ready<'a> {
    records: Records<'a>,
    claim: ClaimGuard<'a>,
}

/// Validates and claims a decision before the append lock is taken.
fn prepare<'a>(
    service: &'a Transactions,
    ops: &'a QueueHandle,
    half: HalfMessageId<'_>,
    decision: Decision,
    record: &'a Bytes,
) -> Option<Ready<'a>> {
    if half.queue_offset < service.half_end_at_startup && service.loaded.reached() == 0 {
        return None;
    }
    if runtime::buggify!("broker: a transaction decision takes the ordinary path") {
        return None;
    }
    let view = View::parse(record).ok()?;
    check(&view, half).ok()?;
    let records = Records::new(service, ops, half, decision, view).ok()?;
    if service.half_messages().claim(half.queue_offset) != Claim::Granted {
        return None;
    }
    let claim = ClaimGuard { service, queue_offset: Some(half.queue_offset) };
    Some(Ready { records, claim })
}

/// The records that apply a decision.
struct Records<'a> {
    half: View<'a>,
    physical: u64,
    /// The destination topic, if the half message names one.
    topic: Option<&'a str>,
    ops: &'a QueueHandle,
    /// The body of the op record, which is the queue offset of the half message.
    op_body: String,
    /// The destination queue and properties of the message, if the decision is a commit.
    committed: Option<(QueueHandle, Cow<'a, [u8]>)>,
}

impl<'a> Records<'a> {
    fn new(
        service: &Transactions,
        ops: &'a QueueHandle,
        half: HalfMessageId<'_>,
        decision: Decision,
        view: View<'a>,
    ) -> Result<Self, Refusal> {
        let HalfProperties { destination, is_unchanged_by_commit } = HalfProperties::of(&view);
        let routed = match decision {
            Decision::RollBack => None,
            Decision::Commit => {
                let (topic, queue_id) = destination.ok_or_else(|| no_half(half))?;
                // The message is dropped if its topic has been deleted.
                service
                    .tables
                    .route(topic, queue_id, half.physical)
                    .map(|queue_id| (topic, queue_id))
            }
        };
        let committed = match routed {
            None => None,
            Some((topic, queue_id)) if is_unchanged_by_commit => {
                Some((service.store.queue(topic, queue_id), Cow::Borrowed(view.properties)))
            }
            Some((topic, queue_id)) => {
                let mut properties = view.properties.to_vec();
                properties::remove(&mut properties, &HALF_MESSAGE_PROPERTIES);
                // The delay starts at the commit, because the message is not considered sent until
                // then.
                let levels = &service.config().store.delay_levels;
                let due = match properties::options(&properties).delayed {
                    true => {
                        delay::due(&properties, levels, service.clock.now_ms()).unwrap_or(Due::Now)
                    }
                    false => Due::Now,
                };
                let due = due.at_speed(&service.config(), &service.clock);
                let parked = delay::park(due, (topic, queue_id), &mut properties);
                let (topic, queue_id) = parked.unwrap_or((topic, queue_id));
                Some((service.store.queue(topic, queue_id), Cow::Owned(properties)))
            }
        };
        let topic = destination.map(|(topic, _)| topic);
        let op_body = half.queue_offset.to_string();
        Ok(Self { half: view, physical: half.physical, topic, ops, op_body, committed })
    }

    /// Counts the stored decision in the metrics.
    fn count(&self, activity: &mut Activity, now_ms: u64) {
        let Some(topic) = self.topic else { return };
        let pending_ms = now_ms.saturating_sub(self.half.store_timestamp);
        activity.record_transaction(topic, self.committed.is_some(), pending_ms);
    }

    /// Returns the properties of the committed message, for [`Records::appends`].
    fn properties(&self) -> [&[u8]; 1] {
        [self.committed.as_ref().map_or(&[], |(_, properties)| properties)]
    }

    /// Returns the committed message, if any, followed by the op record. They are appended together
    /// under one lock acquisition.
    fn appends<'b>(&'b self, properties: &'b [&'b [u8]]) -> Vec<Append<'b>> {
        let committed = self.committed.as_ref().map(|(queue, _)| Append {
            sys_flag: self.half.sys_flag.with_transaction(TransactionType::Commit),
            prepared_transaction_offset: PhysicalOffset(self.physical),
            ..copy_of(&self.half, queue, properties)
        });
        let op = op_record(&self.half, self.ops, self.op_body.as_bytes());
        committed.into_iter().chain([op]).collect()
    }
}

/// Builds the op record that marks a half message as resolved. `body` contains the half message's
/// queue offset.
pub(super) fn op_record<'a>(
    half: &View<'a>,
    queue: &'a store::QueueHandle,
    body: &'a [u8],
) -> Append<'a> {
    let copy = copy_of(half, queue, &[b"TAGS\x01d"]);
    let (sys_flag, born_host, body_crc) = (message::SysFlag(0), half.store_host, body_crc(body));
    Append { flag: 0, sys_flag, born_host, reconsume_times: 0, body, body_crc, ..copy }
}

/// The properties that only half messages carry.
pub(super) const HALF_MESSAGE_PROPERTIES: [&str; 2] =
    [property::TRAN_PREPARED_QUEUE_OFFSET, property::TRANSACTION_CHECK_TIMES];

/// The values that a commit needs from the properties of a half message. One scan finds them.
struct HalfProperties<'a> {
    /// The destination topic and queue.
    destination: Option<(&'a str, u32)>,
    /// True if the committed message has the same properties as its half message.
    is_unchanged_by_commit: bool,
}

impl<'a> HalfProperties<'a> {
    fn of(view: &View<'a>) -> Self {
        let (mut topic, mut queue_id) = (None, None);
        let (mut options, mut has_half_property) = (SendOptions::default(), false);
        for (name, value) in property::pairs(view.properties).map(property::split_pair) {
            options.note(name, value);
            has_half_property |= HALF_MESSAGE_PROPERTIES.iter().any(|it| it.as_bytes() == name);
            if name == property::REAL_TOPIC.as_bytes() && !value.is_empty() {
                topic = std::str::from_utf8(value).ok();
            } else if name == property::REAL_QID.as_bytes() && !value.is_empty() {
                queue_id = std::str::from_utf8(value).ok().and_then(|id| id.parse().ok());
            }
        }
        let is_unchanged_by_commit = !options.delayed && !has_half_property;
        Self { destination: topic.zip(queue_id), is_unchanged_by_commit }
    }
}

/// Waits for an acknowledged record that is still in the write buffer of `transientStorePoolEnable`.
async fn wait_until_readable(service: &Transactions, physical: u64) -> Result<(), Refusal> {
    let store = &service.store;
    if !ack::is_buffered(store, physical) {
        return Ok(());
    }
    store.expedite(physical + 1);
    match service.clock.timeout(service.ack_timeout(), store.visible().wait(physical + 1)).await {
        Ok(Ok(())) => Ok(()),
        _ => {
            let remark =
                "the half message is not written yet; the broker will check this transaction later";
            Err(Refusal::new(ResponseCode::SYSTEM_BUSY, remark))
        }
    }
}

/// Reads the half message's record and verifies that it matches the request.
async fn find(store: &Store, half: HalfMessageId<'_>) -> Result<Bytes, Refusal> {
    let found = store.message_at(PhysicalOffset(half.physical)).await?;
    let record = found.ok_or_else(|| no_half(half))?;
    let view = View::parse(&record).map_err(|_| no_half(half))?;
    check(&view, half)?;
    Ok(record)
}

/// Verifies that the record is the half message that the request identifies.
fn check(view: &View<'_>, half: HalfMessageId<'_>) -> Result<(), Refusal> {
    // After a power failure, a different half message may occupy the same offsets.
    let has_offsets = view.topic == topic::TRANS_HALF && view.queue_offset.0 == half.queue_offset;
    let is_match = has_offsets && view.is_called(half.unique_key);
    if !is_match {
        return Err(no_half(half));
    }
    if view.property(property::PGROUP) != Some(half.group.as_bytes()) {
        let remark = format!(
            "the half message at {} belongs to another producer group than {}",
            half.physical, half.group
        );
        return Err(Refusal::system(remark));
    }
    Ok(())
}

fn no_half(half: HalfMessageId<'_>) -> Refusal {
    let remark = format!(
        "there is no half message {} at offset {} with the queue offset {}",
        half.unique_key, half.physical, half.queue_offset
    );
    Refusal::system(remark)
}

/// Returns the destination topic and queue of a half message.
pub(super) fn destination<'a>(view: &View<'a>) -> Option<(&'a str, u32)> {
    HalfProperties::of(view).destination
}
