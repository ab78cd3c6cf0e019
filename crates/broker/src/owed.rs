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
use protocol::{RemotingCommand, RequestCode, ResponseCode, SerializeType};
use remoting::Outbox;
use runtime::sync::{Closed, Wait};
use runtime::{Boxed, Monotonic};
use store::Appended;

use crate::gate::Inside;
use crate::refusal::Refusal;
use crate::send_times::Stages;
use crate::state::State;
use crate::{completion, put};

/// The maximum number of responses encoded in one batch, so that the socket is written in between.
const BATCH_MAX: usize = 1024;

/// The request fields that a response must echo.
#[derive(Clone, Copy)]
pub(crate) struct Ticket {
    pub(crate) opaque: i32,
    pub(crate) serialize_type: SerializeType,
}

impl Ticket {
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
pub(crate) enum Subject {
    /// A single message, with its queue ID.
    Message(u32),
    /// A batch, with its queue ID, the location of each message, and its in-flight permit.
    Batch(u32, Box<(Vec<Appended>, Inside)>),
    /// A half message, with its queue ID and unique key.
    Half(u32, Box<str>),
    /// A delayed message, with its destination queue ID and recall handle.
    Delayed(u32, Box<str>),
    /// A transaction commit or rollback. It has no timeout response code, so the response waits for
    /// the durability guarantee indefinitely.
    Decision,
}

/// A response that is waiting for the durability guarantee.
pub(crate) struct Owed {
    /// The location of the stored record.
    pub(crate) place: Appended,
    pub(crate) ticket: Ticket,
    pub(crate) subject: Subject,
    /// The deadline after which the send returns a timeout code such as FLUSH_DISK_TIMEOUT.
    pub(crate) due: Monotonic,
}

/// The pending responses of one connection.
pub(crate) struct OwedReplies {
    state: Arc<State>,
    store_host: SocketAddr,
    queue: VecDeque<Owed>,
    /// The commits and rollbacks that have passed their deadline. They all precede the records in
    /// `queue`.
    late: VecDeque<Owed>,
    /// For each socket read with sends in `queue`: the end offset of its last send, the number of
    /// sends, and their timestamps.
    reads: VecDeque<(u64, u64, Stages)>,
    /// The end offset of the front record, and the watermark wait for that offset.
    wait: Option<(u64, Wait)>,
    /// Fires at the deadline of the response that was at the front when the timer was set.
    timer: Option<Boxed<'static, ()>>,
}

impl OwedReplies {
    /// Creates an empty queue. Message IDs will contain `store_host`.
    pub(crate) fn new(state: Arc<State>, store_host: SocketAddr) -> Self {
        Self {
            state,
            store_host,
            queue: VecDeque::new(),
            late: VecDeque::new(),
            reads: VecDeque::new(),
            wait: None,
            timer: None,
        }
    }

    /// Returns the number of pending responses.
    pub(crate) fn len(&self) -> usize {
        self.queue.len() + self.late.len()
    }

    /// Queues a response until its message may be acknowledged.
    pub(crate) fn owe(&mut self, owed: Owed) {
        let in_order = self.queue.back().is_none_or(|last| last.place.end < owed.place.end);
        assert!(in_order, "only the front is looked at, so the queue is ordered by end");
        self.queue.push_back(owed);
    }

    /// Records the stage timestamps of the last `count` queued sends.
    pub(crate) fn time(&mut self, count: usize, stages: Stages) {
        if let Some(last) = self.queue.back().filter(|_| count > 0) {
            self.reads.push_back((last.place.end, count as u64, stages));
        }
    }

    /// Responds to a `WAIT=false` send. Call it after releasing the append lock, because only then
    /// has the message been written or the store marked as failed.
    pub(crate) fn answer_appended(&mut self, owed: Owed, out: &mut Outbox) {
        let appended = self.state.store.appended();
        match appended.closed() {
            Some(closed) if !completion::is_kept(owed.place.end, appended) => {
                answer_broken(owed.ticket, &closed, out);
            }
            _ => self.put(owed, ResponseCode::SUCCESS, out),
        }
    }

    /// Writes a batch of responses for messages that can now be acknowledged. Returns true if it
    /// wrote any.
    pub(crate) fn answer_kept(&mut self, out: &mut Outbox) -> bool {
        let state = self.state.clone();
        let is_kept = |owed: &Owed| completion::is_kept(owed.place.end, state.store.promised());
        let late = self.late.len();
        while let Some(owed) = self.late.pop_front_if(|owed| is_kept(owed)) {
            self.put(owed, ResponseCode::SUCCESS, out);
        }
        self.answer_while(ResponseCode::SUCCESS, out, is_kept) | (self.late.len() < late)
    }

