//! Finds messages by log offset.

use std::io;

use bytes::Bytes;
use message::PhysicalOffset;

use crate::commit_log::{BadRecord, CommitLog, valid_record_at};
use crate::error::ReadError;
use crate::segment_set::Segment;

/// The number of bytes loaded for a record that is looked up by offset, when its length is unknown.
const HEAD_LEN: u64 = 4096;

/// Returns the record at `offset` if a valid, visible record starts there.
pub(crate) async fn message_at(
    log: &CommitLog,
    offset: PhysicalOffset,
) -> Result<Option<Bytes>, ReadError> {
    if offset.0 >= log.visible().reached() {
        return Ok(None);
    }
    if let Some(cause) = log.quarantine.cause_at(offset.0) {
        return Err(ReadError::Damaged { offset, cause });
    }
    let Some(segment) = log.segments.find(offset.0) else { return Ok(None) };
    load_head(log, &segment, offset.0).await;
    match valid_record_at(&segment, offset.0) {
        Ok(record) => Ok(Some(record)),
        Err(BadRecord::Disk(_)) => {
            check_corruption(log, offset).await?;
            // The scan may have repaired the record, so read it again.
            match valid_record_at(&segment, offset.0) {
                Err(BadRecord::Disk(source)) => Err(ReadError::Disk { offset, source }),
                Err(bad @ (BadRecord::Crc | BadRecord::TornProperties)) => {
                    Err(ReadError::Damaged { offset, cause: bad.to_string() })
                }
                record => Ok(record.ok()),
            }
        }
        // The offset may be arbitrary client input, so scan for corruption only if the bytes look
        // like a record.
        Err(BadRecord::Crc | BadRecord::TornProperties) => {
            check_corruption(log, offset).await?;
            // The scan may have repaired the record, so read it again.
            Ok(valid_record_at(&segment, offset.0).ok())
        }
        Err(_) => Ok(None),
    }
}

/// Like [`message_at`], but never waits and only finds recently appended records, which are in
/// memory. `None` is inconclusive, so the caller must then use [`message_at`].
pub(crate) fn recent_message_at(log: &CommitLog, offset: PhysicalOffset) -> Option<Bytes> {
    let is_recent = offset.0 < log.visible().reached() && log.recent().contains(&offset.0);
    if !is_recent || log.quarantine.cause_at(offset.0).is_some() {
        return None;
    }
    valid_record_at(&log.segments.find(offset.0)?, offset.0).ok()
}

/// See [`crate::Store::appended_record_at`].
pub(crate) async fn appended_record_at(log: &CommitLog, offset: u64) -> io::Result<Option<Bytes>> {
    log.appended.wait(offset + 1).await.map_err(io::Error::other)?;
    if offset >= log.committed.reached() {
        log.drain_pool().await?;
    }
    let Some(segment) = log.segments.find(offset) else { return Ok(None) };
    load_head(log, &segment, offset).await;
    if log.quarantine.end_of(offset).is_none()
        && let Ok(record) = valid_record_at(&segment, offset)
    {
        return Ok(Some(record));
    }
    if !log.examine(offset).await? {
        // The scan may have repaired the record, so read it again.
        return valid_record_at(&segment, offset).map(Some).map_err(io::Error::other);
    }
    if log.may_restore(offset..offset + 1) {
        return Err(io::Error::other("the record is corrupt and awaits a repair"));
    }
    Ok(None)
}

/// Loads the start of the record at `offset` into memory. The record's length is unknown, but most
/// records fit into a page or two, and a load reads ahead anyway.
async fn load_head(log: &CommitLog, segment: &Segment, offset: u64) {
    let head = offset..segment.end().min(offset + HEAD_LEN);
    if !log.recent().contains(&offset) && !segment.is_loaded(head.clone()) {
        log.load(segment, head).await;
    }
}

/// Returns the record at `offset`, to which a queue or index entry points. Returns `None` if the
/// entry is wrong or the record has been deleted.
///
/// # Errors
/// Returns a [`ReadError`] if the read fails or the record is corrupt.
pub(crate) async fn referenced_record_at(
    log: &CommitLog,
    offset: PhysicalOffset,
) -> Result<Option<Bytes>, ReadError> {
    let repairs = log.repairs();
    let record = message_at(log, offset).await?;
    if record.is_none() && offset.0 < log.visible().reached() {
        check_corruption(log, offset).await?;
        if log.repairs() != repairs {
            return message_at(log, offset).await;
        }
    }
    Ok(record)
}

/// Scans for corruption at `offset` and returns an error if the record is corrupt.
async fn check_corruption(log: &CommitLog, offset: PhysicalOffset) -> Result<(), ReadError> {
    let examined = log.examine(offset.0).await;
    examined.map_err(|source| ReadError::Disk { offset, source })?;
    log.quarantine
        .cause_at(offset.0)
        .map_or(Ok(()), |cause| Err(ReadError::Damaged { offset, cause }))
}
