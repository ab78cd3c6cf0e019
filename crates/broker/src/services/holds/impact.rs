//! Counts the messages that a retention would delete immediately.

use std::time::Duration;

use message::{group, topic};
use runtime::sync::yield_now;
use store::QueueHandle;

use crate::base::Refusal;
use crate::log::Replica;
use crate::log::history::is_tiered_topic;
use crate::services::consume::lost_tail::consumed_offset;

/// The time limit of a count. Clients time out after 3 s.
const COUNT_TIME_MAX: Duration = Duration::from_millis(1_500);

/// The messages that are older than a retention.
#[derive(Clone, Copy, Default)]
pub(crate) struct Impact {
    pub(crate) expired: u64,
    /// The expired messages that are unconsumed or only in the bucket, or whose topic has a longer
    /// retention of its own.
    pub(crate) protected: u64,
}

/// Counts the messages of `topic`, or all messages to which `fileReservedTime` applies. Returns
/// `None` if the number is unknown.
pub(super) async fn count(
    replica: &Replica,
    topic: Option<&str>,
    retention_ms: u64,
) -> Option<Impact> {
    let counting = Box::pin(count_older(replica, topic, retention_ms));
    let cause = match replica.clock.timeout(COUNT_TIME_MAX, counting).await {
        Ok(Ok(impact)) => return Some(impact),
        Ok(Err(refusal)) => refusal.remark,
        Err(_) => "timed out".to_owned(),
    };
    tracing::warn!(topic, cause, "failed to count the messages that a retention would delete");
    None
}

/// Returns the latest time of any replica, so that a slow clock neither avoids nor shortens a hold.
pub(super) fn latest_clock_ms(replica: &Replica) -> u64 {
    let inputs = replica.machine.retention_inputs.lock();
    let reports = inputs.recent_reports(replica.clock.monotonic());
    reports.map(|report| report.wall_ms).fold(replica.clock.now_ms(), u64::max)
}

async fn count_older(
    replica: &Replica,
    topic: Option<&str>,
    retention_ms: u64,
) -> Result<Impact, Refusal> {
    let cutoff_ms = latest_clock_ms(replica).saturating_sub(retention_ms);
    let store = &replica.store;
    let deletes_segments = topic.is_none() && replica.tier.is_none();
    let closed_to = store.closed_segments().last().map_or(0, |segment| segment.end);
    let mut impact = Impact::default();
    for queue in affected_queues(replica, topic) {
        let first = replica.history().first_offset(&queue);
        let mut end = replica.history().first_unexpired(&queue, cutoff_ms).await?;
        if deletes_segments {
            let closed = store.offsets_in(&queue, closed_to..closed_to).await;
            end = end.min(closed.map_err(Refusal::system)?.end);
        }
        if first < end {
            let local = queue.min_offset().0.clamp(first, end);
            let own = replica.own_retention(queue.topic());
            let overrides_topic =
                deletes_segments && own > Some(Duration::from_millis(retention_ms));
            let consumed = if overrides_topic {
                local
            } else {
                consumed_to(replica, &queue).clamp(local, end)
            };
            impact.expired += end - first;
            impact.protected += (local - first) + (end - consumed);
        }
        yield_now().await;
    }
    Ok(impact)
}

fn affected_queues(replica: &Replica, topic: Option<&str>) -> Vec<QueueHandle> {
    if let Some(topic) = topic {
        let ids = replica.store.next_offsets(topic).into_keys();
        return ids.filter_map(|id| replica.store.find_queue(topic, id)).collect();
    }
    let mut queues = replica.store.queues();
    queues.retain(|queue| {
        let name = queue.topic();
        let outlives_segments = replica.tier.is_some() && replica.own_retention(name).is_some();
        is_tiered_topic(name) && name != topic::TRACE && !outlives_segments
    });
    queues
}

/// Returns the offset up to which all groups have consumed a queue, or 0 if the topic has no group.
fn consumed_to(replica: &Replica, queue: &QueueHandle) -> u64 {
    let offsets = &replica.state().offsets;
    let groups = offsets.groups_of(queue.topic());
    let groups = groups.iter().filter(|name| *name != group::TRANSACTION);
    let committed = groups.map(|name| {
        consumed_offset(&replica.state(), queue.topic(), name, queue.queue_id() as i32)
    });
    committed.min().flatten().map_or(0, |offset| offset.max(0) as u64)
}
