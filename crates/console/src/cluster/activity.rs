//! The cached data that needs one request per topic or group: message counts, write rates, dead
//! letters and connected consumers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use hotfire_client::{Client, ClientError, Master};
use message::topic;

use super::access::{Cluster, PAGE_TIMEOUT};
use super::cache::MISS_WAIT;
use super::inventory::{Activity, Backlog, Topic, TopicActivity, TopicKind};
use crate::error::Error;
use crate::locale::Text;

/// The number of concurrent requests to each broker during a sweep.
const CONCURRENCY: usize = 8;
/// The timeout for one sweep over all topics or groups.
pub(crate) const SWEEP_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of topics up to which a page waits for the first sweep, and up to which the sampling
/// loop sweeps without a visitor.
const SMALL_CLUSTER_TOPICS_MAX: usize = 300;
/// The age beyond which a sample is neither displayed nor used to compute a rate.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(300);
/// The maximum number of groups whose consumers are counted.
const COUNTED_GROUPS_MAX: usize = 500;

impl Cluster {
    /// Returns the message counts and rates of the topics. In a large cluster, the result is empty
    /// until the first sweep has finished.
    pub(crate) async fn activity(self: &Arc<Self>, topic_count: usize) -> Arc<Activity> {
        let wait = if topic_count <= SMALL_CLUSTER_TOPICS_MAX { MISS_WAIT } else { Duration::ZERO };
        let cluster = self.clone();
        let snapshot = self.activity.get_within(wait, |last| cluster.fetch_activity(last));
        let activity = snapshot.await.map(|snapshot| snapshot.value);
        let is_recent = |at| self.clock.monotonic().since(at) <= SAMPLE_AGE_MAX;
        activity.filter(|it| it.sampled_at.is_some_and(is_recent)).unwrap_or_default()
    }

    /// Refreshes the caches, so that the first page after an idle period loads quickly. In a small
    /// cluster, returns the activity of each normal topic.
    pub(crate) async fn warm_caches(self: &Arc<Self>) -> Vec<(String, Option<TopicActivity>)> {
        self.backlog().await;
        let topics = self.topics().await;
        if topics.list.len() > SMALL_CLUSTER_TOPICS_MAX {
            return Vec::new();
        }
        let activity = self.activity(topics.list.len()).await;
        let normal = topics.list.iter().filter(|topic| topic.kind == TopicKind::Normal);
        let known =
            |name| activity.topics.get(name).copied().filter(|_| topics.warnings.is_empty());
        normal.map(|it| (it.name.clone(), known(&it.name))).collect()
    }

    /// Returns those of the `names` whose topics the account may not read. The result is empty if a
    /// broker responds too slowly for a page.
    pub(crate) async fn denied_topics(
        self: &Arc<Self>,
        names: &BTreeSet<&String>,
    ) -> BTreeSet<String> {
        let all = self.topics().await;
        let selected = all.list.iter().filter(|topic| names.contains(&topic.name)).collect();
        let counted = self.clock.timeout(PAGE_TIMEOUT, self.count_messages(selected)).await;
        counted.map(|(_, denied, _)| denied).unwrap_or_default()
    }

    async fn fetch_activity(self: Arc<Self>, last: Option<Arc<Activity>>) -> Activity {
        let (all, last) = (self.topics().await, last.unwrap_or_default());
        let now = self.clock.monotonic();
        let (mut topics, foreign_topics, _) = self.count_messages(all.list.iter().collect()).await;
        let interval = last.sampled_at.map(|at| now.since(at));
        if let Some(interval) = interval.filter(|it| !it.is_zero() && *it <= SAMPLE_AGE_MAX) {
            for (name, topic) in &mut topics {
                // The offsets decrease if the topic was deleted and recreated.
                let stored =
                    last.topics.get(name).map(|it| topic.end - it.end).filter(|it| *it >= 0);
                topic.rate = stored.map(|stored| stored as f64 / interval.as_secs_f64());
            }
        }
        Activity { topics, foreign_topics, sampled_at: Some(now) }
    }

