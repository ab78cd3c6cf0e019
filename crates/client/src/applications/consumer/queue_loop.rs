//! The pull loop for one assigned queue.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use message::{MessageExt, MessageQueue, QueueOffset, property, topic};
use protocol::ResponseCode;
use runtime::sometimes;
use runtime::sync::{Either, race};

use super::member::{AssignedQueue, Member};
use super::ordered_queue::Batch;
use super::progress::Taken;
use super::reaction::{self, Reaction};
use super::requests::{PullRequest, PullResponse};
use super::{commit, deliver};
use crate::config::ConsumeFrom;
use crate::error::ClientError;
use crate::route::MASTER_ID;

/// Pulls the queue until it is revoked. `shared` is true if the group has other consumers, one of
/// which may have just released the queue.
pub(crate) async fn run(member: Arc<Member>, assigned: Arc<AssignedQueue>, shared: bool) {
    race(assigned.dropped.stopped(), async {
        if shared {
            member.client.0.clock.sleep(member.config.takeover_pause).await;
        }
        begin(&member, &assigned).await;
        pull(&member, &assigned).await;
    })
    .await;
}

/// Determines the start offset, retrying until it succeeds. Guessing an offset would skip or repeat
/// messages.
pub(crate) async fn begin(member: &Member, assigned: &AssignedQueue) {
    loop {
        match resolve_start_offset(member, assigned).await {
            Ok(from) => {
                let from = assigned.begin(from);
                tracing::debug!(queue = %assigned.queue, %from, "started consuming the queue");
                return report_position(member, &assigned.queue, from);
            }
            Err(error) => {
                member.denial.record(&error);
                match &error {
                    // Log a warning, because an offsets file error requires action by the user.
                    ClientError::Offsets { .. } => {
                        tracing::warn!(queue = %assigned.queue, %error, "failed to load the start offset; retrying");
                    }
                    _ => {
                        tracing::debug!(queue = %assigned.queue, %error, "failed to get the start offset")
                    }
                }
                member.client.0.clock.sleep(member.config.pull_error_pause).await;
            }
        }
    }
}

/// Reports a position from the broker, which may result from a reset whose notification was lost.
fn report_position(member: &Member, queue: &MessageQueue, offset: QueueOffset) {
    member.processed_retries.forget(queue);
    member.observer.begins(queue, offset);
}

/// Determines the start offset of a queue that is released before consumption began, so that the
/// offset can be committed. Otherwise, the next owner might start at the end of the queue.
///
/// Does nothing for `ConsumeFrom::Last`, because the current end may be past messages that another
/// consumer has yet to process.
pub(crate) async fn init_offset_before_release(member: &Member, assigned: &AssignedQueue) {
    if assigned.ceiling().is_none()
        && member.config.from != ConsumeFrom::Last
        && let Ok(from) = resolve_start_offset(member, assigned).await
    {
        member.observer.begins(&assigned.queue, assigned.begin(from));
    }
}

async fn resolve_start_offset(
    member: &Member,
    assigned: &AssignedQueue,
) -> Result<QueueOffset, ClientError> {
    let (client, queue) = (&member.client, &assigned.queue);
    let (group, exact) = (&member.config.group, member.config.from_is_exact);
    let committed = match &member.local {
        Some(local) => local.get(queue).await?,
        None => client.query_start(group, queue, exact, member.count_at_end(queue)).await?,
    };
    if let Some(offset) = committed {
        return Ok(offset);
    }
    match member.config.from {
        // Every message in the retry topic belongs to this group, so none may be skipped.
        _ if queue.topic.starts_with(topic::RETRY_PREFIX) => Ok(QueueOffset(0)),
        // A queue created after the consumer started contains only new messages, so read all of it.
        ConsumeFrom::Last if exact && member.is_new(queue) => client.min_offset(queue).await,
        ConsumeFrom::Last => client.max_offset(queue).await,
        ConsumeFrom::First => client.min_offset(queue).await,
        ConsumeFrom::Timestamp(at) => client.search_offset(queue, at).await,
    }
}

/// Pulls and dispatches messages until the future is dropped.
pub(crate) async fn pull(member: &Arc<Member>, assigned: &Arc<AssignedQueue>) {
    let (client, config) = (&member.client, &member.config);
    let (mut broker_id, mut reported) = (MASTER_ID, None);
    loop {
        let (from, epoch) = wait_for_capacity(member, assigned).await;
        let request = PullRequest {
            group: &config.group,
            queue: &assigned.queue,
            from,
            count_max: config.pull_count_max,
            hold: config.pull_hold,
            timeout: config.pull_timeout,
            subscription: None,
            version: member.version,
            broker_id,
        };
        let started = client.0.clock.monotonic();
        let Either::Left(response) = race(client.pull(&request), assigned.moved.notified()).await
        else {
            continue;
        };
        assigned.last_pull.store(client.0.clock.now_ms(), Ordering::Relaxed);
        let waited = client.0.clock.monotonic().since(started);
        let reaction = match &response {
            Ok(pulled) => reaction::to_answer(pulled.code, from, pulled.next_begin, waited),
            Err(error @ ClientError::Refused { code, .. }) => {
                member.denial.record(error);
                if *code == ResponseCode::SYSTEM_ERROR && reported.replace(from) != Some(from) {
                    tracing::warn!(queue = %assigned.queue, %error, "failed to pull; retrying");
                }
                reaction::to_answer(*code, from, from, waited)
            }
            Err(error) => {
                tracing::debug!(queue = %assigned.queue, %error, "failed to pull");
                client.request_route_refresh();
                Reaction::Pause
            }
        };
        tracing::trace!(group = %config.group, queue = %assigned.queue, %from, ?reaction, "pulled");
        broker_id = response.as_ref().map_or(MASTER_ID, |pulled| pulled.suggested_broker_id);
        react(member, assigned, reaction, response.ok(), epoch).await;
    }
}

