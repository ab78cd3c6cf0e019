//! CommitLog recovery: finds the end of the log, truncates everything after it, and makes the rest
//! durable.

use std::io;
use std::ops::Range;

use message::record::{RecordError, View};
use runtime::Disk;

use crate::clock_steps::ClockSteps;
use crate::commit_log::{
    ALLOCATED_MIN, BadRecord, Found, Opened, SUSPECT_LEN, UnsyncedTail, Walk, next_at,
};
use crate::config::StoreConfig;
use crate::error::OpenError;
use crate::layout::{join, segment_name};
use crate::quarantine::Quarantine;
use crate::removal::{self, Removal};
use crate::segment_set::{Segment, SegmentSet};

/// What recovery knows about the durability of the log.
pub(super) struct Durability {
    /// The checkpoint records that the log is durable below this offset.
    pub(super) durable_to: u64,
    /// The log is known to extend at least to this offset. An invalid record before it is
    /// corruption, and one after it is a torn tail.
    pub(super) known_end: u64,
    /// Whether the previous process ended without a graceful shutdown.
    pub(super) unclean: bool,
}

/// The end of the log as found by the recovery scan.
pub(super) struct End {
    /// The end offset of the last record.
    pub(super) offset: u64,
    /// The reason why no record follows.
    cause: String,
    /// Whether nothing was ever written at `offset`, which is how an intact log ends.
    is_plain: bool,
}

/// Opens the log's segments without reading them.
pub(super) async fn open(disk: &Disk, directory: &str) -> Result<SegmentSet, OpenError> {
    let failed = |error| OpenError::disk(directory, error);
    disk.create_dir(directory).await.map_err(failed)?;
    SegmentSet::open(disk, directory.into()).await.map_err(failed)
}

/// Returns the offset up to which the log is known to extend, for a store without a hotfire
/// checkpoint. After a graceful shutdown, that is the start of the last non-empty segment. After an
/// unclean one it is one segment earlier, assuming that the page cache never contains more than a
/// segment of unflushed data.
///
/// # Errors
/// Returns an error if the start of a segment cannot be read. Such a segment must not be
/// treated as empty.
pub(super) fn known_end_without_checkpoint(
    segments: &SegmentSet,
    unclean: bool,
) -> Result<u64, OpenError> {
    let mut slack = usize::from(unclean);
    for segment in segments.all().iter().rev() {
        match next_at(segment, segment.base) {
            Ok(Found::Record(_)) if slack == 0 => return Ok(segment.base),
            Ok(Found::Record(_)) => slack -= 1,
            Err(BadRecord::Disk(error)) => return Err(unread(segments, segment.base, error)),
            Ok(Found::SegmentEnd) | Err(_) => {}
        }
    }
    Ok(0)
}

/// Creates the error for a failed log read, naming the file, byte position and log offset. A read
/// error must never be treated as the end of the log.
fn unread(segments: &SegmentSet, offset: u64, source: io::Error) -> OpenError {
    let base = segments.find(offset).map_or(offset, |segment| segment.base);
    let path = join(segments.directory(), &segment_name(base));
    let what = format!("{path} at byte {} (offset {offset} of the CommitLog)", offset - base);
    OpenError::Disk { what, source }
}

