//! Polls the name servers, and keeps the latest list of brokers from each of them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::Duration;

use futures_util::future::join_all;
use protocol::leader::{self, Candidate, Listing};
use protocol::{RemotingCommand, RequestCode, ResponseCode, known_brokers};
use remoting::{Client, ClientConfig, Handles, RemotingError, resolve_servers};
use runtime::sync::{Either, Mutex, Watermark, race};

use crate::series;

/// The interval between two queries of a name server.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The interval while upstream connections fail.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between two resolutions of a name server's host name.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(5);
/// The resolution with which the distances of the name servers are compared, in ms.
const DISTANCE_STEP_MS: u128 = 10;

pub(crate) struct Directory {
    handles: Handles,
    client: Client,
    /// The brokers by name server, or `None` if its last query failed.
    views: Mutex<BTreeMap<String, Option<Listing>>>,
    /// The shortest query of each name server. A lookup should not depend on the link to another site.
    round_trips: Mutex<BTreeMap<String, Duration>>,
    /// The broker name of the first port, if the configuration lists no names.
    pub(crate) first_name: OnceLock<String>,
    /// Counts the changes of the lists.
    pub(crate) changes: Watermark,
    /// Rises when an upstream connection fails.
    pub(crate) failures: Watermark,
}

impl Directory {
    pub(crate) fn new(handles: Handles) -> Self {
        Self {
            client: Client::new(handles.clone(), None, ClientConfig::default()),
            handles,
            views: Mutex::default(),
            round_trips: Mutex::default(),
            first_name: OnceLock::new(),
            changes: Watermark::default(),
            failures: Watermark::default(),
        }
    }

    /// Polls each server that `address` resolves to. This function never returns.
    pub(crate) async fn watch(&self, address: &str) {
        let mut servers = vec![address.to_owned()];
        loop {
            let mut polls = Vec::new();
            for server in &servers {
                polls.push(self.poll(server));
            }
            let raced = race(self.resolve_change(address, &servers), join_all(polls)).await;
            if let Either::Left(resolved) = raced {
                self.views
                    .lock()
                    .retain(|server, _| resolved.contains(server) || !servers.contains(server));
                self.round_trips.lock().retain(|server, _| !servers.contains(server));
                servers = resolved;
            }
        }
    }

    async fn resolve_change(&self, address: &str, current: &[String]) -> Vec<String> {
        loop {
            match resolve_servers(&self.handles.net, address).await {
                Ok(resolved) if resolved != current => return resolved,
                _ => self.handles.clock.sleep(RESOLVE_INTERVAL).await,
            }
        }
    }

    async fn poll(&self, server: &str) {
        let clock = &self.handles.clock;
        loop {
            let began = clock.monotonic();
            let next = began + POLL_INTERVAL;
            let failure = self.failures.wait(self.failures.reached() + 1);
            let view = self.fetch(server).await;
            if view.is_ok() {
                let time = clock.monotonic().since(began);
                let mut round_trips = self.round_trips.lock();
                let shortest = round_trips.entry(server.to_owned()).or_insert(time);
                *shortest = time.min(*shortest);
            }
            self.record(server, view);
            clock.sleep(POLL_INTERVAL_MIN).await;
            race(failure, clock.sleep_until(next)).await;
        }
    }

    /// Queries the brokers of one name server, and sets `first_name` if they determine it.
    pub(crate) async fn fetch(&self, server: &str) -> Result<Listing, FetchError> {
        let response = self.request(server, Listing::request()).await?;
        if response.response_code() != ResponseCode::SUCCESS {
            return Err(FetchError::Rejected(response.remark.unwrap_or_default()));
        }
        let view = Listing::decode(&response)?;
        if self.first_name.get().is_none()
            && let Some(name) = self.find_first_name(server, &view).await?
        {
            self.first_name.get_or_init(|| name);
        }
        Ok(view)
    }

