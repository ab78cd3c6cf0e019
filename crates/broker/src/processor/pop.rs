//! POP_MESSAGE (200050) and NOTIFICATION (200054). A pop leases messages to one consumer and hides
//! them from the rest of the group for the invisible time.
//!
//! RocketMQ tracks popped messages with checkpoint messages and redelivers them through a retry
//! topic. This broker instead holds the group's committed offset at the oldest unacknowledged
//! message and redelivers from the original queue. See [`leases`](super::leases).

use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use message::record::{views, with_reconsume_times};
use message::{QueueOffset, permission};
use protocol::header::{
    NotificationRequestHeader, NotificationResponseHeader, PopMessageRequestHeader,
    PopMessageResponseHeader,
};
use protocol::{RemotingCommand, ResponseCode};
use remoting::{Connection, Reply};
use runtime::Monotonic;
use runtime::sync::{Either, Wait, race};
use store::{GetRequest, GetResult, GetStatus, QueueHandle};

use super::answer::{Answer, success};
use super::consumer_offset::starts_young;
use super::pull_message::{allowed, enter};
use super::queue_offset::find_whole_within;
use crate::admission::SEE_FAQ;
use crate::gate::Inside;
use crate::leases::Leases;
use crate::pops::Popped;
use crate::refusal::Refusal;
use crate::state::State;
use crate::subscription::{Filter, TagFilter};

/// RocketMQ's revive queue ID for ordered pops. Clients echo it in receipt handles.
pub(super) const ORDERED: i32 = 999;
/// The maximum number of messages in a response.
const COUNT_MAX: i32 = 32;
/// The maximum time that a request is held.
const HOLD_MAX: Duration = Duration::from_secs(60);
/// The maximum time to wait for a queue that is still being recovered after a restart.
const WHOLE_WAIT_MAX: Duration = Duration::from_secs(10);
/// The `initMode` with which a new group starts at the first message.
const FROM_FIRST: i32 = 0;

/// The parameters of a pop request.
struct Ask {
    topic: String,
    group: String,
    /// A negative ID selects all queues.
    queue_id: i32,
    count_max: usize,
    /// How long the popped messages are hidden from other consumers.
    lasts: Duration,
    from_first: bool,
    is_ordered: bool,
    filter: Filter,
}

/// The result of one attempt to pop messages.
#[derive(Default)]
struct Found {
    records: Vec<Bytes>,
    /// The offsets of `records`, by queue ID.
    offsets: Vec<(u32, Vec<u64>)>,
    count: usize,
    bytes: u64,
    /// The number of messages that remain in the visited queues.
    rest: u64,
    /// The queues that had no messages, each with the next offset to read.
    ends: Vec<(QueueHandle, u64)>,
    /// The time at which the next lease expires.
    comes_again: Option<Monotonic>,
}

/// Pops messages, waiting up to the poll time if none are available.
pub(crate) async fn serve(
    state: &State,
    connection: &Connection,
    request: &RemotingCommand,
) -> Answer {
    let inside = enter(state)?;
    let header: PopMessageRequestHeader = request.header()?;
    if header.max_msg_nums > COUNT_MAX {
        let remark =
            format!("the broker[{}] pop message's num is greater than 32", state.config.name);
        return Err(Refusal::new(ResponseCode::INVALID_PARAMETER, remark));
    }
    let filter = match header.exp.as_deref().filter(|expression| !expression.is_empty()) {
        Some(expression) => Filter::parse(header.exp_type.as_deref(), expression)?,
        None => Filter::Tags(TagFilter::All),
    };
    let ask = Ask {
        filter: allowed(state, filter)?,
        topic: header.topic,
        group: header.consumer_group,
        queue_id: header.queue_id,
        count_max: usize::try_from(header.max_msg_nums).unwrap_or(0).max(1),
        lasts: millis(header.invisible_time),
        from_first: header.init_mode == FROM_FIRST,
        is_ordered: header.order,
    };
    let popped = state.pops.of(&ask.topic, &ask.group);
    let deadline = state.clock.monotonic() + millis(header.poll_time).min(HOLD_MAX);
    let found = take_or_wait(state, connection, &ask, &popped, &inside, deadline).await;
    state.pops.done(&ask.topic, &ask.group, popped);
    let (found, popped_ms) = found?;
    let now = state.clock.monotonic();
    match found.count {
        0 => state.statistics().gave_nothing(),
        count => state.statistics().gave(&ask.group, &ask.topic, (count as u64, found.bytes), now),
    }
    Ok(reply(request, &ask, found, popped_ms))
}

