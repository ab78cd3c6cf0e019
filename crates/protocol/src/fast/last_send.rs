//! The sends of one connection, each read with the help of the one before.

use std::ops::Range;

use crate::codec::json_scan::place_of;
use crate::fast::fields::{BORN_TIMESTAMP, PROPERTIES, QUEUE_ID, TOPIC, slot};
use crate::fast::pattern::{OPAQUE, Pattern, take_number};
use crate::fast::send_view::{SendView, send_view};
use crate::frame::Frame;
use crate::serialize_type::SerializeType;
use crate::swar::string_stop;

/// What is known of the last send of a connection. Most often the next one differs from it in its topic,
/// queue, time, properties and opaque, and costs a tenth of [`send_view`].
#[derive(Default)]
pub struct LastSend {
    pattern: Pattern,
    /// What does not change, without its texts.
    rest: SendView<'static>,
    /// Where these stand in the header that was learned.
    group: Range<usize>,
    default_topic: Range<usize>,
    /// Where a header's escapes are undone.
    scratch: Vec<u8>,
}

/// What changes from one send to the next.
#[derive(Default)]
struct Changing<'a> {
    opaque: i64,
    queue_id: i64,
    born_timestamp: i64,
    topic: &'a [u8],
    properties: &'a [u8],
    /// The properties had escapes, and stand in the scratch buffer.
    is_unescaped: bool,
}

impl<'a> Changing<'a> {
    #[inline]
    fn take(&mut self, number: usize, rest: &mut &'a [u8], scratch: &mut Vec<u8>) -> Option<()> {
        match number {
            OPAQUE => self.opaque = take_number(rest)?,
            QUEUE_ID => self.queue_id = take_number(rest)?,
            BORN_TIMESTAMP => self.born_timestamp = take_number(rest)?,
            TOPIC => {
                let end =
                    string_stop(rest).filter(|stop| stop.is_ascii && rest[stop.at] == b'"')?;
                (self.topic, *rest) = rest.split_at(end.at);
            }
            _ => (self.properties, self.is_unescaped) = take_properties(rest, scratch)?,
        }
        Some(())
    }
}

impl LastSend {
    /// As [`send_view`].
    pub fn view<'a>(&'a mut self, frame: &'a Frame) -> Option<SendView<'a>> {
        let Self { pattern, rest, group, default_topic, scratch } = self;
        let is_json = frame.serialize_type == SerializeType::Json;
        let mut now = Changing::default();
        let take = |number, rest: &mut &'a [u8]| now.take(number, rest, scratch);
        if is_json && pattern.read(&frame.header, take).is_some() {
            let header = pattern.header();
            return Some(SendView {
                opaque: i32::try_from(now.opaque).ok()?,
                group: &header[group.clone()],
                topic: now.topic,
                default_topic: &header[default_topic.clone()],
                queue_id: i32::try_from(now.queue_id).ok()?,
                born_timestamp: now.born_timestamp as u64,
                properties: if now.is_unescaped { scratch } else { now.properties },
                ..*rest
            });
        }
        let view = send_view(frame, scratch)?;
        if is_json {
            let changes = [TOPIC, QUEUE_ID, BORN_TIMESTAMP, PROPERTIES];
            if pattern.learn(frame, |name| slot(name).filter(|slot| changes.contains(slot))) {
                *rest = view.without_texts();
                *group = place_of(view.group, &frame.header);
                *default_topic = place_of(view.default_topic, &frame.header);
            }
        }
        Some(view)
    }
}

/// Takes the properties up to their closing quote: as they stand, or into `scratch` when they have escapes,
/// of which only the separators are known here.
#[inline]
fn take_properties<'a>(rest: &mut &'a [u8], scratch: &mut Vec<u8>) -> Option<(&'a [u8], bool)> {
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
                let is_sound = is_ascii || std::str::from_utf8(whole).is_ok();
                return is_sound.then_some((whole, is_unescaped));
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
