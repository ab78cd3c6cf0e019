//! Moves a group's retries to the retry topic that its consumers read.
//!
//! Pulling consumers read `%RETRY%GROUP`, and POP consumers read `%RETRY%GROUP_TOPIC`. The broker
//! cannot know how a group will consume later, so a consumer's request moves the retries that wait
//! in the other topic. A retry is leased, copied and then acknowledged, so a crash can duplicate it
//! but never loses it.

use std::sync::Arc;
use std::time::Duration;

use message::record::{View, views};
use message::{property, topic};
use protocol::body::{SubscriptionGroupConfig, TopicConfig};
use protocol::{RemotingCommand, ResponseCode};
use state::Update;

use crate::base::Refusal;
use crate::base::properties::{self, text_of};
use crate::commit::Exemption;
use crate::commit::append::{self, copy_of};
use crate::services::pop::delivery::{Found, lease_messages, return_undelivered};
use crate::services::pop::leases::Mode;
use crate::services::pop::priority::Scan;
use crate::services::pop::request::{COUNT_MAX, PopRequest, Purpose};
use crate::services::pop::retry_topic;
use crate::services::pop::service::{GroupQueue, Pops};
use crate::services::pop::views::Queues;
use crate::services::pop::wakeups::Wakeups;
use crate::services::queues::await_acknowledged;
use crate::services::retry::redelivery;
use crate::services::subscription::{Filter, TagFilter};

/// The time after which a retry that could not be moved is tried again.
const BACKOFF: Duration = Duration::from_secs(10);
/// The mode in which retries are leased.
pub(super) const MODE: Mode<'_> = Mode::PLAIN;

/// Returns the name and the queues of the group's pull retry topic if it has messages that no
/// connected consumer will pull.
pub(super) fn unread_pull_retries(
    pops: &Pops,
    group: &str,
    popped: &str,
) -> Option<(String, Vec<u32>)> {
    let name = topic::retry(group);
    let queues = pending_queues(pops, &name, group);
    let is_unread =
        !queues.is_empty() && name != popped && !redelivery::is_pulled(&pops.clients, group);
    is_unread.then_some((name, queues))
}

/// Moves a batch of retries to the POP retry topics, for a group that pops the topic `popped`.
pub(super) async fn before_pop(
    pops: &Pops,
    group: &SubscriptionGroupConfig,
    popped: &str,
) -> Wakeups {
    let Some((name, queues)) = unread_pull_retries(pops, &group.group_name, popped) else {
        return Wakeups::default();
    };
    Box::pin(relay(pops, group, &name, &queues, Filter::Tags(TagFilter::All))).await
}

/// Moves a batch from each POP retry topic if `pull` is a group's pull of its own retry topic.
/// Leaves a topic to `dispatch` if that returns true for the group and the original topic.
pub(crate) async fn before_pull(
    pops: &Pops,
    pull: &RemotingCommand,
    dispatch: impl Fn(&str, &str) -> bool,
) {
    let field = |name| pull.ext_fields.get(name);
    let owner = field("topic").and_then(|name| name.strip_prefix(topic::RETRY_PREFIX));
    let Some(name) = owner.filter(|_| owner == field("consumerGroup")) else { return };
    let is_served = |it: &Arc<SubscriptionGroupConfig>| it.consume_enable && pops.is_ready();
    let Some(group) = pops.tables.group(name).filter(is_served) else { return };
    let prefix = topic::pop_retry(name, "");
    let sources = pops.state().offsets.topics_with_prefix(&prefix, name);
    for source in sources {
        let (origin, queues) = (&source[prefix.len()..], pending_queues(pops, &source, name));
        let is_wanted = !queues.is_empty()
            && retry_topic::find(&pops.tables, name, origin).is_some()
            && !pops.clients.consumers().has_unsubscribed(name, origin);
        if is_wanted
            && !dispatch(name, origin)
            && let Ok(filter) = retry_topic::filter(origin)
        {
            Box::pin(relay(pops, &group, &source, &queues, filter)).await;
        }
    }
}

/// Returns the queues of a retry topic that have messages for the group, if this broker can move
/// messages now.
pub(crate) fn pending_queues(pops: &Pops, topic: &str, group: &str) -> Vec<u32> {
    if pops.store.disk_full().is_some() {
        return Vec::new();
    }
    let is_pending = |id: &u32| {
        pops.store.find_queue(topic, *id).is_some_and(|queue| {
            let committed = pops.machine.offset(topic, group, *id as i32).unwrap_or(0);
            pops.history().first_offset(&queue).max(committed as u64) < queue.appended_end().0
        })
    };
    (0..pops.tables.topic(topic).map_or(0, |it| it.read_queue_nums)).filter(is_pending).collect()
}

