//! The client instance: the client ID, connections, route cache and heartbeats shared by its
//! producers and consumers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use acl::Credentials;
use message::message_id::UniqueIds;
use protocol::header::UnregisterClientRequestHeader;
use protocol::{RemotingCommand, RequestCode};
use remoting::{BeforeSend, ClientConfig as RemotingConfig};
use runtime::sync::{Either, Stop, race};
use runtime::{Clock, Disk, Rng, Runtime, Task, Tasks};
use tokio::sync::Notify;

use crate::applications::inbound::Inbound;
use crate::applications::registry::Registry;
use crate::applications::replies::Replies;
use crate::applications::trace_buffer::TraceBuffer;
use crate::config::ClientConfig;
use crate::error::ClientError;
use crate::first_request_gate::FirstRequestGate;
use crate::route::Route;
use crate::route_cache::RouteCache;
use crate::transport::Transport;

/// The minimum interval between route refreshes that are triggered on demand.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// A connection to a cluster, and the entry point for creating producers and consumers.
///
/// The producers and consumers of one client share its connections, route cache and heartbeats. The
/// client is thread-safe and cheap to clone; clones refer to the same instance.
///
/// Background tasks run until [`Client::shutdown`] is called.
#[derive(Clone)]
pub struct Client(pub(crate) Arc<Shared>);

/// The state shared by all clones of a [`Client`].
pub(crate) struct Shared {
    pub(crate) id: String,
    /// The account with which the client signs its requests.
    pub(crate) access_key: Option<String>,
    /// The configured name that distinguishes this client from others on the same host.
    pub(crate) instance_name: String,
    /// See [`ClientConfig::decompress_bodies`].
    pub(crate) decompress_bodies: bool,
    /// Stores the offsets of broadcast consumers.
    pub(crate) disk: Disk,
    /// The message trace buffer, or `None` if tracing is disabled.
    pub(crate) traces: Option<TraceBuffer>,
    pub(crate) clock: Clock,
    pub(crate) tasks: Tasks,
    pub(crate) rng: Rng,
    pub(crate) transport: Transport,
    pub(crate) registry: Arc<Registry>,
    /// Request-reply calls that are waiting for their reply.
    pub(crate) replies: Arc<Replies>,
    /// In-flight offset commits, keyed by broker address, group and topic.
    pub(crate) commits: FirstRequestGate<[String; 3]>,
    pub(crate) routes: RouteCache,
    unique_ids: UniqueIds,
    /// Maps each broker address to the registry version last sent to it. The lock also serializes
    /// heartbeats and unregister requests.
    heartbeat_versions: tokio::sync::Mutex<BTreeMap<String, u64>>,
    /// The version of the most recent subscription.
    subscribed: AtomicI64,
    /// Triggers an immediate heartbeat, for example after a producer or consumer starts.
    heartbeat: Arc<Notify>,
    /// Triggers an immediate route refresh when a route appears to be stale.
    poll: Notify,
    stop: Stop,
}

impl Client {
    /// Creates a client on the current tokio runtime. `config` is a name server list such as
    /// `"127.0.0.1:9876"`, or a full [`ClientConfig`].
    ///
    /// Connections are opened lazily, so an unreachable name server is reported by the first
    /// request and not by this function. Broadcast consumers store their offsets under the current
    /// directory.
    ///
    /// # Errors
    /// Returns an error if there is no tokio runtime or no source of entropy.
    #[cfg(feature = "tokio")]
    pub fn connect(config: impl Into<ClientConfig>) -> std::io::Result<Self> {
        let runtime = runtime_tokio::TokioRuntime::open(std::path::Path::new("."))?;
        Ok(Self::start(&runtime, config.into()))
    }

    /// Creates a client on the given [`Runtime`]. Its route refresh and heartbeat tasks run until
    /// [`Client::shutdown`] is called.
    pub fn start(runtime: &Runtime, config: ClientConfig) -> Self {
        let sign = |credentials: Credentials| {
            BeforeSend(Arc::new(move |request| credentials.sign(request)))
        };
        let before_send = config.credentials.clone().map(sign);
        Self::start_with(runtime, config, before_send)
    }

