//! The routes of the topics that gRPC clients use, cached from the name servers.
//!
//! A cached route is refreshed in the background, so an unreachable name server delays no send.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use protocol::body::{QueueData, TopicRouteData};
use protocol::header::GetRouteInfoRequestHeader;
use protocol::leader::STALE_FIELD;
use protocol::route::Route;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use runtime::sync::{Mutex, Stop};
use runtime::{Clock, Monotonic, Tasks};

use crate::host::Host;
use crate::name_servers::{NameServers, QUERY_TIMEOUT};
use crate::proto::{Code, Status};

/// The age at which a route is refreshed when it is used.
pub(crate) const AGE_MAX: Duration = Duration::from_secs(10);
/// The age at which a route is refreshed while its broker fails or is slow.
pub(crate) const SUSPECT_AGE_MAX: Duration = Duration::from_millis(200);
/// The age at which an unused route is dropped.
const UNUSED_AGE_MAX: Duration = Duration::from_secs(600);

/// The brokers of one topic, sorted by name and without write names.
pub(crate) struct TopicRoute(pub(crate) Vec<BrokerRoute>);

/// The queues of a topic on one broker.
pub(crate) struct BrokerRoute {
    pub(crate) name: String,
    /// The address of the leader, if a leader is registered.
    pub(crate) leader: Option<String>,
    /// The number of readable queues.
    pub(crate) readable: u32,
    /// The number of writable queues.
    pub(crate) writable: u32,
}

impl TopicRoute {
    fn new(data: &TopicRouteData) -> Self {
        // The queue lists are not needed, and a topic can have thousands of queues.
        let addresses = TopicRouteData { queue_datas: Vec::new(), ..data.clone() };
        let route = Route::new("", &addresses);
        let real = data.queue_datas.iter().filter(|it| !route.is_write_name(&it.broker_name));
        let broker = |it: &QueueData| BrokerRoute {
            name: it.broker_name.clone(),
            leader: route.master(&it.broker_name).map(str::to_owned),
            readable: if message::permission::is_readable(it.perm) {
                it.read_queue_nums
            } else {
                0
            },
            writable: if message::permission::is_writable(it.perm) {
                it.write_queue_nums
            } else {
                0
            },
        };
        let mut brokers: Vec<_> = real.map(broker).collect();
        brokers.sort_by(|left, right| left.name.cmp(&right.name));
        Self(brokers)
    }

    /// Returns the broker with this name.
    pub(crate) fn broker(&self, name: &str) -> Option<&BrokerRoute> {
        self.0.iter().find(|broker| broker.name == name)
    }
}

/// The result of a query to the name servers.
#[derive(Clone)]
enum Lookup {
    Found(Arc<TopicRoute>),
    Missing,
    Unreachable,
}

/// A query in progress, which concurrent callers share.
#[derive(Default)]
struct Query {
    result: std::sync::OnceLock<Lookup>,
    done: Stop,
}

#[derive(Default)]
struct Table {
    /// The last route that was found for each topic, and the start of the last query. A route stays
    /// when the name servers lose it, because they also lose routes when they restart.
    routes: BTreeMap<String, (Arc<TopicRoute>, Monotonic)>,
    queries: BTreeMap<String, Arc<Query>>,
    swept_at: Monotonic,
}

/// The route cache of an endpoint.
#[derive(Clone)]
pub(crate) struct Routes {
    pub(crate) client: remoting::Client,
    name_servers: Arc<NameServers>,
    clock: Clock,
    tasks: Tasks,
    table: Arc<Mutex<Table>>,
}

impl Routes {
    pub(crate) fn new(handles: remoting::Handles, host: Arc<dyn Host>) -> Self {
        let (clock, tasks) = (handles.clock.clone(), handles.tasks.clone());
        let client = remoting::Client::new(handles, None, remoting::ClientConfig::default());
        let name_servers = Arc::new(NameServers::new(host));
        Self { client, name_servers, clock, tasks, table: Arc::default() }
    }

    /// Returns the cached route, and starts a refresh if the route is older than `age_max`.
    pub(crate) fn cached(&self, topic: &str, age_max: Duration) -> Option<Arc<TopicRoute>> {
        let (route, at) = self.table.lock().routes.get(topic)?.clone();
        if self.clock.monotonic().since(at) >= age_max {
            self.start_query(topic);
        }
        Some(route)
    }

