//! The election connections. Each member opens one outbound link to every peer, and reads from the
//! links that its peers open.
//!
//! Writes to a half-open connection succeed until TCP gives up, which takes about 15 minutes. The
//! reader therefore sends keepalives, and the writer reconnects when they stop.

use std::io;
use std::time::Duration;

use election::{Handshake, Input, PeerMessage};
use runtime::Listener;
use runtime::sync::{Either, race};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader, split};
use tokio::sync::mpsc::UnboundedReceiver;

use super::handle::Election;
use crate::auth::auth_failure;
use crate::frame::{self, Frame, Refused};

/// The timeout for transferring one message.
const IO_TIMEOUT: Duration = Duration::from_secs(1);
/// The backoff before reconnecting to an unreachable peer.
const BACKOFF: Duration = Duration::from_millis(100);
/// The backoff before reconnecting to a peer that rejected this member.
const BACKOFF_AFTER_REFUSAL: Duration = Duration::from_secs(1);
/// The minimum interval between two keepalives on a link, in ticks.
const KEEPALIVE_TICKS: u32 = 3;
/// The writer reconnects after this many ticks without a keepalive. Members write at least every
/// ten ticks.
const RECONNECT_TICKS: u32 = 20;
/// The reader closes a link after this many ticks without a message.
const IDLE_TICKS: u32 = 60;
/// The keepalive: a single byte that is not the kind of any frame.
const KEEPALIVE: u8 = 0;

const RESTORED_COPY: &str = "the connecting broker's store has continued in a restored copy of this \
    group; mount its correct volume. If the whole group was restored, start all restored members";

/// Why a link ended without an I/O error.
enum LinkEnd {
    Closed,
    /// The peer does not accept this member.
    Refused(Refused),
    /// The keepalives stopped, or the peer is an older version that sends none.
    Silent,
}

impl Election {
    /// Sends queued messages to a peer, reconnecting as needed, until the peer leaves the group.
    /// Messages that cannot be delivered immediately are dropped, because they would be stale
    /// later.
    pub(super) async fn run_writer(
        self,
        (to, address): (u64, String),
        mut queue: UnboundedReceiver<PeerMessage>,
    ) {
        let clock = self.0.handles.clock.clone();
        while !queue.is_closed() {
            let ended = self.write_to(to, &address, &mut queue).await;
            self.state().foreign.remove(&to);
            let backoff = match &ended {
                Ok(LinkEnd::Silent) => {
                    runtime::sometimes!("ha: a silent election link was replaced");
                    continue;
                }
                Ok(LinkEnd::Refused(Refused { cause, store, .. })) => {
                    if let Some(store) = store {
                        self.state().foreign.insert(to, (**store).clone());
                        self.notify();
                    }
                    if self.state().refusals.insert(to, cause.clone()).as_ref() != Some(cause) {
                        tracing::warn!(by = to, cause, "a peer rejected this member");
                        // A leader that was removed must step down.
                        self.notify();
                    }
                    BACKOFF_AFTER_REFUSAL
                }
                Ok(LinkEnd::Closed) | Err(_) => BACKOFF,
            };
            tracing::debug!(
                address,
                error = ?ended.err(),
                "no election connection to a peer; retrying"
            );
            self.send(Input::Disconnected(to));
            while queue.try_recv().is_ok() {}
            clock.sleep(backoff).await;
        }
    }

