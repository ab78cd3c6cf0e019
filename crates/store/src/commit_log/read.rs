//! Reads and validates records at given offsets of the log.

use std::io;

use bytes::Bytes;
use message::record::{MAGIC_BLANK, RecordError, View};
use message::{PhysicalOffset, property};

use crate::layout::BLANK_HEAD_LEN;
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
    /// The body does not match its checksum.
    #[error("body checksum mismatch; the record is torn or corrupt")]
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
/// record's lengths, offset field and body checksum, as recovery requires.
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
    check(&View::parse(&record)?, offset)?;
    Ok(record)
}

/// Validates the offset field, body checksum and properties of a record parsed at `offset`.
pub(crate) fn check(view: &View<'_>, offset: u64) -> Result<(), BadRecord> {
    if view.physical_offset.0 != offset {
        return Err(BadRecord::Position(view.physical_offset));
    }
    if !view.crc_holds() {
        return Err(BadRecord::Crc);
    }
    // The checksum only covers the body, so torn properties are detected by their zero bytes. An
    // unwritten sector is zero because the tail is zeroed and fsynced before use, and appends
    // reject properties that contain a zero byte.
    if property::has_zero(view.properties) {
        return Err(BadRecord::TornProperties);
    }
    // A record without properties ends with its topic and two zero bytes.
    if view.properties.is_empty() && view.topic.contains('\0') {
        return Err(BadRecord::TornProperties);
    }
    Ok(())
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
            let is_valid = View::parse(&record).is_ok_and(|view| check(&view, 0).is_ok());
            assert_eq!(is_valid, record == whole, "{written} bytes were written");
        }
    }
}
