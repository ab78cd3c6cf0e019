//! The delivery progress of the delay levels, and its `delayOffset.json` format.

use std::collections::BTreeMap;

use bytes::Bytes;
use message::QueueOffset;
use protocol::body::{BodyError, DataVersion, DelayOffsetSerializeWrapper};

use crate::hash::{self, Hashed};
use crate::table::Table;

/// The first undelivered offset of each delay level.
#[derive(Clone, Default, PartialEq)]
pub struct Delays {
    levels: Table<i32, i64>,
    data_version: Option<DataVersion>,
}

impl Hashed for Delays {
    /// A level at offset 0 equals an absent level.
    fn hashed(&self) -> u64 {
        hash::of_entries(self.levels.iter().filter(|(_, offset)| **offset != 0))
    }
}

impl Delays {
    /// Parses the file's contents.
    pub fn from_json(text: &[u8]) -> Result<Self, BodyError> {
        let file = DelayOffsetSerializeWrapper::decode(text)?;
        Ok(Self { levels: Table::from_iter(file.offset_table), data_version: file.data_version })
    }

    /// Encodes the file's contents.
    pub fn to_json(&self) -> Bytes {
        let offset_table = self.levels.iter().map(|(level, at)| (*level, *at)).collect();
        DelayOffsetSerializeWrapper { offset_table, data_version: self.data_version }.encode()
    }

    /// Returns the offset of the first undelivered message of each delay level.
    pub fn progress(&self) -> BTreeMap<u32, QueueOffset> {
        let known = self.levels.iter().filter_map(|(level, offset)| {
            Some((u32::try_from(*level).ok()?, QueueOffset(u64::try_from(*offset).ok()?)))
        });
        known.collect()
    }

    /// Returns the table with the progress of each level clamped to the end of its queue.
    ///
    /// The file may come from another store, or a crash may have truncated the queue. Without
    /// clamping, new messages below the stale offset would be treated as delivered after the next
    /// restart.
    pub fn lowered_to(&self, end_of: impl Fn(u32) -> u64) -> Self {
        let levels = self.levels.iter().map(|(level, at)| {
            let end = u32::try_from(*level).map_or(0, &end_of);
            (*level, (*at).min(i64::try_from(end).unwrap_or(i64::MAX)))
        });
        Self { levels: levels.collect(), ..*self }
    }

    pub(crate) fn set(&mut self, progress: &BTreeMap<u32, u64>) {
        progress.iter().for_each(|(level, at)| self.levels.insert(*level as i32, *at as i64));
    }
}