    /// Returns the activity of each topic whose brokers all responded, the topics whose statistics
    /// the account may not read, and the warnings.
    async fn count_messages(
        self: &Arc<Self>,
        topics: Vec<&Topic>,
    ) -> (BTreeMap<String, TopicActivity>, BTreeSet<String>, Vec<Text>) {
        let hosted = topics.iter().flat_map(|it| it.configs.iter().map(|(at, _)| (at, &it.name)));
        let hosted: Vec<(String, String)> =
            hosted.map(|(at, it)| (at.clone(), it.clone())).collect();
        let swept = self.sweep(hosted, |client, address, name| async move {
            match client.message_counts_at(&address, &name).await {
                Err(error) if error.is_denied() => Ok(None),
                response => response.map(Some),
            }
        });
        let (responses, warnings) = swept.await;
        let denied = responses.iter().filter(|(_, tables)| tables.iter().any(Option::is_none));
        let denied = denied.map(|(name, _)| name.clone()).collect();
        let counted = topics.iter().filter_map(|topic| {
            let tables = responses.get(&topic.name).filter(|it| it.len() == topic.configs.len())?;
            let mut activity = TopicActivity::default();
            for table in tables {
                activity.add(table.as_ref()?);
            }
            Some((topic.name.clone(), activity))
        });
        (counted.collect(), denied, warnings)
    }

    /// Runs `query` for each pair of a broker name and an item, with limited concurrency. Returns
    /// the responses by item, and a warning for each broker that failed. Skips brokers that are
    /// known to be down, because the topic and group lists already report them.
    async fn sweep<T, F>(
        self: &Arc<Self>,
        pairs: Vec<(String, String)>,
        query: impl Fn(Client, String, String) -> F + Clone + Send + Sync + 'static,
    ) -> (BTreeMap<String, Vec<T>>, Vec<Text>)
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
    {
        let mut batches: Vec<(Master, Arc<[String]>)> = Vec::new();
        for master in self.brokers().await.masters().filter(|it| it.stats.is_ok()) {
            let items = pairs.iter().filter(|(broker, _)| *broker == master.name);
            let items: Vec<String> = items.map(|(_, item)| item.clone()).collect();
            let chunks = items.chunks(items.len().div_ceil(CONCURRENCY).max(1));
            batches.extend(chunks.map(|chunk| (master.target(), chunk.into())));
        }
        let results = self.query_all(batches, SWEEP_TIMEOUT, |client, (master, items)| {
            let query = query.clone();
            async move {
                let mut responses = Vec::new();
                for item in items.iter() {
                    match query(client.clone(), master.address.clone(), item.clone()).await {
                        Ok(response) => responses.push((item.clone(), response)),
                        // The account may still read the other items.
                        Err(error) if error.is_denied() => {}
                        Err(error) => return Err(error),
                    }
                }
                Ok(responses)
            }
        });
        let (mut all, mut warnings) = (BTreeMap::<String, Vec<T>>::new(), Vec::new());
        for ((master, _), result) in results.await {
            match result {
                Ok(responses) => {
                    responses
                        .into_iter()
                        .for_each(|(item, it)| all.entry(item).or_default().push(it));
                }
                Err(error) => warnings.push(error.context(&master.name).message),
            }
        }
        warnings.dedup();
        (all, warnings)
    }

    /// Returns the dead letters, consumer counts and transactions, from the cache if it is fresh.
    pub(crate) async fn backlog(self: &Arc<Self>) -> Arc<Backlog> {
        let cluster = self.clone();
        let snapshot = self.backlog.get(|_| cluster.fetch_backlog());
        let unknown = || Backlog { warnings: vec![Error::timeout().message], ..Backlog::default() };
        snapshot.await.map_or_else(|| Arc::new(unknown()), |snapshot| snapshot.value)
    }

