//! The IndexFile format: header, slots and entries (RocketMQ 4.9, big-endian).
//!
//! ```text
//! header 40: begin time 8 │ end time 8 │ begin offset 8 │ end offset 8 │ slots used 4 │ count 4
//! slot    4: number of the newest entry of its chain, 0 for none
//! entry  20: key hash 4 │ log offset 8 │ seconds since begin time 4 │ previous entry 4
//! ```
//!
//! Entry 0 is never used, so `count` is 1 in an empty file: it is the number of the next entry.

use crate::layout::{u32_at, u64_at};

/// The length of the header in bytes.
pub(crate) const HEADER_LEN: u64 = 40;
/// The length of a slot in bytes.
pub(crate) const SLOT_LEN: u64 = 4;
/// The length of an entry in bytes.
pub(crate) const ENTRY_LEN: u64 = 20;

/// The number of slots and entries in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shape {
    /// The number of hash slots.
    pub(super) slots: u32,
    /// The number of entries, including the unused entry 0.
    pub(super) entries: u32,
}

impl Shape {
    /// Returns the length of a file in bytes.
    pub(super) fn file_len(self) -> u64 {
        self.entry_at(self.entries)
    }

    /// Returns the file position of a slot.
    pub(super) fn slot_at(self, slot: u32) -> u64 {
        HEADER_LEN + u64::from(slot) * SLOT_LEN
    }

    /// Returns the file position of an entry.
    pub(super) fn entry_at(self, number: u32) -> u64 {
        self.slot_at(self.slots) + u64::from(number) * ENTRY_LEN
    }

    /// Returns the slot for a key hash.
    pub(super) fn slot_of(self, hash: u32) -> u32 {
        hash % self.slots
    }
}

/// The header of an IndexFile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    /// The store time of the first entry's message, in ms.
    pub(super) begin_timestamp: u64,
    /// The store time of the last entry's message, in ms.
    pub(super) end_timestamp: u64,
    /// The log offset of the first entry's record.
    pub(super) begin_physical: u64,
    /// The log offset of the last entry's record.
    pub(super) end_physical: u64,
    /// The number of non-empty slots.
    pub(super) slots_used: u32,
    /// The number of the next entry.
    pub(super) count: u32,
}

impl Header {
    /// The header of an empty file.
    pub(super) const EMPTY: Header = Header {
        begin_timestamp: 0,
        end_timestamp: 0,
        begin_physical: 0,
        end_physical: 0,
        slots_used: 0,
        count: 1,
    };

    /// Encodes the header.
    pub(super) fn encode(&self) -> [u8; HEADER_LEN as usize] {
        let mut bytes = [0; HEADER_LEN as usize];
        bytes[0..8].copy_from_slice(&self.begin_timestamp.to_be_bytes());
        bytes[8..16].copy_from_slice(&self.end_timestamp.to_be_bytes());
        bytes[16..24].copy_from_slice(&self.begin_physical.to_be_bytes());
        bytes[24..32].copy_from_slice(&self.end_physical.to_be_bytes());
        bytes[32..36].copy_from_slice(&self.slots_used.to_be_bytes());
        bytes[36..40].copy_from_slice(&self.count.to_be_bytes());
        bytes
    }

    /// Decodes a header. A count of 0, which RocketMQ writes for an empty file, is read as 1.
    pub(super) fn decode(bytes: &[u8; HEADER_LEN as usize]) -> Self {
        Self {
            begin_timestamp: u64_at(bytes, 0),
            end_timestamp: u64_at(bytes, 8),
            begin_physical: u64_at(bytes, 16),
            end_physical: u64_at(bytes, 24),
            slots_used: u32_at(bytes, 32),
            count: u32_at(bytes, 36).max(1),
        }
    }

    /// Returns true if the file has no space for another entry.
    pub(super) fn is_full(&self, shape: Shape) -> bool {
        self.count >= shape.entries
    }

    /// Updates the header for a new entry. Returns the entry's time, in seconds since the begin
    /// time.
    pub(super) fn take(&mut self, physical: u64, store_timestamp: u64) -> u32 {
        if self.count <= 1 {
            self.begin_physical = physical;
            self.begin_timestamp = store_timestamp;
        }
        self.end_physical = physical;
        self.end_timestamp = store_timestamp;
        self.count += 1;
        // If the clock stepped back, this is 0, as in RocketMQ.
        let seconds = store_timestamp.saturating_sub(self.begin_timestamp) / 1000;
        seconds.min(i32::MAX as u64) as u32
    }
}

/// An index entry for one key of one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// See [`key_hash`](super::key::key_hash).
    pub(super) hash: u32,
    /// The log offset of the record.
    pub(super) physical: u64,
    /// The store time, in seconds since the file's begin time.
    pub(super) seconds: u32,
    /// The number of the previous entry in the same slot, or 0 if there is none.
    pub(super) previous: u32,
}

impl Entry {
    /// Encodes the entry.
    pub(super) fn encode(&self) -> [u8; ENTRY_LEN as usize] {
        let mut bytes = [0; ENTRY_LEN as usize];
        bytes[0..4].copy_from_slice(&self.hash.to_be_bytes());
        bytes[4..12].copy_from_slice(&self.physical.to_be_bytes());
        bytes[12..16].copy_from_slice(&self.seconds.to_be_bytes());
        bytes[16..20].copy_from_slice(&self.previous.to_be_bytes());
        bytes
    }

    /// Decodes an entry without validating it.
    pub(super) fn decode(bytes: &[u8; ENTRY_LEN as usize]) -> Self {
        Self {
            hash: u32_at(bytes, 0),
            physical: u64_at(bytes, 4),
            seconds: u32_at(bytes, 12),
            previous: u32_at(bytes, 16),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_rocketmq_has_420_000_040_bytes() {
        let shape = Shape { slots: 5_000_000, entries: 20_000_000 };
        assert_eq!(shape.file_len(), 420_000_040);
        assert_eq!((shape.slot_at(0), shape.entry_at(0)), (40, 20_000_040));
    }

    #[test]
    fn header_and_entry_round_trip() {
        let mut header = Header::EMPTY;
        assert_eq!(header.take(7, 1_000), 0);
        assert_eq!(header.take(1 << 40, 3_999), 2);
        assert_eq!(header.take(1 << 41, 500), 0, "the clock stepped back");
        header.slots_used = 2;
        assert_eq!((header.begin_physical, header.end_physical, header.count), (7, 1 << 41, 4));
        assert_eq!(Header::decode(&header.encode()), header);
        assert_eq!(Header::decode(&[0; 40]), Header::EMPTY);
        let entry = Entry { hash: 1_903_240_650, physical: 9 << 33, seconds: 5, previous: 19 };
        assert_eq!(entry.encode()[..4], [0x71, 0x71, 0x25, 0xca]);
        assert_eq!(Entry::decode(&entry.encode()), entry);
    }
}
