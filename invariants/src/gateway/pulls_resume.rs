//! G4: a gateway moves its clients to a new leader.

use std::collections::BTreeMap;

use crate::history::{GatewayOp, RESUME_MS_MAX, RequestKind, SessionOp};
use crate::ledger::Entry;
use crate::prelude::*;
use crate::world::SETTLE_MS;

/// The age at which a broker expires a heartbeat, in ms.
const HEARTBEAT_AGE_MS_MAX: u64 = 120_000;

/// A pull without a response.
#[derive(Debug)]
struct PendingPull {
    event: usize,
    received_ms: u64,
    suspend_ms: u64,
    /// The last upstream to which the pull was written.
    upstream: Option<u64>,
}

/// An open connection from a gateway to a broker.
#[derive(Debug)]
struct Upstream {
    node: String,
    /// Whether the client has a registration that this connection lacks.
    needs_heartbeat: bool,
    /// The id of the last forwarded heartbeat, until the broker responds.
    replay: Option<i32>,
}

/// An open connection from a client to a gateway.
#[derive(Debug, Default)]
struct Session {
    /// The nodes of the gateway and the client.
    nodes: [String; 2],
    broker: String,
    /// The id and time of the last heartbeat, unless an unregistration followed.
    heartbeat: Option<(i32, u64)>,
    /// The expiry of the last successful heartbeat, in ms of true time.
    expires_ms: Option<u64>,
    pulls: BTreeMap<i32, PendingPull>,
    upstreams: BTreeMap<u64, Upstream>,
}

/// Checks invariant G4; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct PullsResume {
    sessions: BTreeMap<u64, Session>,
}

const CLAIM: Claim = Claim {
    id: "G4",
    sentence: "Within 1 s after a reachable leader registers, a gateway repeats each client's \
               heartbeat, even if the client is idle, and then forwards the pending pulls.",
    source: "docs/internals/failover.md",
    limits: "The time limit requires that the client, the gateway, the name servers and the new \
             leader were reachable from 10 s before the request. Pulls may wait while the leader \
             processes the heartbeat.",
};

impl Invariant for PullsResume {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, found: &mut Found) {
        let What::Gateway(op) = &event.what else { return };
        match op {
            GatewayOp::Session(connection, SessionOp::Accepted { gateway, client, broker, .. }) => {
                let nodes = [gateway.clone(), client.clone()];
                let session = Session { nodes, broker: broker.clone(), ..Session::default() };
                self.sessions.insert(*connection, session);
            }
            GatewayOp::Session(connection, SessionOp::Closed) => {
                self.sessions.remove(connection);
            }
            GatewayOp::Session(connection, op) => {
                let Some(session) = self.sessions.get_mut(connection) else { return };
                session.update(op, event, found);
            }
            GatewayOp::Registered { broker, node, since_ms }
                if since_ms + RESUME_MS_MAX <= event.at_ms =>
            {
                for session in self.sessions.values().filter(|session| session.broker == *broker) {
                    session.check_registration(world, (node.as_str(), *since_ms), event, found);
                    session.check_pulls(world, (node.as_str(), *since_ms), event, found);
                }
            }
            _ => {}
        }
    }
}

