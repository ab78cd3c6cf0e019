//! Encodes requests directly into a buffer, for clients that keep many requests in flight.

use bytes::{BufMut, BytesMut};

use crate::codec::json::put_escaped;
use crate::fast::end_transaction::EndTransaction;
use crate::fast::reply::{fill_length, put_field};
use crate::language::Language;
use crate::number::put_integer;
use crate::prefix::{self, PREFIX_SIZE};
use crate::request_code::RequestCode;
use crate::serialize_type::SerializeType;
use crate::version::VERSION;

/// A `SEND_MESSAGE_V2` request, or a `SEND_BATCH_MESSAGE` request if `batch` is set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SendRequest<'a> {
    /// The request ID, which the response repeats.
    pub opaque: i32,
    /// Whether the request is one-way and gets no response.
    pub oneway: bool,
    /// The header serialization.
    pub serialize_type: SerializeType,
    /// The producer group name.
    pub group: &'a str,
    /// The destination topic.
    pub topic: &'a str,
    /// The template for an auto-created topic, normally `TBW102`.
    pub default_topic: &'a str,
    /// The number of queues for an auto-created topic.
    pub default_topic_queue_nums: i32,
    /// The destination queue ID.
    pub queue_id: i32,
    /// The system flags. See `message::SysFlag`.
    pub sys_flag: i32,
    /// The message's creation time, in milliseconds since the Unix epoch.
    pub born_timestamp: u64,
    /// The application-defined message flag.
    pub message_flag: i32,
    /// The encoded message properties.
    pub properties: &'a str,
    /// The number of failed deliveries of the message.
    pub reconsume_times: i32,
    /// Whether the body is a batch of messages.
    pub batch: bool,
    /// The name of the broker that the request is intended for.
    pub broker_name: &'a str,
    /// The message body, or an encoded batch.
    pub body: &'a [u8],
}

/// A request whose header can be encoded directly.
trait Request {
    /// Returns the request code, `opaque` and flag.
    fn numbers(&self) -> (RequestCode, i32, i32);

    /// Calls `field` with each extension field, in order.
    fn each_field(&self, field: impl FnMut(&[u8], Value<'_>));
}

enum Value<'a> {
    Text(&'a str),
    Integer(i64),
}

impl Request for SendRequest<'_> {
    fn numbers(&self) -> (RequestCode, i32, i32) {
        let code = match self.batch {
            true => RequestCode::SEND_BATCH_MESSAGE,
            false => RequestCode::SEND_MESSAGE_V2,
        };
        (code, self.opaque, if self.oneway { 2 } else { 0 })
    }

    fn each_field(&self, mut field: impl FnMut(&[u8], Value<'_>)) {
        field(b"a", Value::Text(self.group));
        field(b"b", Value::Text(self.topic));
        field(b"c", Value::Text(self.default_topic));
        field(b"d", Value::Integer(i64::from(self.default_topic_queue_nums)));
        field(b"e", Value::Integer(i64::from(self.queue_id)));
        field(b"f", Value::Integer(i64::from(self.sys_flag)));
        let born = i64::try_from(self.born_timestamp).unwrap_or(i64::MAX);
        field(b"g", Value::Integer(born));
        field(b"h", Value::Integer(i64::from(self.message_flag)));
        field(b"i", Value::Text(self.properties));
        field(b"j", Value::Integer(i64::from(self.reconsume_times)));
        field(b"k", Value::Text("false"));
        field(b"m", Value::Text(if self.batch { "true" } else { "false" }));
        field(b"n", Value::Text(self.broker_name));
    }
}

impl Request for EndTransaction<'_> {
    fn numbers(&self) -> (RequestCode, i32, i32) {
        (RequestCode::END_TRANSACTION, self.opaque, self.flag)
    }

    fn each_field(&self, mut field: impl FnMut(&[u8], Value<'_>)) {
        field(b"producerGroup", Value::Text(self.group));
        field(b"tranStateTableOffset", Value::Integer(self.queue_offset));
        field(b"commitLogOffset", Value::Integer(self.physical));
        field(b"commitOrRollback", Value::Integer(self.decision));
        field(b"fromTransactionCheck", Value::Text("false"));
        field(b"msgId", Value::Text(self.unique_key));
    }
}

/// Appends the frame of a send request.
pub fn encode_send_request(request: &SendRequest<'_>, to: &mut BytesMut) {
    encode(request, request.serialize_type, request.body, to);
}

/// Appends the frame of an `END_TRANSACTION` request that is not a response to a transaction check.
pub fn encode_end_transaction(
    request: &EndTransaction<'_>,
    serialize_type: SerializeType,
    to: &mut BytesMut,
) {
    encode(request, serialize_type, &[], to);
}

fn encode(request: &impl Request, serialize_type: SerializeType, body: &[u8], to: &mut BytesMut) {
    let start = to.len();
    to.put_bytes(0, PREFIX_SIZE);
    match serialize_type {
        SerializeType::Json => put_json(request, to),
        SerializeType::RocketMq => put_binary(request, to),
    }
    let header_len = to.len() - start - PREFIX_SIZE;
    prefix::put(&mut to[start..], serialize_type, header_len, body.len());
    to.put_slice(body);
}

fn put_json(request: &impl Request, to: &mut BytesMut) {
    let (code, opaque, flag) = request.numbers();
    to.put_slice(b"{\"code\":");
    put_integer(i64::from(code.0), to);
    to.put_slice(b",\"extFields\":{");
    let mut before: &[u8] = b"\"";
    request.each_field(|name, value| {
        to.put_slice(std::mem::replace(&mut before, b",\""));
        to.put_slice(name);
        to.put_slice(b"\":\"");
        match value {
            Value::Text(text) => put_escaped(text.as_bytes(), to),
            Value::Integer(value) => put_integer(value, to),
        }
        to.put_u8(b'"');
    });
    to.put_slice(b"},\"flag\":");
    put_integer(i64::from(flag), to);
    to.put_slice(b",\"language\":\"JAVA\",\"opaque\":");
    put_integer(i64::from(opaque), to);
    to.put_slice(b",\"version\":");
    put_integer(i64::from(VERSION), to);
    to.put_u8(b'}');
}

fn put_binary(request: &impl Request, to: &mut BytesMut) {
    let (code, opaque, flag) = request.numbers();
    to.put_i16(i16::try_from(code.0).expect("these codes have 16 bits"));
    to.put_u8(Language::JAVA.0);
    to.put_i16(i16::try_from(VERSION).expect("versions have 16 bits"));
    to.put_i32(opaque);
    to.put_i32(flag);
    to.put_i32(0);
    let length_at = to.len();
    to.put_i32(0);
    request.each_field(|name, value| {
        put_field(name, to, |to| match value {
            Value::Text(text) => to.put_slice(text.as_bytes()),
            Value::Integer(value) => put_integer(value, to),
        });
    });
    fill_length(length_at, to);
}
