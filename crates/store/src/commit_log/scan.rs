//! Finds the next valid record after a corrupt or unreadable range.

use std::io;

use message::record::{MAGIC_BLANK, MAGIC_V1, MAGIC_V2};
use runtime::sync::yield_now;

use super::read::{BadRecord, next_at};
use crate::layout::{BLANK_HEAD_LEN, PAGE_LEN};
use crate::segment_set::{Segment, SegmentSet};

/// The number of bytes scanned at a time.
const LOOK_LEN: u64 = 1 << 20;
/// The maximum number of unreadable bytes in one range. More indicate a failed or disconnected
/// device, whose messages must not be skipped.
const UNREADABLE_LEN_MAX: u64 = 8 << 20;
/// The position of the magic number within a record.
const MAGIC_AT: u64 = 4;

/// Returns the first offset at or after `from` that has a valid record or blank marker. Returns
/// `limit`, an offset at which the log is known to continue, if there is none before it.
pub(crate) fn next_valid_offset(segments: &SegmentSet, from: u64, limit: u64) -> io::Result<u64> {
    for segment in segments.within(from..limit) {
        let (start, end) = (from.max(segment.base), limit.min(segment.end()));
        if let Some(valid) = first_valid_in(&segment, start, end)? {
            return Ok(valid);
        }
    }
    Ok(limit)
}

/// Like [`next_valid_offset`] within one segment, but also skips unreadable pages and the records
/// that overlap them.
///
/// # Errors
/// Returns the read error if more than [`UNREADABLE_LEN_MAX`] bytes are unreadable.
pub(crate) async fn next_readable_offset(
    segment: &Segment,
    from: u64,
    limit: u64,
) -> io::Result<u64> {
    let (mut at, mut unreadable_len) = (from, 0);
    while at + BLANK_HEAD_LEN <= limit {
        let page_end = segment.base + (at - segment.base + 1).next_multiple_of(PAGE_LEN);
        // Read into the next page, because a record header may span both.
        match segment.readable_prefix(at..limit.min(page_end + BLANK_HEAD_LEN - 1), 1) {
            Ok(bytes) => {
                let magics = bytes.windows(4).skip(MAGIC_AT as usize);
                let is_valid = |(offset, magic): &(u64, &[u8])| {
                    is_magic(magic) && next_at(segment, *offset).is_ok()
                };
                if let Some((offset, _)) = (at..).zip(magics).find(is_valid) {
                    return Ok(offset);
                }
            }
            Err(error) if unreadable_len >= UNREADABLE_LEN_MAX => return Err(error),
            Err(_) => unreadable_len += PAGE_LEN,
        }
        at = page_end;
        yield_now().await;
    }
    Ok(limit)
}

fn first_valid_in(segment: &Segment, start: u64, end: u64) -> io::Result<Option<u64>> {
    let mut at = start;
    while at + BLANK_HEAD_LEN <= end {
        let bytes = segment.readable_prefix(at..end.min(at + LOOK_LEN), BLANK_HEAD_LEN + 1)?;
        let to = at + bytes.len() as u64;
        for (index, magic) in bytes.windows(4).enumerate().skip(MAGIC_AT as usize) {
            let offset = at + index as u64 - MAGIC_AT;
            if is_magic(magic) && is_valid(segment, offset)? {
                return Ok(Some(offset));
            }
        }
        // Overlap the windows, because a record header may span two of them.
        at = if to == end { end } else { to - BLANK_HEAD_LEN };
    }
    Ok(None)
}

fn is_magic(bytes: &[u8]) -> bool {
    const V1: &[u8] = &MAGIC_V1.to_be_bytes();
    const V2: &[u8] = &MAGIC_V2.to_be_bytes();
    const BLANK: &[u8] = &MAGIC_BLANK.to_be_bytes();
    matches!(bytes, V1 | V2 | BLANK)
}

fn is_valid(segment: &Segment, offset: u64) -> io::Result<bool> {
    match next_at(segment, offset) {
        Ok(_) => Ok(true),
        Err(BadRecord::Disk(error)) => Err(error),
        Err(_) => Ok(false),
    }
}
