//! The IndexFile that receives new entries. Its hash slots are kept in memory and its entries in
//! the file.
//!
//! Every entry updates a slot at a random position, so the slot table is written back lazily: a few
//! pages at each fsync, and the rest when the file is full or the store shuts down. The slots are
//! derived from the entries and are rebuilt from them after a crash.

use std::io;

use runtime::SegmentFile;

use super::format::{ENTRY_LEN, Entry, Header, SLOT_LEN, Shape};
use super::key::Key;

/// The number of slots in a page, the unit of write-back.
const PAGE_SLOTS: u32 = 1024;
/// The length of a page of slots in bytes.
const PAGE_LEN: usize = PAGE_SLOTS as usize * SLOT_LEN as usize;
const ZEROS: [u8; PAGE_LEN] = [0; PAGE_LEN];
/// The number of entry bytes read at a time.
const READ_LEN: u64 = 1 << 20;

/// The newest IndexFile, which is not full yet.
pub(super) struct Active {
    /// The file's name as a number.
    pub(super) name: u64,
    pub(super) file: SegmentFile,
    /// The current header, which may not be written yet.
    pub(super) header: Header,
    shape: Shape,
    /// The number of the newest entry in each hash chain. Zero pages that are never touched use no
    /// memory.
    slots: Vec<u32>,
    /// Which pages of slots have changes that are not in the file yet.
    stale: Vec<bool>,
    /// The page at which the next write-back starts, so that pages are written round-robin.
    turn: usize,
}

impl Active {
    /// Wraps a newly created, zero-filled file.
    pub(super) fn new(name: u64, file: SegmentFile, shape: Shape) -> Self {
        Self::reusing(Vec::new(), name, file, shape)
    }

    /// Like [`Active::new`], but reuses the previous file's slot table if there is one. The
    /// allocator would otherwise retain one freed table for every thread that ever started a file.
    pub(super) fn reusing(mut slots: Vec<u32>, name: u64, file: SegmentFile, shape: Shape) -> Self {
        if slots.len() == shape.slots as usize {
            slots.fill(0);
        } else {
            slots = vec![0; shape.slots as usize];
        }
        let stale = vec![false; shape.slots.div_ceil(PAGE_SLOTS) as usize];
        Self { name, file, header: Header::EMPTY, shape, slots, stale, turn: 0 }
    }

    /// Returns the slot table for reuse by the next file.
    pub(super) fn into_slots(self) -> Vec<u32> {
        self.slots
    }

    /// Loads a file after a graceful shutdown, trusting its slots. Returns `None` if a slot refers
    /// to an entry that does not exist, or if the header counts other slots.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read.
    pub(super) fn load(
        name: u64,
        file: SegmentFile,
        shape: Shape,
        header: Header,
    ) -> io::Result<Option<Self>> {
        let mut active = Self { header, ..Self::new(name, file, shape) };
        let table = active.file.slice(shape.slot_at(0), shape.entry_at(0) - shape.slot_at(0))?;
        let mut used = 0;
        let pages = active.slots.chunks_mut(PAGE_SLOTS as usize);
        for (slots, bytes) in pages.zip(table.chunks(PAGE_LEN)) {
            // Skip pages of zeros, which are the majority unless the file is nearly full.
            if *bytes == ZEROS[..bytes.len()] {
                continue;
            }
            for (slot, bytes) in slots.iter_mut().zip(bytes.as_chunks().0) {
                *slot = u32::from_be_bytes(*bytes);
            }
            if slots.iter().any(|slot| *slot >= header.count) {
                return Ok(None);
            }
            used += slots.iter().filter(|slot| **slot != 0).count();
        }
        Ok((used == header.slots_used as usize).then_some(active))
    }

    /// Loads a file after a crash and rebuilds its slots from the durable entries below
    /// `header.count`. Returns `None` if an entry is corrupt or points to a record at or after
    /// `limit`.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read.
    pub(super) fn rebuild(
        name: u64,
        file: SegmentFile,
        shape: Shape,
        (header, limit): (Header, u64),
    ) -> io::Result<Option<Self>> {
        let mut active = Self { header, ..Self::new(name, file, shape) };
        active.header.slots_used = 0;
        let (mut number, mut last) = (1, header.begin_physical);
        while number < header.count {
            let at_once = (READ_LEN / ENTRY_LEN).min(u64::from(header.count - number));
            let bytes = active.file.slice(shape.entry_at(number), at_once * ENTRY_LEN)?;
            for bytes in bytes.as_chunks().0 {
                let entry = Entry::decode(bytes);
                let is_valid = (last..limit).contains(&entry.physical)
                    && (number > 1 || entry.physical == last)
                    && entry.hash <= i32::MAX as u32
                    && entry.previous == active.link(entry.hash, number);
                if !is_valid {
                    return Ok(None);
                }
                (number, last) = (number + 1, entry.physical);
            }
        }
        if header.count > 1 {
            active.header.end_physical = last;
        }
        // The slots in the file may be from any point in time, so all pages must be written back.
        active.stale.fill(true);
        Ok(Some(active))
    }