impl Session {
    /// Applies `op`, and checks that a heartbeat precedes the pulls of each upstream.
    fn update(&mut self, op: &SessionOp, event: &Event, found: &mut Found) {
        match *op {
            SessionOp::Received { opaque, kind: RequestKind::Pull(suspend_ms) } => {
                let pull = PendingPull {
                    event: event.index,
                    received_ms: event.at_ms,
                    suspend_ms,
                    upstream: None,
                };
                self.pulls.insert(opaque, pull);
            }
            SessionOp::Received { opaque, kind: RequestKind::Heartbeat } => {
                self.heartbeat = Some((opaque, event.at_ms))
            }
            SessionOp::Received { kind: RequestKind::Unregister, .. } => {
                self.heartbeat = None;
                self.expires_ms = None;
            }
            SessionOp::Forwarded { opaque, kind, upstream: number, ref node } => {
                let needs_heartbeat = self.expires_ms.is_some_and(|expiry| event.at_ms < expiry);
                let open = || Upstream { node: node.clone(), needs_heartbeat, replay: None };
                let upstream = self.upstreams.entry(number).or_insert_with(open);
                if kind == RequestKind::Heartbeat {
                    upstream.needs_heartbeat = false;
                    upstream.replay = Some(opaque);
                }
                if let (RequestKind::Pull(_), Some(pull)) = (kind, self.pulls.get_mut(&opaque)) {
                    pull.upstream = Some(number);
                    found.check(!upstream.needs_heartbeat, [pull.event, event.index], || {
                        format!("a pull was forwarded to {node} before the client's heartbeat")
                    });
                }
            }
            SessionOp::Returned(opaque) => {
                for upstream in self.upstreams.values_mut() {
                    upstream.replay = upstream.replay.filter(|replay| *replay != opaque);
                }
            }
            SessionOp::Responded { opaque, code } => {
                if let Some((heartbeat, at_ms)) = self.heartbeat
                    && heartbeat == opaque
                    && code == 0
                {
                    self.expires_ms = Some(at_ms + HEARTBEAT_AGE_MS_MAX);
                }
                self.pulls.remove(&opaque);
            }
            SessionOp::UpstreamClosed(number) => {
                self.upstreams.remove(&number);
            }
            _ => {}
        }
    }

    /// Checks that `leader` can send transaction checks and rebalance requests to the client.
    fn check_registration(
        &self,
        world: &World<'_>,
        (leader, since_ms): (&str, u64),
        event: &Event,
        found: &mut Found,
    ) {
        let Some(expires_ms) = self.expires_ms else { return };
        let heartbeat_ms = expires_ms - HEARTBEAT_AGE_MS_MAX;
        let is_due = heartbeat_ms <= since_ms && event.at_ms < expires_ms;
        if is_due && self.can_reach(world, (leader, since_ms), heartbeat_ms) {
            let is_connected = self.upstreams.values().any(|upstream| upstream.node == leader);
            found.check(is_connected, [event.index], || {
                format!("the heartbeat of {} has not reached {leader}", self.nodes[1])
            });
        }
    }

    /// Checks the pulls that have been pending since `leader` registered at `since_ms`.
    fn check_pulls(
        &self,
        world: &World<'_>,
        (leader, since_ms): (&str, u64),
        event: &Event,
        found: &mut Found,
    ) {
        let newest = self.upstreams.values().next_back();
        if newest.is_some_and(|upstream| upstream.node == leader && upstream.replay.is_some()) {
            return;
        }
        for pull in self.pulls.values() {
            let is_due =
                pull.received_ms <= since_ms && event.at_ms < pull.received_ms + pull.suspend_ms;
            if !is_due || !self.can_reach(world, (leader, since_ms), pull.received_ms) {
                continue;
            }
            let upstream = pull.upstream.and_then(|number| self.upstreams.get(&number));
            let has_resumed = upstream.is_some_and(|upstream| upstream.node == leader);
            found.check(has_resumed, [pull.event, event.index], || {
                let waited_ms = event.at_ms - since_ms;
                format!("a pull has not reached {leader}, which registered {waited_ms} ms ago")
            });
        }
    }

    /// Returns true if no fault can have kept a request from `received_ms` away from `leader`.
    fn can_reach(
        &self,
        world: &World<'_>,
        (leader, since_ms): (&str, u64),
        received_ms: u64,
    ) -> bool {
        let interferes = |entry: &Entry| {
            entry.ends_ms().saturating_add(SETTLE_MS) >= received_ms
                && self.is_obstacle(entry, leader, since_ms)
        };
        world.ledger.down(leader).is_none() && !world.ledger.entries().iter().any(interferes)
    }

    /// Returns true if `entry` can make `leader` unreachable. A fault of a former leader cannot.
    fn is_obstacle(&self, entry: &Entry, leader: &str, since_ms: u64) -> bool {
        if entry.node != leader {
            let is_on_path = self.nodes.contains(&entry.node) || entry.node.starts_with("namesrv");
            return is_on_path && entry.fault != Fault::Started;
        }
        match entry.fault {
            Fault::Deleted(_) => false,
            Fault::ProcessKill
            | Fault::Stopped
            | Fault::Started
            | Fault::RoleChanged
            | Fault::Leads { .. }
            | Fault::SteppedDown { .. } => entry.at_ms > since_ms,
            _ => true,
        }
    }
}
