//! A single-pass scan over a JSON or binary header that visits each extension field.

use crate::codec::binary::Reader;
use crate::codec::json_scan::{Raw, Scan, integer};
use crate::frame::Frame;
use crate::serialize_type::SerializeType;

/// The header fields that are needed to dispatch a frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Peeked {
    /// A `RequestCode`, or a `ResponseCode` if bit 0 of `flag` is set.
    pub code: i32,
    /// The request ID, which matches a response to its request.
    pub opaque: i32,
    /// Flag bits: bit 0 marks a response, and bit 1 marks a one-way request.
    pub flag: i32,
}

/// Scans a header and calls `field` for each extension field. The callback can return `None` to
/// abort the scan.
pub(crate) fn walk<'a>(
    frame: &'a Frame,
    field: impl FnMut(&'a [u8], Raw<'a>) -> Option<()>,
) -> Option<Peeked> {
    walk_header(frame.serialize_type, &frame.header, field)
}

/// Like [`walk`], for a header that is not part of a [`Frame`].
pub(crate) fn walk_header<'a>(
    serialize_type: SerializeType,
    header: &'a [u8],
    field: impl FnMut(&'a [u8], Raw<'a>) -> Option<()>,
) -> Option<Peeked> {
    match serialize_type {
        SerializeType::Json => walk_json(header, field),
        SerializeType::RocketMq => walk_binary(header, field),
    }
}

/// Reads the fixed-size fields at the start of a binary header.
pub(crate) fn binary_numbers(reader: &mut Reader<'_>) -> Option<Peeked> {
    let code = i32::from(reader.i16("code").ok()?);
    reader.u8("language").ok()?;
    reader.i16("version").ok()?;
    let opaque = reader.i32("opaque").ok()?;
    let flag = reader.i32("flag").ok()?;
    Some(Peeked { code, opaque, flag })
}

fn walk_binary<'a>(
    header: &'a [u8],
    mut field: impl FnMut(&'a [u8], Raw<'a>) -> Option<()>,
) -> Option<Peeked> {
    let mut reader = Reader(header);
    let peeked = binary_numbers(&mut reader)?;
    reader.long("remark").ok()?;
    let mut entries = Reader(reader.long("fields").ok()?);
    while !entries.0.is_empty() {
        let name = entries.short("field name").ok()?;
        field(name, Raw::text(entries.long("field value").ok()?))?;
    }
    Some(peeked)
}

/// The relevant members of a JSON header. Each may appear at most once.
#[derive(Default)]
struct Members {
    code: Option<i32>,
    opaque: Option<i32>,
    flag: Option<i32>,
    version: Option<i32>,
    ext_fields: Option<()>,
}

fn set(slot: &mut Option<i32>, scan: &mut Scan<'_>) -> Option<()> {
    let raw = scan.scalar()?;
    let value = i32::try_from(integer(raw.bytes)?).ok().filter(|_| !raw.is_text())?;
    slot.replace(value).is_none().then_some(())
}

fn walk_json<'a>(
    header: &'a [u8],
    mut field: impl FnMut(&'a [u8], Raw<'a>) -> Option<()>,
) -> Option<Peeked> {
    let mut scan = Scan { rest: header };
    let mut seen = Members::default();
    scan.members(|name, scan| match name {
        b"code" => set(&mut seen.code, scan),
        b"opaque" => set(&mut seen.opaque, scan),
        b"flag" => set(&mut seen.flag, scan),
        b"version" => set(&mut seen.version, scan),
        b"extFields" => {
            seen.ext_fields.replace(()).is_none().then_some(())?;
            scan.members(|name, scan| field(name, scan.scalar()?))
        }
        // These values are not needed, but they must be valid scalars.
        b"language" | b"serializeTypeCurrentRPC" | b"remark" => scan.scalar().map(drop),
        _ => None,
    })?;
    if !scan.is_at_end() {
        return None;
    }
    Some(Peeked { code: seen.code?, opaque: seen.opaque?, flag: seen.flag? })
}