/// Finds the end of the log by scanning `range`, which must start on a record boundary. The log
/// ends at the end of `range` or earlier. Calls `seen` for every record and quarantines corrupt
/// ranges.
pub(super) fn find_end(
    segments: &SegmentSet,
    durability: &Durability,
    quarantine: &Quarantine,
    range: Range<u64>,
    seen: impl FnMut(&View<'_>),
) -> Result<End, OpenError> {
    check_chain(segments, durability, quarantine)?;
    let last = segments.last().map_or(0, |segment| segment.end());
    if last < durability.durable_to {
        let cause = "the newest segments are missing".to_owned();
        return Err(OpenError::corrupt(last, durability.durable_to, cause));
    }
    let (from, limit) = (range.start, range.end);
    let mut end = walk(segments, durability, quarantine, range, seen)?;
    // The scan passes the truncation offset if a quarantined range contains that offset.
    if end.offset > limit && quarantine.end_of(limit).is_some() {
        end.offset = limit;
    }
    if end.offset > limit {
        let cause = "the truncation offset is not a record boundary".to_owned();
        return Err(OpenError::corrupt(limit, durability.durable_to, cause));
    }
    if end.offset < durability.durable_to {
        return Err(OpenError::corrupt(end.offset, durability.durable_to, end.cause));
    }
    let first = segments.first().map_or(0, |segment| segment.base);
    quarantine.keep_within(first..end.offset);
    let read = end.offset.saturating_sub(from);
    if end.is_plain {
        tracing::info!(end = end.offset, read, "the CommitLog has no torn tail");
    } else {
        let (end, cause) = (end.offset, &end.cause);
        tracing::warn!(end, read, cause, "the last record is torn; truncating it");
    }
    Ok(end)
}

/// Durably truncates the log at `end`. The records before `end` are made durable now or, if there
/// are more than `settle_len_max` bytes, later by the flush task.
pub(super) async fn truncate_and_sync(
    disk: &Disk,
    config: &StoreConfig,
    segments: SegmentSet,
    (durability, end): (&Durability, &End),
    quarantine: Quarantine,
    reason: Removal<'_>,
) -> Result<Opened, OpenError> {
    let directory = segments.directory().to_owned();
    let failed = |error| OpenError::disk(&directory, error);
    runtime::always!(end.offset >= durability.durable_to, "recovery truncated checkpointed data");
    let from = durability.durable_to.min(end.offset);
    let tail = match segments.find(end.offset) {
        Some(tail) => {
            removal::remove_after(disk, &segments, end.offset, reason).await.map_err(failed)?;
            make_room(&tail, end.offset).await.map_err(failed)?;
            clear(&tail, end.offset, durability).await.map_err(failed)?;
            tail
        }
        // A new segment is guaranteed to be zero-filled. Checking all of it would take seconds.
        None => {
            let len = (config.segment_size, ALLOCATED_MIN);
            let created = segments.create_durably(disk, end.offset, len).await;
            created.map_err(|error| failed(error.into()))?
        }
    };
    let unsynced_tail = UnsyncedTail { from, to: end.offset, in_doubt: durability.unclean };
    let mut opened = Opened {
        segments,
        segment: tail,
        end: end.offset,
        flushed: end.offset,
        shown: end.offset,
        unsynced_tail: None,
        quarantine,
        clock_steps: ClockSteps::default(),
    };
    if end.offset - unsynced_tail.from > config.settle_len_max {
        opened.flushed = unsynced_tail.from;
        opened.unsynced_tail = Some(unsynced_tail);
    } else {
        unsynced_tail.make_durable(&opened.segments).await.map_err(failed)?;
    }
    Ok(opened)
}

/// Allocates blocks after the end of the log.
async fn make_room(tail: &Segment, end: u64) -> io::Result<()> {
    match tail.file.allocate(end + ALLOCATED_MIN - tail.base).await {
        // Open the store anyway. Messages can be read, and appends are rejected until there is
        // space.
        Err(error) if error.kind() == io::ErrorKind::StorageFull => {
            tracing::warn!(%error, "failed to allocate space for the CommitLog");
            Ok(())
        }
        made => made,
    }
}

/// Durably zeroes everything after `end` before the first append, so that stale bytes can never be
/// mistaken for a record.
async fn clear(tail: &Segment, end: u64, durability: &Durability) -> io::Result<()> {
    if !durability.unclean && end == durability.durable_to {
        // After a graceful shutdown, nothing was written beyond the checkpoint.
        return Ok(());
    }
    let in_doubt = if durability.unclean { end + SUSPECT_LEN } else { end };
    let written_to = (tail.base + tail.file.data_end()?).max(end).min(tail.end());
    tail.file.allocate(written_to - tail.base).await?;
    removal::zero_after_recovery(tail, end..written_to, in_doubt).await
}

/// Checks that the segments are contiguous. They are created and removed durably, one at a time, so
/// a crash cannot leave a gap. A gap in the durable part of the log is a lost file and is
/// quarantined. Any other gap or overlap is an error, and nothing is changed.
fn check_chain(
    segments: &SegmentSet,
    durability: &Durability,
    quarantine: &Quarantine,
) -> Result<(), OpenError> {
    for pair in segments.all().windows(2) {
        let (end, next) = (pair[0].end(), pair[1].base);
        if end == next || quarantine.end_of(end).is_some_and(|to| to >= next) {
            continue;
        }
        if end > next || next > durability.known_end {
            let directory = segments.directory();
            let cause =
                format!("{directory} has no segment {end:020}; the next one starts at {next}");
            return Err(OpenError::corrupt(end, durability.durable_to, cause));
        }
        quarantine.add(end, next, "the segment is missing");
    }
    Ok(())
}

/// The log before its truncation.
pub(super) struct LogFiles {
    pub(super) segments: SegmentSet,
    pub(super) durability: Durability,
    pub(super) quarantine: Quarantine,
}

/// Scans the records in `range`. A failed read is an error, not the end of the log.
pub(super) fn walk(
    segments: &SegmentSet,
    durability: &Durability,
    quarantine: &Quarantine,
    range: Range<u64>,
    mut seen: impl FnMut(&View<'_>),
) -> Result<End, OpenError> {
    let mut walk = Walk::new(segments, quarantine, range);
    loop {
        let next = walk.next();
        let offset = walk.at;
        match next {
            Ok(Some(record)) => View::parse(&record).iter().for_each(&mut seen),
            Ok(None) => {
                return Ok(End { offset, cause: "no segment follows".into(), is_plain: true });
            }
            Err(BadRecord::Disk(error)) => return Err(unread(segments, offset, error)),
            Err(bad) if offset < durability.known_end => walk
                .pass(&bad, durability.known_end)
                .map_err(|error| unread(segments, offset + 1, error))?,
            Err(bad) => {
                let is_plain = matches!(bad, BadRecord::Record(RecordError::Magic(0)));
                return Ok(End { offset, cause: bad.to_string(), is_plain });
            }
        }
    }
}
