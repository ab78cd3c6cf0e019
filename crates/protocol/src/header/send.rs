//! Headers for `SEND_MESSAGE` (10), `SEND_MESSAGE_V2` (310), `SEND_BATCH_MESSAGE` (320) and their
//! response.

use crate::command_header::{CommandHeader, FieldValue, HeaderError, command_header, read_or};
use crate::ext_fields::ExtFields;
use crate::request_code::RequestCode;

/// The header of a send request. It is encoded with long field names for request codes 10, 324 and
/// 326, and with one-letter names otherwise. Decoding accepts both.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct SendMessageRequestHeader {
    /// The producer group name.
    pub producer_group: String,
    /// The destination topic.
    pub topic: String,
    /// The template for an auto-created topic, normally `TBW102`.
    pub default_topic: String,
    /// The requested number of queues for an auto-created topic.
    pub default_topic_queue_nums: i32,
    /// The destination queue ID. If it is negative, the broker chooses a queue.
    pub queue_id: i32,
    /// The system flags. See `message::SysFlag`.
    pub sys_flag: i32,
    /// The message's creation time, in milliseconds since the Unix epoch.
    pub born_timestamp: i64,
    /// The application-defined message flag.
    pub flag: i32,
    /// The encoded message properties, or an empty string if there are none.
    pub properties: String,
    /// The number of failed deliveries of the message.
    pub reconsume_times: i32,
    /// Whether the producer runs in RocketMQ's unit mode.
    pub unit_mode: bool,
    /// For a retry topic, the failure count at which the message becomes a dead letter.
    pub max_reconsume_times: Option<i32>,
    /// Whether the body is a batch of messages.
    pub batch: bool,
    /// The name of the broker that the request is intended for (since RocketMQ 4.9.5).
    pub broker_name: Option<String>,
}

/// The wire names of the fields, in the struct's field order.
struct Names([&'static str; 14]);

const SHORT: Names = Names(["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l", "m", "n"]);

const LONG: Names = Names([
    "producerGroup",
    "topic",
    "defaultTopic",
    "defaultTopicQueueNums",
    "queueId",
    "sysFlag",
    "bornTimestamp",
    "flag",
    "properties",
    "reconsumeTimes",
    "unitMode",
    "maxReconsumeTimes",
    "batch",
    "bname",
]);

impl SendMessageRequestHeader {
    fn write(&self, Names(names): &Names, to: &mut ExtFields) {
        self.producer_group.write(names[0], to);
        self.topic.write(names[1], to);
        self.default_topic.write(names[2], to);
        self.default_topic_queue_nums.write(names[3], to);
        self.queue_id.write(names[4], to);
        self.sys_flag.write(names[5], to);
        self.born_timestamp.write(names[6], to);
        self.flag.write(names[7], to);
        self.properties.write(names[8], to);
        self.reconsume_times.write(names[9], to);
        self.unit_mode.write(names[10], to);
        self.max_reconsume_times.write(names[11], to);
        self.batch.write(names[12], to);
        self.broker_name.write(names[13], to);
    }

    fn read(Names(names): &Names, from: &ExtFields) -> Result<Self, HeaderError> {
        Ok(Self {
            producer_group: String::read(names[0], from)?,
            topic: String::read(names[1], from)?,
            default_topic: String::read(names[2], from)?,
            default_topic_queue_nums: i32::read(names[3], from)?,
            queue_id: i32::read(names[4], from)?,
            sys_flag: i32::read(names[5], from)?,
            born_timestamp: i64::read(names[6], from)?,
            flag: i32::read(names[7], from)?,
            properties: read_or(names[8], from, String::new())?,
            reconsume_times: read_or(names[9], from, 0)?,
            unit_mode: read_or(names[10], from, false)?,
            max_reconsume_times: Option::read(names[11], from)?,
            batch: read_or(names[12], from, false)?,
            broker_name: Option::read(names[13], from)?,
        })
    }
}

impl CommandHeader for SendMessageRequestHeader {
    fn encode(&self, to: &mut ExtFields) {
        self.write(&SHORT, to);
    }

    fn encode_for(&self, code: RequestCode, to: &mut ExtFields) {
        let long = matches!(
            code,
            RequestCode::SEND_MESSAGE
                | RequestCode::SEND_REPLY_MESSAGE
                | RequestCode::PUSH_REPLY_MESSAGE_TO_CLIENT
        );
        self.write(if long { &LONG } else { &SHORT }, to);
    }

    fn decode(from: &ExtFields) -> Result<Self, HeaderError> {
        let long = from.get(LONG.0[1]).is_some();
        Self::read(if long { &LONG } else { &SHORT }, from)
    }
}

command_header! {
    /// The header of a send response. The first three fields must be sent whenever the message was
    /// stored, because Java clients use them without a null check.
    SendMessageResponseHeader {
        /// The offset message ID, or a comma-separated list of IDs for a batch.
        msg_id: String = "msgId",
        /// The ID of the queue in which the message is stored.
        queue_id: i32 = "queueId",
        /// The message's queue offset. For a batch, this is the offset of the first message.
        queue_offset: i64 = "queueOffset",
        /// The transaction ID, for transactional messages.
        transaction_id: Option<String> = "transactionId",
        /// The broker's region, which defaults to `DefaultRegion`.
        region: Option<String> = "MSG_REGION",
        /// Whether clients may record message traces.
        trace_on: Option<bool> = "TRACE_ON",
    }
}
