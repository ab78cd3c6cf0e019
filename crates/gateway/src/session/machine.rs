//! The state machine that relays frames, and resolves pending requests when the upstream changes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;
use std::net::SocketAddrV4;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use protocol::route::{GATEWAY_FALLBACK, GATEWAY_REJECTION};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use runtime::Monotonic;

use super::callbacks::Callbacks;
use super::policy;
use super::registrations::{AGE_MAX, Registrations};
use super::request::{FORWARD_TIMEOUT, Request};
use super::store_host;
use crate::frames::InvalidFrame;
use crate::lookup::Lookup;
use crate::scan::{Head, decode};

/// The time in which a former leader may respond to pending writes.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);
/// The time in which a new leader must respond to a replayed heartbeat.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before a rejected registration is replayed again.
const REPLAY_BACKOFF: Duration = Duration::from_millis(100);
/// The retries on one upstream. They block all other requests, so the client's next heartbeat must
/// repair a longer failure.
const REPLAY_RETRIES_MAX: u8 = 5;
/// The time without any frame after which an upstream with a due response has failed.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(15);

const UNKNOWN: &str =
    "the outcome is unknown, because the gateway's connection to the broker ended";
const NO_LEADER: &str = "the request was not forwarded, because the gateway has reached no leader";
const STOPPING: &str = "the request was not forwarded, because the gateway is stopping";

/// The state of the upstream connection. Requests are forwarded only while it is `Up`.
#[derive(Clone, Copy, Default, PartialEq)]
enum Link {
    #[default]
    Down,
    /// One replayed registration is in flight until this deadline.
    Replaying(Monotonic),
    /// A rejected registration is replayed again at this time.
    BackingOff(Monotonic),
    Up,
    /// The broker may respond to pending writes until this deadline.
    Draining(Monotonic),
}

/// A response that is written to the client before it has arrived completely.
struct Streamed {
    head: Head,
    missing_len: usize,
    /// The unwritten data up to the last received byte. It precedes [`Session::to_client`].
    output: BytesMut,
}

/// The numbers of requests since the caller last took them.
#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) forwarded: u64,
    pub(crate) repeated: u64,
    pub(crate) unknown: u64,
    pub(crate) rejected: u64,
}

/// One client connection. The caller reports events, calls [`Session::advance`] after them, and
/// consumes the public fields.
#[derive(Default)]
pub(crate) struct Session {
    pub(crate) to_client: BytesMut,
    pub(crate) to_broker: BytesMut,
    /// The requests for routes, cluster lists and topic lists.
    pub(crate) lookups: Vec<(Head, Lookup)>,
    /// The requests that a name server receives unchanged, if `relays_topic_admin` is set.
    pub(crate) admin_requests: Vec<(Head, RemotingCommand)>,
    pub(crate) relays_topic_admin: bool,
    pub(crate) lists_topics: bool,
    pub(crate) counts: Counts,
    /// True if the upstream is a follower that replaces an unreachable leader.
    pub(crate) is_fallback: bool,
    link: Link,
    streamed: Option<Box<Streamed>>,
    /// The requests that the current upstream has received, by `opaque`.
    pending: BTreeMap<i32, Request>,
    /// The `opaque` of each long poll that the gateway has ended before the broker's response.
    ended: BTreeSet<i32>,
    /// The time of the upstream's last frame, or the time at which it connected.
    received_at: Monotonic,
    /// The time of the next search for overdue requests in `pending`.
    review_at: Option<Monotonic>,
    /// The requests that wait for an upstream, with their deadlines, in arrival order.
    queued: Vec<(Monotonic, Request)>,
    /// The earliest deadline in `queued`.
    next_expiry: Option<Monotonic>,
    /// The memory of `pending` and `queued`, in bytes.
    requests_len: usize,
    sequence: u64,
    registrations: Registrations,
    /// The registrations that the current upstream still lacks.
    replay: VecDeque<(Head, Bytes)>,
    replay_retries: u8,
    /// The time of the client's last frame.
    client_frame_at: Monotonic,
    /// The time at which the replayed registrations expire, unless the client sends another frame.
    replay_expiry: Option<Monotonic>,
    callbacks: Callbacks,
    is_stopping: bool,
    has_ended_java_pull: bool,
    /// True if the client addresses send-backs to the store host, or `None` before its first pull.
    uses_store_host: Option<bool>,
    store_host: Option<SocketAddrV4>,
}

