//! The JSON header serialization (protocol.md §1.2).
//!
//! The encoder writes compact JSON in which every extension field is a string. The decoder also
//! accepts other value types, nulls and unknown members.

use std::borrow::Cow;
use std::fmt;

use bytes::{BufMut, BytesMut};
use serde::de::{Deserialize, Deserializer, Error, MapAccess, Visitor};

use crate::codec::json_scan::{self, Scan};
use crate::error::DecodeError;
use crate::ext_fields::ExtFields;
use crate::head::{Head, HeadRef};
use crate::language::Language;
use crate::lenient;
use crate::number::put_integer;
use crate::scalar::Scalar;
use crate::swar::{Stop, string_stop};

/// Decodes a JSON header. Invalid UTF-8 and lone surrogates are replaced with U+FFFD, as in Java.
pub(crate) fn decode(header: &[u8]) -> Result<Head, DecodeError> {
    if let Some(head) = decode_compact(header) {
        return Ok(head);
    }
    let text = lenient::text(header);
    match serde_json::from_str::<JsonHead>(&text) {
        Ok(head) => Ok(head.0),
        Err(error) => lenient::normalize(&text)
            .and_then(|normalized| serde_json::from_str::<JsonHead>(&normalized).ok())
            .map(|head| head.0)
            .ok_or(DecodeError::Json(error)),
    }
}

/// Decodes the compact JSON that clients usually send, without allocating per name and value.
/// Returns `None` if the header has escapes, nulls or unknown members, which need the
/// full parser.
fn decode_compact(header: &[u8]) -> Option<Head> {
    let all = std::str::from_utf8(header).ok()?;
    let text = |part: &[u8]| all.get(json_scan::range_of(part, header));
    let number =
        |scan: &mut Scan<'_>| i32::try_from(json_scan::integer(scan.scalar()?.bytes)?).ok();
    let (mut head, mut scan) = (empty_head(), Scan { rest: header });
    let mut has_fields = false;
    scan.members(|name, scan| {
        match name {
            b"code" => head.code = number(scan)?,
            b"version" => head.version = number(scan)?,
            b"opaque" => head.opaque = number(scan)?,
            b"flag" => head.flag = number(scan)?,
            b"language" => {
                let name = scan.scalar()?.plain()?;
                name.first().filter(|first| first.is_ascii_uppercase())?;
                head.language = Language::from_name(text(name)?);
            }
            b"remark" => {
                let remark = text(scan.scalar()?.plain()?)?;
                head.remark = (!remark.is_empty()).then(|| remark.to_owned());
            }
            b"extFields" if !has_fields => {
                has_fields = true;
                head.ext_fields = ExtFields::within(all);
                scan.members(|name, scan| {
                    let has_room = head.ext_fields.len() < ExtFields::COUNT_MAX;
                    // ASCII characters delimit both parts.
                    let name = json_scan::range_of(name, header);
                    let value = json_scan::range_of(scan.scalar()?.plain()?, header);
                    has_room.then(|| head.ext_fields.set_parts(name, value))
                })?;
            }
            b"serializeTypeCurrentRPC" => scan.scalar()?.plain().map(drop)?,
            _ => return None,
        }
        Some(())
    })?;
    scan.is_at_end().then_some(head)
}

/// Returns the values that apply to missing header members.
fn empty_head() -> Head {
    let (language, ext_fields) = (Language::JAVA, ExtFields::new());
    Head { code: 0, language, version: 0, opaque: 0, flag: 0, remark: None, ext_fields }
}

struct JsonHead(Head);

impl<'de> Deserialize<'de> for JsonHead {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Members;

        impl<'de> Visitor<'de> for Members {
            type Value = JsonHead;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a command header object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<JsonHead, A::Error> {
                let mut head = empty_head();
                while let Some(name) = map.next_key::<Cow<'de, str>>()? {
                    match &*name {
                        "code" => head.code = integer(&mut map)?,
                        "version" => head.version = integer(&mut map)?,
                        "opaque" => head.opaque = integer(&mut map)?,
                        "flag" => head.flag = integer(&mut map)?,
                        "language" => head.language = language(&map.next_value()?),
                        "remark" => {
                            let remark = map.next_value::<Scalar>()?.into_text();
                            head.remark = remark.filter(|text| !text.is_empty());
                        }
                        "extFields" => {
                            head.ext_fields = map
                                .next_value::<Option<Fields>>()?
                                .map_or_else(ExtFields::new, |f| f.0);
                        }
                        _ => {
                            map.next_value::<serde::de::IgnoredAny>()?;
                        }
                    }
                }
                Ok(JsonHead(head))
            }
        }

        deserializer.deserialize_map(Members)
    }
}

