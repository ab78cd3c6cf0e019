//! Topic subscriptions and their filters. Performs no I/O.
//!
//! Tag filters are applied by the broker and again by the client. SQL92 filters are applied only by
//! the broker.

use std::collections::BTreeSet;

use protocol::body::SubscriptionData;

/// A topic and a filter that selects which of its messages to receive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscription {
    /// The topic name.
    pub topic: String,
    /// The tag expression: `*` for all messages, or tags separated by `||`.
    pub tags: String,
    /// An SQL92 condition on message properties, such as `region = 'eu' AND amount > 100`. If set,
    /// the broker uses it instead of `tags`.
    pub condition: Option<String>,
}

impl Subscription {
    /// Subscribes to the messages of a topic that match `tags`, which is `*` or a list of tags
    /// separated by `||`.
    pub fn new(topic: impl Into<String>, tags: impl Into<String>) -> Self {
        Self { topic: topic.into(), tags: tags.into(), condition: None }
    }

    /// Subscribes to all messages of a topic.
    pub fn all(topic: impl Into<String>) -> Self {
        Self::new(topic, "*")
    }

    /// Subscribes to the messages of a topic whose properties satisfy an SQL92 condition.
    ///
    /// The broker evaluates the condition. If the broker cannot parse it, the consumer is treated
    /// as having no subscription.
    pub fn sql(topic: impl Into<String>, condition: impl Into<String>) -> Self {
        Self { condition: Some(condition.into()), ..Self::all(topic) }
    }

    /// Parses the tag expression into a filter.
    pub fn wanted(&self) -> TagFilter {
        let tags = self.tags.split("||").map(str::trim).filter(|tag| !tag.is_empty());
        let tags: BTreeSet<String> = tags.map(str::to_owned).collect();
        TagFilter(if tags.contains("*") { BTreeSet::new() } else { tags })
    }

    /// Converts the subscription to its wire format. `version` is the subscription time in
    /// milliseconds; brokers keep the highest version.
    pub fn data(&self, version: i64) -> SubscriptionData {
        if let Some(condition) = &self.condition {
            return SubscriptionData {
                topic: self.topic.clone(),
                sub_string: condition.clone(),
                sub_version: version,
                expression_type: SubscriptionData::SQL92.to_owned(),
                ..SubscriptionData::default()
            };
        }
        let tags = self.wanted().0;
        let expression = if tags.is_empty() {
            "*".to_owned()
        } else {
            Vec::from_iter(tags.clone()).join(" || ")
        };
        SubscriptionData {
            topic: self.topic.clone(),
            sub_string: expression,
            code_set: tags.iter().map(|tag| message::java_hash(tag)).collect(),
            tags_set: tags.into_iter().collect(),
            sub_version: version,
            ..SubscriptionData::default()
        }
    }
}

/// Subscribes to all messages of the named topic.
impl From<&str> for Subscription {
    fn from(topic: &str) -> Self {
        Self::all(topic)
    }
}

/// Subscribes to all messages of the named topic.
impl From<String> for Subscription {
    fn from(topic: String) -> Self {
        Self::all(topic)
    }
}

/// A set of subscribed tags. An empty set matches all messages.
///
/// Brokers filter by tag hash, so the client uses this filter to remove hash collisions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TagFilter(BTreeSet<String>);

impl TagFilter {
    /// Returns true if a message with this tag matches the filter.
    pub fn wants(&self, tag: Option<&str>) -> bool {
        self.0.is_empty() || tag.is_some_and(|tag| self.0.contains(tag))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_split_trimmed_and_compared_exactly() {
        let filter = Subscription::new("T", " TagA || TagB||").wanted();
        assert!(filter.wants(Some("TagA")) && filter.wants(Some("TagB")));
        assert!(!filter.wants(Some("Tag")) && !filter.wants(None));
    }

    #[test]
    fn star_or_empty_expression_matches_everything() {
        for all in ["*", "", "  ", "TagA || *"] {
            assert!(Subscription::new("T", all).wanted().wants(None), "{all:?}");
            assert_eq!(Subscription::new("T", all).data(1).sub_string, "*");
        }
    }

    #[test]
    fn distinguishes_tags_with_the_same_hash() {
        assert_eq!(message::java_hash("Aa"), message::java_hash("BB"));
        assert!(!Subscription::new("T", "Aa").wanted().wants(Some("BB")));
    }

    #[test]
    fn sql_condition_is_not_evaluated_by_the_client() {
        let subscription = Subscription::sql("TopicA", "amount > 100");
        assert!(subscription.wanted().wants(None));
        let data = subscription.data(7);
        assert_eq!((&*data.expression_type, &*data.sub_string), ("SQL92", "amount > 100"));
        assert!(data.tags_set.is_empty() && data.code_set.is_empty());
    }

    #[test]
    fn a_heartbeat_carries_the_hash_of_every_tag() {
        let data = Subscription::new("TopicA", "TagA || TagB").data(7);
        assert_eq!(Vec::from_iter(data.code_set), [2_598_919, 2_598_920]);
        assert_eq!((data.sub_string.as_str(), data.sub_version), ("TagA || TagB", 7));
    }
}
