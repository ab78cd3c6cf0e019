//! Encodes successful send responses directly into a buffer.

use bytes::{BufMut, BytesMut};

use crate::codec::json::put_escaped;
use crate::language::Language;
use crate::number::put_integer;
use crate::prefix::{self, PREFIX_SIZE};
use crate::response_code::ResponseCode;
use crate::serialize_type::SerializeType;
use crate::version::VERSION;

/// A response that acknowledges a stored message. Error responses use the ordinary path, because
/// they carry a remark.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SendReply<'a> {
    /// The request's `opaque`.
    pub opaque: i32,
    /// The request's header serialization.
    pub serialize_type: SerializeType,
    /// The response code, which must satisfy [`ResponseCode::is_stored`].
    pub code: ResponseCode,
    /// The offset message ID, or a comma-separated list of IDs for a batch.
    pub message_id: &'a str,
    /// The ID of the queue in which the message is stored.
    pub queue_id: u32,
    /// The message's queue offset. For a batch, this is the offset of the first message.
    pub queue_offset: u64,
    /// The broker's region, which defaults to `DefaultRegion`.
    pub region: &'a str,
    /// Whether clients may record message traces.
    pub trace_on: bool,
}

/// Appends the frame of a send response.
pub fn encode_send_reply(reply: &SendReply<'_>, to: &mut BytesMut) {
    encode(reply, Extra::None, to);
}

/// Appends the response for a half message. `transaction_id` is the message's unique key, which the
/// client returns to the application.
pub fn encode_half_reply(reply: &SendReply<'_>, transaction_id: &str, to: &mut BytesMut) {
    encode(reply, Extra::TransactionId(transaction_id), to);
}

/// Appends the response for a delayed message. The client can cancel the message with
/// `recall_handle`.
pub fn encode_delayed_reply(reply: &SendReply<'_>, recall_handle: &str, to: &mut BytesMut) {
    encode(reply, Extra::RecallHandle(recall_handle), to);
}

/// An optional additional field in a send response.
#[derive(Clone, Copy)]
enum Extra<'a> {
    None,
    TransactionId(&'a str),
    RecallHandle(&'a str),
}

fn encode(reply: &SendReply<'_>, extra: Extra<'_>, to: &mut BytesMut) {
    let start = to.len();
    to.put_bytes(0, PREFIX_SIZE);
    match reply.serialize_type {
        SerializeType::Json => put_json(reply, extra, to),
        SerializeType::RocketMq => put_binary(reply, extra, to),
    }
    let header_len = to.len() - start - PREFIX_SIZE;
    prefix::put(&mut to[start..], reply.serialize_type, header_len, 0);
}

fn put_json(reply: &SendReply<'_>, extra: Extra<'_>, to: &mut BytesMut) {
    to.put_slice(b"{\"code\":");
    put_integer(i64::from(reply.code.0), to);
    to.put_slice(b",\"extFields\":{\"msgId\":\"");
    put_escaped(reply.message_id.as_bytes(), to);
    to.put_slice(b"\",\"queueId\":\"");
    put_integer(i64::from(reply.queue_id), to);
    to.put_slice(b"\",\"queueOffset\":\"");
    put_integer(reply.offset(), to);
    if let Extra::TransactionId(id) = extra {
        to.put_slice(b"\",\"transactionId\":\"");
        put_escaped(id.as_bytes(), to);
    }
    to.put_slice(b"\",\"MSG_REGION\":\"");
    put_escaped(reply.region.as_bytes(), to);
    to.put_slice(b"\",\"TRACE_ON\":\"");
    to.put_slice(trace(reply));
    if let Extra::RecallHandle(handle) = extra {
        to.put_slice(b"\",\"recallHandle\":\"");
        put_escaped(handle.as_bytes(), to);
    }
    to.put_slice(b"\"},\"flag\":1,\"language\":\"JAVA\",\"opaque\":");
    put_integer(i64::from(reply.opaque), to);
    to.put_slice(b",\"version\":");
    put_integer(i64::from(VERSION), to);
    to.put_u8(b'}');
}

fn put_binary(reply: &SendReply<'_>, extra: Extra<'_>, to: &mut BytesMut) {
    to.put_i16(i16::try_from(reply.code.0).unwrap_or(i16::MAX));
    to.put_u8(Language::JAVA.0);
    to.put_i16(i16::try_from(VERSION).expect("versions have 16 bits"));
    to.put_i32(reply.opaque);
    to.put_i32(1);
    to.put_i32(0);
    let length_at = to.len();
    to.put_i32(0);
    put_field(b"msgId", to, |to| to.put_slice(reply.message_id.as_bytes()));
    put_field(b"queueId", to, |to| put_integer(i64::from(reply.queue_id), to));
    put_field(b"queueOffset", to, |to| put_integer(reply.offset(), to));
    if let Extra::TransactionId(id) = extra {
        put_field(b"transactionId", to, |to| to.put_slice(id.as_bytes()));
    }
    put_field(b"MSG_REGION", to, |to| to.put_slice(reply.region.as_bytes()));
    put_field(b"TRACE_ON", to, |to| to.put_slice(trace(reply)));
    if let Extra::RecallHandle(handle) = extra {
        put_field(b"recallHandle", to, |to| to.put_slice(handle.as_bytes()));
    }
    fill_length(length_at, to);
}

impl SendReply<'_> {
    /// Returns the queue offset as the signed integer that headers use.
    pub(crate) fn offset(&self) -> i64 {
        i64::try_from(self.queue_offset).expect("a queue has less than 2^63 messages")
    }
}

fn trace(reply: &SendReply<'_>) -> &'static [u8] {
    if reply.trace_on { b"true" } else { b"false" }
}

/// Appends one extension field of a binary header.
pub(crate) fn put_field(name: &[u8], to: &mut BytesMut, value: impl FnOnce(&mut BytesMut)) {
    to.put_i16(i16::try_from(name.len()).expect("field names are short"));
    to.put_slice(name);
    let length_at = to.len();
    to.put_i32(0);
    value(to);
    fill_length(length_at, to);
}

/// Fills in the 32-bit length prefix at `at` with the number of bytes written after it.
pub(crate) fn fill_length(at: usize, to: &mut BytesMut) {
    let length = u32::try_from(to.len() - at - 4).expect("a header is far below 4 GiB");
    to[at..at + 4].copy_from_slice(&length.to_be_bytes());
}
