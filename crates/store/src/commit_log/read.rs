//! Reads and validates records at given offsets of the log.

use std::io;

use bytes::Bytes;
use message::record::{
    CHECKSUM_LEN, Checksum, MAGIC_BLANK, MAGIC_V1, MAGIC_V2, PHYSICAL_OFFSET_AT, RecordError, View,
};
use message::{PhysicalOffset, property};

use crate::layout::{BLANK_HEAD_LEN, PAGE_LEN};
use crate::segment_set::Segment;

/// The valid contents at an offset of the log.
pub(crate) enum Found {
    /// A complete record whose offset field matches its location.
    Record(Bytes),
    /// The end of the segment. The log continues in the next segment.
    SegmentEnd,
}

/// The reason why there is no valid record at an offset.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BadRecord {
    /// The bytes do not parse as a record.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The record's offset field does not match its location, so it is left over from an older log.
    #[error("the record is stale: its offset field is {0}")]
    Position(PhysicalOffset),
    /// The body or the rest of the record does not match its checksum.
    #[error("checksum mismatch; the record is torn or corrupt")]
    Crc,
    /// Part of the topic or the properties was never written.
    #[error("the topic or the properties contain zero bytes; the record is torn")]
    TornProperties,
    /// The blank marker does not extend to the end of the segment.
    #[error("a blank marker of {len} bytes does not end at the segment's end")]
    Blank {
        /// The length stored in the blank marker.
        len: u32,
    },
    /// The read failed.
    #[error(transparent)]
    Disk(#[from] io::Error),
}

/// Reads the record or end-of-segment marker at log offset `offset` in `segment`. Validates the
/// record's lengths, offset field and checksums, as recovery requires.
pub(crate) fn next_at(segment: &Segment, offset: u64) -> Result<Found, BadRecord> {
    if segment.end() - offset < BLANK_HEAD_LEN {
        return Ok(Found::SegmentEnd);
    }
    let head = segment.slice(offset..offset + BLANK_HEAD_LEN)?;
    let (len, magic) = head.split_at(4);
    if magic == MAGIC_BLANK.to_be_bytes() {
        let len = u32::from_be_bytes([len[0], len[1], len[2], len[3]]);
        let fills = u64::from(len) == segment.end() - offset;
        return if fills { Ok(Found::SegmentEnd) } else { Err(BadRecord::Blank { len }) };
    }
    valid_record_at(segment, offset).map(Found::Record)
}

/// Reads and fully validates the record at `offset`.
pub(crate) fn valid_record_at(segment: &Segment, offset: u64) -> Result<Bytes, BadRecord> {
    let record = unchecked_record_at(segment, offset)?;
    check_stored(segment, &View::parse(&record)?, &record, offset)?;
    Ok(record)
}

/// Like [`check`] for a record in `segment`, but also detects a misdirected write that has replaced
/// the record checksum, which would otherwise pass for a record of an older version.
pub(crate) fn check_stored(
    segment: &Segment,
    view: &View<'_>,
    record: &[u8],
    offset: u64,
) -> Result<(), BadRecord> {
    check_position_and_body(view, offset)?;
    check_stored_fields(segment, view, record, offset)
}

/// Like [`check_stored`], but does not validate the body.
pub(crate) fn check_stored_fields(
    segment: &Segment,
    view: &View<'_>,
    record: &[u8],
    offset: u64,
) -> Result<(), BadRecord> {
    check_position(view, offset)?;
    match check_fields(view, record)? {
        Checksum::Absent if ends_in_foreign_page(segment, view) => Err(BadRecord::Crc),
        _ => Ok(()),
    }
}

/// Returns true if a page starts between the record's body and the place of its checksum, and the
/// next header shows that this page belongs elsewhere. An unwritten or torn header and a single
/// flipped bit do not show that.
fn ends_in_foreign_page(segment: &Segment, view: &View<'_>) -> bool {
    let start = view.physical_offset.0;
    let (body_end, next) =
        (start + (view.body_at + view.body.len()) as u64, start + u64::from(view.store_size));
    let page = segment.base + (body_end - segment.base).next_multiple_of(PAGE_LEN);
    let head_end = next + PHYSICAL_OFFSET_AT as u64 + 8;
    if page >= next.min(body_end + (view.topic.len() + CHECKSUM_LEN) as u64)
        || head_end > segment.end().min(page + PAGE_LEN)
    {
        return false;
    }
    let Ok(head) = segment.slice(next..head_end) else { return false };
    let wrong_bits = |at: usize, expected: &[u8]| -> u32 {
        let written = head[at..].iter().zip(expected).filter(|(byte, _)| **byte != 0);
        written.map(|(byte, expected)| (byte ^ expected).count_ones()).sum()
    };
    let [v1, v2, blank] =
        [MAGIC_V1, MAGIC_V2, MAGIC_BLANK].map(|magic| wrong_bits(4, &magic.to_be_bytes()));
    blank.min(v1.min(v2) + wrong_bits(PHYSICAL_OFFSET_AT, &next.to_be_bytes())) > 1
}

