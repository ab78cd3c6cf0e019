//! The queues in which a consumer has skipped messages that another consumer of its group subscribes to.

use serde::{Deserialize, Serialize};

use crate::hash::{self, Hashed};
use crate::table::{QueueKey, QueueTable, Scope, split};

/// The skipped messages of one group in one queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Skip {
    /// The lowest skipped offset.
    pub first: u64,
    /// The hash of the filter of the skipping readers, or `None` if their filters differed.
    pub reader: Option<u64>,
}

impl Skip {
    /// Describes one skipped message.
    pub fn new(offset: u64, reader: u64) -> Self {
        Self { first: offset, reader: Some(reader) }
    }

    /// Returns true if a reset to `offset` delivers all of the skipped messages.
    pub fn is_recovered_from(self, offset: i64) -> bool {
        u64::try_from(offset).is_ok_and(|offset| offset <= self.first)
    }

    /// Returns the entry that also covers the `earlier` messages.
    pub fn merged(self, earlier: Option<Self>) -> Self {
        let Some(earlier) = earlier else { return self };
        let reader = self.reader.filter(|_| self.reader == earlier.reader);
        Self { first: self.first.min(earlier.first), reader }
    }
}

/// The skips of all groups.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Skips(QueueTable<Skip>);

impl Skips {
    /// Returns true if no queue has an entry.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the entry of a queue.
    pub fn get(&self, key: &QueueKey) -> Option<Skip> {
        self.0.get_in(key).copied()
    }

    /// Returns each topic and group that has entries.
    pub fn keys(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.keys().filter_map(|key| split(key))
    }

    /// Returns the entries of a group in a topic, with their queue IDs.
    pub fn of(&self, topic: &str, group: &str) -> Vec<(i32, Skip)> {
        let queues = self.0.get(&format!("{topic}@{group}"));
        queues.into_iter().flat_map(|all| all.iter()).map(|(id, skip)| (*id, *skip)).collect()
    }

    pub(crate) fn set(&mut self, key: &QueueKey, skip: Option<Skip>) {
        match skip.map(|skip| skip.merged(self.get(key))) {
            Some(merged) => self.0.insert_in(key, merged),
            None => self.0.remove_in(key),
        }
    }

    /// Removes a queue's entry if a reset to `offset` recovers its messages.
    pub(crate) fn reset(&mut self, key: &QueueKey, offset: i64) {
        if self.get(key).is_some_and(|skip| skip.is_recovered_from(offset)) {
            self.0.remove_in(key);
        }
    }

    pub(crate) fn forget(&mut self, scope: Scope<'_>) {
        self.0.retain(|key, _| !scope.contains(key));
    }
}

impl Hashed for Skip {
    fn hashed(&self) -> u64 {
        hash::of_json(self)
    }
}

impl Hashed for Skips {
    fn hashed(&self) -> u64 {
        self.0.hashed()
    }
}
