//! Rebuilds a corrupt queue entry whose record is still valid. The record is searched for in the
//! log between the records of the neighbouring entries.
//!
//! The rebuilt entry is not fsynced. If a power loss undoes the write, the entry is rebuilt again.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use message::record::{Checksum, View};
use message::{property, tags_code_of, topic};

use crate::commit_log::{BadRecord, CommitLog, Walk, valid_record_at};
use crate::consume_queue::{Entry, Queue};
use crate::verify::{is_light, is_of};

/// The maximum number of log bytes searched for one entry, except in a replica group.
const LOOK_LEN_MAX: u64 = 64 << 20;

/// The number of neighbouring entries tried on each side, because they may also be corrupt.
const NEIGHBOURS_MAX: u64 = 8;

/// The number of bytes of a neighbour's record that are loaded before it is read.
const HEAD_LEN: u64 = 4096;

/// Rewrites the entry of `queue` at `queue_offset` if its record can be found. Returns true if it
/// was rewritten. The caller must know that the entry is durable and does not point to its record.
///
/// # Errors
/// Returns an error if an I/O operation fails.
pub(crate) async fn rebuild_entry(
    log: &CommitLog,
    queue: &Queue,
    queue_offset: u64,
) -> io::Result<bool> {
    // The entries of a light queue point to records of other topics, so they cannot be identified.
    if is_light(queue) {
        return Ok(false);
    }
    let range = between_neighbours(log, queue, queue_offset).await?;
    let Some(record) = find_record(log, queue, queue_offset, range.clone()).await? else {
        if log.awaits_repair(range) {
            return Err(io::Error::other(
                "the record may be in a corrupt range that awaits a repair",
            ));
        }
        return Ok(false);
    };
    let Ok(view) = View::parse(&record) else { return Ok(false) };
    rewrite_entry(log, queue, &view).await.map(|()| true)
}

/// Rewrites the durable queue entry of a valid record if the entry is corrupt.
pub(crate) async fn verify_entry(
    log: &CommitLog,
    queue: &Queue,
    view: &View<'_>,
) -> io::Result<()> {
    let queue_offset = view.queue_offset.0;
    if queue_offset < queue.min_offset() || !queue.is_durable(queue_offset) {
        return Ok(());
    }
    let is_valid = match queue.entry(queue_offset).await? {
        Some(entry) if entry.physical == view.physical_offset.0 => {
            let tags_code = view.property(property::TAGS).map_or(0, tags_code_of);
            entry.len == view.store_size
                && (entry.tags_code == tags_code || view.topic == topic::SCHEDULE)
        }
        // An older version may have assigned the offset twice.
        _ => record_of(log, queue, queue_offset).await?.is_some(),
    };
    if is_valid || queue_offset < queue.min_offset() {
        return Ok(());
    }
    rewrite_entry(log, queue, view).await
}

/// Returns the tags code of the record to which `entry` points, and rewrites the entry if it has
/// another code. Returns `None` unless the record's checksum proves the code.
pub(crate) async fn verified_tags_code(
    log: &CommitLog,
    queue: &Queue,
    queue_offset: u64,
    entry: &Entry,
) -> io::Result<Option<i64>> {
    let Some(segment) = log.segments.find(entry.physical) else { return Ok(None) };
    let range = entry.physical..entry.end().min(segment.end());
    if !segment.is_loaded(range.clone()) {
        log.load(&segment, range).await;
    }
    let Ok(record) = valid_record_at(&segment, entry.physical) else { return Ok(None) };
    let Ok(view) = View::parse(&record) else { return Ok(None) };
    let tags_code = view.property(property::TAGS).map_or(0, tags_code_of);
    if tags_code == entry.tags_code {
        return Ok(Some(tags_code));
    }
    if is_light(queue)
        || !is_of(&view, queue, queue_offset)
        || view.checksum(&record) != Checksum::Valid
    {
        return Ok(None);
    }
    verify_entry(log, queue, &view).await?;
    Ok(Some(tags_code))
}

/// Rebuilds a durable entry that points to no record of its own. Returns true if it was rewritten.
pub(crate) async fn rebuild_if_misplaced(
    log: &CommitLog,
    queue: &Queue,
    queue_offset: u64,
    entry: &Entry,
) -> io::Result<bool> {
    let is_explained =
        entry.physical < log.min_offset() || log.quarantine.end_of(entry.physical).is_some();
    if is_explained
        || log.refusal().is_some()
        || !queue.is_durable(queue_offset)
        || record_of(log, queue, queue_offset).await?.is_some()
    {
        return Ok(false);
    }
    rebuild_entry(log, queue, queue_offset).await
}

