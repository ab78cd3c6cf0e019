//! Offset resets: INVOKE_BROKER_TO_RESET_OFFSET (222) and CLONE_GROUP_OFFSET (314).
//!
//! As in RocketMQ 5, the broker moves the offsets itself. Consumers cache their offsets, so the
//! broker discards the commits for a queue until its next pull, and redirects that pull with
//! PULL_OFFSET_MOVED. As in RocketMQ 4, the broker also sends RESET_CONSUMER_CLIENT_OFFSET (220) to
//! the connected consumers, which interrupts their long polls and reaches broadcast consumers.

use std::collections::BTreeMap;
use std::ops::Range;

use message::MessageQueue;
use protocol::body::ResetOffsetBody;
use protocol::header::{CloneGroupOffsetRequestHeader, ResetOffsetRequestHeader};
use protocol::{Language, RemotingCommand, RequestCode, ResponseCode};
use state::{Change, GroupOffset, queue_key};
use store::Boundary;

use crate::base::{HandlerResult, Refusal, success};
use crate::commit::Committed;
use crate::handlers::context::{Context, Leader};
use crate::services::clients::registry::ClientRegistry;
use crate::services::consume::lost_tail::consumed_offset;
use crate::services::queues::{self, find_current};

/// Whether a reset notifies the consumers. Each notice pauses a Java consumer for at least 10 s.
#[derive(PartialEq, Eq)]
pub(crate) enum Notice {
    Send,
    /// The request repeats a reset under a write name.
    Omit,
}

/// Resets a group's offsets in a topic and notifies its consumers. Responds once the reset is
/// committed.
pub(crate) async fn reset(
    cx: &Context,
    leader: &Leader,
    request: &RemotingCommand,
    notice: Notice,
) -> HandlerResult {
    let header: ResetOffsetRequestHeader = request.header()?;
    let mut offset_table = BTreeMap::new();
    for id in queue_ids(cx, &header)? {
        let queue = MessageQueue::new(header.topic.as_str(), cx.name.as_str(), id);
        offset_table.insert(queue, target_offset(cx, &header, id as i32).await?);
    }
    let body = ResetOffsetBody { offset_table };
    let committed = move_offsets(cx, leader, &header, &body).await?;
    if notice == Notice::Send {
        notify_consumers(&cx.clients, header, &body);
        leader.originals.add_reset(&cx.clock, request);
    }
    committed.confirm(leader)?;
    Ok(success(request).with_body(body.encode()).into())
}

/// Checks that the topic and the group exist, and returns the IDs of the queues to reset.
fn queue_ids(cx: &Context, header: &ResetOffsetRequestHeader) -> Result<Range<u32>, Refusal> {
    let ResetOffsetRequestHeader { topic, group, .. } = header;
    let count = cx.tables.known_topic(topic)?.read_queue_nums;
    // Committing or cloning offsets does not create a group.
    if cx.tables.group(group).is_none() && cx.state().offsets.of(topic, group).is_empty() {
        let remark = format!("Group {group} does not exist");
        return Err(Refusal::new(ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST, remark));
    }
    match header.queue_id.and_then(|id| u32::try_from(id).ok()) {
        Some(id) if id < count => Ok(id..id + 1),
        None if count > 0 => Ok(0..count),
        _ => Err(Refusal::system(format!(
            "no queue to reset; topic {topic} has {count} readable queues"
        ))),
    }
}

/// Returns a queue's new offset, which the request gives directly or as a timestamp.
async fn target_offset(
    cx: &Context,
    header: &ResetOffsetRequestHeader,
    queue_id: i32,
) -> Result<i64, Refusal> {
    let topic = &header.topic;
    let queue = find_current(cx, topic, queue_id).await?;
    let range =
        queue.as_ref().map(|queue| (cx.history().first_offset(queue), queue.max_offset().0));
    let (min, max) = range.map_or((0, 0), |(min, max)| (min as i64, max as i64));
    // `isForce` does not apply here, because mqadmin never sets it together with an offset.
    if let Some(offset) = header.offset.filter(|offset| *offset >= 0) {
        // RocketMQ also accepts the offset after the end, which would skip the next message.
        if !(min..=max + 1).contains(&offset) {
            let remark = format!("Target offset {offset} not in consume queue range [{min}-{max}]");
            return Err(Refusal::system(remark));
        }
        return Ok(offset.min(max));
    }
    let found = match (&queue, u64::try_from(header.timestamp)) {
        (Some(queue), Ok(time)) => {
            match cx.history().search_offset(queue, time, Boundary::Lower).await? as i64 {
                // A missing segment may contain earlier messages that are after the time.
                found if found == min => queues::first_offset(cx, queue)? as i64,
                found => found,
            }
        }
        _ => max,
    };
    let committed = cx.machine.offset(topic, &header.group, queue_id);
    Ok(committed.filter(|_| !header.is_force).map_or(found, |committed| found.min(committed)))
}

