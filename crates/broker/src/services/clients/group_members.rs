//! The consumers of one group, with indexes that keep the cost of a heartbeat independent of the
//! size of the group.

use std::collections::{BTreeMap, BTreeSet};

use protocol::body::ConsumeType;
use runtime::Monotonic;

use crate::services::clients::software::Software;
use crate::services::clients::subscribers::{Subscribers, Subscription};

/// A consumer as of its last heartbeat on one connection.
pub(crate) struct Member {
    pub(crate) client: String,
    pub(crate) software: Software,
    pub(crate) last_heartbeat: Monotonic,
    pub(crate) consume_type: ConsumeType,
    pub(crate) is_broadcasting: bool,
    /// True if the consumer reports that it starts a new queue at the end.
    pub(crate) starts_at_end: bool,
    /// The number of heartbeats since a newer connection has used the same client ID.
    pub(crate) contested_heartbeats: u32,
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
    /// The number of connections whose consumer broadcasts.
    pub(crate) broadcasting: usize,
    /// The topics that any consumer subscribes to.
    pub(crate) topics: BTreeMap<String, Subscribers>,
}

impl GroupMembers {
    /// Adds or replaces the consumer on a connection. Returns true if the group's topics have changed.
    pub(crate) fn insert(
        &mut self,
        connection: u64,
        mut member: Member,
        subscriptions: BTreeMap<String, Subscription>,
    ) -> bool {
        let earlier = self.detach(connection);
        let count = self.topics.len();
        for (topic, subscription) in subscriptions {
            member.versions.insert(topic.clone(), subscription.data.sub_version);
            self.topics.entry(topic).or_default().insert(connection, subscription);
        }
        let has_added = self.topics.len() > count;
        member.contested_heartbeats =
            earlier.as_ref().map_or(0, |earlier| earlier.contested_heartbeats);
        self.by_client.entry(member.client.clone()).or_default().insert(connection);
        let now = member.last_heartbeat;
        self.broadcasting += usize::from(member.is_broadcasting);
        self.by_connection.insert(connection, member);
        self.touch(connection, now);
        earlier.is_some_and(|earlier| self.prune(&earlier)) || has_added
    }

    /// Removes and returns the consumer on a connection.
    pub(crate) fn remove(&mut self, connection: u64) -> Option<Member> {
        self.detach(connection).inspect(|member| _ = self.prune(member))
    }

    fn detach(&mut self, connection: u64) -> Option<Member> {
        let member = self.by_connection.remove(&connection)?;
        unindex(&mut self.by_client, &member.client, &connection);
        self.broadcasting -= usize::from(member.is_broadcasting);
        for (topic, version) in &member.versions {
            if let Some(subscribers) = self.topics.get_mut(topic) {
                subscribers.remove(connection, *version);
            }
        }
        Some(member)
    }

    /// Removes the topics that only `gone` subscribed to. Returns true if there were any.
    fn prune(&mut self, gone: &Member) -> bool {
        let count = self.topics.len();
        for topic in gone.versions.keys() {
            if self.topics.get(topic).is_some_and(|subscribers| subscribers.variants.is_empty()) {
                self.topics.remove(topic);
            }
        }
        self.topics.len() < count
    }

    /// Records a heartbeat on a connection. Returns false if the connection has no consumer.
    pub(crate) fn touch(&mut self, connection: u64, now: Monotonic) -> bool {
        let Some(member) = self.by_connection.get_mut(&connection) else { return false };
        let is_newest =
            self.by_client.get(&member.client).and_then(BTreeSet::last) == Some(&connection);
        member.last_heartbeat = now;
        member.contested_heartbeats =
            if is_newest { 0 } else { member.contested_heartbeats.saturating_add(1) };
        true
    }

    /// Returns the client IDs that several live connections use. The half-open connection of a client
    /// that has reconnected sends no heartbeats, and POP consumers need no queues of their own.
    pub(crate) fn duplicates(&self) -> Vec<(String, Vec<u64>)> {
        let is_contested = |connection: &u64| {
            let member = &self.by_connection[connection];
            member.contested_heartbeats >= 2 && member.consume_type != ConsumeType::Pop
        };
        let shared =
            self.by_client.iter().filter(|(_, all)| all.len() > 1 && all.iter().any(is_contested));
        shared.map(|(client, all)| (client.clone(), all.iter().copied().collect())).collect()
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

    /// Returns the connection whose heartbeats describe the sender of a pull. A client may send
    /// heartbeats and pulls over different connections.
    pub(crate) fn identify(&self, topic: &str, connection: u64, version: i64) -> Option<u64> {
        if self.by_connection.contains_key(&connection) {
            return Some(connection);
        }
        self.topics.get(topic)?.sender_of(version)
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
    use protocol::body::SubscriptionData;

    use super::*;

    #[test]
    fn indexes_follow_replaced_and_removed_members() {
        let mut members = GroupMembers::default();
        for (connection, client, sub_version) in [(1, "a", 5), (2, "a", 7), (2, "b", 6)] {
            let member = Member {
                client: client.to_owned(),
                software: Software::default(),
                last_heartbeat: Monotonic::default(),
                consume_type: ConsumeType::Passively,
                is_broadcasting: true,
                starts_at_end: false,
                contested_heartbeats: 0,
                versions: BTreeMap::new(),
            };
            let data = SubscriptionData { sub_version, ..SubscriptionData::default() };
            members.insert(
                connection,
                member,
                [("T".to_owned(), Subscription { data, filter: None })].into(),
            );
        }
        assert_eq!(members.of_client("a").unwrap().versions["T"], 5);
        assert_eq!([6, 7].map(|version| members.topics["T"].sender_of(version)), [Some(2), None]);
        members.remove(1);
        members.remove(2);
        assert!(members.by_client.is_empty() && members.topics.is_empty());
        assert_eq!(members.broadcasting, 0);
    }
}
