//! Schedules a failed message for redelivery to its group, moves it to the group's dead letter
//! topic, or redelivers a dead letter.

pub(crate) mod recent;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use message::record::View;
use message::{PhysicalOffset, topic};
use protocol::ResponseCode;
use protocol::body::{DeadLetterMark, SubscriptionGroupConfig};
use protocol::header::ConsumerSendMsgBackRequestHeader;
use store::Append;

use crate::base::{Refusal, properties};
use crate::commit::append::{self, copy_of};
use crate::commit::{Writer, Written};
use crate::log::deref_to_replica;
use crate::services::admission;
use crate::services::delay::{self, Due};
use crate::services::metadata::Tables;
use crate::services::pop::service::Pops;
use crate::services::retry::{self, marks, redelivery, retry_properties};
use crate::services::send_back::recent::{Claimed, RecentSendBacks};

/// The leader's service for send-backs.
pub(crate) struct SendBacks {
    pub(crate) tables: Arc<Tables>,
    pub(crate) writer: Arc<Writer>,
    pub(crate) pops: Arc<Pops>,
    pub(crate) recent: RecentSendBacks,
}

deref_to_replica!(SendBacks.tables);

/// Stores a failed message or, with `is_redelivery`, a retried dead letter. Waits for the
/// durability guarantee, because the client then commits past the original message. Returns true
/// if an earlier request has already stored the message. With `allows_any`, a redelivery also
/// accepts a message of a user topic.
pub(crate) async fn store(
    service: &SendBacks,
    header: ConsumerSendMsgBackRequestHeader,
    is_redelivery: bool,
    allows_any: bool,
) -> Result<bool, Refusal> {
    if service.draining.is_stopped() {
        let remark = "the broker is shutting down; send the message back to another broker";
        return Err(Refusal::unavailable(remark));
    }
    let Some(group) = service.tables.group_or_default(&header.group).await? else {
        let remark =
            format!("subscription group not exist, {}{}", header.group, admission::SEE_FAQ);
        return Err(Refusal::new(ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST, remark));
    };
    let offset = u64::try_from(header.offset).map_err(|_| no_message(header.offset))?;
    // A redelivery does not repeat a consumer's send-back of the same message.
    let sender =
        if allows_any { format!("{}@operator", header.group) } else { header.group.clone() };
    let mut is_repeated = true;
    let written = loop {
        match service.recent.claim(&sender, offset, service.clock.monotonic()) {
            Claimed::Granted(claim) => {
                is_repeated = false;
                let record = find(service, &header, offset).await?;
                let view = View::parse(&record).map_err(|_| no_message(header.offset))?;
                let stored = match is_redelivery {
                    true => store_redelivery(service, &group, &view, allows_any).await?,
                    false => store_retry(service, &header, &group, &view).await?,
                };
                let Some(written) = stored else { return Ok(false) };
                claim.stored(written.end());
                break written;
            }
            // If the earlier request fails, loop and claim the send-back.
            Claimed::Duplicate(end) => {
                if end.wait(1).await.is_ok() {
                    break Written::up_to(end.reached());
                }
            }
        }
    };
    written.wait(service).await?.confirm(service)?;
    Ok(is_repeated)
}

/// Marks the dead letter that the request names. Ignores any other message.
pub(crate) async fn mark(
    service: &SendBacks,
    header: ConsumerSendMsgBackRequestHeader,
    mark: DeadLetterMark,
) -> Result<(), Refusal> {
    let position = u64::try_from(header.offset).map_err(|_| no_message(header.offset))?;
    let record = find(service, &header, position).await?;
    let letter = View::parse(&record).map_err(|_| no_message(header.offset))?;
    if letter.topic != topic::dead_letter(&header.group) {
        return Ok(());
    }
    marks::commit(&service.pops.log, letter.topic, letter.queue_id, letter.queue_offset.0, mark)
        .await
}

