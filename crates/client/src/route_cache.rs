//! The route cache. Routes are fetched on first use and refreshed periodically (every 30 s by
//! default).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard};

use message::topic;
use protocol::body::TopicRouteData;
use protocol::header::GetRouteInfoRequestHeader;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use runtime::sync::Mutex;

use crate::error::ClientError;
use crate::route::{MASTER_ID, Route};
use crate::transport::{Transport, invalid_response};

/// The cached routes, keyed by topic.
#[derive(Default)]
pub(crate) struct RouteCache(Mutex<BTreeMap<String, Arc<Route>>>);

impl RouteCache {
    /// Returns the cached route without contacting a name server.
    pub(crate) fn cached(&self, topic: &str) -> Option<Arc<Route>> {
        self.routes().get(topic).cloned()
    }

    /// Returns the route for consuming, fetching it unless the cached route has readable queues.
    pub(crate) async fn to_read(
        &self,
        transport: &Transport,
        topic: &str,
    ) -> Result<Arc<Route>, ClientError> {
        match self.cached(topic) {
            Some(route) if !route.subscribe.is_empty() => Ok(route),
            _ => self.refresh(transport, topic).await,
        }
    }

    /// Returns the route for sending. If the topic does not exist and a broker allows
    /// auto-creation, returns the route that the first send will create.
    pub(crate) async fn to_send(
        &self,
        transport: &Transport,
        topic: &str,
        queues_max: u32,
    ) -> Result<Arc<Route>, ClientError> {
        if let Some(route) = self.cached(topic).filter(|route| !route.publish.is_empty()) {
            return Ok(route);
        }
        match self.refresh(transport, topic).await {
            Err(ClientError::TopicUnknown { .. }) => {}
            settled => return settled,
        }
        let unknown = || ClientError::TopicUnknown { topic: topic.to_owned() };
        let template = match fetch(transport, topic::AUTO_CREATE).await {
            Err(ClientError::TopicUnknown { .. }) => return Err(unknown()),
            settled => settled?,
        };
        let route = Route::from_template(topic, &template, queues_max);
        if route.publish.is_empty() {
            return Err(unknown());
        }
        Ok(self.store(topic, route).0)
    }

    /// Fetches a topic's route and caches it.
    pub(crate) async fn refresh(
        &self,
        transport: &Transport,
        topic: &str,
    ) -> Result<Arc<Route>, ClientError> {
        let data = fetch(transport, topic).await?;
        Ok(self.store(topic, Route::new(topic, &data)).0)
    }

    /// Refreshes the routes of all cached topics and of the topics in `more`. Returns true if any
    /// route changed.
    ///
    /// A route that cannot be fetched keeps its cached value, because brokers remain usable while
    /// the name servers are down.
    pub(crate) async fn poll(&self, transport: &Transport, more: Vec<String>) -> bool {
        let mut topics: BTreeSet<String> = self.routes().keys().cloned().collect();
        topics.extend(more);
        let mut changed = false;
        for topic in topics {
            match fetch(transport, &topic).await {
                Ok(data) => changed |= self.store(&topic, Route::new(&topic, &data)).1,
                Err(error) => tracing::debug!(%topic, %error, "failed to refresh the route"),
            }
        }
        changed
    }

    /// Returns the addresses of all known brokers, or only of the masters if `masters` is set.
    pub(crate) fn brokers(&self, masters: bool) -> BTreeSet<String> {
        let routes = self.routes();
        let tables = routes.values().flat_map(|route| route.brokers.values());
        let all = tables.flat_map(|table| table.iter());
        all.filter(|(id, _)| !masters || **id == MASTER_ID).map(|(_, at)| at.clone()).collect()
    }

    /// Caches a route. Returns the cached route and whether it changed.
    fn store(&self, topic: &str, route: Route) -> (Arc<Route>, bool) {
        let mut routes = self.routes();
        if let Some(same) = routes.get(topic).filter(|cached| ***cached == route) {
            return (same.clone(), false);
        }
        let route = Arc::new(route);
        routes.insert(topic.to_owned(), route.clone());
        (route, true)
    }

    fn routes(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Route>>> {
        self.0.lock()
    }
}

/// Fetches a topic's route from a name server.
async fn fetch(transport: &Transport, topic: &str) -> Result<TopicRouteData, ClientError> {
    let header = GetRouteInfoRequestHeader {
        topic: topic.to_owned(),
        accept_standard_json_only: Some(true),
    };
    let command = RemotingCommand::request(RequestCode::GET_ROUTEINFO_BY_TOPIC, &header);
    let response = match transport.request_namesrv(&command).await {
        Err(ClientError::Refused { code: ResponseCode::TOPIC_NOT_EXIST, .. }) => {
            return Err(ClientError::TopicUnknown { topic: topic.to_owned() });
        }
        settled => settled?,
    };
    TopicRouteData::decode(&response.body)
        .map_err(|error| invalid_response("the name server", error))
}
