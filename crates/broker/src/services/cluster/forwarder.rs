//! Forwards the sends of one client connection from a follower to the leader.
//!
//! A [`Forwarder`] runs in the task of the client's connection. It pipelines the sends of each socket
//! read as one envelope, or separately to an older leader. Two rules preserve their order across
//! failures:
//!
//! - A new connection to a leader is used only after every send on the previous one has completed.
//! - A rejected send is retried only if no later send may have been stored. Otherwise the client
//!   receives the rejection, as it would from the leader.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::stream::{FuturesUnordered, StreamExt};
use protocol::fast::{LastSend, Peeked, peek};
use protocol::frame::{FRAME_SIZE_MAX, Frame, split_frame};
use protocol::{RemotingCommand, RequestCode, ResponseCode, SerializeType};
use remoting::{Connection, Outbox};
use runtime::sync::{Either, race};
use runtime::{Boxed, Monotonic};

use crate::base::throttled_responses::ThrottledResponses;
use crate::base::{Limiter, Permit, Refusal};
use crate::services::cluster::envelope::{self, Part};
use crate::services::cluster::forward::{
    FORWARD_TIMEOUT, Leader, Upstream, connect, leader_address, leader_lost, needs_another_leader,
};
use crate::services::cluster::forward_auth::add_client;

/// The number of completed sends after which a poll returns.
const COMPLETIONS_PER_POLL_MAX: usize = 1_024;
/// The maximum number of oneway sends in progress. Further ones take the ordinary path.
const ONEWAY_MAX: usize = 16_384;
/// The size of the largest send that fits into an envelope. Larger sends take the ordinary path.
const SEND_LEN_MAX: usize = FRAME_SIZE_MAX - 1_024;

const MALFORMED: &str = "the leader's response is malformed";

/// Forwards the sends of one client connection.
pub(crate) struct Forwarder {
    upstream: Arc<Upstream>,
    /// Counts the sends that await a response.
    awaited: Limiter,
    /// Counts the oneway sends, which cannot be rejected with a response.
    oneway: Limiter,
    /// Batches that have not been forwarded yet, oldest first.
    queued: VecDeque<Batch>,
    /// Forwarded batches with their sequence numbers and outcomes.
    in_flight: FuturesUnordered<Boxed<'static, (u64, Batch, Outcome)>>,
    /// Batches that the leader did not store, by sequence number.
    rejected: BTreeMap<u64, Batch>,
    /// The sequence number of the last forwarded batch.
    last_forwarded: u64,
    /// The highest sequence number of a batch with a send that may have been stored.
    last_stored: u64,
    /// The connection for the next batch. Always `None` while `rejected` is not empty.
    leader: Option<Leader>,
    /// The attempt to connect to a leader, on behalf of the oldest queued batch.
    connecting: Option<Boxed<'static, Option<Leader>>>,
}

/// One or more consecutive sends of a socket read.
struct Batch {
    sends: VecDeque<PendingSend>,
    client: SocketAddr,
    deadline: Monotonic,
    /// The reason for the most recent rejection.
    rejection: Option<String>,
}

struct PendingSend {
    frame: Frame,
    /// `None` for a oneway send.
    opaque: Option<i32>,
    /// Counts the send for its connection.
    _counted: Permit,
    /// Counts the send against `sendThreadPoolQueueCapacity`, unless it is oneway.
    _permit: Option<Permit>,
}

enum Outcome {
    /// The responses in an envelope.
    Parts(Vec<Part>),
    /// The response to every send. The messages may have been stored.
    Response(RemotingCommand),
    /// No message was stored, for the given reason.
    Rejected(String),
}

impl Forwarder {
    /// Creates the forwarder of a new connection.
    pub(crate) fn new(upstream: Arc<Upstream>) -> Self {
        Self {
            upstream,
            awaited: Limiter::new(usize::MAX),
            oneway: Limiter::new(ONEWAY_MAX),
            queued: VecDeque::new(),
            in_flight: FuturesUnordered::new(),
            rejected: BTreeMap::new(),
            last_forwarded: 0,
            last_stored: 0,
            leader: None,
            connecting: None,
        }
    }

