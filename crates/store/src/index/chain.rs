//! Reads and validates the hash chain of one key in one IndexFile.
//!
//! RocketMQ's format has no checksum, but it is redundant: all entries of a chain belong to one
//! slot, point backwards, and lie in the file's range of the log.

use std::io;

use super::format::{ENTRY_LEN, Entry, SLOT_LEN};
use super::set::Head;
use crate::error::ReadError;

const SECTOR_LEN: u64 = 512;

/// The number of entries with which an empty sector of slots is compared.
const SAMPLED_ENTRIES_MAX: u32 = 1 << 18;

#[derive(Debug, thiserror::Error)]
pub(super) enum ChainError {
    #[error(transparent)]
    Disk(#[from] io::Error),
    #[error(transparent)]
    Record(#[from] ReadError),
    #[error("entry {0} is corrupt, or a corrupt link refers to it")]
    Corrupt(u32),
}

/// Returns the number of the newest entry for `hash`, or 0 if there is none.
pub(super) async fn newest(head: &Head, hash: u32) -> Result<u32, ChainError> {
    if let Some(number) = head.newest {
        return Ok(number);
    }
    let at = head.shape.slot_at(head.shape.slot_of(hash));
    let bytes = head.file.read(at, SLOT_LEN).await?;
    let number = bytes.first_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes));
    if number == 0 {
        check_sector(head, at / SECTOR_LEN).await?;
    }
    Ok(number)
}

/// Fails if a sector of slots is empty although entries belong to it. A full file has hardly any
/// empty sectors, so the comparison is rare.
async fn check_sector(head: &Head, sector: u64) -> Result<(), ChainError> {
    let start = sector * SECTOR_LEN;
    let slots = head.file.read(start, SECTOR_LEN.min(head.file.len() - start)).await?;
    if slots.iter().any(|byte| *byte != 0) {
        return Ok(());
    }
    let count = head.header.count.min(SAMPLED_ENTRIES_MAX);
    let entries = head.file.read(head.shape.entry_at(0), u64::from(count) * ENTRY_LEN).await?;
    for (number, bytes) in (0..).zip(entries.as_chunks().0).skip(1) {
        let slot = head.shape.slot_of(Entry::decode(bytes).hash);
        if head.shape.slot_at(slot) / SECTOR_LEN == sector {
            return Err(ChainError::Corrupt(number));
        }
    }
    Ok(())
}

/// Returns an entry of the chain for `hash`.
pub(super) async fn entry(head: &Head, hash: u32, number: u32) -> Result<Entry, ChainError> {
    if number >= head.header.count {
        return Err(ChainError::Corrupt(number));
    }
    let bytes = head.file.read(head.shape.entry_at(number), ENTRY_LEN).await?;
    let entry = Entry::decode(bytes.first_chunk().ok_or(ChainError::Corrupt(number))?);
    let is_valid = head.shape.slot_of(entry.hash) == head.shape.slot_of(hash)
        && entry.previous < number
        && (head.header.begin_physical..=head.header.end_physical).contains(&entry.physical);
    if is_valid { Ok(entry) } else { Err(ChainError::Corrupt(number)) }
}
