//! Decodes the ConsumeQueues, which are arrays of 20-byte entries.

use std::collections::BTreeMap;

use super::image::{DiskImage, QueueKey, number, segments};

const ENTRY_LEN: u64 = 20;
/// The size field of a filler entry. Fillers pad a file before its first real entry, or replace the
/// entry of a lost message.
const FILLER_SIZE: u64 = 0x7fff_ffff;

/// One entry of a ConsumeQueue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueEntry {
    /// The queue offset of the entry.
    pub offset: u64,
    /// The log offset of the record.
    pub address: u64,
    /// The record's length.
    pub size: u64,
    /// The hash of the record's tag.
    pub tags_code: i64,
}

impl QueueEntry {
    /// Returns the log offset just after the record. The sum saturates, because the entry may be
    /// corrupt.
    pub fn end(&self) -> u64 {
        self.address.saturating_add(self.size)
    }

    /// Returns true if this is a filler entry, which refers to no message.
    pub fn is_filler(&self) -> bool {
        self.address == 0 && self.size == FILLER_SIZE
    }
}

/// A decoded ConsumeQueue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueScan {
    /// The consecutive entries, starting at the lowest offset.
    pub entries: Vec<QueueEntry>,
    /// A description of the corruption that ended the scan, if any.
    pub damage: Option<String>,
    /// The byte position in the queue of the first nonzero byte after the last entry, if there is
    /// one.
    pub residue: Option<u64>,
    /// The first queue offset of each file that has entries, in ascending order. The files can
    /// differ in size.
    pub file_starts: Vec<u64>,
}

impl QueueScan {
    /// Returns the offset after the last entry, or 0 if the queue is empty.
    pub fn max(&self) -> u64 {
        self.entries.last().map_or(0, |entry| entry.offset + 1)
    }
}

/// Decodes every queue on a disk.
pub(super) fn scan_all(image: &DiskImage) -> BTreeMap<QueueKey, QueueScan> {
    let mut files: BTreeMap<QueueKey, BTreeMap<u64, &[u8]>> = BTreeMap::new();
    let is_queue = |parts: &[&str]| parts.len() >= 3 && parts[parts.len() - 3] == "consumequeue";
    for (parts, base, bytes) in segments(image, is_queue) {
        let (topic, queue_id) = (parts[parts.len() - 2], parts[parts.len() - 1]);
        if let Ok(queue_id) = queue_id.parse() {
            files.entry((topic.to_owned(), queue_id)).or_default().insert(base, bytes);
        }
    }
    files.into_iter().map(|(key, files)| (key, scan(&files))).collect()
}

fn scan(files: &BTreeMap<u64, &[u8]>) -> QueueScan {
    let mut queue = QueueScan::default();
    let mut next = files.keys().next().copied().unwrap_or(0);
    let mut end = next;
    for (base, bytes) in files {
        if *base != next || base % ENTRY_LEN != 0 {
            queue.damage = Some(format!("no file starts at byte {next}"));
            break;
        }
        next = base + bytes.len() as u64;
        end = base + read_file(&mut queue, *base, bytes) * ENTRY_LEN;
        if end > *base {
            queue.file_starts.push(base / ENTRY_LEN);
        }
        if end < next {
            break;
        }
    }
    queue.residue = files.iter().find_map(|(base, bytes)| {
        let skip = (end.saturating_sub(*base) as usize).min(bytes.len());
        let at = bytes[skip..].iter().position(|byte| *byte != 0)?;
        Some(base + (skip + at) as u64)
    });
    queue
}

/// Decodes one queue file and returns the number of written entries in it.
fn read_file(queue: &mut QueueScan, base: u64, bytes: &[u8]) -> u64 {
    let mut count = 0;
    for (at, entry) in bytes.chunks(ENTRY_LEN as usize).enumerate() {
        let offset = base / ENTRY_LEN + at as u64;
        let fields = (number::<8>(entry, 0), number::<4>(entry, 8), number::<8>(entry, 12));
        let (Some(address), Some(size), Some(tags_code)) = fields else { break };
        if size == 0 {
            if address != 0 || tags_code != 0 {
                queue.damage = Some(format!("the entry at offset {offset} has no size"));
            }
            break;
        }
        count += 1;
        if address == 0 && size == FILLER_SIZE && queue.entries.is_empty() {
            continue;
        }
        let tags_code = tags_code as i64;
        queue.entries.push(QueueEntry { offset, address, size, tags_code });
    }
    count
}