    /// Creates a client like [`Client::start`], for a server that acts on behalf of its users.
    /// hotfire's servers apply no address white list to this client's requests.
    pub fn start_delegated(runtime: &Runtime, config: ClientConfig) -> Self {
        let credentials = config.credentials.clone();
        let before_send = BeforeSend(Arc::new(move |request| {
            request.ext_fields.insert(protocol::access::DELEGATED, "true");
            if let Some(credentials) = &credentials {
                credentials.sign(request);
            }
        }));
        Self::start_with(runtime, config, Some(before_send))
    }

    fn start_with(
        runtime: &Runtime,
        config: ClientConfig,
        before_send: Option<BeforeSend>,
    ) -> Self {
        let rng = runtime.rng.stream("client");
        let (registry, heartbeat) = (Arc::new(Registry::default()), Arc::new(Notify::new()));
        let replies = Arc::new(Replies::default());
        let inbound = Inbound {
            registry: registry.clone(),
            replies: replies.clone(),
            heartbeat: heartbeat.clone(),
            credentials: config.credentials.clone(),
        };
        let limits = RemotingConfig { before_send, ..Default::default() };
        let remoting = remoting::Client::new(runtime.into(), Some(Arc::new(inbound)), limits);
        let first = rng.next_u64();
        let process = rng.next_u64();
        let shared = Arc::new(Shared {
            id: client_id(&config, process),
            access_key: config
                .credentials
                .as_ref()
                .map(|credentials| credentials.access_key.clone()),
            instance_name: config.instance_name,
            decompress_bodies: config.decompress_bodies,
            disk: runtime.disk.clone(),
            traces: config
                .trace_topic
                .map(|topic| TraceBuffer::new(topic, config.host.to_string())),
            clock: runtime.clock.clone(),
            tasks: runtime.tasks.clone(),
            transport: Transport::new(
                remoting,
                runtime.net.clone(),
                runtime.clock.clone(),
                config.namesrv.clone(),
                first,
                config.request_timeout,
            ),
            registry,
            replies,
            commits: FirstRequestGate::default(),
            routes: RouteCache::default(),
            unique_ids: UniqueIds::new(config.host, process as u32, (process >> 32) as u32),
            heartbeat_versions: tokio::sync::Mutex::default(),
            subscribed: AtomicI64::new(0),
            heartbeat,
            poll: Notify::new(),
            stop: Stop::new(),
            rng,
        });
        let client = Client(shared);
        client.clone().run("client route poll", move |client| async move {
            client.poll_routes(config.route_poll_interval).await;
        });
        client.clone().run("client heartbeat", move |client| async move {
            client.run_heartbeats(config.heartbeat_interval).await;
        });
        if client.0.traces.is_some() {
            client.clone().run("client traces", |client| async move {
                let shared = &client.0;
                if let Some(traces) = &shared.traces {
                    let id = || client.unique_id();
                    traces.run(&shared.clock, &shared.transport, &shared.routes, id).await;
                }
            });
        }
        client
    }

    /// Returns the ID that identifies this client to brokers.
    pub fn id(&self) -> &str {
        &self.0.id
    }

    /// Replaces the name servers of [`ClientConfig::namesrv`], without interrupting any request.
    pub fn set_namesrv(&self, namesrv: &[String]) {
        self.0.transport.set_namesrv(namesrv);
    }

    /// Flushes pending message traces, stops the background tasks and closes all connections.
    ///
    /// Shut down producers and consumers first, so that they can unregister from the brokers.
    pub async fn shutdown(&self) {
        let shared = &self.0;
        if let Some(traces) = &shared.traces {
            let id = || self.unique_id();
            traces.flush(&shared.clock, &shared.transport, &shared.routes, id).await;
        }
        self.0.stop.stop();
        self.0.transport.remoting.shutdown().await;
    }

