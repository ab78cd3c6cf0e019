//! Turns a send request into messages that are ready to be appended. The fast path and the ordinary
//! path both use this step, so they validate and store a send in the same way.
//!
//! Preparation splits batches, builds the stored properties, routes delayed, half and priority
//! messages, and computes checksums and deduplication fingerprints. It never waits. The fast path
//! reuses its [`SendBuffer`], so preparing a plain message does not allocate.

use std::net::SocketAddr;
use std::ops::Range;

use message::record::body_crc;
use message::{PhysicalOffset, SysFlag, TransactionType, batch, property, topic};
use protocol::ResponseCode;
use protocol::body::TopicConfig;
use store::{Append, AppendError, QueueHandle};

use crate::base::properties::{self, SendOptions};
use crate::base::{BrokerConfig, Refusal};
use crate::commit::fingerprint_table::Fingerprint;
use crate::commit::{Writer, ack};
use crate::services::admission;
use crate::services::delay::{self, Due};
use crate::services::quotas::meters::Usage;
use crate::services::transactions::service::immunity_ms_of;

/// The maximum total size in bytes of a batch's stored properties. Each message also stores the
/// request's properties, so a small request can expand to a large size.
pub(crate) const BATCH_PROPERTIES_MAX: usize = 32 << 20;

/// The properties that a half message needs. They are found in a single pass.
const HALF_LOOKED_UP: [&str; 4] = [
    property::PGROUP,
    property::CHECK_IMMUNITY_TIME_IN_SECONDS,
    property::REAL_TOPIC,
    property::REAL_QID,
];

/// A send request whose destination is resolved.
pub(crate) struct SendRequest<'a> {
    pub(crate) writer: &'a Writer,
    /// The configuration, which the fast path loads once for all sends of a socket read.
    pub(crate) config: &'a BrokerConfig,
    /// The destination topic.
    pub(crate) topic: &'a str,
    pub(crate) queue_id: u32,
    /// The system flag bits that messages inherit from the destination topic.
    pub(crate) topic_sys_flag: u32,
    /// True if the request named a retry topic and was redirected to the dead letter topic.
    pub(crate) is_dead_letter: bool,
    pub(crate) is_batch: bool,
    pub(crate) producer_group: &'a [u8],
    pub(crate) sys_flag: i32,
    pub(crate) flag: i32,
    pub(crate) born_timestamp: u64,
    pub(crate) reconsume_times: u32,
    pub(crate) properties: &'a [u8],
    pub(crate) body: &'a [u8],
}

/// The two ends of the connection on which a send arrived.
#[derive(Clone, Copy)]
pub(crate) struct Hosts {
    pub(crate) born: SocketAddr,
    pub(crate) store: SocketAddr,
}

/// A valid send whose messages are in a [`SendBuffer`].
pub(crate) struct PreparedSend {
    messages: Range<usize>,
    /// True if the response does not wait for the durability guarantee.
    pub(crate) no_wait: bool,
    /// The time in ms until the first transaction check, if the send is a half message.
    pub(crate) check_after_ms: Option<u64>,
    /// The amount that quotas charge.
    pub(crate) usage: Usage,
    /// The priority of all messages.
    priority: Option<u32>,
    sys_flag: SysFlag,
    born_timestamp: u64,
    reconsume_times: u32,
}

impl PreparedSend {
    /// Returns the queue of a send with a priority, which replaces the requested queue.
    pub(crate) fn priority_queue(&self, topic: &TopicConfig) -> Option<u32> {
        self.priority.map(|priority| priority.min(topic.write_queue_nums.saturating_sub(1)))
    }
}

/// One message of a [`PreparedSend`].
pub(crate) struct PreparedMessage {
    flag: i32,
    /// The range of the message's body within the request's body.
    body: Range<usize>,
    body_crc: u32,
    /// The range of the message's properties in the buffer.
    properties: Range<usize>,
    pub(crate) fingerprint: Option<Fingerprint>,
    /// The system queue in which the message waits, if it is delayed.
    pub(crate) delay_queue: Option<QueueHandle>,
}

/// The messages and stored properties of any number of prepared sends.
pub(crate) struct SendBuffer {
    messages: Vec<PreparedMessage>,
    /// The concatenated properties of all messages, in their stored form.
    properties: Vec<u8>,
    /// A copy of one message's properties while they are edited.
    scratch: Vec<u8>,
    /// The size of `properties` in bytes above which batches are rejected.
    properties_max: usize,
}