impl Session {
    /// Handles a complete frame from the client.
    pub(crate) fn on_client_frame(
        &mut self,
        frame: &[u8],
        now: Monotonic,
    ) -> Result<(), InvalidFrame> {
        let head = Head::scan(frame).ok_or(InvalidFrame::Header)?;
        self.client_frame_at = now;
        self.replay_expiry = None;
        if head.is_response() {
            self.callbacks.relay_response(head, frame, &mut self.to_broker);
        } else if policy::is_lookup(head.code)
            || self.lists_topics && policy::is_topic_list(head.code)
        {
            match decode(frame) {
                _ if head.is_oneway() => {}
                Some(request) => self.lookups.push((head, Lookup::of(request))),
                None => self.respond(
                    head,
                    ResponseCode::SYSTEM_ERROR,
                    "the request is malformed or too long",
                ),
            }
        } else if self.relays_topic_admin && policy::is_topic_admin(head.code) && !head.is_oneway()
        {
            self.admin_requests.push((head, decode(frame).ok_or(InvalidFrame::Header)?));
        } else if policy::is_unsupported(head.code) {
            self.respond(head, ResponseCode::REQUEST_CODE_NOT_SUPPORTED, GATEWAY_REJECTION);
        } else {
            if head.code == RequestCode::PULL_MESSAGE && self.uses_store_host.is_none() {
                self.uses_store_host = decode(frame).as_ref().map(store_host::is_used_by);
            }
            self.sequence += 1;
            let request = Request {
                head,
                sequence: self.sequence,
                arrival: now,
                was_forwarded: false,
                is_late: false,
                frame: None,
            };
            match self.link {
                Link::Up => self.forward(request, frame),
                _ => self.enqueue(Request { frame: Some(frame.into()), ..request }),
            }
        }
        Ok(())
    }

    /// Handles a complete frame from the current upstream.
    pub(crate) fn on_broker_frame(
        &mut self,
        frame: &[u8],
        now: Monotonic,
    ) -> Result<(), InvalidFrame> {
        let head = Head::scan(frame).ok_or(InvalidFrame::Header)?;
        self.received_at = now;
        match self.link {
            // The pending requests are already resolved.
            Link::Down => {}
            _ if !head.is_response() => {
                self.callbacks.relay_request(head, frame, &mut self.to_client)
            }
            Link::Replaying(_) if head.is_continued() => {}
            Link::Replaying(_) => self.on_replay_response(ResponseCode(head.code.0), now),
            Link::BackingOff(_) => {}
            _ if self.ended.contains(&head.opaque) => {
                if !head.is_continued() {
                    self.ended.remove(&head.opaque);
                }
            }
            Link::Up | Link::Draining(_) => {
                if self.may_relay(head) {
                    self.relay_response(head, frame);
                }
                self.record_response(head, head.is_continued());
            }
        }
        Ok(())
    }

    /// Starts to stream the broker's frame of `len` bytes that begins with `start`. Returns false if
    /// the session needs more of the frame.
    pub(crate) fn start_streaming(&mut self, start: &[u8], len: usize) -> bool {
        let Some(head) = Head::scan(start) else { return false };
        if self.link != Link::Up
            || !head.is_response()
            || self.ended.contains(&head.opaque)
            || !self.may_relay(head)
            || self.uses_store_host()
        {
            return false;
        }
        runtime::sometimes!("gateway: a response was streamed");
        self.record_response(head, true);
        let mut output = take(&mut self.to_client);
        output.extend_from_slice(start);
        self.streamed = Some(Box::new(Streamed { head, missing_len: len - start.len(), output }));
        true
    }