    /// Spawns a background task that is cancelled when the client shuts down.
    pub(crate) fn run<F>(self, name: &'static str, task: impl FnOnce(Client) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (tasks, stop, task) = (self.0.tasks.clone(), self.0.stop.clone(), task(self));
        tasks.detach(name, async move {
            race(stop.stopped(), task).await;
        });
    }

    /// Returns the route for consuming from a topic, fetching it from a name server if it is not
    /// cached.
    ///
    /// # Errors
    /// Returns [`ClientError::TopicUnknown`] if the topic does not exist, or another error if the
    /// name server request fails.
    pub async fn route_to_read(&self, topic: &str) -> Result<Arc<Route>, ClientError> {
        self.0.routes.to_read(&self.0.transport, topic).await
    }

    /// Fetches a topic's route from a name server, even if the route is cached.
    pub(crate) async fn current_route(&self, topic: &str) -> Result<Arc<Route>, ClientError> {
        self.0.routes.refresh(&self.0.transport, topic).await
    }

    /// Returns the route for sending to a topic, fetching it from a name server if it is not
    /// cached.
    ///
    /// If the topic does not exist yet, returns the route that it will have once the first send
    /// creates it, with at most `queues_max` queues per broker.
    ///
    /// # Errors
    /// See [`Client::route_to_read`].
    pub async fn route_to_send(
        &self,
        topic: &str,
        queues_max: u32,
    ) -> Result<Arc<Route>, ClientError> {
        self.0.routes.to_send(&self.0.transport, topic, queues_max).await
    }

    /// Schedules an immediate refresh of all routes, because a route appears to be stale.
    pub(crate) fn request_route_refresh(&self) {
        self.0.poll.notify_one();
    }

    /// Schedules an immediate heartbeat, so that brokers learn about this client's groups.
    pub(crate) fn request_heartbeat(&self) {
        self.0.heartbeat.notify_one();
    }

    /// Generates a unique message ID for the `UNIQ_KEY` property.
    pub(crate) fn unique_id(&self) -> String {
        self.0.unique_ids.next_id(self.0.clock.now_ms())
    }

    /// Returns a version for a new subscription. The version is the current time in milliseconds,
    /// but increases strictly even if the clock moves backwards, because brokers keep only the
    /// highest version.
    pub(crate) fn subscription_version(&self) -> i64 {
        let now = i64::try_from(self.0.clock.now_ms()).unwrap_or(i64::MAX);
        let above = |last: i64| Some(now.max(last + 1));
        let last = self.0.subscribed.try_update(Ordering::Relaxed, Ordering::Relaxed, above);
        now.max(last.unwrap_or(0) + 1)
    }

    /// Sends a heartbeat to every known broker. A broker that does not respond is retried at the
    /// next heartbeat.
    async fn send_heartbeats(&self) {
        let mut versions = self.0.heartbeat_versions.lock().await;
        let to = self.0.routes.brokers(!self.0.registry.has_consumers());
        self.send_heartbeat_to(to, &mut versions).await;
    }

    /// Sends a heartbeat to each broker in `route` that has not been sent the current registry
    /// version, and waits for the responses.
    ///
    /// Brokers reject pulls from unregistered groups, and a rejected pull is retried only after
    /// several seconds.
    pub(crate) async fn register_with(&self, route: &Route) {
        let mut versions = self.0.heartbeat_versions.lock().await;
        let version = self.0.registry.version();
        let outdated = route.addresses().filter(|address| versions.get(*address) != Some(&version));
        let outdated: BTreeSet<String> = outdated.map(str::to_owned).collect();
        if !outdated.is_empty() {
            self.send_heartbeat_to(outdated, &mut versions).await;
        }
    }

    async fn send_heartbeat_to(&self, to: BTreeSet<String>, versions: &mut BTreeMap<String, u64>) {
        let version = self.0.registry.version();
        let Some(data) = self.0.registry.heartbeat(&self.0.id) else {
            return;
        };
        versions.extend(to.iter().map(|address| (address.clone(), version)));
        let command = heartbeat_request();
        self.send_to_all(to, command.with_body(data.encode())).await;
    }