impl SendBuffer {
    /// Creates an empty buffer that rejects batches once it has `properties_max` bytes of
    /// properties.
    pub(crate) fn new(properties_max: usize) -> Self {
        Self { messages: Vec::new(), properties: Vec::new(), scratch: Vec::new(), properties_max }
    }

    /// Removes all sends, and releases the memory beyond the buffer's size limit.
    pub(crate) fn clear(&mut self) {
        self.properties.clear();
        self.properties.shrink_to(self.properties_max);
        self.messages.clear();
        self.messages.shrink_to(self.properties_max / size_of::<PreparedMessage>());
    }

    /// Validates a send and adds its messages to the buffer.
    ///
    /// # Errors
    /// Returns the error for the client if the send is invalid. The buffer is then unchanged.
    pub(crate) fn prepare(&mut self, request: &SendRequest<'_>) -> Result<PreparedSend, Refusal> {
        let (first, start) = (self.messages.len(), self.properties.len());
        let mut priority = None;
        let added = match request.is_batch {
            true => self.add_batch(request, &mut priority).map(|options| (options, None)),
            false => self.add_single(request, &mut priority),
        };
        let (options, check_after_ms) = added.inspect_err(|_| {
            self.messages.truncate(first);
            self.properties.truncate(start);
        })?;
        let sys_flag = SysFlag(request.sys_flag as u32 | request.topic_sys_flag);
        Ok(PreparedSend {
            messages: first..self.messages.len(),
            no_wait: options.no_wait,
            usage: Usage {
                messages: (self.messages.len() - first) as u64,
                bytes: (request.body.len() + request.properties.len()) as u64,
            },
            check_after_ms,
            priority,
            sys_flag: match check_after_ms {
                Some(_) => sys_flag.with_transaction(TransactionType::None),
                None => sys_flag,
            },
            born_timestamp: request.born_timestamp,
            reconsume_times: request.reconsume_times,
        })
    }

    /// Returns the messages of a send. There is at least one.
    pub(crate) fn messages(&self, send: &PreparedSend) -> &[PreparedMessage] {
        &self.messages[send.messages.clone()]
    }

    /// Returns the stored properties of a message.
    pub(crate) fn properties(&self, message: &PreparedMessage) -> &[u8] {
        &self.properties[message.properties.clone()]
    }

