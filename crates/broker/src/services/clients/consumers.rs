//! The membership and subscriptions of consumer groups.
//!
//! This module performs no I/O: connections are IDs and time is an argument. Methods report changes
//! to a group's membership or topics in their return value, because the caller must then notify the
//! group to rebalance.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use protocol::body::{ConsumeFromWhere, ConsumeType, MessageModel, SubscriptionData};
use runtime::Monotonic;

use crate::services::clients::group_members::{GroupMembers, Member};
use crate::services::clients::memberships::Memberships;
use crate::services::clients::software::Software;
use crate::services::clients::subscribers::{LastPull, Subscribers, Subscription};

/// The consumption settings from a group's most recent heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ConsumeMode {
    pub(crate) consume_type: ConsumeType,
    pub(crate) message_model: MessageModel,
    pub(crate) consume_from_where: ConsumeFromWhere,
}

/// A consumer and one of its connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConsumerEntry {
    pub(crate) connection: u64,
    pub(crate) client: String,
    pub(crate) software: Software,
}

/// The part of a client's heartbeat that concerns one consumer group.
pub(crate) struct Heartbeat<'a> {
    pub(crate) group: &'a str,
    pub(crate) connection: u64,
    pub(crate) client: &'a str,
    pub(crate) software: Software,
    pub(crate) consume_mode: ConsumeMode,
    /// The client's subscriptions by topic, or `None` if it reports that they are unchanged.
    pub(crate) subscriptions: Option<Vec<(String, Subscription)>>,
}

/// The effects of a heartbeat on its consumer group.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct HeartbeatResult {
    /// True if the group's membership or topics changed, so that every consumer must rebalance.
    pub(crate) changed: bool,
    /// True if the client omitted its subscriptions and the broker does not know them.
    pub(crate) subscriptions_unknown: bool,
}

/// The consumers of all groups.
#[derive(Default)]
pub(crate) struct Consumers {
    groups: BTreeMap<String, Group>,
    memberships: Memberships,
}

#[derive(Default)]
struct Group {
    members: GroupMembers,
    consume_mode: ConsumeMode,
}

impl Consumers {
    /// Applies a heartbeat.
    pub(crate) fn heartbeat(&mut self, beat: Heartbeat<'_>, now: Monotonic) -> HeartbeatResult {
        self.memberships.insert(beat.connection, beat.group);
        let group = self.groups.entry(beat.group.to_owned()).or_default();
        group.consume_mode = beat.consume_mode;
        let joined = group.members.of_client(beat.client).is_none();
        let is_short = beat.subscriptions.is_none();
        if is_short && group.members.touch(beat.connection, now) {
            return HeartbeatResult { changed: joined, subscriptions_unknown: false };
        }
        let member = Member {
            client: beat.client.to_owned(),
            software: beat.software,
            last_heartbeat: now,
            consume_type: beat.consume_mode.consume_type,
            contested_heartbeats: 0,
            is_broadcasting: beat.consume_mode.message_model == MessageModel::Broadcasting,
            starts_at_end: beat.consume_mode.consume_from_where == ConsumeFromWhere::LastOffset,
            versions: BTreeMap::new(),
        };
        let subscriptions = beat.subscriptions.into_iter().flatten().collect();
        let resubscribed = group.members.insert(beat.connection, member, subscriptions);
        HeartbeatResult { changed: joined || resubscribed, subscriptions_unknown: is_short }
    }

    /// Removes a client's connection from a group. Returns true if it was the client's last
    /// connection in that group.
    pub(crate) fn unregister(&mut self, group: &str, connection: u64, client: &str) -> bool {
        let member = self.groups.get(group).and_then(|group| group.members.all().get(&connection));
        if member.is_none_or(|member| member.client != client) {
            return false;
        }
        self.memberships.remove(connection, group);
        self.remove(group, connection)
    }

    /// Removes a closed connection. Returns the groups that lost a consumer.
    pub(crate) fn closed(&mut self, connection: u64) -> BTreeSet<String> {
        let mut groups = self.memberships.take(connection);
        groups.retain(|group| self.remove(group, connection));
        groups
    }

    /// Removes consumers that have sent no heartbeat for `expiry`. Returns the groups that lost a
    /// consumer.
    pub(crate) fn expire(&mut self, now: Monotonic, expiry: Duration) -> BTreeSet<String> {
        let mut silent = Vec::new();
        for (name, group) in &self.groups {
            let members = group.members.all().iter();
            let gone = members.filter(|(_, member)| now.since(member.last_heartbeat) >= expiry);
            silent.extend(gone.map(|(id, member)| (name.clone(), *id, member.client.clone())));
        }
        silent.retain(|(group, connection, client)| self.unregister(group, *connection, client));
        silent.into_iter().map(|(group, ..)| group).collect()
    }

