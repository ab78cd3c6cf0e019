//! The checkpoint file, which records the offset up to which the log and its derived data are
//! durable.
//!
//! The first 24 bytes are RocketMQ's three timestamps. hotfire's section (its "mark") starts at
//! byte 64, which RocketMQ never reads. The mark's CRC also covers the timestamps. If a RocketMQ
//! broker runs on the store in between, the mark therefore becomes invalid instead of silently
//! stale.

use crate::layout::{u32_at, u64_at};

/// The length of the checkpoint file in bytes.
const LEN: usize = 4096;
/// The length of RocketMQ's timestamps: `physicMsgTimestamp`, `logicsMsgTimestamp` and
/// `indexMsgTimestamp`.
const TIMES_LEN: usize = 24;
/// The byte at which hotfire's section starts.
pub(crate) const MARK_AT: usize = 64;
/// The first bytes of hotfire's section.
const MAGIC: [u8; 8] = *b"hotfire2";
/// The section's length before its CRC: magic, offset, entries, index file, index count, reserved.
const MARK_LEN: usize = 40;
/// The magic of the older section format, which has no index fields.
const MAGIC_1: [u8; 8] = *b"hotfire1";
/// The older section's length before its CRC: magic, offset, entries.
const MARK_LEN_1: usize = 24;
/// The byte at which [`Checkpoint::committed_to`] starts. That field has its own CRC, so that older
/// versions still accept the mark.
const COMMITTED_AT: usize = MARK_AT + MARK_LEN + 4;

/// The durable state that a checkpoint records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    /// Every record below this CommitLog offset is durable, and so is its ConsumeQueue entry. The
    /// offset is always the end of a record.
    pub(crate) durable_to: u64,
    /// Every record below this offset is durable and has been visible, but its entries may not be
    /// durable. The offset is at least `durable_to`.
    pub(crate) committed_to: u64,
    /// The sum of all queues' end offsets when dispatch reached `durable_to`. A different sum at
    /// startup means that a queue was lost.
    pub(crate) queue_entries: u64,
    /// The durable part of the key index.
    pub(crate) index: IndexMark,
    /// The store timestamp of the last record below `durable_to`, in milliseconds. Written as
    /// RocketMQ's `physicMsgTimestamp` and `logicsMsgTimestamp`.
    pub(crate) store_timestamp: u64,
}

/// The durable part of the IndexFiles: all files before `file`, and the entries of `file` below
/// `count`. All fields are zero if there is no index or the checkpoint has the older format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct IndexMark {
    /// The name of the newest file as a number (`yyyyMMddHHmmssSSS`), or 0 if there is no file.
    /// If `count` is 0, it is the last full file that recovery kept before a rebuild.
    pub(crate) file: u64,
    /// The number of the first entry in `file` that is not durable. Entry 0 is never used, so this
    /// is 1 for an empty index and 0 if the state of the index is unknown.
    pub(crate) count: u32,
    /// The store timestamp of the last entry of the last full file in ms, or 0 if no file is full.
    /// Written as RocketMQ's `indexMsgTimestamp`: after an unclean shutdown, RocketMQ keeps the
    /// files up to this time.
    pub(crate) timestamp: u64,
}

/// RocketMQ's timestamps in the checkpoint file. Each is a store time in ms that is no later than
/// that of the durable data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Times {
    /// The store time of the last CommitLog record.
    pub(crate) physic: u64,
    /// The store time of the last ConsumeQueue entry.
    pub(crate) logics: u64,
    /// The store time at the end of the last full IndexFile.
    pub(crate) index: u64,
}

impl Checkpoint {
    /// Encodes the contents of the checkpoint file.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut page = vec![0; LEN];
        page[0..8].copy_from_slice(&self.store_timestamp.to_be_bytes());
        page[8..16].copy_from_slice(&self.store_timestamp.to_be_bytes());
        page[16..24].copy_from_slice(&self.index.timestamp.to_be_bytes());
        let mark = &mut page[MARK_AT..MARK_AT + MARK_LEN];
        mark[0..8].copy_from_slice(&MAGIC);
        mark[8..16].copy_from_slice(&self.durable_to.to_be_bytes());
        mark[16..24].copy_from_slice(&self.queue_entries.to_be_bytes());
        mark[24..32].copy_from_slice(&self.index.file.to_be_bytes());
        mark[32..36].copy_from_slice(&self.index.count.to_be_bytes());
        let crc = crc32fast::hash(&page[..MARK_AT + MARK_LEN]);
        page[MARK_AT + MARK_LEN..][..4].copy_from_slice(&crc.to_be_bytes());
        if self.committed_to > self.durable_to {
            page[COMMITTED_AT..][..8].copy_from_slice(&self.committed_to.to_be_bytes());
            let crc = crc32fast::hash(&page[COMMITTED_AT..][..8]);
            page[COMMITTED_AT + 8..][..4].copy_from_slice(&crc.to_be_bytes());
        }
        page
    }

    /// Decodes a checkpoint file. Returns `None` if it has no valid hotfire section, because
    /// RocketMQ wrote it or it is empty or torn.
    pub(crate) fn decode(page: &[u8]) -> Option<Self> {
        let mark_len = match *page.get(MARK_AT..)?.first_chunk()? {
            MAGIC => MARK_LEN,
            MAGIC_1 => MARK_LEN_1,
            _ => return None,
        };
        // The checksum directly follows the bytes that it covers, whose length depends on the version.
        let covered = page.get(..MARK_AT + mark_len)?;
        let crc = page.get(MARK_AT + mark_len..)?.first_chunk()?;
        if u32::from_be_bytes(*crc) != crc32fast::hash(covered) {
            return None;
        }
        let mut index = IndexMark::default();
        if mark_len == MARK_LEN {
            index.file = u64_at(page, MARK_AT + 24);
            index.count = u32_at(page, MARK_AT + 32);
            index.timestamp = u64_at(page, 16);
        }
        let durable_to = u64_at(page, MARK_AT + 8);
        let committed = page.get(COMMITTED_AT..COMMITTED_AT + 12);
        let committed = committed.filter(|field| crc32fast::hash(&field[..8]) == u32_at(field, 8));
        Some(Self {
            durable_to,
            committed_to: committed.map_or(0, |field| u64_at(field, 0)).max(durable_to),
            queue_entries: u64_at(page, MARK_AT + 16),
            index,
            store_timestamp: u64_at(page, 0),
        })
    }
}

