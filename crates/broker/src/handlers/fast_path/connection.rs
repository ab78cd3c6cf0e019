//! Distributes the frames of a socket read according to the broker's role.

use std::sync::Arc;
use std::task::{self, Poll, Waker};

use protocol::RemotingCommand;
use protocol::frame::Frame;
use protocol::route::FORWARDS_TO_FIELD;
use remoting::{Connection, FastPath, Outbox};
use runtime::Boxed;

use crate::base::Refusal;
use crate::base::throttled_responses::ThrottledResponses;
use crate::handlers::context::Context;
use crate::handlers::fast_path::commits::{self, OffsetResponses};
use crate::handlers::fast_path::envelopes::Envelopes;
use crate::handlers::fast_path::permissions::{self, Permissions};
use crate::handlers::fast_path::sends::FastSendPath;
use crate::handlers::fast_path::space_wait::{HOLD_MAX, SpaceWait};
use crate::services::cluster::envelope::is_envelope;
use crate::services::cluster::forward_auth::Handshake;
use crate::services::cluster::forwarder::{Forwarder, is_send};
use crate::services::send::prepare::Hosts;

/// The sends that wait for a new leader or for space in the log. The ordinary path would resume them in any order.
struct HeldSends {
    frames: Vec<Frame>,
    released: Boxed<'static, ()>,
}

/// The fast path of one connection.
pub(crate) struct ConnectionPath {
    cx: Arc<Context>,
    connection: Connection,
    hosts: Hosts,
    permissions: Permissions,
    handshake: Handshake,
    /// Set once a follower has sent an envelope.
    envelopes: Option<Envelopes>,
    offset_responses: OffsetResponses,
    /// Set on the leader.
    sends: Option<FastSendPath>,
    /// The responses of forwarded sends and of earlier roles that a quota holds.
    throttled: ThrottledResponses,
    /// Set on a follower of a replica group, which forwards sends instead of appending them.
    forwarder: Option<Forwarder>,
    /// Completes when the pause for a leadership transfer ends.
    resumed: Option<Boxed<'static, ()>>,
    held: Option<HeldSends>,
    /// True if this connection has held sends in this role, which it does at most once.
    has_held: bool,
}

impl ConnectionPath {
    pub(crate) fn new(cx: Arc<Context>, connection: Connection, hosts: Hosts) -> Self {
        let sends = cx.as_leader().map(|leader| {
            let mut sends = FastSendPath::new(leader.sends.clone(), hosts);
            sends.space = Some(SpaceWait::default());
            sends
        });
        let forwarder = cx.upstream().cloned().map(Forwarder::new);
        let (offset_responses, resumed, held, has_held) = Default::default();
        let throttled = ThrottledResponses::default();
        Self {
            cx,
            connection,
            hosts,
            throttled,
            permissions: Permissions::default(),
            handshake: Handshake::Expected,
            envelopes: None,
            offset_responses,
            sends,
            forwarder,
            resumed,
            held,
            has_held,
        }
    }

    /// Switches to the latest role once every send of the previous role has its response.
    fn follow_role_change(&mut self, out: &mut Outbox) {
        // The store no longer confirms the sends of an ended role, so they fail immediately.
        let context = &mut task::Context::from_waker(Waker::noop());
        while self.sends.as_mut().is_some_and(|it| it.pending.poll(context, out).is_ready()) {}
        if self.pending_sends() == 0 {
            let next = Self::new(self.cx.latest().clone(), self.connection.clone(), self.hosts);
            let previous = std::mem::replace(self, next);
            (self.offset_responses, self.throttled) =
                (previous.offset_responses, previous.throttled);
            self.handshake = previous.handshake;
            self.envelopes = previous.envelopes;
            if let Some(mut sends) = previous.sends {
                self.throttled.append(&mut sends.pending.throttled);
            }
        }
    }

    /// Returns the number of sends whose outcome is not known yet.
    fn pending_sends(&self) -> usize {
        let forwarded = self.forwarder.as_ref().map_or(0, Forwarder::len);
        let pending = self.sends.as_ref().map_or(0, |sends| sends.pending.len());
        let held = self.held.as_ref().map_or(0, |held| held.frames.len());
        pending + forwarded + held
    }

