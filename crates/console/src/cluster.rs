//! The cluster as seen by one account: cached lists of brokers, topics and consumer groups, fetched
//! from all brokers concurrently.
//!
//! *Invariant:* an unresponsive broker never blocks a page and is never treated as empty. Its last
//! known data is shown together with a warning.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hotfire_client::{Client, ClientConfig, ClientError, Lag, Master};
use message::{group, topic};
use protocol::ResponseCode;
use protocol::body::TopicConfig;
use runtime::sync::{Either, race};
use runtime::{Clock, Runtime, Tasks};
use tokio::sync::mpsc;

use crate::live::{Live, Seen};

/// The timeout for a single request.
const ASKED_MAX: Duration = Duration::from_secs(3);
/// The timeout for fetching a broker's topic list or group list in the background.
const LIST_MAX: Duration = Duration::from_secs(15);
/// The time that a page waits for each broker when it queries all masters.
const PAGE_MAX: Duration = Duration::from_millis(1_500);
/// The broker ID of a master.
const MASTER: i64 = 0;

/// A client for one account, with the cluster metadata cached for that account.
pub(crate) struct Cluster {
    pub(crate) client: Client,
    pub(crate) clock: Clock,
    tasks: Tasks,
    brokers: Arc<Live<Brokers>>,
    topics: Arc<Live<Topics>>,
    groups: Arc<Live<Groups>>,
}

/// All registered brokers, sorted by name and ID.
#[derive(Clone, Default)]
pub(crate) struct Brokers {
    /// The error that prevented a refresh. If set, the list may be stale.
    pub(crate) trouble: Option<String>,
    pub(crate) list: Vec<Broker>,
}

/// A registered broker and its last reported status.
#[derive(Clone)]
pub(crate) struct Broker {
    pub(crate) cluster: String,
    pub(crate) name: String,
    pub(crate) id: i64,
    pub(crate) address: String,
    /// The broker's runtime statistics by name, or the error that prevented fetching them.
    pub(crate) figures: Result<BTreeMap<String, String>, String>,
    /// True if the broker's ACL rejected the request for its statistics.
    pub(crate) is_denied: bool,
    /// The replication status. `None` if the request failed or the broker is a RocketMQ broker,
    /// whose response has a different format.
    pub(crate) copies: Option<ha::Status>,
}

/// All topics, sorted by name.
#[derive(Default)]
pub(crate) struct Topics {
    pub(crate) troubles: Vec<String>,
    pub(crate) list: Vec<Topic>,
    tables: BTreeMap<String, Arc<BTreeMap<String, TopicConfig>>>,
}

/// A topic, merged across the brokers that host it.
pub(crate) struct Topic {
    pub(crate) name: String,
    pub(crate) kind: Kind,
    /// The topic's configuration on each broker, keyed by broker name.
    pub(crate) at: BTreeMap<String, TopicConfig>,
}

/// The category of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Users,
    Retry,
    DeadLetters,
    System,
}

/// All consumer groups, sorted by name.
#[derive(Default)]
pub(crate) struct Groups {
    pub(crate) troubles: Vec<String>,
    pub(crate) list: Vec<Group>,
    parts: BTreeMap<String, Arc<Part>>,
}

/// The result of refreshing a list from all masters. `parts` is keyed by broker name.
struct Renewed<P> {
    masters: Vec<Master>,
    troubles: Vec<String>,
    parts: BTreeMap<String, Arc<P>>,
}

/// The consumer groups on one broker, and their lag by group and topic.
struct Part {
    names: Vec<String>,
    lags: BTreeMap<(String, String), Lag>,
}

/// A consumer group, merged across brokers.
pub(crate) struct Group {
    pub(crate) name: String,
    pub(crate) is_system: bool,
    /// The group's lag in each topic that it has consumed.
    pub(crate) topics: BTreeMap<String, Lag>,
}

impl Group {
    /// Returns the group's total lag in messages, or `None` if it has not consumed any topic.
    pub(crate) fn lag(&self) -> Option<i64> {
        (!self.topics.is_empty()).then(|| self.topics.values().map(|lag| lag.messages).sum())
    }
}

