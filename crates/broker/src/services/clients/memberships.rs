//! An index of groups by connection, so that closing a connection does not scan all groups.

use std::collections::{BTreeMap, BTreeSet};

/// The groups that each connection belongs to.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Memberships(BTreeMap<u64, BTreeSet<String>>);

impl Memberships {
    /// Records that a connection belongs to a group.
    pub(crate) fn insert(&mut self, connection: u64, group: &str) {
        self.0.entry(connection).or_default().insert(group.to_owned());
    }

    /// Records that a connection has left a group.
    pub(crate) fn remove(&mut self, connection: u64, group: &str) {
        let Some(groups) = self.0.get_mut(&connection) else { return };
        groups.remove(group);
        if groups.is_empty() {
            self.0.remove(&connection);
        }
    }

    /// Removes a connection and returns its groups.
    pub(crate) fn take(&mut self, connection: u64) -> BTreeSet<String> {
        self.0.remove(&connection).unwrap_or_default()
    }

    /// Returns the number of groups that a connection would have after joining `groups`.
    pub(crate) fn count_with<'a>(
        &self,
        connection: u64,
        groups: impl Iterator<Item = &'a str>,
    ) -> usize {
        let Some(current) = self.0.get(&connection) else { return groups.count() };
        current.len() + groups.filter(|group| !current.contains(*group)).count()
    }
}