async fn rewrite_entry(log: &CommitLog, queue: &Queue, view: &View<'_>) -> io::Result<()> {
    let queue_offset = view.queue_offset.0;
    let tags_code = match queue.entry(queue_offset).await? {
        // Keep the due time, which is not stored in the record.
        Some(entry) if view.topic == topic::SCHEDULE => entry.tags_code,
        _ => view.property(property::TAGS).map_or(0, tags_code_of),
    };
    let physical = view.physical_offset.0;
    queue.rewrite(queue_offset, &Entry { physical, len: view.store_size, tags_code }).await?;
    let (topic, queue_id) = (queue.topic(), queue.queue_id());
    tracing::error!(
        topic,
        queue_id,
        queue_offset,
        physical,
        "rebuilt a corrupt ConsumeQueue entry from the CommitLog; check the disk"
    );
    log.quarantine.note_rebuilt_entry(queue, queue_offset);
    Ok(())
}

/// Returns the range of the log that can contain the record for `queue_offset`.
async fn between_neighbours(
    log: &CommitLog,
    queue: &Queue,
    queue_offset: u64,
) -> io::Result<Range<u64>> {
    let mut from = log.segments.first().map_or(0, |first| first.base);
    for before in (queue_offset.saturating_sub(NEIGHBOURS_MAX)..queue_offset).rev() {
        if let Some(record) = record_of(log, queue, before).await? {
            from = record.end;
            break;
        }
    }
    let len_max = if log.config.is_in_group() { u64::MAX } else { LOOK_LEN_MAX };
    let mut to = log.flushed.reached().min(from.saturating_add(len_max));
    for after in queue_offset + 1..=queue_offset + NEIGHBOURS_MAX {
        if let Some(record) = record_of(log, queue, after).await? {
            to = to.min(record.start);
            break;
        }
    }
    Ok(from..to)
}

/// Returns the log range of the record at `queue_offset`, if its entry points to it correctly.
pub(crate) async fn record_of(
    log: &CommitLog,
    queue: &Queue,
    queue_offset: u64,
) -> io::Result<Option<Range<u64>>> {
    if queue_offset >= queue.end() {
        return Ok(None);
    }
    let Some(entry) = queue.entry(queue_offset).await? else { return Ok(None) };
    let Some(segment) = log.segments.find(entry.physical) else { return Ok(None) };
    // Load a fixed length that covers most records, because the entry's length may be corrupt.
    let head = entry.physical..(entry.physical + HEAD_LEN).min(segment.end());
    if !segment.is_loaded(head.clone()) {
        log.load(&segment, head).await;
    }
    let record = match valid_record_at(&segment, entry.physical) {
        Err(BadRecord::Disk(error)) => return Err(error),
        record => record.ok(),
    };
    let record = record.filter(|record| belongs_to(record, queue, queue_offset));
    Ok(record.map(|record| entry.physical..entry.physical + record.len() as u64))
}

/// Returns true if `record` belongs to `queue` at `queue_offset`.
pub(crate) fn belongs_to(record: &Bytes, queue: &Queue, queue_offset: u64) -> bool {
    View::parse(record).is_ok_and(|view| is_of(&view, queue, queue_offset))
}

/// Searches `range` of the log for a valid record that belongs to `queue` at `queue_offset`.
async fn find_record(
    log: &CommitLog,
    queue: &Queue,
    queue_offset: u64,
    range: Range<u64>,
) -> io::Result<Option<Bytes>> {
    let mut walk = Walk::new(&log.segments, &log.quarantine, range);
    loop {
        let repairs = log.repairs();
        match walk.next_loaded(log).await {
            Ok(Some(record)) if belongs_to(&record, queue, queue_offset) => {
                return Ok(Some(record));
            }
            Ok(Some(_)) => {}
            Ok(None) => return Ok(None),
            // Continue once the corrupt range is repaired or quarantined. It may contain the wanted
            // record.
            Err(_) if log.examine(walk.at).await? || log.repairs() != repairs => {}
            Err(BadRecord::Disk(error)) => return Err(error),
            Err(_) => return Ok(None),
        }
    }
}
