//! The cached lists of topics and consumer groups, which are merged from all masters.

use std::collections::BTreeMap;
use std::sync::Arc;

use hotfire_client::definitions::{Definitions, Table};
use hotfire_client::{Client, ClientError, LagSum, Master, RetryCounts};
use message::topic;
use protocol::body::TopicConfig;

use super::access::{Cluster, LONG_TIMEOUT, named};
use super::inventory::{BrokerGroups, Brokers, Group, Groups, Topic, TopicKind, Topics};
use crate::error::Error;
use crate::locale::Text;

/// Each master's part of a list, keyed by broker name.
type Parts<P> = BTreeMap<String, Arc<P>>;

impl Cluster {
    /// Returns all topics, from the cache if it is fresh.
    pub(crate) async fn topics(self: &Arc<Self>) -> Arc<Topics> {
        let cluster = self.clone();
        let snapshot = self.topics.get(|last| async move {
            let last = last.unwrap_or_default();
            let (warnings, parts) = cluster.refresh_parts(&last.parts, fetch_topics).await;
            let brokers = cluster.brokers().await;
            merge_topics(warnings, parts, &brokers)
        });
        let unknown = || Topics { warnings: vec![Error::timeout().message], ..Topics::default() };
        snapshot.await.map_or_else(|| Arc::new(unknown()), |snapshot| snapshot.value)
    }

    /// Returns all consumer groups, from the cache if it is fresh.
    pub(crate) async fn groups(self: &Arc<Self>) -> Arc<Groups> {
        let cluster = self.clone();
        let snapshot = self.groups.get(|last| async move {
            let last = last.unwrap_or_default();
            let (warnings, parts) = cluster.refresh_parts(&last.parts, fetch_groups).await;
            merge_groups(warnings, parts)
        });
        let unknown = || Groups { warnings: vec![Error::timeout().message], ..Groups::default() };
        snapshot.await.map_or_else(|| Arc::new(unknown()), |snapshot| snapshot.value)
    }

    /// Fetches each master's part of a list. If a master fails to respond, keeps its part from
    /// `last` and adds a warning.
    async fn refresh_parts<P, F>(
        self: &Arc<Self>,
        last: &Parts<P>,
        query: impl Fn(Client, Master) -> F,
    ) -> (Vec<Text>, Parts<P>)
    where
        P: Send + Sync + 'static,
        F: Future<Output = Result<P, ClientError>> + Send + 'static,
    {
        let brokers = self.brokers().await;
        let mut warnings: Vec<Text> = brokers.warning.clone().into_iter().collect();
        if brokers.warning.is_some() && brokers.list.is_empty() {
            return (warnings, last.clone());
        }
        let gathered = self.gather(false, LONG_TIMEOUT, query).await;
        let found = gathered.found.into_iter();
        let mut parts: Parts<P> = found.map(|(it, part)| (it.name, Arc::new(part))).collect();
        for failure in &gathered.failed {
            let cause = named(failure).message;
            match last.get(&failure.0).filter(|_| !failure.1.is_denied()) {
                Some(part) => {
                    parts.insert(failure.0.clone(), part.clone());
                    warnings.push(t!("{cause}; showing cached data", "{cause}；显示的是缓存数据"));
                }
                None => {
                    warnings.push(t!("{cause}; the results are incomplete", "{cause}；结果不完整"));
                }
            }
        }
        (warnings, parts)
    }
}

async fn fetch_topics(
    client: Client,
    master: Master,
) -> Result<BTreeMap<String, TopicConfig>, ClientError> {
    let admin = client.admin();
    Ok(Definitions::read(&admin, &master.address, &[Table::Topics]).await.complete()?.topics)
}

async fn fetch_groups(client: Client, master: Master) -> Result<BrokerGroups, ClientError> {
    let admin = client.admin();
    let configs =
        Definitions::read(&admin, &master.address, &[Table::Groups]).await.complete()?.groups;
    let progress = admin.progress_at(&master.address).await?;
    let retries = client.inspect(&master.address).retry_counts(None).await.unwrap_or_default();
    let mut lags = BTreeMap::<_, LagSum>::new();
    for (group, topics) in progress.consume_stats_list.iter().flatten() {
        for (queue, offsets) in topics.iter().flat_map(|stats| &stats.offset_table) {
            lags.entry((group.clone(), queue.topic.clone())).or_default().add(offsets);
        }
    }
    let rates =
        progress.consume_stats_list.iter().flatten().map(|(group, topics)| {
            (group.clone(), topics.iter().map(|stats| stats.consume_tps).sum())
        });
    Ok(BrokerGroups { configs, lags, rates: rates.collect(), retries })
}

fn merge_topics(
    warnings: Vec<Text>,
    parts: Parts<BTreeMap<String, TopicConfig>>,
    brokers: &Brokers,
) -> Topics {
    let mut all: BTreeMap<&str, Vec<(String, TopicConfig)>> = BTreeMap::new();
    for (broker, table) in &parts {
        for (name, config) in table.iter() {
            all.entry(name).or_default().push((broker.clone(), config.clone()));
        }
    }
    let list = all.into_iter().map(|(name, configs)| Topic {
        name: name.to_owned(),
        kind: TopicKind::of(name, brokers),
        configs,
    });
    Topics { warnings, list: list.collect(), parts }
}

impl TopicKind {
    /// Returns the category of the topic `name`.
    pub(crate) fn of(name: &str, brokers: &Brokers) -> Self {
        // Each broker has two system topics, named after the broker and after its cluster.
        let is_own = || {
            brokers.survey.known.brokers.values().any(|it| it.name == name || it.cluster == name)
        };
        match name {
            _ if topic::is_retry(name) => Self::Retry,
            _ if topic::is_dead_letter(name) => Self::Dead,
            _ if topic::is_system(name) || name.ends_with(topic::REPLY_SUFFIX) || is_own() => {
                Self::System
            }
            _ => Self::Normal,
        }
    }
}

fn merge_groups(warnings: Vec<Text>, parts: Parts<BrokerGroups>) -> Groups {
    let mut all: BTreeMap<&str, Group> = BTreeMap::new();
    for (broker, part) in &parts {
        for (name, config) in &part.configs {
            let group = all.entry(name).or_default();
            group.configs.push((broker.clone(), config.clone()));
            group.rate += part.rates.get(name).copied().unwrap_or(0.0);
        }
        for ((name, topic), lag) in &part.lags {
            all.entry(name).or_default().topics.entry(topic.clone()).or_default().merge(lag);
        }
    }
    let retries: RetryCounts = parts.values().map(|part| &part.retries).collect();
    let is_complete = warnings.is_empty();
    let list = all.into_iter().map(|(name, group)| Group {
        awaiting_retry: retries.of_group(name).filter(|_| is_complete),
        name: name.to_owned(),
        is_system: message::group::treatment(name).is_hidden,
        ..group
    });
    Groups { warnings, list: list.collect(), parts }
}
