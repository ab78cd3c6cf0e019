//! Reads the state that a plan starts from, with one query per table and broker.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use protocol::body::{Quota, QuotaKind, SubscriptionGroupConfig, TopicConfig};

use super::step::Kind;
use crate::error::ClientError;
use crate::operators::accounts::{Account, to_accounts};
use crate::operators::admin::{Admin, Master};
use crate::operators::definitions::{Definitions, Table};
use crate::operators::health::{Missed, Survey};

/// The tables of a [`BrokerState`], in the order of their requests.
const TABLES: [(Kind, Table); 4] = [
    (Kind::Topic, Table::Topics),
    (Kind::Group, Table::Groups),
    (Kind::Mode, Table::Modes),
    (Kind::Quota, Table::Quotas),
];

/// The current definitions of a cluster.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Current {
    /// The topics, groups and quotas of each master.
    pub brokers: Vec<BrokerState>,
    /// The accounts of each replica, because a replica can have local accounts.
    pub replicas: Vec<ReplicaAccounts>,
    /// The brokers and replicas that could not be read. A plan has no steps for them.
    pub missed: Vec<Missed>,
    /// The result of [`Admin::topic_names`], which lets a plan finish an interrupted deletion. Set
    /// this only if the topics of every broker have been read.
    pub routed_topics: BTreeSet<String>,
}

/// The definitions of one master. A table that was not requested is empty.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BrokerState {
    /// The broker.
    pub master: Master,
    /// The topics, by name.
    pub topics: BTreeMap<String, TopicConfig>,
    /// The consumer groups, by name.
    pub groups: BTreeMap<String, SubscriptionGroupConfig>,
    /// The (group, topic) pairs in POP mode, or `None` if they are unknown.
    pub popped: Option<BTreeSet<(String, String)>>,
    /// The quotas, by kind and name.
    pub quotas: BTreeMap<(QuotaKind, String), Quota>,
}

/// The accounts of one replica.
#[derive(Clone)]
#[non_exhaustive]
pub struct ReplicaAccounts {
    /// The broker name and the address of the replica, which may be a follower.
    pub replica: Master,
    /// The accounts, by name.
    pub accounts: BTreeMap<String, Account>,
    /// The secret keys that the caller may read, by account.
    pub(super) secrets: BTreeMap<String, String>,
}

impl BrokerState {
    /// Returns a state in which no table has been read.
    pub fn new(master: Master) -> Self {
        Self {
            master,
            topics: BTreeMap::new(),
            groups: BTreeMap::new(),
            popped: None,
            quotas: BTreeMap::new(),
        }
    }

    /// Reads the tables of `kinds` from one master.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn read(admin: &Admin, master: Master, kinds: &[Kind]) -> Result<Self, ClientError> {
        let tables = Vec::from_iter(
            TABLES.iter().filter_map(|(kind, table)| kinds.contains(kind).then_some(*table)),
        );
        let read = Definitions::read(admin, &master.address, &tables).await.complete()?;
        let popped = read.popped();
        let quotas = read.quotas.into_iter().map(|quota| ((quota.kind, quota.name.clone()), quota));
        Ok(Self {
            master,
            topics: read.topics,
            groups: read.groups,
            popped,
            quotas: quotas.collect(),
        })
    }
}

impl ReplicaAccounts {
    async fn read(admin: &Admin, replica: Master) -> Result<Self, ClientError> {
        let Definitions { users, acls, .. } =
            Definitions::read(admin, &replica.address, &[Table::Accounts]).await.complete()?;
        // A broker omits or masks the keys that the caller may not read.
        let visible = users.iter().filter(|user| !user.password.trim_matches('*').is_empty());
        let secrets = visible.map(|user| (user.username.clone(), user.password.clone())).collect();
        let accounts = to_accounts(users, acls).into_iter();
        let accounts = accounts.map(|account| (account.name.clone(), account)).collect();
        Ok(Self { replica, accounts, secrets })
    }
}

impl Current {
    /// Adds the tables of `kinds` from each of `masters`.
    pub async fn read_brokers(&mut self, admin: &Admin, masters: &[Master], kinds: &[Kind]) {
        let reads: Vec<_> =
            masters.iter().map(|master| BrokerState::read(admin, master.clone(), kinds)).collect();
        let results = join_all(reads).await;
        for (master, result) in masters.iter().zip(results) {
            match result {
                Ok(state) => self.brokers.push(state),
                Err(error) => self.missed.push(Missed::broker(&master.name, error)),
            }
        }
    }

    /// Adds the accounts of each replica in `survey`.
    pub async fn read_accounts(&mut self, admin: &Admin, survey: &Survey) {
        self.missed.extend(survey.missed());
        let replicas: Vec<_> =
            survey.replicas.iter().filter(|replica| replica.stats.is_ok()).collect();
        let mut reads = Vec::new();
        for replica in &replicas {
            let target = Master {
                cluster: replica.cluster.clone(),
                name: replica.broker.clone(),
                address: replica.address.clone(),
            };
            reads.push(ReplicaAccounts::read(admin, target));
        }
        let results = join_all(reads).await;
        for (replica, result) in replicas.into_iter().zip(results) {
            match result {
                Ok(accounts) => self.replicas.push(accounts),
                Err(error) => self.missed.push(replica.missed(error)),
            }
        }
    }

    /// Returns the brokers that have the topic, each with its configuration.
    pub fn topic(&self, name: &str) -> Vec<(&Master, &TopicConfig)> {
        let brokers = self.brokers.iter();
        brokers.filter_map(|broker| Some((&broker.master, broker.topics.get(name)?))).collect()
    }

    /// Returns the brokers that have a configuration for the consumer group.
    pub fn group(&self, name: &str) -> Vec<&Master> {
        let hosts = self.brokers.iter().filter(|broker| broker.groups.contains_key(name));
        hosts.map(|broker| &broker.master).collect()
    }

    /// Returns true if any broker has the quota.
    pub fn has_quota(&self, kind: QuotaKind, name: &str) -> bool {
        let key = (kind, name.to_owned());
        self.brokers.iter().any(|broker| broker.quotas.contains_key(&key))
    }

    /// Returns the account from each replica that has it.
    pub fn account(&self, name: &str) -> Vec<&Account> {
        self.replicas.iter().filter_map(|replica| replica.accounts.get(name)).collect()
    }
}
