//! A connection's queue of send responses that are waiting for the durability guarantee.
//!
//! The queue is ordered by record end offset, so only its front needs to be checked. The store's
//! watermark wakes it once per flush rather than once per message.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use message::message_id;
use protocol::fast::{SendReply, encode_delayed_reply, encode_half_reply, encode_send_reply};
use protocol::frame::Frame;
use protocol::{RemotingCommand, RequestCode, ResponseCode, SerializeType};
use remoting::Outbox;
use runtime::sync::{Closed, Wait};
use runtime::{Boxed, Monotonic};
use store::Appended;

use crate::base::counters::send_times::Stages;
use crate::base::throttled_responses::ThrottledResponses;
use crate::base::{BrokerConfig, Permit, Refusal};
use crate::commit::receipt::Committed;
use crate::commit::writer::Writer;
use crate::commit::{ack, append};

/// The maximum number of responses encoded in one batch, so that the socket is written in between.
const BATCH_MAX: usize = 1024;

/// The request fields that a response must echo.
#[derive(Clone, Copy)]
pub(crate) struct Correlation {
    pub(crate) opaque: i32,
    pub(crate) serialize_type: SerializeType,
}

impl Correlation {
    /// Returns the fields of a request with this `flag`, or `None` if the request is oneway.
    pub(crate) fn of(frame: &Frame, opaque: i32, flag: i32) -> Option<Self> {
        let serialize_type = frame.serialize_type;
        (flag & RemotingCommand::ONEWAY_FLAG == 0).then_some(Self { opaque, serialize_type })
    }

    /// Returns a placeholder request from which a matching response can be built.
    fn request(self, code: RequestCode) -> RemotingCommand {
        RemotingCommand {
            opaque: self.opaque,
            serialize_type: self.serialize_type,
            ..RemotingCommand::request_without_header(code)
        }
    }
}

/// The kind of request that a pending response belongs to.
pub(crate) enum ResponseKind {
    /// A single message, with its queue ID.
    Message(u32),
    /// A batch, with its queue ID, the location of each message, and its in-flight permit.
    Batch(u32, Box<(Vec<Appended>, Permit)>),
    /// A half message, with its queue ID and unique key.
    Half(u32, Box<str>),
    /// A delayed message, with its destination queue ID and recall handle.
    Delayed(u32, Box<str>),
    /// A transaction commit or rollback. It has no timeout response code, so the response waits for
    /// the durability guarantee indefinitely.
    Decision,
}

/// A response that is waiting for the durability guarantee.
pub(crate) struct PendingResponse {
    /// The location of the stored record. For a batch or a decision, `end` is that of the last record.
    pub(crate) location: Appended,
    pub(crate) correlation: Correlation,
    pub(crate) kind: ResponseKind,
    /// The deadline after which the send returns a timeout code such as FLUSH_DISK_TIMEOUT.
    pub(crate) due: Monotonic,
    /// The time until which a quota holds the response.
    pub(crate) held_until: Option<Monotonic>,
}

/// The successful response to a plain message, before its encoding.
pub(crate) struct Confirmed {
    pub(crate) opaque: i32,
    pub(crate) queue_id: u32,
    pub(crate) location: Appended,
}

/// The pending responses of one connection.
pub(crate) struct PendingResponses {
    writer: Arc<Writer>,
    store_host: SocketAddr,
    queue: VecDeque<PendingResponse>,
    /// The commits and rollbacks that have passed their deadline. They all precede the records in
    /// `queue`.
    late: VecDeque<PendingResponse>,
    /// For each socket read with sends in `queue`: the end offset of its last send, the number of
    /// sends, and their timestamps.
    reads: VecDeque<(u64, u64, Stages)>,
    /// The end offset of the front record, and the watermark wait for that offset.
    wait: Option<(u64, Wait)>,
    /// Fires at the deadline of the response that was at the front when the timer was set.
    timer: Option<Boxed<'static, ()>>,
    /// The complete responses that a quota holds. [`PendingResponses::len`] omits them.
    pub(crate) throttled: ThrottledResponses,
    /// If set, receives the successful responses to plain messages, unless a quota holds them.
    pub(crate) confirmed: Option<Vec<Confirmed>>,
}

