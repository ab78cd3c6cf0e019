//! Decodes the send responses on one connection, using an earlier response as a template.

use crate::fast::pattern::{OPAQUE, Pattern, take_number};
use crate::fast::reply_view::send_reply_view;
use crate::frame::Frame;
use crate::response_code::ResponseCode;
use crate::serialize_type::SerializeType;
use crate::swar::string_stop;

const MESSAGE_ID: usize = 0;
const QUEUE_ID: usize = 1;
const QUEUE_OFFSET: usize = 2;

/// A per-connection decoder for successful send responses.
///
/// Consecutive responses usually differ only in the message's location and the `opaque`. Matching
/// against an earlier response then costs a tenth of [`send_reply_view`].
#[derive(Default)]
pub struct LastReply {
    pattern: Pattern,
    /// The response code of the template.
    code: i32,
}

impl LastReply {
    /// Decodes a response, with the same result as [`send_reply_view`].
    pub fn view(&mut self, frame: &Frame) -> Option<(i32, ResponseCode, u32, u64)> {
        if frame.serialize_type != SerializeType::Json {
            return send_reply_view(frame);
        }
        let [mut opaque, mut queue_id, mut queue_offset] = [0; 3];
        let read = self.pattern.read(&frame.header, |number, rest| {
            match number {
                OPAQUE => opaque = take_number(rest)?,
                QUEUE_ID => queue_id = take_number(rest)?,
                QUEUE_OFFSET => queue_offset = take_number(rest)?,
                _ => *rest = &rest[string_stop(rest).filter(|stop| rest[stop.at] == b'"')?.at..],
            }
            Some(())
        });
        if read.is_some() {
            let (opaque, queue_id) = (i32::try_from(opaque).ok()?, u32::try_from(queue_id).ok()?);
            return Some((opaque, ResponseCode(self.code), queue_id, queue_offset as u64));
        }
        let view = send_reply_view(frame)?;
        let is_learned = self.pattern.learn(&frame.header, |name| match name {
            b"msgId" => Some(MESSAGE_ID),
            b"queueId" => Some(QUEUE_ID),
            b"queueOffset" => Some(QUEUE_OFFSET),
            _ => None,
        });
        if is_learned {
            self.code = view.1.0;
        }
        Some(view)
    }
}
