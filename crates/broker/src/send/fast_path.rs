//! The fast path, which serves all sends from one socket read inside the connection's task.
//!
//! Headers are parsed in place, properties go through one reused buffer, bodies are copied once
//! from the frame to the log, and all appends happen under one lock acquisition. A plain message
//! costs no task, timer, lock or allocation of its own. Batches, delayed messages, half messages
//! and transaction commits and rollbacks also take this path. Unusual sends (an unknown topic, no
//! queue ID, an illegal size, a full segment) stay in `frames` for the ordinary path.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::task::{Context, Poll};

use message::record::body_crc;
use message::{PhysicalOffset, SysFlag, TransactionType, batch, property, topic};
use protocol::fast::{LastSend, SendView, end_transaction};
use protocol::frame::Frame;
use protocol::{RemotingCommand, SerializeType};
use remoting::{Connection, FastPath, Outbox};
use store::{AppendError, Appended, QueueHandle};

use crate::cluster::forward::Forwarder;
use crate::consume::commit;
use crate::delay::recall::recall_handle;
use crate::metadata::topics;
use crate::metrics::send_times::Stages;
use crate::properties::{self, SendOptions};
use crate::response::Refusal;
use crate::send::deduplication::Fingerprint;
use crate::send::pending::{
    Correlation, PendingResponse, PendingResponses, ResponseKind, respond_refused,
};
use crate::send::put::{self, Put};
use crate::send::{ack, admission};
use crate::state::State;
use crate::transactions::end_transaction::decision_of;
use crate::transactions::state::{QUEUE, immunity_ms};
use crate::{delay, requests, transactions};

/// The maximum number of topics in a connection's cache. The cache is cleared when it is full.
const TARGETS_MAX: usize = 64;

/// The capacity in bytes of the properties buffer that is retained between reads.
const ARENA_KEPT_MAX: usize = 1 << 20;

/// The fast path of one connection.
pub(crate) struct FastSendPath {
    state: Arc<State>,
    born_host: SocketAddr,
    store_host: SocketAddr,
    /// The cache of topics that this connection has sent to.
    targets: Vec<Target>,
    /// The version of the topic table that `targets` was built from.
    targets_at: u64,
    /// The concatenated properties of the current read's messages, in their stored form.
    arena: Vec<u8>,
    /// A scratch buffer for the properties of a delayed message.
    parked: Vec<u8>,
    /// The half message queue, cached on first use.
    half_messages: Option<QueueHandle>,
    last: LastSend,
    /// The sends of the current read that are ready to be appended.
    prepared: Vec<Prepared>,
    items: Vec<Item>,
    /// The indexes in `frames` of the requests that the fast path has appended or rejected.
    appended: Vec<usize>,
    pending: PendingResponses,
    /// Set on a follower of a DLedger group, which forwards sends instead of appending them.
    forwarder: Option<Forwarder>,
}

/// A cached writable topic and the handles of its queues.
struct Target {
    topic: String,
    /// See [`topics::sys_flag`].
    sys_flag: u32,
    queues: Vec<Option<QueueHandle>>,
}

/// A send that passed every check, ready to be appended.
struct Prepared {
    /// The index in `frames` of the request, which contains the body.
    frame: usize,
    /// The send's range in `items`. It has one element unless the send is a batch.
    items: Range<usize>,
    is_batch: bool,
    /// The fingerprint of a single message, if deduplication is enabled.
    fingerprint: Option<Fingerprint>,
    /// The index of the send's topic in `targets`.
    target: usize,
    queue_id: u32,
    opaque: i32,
    oneway: bool,
    no_wait: bool,
    serialize_type: SerializeType,
    sys_flag: SysFlag,
    born_timestamp: u64,
    reconsume_times: u32,
    /// Whether the message is delivered immediately, delayed or part of a transaction.
    waits: Waits,
}

/// One message of a send.
struct Item {
    flag: i32,
    /// The range of the message's body within the frame's body.
    body: Range<usize>,
    /// The [`body_crc`] of the body.
    body_crc: u32,
    /// The range of the message's properties in `arena`.
    properties: Range<usize>,
}

/// Determines when a message becomes visible to consumers.
enum Waits {
    /// The message goes directly to its destination queue.
    No,
    /// The message waits in this system queue until it is due.
    ToBeDue(QueueHandle),
    /// The message is a half message. Its transaction is first checked after `immunity_ms`.
    ForDecision { immunity_ms: u64 },
}

