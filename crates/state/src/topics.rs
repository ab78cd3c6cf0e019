//! The table of topics, their settings and their deletions.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use message::{SysFlag, permission};
use protocol::body::{BodyError, DataVersion, TopicConfig, TopicConfigSerializeWrapper};
use rpds::HashTrieMapSync;
use serde::{Deserialize, Serialize};

use crate::hash::{self, Hashed};
use crate::{Effect, QueueEnds, Table};

/// The topics at one point of the log.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Topics {
    /// A hash map, because every pull looks up its topic. Only `insert` and `remove` change it.
    configs: HashTrieMapSync<String, Arc<TopicConfig>, BuildHasherDefault<DefaultHasher>>,
    /// The hash of all `configs`.
    hash: u64,
    data_version: DataVersion,
    deletions: Deletions,
}

/// The latest deletion of each topic's messages.
pub type Deletions = Table<String, Deletion>;

/// The messages of one topic that were deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Deletion {
    /// The first remaining offset of each queue.
    starts: QueueEnds,
    /// Delayed and half messages that were stored before this log offset are dropped.
    before: u64,
    /// True if the topic itself was deleted, and has not been created again.
    is_gone: bool,
}

impl Hashed for Deletion {
    fn hashed(&self) -> u64 {
        hash::of_json(self)
    }
}

impl Topics {
    /// Returns the topic's settings, if the topic exists.
    pub fn get(&self, topic: &str) -> Option<Arc<TopicConfig>> {
        self.configs.get(topic).cloned()
    }