    /// Returns the cluster's only broker name, or the start of the series that its names belong to.
    async fn find_first_name(
        &self,
        server: &str,
        view: &Listing,
    ) -> Result<Option<String>, RemotingError> {
        let names: Vec<&String> = view.brokers.broker_addr_table.keys().collect();
        let mut starts: BTreeSet<String> =
            names.iter().filter_map(|name| series::name_at(name, 0)).collect();
        let start = starts.pop_first().filter(|_| starts.is_empty());
        let [only] = names[..] else { return Ok(start) };
        let Some(start) = start.filter(|start| start != only) else {
            return Ok(Some(only.clone()));
        };
        // The first broker may only be down, and clients may still have its route.
        let mut request = RemotingCommand::request_without_header(RequestCode::GET_KV_CONFIG);
        request.ext_fields.insert("namespace", known_brokers::NAMES);
        request.ext_fields.insert("key", start.clone());
        let is_known =
            self.request(server, request).await?.response_code() == ResponseCode::SUCCESS;
        Ok(Some(if is_known { start } else { only.clone() }))
    }

    fn record(&self, server: &str, view: Result<Listing, FetchError>) {
        let mut views = self.views.lock();
        // The ages of the claims differ in every response, so only the brokers are compared.
        let previous = views.get(server).map(|known| known.as_ref().map(|known| &known.brokers));
        let has_changed = previous != Some(view.as_ref().ok().map(|view| &view.brokers));
        if has_changed && let Err(error) = &view {
            tracing::warn!(server, "failed to query a name server: {error}; retrying");
        }
        views.insert(server.to_owned(), view.ok());
        if has_changed {
            self.changes.raise_to(self.changes.reached() + 1);
        }
    }

    pub(crate) async fn request(
        &self,
        server: &str,
        request: RemotingCommand,
    ) -> Result<RemotingCommand, RemotingError> {
        self.client.request(server, request, REQUEST_TIMEOUT).await
    }

    /// Returns the name servers that responded to their last query, with the best routes first, and
    /// among those the nearest.
    pub(crate) fn reachable(&self) -> Vec<String> {
        let views = self.views.lock();
        let all: Vec<&Listing> = views.values().flatten().collect();
        let round_trips = self.round_trips.lock();
        let ranked = views.iter().filter_map(|(server, view)| {
            let distance = round_trips.get(server).map(|time| time.as_millis() / DISTANCE_STEP_MS);
            let view = view.as_ref()?;
            Some(((Reverse(view.count_leaders(&all)), view.lists_old_site(&all), distance), server))
        });
        BTreeSet::from_iter(ranked).into_iter().map(|(_, server)| server.clone()).collect()
    }

    /// Returns the result of [`leader::select`] for the broker `name`.
    pub(crate) fn leaders(&self, name: &str) -> Vec<Candidate> {
        let views = self.views.lock();
        let all: Vec<&Listing> = views.values().flatten().collect();
        leader::select(&all, name)
    }

    /// Returns each broker name that any name server lists.
    pub(crate) fn names(&self) -> BTreeSet<String> {
        let views = self.views.lock();
        views
            .values()
            .flatten()
            .flat_map(|view| view.brokers.broker_addr_table.keys())
            .cloned()
            .collect()
    }

    /// Returns each broker id and address that any name server lists for `name`.
    pub(crate) fn replicas(&self, name: &str) -> BTreeSet<(i64, String)> {
        let views = self.views.lock();
        let brokers =
            views.values().flatten().filter_map(|view| view.brokers.broker_addr_table.get(name));
        brokers.flat_map(|broker| broker.broker_addrs.clone()).collect()
    }

    pub(crate) async fn shutdown(&self) {
        self.client.shutdown().await;
    }
}

/// The reason why a name server has returned no list of brokers.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    #[error(transparent)]
    Remoting(#[from] RemotingError),
    #[error("the request was rejected: {0}")]
    Rejected(String),
    #[error(transparent)]
    Body(#[from] protocol::BodyError),
}
