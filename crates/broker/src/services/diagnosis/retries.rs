//! Counts the failed messages that await a retry. It works only during a query.
//!
//! The counts come from the delay index and the POP leases, so a new leader reports the same numbers.
//! The index has no destinations, so each role reads a pending delayed message once, and remembers
//! the retries among those messages.

use std::collections::BTreeMap;
use std::time::Duration;

use message::record::View;
use message::{PhysicalOffset, property, topic};
use protocol::body::RetryCounts;
use runtime::Monotonic;
use runtime::sync::yield_now;

use crate::base::properties::text_of;
use crate::services::pop::report::LeaseStatus;
use crate::services::pop::service::Pops;

/// The number of pending delayed messages above which the counts are unknown.
const DELAYED_MAX: u64 = 1_000_000;
/// The time that one query spends on reading messages. The next query continues from there.
const READ_TIME_MAX: Duration = Duration::from_millis(500);
/// The number of messages read between yields.
const READ_AT_ONCE: usize = 256;

#[derive(Default)]
pub(crate) struct Retries(tokio::sync::Mutex<DelayedRetries>);

#[derive(Default)]
struct DelayedRetries {
    /// The log offset below which all pending messages have been read.
    read_to: u64,
    /// The sorted log offsets, by group and original topic.
    offsets: BTreeMap<(String, String), Vec<u64>>,
}

impl Retries {
    /// Counts the retries of the group `only`, or of all groups.
    pub(crate) async fn count(&self, pops: &Pops, only: Option<&str>) -> RetryCounts {
        let mut counts = RetryCounts::default();
        add_leases(pops, only, &mut counts).await;
        let deadline = pops.clock.monotonic() + READ_TIME_MAX;
        let mut delayed = self.0.lock().await;
        if delayed.refresh(pops, deadline).await.is_none() {
            return counts;
        }
        let state = pops.state();
        for ((group, origin), offsets) in &delayed.offsets {
            if only.is_none_or(|name| name == group) && pops.tables.group(group).is_some() {
                // The deletion of a retry topic drops the earlier retries.
                let destination = topic::retry(group);
                let is_dropped =
                    |offset: &u64| state.topics.route(&destination, 0, *offset).is_none();
                let dropped = offsets.partition_point(is_dropped);
                counts.add(group, origin, (offsets.len() - dropped) as u64);
            }
        }
        counts.is_complete = true;
        counts
    }
}

impl DelayedRetries {
    /// Applies the changes of the delay index. Returns `None` if any pending message remains unread.
    async fn refresh(&mut self, pops: &Pops, deadline: Monotonic) -> Option<()> {
        let pending = pops.store.delayed_offsets(DELAYED_MAX).await;
        let pending = pending.inspect_err(log_failure).ok()??;
        self.offsets.retain(|_, offsets| {
            offsets.retain(|offset| pending.binary_search(offset).is_ok());
            !offsets.is_empty()
        });
        let first_unread = pending.partition_point(|offset| *offset < self.read_to);
        for chunk in pending[first_unread..].chunks(READ_AT_ONCE) {
            for offset in chunk {
                if pops.clock.monotonic() >= deadline {
                    return None;
                }
                let read = pops.store.known_message_at(PhysicalOffset(*offset)).await;
                let record = read.inspect_err(log_failure).ok()?;
                if let Some(key) = record.and_then(|record| group_and_origin(pops, &record)) {
                    self.offsets.entry(key).or_default().push(*offset);
                }
                self.read_to = offset + 1;
            }
            yield_now().await;
        }
        Some(())
    }
}

fn log_failure(error: &impl std::fmt::Display) {
    tracing::debug!(%error, "failed to read the delayed messages; the retry counts are unknown");
}

/// Returns the group and the original topic of a delayed message, if it is a retry.
fn group_and_origin(pops: &Pops, record: &[u8]) -> Option<(String, String)> {
    let view = View::parse(record).ok()?;
    let destination = text_of(&view, property::REAL_TOPIC)?;
    let group = destination.strip_prefix(topic::RETRY_PREFIX)?;
    // A client that sends its own retry can name any topic.
    let origin =
        text_of(&view, property::RETRY_TOPIC).filter(|name| pops.tables.topic(name).is_some());
    Some((group.to_owned(), origin.unwrap_or(destination).to_owned()))
}

/// Adds the popped messages that a consumer has failed, under their original topics.
async fn add_leases(pops: &Pops, only: Option<&str>, counts: &mut RetryCounts) {
    let groups = match only {
        Some(group) => BTreeMap::from([(group.to_owned(), pops.state().offsets.topics_of(group))]),
        None => pops.state().offsets.topics_by_group(),
    };
    for (group, topics) in &groups {
        for name in topics {
            if !pops.state().offsets.has_popped(name, group) {
                continue;
            }
            let mut returned = 0;
            let queues = pops.tables.topic(name).map_or(0, |config| config.read_queue_nums);
            for id in 0..queues {
                let Some(queue) = pops.store.find_queue(name, id) else { continue };
                let stored = pops.history().first_offset(&queue)..u64::MAX;
                let visit = pops.visit_leases(name, group, id, stored, |lease| {
                    let is_returned = lease.status == LeaseStatus::AwaitingRetry;
                    returned += u64::from(is_returned && !lease.is_suspended);
                });
                visit.await;
            }
            let origin = topic::pop_retry_origin(name, group)
                .filter(|_| !pops.tables.is_retry_topic_of_a_group(name));
            counts.add(group, origin.unwrap_or(name), returned);
            yield_now().await;
        }
    }
}