    /// Implements `remoting::FastPath::poll_owed`.
    pub(crate) fn poll(&mut self, context: &mut Context<'_>, out: &mut Outbox) -> Poll<()> {
        loop {
            if self.answer_kept(out) {
                return Poll::Ready(());
            }
            let next = self.late.front().or(self.queue.front());
            let Some(end) = next.map(|next| next.place.end) else {
                self.wait = None;
                return Poll::Pending;
            };
            match self.poll_wait(end, context) {
                Poll::Ready(Ok(())) => continue,
                Poll::Ready(Err(closed)) => {
                    self.answer_all_broken(&closed, out);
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
        let (_, mut wait) = held.unwrap_or_else(|| (end, self.state.store.promised().wait(end)));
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
            let clock = &self.state.clock;
            let timer = self.timer.get_or_insert_with(|| clock.sleep_until(due));
            if timer.as_mut().poll(context).is_pending() {
                return Poll::Pending;
            }
            self.timer = None;
            let now = self.state.clock.monotonic();
            if self.answer_while(ResponseCode::FLUSH_DISK_TIMEOUT, out, |owed| owed.due <= now) {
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
    fn answer_while(
        &mut self,
        code: ResponseCode,
        out: &mut Outbox,
        is_due: impl Fn(&Owed) -> bool,
    ) -> bool {
        let mut given = 0;
        while given < BATCH_MAX
            && let Some(owed) = self.queue.pop_front_if(|owed| is_due(owed))
        {
            // Refine the code with the replication state. Commits and rollbacks check replication
            // later.
            let code = match (&owed.subject, code) {
                (Subject::Decision, code) => code,
                (_, ResponseCode::SUCCESS) => self.state.code_when_kept(owed.place.end),
                _ => self.state.code_when_late(owed.place.end),
            };
            self.put(owed, code, out);
            given += 1;
        }
        let next = self.queue.front().map_or(u64::MAX, |next| next.place.end);
        while let Some((_, count, stages)) = self.reads.pop_front_if(|(end, ..)| *end < next) {
            self.state.send_times.record(stages, self.state.clock.monotonic(), count);
        }
        given > 0
    }

    /// Fails every pending response, because the store has failed and can no longer confirm
    /// durability.
    fn answer_all_broken(&mut self, closed: &Closed, out: &mut Outbox) {
        for owed in self.late.drain(..).chain(self.queue.drain(..)) {
            answer_broken(owed.ticket, closed, out);
        }
    }

    fn put(&mut self, owed: Owed, code: ResponseCode, out: &mut Outbox) {
        if code == ResponseCode::SYSTEM_ERROR {
            return answer_refused(owed.ticket, &completion::unconfirmed(), out);
        }
        let queue_id = match &owed.subject {
            Subject::Message(queue)
            | Subject::Batch(queue, _)
            | Subject::Half(queue, _)
            | Subject::Delayed(queue, _) => *queue,
            Subject::Decision if code == ResponseCode::SUCCESS => {
                let request = owed.ticket.request(RequestCode::END_TRANSACTION);
                let answer = match self.state.check_copies(owed.place.end) {
                    Ok(()) => RemotingCommand::response_to(&request, code),
                    Err(refusal) => refusal.reply_to(&request),
                };
                // A response without a header and body always fits in a frame.
                let _ = out.push_command(&answer, Vec::new());
                return;
            }
            Subject::Decision => return self.late.push_back(owed),
        };
        let mut id = [0; message_id::LEN_MAX];
        let reply = SendReply {
            opaque: owed.ticket.opaque,
            serialize_type: owed.ticket.serialize_type,
            code,
            message_id: message_id::write(self.store_host, owed.place.physical, &mut id),
            queue_id,
            queue_offset: owed.place.queue_offset.0,
            region: &self.state.config.region,
            trace_on: self.state.config.trace_on,
        };
        match &owed.subject {
            Subject::Half(_, unique_key) => encode_half_reply(&reply, unique_key, out.buffer()),
            Subject::Delayed(_, handle) => encode_delayed_reply(&reply, handle, out.buffer()),
            Subject::Batch(_, batch) => {
                let message_id = &put::message_ids(self.store_host, &batch.0);
                encode_send_reply(&SendReply { message_id, ..reply }, out.buffer());
            }
            Subject::Message(_) | Subject::Decision => encode_send_reply(&reply, out.buffer()),
        }
    }
}

/// Responds to a message that was wholly or partly appended before the store failed.
fn answer_broken(ticket: Ticket, closed: &Closed, out: &mut Outbox) {
    answer_refused(ticket, &completion::broken(&closed.reason), out);
}

/// Responds to a send with an error.
pub(crate) fn answer_refused(ticket: Ticket, refusal: &Refusal, out: &mut Outbox) {
    let request = ticket.request(RequestCode::SEND_MESSAGE_V2);
    // A remark of a few hundred bytes always fits in a frame.
    let _ = out.push_command(&refusal.reply_to(&request), Vec::new());
}