    /// Removes the sends of `client` from `frames` and queues them. The caller has authorized the
    /// frames, and must call [`Forwarder::poll`] afterwards.
    pub(crate) fn accept(&mut self, client: SocketAddr, frames: &mut Vec<Frame>, out: &mut Outbox) {
        let mut sends = VecDeque::new();
        frames.retain(|frame| {
            let Some(head) = send_head(frame).filter(|_| frame.size() <= SEND_LEN_MAX) else {
                return true;
            };
            let opaque = (head.flag & RemotingCommand::ONEWAY_FLAG == 0).then_some(head.opaque);
            let counter = if opaque.is_some() { &self.awaited } else { &self.oneway };
            let earlier = counter.in_use();
            let Some(counted) = counter.try_acquire() else { return true };
            let mut send =
                PendingSend { frame: frame.clone(), opaque, _counted: counted, _permit: None };
            if opaque.is_some() {
                let activity = "sends are being forwarded to the leader";
                match self.upstream.send_limiter.acquire_share(earlier, activity) {
                    Ok(permit) => send._permit = Some(permit),
                    Err(busy) => {
                        send.respond(response_of(&busy), out);
                        return false;
                    }
                }
            }
            sends.push_back(send);
            false
        });
        if !sends.is_empty() {
            let deadline = self.upstream.clock.monotonic() + FORWARD_TIMEOUT;
            self.queued.push_back(Batch { sends, client, deadline, rejection: None });
        }
    }

    /// Forwards queued sends, and writes the available responses to `out` or `throttled`. Returns
    /// `Ready` if any send completed.
    pub(crate) fn poll(
        &mut self,
        context: &mut Context<'_>,
        throttled: &mut ThrottledResponses,
        out: &mut Outbox,
    ) -> Poll<()> {
        let before = self.len();
        while before - self.len() < COMPLETIONS_PER_POLL_MAX {
            self.dispatch(context, out);
            let next = self.in_flight.poll_next_unpin(context);
            let Poll::Ready(Some((number, mut batch, outcome))) = next else { break };
            let count = batch.sends.len();
            match outcome {
                Outcome::Parts(parts) => batch.deliver(&self.upstream, parts, throttled, out),
                Outcome::Response(response) => batch.respond(&response, out),
                Outcome::Rejected(reason) => batch.rejection = Some(reason),
            }
            if batch.sends.len() < count {
                self.last_stored = self.last_stored.max(number);
            }
            self.complete(number, batch, out);
        }
        if self.len() < before { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Forwards the remaining sends of a closed connection, and discards their responses.
    pub(crate) async fn finish(mut self) {
        let mut throttled = ThrottledResponses::default();
        while self.len() > 0 {
            std::future::poll_fn(|context| self.poll(context, &mut throttled, &mut Outbox::new()))
                .await;
        }
    }

    /// Returns the number of sends whose outcome is not known yet.
    pub(crate) fn len(&self) -> usize {
        self.awaited.in_use() + self.oneway.in_use()
    }

    /// Forwards queued sends in order for as long as a leader is connected.
    fn dispatch(&mut self, context: &mut Context<'_>, out: &mut Outbox) {
        while let Some(oldest) = self.queued.front() {
            let deadline = oldest.deadline;
            let is_retry = oldest.rejection.is_some();
            let Poll::Ready(leader) = self.poll_leader(deadline, is_retry, context) else { return };
            let Some(mut rest) = self.queued.pop_front() else { return };
            let Some(leader) = leader.filter(|_| self.upstream.clock.monotonic() < deadline) else {
                rest.reject(out);
                continue;
            };
            let connection = leader.connection;
            let mut batch =
                rest.take_first(if connection.relay().is_some() { envelope::SENDS_MAX } else { 1 });
            if !rest.sends.is_empty() {
                self.queued.push_front(rest);
            }
            let request = match batch.request(&connection) {
                Ok(request) => request,
                Err(malformed) => {
                    batch.respond(&response_of(&malformed), out);
                    continue;
                }
            };
            let mut outcome: Boxed<'static, Outcome> =
                Box::pin(forward(self.upstream.clone(), connection, request, deadline));
            // The first poll writes the request to the leader's connection, which fixes the order.
            if let Poll::Ready(ready) = outcome.as_mut().poll(context) {
                if matches!(ready, Outcome::Rejected(_)) {
                    self.leader = None;
                }
                outcome = Box::pin(std::future::ready(ready));
            }
            self.last_forwarded += 1;
            let number = self.last_forwarded;
            self.in_flight.push(Box::pin(async move { (number, batch, outcome.await) }));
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
            let start = || -> Boxed<'static, Option<Leader>> {
                let upstream = self.upstream.clone();
                Box::pin(async move { connect(&upstream, deadline, is_retry).await })
            };
            let connecting = self.connecting.get_or_insert_with(start);
            self.leader = std::task::ready!(connecting.as_mut().poll(context));
            self.connecting = None;
        }
        Poll::Ready(self.leader.clone())
    }

    /// Retries or rejects the sends that remain in the batch with this sequence number.
    fn complete(&mut self, number: u64, batch: Batch, out: &mut Outbox) {
        if !batch.sends.is_empty() {
            self.leader = None;
            self.rejected.insert(number, batch);
        }
        // A retry would store these messages after a later one.
        let last_stored = self.last_stored;
        while let Some(earlier) =
            self.rejected.first_entry().filter(|first| *first.key() < last_stored)
        {
            earlier.remove().reject(out);
        }
        if self.in_flight.is_empty() {
            while let Some((_, batch)) = self.rejected.pop_last() {
                self.queued.push_front(batch);
            }
        }
    }
}

impl Batch {
    /// Removes as many sends as fit into one request, from one to `count_max`.
    fn take_first(&mut self, count_max: usize) -> Self {
        let mut len = 0;
        let fitting = self.sends.iter().take(count_max).take_while(|send| {
            len += send.frame.size();
            len <= envelope::LEN_MAX
        });
        let count = fitting.count().max(1);
        let sends = self.sends.drain(..count).collect();
        Self { sends, client: self.client, deadline: self.deadline, rejection: None }
    }

