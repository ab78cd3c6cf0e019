//! The registry of a client's producer groups and consumers, from which heartbeats are built.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard, Weak};

use bytes::Bytes;
use protocol::RemotingCommand;
use protocol::body::{ConsumerData, HeartbeatData, ProducerData};
use runtime::Boxed;
use runtime::sync::Mutex;
use tokio::sync::Notify;

use crate::applications::denial::Denial;
use crate::applications::transaction_check::WeakTransactionListener;

/// Handles the admin requests that brokers forward to a consumer.
pub(crate) trait AdminHandler: Send + Sync {
    /// Executes the request and returns the response body, or an error message.
    fn handle(self: Arc<Self>, request: RemotingCommand) -> Boxed<'static, Result<Bytes, String>>;
}

/// The registry's entry for one consumer.
pub(crate) struct ConsumerEntry {
    /// The consumer's data for heartbeats.
    pub(crate) data: ConsumerData,
    /// Triggers the consumer's rebalance.
    pub(crate) rebalance: Arc<Notify>,
    /// The handler for admin requests to the consumer.
    pub(crate) admin_handler: Weak<dyn AdminHandler>,
    /// Stops the consumer if a broker denies its heartbeat.
    pub(crate) denial: Arc<Denial>,
}

/// The producer groups and consumers of one client.
#[derive(Default)]
pub(crate) struct Registry(Mutex<Groups>);

#[derive(Default)]
struct Groups {
    /// The number of producers in each group.
    producers: BTreeMap<String, usize>,
    consumers: BTreeMap<String, ConsumerEntry>,
    /// Incremented when a producer is added, or a consumer is added or removed.
    version: u64,
    /// The transaction listener of each producer group.
    transactions: BTreeMap<String, WeakTransactionListener>,
}

impl Groups {
    /// Returns the consumers that have not been stopped by an ACL denial.
    fn running_consumers(&self) -> impl Iterator<Item = &ConsumerEntry> {
        self.consumers.values().filter(|consumer| consumer.denial.error().is_none())
    }
}

impl Registry {
    /// Registers a producer in `group`.
    pub(crate) fn add_producer(&self, group: &str) {
        let mut groups = self.groups();
        *groups.producers.entry(group.to_owned()).or_default() += 1;
        groups.version += 1;
    }

    /// Unregisters a producer. Returns true if it was this client's last producer in `group`.
    pub(crate) fn remove_producer(&self, group: &str) -> bool {
        let mut groups = self.groups();
        let Some(count) = groups.producers.get_mut(group) else {
            return false;
        };
        *count -= 1;
        let last = *count == 0;
        if last {
            groups.producers.remove(group);
        }
        last
    }

    /// Registers a consumer. Returns false if `group` already has a consumer in this client,
    /// because the protocol cannot distinguish two consumers with the same client ID.
    pub(crate) fn add_consumer(&self, group: &str, member: ConsumerEntry) -> bool {
        let mut groups = self.groups();
        if groups.consumers.contains_key(group) {
            return false;
        }
        groups.consumers.insert(group.to_owned(), member);
        groups.version += 1;
        true
    }

    /// Unregisters the group's consumer.
    pub(crate) fn remove_consumer(&self, group: &str) {
        let mut groups = self.groups();
        groups.consumers.remove(group);
        groups.version += 1;
    }

    /// Returns the admin request handler of the group's consumer.
    pub(crate) fn admin_handler(&self, group: &str) -> Option<Arc<dyn AdminHandler>> {
        self.groups().consumers.get(group)?.admin_handler.upgrade()
    }

    /// Returns the registry version. A broker that received a heartbeat for this version knows all
    /// of the client's groups.
    pub(crate) fn version(&self) -> u64 {
        self.groups().version
    }

    /// Registers a producer group's transaction listener. Returns false if the group already has a
    /// live listener.
    pub(crate) fn add_transactions(&self, group: &str, checker: WeakTransactionListener) -> bool {
        let mut groups = self.groups();
        if groups.transactions.get(group).is_some_and(|old| old.strong_count() > 0) {
            return false;
        }
        groups.transactions.insert(group.to_owned(), checker);
        true
    }

    /// Returns a producer group's transaction listener.
    pub(crate) fn transactions(&self, group: &str) -> Option<WeakTransactionListener> {
        self.groups().transactions.get(group).cloned()
    }

    /// Unregisters a producer group's transaction listener.
    pub(crate) fn remove_transactions(&self, group: &str) {
        self.groups().transactions.remove(group);
    }

    /// Triggers a rebalance of `group`, or of all groups if `None`.
    pub(crate) fn wake_rebalance(&self, group: Option<&str>) {
        for (name, member) in &self.groups().consumers {
            if group.is_none_or(|group| group == name) {
                member.rebalance.notify_one();
            }
        }
    }

    /// Returns the sorted topics that this client's consumers subscribe to.
    ///
    /// A transactional producer adds two system topics, so that it receives transaction checks even
    /// before it sends a message. Every broker has the self-test topic. The auto-create template can
    /// be disabled, but its route also has the write names, which lead to the followers.
    pub(crate) fn subscribed_topics(&self) -> Vec<String> {
        let groups = self.groups();
        let all = groups.consumers.values().flat_map(|member| &member.data.subscription_data_set);
        let mut topics: Vec<String> = all.map(|data| data.topic.clone()).collect();
        if !groups.transactions.is_empty() {
            topics.extend(
                [message::topic::AUTO_CREATE, message::topic::SELF_TEST].map(str::to_owned),
            );
        }
        topics.sort();
        topics.dedup();
        topics
    }

    /// Builds the heartbeat body. Returns `None` if the client has no producers or consumers.
    pub(crate) fn heartbeat(&self, client_id: &str) -> Option<HeartbeatData> {
        let groups = self.groups();
        if groups.producers.is_empty() && groups.consumers.is_empty() {
            return None;
        }
        let producer = |name: &String| ProducerData { group_name: name.clone() };
        Some(HeartbeatData {
            client_id: client_id.to_owned(),
            producer_data_set: groups.producers.keys().map(producer).collect(),
            consumer_data_set: groups.running_consumers().map(|at| at.data.clone()).collect(),
            ..HeartbeatData::default()
        })
    }

    /// Builds a separate heartbeat body for each running consumer.
    pub(crate) fn consumer_heartbeats(&self, client_id: &str) -> Vec<(HeartbeatData, Arc<Denial>)> {
        let heartbeat = |consumer: &ConsumerEntry| HeartbeatData {
            client_id: client_id.to_owned(),
            consumer_data_set: vec![consumer.data.clone()],
            ..HeartbeatData::default()
        };
        self.groups().running_consumers().map(|it| (heartbeat(it), it.denial.clone())).collect()
    }

    /// Returns true if the client has a consumer. Heartbeats then go to slaves as well as masters.
    pub(crate) fn has_consumers(&self) -> bool {
        !self.groups().consumers.is_empty()
    }

    fn groups(&self) -> MutexGuard<'_, Groups> {
        self.0.lock()
    }
}
