//! The eight-byte frame prefix: total length, serialization type and header length.

use crate::serialize_type::SerializeType;

/// The size of the prefix, in bytes.
pub(crate) const PREFIX_SIZE: usize = 8;

/// The exclusive upper bound of the 24-bit header length.
pub(crate) const HEADER_SIZE_END: usize = 1 << 24;

/// Writes the prefix into the first eight bytes of `frame`.
#[expect(
    clippy::cast_possible_truncation,
    reason = "header_len has 24 bits, and bodies are far smaller than 4 GiB"
)]
pub(crate) fn put(frame: &mut [u8], kind: SerializeType, header_len: usize, body_len: usize) {
    let total = (4 + header_len + body_len) as u32;
    let second = u32::from(kind.to_byte()) << 24 | header_len as u32;
    frame[..4].copy_from_slice(&total.to_be_bytes());
    frame[4..PREFIX_SIZE].copy_from_slice(&second.to_be_bytes());
}
