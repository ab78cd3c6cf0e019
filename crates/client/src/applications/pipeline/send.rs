//! Sends messages with many requests in flight on one connection.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use acl::{Credentials, Signer};
use message::{SysFlag, topic};
use protocol::fast::{LastReply, SendForm, SendRequest, encode_send_request};
use protocol::{Frame, RemotingCommand, ResponseCode, SerializeType};
use runtime::{Clock, Monotonic, Net};

use super::connection::BufferedConnection;
use super::error::PipelineError;
use super::keys::Keys;

/// The connection timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The output buffer size at which encoding pauses. It is large enough to batch many requests per
/// write, and small enough to fit in the CPU cache.
const OUT_BYTES_MAX: usize = 256 * 1024;

/// The read buffer size. Send responses are short, and a small reused buffer stays in the CPU
/// cache.
const READ_BUFFER_SIZE: usize = 32 * 1024;

/// The settings shared by all requests of a [`SendPipeline`].
#[derive(Clone, Debug)]
pub struct SendPipelineConfig {
    /// The producer group name.
    pub group: String,
    /// The topic to send to.
    pub topic: String,
    /// The broker name.
    pub broker_name: String,
    /// The number of queues for the topic if the first send auto-creates it.
    pub default_topic_queue_nums: u32,
    /// The header serialization format.
    pub serialize_type: SerializeType,
    /// The maximum number of in-flight requests.
    pub in_flight_max: usize,
}

/// A message or batch to send through a [`SendPipeline`].
#[derive(Clone, Copy, Debug)]
pub struct Outgoing<'a> {
    /// The destination queue ID.
    pub queue_id: u32,
    /// The encoded properties. See [`message::Properties::encode`].
    pub properties: &'a str,
    /// The message body, or a batch encoded with [`message::batch::encode`].
    pub body: &'a [u8],
    /// Whether `body` is an encoded batch.
    pub batch: bool,
}

/// The broker's response to an [`Outgoing`] message.
#[derive(Clone, Copy, Debug)]
pub struct Reply<'a> {
    /// The message's sequence number in this pipeline, starting at 0.
    pub number: u64,
    /// The response code.
    pub code: ResponseCode,
    /// The queue ID and queue offset, if the message was stored.
    pub stored: Option<(u32, u64)>,
    /// The broker's error message, if the send failed.
    pub remark: Option<&'a str>,
    /// The time at which the request was encoded.
    pub sent_at: Monotonic,
    /// The time from encoding the request to reading the response.
    pub latency: Duration,
}

/// A connection that sends to one broker with many requests in flight.
pub struct SendPipeline {
    pub(super) connection: BufferedConnection,
    pub(super) clock: Clock,
    pub(super) config: SendPipelineConfig,
    /// The in-flight requests, indexed by `opaque`.
    slots: Vec<Option<Slot>>,
    /// The indices of the unused slots.
    free: Vec<usize>,
    /// The number of requests encoded so far.
    sent: u64,
    /// The cached request template, with the system flag and batch flag for which it was built.
    form: Option<((SysFlag, bool), SendForm)>,
    last_reply: LastReply,
    keys: Option<Keys>,
    /// The topics that replace the configured topic, and the index of the first request's topic.
    topics: Option<(Arc<[String]>, usize)>,
}

#[derive(Clone, Copy)]
pub(super) struct Slot {
    pub(super) number: u64,
    pub(super) at: Monotonic,
    /// True if the half message is stored and its `END_TRANSACTION` request is in flight.
    pub(super) is_ending: bool,
}

impl SendPipeline {
    /// Connects to the broker at `address`.
    ///
    /// # Errors
    /// See [`Net::connect`].
    pub async fn connect(
        net: &Net,
        clock: &Clock,
        address: &str,
        config: SendPipelineConfig,
    ) -> Result<Self, PipelineError> {
        let stream = net.connect(address, CONNECT_TIMEOUT).await?;
        let slots = vec![None; config.in_flight_max.max(1)];
        let free = (0..slots.len()).rev().collect();
        Ok(Self {
            connection: BufferedConnection::new(stream, READ_BUFFER_SIZE),
            clock: clock.clone(),
            config,
            slots,
            free,
            sent: 0,
            form: None,
            last_reply: LastReply::default(),
            keys: None,
            topics: None,
        })
    }

    /// Sets the credentials used to sign requests, for brokers that have ACL enabled.
    #[must_use]
    pub fn signed(mut self, credentials: Option<Credentials>) -> Self {
        self.connection.signer = credentials.map(Signer::new);
        self
    }

    /// Replaces each [`KEY_PLACEHOLDER`](super::KEY_PLACEHOLDER) in properties and batches with a
    /// new unique key. Use a different `prefix` for each connection.
    #[must_use]
    pub fn with_unique_keys(mut self, prefix: u64) -> Self {
        self.keys = Some(Keys::new(prefix));
        self
    }

    /// Sends to each of `topics` in turn instead of the configured topic, starting at index `first`.
    /// An empty list restores the configured topic.
    pub fn rotate_topics(&mut self, topics: Arc<[String]>, first: usize) {
        self.topics = (!topics.is_empty()).then_some((topics, first));
    }

