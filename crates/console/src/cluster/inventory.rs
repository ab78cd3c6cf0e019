//! The cached descriptions of brokers, topics and consumer groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hotfire_client::health::{Report, Survey};
use hotfire_client::{LagSum, Master, RetryCounts};
use protocol::body::{SubscriptionGroupConfig, TopicConfig, TopicStatsTable};
use runtime::Monotonic;
use serde::Serialize;

use crate::error::Error;
use crate::locale::Text;

/// The broker ID of a master.
const MASTER_ID: i64 = 0;

/// The expected and the registered brokers.
#[derive(Clone, Default)]
pub(crate) struct Brokers {
    /// The error that prevented a refresh. If set, the list may be stale.
    pub(crate) warning: Option<Text>,
    /// The known brokers and their replicas, including unregistered replicas.
    pub(crate) survey: Survey,
    /// The registered replicas, sorted by name and ID.
    pub(crate) list: Vec<Broker>,
    /// The cheap part of the health check.
    pub(crate) status: Report,
}

/// A registered broker and its last reported status.
#[derive(Clone)]
pub(crate) struct Broker {
    pub(crate) cluster: String,
    pub(crate) name: String,
    pub(crate) id: i64,
    pub(crate) address: String,
    /// The broker's runtime statistics by name, or the error that prevented fetching them.
    pub(crate) stats: Result<BTreeMap<String, String>, Error>,
}

impl Broker {
    /// Returns true if the broker has the ID of a master.
    pub(crate) fn is_master(&self) -> bool {
        self.id == MASTER_ID
    }

    /// Returns true if the broker's ACL rejected the request for its statistics.
    pub(crate) fn is_denied(&self) -> bool {
        self.stats.as_ref().is_err_and(Error::is_denied)
    }

    /// Returns a runtime statistic, or `None` if it is unknown or empty.
    pub(crate) fn stat(&self, name: &str) -> Option<&str> {
        self.stats.as_ref().ok()?.get(name).map(String::as_str).filter(|text| !text.is_empty())
    }

    /// Returns the first number of a statistic. For a rate, this is the average of the last 10 s.
    pub(crate) fn number<T: std::str::FromStr>(&self, name: &str) -> Option<T> {
        self.stat(name)?.split(' ').next()?.parse().ok()
    }

    /// Returns the number of messages stored per second.
    pub(crate) fn produce_rate(&self) -> Option<f64> {
        self.number("putTps")
    }

    /// Returns the number of messages delivered per second.
    pub(crate) fn consume_rate(&self) -> Option<f64> {
        // RocketMQ 4.9 and 5.x spell this key differently.
        self.number("getTransferedTps").or_else(|| self.number("getTransferredTps"))
    }

    /// Returns the broker's names and address.
    pub(crate) fn target(&self) -> Master {
        let Self { cluster, name, address, .. } = self;
        Master { cluster: cluster.clone(), name: name.clone(), address: address.clone() }
    }
}

impl Brokers {
    pub(super) fn new(survey: Survey, status: Report) -> Self {
        let list = survey.replicas.iter().filter_map(|it| {
            Some(Broker {
                cluster: it.cluster.clone(),
                name: it.broker.clone(),
                id: it.id?,
                address: it.address.clone(),
                stats: it.stats.clone().map_err(|error| Error::from(&*error)),
            })
        });
        Self { list: list.collect(), survey, status, warning: None }
    }

    /// Returns the brokers whose ID is that of a master.
    pub(crate) fn masters(&self) -> impl Iterator<Item = &Broker> {
        self.list.iter().filter(|broker| broker.is_master())
    }

    /// Returns the replicas of each broker name, with the master first.
    pub(crate) fn replica_sets(&self) -> impl Iterator<Item = &[Broker]> {
        self.list.chunk_by(|one, other| one.name == other.name)
    }
}

/// All topics, sorted by name.
#[derive(Default)]
pub(crate) struct Topics {
    pub(crate) warnings: Vec<Text>,
    pub(crate) list: Vec<Topic>,
    pub(super) parts: BTreeMap<String, Arc<BTreeMap<String, TopicConfig>>>,
}

impl Topics {
    pub(crate) fn get(&self, name: &str) -> Option<&Topic> {
        let at = self.list.binary_search_by(|topic| topic.name.as_str().cmp(name));
        at.ok().map(|at| &self.list[at])
    }
}

/// A topic, merged across the brokers that host it.
pub(crate) struct Topic {
    pub(crate) name: String,
    pub(crate) kind: TopicKind,
    /// The name of each broker, with the topic's configuration on that broker.
    pub(crate) configs: Vec<(String, TopicConfig)>,
}

