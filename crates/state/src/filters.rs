//! The active filters of the consumer groups whose consumers differ.

use serde::{Deserialize, Serialize};

use crate::hash::{self, Hashed};
use crate::table::Table;

/// The filters of one group in one topic, in their order of activation. Only the broker parses them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct FilterList(Vec<String>);

/// The filters of mixed groups, by group and topic. A uniform group has no entry.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Filters(Table<String, Table<String, FilterList>>);

impl Filters {
    /// Returns true if no group is mixed.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the active filters of a group in a topic.
    pub fn get(&self, group: &str, topic: &str) -> &[String] {
        self.0.get(group).and_then(|topics| topics.get(topic)).map_or(&[], |list| &list.0)
    }

    /// Returns the topics in which a group is mixed.
    pub fn topics_of(&self, group: &str) -> impl Iterator<Item = &String> {
        self.0.get(group).into_iter().flat_map(|topics| topics.keys())
    }

    /// Returns the group and the topic of each entry.
    pub fn keys(&self) -> Vec<(String, String)> {
        self.0.entries().map(|(key, _)| key).collect()
    }

    pub(crate) fn set(&mut self, group: &str, topic: &str, filter: &str, is_active: bool) {
        let mut list = self.get(group, topic).to_vec();
        list.retain(|known| known != filter);
        list.extend(is_active.then(|| filter.to_owned()));
        let key = (group.to_owned(), topic.to_owned());
        if list.is_empty() {
            self.0.remove_in(&key);
        } else {
            self.0.insert_in(&key, FilterList(list));
        }
    }

    pub(crate) fn forget_group(&mut self, group: &str) {
        self.0.remove(group);
    }
}

impl Hashed for FilterList {
    fn hashed(&self) -> u64 {
        hash::of_json(self)
    }
}

impl Hashed for Filters {
    fn hashed(&self) -> u64 {
        self.0.hashed()
    }
}
