//! The fast path, which serves all sends from one socket read inside the connection's task.
//!
//! Headers are parsed in place, properties go through one reused buffer, bodies are copied once
//! from the frame to the log, and all appends happen under one lock acquisition. A plain message
//! costs no task, timer, lock or allocation of its own. Batches, delayed messages, half messages
//! and transaction commits and rollbacks also take this path. Unusual sends (an unknown topic, no
//! queue ID, an illegal size, a full segment) stay in `frames` for the ordinary path.

use std::cell::Cell;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use acl::SendVerifier;
use message::{property, topic};
use protocol::body::TopicConfig;
use protocol::fast::{LastSend, end_transaction};
use protocol::frame::Frame;
use protocol::{RemotingCommand, SerializeType};
use remoting::{Connection, FastPath, Outbox};
use runtime::Monotonic;
use store::{AppendError, Appended, QueueHandle};

use crate::cluster::forward::Forwarder;
use crate::consume::commit::OffsetResponses;
use crate::delay::recall::recall_handle;
use crate::metadata::topics;
use crate::metrics::send_times::Stages;
use crate::response::Refusal;
use crate::security::authorize::allows_fast_path;
use crate::send::pending::{
    Correlation, PendingResponse, PendingResponses, ResponseKind, respond_refused,
};
use crate::send::prepare::{Hosts, PreparedSend, SendBuffer, SendRequest};
use crate::send::put::{self, Put};
use crate::send::{ack, admission};
use crate::state::State;
use crate::transactions;
use crate::transactions::end_transaction::decision_of;
use crate::transactions::state::QUEUE;

/// The maximum number of topics in a connection's cache. The cache is cleared when it is full.
const TARGETS_MAX: usize = 64;

/// The size in bytes of the properties buffer that is retained between reads. Batches that would
/// exceed it take the ordinary path.
const BUFFER_MAX: usize = 1 << 20;

/// The fast path of one connection.
pub(crate) struct FastSendPath {
    state: Arc<State>,
    hosts: Hosts,
    /// The cache of topics that this connection has sent to.
    targets: Vec<Target>,
    /// The version of the topic table that `targets` was built from.
    targets_at: u64,
    /// The half message queue, cached on first use.
    half_messages: Option<QueueHandle>,
    verifier: Option<Box<SendVerifier>>,
    /// The end of the log after this connection's last append.
    log_end: u64,
    pending: PendingResponses,
    offset_responses: OffsetResponses,
    /// Set on a follower of a DLedger group, which forwards sends instead of appending them.
    forwarder: Option<Forwarder>,
}

/// The working memory for one socket read. The connections of a thread use it in turn, so that it
/// stays in the CPU cache.
struct Scratch {
    /// The messages of the read.
    buffer: SendBuffer,
    decoder: LastSend,
    /// The sends that are ready to be appended.
    sends: Vec<FastSend>,
    /// The indexes in `frames` of the requests that the fast path has appended or rejected.
    handled: Vec<usize>,
}

thread_local! {
    static SCRATCH: Cell<Option<Box<Scratch>>> = const { Cell::new(None) };
}

impl Scratch {
    fn new() -> Box<Self> {
        let (buffer, decoder) = (SendBuffer::new(BUFFER_MAX), LastSend::default());
        Box::new(Self { buffer, decoder, sends: Vec::new(), handled: Vec::new() })
    }

    /// Rejects all prepared sends immediately, for flow control.
    fn refuse(&mut self, refusal: &Refusal, out: &mut Outbox) {
        for send in &self.sends {
            self.handled.push(send.frame);
            if !send.oneway {
                let correlation =
                    Correlation { opaque: send.opaque, serialize_type: send.serialize_type };
                respond_refused(correlation, refusal, out);
            }
        }
    }