    /// Returns the distinct client IDs of a group.
    pub(crate) fn clients(&self, group: &str) -> BTreeSet<String> {
        self.groups.get(group).map(|group| group.members.clients()).unwrap_or_default()
    }

    /// Returns the connections of a group's consumers.
    pub(crate) fn connections(&self, group: &str) -> Vec<u64> {
        self.groups
            .get(group)
            .map(|group| group.members.all().keys().copied().collect())
            .unwrap_or_default()
    }

    /// Returns the ID of the group's consumer on a connection.
    pub(crate) fn client_on(&self, group: &str, connection: u64) -> Option<String> {
        Some(self.groups.get(group)?.members.all().get(&connection)?.client.clone())
    }

    /// Returns true if `connection` has a push consumer of `topic` that starts the group's queues at the
    /// end. Java's pull consumers report the last offset regardless of their configuration.
    pub(crate) fn starts_at_end(&self, group: &str, topic: &str, connection: u64) -> bool {
        let member = self.groups.get(group).and_then(|group| group.members.all().get(&connection));
        member.is_some_and(|member| {
            member.starts_at_end
                && member.consume_type == ConsumeType::Passively
                && !member.is_broadcasting
                && member.versions.contains_key(topic)
        })
    }

    /// Returns the consumers of a group, with one entry per connection.
    pub(crate) fn members(&self, group: &str) -> Vec<ConsumerEntry> {
        let members = self.groups.get(group).into_iter().flat_map(|group| group.members.all());
        members
            .map(|(connection, member)| ConsumerEntry {
                connection: *connection,
                client: member.client.clone(),
                software: member.software,
            })
            .collect()
    }

    /// Returns a group's consumption settings, or `None` if it has no consumers.
    pub(crate) fn consume_mode(&self, group: &str) -> Option<ConsumeMode> {
        self.groups.get(group).map(|group| group.consume_mode)
    }

    /// Returns a group's subscriptions by topic.
    pub(crate) fn subscriptions(&self, group: &str) -> BTreeMap<String, SubscriptionData> {
        let wanted = self.groups.get(group).into_iter().flat_map(|group| &group.members.topics);
        wanted
            .filter_map(|(topic, wanted)| Some((topic.clone(), wanted.newest()?.data.clone())))
            .collect()
    }

