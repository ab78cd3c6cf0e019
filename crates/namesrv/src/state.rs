//! The state shared by all request handlers.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{MutexGuard, OnceLock};

use rejections::Rejections;
use remoting::Connection;
use runtime::sync::{Mutex, Watermark};
use runtime::{Boxed, Clock};

use crate::access::Access;
use crate::broker_auth::BrokerAuth;
use crate::gateways::Gateways;
use crate::known_brokers::KnownBrokers;
use crate::kv_store::KvStore;
use crate::masters::Masters;
use crate::missing_routes::MissingRoutes;
use crate::table::RouteTable;
use crate::tools::Tools;

/// The events that the name server has counted since startup.
#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) requests: AtomicU64,
    pub(crate) denials: AtomicU64,
    pub(crate) disconnected_brokers: AtomicU64,
    pub(crate) expired_brokers: AtomicU64,
}

/// Creates a topic, and completes when its broker has registered the topic.
type TopicCreator = Box<dyn Fn(String) -> Boxed<'static, ()> + Send + Sync>;

/// The state of one name server.
pub(crate) struct State {
    /// Expiry uses the monotonic clock, so that a wall clock jump cannot expire a broker.
    pub(crate) clock: Clock,
    pub(crate) kv: KvStore,
    pub(crate) known: KnownBrokers,
    pub(crate) gateways: Mutex<Gateways>,
    pub(crate) masters: Mutex<Masters>,
    pub(crate) tools: Tools,
    pub(crate) missing_routes: MissingRoutes,
    pub(crate) rejections: Rejections,
    /// Authenticates brokers, if the cluster has a secret.
    pub(crate) broker_auth: Option<BrokerAuth>,
    /// Authorizes administrative writes, if ACL is enabled.
    pub(crate) access: Option<Access>,
    /// The configured value. An operator can override it at runtime; see `handlers::settings`.
    pub(crate) order_message_enable: bool,
    pub(crate) properties: Vec<(String, String)>,
    /// Counts registrations. It wakes the expiry task, which sleeps while there are no brokers.
    pub(crate) registrations: Watermark,
    pub(crate) counters: Counters,
    /// Set only in a test server.
    pub(crate) topic_creator: OnceLock<TopicCreator>,
    table: Mutex<RouteTable>,
    /// The connections on which brokers registered, kept so that an expired broker's connection can
    /// be closed.
    registrants: Mutex<BTreeMap<u64, Connection>>,
}

impl State {
    pub(crate) fn new(
        clock: Clock,
        kv: KvStore,
        known: KnownBrokers,
        order_message_enable: bool,
        properties: Vec<(String, String)>,
        broker_auth: Option<BrokerAuth>,
        access: Option<Access>,
    ) -> Self {
        Self {
            clock,
            kv,
            known,
            gateways: Mutex::default(),
            masters: Mutex::default(),
            tools: Tools::default(),
            missing_routes: MissingRoutes::default(),
            rejections: Rejections::default(),
            broker_auth,
            access,
            order_message_enable,
            properties,
            registrations: Watermark::default(),
            counters: Counters::default(),
            topic_creator: OnceLock::new(),
            table: Mutex::default(),
            registrants: Mutex::default(),
        }
    }

    /// Locks the route table. The lock must not be held across a wait.
    pub(crate) fn table(&self) -> MutexGuard<'_, RouteTable> {
        self.table.lock()
    }

    /// Adds the broker called `name` to the known brokers, if it is registered.
    pub(crate) fn record_known(&self, name: &str) {
        let table = self.table();
        if let Some(broker) = table.brokers.get(name) {
            self.known.record(&self.kv, broker, table.is_group(name));
        }
    }

    /// Locks the map of broker connections.
    pub(crate) fn registrants(&self) -> MutexGuard<'_, BTreeMap<u64, Connection>> {
        self.registrants.lock()
    }
}