    /// Removes the requests that the fast path has handled from `frames`.
    fn remove_handled(&mut self, frames: &mut Vec<Frame>) {
        let mut handled = self.handled.drain(..).peekable();
        let mut at = 0;
        frames.retain(|_| {
            let taken = handled.next_if_eq(&at).is_some();
            at += 1;
            !taken
        });
    }
}

/// A cached writable topic and the handles of its queues.
struct Target {
    config: Arc<TopicConfig>,
    /// See [`topics::sys_flag`].
    sys_flag: u32,
    queues: Vec<Option<QueueHandle>>,
}

/// A send that passed every check, ready to be appended.
struct FastSend {
    /// The index in `frames` of the request, which contains the body.
    frame: usize,
    prepared: PreparedSend,
    is_batch: bool,
    /// The index of the send's topic in `targets`.
    target: usize,
    queue_id: u32,
    opaque: i32,
    oneway: bool,
    serialize_type: SerializeType,
}

impl FastSend {
    /// Returns the queue for the messages of this send that are not delayed.
    fn queue<'a>(
        &'a self,
        targets: &'a [Target],
        half_messages: &'a Option<QueueHandle>,
    ) -> Option<&'a QueueHandle> {
        match self.prepared.check_after_ms {
            Some(_) => half_messages.as_ref(),
            None => targets[self.target].queues.get(self.queue_id as usize)?.as_ref(),
        }
    }
}

impl FastSendPath {
    /// Creates the fast path for `connection`.
    pub(crate) fn new(state: Arc<State>, connection: &Connection) -> Self {
        let store_host = state.send_context().store_host(connection.local_addr());
        Self::with_hosts(state, Hosts { born: connection.peer_addr(), store: store_host })
    }

    fn with_hosts(state: Arc<State>, hosts: Hosts) -> Self {
        Self {
            hosts,
            targets: Vec::new(),
            targets_at: 0,
            half_messages: None,
            verifier: None,
            log_end: 0,
            pending: PendingResponses::new(state.clone(), hosts.store),
            offset_responses: OffsetResponses::default(),
            forwarder: Forwarder::for_follower(&state),
            state,
        }
    }

    /// Switches to the latest role once every send of the previous role has its response.
    fn follow_role_change(&mut self, out: &mut Outbox) {
        // The store no longer confirms the sends of an ended role, so they fail immediately.
        let context = &mut Context::from_waker(Waker::noop());
        while self.pending.poll(context, out).is_ready() {}
        if self.unanswered() == self.offset_responses.len() {
            let next = Self::with_hosts(self.state.latest().clone(), self.hosts);
            self.offset_responses = std::mem::replace(self, next).offset_responses;
        }
    }

    /// Removes and returns the frames that fail the ACL check or need further checks. The ordinary
    /// path authorizes them again.
    fn take_denied(&mut self, frames: &mut Vec<Frame>) -> Vec<Frame> {
        let Some(access) = &self.state.access else { return Vec::new() };
        let (acl, peer) = (access.acl(), self.hosts.born.ip());
        let verifier = self.verifier.get_or_insert_default();
        let is_denied = |frame: &mut Frame| {
            !verifier.allows(&acl, frame, peer)
                && match frame.decode() {
                    Ok(command) if command.is_response() => false,
                    Ok(request) => !allows_fast_path(&acl, &request, peer),
                    Err(_) => true,
                }
        };
        frames.extract_if(.., is_denied).collect()
    }

    /// Clears the topic cache if it is full or if any topic has changed.
    fn refresh(&mut self) {
        let changes = self.state.tables.topics_changed().reached();
        if changes != self.targets_at || self.targets.len() > TARGETS_MAX {
            self.targets.clear();
            self.targets_at = changes;
        }
    }

