//! A test fixture with up to five brokers and two name servers that each test starts itself.

use broker::{BrokerConfig, Peers, Role};
use namesrv::{Namesrv, NamesrvConfig};
use protocol::body::ClusterInfo;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use sim::{Control, Node, World};
use store::FlushMode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::scene::{SECOND, config, send_header, send_request, spawn_broker};

const BROKERS: [&str; 5] = ["one", "two", "three", "four", "five"];

/// The simulated machines. Brokers are identified by their index.
pub(crate) struct Deployment {
    pub(crate) control: Control,
    pub(crate) client: remoting::Client,
}

pub(crate) fn run(seed: u64, scenario: impl AsyncFnOnce(Deployment)) {
    let world = World::new(seed);
    for name in BROKERS.iter().chain(&["namesrv", "namesrv2"]) {
        world.node(name);
    }
    let handles = remoting::Handles::from(&world.runtime(&world.node("client")));
    let client = remoting::Client::new(handles, None, remoting::ClientConfig::default());
    world.block_on(scenario(Deployment { control: world.control(), client }));
}

impl Deployment {
    /// Returns the same machines with a client that has its own connections.
    pub(crate) fn another_client(&self) -> Self {
        let handles = remoting::Handles::from(&self.control.runtime(&self.control.node("client")));
        let client = remoting::Client::new(handles, None, remoting::ClientConfig::default());
        Self { control: self.control.clone(), client }
    }

    pub(crate) fn node(&self, at: usize) -> Node {
        self.control.node(BROKERS[at])
    }

    pub(crate) fn address(&self, at: usize, port: u16) -> String {
        format!("{}:{port}", self.node(at).ip())
    }

    pub(crate) async fn sleep(&self, seconds: u32) {
        self.control.sleep(seconds * SECOND).await;
    }

    /// Starts or restarts the name server on the node `name`.
    pub(crate) async fn start_namesrv(&self, name: &str, config: NamesrvConfig) {
        let node = self.control.node(name);
        self.control.restart(&node);
        let runtime = self.control.runtime(&node);
        let config = NamesrvConfig { listen: format!("{name}:9876"), ..config };
        let started = async move { Namesrv::start(&runtime, config).await.map(drop) };
        self.control.on(&node, started).await.expect("the node is running").expect("it starts");
    }

    /// Returns the configuration of a SYNC_MASTER (`at` is 0) or of a slave that finds its master
    /// through the name server.
    pub(crate) fn replica(&self, at: usize) -> BrokerConfig {
        BrokerConfig {
            listen: self.address(at, 10911),
            metrics_listen: Some(self.address(at, 5557)),
            id: at as i64,
            configured_id: at as i64,
            role: if at == 0 { Role::SyncMaster } else { Role::Slave },
            ha_listen: Some(self.address(at, 10912)),
            ha_optional: false,
            register_interval_ms: 5_000,
            ..config(FlushMode::Async)
        }
    }

    /// Returns the configuration of a member of a replica group of `size` that prefers member 0.
    pub(crate) fn member(&self, at: usize, size: usize) -> BrokerConfig {
        let addresses = (1..).zip((0..size).map(|at| self.address(at, 10912))).collect();
        let (group, own) = ("group".into(), at as u64 + 1);
        let peers =
            Peers { group, own, addresses, preferred: Some(1), write_names: false, tick_ms: 200 };
        BrokerConfig { peers: Some(peers), ..self.replica(at) }
    }

    /// Starts or restarts a broker.
    pub(crate) fn start(&self, at: usize, config: BrokerConfig) {
        self.control.restart(&self.node(at));
        spawn_broker(&self.control, &self.node(at), config);
    }

    pub(crate) async fn request(&self, address: &str, request: RemotingCommand) -> RemotingCommand {
        let (client, address) = (self.client.clone(), address.to_owned());
        let response = async move { client.request(&address, request, 5 * SECOND).await };
        let response = self.control.on(&self.control.node("client"), response).await;
        response.expect("the client is running").expect("the server responds")
    }

    pub(crate) async fn send_to(&self, address: &str) -> ResponseCode {
        self.request(address, send_request(&send_header(""), "body")).await.response_code()
    }

    pub(crate) async fn send(&self, at: usize) -> ResponseCode {
        self.send_to(&self.address(at, 10911)).await
    }

    pub(crate) async fn status(&self, at: usize) -> protocol::replication::Status {
        let request = RemotingCommand::request_without_header(RequestCode::GET_BROKER_HA_STATUS);
        let response = self.request(&self.address(at, 10911), request).await;
        protocol::replication::Status::read(&response.body).expect("the body is a status")
    }

    /// Returns the broker addresses that the name server on the node `name` lists.
    pub(crate) async fn registered(&self, name: &str) -> Vec<String> {
        let request = RemotingCommand::request_without_header(RequestCode::GET_BROKER_CLUSTER_INFO);
        let response = self.request(&format!("{name}:9876"), request).await;
        let brokers = ClusterInfo::decode(&response.body).expect("a cluster").broker_addr_table;
        brokers.into_values().flat_map(|broker| broker.broker_addrs.into_values()).collect()
    }

    /// Returns the body of a broker's `/readyz` as an error unless the status is 200.
    pub(crate) async fn readiness(&self, at: usize) -> Result<(), String> {
        self.probe(at, "/readyz").await
    }

    /// Returns the body of a broker's HTTP endpoint as an error unless the status is 200.
    pub(crate) async fn probe(&self, at: usize, path: &'static str) -> Result<(), String> {
        let (head, body) = self.get(at, path).await;
        if head.starts_with("HTTP/1.1 200") { Ok(()) } else { Err(body) }
    }

    /// Returns the head and the body of the response of an HTTP endpoint.
    pub(crate) async fn get(&self, at: usize, path: &'static str) -> (String, String) {
        let (client, address) = (self.control.node("client"), self.address(at, 5557));
        let net = self.control.runtime(&client).net;
        let response = self.control.on(&client, async move {
            let mut stream = net.connect(&address, SECOND).await.expect("the port is open");
            let request =
                format!("GET {path} HTTP/1.1\r\nHost: broker\r\nConnection: close\r\n\r\n");
            stream.write_all(request.as_bytes()).await.expect("the broker reads");
            let mut response = String::new();
            stream.read_to_string(&mut response).await.expect("the broker responds");
            response
        });
        let response = response.await.expect("the client is running");
        let (head, body) = response.split_once("\r\n\r\n").expect("a head and a body");
        (head.to_owned(), body.to_owned())
    }

    /// Asserts that a broker is not ready, and that the reason contains `expected`.
    pub(crate) async fn assert_not_ready(&self, at: usize, expected: &str) {
        let reason = self.readiness(at).await.expect_err("the broker is not ready");
        assert!(reason.contains(expected), "{reason}");
    }
}
