//! Zero-copy decoding of send responses.

use crate::codec::json_scan::integer;
use crate::fast::pull_commit::{number, once, text};
use crate::fast::walk::walk;
use crate::frame::Frame;
use crate::response_code::ResponseCode;

/// Decodes a response for a stored message into its `opaque`, code, queue ID and queue offset.
/// Returns `None` for any other frame, which needs the ordinary path.
pub fn send_reply_view(frame: &Frame) -> Option<(i32, ResponseCode, u32, u64)> {
    let (mut queue_id, mut queue_offset, mut fields) = (None, None, 0);
    let peeked = walk(frame, |name, value| {
        fields += 1;
        let slot = match name {
            _ if fields > FIELDS_MAX => return None,
            b"queueId" => &mut queue_id,
            b"queueOffset" => &mut queue_offset,
            _ => return Some(()),
        };
        let value = u64::try_from(integer(value.plain()?)?).ok()?;
        slot.replace(value).is_none().then_some(())
    })?;
    let code = ResponseCode(peeked.code);
    if peeked.flag & 1 == 0 || !code.is_stored() {
        return None;
    }
    Some((peeked.opaque, code, u32::try_from(queue_id?).ok()?, queue_offset?))
}

/// Decodes a successful response for a half message into its `opaque`, offset message ID and queue
/// offset.
pub fn half_reply_view(frame: &Frame) -> Option<(i32, &str, i64)> {
    let (mut message_id, mut queue_offset) = (None, None);
    let peeked = walk(frame, |name, value| match name {
        b"msgId" => once(&mut message_id, text(value)?),
        b"queueOffset" => once(&mut queue_offset, number(value)?),
        _ => Some(()),
    })?;
    let is_stored = peeked.flag & 1 != 0 && ResponseCode(peeked.code) == ResponseCode::SUCCESS;
    is_stored.then_some(())?;
    Some((peeked.opaque, message_id?, queue_offset?))
}

/// An upper bound on the number of fields in a send response.
const FIELDS_MAX: usize = 32;
