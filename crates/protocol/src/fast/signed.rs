//! Reads and adds the signature fields of an encoded request without decoding its header.

use std::ops::Range;

use bytes::BytesMut;

use crate::codec::json_scan::Raw;
use crate::fast::send_view::unescape;
use crate::fast::walk::walk_header;
use crate::prefix::{self, PREFIX_SIZE};
use crate::serialize_type::SerializeType;

/// The maximum number of fields. A signed send has up to 16.
const FIELDS_MAX: usize = 20;

/// The fields of a header that its authorization depends on. Missing fields are empty.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SignedView<'a> {
    /// The request code.
    pub code: i32,
    /// The value of `AccessKey`.
    pub access_key: &'a [u8],
    /// The value of `Signature`.
    pub signature: &'a [u8],
    /// The values of `topic` and of its short name, `b`.
    pub topics: [&'a [u8]; 2],
}

/// Scans `header`, and replaces `content` with the text that a signature covers: the values of all
/// fields except `Signature`, sorted by name. Returns `None` if the header needs the ordinary path.
pub fn signed_view<'a>(
    serialize_type: SerializeType,
    header: &'a [u8],
    content: &mut Vec<u8>,
) -> Option<SignedView<'a>> {
    content.clear();
    visit_signed_values(serialize_type, header, |_, value| append_value(value, content))
}

/// Like [`signed_view`], but calls `visit` with each name and value that a signature covers, sorted
/// by name.
pub(super) fn visit_signed_values<'a>(
    serialize_type: SerializeType,
    header: &'a [u8],
    mut visit: impl FnMut(&'a [u8], Raw<'a>) -> Option<()>,
) -> Option<SignedView<'a>> {
    let mut view = SignedView::default();
    let (mut fields, mut count) = ([(0, &b""[..], Raw::text(&[])); FIELDS_MAX], 0);
    view.code = walk_header(serialize_type, header, |name, value| {
        match name {
            b"AccessKey" => view.access_key = value.plain()?,
            b"Signature" => view.signature = value.plain()?,
            // Only the full check can ignore the white lists.
            other if other == crate::access::DELEGATED.as_bytes() => return None,
            b"topic" => view.topics[0] = value.plain()?,
            b"b" => view.topics[1] = value.plain()?,
            // Whether a signature covers this field depends on the client's version.
            b"_UNIQUE_KEY_QUERY" => return None,
            _ => {}
        }
        *fields.get_mut(count)? = (sort_key(name)?, name, value);
        count += 1;
        Some(())
    })?
    .code;
    let fields = &mut fields[..count];
    fields.sort_unstable_by_key(|(key, ..)| *key);
    if fields.windows(2).any(|pair| pair[0].0 == pair[1].0) {
        return None;
    }
    let mut signed = fields.iter().filter(|(_, name, _)| *name != b"Signature");
    signed.try_for_each(|(_, name, value)| visit(name, *value))?;
    Some(view)
}

/// Appends the unescaped `value` to `content`. Returns `None` if the value needs the ordinary path.
pub(super) fn append_value(value: Raw<'_>, content: &mut Vec<u8>) -> Option<()> {
    match value.has_escapes() {
        true => unescape(value.utf8()?, content)?,
        false => content.extend_from_slice(value.utf8()?),
    }
    Some(())
}

/// Returns a number that orders names by their first 16 bytes, or `None` if the name is not printable
/// ASCII. Names with the same number count as a repeated field.
fn sort_key(name: &[u8]) -> Option<u128> {
    let mut first = [0; 16];
    first.iter_mut().zip(name).for_each(|(to, byte)| *to = *byte);
    name.iter().all(u8::is_ascii_graphic).then(|| u128::from_be_bytes(first))
}

/// Inserts fields into the frame that fills `buffer` from `start`. `members` are JSON members that
/// each end with a comma. Returns the range of the header and the position of the insertion.
///
/// Returns `None` without a change unless the frame has a JSON header from this crate's encoders
/// with at least one field.
pub fn insert_fields(
    buffer: &mut BytesMut,
    start: usize,
    members: &[u8],
) -> Option<(Range<usize>, usize)> {
    const OPENING: &[u8] = b"\"extFields\":{\"";
    let ([.., kind, high, middle, low], rest) =
        buffer.get(start..)?.split_first_chunk::<PREFIX_SIZE>()?;
    let header_len = usize::from(*high) << 16 | usize::from(*middle) << 8 | usize::from(*low);
    let header = rest.get(..header_len).filter(|_| *kind == SerializeType::Json.to_byte())?;
    let opening = header.windows(OPENING.len()).position(|it| it == OPENING)?;
    let (body_len, from, end) = (rest.len() - header_len, start + PREFIX_SIZE, buffer.len());
    let (at, header_len) = (from + opening + OPENING.len() - 1, header_len + members.len());
    if header_len >= prefix::HEADER_SIZE_END {
        return None;
    }
    buffer.extend_from_slice(members);
    buffer.copy_within(at..end, at + members.len());
    buffer[at..at + members.len()].copy_from_slice(members);
    prefix::put(&mut buffer[start..], SerializeType::Json, header_len, body_len);
    Some((from..from + header_len, at))
}
