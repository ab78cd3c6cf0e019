//! The fast path, which serves all sends from one socket read inside the connection's task.
//!
//! Headers are parsed in place, properties go through one reused buffer, bodies are copied once
//! from the frame to the log, and all appends happen under one lock acquisition. A plain message
//! costs no task, timer, lock or allocation of its own. Batches, delayed messages, half messages
//! and transaction commits and rollbacks also take this path. Unusual sends (an unknown topic, no
//! queue ID, an illegal size) stay in `frames` for the ordinary path.

use std::cell::Cell;
use std::net::SocketAddr;
use std::sync::Arc;

use message::{property, topic};
use protocol::body::{Quota, QuotaKind, TopicConfig};
use protocol::fast::{LastSend, SendView, end_transaction};
use protocol::frame::Frame;
use remoting::Outbox;
use runtime::Monotonic;
use state::{Quotas, topics};
use store::{AppendError, Appended, QueueHandle};

use crate::base::counters::rejected;
use crate::base::counters::send_times::Stages;
use crate::base::{BrokerConfig, Refusal};
use crate::commit::deduplication::Deduplicator;
use crate::commit::pending::{
    Correlation, PendingResponse, PendingResponses, ResponseKind, respond_refused,
};
use crate::commit::{ack, append};
use crate::handlers::fast_path::senders::{Charges, LastSender, SenderId, cached_meters};
use crate::handlers::fast_path::space_wait::SpaceWait;
use crate::handlers::transactions::decision_of;
use crate::services::delay::recall::recall_handle;
use crate::services::quotas::meters::{Excess, Meters};
use crate::services::retention::lacks_space_to_lead;
use crate::services::send::ordinary::Sends;
use crate::services::send::prepare::{Hosts, PreparedSend, SendBuffer, SendRequest};
use crate::services::transactions::service::QUEUE;
use crate::services::{admission, transactions};

/// The maximum number of topics in a connection's cache. The cache is cleared when it is full.
const TARGETS_MAX: usize = 64;

/// The size in bytes of the properties buffer that is retained between reads. Batches that would
/// exceed it take the ordinary path.
const BUFFER_MAX: usize = 1 << 20;

/// The maximum length of a record without its body and properties, in bytes.
const OVERHEAD_MAX: usize = append::RECORD_HEAD_MAX as usize + u8::MAX as usize;

/// The sends of one connection to the leader.
pub(crate) struct FastSendPath {
    service: Arc<Sends>,
    pub(super) hosts: Hosts,
    /// The cache of topics that this connection has sent to.
    targets: Vec<Target>,
    /// The version of the topic table that `targets` was built from.
    targets_at: u64,
    /// The quotas that `targets` was built from.
    quotas: Quotas,
    /// The half message queue, cached on first use.
    half_messages: Option<QueueHandle>,

    /// The end of the log after this connection's last append.
    log_end: u64,
    pub(super) pending: PendingResponses,
    /// True if sends and commits take the ordinary path, which injects the faults of a chaos plan.
    is_disabled: bool,
    /// `None` if the caller cannot hold sends.
    pub(super) space: Option<SpaceWait>,
}

/// The working memory for one socket read. The connections of a thread use it in turn, so that it
/// stays in the CPU cache.
struct Scratch {
    /// The messages of the read.
    buffer: SendBuffer,
    decoder: LastSend,
    /// The sends that are ready to be appended.
    sends: Vec<FastSend>,
    charges: Charges,
    /// The indexes in `frames` of the requests that the fast path has appended or rejected.
    handled: Vec<usize>,
}

thread_local! {
    static SCRATCH: Cell<Option<Box<Scratch>>> = const { Cell::new(None) };
}

impl Scratch {
    fn new() -> Box<Self> {
        let (buffer, decoder) = (SendBuffer::new(BUFFER_MAX), LastSend::default());
        let (sends, charges, handled) = Default::default();
        Box::new(Self { buffer, decoder, sends, charges, handled })
    }