    /// Returns the online groups that subscribe to this topic.
    pub(crate) fn subscribers_of(&self, topic: &str) -> BTreeSet<String> {
        let wanting =
            self.groups.iter().filter(|(_, group)| group.members.topics.contains_key(topic));
        wanting.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the group and the client ID of each broadcast consumer that subscribes to this topic.
    pub(crate) fn broadcast_consumers_of(&self, topic: &str) -> Vec<(String, String)> {
        let mut found = Vec::new();
        for (name, group) in &self.groups {
            if group.consume_mode.message_model == MessageModel::Broadcasting {
                let members = group.members.all().values().filter(|it| {
                    it.versions.contains_key(topic) && !message::topic::is_retry(topic)
                });
                found.extend(members.map(|it| (name.clone(), it.client.clone())));
            }
        }
        found
    }

    /// Returns true if the group is online and subscribes only to other topics. Its committed
    /// offsets in this topic then no longer reflect its progress.
    pub(crate) fn has_unsubscribed(&self, group: &str, topic: &str) -> bool {
        let group = self.groups.get(group);
        group.is_some_and(|group| {
            !group.members.topics.is_empty() && !group.members.topics.contains_key(topic)
        })
    }

    /// Returns true if the group has at least one consumer.
    pub(crate) fn is_online(&self, group: &str) -> bool {
        self.groups.contains_key(group)
    }

    /// Returns true if all consumers of the group are in broadcasting mode.
    pub(crate) fn is_broadcasting(&self, group: &str) -> bool {
        self.groups
            .get(group)
            .is_some_and(|group| group.members.broadcasting == group.members.all().len())
    }

    /// Returns the group's newest subscription to the topic.
    pub(crate) fn subscription(&self, group: &str, topic: &str) -> Option<Arc<Subscription>> {
        self.subscribers(group, topic)?.newest().cloned()
    }

    pub(crate) fn group(&self, group: &str) -> Option<&GroupMembers> {
        Some(&self.groups.get(group)?.members)
    }

    pub(crate) fn subscribers(&self, group: &str, topic: &str) -> Option<&Subscribers> {
        self.group(group)?.topics.get(topic)
    }

    /// Returns the names of the online groups.
    pub(crate) fn names(&self) -> BTreeSet<String> {
        self.groups.keys().cloned().collect()
    }

    /// Records a pull. Returns true if the group's consumers have several filters for the topic.
    pub(crate) fn record_pull(
        &mut self,
        group: &str,
        topic: &str,
        queue_id: u32,
        pull: LastPull,
    ) -> bool {
        let subscribers =
            self.groups.get_mut(group).and_then(|group| group.members.topics.get_mut(topic));
        subscribers.is_some_and(|subscribers| {
            subscribers.pulls.insert(queue_id, pull);
            subscribers.variants.len() > 1
        })
    }

    /// Returns the number of connections in a group.
    pub(crate) fn connection_count(&self, group: &str) -> usize {
        self.groups.get(group).map_or(0, |group| group.members.all().len())
    }

    /// Returns the index of the groups by connection.
    pub(crate) fn memberships(&self) -> &Memberships {
        &self.memberships
    }

    /// Returns the number of online groups.
    pub(crate) fn group_count(&self) -> usize {
        self.groups.len()
    }

    /// Removes a connection from a group. Returns true if its client has no other connection in the
    /// group.
    fn remove(&mut self, name: &str, connection: u64) -> bool {
        let Some(group) = self.groups.get_mut(name) else { return false };
        let Some(gone) = group.members.remove(connection) else { return false };
        let is_last = group.members.of_client(&gone.client).is_none();
        if group.members.all().is_empty() {
            self.groups.remove(name);
        }
        is_last
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::subscription::Filter;

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    fn subscription(version: i64, expression: &str) -> Subscription {
        let filter = Filter::parse(None, expression).ok();
        let sub_string = expression.into();
        let data = SubscriptionData { sub_version: version, sub_string, ..Default::default() };
        Subscription { data, filter }
    }

    fn beat<'a>(connection: u64, client: &'a str, topics: &[&str]) -> Heartbeat<'a> {
        let subscriptions =
            topics.iter().map(|topic| ((*topic).to_owned(), subscription(1, "*"))).collect();
        let subscriptions = Some(subscriptions);
        let (software, consume_mode) = (Software::default(), ConsumeMode::default());
        Heartbeat { group: "g", connection, client, software, consume_mode, subscriptions }
    }

