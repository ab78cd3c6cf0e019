//! The completion queue of one connection: replies owed once the log is as durable as promised.
//!
//! Ordered by the end of the record, so that only its front need be looked at; woken by the
//! watermark, once per flush and not per message.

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

/// Replies given at one go, so that they can be written in between.
const BATCH_MAX: usize = 1024;

/// What of a request its answer must match.
#[derive(Clone, Copy)]
pub(crate) struct Ticket {
    pub(crate) opaque: i32,
    pub(crate) serialize_type: SerializeType,
}

impl Ticket {
    /// As much of the request as its answer must match.
    fn request(self, code: RequestCode) -> RemotingCommand {
        RemotingCommand {
            opaque: self.opaque,
            serialize_type: self.serialize_type,
            ..RemotingCommand::request_without_header(code)
        }
    }
}

/// What an answer is about.
pub(crate) enum Subject {
    /// A message, in this queue.
    Message(u32),
    /// The messages of a batch, in this queue. It counts as a send at work.
    Batch(u32, Box<(Vec<Appended>, Inside)>),
    /// A half message, with its unique key.
    Half(u32, Box<str>),
    /// A message for this queue that waits until it is due, with what takes it back.
    Delayed(u32, Box<str>),
    /// The end of a transaction. Nothing says "decided, but": it is answered when the promise holds,
    /// however late.
    Decision,
}

/// One reply owed.
pub(crate) struct Owed {
    /// Where the message is.
    pub(crate) place: Appended,
    pub(crate) ticket: Ticket,
    pub(crate) subject: Subject,
    /// When it is answered FLUSH_DISK_TIMEOUT.
    pub(crate) due: Monotonic,
}

/// The queue.
pub(crate) struct OwedReplies {
    state: Arc<State>,
    store_host: SocketAddr,
    queue: VecDeque<Owed>,
    /// Decisions that were not kept in time; all end before those in `queue`.
    late: VecDeque<Owed>,
    /// For each read with sends in `queue`: the end of its last one, how many they are, and their times.
    reads: VecDeque<(u64, u64, Stages)>,
    /// The wait for the front's end, and that end.
    wait: Option<(u64, Wait)>,
    /// Fires at the due time of what was the front when it was set, or of a later front.
    timer: Option<Boxed<'static, ()>>,
}

impl OwedReplies {
    /// Nothing owed; message ids will name `store_host`.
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

    /// How many are owed.
    pub(crate) fn len(&self) -> usize {
        self.queue.len() + self.late.len()
    }

    /// Owes a reply until the promise for its message holds.
    pub(crate) fn owe(&mut self, owed: Owed) {
        let in_order = self.queue.back().is_none_or(|last| last.place.end < owed.place.end);
        assert!(in_order, "only the front is looked at, so the queue is ordered by end");
        self.queue.push_back(owed);
    }

    /// Notes the times of the last `count` sends that are pending.
    pub(crate) fn time(&mut self, count: usize, stages: Stages) {
        if let Some(last) = self.queue.back().filter(|_| count > 0) {
            self.reads.push_back((last.place.end, count as u64, stages));
        }
    }

    /// Gives a reply that waits for no promise, once the append lock is given back: only then its message
    /// stands in the log, or the store has failed.
    pub(crate) fn answer_appended(&mut self, owed: Owed, out: &mut Outbox) {
        let appended = self.state.store.appended();
        match appended.closed() {
            Some(closed) if !completion::is_kept(owed.place.end, appended) => {
                answer_broken(owed.ticket, &closed, out);
            }
            _ => self.put(owed, ResponseCode::SUCCESS, out),
        }
    }

    /// Gives the replies whose promise holds, as many as go at once; whether there were any.
    pub(crate) fn answer_kept(&mut self, out: &mut Outbox) -> bool {
        let state = self.state.clone();
        let is_kept = |owed: &Owed| completion::is_kept(owed.place.end, state.store.promised());
        let late = self.late.len();
        while let Some(owed) = self.late.pop_front_if(|owed| is_kept(owed)) {
            self.put(owed, ResponseCode::SUCCESS, out);
        }
        self.answer_while(ResponseCode::SUCCESS, out, is_kept) | (self.late.len() < late)
    }

    /// As `remoting::FastPath::poll_owed`.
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
            // The timer was an earlier front's; this one's time has not come.
            due = self.queue.front().map_or(due, |front| front.due);
        }
    }

    /// Gives `code` to those at the front that `is_due` names; whether there were any.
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
            // A master without slaves says so, except of what has no such answer.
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

    /// The store has failed: nothing in the queue will ever be known to be kept.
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
                // An answer without header and body fits any frame.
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

/// Answers a message that was appended, or half of it, before the store failed.
fn answer_broken(ticket: Ticket, closed: &Closed, out: &mut Outbox) {
    answer_refused(ticket, &completion::broken(&closed.reason), out);
}

/// Answers a send with a refusal.
pub(crate) fn answer_refused(ticket: Ticket, refusal: &Refusal, out: &mut Outbox) {
    let request = ticket.request(RequestCode::SEND_MESSAGE_V2);
    // A remark of some hundred bytes fits any frame.
    let _ = out.push_command(&refusal.reply_to(&request), Vec::new());
}
