//! The origin of a replica's state, and the defects that the state can have.

use serde::{Deserialize, Serialize};

/// The origin of a replica's state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lineage {
    /// Identifies the tables that the records were applied to: 0 for empty tables, or a random
    /// number that the leader chose when it adopted existing tables. `None` until then.
    pub(crate) base: Option<u64>,
    pub(crate) gap: Option<Gap>,
    /// True once the base is durable. No record is appended before that.
    pub(crate) is_saved: bool,
    /// True if the tables are from a master that writes no state records.
    pub(crate) is_mirror: bool,
    /// The log offset from which records apply, or [`state::UNKNOWN`].
    pub(crate) position: u64,
}

/// The reason why a state is not the result of its base and the log, in order of severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Gap {
    DigestMismatch,
    Inherited,
    MissingRecords,
    LostFiles,
}

impl Lineage {
    /// Records a gap, unless the state has a more severe gap.
    pub(crate) fn add_gap(&mut self, gap: Gap) {
        self.gap = self.gap.max(Some(gap));
    }

    /// Returns to `base` if the state lacks changes. A new base would make the other replicas, which
    /// may have those changes, look outdated. Accepting the gap assigns a new base later.
    pub(crate) fn keep_base_during_gap(&mut self, base: Option<u64>) {
        if self.gap > Some(Gap::DigestMismatch) {
            self.base = base.or(self.base);
        }
    }

    /// Returns the base if the state has no gap.
    pub(crate) fn intact_base(&self) -> Option<u64> {
        self.base.filter(|_| self.gap.is_none())
    }

    /// Returns the cause if the state may differ from that of the other replicas.
    pub(crate) fn defect(&self) -> Option<&'static str> {
        Some(match self.gap {
            Some(Gap::DigestMismatch) => "the metadata does not match the leader's digest",
            Some(Gap::Inherited) => "the metadata is from an older leader that lacked changes",
            Some(Gap::MissingRecords) => "the metadata lacks changes in a corrupt or deleted range",
            Some(Gap::LostFiles) => "metadata files were lost or altered",
            None if self.base.is_some() || self.is_mirror => return None,
            None => "the metadata in config/ was imported, edited or written by an older version",
        })
    }
}