    /// Returns the records of a send whose request has this `body`. Messages that are not delayed
    /// go to `queue`, which must be the half message queue for a half message.
    /// `properties` has the [stored properties](SendBuffer::properties) of each message.
    pub(crate) fn appends<'a>(
        &'a self,
        send: &'a PreparedSend,
        body: &'a [u8],
        queue: &'a QueueHandle,
        properties: &'a [&'a [u8]],
        hosts: Hosts,
    ) -> impl Iterator<Item = Append<'a>> {
        self.messages(send).iter().zip(properties.chunks(1)).map(move |(message, properties)| {
            Append {
                queue: message.delay_queue.as_ref().unwrap_or(queue),
                flag: message.flag,
                sys_flag: send.sys_flag,
                born_timestamp: send.born_timestamp,
                born_host: hosts.born,
                store_host: hosts.store,
                reconsume_times: send.reconsume_times,
                prepared_transaction_offset: PhysicalOffset(0),

                body: &body[message.body.clone()],
                body_crc: message.body_crc,
                properties,
            }
        })
    }

    /// Adds a single message and sets `priority`. Returns its options and, for a half message, the
    /// time in ms until its first transaction check.
    fn add_single(
        &mut self,
        request: &SendRequest<'_>,
        priority: &mut Option<u32>,
    ) -> Result<(SendOptions, Option<u64>), Refusal> {
        let start = self.properties.len();
        let options = properties::store_single(
            request.properties,
            &request.config.cluster,
            &mut self.properties,
        );
        self.append_trace(request.config, start);
        admission::check_kind(options, request.sys_flag)?;
        if options.has_priority_or_lite_topic {
            *priority = self.resolve_priority(request, options, start)?;
        }
        let (delay_queue, check_after_ms) = match options.transactional {
            true => (None, Some(self.mark_half(request, options, start)?)),
            false => (self.route_delayed(request, options, start)?, None),
        };
        self.push(request, request.flag, request.body, start, delay_queue)?;
        Ok((options, check_after_ms))
    }

    /// Adds the messages of a batch, and returns the options of the request. The messages get
    /// consecutive offsets in one queue, except that delayed messages are scheduled individually.
    /// Sets `priority`, which all messages must share.
    fn add_batch(
        &mut self,
        request: &SendRequest<'_>,
        priority: &mut Option<u32>,
    ) -> Result<SendOptions, Refusal> {
        admission::check_size(request.config, request.body.len(), request.properties.len())?;
        if topic::is_retry(request.topic) || request.is_dead_letter {
            return Err(illegal_batch("batches cannot be sent to a retry topic"));
        }
        if request.body.is_empty() {
            return Err(illegal_batch("it contains no messages"));
        }
        let cluster = &request.config.cluster;
        for (index, item) in batch::iter(request.body).enumerate() {
            let item = item.map_err(|error| illegal_batch(&error.to_string()))?;
            let start = self.properties.len();
            let options = properties::store_batched(
                item.properties,
                request.properties,
                cluster,
                &mut self.properties,
            );
            self.append_trace(request.config, start);
            admission::check_kind(options, request.sys_flag)?;
            if options.transactional {
                let remark = "a transactional message cannot be part of a batch; send it by itself";
                return Err(Refusal::new(ResponseCode::MESSAGE_ILLEGAL, remark));
            }
            let own = match options.has_priority_or_lite_topic {
                true => self.resolve_priority(request, options, start)?,
                false => None,
            };
            if index > 0 && own != *priority {
                return Err(illegal_batch("it mixes priorities; send one batch per priority"));
            }
            *priority = own;
            let delay_queue = self.route_delayed(request, options, start)?;
            self.push(request, item.flag, item.body, start, delay_queue)?;
            // The store would reject this message only after appending the earlier ones.
            if property::has_zero(&self.properties[start..]) {
                return Err(ack::refuse(&AppendError::ZeroByte));
            }
            if start > self.properties_max {
                let mib = self.properties_max >> 20;
                let cause =
                    format!("its properties exceed {mib} MiB in total; send smaller batches");
                return Err(illegal_batch(&cause));
            }
        }
        Ok(properties::options(request.properties))
    }

    /// Checks the size of the message whose properties begin at `start`, and adds it. `body` must
    /// be a slice of the request's body.
    fn push(
        &mut self,

        request: &SendRequest<'_>,
        flag: i32,
        body: &[u8],
        start: usize,
        delay_queue: Option<QueueHandle>,
    ) -> Result<(), Refusal> {
        let stored = &self.properties[start..];
        admission::check_size(request.config, body.len(), stored.len())?;
        let body_crc = body_crc(body);
        let at = body.as_ptr().addr() - request.body.as_ptr().addr();
        self.messages.push(PreparedMessage {
            flag,
            body: at..at + body.len(),
            body_crc,
            properties: start..self.properties.len(),
            fingerprint: request
                .writer
                .deduplicator
                .as_ref()
                .and_then(|index| index.fingerprint(request.topic, body_crc, stored)),
            delay_queue,
        });
        Ok(())
    }

    /// Returns the priority of the message at `start`, and rejects a lite topic. As in RocketMQ, a
    /// transactional, delayed or FIFO message loses its priority.
    #[cold]
    fn resolve_priority(
        &mut self,
        request: &SendRequest<'_>,
        options: SendOptions,
        start: usize,
    ) -> Result<Option<u32>, Refusal> {
        if request.is_dead_letter || topic::is_retry(request.topic) {
            // A consumer returns a stored message, which keeps its properties.
            return Ok(None);
        }
        let names = [property::PRIORITY, property::LITE_TOPIC, property::SHARDING_KEY];
        let [priority, lite_topic, group] = property::find_all(&self.properties[start..], names);
        if lite_topic.is_some() {
            let remark = "lite topics are not supported; send the message without __LITE_TOPIC";
            return Err(Refusal::new(ResponseCode::MESSAGE_ILLEGAL, remark));
        }
        if !options.transactional && !options.delayed && group.is_none() {
            return Ok(priority.and_then(property::parse_priority));
        }
        self.copy_to_scratch(start);
        properties::remove(&mut self.scratch, &[property::PRIORITY]);
        self.replace_from_scratch(start);
        Ok(None)
    }

    /// Updates the scheduling properties of the message at `start`. Returns the system queue in
    /// which it waits, or `None` if it is due immediately.
    fn route_delayed(
        &mut self,

        request: &SendRequest<'_>,
        options: SendOptions,
        start: usize,
    ) -> Result<Option<QueueHandle>, Refusal> {
        if !options.delayed && !request.is_dead_letter && !needs_backoff(request) {
            return Ok(None);
        }
        self.copy_to_scratch(start);
        let parked = park(request, options, &mut self.scratch)?;
        self.replace_from_scratch(start);
        Ok(parked.map(|(topic, queue_id)| request.writer.store.queue(topic, queue_id)))
    }

    /// Adds the half message properties to the message at `start`, and returns the time in ms until
    /// its first transaction check.
    fn mark_half(
        &mut self,

        request: &SendRequest<'_>,
        options: SendOptions,
        start: usize,
    ) -> Result<u64, Refusal> {
        if options.delayed || needs_backoff(request) {
            // The delay is applied at commit time, when it would be too late to reject it.
            self.copy_to_scratch(start);
            park(request, options, &mut self.scratch)?;
        }
        if request.config.reject_transactions {
            let remark = "this broker rejects transactional messages (rejectTransactionMessage)";
            return Err(Refusal::new(ResponseCode::NO_PERMISSION, remark));
        }
        let [group, immunity, real_topic, real_queue_id] =
            property::find_all(&self.properties[start..], HALF_LOOKED_UP);
        let (has_group, immunity_ms) = (group.is_some(), immunity_ms_of(request.config, immunity));
        if !has_group || real_topic.or(real_queue_id).is_some() {
            self.copy_to_scratch(start);
            properties::remove(&mut self.scratch, &[property::REAL_TOPIC, property::REAL_QID]);
            if !has_group {
                properties::remove(&mut self.scratch, &[property::PGROUP]);
            }
            self.replace_from_scratch(start);
        }
        let half = &mut self.properties;
        properties::append(start, property::REAL_TOPIC, request.topic, half);
        properties::append(start, property::REAL_QID, &request.queue_id.to_string(), half);
        if !has_group {
            // Transaction checks are sent to this producer group.
            let group = String::from_utf8_lossy(request.producer_group);
            properties::append(start, property::PGROUP, &group, half);
        }
        Ok(immunity_ms)
    }

    fn append_trace(&mut self, config: &BrokerConfig, start: usize) {
        properties::append_trace(start, &config.region, config.trace_on, &mut self.properties);
    }

    fn copy_to_scratch(&mut self, start: usize) {
        self.scratch.clear();
        self.scratch.extend_from_slice(&self.properties[start..]);
    }

    fn replace_from_scratch(&mut self, start: usize) {
        self.properties.truncate(start);
        self.properties.extend_from_slice(&self.scratch);
    }
}

