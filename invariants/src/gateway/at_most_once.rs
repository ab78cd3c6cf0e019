//! G1: a gateway repeats no write and no response.

use std::collections::BTreeMap;

use crate::history::{GatewayOp, RequestKind, SessionOp};
use crate::prelude::*;

/// A client's request, with the indexes of its events.
#[derive(Debug, Default)]
struct Request {
    received: Option<usize>,
    forwarded: Option<usize>,
    responded: Option<usize>,
    /// Whether the request is a send-back to which no broker has responded.
    needs_broker: bool,
}

/// Checks invariant G1; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct AtMostOnce {
    /// The requests by connection and id.
    requests: BTreeMap<(u64, i32), Request>,
}

const CLAIM: Claim = Claim {
    id: "G1",
    sentence: "A gateway responds to a request at most once, forwards a send, send-back or pop at \
               most once, and responds to a send-back only after a broker has.",
    source: "docs/internals/failover.md; the Go client treats any response to a send-back as \
             success",
    limits: "The parts of a split response are one response.",
};

impl Invariant for AtMostOnce {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, _world: &World<'_>, event: &Event, found: &mut Found) {
        let What::Gateway(GatewayOp::Session(connection, op)) = &event.what else { return };
        match *op {
            SessionOp::Received { opaque, kind } => {
                let needs_broker = kind == RequestKind::SendBack;
                let request =
                    Request { received: Some(event.index), needs_broker, ..Request::default() };
                self.requests.insert((*connection, opaque), request);
            }
            SessionOp::Forwarded {
                opaque,
                kind: RequestKind::Send(_) | RequestKind::SendBack | RequestKind::Pop,
                ..
            } => {
                let request = self.requests.entry((*connection, opaque)).or_default();
                let earlier = request.forwarded.replace(event.index);
                found.check(earlier.is_none(), earlier.into_iter().chain([event.index]), || {
                    format!("request {opaque} was forwarded twice")
                });
            }
            SessionOp::Returned(opaque) => {
                self.requests.entry((*connection, opaque)).or_default().needs_broker = false;
            }
            SessionOp::Responded { opaque, code } => {
                let request = self.requests.entry((*connection, opaque)).or_default();
                let earlier = request.responded.replace(event.index);
                let events = [request.received, earlier, Some(event.index)].into_iter().flatten();
                found.check(
                    request.received.is_some() && earlier.is_none(),
                    events.clone(),
                    || format!("request {opaque} got a response although it was not pending"),
                );
                found.check(!request.needs_broker, events, || {
                    format!("the gateway itself responded to a send-back, with code {code}")
                });
            }
            _ => {}
        }
    }
}