    /// Connects to a member and writes messages to it until the link ends.
    async fn write_to(
        &self,
        peer: u64,
        address: &str,
        queue: &mut UnboundedReceiver<PeerMessage>,
    ) -> io::Result<LinkEnd> {
        let handles = &self.0.handles;
        let stream = match self.0.auth.connect(address).await {
            Ok(stream) => stream,
            Err(error) => {
                return auth_failure(&error).map(Refused::new).map(LinkEnd::Refused).ok_or(error);
            }
        };
        let (mut from, mut to) = split(stream);
        while queue.try_recv().is_ok() {}
        let (mut next, mut handshake_since) = (None, None);
        let keepalive_timeout = self.0.config.tick * RECONNECT_TICKS;
        let mut deadline = handles.clock.monotonic() + keepalive_timeout;
        loop {
            // Send the handshake first, and again after every membership change.
            let handshake = {
                let members = &self.state().decision.members;
                (handshake_since.replace(members.since) != Some(members.since))
                    .then(|| Handshake::new(&self.0.config, members))
            };
            let handshake = handshake.map(|mut handshake| {
                handshake.store = Some(Box::new(self.provenance()));
                handshake.receiver = Some(peer);
                PeerMessage::Handshake(handshake)
            });
            for mut message in handshake.into_iter().chain(next.take()) {
                if let PeerMessage::Report(report) = &mut message {
                    let now = handles.clock.monotonic();
                    report.sent_ms = Some(now.0.as_millis() as u64);
                    report.echoed_ms =
                        self.state().round_trips.get(&peer).and_then(|trips| trips.echo_ms(now));
                }
                let frame = Frame::Election(serde_json::to_vec(&message)?.into());
                handles.within(IO_TIMEOUT, frame::write(&mut to, &frame)).await?;
            }
            // The peer writes only keepalives and refusals. An idle link needs no timer, because
            // the deadline is checked whenever there is a message to send.
            match race(from.read_u8(), queue.recv()).await {
                Either::Left(Ok(KEEPALIVE)) => {
                    deadline = handles.clock.monotonic() + keepalive_timeout
                }
                Either::Right(Some(_)) if handles.clock.monotonic() > deadline => {
                    return Ok(LinkEnd::Silent);
                }
                Either::Right(Some(message)) => next = Some(message),
                Either::Right(None) => return Ok(LinkEnd::Closed),
                Either::Left(first) => {
                    let first = [first?];
                    let mut response = (&first[..]).chain(from);
                    let read = handles.clock.timeout(IO_TIMEOUT, frame::read(&mut response)).await;
                    if let Ok(Ok(Frame::Refused(refused))) = read {
                        return Ok(LinkEnd::Refused(refused));
                    }
                    return Ok(LinkEnd::Closed);
                }
            }
        }
    }

    /// Accepts peer connections. Election messages go to the election task, and all other traffic
    /// goes to the broker.
    pub(super) async fn accept_links(self, listener: Listener) {
        loop {
            let (stream, election) =
                (self.0.handles.accept(&listener, BACKOFF).await, self.clone());
            // Replication stays in this task, whereas an election link moves to the urgent thread.
            self.0.handles.tasks.grouped().detach("ha.election.read", async move {
                race(election.0.ended.stopped(), election.read(stream)).await;
            });
        }
    }

    fn deliver(&self, from: u64, mut message: PeerMessage) {
        if let PeerMessage::Report(report) = &mut message {
            let (sent_ms, echoed_ms) = (report.sent_ms.take(), report.echoed_ms.take());
            let now = self.0.handles.clock.monotonic();
            self.state().round_trips.entry(from).or_default().record(sent_ms, echoed_ms, now);
        }
        self.state().refusals.remove(&from);
        self.state().foreign.remove(&from);
        self.send(Input::Message(from, message));
    }

    /// Returns true if the store of peer `id` is from a restored copy of this group, such as a staging
    /// cluster. If a quorum has such stores, this member's store is the outdated one instead.
    fn is_restored_copy(&self, id: u64, handshake: &Handshake) -> bool {
        let mut state = self.state();
        let is_voter = state.is_complete && state.decision.members.votes(self.id());
        if !is_voter || !handshake.is_restored_without(&state.decision) {
            state.restored_peers.remove(&id);
            return false;
        }
        state.restored_peers.insert(id);
        let members = &state.decision.members;
        state.restored_peers.iter().filter(|id| members.votes(**id)).count() < members.quorum()
    }

    /// Returns the reason for rejecting the address of peer `id`, if any.
    fn check_address(&self, id: u64, handshake: &Handshake) -> Option<String> {
        let config = &self.0.config;
        let now = self.0.handles.clock.monotonic();
        let mut state = self.state();
        if handshake.is_at_named_address(config, &state.decision.members) {
            state.seen_at.insert(id, now);
            state.seen_addresses.entry(id).or_default().clone_from(&handshake.address);
            return None;
        }
        let seen_at = state.seen_at.get(&id);
        let is_connected = seen_at.is_some_and(|at| now.since(*at) < config.tick * RECONNECT_TICKS);
        handshake.reject_new_address(&state.decision, is_connected).filter(|_| state.is_complete)
    }