impl Times {
    /// Decodes RocketMQ's timestamps. Returns zeros, which cover no data, if `page` is too short.
    pub(crate) fn decode(page: &[u8]) -> Self {
        let Some(times) = page.get(..TIMES_LEN) else { return Self::default() };
        let time = |at| u64_at(times, at);
        Self { physic: time(0), logics: time(8), index: time(16) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checkpoint() -> Checkpoint {
        let index = IndexMark { file: 20_240_229_235_959_999, count: 19_999_999, timestamp: 1_699 };
        Checkpoint {
            durable_to: 7 << 40,
            committed_to: 7 << 40,
            queue_entries: 12,
            index,
            store_timestamp: 1_700_000,
        }
    }

    #[test]
    fn checkpoint_round_trips() {
        let page = checkpoint().encode();
        assert_eq!(page.len(), 4096);
        assert_eq!(Checkpoint::decode(&page), Some(checkpoint()));
        let times = Times { physic: 1_700_000, logics: 1_700_000, index: 1_699 };
        assert_eq!(Times::decode(&page), times);
    }

    #[test]
    fn committed_offset_leaves_the_mark_unchanged_and_is_ignored_if_corrupt() {
        let extended = Checkpoint { committed_to: 8 << 40, ..checkpoint() };
        let mut page = extended.encode();
        assert_eq!(page[..108], checkpoint().encode()[..108]);
        assert_eq!(Checkpoint::decode(&page), Some(extended));
        page[108] ^= 1;
        assert_eq!(Checkpoint::decode(&page), Some(checkpoint()));
    }

    #[test]
    fn mark_matches_the_documented_layout() {
        let page = checkpoint().encode();
        assert_eq!(&page[24..64], [0; 40], "these bytes are reserved for RocketMQ 5");
        assert_eq!(&page[64..72], b"hotfire2");
        assert_eq!(&page[72..80], (7_u64 << 40).to_be_bytes());
        assert_eq!(&page[80..88], 12_u64.to_be_bytes());
        assert_eq!(&page[88..96], 20_240_229_235_959_999_u64.to_be_bytes());
        assert_eq!(&page[96..100], 19_999_999_u32.to_be_bytes());
        assert_eq!(&page[100..104], [0; 4]);
        assert_eq!(&page[104..108], crc32fast::hash(&page[..104]).to_be_bytes());
    }

    #[test]
    fn older_format_without_index_fields_is_accepted() {
        let mut page = vec![0; 4096];
        page[0..8].copy_from_slice(&5_u64.to_be_bytes());
        page[64..72].copy_from_slice(b"hotfire1");
        page[72..80].copy_from_slice(&1000_u64.to_be_bytes());
        page[80..88].copy_from_slice(&3_u64.to_be_bytes());
        let crc = crc32fast::hash(&page[..88]);
        page[88..92].copy_from_slice(&crc.to_be_bytes());
        let index = IndexMark::default();
        let old = Checkpoint {
            durable_to: 1000,
            committed_to: 1000,
            queue_entries: 3,
            index,
            store_timestamp: 5,
        };
        assert_eq!(Checkpoint::decode(&page), Some(old));
        page[80] = 1;
        assert_eq!(Checkpoint::decode(&page), None);
    }

    #[test]
    fn foreign_or_torn_checkpoint_is_rejected() {
        assert_eq!(Checkpoint::decode(&[]), None);
        assert_eq!(Checkpoint::decode(&[0; 4096]), None);
        let mut page = checkpoint().encode();
        for at in [0, 15, 16, 64, 79, 87, 91, 99, 103, 107] {
            page[at] ^= 1;
            assert_eq!(Checkpoint::decode(&page), None, "byte {at}");
            page[at] ^= 1;
        }
        for len in [0, 23, 64, 72, 80, 103, 107] {
            assert_eq!(Checkpoint::decode(&page[..len]), None, "{len} bytes");
        }
        assert_eq!(Times::decode(&page[..23]), Times::default());
    }
}