impl Brokers {
    /// Returns the brokers whose ID is that of a master.
    pub(crate) fn masters(&self) -> impl Iterator<Item = &Broker> {
        self.list.iter().filter(|broker| broker.id == MASTER)
    }
}

impl Cluster {
    pub(crate) fn new(runtime: &Runtime, config: ClientConfig) -> Arc<Self> {
        let config = ClientConfig { request_timeout: LIST_MAX, ..config };
        Arc::new(Self {
            client: Client::start(runtime, config),
            brokers: Live::new(&runtime.clock, &runtime.tasks),
            topics: Live::new(&runtime.clock, &runtime.tasks),
            groups: Live::new(&runtime.clock, &runtime.tasks),
            clock: runtime.clock.clone(),
            tasks: runtime.tasks.clone(),
        })
    }

    /// Marks the cached topics and groups as stale, so that the next page waits for fresh data.
    pub(crate) fn outdate(&self) {
        self.topics.outdate();
        self.groups.outdate();
    }

    /// Returns all brokers. If no name server has responded yet, the list is empty and carries a
    /// warning.
    pub(crate) async fn brokers(self: &Arc<Self>) -> Arc<Brokers> {
        let cluster = self.clone();
        let seen = self.brokers.get(|last| async move { cluster.ask_brokers(last).await });
        value(seen.await, || Brokers { trouble: Some(silent()), list: Vec::new() })
    }

    async fn ask_brokers(self: Arc<Self>, last: Option<Arc<Brokers>>) -> Brokers {
        let clusters = match self.ask(self.client.admin().clusters()).await {
            Ok(clusters) => clusters,
            Err(cause) => {
                let list = last.map(|last| last.list.clone()).unwrap_or_default();
                return Brokers { trouble: Some(no_namesrv(&cause)), list };
            }
        };
        let members = clusters.broker_addr_table.into_values().flat_map(|broker| {
            let (cluster, name) = (broker.cluster, broker.broker_name);
            broker.broker_addrs.into_iter().map(move |(id, address)| Broker {
                cluster: cluster.clone(),
                name: name.clone(),
                id,
                address,
                figures: Err(silent()),
                is_denied: false,
                copies: None,
            })
        });
        let members: Vec<Broker> = members.collect();
        let asked = self.ask_all(members, ASKED_MAX, |client, broker| async move {
            let figures = client.admin().figures_at(&broker.address).await;
            let is_denied = figures.as_ref().is_err_and(is_denied);
            let figures = figures.map_err(|error| words(&error));
            let copies = match figures {
                Ok(_) => client.copies(&broker.address).await.ok(),
                Err(_) => None,
            };
            let copies = copies.and_then(|body| ha::Status::read(&body).ok());
            Ok(Broker { figures, is_denied, copies, ..broker })
        });
        let list = asked.await.into_iter().map(|(broker, said)| match said {
            Ok(broker) => broker,
            Err(cause) => Broker { figures: Err(cause), ..broker },
        });
        let mut list: Vec<Broker> = list.collect();
        list.sort_by(|one, other| (&one.name, one.id).cmp(&(&other.name, other.id)));
        Brokers { trouble: None, list }
    }

    /// Returns all topics, from the cache if it is fresh.
    pub(crate) async fn topics(self: &Arc<Self>) -> Arc<Topics> {
        let cluster = self.clone();
        let seen = self.topics.get(|last| async move { cluster.ask_topics(last).await });
        value(seen.await, || Topics { troubles: vec![silent()], ..Topics::default() })
    }

    async fn ask_topics(self: Arc<Self>, last: Option<Arc<Topics>>) -> Topics {
        let last = last.unwrap_or_default();
        let renewed = self.renew(&last.tables, |client, master| async move {
            client.admin().topics_at(&master.address).await
        });
        let Renewed { masters, troubles, parts } = renewed.await;
        topics(troubles, parts, &masters)
    }

