//! The facts about one gRPC connection that determine the kind of its next pop.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use remoting::Connection;
use runtime::sync::Mutex;

/// The maximum number of receives that can skip their first pop at the same time.
const SKIPS_MAX: usize = 32;

#[derive(Default)]
pub(crate) struct PopHints {
    /// The connections to the nodes that offer extended pops, by address.
    extended: Mutex<BTreeMap<String, Connection>>,
    next_poll_id: AtomicU64,
    /// The number of receives that may start with a waiting pop, which reserves no memory.
    skips: AtomicUsize,
}

impl PopHints {
    /// Records that the node at `address` offers extended pops on `connection`.
    pub(crate) fn add_extended(&self, address: String, connection: Connection) {
        let mut extended = self.extended.lock();
        extended.retain(|_, other| !other.is_closed());
        extended.insert(address, connection);
    }

    /// Returns the open connection to `address` and a new poll ID, if that node offers extended pops.
    pub(crate) fn extended(&self, address: &str) -> Option<(Connection, u64)> {
        let connection = self.extended.lock().get(address)?.clone();
        (!connection.is_closed()).then(|| (connection, self.next_poll_id.fetch_add(1, Relaxed)))
    }

    /// Records a small response, after which the consumer's next receive probably has to wait.
    pub(crate) fn add_skip(&self) {
        let add = |count| (count < SKIPS_MAX).then_some(count + 1);
        let _ = self.skips.try_update(Relaxed, Relaxed, add);
    }

    /// Returns true if a receive may start with a waiting pop.
    pub(crate) fn take_skip(&self) -> bool {
        self.skips.try_update(Relaxed, Relaxed, |count| count.checked_sub(1)).is_ok()
    }
}