/// Leases a batch of the retries of the group `name` to this broker.
pub(crate) async fn lease(
    pops: &Pops,
    name: &str,
    source: &str,
    queues: &[u32],
    filter: Filter,
) -> Result<Found, Refusal> {
    let pop = PopRequest {
        bytes_max: u64::MAX,
        topic: source,
        group: name,
        count_max: COUNT_MAX,
        invisible_time: BACKOFF,
        from_first: true,
        confirms_skip: false,
        started_ms: None,
        mode: MODE,
        consumer: &pops.tables.name,
        auto_renew: None,
        mixed: None,
        purpose: Purpose::Relay,
        filter,
    };
    // These leases are not deliveries, so neither the retry limit nor the retry policy applies.
    let unlimited = SubscriptionGroupConfig {
        group_name: name.to_owned(),
        retry_max_times: i32::MAX,
        ..Default::default()
    };
    let leases = pops.table.of(source, name);
    lease_messages(pops, &pop, &unlimited, &leases, Queues::Listed(queues), Scan::Plain).await
}

/// Moves a batch of retries out of `source`. A failure only delays them.
async fn relay(
    pops: &Pops,
    group: &SubscriptionGroupConfig,
    source: &str,
    queues: &[u32],
    filter: Filter,
) -> Wakeups {
    let name = group.group_name.as_str();
    let warn = |refusal: Refusal| {
        tracing::warn!(
            source,
            group = name,
            "failed to move a retry: {}; retrying",
            refusal.remark
        );
    };
    let leased = lease(pops, name, source, queues, filter).await;
    let Ok(found) = leased.map_err(warn) else { return Wakeups::default() };
    let (mut moved_to, mut failure) = (Vec::new(), None);
    for record in &found.records {
        for (view, _) in views(record).flatten() {
            match move_one(pops, group, &view, found.handle_ms).await {
                Ok(destination) => moved_to.push(destination),
                Err(refusal) => failure = Some(refusal),
            }
        }
    }
    if let Some(refusal) = failure {
        warn(refusal);
        return_undelivered(pops, source, name, &found, BACKOFF).await;
    }
    if !moved_to.is_empty() && pops.log.catch_up().await.is_ok() {
        runtime::sometimes!("broker: retries were moved to the topic that their group reads");
        moved_to.dedup();
        for destination in moved_to {
            // After a timeout, a later request receives the copies.
            let queue = pops.store.queue(&destination.topic_name, 0);
            let _ = await_acknowledged(pops, &queue).await;
        }
    }
    found.wakeups
}

/// Copies a leased retry to the other kind of retry topic, and acknowledges the original.
pub(crate) async fn move_one(
    pops: &Pops,
    group: &SubscriptionGroupConfig,
    view: &View<'_>,
    handle_ms: i64,
) -> Result<Arc<TopicConfig>, Refusal> {
    let name = group.group_name.as_str();
    let mut properties = view.properties.to_vec();
    let destination = if let Some(origin) = topic::pop_retry_origin(view.topic, name) {
        properties::set(&mut properties, property::RETRY_TOPIC, origin);
        redelivery::pull_destination(&pops.tables, group).await?
    } else {
        let origin = text_of(view, property::RETRY_TOPIC);
        let origin =
            origin.filter(|origin| pops.tables.topic(origin).is_some()).ok_or_else(|| {
                Refusal::new(ResponseCode::TOPIC_NOT_EXIST, "its original topic does not exist")
            })?;
        let destination = redelivery::pop_destination(&pops.tables, (name, origin)).await?;
        pops.table.wake(origin, name);
        destination
    };
    let queue = redelivery::tracked_queue(&pops.log, &destination, name).await?;
    let copy =
        append::write(&pops.writer, &[copy_of(view, &queue, &[&properties])], |_| ()).await?;
    copy.accept_uncommitted(Exemption::LaterReceipt);
    let source = GroupQueue { topic: view.topic, group: name, queue_id: view.queue_id };
    let acknowledge = |offset, _, update: &mut Update| update.remove.push(offset);
    source.update_leased(pops, &[view.queue_offset.0], handle_ms, acknowledge).await?;
    Ok(destination)
}
