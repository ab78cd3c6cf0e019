//! Identifies a frame without fully decoding it.

use crate::codec::binary::Reader;
use crate::ext_fields::ExtFields;
use crate::fast::walk::{Peeked, binary_numbers, walk};
use crate::frame::Frame;
use crate::serialize_type::SerializeType;

/// Extracts a frame's code, `opaque` and flag without decoding its header. Returns `None` if the
/// header needs the ordinary path.
pub fn peek(frame: &Frame) -> Option<Peeked> {
    if frame.serialize_type == SerializeType::RocketMq {
        return binary_numbers(&mut Reader(&frame.header));
    }
    let mut fields = 0;
    walk(frame, |_, _| {
        fields += 1;
        (fields <= ExtFields::COUNT_MAX).then_some(())
    })
}
