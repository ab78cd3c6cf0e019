//! A change at its position in the log.

use crate::change::Change;

/// One change of a state record.
pub struct Record<'a> {
    /// The change.
    pub change: &'a Change,
    /// The log offset of the record.
    pub offset: u64,
    /// The store time of the record.
    pub time_ms: u64,
    /// The positions of a snapshot that is being imported. The parts that include the record skip it.
    pub snapshot: Positions,
}

impl<'a> Record<'a> {
    /// Creates a record that no part of the state includes yet.
    pub fn new(change: &'a Change, offset: u64, time_ms: u64) -> Self {
        Self { change, offset, time_ms, snapshot: Positions::at(0) }
    }
}

/// The position of a table that was not built from state records, such as one that RocketMQ wrote.
/// No record applies to such a table until it is adopted or replaced.
pub const UNKNOWN: u64 = u64::MAX;

/// The log offset from which records apply to each part of the state. They differ only in a snapshot
/// before store format 6, whose files were written one after another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the type describes its fields")]
pub struct Positions {
    pub topics: u64,
    pub groups: u64,
    pub offsets: u64,
    /// The position of everything else.
    pub rest: u64,
}

impl Positions {
    /// Returns the positions of a state whose parts all include the log up to `position`.
    pub fn at(position: u64) -> Self {
        Self::default().map(|_| position)
    }

    /// Applies `map` to each position.
    pub fn map(self, map: impl Fn(u64) -> u64) -> Self {
        let [topics, groups, offsets, rest] = self.all().map(map);
        Self { topics, groups, offsets, rest }
    }

    /// Returns the positions in the order of the fields.
    pub fn all(self) -> [u64; 4] {
        [self.topics, self.groups, self.offsets, self.rest]
    }

    /// Returns the lowest position.
    pub fn min(self) -> u64 {
        self.all().into_iter().min().unwrap_or(UNKNOWN)
    }

    /// Returns the highest position.
    pub fn max(self) -> u64 {
        self.all().into_iter().max().unwrap_or(UNKNOWN)
    }
}