/// Validates the offset field, checksums and properties of `view`, which was parsed from `record`
/// at `offset`. Returns whether the record has a record checksum.
pub(crate) fn check(view: &View<'_>, record: &[u8], offset: u64) -> Result<Checksum, BadRecord> {
    check_position_and_body(view, offset)?;
    check_fields(view, record)
}

fn check_position(view: &View<'_>, offset: u64) -> Result<(), BadRecord> {
    if view.physical_offset.0 != offset {
        return Err(BadRecord::Position(view.physical_offset));
    }
    Ok(())
}

fn check_position_and_body(view: &View<'_>, offset: u64) -> Result<(), BadRecord> {
    check_position(view, offset)?;
    if view.crc_holds() { Ok(()) } else { Err(BadRecord::Crc) }
}

fn check_fields(view: &View<'_>, record: &[u8]) -> Result<Checksum, BadRecord> {
    match view.checksum(record) {
        Checksum::Valid => return Ok(Checksum::Valid),
        Checksum::Absent => {}
        _ => return Err(BadRecord::Crc),
    }
    // Without a record checksum, torn properties are detected by their zero bytes. An unwritten
    // sector is zero because the tail is zeroed and fsynced before use, and appends reject
    // properties that contain a zero byte.
    if property::has_zero(view.properties) {
        return Err(BadRecord::TornProperties);
    }
    // A record without properties ends with its topic and two zero bytes.
    if view.properties.is_empty() && view.topic.contains('\0') {
        return Err(BadRecord::TornProperties);
    }
    Ok(Checksum::Absent)
}

/// Reads the record at `offset` and validates its lengths and offset field, but not its body.
pub(crate) fn record_at(segment: &Segment, offset: u64) -> Result<Bytes, BadRecord> {
    let record = unchecked_record_at(segment, offset)?;
    let view = View::parse(&record)?;
    if view.physical_offset.0 != offset {
        return Err(BadRecord::Position(view.physical_offset));
    }
    Ok(record)
}

/// Reads as many bytes as the size field at `offset` specifies.
fn unchecked_record_at(segment: &Segment, offset: u64) -> Result<Bytes, BadRecord> {
    let left = segment.end() - offset;
    let head = segment.slice(offset..offset + left.min(BLANK_HEAD_LEN))?;
    let needed = match View::parse(&head) {
        Err(RecordError::Short { needed, .. }) => needed as u64,
        Err(other) => return Err(other.into()),
        Ok(whole) => u64::from(whole.store_size),
    };
    if needed > left {
        return Err(RecordError::Short { needed: needed as usize, have: left as usize }.into());
    }
    Ok(segment.slice(offset..offset + needed)?)
}

#[cfg(test)]
mod tests {
    use message::record::{Fields, body_crc};
    use message::{QueueOffset, SysFlag, topic};

    use super::*;

    #[test]
    fn record_without_properties_is_torn_if_its_topic_is_incomplete() {
        let host = "10.0.0.1:1".parse().unwrap();
        let fields = Fields {
            queue_id: 0,
            flag: 0,
            queue_offset: QueueOffset(0),
            physical_offset: PhysicalOffset(0),
            sys_flag: SysFlag(0),
            born_timestamp: 1,
            born_host: host,
            store_timestamp: 1,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: PhysicalOffset(0),
            body_crc: body_crc(b"{}"),
            body: b"{}",
            topic: topic::STATE,
            properties: &[],
        };
        let whole = fields.encode();
        for written in 0..=whole.len() {
            let mut record = whole.clone();
            record[written..].fill(0);
            let is_valid = View::parse(&record).is_ok_and(|view| check(&view, &record, 0).is_ok());
            assert_eq!(is_valid, record == whole, "{written} bytes were written");
        }
    }
}