    /// Rejects all prepared sends immediately, for flow control.
    fn refuse(&mut self, refusal: &Refusal, out: &mut Outbox) {
        for send in &self.sends {
            self.handled.push(send.frame);
            if let Some(correlation) = send.correlation {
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
    sender: Option<LastSender>,
}

/// A send whose header needs no further decoding.
pub(super) struct DecodedSend<'a> {
    pub(super) view: &'a SendView<'a>,
    /// The access key. It is needed only if an account has a quota.
    pub(super) account: &'a [u8],
    pub(super) body: &'a [u8],
    /// `None` for a oneway send.
    pub(super) correlation: Option<Correlation>,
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
    /// `None` for a oneway send.
    correlation: Option<Correlation>,
    /// `None` if no quota applies.
    sender: Option<SenderId>,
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
    pub(super) fn new(service: Arc<Sends>, hosts: Hosts) -> Self {
        let (targets, targets_at, quotas, half_messages, log_end) = Default::default();
        let pending = PendingResponses::new(service.writer.clone(), hosts.store);
        let is_disabled = service.config().chaos.is_some();
        Self {
            service,
            hosts,
            targets,
            targets_at,
            quotas,
            half_messages,
            log_end,
            pending,
            is_disabled,
            space: None,
        }
    }

    /// Returns true if the caller must hold the remaining sends until the log has space for them.
    pub(super) fn awaits_space(&self) -> bool {
        self.space.as_ref().is_some_and(SpaceWait::is_waiting)
    }

    /// Appends the sends and decisions in `frames`, which arrived at `read`, and removes them.
    pub(super) fn serve(
        &mut self,
        frames: &mut Vec<Frame>,
        read: Monotonic,
        skips_sends: bool,
        out: &mut Outbox,
    ) {
        if self.is_disabled {
            return;
        }
        self.refresh();
        let mut scratch = SCRATCH.take().unwrap_or_else(Scratch::new);
        if !skips_sends {
            let config = self.service.config();
            for (at, frame) in frames.iter().enumerate() {
                if let Some(prepared) = self.prepare(&config, &mut scratch, at, frame) {
                    scratch.sends.push(prepared);
                }
            }
        }
        if !scratch.sends.is_empty() {
            self.append_prepared(&mut scratch, &|at| &frames[at].body[..], read, out);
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
    }

    /// Appends sends that have no frames. Returns the ascending indexes of the sends that get a
    /// response. The other sends need the ordinary path.
    pub(super) fn serve_decoded(
        &mut self,
        sends: &[DecodedSend<'_>],
        out: &mut Outbox,
    ) -> Vec<usize> {
        let read = self.service.clock.monotonic();
        self.refresh();
        let mut scratch = SCRATCH.take().unwrap_or_else(Scratch::new);
        let config = self.service.config();
        for (at, send) in sends.iter().enumerate() {
            let Scratch { buffer, charges, sends: prepared, .. } = &mut *scratch;
            prepared.extend(self.prepare_decoded(&config, buffer, charges, at, send));
        }
        if !scratch.sends.is_empty() {
            self.append_prepared(&mut scratch, &|at| sends[at].body, read, out);
        }
        let handled = scratch.handled.clone();
        scratch.handled.clear();
        scratch.buffer.clear();
        SCRATCH.set(Some(scratch));
        handled
    }

    /// Appends or rejects the prepared sends, which arrived at `read`, and records their times.
    fn append_prepared<'a>(
        &mut self,
        scratch: &mut Scratch,
        body_of: &dyn Fn(usize) -> &'a [u8],
        read: Monotonic,
        out: &mut Outbox,
    ) {
        let decoded = self.service.clock.monotonic();
        let before = self.pending.len();
        if let Err(refusal) = self.append(scratch, body_of, decoded, out) {
            for sends in scratch.sends.chunk_by(|one, next| one.target == next.target) {
                self.count_rejections(&refusal, sends[0].target, sends.len(), decoded);
            }
            scratch.refuse(&refusal, out);
        }
        let appended = self.service.clock.monotonic();
        let stages = Stages { read: Some(read), decoded, appended };
        self.pending.time(self.pending.len() - before, stages);
        scratch.sends.clear();
        scratch.charges.clear();
    }

    /// Like [`FastSendPath::serve`], for the sends of `client` in an envelope. Returns their own queue
    /// of responses. With `shares_write`, the append may share a write with the next envelope.
    pub(super) fn serve_forwarded(
        &mut self,
        client: SocketAddr,
        frames: &mut Vec<Frame>,
        shares_write: bool,
        out: &mut Outbox,
    ) -> PendingResponses {
        let pending = PendingResponses::new(self.service.writer.clone(), self.hosts.store);
        let own_pending = std::mem::replace(&mut self.pending, pending);
        let own_address = std::mem::replace(&mut self.hosts.born, client);
        if shares_write {
            // The store combines only the appends of different writers.
            self.log_end = 0;
        }
        let read = self.service.clock.monotonic();
        let skips_sends = runtime::buggify!("broker: forwarded sends take the ordinary path");
        // A follower retries only the rejections of the ordinary path. Without a successor, those
        // retries would use up the client's timeout.
        let is_handing_over =
            self.service.store.disk_full().is_some() && lacks_space_to_lead(&self.service);
        self.serve(frames, read, skips_sends || is_handing_over, out);
        self.hosts.born = own_address;
        std::mem::replace(&mut self.pending, own_pending)
    }

    /// Clears the topic cache if it is full or if any topic or quota has changed.
    fn refresh(&mut self) {
        let changes = self.service.machine.topics_changed.reached();
        let quotas = &self.service.state().quotas;
        if !quotas.is_same(&self.quotas) {
            self.targets.clear();
            self.quotas = quotas.clone();
        }
        if changes != self.targets_at || self.targets.len() > TARGETS_MAX {
            self.targets.clear();
            self.targets_at = changes;
        }
    }

    /// Prepares one frame. Returns `None` to leave it to the ordinary path.
    fn prepare(
        &mut self,
        config: &BrokerConfig,
        scratch: &mut Scratch,
        at: usize,
        frame: &Frame,
    ) -> Option<FastSend> {
        let (view, account) = match self.quotas.has_kind(QuotaKind::Account) {
            true => scratch.decoder.view_with_key(frame)?,
            false => (scratch.decoder.view(frame)?, &[][..]),
        };
        let correlation = Correlation::of(frame, view.opaque, view.flag);
        let send = DecodedSend { view: &view, account, body: &frame.body, correlation };
        self.prepare_decoded(config, &mut scratch.buffer, &mut scratch.charges, at, &send)
    }

    /// Prepares the send at index `at`. Returns `None` to leave it to the ordinary path.
    #[inline]
    fn prepare_decoded(
        &mut self,
        config: &BrokerConfig,
        buffer: &mut SendBuffer,
        charges: &mut Charges,
        at: usize,
        send: &DecodedSend<'_>,
    ) -> Option<FastSend> {
        let DecodedSend { view, account, body, correlation } = *send;
        let mut queue_id = u32::try_from(view.queue_id).ok()?;
        let target = self.target(view.topic, queue_id)?;
        let request = SendRequest {
            writer: &self.service.writer,
            config,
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
            body,
        };
        let prepared = buffer.prepare(&request).ok()?;
        if let Some(priority_queue) = prepared.priority_queue(&self.targets[target].config) {
            queue_id = priority_queue;
            self.target(view.topic, queue_id)?;
        }
        if prepared.check_after_ms.is_some() && self.half_messages.is_none() {
            // The ordinary path creates the half message topic.
            self.service.tables.topic(topic::TRANS_HALF)?;
            self.half_messages = Some(self.service.store.queue(topic::TRANS_HALF, QUEUE));
        }
        let meters =
            if self.quotas.is_empty() { None } else { self.meters(target, account, view.group) };
        let sender = meters.map(|meters| charges.add(meters, prepared.usage));
        let is_batch = view.batch;
        Some(FastSend { frame: at, prepared, is_batch, target, queue_id, correlation, sender })
    }

    /// Returns the limits of a send to the topic at index `target`.
    fn meters(&mut self, target: usize, account: &[u8], group: &[u8]) -> Option<&Arc<Meters>> {
        let Target { config, sender, .. } = &mut self.targets[target];
        let names = [account, if self.quotas.has_kind(QuotaKind::Group) { group } else { &[] }];
        cached_meters(sender, &self.service.throttle, &self.quotas, &config.topic_name, names)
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
        slot.get_or_insert_with(|| self.service.store.queue(&config.topic_name, queue_id));
        Some(at)
    }

    fn add_target(&mut self, name: &str) -> Option<usize> {
        let config = self.service.tables.topic(name)?;
        if topic::is_retry(name)
            || !self.service.is_ready()
            || self.service.writer.check_open().is_err()
            || admission::check_name(name).is_err()
            || admission::check_permission(&self.service.config(), &config).is_err()
        {
            return None;
        }
        let queues = vec![None; admission::queue_nums(&config) as usize];
        let sys_flag = topics::sys_flag(&config);
        self.targets.push(Target { config, sys_flag, queues, sender: None });
        Some(self.targets.len() - 1)
    }

    /// Appends the prepared sends under one lock acquisition. Sends that cannot be appended now are
    /// left to the ordinary path.
    ///
    /// # Errors
    /// Returns the response for all sends if flow control or a decommission rejects them.
    fn append<'a>(
        &mut self,
        scratch: &mut Scratch,
        body_of: &dyn Fn(usize) -> &'a [u8],
        now: Monotonic,
        out: &mut Outbox,
    ) -> Result<(), Refusal> {
        let Scratch { buffer, sends, charges, handled, .. } = scratch;
        let service = &*self.service;
        let due = now + service.ack_timeout();
        let queues = sends.iter().filter_map(|it| it.queue(&self.targets, &self.half_messages));
        queues.for_each(|queue| queue.touch());
        if let Some(deduplicator) = &service.writer.deduplicator {
            let messages = sends.iter().flat_map(|send| buffer.messages(&send.prepared));
            deduplicator.prefetch(messages.filter_map(|message| message.fingerprint));
        }
        let mut len_max = 0;
        for send in &*sends {
            let messages = buffer.messages(&send.prepared).iter();
            let parts = messages.map(|message| buffer.properties(message).len() + OVERHEAD_MAX);
            len_max += (body_of(send.frame).len() + parts.sum::<usize>()) as u64;
        }
        let mut appender = service.writer.lock_log()?;
        if self.space.as_mut().is_some_and(|space| space.update(&appender, len_max, now)) {
            return Ok(());
        }
        match appender.has_room(0) {
            Ok(()) => {}
            Err(busy @ AppendError::Busy { .. }) => return Err(ack::refuse(&busy)),
            // The ordinary path reports a store that has already failed.
            Err(_) => return Ok(()),
        }
        let (mut must_wake, mut unwaited, mut over_quota) = (false, Vec::new(), Vec::new());
        let mut locked_index = service.writer.deduplicator.as_ref().map(Deduplicator::lock);
        let mut messages = sends.iter().flat_map(|send| buffer.messages(&send.prepared));
        if service.writer.deduplicator.as_ref().is_some_and(|index| index.is_incomplete(now))
            && messages.any(|message| message.fingerprint.is_some())
        {
            // Sends that waited for the repair on the ordinary path would be stored in any order.
            let remark = "failed to check for a resent message: the log awaits a repair; try again";
            return Err(Refusal::system(remark));
        }
        charges.begin(now);
        for send in &*sends {
            let Some(queue) = send.queue(&self.targets, &self.half_messages) else { continue };
            let body = body_of(send.frame);
            let messages = buffer.messages(&send.prepared);
            let first = [buffer.properties(&messages[0])];
            let appends =
                |properties| buffer.appends(&send.prepared, body, queue, properties, self.hosts);
            let single = if send.is_batch { None } else { appends(&first).next() };
            let keys = || messages.iter().filter_map(|message| message.fingerprint);
            let mut index = locked_index.as_mut().filter(|_| keys().count() == messages.len());
            if index.as_mut().is_some_and(|index| index.find(keys(), now).is_some()) {
                // The ordinary path compares the send with the original, and returns its offsets.
                continue;
            }
            let mut remember = |locations: &[Appended]| {
                if let Some(index) = &mut index {
                    index.remember(keys(), locations, now);
                }
            };
            if let Some(excess) = send.sender.and_then(|it| charges.exhausted(it, now)) {
                handled.push(send.frame);
                over_quota.push((send, excess));
                continue;
            }
            let stored = match single {
                Some(message) => match appender.append(&message) {
                    Ok(location) => {
                        remember(&[location]);
                        service.activity.lock().record_messages(&[message], &[location]);
                        Ok((location, self.response_kind(buffer, send, &location)))
                    }
                    // The disk failed during this write, so part of the data may have been stored.
                    Err(AppendError::Poisoned(closed)) => Err(ack::store_failed(&closed.reason)),
                    Err(_) => break,
                },
                None => {
                    // `sendThreadPoolQueueCapacity` limits the number of batches that are waiting
                    // for a response.
                    let Some(permit) = service.limiter.try_acquire() else { break };
                    let all: Vec<_> = messages.iter().map(|it| buffer.properties(it)).collect();
                    let appends: Vec<_> = appends(&all).collect();
                    let locations = append::append_all(&mut appender, &appends, &mut remember);
                    let Some(locations) = locations.transpose() else { break };
                    locations.map(|locations| {
                        service.activity.lock().record_messages(&appends, &locations);
                        let all =
                            Appended { end: locations[appends.len() - 1].end, ..locations[0] };
                        (all, ResponseKind::Batch(send.queue_id, Box::new((locations, permit))))
                    })
                }
            };
            handled.push(send.frame);
            if let (Ok((location, _)), Some(ms)) = (&stored, send.prepared.check_after_ms) {
                must_wake |= transactions::register_half(&service.transactions, location, ms);
            }
            let held_until = (send.sender)
                .and_then(|it| charges.charge(&service.throttle, (it, send.prepared.usage), now));
            let Some(correlation) = send.correlation else { continue };
            match stored {
                Ok((location, kind)) => {
                    let pending = PendingResponse { location, correlation, kind, due, held_until };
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
        drop(locked_index);
        charges.settle(now);
        // A `WAIT=false` response needs the record to be written.
        match unwaited.is_empty() {
            true => self.log_end = service.store.release_combining(appender, self.log_end),
            false => drop(appender),
        }
        unwaited.into_iter().for_each(|pending| self.pending.respond_appended(pending, out));
        if must_wake {
            service.transactions.wake();
        }
        self.reject(over_quota, now, out);
        Ok(())
    }

    /// Counts the sends that their quotas have rejected, and holds their responses.
    fn reject(&mut self, sends: Vec<(&FastSend, Excess<'_>)>, now: Monotonic, out: &mut Outbox) {
        for (send, excess) in sends {
            let refusal = self.service.throttle.reject_send(excess, send.prepared.usage);
            self.count_rejections(&refusal, send.target, 1, now);
            if let Some(correlation) = send.correlation {
                self.pending.reject_at(now + Quota::REJECTION_HOLD, correlation, &refusal, out);
            }
        }
    }

    /// Counts `count` rejected sends to the topic at index `target`.
    fn count_rejections(&self, refusal: &Refusal, target: usize, count: usize, now: Monotonic) {
        let topic = &self.targets[target].config.topic_name;
        let mut rejection = rejected::of_refusal(refusal, self.hosts.born.ip(), topic);
        rejection.count = count as u64;
        self.service.machine.rejections.record(now, rejection);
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
                recall_handle(&self.service.config(), topic, queue, properties, location)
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
            decisions.push(decision);
            requests.push((at, Correlation::of(frame, request.opaque, request.flag)));
        }
        if decisions.is_empty() || !self.service.is_ready() {
            return;
        }
        let due = self.service.clock.monotonic() + self.service.ack_timeout();
        for ((at, correlation), location) in requests
            .into_iter()
            .zip(transactions::try_resolve_all(&self.service.transactions, &decisions))
        {
            let Some(location) = location else { continue };
            handled.push(at);
            if let Some(correlation) = correlation {
                self.pending.push(PendingResponse {
                    location,
                    correlation,
                    kind: ResponseKind::Decision,
                    due,
                    held_until: None,
                });
            }
        }
    }
}
