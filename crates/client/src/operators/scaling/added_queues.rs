//! Prepares a broker for the groups that already consume a topic from other brokers.

use std::collections::{BTreeMap, BTreeSet};

use protocol::RequestCode;
use protocol::body::{
    PrepareQueuesBody, SetMessageRequestModeRequestBody, SubscriptionGroupConfig, TopicConfig,
};

use super::inventory::{Inventory, most_common};
use crate::error::ClientError;
use crate::operators::admin::{Admin, Master};
use crate::operators::definitions::{Definitions, Table};
use crate::operators::plan::{Change, Plan};

/// The number of modes or offsets in one request.
const BATCH_MAX: usize = 1_000;

/// The groups, modes and offsets that a broker lacks for some topics.
#[derive(Clone, Default)]
pub(super) struct Preparation {
    pub(super) groups: BTreeMap<String, SubscriptionGroupConfig>,
    pub(super) modes: Vec<SetMessageRequestModeRequestBody>,
    /// The number of queues that start at offset 0, by group and topic.
    pub(super) offsets: BTreeMap<(String, String), u32>,
}

impl Preparation {
    /// Adds the groups that consume `topic` from `sources`.
    pub(super) fn add(&mut self, target: &Inventory, sources: &[&Inventory], topic: &TopicConfig) {
        let name = &topic.topic_name;
        let consumers: BTreeSet<_> =
            sources.iter().filter_map(|it| it.consumers.get(name)).flatten().collect();
        let modes = || sources.iter().filter_map(|it| it.modes.get(name));
        let groups: BTreeSet<_> =
            modes().flat_map(BTreeMap::keys).chain(consumers.iter().copied()).collect();
        for group in groups {
            if !target.groups.contains_key(group) {
                let config = most_common(sources.iter().filter_map(|it| it.groups.get(group)));
                self.groups.extend(config.map(|config| (group.clone(), config.clone())));
            }
            if target.modes.get(name).is_none_or(|it| !it.contains_key(group)) {
                self.modes.extend(most_common(modes().filter_map(|it| it.get(group))).cloned());
            }
            // With any offset in the topic, the broker starts the other queues at their beginning.
            let has_started = target.topics.contains_key(name)
                && target.consumers.get(name).is_some_and(|it| it.contains(group));
            if consumers.contains(group) && !has_started {
                self.offsets.insert(
                    (group.clone(), name.clone()),
                    topic.read_queue_nums.max(topic.write_queue_nums),
                );
            }
        }
    }

    pub(super) async fn apply(&self, admin: &Admin, target: &Master) -> Result<(), ClientError> {
        let groups = Vec::from_iter(self.groups.iter().map(|(name, config)| {
            (name.clone(), Change::Group { before: None, after: Some(config.clone()) })
        }));
        Plan::copy(admin, target, groups).await?;
        let mut offsets = Vec::new();
        for ((group, topic), count) in &self.offsets {
            offsets.extend((0..*count as i32).map(|id| (group.clone(), topic.clone(), id)));
        }
        let mut modes = self.modes.clone();
        while !offsets.is_empty() || !modes.is_empty() {
            let mut body = PrepareQueuesBody::default();
            body.offsets = offsets.split_off(offsets.len().saturating_sub(BATCH_MAX));
            body.modes = modes.split_off(modes.len().saturating_sub(BATCH_MAX));
            admin.post(&target.address, RequestCode::PREPARE_QUEUES, body.encode()).await?;
        }
        Ok(())
    }
}

impl Admin {
    /// Prepares the master at `address` for those of `topics` that it lacks. Each group that consumes
    /// such a topic from another registered broker gets its settings, its consumption mode and
    /// offset 0. Call this before creating the topics. Returns the names of the groups.
    ///
    /// # Errors
    /// Returns an error if a request fails. RocketMQ and older brokers receive only the settings, and
    /// reject the offsets.
    pub async fn prepare_added_queues(
        &self,
        address: &str,
        topics: &[TopicConfig],
    ) -> Result<BTreeSet<String>, ClientError> {
        let (masters, mut sources) = (self.masters().await?, Vec::new());
        let Some(target) = masters.iter().find(|it| it.address == address) else {
            return Ok(BTreeSet::new());
        };
        for master in &masters {
            if master != target && master.cluster == target.cluster {
                let read = Definitions::read(self, &master.address, &[Table::Consumers]).await;
                let consumers = read.complete()?.consumers;
                if topics.iter().any(|it| consumers.contains_key(&it.topic_name)) {
                    sources.push(self.inventory(master).await?);
                }
            }
        }
        let mut preparation = Preparation::default();
        if !sources.is_empty() {
            let (target, sources) = (self.inventory(target).await?, Vec::from_iter(&sources));
            for topic in topics.iter().filter(|it| !target.topics.contains_key(&it.topic_name)) {
                preparation.add(&target, &sources, topic);
            }
        }
        preparation.apply(self, target).await?;
        Ok(preparation.offsets.into_keys().map(|(group, _)| group).collect())
    }
}