/// Stores the retry message or dead letter. Returns `None` if the message is dropped because the group
/// has no retry queue.
async fn store_retry(
    service: &SendBacks,
    header: &ConsumerSendMsgBackRequestHeader,
    group: &Arc<SubscriptionGroupConfig>,
    view: &View<'_>,
) -> Result<Option<Written>, Refusal> {
    let failures = i32::try_from(view.reconsume_times).unwrap_or(i32::MAX);
    let limit = header.max_reconsume_times.map(|limit| retry::attempts_max(Some(limit), group));
    service
        .machine
        .group_events
        .update(&group.group_name, |events| events.client_retry_limit = limit);
    let is_dead = header.delay_level < 0
        || failures >= retry::attempts_max(header.max_reconsume_times, group);
    let topic = if is_dead {
        retry::dead_letters(&service.tables, &group.group_name).await?
    } else if group.retry_queue_nums <= 0 {
        tracing::debug!(
            group = group.group_name,
            offset = header.offset,
            "dropped a failed message because the group has no retry queue"
        );
        return Ok(None);
    } else {
        let topic = service.tables.retry_topic(group, false).await?;
        topic.ok_or_else(|| admission::unknown_topic(&topic::retry(&group.group_name)))?
    };
    admission::check_writable(&service.config(), &topic)?;
    let queue_id = service.rng.below(u64::from(topic.write_queue_nums.max(1))) as u32;
    let levels = &service.config().store.delay_levels;
    let due = match u32::try_from(header.delay_level) {
        _ if is_dead => Due::Now,
        Ok(requested) if requested > 0 => Due::Level(requested.min(levels.max())),
        _ => match retry::policy_delay(&group.retry_policy(), view.reconsume_times) {
            Some(backoff) => Due::At(service.clock.now_ms() + backoff.as_millis() as u64),
            None => Due::Level(delay::retry_level(view.reconsume_times, levels)),
        },
    };
    let mut properties = retry_properties(view, is_dead);
    if is_dead && service.pops.table.has(view.topic, &group.group_name) {
        properties::set(&mut properties, redelivery::POPPED, "true");
    }
    let name = topic.topic_name.as_str();
    let due = due.at_speed(&service.config(), &service.clock);
    let parked = delay::park(due, (name, queue_id), &mut properties);
    let (name, queue_id) = parked.unwrap_or((name, queue_id));
    let queue = service.store.queue(name, queue_id);
    let (properties, reconsume_times) = ([&properties[..]], view.reconsume_times.saturating_add(1));
    let copy = Append { reconsume_times, ..copy_of(view, &queue, &properties) };
    let written = append::write(&service.writer, &[copy], |_| ()).await?;
    let wait_ms = due.wait_ms(levels, service.clock.now_ms()).unwrap_or(0);
    let retry_at = service.clock.monotonic() + Duration::from_millis(wait_ms);
    service.statistics.lock().record_failure(&group.group_name, retry_at);
    service.statistics.lock().record_send_back(
        &group.group_name,
        view.topic,
        service.clock.monotonic(),
    );
    Ok(Some(written))
}

/// Stores a copy of a dead letter in a retry topic of its group. The copy is due immediately and
/// has a retry count of zero.
async fn store_redelivery(
    service: &SendBacks,
    group: &SubscriptionGroupConfig,
    letter: &View<'_>,
    allows_any: bool,
) -> Result<Option<Written>, Refusal> {
    let name = group.group_name.as_str();
    let origin = if allows_any && redelivery::is_original(letter) {
        letter.topic
    } else {
        redelivery::origin(letter, name)?
    };
    let topic = match redelivery::is_popping(
        &service.tables,
        &service.pops.clients,
        letter,
        (name, origin),
    ) {
        true => redelivery::pop_destination(&service.tables, (name, origin)).await?,
        false => redelivery::pull_destination(&service.tables, group).await?,
    };
    admission::check_writable(&service.config(), &topic)?;
    let mut properties = retry_properties(letter, false);
    redelivery::reset_properties(&mut properties, origin);
    let queue = redelivery::tracked_queue(&service.pops.log, &topic, name).await?;
    let properties = [&properties[..]];
    let copy = Append { reconsume_times: 0, ..copy_of(letter, &queue, &properties) };
    let written = append::write(&service.writer, &[copy], |_| ()).await?;
    // Pop requests do not wait on a retry queue that did not exist or had no retries.
    service.pops.table.wake(origin, name);
    Ok(Some(written))
}

/// Returns the record at `offset`. Fails unless the record is the message that the request names.
async fn find(
    service: &SendBacks,
    header: &ConsumerSendMsgBackRequestHeader,
    offset: u64,
) -> Result<Bytes, Refusal> {
    let found = service.history().message_at(PhysicalOffset(offset)).await;
    let record = found?.ok_or_else(|| no_message(header.offset))?;
    let view = View::parse(&record).map_err(|_| no_message(header.offset))?;
    if !view.is_called(header.origin_msg_id.as_deref().unwrap_or_default()) {
        return Err(no_message(header.offset));
    }
    Ok(record)
}

fn no_message(offset: i64) -> Refusal {
    let remark = format!("look message by offset failed, {offset}: the message no longer exists");
    Refusal::system(remark)
}
