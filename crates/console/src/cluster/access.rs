//! Concurrent requests to the brokers with timeouts, and the cached broker list that selects them.

use std::sync::Arc;
use std::time::Duration;

use hotfire_client::health::{GroupDiagnosis, Outcome, Report, Survey};
use hotfire_client::{Client, ClientConfig, ClientError, Master};
use runtime::sync::{Either, race};
use runtime::{Clock, Runtime, Tasks};
use tokio::sync::mpsc;

use super::cache::Cache;
use super::inventory::{Activity, Backlog, Brokers, Groups, Topics};
use crate::error::{Error, Result};
use crate::locale::Text;

/// The group with which the console reads and sends messages. It never commits offsets.
pub(crate) const CONSOLE_GROUP: &str = "hotfire-console";
/// The timeout for a single query.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The wait for a broker list that is not cached. It must outlast a survey in which a name server
/// and a replica hang, because a login needs the responses of the other replicas.
const SURVEY_WAIT: Duration = REQUEST_TIMEOUT.saturating_add(Duration::from_millis(1_800));
/// The timeout for a change, and for fetching a broker's topic list or group list.
pub(super) const LONG_TIMEOUT: Duration = Duration::from_secs(15);
/// The time that a page waits for each broker when it queries all brokers.
pub(crate) const PAGE_TIMEOUT: Duration = Duration::from_millis(1_500);

/// A client for one account, with the cluster metadata cached for that account.
pub(crate) struct Cluster {
    pub(crate) client: Client,
    /// The client for surveys. Its short timeout detects an unresponsive replica quickly.
    monitor: Client,
    pub(crate) clock: Clock,
    tasks: Tasks,
    brokers: Arc<Cache<Brokers>>,
    differences: Arc<Cache<Report>>,
    is_team_account: Arc<Cache<bool>>,
    pub(super) topics: Arc<Cache<Topics>>,
    pub(super) groups: Arc<Cache<Groups>>,
    pub(super) activity: Arc<Cache<Activity>>,
    pub(super) backlog: Arc<Cache<Backlog>>,
}

/// The responses of several brokers to one query.
pub(crate) struct Gathered<T> {
    pub(crate) found: Vec<(Master, T)>,
    /// The name and the error of each broker that failed. The name is empty if no broker is known.
    pub(crate) failed: Vec<(String, Error)>,
}

impl<T> Gathered<T> {
    /// Returns a warning for each broker that failed.
    pub(crate) fn warnings(&self) -> Vec<Text> {
        let warning = |failure| {
            let cause = named(failure).message;
            t!("{cause}; the results are incomplete", "{cause}；结果不完整")
        };
        self.failed.iter().map(warning).collect()
    }

    /// Returns the responses, or the first error if any broker failed.
    pub(crate) fn complete(self) -> Result<Vec<(Master, T)>> {
        self.failed.first().map_or(Ok(self.found), |failure| Err(named(failure)))
    }

    /// Returns an error if no broker responded and a broker denied the request.
    pub(crate) fn permitted(self) -> Result<Self> {
        match self.failed.iter().find(|(_, error)| error.is_denied()) {
            Some(failure) if self.found.is_empty() => Err(named(failure)),
            _ => Ok(self),
        }
    }
}

/// Prefixes a broker's error with the broker's name.
pub(crate) fn named((broker, error): &(String, Error)) -> Error {
    if broker.is_empty() { error.clone() } else { error.clone().context(broker) }
}

impl Cluster {
    pub(crate) fn new(runtime: &Runtime, config: ClientConfig) -> Arc<Self> {
        // Pages decompress only the part of a body that they display.
        let config =
            ClientConfig { request_timeout: LONG_TIMEOUT, decompress_bodies: false, ..config };
        let Runtime { clock, tasks, .. } = runtime;
        Arc::new(Self {
            monitor: Client::start_delegated(
                runtime,
                ClientConfig { request_timeout: REQUEST_TIMEOUT, ..config.clone() },
            ),
            differences: Cache::new(clock, tasks),
            client: Client::start_delegated(runtime, config),
            brokers: Cache::new(clock, tasks),
            topics: Cache::new(clock, tasks),
            groups: Cache::new(clock, tasks),
            activity: Cache::new(clock, tasks),
            backlog: Cache::new(clock, tasks),
            is_team_account: Cache::new(clock, tasks),
            clock: clock.clone(),
            tasks: tasks.clone(),
        })
    }

