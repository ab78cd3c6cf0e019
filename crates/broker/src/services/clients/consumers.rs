//! The membership and subscriptions of consumer groups.
//!
//! This module performs no I/O: connections are IDs and time is an argument. Methods report changes
//! to a group's membership or topics in their return value, because the caller must then notify the
//! group to rebalance.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use message::topic;
use protocol::body::{ConsumeFromWhere, ConsumeType, MessageModel, SubscriptionData};
use runtime::Monotonic;

use crate::services::clients::group_members::{GroupMembers, Member};
use crate::services::clients::memberships::Memberships;
use crate::services::clients::software::Software;
use crate::services::subscription::Filter;

/// A consumer group's subscription to one topic.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Subscription {
    /// The subscription as sent by the client. Its version is the time of the client's last change,
    /// and a later version replaces an earlier one.
    pub(crate) data: SubscriptionData,
    /// The compiled filter, or `None` if the expression is invalid.
    pub(crate) filter: Option<Filter>,
}

impl Subscription {
    /// Returns true if both subscriptions have the same expression and expression type.
    pub(crate) fn has_same_expression(&self, other: &Self) -> bool {
        self.data.sub_string == other.data.sub_string
            && self.data.expression_type == other.data.expression_type
    }
}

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
    /// A subscription conflict within the group, reported at most once per
    /// [`CONFLICT_LOG_INTERVAL`].
    pub(crate) conflict: Option<Conflict>,
}

/// Two consumers of one group that have different subscriptions. The broker applies only the newest
/// subscription to the whole group, so each consumer misses messages in the other's queues.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Conflict {
    /// The client ID of the other consumer.
    pub(crate) other: String,
    /// A topic on which the subscriptions differ.
    pub(crate) topic: String,
    /// The expression of the consumer that sent the heartbeat, or `None` if it does not subscribe
    /// to the topic.
    pub(crate) wants: Option<String>,
    /// The expression of the other consumer, or `None` if it does not subscribe to the topic.
    pub(crate) other_wants: Option<String>,
}

/// The minimum interval between two reports of a subscription conflict in one group.
pub(crate) const CONFLICT_LOG_INTERVAL: Duration = Duration::from_secs(600);

/// The maximum number of connections that are searched for a consumer to compare subscriptions
/// with. The search skips only the connections of the client that sent the heartbeat.
const CONFLICT_CANDIDATES_MAX: usize = 16;

/// The consumers of all groups.
#[derive(Default)]
pub(crate) struct Consumers {
    groups: BTreeMap<String, Group>,
    memberships: Memberships,
}

#[derive(Default)]
struct Group {
    members: GroupMembers,
    subscriptions: BTreeMap<String, Arc<Subscription>>,
    consume_mode: ConsumeMode,
    /// The time at which a subscription conflict was last reported.
    conflict_logged: Option<Monotonic>,
}

impl Consumers {
    /// Applies a heartbeat.
    pub(crate) fn heartbeat(&mut self, beat: Heartbeat<'_>, now: Monotonic) -> HeartbeatResult {
        self.memberships.insert(beat.connection, beat.group);
        let group = self.groups.entry(beat.group.to_owned()).or_default();
        group.consume_mode = beat.consume_mode;
        let joined = group.members.of_client(beat.client).is_none();
        let Some(subscriptions) = beat.subscriptions else {
            let subscriptions_unknown = !group.members.touch(beat.connection, now);
            if subscriptions_unknown {
                let (client, software) = (beat.client.to_owned(), beat.software);
                let (wants, versions) = (BTreeMap::new(), BTreeMap::new());
                let member = Member { client, software, last_heartbeat: now, wants, versions };
                group.members.insert(beat.connection, member);
            }
            return HeartbeatResult { changed: joined, subscriptions_unknown, conflict: None };
        };
        let expressions = subscriptions
            .iter()
            .filter(|(name, _)| !topic::is_retry(name))
            .map(|(name, subscription)| (name.clone(), subscription.data.sub_string.clone()));
        let versions =
            subscriptions.iter().map(|(name, wanted)| (name.clone(), wanted.data.sub_version));
        let member = Member {
            client: beat.client.to_owned(),
            software: beat.software,
            last_heartbeat: now,
            wants: expressions.collect(),
            versions: versions.collect(),
        };
        let conflict = group.conflict(&member, now);
        let earlier = group.versions_of(beat.connection, beat.client);
        group.members.insert(beat.connection, member);
        let resubscribed = group.subscribe(subscriptions, &earlier);
        HeartbeatResult { changed: joined || resubscribed, subscriptions_unknown: false, conflict }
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
        let wanted = self.groups.get(group).into_iter().flat_map(|group| &group.subscriptions);
        wanted.map(|(topic, wanted)| (topic.clone(), wanted.data.clone())).collect()
    }

