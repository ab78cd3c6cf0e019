//! Lets the gRPC endpoint of another node end the pop of a cancelled call.

use std::collections::BTreeMap;
use std::net::IpAddr;

use remoting::Connection;
use runtime::sync::{Mutex, Stop};

/// The sender's address and the signal of each cancellable pop in progress, by connection ID and poll ID.
#[derive(Default)]
pub(crate) struct Cancellations(Mutex<BTreeMap<(u64, u64), (IpAddr, Stop)>>);

/// A pop's entry in [`Cancellations`], which is removed on drop.
pub(crate) struct Cancellable<'a> {
    all: &'a Cancellations,
    key: (u64, u64),
    pub(crate) cancelled: Stop,
}

impl Cancellations {
    pub(crate) fn register(&self, connection: &Connection, poll_id: u64) -> Cancellable<'_> {
        let key = (connection.id(), poll_id);
        let cancelled = Stop::new();
        self.0.lock().insert(key, (connection.peer_addr().ip(), cancelled.clone()));
        Cancellable { all: self, key, cancelled }
    }

    /// Signals a pop. Has no effect if the pop has ended or has not started yet.
    pub(crate) fn cancel(&self, connection: u64, poll_id: u64) {
        if let Some((_, cancelled)) = self.0.lock().get(&(connection, poll_id)) {
            cancelled.stop();
        }
    }

    /// Signals all pops from `node`. If that node is alive, its calls continue with notifications.
    pub(super) fn cancel_node(&self, node: IpAddr) {
        for (sender, cancelled) in self.0.lock().values() {
            if *sender == node {
                cancelled.stop();
            }
        }
    }
}

impl Drop for Cancellable<'_> {
    fn drop(&mut self) {
        self.all.0.lock().remove(&self.key);
    }
}