    /// Returns all consumer groups, from the cache if it is fresh.
    pub(crate) async fn groups(self: &Arc<Self>) -> Arc<Groups> {
        let cluster = self.clone();
        let seen = self.groups.get(|last| async move { cluster.ask_groups(last).await });
        value(seen.await, || Groups { troubles: vec![silent()], ..Groups::default() })
    }

    async fn ask_groups(self: Arc<Self>, last: Option<Arc<Groups>>) -> Groups {
        let last = last.unwrap_or_default();
        let renewed = self.renew(&last.parts, |client, master| async move {
            let admin = client.admin();
            let names = admin.groups_at(&master.address).await?.into_keys().collect();
            let mut lags = BTreeMap::new();
            Lag::add_all(&mut lags, &admin.progress_at(&master.address).await?);
            Ok(Part { names, lags })
        });
        let Renewed { troubles, parts, .. } = renewed.await;
        groups(troubles, parts)
    }

    /// Fetches each master's part of a list. If a master fails to respond, keeps its part from
    /// `last` and adds a warning.
    async fn renew<P, F>(
        self: &Arc<Self>,
        last: &BTreeMap<String, Arc<P>>,
        ask: impl Fn(Client, Master) -> F,
    ) -> Renewed<P>
    where
        P: Send + Sync + 'static,
        F: Future<Output = Result<P, ClientError>> + Send + 'static,
    {
        let brokers = self.brokers().await;
        let mut renewed = Renewed {
            masters: Vec::new(),
            troubles: brokers.trouble.clone().into_iter().collect(),
            parts: BTreeMap::new(),
        };
        if brokers.trouble.is_some() && brokers.list.is_empty() {
            renewed.parts = last.clone();
            return renewed;
        }
        for (master, said) in self.ask_masters(&brokers, LIST_MAX, ask).await {
            let known = last.get(&master.name).cloned();
            let part = match said {
                Ok(part) => Some(Arc::new(part)),
                Err(cause) => {
                    renewed.troubles.push(old(&master.name, &cause, known.is_some()));
                    known
                }
            };
            renewed.parts.extend(part.map(|part| (master.name.clone(), part)));
            renewed.masters.push(master);
        }
        renewed
    }

    /// Queries all masters concurrently while a page is being rendered, and returns each master's
    /// result. A master that failed the last statistics request is reported as failed without being
    /// queried, unless that failure was an ACL rejection.
    pub(crate) async fn everywhere<T, F>(
        self: &Arc<Self>,
        ask: impl Fn(Client, Master) -> F,
    ) -> Vec<(Master, Result<T, String>)>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
    {
        let brokers = self.brokers().await;
        self.ask_masters(&brokers, PAGE_MAX, ask).await
    }

    async fn ask_masters<T, F>(
        &self,
        brokers: &Brokers,
        patience: Duration,
        ask: impl Fn(Client, Master) -> F,
    ) -> Vec<(Master, Result<T, String>)>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
    {
        let (mut masters, mut away) = (Vec::new(), Vec::new());
        for broker in brokers.masters() {
            let master = Master {
                cluster: broker.cluster.clone(),
                name: broker.name.clone(),
                address: broker.address.clone(),
            };
            match &broker.figures {
                Err(cause) if !broker.is_denied => away.push((master, Err(cause.clone()))),
                _ => masters.push(master),
            }
        }
        let mut said = self.ask_all(masters, patience, ask).await;
        said.append(&mut away);
        said
    }

    /// Runs one request per item concurrently and returns the results in item order. A request that
    /// does not complete within `timeout` yields a timeout error.
    pub(crate) async fn ask_all<Q, T, F>(
        &self,
        about: Vec<Q>,
        patience: Duration,
        ask: impl Fn(Client, Q) -> F,
    ) -> Vec<(Q, Result<T, String>)>
    where
        Q: Clone,
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
    {
        let (sender, mut answers) = mpsc::unbounded_channel();
        for (number, one) in about.iter().enumerate() {
            let (sender, asked) = (sender.clone(), ask(self.client.clone(), one.clone()));
            self.tasks.detach("console.ask_one", async move {
                // The receiver is gone if the caller has already timed out.
                let _ = sender.send((number, asked.await.map_err(|error| words(&error))));
            });
        }
        drop(sender);
        let mut said: Vec<(Q, Result<T, String>)> =
            about.into_iter().map(|one| (one, Err(silent()))).collect();
        let deadline = self.clock.monotonic() + patience;
        loop {
            match race(answers.recv(), self.clock.sleep_until(deadline)).await {
                Either::Left(Some((number, answer))) => said[number].1 = answer,
                Either::Left(None) | Either::Right(()) => return said,
            }
        }
    }

