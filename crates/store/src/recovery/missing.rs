//! Refuses to open a store whose CommitLog is unexpectedly missing.
//!
//! The CommitLog's disk may be unmounted, or its path misconfigured. Recovering the apparently
//! empty log would truncate all queues and the index and reset every consumer offset to 0. Once the
//! disk was mounted again, every group would consume all messages again.

use runtime::{Disk, EntryKind};

use super::queues::is_queue_path;
use crate::checkpoint::{Checkpoint, Times};
use crate::commit_log::{BadRecord, Found, next_at};
use crate::consume_queue::Queues;
use crate::error::{OpenError, if_exists};
use crate::layout::{Layout, segment_base};
use crate::segment_set::SegmentSet;

/// Fails if the store has no CommitLog segment but other files show that it had messages. Changes
/// nothing. `begins_log` is true if a pending plan discards the log.
///
/// # Errors
/// Returns [`OpenError::LogMissing`] in that case, or an I/O error.
pub(crate) async fn refuse_missing_log(
    disk: &Disk,
    layout: &Layout,
    begins_log: bool,
) -> Result<(), OpenError> {
    if has_segment(disk, &layout.commit_log()).await? {
        return Ok(());
    }
    let mut left = Vec::new();
    let (path, checkpoint, times, _) = read_checkpoint(disk, layout).await?;
    if checkpoint.is_some_and(|page| page.committed_to > 0) || times.physic > 0 {
        left.push(path);
    }
    // The depth is that of the files below the directory.
    let is_index_name = |name: &str| crate::index::parse_name(name).is_some();
    let queues = (layout.queues(), 3, is_queue_path as fn(&str) -> bool);
    for (directory, depth, is_own) in [queues, (layout.index(), 1, is_index_name)] {
        let found = disk.walk_tolerant(&directory, is_own).await;
        let mut found = found.map_err(|error| OpenError::disk(&directory, error))?;
        found.retain(|entry| is_own(&entry.name) && entry.name.split('/').count() == depth);
        if found.iter().any(|entry| entry.kind == EntryKind::File && entry.len > 0) {
            left.push(directory);
        }
    }
    // An interrupted plan has removed the files above before its segments, but not the offsets.
    if left.is_empty() && begins_log {
        return Ok(());
    }
    let offsets = layout.consumer_offsets();
    // The table's keys have the form `topic@group`, and a new broker writes a table without keys.
    if read(disk, &offsets).await?.is_some_and(|table| table.contains(&b'@')) {
        left.push(offsets);
    }
    if left.is_empty() { Ok(()) } else { Err(missing(disk, layout, left).await) }
}

/// Fails if the log has no records although RocketMQ's checkpoint reports durable messages and the
/// queues have files. The log then does not belong to those queues. With a hotfire checkpoint, its
/// durable offset reveals the same problem.
pub(super) async fn refuse_empty_log(
    disk: &Disk,
    layout: &Layout,
    (segments, queues, times): (&SegmentSet, &Queues, &Times),
) -> Result<(), OpenError> {
    let has_files = || queues.all().iter().any(|queue| !queue.spans().is_empty());
    if times.physic == 0 || !has_files() {
        return Ok(());
    }
    for segment in segments.all() {
        match next_at(&segment, segment.base) {
            Ok(Found::Record(_)) | Err(BadRecord::Disk(_)) => return Ok(()),
            Ok(Found::SegmentEnd) | Err(_) => {}
        }
    }
    let left = vec![layout.checkpoint(), layout.queues()];
    Err(missing(disk, layout, left).await)
}

/// Reads the checkpoint from its configured path, or else from the default path, which RocketMQ 4.9
/// always uses. Returns the path, hotfire's section if it is valid, RocketMQ's timestamps, and the
/// file's contents.
pub(super) async fn read_checkpoint(
    disk: &Disk,
    layout: &Layout,
) -> Result<(String, Option<Checkpoint>, Times, bytes::Bytes), OpenError> {
    for path in [layout.checkpoint(), layout.default_checkpoint()] {
        if let Some(page) = read(disk, &path).await? {
            return Ok((path, Checkpoint::decode(&page), Times::decode(&page), page));
        }
    }
    Ok((layout.checkpoint(), None, Times::default(), bytes::Bytes::new()))
}

/// Reads a small file. Returns `None` if it does not exist.
pub(crate) async fn read(disk: &Disk, path: &str) -> Result<Option<bytes::Bytes>, OpenError> {
    if_exists(disk.read(path).await).map_err(|error| OpenError::disk(path, error))
}

async fn has_segment(disk: &Disk, directory: &str) -> Result<bool, OpenError> {
    let entries = disk.list(directory).await;
    let entries = entries.map_err(|error| OpenError::disk(directory, error))?;
    Ok(entries.iter().any(|entry| entry.len > 0 && segment_base(&entry.name).is_some()))
}

async fn missing(disk: &Disk, layout: &Layout, left: Vec<String>) -> OpenError {
    let default = layout.default_commit_log();
    let directory = layout.commit_log();
    let is_there = directory != default && has_segment(disk, &default).await.unwrap_or(false);
    let hint = match is_there {
        true => {
            format!("There is a CommitLog in {default}: move it, or correct storePathCommitLog. ")
        }
        false => "Mount the CommitLog's disk, or correct storePathCommitLog. ".into(),
    };
    OpenError::LogMissing { directory, left: left.join(", "), hint }
}
