//! The recent events that explain why a consumer group does not advance. They outlive role changes,
//! but not the process.

use std::collections::BTreeMap;

use runtime::Monotonic;
use runtime::sync::Mutex;
use state::Skip;

/// A topic and a queue ID.
pub(crate) type QueueName = (String, u32);

/// A rejected or delayed request.
#[derive(Clone)]
pub(crate) struct Hindrance {
    pub(crate) at: Monotonic,
    pub(crate) cause: String,
}

/// The foreign messages that the readers of one queue have skipped.
#[derive(Clone, Copy)]
pub(crate) struct Skipped {
    pub(crate) skip: Skip,
    /// The time of the last skip, and the position of the state then.
    pub(crate) at: Monotonic,
    pub(crate) position: u64,
}

#[derive(Clone, Default)]
pub(crate) struct Events {
    pub(crate) denied: Option<Hindrance>,
    pub(crate) throttled: Option<Hindrance>,
    /// The latest drop of a waiting message, and the earliest born time of the dropped messages.
    pub(crate) dropped: Option<(Monotonic, u64)>,
    /// The start of each direct delivery in flight, by connection.
    pub(crate) direct: BTreeMap<u64, Monotonic>,
    pub(crate) client_retry_limit: Option<i32>,
    /// The offset of the foreign message at which a read of each queue last ended.
    pub(crate) blocked: BTreeMap<QueueName, u64>,
    /// The skips that are not queued for the log. Only a leader can queue them.
    pub(crate) skipped: BTreeMap<QueueName, Skipped>,
    pub(crate) transferred_count: u64,
    pub(crate) skipped_count: u64,
    pub(crate) dropped_count: u64,
}

/// The events by group. Callers record only the events of existing groups, which bounds the table.
#[derive(Default)]
pub(crate) struct GroupEvents(Mutex<BTreeMap<String, Events>>);

impl GroupEvents {
    pub(crate) fn update(&self, group: &str, change: impl FnOnce(&mut Events)) {
        change(self.0.lock().entry(group.to_owned()).or_default());
    }

    pub(crate) fn of(&self, group: &str) -> Events {
        self.0.lock().get(group).cloned().unwrap_or_default()
    }

    /// Forgets the events that end with a queue's reset to `offset`.
    pub(crate) fn reset(&self, group: &str, queue: &QueueName, offset: i64) {
        if let Some(events) = self.0.lock().get_mut(group) {
            if events.skipped.get(queue).is_some_and(|entry| entry.skip.is_recovered_from(offset)) {
                events.skipped.remove(queue);
            }
            events.blocked.remove(queue);
            events.dropped = None;
        }
    }

    /// Removes the events of deleted groups, and returns the names of the other groups.
    pub(crate) fn retain(&self, exists: impl Fn(&str) -> bool) -> Vec<String> {
        let mut groups = self.0.lock();
        groups.retain(|name, _| exists(name));
        groups.keys().cloned().collect()
    }
}
