//! The log positions of recent offset resets and deletions, which older commits must not undo.

use serde::{Deserialize, Serialize};

use crate::hash::Hashed;
use crate::table::{Table, split};

/// The maximum number of fences. At the limit, the older half is merged into one fence for all keys.
const FENCES_MAX: usize = 256;

/// The log position that a follower must have reached for its commits to be valid.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Fences {
    /// The position for all topics and groups.
    floor: u64,
    /// The positions by `topic@group`. `*` stands for all topics or groups.
    positions: Table<String, u64>,
}

impl Hashed for Fences {
    /// Each replica chose its own floor when it imported a table without fences.
    fn hashed(&self) -> u64 {
        self.positions.hashed()
    }
}

impl Fences {
    /// Returns the fences of a table whose history before `position` is unknown.
    pub fn unknown_before(position: u64) -> Self {
        Self { floor: position, positions: Table::default() }
    }

    /// Returns true if a reset or a deletion of `topic@group` may follow log offset `position`.
    pub fn rejects(&self, key: &str, position: u64) -> bool {
        let (topic, group) = split(key).unwrap_or_default();
        let keys = [key, &format!("{topic}@*"), &format!("*@{group}")];
        position < self.floor || keys.iter().any(|key| self.positions.get(*key) > Some(&position))
    }

    /// Returns the position of the latest reset of `topic@group`, unless its fence has been merged.
    pub fn reset_position(&self, key: &str) -> Option<u64> {
        self.positions.get(key).copied()
    }

    /// Returns the lowest position that no fence rejects.
    pub fn latest(&self) -> u64 {
        self.positions.values().copied().fold(self.floor, u64::max)
    }

    /// Returns the fences of a log that now ends at `end`.
    pub fn lowered_to(&self, end: u64) -> Self {
        let positions = self.positions.iter().map(|(key, at)| (key.clone(), end.min(*at)));
        Self { floor: self.floor.min(end), positions: positions.collect() }
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.floor == other.floor && self.positions.ptr_eq(&other.positions)
    }

    /// Records a reset or a deletion in the record at `offset`.
    pub(crate) fn add(&mut self, topic: &str, group: &str, offset: u64) {
        self.positions.insert(format!("{topic}@{group}"), offset + 1);
        if self.positions.size() > FENCES_MAX {
            let mut all: Vec<u64> = self.positions.values().copied().collect();
            self.floor = self.floor.max(*all.select_nth_unstable(FENCES_MAX / 2).1);
            self.positions.retain(|_, at| *at > self.floor);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fence_rejects_earlier_commits_even_after_it_is_merged() {
        let mut fences = Fences::default();
        fences.add("T", "g", 10);
        fences.add("*", "h", 20);
        let commits = [("T@g", 10), ("T@g", 11), ("U@g", 0), ("U@h", 20)];
        assert_eq!(commits.map(|(key, at)| fences.rejects(key, at)), [true, false, false, true]);
        (100..1_000).for_each(|at| fences.add(&at.to_string(), "*", at));
        assert!(fences.positions.size() <= FENCES_MAX);
        assert!(fences.rejects("T@g", 10) && fences.rejects("999@g", 999));
        assert!(!fences.rejects("999@g", fences.latest()));
    }
}
