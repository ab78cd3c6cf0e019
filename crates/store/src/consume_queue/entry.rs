//! A 20-byte ConsumeQueue entry: the record's log offset, its length and its tags code.
//!
//! ```text
//! physical offset 8 │ record length 4 │ tags code 8          (big-endian)
//! ```

use crate::layout::ENTRY_LEN;

/// The record length that marks an entry as a filler.
const FILLER_LEN: u32 = 0x7fff_ffff;

/// The location of one message in the CommitLog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    /// The log offset of the record.
    pub(crate) physical: u64,
    /// The length of the record in bytes.
    pub(crate) len: u32,
    /// The hash of the message's tags, or the due time of a delayed message.
    pub(crate) tags_code: i64,
}

impl Entry {
    /// A placeholder for a queue offset without a message, such as the offsets before the first
    /// message that is still stored.
    pub(crate) const FILLER: Entry = Entry { physical: 0, len: FILLER_LEN, tags_code: 0 };

    /// Encodes the entry.
    pub(crate) fn encode(&self) -> [u8; ENTRY_LEN as usize] {
        let mut bytes = [0; ENTRY_LEN as usize];
        bytes[0..8].copy_from_slice(&self.physical.to_be_bytes());
        bytes[8..12].copy_from_slice(&self.len.to_be_bytes());
        bytes[12..20].copy_from_slice(&self.tags_code.to_be_bytes());
        bytes
    }

    /// Decodes an entry. Returns `None` if the length is 0 (never written) or exceeds a Java `int`,
    /// because no record has such a length.
    pub(crate) fn decode(bytes: &[u8; ENTRY_LEN as usize]) -> Option<Self> {
        let (offset, rest) = bytes.split_first_chunk::<8>()?;
        let (len, tags) = rest.split_first_chunk::<4>()?;
        let (tags, _) = tags.split_first_chunk::<8>()?;
        let len = u32::from_be_bytes(*len);
        let entry = Self {
            physical: u64::from_be_bytes(*offset),
            len,
            tags_code: i64::from_be_bytes(*tags),
        };
        (len != 0 && len <= FILLER_LEN).then_some(entry)
    }

    /// Returns true if this entry is a placeholder without a message.
    pub(crate) fn is_filler(&self) -> bool {
        *self == Self::FILLER
    }

    /// Returns the end offset of the record. Saturates, because the entry may be corrupt.
    pub(crate) fn end(&self) -> u64 {
        self.physical.saturating_add(u64::from(self.len))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_round_trips_and_zeros_decode_to_none() {
        let entry = Entry { physical: 0x0102_0304_0506, len: 219, tags_code: -5 };
        let bytes = entry.encode();
        assert_eq!(bytes[..8], [0, 0, 1, 2, 3, 4, 5, 6]);
        assert_eq!(bytes[8..12], [0, 0, 0, 219]);
        assert_eq!(Entry::decode(&bytes), Some(entry));
        assert_eq!(Entry::decode(&[0; 20]), None);
        assert_eq!(Entry::decode(&[0xff; 20]), None);
    }

    #[test]
    fn filler_is_recognized() {
        let filler = Entry::decode(&Entry::FILLER.encode()).expect("a filler should decode");
        assert!(filler.is_filler());
        assert!(!Entry { physical: 0, len: 100, tags_code: 0 }.is_filler());
    }
}
