//! The numbers of failed messages that await a retry.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::body::json::json_body;

/// The response to GET_CONSUME_STATS or GET_BROKER_CONSUME_STATS with [`RetryCounts::FIELD`].
///
/// The default value is unknown for every group. Collecting several brokers' values sums them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct RetryCounts {
    /// The counts above zero, by group and topic.
    pub groups: BTreeMap<String, BTreeMap<String, u64>>,
    /// False if the counts are only lower bounds.
    pub is_complete: bool,
}

impl RetryCounts {
    /// The request field that selects this body. A broker that supports it repeats it in the response.
    pub const FIELD: &str = "countRetries";

    /// Adds `count` messages of a group in a topic.
    pub fn add(&mut self, group: &str, topic: &str, count: u64) {
        if count > 0 {
            let topics = self.groups.entry(group.to_owned()).or_default();
            *topics.entry(topic.to_owned()).or_default() += count;
        }
    }

    /// Returns a group's count in all topics, or `None` if it is unknown.
    pub fn of_group(&self, group: &str) -> Option<u64> {
        let count = self.groups.get(group).map_or(0, |topics| topics.values().sum());
        self.is_complete.then_some(count)
    }

    /// Returns a group's count in one topic, or `None` if it is unknown.
    pub fn of_topic(&self, group: &str, topic: &str) -> Option<u64> {
        let count = self.groups.get(group).and_then(|topics| topics.get(topic));
        self.is_complete.then_some(count.copied().unwrap_or(0))
    }
}

impl<'a> FromIterator<&'a RetryCounts> for RetryCounts {
    fn from_iter<I: IntoIterator<Item = &'a RetryCounts>>(brokers: I) -> Self {
        let mut sum = Self { groups: BTreeMap::new(), is_complete: true };
        for broker in brokers {
            sum.is_complete &= broker.is_complete;
            for (group, topics) in &broker.groups {
                topics.iter().for_each(|(topic, count)| sum.add(group, topic, *count));
            }
        }
        sum
    }
}

json_body!(RetryCounts);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sum_is_unknown_if_any_part_is() {
        let json = br#"{"groups":{"g":{"T":2,"U":1}},"isComplete":true}"#;
        let known = RetryCounts::decode(json).unwrap();
        let sum = RetryCounts::from_iter([&known, &known]);
        assert_eq!(
            [sum.of_group("g"), sum.of_topic("g", "T"), sum.of_group("h")],
            [6, 4, 0].map(Some)
        );
        let partial = RetryCounts::from_iter([&RetryCounts::default(), &known]);
        assert_eq!([partial.of_group("h"), partial.of_topic("g", "T")], [None, None]);
    }
}