    /// Responds to the first frame and removes it, if it belongs to the forwarding handshake.
    fn continue_handshake(&mut self, frames: &mut Vec<Frame>, out: &mut Outbox) {
        let Some(frame) = frames.first() else { return };
        let auth = &self.cx.shared.forward_auth;
        let Some(mut response) = auth.respond(&mut self.handshake, &self.connection, frame) else {
            return;
        };
        frames.remove(0);
        if let Some(ha) = &self.cx.ha
            && self.cx.upstream().is_some()
            && !ha.is_catching_up()
            && ha.defect().is_none()
            && let Some(leader) = ha.master_for_clients()
        {
            response.ext_fields.insert(FORWARDS_TO_FIELD, leader);
        }
        // A chaos plan disables typed pops, and the consumers of all nodes must wait in the same way.
        if self.cx.shared.chaos.is_none() && !runtime::buggify!("broker: pops are not extended") {
            response.ext_fields.insert(grpc::EXTENDED_POPS_FIELD, "true");
        }
        response.encode(out.buffer());
        self.hosts.born = self.connection.client_addr();
        if let Some(sends) = &mut self.sends {
            sends.hosts = self.hosts;
        }
    }

    /// Removes and serves the envelopes in `frames`, if this is a forwarding connection.
    fn serve_envelopes(&mut self, frames: &mut Vec<Frame>, out: &mut Outbox) {
        if self.connection.relay().is_none() || !frames.iter().any(is_envelope) {
            return;
        }
        let path = match &mut self.sends {
            Some(sends) => self.cx.check_quorum().map(|()| sends),
            None => Err(Refusal::unavailable("the send was forwarded to a former leader")),
        };
        let envelopes = self.envelopes.get_or_insert_default();
        envelopes.accept(&self.cx, &self.connection, path, &mut self.permissions, frames, out);
        self.hold_for_space(frames);
    }

    /// Removes the sends from `frames` and holds them, if the log has lacked space for them.
    fn hold_for_space(&mut self, frames: &mut Vec<Frame>) {
        let space = self.sends.as_mut().and_then(|sends| sends.space.as_mut());
        let Some(deadline) = space.and_then(SpaceWait::take_deadline) else { return };
        runtime::sometimes!("broker: a connection held its sends for the next segment");
        let (clock, store) = (self.cx.clock.clone(), self.cx.store.clone());
        let released = Box::pin(async move {
            // The ordinary path reports a failed store, and a segment that is still not ready.
            let _ = clock.timeout_at(deadline, store.segment_ready()).await;
        });
        self.held = Some(HeldSends { frames: take_sends(frames), released });
    }

    /// Removes the sends from `frames` and holds them until this leader has applied its log.
    fn hold_sends(&mut self, frames: &mut Vec<Frame>) {
        let frames = take_sends(frames);
        if frames.is_empty() {
            return;
        }
        let tables = self.cx.tables.clone();
        let released = Box::pin(async move {
            // The ordinary path reports a leader that does not become ready.
            let _ = tables.clock.timeout(HOLD_MAX, tables.wait_until_ready()).await;
        });
        self.held = Some(HeldSends { frames, released });
        self.has_held = true;
    }

    /// Returns `Pending` during the pause for a leadership transfer.
    fn poll_resumed(&mut self, context: &mut task::Context<'_>) -> Poll<()> {
        while self.cx.latest().is_paused() {
            let resumed =
                self.resumed.get_or_insert_with(|| Box::pin(self.cx.latest().clone().resumed()));
            task::ready!(resumed.as_mut().poll(context));
            self.resumed = None;
        }
        self.resumed = None;
        Poll::Ready(())
    }
}

fn take_sends(frames: &mut Vec<Frame>) -> Vec<Frame> {
    frames.extract_if(.., |frame| is_send(frame) || is_envelope(frame)).collect()
}