impl Prepared {
    /// Returns the queue to which the send is appended.
    fn queue<'a>(
        &'a self,
        targets: &'a [Target],
        half_messages: &'a Option<QueueHandle>,
    ) -> Option<&'a QueueHandle> {
        match &self.waits {
            Waits::No => targets[self.target].queues.get(self.queue_id as usize)?.as_ref(),
            Waits::ToBeDue(queue) => Some(queue),
            Waits::ForDecision { .. } => half_messages.as_ref(),
        }
    }
}

impl FastSendPath {
    /// Creates the fast path for `connection`.
    pub(crate) fn new(state: Arc<State>, connection: &Connection) -> Self {
        let store_host = state.send_context().store_host(connection.local_addr());
        Self {
            born_host: connection.peer_addr(),
            store_host,
            targets: Vec::new(),
            targets_at: 0,
            arena: Vec::new(),
            parked: Vec::new(),
            half_messages: None,
            last: LastSend::default(),
            prepared: Vec::new(),
            items: Vec::new(),
            appended: Vec::new(),
            pending: PendingResponses::new(state.clone(), store_host),
            forwarder: Forwarder::for_follower(&state),
            state,
        }
    }

    /// Removes and returns the frames that fail the ACL check. The ordinary path responds to them
    /// with the reason.
    fn take_denied(&self, frames: &mut Vec<Frame>) -> Vec<Frame> {
        let Some(access) = &self.state.access else { return Vec::new() };
        let (acl, peer) = (access.acl(), self.born_host.ip());
        let is_denied = |frame: &mut Frame| match frame.decode() {
            Ok(command) if command.is_response() => false,
            Ok(request) => {
                let permission = requests::route(request.request_code()).permission;
                acl.check_permission(&request, peer, permission).is_err()
            }
            Err(_) => true,
        };
        frames.extract_if(.., is_denied).collect()
    }

    /// Clears the topic cache if any topic has changed.
    fn refresh(&mut self) {
        let changes = self.state.tables.topics_changed().reached();
        if changes != self.targets_at {
            self.targets.clear();
            self.targets_at = changes;
        }
    }

    /// Prepares one frame. Returns `None` to leave it to the ordinary path.
    fn prepare(&mut self, at: usize, frame: &Frame) -> Option<Prepared> {
        let mut last = std::mem::take(&mut self.last);
        let prepared = last.view(frame).and_then(|view| self.prepare_view(at, frame, &view));
        self.last = last;
        prepared
    }

    fn prepare_view(&mut self, at: usize, frame: &Frame, view: &SendView<'_>) -> Option<Prepared> {
        if frame.body.len() > self.state.config.body_size_max {
            return None;
        }
        let queue_id = u32::try_from(view.queue_id).ok()?;
        let target = self.target(view.topic, queue_id)?;
        let (start, first) = (self.arena.len(), self.items.len());
        let taken = match view.batch {
            true if self.state.deduplicator.is_some() => None,
            true => self.take_batch(frame, view),
            false => self.take_single(frame, view, (target, queue_id)),
        };
        let Some((options, waits)) = taken else {
            self.arena.truncate(start);
            self.items.truncate(first);
            return None;
        };
        let sys_flag = SysFlag(view.sys_flag as u32 | self.targets[target].sys_flag);
        Some(Prepared {
            frame: at,
            items: first..self.items.len(),
            is_batch: view.batch,
            fingerprint: self.state.deduplicator.as_ref().and_then(|_| {
                Fingerprint::of(
                    &self.targets[target].topic,
                    self.items[first].body_crc,
                    &self.arena[start..],
                )
            }),
            target,
            queue_id,
            opaque: view.opaque,
            oneway: view.flag & RemotingCommand::ONEWAY_FLAG != 0,
            no_wait: options.no_wait,
            serialize_type: frame.serialize_type,
            sys_flag: match waits {
                Waits::ForDecision { .. } => sys_flag.with_transaction(TransactionType::None),
                Waits::No | Waits::ToBeDue(_) => sys_flag,
            },
            born_timestamp: view.born_timestamp,
            reconsume_times: u32::try_from(view.reconsume_times).ok()?,
            waits,
        })
    }