/// Returns true if the client sends a failed message to a retry topic. Without a backoff, all of
/// the message's attempts would be used up within a second.
fn needs_backoff(request: &SendRequest<'_>) -> bool {
    request.reconsume_times > 0 && topic::is_retry(request.topic)
}

/// Adds the scheduling properties to a message that is not yet due, and returns the system topic
/// and queue in which it waits. A dead letter is never delayed.
fn park(
    request: &SendRequest<'_>,
    options: SendOptions,
    properties: &mut Vec<u8>,
) -> Result<Option<(&'static str, u32)>, Refusal> {
    if request.is_dead_letter {
        delay::clear(properties);
        return Ok(None);
    }
    let levels = &request.config.store.delay_levels;
    let mut due = Due::Now;
    if options.delayed {
        due = delay::due(properties, levels, request.writer.clock.now_ms())?;
    }
    if due == Due::Now && needs_backoff(request) {
        due = Due::Level(delay::retry_level(request.reconsume_times - 1, levels));
    }
    let due = due.at_speed(request.config, &request.writer.clock);
    let parked = delay::park(due, (request.topic, request.queue_id), properties);
    let (len, max) = (properties.len(), delay::PARKED_LEN_MAX);
    if parked.is_some() && len > max {
        let remark =
            format!("the delayed message has {len} bytes of properties; the limit is {max}");
        return Err(Refusal::new(ResponseCode::MESSAGE_ILLEGAL, remark));
    }
    Ok(parked)
}

fn illegal_batch(cause: &str) -> Refusal {
    Refusal::new(ResponseCode::MESSAGE_ILLEGAL, format!("the batch is illegal: {cause}"))
}
