//! Decides whether a group may skip the backlog of a queue in which it has no offset.
//!
//! Only a group that is new to the topic may. Its consumers start and commit one queue at a time,
//! so the group stays new for a while after its first commit. That is remembered only in memory,
//! because forgetting it causes a replay and never a loss. To avoid that replay, the leader commits
//! the starts of all queues at once if it knows that the group starts at the end (`first_offsets`).

use std::collections::BTreeMap;
use std::time::Duration;

use message::record::View;
use message::{PhysicalOffset, topic};
use runtime::Monotonic;
use runtime::sync::Mutex;
use store::{GetRequest, QueueHandle, Store};

use crate::log::Replica;
use crate::services::queues::bytes_behind;

/// How long a group stays new after its last request without any offset in the topic.
const NEW_FOR: Duration = Duration::from_secs(600);
/// The maximum number of remembered pairs of a topic and a group.
const ENTRIES_MAX: usize = 100_000;

/// The time and the end of the log at which groups were last seen without an offset in a topic.
#[derive(Default)]
pub(crate) struct NewGroups(Mutex<BTreeMap<(String, String), (Monotonic, u64)>>);

impl NewGroups {
    /// Returns the log offset before which the group may skip the topic's messages. It is 0 unless
    /// the group is new to the topic.
    pub(crate) fn skippable_before(&self, topic: &str, group: &str, replica: &Replica) -> u64 {
        let has_offsets = replica.state().offsets.has_any(topic, group);
        let (key, mut entries) = ((topic.to_owned(), group.to_owned()), self.0.lock());
        if has_offsets {
            return entries.get(&key).map_or(0, |(_, log_end)| *log_end);
        }
        let is_valid = topic::validate(topic).is_ok() && message::group::validate(group).is_ok();
        if is_valid && entries.len() < ENTRIES_MAX {
            entries.insert(key, (replica.clock.monotonic(), replica.store.appended().reached()));
        }
        u64::MAX
    }

    /// Returns true if this broker has recently seen the group without an offset in the topic.
    pub(crate) fn contains(&self, topic: &str, group: &str) -> bool {
        self.0.lock().contains_key(&(topic.to_owned(), group.to_owned()))
    }

    /// Returns the time in ms since the group started to consume the topic, or `None` if it has no
    /// offsets. The time is rounded up, and is `u64::MAX` if the group is no longer new.
    pub(crate) fn age_ms(&self, topic: &str, group: &str, replica: &Replica) -> Option<u64> {
        replica.state().offsets.has_any(topic, group).then(|| {
            let entry = self.0.lock().get(&(topic.to_owned(), group.to_owned())).copied();
            let now = replica.clock.monotonic();
            entry.map_or(u64::MAX, |(seen_at, _)| now.since(seen_at).as_millis() as u64 + 1)
        })
    }

    /// Forgets the groups that are no longer new.
    pub(crate) fn expire(&self, now: Monotonic) {
        self.0.lock().retain(|_, (seen_at, _)| now.since(*seen_at) < NEW_FOR);
    }
}

/// Returns true if the group must start at the queue's first message, given the result of
/// [`NewGroups::skippable_before`].
pub(crate) async fn must_read_all(
    replica: &Replica,
    queue: &QueueHandle,
    skippable_before: u64,
) -> bool {
    let store = &replica.store;
    match skippable_before {
        0 => true,
        u64::MAX => false,
        // A tiered message precedes the local log.
        before
            if store.min_offset().0 <= before && replica.history().starts_in_tier(queue).await =>
        {
            false
        }
        before => first_record(store, queue).await.is_none_or(|first| first.0 >= before),
    }
}

/// Returns the physical offset of the queue's first stored message.
pub(crate) async fn first_record(store: &Store, queue: &QueueHandle) -> Option<PhysicalOffset> {
    let from = queue.min_offset();
    let request = GetRequest { queue, from, count_max: 1, bytes_max: 1, filter: &|_| true };
    let result = store.get(&request).await;
    let record = result.messages.first()?;
    View::parse(record).ok().map(|view| view.physical_offset)
}

/// Returns true if the recovered queue still has its first message and that message is close to the
/// end of the log. A new group starts at the beginning of such a queue regardless of its policy, so
/// that it does not miss messages sent before its first heartbeat.
pub(crate) async fn is_first_message_recent(replica: &Replica, queue: &QueueHandle) -> bool {
    let store = &replica.store;
    if queue.min_offset().0 > 0 {
        // The first message may be in a missing segment.
        return store.is_trimmed()
            && bytes_behind(store, store.min_offset()) <= replica.config().young_queue_bytes_max;
    }
    let first = first_record(store, queue).await;
    // The read raises the minimum offset if retention has deleted the message, but has not cleaned
    // the queue yet.
    queue.min_offset().0 == 0
        && first.is_none_or(|first| {
            bytes_behind(store, first) <= replica.config().young_queue_bytes_max
        })
}