    /// Adds the message of a single send to `items`.
    fn take_single(
        &mut self,
        frame: &Frame,
        view: &SendView<'_>,
        to: (usize, u32),
    ) -> Option<(SendOptions, Waits)> {
        let start = self.arena.len();
        let options =
            properties::store_single(view.properties, &self.state.config.cluster, &mut self.arena);
        admission::check_kind(options, view.sys_flag).ok()?;
        let waits = match (options.delayed, options.transactional) {
            (false, false) => Waits::No,
            (true, false) => self.park(start, to)?,
            (false, true) => self.begin_half(start, to)?,
            (true, true) => return None,
        };
        self.items.push(Item {
            flag: view.message_flag,
            body: 0..frame.body.len(),
            body_crc: body_crc(&frame.body),
            properties: start..self.arena.len(),
        });
        (self.arena.len() - start <= property::LEN_MAX).then_some((options, waits))
    }

    /// Adds the messages of a batch to `items`, provided that none is delayed or transactional.
    fn take_batch(&mut self, frame: &Frame, view: &SendView<'_>) -> Option<(SendOptions, Waits)> {
        admission::check_kind(SendOptions::default(), view.sys_flag).ok()?;
        let cluster = &self.state.config.cluster;
        for item in batch::iter(&frame.body) {
            let (item, start) = (item.ok()?, self.arena.len());
            properties::store_batched(item.properties, view.properties, cluster, &mut self.arena);
            let stored = &self.arena[start..];
            let options = properties::options(stored);
            // The request's properties are copied into every message, so the total size needs a
            // limit.
            let is_long = stored.len() > property::LEN_MAX || start > ARENA_KEPT_MAX;
            if options.delayed || options.transactional || is_long || property::has_zero(stored) {
                return None;
            }
            let at = item.body.as_ptr().addr() - frame.body.as_ptr().addr();
            self.items.push(Item {
                flag: item.flag,
                body: at..at + item.body.len(),
                body_crc: body_crc(item.body),
                properties: start..self.arena.len(),
            });
        }
        (!frame.body.is_empty()).then(|| (properties::options(view.properties), Waits::No))
    }

    /// Adds the scheduling properties to the message at `start` in the arena. Returns `None` to
    /// leave the message to the ordinary path, which rejects it or stores it as already due.
    fn park(&mut self, start: usize, (target, queue_id): (usize, u32)) -> Option<Waits> {
        let state = &self.state;
        let levels = &state.config.store.delay_levels;
        let due = delay::due(&self.arena[start..], levels, state.clock.now_ms()).ok()?;
        let mut properties = std::mem::take(&mut self.parked);
        properties.clear();
        properties.extend_from_slice(&self.arena[start..]);
        let location = delay::park(due, (&self.targets[target].topic, queue_id), &mut properties);
        self.arena.truncate(start);
        self.arena.extend_from_slice(&properties);
        self.parked = properties;
        let (topic, queue_id) = location?;
        let fits = self.arena.len() - start <= delay::PARKED_LEN_MAX;
        fits.then(|| Waits::ToBeDue(state.store.queue(topic, queue_id)))
    }

    /// Adds the half message properties to the message at `start` in the arena. Returns `None` to
    /// leave the message to the ordinary path.
    fn begin_half(&mut self, start: usize, (target, queue_id): (usize, u32)) -> Option<Waits> {
        let state = &self.state;
        if state.config.reject_transactions {
            return None;
        }
        if self.half_messages.is_none() {
            state.tables.topic(topic::TRANS_HALF)?;
            self.half_messages = Some(state.store.queue(topic::TRANS_HALF, QUEUE));
        }
        let own = &self.arena[start..];
        let names = [property::PGROUP, property::REAL_TOPIC, property::REAL_QID];
        let [Some(_), None, None] = property::find_all(own, names) else { return None };
        let immunity_ms = immunity_ms(&state.config, own);
        let topic = &self.targets[target].topic;
        properties::append(start, property::REAL_TOPIC, topic, &mut self.arena);
        properties::append(start, property::REAL_QID, &queue_id.to_string(), &mut self.arena);
        Some(Waits::ForDecision { immunity_ms })
    }