fn integer<'de, A: MapAccess<'de>>(map: &mut A) -> Result<i32, A::Error> {
    let scalar = map.next_value::<Scalar>()?;
    if matches!(scalar, Scalar::Null) {
        return Ok(0);
    }
    let whole = scalar.integer().and_then(|whole| i32::try_from(whole).ok());
    whole.ok_or_else(|| A::Error::custom("a numeric header member is not a 32-bit integer"))
}

/// Decodes a language from its name or, as some clients send it, from its ordinal.
fn language(scalar: &Scalar) -> Language {
    match scalar {
        Scalar::Text(name) if name.parse::<u8>().is_err() => Language::from_name(name),
        other => other
            .integer()
            .and_then(|ordinal| u8::try_from(ordinal).ok())
            .map_or(Language::OTHER, Language),
    }
}

struct Fields(ExtFields);

impl<'de> Deserialize<'de> for Fields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Members;

        impl<'de> Visitor<'de> for Members {
            type Value = Fields;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object of ext fields")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Fields, A::Error> {
                let mut fields = ExtFields::new();
                while let Some((name, value)) = map.next_entry::<String, Scalar>()? {
                    if fields.len() == ExtFields::COUNT_MAX {
                        return Err(A::Error::custom("too many ext fields"));
                    }
                    match value.into_text() {
                        Some(text) => fields.insert(name, text),
                        None => drop(fields.remove(&name)),
                    }
                }
                Ok(Fields(fields))
            }
        }

        deserializer.deserialize_map(Members)
    }
}

/// Appends a JSON header. `extFields` is always written, because some clients do not check it for
/// null.
pub(crate) fn encode(head: HeadRef<'_>, to: &mut BytesMut) {
    to.put_slice(b"{\"code\":");
    put_integer(i64::from(head.code), to);
    to.put_slice(b",\"extFields\":{");
    for (at, (name, value)) in head.ext_fields.iter().enumerate() {
        if at > 0 {
            to.put_u8(b',');
        }
        put_string(name, to);
        to.put_u8(b':');
        put_string(value, to);
    }
    to.put_slice(b"},\"flag\":");
    put_integer(i64::from(head.flag), to);
    to.put_slice(b",\"language\":\"");
    to.put_slice(head.language.name().as_bytes());
    to.put_slice(b"\",\"opaque\":");
    put_integer(i64::from(head.opaque), to);
    if let Some(remark) = head.remark {
        to.put_slice(b",\"remark\":");
        put_string(remark, to);
    }
    to.put_slice(b",\"version\":");
    put_integer(i64::from(head.version), to);
    to.put_u8(b'}');
}

/// Appends a quoted JSON string, escaping only control characters, quotes and backslashes.
pub(crate) fn put_string(text: &str, to: &mut BytesMut) {
    to.put_u8(b'"');
    put_escaped(text.as_bytes(), to);
    to.put_u8(b'"');
}

/// Appends the escaped contents of a JSON string, without the quotes.
pub(crate) fn put_escaped(bytes: &[u8], to: &mut BytesMut) {
    const HEX: &[u8; 16] = b"0123456789abcdef";
    let mut rest = bytes;
    while let Some(Stop { at, .. }) = string_stop(rest) {
        to.put_slice(&rest[..at]);
        match rest[at] {
            b'"' => to.put_slice(b"\\\""),
            b'\\' => to.put_slice(b"\\\\"),
            b'\n' => to.put_slice(b"\\n"),
            b'\r' => to.put_slice(b"\\r"),
            b'\t' => to.put_slice(b"\\t"),
            control => {
                to.put_slice(b"\\u00");
                to.put_u8(HEX[usize::from(control >> 4)]);
                to.put_u8(HEX[usize::from(control & 15)]);
            }
        }
        rest = &rest[at + 1..];
    }
    to.put_slice(rest);
}