    /// Refreshes the route of a topic whose broker has failed.
    pub(crate) fn suspect(&self, topic: &str) {
        self.cached(topic, SUSPECT_AGE_MAX);
    }

    /// Returns the cached route, or queries the name servers if there is none.
    pub(crate) async fn get(&self, topic: &str) -> Result<Arc<TopicRoute>, Status> {
        match self.cached(topic, AGE_MAX) {
            Some(route) => Ok(route),
            None => self.query(topic).await,
        }
    }

    /// Queries the name servers. Returns the cached route only if no name server responds.
    pub(crate) async fn query(&self, topic: &str) -> Result<Arc<TopicRoute>, Status> {
        let query = self.start_query(topic);
        query.done.stopped().await;
        match query.result.get() {
            Some(Lookup::Found(route)) => Ok(route.clone()),
            Some(Lookup::Missing) => Err(Status::new(
                Code::TOPIC_NOT_FOUND,
                format!("topic {topic} does not exist; create it with `hotfire topic create`"),
            )),
            _ => self.cached(topic, Duration::MAX).ok_or_else(|| {
                let cause = "failed to get the topic's route: no name server responded";
                Status::new(Code::PROXY_TIMEOUT, cause)
            }),
        }
    }

    fn start_query(&self, topic: &str) -> Arc<Query> {
        let (mut table, now) = (self.table.lock(), self.clock.monotonic());
        if let Some(query) = table.queries.get(topic) {
            return query.clone();
        }
        if let Some((_, at)) = table.routes.get_mut(topic) {
            *at = now;
        }
        if now.since(table.swept_at) >= UNUSED_AGE_MAX {
            table.swept_at = now;
            table.routes.retain(|_, (_, at)| now.since(*at) < UNUSED_AGE_MAX);
        }
        let query = Arc::new(Query::default());
        table.queries.insert(topic.to_owned(), query.clone());
        let (routes, topic, shared) = (self.clone(), topic.to_owned(), query.clone());
        self.tasks.detach("grpc.route", async move {
            let result = routes.look_up(&topic).await;
            let mut table = routes.table.lock();
            table.queries.remove(&topic);
            if let Lookup::Found(route) = &result {
                table.routes.insert(topic, (route.clone(), now));
            }
            let _ = shared.result.set(result);
            shared.done.stop();
        });
        query
    }

    /// Searches for a better name server in the background, and refreshes the route if there is one.
    fn start_comparison(&self, topic: &str) {
        let routes = self.clone();
        let topic = topic.to_owned();
        self.tasks.detach("grpc.name_servers", async move {
            if routes.name_servers.compare(&routes.client, routes.clock.monotonic()).await {
                routes.start_query(&topic);
            }
        });
    }

    /// Queries the name servers in turn until one has the route.
    async fn look_up(&self, topic: &str) -> Lookup {
        let header = GetRouteInfoRequestHeader { topic: topic.to_owned(), ..Default::default() };
        let mut request = RemotingCommand::request(RequestCode::GET_ROUTEINFO_BY_TOPIC, &header);
        request.ext_fields.insert(STALE_FIELD, "true");
        request.ext_fields.insert(protocol::known_brokers::ENDPOINT_FIELD, "true");
        let mut result = Lookup::Unreachable;
        for address in self.name_servers.addresses() {
            let response = self.client.request(&address, request.clone(), QUERY_TIMEOUT).await;
            if !response
                .as_ref()
                .is_ok_and(|response| response.ext_fields.get(STALE_FIELD).is_none())
            {
                self.start_comparison(topic);
            }
            match response {
                Ok(it) if it.response_code() == ResponseCode::TOPIC_NOT_EXIST => {
                    result = Lookup::Missing;
                }
                Ok(it) if it.response_code() == ResponseCode::SUCCESS => {
                    if let Ok(data) = TopicRouteData::decode(&it.body) {
                        return Lookup::Found(Arc::new(TopicRoute::new(&data)));
                    }
                }
                Ok(it) => tracing::debug!(address, topic, it.remark, "failed to get a route"),
                Err(error) => tracing::debug!(address, topic, %error, "failed to get a route"),
            }
        }
        result
    }
}