impl PendingResponses {
    /// Creates an empty queue. Message IDs will contain `store_host`.
    pub(crate) fn new(writer: Arc<Writer>, store_host: SocketAddr) -> Self {
        let (queue, late, reads, throttled) = Default::default();
        Self {
            writer,
            store_host,
            queue,
            late,
            reads,
            wait: None,
            timer: None,
            throttled,
            confirmed: None,
        }
    }

    /// Returns the number of pending responses.
    pub(crate) fn len(&self) -> usize {
        self.queue.len() + self.late.len()
    }

    /// Frees the unused capacity of the queues.
    pub(crate) fn release_memory(&mut self) {
        self.queue.shrink_to_fit();
        self.late.shrink_to_fit();
        self.reads.shrink_to_fit();
    }

    /// Queues a response until its message may be acknowledged.
    pub(crate) fn push(&mut self, pending: PendingResponse) {
        let in_order =
            self.queue.back().is_none_or(|last| last.location.end < pending.location.end);
        assert!(in_order, "pending responses must be ordered by end offset");
        if let ResponseKind::Batch(_, batch) = &pending.kind {
            let end = pending.location.end;
            runtime::always!(batch.0.iter().all(|it| it.end <= end), "a batch ends after {end}");
        }
        self.queue.push_back(pending);
    }

    /// Records the stage timestamps of the last `count` queued sends.
    pub(crate) fn time(&mut self, count: usize, stages: Stages) {
        if let Some(last) = self.queue.back().filter(|_| count > 0) {
            self.reads.push_back((last.location.end, count as u64, stages));
        }
    }

    /// Responds to a `WAIT=false` send. Call it after releasing the append lock, because only then
    /// has the message been written or the store marked as failed.
    pub(crate) fn respond_appended(&mut self, pending: PendingResponse, out: &mut Outbox) {
        let config = &self.writer.config();
        let appended = self.writer.store.appended();
        match appended.closed() {
            Some(closed) if !ack::is_reached(pending.location.end, appended) => {
                respond_store_failed(pending.correlation, &closed, out);
            }
            // The disk is full, and the message is only in memory.
            None if !ack::is_reached(pending.location.end, appended) => {
                self.respond(config, pending, ResponseCode::SYSTEM_ERROR, out);
            }
            _ => self.respond(config, pending, ResponseCode::SUCCESS, out),
        }
    }

    /// Writes a batch of responses for messages that can now be acknowledged. Returns true if it
    /// wrote any.
    pub(crate) fn respond_acknowledged(&mut self, out: &mut Outbox) -> bool {
        let has_nothing_due = match self.late.front().or(self.queue.front()) {
            Some(next) => !ack::is_reached(next.location.end, self.writer.store.acknowledgeable()),
            None => self.reads.is_empty(),
        };
        if has_nothing_due {
            return false;
        }
        let config = &self.writer.config();
        let is_reached = |writer: &Writer, pending: &PendingResponse| {
            ack::is_reached(pending.location.end, writer.store.acknowledgeable())
        };
        let late = self.late.len();
        while let Some(pending) = self.late.pop_front_if(|it| is_reached(&self.writer, it)) {
            self.respond(config, pending, ResponseCode::SUCCESS, out);
        }
        self.respond_while(ResponseCode::SUCCESS, out, is_reached) | (self.late.len() < late)
    }

