//! Extracts the signed content of send requests, using an earlier request as a template.

use std::ops::Range;

use crate::codec::json_scan::range_of;
use crate::fast::fields::{BORN_TIMESTAMP, GROUP, PROPERTIES, QUEUE_ID, TOPIC, slot};
use crate::fast::last_send::{SIGNATURE, take_ascii, take_properties};
use crate::fast::pattern::{OPAQUE, Pattern, take_number};
use crate::fast::signed::{SignedView, append_value, signed_view, visit_signed_values};
use crate::serialize_type::SerializeType;

/// The signed fields that vary between consecutive sends.
const VARIABLE: [usize; 5] = [GROUP, TOPIC, QUEUE_ID, BORN_TIMESTAMP, PROPERTIES];

/// A scanner for the signed requests of one connection. A request that matches the template needs
/// neither a full scan nor sorting.
#[derive(Default)]
pub struct LastSigned {
    pattern: Pattern,
    /// The template's signed content, or `None` if the template is unusable.
    layout: Option<Layout>,
    /// A buffer for unescaped properties.
    scratch: Vec<u8>,
}

/// The parts of a signed request that are equal in all requests that match a template.
#[derive(Default)]
struct Layout {
    code: i32,
    /// The range of the access key in the template header.
    access_key: Range<usize>,
    /// The index of the topic in [`SignedView::topics`].
    topic_index: usize,
    /// The signed content without the variable values.
    constants: Vec<u8>,
    /// The position in `constants` and the slot number of each variable value, in signing order.
    variables: Vec<(usize, usize)>,
}

impl LastSigned {
    /// Scans a header, with the same result as [`signed_view`].
    pub fn view<'a>(
        &'a mut self,
        serialize_type: SerializeType,
        header: &'a [u8],
        content: &mut Vec<u8>,
    ) -> Option<SignedView<'a>> {
        if serialize_type != SerializeType::Json {
            return signed_view(serialize_type, header, content);
        }
        let Some((signature, topic)) = self.match_template(header, content) else {
            let view = signed_view(serialize_type, header, content)?;
            if self.pattern.learn(header, variable_slot) {
                self.layout = Layout::of(header);
            }
            return Some(view);
        };
        let layout = self.layout.as_ref()?;
        let mut topics = [&b""[..]; 2];
        topics[layout.topic_index] = topic;
        let access_key = &self.pattern.header()[layout.access_key.clone()];
        Some(SignedView { code: layout.code, access_key, signature, topics })
    }

    /// If `header` matches the template, fills `content` and returns the signature and the topic.
    fn match_template<'a>(
        &mut self,
        header: &'a [u8],
        content: &mut Vec<u8>,
    ) -> Option<(&'a [u8], &'a [u8])> {
        let Self { pattern, layout, scratch } = self;
        let layout = layout.as_ref()?;
        let (mut values, mut signature) = ([&b""[..]; PROPERTIES + 1], &b""[..]);
        let mut is_unescaped = false;
        pattern.read(header, |number, rest| {
            let start = *rest;
            match number {
                OPAQUE => drop(i32::try_from(take_number(rest)?).ok()?),
                SIGNATURE => signature = take_ascii(rest)?,
                GROUP | TOPIC => values[number] = take_ascii(rest)?,
                PROPERTIES => (values[number], is_unescaped) = take_properties(rest, scratch)?,
                _ => {
                    values[number] =
                        take_number(rest).map(|_| &start[..start.len() - rest.len()])?
                }
            }
            Some(())
        })?;
        content.clear();
        let mut from = 0;
        for &(to, number) in &layout.variables {
            content.extend_from_slice(&layout.constants[from..to]);
            let is_in_scratch = number == PROPERTIES && is_unescaped;
            content.extend_from_slice(if is_in_scratch { scratch } else { values[number] });
            from = to;
        }
        content.extend_from_slice(&layout.constants[from..]);
        Some((signature, values[TOPIC]))
    }
}

impl Layout {
    /// Returns the layout of `header`, or `None` if it has no access key or has both the short and
    /// the long name of a variable field.
    fn of(header: &[u8]) -> Option<Self> {
        let mut layout = Self::default();
        let view = visit_signed_values(SerializeType::Json, header, |name, value| {
            let Some(number) = variable_slot(name) else {
                return append_value(value, &mut layout.constants);
            };
            if number == TOPIC {
                layout.topic_index = usize::from(name == b"b");
            }
            let is_new = layout.variables.iter().all(|(_, known)| *known != number);
            is_new.then(|| layout.variables.push((layout.constants.len(), number)))
        })?;
        let access_key = Some(view.access_key).filter(|key| !key.is_empty())?;
        Some(Self { code: view.code, access_key: range_of(access_key, header), ..layout })
    }
}

/// Returns the slot number of a field whose value is not part of the template.
fn variable_slot(name: &[u8]) -> Option<usize> {
    match name {
        b"Signature" => Some(SIGNATURE),
        _ => slot(name).filter(|slot| VARIABLE.contains(slot)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(fields: &str, opaque: u64) -> Vec<u8> {
        format!(r#"{{"code":310,"extFields":{{{fields}}},"flag":0,"opaque":{opaque}}}"#).into()
    }

    fn send(number: u64) -> Vec<u8> {
        let fields = format!(
            r#""Signature":"s{number}","AccessKey":"k","i":"K\u0001{number}","b":"T{number}",
               "a":"g","d":"4","e":{number},"g":"{number}","m":"false""#
        );
        header(&fields, number)
    }

    /// Asserts that a scanner whose template is `first` treats `second` as [`signed_view`] does.
    /// Returns true if `second` matched the template.
    fn assert_agrees(first: &[u8], second: &[u8]) -> bool {
        let (mut scanner, mut found, mut expected) = (LastSigned::default(), vec![], vec![]);
        scanner.view(SerializeType::Json, first, &mut found);
        let is_match = scanner.match_template(second, &mut found).is_some();
        let view = signed_view(SerializeType::Json, second, &mut expected);
        let shown = String::from_utf8_lossy(second);
        assert_eq!(scanner.view(SerializeType::Json, second, &mut found), view, "{shown}");
        assert!(view.is_none() || found == expected, "{shown}");
        is_match
    }

    #[test]
    fn consecutive_sends_match_the_template() {
        assert!(assert_agrees(&send(7), &send(1234)));
        assert!(!assert_agrees(&send(7), &send(1 << 31)), "the request ID is out of range");
    }

    #[test]
    fn template_agrees_with_the_full_scan_after_any_single_edit() {
        let (first, second) = (send(7), send(1234));
        for at in 0..second.len() {
            for removed in 0..2 {
                for inserted in b"abi01\" \\,:}\x01\xff".chunks(1).chain([&b""[..]]) {
                    let edited = [&second[..at], inserted, &second[at + removed..]].concat();
                    assert_agrees(&first, &edited);
                    assert_agrees(&edited, &second);
                    assert_agrees(&edited, &edited);
                }
            }
        }
    }

    #[test]
    fn unusual_fields_are_always_signed() {
        for fields in [
            r#""opaque":N"#,
            r#""b":"N","topic":"T""#,
            r#""topic":"N""#,
            r#""e":"N","queueId":"3""#,
            r#""a":N,"i":N,"Signature":N"#,
        ] {
            let with = |n| header(&format!(r#""AccessKey":"k",{}"#, fields.replace('N', n)), 1);
            assert_agrees(&with("1"), &with("2"));
        }
    }
}