    async fn fetch_backlog(self: Arc<Self>) -> Backlog {
        let topics = self.topics().await;
        let is_backlog =
            |it: &&Topic| it.kind == TopicKind::Dead || it.name == topic::TRANS_CHECK_MAX_TIME;
        let selected = topics.list.iter().filter(is_backlog).collect();
        let (mut counts, denied, mut warnings) = self.count_messages(selected).await;
        let denied_groups = denied.iter().filter(|name| topic::is_dead_letter(name)).count();
        let abandoned_transactions = counts.remove(topic::TRANS_CHECK_MAX_TIME).unwrap_or_default();
        let dead_letters = counts.into_iter().filter_map(|(name, activity)| {
            Some((name.strip_prefix(topic::DLQ_PREFIX)?.to_owned(), activity))
        });
        let dead_letters = dead_letters.collect();
        let (consumers, foreign_groups) = self.count_consumers(&mut warnings).await;
        let oldest_transaction_ms = self.find_oldest_transaction(&mut warnings).await;
        Backlog {
            warnings,
            dead_letters,
            denied_groups,
            consumers,
            foreign_groups,
            oldest_transaction_ms,
            abandoned_transactions,
            is_abandoned_count_denied: denied.contains(topic::TRANS_CHECK_MAX_TIME),
        }
    }

    /// Counts the connected consumers of the groups with the highest lag. Also returns the groups
    /// for which the request was denied.
    async fn count_consumers(
        self: &Arc<Self>,
        warnings: &mut Vec<Text>,
    ) -> (BTreeMap<String, usize>, BTreeSet<String>) {
        let (groups, brokers) = (self.groups().await, self.brokers().await);
        let mut counted: Vec<_> = groups.list.iter().filter(|group| !group.is_system).collect();
        counted.sort_by_cached_key(|group| std::cmp::Reverse(group.lag()));
        counted.truncate(COUNTED_GROUPS_MAX);
        let mut pairs = Vec::new();
        for master in brokers.masters() {
            pairs.extend(counted.iter().map(|group| (master.name.clone(), group.name.clone())));
        }
        let swept = self.sweep(pairs, |client, address, group| async move {
            match client.admin().members_at(&address, &group).await {
                Err(error) if error.is_denied() => Ok(None),
                response => response.map(Some),
            }
        });
        let (responses, failures) = swept.await;
        warnings.extend(failures);
        let denied = responses.iter().filter(|(_, lists)| lists.iter().all(Option::is_none));
        let denied = denied.map(|(group, _)| group.clone()).collect();
        let counts = responses.into_iter().filter_map(|(group, responses)| {
            let responses: Vec<_> = responses.into_iter().flatten().collect();
            let connections = responses.iter().flatten().flat_map(|it| &it.connection_set);
            let count = connections.map(|it| &it.client_id).collect::<BTreeSet<_>>().len();
            (count > 0 || responses.len() == brokers.replica_sets().count())
                .then_some((group, count))
        });
        (counts.collect(), denied)
    }

    /// Returns the store time of the oldest pending transaction. Only hotfire brokers report it.
    async fn find_oldest_transaction(self: &Arc<Self>, warnings: &mut Vec<Text>) -> Option<u64> {
        let (brokers, mut times) = (self.brokers().await, Vec::new());
        for master in brokers.masters() {
            if master.number::<u64>("transactionsUndecided").is_none_or(|count| count == 0) {
                continue;
            }
            match self.request(self.client.undecided_at(&master.address, None, None, 1)).await {
                Ok(list) => times.extend(list.transactions.first().map(|it| it.stored_ms)),
                Err(error) => {
                    let context =
                        t!("failed to check the pending transactions", "检查未决事务失败");
                    warnings.push(error.context(context).message);
                }
            }
        }
        times.into_iter().min()
    }
}