    /// Implements `remoting::FastPath::poll_owed`.
    pub(crate) fn poll(&mut self, context: &mut Context<'_>, out: &mut Outbox) -> Poll<()> {
        loop {
            if self.respond_acknowledged(out) {
                return Poll::Ready(());
            }
            let next = self.late.front().or(self.queue.front());
            let Some(end) = next.map(|next| next.location.end) else {
                self.wait = None;
                return Poll::Pending;
            };
            match self.poll_wait(end, context) {
                Poll::Ready(Ok(())) => continue,
                Poll::Ready(Err(closed)) => {
                    self.fail_all(&closed, out);
                    return Poll::Ready(());
                }
                Poll::Pending => {}
            }
            return match self.queue.front().map(|front| front.due) {
                Some(due) => self.poll_timer(due, context, out),
                None => Poll::Pending,
            };
        }
    }

    fn poll_wait(&mut self, end: u64, context: &mut Context<'_>) -> Poll<Result<(), Closed>> {
        let held = self.wait.take().filter(|(target, _)| *target == end);
        let (_, mut wait) =
            held.unwrap_or_else(|| (end, self.writer.store.acknowledgeable().wait(end)));
        let polled = Pin::new(&mut wait).poll(context);
        if polled.is_pending() {
            self.wait = Some((end, wait));
        }
        polled
    }

    fn poll_timer(
        &mut self,
        due: Monotonic,
        context: &mut Context<'_>,
        out: &mut Outbox,
    ) -> Poll<()> {
        let mut due = due;
        loop {
            let clock = &self.writer.clock;
            let timer = self.timer.get_or_insert_with(|| clock.sleep_until(due));
            if timer.as_mut().poll(context).is_pending() {
                return Poll::Pending;
            }
            self.timer = None;
            let now = self.writer.clock.monotonic();
            if self.respond_while(ResponseCode::FLUSH_DISK_TIMEOUT, out, |_, pending| {
                pending.due <= now
            }) {
                runtime::sometimes!("broker: a fast send was not flushed in time");
                return Poll::Ready(());
            }
            // The timer belonged to an earlier response, and the current front has not reached its
            // deadline.
            due = self.queue.front().map_or(due, |front| front.due);
        }
    }

    /// Responds with `code` while `is_due` holds for the front of the queue. Returns true if it
    /// removed any entry.
    fn respond_while(
        &mut self,
        code: ResponseCode,
        out: &mut Outbox,
        is_due: impl Fn(&Writer, &PendingResponse) -> bool,
    ) -> bool {
        let config = &self.writer.config();
        let (mut count, mut last_code) = (0, code);
        while count < BATCH_MAX
            && let Some(pending) = self.queue.pop_front_if(|pending| is_due(&self.writer, pending))
        {
            // Refine the code with the replication state. Commits and rollbacks check replication
            // later.
            let code = match (&pending.kind, code) {
                (ResponseKind::Decision, code) => code,
                (_, ResponseCode::SUCCESS) => {
                    self.receipt(config, &pending).send_code(&self.writer)
                }
                _ => ack::timeout_code(&self.writer, pending.location.end),
            };
            self.respond(config, pending, code, out);
            (count, last_code) = (count + 1, code);
        }
        let next = self.queue.front().map_or(u64::MAX, |next| next.location.end);
        while let Some((_, count, stages)) = self.reads.pop_front_if(|(end, ..)| *end < next) {
            let now = self.writer.clock.monotonic();
            self.writer.send_times.record(stages, now, count);
            let (request, took) = (RequestCode::SEND_MESSAGE_V2, stages.total(now));
            self.writer.activity.lock().record_requests(request, Some(last_code), took, count);
        }
        count > 0
    }

    /// Returns the receipt for a response whose record has reached the commit point.
    fn receipt(&self, config: &BrokerConfig, pending: &PendingResponse) -> Committed {
        Committed::with_flush_mode(&self.writer.store, config.store.flush, pending.location.end)
    }

    /// Fails every pending response, because the store has failed and can no longer confirm
    /// durability.
    fn fail_all(&mut self, closed: &Closed, out: &mut Outbox) {
        for pending in self.late.drain(..).chain(self.queue.drain(..)) {
            respond_store_failed(pending.correlation, closed, out);
        }
    }

