//! The table of open connections, which closes the least useful connection when it is full.
//!
//! Rejecting the new connection instead would let idle connections block health checks.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use runtime::sync::{Mutex, Stop};
use runtime::{Clock, Monotonic};

/// The time after which a connection without a request in progress is considered idle. Until then,
/// its request or response is probably in transit.
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// The open connections of a server.
pub(crate) struct Connections {
    count_max: usize,
    clock: Clock,
    entries: Mutex<BTreeMap<u64, Entry>>,
}

struct Entry {
    evicted: Stop,
    /// True while the handler is processing a request.
    is_busy: bool,
    /// The time at which the connection opened, or its last request began or ended.
    since: Monotonic,
}

/// A connection's entry in the table. Dropping it removes the entry.
pub(crate) struct Slot {
    connections: Arc<Connections>,
    id: u64,
    /// Signaled when the connection must close, because a new connection has replaced it.
    pub(crate) evicted: Stop,
}

impl Connections {
    /// Creates a table for `count_max` connections.
    pub(crate) fn new(count_max: usize, clock: Clock) -> Arc<Self> {
        Arc::new(Self { count_max, clock, entries: Mutex::default() })
    }

    /// Adds the connection with this unique ID. If the table is full, evicts the connection that
    /// has been idle for the longest time, or else the connection with the oldest activity.
    pub(crate) fn admit(self: &Arc<Self>, id: u64) -> Slot {
        let (now, evicted) = (self.clock.monotonic(), Stop::new());
        let mut entries = self.entries();
        entries.insert(id, Entry { evicted: evicted.clone(), is_busy: false, since: now });
        if entries.len() > self.count_max {
            let is_active = |entry: &Entry| entry.is_busy || now.since(entry.since) < IDLE_AFTER;
            let victim = entries.iter().min_by_key(|(_, entry)| (is_active(entry), entry.since));
            if let Some(entry) = victim.map(|(id, _)| *id).and_then(|id| entries.remove(&id)) {
                entry.evicted.stop();
            }
        }
        Slot { connections: self.clone(), id, evicted }
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<u64, Entry>> {
        self.entries.lock()
    }
}

impl Slot {
    /// Records that the handler has begun or finished a request.
    pub(crate) fn set_busy(&self, is_busy: bool) {
        let since = self.connections.clock.monotonic();
        if let Some(entry) = self.connections.entries().get_mut(&self.id) {
            (entry.is_busy, entry.since) = (is_busy, since);
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.connections.entries().remove(&self.id);
    }
}
