//! Finds the next valid record after a corrupt range.

use std::io;

use message::record::{MAGIC_BLANK, MAGIC_V1, MAGIC_V2};

use super::read::{BadRecord, next_at};
use crate::layout::BLANK_HEAD_LEN;
use crate::segment_set::{Segment, SegmentSet};

/// The number of bytes scanned at a time.
const LOOK_LEN: u64 = 1 << 20;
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

fn first_valid_in(segment: &Segment, start: u64, end: u64) -> io::Result<Option<u64>> {
    let mut at = start;
    while at + BLANK_HEAD_LEN <= end {
        let to = end.min(at + LOOK_LEN);
        let bytes = segment.slice(at..to)?;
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
    [MAGIC_V1, MAGIC_V2, MAGIC_BLANK].iter().any(|magic| bytes == magic.to_be_bytes())
}

fn is_valid(segment: &Segment, offset: u64) -> io::Result<bool> {
    match next_at(segment, offset) {
        Ok(_) => Ok(true),
        Err(BadRecord::Disk(error)) => Err(error),
        Err(_) => Ok(false),
    }
}