    /// Returns the envelope, or the only send if the leader does not accept envelopes.
    fn request(&self, leader: &Connection) -> Result<RemotingCommand, Refusal> {
        if leader.relay().is_none() {
            return self.sends[0].frame.decode().map_err(Refusal::system);
        }
        let mut request = envelope::encode_sends(self.sends.iter().map(|send| &send.frame));
        add_client(leader, &mut request, self.client);
        Ok(request)
    }

    /// Passes the responses to the client. Keeps the last sends if another leader may accept them.
    fn deliver(
        &mut self,
        upstream: &Upstream,
        parts: Vec<Part>,
        throttled: &mut ThrottledResponses,
        out: &mut Outbox,
    ) {
        let mut inspected = BTreeMap::new();
        for Part { send, hold, mut frames } in parts {
            if let Some(index) = send {
                let response = split_frame(&mut frames).and_then(|frame| frame.decode().ok());
                inspected.insert(index, response.unwrap_or_else(|| unknown(MALFORMED)));
            } else if hold.is_zero() {
                out.push_bytes(frames);
            } else {
                let start = out.buffer().len();
                out.buffer().extend_from_slice(&frames);
                throttled.hold(out, start, self.deadline.min(upstream.clock.monotonic() + hold));
            }
        }
        let mut completed = self.sends.len();
        for (index, response) in inspected.into_iter().rev() {
            if index + 1 == completed && needs_another_leader(upstream, &response) {
                completed = index;
                self.rejection = Some(response.remark.unwrap_or_default());
            } else if let Some(send) = self.sends.get(index) {
                send.respond(response, out);
            }
        }
        self.sends.drain(..completed);
    }

