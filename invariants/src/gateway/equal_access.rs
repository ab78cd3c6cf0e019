//! G3: a gateway changes neither the queue of a key nor a client's permissions.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{GatewayOp, RequestKind, SessionOp};
use crate::prelude::*;

/// Checks invariant G3; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct EqualAccess {
    /// The last event in which a name server returned each send list.
    direct: BTreeMap<Vec<(String, u32)>, usize>,
    /// The event of each route query, by connection and request id.
    queries: BTreeMap<(u64, i32), usize>,
    /// The connections of clients with a wrong key.
    denied: BTreeSet<u64>,
    /// The event of each send on those connections.
    denied_sends: BTreeMap<(u64, i32), usize>,
}

const CLAIM: Claim = Claim {
    id: "G3",
    sentence: "A gateway's route has the send list of a direct route, brokers see each client's \
               own address, and a client with a wrong key cannot send through a gateway.",
    source: "docs/deploy/network.md; a client must not inherit the gateway's entry in a white list",
    limits: "Compares a route with all routes that name servers returned to gateways during the \
             query. LIVE detects the denial of a valid key.",
};

impl Invariant for EqualAccess {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, _world: &World<'_>, event: &Event, found: &mut Found) {
        match &event.what {
            What::Gateway(GatewayOp::DirectRoute(send_list)) => {
                self.direct.insert(send_list.clone(), event.index);
            }
            What::Gateway(GatewayOp::Unattributed(node)) => {
                found.check(false, [event.index], || {
                    format!("a gateway forwarded a request to {node} without the client's address")
                })
            }
            What::Gateway(GatewayOp::Session(connection, op)) => {
                self.check_session(*connection, op, event.index, found);
            }
            _ => {}
        }
    }
}

impl EqualAccess {
    fn check_session(&mut self, connection: u64, op: &SessionOp, event: usize, found: &mut Found) {
        match op {
            SessionOp::Accepted { is_denied: true, .. } => {
                self.denied.insert(connection);
            }
            SessionOp::Received { opaque, kind: RequestKind::Route } => {
                self.queries.insert((connection, *opaque), event);
            }
            SessionOp::Received { opaque, kind: RequestKind::Send(_) }
                if self.denied.contains(&connection) =>
            {
                self.denied_sends.insert((connection, *opaque), event);
            }
            SessionOp::Routed { opaque, send_list } => {
                let Some(query) = self.queries.remove(&(connection, *opaque)) else { return };
                let is_equal = self.direct.get(send_list).is_some_and(|direct| *direct > query);
                found.check(is_equal, [query, event], || {
                    format!("no name server returned the send list {send_list:?}")
                });
            }
            SessionOp::Responded { opaque, code } => {
                let Some(send) = self.denied_sends.remove(&(connection, *opaque)) else { return };
                found.check(*code != 0, [send, event], || {
                    "a send with a wrong key succeeded".to_owned()
                });
            }
            _ => {}
        }
    }
}
