//! A staging cluster with a simulated RocketMQ broker, a hotfire broker and a terminal.

use std::sync::Arc;
use std::time::Duration;

use broker::BrokerConfig;
use hotfire_client::{Admin, Client, ClientConfig, Credentials, DecommissionOptions};
use invariants::disk::LogScan;
use message::record::View;
use message::topic;
use protocol::settings::WAIT_FOR_JOIN;
use runtime::Rng;
use runtime::sync::Mutex;
use sim::{Control, Node};
use store::{FlushMode, StoreConfig};

use super::model::{CLUSTER, DEAD_LETTERS, Model, ROUTE_MS};
use super::server::{NEW, Server};
use crate::seed::config::BROKER_PORT;
use crate::seed::staging::cluster::Staging;

const ADMINISTRATOR: &str = "the-root";
const SECRET: &str = "87654321";
const ACCOUNTS_FILE: &str = "plain_acl.yml";

pub(super) struct MixedCluster {
    pub(super) control: Control,
    pub(super) model: Arc<Mutex<Model>>,
    staging: Staging,
    config: BrokerConfig,
}

impl MixedCluster {
    /// Starts both brokers. With `has_acl`, the hotfire broker has only an administrator.
    pub(super) async fn start(control: &Control, model: Model, has_acl: bool, rng: &Rng) -> Self {
        let staging = Staging::new(control, "drain", 3);
        let store = StoreConfig {
            index_slots: 16,
            index_entries: 64,
            segment_size: 64 << 10,
            queue_segment_entries: 64,
            flush: FlushMode::Sync,
            ..StoreConfig::default()
        };
        let config = BrokerConfig {
            listen: address(&staging.machines[1]),
            namesrv: staging.namesrv()[..1].to_vec(),
            acl_file: has_acl.then(|| ACCOUNTS_FILE.to_owned()),
            wait_for_join: true,
            properties: vec![(WAIT_FOR_JOIN.to_owned(), "true".to_owned())],
            ..BrokerConfig::new(NEW, store)
        };
        let model = Arc::new(Mutex::new(model));
        let cluster = Self { control: control.clone(), model, staging, config };
        let old = &cluster.staging.machines[0];
        cluster.staging.start_namesrv(old, &cluster.config).await;
        let server = Arc::new(Server {
            model: cluster.model.clone(),
            control: control.clone(),
            rng: rng.stream("server"),
            address: address(old),
            new_address: cluster.config.listen.clone(),
        });
        let runtime = control.runtime(old);
        control.spawn_on(old, async move {
            let address = server.address.clone();
            let handles = (&runtime).into();
            let started =
                remoting::Server::start(handles, &address, server, Default::default()).await;
            let _server = started.expect("the node is new, so the port is free");
            std::future::pending::<()>().await;
        });
        if has_acl {
            let accounts = format!(
                "accounts: [{{accessKey: {ADMINISTRATOR}, secretKey: {SECRET}, admin: true}}]"
            );
            let laid = control.lay_file(cluster.new_machine(), ACCOUNTS_FILE, accounts.as_bytes());
            laid.expect("the path is valid");
        }
        cluster.staging.spawn_broker(cluster.new_machine(), cluster.config.clone());
        control.sleep(Duration::from_secs(1)).await;
        cluster
    }

    /// Returns the machine of the hotfire broker.
    pub(super) fn new_machine(&self) -> &Node {
        &self.staging.machines[1]
    }

    pub(super) fn restart_new_broker(&self) {
        self.control.restart(self.new_machine());
        self.staging.spawn_broker(self.new_machine(), self.config.clone());
    }

    /// Runs a command with a new client. Returns `None` if it is interrupted after `limit`.
    pub(super) async fn command<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        limit: Duration,
        command: impl FnOnce(Admin) -> F + Send + 'static,
    ) -> Option<T> {
        let terminal = &self.staging.machines[2];
        let runtime = self.control.runtime(terminal);
        let account =
            Credentials { access_key: ADMINISTRATOR.to_owned(), secret_key: SECRET.to_owned() };
        let config = ClientConfig {
            credentials: Some(account),
            ..ClientConfig::new(vec![address(&self.staging.machines[0])])
        };
        let running = async move {
            let client = Client::start(&runtime, config);
            let result = runtime.clock.timeout(limit, Box::pin(command(client.admin()))).await;
            client.shutdown().await;
            result.ok()
        };
        self.control.on(terminal, running).await.flatten()
    }

    /// Returns the system topics whose routes would lead proxies and producers to the hotfire broker.
    pub(super) async fn shared_routes(&self) -> Vec<String> {
        let terminal = &self.staging.machines[2];
        let runtime = self.control.runtime(terminal);
        let config = ClientConfig::new(self.config.namesrv.clone());
        let query = async move {
            let client = Client::start(&runtime, config);
            let mut routed = Vec::new();
            for name in [CLUSTER, topic::AUTO_CREATE, &topic::reply(CLUSTER)] {
                if client.route_to_read(name).await.is_ok() {
                    routed.push(name.to_owned());
                }
            }
            client.shutdown().await;
            routed
        };
        self.control.on(terminal, query).await.unwrap_or_default()
    }

    /// Returns the bodies of the dead letters in the hotfire broker's log.
    pub(super) fn copied_dead_letters(&self) -> Vec<String> {
        let log = LogScan::of(&self.control.disk_image(self.new_machine()).cache);
        let views = log.records.iter().filter_map(|record| View::parse(&record.bytes).ok());
        let dead = views.filter(|view| view.topic == DEAD_LETTERS);
        dead.map(|view| String::from_utf8_lossy(view.body).into_owned()).collect()
    }
}

fn address(machine: &Node) -> String {
    format!("{}:{BROKER_PORT}", machine.ip())
}

pub(super) fn options() -> DecommissionOptions {
    let mut options = DecommissionOptions::default();
    options.route_wait = Duration::from_millis(2 * ROUTE_MS);
    options.timeout = Duration::from_secs(20);
    options
}
