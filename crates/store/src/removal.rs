//! The only code that removes segments or tails of the CommitLog. A project check rejects other
//! callers of the underlying file operations.
//!
//! *Invariant:* records are destroyed only for a [`Removal`] that proves that they are no longer
//! needed. In any other case, they move to a [set-aside directory](crate::set_aside).

use std::io;
use std::ops::Range;

use runtime::sync::yield_now;
use runtime::{Disk, EntryKind};

use crate::error::if_exists;
use crate::layout::{Layout, PAGE_LEN, join, segment_name};
use crate::segment_set::{FileError, Segment, SegmentSet};
use crate::set_aside::{SET_ASIDE_NOTE, SetAside, SetAsideReason};

/// The number of bytes that are copied or zeroed between yields.
const STEP_LEN: u64 = 1 << 20;

/// The reason for removing a part of the log.
#[derive(Clone, Copy)]
pub(crate) enum Removal<'a> {
    /// The leader has released the records, or they have expired on an unreplicated store.
    Released,
    /// A full disk forces retention.
    Forced,
    /// The tail is torn, or was never committed and is saved under `cut/`.
    Uncommitted,
    /// The segments contain no record.
    Empty,
    /// Any other reason. The records are set aside in the store with this layout.
    Doubtful(SetAside, &'a Layout),
}

impl Removal<'_> {
    fn is_saved_under_cut(self) -> bool {
        matches!(self, Self::Doubtful(note, _) if note.reason == SetAsideReason::CommittedTail)
    }

    /// Returns the directory that receives the segments, or `None` if they may be deleted.
    async fn destination(self, disk: &Disk) -> io::Result<Option<String>> {
        let Self::Doubtful(note, layout) = self else { return Ok(None) };
        tracing::error!(
            directory = note.directory(layout),
            from = note.from,
            "setting records aside, because {}; recover them within seven days with `hotfire store \
             resend DIRECTORY`",
            note.reason
        );
        note.create(disk, layout).await.map(Some)
    }
}

/// Removes the segments that end at or before `below`, oldest first, but never the last segment.
/// Each removal is durable before the next.
///
/// A segment leaves the set before its file is unlinked, so a reader never finds a listed segment
/// missing. Existing slices stay valid.
///
/// # Errors
/// Stops at the first failure, so that the log has no gap. A segment that could not be unlinked
/// stays in the set.
pub(crate) async fn remove_front(
    disk: &Disk,
    segments: &SegmentSet,
    below: u64,
    reason: Removal<'_>,
) -> Result<(), FileError> {
    let destination = reason.destination(disk).await.map_err(FileError::Change)?;
    while let Some(first) = segments.take_front(below) {
        if let Err(error) = unlink(disk, segments, first.base, destination.as_deref()).await {
            segments.insert(first);
            return Err(FileError::Change(error));
        }
        sync_directories(disk, segments, destination.as_deref()).await.map_err(FileError::Sync)?;
    }
    Ok(())
}

/// Removes the segments that start before `end`, oldest first, even if no segment remains. The log
/// must not be open.
pub(crate) async fn remove_before(
    disk: &Disk,
    segments: &SegmentSet,
    end: u64,
    reason: Removal<'_>,
) -> io::Result<()> {
    let destination = reason.destination(disk).await?;
    while let Some(first) = segments.first().filter(|first| first.base < end) {
        unlink(disk, segments, first.base, destination.as_deref()).await?;
        sync_directories(disk, segments, destination.as_deref()).await?;
        segments.forget(first.base);
    }
    Ok(())
}

/// Removes the segments after `offset` newest first, so that a crash leaves no gap. The segment that
/// contains `offset` stays, and the caller must then [zero its tail](zero_after_recovery).
pub(crate) async fn remove_after(
    disk: &Disk,
    segments: &SegmentSet,
    offset: u64,
    reason: Removal<'_>,
) -> io::Result<()> {
    let destination = reason.destination(disk).await?;
    if let Some((directory, shared)) = destination.as_deref().zip(segments.find(offset)) {
        match copy(disk, &shared, directory).await {
            Err(error)
                if error.kind() == io::ErrorKind::StorageFull && reason.is_saved_under_cut() =>
            {
                tracing::error!(%error, "failed to set the first segment aside; its tail is only under cut/");
            }
            copied => copied?,
        }
    }
    while let Some(last) = segments.last().filter(|last| last.base > offset) {
        unlink(disk, segments, last.base, destination.as_deref()).await?;
        sync_directories(disk, segments, destination.as_deref()).await?;
        segments.forget(last.base);
        runtime::sometimes!("store: a segment was removed from the end of the log");
    }
    Ok(())
}

