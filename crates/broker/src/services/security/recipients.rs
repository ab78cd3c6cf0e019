//! The accounts of connected producers and consumers.
//!
//! The broker sends transaction checks and replies to the connection that named a producer group or
//! client ID in its heartbeat. Any client can use any name, so the broker also checks the account
//! that signed the heartbeat.

use std::collections::BTreeMap;

use acl::{Acl, Caller, Identity};
use remoting::Connection;
use runtime::sync::Mutex;

/// The sender of the latest authorized heartbeat on each open connection.
#[derive(Default)]
pub(crate) struct Recipients(Mutex<BTreeMap<u64, Identity>>);

impl Recipients {
    /// Records the sender of a heartbeat.
    pub(crate) fn insert(&self, connection: &Connection, identity: Identity) {
        self.0.lock().insert(connection.id(), identity);
        // The connection's cleanup may already have run.
        if connection.is_closed() {
            self.remove(connection.id());
        }
    }

    /// Removes a closed connection.
    pub(crate) fn remove(&self, connection: u64) {
        self.0.lock().remove(&connection);
    }

    /// Returns the current permissions of a connection. Returns `None` if the connection has sent
    /// no heartbeat, or if its account has been deleted or disabled.
    pub(crate) fn caller<'a>(&self, acl: &'a Acl, connection: u64) -> Option<Caller<'a>> {
        acl.caller(self.0.lock().get(&connection)?)
    }
}
