//! The format of a head, which contains everything that a restore needs except the log.
//!
//! ```text
//! "HFHD"  version: u8  JSON length: u32  JSON  snapshot  CRC-32: u32
//! ```

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes};
use serde::{Deserialize, Serialize};

use crate::bucket::Object;
use crate::chunk;
use crate::keys::{ChunkKey, WriterId};

const MAGIC: &[u8; 4] = b"HFHD";
const VERSION: u8 = 1;
const HEADER_LEN: usize = 9;

/// An epoch and the log offset of its first byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochStart {
    /// The epoch.
    pub writer: WriterId,
    /// The log offset.
    pub start: u64,
}

/// The epochs of a log, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History(pub Vec<EpochStart>);

impl History {
    /// Returns the last epoch.
    pub fn writer(&self) -> Option<WriterId> {
        self.0.last().map(|epoch| epoch.writer)
    }

    /// Returns true if `chunk` is a part of this log. The log of the chunk's writer equals this log
    /// up to the start of the next epoch.
    pub fn contains(&self, chunk: &ChunkKey) -> bool {
        let index = self.0.iter().rposition(|epoch| epoch.writer == chunk.writer);
        index.is_some_and(|at| self.0.get(at + 1).is_none_or(|next| chunk.to <= next.start))
    }

    /// Returns the offset at which the epoch of `writer` ends, or `u64::MAX` for the last epoch.
    pub fn end_of(&self, writer: WriterId) -> Option<u64> {
        let index = self.0.iter().rposition(|epoch| epoch.writer == writer)?;
        Some(self.0.get(index + 1).map_or(u64::MAX, |next| next.start))
    }

    /// Returns the offset up to which two logs are equal, or `None` if they share no epoch.
    pub fn common_end(&self, other: &Self) -> Option<u64> {
        let mut newest_first = self.0.iter().rev().map(|epoch| epoch.writer);
        newest_first.find_map(|writer| Some(other.end_of(writer)?.min(self.end_of(writer)?)))
    }

    /// Returns the listed chunks that are a part of this log, sorted.
    pub fn chunks(&self, listing: &[Object]) -> Vec<ChunkKey> {
        let keys = listing.iter().filter_map(|object| ChunkKey::parse(&object.key));
        keys.filter(|chunk| self.contains(chunk)).collect()
    }
}

/// The description of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Head {
    /// The epochs of the log.
    pub epochs: History,
    /// The size of a CommitLog segment.
    pub segment_size: u64,
    /// The offset of the first segment.
    pub log_start: u64,
    /// The next offset of each queue at `log_start`, by topic and queue id.
    pub queue_offsets: BTreeMap<String, BTreeMap<u32, u64>>,
    /// The time at which the head was created, in ms since the Unix epoch.
    pub created_ms: u64,
    /// The snapshot of the replicated state, as a leader sends it to a follower.
    #[serde(skip)]
    pub snapshot: Bytes,
}

impl Head {
    /// Returns the parts of the object.
    pub fn encode(&self) -> Vec<Bytes> {
        let json = serde_json::to_vec(self).expect("the keys are strings or integers");
        let mut start = MAGIC.to_vec();
        start.put_u8(VERSION);
        start.put_u32(json.len() as u32);
        start.extend(json);
        let mut checksum = crc32fast::Hasher::new();
        checksum.update(&start);
        checksum.update(&self.snapshot);
        let trailer = Bytes::copy_from_slice(&checksum.finalize().to_be_bytes());
        vec![start.into(), self.snapshot.clone(), trailer]
    }

    /// Decodes an object.
    ///
    /// # Errors
    /// Returns the cause if the object is invalid.
    pub fn decode(object: &Bytes) -> Result<Self, String> {
        let contents = chunk::verify(object, MAGIC, VERSION)?;
        let ([.., a, b, c, d], rest) =
            contents.split_first_chunk::<HEADER_LEN>().ok_or("it is truncated")?;
        let len = u32::from_be_bytes([*a, *b, *c, *d]) as usize;
        let json = rest.get(..len).ok_or("it is truncated")?;
        let head: Self = serde_json::from_slice(json).map_err(|error| error.to_string())?;
        Ok(Self { snapshot: contents.slice(HEADER_LEN + len..), ..head })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::StoreId;

    fn history() -> History {
        let epoch = |epoch, start| EpochStart { writer: WriterId { epoch, writer: 7 }, start };
        History(vec![epoch(1, 0), epoch(3, 100)])
    }

    #[test]
    fn a_chunk_belongs_to_the_log_only_within_a_shared_history() {
        let contains = |epoch, writer, to| {
            let writer = WriterId { epoch, writer };
            history().contains(&ChunkKey { store: StoreId(1), from: 0, to, writer })
        };
        assert!(contains(1, 7, 100) && contains(3, 7, 50) && contains(3, 7, 500));
        assert!(!contains(1, 7, 101) && !contains(2, 7, 50) && !contains(3, 8, 50));
    }

    #[test]
    fn two_logs_are_equal_until_either_leaves_their_last_shared_epoch() {
        let other = |start| {
            let writer = WriterId { epoch: 2, writer: 8 };
            History(vec![history().0[0], EpochStart { writer, start }])
        };
        assert_eq!([60, 140].map(|start| history().common_end(&other(start))), [60, 100].map(Some));
        assert_eq!(history().common_end(&History(other(0).0[1..].to_vec())), None);
    }

    #[test]
    fn a_head_is_decoded_unless_a_byte_has_changed() {
        let queue_offsets = [("T".to_owned(), [(0, 5)].into())].into();
        let head =
            Head { epochs: history(), queue_offsets, snapshot: "state".into(), ..Head::default() };
        let object = head.encode().concat();
        assert_eq!(Head::decode(&object.clone().into()), Ok(head));
        for at in 0..object.len() {
            let mut changed = object.clone();
            changed[at] ^= 1;
            assert!(Head::decode(&changed.into()).is_err(), "byte {at}");
        }
    }
}