    /// Awaits a single request for up to `REQUEST_TIMEOUT`, and formats any error for display.
    pub(crate) async fn ask<T>(
        &self,
        asked: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, String> {
        match self.clock.timeout(ASKED_MAX, asked).await {
            Ok(answer) => answer.map_err(|error| words(&error)),
            Err(_) => Err(silent()),
        }
    }
}

fn value<T>(seen: Option<Seen<T>>, otherwise: impl FnOnce() -> T) -> Arc<T> {
    seen.map_or_else(|| Arc::new(otherwise()), |seen| seen.value)
}

fn topics(
    troubles: Vec<String>,
    tables: BTreeMap<String, Arc<BTreeMap<String, TopicConfig>>>,
    masters: &[Master],
) -> Topics {
    let mut all: BTreeMap<&str, BTreeMap<String, TopicConfig>> = BTreeMap::new();
    for (broker, table) in &tables {
        for (name, config) in table.iter() {
            all.entry(name).or_default().insert(broker.clone(), config.clone());
        }
    }
    let list = all.into_iter().map(|(name, at)| {
        // Each broker has two system topics, named after the broker and after its cluster.
        let is_own = |master: &Master| master.name == name || master.cluster == name;
        let kind = match name {
            _ if topic::is_retry(name) => Kind::Retry,
            _ if topic::is_dead_letter(name) => Kind::DeadLetters,
            _ if topic::is_system(name)
                || name.ends_with(topic::REPLY_SUFFIX)
                || masters.iter().any(is_own) =>
            {
                Kind::System
            }
            _ => Kind::Users,
        };
        Topic { name: name.to_owned(), kind, at }
    });
    let list = list.collect();
    Topics { troubles, list, tables }
}

fn groups(troubles: Vec<String>, parts: BTreeMap<String, Arc<Part>>) -> Groups {
    let mut all: BTreeMap<&str, BTreeMap<String, Lag>> = BTreeMap::new();
    for part in parts.values() {
        for name in &part.names {
            all.entry(name).or_default();
        }
        for ((name, topic), lag) in &part.lags {
            let sum = all.entry(name).or_default().entry(topic.clone()).or_default();
            sum.messages += lag.messages;
            sum.consumed_to_ms = sum.consumed_to_ms.max(lag.consumed_to_ms);
        }
    }
    let group = |(name, topics): (&str, _)| Group {
        name: name.to_owned(),
        is_system: group::is_system(name) || group::BUILT_IN.contains(&name),
        topics,
    };
    let list = all.into_iter().map(group).collect();
    Groups { troubles, list, parts }
}

fn silent() -> String {
    "no answer in time".to_owned()
}

fn old(broker: &str, cause: &str, is_known: bool) -> String {
    let then = if is_known { "; what it said before is shown" } else { "; what it has is unknown" };
    format!("{broker}: {cause}{then}")
}

fn no_namesrv(cause: &str) -> String {
    format!("the name servers do not say which brokers there are: {cause}")
}

/// Returns true if the broker rejected the request because authentication or authorization failed.
fn is_denied(error: &ClientError) -> bool {
    match error {
        ClientError::Refused { code, remark, .. } => {
            *code == ResponseCode::NO_PERMISSION || remark.contains("AclException")
        }
        _ => false,
    }
}

/// Formats a client error for display.
pub(crate) fn words(error: &ClientError) -> String {
    match error {
        ClientError::Refused { code: ResponseCode::REQUEST_CODE_NOT_SUPPORTED, .. } => {
            "this broker cannot tell: only hotfire's can".to_owned()
        }
        error => error.to_string(),
    }
}
