//! The table of topics, their settings and their deletions. This module performs no I/O.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use indexmap::IndexMap;
use message::{SysFlag, permission, topic};
use protocol::body::{BodyError, DataVersion, TopicConfig, TopicConfigSerializeWrapper};
use serde::{Deserialize, Serialize};
use store::QueueStarts;

use crate::config::BrokerConfig;
use crate::replicated::change::QueueEnds;

/// The number of changes that are remembered for incremental registrations.
const RECENT_MAX: usize = 1_024;

/// The topics at one point of the log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Topics {
    configs: IndexMap<String, Arc<TopicConfig>, BuildHasherDefault<DefaultHasher>>,
    data_version: DataVersion,
    deletions: Deletions,
    /// The number of changes of `configs` since startup.
    version: u64,
    /// The topics of the last changes, up to and including `version`.
    recent: VecDeque<String>,
    /// The number of changes of `deletions` since startup.
    deletion_changes: u64,
}

/// The latest deletion of each topic's messages.
pub(crate) type Deletions = BTreeMap<String, Deletion>;

/// The messages of one topic that were deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Deletion {
    /// The first remaining offset of each queue.
    starts: QueueEnds,
    /// Delayed and half messages that were stored before this log offset are dropped.
    before: u64,
    /// True if the topic itself was deleted, and has not been created again.
    is_gone: bool,
}

impl PartialEq for Topics {
    fn eq(&self, other: &Self) -> bool {
        (&self.configs, self.data_version) == (&other.configs, other.data_version)
    }
}

impl Topics {
    /// Returns the topic's settings, if the topic exists.
    pub(crate) fn get(&self, topic: &str) -> Option<Arc<TopicConfig>> {
        self.configs.get(topic).cloned()
    }