/// The category of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum TopicKind {
    Normal,
    Retry,
    Dead,
    System,
}

/// All consumer groups, sorted by name.
#[derive(Default)]
pub(crate) struct Groups {
    pub(crate) warnings: Vec<Text>,
    pub(crate) list: Vec<Group>,
    pub(super) parts: BTreeMap<String, Arc<BrokerGroups>>,
}

impl Groups {
    pub(crate) fn get(&self, name: &str) -> Option<&Group> {
        let at = self.list.binary_search_by(|group| group.name.as_str().cmp(name));
        at.ok().map(|at| &self.list[at])
    }
}

/// The consumer groups on one broker.
pub(super) struct BrokerGroups {
    pub(super) configs: BTreeMap<String, SubscriptionGroupConfig>,
    /// The lag by group and topic.
    pub(super) lags: BTreeMap<(String, String), LagSum>,
    /// The messages delivered per second, by group.
    pub(super) rates: BTreeMap<String, f64>,
    pub(super) retries: RetryCounts,
}

/// A consumer group, merged across brokers.
#[derive(Default)]
pub(crate) struct Group {
    pub(crate) name: String,
    pub(crate) is_system: bool,
    /// The name of each broker, with the group's configuration on that broker.
    pub(crate) configs: Vec<(String, SubscriptionGroupConfig)>,
    /// The group's lag in each topic that it has consumed.
    pub(crate) topics: BTreeMap<String, LagSum>,
    /// The messages delivered per second during the last minute.
    pub(crate) rate: f64,
    /// The number of failed messages that await a retry, if it is known.
    pub(crate) awaiting_retry: Option<u64>,
}

impl Group {
    /// Returns the group's total lag in messages, or `None` if it has not consumed any topic.
    pub(crate) fn lag(&self) -> Option<i64> {
        (!self.topics.is_empty()).then(|| self.topics.values().map(|lag| lag.messages).sum())
    }
}

/// The message count and write rate of a topic.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TopicActivity {
    /// The number of stored messages.
    pub(crate) messages: i64,
    /// The store time of the newest message, or 0 if the topic is empty.
    pub(crate) last_stored_ms: i64,
    /// The messages stored per second since the previous sample, if there is a recent sample.
    pub(crate) rate: Option<f64>,
    /// The sum of the queues' end offsets.
    pub(super) end: i64,
}

impl TopicActivity {
    /// Adds the queues of one broker.
    pub(super) fn add(&mut self, queues: &TopicStatsTable) {
        for queue in queues.offset_table.values() {
            self.messages += (queue.max_offset - queue.min_offset).max(0);
            self.end += queue.max_offset;
            self.last_stored_ms = self.last_stored_ms.max(queue.last_update_timestamp);
        }
    }
}

/// One sample of the activity of all topics. A topic is absent if any of its brokers failed.
#[derive(Default)]
pub(crate) struct Activity {
    pub(crate) topics: BTreeMap<String, TopicActivity>,
    /// The topics whose statistics the account may not read, so that their pages are denied.
    pub(crate) foreign_topics: BTreeSet<String>,
    pub(super) sampled_at: Option<Monotonic>,
}

/// The unprocessed work in the cluster, apart from consumer lag.
#[derive(Default)]
pub(crate) struct Backlog {
    pub(crate) warnings: Vec<Text>,
    /// The activity of each group's dead-letter topic.
    pub(crate) dead_letters: BTreeMap<String, TopicActivity>,
    /// The number of groups whose dead letters the account may not count.
    pub(crate) denied_groups: usize,
    /// The number of connected consumers, for the groups with the highest lag.
    pub(crate) consumers: BTreeMap<String, usize>,
    /// The groups whose consumers the account may not list, so that their pages are denied.
    pub(crate) foreign_groups: BTreeSet<String>,
    /// The store time of the oldest pending transaction.
    pub(crate) oldest_transaction_ms: Option<u64>,
    /// The activity of the topic for transactions that exceeded their check limit.
    pub(crate) abandoned_transactions: TopicActivity,
    /// Whether the account may not count those transactions.
    pub(crate) is_abandoned_count_denied: bool,
}

impl Backlog {
    /// Returns the warning that the dead letters of some groups are unknown, if any are.
    pub(crate) fn denial_warning(&self) -> Option<Text> {
        let count = self.denied_groups;
        (count > 0).then(|| {
            t!(
                "Groups whose dead letters are unknown, because this account lacks the permission: {count}.",
                "当前账号权限不足，有 {count} 个消费者组的死信数未知。"
            )
        })
    }
}