    /// Completes every send with `response`.
    fn respond(&mut self, response: &RemotingCommand, out: &mut Outbox) {
        self.sends.drain(..).for_each(|send| send.respond(response.clone(), out));
    }

    /// Responds that the messages were not stored.
    fn reject(mut self, out: &mut Outbox) {
        let remark =
            self.rejection.take().unwrap_or_else(|| "no leader is currently elected".into());
        self.respond(&response_of(&Refusal::unavailable(remark)), out);
    }
}

impl PendingSend {
    fn respond(&self, response: RemotingCommand, out: &mut Outbox) {
        let Some(opaque) = self.opaque else { return };
        let serialize_type = self.frame.serialize_type;
        // The response is a short rejection or has arrived in one frame, so it fits.
        let _ =
            out.push_command(&RemotingCommand { opaque, serialize_type, ..response }, Vec::new());
    }
}

/// Returns true if `frame` has the request code of a send.
pub(crate) fn is_send(frame: &Frame) -> bool {
    send_head(frame).is_some()
}

/// Returns the code, request ID and flag of `frame` if it is a send.
fn send_head(frame: &Frame) -> Option<Peeked> {
    thread_local! {
        /// Matching an earlier header is cheaper than scanning a JSON header.
        static DECODER: RefCell<LastSend> = RefCell::default();
    }
    if frame.serialize_type == SerializeType::Json {
        let head = DECODER.with_borrow_mut(|decoder| {
            let view = decoder.view(frame)?;
            Some(Peeked { code: view.code, opaque: view.opaque, flag: view.flag })
        });
        if head.is_some() {
            return head;
        }
    }
    let head = peek(frame).or_else(|| {
        let RemotingCommand { code, opaque, flag, .. } = frame.decode().ok()?;
        Some(Peeked { code, opaque, flag })
    })?;
    let has_send_code = matches!(
        RequestCode(head.code),
        RequestCode::SEND_MESSAGE | RequestCode::SEND_MESSAGE_V2 | RequestCode::SEND_BATCH_MESSAGE
    );
    (has_send_code && head.flag & RemotingCommand::RESPONSE_FLAG == 0).then_some(head)
}

/// Returns the error response to a send, without its request ID.
pub(crate) fn response_of(refusal: &Refusal) -> RemotingCommand {
    refusal.reply_to(&RemotingCommand::request_without_header(RequestCode::SEND_MESSAGE_V2))
}

fn unknown(cause: &str) -> RemotingCommand {
    let remark =
        format!("the send was forwarded to the leader and its outcome is unknown: {cause}");
    response_of(&Refusal::system(remark))
}

/// Sends one request to the leader and classifies the result.
async fn forward(
    upstream: Arc<Upstream>,
    leader: Connection,
    request: RemotingCommand,
    deadline: Monotonic,
) -> Outcome {
    if request.is_oneway() {
        return match leader.oneway(request) {
            Ok(()) => Outcome::Parts(Vec::new()),
            Err(error) => Outcome::Rejected(error.to_string()),
        };
    }
    let timeout = deadline.since(upstream.clock.monotonic());
    let response = match race(leader.request_or_close(request, timeout), leader_lost(&upstream))
        .await
    {
        Either::Left(Ok(response)) => response,
        Either::Left(Err(error)) if !error.is_unknown() => {
            return Outcome::Rejected(format!("failed to forward the send to the leader: {error}"));
        }
        Either::Left(Err(error)) => return Outcome::Response(unknown(&error.to_string())),
        Either::Right(()) => return Outcome::Response(unknown("the leader was replaced")),
    };
    if needs_another_leader(&upstream, &response) {
        return Outcome::Rejected(response.remark.unwrap_or_default());
    }
    runtime::sometimes!("broker: a follower forwarded a send in order");
    if leader.relay().is_none() || response.response_code() != ResponseCode::SUCCESS {
        return Outcome::Response(response);
    }
    envelope::decode_parts(response.body)
        .map_or_else(|| Outcome::Response(unknown(MALFORMED)), Outcome::Parts)
}