/// Waits until the in-flight limits allow another pull. Returns the pull offset and the current
/// epoch.
async fn wait_for_capacity(member: &Member, assigned: &AssignedQueue) -> (QueueOffset, u64) {
    let config = &member.config;
    loop {
        let next = assigned.with(|progress| {
            let has_capacity = progress.count() < config.in_flight_count_max
                && progress.bytes() < config.in_flight_bytes_max
                && progress.span() < config.in_flight_span_max;
            has_capacity.then(|| (progress.next(), progress.epoch()))
        });
        match next.flatten() {
            Some(next) => return next,
            None => assigned.freed.notified().await,
        }
    }
}

async fn react(
    member: &Arc<Member>,
    assigned: &Arc<AssignedQueue>,
    reaction: Reaction,
    pulled: Option<PullResponse>,
    epoch: u64,
) {
    let (clock, error_pause) = (&member.client.0.clock, member.config.pull_error_pause);
    match (reaction, pulled) {
        (Reaction::Consume, Some(mut pulled)) => match pulled.messages(&assigned.queue) {
            Ok(messages) => {
                consume(member, assigned, messages, pulled.next_begin, epoch).await;
            }
            Err(error) => {
                tracing::warn!(queue = %assigned.queue, %error, "failed to decode the pulled messages");
                clock.sleep(error_pause).await;
            }
        },
        (Reaction::Advance(pause), Some(pulled)) => {
            assigned.with_progress_in_epoch(epoch, |progress| progress.scanned(pulled.next_begin));
            if pause > Duration::ZERO {
                clock.sleep(pause).await;
            }
        }
        (Reaction::Correct, Some(pulled)) => {
            sometimes!("a consumer's offset was corrected");
            let (queue, to) = (&assigned.queue, pulled.next_begin);
            let code = ResponseCode::PULL_OFFSET_MOVED;
            tracing::warn!(%queue, %to, %code, remark = %pulled.remark, "correcting an out-of-range offset");
            report_position(member, queue, to);
            assigned.correct(epoch, to);
            // The broker trusts this client after its next pull, even if it restarts with the old file.
            if member.local.is_some()
                && let Err(error) = commit::try_commit(member, assigned).await
            {
                tracing::warn!(%queue, %error, "failed to save the corrected broadcast offset");
            }
        }
        (Reaction::Introduce, _) => {
            member.client.request_heartbeat();
            clock.sleep(error_pause).await;
        }
        _ => clock.sleep(error_pause).await,
    }
}

/// Restores the original topic of a message that was read from the retry topic.
fn restore_original_topic(stored: &mut MessageExt) {
    let message = &mut stored.message;
    if let Some(sent_to) = message.properties.get(property::RETRY_TOPIC) {
        message.topic = sent_to.to_owned();
    }
}

/// Marks the messages that match the tag filter as in flight, and dispatches them in batches as
/// concurrency permits become available.
async fn consume(
    member: &Arc<Member>,
    assigned: &Arc<AssignedQueue>,
    mut messages: Vec<MessageExt>,
    next_begin: QueueOffset,
    epoch: u64,
) {
    if topic::is_retry(&assigned.queue.topic) {
        messages.iter_mut().for_each(restore_original_topic);
    }
    let wanted = |message: &MessageExt| {
        member.filters.get(&assigned.queue.topic).is_none_or(|it| it.wants(message.message.tags()))
    };
    let taken = assigned.with_progress_in_epoch(epoch, |progress| {
        let mut taken: Vec<(Taken, MessageExt)> = Vec::new();
        for message in messages.into_iter().filter(wanted) {
            // A decompressed body can be much larger than its record.
            let size = message.message.body.len().max(message.store_size as usize);
            let at = progress.take(message.queue_offset, size);
            taken.extend(at.map(|at| (at, message)));
        }
        let moved = next_begin > progress.next() || !taken.is_empty();
        progress.scanned(next_begin);
        (taken, moved)
    });
    let Some((mut taken, moved)) = taken else {
        return;
    };
    if !moved {
        member.client.0.clock.sleep(member.config.pull_error_pause).await;
    }
    while !taken.is_empty() {
        let rest = taken.split_off(taken.len().min(member.config.batch_max.max(1)));
        let (at, messages) = std::mem::replace(&mut taken, rest).into_iter().unzip();
        let batch = Batch { taken: at, messages };
        if member.is_polled {
            member.add_polled(assigned, batch);
            continue;
        }
        if let Some(ordered) = &assigned.ordered {
            ordered.push(batch);
            continue;
        }
        let Ok(permit) = member.permits.clone().acquire_owned().await else {
            return;
        };
        let delivery = deliver::run(member.clone(), assigned.clone(), batch, permit);
        member.client.0.tasks.detach("consume", delivery);
    }
}