async fn take_or_wait(
    state: &State,
    connection: &Connection,
    ask: &Ask,
    popped: &Popped,
    inside: &Inside,
    deadline: Monotonic,
) -> Result<(Found, i64), Refusal> {
    let mut is_over = false;
    loop {
        // Register before reading, so that no notification is missed.
        let freed = popped.freed.notified();
        let queues = queues(state, &ask.topic, &ask.group, ask.queue_id).await?;
        let popped_ms = state.clock.now_ms() as i64;
        let found = take(state, ask, popped, &queues, popped_ms).await?;
        if found.count > 0 || is_over {
            return Ok((found, popped_ms));
        }
        let until = found.comes_again.map_or(deadline, |again| again.min(deadline));
        let _waiting = popped.wait(ask.queue_id);
        let held = (inside.pause(), connection.suspend());
        let woken = race(race(arrival(&found.ends), freed), state.clock.sleep_until(until));
        let given_up = race(state.draining.stopped(), connection.closed());
        let woken = race(woken, given_up).await;
        drop(held);
        is_over =
            matches!(woken, Either::Right(_) | Either::Left(Either::Left(Either::Left(false))))
                || state.clock.monotonic() >= deadline;
    }
}

/// Waits until one of the queues has a new message. Returns false if a queue is closed.
async fn arrival(ends: &[(QueueHandle, u64)]) -> bool {
    let mut waits: Vec<Wait> =
        ends.iter().map(|(queue, end)| queue.dispatched().wait(end + 1)).collect();
    std::future::poll_fn(|context| {
        for wait in &mut waits {
            if let Poll::Ready(arrived) = Pin::new(wait).poll(context) {
                return Poll::Ready(arrived.is_ok());
            }
        }
        Poll::Pending
    })
    .await
}

/// Validates the request in RocketMQ's order, and returns the IDs of the queues to read.
async fn queues(
    state: &State,
    topic: &str,
    group: &str,
    queue_id: i32,
) -> Result<Vec<u32>, Refusal> {
    let forbidden = |remark: String| Refusal::new(ResponseCode::NO_PERMISSION, remark);
    if !permission::is_readable(state.config.permission) {
        return Err(forbidden(format!(
            "the broker[{}] pop message is forbidden",
            state.config.name
        )));
    }
    let config = state.tables.topic(topic).ok_or_else(|| {
        let remark = format!("topic[{topic}] not exist, apply first please! {SEE_FAQ}");
        Refusal::new(ResponseCode::TOPIC_NOT_EXIST, remark)
    })?;
    if !permission::is_readable(config.perm) {
        return Err(forbidden(format!("the topic[{topic}] peeking message is forbidden")));
    }
    let known = state.tables.group_or_default(group).await?.ok_or_else(|| {
        let remark = format!("subscription group [{group}] does not exist, {SEE_FAQ}");
        Refusal::new(ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST, remark)
    })?;
    if !known.consume_enable {
        return Err(forbidden(format!("subscription group no permission, {group}")));
    }
    let count = config.read_queue_nums;
    match u32::try_from(queue_id) {
        Ok(id) if id < count => Ok(vec![id]),
        Ok(id) => {
            let remark = format!(
                "queueId[{id}] is illegal, topic:[{topic}] topicConfig.readQueueNums:[{count}]"
            );
            Err(Refusal::new(ResponseCode::INVALID_PARAMETER, remark))
        }
        // Start at a random queue, so that the last queues do not starve.
        Err(_) => {
            let first = state.rng.below(u64::from(count.max(1))) as u32;
            Ok((0..count).map(|at| (first + at) % count).collect())
        }
    }
}

/// Leases the available messages. If an error occurs after some were leased, returns those messages
/// instead of the error.
async fn take(
    state: &State,
    ask: &Ask,
    popped: &Popped,
    queues: &[u32],
    popped_ms: i64,
) -> Result<Found, Refusal> {
    let mut found = Found::default();
    let mut all = popped.queues.lock().await;
    for id in queues {
        let committed = state.offsets().get(&ask.topic, &ask.group, *id as i32);
        let mut leases = match all.remove(id).filter(|leases| leases.hold_at(committed)) {
            Some(leases) => leases,
            None => match begin(state, ask, *id, committed).await {
                Ok(at) => Leases::new(at),
                Err(_) if found.count > 0 => break,
                Err(refusal) => return Err(refusal),
            },
        };
        let queue = state.store.queue(&ask.topic, *id);
        let before = found.count;
        let taken = take_from(state, ask, &queue, &mut leases, popped_ms, &mut found).await;
        if let Some(offset) = leases.commit() {
            state.offsets().commit(&ask.topic, &ask.group, *id as i32, offset);
        }
        found.rest += queue.max_offset().0.saturating_sub(leases.next());
        found.comes_again = found.comes_again.into_iter().chain(leases.next_end()).min();
        if found.count == before && leases.may_go_on(ask.is_ordered) {
            found.ends.push((queue, leases.next()));
        }
        if !leases.is_idle() {
            all.insert(*id, leases);
        }
        match taken {
            Err(refusal) if found.count == 0 => return Err(refusal),
            Ok(()) if found.count < ask.count_max => {}
            _ => break,
        }
    }
    Ok(found)
}