    /// Returns the index of the topic in `targets`, caching it if it exists and is writable.
    /// Returns `None` if the topic lacks this queue.
    fn target(&mut self, topic: &[u8], queue_id: u32) -> Option<usize> {
        let at = match self.targets.iter().position(|target| target.topic.as_bytes() == topic) {
            Some(at) => at,
            None => self.add_target(std::str::from_utf8(topic).ok()?)?,
        };
        let Target { topic, queues, .. } = &mut self.targets[at];
        let slot = queues.get_mut(queue_id as usize)?;
        slot.get_or_insert_with(|| self.state.store.queue(topic, queue_id));
        Some(at)
    }

    fn add_target(&mut self, name: &str) -> Option<usize> {
        let config = self.state.tables.topic(name)?;
        if topic::is_retry(name)
            || admission::check_name(name).is_err()
            || admission::check_permission(&self.state.config, &config).is_err()
        {
            return None;
        }
        // Sends that are already prepared refer to targets by index, so the cache must not be
        // cleared then.
        if self.targets.len() >= TARGETS_MAX && self.prepared.is_empty() {
            self.targets.clear();
        }
        let queues = vec![None; admission::queue_nums(&config) as usize];
        let sys_flag = topics::sys_flag(&config);
        self.targets.push(Target { topic: name.to_owned(), sys_flag, queues });
        Some(self.targets.len() - 1)
    }

