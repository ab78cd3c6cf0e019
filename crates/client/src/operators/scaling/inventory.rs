//! Reads the definitions of the brokers in one cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use message::permission;
use protocol::body::{
    DecommissionState, SetMessageRequestModeRequestBody, SubscriptionGroupConfig, TopicConfig,
};
use protocol::settings::WAIT_FOR_JOIN;
use protocol::{RemotingCommand, RequestCode};

use super::error::ScalingError;
use crate::error::ClientError;
use crate::operators::admin::{Admin, Master};
use crate::operators::definitions::{Definitions, Table};
use crate::operators::health::{
    is_adjustable_topic, is_read_only, is_reserved_topic, is_trace_topic, is_user_topic,
};
use crate::transport::check_success;

/// The timeout of a request that scans or fsyncs. It exceeds the broker's own timeouts, because an
/// unknown outcome can duplicate messages.
const SLOW_REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// The definitions of one broker.
pub(super) struct Inventory {
    pub(super) master: Master,
    pub(super) settings: BTreeMap<String, String>,
    pub(super) topics: BTreeMap<String, TopicConfig>,
    /// The system topics of a RocketMQ broker.
    system_topics: BTreeSet<String>,
    pub(super) groups: BTreeMap<String, SubscriptionGroupConfig>,
    /// The groups that have an offset, by topic.
    pub(super) consumers: BTreeMap<String, BTreeSet<String>>,
    /// The consumption modes, by topic and group.
    pub(super) modes: BTreeMap<String, BTreeMap<String, SetMessageRequestModeRequestBody>>,
}

/// The broker that joins or leaves, and the other brokers of its cluster.
pub(super) struct Cluster {
    pub(super) subject: Inventory,
    /// The addresses of the subject's replicas.
    pub(super) replicas: Vec<String>,
    pub(super) others: Vec<Inventory>,
}

impl Inventory {
    /// Returns true unless the broker has the requests for a decommission. This includes hotfire 0.1,
    /// which only its statistics distinguish from RocketMQ.
    pub(super) fn is_rocketmq(&self) -> bool {
        !self.settings.contains_key(DecommissionState::SETTING)
    }

    /// Returns true unless the broker is being decommissioned.
    pub(super) fn is_in_service(&self) -> bool {
        if self.is_rocketmq() {
            let masters = std::slice::from_ref(&self.master);
            return !is_read_only(&self.topics, &self.system_topics, &self.settings, masters);
        }
        self.settings
            .get(DecommissionState::SETTING)
            .is_none_or(|it| it == DecommissionState::Off.name())
    }

    pub(super) fn user_topics(&self) -> impl Iterator<Item = &TopicConfig> {
        self.topics.values().filter(|topic| {
            is_user_topic(&topic.topic_name, std::slice::from_ref(&self.master))
                && !is_reserved_topic(&topic.topic_name, &self.system_topics, &self.settings)
        })
    }

    /// Returns true if the broker keeps the cluster's system topics out of the routes until a join.
    pub(super) fn waits_for_join(&self) -> bool {
        self.is_enabled(WAIT_FOR_JOIN) && !self.topics.contains_key(&self.master.cluster)
    }

    pub(super) fn is_enabled(&self, setting: &str) -> bool {
        is_enabled(&self.settings, setting)
    }

    pub(super) fn is_trace_topic(&self, name: &str) -> bool {
        is_trace_topic(name, &self.settings)
    }

    /// Returns true for a user topic whose permissions RocketMQ lets an administrator change.
    pub(super) fn is_adjustable(&self, name: &str) -> bool {
        is_adjustable_topic(name, &self.settings, std::slice::from_ref(&self.master))
            && !self.system_topics.contains(name)
    }

    pub(super) fn adjustable_topics(&self) -> impl Iterator<Item = &TopicConfig> {
        self.topics.values().filter(|topic| self.is_adjustable(&topic.topic_name))
    }

    /// Returns the permissions that clients have on the topic, or `None` if the broker lacks it.
    pub(super) fn permission(&self, topic: &str) -> Option<u32> {
        let config = self.topics.get(topic)?;
        let of_broker = self.settings.get("brokerPermission").and_then(|it| it.parse().ok());
        let readable = if config.read_queue_nums > 0 { permission::READ } else { 0 };
        let writable = if config.write_queue_nums > 0 { permission::WRITE } else { 0 };
        Some(config.perm & of_broker.unwrap_or(u32::MAX) & (readable | writable))
    }
}