    async fn read(&self, mut stream: runtime::Stream) {
        let Ok(Some(first)) = self.0.auth.accept(&mut stream).await else { return };
        let Frame::Election(text) = first else {
            let candidate = self.state().candidate.clone();
            if let Some(candidate) = candidate {
                candidate.serve_peer(first, stream).await;
            }
            return;
        };
        let election = self.clone();
        let reading = async move { election.read_messages(&text, stream).await };
        self.0.handles.tasks.run_urgent(reading).await;
    }

    /// Reads an election link whose first message is `first`.
    async fn read_messages(&self, first: &[u8], stream: runtime::Stream) {
        let from = stream.peer_addr();
        let mut stream = BufReader::new(stream);
        let handshake = match serde_json::from_slice(first) {
            Ok(PeerMessage::Handshake(handshake)) => Ok(handshake),
            _ => Err("the connection did not start with a valid handshake"),
        };
        let handshake = handshake.as_ref().map_err(|cause| *cause);
        let own = self.provenance();
        let theirs = handshake.ok().and_then(|handshake| handshake.store.as_ref());
        let foreign = theirs.filter(|theirs| own.is_foreign_to(theirs));
        let validate_member =
            || handshake?.validate(&self.0.config, &self.state().decision.members);
        let sender = validate_member().ok().zip(handshake.ok());
        let is_copy = sender.is_some_and(|(id, handshake)| self.is_restored_copy(id, handshake));
        let validate = || match (validate_member(), foreign) {
            (Ok(_), Some(theirs)) => Err(format!(
                "the connecting broker has {theirs}, but its peer has {own}; mount the correct \
                 volume, or correct storePathRootDir"
            )),
            (Ok(_), None) if is_copy => Err(RESTORED_COPY.to_owned()),
            (Ok(id), None) => self.check_address(id, handshake?).map_or(Ok(id), Err),
            (validated, _) => validated,
        };
        if let (Ok(id), Ok(handshake @ Handshake { is_assigned: true, .. })) =
            (validate(), handshake)
        {
            self.deliver(id, PeerMessage::Handshake(handshake.clone()));
        }
        let wants_keepalive = handshake.is_ok_and(|it| it.wants_keepalive);
        let (clock, tick) = (&self.0.handles.clock, self.0.config.tick);
        let mut keepalive_at = clock.monotonic();
        let refused = loop {
            // Validate the handshake before each message, because the peer may have been removed
            // since.
            let id = match validate() {
                Ok(id) => id,
                Err(cause) => break cause,
            };
            let next = async {
                if wants_keepalive && clock.monotonic() >= keepalive_at {
                    keepalive_at = clock.monotonic() + tick * KEEPALIVE_TICKS;
                    stream.write_u8(KEEPALIVE).await?;
                    stream.flush().await?;
                }
                frame::read(&mut stream).await
            };
            let Ok(Ok(Frame::Election(text))) = clock.timeout(tick * IDLE_TICKS, next).await else {
                return;
            };
            let Ok(message) = serde_json::from_slice(&text) else { return };
            if let PeerMessage::Handshake(repeated) = &message
                && let Some(cause) = self.check_address(id, repeated)
            {
                break cause;
            }
            self.deliver(id, message);
        };
        // Log each reason once, not on every reconnect.
        if std::mem::replace(&mut self.state().refused, refused.clone()) != refused {
            tracing::warn!(
                %from,
                cause = refused,
                "rejected a broker that is not a member of this replica group"
            );
        }
        let store = (foreign.is_some() && validate_member().is_ok()).then(|| Box::new(own));
        let refused = Frame::Refused(Refused { store, ..Refused::new(refused) });
        // The write is best effort. A peer that misses the rejection reconnects and receives it
        // again.
        let _ = self.0.handles.clock.timeout(IO_TIMEOUT, frame::write(&mut stream, &refused)).await;
    }
}