    /// Prepares one frame. Returns `None` to leave it to the ordinary path.
    fn prepare(&mut self, scratch: &mut Scratch, at: usize, frame: &Frame) -> Option<FastSend> {
        let view = scratch.decoder.view(frame)?;
        // The ordinary path deduplicates batches.
        if view.batch && self.state.deduplicator.is_some() {
            return None;
        }
        let queue_id = u32::try_from(view.queue_id).ok()?;
        let target = self.target(view.topic, queue_id)?;
        let request = SendRequest {
            topic: &self.targets[target].config.topic_name,
            queue_id,
            topic_sys_flag: self.targets[target].sys_flag,
            is_dead_letter: false,
            is_batch: view.batch,
            producer_group: view.group,
            sys_flag: view.sys_flag,
            flag: view.message_flag,
            born_timestamp: view.born_timestamp,
            reconsume_times: u32::try_from(view.reconsume_times).ok()?,
            properties: view.properties,
            body: &frame.body,
        };
        let prepared = scratch.buffer.prepare(&self.state.writer(), &request).ok()?;
        if prepared.check_after_ms.is_some() && self.half_messages.is_none() {
            // The ordinary path creates the half message topic.
            self.state.tables.topic(topic::TRANS_HALF)?;
            self.half_messages = Some(self.state.store.queue(topic::TRANS_HALF, QUEUE));
        }
        Some(FastSend {
            frame: at,
            prepared,
            is_batch: view.batch,
            target,
            queue_id,
            opaque: view.opaque,
            oneway: view.flag & RemotingCommand::ONEWAY_FLAG != 0,
            serialize_type: frame.serialize_type,
        })
    }

    /// Returns the index of the topic in `targets`, caching it if it exists and is writable.
    /// Returns `None` if the topic lacks this queue.
    fn target(&mut self, topic: &[u8], queue_id: u32) -> Option<usize> {
        let at = match self
            .targets
            .iter()
            .position(|target| target.config.topic_name.as_bytes() == topic)
        {
            Some(at) => at,
            None => self.add_target(std::str::from_utf8(topic).ok()?)?,
        };
        let Target { config, queues, .. } = &mut self.targets[at];
        let slot = queues.get_mut(queue_id as usize)?;
        slot.get_or_insert_with(|| self.state.store.queue(&config.topic_name, queue_id));
        Some(at)
    }

    fn add_target(&mut self, name: &str) -> Option<usize> {
        let config = self.state.tables.topic(name)?;
        if topic::is_retry(name)
            || !self.state.log.is_ready()
            || admission::check_name(name).is_err()
            || admission::check_permission(&self.state.config, &config).is_err()
        {
            return None;
        }
        let queues = vec![None; admission::queue_nums(&config) as usize];
        let sys_flag = topics::sys_flag(&config);
        self.targets.push(Target { config, sys_flag, queues });
        Some(self.targets.len() - 1)
    }