impl FastPath for ConnectionPath {
    fn poll_ready(&mut self, context: &mut task::Context<'_>) -> Poll<()> {
        // While sends are held, `poll_held` registers the waker.
        if self.held.is_some() { Poll::Pending } else { self.poll_resumed(context) }
    }

    fn poll_held(&mut self, context: &mut task::Context<'_>) -> Poll<Vec<Frame>> {
        if self.held.is_none() || self.poll_resumed(context).is_pending() {
            return Poll::Pending;
        }
        let released = self.held.take_if(|held| held.released.as_mut().poll(context).is_ready());
        released.map_or(Poll::Pending, |held| Poll::Ready(held.frames))
    }

    fn serve(&mut self, frames: &mut Vec<Frame>, out: &mut Outbox) {
        if self.cx.replaced.is_stopped() {
            self.follow_role_change(out);
        }
        self.continue_handshake(frames, out);
        if self.cx.lacks_majority().is_some() {
            self.serve_envelopes(frames, out);
            // The ordinary path rejects the other requests.
            return;
        }
        if !self.has_held && !self.cx.is_ready() {
            self.hold_sends(frames);
        }
        self.serve_envelopes(frames, out);
        let read = self.cx.clock.monotonic();
        let mut denied = self.permissions.take_denied(&self.cx, self.hosts.born.ip(), frames);
        if let Some(forwarder) = &mut self.forwarder {
            forwarder.accept(self.hosts.born, frames, out);
        }
        let skips_sends = runtime::buggify!("broker: sends take the ordinary path");
        if let Some(sends) = &mut self.sends {
            sends.serve(frames, read, skips_sends, out);
        }
        self.hold_for_space(frames);
        // A commit must precede a later request of the same read, such as the release of a queue's lock.
        let is_about_offsets = |frame: &mut Frame| commits::may_be_about_offsets(frame);
        frames.splice(..0, denied.extract_if(.., is_about_offsets));
        frames.extend(denied);
    }

    fn accept_decoded(&mut self, request: &RemotingCommand) -> bool {
        commits::is_ordered(request)
            && self.cx.lacks_majority().is_none()
            && permissions::permits(&self.cx, self.hosts.born.ip(), request)
            && self.offset_responses.accept(self.cx.latest(), &self.connection, request)
    }

    fn poll_owed(&mut self, context: &mut task::Context<'_>, out: &mut Outbox) -> Poll<()> {
        let throttled = &mut self.throttled;
        if self
            .forwarder
            .as_mut()
            .is_some_and(|sends| sends.poll(context, throttled, out).is_ready())
            || self.envelopes.as_mut().is_some_and(|pending| pending.poll(context, out).is_ready())
            || self.offset_responses.poll(context, out).is_ready()
            || self.throttled.poll(&self.cx.clock, context, out).is_ready()
        {
            return Poll::Ready(());
        }
        let Some(FastSendPath { pending, .. }) = &mut self.sends else { return Poll::Pending };
        let released = match self.connection.relay() {
            Some(_) => pending.throttled.delegate(&self.cx.clock, out),
            None => pending.throttled.poll(&self.cx.clock, context, out),
        };
        if pending.poll(context, out).is_ready() { Poll::Ready(()) } else { released }
    }

    fn take_unfinished(&mut self) -> Option<Boxed<'static, ()>> {
        let forwarder = self.forwarder.take().filter(|it| it.len() > 0)?;
        Some(Box::pin(forwarder.finish()))
    }

    fn release_memory(&mut self) {
        self.permissions = Permissions::default();
        self.sends.iter_mut().for_each(|sends| sends.pending.release_memory());
    }

    fn handles_responses(&self) -> bool {
        false
    }

    fn unanswered(&self) -> usize {
        // A shutdown must wait for throttled responses, but their number must not stop the reading.
        let is_throttled = !self.throttled.is_empty()
            || self.sends.as_ref().is_some_and(|sends| !sends.pending.throttled.is_empty());
        let enveloped = self.envelopes.as_ref().map_or(0, |envelopes| envelopes.unanswered);
        self.pending_sends() + enveloped + self.offset_responses.len() + usize::from(is_throttled)
    }
}