impl Cluster {
    /// Returns the other brokers that are not being decommissioned.
    pub(super) fn in_service(&self) -> impl Iterator<Item = &Inventory> {
        self.others.iter().filter(|it| it.is_in_service())
    }

    /// Returns true if `other` takes over the groups and the stored messages of the subject. The other
    /// RocketMQ brokers of a migration do not.
    pub(super) fn is_destination(&self, other: &Inventory) -> bool {
        other.is_in_service() && !(self.subject.is_rocketmq() && other.is_rocketmq())
    }

    pub(super) fn destinations(&self) -> impl Iterator<Item = &Inventory> {
        self.others.iter().filter(|other| self.is_destination(other))
    }

    /// Returns the brokers in service that grant at least the subject's permissions on the topic.
    pub(super) fn successors(&self, topic: &str) -> Vec<&Inventory> {
        let needed = self.subject.permission(topic).unwrap_or(0);
        self.in_service()
            .filter(|it| it.permission(topic).is_some_and(|bits| bits & needed == needed))
            .collect()
    }
}

pub(super) fn is_writable(topic: &TopicConfig) -> bool {
    topic.perm & permission::WRITE != 0
}

/// Returns true if a Boolean setting is on. RocketMQ reports the spelling of its configuration file.
pub(super) fn is_enabled(settings: &BTreeMap<String, String>, name: &str) -> bool {
    settings.get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// Returns the most frequent value, or the first of several such values.
pub(super) fn most_common<'a, T: PartialEq>(values: impl Iterator<Item = &'a T>) -> Option<&'a T> {
    let values: Vec<&T> = values.collect();
    values.iter().rev().copied().max_by_key(|value| values.iter().filter(|it| *it == value).count())
}

impl Admin {
    /// Reads the cluster of the broker called `name`. Fails if any of its brokers is unavailable.
    pub(super) async fn cluster_of(&self, name: &str) -> Result<Cluster, ScalingError> {
        let known = self.known_brokers().await?;
        let own =
            known.brokers.get(name).ok_or_else(|| ScalingError::UnknownBroker(name.to_owned()))?;
        let masters = known.masters();
        let master_of = |name: &str| {
            masters.iter().find(|it| it.name == name).ok_or_else(|| ClientError::no_master(name))
        };
        let (subject, mut others) = (self.inventory(master_of(name)?).await?, Vec::new());
        for broker in known.brokers.values() {
            if broker.cluster == own.cluster && broker.name != name {
                others.push(self.inventory(master_of(&broker.name)?).await?);
            }
        }
        Ok(Cluster { subject, replicas: own.addresses.values().cloned().collect(), others })
    }

    pub(super) async fn inventory(&self, master: &Master) -> Result<Inventory, ClientError> {
        // The topics come first, so that a new leader has applied its log before the other requests.
        let tables =
            [Table::Topics, Table::Modes, Table::Settings, Table::Groups, Table::Consumers];
        let Definitions { settings, topics, groups, consumers, modes, .. } =
            Definitions::read(self, &master.address, &tables).await.complete()?;
        let system_topics = BTreeSet::new();
        let master = master.clone();
        let mut inventory =
            Inventory { master, settings, topics, system_topics, groups, consumers, modes };
        if inventory.is_rocketmq() {
            let read = Definitions::read(self, &inventory.master.address, &[Table::SystemTopics]);
            inventory.system_topics = read.await.complete()?.system_topics;
        }
        Ok(inventory)
    }

    /// Sends a request that has only a body, and that may take several seconds.
    pub(super) async fn post(
        &self,
        address: &str,
        code: RequestCode,
        body: Bytes,
    ) -> Result<RemotingCommand, ClientError> {
        let request =
            RemotingCommand::request_without_header(code).with_body(body).with_parts_flag();
        let transport = &self.0.0.transport;
        check_success(
            address,
            transport.request_unchecked(address, request, SLOW_REQUEST_TIMEOUT).await?,
        )
    }
}
