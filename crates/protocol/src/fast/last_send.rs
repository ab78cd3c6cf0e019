//! Decodes send requests, using an earlier request as a template.

use std::ops::Range;

use crate::codec::json_scan::range_of;
use crate::fast::fields::{BORN_TIMESTAMP, GROUP, PROPERTIES, QUEUE_ID, TOPIC, slot};
use crate::fast::pattern::{OPAQUE, Pattern, take_number};
use crate::fast::send_view::{SendView, send_view};
use crate::fast::walk::walk;
use crate::frame::Frame;
use crate::serialize_type::SerializeType;
use crate::swar::string_stop;

/// The slot number of the ACL signature, which the decoder skips.
pub(super) const SIGNATURE: usize = OPAQUE - 1;

/// A decoder for send requests.
///
/// Consecutive sends usually differ only in their group, topic, queue, timestamp, properties and
/// `opaque`. Matching against an earlier request then costs a tenth of [`send_view`].
#[derive(Default)]
pub struct LastSend {
    pattern: Pattern,
    /// The template's constant fields, with the string fields left empty.
    rest: SendView<'static>,
    /// The range of the default topic in the template header.
    default_topic: Range<usize>,
    /// The range of the access key in the template header, or `None` if the key is unusual.
    access_key: Option<Range<usize>>,
    /// A buffer for unescaped properties.
    scratch: Vec<u8>,
}

/// The fields that vary between consecutive sends.
#[derive(Default)]
struct VariableFields<'a> {
    opaque: i64,
    queue_id: i64,
    born_timestamp: i64,
    group: &'a [u8],
    topic: &'a [u8],
    properties: &'a [u8],
    /// True if the properties contained escapes and were unescaped into the scratch buffer.
    is_unescaped: bool,
}

impl<'a> VariableFields<'a> {
    #[inline]
    fn take(&mut self, number: usize, rest: &mut &'a [u8], scratch: &mut Vec<u8>) -> Option<()> {
        match number {
            OPAQUE => self.opaque = take_number(rest)?,
            QUEUE_ID => self.queue_id = take_number(rest)?,
            BORN_TIMESTAMP => self.born_timestamp = take_number(rest)?,
            GROUP => self.group = take_ascii(rest)?,
            TOPIC => self.topic = take_ascii(rest)?,
            SIGNATURE => take_ascii(rest).map(drop)?,
            _ => (self.properties, self.is_unescaped) = take_properties(rest, scratch)?,
        }
        Some(())
    }
}

impl LastSend {
    /// Decodes a request, with the same result as [`send_view`].
    pub fn view<'a>(&'a mut self, frame: &'a Frame) -> Option<SendView<'a>> {
        self.decode(frame, false).map(|(view, _)| view)
    }

    /// Like [`LastSend::view`], but also returns the access key, which is empty in an unsigned
    /// request. It does not verify the signature.
    pub fn view_with_key<'a>(&'a mut self, frame: &'a Frame) -> Option<(SendView<'a>, &'a [u8])> {
        self.decode(frame, true)
    }

    #[inline]
    fn decode<'a>(
        &'a mut self,
        frame: &'a Frame,
        needs_key: bool,
    ) -> Option<(SendView<'a>, &'a [u8])> {
        let Self { pattern, rest, default_topic, access_key, scratch } = self;
        let is_json = frame.serialize_type == SerializeType::Json;
        let mut now = VariableFields::default();
        let take = |number, rest: &mut &'a [u8]| now.take(number, rest, scratch);
        if is_json && pattern.read(&frame.header, take).is_some() {
            let header = pattern.header();
            let key = if needs_key { &header[access_key.clone()?] } else { &[] };
            let view = SendView {
                opaque: i32::try_from(now.opaque).ok()?,
                group: now.group,
                topic: now.topic,
                default_topic: &header[default_topic.clone()],
                queue_id: i32::try_from(now.queue_id).ok()?,
                born_timestamp: now.born_timestamp as u64,
                properties: if now.is_unescaped { scratch } else { now.properties },
                ..*rest
            };
            return Some((view, key));
        }
        let view = send_view(frame, scratch)?;
        if is_json {
            let changes = [GROUP, TOPIC, QUEUE_ID, BORN_TIMESTAMP, PROPERTIES];
            let number = |name: &[u8]| match name {
                b"Signature" => Some(SIGNATURE),
                _ => slot(name).filter(|slot| changes.contains(slot)),
            };
            if pattern.learn(&frame.header, number) {
                *rest = view.without_strings();
                *default_topic = range_of(view.default_topic, &frame.header);
                *access_key = find_access_key(frame);
            }
        }
        Some((view, if needs_key { &frame.header[find_access_key(frame)?] } else { &[] }))
    }
}

/// Returns the range of the access key in the header, which is empty if there is no key. Returns
/// `None` if the field is repeated or has escapes.
fn find_access_key(frame: &Frame) -> Option<Range<usize>> {
    let mut found = None;
    walk(frame, |name, value| match name {
        b"AccessKey" => {
            found.replace(range_of(value.plain()?, &frame.header)).is_none().then_some(())
        }
        _ => Some(()),
    })?;
    Some(found.unwrap_or_default())
}

/// Consumes a string of ASCII characters without escapes, up to its closing quote.
#[inline]
pub(super) fn take_ascii<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let end = string_stop(rest).filter(|stop| stop.is_ascii && rest[stop.at] == b'"')?;
    rest.split_off(..end.at)
}

/// Consumes the properties string up to its closing quote. If it has escapes, it is unescaped into
/// `scratch` and the returned flag is true. Only the escapes of the two separators are supported.
#[inline]
pub(super) fn take_properties<'a>(
    rest: &mut &'a [u8],
    scratch: &mut Vec<u8>,
) -> Option<(&'a [u8], bool)> {
    let text = *rest;
    let (mut plain, mut is_ascii) = (text, true);
    scratch.clear();
    loop {
        let stop = string_stop(plain)?;
        is_ascii &= stop.is_ascii;
        let (before, after) = plain.split_at(stop.at);
        match after {
            [b'"', ..] => {
                *rest = after;
                let is_unescaped = !scratch.is_empty();
                let whole = &text[..text.len() - after.len()];
                if is_unescaped {
                    scratch.extend_from_slice(before);
                }
                let is_valid = is_ascii || std::str::from_utf8(whole).is_ok();
                return is_valid.then_some((whole, is_unescaped));
            }
            [b'\\', b'u', b'0', b'0', b'0', digit @ (b'1' | b'2'), after @ ..] => {
                scratch.extend_from_slice(before);
                scratch.push(digit - b'0');
                plain = after;
            }
            _ => return None,
        }
    }
}
