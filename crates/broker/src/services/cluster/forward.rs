//! Forwarding of requests from a follower of a DLedger group to the leader.
//!
//! The ordinary path forwards each request in its own task with [`forward_request`], which reorders
//! pipelined sends. A [`Forwarder`] runs in the task of the client's connection instead, and
//! pipelines the sends to the leader in arrival order. Two rules preserve that order across
//! failures:
//!
//! - A new connection to a leader is used only after every send on the previous one has completed.
//! - A rejected send is retried only if no later send may have been stored. Otherwise the client
//!   receives the rejection, as it would from the leader.
//!
//! Responses return in the leader's order, so a response that a quota holds delays no other send.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::stream::{FuturesUnordered, StreamExt};
use protocol::frame::Frame;
use protocol::{Cause, RemotingCommand, RequestCode, ResponseCode};
use remoting::{Client, Connection, Outbox, Reply};
use runtime::sync::{Either, race};
use runtime::{Boxed, Monotonic};

use crate::base::response::request_code;
use crate::base::{Limiter, Permit, Refusal};
use crate::log::{Replica, deref_to_replica};

/// Maximum time from the arrival of a request to its response. Clients time out after 3 s.
const FORWARD_TIMEOUT: Duration = Duration::from_millis(2_700);
/// Precedes the follower's log position in the remark of a forwarded commit. A header field would
/// invalidate the request's signature.
const FORWARDED_AT: &str = "forwarded at ";
/// Backoff between attempts to reach a leader.
const RETRY_BACKOFF: Duration = Duration::from_millis(20);
/// Maximum number of forwarded sends that one poll completes.
const COMPLETIONS_PER_POLL_MAX: usize = 1_024;

/// The path from a follower of a replica group to its leader.
pub(crate) struct Upstream {
    pub(crate) replica: Replica,
    /// This broker's latest role, because a request can outlast the role in which it arrived.
    pub(crate) latest: Arc<ArcSwap<Replica>>,
    pub(crate) send_limiter: Limiter,
}

deref_to_replica!(Upstream.replica);

/// Forwards the sends of one client connection.
pub(crate) struct Forwarder {
    upstream: Arc<Upstream>,
    /// Sends that have not been forwarded yet, oldest first.
    queued: VecDeque<PendingSend>,
    /// Forwarded sends with their sequence numbers and outcomes.
    in_flight: FuturesUnordered<Boxed<'static, (u64, PendingSend, Outcome)>>,
    /// Sends that the leader did not store, by sequence number.
    rejected: BTreeMap<u64, PendingSend>,
    /// The sequence number of the last forwarded send.
    last_forwarded: u64,
    /// The highest sequence number of a send that may have been stored.
    last_stored: u64,
    /// The connection for the next send. Always `None` while `rejected` is not empty.
    leader: Option<Leader>,
    /// The attempt to connect to a leader, on behalf of the oldest queued send.
    connecting: Option<Boxed<'static, Option<Leader>>>,
}

struct PendingSend {
    request: RemotingCommand,
    deadline: Monotonic,
    /// The reason for the most recent rejection.
    rejection: Option<String>,
    /// Counts the send against `sendThreadPoolQueueCapacity`.
    _permit: Permit,
}

#[derive(Clone)]
struct Leader {
    address: String,
    client: Client,
    connection: Connection,
}

enum Outcome {
    /// The response for the client. The message may have been stored.
    Response(RemotingCommand),
    /// The message was not stored, for the given reason.
    Rejected(String),
}

impl Forwarder {
    /// Creates the forwarder of a new connection.
    pub(crate) fn new(upstream: Arc<Upstream>) -> Self {
        let (queued, in_flight, rejected, last_forwarded, last_stored) = Default::default();
        Self {
            upstream,
            queued,
            in_flight,
            rejected,
            last_forwarded,
            last_stored,
            leader: None,
            connecting: None,
        }
    }

    /// Removes the sends from `frames` and forwards or queues them. The caller has authorized the
    /// frames, and must call [`Forwarder::poll`] afterwards.
    pub(crate) fn accept(&mut self, frames: &mut Vec<Frame>, out: &mut Outbox) {
        let context = &mut Context::from_waker(Waker::noop());
        let deadline = self.upstream.clock.monotonic() + FORWARD_TIMEOUT;
        frames.retain(|frame| {
            let Some(request) = decode_send(frame) else { return true };
            if request.is_oneway() {
                self.dispatch(context, out);
                return !self.forward_oneway(request, context);
            }
            let activity = "sends are being forwarded to the leader";
            match self.upstream.send_limiter.acquire_share(self.len(), activity) {
                Ok(permit) => {
                    let send = PendingSend { request, deadline, rejection: None, _permit: permit };
                    self.queued.push_back(send);
                }
                Err(busy) => respond(&request, busy.reply_to(&request), out),
            }
            false
        });
    }