    /// Appends the prepared sends under one lock acquisition. Sends that cannot be appended now are
    /// left to the ordinary path.
    ///
    /// # Errors
    /// Returns the response for all sends if flow control rejects them.
    fn append(
        &mut self,
        scratch: &mut Scratch,
        frames: &[Frame],
        now: Monotonic,
        out: &mut Outbox,
    ) -> Result<(), Refusal> {
        let Scratch { buffer, sends, handled, .. } = scratch;
        let state = &*self.state;
        let due = now + state.config.ack_timeout();
        let queues = sends.iter().filter_map(|it| it.queue(&self.targets, &self.half_messages));
        queues.for_each(|queue| queue.touch());
        let admitted = state.store.admit();
        let mut appender = match admitted.and_then(|it| it.has_room(0).map(|()| it)) {
            Ok(appender) => appender,
            Err(busy @ AppendError::Busy { .. }) => return Err(put::refuse(&busy)),
            // The ordinary path reports a store that has already failed.
            Err(_) => return Ok(()),
        };
        let (mut must_wake, mut unwaited) = (false, Vec::new());
        for send in &*sends {
            let Some(queue) = send.queue(&self.targets, &self.half_messages) else { continue };
            let body = &frames[send.frame].body;
            let mut puts = buffer.puts(&send.prepared, body, queue, self.hosts);
            let single = if send.is_batch { None } else { puts.next() };
            let fingerprint = single.as_ref().and_then(|put| put.fingerprint);
            let once = state.deduplicator.as_ref().zip(fingerprint);
            if once.is_some_and(|(deduplicator, key)| deduplicator.find(key).is_some()) {
                // The ordinary path responds with the offsets of the original message.
                continue;
            }
            let stored = match single {
                Some(put) => match put.append(&mut appender) {
                    Ok(location) => {
                        state.activity.lock().record_message(put.queue, put.properties, &location);
                        Ok((location, self.response_kind(buffer, send, &location)))
                    }
                    // The disk failed during this write, so part of the data may have been stored.
                    Err(AppendError::Poisoned(closed)) => Err(ack::store_failed(&closed.reason)),
                    Err(_) => break,
                },
                None => {
                    // `sendThreadPoolQueueCapacity` limits the number of batches that are waiting
                    // for a response.
                    let Some(permit) = state.send_limiter.try_acquire() else { break };
                    let puts: Vec<Put<'_>> = puts.collect();
                    let locations = put::append_all(&mut appender, &puts, &mut |_| ());
                    let Some(locations) = locations.transpose() else { break };
                    locations.map(|locations| {
                        let mut activity = state.activity.lock();
                        for (put, location) in puts.iter().zip(&locations) {
                            activity.record_message(put.queue, put.properties, location);
                        }
                        let all = Appended { end: locations[puts.len() - 1].end, ..locations[0] };
                        (all, ResponseKind::Batch(send.queue_id, Box::new((locations, permit))))
                    })
                }
            };
            handled.push(send.frame);
            if let (Ok((location, _)), Some((deduplicator, key))) = (&stored, once) {
                deduplicator.remember(key, queue, *location);
            }
            if let (Ok((location, _)), Some(ms)) = (&stored, send.prepared.check_after_ms) {
                must_wake |=
                    transactions::register_half(&state.transaction_context(), location, ms);
            }
            if send.oneway {
                continue;
            }
            let correlation =
                Correlation { opaque: send.opaque, serialize_type: send.serialize_type };
            match stored {
                Ok((location, kind)) => {
                    let pending = PendingResponse { location, correlation, kind, due };
                    match send.prepared.no_wait {
                        true => unwaited.push(pending),
                        false => self.pending.push(pending),
                    }
                }
                Err(refusal) => {
                    respond_refused(correlation, &refusal, out);
                    break;
                }
            }
        }
        // A `WAIT=false` response and a deduplication check both need the record to be written.
        match unwaited.is_empty() && state.deduplicator.is_none() {
            true => self.log_end = state.store.release_combining(appender, self.log_end),
            false => drop(appender),
        }
        unwaited.into_iter().for_each(|pending| self.pending.respond_appended(pending, out));
        if must_wake {
            state.transactions.wake();
        }
        Ok(())
    }

    /// Returns the kind of response for the message stored at `location`.
    fn response_kind(
        &self,
        buffer: &SendBuffer,
        send: &FastSend,
        location: &Appended,
    ) -> ResponseKind {
        let message = &buffer.messages(&send.prepared)[0];
        let properties = buffer.properties(message);
        let kind = match (&message.delay_queue, send.prepared.check_after_ms) {
            (Some(queue), _) => {
                let topic = &self.targets[send.target].config.topic_name;
                recall_handle(&self.state.config, topic, queue, properties, location)
                    .map(|handle| ResponseKind::Delayed(send.queue_id, handle.into()))
            }
            (None, Some(_)) => property::find(properties, property::UNIQ_KEY)
                .and_then(|key| std::str::from_utf8(key).ok())
                .map(|key| ResponseKind::Half(send.queue_id, key.into())),
            (None, None) => None,
        };
        kind.unwrap_or(ResponseKind::Message(send.queue_id))
    }

