//! Reads and changes the topics and subscription groups.
//!
//! A change takes effect when its state record is committed. Only the leader can append such a
//! record, so any other replica treats a group that it would create as having default settings.

use std::collections::BTreeMap;
use std::sync::Arc;

use message::{group, topic};
use protocol::ResponseCode;
use protocol::body::{ConsumerData, KvTable, SubscriptionGroupConfig, TopicConfig};
use state::{Change, QueueEnds, Topics, groups, topics};

use crate::base::Refusal;
use crate::commit::{Committed, Exemption, StateLog};
use crate::log::{Replica, deref_to_replica};
use crate::services::later_names::LaterNames;

/// The topic table and the subscription group table.
pub(crate) struct Tables {
    pub(crate) replica: Replica,
    /// The state log, if this broker is the leader.
    pub(crate) log: Option<Arc<StateLog>>,
    /// True if the topic file did not exist at startup.
    pub(crate) are_new: bool,
    pub(crate) later_names: LaterNames,
    /// Present if the disk [ignores case](runtime::Disk::ignores_case). It is held from the check
    /// of a new topic's name until the topic exists.
    pub(crate) case_check: Option<tokio::sync::Mutex<()>>,
}

deref_to_replica!(Tables.replica);

impl Tables {
    /// Returns a topic's configuration, if the topic exists.
    pub(crate) fn topic(&self, topic: &str) -> Option<Arc<TopicConfig>> {
        self.state().topics.get(topic)
    }

    /// Returns a group's configuration, if the group exists.
    pub(crate) fn group(&self, group: &str) -> Option<Arc<SubscriptionGroupConfig>> {
        self.state().groups.get(group)
    }

    /// See [`Topics::route`].
    pub(crate) fn route(&self, topic: &str, queue_id: u32, stored_at: u64) -> Option<u32> {
        self.state().topics.route(topic, queue_id, stored_at)
    }

    /// Returns the topic's configuration, or TOPIC_NOT_EXIST.
    pub(crate) fn known_topic(&self, topic: &str) -> Result<Arc<TopicConfig>, Refusal> {
        let missing = || format!("topic[{topic}] not exist");
        self.topic(topic).ok_or_else(|| Refusal::new(ResponseCode::TOPIC_NOT_EXIST, missing()))
    }

    /// On the leader, waits until the records of earlier leaders are applied.
    pub(crate) async fn wait_until_ready(&self) -> Result<(), Refusal> {
        let Some(log) = &self.log else { return Ok(()) };
        log.wait_until_ready().await
    }

    /// Adds or updates topics.
    pub(crate) async fn put_topics(
        &self,
        log: &StateLog,
        configs: Vec<TopicConfig>,
    ) -> Result<Committed, Refusal> {
        self.submit(log, configs.into_iter().map(|it| put_topic(it, false)).collect()).await
    }

    /// Submits changes that may create topics.
    async fn submit(&self, log: &StateLog, changes: Vec<Change>) -> Result<Committed, Refusal> {
        let changes = self.later_names.annotate(changes);
        let Some(lock) = &self.case_check else { return log.submit(changes).await };
        let _checking = lock.lock().await;
        self.check_case(changes.iter().filter_map(|change| match change {
            Change::PutTopic { config, .. } => Some(config.topic_name.as_str()),
            _ => None,
        }))?;
        log.submit(changes).await
    }