    /// Returns the names of all topics.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.configs.keys().map(String::as_str)
    }

    /// Returns the table's version, which name servers compare to detect changes.
    pub(crate) fn data_version(&self) -> DataVersion {
        self.data_version
    }

    /// Returns all topics.
    pub(crate) fn all(&self) -> Vec<Arc<TopicConfig>> {
        self.configs.values().cloned().collect()
    }

    /// Returns the topics in name order, except those that a broker derives from its configuration.
    pub(crate) fn replicated(&self, config: &BrokerConfig) -> Vec<Arc<TopicConfig>> {
        let (mut all, system) = (self.all(), system_topics(config));
        all.retain(|it| {
            ![topic::AUTO_CREATE, topic::TRACE].contains(&it.topic_name.as_str())
                && system.iter().all(|system| system.topic_name != it.topic_name)
        });
        all.sort_by(|a, b| a.topic_name.cmp(&b.topic_name));
        all
    }

    /// Returns the number of changes since startup that a registration must include.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Returns a counter that increases whenever the file's contents change.
    pub(crate) fn changes(&self) -> u64 {
        self.version + self.deletion_changes
    }

    /// Returns the existing topics that have changed after `version`, or `None` if any topic may
    /// have changed.
    pub(crate) fn changed_since(&self, version: u64) -> Option<Vec<Arc<TopicConfig>>> {
        let count = usize::try_from(self.version.checked_sub(version)?).ok()?;
        let names = self.recent.range(self.recent.len().checked_sub(count)?..);
        Some(names.filter_map(|name| self.get(name)).collect())
    }

    fn note_change(&mut self, topic: &str, now_ms: u64) {
        self.data_version = self.data_version.next(now_ms as i64);
        self.version += 1;
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(topic.to_owned());
    }

    /// Adds or updates a topic. The version changes even if the settings do not, so that reapplying
    /// the settings also restores them on a name server that was changed directly.
    pub(crate) fn put(&mut self, config: TopicConfig, now_ms: u64) {
        self.note_change(&config.topic_name, now_ms);
        if let Some(deletion) = self.deletions.get_mut(&config.topic_name) {
            deletion.is_gone = false;
        }
        self.configs.insert(config.topic_name.clone(), Arc::new(config));
    }

    /// Increments the version as if every topic had changed.
    pub(crate) fn renew(&mut self, now_ms: u64) {
        self.data_version = self.data_version.next(now_ms as i64);
        self.version += 1;
        self.recent.clear();
    }

    /// Replaces the whole table.
    pub(crate) fn replace(&mut self, other: Self, deletions: Deletions) {
        let (version, deletion_changes) = (self.version + 1, self.deletion_changes);
        *self = Self { version, deletion_changes, deletions, recent: VecDeque::new(), ..other };
    }

    /// Removes a topic after [`Topics::delete_messages`].
    pub(crate) fn remove(&mut self, topic: &str, now_ms: u64) {
        if self.configs.swap_remove(topic).is_some() {
            self.note_change(topic, now_ms);
        }
        self.deletions.entry(topic.to_owned()).or_default().is_gone = true;
    }

    /// Records that the record at log offset `at` deletes the topic's messages before `ends`.
    pub(crate) fn delete_messages(&mut self, topic: &str, ends: &QueueEnds, at: u64) {
        self.raise_starts(topic, ends).before = at;
        self.deletion_changes += 1;
    }

    fn raise_starts(&mut self, topic: &str, starts: &QueueEnds) -> &mut Deletion {
        let deletion = self.deletions.entry(topic.to_owned()).or_default();
        for (id, start) in starts {
            let known = deletion.starts.entry(*id).or_default();
            self.deletion_changes += u64::from(*known < *start);
            *known = (*start).max(*known);
        }
        deletion
    }

    /// Adds deletions that the store performed without a state record.
    pub(crate) fn import_queue_starts(&mut self, all: &QueueStarts) {
        for (topic, starts) in all {
            self.raise_starts(topic, starts);
        }
    }

    /// Limits the deletions to a log that ends at `end`, and to the ends of its queues.
    pub(crate) fn lower_deletions(&mut self, end: u64, end_of: impl Fn(&str, u32) -> u64) {
        for (topic, deletion) in &mut self.deletions {
            deletion.before = deletion.before.min(end);
            for (id, start) in &mut deletion.starts {
                *start = end_of(topic, *id).min(*start);
            }
        }
    }

    /// Returns the deletions, which are saved with the table.
    pub(crate) fn deletions(&self) -> &Deletions {
        &self.deletions
    }

    /// Returns true if the topic was deleted and does not exist.
    pub(crate) fn is_deleted(&self, topic: &str) -> bool {
        self.deletions.get(topic).is_some_and(|it| it.is_gone) && !self.configs.contains_key(topic)
    }

    /// Returns the first remaining offset of each of the topic's queues with deleted messages.
    pub(crate) fn queue_starts(&self, topic: &str) -> QueueEnds {
        self.deletions.get(topic).map(|it| it.starts.clone()).unwrap_or_default()
    }

    /// Returns [`Topics::queue_starts`] for all topics.
    pub(crate) fn all_queue_starts(&self) -> QueueStarts {
        self.deletions.iter().map(|(topic, it)| (topic.clone(), it.starts.clone())).collect()
    }

    /// Returns the queue for a delayed or half message that was stored at log offset `stored_at`,
    /// or `None` if its topic has been deleted since. If the topic has shrunk, the result is a
    /// queue that still exists.
    pub(crate) fn route(&self, topic: &str, queue_id: u32, stored_at: u64) -> Option<u32> {
        if self.is_deleted(topic)
            || self.deletions.get(topic).is_some_and(|it| stored_at < it.before)
        {
            return None;
        }
        let config = self.configs.get(topic);
        let count = config.map_or(0, |it| it.write_queue_nums.max(it.read_queue_nums));
        Some(queue_id.checked_rem(count).unwrap_or(queue_id))
    }

    /// Adds the system topics that are missing. Existing settings are kept.
    pub(crate) fn add_system_topics(&mut self, config: &BrokerConfig, now_ms: u64) {
        let before = self.configs.len();
        for system in system_topics(config) {
            self.configs.entry(system.topic_name.clone()).or_insert_with(|| Arc::new(system));
        }
        if self.configs.len() != before {
            self.renew(now_ms);
        }
    }

    /// Returns the settings for an automatically created topic: those of the template, with no more
    /// queues than the client requested. Returns `None` if the template is missing or not
    /// inheritable.
    pub(crate) fn derive(
        &self,
        topic: &str,
        template: &str,
        queue_nums_asked: i32,
    ) -> Option<TopicConfig> {
        let template = self.configs.get(template)?;
        if !permission::is_inherited(template.perm) {
            return None;
        }
        let queue_nums = u32::try_from(queue_nums_asked).unwrap_or(0);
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
    pub(crate) fn to_wrapper(&self) -> TopicConfigSerializeWrapper {
        TopicConfigSerializeWrapper {
            topic_config_table: self
                .configs
                .iter()
                .map(|(name, config)| (name.clone(), (**config).clone()))
                .collect(),
            data_version: self.data_version,
        }
    }

    /// Reads `topics.json`.
    pub(crate) fn from_json(text: &[u8]) -> Result<Self, BodyError> {
        let wrapper = TopicConfigSerializeWrapper::decode(text)?;
        let configs = wrapper.topic_config_table.into_iter();
        Ok(Self {
            configs: configs.map(|(name, config)| (name, Arc::new(config))).collect(),
            data_version: wrapper.data_version,
            ..Self::default()
        })
    }
}

