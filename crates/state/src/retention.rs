//! The default retention of a log, and the holds that postpone deletions.

use serde::{Deserialize, Serialize};

use crate::Table;
use crate::hash::{self, Hashed};

/// The replicated part of retention, apart from the topics' own settings.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Retention {
    /// `None` until a leader has recorded its `fileReservedTime`.
    pub default: Option<DefaultRetention>,
    /// The holds by topic name, or by one of the keys in [`Hold`].
    pub holds: Table<String, Hold>,
}

/// The recorded `fileReservedTime`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct DefaultRetention {
    /// The retention in ms.
    pub ms: u64,
    /// The end of the log when `ms` was chosen. Only later edits of a file can shorten it.
    pub since: u64,
    /// True if the leader had a tier, with which messages expire individually.
    pub is_tiered: bool,
}

/// Keeps messages for longer than their configured retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Hold {
    /// The retention that applies during the hold, in ms.
    pub keeps_ms: u64,
    /// When the leader removes the hold.
    pub end: HoldEnd,
    /// The number of messages that were about to be deleted, if the leader could count them.
    pub messages: Option<u64>,
}

/// The condition that ends a [`Hold`]. An operator's confirmation ends any hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum HoldEnd {
    /// The trusted clock reaches this time, in ms since the Unix epoch.
    Time(u64),
    /// The segment that ends at this log offset has been closed for `fileReservedTime`.
    Segment(u64),
    /// Only a confirmation ends the hold.
    Confirmation,
}

impl Hold {
    /// The key of the hold for a shortened `fileReservedTime`. No topic name contains `*`.
    pub const DEFAULT: &'static str = "*default";
    /// The key of the hold for the messages that were stored before the log had a tier.
    pub const NEW_TIER: &'static str = "*newTier";
    /// The key of the hold that follows a loss of metadata files.
    pub const LOST_TABLES: &'static str = "*lostTables";
    /// The keys of the holds that apply to all topics without their own retention.
    pub const BROKER_KEYS: [&'static str; 3] = [Self::DEFAULT, Self::NEW_TIER, Self::LOST_TABLES];

    /// Creates a hold.
    pub fn new(keeps_ms: u64, end: HoldEnd, messages: Option<u64>) -> Self {
        Self { keeps_ms, end, messages }
    }
}

impl Retention {
    /// Returns true if no record has changed this part of the state.
    pub fn is_empty(&self) -> bool {
        self.default.is_none() && self.holds.is_empty()
    }

    /// Returns the longest retention of the holds with these keys in ms, or 0 if there is no hold.
    pub fn held_ms(&self, keys: &[&str]) -> u64 {
        let holds = keys.iter().filter_map(|key| self.holds.get(*key));
        holds.map(|hold| hold.keeps_ms).max().unwrap_or(0)
    }

    pub(crate) fn set_hold(&mut self, key: &str, hold: Option<Hold>) {
        match hold {
            Some(hold) => self.holds.insert(key.to_owned(), hold),
            None => _ = self.holds.remove(key),
        }
    }
}

impl Hashed for Hold {
    fn hashed(&self) -> u64 {
        hash::of_json(self)
    }
}

impl Hashed for Retention {
    fn hashed(&self) -> u64 {
        (hash::of_json(&self.default), &self.holds).hashed()
    }
}
