//! Pulls one queue for as long as it is ours.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use message::{MessageExt, QueueOffset, property, topic};
use protocol::ResponseCode;
use runtime::sometimes;
use runtime::sync::{Either, race};

use super::ask::{Ask, Pulled};
use super::deliver;
use super::member::{Assigned, Member};
use super::ordered_queue::Batch;
use super::progress::Taken;
use super::reaction::{self, Reaction};
use crate::config::ConsumeFrom;
use crate::error::ClientError;
use crate::route::MASTER_ID;

/// Pulls until the queue is dropped. `shared`: the group has other members, one of which may have
/// had the queue a moment ago.
pub(crate) async fn run(member: Arc<Member>, assigned: Arc<Assigned>, shared: bool) {
    race(assigned.dropped.stopped(), async {
        if shared {
            member.client.0.clock.sleep(member.config.takeover_pause).await;
        }
        begin(&member, &assigned).await;
        pull(&member, &assigned).await;
    })
    .await;
}

/// Finds out where to begin. Tries until it is known: a guess would skip or repeat messages.
pub(crate) async fn begin(member: &Member, assigned: &Assigned) {
    loop {
        match where_to_begin(member, assigned).await {
            Ok(from) => {
                let from = assigned.begin(from);
                tracing::debug!(queue = %assigned.queue, %from, "the queue begins");
                return member.observer.begins(&assigned.queue, from);
            }
            Err(error) => {
                match &error {
                    // Nobody but the user can help.
                    ClientError::Offsets { .. } => {
                        tracing::warn!(queue = %assigned.queue, %error, "the queue waits");
                    }
                    _ => {
                        tracing::debug!(queue = %assigned.queue, %error, "where to begin is not known")
                    }
                }
                member.client.0.clock.sleep(member.config.pull_error_pause).await;
            }
        }
    }
}

/// Finds out where a queue would have begun, so that a member that leaves early can commit it: the next one
/// may be told to begin at the end. The end itself is not asked for: it may be past what another member has
/// yet to consume.
pub(crate) async fn begin_before_leaving(member: &Member, assigned: &Assigned) {
    if assigned.ceiling().is_none()
        && member.config.from != ConsumeFrom::Last
        && let Ok(from) = where_to_begin(member, assigned).await
    {
        member.observer.begins(&assigned.queue, assigned.begin(from));
    }
}

async fn where_to_begin(member: &Member, assigned: &Assigned) -> Result<QueueOffset, ClientError> {
    let (client, queue) = (&member.client, &assigned.queue);
    let (group, exact) = (&member.config.group, member.config.from_is_exact);
    let committed = match &member.local {
        Some(local) => local.get(queue).await?,
        None => client.begins_at(group, queue, exact).await?,
    };
    if let Some(offset) = committed {
        return Ok(offset);
    }
    match member.config.from {
        // A retry topic's messages are the group's own: none of them is passed over.
        _ if queue.topic.starts_with(topic::RETRY_PREFIX) => Ok(QueueOffset(0)),
        // Whoever waits for what comes next gets all of a queue that was not there.
        ConsumeFrom::Last if exact && member.is_new(queue) => client.min_offset(queue).await,
        ConsumeFrom::Last => client.max_offset(queue).await,
        ConsumeFrom::First => client.min_offset(queue).await,
        ConsumeFrom::Timestamp(at) => client.search_offset(queue, at).await,
    }
}