    /// Unregisters a producer or consumer group from every known broker.
    ///
    /// Remove the group from the registry first. This method waits for any in-flight heartbeat, so
    /// that the heartbeat cannot register the group again.
    pub(crate) async fn unregister(&self, producer: Option<&str>, consumer: Option<&str>) {
        let _one = self.0.heartbeat_versions.lock().await;
        let header = UnregisterClientRequestHeader {
            client_id: self.0.id.clone(),
            producer_group: producer.map(str::to_owned),
            consumer_group: consumer.map(str::to_owned),
            ..UnregisterClientRequestHeader::default()
        };
        let command = RemotingCommand::request(RequestCode::UNREGISTER_CLIENT, &header);
        self.send_to_all(self.0.routes.brokers(false), command).await;
    }

    /// Sends `command` to several brokers concurrently and waits until every request has completed
    /// or failed.
    async fn send_to_all(&self, addresses: BTreeSet<String>, command: RemotingCommand) {
        let requests: Vec<Task> = addresses
            .into_iter()
            .map(|address| {
                let (client, command) = (self.clone(), command.clone());
                self.0.tasks.spawn("client tell", async move {
                    let is_heartbeat = command.request_code() == RequestCode::HEART_BEAT;
                    match client.0.transport.request(&address, command).await {
                        Ok(_) => {}
                        Err(error) if is_heartbeat && error.is_denied() => {
 client.stop_denied_consumers(&address).await;
 }
                        // Retrying does not help if a name or filter exceeds the broker's limits.
                        Err(error @ ClientError::Refused { code: protocol::ResponseCode::SYSTEM_ERROR, .. }) => {
                            tracing::warn!(%error, "the broker rejected a heartbeat or unregister request");
                        }
                        Err(error) => {
                            tracing::debug!(%address, %error, "failed to send a heartbeat or unregister request");
                        }
                    }
                })
            })
            .collect();
        for task in requests {
            task.join().await;
        }
    }

    /// Finds and stops the consumers whose subscriptions the broker at `address` denies. A broker
    /// denies a heartbeat as a whole, so each consumer is registered separately.
    async fn stop_denied_consumers(&self, address: &str) {
        for (data, denial) in self.0.registry.consumer_heartbeats(&self.0.id) {
            let command = heartbeat_request();
            let response = self.0.transport.request(address, command.with_body(data.encode()));
            if let Err(error) = response.await {
                denial.record(&error);
            }
        }
    }

    async fn run_heartbeats(&self, interval: Duration) {
        loop {
            self.send_heartbeats().await;
            race(self.0.heartbeat.notified(), self.0.clock.sleep(interval)).await;
        }
    }

    async fn poll_routes(&self, interval: Duration) {
        loop {
            let woken_by = race(self.0.poll.notified(), self.0.clock.sleep(interval)).await;
            if self.0.routes.poll(&self.0.transport, self.0.registry.subscribed_topics()).await {
                self.0.registry.wake_rebalance(None);
                self.request_heartbeat();
            }
            if woken_by == Either::Left(()) {
                self.0.clock.sleep(MIN_REFRESH_INTERVAL).await;
            }
        }
    }
}

/// Builds the client ID, `HOST@INSTANCE`. The instance name is random unless configured, because
/// two clients with the same ID would be assigned the same queues.
fn client_id(config: &ClientConfig, process: u64) -> String {
    match config.instance_name.as_str() {
        "" => format!("{}@{}#{}", config.host, process as u32 >> 12, process >> 32),
        name => format!("{}@{name}", config.host),
    }
}

/// Returns a heartbeat without its body.
fn heartbeat_request() -> RemotingCommand {
    let mut command = RemotingCommand::request_without_header(RequestCode::HEART_BEAT);
    command.ext_fields.insert(protocol::Language::HOTFIRE_FIELD, "true");
    command
}
