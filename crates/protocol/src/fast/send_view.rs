//! Zero-copy decoding of send requests.

use crate::codec::json_scan::Raw;
use crate::fast::fields::{self, Fields};
use crate::fast::peek::code_hint;
use crate::fast::walk::walk;
use crate::frame::Frame;
use crate::request_code::RequestCode;
use crate::swar::string_stop;

/// A `SEND_MESSAGE`, `SEND_MESSAGE_V2` or `SEND_BATCH_MESSAGE` request, borrowed from its frame.
/// The fields correspond to those of `header::SendMessageRequestHeader`, and all byte strings are
/// valid UTF-8.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct SendView<'a> {
    /// The request code: 10, 310 or 320.
    pub code: i32,
    /// The request ID, which the response repeats.
    pub opaque: i32,
    /// The command flag: 0, or 2 for a one-way request.
    pub flag: i32,
    /// The producer group name.
    pub group: &'a [u8],
    /// The destination topic.
    pub topic: &'a [u8],
    /// The template for an auto-created topic.
    pub default_topic: &'a [u8],
    /// The requested number of queues for an auto-created topic.
    pub default_topic_queue_nums: i32,
    /// The destination queue ID. If it is negative, the broker chooses a queue.
    pub queue_id: i32,
    /// The system flags. See `message::SysFlag`.
    pub sys_flag: i32,
    /// The message's creation time, in milliseconds since the Unix epoch.
    pub born_timestamp: u64,
    /// The application-defined message flag.
    pub message_flag: i32,
    /// The encoded message properties, with JSON escapes removed.
    pub properties: &'a [u8],
    /// The number of failed deliveries of the message.
    pub reconsume_times: i32,
    /// Whether the producer runs in RocketMQ's unit mode.
    pub unit_mode: bool,
    /// For a retry topic, the failure count at which the message becomes a dead letter.
    pub max_reconsume_times: Option<i32>,
    /// Whether the body is a batch, according to the header field or request code 320.
    pub batch: bool,
}

impl SendView<'_> {
    /// Returns a copy with empty string fields, which no longer borrows from the frame.
    pub(crate) fn without_strings(&self) -> SendView<'static> {
        let Self { code, opaque, flag, default_topic_queue_nums, queue_id, sys_flag, .. } = *self;
        let Self { born_timestamp, message_flag, reconsume_times, unit_mode, .. } = *self;
        let Self { max_reconsume_times, batch, .. } = *self;
        SendView {
            code,
            opaque,
            flag,
            default_topic_queue_nums,
            queue_id,
            sys_flag,
            born_timestamp,
            message_flag,
            reconsume_times,
            unit_mode,
            max_reconsume_times,
            batch,
            ..SendView::default()
        }
    }
}

/// Decodes a send request in place. Returns `None` for other requests and for sends that need the
/// ordinary path.
///
/// ACL signature fields are ignored. `scratch` stores the properties if they must be unescaped.
pub fn send_view<'a>(frame: &'a Frame, scratch: &'a mut Vec<u8>) -> Option<SendView<'a>> {
    if code_hint(frame).is_some_and(|code| has_short_names(code).is_none()) {
        return None;
    }
    let mut fields = Fields::new();
    let peeked = walk(frame, |name, value| fields.put(name, value))?;
    let short = has_short_names(RequestCode(peeked.code))?;
    if !matches!(peeked.flag, 0 | 2) || !fields.are_complete(short) {
        return None;
    }
    let [group, topic, default_topic] = fields.texts();
    let batch = RequestCode(peeked.code) == RequestCode::SEND_BATCH_MESSAGE;
    Some(SendView {
        code: peeked.code,
        opaque: peeked.opaque,
        flag: peeked.flag,
        group,
        topic,
        default_topic,
        default_topic_queue_nums: fields.small(fields::DEFAULT_TOPIC_QUEUE_NUMS)?,
        queue_id: fields.small(fields::QUEUE_ID)?,
        sys_flag: fields.small(fields::SYS_FLAG)?,
        born_timestamp: u64::try_from(fields.number(fields::BORN_TIMESTAMP)).ok()?,
        message_flag: fields.small(fields::FLAG)?,
        properties: properties(fields.properties(), scratch)?,
        reconsume_times: fields.small(fields::RECONSUME_TIMES)?,
        unit_mode: fields.is_true(fields::UNIT_MODE),
        max_reconsume_times: fields.optional(fields::MAX_RECONSUME_TIMES)?,
        batch: batch | fields.is_true(fields::BATCH),
    })
}

/// Returns whether a send's fields have one-letter names, or `None` if `code` is not a send.
fn has_short_names(code: RequestCode) -> Option<bool> {
    match code {
        RequestCode::SEND_MESSAGE => Some(false),
        RequestCode::SEND_MESSAGE_V2 | RequestCode::SEND_BATCH_MESSAGE => Some(true),
        _ => None,
    }
}

fn properties<'a>(raw: Raw<'a>, scratch: &'a mut Vec<u8>) -> Option<&'a [u8]> {
    let text = raw.utf8()?;
    if !raw.has_escapes() {
        return Some(text);
    }
    scratch.clear();
    unescape(text, scratch)?;
    Some(scratch)
}

/// Appends `text` to `scratch`, and unescapes the property separators `\u0001` and `\u0002`. Returns
/// `None` for any other escape.
pub(super) fn unescape(text: &[u8], scratch: &mut Vec<u8>) -> Option<()> {
    scratch.reserve(text.len());
    let mut rest = text;
    while let Some(stop) = string_stop(rest) {
        let (plain, escape) = rest.split_at(stop.at);
        let [b'\\', b'u', b'0', b'0', b'0', digit @ (b'1' | b'2'), after @ ..] = escape else {
            return None;
        };
        scratch.extend_from_slice(plain);
        scratch.push(digit - b'0');
        rest = after;
    }
    scratch.extend_from_slice(rest);
    Some(())
}