    /// Applies the transaction commits and rollbacks in `frames` that can be appended without
    /// waiting.
    fn end_transactions(&mut self, frames: &[Frame], handled: &mut Vec<usize>) {
        let (mut decisions, mut requests) = (Vec::new(), Vec::new());
        for (at, frame) in frames.iter().enumerate() {
            let Some(request) = end_transaction(frame) else { continue };
            let Some(decision) = decision_of(&request) else { continue };
            let correlation =
                Correlation { opaque: request.opaque, serialize_type: frame.serialize_type };
            decisions.push(decision);
            requests.push((
                at,
                (request.flag & RemotingCommand::ONEWAY_FLAG == 0).then_some(correlation),
            ));
        }
        if decisions.is_empty() || self.state.config.is_slave() || !self.state.log.is_ready() {
            return;
        }
        let due = self.state.clock.monotonic() + self.state.config.ack_timeout();
        for ((at, correlation), location) in requests
            .into_iter()
            .zip(transactions::try_resolve_all(&self.state.transaction_context(), &decisions))
        {
            let Some(location) = location else { continue };
            handled.push(at);
            if let Some(correlation) = correlation {
                self.pending.push(PendingResponse {
                    location,
                    correlation,
                    kind: ResponseKind::Decision,
                    due,
                });
            }
        }
    }
}

impl FastPath for FastSendPath {
    fn serve(&mut self, frames: &mut Vec<Frame>, out: &mut Outbox) {
        if self.state.replaced.is_stopped() {
            self.follow_role_change(out);
        }
        if self.state.lacks_majority().is_some() {
            // The ordinary path rejects the requests.
            return;
        }
        let read = Some(self.state.clock.monotonic());
        let denied = self.take_denied(frames);
        if let Some(forwarder) = &mut self.forwarder {
            forwarder.accept(frames, out);
        }
        self.refresh();
        let mut scratch = SCRATCH.take().unwrap_or_else(Scratch::new);
        if !runtime::buggify!("broker: sends take the ordinary path") {
            for (at, frame) in frames.iter().enumerate() {
                if let Some(prepared) = self.prepare(&mut scratch, at, frame) {
                    scratch.sends.push(prepared);
                }
            }
        }
        if !scratch.sends.is_empty() {
            let (decoded, before) = (self.state.clock.monotonic(), self.pending.len());
            if let Err(refusal) = self.append(&mut scratch, frames, decoded, out) {
                scratch.refuse(&refusal, out);
            }
            let appended = self.state.clock.monotonic();
            self.pending.time(self.pending.len() - before, Stages { read, decoded, appended });
            scratch.sends.clear();
            scratch.remove_handled(frames);
            self.pending.respond_acknowledged(out);
        }
        scratch.buffer.clear();
        self.end_transactions(frames, &mut scratch.handled);
        if !scratch.handled.is_empty() {
            scratch.remove_handled(frames);
            self.pending.respond_acknowledged(out);
        }
        SCRATCH.set(Some(scratch));
        let committer = self.state.latest().committer();
        frames.retain(|frame| !self.offset_responses.accept(&committer, frame));
        frames.extend(denied);
    }

    fn poll_owed(&mut self, context: &mut Context<'_>, out: &mut Outbox) -> Poll<()> {
        if self.forwarder.as_mut().is_some_and(|forwarder| forwarder.poll(context, out).is_ready())
        {
            return Poll::Ready(());
        }
        if self.offset_responses.poll(context, out).is_ready() {
            return Poll::Ready(());
        }
        self.pending.poll(context, out)
    }

    fn release_memory(&mut self) {
        self.verifier = None;
        self.pending.release_memory();
    }

    fn handles_responses(&self) -> bool {
        false
    }

    fn unanswered(&self) -> usize {
        let forwarded = self.forwarder.as_ref().map_or(0, Forwarder::len);
        self.pending.len() + self.offset_responses.len() + forwarded
    }
}