/// Durably zeroes the `range` that [`remove_after`] has left in the last segment. Bytes after
/// `in_doubt` are written only if they are not zero yet.
pub(crate) async fn zero_after_recovery(
    tail: &Segment,
    range: Range<u64>,
    in_doubt: u64,
) -> io::Result<()> {
    let Range { start: end, end: written_to } = range;
    if tail.zero(end..written_to, in_doubt)? {
        runtime::sometimes!("store: the log tail was zeroed but not yet fsynced");
        tail.sync(end..tail.end()).await?;
        tail.verify_zeroed(end..written_to).await?;
    }
    Ok(())
}

/// Durably zeroes an [uncommitted](Removal::Uncommitted) `range` of an open log, so that recovery
/// cannot mistake its bytes for records.
pub(crate) async fn zero_uncommitted(segment: &Segment, range: Range<u64>) -> io::Result<()> {
    for from in range.clone().step_by(STEP_LEN as usize) {
        segment.zero(from..range.end.min(from + STEP_LEN), range.end)?;
        yield_now().await;
    }
    segment.sync(range.clone()).await?;
    segment.verify_zeroed(range).await
}

/// Deletes the contents of a set-aside directory, except for its note.
pub(crate) async fn empty_set_aside(disk: &Disk, directory: &str) -> io::Result<()> {
    let mut entries = disk.walk(directory).await?;
    entries.retain(|entry| entry.name != SET_ASIDE_NOTE);
    entries.sort_by_key(|entry| entry.name.len());
    for entry in entries.iter().rev() {
        let path = join(directory, &entry.name);
        if entry.kind == EntryKind::Directory {
            disk.remove_dir(&path).await?;
        } else {
            disk.remove_file(&path).await?;
        }
    }
    Ok(())
}

/// Deletes a set-aside directory. The note goes last, so that an interrupted deletion is repeated.
pub(crate) async fn delete_set_aside(disk: &Disk, directory: &str) -> io::Result<()> {
    empty_set_aside(disk, directory).await?;
    disk.remove_file(&join(directory, SET_ASIDE_NOTE)).await?;
    disk.remove_dir(directory).await
}

async fn unlink(
    disk: &Disk,
    segments: &SegmentSet,
    base: u64,
    destination: Option<&str>,
) -> io::Result<()> {
    let name = segment_name(base);
    let path = join(segments.directory(), &name);
    match destination {
        Some(directory) => disk.rename(&path, &join(directory, &name)).await,
        None => disk.remove_file(&path).await,
    }
}

async fn sync_directories(
    disk: &Disk,
    segments: &SegmentSet,
    destination: Option<&str>,
) -> io::Result<()> {
    if let Some(directory) = destination {
        disk.sync_dir(directory).await?;
    }
    disk.sync_dir(segments.directory()).await
}

/// Durably copies a segment into `directory`. An existing copy is kept, because the original may
/// have been zeroed since.
async fn copy(disk: &Disk, segment: &Segment, directory: &str) -> io::Result<()> {
    let name = segment_name(segment.base);
    if disk.list(directory).await?.iter().all(|entry| entry.name != name) {
        let path = join(directory, &name);
        let temporary = format!("{path}.tmp");
        if_exists(disk.remove_file(&temporary).await)?;
        if let Err(error) = write_copy(disk, segment, &temporary).await {
            // The partial copy would otherwise keep a full disk full.
            let _ = disk.remove_file(&temporary).await;
            return Err(error);
        }
        disk.rename(&temporary, &path).await?;
    }
    disk.sync_dir(directory).await
}

async fn write_copy(disk: &Disk, segment: &Segment, path: &str) -> io::Result<()> {
    let file = disk.create_sparse(path, segment.file.len()).await?;
    let copy = Segment { base: segment.base, file };
    let end = segment.end().min(segment.base + segment.file.data_end()?);
    let mut from = segment.base;
    while from < end {
        let bytes = segment.readable_prefix(from..end.min(from + STEP_LEN), 0)?;
        if let Some(last) = bytes.iter().rposition(|byte| *byte != 0) {
            copy.write(from, &[&bytes[..=last]])?;
        }
        // An unreadable page becomes a hole, which the copy's readers report as corruption.
        from += if bytes.is_empty() { PAGE_LEN } else { bytes.len() as u64 };
        yield_now().await;
    }
    copy.sync(copy.base..copy.end()).await
}