/// Commits the new offsets, which drops the group's pop leases, and wakes its waiting pops.
async fn move_offsets(
    cx: &Context,
    leader: &Leader,
    header: &ResetOffsetRequestHeader,
    body: &ResetOffsetBody,
) -> Result<Committed, Refusal> {
    let ResetOffsetRequestHeader { topic, group, .. } = header;
    let mut changes = Vec::new();
    let mut replayed = Vec::new();
    for (queue, offset) in &body.offset_table {
        changes.push(Change::Reset(GroupOffset::new(topic, group, queue.queue_id as i32, *offset)));
        if replays_truncated_queue(cx, queue, *offset) {
            replayed.push((topic.clone(), queue.queue_id));
            let queue = queue.queue_id as i32;
            if cx.state().skips.get(&queue_key(topic, group, queue)).is_some() {
                changes.push(Change::SetSkip {
                    topic: topic.clone(),
                    group: group.clone(),
                    queue,
                    skip: None,
                });
            }
        }
    }
    let submitted = leader.log.submit(changes).await;
    leader.pops.table.wake(topic, group);
    if submitted.is_ok() {
        // The skips are only in memory while a replica has an older version.
        for queue in &replayed {
            cx.machine.group_events.reset(group, queue, 0);
        }
    }
    submitted
}

/// Returns true if the messages before `offset` are deleted. Such a reset recovers all skipped
/// messages that still exist, so it ends their finding.
fn replays_truncated_queue(cx: &Context, queue: &MessageQueue, offset: i64) -> bool {
    let handle = cx.store.find_queue(&queue.topic, queue.queue_id);
    let first = handle.and_then(|handle| queues::first_offset(cx, &handle).ok());
    first.is_some_and(|first| first > 0 && offset <= first as i64)
}

/// Sends the new offsets to the group's connected consumers.
fn notify_consumers(
    clients: &ClientRegistry,
    header: ResetOffsetRequestHeader,
    body: &ResetOffsetBody,
) {
    let consumers = clients.consumer_channels(&header.group);
    let header = ResetOffsetRequestHeader { queue_id: None, offset: None, ..header };
    let notice = RemotingCommand::request(RequestCode::RESET_CONSUMER_CLIENT_OFFSET, &header);
    for (consumer, channel) in consumers {
        // The request's language is unreliable, because mqadmin 5 sets it to C++ for `-c CLUSTER`.
        let is_cpp = consumer.software.language == Language::CPP;
        let body = if is_cpp { body.encode_for_cpp() } else { body.encode() };
        if let Err(error) = channel.oneway(notice.clone().with_body(body)) {
            tracing::warn!(
                client = consumer.client,
                %error,
                "failed to notify a consumer of an offset reset; its next pull is redirected"
            );
        }
    }
}

/// Copies one group's offsets to another group.
pub(crate) async fn clone(
    cx: &Context,
    leader: &Leader,
    request: &RemotingCommand,
) -> HandlerResult {
    let header: CloneGroupOffsetRequestHeader = request.header()?;
    let CloneGroupOffsetRequestHeader { src_group, dest_group, topic, offline } = &header;
    // Include the commits that are still queued.
    leader.log.catch_up().await?;
    let mut changes = Vec::new();
    let topics = match topic.clone().filter(|topic| !topic.trim().is_empty()) {
        Some(topic) => vec![topic],
        None => cx.state().offsets.topics_of(src_group),
    };
    for topic in topics {
        let has_unsubscribed = cx.clients.consumers().has_unsubscribed(src_group, &topic);
        if cx.tables.topic(&topic).is_none() || has_unsubscribed && !offline {
            continue;
        }
        for (queue, offset) in cx.state().offsets.of(&topic, src_group) {
            let valid = consumed_offset(&cx.state(), &topic, src_group, queue).unwrap_or(offset);
            // Unlike a commit, this pair also overrides a pending reset.
            let target = GroupOffset::new(&topic, dest_group, queue, valid);
            changes.extend([Change::Reset(target.clone()), Change::EndReset(target)]);
            if valid < offset {
                // A reset would make an offset from a lost tail trusted.
                changes.push(Change::Commit(GroupOffset::new(&topic, dest_group, queue, offset)));
            }
        }
    }
    leader.log.submit(changes).await?.confirm(leader)?;
    Ok(success(request).into())
}