    /// Returns the online groups that subscribe to this topic.
    pub(crate) fn subscribers_of(&self, topic: &str) -> BTreeSet<String> {
        let wanting =
            self.groups.iter().filter(|(_, group)| group.subscriptions.contains_key(topic));
        wanting.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the group and the client ID of each broadcast consumer that subscribes to this topic.
    pub(crate) fn broadcast_consumers_of(&self, topic: &str) -> Vec<(String, String)> {
        let mut found = Vec::new();
        for (name, group) in &self.groups {
            if group.consume_mode.message_model == MessageModel::Broadcasting {
                let members =
                    group.members.all().values().filter(|it| it.wants.contains_key(topic));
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
            !group.subscriptions.is_empty() && !group.subscriptions.contains_key(topic)
        })
    }

    /// Returns true if the group has at least one consumer.
    pub(crate) fn is_online(&self, group: &str) -> bool {
        self.groups.contains_key(group)
    }

    /// Returns true if the group consumes in broadcasting mode.
    pub(crate) fn is_broadcasting(&self, group: &str) -> bool {
        self.groups
            .get(group)
            .is_some_and(|group| group.consume_mode.message_model == MessageModel::Broadcasting)
    }

    /// Returns the group's subscription to the topic.
    pub(crate) fn subscription(&self, group: &str, topic: &str) -> Option<Arc<Subscription>> {
        self.groups.get(group)?.subscriptions.get(topic).cloned()
    }

    /// Returns true if the broker has received this subscription version, or a later one, from the
    /// consumer. Versions come from each client's own clock, so they cannot be compared across
    /// clients.
    pub(crate) fn has_version(
        &self,
        group: &str,
        topic: &str,
        connection: u64,
        version: i64,
    ) -> bool {
        let Some(group) = self.groups.get(group) else { return false };
        match group.members.all().get(&connection) {
            Some(member) => member.versions.get(topic).is_some_and(|at| *at >= version),
            // A client may send heartbeats and pulls over different connections.
            None => group.members.version_from(topic, version).is_some(),
        }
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

impl Group {
    /// Returns a difference between the subscriptions of `member` and another consumer, unless a
    /// conflict was reported recently. Comparing with the first other consumer is enough, because
    /// in any conflict at least one consumer differs from it.
    fn conflict(&mut self, member: &Member, now: Monotonic) -> Option<Conflict> {
        let others = |other: &&Member| other.client != member.client;
        let other = self.members.subscribers().take(CONFLICT_CANDIDATES_MAX).find(others)?;
        if member.wants.is_empty() || other.wants == member.wants {
            return None;
        }
        if self.conflict_logged.is_some_and(|logged| now.since(logged) < CONFLICT_LOG_INTERVAL) {
            return None;
        }
        let mut topics = member.wants.keys().chain(other.wants.keys());
        let topic = topics.find(|topic| member.wants.get(*topic) != other.wants.get(*topic))?;
        let conflict = Conflict {
            other: other.client.clone(),
            topic: topic.clone(),
            wants: member.wants.get(topic).cloned(),
            other_wants: other.wants.get(topic).cloned(),
        };
        self.conflict_logged = Some(now);
        Some(conflict)
    }

    /// Returns the subscription versions that a client last sent, on this connection or an earlier
    /// one.
    fn versions_of(&self, connection: u64, client: &str) -> BTreeMap<String, i64> {
        let same = self.members.all().get(&connection).filter(|member| member.client == client);
        let member = same.or_else(|| self.members.of_client(client));
        member.map(|member| member.versions.clone()).unwrap_or_default()
    }

    /// Keeps the newer version of each subscription and drops the topics that are not in `wanted`.
    /// Returns true if the set of topics changed.
    ///
    /// Versions come from client clocks, which may be wrong. A client that changed its own
    /// subscription (compared with `earlier`) therefore always wins, and the subscription of a
    /// client that has left always loses.
    fn subscribe(
        &mut self,
        wanted: Vec<(String, Subscription)>,
        earlier: &BTreeMap<String, i64>,
    ) -> bool {
        let wanted: BTreeMap<String, Subscription> = wanted.into_iter().collect();
        let before = self.subscriptions.len();
        self.subscriptions.retain(|topic, _| wanted.contains_key(topic));
        let mut changed = self.subscriptions.len() != before;
        for (topic, subscription) in wanted {
            let held = self.subscriptions.get(&topic);
            changed |= held.is_none();
            let earlier = earlier.get(&topic);
            let is_newer = match (held, earlier) {
                (None, _) => true,
                (Some(_), Some(at)) if *at != subscription.data.sub_version => true,
                // An unchanged subscription must not override another consumer's more recent
                // change.
                (Some(held), None) if subscription.data.sub_version > held.data.sub_version => true,
                (Some(held), _) => {
                    !subscription.has_same_expression(held)
                        && !self.is_held_by_consumer(&topic, held.data.sub_version)
                }
            };
            if is_newer {
                self.subscriptions.insert(topic, Arc::new(subscription));
            }
        }
        changed
    }

    /// Returns true if a current consumer has this version of the subscription to the topic.
    fn is_held_by_consumer(&self, topic: &str, version: i64) -> bool {
        self.members.version_from(topic, version) == Some(version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        assert!(consumers.heartbeat(beat(2, "b", &["U"]), at(33)).changed);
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
    fn newer_subscription_replaces_older_one() {
        let mut consumers = Consumers::default();
        for (version, expression) in [(5, "A"), (4, "B"), (6, "C"), (6, "D")] {
            let mut beat = beat(1, "a", &[]);
            beat.subscriptions = Some(vec![("T".to_owned(), subscription(version, expression))]);
            consumers.heartbeat(beat, at(0));
        }
        let held = consumers.subscription("g", "T").expect("it is subscribed");
        assert_eq!((held.data.sub_version, held.data.sub_string.as_str()), (6, "C"));
    }

    #[test]
    fn changed_subscription_wins_despite_clock_skew() {
        let mut consumers = Consumers::default();
        for (connection, client, version, wants, counts) in [
            (1, "an hour ahead", 3_600, "A", "A"),
            (2, "right", 10, "A", "A"),
            // The second client changes its subscription, and the first repeats its old one.
            (2, "right", 20, "B", "B"),
            (1, "an hour ahead", 3_600, "A", "B"),
            // The second client's clock is set back.
            (2, "right", 15, "C", "C"),
        ] {
            consumers.heartbeat(wanting(connection, client, version, wants), at(0));
            let held = consumers.subscription("g", "T").unwrap();
            assert_eq!(held.data.sub_string, counts, "{client} at {version}");
        }
        assert!(
            consumers.has_version("g", "T", 1, 3_600) && consumers.has_version("g", "T", 2, 15)
        );
        assert!(!consumers.has_version("g", "T", 2, 30), "that heartbeat has not arrived");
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
    fn subscription_conflicts_are_reported_with_rate_limit() {
        let mut consumers = Consumers::default();
        let wanting = |connection, client, expression| {
            let wanted = vec![
                ("T".to_owned(), subscription(1, expression)),
                // Not every client subscribes to its retry topic.
                (topic::retry(client), subscription(1, "*")),
            ];
            Heartbeat { subscriptions: Some(wanted), ..beat(connection, client, &[]) }
        };
        assert_eq!(consumers.heartbeat(wanting(1, "a", "A"), at(0)).conflict, None);
        assert_eq!(consumers.heartbeat(wanting(2, "b", "A"), at(0)).conflict, None);
        let logged = consumers.heartbeat(wanting(3, "c", "C"), at(1)).conflict;
        let expected = Conflict {
            other: "a".to_owned(),
            topic: "T".to_owned(),
            wants: Some("C".to_owned()),
            other_wants: Some("A".to_owned()),
        };
        assert_eq!(logged, Some(expected));
        assert_eq!(consumers.heartbeat(wanting(3, "c", "C"), at(31)).conflict, None);
        assert!(consumers.heartbeat(wanting(3, "c", "C"), at(601)).conflict.is_some());
        let other_topic = consumers.heartbeat(beat(4, "d", &["U"]), at(1_300)).conflict;
        assert_eq!(other_topic.map(|it| (it.topic, it.other_wants)), Some(("U".to_owned(), None)));
    }
}
