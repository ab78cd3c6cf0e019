//! The consumers of one group, with indexes that keep the cost of a heartbeat independent of the
//! size of the group.

use std::collections::{BTreeMap, BTreeSet};

use runtime::Monotonic;

use crate::services::clients::software::Software;

/// A consumer as of its last heartbeat on one connection.
pub(crate) struct Member {
    pub(crate) client: String,
    pub(crate) software: Software,
    pub(crate) last_heartbeat: Monotonic,
    /// This consumer's expressions by topic, excluding retry topics.
    pub(crate) wants: BTreeMap<String, String>,
    /// This consumer's subscription versions by topic. They are timestamps from the client's clock.
    pub(crate) versions: BTreeMap<String, i64>,
}

/// The consumers of a group.
#[derive(Default)]
pub(crate) struct GroupMembers {
    /// Keyed by connection, so that closing a stale half-open connection does not remove a client
    /// that has reconnected.
    by_connection: BTreeMap<u64, Member>,
    /// The connections of each client ID.
    by_client: BTreeMap<String, BTreeSet<u64>>,
    /// The subscription versions in each topic, each paired with the connection that sent it.
    versions: BTreeMap<String, BTreeSet<(i64, u64)>>,
    /// The connections whose consumer subscribes to a topic other than a retry topic.
    subscribers: BTreeSet<u64>,
}

impl GroupMembers {
    /// Adds or replaces the consumer on a connection.
    pub(crate) fn insert(&mut self, connection: u64, member: Member) {
        self.remove(connection);
        self.by_client.entry(member.client.clone()).or_default().insert(connection);
        for (topic, version) in &member.versions {
            self.versions.entry(topic.clone()).or_default().insert((*version, connection));
        }
        if !member.wants.is_empty() {
            self.subscribers.insert(connection);
        }
        self.by_connection.insert(connection, member);
    }

    /// Removes and returns the consumer on a connection.
    pub(crate) fn remove(&mut self, connection: u64) -> Option<Member> {
        let member = self.by_connection.remove(&connection)?;
        unindex(&mut self.by_client, &member.client, &connection);
        for (topic, version) in &member.versions {
            unindex(&mut self.versions, topic, &(*version, connection));
        }
        self.subscribers.remove(&connection);
        Some(member)
    }

    /// Records a heartbeat on a connection. Returns false if the connection has no consumer.
    pub(crate) fn touch(&mut self, connection: u64, now: Monotonic) -> bool {
        self.by_connection.get_mut(&connection).map(|member| member.last_heartbeat = now).is_some()
    }

    /// Returns the consumers by connection.
    pub(crate) fn all(&self) -> &BTreeMap<u64, Member> {
        &self.by_connection
    }

    /// Returns the distinct client IDs.
    pub(crate) fn clients(&self) -> BTreeSet<String> {
        self.by_client.keys().cloned().collect()
    }

    /// Returns the consumer on the client's newest connection.
    pub(crate) fn of_client(&self, client: &str) -> Option<&Member> {
        self.by_connection.get(self.by_client.get(client)?.last()?)
    }

    /// Iterates over the consumers that subscribe to a topic other than a retry topic.
    pub(crate) fn subscribers(&self) -> impl Iterator<Item = &Member> {
        self.subscribers.iter().filter_map(|connection| self.by_connection.get(connection))
    }

    /// Returns the lowest subscription version in a topic that is at least `version`.
    pub(crate) fn version_from(&self, topic: &str, version: i64) -> Option<i64> {
        self.versions.get(topic)?.range((version, 0)..).next().map(|(version, _)| *version)
    }
}

/// Removes `value` from the set of `key`, and removes the set if it becomes empty.
fn unindex<T: Ord>(index: &mut BTreeMap<String, BTreeSet<T>>, key: &str, value: &T) {
    let Some(values) = index.get_mut(key) else { return };
    values.remove(value);
    if values.is_empty() {
        index.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn member(client: &str, topic: &str, version: i64) -> Member {
        Member {
            client: client.to_owned(),
            software: Software::default(),
            last_heartbeat: Monotonic(Duration::ZERO),
            wants: [(topic.to_owned(), "*".to_owned())].into(),
            versions: [(topic.to_owned(), version)].into(),
        }
    }

    #[test]
    fn replaced_and_removed_consumers_leave_no_index_entries() {
        let mut members = GroupMembers::default();
        members.insert(1, member("a", "T", 5));
        members.insert(2, member("b", "T", 5));
        members.insert(1, member("c", "U", 7));
        assert_eq!(Vec::from_iter(members.clients()), ["b", "c"]);
        assert_eq!((members.version_from("T", 4), members.version_from("T", 6)), (Some(5), None));
        members.remove(1);
        members.remove(2);
        assert!(members.by_client.is_empty() && members.versions.is_empty());
        assert!(members.subscribers.is_empty());
    }
}
