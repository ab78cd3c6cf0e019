//! G2: a gateway keeps the order of a connection's sends.

use std::collections::BTreeMap;

use crate::history::{GatewayOp, RequestKind, SessionOp};
use crate::prelude::*;

/// A send that a gateway has written to a broker.
#[derive(Debug)]
struct ForwardedSend {
    /// The index of the event in which the gateway read the request.
    received: usize,
    upstream: u64,
    id: Option<Identity>,
}

/// Checks invariant G2; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct SendOrder {
    /// The event of each send that has not been forwarded, by connection and request id.
    waiting: BTreeMap<(u64, i32), usize>,
    forwarded: BTreeMap<u64, Vec<ForwardedSend>>,
}

const CLAIM: Claim = Claim {
    id: "G2",
    sentence: "A gateway forwards the sends of a connection in order, and acknowledged sends keep \
               that order in the log across a switch of the upstream.",
    source: "docs/internals/failover.md",
    limits: "A send with an unknown outcome can be stored at any later time, as on a direct \
             connection.",
};

impl Invariant for SendOrder {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, _world: &World<'_>, event: &Event, found: &mut Found) {
        let What::Gateway(GatewayOp::Session(connection, op)) = &event.what else { return };
        match *op {
            SessionOp::Received { opaque, kind: RequestKind::Send(_) } => {
                self.waiting.insert((*connection, opaque), event.index);
            }
            SessionOp::Forwarded { opaque, kind: RequestKind::Send(id), upstream, .. } => {
                let Some(received) = self.waiting.remove(&(*connection, opaque)) else { return };
                let sends = self.forwarded.entry(*connection).or_default();
                let previous = sends.last().map_or(received, |send| send.received);
                found.check(previous <= received, [received, previous], || {
                    format!("request {opaque} was forwarded after a later send")
                });
                sends.push(ForwardedSend { received, upstream, id });
            }
            _ => {}
        }
    }

    fn on_model(&mut self, model: &Model<'_>, found: &mut Found) {
        if self.forwarded.is_empty() {
            return;
        }
        let mut addresses = BTreeMap::new();
        for (sent, log, _) in model.stored() {
            if let Some(written) = log.sent(sent).filter(|written| log.is_kept(written)) {
                addresses.insert(sent.id, (log.name, written.record.address));
            }
        }
        for sends in self.forwarded.values() {
            // The highest log offset and its event, by broker name and upstream.
            let mut highest: BTreeMap<(&str, u64), (u64, usize)> = BTreeMap::new();
            for send in sends {
                let Some(&(broker, address)) = send.id.and_then(|id| addresses.get(&id)) else {
                    continue;
                };
                for (_, &(before, event)) in highest.range((broker, 0)..(broker, send.upstream)) {
                    found.check(before <= address, [event, send.received], || {
                        format!(
                            "a send is at log offset {address}, but an earlier send is at {before}"
                        )
                    });
                }
                let last = highest.entry((broker, send.upstream)).or_default();
                *last = (address, send.received).max(*last);
            }
        }
    }
}
