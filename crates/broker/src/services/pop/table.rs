//! The leader's leases and waiting pop requests, by topic and consumer group. The table lives as
//! long as the broker's role, and loads leases from the committed state on first use.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use runtime::sync::Mutex;

use crate::log::Machine;
use crate::services::pop::freed::Freed;
use crate::services::pop::views::QueueViews;
use crate::services::pop::waiters::Waiters;

/// The pop state of all groups, keyed by topic and group.
pub(crate) struct PopTable {
    machine: Arc<Machine>,
    groups: Mutex<BTreeMap<(String, String), Arc<GroupLeases>>>,
}

/// The pop state of one group in one topic.
#[derive(Default)]
pub(crate) struct GroupLeases {
    /// The leases by queue ID. The lock is held while messages are read, so that no two consumers
    /// receive the same message. It is never held during a wait for the bucket.
    pub(crate) queues: tokio::sync::Mutex<QueueViews>,
    pub(crate) freed: Freed,
    pub(crate) waiters: Waiters,
}

/// A request's reference to a [`GroupLeases`]. Dropping the last reference removes an entry without
/// views. Other entries keep their ready queues for the next request, until [`PopTable::remove_idle`].
pub(crate) struct GroupGuard<'a> {
    table: &'a PopTable,

    key: (String, String),
    leases: Arc<GroupLeases>,
}

impl Deref for GroupGuard<'_> {
    type Target = GroupLeases;

    fn deref(&self) -> &GroupLeases {
        &self.leases
    }
}

impl Drop for GroupGuard<'_> {
    fn drop(&mut self) {
        let mut all = self.table.groups.lock();
        // The two references are the table's and this guard's.
        if Arc::strong_count(&self.leases) == 2
            && self.leases.queues.try_lock().is_ok_and(|views| views.is_empty())
        {
            all.remove(&self.key);
        }
    }
}

impl PopTable {
    pub(crate) fn new(machine: Arc<Machine>) -> Self {
        Self { machine, groups: Mutex::default() }
    }

    /// Returns the group's entry for the topic, creating it if necessary.
    pub(crate) fn of(&self, topic: &str, group: &str) -> GroupGuard<'_> {
        let key = (topic.to_owned(), group.to_owned());
        let leases = self.groups.lock().entry(key.clone()).or_default().clone();
        GroupGuard { table: self, key, leases }
    }

    /// Removes the unused entries whose state has been committed or dropped, for example by a
    /// deletion.
    pub(crate) fn remove_idle(&self) {
        self.groups.lock().retain(|key, entry| self.is_used(key, entry));
    }

    fn is_used(&self, key: &(String, String), entry: &Arc<GroupLeases>) -> bool {
        Arc::strong_count(entry) > 1 || !entry.is_idle(key, &self.machine)
    }

    /// Returns true if the group has leases or pop requests in progress in the topic.
    pub(crate) fn has(&self, topic: &str, group: &str) -> bool {
        let key = (topic.to_owned(), group.to_owned());
        self.groups.lock().get(&key).is_some_and(|entry| self.is_used(&key, entry))
    }

    /// Wakes the group's waiting requests after its offsets were changed.
    pub(crate) fn wake(&self, topic: &str, group: &str) {
        if let Some(popped) = self.groups.lock().get(&(topic.to_owned(), group.to_owned())) {
            popped.freed.notify_all();
        }
    }

    /// Wakes all of the group's waiting requests, and not only the watchers.
    pub(super) fn wake_all(&self, topic: &str, group: &str) {
        if let Some(popped) = self.groups.lock().get(&(topic.to_owned(), group.to_owned())) {
            popped.freed.notify_all();
            popped.waiters.wake_all();
        }
    }

    /// Returns the number of the group's requests that are waiting on the queue.
    pub(crate) fn waiting(&self, topic: &str, group: &str, queue_id: i32) -> u32 {
        let all = self.groups.lock();
        let popped = all.get(&(topic.to_owned(), group.to_owned()));
        popped.map_or(0, |popped| popped.waiters.count_pops(queue_id) as u32)
    }
}

impl GroupLeases {
    /// Returns true if every queue's view is obsolete, or has no leases and no uncommitted updates.
    fn is_idle(&self, (topic, group): &(String, String), machine: &Machine) -> bool {
        let Ok(queues) = self.queues.try_lock() else { return false };
        let offsets = &machine.state().offsets;
        queues.iter().all(|(id, leases)| {
            let committed = offsets.pop_state(topic, group, *id);
            let current = committed.filter(|it| it.generation == leases.state().generation);
            current.is_none_or(|committed| leases.is_idle(committed))
        })
    }
}

#[cfg(test)]
mod tests {
    use runtime::Monotonic;

    use state::{Action, Change, PopChange, PopState, Update};

    use super::*;
    use crate::services::pop::leases::Leases;

    #[test]
    fn entry_is_removed_once_its_updates_are_committed() {
        let pops = PopTable::new(Arc::default());
        let commit = |action| {
            let (topic, group) = ("T".to_owned(), "g".to_owned());
            let change = PopChange { topic, group, queue_id: 0, generation: 1, action };
            pops.machine.apply_one(Change::Pop(change));
        };
        let request = pops.of("T", "g");
        drop(pops.of("T", "g"));
        assert!(pops.has("T", "g"), "a request is still in progress");
        commit(Action::Create(0));
        let leases =
            Leases::restore(PopState::new(1, 5), 0, Monotonic::default(), Monotonic::default());
        request.queues.try_lock().expect("the lock is free").insert(0, leases);
        drop(request);
        assert!(pops.has("T", "g"), "an update is not committed yet");
        commit(Action::Update(Update { next: 5, ..Update::default() }));
        assert!(!pops.has("T", "g"));
        pops.remove_idle();
        assert!(pops.groups.lock().is_empty());
    }
}