    /// Sends the messages produced by `next` until it returns `None` and every request has a
    /// response. Calls `report` once per response.
    ///
    /// `next` receives the message's sequence number, starting at 0, and the current time, which is
    /// read once per group of calls. After returning `None`, it may be called again with the same
    /// number.
    ///
    /// # Errors
    /// Returns an error if the connection fails or a response is malformed. The outcome of
    /// in-flight requests is then unknown.
    pub async fn run<'a>(
        &mut self,
        mut next: impl FnMut(u64, Monotonic) -> Option<Outgoing<'a>>,
        mut report: impl FnMut(Reply<'_>),
    ) -> Result<(), PipelineError> {
        poll_fn(|context| self.step(context, &mut next, &mut report)).await
    }

    /// Encodes, writes, reads and reports in a loop until the run completes or the socket would
    /// block.
    fn step<'a>(
        &mut self,
        context: &mut Context<'_>,
        next: &mut impl FnMut(u64, Monotonic) -> Option<Outgoing<'a>>,
        report: &mut impl FnMut(Reply<'_>),
    ) -> Poll<Result<(), PipelineError>> {
        loop {
            self.fill(SysFlag(0), next);
            if self.is_idle() {
                return Poll::Ready(Ok(()));
            }
            let wrote = self.connection.write(context)?;
            let read = self.connection.read(context)?;
            if read {
                self.process_responses(report)?;
            }
            if !wrote && !read {
                return Poll::Pending;
            }
        }
    }

    /// Returns true if no request is in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.free.len() == self.slots.len()
    }

    /// Encodes requests until the slots are exhausted, the output buffer is full, or `next` returns
    /// `None`.
    pub(super) fn fill<'a>(
        &mut self,
        sys_flag: SysFlag,
        next: &mut impl FnMut(u64, Monotonic) -> Option<Outgoing<'a>>,
    ) {
        if self.free.is_empty() || self.connection.out.len() >= OUT_BYTES_MAX {
            return;
        }
        let (at, born_timestamp) = (self.clock.monotonic(), self.clock.now_ms());
        while self.connection.out.len() < OUT_BYTES_MAX
            && let Some(slot) = self.free.pop()
        {
            let Some(message) = next(self.sent, at) else {
                self.free.push(slot);
                return;
            };
            let request = SendRequest {
                opaque: slot as i32,
                oneway: false,
                serialize_type: self.config.serialize_type,
                group: &self.config.group,
                topic: self.topics.as_ref().map_or(&self.config.topic, |(topics, first)| {
                    &topics[first.wrapping_add(self.sent as usize) % topics.len()]
                }),
                default_topic: topic::AUTO_CREATE,
                default_topic_queue_nums: self.config.default_topic_queue_nums as i32,
                queue_id: message.queue_id as i32,
                sys_flag: sys_flag.0 as i32,
                born_timestamp,
                message_flag: 0,
                properties: message.properties,
                reconsume_times: 0,
                batch: message.batch,
                broker_name: &self.config.broker_name,
                body: message.body,
            };
            let start = self.connection.out.len();
            let kind = (sys_flag, message.batch);
            if self.form.as_ref().is_none_or(|(made_for, _)| *made_for != kind) {
                self.form = SendForm::new(&request).map(|form| (kind, form));
            }
            match &mut self.form {
                Some((_, form)) => form.encode(&request, &mut self.connection.out),
                None => encode_send_request(&request, &mut self.connection.out),
            }
            if let Some(keys) = &mut self.keys {
                let end =
                    self.connection.out.len() - if message.batch { 0 } else { message.body.len() };
                keys.fill_in(&mut self.connection.out[start..end]);
            }
            self.connection.sign(start);
            self.slots[slot] = Some(Slot { number: self.sent, at, is_ending: false });
            self.sent += 1;
        }
    }

    /// Reports every complete response in the read buffer.
    fn process_responses(
        &mut self,
        report: &mut impl FnMut(Reply<'_>),
    ) -> Result<(), PipelineError> {
        let now = self.clock.monotonic();
        while let Some(frame) = self.connection.frame()? {
            match self.last_reply.view(&frame) {
                Some((opaque, code, queue_id, offset)) => {
                    let slot = self.take(opaque)?;
                    report(Reply {
                        number: slot.number,
                        code,
                        stored: Some((queue_id, offset)),
                        remark: None,
                        sent_at: slot.at,
                        latency: now.since(slot.at),
                    });
                }
                None => self.process_error_response(&frame, now, report)?,
            }
        }
        Ok(())
    }

    /// Fully decodes a frame that is not a successful send response. Error responses are reported,
    /// and requests from the broker are ignored.
    fn process_error_response(
        &mut self,
        frame: &Frame,
        now: Monotonic,
        report: &mut impl FnMut(Reply<'_>),
    ) -> Result<(), PipelineError> {
        let command: RemotingCommand = frame.decode()?;
        if command.is_response() {
            let slot = self.take(command.opaque)?;
            report(Reply {
                number: slot.number,
                code: command.response_code(),
                stored: None,
                remark: command.remark.as_deref(),
                sent_at: slot.at,
                latency: now.since(slot.at),
            });
        }
        Ok(())
    }

    pub(super) fn take(&mut self, opaque: i32) -> Result<Slot, PipelineError> {
        let index = usize::try_from(opaque).ok().filter(|index| *index < self.slots.len());
        let slot = index.and_then(|index| Some((index, self.slots[index].take()?)));
        let (index, slot) = slot.ok_or(PipelineError::Opaque { opaque })?;
        self.free.push(index);
        Ok(slot)
    }

    /// Undoes the preceding [`SendPipeline::take`], so that `opaque` is in flight again.
    pub(super) fn keep(&mut self, opaque: i32, slot: Slot) {
        self.free.pop();
        self.slots[opaque as usize] = Some(slot);
    }
}