    /// Returns the number of the newest entry in the chain for `hash`, or 0 if the chain is empty.
    pub(super) fn newest(&self, hash: u32) -> u32 {
        self.slots[self.shape.slot_of(hash) as usize]
    }

    /// Appends as many of `keys` as fit, in one write. Returns the number appended.
    ///
    /// # Errors
    /// Returns an error if the write fails. No key has been added in that case.
    pub(super) fn append(&mut self, keys: &[Key]) -> io::Result<usize> {
        let room = (self.shape.entries.saturating_sub(self.header.count)) as usize;
        let keys = &keys[..keys.len().min(room)];
        let before = self.header;
        let mut bytes = Vec::with_capacity(keys.len() * ENTRY_LEN as usize);
        for key in keys {
            let number = self.header.count;
            let seconds = self.header.take(key.physical, key.store_timestamp);
            let previous = self.link(key.hash, number);
            let entry = Entry { hash: key.hash, physical: key.physical, seconds, previous };
            bytes.extend_from_slice(&entry.encode());
        }
        // Write the header before the first entry, because entry times are relative to its begin
        // time.
        let begun = if before.count <= 1 { self.write_header() } else { Ok(()) };
        let at = self.shape.entry_at(before.count);
        if let Err(error) = begun.and_then(|()| self.file.write_at(at, &[&bytes])) {
            for (key, bytes) in keys.iter().zip(bytes.as_chunks().0).rev() {
                let slot = self.shape.slot_of(key.hash) as usize;
                self.slots[slot] = Entry::decode(bytes).previous;
            }
            self.header = before;
            return Err(error);
        }
        Ok(keys.len())
    }

    /// Makes entry `number` the head of its hash chain. Returns the previous head.
    fn link(&mut self, hash: u32, number: u32) -> u32 {
        let slot = self.shape.slot_of(hash);
        let previous = std::mem::replace(&mut self.slots[slot as usize], number);
        self.header.slots_used += u32::from(previous == 0);
        self.stale[(slot / PAGE_SLOTS) as usize] = true;
        previous
    }

    /// Writes the header.
    ///
    /// # Errors
    /// Returns an error if the write fails.
    pub(super) fn write_header(&self) -> io::Result<()> {
        self.file.write_at(0, &[&self.header.encode()])
    }

    /// Writes back up to `pages_max` dirty pages of slots.
    ///
    /// # Errors
    /// Returns an error if a write fails. The unwritten pages stay dirty.
    pub(super) fn write_slots(&mut self, pages_max: usize) -> io::Result<()> {
        let (count, mut written) = (self.stale.len(), 0);
        let mut page_bytes = [0; PAGE_LEN];
        for page in (self.turn..count).chain(0..self.turn) {
            if !self.stale[page] {
                continue;
            }
            if written == pages_max {
                break;
            }
            let from = page as u32 * PAGE_SLOTS;
            let to = (from + PAGE_SLOTS).min(self.shape.slots);
            let slots = &self.slots[from as usize..to as usize];
            for (bytes, slot) in page_bytes.as_chunks_mut().0.iter_mut().zip(slots) {
                *bytes = slot.to_be_bytes();
            }
            let bytes = &page_bytes[..slots.len() * SLOT_LEN as usize];
            self.file.write_at(self.shape.slot_at(from), &[bytes])?;
            self.stale[page] = false;
            self.turn = (page + 1) % count;
            written += 1;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_file_reuses_the_slot_table_after_clearing_it() {
        let world = sim::World::new(1);
        let disk = world.runtime(&world.node("broker")).disk;
        world.block_on(async {
            let shape = Shape { slots: 16, entries: 20 };
            let create = async |name| disk.create_sparse(name, shape.file_len()).await.unwrap();
            let mut first = Active::new(1, create("1").await, shape);
            first.append(&[Key { hash: 3, physical: 0, store_timestamp: 0 }]).unwrap();
            let table = first.slots.as_ptr();
            assert_eq!(first.newest(3), 1);
            let second = Active::reusing(first.into_slots(), 2, create("2").await, shape);
            assert_eq!((second.slots.as_ptr(), second.newest(3)), (table, 0));
        });
    }
}