    /// Rejects a new topic whose name differs only in case from another, if the disk ignores case.
    /// The two topics would share their ConsumeQueue files.
    fn check_case<'a>(&self, names: impl IntoIterator<Item = &'a str>) -> Result<(), Refusal> {
        if self.case_check.is_none() {
            return Ok(());
        }
        let topics = &self.state().topics;
        let mut taken: BTreeMap<_, _> =
            topics.names().map(|name| (name.to_ascii_lowercase(), name)).collect();
        for name in names.into_iter().filter(|name| topics.get(name).is_none()) {
            let other = *taken.entry(name.to_ascii_lowercase()).or_insert(name);
            if other != name {
                let remark = format!(
                    "failed to create the topic {name}: it differs from {other} only in case, \
                     which the broker's file system ignores; use another name"
                );
                return Err(Refusal::system(remark));
            }
        }
        Ok(())
    }

    /// Returns the topic, creating it with `make` if it does not exist. Returns `None` if it does
    /// not exist and `make` returns `None`, or this broker is not the leader.
    pub(crate) async fn topic_or(
        &self,
        topic: &str,
        make: impl FnOnce(&Topics) -> Option<TopicConfig>,
    ) -> Result<Option<Arc<TopicConfig>>, Refusal> {
        let known = self.topic(topic);
        let (None, Some(log)) = (&known, &self.log) else { return Ok(known) };
        log.wait_until_ready().await?;
        let missing = self.topic(topic).is_none().then(|| make(&self.state().topics));
        if let Some(config) = missing.flatten() {
            let committed = self.submit(log, vec![put_topic(config, true)]).await?;
            committed.accept_unreplicated(Exemption::AutomaticCreation);
        }
        Ok(self.topic(topic))
    }

    /// Recreates the system topics of former names that have received messages since their removal.
    pub(crate) async fn restore_retired_topics(&self) -> Result<(), Refusal> {
        for config in &self.machine.retired_topics {
            let name = &config.topic_name;
            if !self.store.next_offsets(name).is_empty() {
                self.topic_or(name, |known| (!known.is_deleted(name)).then(|| config.clone()))
                    .await?;
            }
        }
        Ok(())
    }

    /// Applies a name server's list of ordered topics, to all topics or to `only` these.
    pub(crate) fn set_orders(
        &self,
        ordered: &KvTable,
        only: Option<&[String]>,
    ) -> Result<(), Refusal> {
        let Some(log) = &self.log else { return Ok(()) };
        let candidates = match only {
            Some(names) => names.iter().filter_map(|name| self.topic(name)).collect(),
            None => self.state().topics.all(),
        };
        for config in candidates {
            let is_ordered = ordered.table.contains_key(&config.topic_name);
            if is_ordered != config.order {
                let topic = config.topic_name.clone();
                log.queue(Change::SetOrdered { topic, is_ordered })?;
            }
        }
        Ok(())
    }

    /// Adds or updates groups. Changes nothing if a new group has an invalid name.
    pub(crate) async fn put_groups(
        &self,
        log: &StateLog,
        configs: Vec<SubscriptionGroupConfig>,
    ) -> Result<Committed, Refusal> {
        for config in configs.iter().filter(|it| self.group(&it.group_name).is_none()) {
            check_group(&config.group_name)?;
        }
        let put = |config| Change::PutGroup { config, if_absent: false };
        log.submit(self.later_names.annotate(configs.into_iter().map(put).collect())).await
    }

    /// Has the effect of [`Tables::group_or_default`] and [`Tables::retry_topic`] for each consumer
    /// with a valid group name, but waits for the log only once.
    pub(crate) async fn create_consumer_groups(
        &self,
        consumers: &[ConsumerData],
    ) -> Result<(), Refusal> {
        let mut changes = Vec::new();
        for ConsumerData { group_name: name, unit_mode, .. } in consumers {
            let group = match self.group(name) {
                Some(known) => known,
                None if self.may_create_group(name) && check_group(name).is_ok() => {
                    changes.push(create_group(groups::plain(name)));
                    Arc::new(groups::plain(name))
                }
                None => continue,
            };
            let retry = retry_topic_config(&group, *unit_mode);
            // Skip a retry topic with a case conflict, which `retry_topic` reports for its group.
            let missing = retry.filter(|TopicConfig { topic_name: name, .. }| {
                self.topic(name).is_none() && self.check_case([name.as_str()]).is_ok()
            });
            changes.extend(missing.map(|config| put_topic(config, true)));
        }
        if let Some(log) = self.log.as_ref().filter(|_| !changes.is_empty()) {
            self.submit(log, changes).await?.accept_unreplicated(Exemption::AutomaticCreation);
        }
        Ok(())
    }

    fn may_create_group(&self, name: &str) -> bool {
        let is_reserved = group::is_system(name) || group::treatment(name).is_browsing;
        (self.config().auto_create_group || is_reserved) && !name.is_empty()
    }

    /// Returns the group. If it does not exist and automatic creation is allowed, creates it with
    /// default settings.
    pub(crate) async fn group_or_default(
        &self,
        name: &str,
    ) -> Result<Option<Arc<SubscriptionGroupConfig>>, Refusal> {
        self.group_or_create(name, false).await
    }

    /// Like [`Tables::group_or_default`], but a new group is ordered if `is_ordered` is true.
    pub(crate) async fn group_or_create(
        &self,
        name: &str,
        is_ordered: bool,
    ) -> Result<Option<Arc<SubscriptionGroupConfig>>, Refusal> {
        if let Some(known) = self.group(name) {
            return Ok(Some(known));
        }
        self.wait_until_ready().await?;
        let known = self.group(name);
        if known.is_some() || !self.may_create_group(name) {
            return Ok(known);
        }
        check_group(name)?;
        let new = || SubscriptionGroupConfig {
            consume_message_orderly: is_ordered,
            ..groups::plain(name)
        };
        if let Some(log) = &self.log {
            let changes = self.later_names.annotate(vec![create_group(new())]);
            // Without the box, this rare step would enlarge the future of every pull.
            Box::pin(log.submit(changes)).await?.accept_unreplicated(Exemption::AutomaticCreation);
        }
        Ok(Some(self.group(name).unwrap_or_else(|| Arc::new(new()))))
    }

    /// Like [`Tables::group_or_default`], but also returns the default settings if the creation
    /// cannot be stored. A full or failed disk must not keep a new group from reading.
    pub(crate) async fn group_for_reading(
        &self,
        name: &str,
    ) -> Result<Option<Arc<SubscriptionGroupConfig>>, Refusal> {
        match self.group_or_default(name).await {
            Err(_) if self.may_create_group(name) && check_group(name).is_ok() => {
                Ok(Some(Arc::new(groups::plain(name))))
            }
            group => group,
        }
    }

    /// Returns a group's retry topic, creating it with the group's `retryQueueNums` if necessary.
    /// `unit` is true if the consumers run in RocketMQ's unit mode.
    pub(crate) async fn retry_topic(
        &self,
        group: &SubscriptionGroupConfig,
        unit: bool,
    ) -> Result<Option<Arc<TopicConfig>>, Refusal> {
        let name = topic::retry(&group.group_name);
        match retry_topic_config(group, unit) {
            Some(config) => self.topic_or(&name, |_| Some(config)).await,
            None => Ok(self.topic(&name)),
        }
    }

    /// Returns true if `name` is the retry topic of an existing group.
    pub(crate) fn is_retry_topic_of_a_group(&self, name: &str) -> bool {
        name.strip_prefix(topic::RETRY_PREFIX).is_some_and(|it| self.group(it).is_some())
    }
}

fn put_topic(config: TopicConfig, if_absent: bool) -> Change {
    Change::PutTopic { config, if_absent, ends: QueueEnds::new() }
}

fn create_group(config: SubscriptionGroupConfig) -> Change {
    Change::PutGroup { config, if_absent: true }
}

/// The `topicSysFlag` bit of a topic that has subscribers in unit mode.
const SUBSCRIBED_BY_UNITS: u32 = 2;

/// Returns the configuration of a group's new retry topic, or `None` if it has no retry queues.
fn retry_topic_config(group: &SubscriptionGroupConfig, unit: bool) -> Option<TopicConfig> {
    let queue_nums = u32::try_from(group.retry_queue_nums).ok().filter(|nums| *nums > 0)?;
    let read_write = message::permission::READ | message::permission::WRITE;
    let plain = topics::plain(&topic::retry(&group.group_name), queue_nums, read_write);
    Some(TopicConfig { topic_sys_flag: if unit { SUBSCRIBED_BY_UNITS } else { 0 }, ..plain })
}

fn check_group(name: &str) -> Result<(), Refusal> {
    group::validate(name).map_err(Refusal::system)
}