    /// Forwards queued sends and writes the available responses. Returns `Ready` if any send
    /// completed.
    pub(crate) fn poll(&mut self, context: &mut Context<'_>, out: &mut Outbox) -> Poll<()> {
        let before = self.len();
        while before - self.len() < COMPLETIONS_PER_POLL_MAX {
            self.dispatch(context, out);
            let next = self.in_flight.poll_next_unpin(context);
            let Poll::Ready(Some((number, send, outcome))) = next else { break };
            self.complete(number, send, outcome, out);
        }
        if self.len() < before { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Forwards the remaining sends of a closed connection, and discards their responses.
    pub(crate) async fn finish(mut self) {
        while self.len() > 0 {
            std::future::poll_fn(|context| self.poll(context, &mut Outbox::new())).await;
        }
    }

    /// Returns the number of sends that have no response yet.
    pub(crate) fn len(&self) -> usize {
        self.queued.len() + self.in_flight.len() + self.rejected.len()
    }

    /// Forwards queued sends in order for as long as a leader is connected.
    fn dispatch(&mut self, context: &mut Context<'_>, out: &mut Outbox) {
        while let Some(oldest) = self.queued.front() {
            let (deadline, is_retry) = (oldest.deadline, oldest.rejection.is_some());
            let Poll::Ready(leader) = self.poll_leader(deadline, is_retry, context) else { return };
            let Some(send) = self.queued.pop_front() else { return };
            let Some(leader) = leader.filter(|_| self.upstream.clock.monotonic() < deadline) else {
                send.reject(out);
                continue;
            };
            let mut outcome: Boxed<'static, Outcome> =
                Box::pin(forward(self.upstream.clone(), leader, send.request.clone(), deadline));
            // The first poll writes the request to the leader's connection, which fixes the order.
            if let Poll::Ready(failed) = outcome.as_mut().poll(context) {
                self.leader = None;
                outcome = Box::pin(std::future::ready(failed));
            }
            self.last_forwarded += 1;
            let number = self.last_forwarded;
            self.in_flight.push(Box::pin(async move { (number, send, outcome.await) }));
        }
    }

    /// Returns the connection to the leader, or `None` if no leader is reachable before `deadline`.
    fn poll_leader(
        &mut self,
        deadline: Monotonic,
        is_retry: bool,
        context: &mut Context<'_>,
    ) -> Poll<Option<Leader>> {
        self.leader.take_if(|leader| {
            leader.connection.is_closed()
                || leader_address(&self.upstream).as_ref() != Some(&leader.address)
        });
        if self.leader.is_none() {
            if !self.in_flight.is_empty() {
                // `poll` registers the waker with the forwarded sends.
                return Poll::Pending;
            }
            let start =
                || Box::pin(connect(self.upstream.clone(), deadline, is_retry)) as Boxed<'_, _>;
            let connecting = self.connecting.get_or_insert_with(start);
            self.leader = std::task::ready!(connecting.as_mut().poll(context));
            self.connecting = None;
        }
        Poll::Ready(self.leader.clone())
    }

    /// Forwards a oneway send if that is possible without waiting, and returns true in that case.
    /// Otherwise the send takes the ordinary path, whose task outlives the client's connection.
    fn forward_oneway(&mut self, request: RemotingCommand, context: &mut Context<'_>) -> bool {
        if !self.queued.is_empty() {
            return false;
        }
        let deadline = self.upstream.clock.monotonic() + FORWARD_TIMEOUT;
        let leader = self.poll_leader(deadline, false, context);
        self.connecting = None;
        matches!(leader, Poll::Ready(Some(leader)) if leader.connection.oneway(request).is_ok())
    }

    /// Handles the outcome of the forwarded send with this sequence number.
    fn complete(&mut self, number: u64, send: PendingSend, outcome: Outcome, out: &mut Outbox) {
        match outcome {
            Outcome::Response(response) => {
                self.last_stored = self.last_stored.max(number);
                respond(&send.request, response, out);
            }
            Outcome::Rejected(reason) => {
                self.leader = None;
                self.rejected.insert(number, PendingSend { rejection: Some(reason), ..send });
            }
        }
        // A retry would store these messages after a later one.
        let last_stored = self.last_stored;
        while let Some(earlier) = self.rejected.first_entry().filter(|it| *it.key() < last_stored) {
            earlier.remove().reject(out);
        }
        if self.in_flight.is_empty() {
            while let Some((_, send)) = self.rejected.pop_last() {
                self.queued.push_front(send);
            }
        }
    }
}

impl PendingSend {
    /// Responds that the message was not stored.
    fn reject(self, out: &mut Outbox) {
        let remark = self.rejection.unwrap_or_else(|| "no leader is currently elected".into());
        let refusal = Refusal::unavailable(remark);
        respond(&self.request, refusal.reply_to(&self.request), out);
    }
}

/// Returns the request in `frame` if it is a well-formed send.
fn decode_send(frame: &Frame) -> Option<RemotingCommand> {
    if is_send(frame) { frame.decode().ok() } else { None }
}

/// Returns true if `frame` has the request code of a send.
pub(crate) fn is_send(frame: &Frame) -> bool {
    matches!(
        request_code(frame),
        Some(
            RequestCode::SEND_MESSAGE
                | RequestCode::SEND_MESSAGE_V2
                | RequestCode::SEND_BATCH_MESSAGE
        )
    )
}

fn respond(request: &RemotingCommand, response: RemotingCommand, out: &mut Outbox) {
    let (opaque, serialize_type) = (request.opaque, request.serialize_type);
    // The response is a short rejection or has arrived in one frame, so it fits.
    let _ = out.push_command(&RemotingCommand { opaque, serialize_type, ..response }, Vec::new());
}

/// Returns the leader's address for clients. It is this broker's own address if the broker has
/// become the leader while a request was waiting.
fn leader_address(upstream: &Upstream) -> Option<String> {
    let replica = upstream.latest.load();
    if replica.is_leader() {
        return replica.advertised.get().map(ToString::to_string);
    }
    replica.ha.as_ref()?.master_for_clients()
}

/// Connects to the leader, waiting for an election if necessary. Returns `None` at the deadline, or
/// if the broker is shutting down and no leader is available.
async fn connect(
    upstream: Arc<Upstream>,
    deadline: Monotonic,
    mut backs_off: bool,
) -> Option<Leader> {
    let clock = &upstream.clock;
    loop {
        if backs_off {
            if upstream.stopping.is_stopped() || clock.monotonic() + RETRY_BACKOFF >= deadline {
                return None;
            }
            clock.sleep(RETRY_BACKOFF).await;
        }
        backs_off = true;
        let (Some(address), Some(client)) = (leader_address(&upstream), upstream.outbound.get())
        else {
            continue;
        };
        let connecting = clock.timeout_at(deadline, client.connection(&address));
        let connected = race(connecting, leader_replaced(&upstream)).await;
        if let Either::Left(Ok(Ok(connection))) = connected {
            return Some(Leader { address, client: client.clone(), connection });
        }
    }
}

/// Sends one request to the leader and classifies the result.
async fn forward(
    upstream: Arc<Upstream>,
    leader: Leader,
    request: RemotingCommand,
    deadline: Monotonic,
) -> Outcome {
    let timeout = deadline.since(upstream.clock.monotonic());
    let response = leader.client.request(&leader.address, request.clone(), timeout);
    let cause = match race(response, leader_lost(&upstream)).await {
        Either::Left(Ok(response)) if needs_another_leader(&upstream, &response) => {
            return Outcome::Rejected(response.remark.unwrap_or_default());
        }
        Either::Left(Ok(response)) => {
            runtime::sometimes!("broker: a follower forwarded a send in order");
            return Outcome::Response(response);
        }
        Either::Left(Err(error)) if !error.is_unknown() => {
            return Outcome::Rejected(format!("failed to forward the send to the leader: {error}"));
        }
        Either::Left(Err(error)) => error.to_string(),
        Either::Right(()) => "the leader was replaced".to_owned(),
    };
    let remark =
        format!("the send was forwarded to the leader and its outcome is unknown: {cause}");
    Outcome::Response(Refusal::system(remark).reply_to(&request))
}

/// Returns true if a request had no effect, and the next leader may accept it.
fn needs_another_leader(upstream: &Upstream, response: &RemotingCommand) -> bool {
    // A full leader yields only to a follower with free space. Any other wait would use up the
    // client's timeout, and turn the rejection into an unknown outcome.
    let stays_full = || {
        Cause::DiskFull.is_in(response)
            && (upstream.store.disk_full().is_some() || upstream.latest.load().is_leader())
    };
    response.response_code() == ResponseCode::SERVICE_NOT_AVAILABLE
        && !Cause::Decommissioned.is_in(response)
        && !stays_full()
}

/// Returns when a different replica becomes the leader.
async fn leader_replaced(upstream: &Upstream) {
    match upstream.ha.as_ref().and_then(|ha| ha.election()) {
        Some(election) => election.leader_changed().await,
        None => std::future::pending().await,
    }
}

/// Returns when the current leader is no longer expected to respond. After a transfer, the former
/// leader still forwards the requests that it has held.
async fn leader_lost(upstream: &Upstream) {
    leader_replaced(upstream).await;
    if upstream.ha.as_ref().and_then(|ha| ha.election()).is_some_and(|it| it.is_planned_term()) {
        upstream.clock.sleep(FORWARD_TIMEOUT).await;
    }
}

/// Returns the log position at which a follower received this commit, if a follower forwarded it.
pub(crate) fn forwarded_at(request: &RemotingCommand) -> Option<u64> {
    request.remark.as_ref()?.strip_prefix(FORWARDED_AT)?.parse().ok()
}

/// Forwards a request to the leader and returns its response, waiting for an election if necessary.
///
/// When a leader fails, producers keep its address until their next route refresh, up to 30 s
/// later. They immediately retry on another broker name, which belongs to a follower, and the
/// request waits here until a new leader is elected.
pub(crate) async fn forward_request(
    upstream: &Upstream,
    request: RemotingCommand,
) -> Option<Reply> {
    forward_with_hold(upstream, request, Duration::ZERO).await
}

/// Forwards a request that the leader may hold for up to `hold`. A shutdown ends the wait.
pub(crate) async fn forward_long_poll(
    upstream: &Upstream,
    request: RemotingCommand,
    hold: Duration,
) -> Option<Reply> {
    let remark =
        "the outcome is unknown, because the broker that forwarded the request is stopping";
    match race(forward_with_hold(upstream, request.clone(), hold), upstream.stopping.stopped())
        .await
    {
        Either::Left(reply) => reply,
        Either::Right(()) => Some(Refusal::system(remark).reply_to(&request).into()),
    }
}

async fn forward_with_hold(
    upstream: &Upstream,
    mut request: RemotingCommand,
    hold: Duration,
) -> Option<Reply> {
    if request.request_code() == RequestCode::UPDATE_CONSUMER_OFFSET
        && forwarded_at(&request).is_none()
    {
        // The next leader may overwrite the tail of a disconnected follower's log.
        let position = match leader_address(upstream) {
            Some(_) => upstream.store.appended().reached(),
            None => upstream.machine.commit_position(),
        };
        request.remark = Some(format!("{FORWARDED_AT}{position}"));
    }

    let (clock, opaque) = (&upstream.clock, request.opaque);
    let until = clock.monotonic() + FORWARD_TIMEOUT;
    let mut refusal = Refusal::unavailable("no leader is currently elected");
    loop {
        let leader = leader_address(upstream);
        let left = until.since(clock.monotonic());
        if let (Some(leader), Some(client)) = (leader, upstream.outbound.get()) {
            if request.is_oneway() {
                // A oneway request has no response in which to report a failure.
                let _ = client.oneway(&leader, request).await;
                return None;
            }
            let sending = client.request(&leader, request.clone(), left + hold);
            let unknown = |cause: &str| {
                let prefix = "the request was forwarded to the leader and its outcome is unknown";
                Some(Refusal::system(format!("{prefix}: {cause}")).reply_to(&request).into())
            };
            let Either::Left(response) = race(sending, leader_lost(upstream)).await else {
                // The client retries immediately, and the retry waits for the new leader.
                return unknown("the leader was replaced");
            };
            match response {
                Ok(response) if !needs_another_leader(upstream, &response) => {
                    runtime::sometimes!("broker: a follower passed a request on");
                    return Some(RemotingCommand { opaque, ..response }.into());
                }
                // That broker is no longer the leader.
                Ok(response) => refusal.remark = response.remark.unwrap_or_default(),
                Err(error) if error.is_unknown() => return unknown(&error.to_string()),
                Err(_) => {}
            }
        }
        if upstream.stopping.is_stopped() || clock.monotonic() + RETRY_BACKOFF >= until {
            return Some(refusal.reply_to(&request).into());
        }
        clock.sleep(RETRY_BACKOFF).await;
    }
}