/// Returns a topic configuration with equal numbers of read and write queues.
pub(crate) fn plain(topic: &str, queue_nums: u32, perm: u32) -> TopicConfig {
    TopicConfig {
        topic_name: topic.to_owned(),
        read_queue_nums: queue_nums,
        write_queue_nums: queue_nums,
        perm,
        ..TopicConfig::default()
    }
}

/// Returns the system flag bits that messages inherit from their topic.
pub(crate) fn sys_flag(topic: &TopicConfig) -> u32 {
    if topic.topic_filter_type == TopicConfig::MULTI_TAG { SysFlag::MULTI_TAGS } else { 0 }
}

/// Returns the topics that a RocketMQ 4.9.8 broker creates at startup.
fn system_topics(config: &BrokerConfig) -> Vec<TopicConfig> {
    let read_write = permission::READ | permission::WRITE;
    let inherited = read_write | permission::INHERIT;
    let mut topics = vec![
        plain(topic::SELF_TEST, 1, read_write),
        plain(topic::BENCHMARK, 1024, read_write),
        plain(topic::OFFSET_MOVED_EVENT, 1, read_write),
        plain(topic::SCHEDULE, config.store.delay_levels.max().max(18), read_write),
        plain(&topic::reply(&config.cluster), 1, read_write),
        plain(&config.cluster, 16, inherited),
        plain(&config.name, 1, inherited),
    ];
    if config.auto_create_topic {
        topics.push(plain(topic::AUTO_CREATE, config.default_topic_queue_nums, inherited));
    }
    if config.trace_topic {
        topics.push(plain(topic::TRACE, 1, read_write));
    }
    topics
}

#[cfg(test)]
mod tests {
    use store::StoreConfig;

    use super::*;

    impl Topics {
        fn with_system_topics(mut self, config: &BrokerConfig, now_ms: u64) -> Self {
            self.add_system_topics(config, now_ms);
            self
        }
    }

    fn config() -> BrokerConfig {
        BrokerConfig::new("b", StoreConfig::default())
    }

    #[test]
    fn a_new_broker_has_the_template_and_its_own_topics() {
        let topics = Topics::default().with_system_topics(&config(), 5);
        assert_eq!(topics.get("TBW102").map(|t| (t.write_queue_nums, t.perm)), Some((8, 7)));
        assert!(topics.get("DefaultCluster_REPLY_TOPIC").is_some());
        let again = topics.clone().with_system_topics(&config(), 6);
        assert_eq!(topics, again);
    }

    #[test]
    fn without_auto_creation_there_is_no_template() {
        let config = BrokerConfig { auto_create_topic: false, ..config() };
        let topics = Topics::default().with_system_topics(&config, 5);
        assert_eq!(topics.derive("T", "TBW102", 4), None);
    }

    #[test]
    fn a_derived_topic_has_the_lesser_number_of_queues_and_does_not_inherit() {
        let topics = Topics::default().with_system_topics(&config(), 5);
        for (asked, given) in [(4, 4), (100, 8), (0, 1), (-3, 1)] {
            let derived = topics.derive("T", "TBW102", asked).expect("the template is inherited");
            assert_eq!((derived.write_queue_nums, derived.read_queue_nums), (given, given));
            assert_eq!(derived.perm, 6);
        }
        assert_eq!(topics.derive("T", "BenchmarkTest", 4), None);
        assert_eq!(topics.derive("T", "unknown", 4), None);
    }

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

    #[test]
    fn recent_changes_are_listed_until_all_topics_change() {
        let mut topics = Topics::default();
        topics.put(plain("A", 1, 6), 1);
        topics.put(plain("B", 1, 6), 2);
        assert_eq!(topics.changed_since(1), Some(vec![Arc::new(plain("B", 1, 6))]));
        topics.renew(3);
        assert_eq!((topics.changed_since(2), topics.changed_since(3)), (None, Some(Vec::new())));
    }

    #[test]
    fn file_round_trips() {
        let topics = Topics::default().with_system_topics(&config(), 5);
        let json = topics.to_wrapper().encode();
        assert_eq!(Topics::from_json(&json).expect("the output parses"), topics);
    }
}
