//! Distinguishes a torn record at the end of the log from a corrupt one, which may have been
//! acknowledged together with the records after it.
//!
//! The log tail is zeroed before use, and a device writes whole sectors. A torn record therefore has
//! a sector that contains only zeros from the start of the record on.

use std::io;
use std::ops::Range;

use message::record::{RecordError, View};
use runtime::Disk;

use crate::commit_log::{Found, next_at, next_valid_offset};
use crate::error::OpenError;
use crate::layout::{BLANK_HEAD_LEN, Layout};
use crate::quarantine::{Defect, Quarantine};
use crate::segment_set::SegmentSet;

const SECTOR_LEN: u64 = 512;

/// Durably creates the `lost-tail` file if the log is about to be truncated at a corrupt record.
pub(super) async fn note_if_corrupt(
    disk: &Disk,
    layout: &Layout,
    segments: &SegmentSet,
    end: u64,
) -> Result<(), OpenError> {
    // An unreadable record is not known to be torn.
    if is_torn(segments, end).unwrap_or(false) {
        return Ok(());
    }
    note_lost_tail(disk, layout, end).await
}

/// Releases the ranges in `tail` that were corrupt before their commit, so that the log ends there.
/// Otherwise this member could win an election with records that no replica can read.
pub(super) async fn release_uncommitted(
    disk: &Disk,
    layout: &Layout,
    quarantine: &Quarantine,
    tail: Range<u64>,
) -> Result<(), OpenError> {
    for range in quarantine.all() {
        if tail.contains(&range.from) && range.defect() == Defect::Uncommitted {
            // A quorum with a valid copy may have committed the range since.
            note_lost_tail(disk, layout, range.from).await?;
            quarantine.release(range.from..range.to);
        }
    }
    Ok(())
}

/// Durably creates the `lost-tail` file.
pub(super) async fn note_lost_tail(
    disk: &Disk,
    layout: &Layout,
    end: u64,
) -> Result<(), OpenError> {
    tracing::error!(
        end,
        "the end of the CommitLog is corrupt or lost; this member must catch up with a leader \
         before it votes. Check the disk"
    );
    let path = layout.lost_tail();
    disk.replace(&path, &[]).await.map_err(|error| OpenError::disk(&path, error))
}

/// Returns true if the log may have continued beyond `end`: the record there is corrupt instead of
/// torn, or the next segment starts with a valid record.
pub(super) fn is_doubtful_end(segments: &SegmentSet, end: u64) -> bool {
    let next = segments.find(end).and_then(|tail| segments.find(tail.end()));
    next.is_some_and(|next| matches!(next_at(&next, next.base), Ok(Found::Record(_))))
        || !is_torn(segments, end).unwrap_or(false)
}

/// Returns true if an incomplete write, or no write, explains why no valid record starts at `offset`.
fn is_torn(segments: &SegmentSet, offset: u64) -> io::Result<bool> {
    let Some(segment) = segments.find(offset) else { return Ok(true) };
    let head_end = segment.end().min(offset + BLANK_HEAD_LEN);
    let end = match View::parse(&segment.slice(offset..head_end)?) {
        // A corrupt length can extend beyond the next record.
        Err(RecordError::Short { needed, .. }) => {
            let limit = segment.allocated_to().min(offset + needed as u64);
            next_valid_offset(segments, offset + 1, limit)?
        }
        _ => head_end,
    };
    let mut at = offset;
    while at < end {
        let next = segment.base + (at - segment.base + 1).next_multiple_of(SECTOR_LEN);
        if segment.slice(at..next.min(segment.end()))?.iter().all(|byte| *byte == 0) {
            return Ok(true);
        }
        at = next;
    }
    Ok(false)
}