    /// Responds to a send that a quota has rejected, once `until` has passed.
    pub(crate) fn reject_at(
        &mut self,
        until: Monotonic,
        correlation: Correlation,
        refusal: &Refusal,
        out: &mut Outbox,
    ) {
        let start = out.buffer().len();
        respond_refused(correlation, refusal, out);
        self.throttled.hold(out, start, until);
    }

    fn respond(
        &mut self,
        config: &BrokerConfig,
        pending: PendingResponse,
        code: ResponseCode,
        out: &mut Outbox,
    ) {
        if let Some(confirmed) = &mut self.confirmed
            && let ResponseKind::Message(queue_id) = pending.kind
            && code == ResponseCode::SUCCESS
            && pending.held_until.is_none()
        {
            let opaque = pending.correlation.opaque;
            return confirmed.push(Confirmed { opaque, queue_id, location: pending.location });
        }
        let (start, held_until) = (out.buffer().len(), pending.held_until);
        self.encode(config, pending, code, out);
        if let Some(until) = held_until {
            self.throttled.hold(out, start, until);
        }
    }

    fn encode(
        &mut self,
        config: &BrokerConfig,
        pending: PendingResponse,
        code: ResponseCode,
        out: &mut Outbox,
    ) {
        if code == ResponseCode::SYSTEM_ERROR {
            return respond_refused(
                pending.correlation,
                &ack::unconfirmed(&self.writer.store),
                out,
            );
        }
        let queue_id = match &pending.kind {
            ResponseKind::Message(queue)
            | ResponseKind::Batch(queue, _)
            | ResponseKind::Half(queue, _)
            | ResponseKind::Delayed(queue, _) => *queue,
            ResponseKind::Decision if code == ResponseCode::SUCCESS => {
                let request = pending.correlation.request(RequestCode::END_TRANSACTION);
                let response = match self.receipt(config, &pending).confirm(&self.writer) {
                    Ok(()) => RemotingCommand::response_to(&request, code),
                    Err(refusal) => refusal.reply_to(&request),
                };
                // A response without a header and body always fits in a frame.
                let _ = out.push_command(&response, Vec::new());
                return;
            }
            ResponseKind::Decision => return self.late.push_back(pending),
        };
        let mut id = [0; message_id::LEN_MAX];
        let reply = SendReply {
            opaque: pending.correlation.opaque,
            serialize_type: pending.correlation.serialize_type,
            code,
            message_id: message_id::write(self.store_host, pending.location.physical, &mut id),
            queue_id,
            queue_offset: pending.location.queue_offset.0,
            region: &config.region,
            trace_on: config.trace_on,
        };
        match &pending.kind {
            ResponseKind::Half(_, unique_key) => {
                encode_half_reply(&reply, unique_key, out.buffer())
            }
            ResponseKind::Delayed(_, handle) => encode_delayed_reply(&reply, handle, out.buffer()),
            ResponseKind::Batch(_, batch) => {
                let message_id = &append::message_ids(self.store_host, &batch.0);
                encode_send_reply(&SendReply { message_id, ..reply }, out.buffer());
            }
            ResponseKind::Message(_) | ResponseKind::Decision => {
                encode_send_reply(&reply, out.buffer())
            }
        }
    }
}

/// Responds to a message that was wholly or partly appended before the store failed.
fn respond_store_failed(correlation: Correlation, closed: &Closed, out: &mut Outbox) {
    respond_refused(correlation, &ack::store_failed(&closed.reason), out);
}

/// Responds to a send with an error.
pub(crate) fn respond_refused(correlation: Correlation, refusal: &Refusal, out: &mut Outbox) {
    let request = correlation.request(RequestCode::SEND_MESSAGE_V2);
    // A remark of a few hundred bytes always fits in a frame.
    let _ = out.push_command(&refusal.reply_to(&request), Vec::new());
}