/// Returns a group's starting offset in a queue. A new group's starting offset is committed, so
/// that it is chosen only once.
async fn begin(
    state: &State,
    ask: &Ask,
    queue_id: u32,
    committed: Option<i64>,
) -> Result<i64, Refusal> {
    if let Some(committed) = committed {
        return Ok(committed);
    }
    let queue = find_whole_within(state, &ask.topic, queue_id as i32, WHOLE_WAIT_MAX).await?;
    let at = match &queue {
        None => 0,
        Some(queue) if ask.from_first || starts_young(state, queue).await => queue.min_offset().0,
        // As in RocketMQ, start at the last existing message.
        Some(queue) => queue.max_offset().0.saturating_sub(1).max(queue.min_offset().0),
    };
    state.offsets().commit(&ask.topic, &ask.group, queue_id as i32, at as i64);
    Ok(at as i64)
}

/// Leases messages from one queue: first those whose lease has expired, then new messages.
async fn take_from(
    state: &State,
    ask: &Ask,
    queue: &QueueHandle,
    leases: &mut Leases,
    popped_ms: i64,
    found: &mut Found,
) -> Result<(), Refusal> {
    let now = state.clock.monotonic();
    if ask.is_ordered && leases.is_blocked(now) {
        return Ok(());
    }
    let mut offsets = Vec::new();
    let room = ask.count_max - found.count;
    let due: Vec<(u64, u32)> = leases.due(now).take(room).collect();
    let mut result = Ok(());
    for (offset, failures) in due {
        match read(state, queue, offset, 1, &Filter::Tags(TagFilter::All)).await {
            Ok(read) => match again(&read, offset, failures) {
                Some(record) => {
                    runtime::sometimes!("broker: a popped message came again");
                    leases.lease(offset, popped_ms, now + ask.lasts);
                    found.bytes += record.len() as u64;
                    found.records.push(record);
                    offsets.push(offset);
                }
                // The message has been deleted from the store.
                None => leases.forget(offset),
            },
            Err(refusal) => result = Err(refusal),
        }
    }
    let room = room - offsets.len();
    if result.is_ok() && room > 0 && leases.may_go_on(ask.is_ordered) {
        match read(state, queue, leases.next(), room as u64, &ask.filter).await {
            Ok(new) => {
                for (view, _) in new.messages.iter().flat_map(|it| views(it).map_while(Result::ok))
                {
                    leases.lease(view.queue_offset.0, popped_ms, now + ask.lasts);
                    offsets.push(view.queue_offset.0);
                }
                match new.status {
                    // The committed offset is beyond the end of the queue.
                    GetStatus::OffsetOverflowBadly | GetStatus::NoMessageInQueue => {
                        *leases = Leases::new(new.next_begin.0 as i64);
                        let (group, id) = (&ask.group, queue.queue_id() as i32);
                        state.offsets().commit(&ask.topic, group, id, new.next_begin.0 as i64);
                    }
                    _ => leases.pass_to(new.next_begin.0),
                }
                found.bytes += new.bytes;
                found.records.extend(new.messages);
            }
            Err(refusal) => result = Err(refusal),
        }
    }
    if !offsets.is_empty() {
        found.count += offsets.len();
        found.offsets.push((queue.queue_id(), offsets));
    }
    result
}

async fn read(
    state: &State,
    queue: &QueueHandle,
    from: u64,
    count_max: u64,
    filter: &Filter,
) -> Result<GetResult, Refusal> {
    let request = GetRequest {
        queue,
        from: QueueOffset(from),
        count_max,
        bytes_max: u64::from(state.config.pull_bytes_max),
        filter: &|code| filter.wants(code),
    };
    let result = match filter.looks_at_records() {
        true => state.store.get_where(&request, &|record| filter.wants_record(record)).await,
        false => state.store.get(&request).await,
    };
    if result.status == GetStatus::ReadFailed {
        let remark = format!("the messages from offset {from} on cannot be read from the disk");
        return Err(Refusal::new(ResponseCode::SYSTEM_ERROR, remark));
    }
    Ok(result)
}

/// Returns the record at `offset` with its reconsume count increased by `failures`, or `None` if
/// `read` does not start with that record.
fn again(read: &GetResult, offset: u64, failures: u32) -> Option<Bytes> {
    let record = read.messages.first()?;
    let (view, _) = views(record).next()?.ok()?;
    let times = view.reconsume_times.saturating_add(failures);
    (view.queue_offset.0 == offset)
        .then(|| with_reconsume_times(&record[..view.store_size as usize], times))
        .flatten()
        .map(Bytes::from)
}

