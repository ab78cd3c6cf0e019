//! Validates the messages of one send and encodes them as a request. Performs no I/O.

use message::{Compression, Message, MessageQueue, batch, property, topic};
use protocol::header::SendMessageRequestHeader;
use protocol::{RemotingCommand, RequestCode};

use crate::compress::compress;
use crate::config::ProducerConfig;
use crate::error::SendError;

/// The contents of one send: a single message, or a batch for one topic.
pub(crate) struct Payload {
    /// The messages. Validation rejects an empty list.
    pub(crate) messages: Vec<Message>,
    /// Whether the messages are sent as `SEND_BATCH_MESSAGE`.
    batch: bool,
    /// The number of failed deliveries, for a message sent to a retry topic.
    failures: u32,
    /// The failure count at which the message becomes a dead letter, or `None` to use the group's
    /// limit.
    failures_max: Option<u32>,
}

/// The request fields that come from the producer rather than from the messages.
pub(crate) struct RequestMetadata<'a> {
    /// The producer group name.
    pub(crate) group: &'a str,
    /// The number of queues per broker if this send auto-creates the topic.
    pub(crate) default_topic_queue_nums: u32,
    /// The send time, in milliseconds since the Unix epoch.
    pub(crate) born_timestamp: u64,
    /// The compression algorithm and the minimum body size to compress, in bytes.
    pub(crate) compression: Option<(Compression, usize)>,
}

impl Payload {
    /// Creates a payload for a single message.
    pub(crate) fn single(message: Message) -> Self {
        Self { messages: vec![message], batch: false, failures: 0, failures_max: None }
    }

    /// Creates a payload for a retry topic. The broker makes the message a dead letter if
    /// `failures` has reached `failures_max`.
    pub(crate) fn retry(message: Message, failures: u32, failures_max: Option<u32>) -> Self {
        Self { failures, failures_max, ..Self::single(message) }
    }

    /// Creates a payload that is sent as a batch, even if it has only one message.
    pub(crate) fn batch(messages: Vec<Message>) -> Self {
        Self { messages, batch: true, failures: 0, failures_max: None }
    }

    /// Returns the destination topic.
    pub(crate) fn topic(&self) -> &str {
        &self.messages[0].topic
    }

    /// Validates the messages before any attempt is made.
    pub(crate) fn check(&self, config: &ProducerConfig) -> Result<(), SendError> {
        let body_size_max = config.body_size_max;
        let refuse = |reason: String| Err(SendError::Message { reason });
        let Some(first) = self.messages.first() else {
            return refuse("the batch is empty".to_owned());
        };
        if let Err(error) = topic::validate(&first.topic) {
            return refuse(error.to_string());
        }
        if let Some(Compression::Unknown(kind)) = config.compression {
            return refuse(format!("unsupported compression type {kind}"));
        }
        let mut bytes = 0;
        for message in &self.messages {
            bytes += message.body.len();
            if message.body.is_empty() && !config.empty_bodies {
                return refuse("the body is empty; set empty_bodies to allow this".to_owned());
            }
            if let Err(error) = message.properties.check() {
                return refuse(error.to_string());
            }
            if self.batch && message.topic != first.topic {
                return refuse("a batch cannot mix topics; send one batch per topic".to_owned());
            }
            if self.batch && is_delayed(message) {
                return refuse(
                    "a batch cannot be delayed; send its messages individually".to_owned(),
                );
            }
        }
        if bytes > body_size_max {
            return refuse(format!("the body has {bytes} bytes; the limit is {body_size_max}"));
        }
        Ok(())
    }

    /// Sets a unique ID and `WAIT=true` on each message that lacks them. `WAIT` makes the broker
    /// meet its durability guarantee before it acknowledges the message.
    pub(crate) fn stamp(&mut self, mut unique_id: impl FnMut() -> String) {
        for message in &mut self.messages {
            if message.properties.get(property::UNIQ_KEY).is_none() {
                message.properties.set(property::UNIQ_KEY, unique_id());
            }
            if message.properties.get(property::WAIT).is_none() {
                message.properties.set(property::WAIT, "true");
            }
        }
    }

    fn is_half(&self) -> bool {
        !self.batch && self.messages[0].properties.get(property::TRAN_MSG) == Some("true")
    }

    /// Returns the messages' unique IDs, comma-separated like the IDs in a batch response.
    pub(crate) fn unique_ids(&self) -> String {
        let ids = self.messages.iter().filter_map(Message::unique_key);
        ids.collect::<Vec<_>>().join(",")
    }

    /// Builds the send request for `queue`.
    pub(crate) fn request(
        &self,
        queue: &MessageQueue,
        stamp: &RequestMetadata<'_>,
    ) -> RemotingCommand {
        // 0x4 marks a half message, which is hidden from consumers until its transaction commits.
        let mut sys_flag = if self.is_half() { 0x4 } else { 0 };
        let (code, body, properties) = if self.batch {
            let wait = format!("{}\u{1}true", property::WAIT);
            (RequestCode::SEND_BATCH_MESSAGE, batch::encode(&self.messages), wait)
        } else {
            let only = &self.messages[0];
            let code = match self.is_reply() {
                true => RequestCode::SEND_REPLY_MESSAGE_V2,
                false => RequestCode::SEND_MESSAGE_V2,
            };
            let long = stamp.compression.filter(|(_, from)| only.body.len() >= *from);
            let compressed = long.and_then(|(compression, _)| compress(&only.body, compression));
            let body = match compressed {
                Some((body, flag)) => {
                    sys_flag |= flag;
                    body
                }
                None => only.body.clone(),
            };
            (code, body, only.properties.encode())
        };
        let header = SendMessageRequestHeader {
            producer_group: stamp.group.to_owned(),
            topic: queue.topic.clone(),
            default_topic: topic::AUTO_CREATE.to_owned(),
            default_topic_queue_nums: stamp.default_topic_queue_nums as i32,
            queue_id: queue.queue_id as i32,
            sys_flag,
            born_timestamp: stamp.born_timestamp as i64,
            flag: if self.batch { 0 } else { self.messages[0].flag },
            properties,
            reconsume_times: i32::try_from(self.failures).unwrap_or(i32::MAX),
            unit_mode: false,
            max_reconsume_times: self.failures_max.map(|it| i32::try_from(it).unwrap_or(i32::MAX)),
            batch: self.batch,
            broker_name: Some(queue.broker_name.clone()),
        };
        RemotingCommand::request(code, &header).with_body(body)
    }
}

/// Returns true if the message has a delay level or a timer property.
pub(super) fn is_delayed(message: &Message) -> bool {
    let delays = [
        property::DELAY,
        property::TIMER_DELAY_SEC,
        property::TIMER_DELAY_MS,
        property::TIMER_DELIVER_MS,
        property::START_DELIVER_TIME,
    ];
    delays.iter().any(|name| message.properties.get(name).is_some())
}