    /// Returns the names of all topics.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.configs.keys().map(String::as_str)
    }

    /// Returns the table's version, which name servers compare to detect changes.
    pub fn data_version(&self) -> DataVersion {
        self.data_version
    }

    /// Returns all topics.
    pub fn all(&self) -> Vec<Arc<TopicConfig>> {
        self.configs.values().cloned().collect()
    }

    /// Adds or updates a topic. The version changes even if the settings do not, so that reapplying
    /// the settings also restores them on a name server that was changed directly.
    pub(crate) fn put(&mut self, config: TopicConfig, now_ms: u64) {
        self.data_version = self.data_version.next(now_ms as i64);
        if self.deletions.contains_key(&config.topic_name) {
            self.update_deletion(&config.topic_name, |deletion| deletion.is_gone = false);
        }
        self.insert(config);
    }

    fn insert(&mut self, config: TopicConfig) {
        self.hash ^= hash::of_entries(self.configs.get(&config.topic_name)) ^ config.hashed();
        self.configs.insert_mut(config.topic_name.clone(), Arc::new(config));
    }

    /// Removes a topic after [`Topics::delete_messages`].
    pub(crate) fn remove<'a>(&mut self, topic: &'a str, now_ms: u64) -> Option<Effect<'a>> {
        self.update_deletion(topic, |deletion| deletion.is_gone = true);
        self.hash ^= self.configs.get(topic)?.hashed();
        self.configs.remove_mut(topic);
        self.data_version = self.data_version.next(now_ms as i64);
        Some(Effect::TopicChanged(topic))
    }

    /// Records that the record at log offset `at` deletes the topic's messages before `ends`.
    pub(crate) fn delete_messages<'a>(
        &mut self,
        topic: &'a str,
        ends: &QueueEnds,
        at: u64,
    ) -> Effect<'a> {
        self.raise_starts(topic, ends);
        self.update_deletion(topic, |deletion| deletion.before = at);
        Effect::MessagesDeleted(topic)
    }

    pub(crate) fn raise_starts(&mut self, topic: &str, starts: &QueueEnds) {
        self.update_deletion(topic, |deletion| {
            for (id, start) in starts {
                let known = deletion.starts.entry(*id).or_default();
                *known = (*start).max(*known);
            }
        });
    }

    fn update_deletion(&mut self, topic: &str, update: impl FnOnce(&mut Deletion)) {
        let mut deletion = self.deletions.get(topic).cloned().unwrap_or_default();
        update(&mut deletion);
        if self.deletions.get(topic) != Some(&deletion) {
            self.deletions.insert(topic.to_owned(), deletion);
        }
    }

    /// Returns true if `other` is an unchanged clone apart from its deletions. Takes constant time.
    pub fn is_same(&self, other: &Self) -> bool {
        self.configs.ptr_eq(&other.configs) && self.data_version == other.data_version
    }

    /// Returns the hash of all topics and deletions, except those of the `excluded` topics.
    pub(crate) fn hashed_without(&self, excluded: &BTreeSet<String>) -> u64 {
        let configs = hash::of_entries(excluded.iter().filter_map(|it| self.configs.get(it)));
        let deletions = excluded.iter().filter_map(|it| self.deletions.get_key_value(it));
        (self.hash ^ configs, self.deletions.hashed() ^ hash::of_entries(deletions)).hashed()
    }

    /// Returns the table with a new version, as if every topic had changed.
    pub fn renewed(&self, now_ms: u64) -> Self {
        Self { data_version: self.data_version.next(now_ms as i64), ..self.clone() }
    }

    /// Returns the table with the deletions of a snapshot.
    pub fn with_deletions(self, deletions: Deletions) -> Self {
        Self { deletions, ..self }
    }

    /// Returns the table with the deletions that the store performed without a state record.
    pub fn with_queue_starts(mut self, all: &BTreeMap<String, QueueEnds>) -> Self {
        all.iter().for_each(|(topic, starts)| self.raise_starts(topic, starts));
        self
    }

    /// Returns the table with its deletions limited to the log's `end` and the ends of the queues.
    pub fn lowered_to(mut self, end: u64, end_of: impl Fn(&str, u32) -> u64) -> Self {
        for topic in self.deletions.clone().keys() {
            self.update_deletion(topic, |deletion| {
                deletion.before = deletion.before.min(end);
                deletion.starts.iter_mut().for_each(|(id, at)| *at = end_of(topic, *id).min(*at));
            });
        }
        self
    }

    /// Returns the deletions, which are saved with the table.
    pub fn deletions(&self) -> &Deletions {
        &self.deletions
    }

    pub(crate) fn deletions_mut(&mut self) -> &mut Deletions {
        &mut self.deletions
    }

    /// Returns true if the topic was deleted and does not exist.
    pub fn is_deleted(&self, topic: &str) -> bool {
        self.deletions.get(topic).is_some_and(|it| it.is_gone) && !self.configs.contains_key(topic)
    }

    /// Returns the first remaining offset of each of the topic's queues with deleted messages.
    pub fn queue_starts(&self, topic: &str) -> QueueEnds {
        self.deletions.get(topic).map(|it| it.starts.clone()).unwrap_or_default()
    }

    /// Returns the first offset of a queue that has neither expired nor been deleted.
    pub fn queue_start(&self, topic: &str, queue_id: u32) -> u64 {
        self.deletions.get(topic).and_then(|it| it.starts.get(&queue_id)).copied().unwrap_or(0)
    }

    /// Returns [`Topics::queue_starts`] for all topics.
    pub fn all_queue_starts(&self) -> BTreeMap<String, QueueEnds> {
        self.deletions.iter().map(|(topic, it)| (topic.clone(), it.starts.clone())).collect()
    }

    /// Returns the queue for a delayed or half message that was stored at log offset `stored_at`,
    /// or `None` if its topic has been deleted since. If the topic has shrunk, the result is a
    /// queue that still exists.
    pub fn route(&self, topic: &str, queue_id: u32, stored_at: u64) -> Option<u32> {
        if self.is_deleted(topic)
            || self.deletions.get(topic).is_some_and(|it| stored_at < it.before)
        {
            return None;
        }
        let config = self.configs.get(topic);
        let count = config.map_or(0, |it| it.write_queue_nums.max(it.read_queue_nums));
        Some(queue_id.checked_rem(count).unwrap_or(queue_id))
    }

    /// Returns the table with the missing topics of `defaults`. Existing settings are kept.
    pub fn with_defaults(mut self, mut defaults: Vec<TopicConfig>, now_ms: u64) -> Self {
        defaults.retain(|it| !self.configs.contains_key(&it.topic_name));
        // The first of two topics with the same name takes precedence.
        defaults.iter().rev().for_each(|config| self.insert(config.clone()));
        if defaults.is_empty() { self } else { self.renewed(now_ms) }
    }

    /// Returns the table without those of `defaults` that still have their default settings.
    pub fn without_defaults(mut self, defaults: Vec<TopicConfig>, now_ms: u64) -> Self {
        for config in defaults {
            if self.get(&config.topic_name).as_deref() == Some(&config) {
                self.hash ^= config.hashed();
                self.configs.remove_mut(&config.topic_name);
                self = self.renewed(now_ms);
            }
        }
        self
    }

    /// Returns the settings for an automatically created topic: those of the template, with no more
    /// queues than the client requested. Returns `None` if the template is missing or not
    /// inheritable.
    pub fn derive(&self, topic: &str, template: &str, requested: i32) -> Option<TopicConfig> {
        let template = self.configs.get(template)?;
        if !permission::is_inherited(template.perm) {
            return None;
        }
        let queue_nums = u32::try_from(requested).unwrap_or(0);
        Some(TopicConfig {
            topic_name: topic.to_owned(),
            read_queue_nums: queue_nums.clamp(1, template.write_queue_nums.max(1)),
            write_queue_nums: queue_nums.clamp(1, template.write_queue_nums.max(1)),
            perm: template.perm & !permission::INHERIT,
            ..(**template).clone()
        })
    }

    /// Returns the contents of `topics.json`, which are also used by GET_ALL_TOPIC_CONFIG and by
    /// registration.
    pub fn to_wrapper(&self) -> TopicConfigSerializeWrapper {
        let configs = self.configs.iter().map(|(name, it)| (name.clone(), (**it).clone()));
        let (topic_config_table, data_version) = (configs.collect(), self.data_version);
        TopicConfigSerializeWrapper { topic_config_table, data_version }
    }

    /// Reads `topics.json`.
    pub fn from_json(text: &[u8]) -> Result<Self, BodyError> {
        let wrapper = TopicConfigSerializeWrapper::decode(text)?;
        let hash = hash::of_entries(wrapper.topic_config_table.values());
        let configs = wrapper.topic_config_table.into_iter();
        Ok(Self {
            configs: configs.map(|(name, config)| (name, Arc::new(config))).collect(),
            hash,
            data_version: wrapper.data_version,
            ..Self::default()
        })
    }
}

