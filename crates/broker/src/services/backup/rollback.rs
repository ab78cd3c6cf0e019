//! Finds the messages that RocketMQ would lose, because they are only in the bucket.

use std::collections::BTreeSet;

use runtime::Disk;
use store::Store;

use crate::base::{BrokerConfig, StartError};
use crate::snapshot::load::saved_state;

/// Returns `None` if the store of a stopped broker has no packs in a bucket. Otherwise returns the
/// topics that have unexpired messages before the local log.
///
/// # Errors
/// Returns an error if the metadata files are unreadable.
pub async fn tiered_topics(
    disk: &Disk,
    config: &BrokerConfig,
    store: &Store,
) -> Result<Option<BTreeSet<String>>, StartError> {
    let state = saved_state(disk, config).await?;
    if state.tier.segments.is_empty() {
        return Ok(None);
    }
    let is_tiered = |queue: &store::QueueHandle| {
        let first = state.topics.queue_starts(queue.topic()).get(&queue.queue_id()).copied();
        state.topics.get(queue.topic()).is_some() && first.unwrap_or(0) < queue.min_offset().0
    };
    Ok(Some(store.queues().into_iter().filter(is_tiered).map(|it| it.topic().to_owned()).collect()))
}