    /// Consumes the broker's bytes that belong to a streamed response, and returns the others.
    pub(crate) fn continue_streaming<'a>(&mut self, bytes: &'a [u8], now: Monotonic) -> &'a [u8] {
        let Some(mut streamed) = self.streamed.take() else { return bytes };
        let (own, rest) = bytes.split_at(streamed.missing_len.min(bytes.len()));
        self.received_at = now;
        streamed.output.extend_from_slice(own);
        streamed.missing_len -= own.len();
        if streamed.missing_len > 0 {
            self.streamed = Some(streamed);
        } else {
            self.record_response(streamed.head, streamed.head.is_continued());
            streamed.output.extend_from_slice(&self.to_client);
            self.to_client = streamed.output;
        }
        rest
    }

    /// Returns true if the client's connection must close, because it has a part of a lost response.
    pub(crate) fn is_truncated(&self) -> bool {
        self.streamed.is_some() && self.link == Link::Down
    }

    /// Returns the data that can be written to the client now.
    pub(crate) fn client_output(&mut self) -> &mut BytesMut {
        match &mut self.streamed {
            Some(streamed) => &mut streamed.output,
            None => &mut self.to_client,
        }
    }

    /// Returns the length of the frames that wait for the end of a streamed response.
    pub(crate) fn deferred_len(&self) -> usize {
        if self.streamed.is_some() { self.to_client.len() } else { 0 }
    }

    /// Starts to use a new upstream connection.
    pub(crate) fn on_connected(&mut self, now: Monotonic) {
        self.received_at = now;
        self.replay_retries = 0;
        self.registrations.prune(now);
        self.replay = self.registrations.frames();
        self.replay_expiry = (!self.replay.is_empty()).then(|| self.client_frame_at + AGE_MAX);
        self.continue_replay(now);
    }

    /// Starts to leave the current upstream, because another replica leads.
    pub(crate) fn on_leader_changed(&mut self, now: Monotonic) {
        self.drain(now + DRAIN_TIMEOUT);
    }

    /// Resolves the requests that the upstream has not responded to.
    pub(crate) fn on_disconnected(&mut self) {
        self.link = Link::Down;
        self.to_broker = BytesMut::new();
        self.replay = VecDeque::new();
        self.ended.clear();
        self.review_at = None;
        self.callbacks.invalidate();
        for request in take(&mut self.pending).into_values() {
            self.requests_len -= request.retained_len();
            match request.frame.is_some() {
                true => self.enqueue(request),
                false => self.fail(&request),
            }
        }
        self.queued.sort_by_key(|(_, request)| request.sequence);
    }

    /// Discards the queued reads that a broker has already received, because the client is gone.
    pub(crate) fn discard_repetitions(&mut self) {
        for (deadline, request) in self.take_queued() {
            if !request.was_forwarded {
                self.enqueue_until(deadline, request);
            }
        }
    }

    /// Starts a graceful shutdown, which ends with [`Session::has_stopped`].
    pub(crate) fn stop(&mut self, now: Monotonic) {
        self.is_stopping = true;
        self.drain(now + FORWARD_TIMEOUT);
    }

    /// Applies the deadlines, and completes a drain or a shutdown.
    pub(crate) fn advance(&mut self, now: Monotonic) {
        match self.link {
            Link::Replaying(deadline) if now >= deadline => self.on_disconnected(),
            Link::BackingOff(deadline) if now >= deadline => self.continue_replay(now),
            // The broker measures a replayed heartbeat's age from the replay, so it would let a dead
            // consumer keep its queues for twice the usual time.
            Link::Up if self.replay_expiry.is_some_and(|expiry| now >= expiry) => {
                self.registrations.prune(now);
                self.on_disconnected();
            }
            Link::Up if self.review_at.is_some_and(|due| now >= due) => self.review_pending(now),
            Link::Draining(deadline) if now >= deadline || self.is_drained() => {
                self.on_disconnected()
            }
            _ => {}
        }
        if self.has_stopped() {
            self.end_queued();
        }
        self.expire(now);
        // The gateway's total cannot show this leak, because a closed connection returns its share.
        runtime::always!(
            self.requests_len == 0 || !self.pending.is_empty() || !self.queued.is_empty(),
            "a connection without requests still uses a part of its memory budget"
        );
    }

    /// Returns the time at which [`Session::advance`] must be called without an event.
    pub(crate) fn deadline(&self) -> Option<Monotonic> {
        match self.link {
            Link::Replaying(deadline) | Link::BackingOff(deadline) | Link::Draining(deadline) => {
                Some(deadline.min(self.next_expiry.unwrap_or(deadline)))
            }
            Link::Down => self.next_expiry,
            Link::Up => self.review_at.into_iter().chain(self.replay_expiry).min(),
        }
    }

    /// Returns false if the caller must close its upstream connection, or has none.
    pub(crate) fn is_connected(&self) -> bool {
        self.link != Link::Down
    }

    /// Returns true if an upstream is needed. An idle producer needs it for transaction checks.
    pub(crate) fn needs_upstream(&self) -> bool {
        !self.is_stopping && (!self.queued.is_empty() || !self.registrations.is_empty())
    }

    /// Returns true if all requests have been written to a broker or have failed.
    pub(crate) fn is_flushed(&self) -> bool {
        self.queued.is_empty() && self.to_broker.is_empty()
    }

    pub(crate) fn has_stopped(&self) -> bool {
        self.is_stopping && self.link == Link::Down
    }

    /// Returns true if the shutdown has ended a pull of a Java client.
    pub(crate) fn has_ended_java_pull(&self) -> bool {
        self.has_ended_java_pull
    }

    /// Returns the memory of the retained and unwritten requests, in bytes.
    pub(crate) fn retained_len(&self) -> usize {
        self.requests_len + self.registrations.retained_len() + self.to_broker.len()
    }

    /// Returns true if the caller must set the store host before it reports further broker frames.
    pub(crate) fn uses_store_host(&self) -> bool {
        self.uses_store_host == Some(true)
    }

    /// Sets the store host of pulled records. `None` keeps the address of the broker.
    pub(crate) fn set_store_host(&mut self, host: Option<SocketAddrV4>) {
        self.store_host = host;
    }

    fn record_response(&mut self, head: Head, is_partial: bool) {
        let freed = if is_partial {
            // The client would append a repeated response to the parts that it has.
            self.pending.get_mut(&head.opaque).map(Request::discard_frame)
        } else {
            self.pending.remove(&head.opaque).map(|request| request.retained_len())
        };
        self.requests_len -= freed.unwrap_or(0);
    }

    /// Returns false for an error that the client would misinterpret, which older brokers can send.
    fn may_relay(&self, response: Head) -> bool {
        let request = self.pending.get(&response.opaque);
        request
            .is_none_or(|request| request.head.code.allows_response(ResponseCode(response.code.0)))
    }

    fn relay_response(&mut self, head: Head, frame: &[u8]) {
        if let Some(host) = self.store_host
            && let Some(request) = self.pending.get(&head.opaque)
            && request.head.code == RequestCode::PULL_MESSAGE
            && let Some(replaced) = store_host::replace(frame, host)
        {
            replaced.encode(&mut self.to_client);
        } else {
            self.to_client.extend_from_slice(frame);
        }
    }

    fn forward(&mut self, mut request: Request, frame: &[u8]) {
        let head = request.head;
        if self.is_fallback
            && policy::needs_fallback_remark(head.code)
            && let Some(command) = decode(frame)
        {
            command.with_remark(GATEWAY_FALLBACK).encode(&mut self.to_broker);
        } else {
            self.to_broker.extend_from_slice(frame);
        }
        match request.was_forwarded {
            true => self.counts.repeated += 1,
            false => {
                self.counts.forwarded += 1;
                self.registrations.record(head, frame, request.arrival);
            }
        }
        if let Some(code) = policy::undone_by(head.code) {
            for earlier in self.pending.values_mut() {
                if earlier.head.code == code {
                    self.requests_len -= earlier.discard_frame();
                }
            }
        }
        if head.is_oneway() {
            return;
        }
        self.review_by(request.arrival + SILENCE_TIMEOUT);
        request.was_forwarded = true;
        request.frame = policy::is_repeatable(head.code).then(|| frame.into());
        self.requests_len += request.retained_len();
        if let Some(replaced) = self.pending.insert(head.opaque, request) {
            self.requests_len -= replaced.retained_len();
        }
    }

    fn review_by(&mut self, due: Monotonic) {
        self.review_at = Some(due.min(self.review_at.unwrap_or(due)));
    }

    /// Ends late long polls at their original deadlines, and leaves a silent upstream. The client
    /// cannot detect the silence, because its route queries still succeed.
    fn review_pending(&mut self, now: Monotonic) {
        self.review_at = None;
        if !self.client_output().is_empty() {
            // A slow client suspends the reads from the broker.
            self.received_at = now;
        }
        let mut is_silent = false;
        for (opaque, request) in take(&mut self.pending) {
            if request.is_late && request.frame.is_some() {
                if now >= request.deadline() {
                    self.requests_len -= request.retained_len();
                    self.ended.insert(opaque);
                    self.end(&request);
                    continue;
                }
                self.review_by(request.deadline());
            }
            let due = self.received_at.max(request.arrival + request.hold_time()) + SILENCE_TIMEOUT;
            is_silent |= now >= due;
            self.review_by(due);
            self.pending.insert(opaque, request);
        }
        if is_silent {
            self.on_disconnected();
        }
    }

    fn enqueue(&mut self, request: Request) {
        self.enqueue_until(request.deadline(), request);
    }

    fn enqueue_until(&mut self, deadline: Monotonic, request: Request) {
        self.requests_len += request.retained_len();
        self.next_expiry = Some(deadline.min(self.next_expiry.unwrap_or(deadline)));
        self.queued.push((deadline, request));
    }

    fn take_queued(&mut self) -> Vec<(Monotonic, Request)> {
        self.next_expiry = None;
        self.requests_len -=
            self.queued.iter().map(|(_, request)| request.retained_len()).sum::<usize>();
        take(&mut self.queued)
    }

    fn on_replay_response(&mut self, code: ResponseCode, now: Monotonic) {
        if policy::is_transient(code) && self.replay_retries < REPLAY_RETRIES_MAX {
            self.replay_retries += 1;
            self.link = Link::BackingOff(now + REPLAY_BACKOFF);
        } else {
            self.replay.pop_front();
            self.continue_replay(now);
        }
    }

    /// Sends the next registration, or else the queued requests. Registrations are sent one at a
    /// time, because a broker handles concurrent requests in any order.
    fn continue_replay(&mut self, now: Monotonic) {
        self.link = Link::Replaying(now + REPLAY_TIMEOUT);
        self.expire(now);
        while let Some((head, frame)) = self.replay.front() {
            self.to_broker.extend_from_slice(frame);
            if !head.is_oneway() {
                return;
            }
            self.replay.pop_front();
        }
        self.link = Link::Up;
        for (deadline, mut request) in self.take_queued() {
            // Only long polls wait this long. The broker starts their suspend time again.
            request.is_late = now.since(request.arrival) > FORWARD_TIMEOUT;
            if request.is_late {
                self.review_by(deadline);
            }
            // The signature covers the commit, so only the client can replace it.
            if request.has_stale_commit(now)
                && let Some(retry) = request.empty_pull_response()
            {
                retry.encode(&mut self.to_client);
            } else if let Some(frame) = request.frame.take() {
                self.forward(request, &frame);
            }
        }
    }

    fn drain(&mut self, deadline: Monotonic) {
        match self.link {
            Link::Up => self.link = Link::Draining(deadline),
            Link::Replaying(_) | Link::BackingOff(_) => self.on_disconnected(),
            Link::Down | Link::Draining(_) => {}
        }
    }

    fn is_drained(&self) -> bool {
        self.to_broker.is_empty()
            && self.streamed.is_none()
            && !self.pending.values().any(|request| policy::is_write(request.head.code))
    }

    fn expire(&mut self, now: Monotonic) {
        if self.next_expiry.is_none_or(|expiry| now < expiry) {
            return;
        }
        for (deadline, request) in self.take_queued() {
            if now < deadline {
                self.enqueue_until(deadline, request);
                continue;
            }
            self.fail(&request);
            // The next leader needs the client's current groups, even after a long outage.
            if !request.was_forwarded
                && let Some(frame) = request.frame
                && matches!(
                    request.head.code,
                    RequestCode::HEART_BEAT | RequestCode::UNREGISTER_CLIENT
                )
            {
                self.registrations.record(request.head, &frame, request.arrival);
                if matches!(self.link, Link::Replaying(_) | Link::BackingOff(_)) {
                    self.replay.push_back((request.head, Bytes::from(frame)));
                }
            }
        }
    }

    fn end_queued(&mut self) {
        for (_, request) in self.take_queued() {
            self.end(&request);
        }
    }

    fn end(&mut self, request: &Request) {
        if let Some(response) = request.empty_pull_response() {
            self.has_ended_java_pull |= self.is_stopping && request.is_from_java();
            response.encode(&mut self.to_client);
        } else {
            self.fail(request);
        }
    }

    fn fail(&mut self, request: &Request) {
        let remark = if request.was_forwarded {
            self.counts.unknown += 1;
            UNKNOWN
        } else {
            self.counts.rejected += 1;
            if self.is_stopping { STOPPING } else { NO_LEADER }
        };
        if !policy::fails_silently(request.head.code) {
            self.respond(request.head, ResponseCode::SYSTEM_ERROR, remark);
        }
    }

    fn respond(&mut self, head: Head, code: ResponseCode, remark: &str) {
        if !head.is_oneway() {
            head.response(code).with_remark(remark).encode(&mut self.to_client);
        }
    }
}