/// Builds the response. Clients derive each message's receipt handle from its header.
fn reply(request: &RemotingCommand, ask: &Ask, found: Found, popped_ms: i64) -> Reply {
    let kind = if message::topic::is_retry(&ask.topic) { 1 } else { 0 };
    let by_queue = |write: &dyn Fn(&[u64]) -> String| {
        let lines = found.offsets.iter().map(|(id, all)| format!("{kind} {id} {}", write(all)));
        Some(lines.collect::<Vec<_>>().join(";"))
    };
    let list = |all: &[u64]| all.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
    let header = PopMessageResponseHeader {
        pop_time: popped_ms,
        invisible_time: ask.lasts.as_millis() as i64,
        revive_qid: if ask.is_ordered { ORDERED } else { 0 },
        rest_num: found.rest as i64,
        start_offset_info: by_queue(&|all| all[0].to_string()),
        msg_offset_info: by_queue(&list),
        order_count_info: None,
    };
    let (code, remark) = match found.count {
        0 => (ResponseCode::POLLING_TIMEOUT, "NO_MESSAGE_IN_QUEUE"),
        _ => (ResponseCode::SUCCESS, "FOUND"),
    };
    let command =
        RemotingCommand::response_to(request, code).with_header(&header).with_remark(remark);
    Reply::with_slices(command, found.records)
}

/// Waits until a message can be popped and reports that, without leasing anything.
pub(crate) async fn notify(
    state: &State,
    connection: &Connection,
    request: &RemotingCommand,
) -> Answer {
    let inside = enter(state)?;
    let header: NotificationRequestHeader = request.header()?;
    let popped = state.pops.of(&header.topic, &header.consumer_group);
    let has_msg = wait_for_message(state, connection, &header, &popped, &inside).await;
    state.pops.done(&header.topic, &header.consumer_group, popped);
    let answer = NotificationResponseHeader { has_msg: has_msg?, polling_full: false };
    Ok(success(request).with_header(&answer).into())
}

/// Returns true if a message becomes available within the request's poll time.
async fn wait_for_message(
    state: &State,
    connection: &Connection,
    header: &NotificationRequestHeader,
    popped: &Popped,
    inside: &Inside,
) -> Result<bool, Refusal> {
    let deadline = state.clock.monotonic() + millis(header.poll_time).min(HOLD_MAX);
    loop {
        let freed = popped.freed.notified();
        let ids = queues(state, &header.topic, &header.consumer_group, header.queue_id).await?;
        let (has_message, ends, again) = look(state, header, popped, &ids).await;
        if has_message || state.clock.monotonic() >= deadline {
            return Ok(has_message);
        }
        let held = (inside.pause(), connection.suspend());
        let until = again.map_or(deadline, |again| again.min(deadline));
        let woken = race(race(arrival(&ends), freed), state.clock.sleep_until(until));
        let given_up = race(state.draining.stopped(), connection.closed());
        let woken = race(woken, given_up).await;
        drop(held);
        if matches!(woken, Either::Right(_) | Either::Left(Either::Left(Either::Left(false)))) {
            return Ok(false);
        }
    }
}

/// Returns whether a message is available, the next offset of each queue that may be read, and the
/// next lease expiry.
async fn look(
    state: &State,
    header: &NotificationRequestHeader,
    popped: &Popped,
    queues: &[u32],
) -> (bool, Vec<(QueueHandle, u64)>, Option<Monotonic>) {
    let (now, all) = (state.clock.monotonic(), popped.queues.lock().await);
    let (mut has_message, mut ends, mut comes_again) = (false, Vec::new(), None::<Monotonic>);
    for id in queues {
        let queue = state.store.queue(&header.topic, *id);
        let committed = state.offsets().get(&header.topic, &header.consumer_group, *id as i32);
        let leases = all.get(id).filter(|leases| leases.hold_at(committed));
        let next = match (leases, committed) {
            (Some(leases), _) => leases.next(),
            (None, Some(committed)) => u64::try_from(committed).unwrap_or(0),
            (None, None) => queue.min_offset().0,
        };
        let is_free = leases.is_none_or(|leases| leases.may_go_on(header.order));
        let is_due = leases.is_some_and(|leases| {
            leases.due(now).next().is_some() && !(header.order && leases.is_blocked(now))
        });
        has_message |= is_due || is_free && queue.max_offset().0 > next;
        let ends_next = leases.and_then(Leases::next_end);
        comes_again = comes_again.into_iter().chain(ends_next).min();
        if is_free {
            ends.push((queue, next));
        }
    }
    (has_message, ends, comes_again)
}

pub(super) fn millis(number: i64) -> Duration {
    Duration::from_millis(u64::try_from(number).unwrap_or(0))
}
