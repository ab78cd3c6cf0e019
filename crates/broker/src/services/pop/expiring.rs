//! Keeps pops from leasing the messages that retention is about to delete.

use std::collections::BTreeMap;
use std::time::Duration;

use message::record::View;
use runtime::Monotonic;
use runtime::sync::Mutex;

/// The time after which a deletion is assumed to be complete or abandoned.
const FENCE_TIME: Duration = Duration::from_secs(30);

/// The messages to which a fence applies.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scope {
    /// The messages before a log offset.
    Log,
    /// The messages before an offset of this topic's queue.
    Queue(String, u32),
}

/// The end and the deadline of each deletion in flight.
#[derive(Default)]
pub(crate) struct Expiring(Mutex<BTreeMap<Scope, (u64, Monotonic)>>);

impl Expiring {
    /// Forbids new leases before `end`.
    pub(super) fn fence(&self, scope: Scope, end: u64, now: Monotonic) {
        self.0.lock().insert(scope, (end, now + FENCE_TIME));
    }

    /// Ends a fence whose deletion is postponed.
    pub(super) fn lift(&self, scope: &Scope) {
        self.0.lock().remove(scope);
    }

    /// Removes the fences that have ended.
    pub(crate) fn prune(&self, now: Monotonic) {
        self.0.lock().retain(|_, (_, deadline)| now < *deadline);
    }

    /// Returns true if the message must not get a lease.
    pub(super) fn contains(&self, message: &View<'_>, now: Monotonic) -> bool {
        let fences = self.0.lock();
        let covers = |scope, offset| {
            fences.get(&scope).is_some_and(|(end, deadline)| offset < *end && now < *deadline)
        };
        !fences.is_empty()
            && (covers(Scope::Log, message.physical_offset.0)
                || covers(
                    Scope::Queue(message.topic.into(), message.queue_id),
                    message.queue_offset.0,
                ))
    }
}