/// Returns a topic configuration with equal numbers of read and write queues.
pub fn plain(topic: &str, queue_nums: u32, perm: u32) -> TopicConfig {
    TopicConfig {
        topic_name: topic.to_owned(),
        read_queue_nums: queue_nums,
        write_queue_nums: queue_nums,
        perm,
        ..TopicConfig::default()
    }
}

/// Returns the system flag bits that messages inherit from their topic.
pub fn sys_flag(topic: &TopicConfig) -> u32 {
    if topic.topic_filter_type == TopicConfig::MULTI_TAG { SysFlag::MULTI_TAGS } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_put_creates_a_new_version() {
        let mut topics = Topics::default();
        let versions = [(4, 9), (4, 9), (5, 9)].map(|(queue_nums, now)| {
            topics.put(plain("T", queue_nums, 6), now);
            topics.data_version()
        });
        assert!(versions[0] != versions[1] && versions[1] != versions[2]);
    }

    #[test]
    fn pending_messages_follow_a_shrink_and_are_dropped_by_a_deletion() {
        let mut topics = Topics::default();
        topics.put(plain("T", 2, 6), 1);
        assert_eq!((topics.route("T", 1, 10), topics.route("T", 6, 10)), (Some(1), Some(0)));
        topics.delete_messages("T", &[(0, 4)].into(), 100);
        topics.remove("T", 2);
        assert_eq!((topics.route("T", 1, 10), topics.route("T", 1, 150)), (None, None));
        topics.put(plain("T", 2, 6), 3);
        assert_eq!((topics.route("T", 1, 10), topics.route("T", 1, 150)), (None, Some(1)));
    }
}