    pub(crate) async fn shutdown(&self) {
        self.monitor.shutdown().await;
        self.client.shutdown().await;
    }

    pub(crate) fn set_namesrv(&self, namesrv: &[String]) {
        self.monitor.set_namesrv(namesrv);
        self.client.set_namesrv(namesrv);
        self.invalidate_brokers();
    }

    /// Marks the cached brokers and their differences as stale.
    pub(crate) fn invalidate_brokers(&self) {
        self.brokers.invalidate();
        self.differences.invalidate();
    }

    /// Marks the cached topics as stale, so that the next page waits for fresh data.
    pub(crate) fn invalidate_topics(&self) {
        self.topics.invalidate();
        self.activity.invalidate();
    }

    /// Marks the cached groups and their backlog as stale.
    pub(crate) fn invalidate_groups(&self) {
        self.groups.invalidate();
        self.backlog.invalidate();
    }

    /// Returns all brokers. If no name server has responded yet, the list is empty and carries a
    /// warning.
    pub(crate) async fn brokers(self: &Arc<Self>) -> Arc<Brokers> {
        let cluster = self.clone();
        let snapshot = self
            .brokers
            .get_within(SURVEY_WAIT, |last| async move { cluster.fetch_brokers(last).await });
        let unknown = || Brokers { warning: Some(Error::timeout().message), ..Brokers::default() };
        snapshot.await.map_or_else(|| Arc::new(unknown()), |snapshot| snapshot.value)
    }

    async fn fetch_brokers(self: Arc<Self>, last: Option<Arc<Brokers>>) -> Brokers {
        match self.survey().await {
            Ok(survey) => {
                let status = self.monitor.admin().check_status(&survey, Some(PAGE_TIMEOUT)).await;
                Brokers::new(survey, status)
            }
            Err(error) => Brokers {
                warning: Some(error.message),
                ..last.as_deref().cloned().unwrap_or_default()
            },
        }
    }

    /// Returns each leader's diagnosis of a group, without using the cache.
    pub(crate) async fn diagnose(&self, group: &str) -> Result<Outcome<Option<GroupDiagnosis>>> {
        let admin = self.monitor.admin();
        let result = self.clock.timeout(SURVEY_WAIT, admin.diagnose_group(group)).await;
        result.map_err(|_| Error::timeout())?.map_err(Error::from)
    }

    /// Queries the name servers and every replica, without using the cache.
    pub(crate) async fn survey(&self) -> Result<Survey> {
        self.monitor.admin().survey().await.map_err(|error| {
            Error::from(error).context(t!(
                "failed to fetch the broker list from the name servers",
                "从 NameServer 获取 Broker 列表失败"
            ))
        })
    }

    /// Returns the differences between the brokers, or `None` until the first comparison completes.
    pub(crate) async fn differences(self: &Arc<Self>) -> Option<Arc<Report>> {
        let (admin, brokers) = (self.client.admin(), self.brokers().await);
        if brokers.list.len() < 2 && brokers.survey.known.brokers.len() < 2 {
            return Some(Arc::default());
        }
        let snapshot =
            self.differences.get(|_| async move { admin.compare(&brokers.survey).await });
        snapshot.await.map(|snapshot| snapshot.value)
    }

    /// Returns true if the brokers are known to deny this account Get on the cluster.
    pub(crate) async fn is_team_account(self: &Arc<Self>) -> bool {
        let cluster = self.clone();
        let snapshot = self.is_team_account.get(|last| async move {
            let settings = cluster.query_readers(|client, broker| async move {
                client.admin().settings_at(&broker.address).await
            });
            match settings.await.permitted() {
                Err(_) => true,
                // If no broker responds, the last result remains valid.
                Ok(settings) => settings.found.is_empty() && last.is_some_and(|last| *last),
            }
        });
        snapshot.await.is_some_and(|snapshot| *snapshot.value)
    }