    /// Appends the prepared sends under one lock acquisition. Sends that cannot be appended now are
    /// left to the ordinary path.
    fn append(&mut self, frames: &[Frame], out: &mut Outbox) {
        let state = self.state.clone();
        let due = state.clock.monotonic() + state.config.ack_timeout();
        let queues =
            self.prepared.iter().filter_map(|it| it.queue(&self.targets, &self.half_messages));
        queues.for_each(|queue| queue.touch());
        let admitted = state.store.admit();
        let mut appender = match admitted.and_then(|it| it.has_room(0).map(|()| it)) {
            Ok(appender) => appender,
            Err(busy @ AppendError::Busy { .. }) => return self.refuse(&put::refuse(&busy), out),
            // The ordinary path reports a store that has already failed.
            Err(_) => return,
        };
        let (mut begun, mut unwaited) = (false, Vec::new());
        for send in &self.prepared {
            let Some(queue) = send.queue(&self.targets, &self.half_messages) else { continue };
            let once = state.deduplicator.as_ref().zip(send.fingerprint);
            if once.is_some_and(|(deduplicator, key)| deduplicator.find(key).is_some()) {
                // The ordinary path responds with the offsets of the original message.
                continue;
            }
            let put = |item: &Item| Put {
                queue,
                flag: item.flag,
                sys_flag: send.sys_flag,
                born_timestamp: send.born_timestamp,
                born_host: self.born_host,
                store_host: self.store_host,
                reconsume_times: send.reconsume_times,
                prepared_transaction_offset: PhysicalOffset(0),
                body: &frames[send.frame].body[item.body.clone()],
                body_crc: item.body_crc,
                properties: &self.arena[item.properties.clone()],
            };
            let stored = match &self.items[send.items.clone()] {
                [item] if !send.is_batch => match put(item).append(&mut appender) {
                    Ok(location) => Ok((location, self.kind(send, item, &location))),
                    // The disk failed during this write, so part of the data may have been stored.
                    Err(AppendError::Poisoned(closed)) => Err(ack::store_failed(&closed.reason)),
                    Err(_) => break,
                },
                batch => {
                    // `sendThreadPoolQueueCapacity` limits the number of batches that are waiting
                    // for a response.
                    let Some(permit) = state.send_limiter.try_acquire() else { break };
                    let puts: Vec<Put<'_>> = batch.iter().map(put).collect();
                    let locations = put::append_all(&mut appender, &puts, &mut |_| ());
                    let Some(locations) = locations.transpose() else { break };
                    locations.map(|locations| {
                        let all = Appended { end: locations[batch.len() - 1].end, ..locations[0] };
                        (all, ResponseKind::Batch(send.queue_id, Box::new((locations, permit))))
                    })
                }
            };
            self.appended.push(send.frame);
            if let (Ok((location, _)), Some((deduplicator, key))) = (&stored, once) {
                deduplicator.remember(key, queue, *location);
            }
            if let (Ok((location, _)), Waits::ForDecision { immunity_ms }) = (&stored, &send.waits)
            {
                begun |= transactions::register_half(
                    &state.transaction_context(),
                    location,
                    *immunity_ms,
                );
            }
            if send.oneway {
                continue;
            }
            let correlation =
                Correlation { opaque: send.opaque, serialize_type: send.serialize_type };
            match stored {
                Ok((location, kind)) => {
                    let pending = PendingResponse { location, correlation, kind, due };
                    match send.no_wait {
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
        drop(appender);
        unwaited.into_iter().for_each(|pending| self.pending.respond_appended(pending, out));
        if begun {
            state.transactions.wake();
        }
    }

    /// Returns the kind of response for the message stored at `location`.
    fn kind(&self, send: &Prepared, item: &Item, location: &Appended) -> ResponseKind {
        let properties = &self.arena[item.properties.clone()];
        let kind = match &send.waits {
            Waits::No => None,
            Waits::ToBeDue(queue) => {
                let topic = &self.targets[send.target].topic;
                recall_handle(&self.state.config, topic, queue, properties, location)
                    .map(|handle| ResponseKind::Delayed(send.queue_id, handle.into()))
            }
            Waits::ForDecision { .. } => property::find(properties, property::UNIQ_KEY)
                .and_then(|key| std::str::from_utf8(key).ok())
                .map(|key| ResponseKind::Half(send.queue_id, key.into())),
        };
        kind.unwrap_or(ResponseKind::Message(send.queue_id))
    }

    /// Applies the transaction commits and rollbacks in `frames` that can be appended without
    /// waiting.
    fn end_transactions(&mut self, frames: &[Frame]) {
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
        if decisions.is_empty() || self.state.config.is_slave() {
            return;
        }
        let due = self.state.clock.monotonic() + self.state.config.ack_timeout();
        for ((at, correlation), location) in requests
            .into_iter()
            .zip(transactions::try_resolve_all(&self.state.transaction_context(), &decisions))
        {
            let Some(location) = location else { continue };
            self.appended.push(at);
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

    /// Rejects all prepared sends immediately, for flow control.
    fn refuse(&mut self, refusal: &Refusal, out: &mut Outbox) {
        for send in &self.prepared {
            self.appended.push(send.frame);
            if !send.oneway {
                let correlation =
                    Correlation { opaque: send.opaque, serialize_type: send.serialize_type };
                respond_refused(correlation, refusal, out);
            }
        }
    }

    /// Removes the requests that the fast path has handled from `frames`.
    fn take_out(&mut self, frames: &mut Vec<Frame>) {
        let mut appended = self.appended.drain(..).peekable();
        let mut at = 0;
        frames.retain(|_| {
            let taken = appended.next_if_eq(&at).is_some();
            at += 1;
            !taken
        });
    }
}

impl FastPath for FastSendPath {
    fn serve(&mut self, frames: &mut Vec<Frame>, out: &mut Outbox) {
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
        for (at, frame) in frames.iter().enumerate() {
            if let Some(prepared) = self.prepare(at, frame) {
                self.prepared.push(prepared);
            }
        }
        if !self.prepared.is_empty() {
            let (decoded, before) = (self.state.clock.monotonic(), self.pending.len());
            self.append(frames, out);
            let appended = self.state.clock.monotonic();
            self.pending.time(self.pending.len() - before, Stages { read, decoded, appended });
            self.prepared.clear();
            self.take_out(frames);
            self.pending.respond_acknowledged(out);
        }
        self.arena.clear();
        self.arena.shrink_to(ARENA_KEPT_MAX);
        self.items.clear();
        self.items.shrink_to(ARENA_KEPT_MAX / size_of::<Item>());
        self.end_transactions(frames);
        if !self.appended.is_empty() {
            self.take_out(frames);
            self.pending.respond_acknowledged(out);
        }
        frames.retain(|frame| {
            !commit::request_code(frame).is_some_and(|code| {
                commit::serve_in_order(&self.state.committer(), code, frame, out)
            })
        });
        frames.extend(denied);
    }

    fn poll_owed(&mut self, context: &mut Context<'_>, out: &mut Outbox) -> Poll<()> {
        if self.forwarder.as_mut().is_some_and(|forwarder| forwarder.poll(context, out).is_ready())
        {
            return Poll::Ready(());
        }
        self.pending.poll(context, out)
    }

    fn unanswered(&self) -> usize {
        self.pending.len() + self.forwarder.as_ref().map_or(0, Forwarder::len)
    }
}