    fn wanting<'a>(connection: u64, client: &'a str, version: i64, tags: &str) -> Heartbeat<'a> {
        let wanted = vec![("T".to_owned(), subscription(version, tags))];
        Heartbeat { subscriptions: Some(wanted), ..beat(connection, client, &[]) }
    }

    #[test]
    fn only_new_consumers_and_topic_changes_trigger_rebalance() {
        let mut consumers = Consumers::default();
        assert!(consumers.heartbeat(beat(1, "a", &["T"]), at(0)).changed);
        assert!(!consumers.heartbeat(beat(1, "a", &["T"]), at(30)).changed);
        assert!(consumers.heartbeat(beat(2, "b", &["T"]), at(31)).changed);
        assert!(consumers.heartbeat(beat(2, "b", &["T", "U"]), at(32)).changed);
        assert!(!consumers.heartbeat(beat(2, "b", &["U"]), at(33)).changed, "`a` still has T");
        assert!(consumers.heartbeat(beat(1, "a", &["U"]), at(34)).changed);
        assert!(consumers.subscription("g", "T").is_none());
    }

    #[test]
    fn reconnected_client_outlives_its_old_connection() {
        let mut consumers = Consumers::default();
        consumers.heartbeat(beat(1, "a", &["T"]), at(0));
        assert!(!consumers.heartbeat(beat(2, "a", &["T"]), at(1)).changed);
        assert_eq!(consumers.clients("g").into_iter().collect::<Vec<_>>(), ["a"]);
        assert!(consumers.closed(1).is_empty());
        assert!(consumers.is_online("g"));
        assert_eq!(consumers.closed(2).into_iter().collect::<Vec<_>>(), ["g"]);
        assert!(!consumers.is_online("g"));
    }

    #[test]
    fn reports_subscribers_and_unsubscribed_groups() {
        let mut consumers = Consumers::default();
        consumers.heartbeat(beat(1, "a", &["T"]), at(0));
        consumers.heartbeat(Heartbeat { group: "h", ..beat(2, "b", &["U"]) }, at(0));
        assert_eq!(consumers.subscribers_of("T"), ["g".to_owned()].into());
        assert!(consumers.has_unsubscribed("h", "T") && !consumers.has_unsubscribed("g", "T"));
        assert!(
            !consumers.has_unsubscribed("offline", "T"),
            "an offline group has not unsubscribed"
        );
        let members: Vec<_> =
            consumers.members("g").into_iter().map(|it| (it.connection, it.client)).collect();
        assert_eq!(members, [(1, "a".to_owned())]);
        assert_eq!(consumers.subscriptions("h").into_keys().collect::<Vec<_>>(), ["U"]);
    }

    #[test]
    fn consumer_without_heartbeats_expires() {
        let mut consumers = Consumers::default();
        consumers.heartbeat(beat(1, "a", &["T"]), at(0));
        consumers.heartbeat(beat(2, "b", &["T"]), at(60));
        let expiry = Duration::from_secs(120);
        assert!(consumers.expire(at(119), expiry).is_empty());
        assert_eq!(consumers.expire(at(120), expiry).len(), 1);
        assert_eq!(consumers.connections("g"), [2]);
    }

    #[test]
    fn only_the_named_client_leaves() {
        let mut consumers = Consumers::default();
        consumers.heartbeat(beat(1, "a", &["T"]), at(0));
        consumers.heartbeat(beat(2, "b", &["T"]), at(0));
        assert!(!consumers.unregister("g", 1, "b"));
        assert!(consumers.unregister("g", 1, "a"));
        assert_eq!(consumers.connections("g"), [2]);
        consumers.heartbeat(Heartbeat { group: "h", ..beat(1, "a", &["T"]) }, at(0));
        assert_eq!(consumers.closed(1), ["h".to_owned()].into());
        assert_eq!(consumers.closed(2), ["g".to_owned()].into());
        assert!(consumers.groups.is_empty() && consumers.memberships == Memberships::default());
    }

    #[test]
    fn each_consumer_keeps_its_latest_filter_whatever_the_versions() {
        let mut consumers = Consumers::default();
        consumers.heartbeat(wanting(1, "an hour ahead", 3_600, "A||B"), at(0));
        for (version, wants, variants) in [(10, "B || A", 1), (20, "B", 2), (15, "C", 2)] {
            consumers.heartbeat(wanting(2, "right", version, wants), at(0));
            let subscribers = consumers.subscribers("g", "T").unwrap();
            assert_eq!(subscribers.on(1).unwrap().filter, Filter::parse(None, "A||B").ok());
            assert_eq!(subscribers.on(2).unwrap().filter, Filter::parse(None, wants).ok());
            assert_eq!(
                (subscribers.variants.len(), subscribers.sender_of(version)),
                (variants, Some(2))
            );
        }
        consumers.heartbeat(wanting(3, "third", 15, "D"), at(0));
        assert_eq!(
            consumers.group("g").unwrap().identify("T", 9, 15),
            None,
            "two filters have the version"
        );
    }

    #[test]
    fn subscription_of_departed_client_is_replaced() {
        let mut consumers = Consumers::default();
        consumers.heartbeat(wanting(1, "an hour ahead", 3_600, "A"), at(0));
        consumers.heartbeat(wanting(2, "right", 10, "B"), at(0));
        assert_eq!(consumers.subscription("g", "T").unwrap().data.sub_string, "A");
        consumers.closed(1);
        consumers.heartbeat(wanting(2, "right", 10, "B"), at(30));
        assert_eq!(consumers.subscription("g", "T").unwrap().data.sub_string, "B");
    }

    #[test]
    fn a_heartbeat_without_subscriptions_keeps_them() {
        let mut consumers = Consumers::default();
        consumers.heartbeat(beat(1, "a", &["T"]), at(0));
        let short = |connection| Heartbeat { subscriptions: None, ..beat(connection, "a", &[]) };
        assert_eq!(consumers.heartbeat(short(1), at(30)), HeartbeatResult::default());
        assert!(consumers.subscription("g", "T").is_some());
        assert!(consumers.expire(at(130), Duration::from_secs(120)).is_empty());
        assert!(consumers.heartbeat(short(2), at(31)).subscriptions_unknown);
    }

    #[test]
    fn client_id_is_a_duplicate_only_while_its_older_connection_sends_heartbeats() {
        let mut consumers = Consumers::default();
        for (connection, duplicates) in [(1, 0), (2, 0), (2, 0), (2, 0), (1, 0), (1, 1)] {
            consumers.heartbeat(beat(connection, "a", &["T"]), at(0));
            assert_eq!(consumers.group("g").unwrap().duplicates().len(), duplicates);
        }
        consumers.closed(2);
        assert!(consumers.group("g").unwrap().duplicates().is_empty());
    }
}