    /// Queries all masters concurrently while a page is waiting.
    pub(crate) async fn query_masters<T, F>(
        self: &Arc<Self>,
        query: impl Fn(Client, Master) -> F,
    ) -> Gathered<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
    {
        self.gather(false, PAGE_TIMEOUT, query).await
    }

    /// Queries one replica of each broker name: the master, or a slave if the master is down.
    pub(crate) async fn query_readers<T, F>(
        self: &Arc<Self>,
        query: impl Fn(Client, Master) -> F,
    ) -> Gathered<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
    {
        self.gather(true, PAGE_TIMEOUT, query).await
    }

    /// Queries one replica of each broker name. A broker that failed the last statistics request is
    /// reported as failed without being queried, unless that failure was an ACL denial.
    pub(super) async fn gather<T, F>(
        self: &Arc<Self>,
        accepts_slaves: bool,
        timeout: Duration,
        query: impl Fn(Client, Master) -> F,
    ) -> Gathered<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
    {
        let (targets, mut failed) = self.select_replicas(accepts_slaves).await;
        let mut found = Vec::new();
        for (target, result) in self.query_all(targets, timeout, query).await {
            match result {
                Ok(response) => found.push((target, response)),
                Err(error) => failed.push((target.name, error)),
            }
        }
        Gathered { found, failed }
    }

    /// Returns one responsive replica of each broker name, and the error of each other broker name.
    pub(crate) async fn select_replicas(
        self: &Arc<Self>,
        accepts_slaves: bool,
    ) -> (Vec<Master>, Vec<(String, Error)>) {
        let brokers = self.brokers().await;
        let mut targets = Vec::new();
        let mut failed = Vec::new();
        if brokers.list.is_empty() {
            let error = brokers.warning.clone().map_or_else(Error::no_brokers, Error::bad_gateway);
            failed.push((String::new(), error));
        }
        let missing = brokers.survey.known.brokers.values().filter(|it| it.addresses.is_empty());
        failed.extend(missing.map(|it| (it.name.clone(), Error::no_master())));
        for replicas in brokers.replica_sets() {
            let mut eligible = replicas.iter().filter(|it| accepts_slaves || it.is_master());
            let first = &replicas[0];
            match (eligible.find(|it| it.stats.is_ok() || it.is_denied()), &first.stats) {
                (Some(broker), _) => targets.push(broker.target()),
                (None, Err(error)) if first.is_master() => {
                    failed.push((first.name.clone(), error.clone()));
                }
                (None, _) => failed.push((first.name.clone(), Error::no_master())),
            }
        }
        (targets, failed)
    }

    /// Runs one request per item concurrently and returns the results in item order. A request that
    /// does not complete within `timeout` is cancelled and yields a timeout error.
    pub(crate) async fn query_all<Q, T, F>(
        &self,
        items: Vec<Q>,
        timeout: Duration,
        query: impl Fn(Client, Q) -> F,
    ) -> Vec<(Q, Result<T>)>
    where
        Q: Clone,
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
    {
        let deadline = self.clock.monotonic() + timeout;
        let (sender, mut responses) = mpsc::unbounded_channel();
        for (number, item) in items.iter().enumerate() {
            let (sender, request) = (sender.clone(), query(self.client.clone(), item.clone()));
            let expiry = self.clock.sleep_until(deadline);
            self.tasks.detach("console.ask_one", async move {
                if let Either::Left(response) = race(request, expiry).await {
                    // The receiver is gone if the HTTP client has disconnected.
                    let _ = sender.send((number, response.map_err(Error::from)));
                }
            });
        }
        drop(sender);
        let mut results: Vec<_> = items.into_iter().map(|it| (it, Err(Error::timeout()))).collect();
        while let Some((number, response)) = responses.recv().await {
            results[number].1 = response;
        }
        results
    }

    /// Awaits a single query for up to `REQUEST_TIMEOUT`.
    pub(crate) async fn request<T>(
        &self,
        request: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T> {
        Ok(self.clock.timeout(REQUEST_TIMEOUT, request).await.map_err(|_| Error::timeout())??)
    }
}