/// Pulls for ever.
pub(crate) async fn pull(member: &Arc<Member>, assigned: &Arc<Assigned>) {
    let (client, config) = (&member.client, &member.config);
    let mut broker_id = MASTER_ID;
    loop {
        let (from, epoch) = room(member, assigned).await;
        let ask = Ask {
            group: &config.group,
            queue: &assigned.queue,
            from,
            count_max: config.pull_count_max,
            hold: config.pull_hold,
            timeout: config.pull_timeout,
            expression: None,
            version: member.version,
            broker_id,
        };
        let started = client.0.clock.monotonic();
        let Either::Left(answer) = race(client.pull(&ask), assigned.moved.notified()).await else {
            continue;
        };
        assigned.last_pull.store(client.0.clock.now_ms(), Ordering::Relaxed);
        let waited = client.0.clock.monotonic().since(started);
        let reaction = match &answer {
            Ok(pulled) => reaction::to_answer(pulled.code, from, pulled.next_begin, waited),
            Err(ClientError::Refused { code, .. }) => {
                reaction::to_answer(*code, from, from, waited)
            }
            Err(error) => {
                tracing::debug!(queue = %assigned.queue, %error, "the pull failed");
                client.doubt_routes();
                Reaction::Pause
            }
        };
        tracing::trace!(group = %config.group, queue = %assigned.queue, %from, ?reaction, "pulled");
        broker_id = answer.as_ref().map_or(MASTER_ID, |pulled| pulled.suggested_broker_id);
        react(member, assigned, reaction, answer.ok(), epoch).await;
    }
}

/// Waits until the bounds allow one more pull; returns where it begins, and the progress's epoch.
async fn room(member: &Member, assigned: &Assigned) -> (QueueOffset, u64) {
    let config = &member.config;
    loop {
        let next = assigned.with(|progress| {
            let has_room = progress.count() < config.in_flight_count_max
                && progress.bytes() < config.in_flight_bytes_max
                && progress.span() < config.in_flight_span_max;
            has_room.then(|| (progress.next(), progress.epoch()))
        });
        match next.flatten() {
            Some(next) => return next,
            None => assigned.freed.notified().await,
        }
    }
}

async fn react(
    member: &Arc<Member>,
    assigned: &Arc<Assigned>,
    reaction: Reaction,
    pulled: Option<Pulled>,
    epoch: u64,
) {
    let (clock, error_pause) = (&member.client.0.clock, member.config.pull_error_pause);
    match (reaction, pulled) {
        (Reaction::Consume, Some(pulled)) => match pulled.messages(&assigned.queue) {
            Ok(messages) => {
                consume(member, assigned, messages, pulled.next_begin, epoch).await;
            }
            Err(error) => {
                tracing::warn!(queue = %assigned.queue, %error, "what was pulled is not readable");
                clock.sleep(error_pause).await;
            }
        },
        (Reaction::Advance(pause), Some(pulled)) => {
            assigned.with_since(epoch, |progress| progress.scanned(pulled.next_begin));
            if pause > Duration::ZERO {
                clock.sleep(pause).await;
            }
        }
        (Reaction::Correct, Some(pulled)) => {
            sometimes!("a consumer's offset was corrected");
            let (queue, to) = (&assigned.queue, pulled.next_begin);
            let code = ResponseCode::PULL_OFFSET_MOVED;
            tracing::warn!(%queue, %to, %code, remark = %pulled.remark, "the offset is corrected");
            member.observer.begins(queue, to);
            assigned.with_since(epoch, |progress| progress.restart(to));
        }
        (Reaction::Introduce, _) => {
            member.client.introduce();
            clock.sleep(error_pause).await;
        }
        _ => clock.sleep(error_pause).await,
    }
}

/// A message that comes again names the topic that it was sent to, as the first time.
fn name_its_topic(stored: &mut MessageExt) {
    let message = &mut stored.message;
    if let Some(sent_to) = message.properties.get(property::RETRY_TOPIC) {
        message.topic = sent_to.to_owned();
    }
}

/// Takes what is wanted into flight, then hands it over as permits become free.
async fn consume(
    member: &Arc<Member>,
    assigned: &Arc<Assigned>,
    mut messages: Vec<MessageExt>,
    next_begin: QueueOffset,
    epoch: u64,
) {
    if topic::is_retry(&assigned.queue.topic) {
        messages.iter_mut().for_each(name_its_topic);
    }
    let wanted = |message: &MessageExt| {
        member.filters.get(&assigned.queue.topic).is_none_or(|it| it.wants(message.message.tags()))
    };
    let taken = assigned.with_since(epoch, |progress| {
        let mut taken: Vec<(Taken, MessageExt)> = Vec::new();
        for message in messages.into_iter().filter(wanted) {
            let at = progress.take(message.queue_offset, message.store_size as usize);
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
