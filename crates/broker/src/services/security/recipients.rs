//! The accounts of connected producers and consumers.
//!
//! The broker sends transaction checks and replies to the connection that named a producer group or
//! client ID in its heartbeat. Any client can use any name, so the broker also checks the account
//! that signed the heartbeat.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use acl::{Authorizer, Login, Principal};
use protocol::RequestCode;
use remoting::Connection;
use runtime::sync::Mutex;

/// The maximum number of responders whose permission to reply is cached for one connection.
const RESPONDERS_MAX: usize = 64;

struct Recipient {
    login: Login,
    /// The version of the accounts for which `responders` is valid.
    checked_with: Weak<Authorizer>,
    /// The clients that may send replies to this recipient.
    responders: Vec<Login>,
}

/// The sender of the latest authorized heartbeat on each open connection.
#[derive(Default)]
pub(crate) struct Recipients(Mutex<BTreeMap<u64, Recipient>>);

impl Recipients {
    /// Records the sender of a heartbeat.
    pub(crate) fn insert(&self, connection: &Connection, login: Login) {
        let recipient = Recipient { login, checked_with: Weak::new(), responders: Vec::new() };
        self.0.lock().insert(connection.id(), recipient);
        // The connection's cleanup may already have run.
        if connection.is_closed() {
            self.remove(connection.id());
        }
    }

    /// Removes a closed connection.
    pub(crate) fn remove(&self, connection: u64) {
        self.0.lock().remove(&connection);
    }

    /// Removes and returns the connections whose login has been revoked.
    pub(crate) fn take_revoked(&self, acl: &Authorizer) -> Vec<u64> {
        let is_revoked = |it: &Login| acl.resume(it, Some(RequestCode::HEART_BEAT)).is_err();
        self.0.lock().extract_if(.., |_, it| is_revoked(&it.login)).map(|it| it.0).collect()
    }

    /// Returns the current permissions of a connection. Returns `None` if the connection has sent
    /// no heartbeat, or if its login has been revoked.
    pub(crate) fn caller<'a>(&self, acl: &'a Authorizer, connection: u64) -> Option<Principal<'a>> {
        acl.resume(&self.0.lock().get(&connection)?.login, None).ok()
    }

    /// Returns true if `responder` may send a reply to the client on `connection`.
    pub(crate) fn accepts_reply(
        &self,
        acl: &Arc<Authorizer>,
        connection: u64,
        responder: &Login,
    ) -> bool {
        let mut all = self.0.lock();
        let Some(it) = all.get_mut(&connection) else { return false };
        if it.checked_with.as_ptr() != Arc::as_ptr(acl) || it.responders.len() >= RESPONDERS_MAX {
            (it.checked_with, it.responders) = (Arc::downgrade(acl), Vec::new());
        }
        if it.responders.contains(responder) {
            return true;
        }
        let (from, to) = (acl.resume(responder, None), acl.resume(&it.login, None));
        let is_allowed = from.is_ok_and(|from| to.is_ok_and(|to| from.may_reply_to(&to)));
        it.responders.extend(is_allowed.then(|| responder.clone()));
        is_allowed
    }
}
