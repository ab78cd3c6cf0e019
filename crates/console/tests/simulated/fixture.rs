//! The test fixture: a simulated name server, broker and console, and a minimal HTTP client.

use std::time::Duration;

use broker::{Broker, BrokerConfig, Peers, Role};
use hotfire_client::{Client, ClientConfig, Producer, ProducerConfig, SendResult};
use hotfire_console::{Console, ConsoleConfig};
use message::Message;
use namesrv::{Namesrv, NamesrvConfig};
use runtime::Runtime;
use serde_json::Value;
use sim::{Control, Node, World};
use store::{FlushMode, StoreConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::openapi::assert_documented;

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const TOPIC: &str = "TopicTest";
/// A cross-site scripting payload.
pub(crate) const XSS_PAYLOAD: &str = "\"'><script>alert(1)</script>&amp;";
/// The path of the broker's ACL file.
pub(crate) const ACL_FILE: &str = "accounts.yml";

/// The simulated nodes and the client that a test uses.
pub(crate) struct Fixture {
    pub(crate) control: Control,
    pub(crate) broker: Node,
    /// The node for [`Fixture::start_second_broker`].
    pub(crate) second: Node,
    /// The node that runs the console and the HTTP client.
    pub(crate) console_node: Node,
    pub(crate) runtime: Runtime,
    pub(crate) client: Client,
    listen: String,
}

/// A parsed HTTP response.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: String,
}

impl Response {
    /// Returns the value of the first header with this name.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let pairs = self.head.lines().filter_map(|line| line.split_once(": "));
        pairs.filter(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value).next()
    }

    /// Parses the body as JSON.
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|_| panic!("not JSON: {}", self.body))
    }

    /// Returns the value of the first form field with this name in the HTML body.
    pub(crate) fn field(&self, name: &str) -> Option<&str> {
        let (_, rest) = self.body.split_once(&format!("name=\"{name}\" value=\""))?;
        rest.split('"').next()
    }
}

fn broker_config(name: &str, host: &str) -> BrokerConfig {
    let store = StoreConfig {
        index_slots: 16,
        index_entries: 200,
        segment_size: 64 << 10,
        queue_segment_entries: 64,
        flush: FlushMode::Async,
        ..StoreConfig::default()
    };
    BrokerConfig {
        listen: format!("{host}:10911"),
        namesrv: vec!["namesrv:9876".to_owned()],
        ..BrokerConfig::new(name, store)
    }
}

/// Runs `scenario` against a console that listens on `listen`. If `accounts` is given, it becomes
/// the broker's ACL file.
pub(crate) fn run<F: Future<Output = ()>>(
    seed: u64,
    listen: &str,
    accounts: Option<&str>,
    scenario: impl FnOnce(Fixture) -> F,
) {
    let world = World::new(seed);
    let (namesrv, broker) = (world.node("namesrv"), world.node("broker"));
    let (console_node, second) = (world.node("console"), world.node("second"));
    let control = world.control();
    if let Some(accounts) = accounts {
        control.lay_file(&broker, ACL_FILE, accounts.as_bytes()).expect("a valid path");
    }
    let runtime = control.runtime(&console_node);
    world.block_on(async {
        let (at, clocks) = (control.runtime(&namesrv), control.runtime(&broker));
        let started = control.on(&namesrv, async move {
            let listen = "namesrv:9876".to_owned();
            Namesrv::start(&at, NamesrvConfig { listen, ..NamesrvConfig::default() })
                .await
                .map(drop)
        });
        started.await.expect("the node is running").expect("the name server starts");
        let config = BrokerConfig {
            acl_file: accounts.map(|_| ACL_FILE.to_owned()),
            ..broker_config("broker-a", "broker")
        };
        let started = control.on(&broker, async move { Broker::start(&clocks, config).await });
        let _broker = started.await.expect("the node is running").expect("the broker starts");
        let namesrv = ClientConfig::new(vec!["namesrv:9876".to_owned()]);
        let config =
            ConsoleConfig { listen: listen.to_owned(), names: Vec::new(), client: namesrv.clone() };
        let at = runtime.clone();
        let started = control.on(&console_node, async move {
            let client = Client::start(&at, namesrv);
            (client, Console::start(&at, config).await)
        });
        let (client, console) = started.await.expect("the node is running");
        let console = console.expect("the console starts");
        let listen = listen.to_owned();
        scenario(Fixture { control, broker, second, console_node, runtime, client, listen }).await;
        drop(console);
    });
}

impl Fixture {
    /// Starts `broker-b`, and waits until the console's caches have expired.
    pub(crate) async fn start_second_broker(&self) -> Broker {
        self.start_second_broker_as("broker-b").await
    }

    /// Starts a master called `name`, and waits until the console's caches have expired.
    pub(crate) async fn start_second_broker_as(&self, name: &str) -> Broker {
        let runtime = self.control.runtime(&self.second);
        let config = broker_config(name, "second");
        let started =
            self.control.on(&self.second, async move { Broker::start(&runtime, config).await });
        let broker = started.await.expect("the node is running").expect("the broker starts");
        self.control.sleep(5 * SECOND).await;
        broker
    }

    /// Starts `broker-b` as a replica group of three with `accounts`, and waits for its election.
    pub(crate) async fn start_group(&self, accounts: &str) {
        let nodes = [1, 2, 3].map(|id| (id, self.control.node(&format!("member-{id}"))));
        for (own, node) in &nodes {
            let peer = |node: &Node| format!("{}:10912", node.ip());
            let addresses = nodes.iter().map(|(id, node)| (*id, peer(node))).collect();
            let (group, own) = ("group".into(), *own);
            let peers =
                Peers { group, own, addresses, preferred: None, write_names: false, tick_ms: 200 };
            let config = BrokerConfig {
                peers: Some(peers),
                role: Role::Slave,
                ha_listen: Some(peer(node)),
                acl_file: Some(ACL_FILE.to_owned()),
                ..broker_config("broker-b", &node.ip().to_string())
            };
            self.control.lay_file(node, ACL_FILE, accounts.as_bytes()).expect("a valid path");
            let runtime = self.control.runtime(node);
            self.control.spawn_on(node, async move {
                Broker::run(&runtime, &config, &()).await.expect("the broker keeps running");
            });
        }
        self.control.sleep(30 * SECOND).await;
    }

    /// Changes the address that the HTTP client connects to and sends in the `Host` header.
    pub(crate) fn listening_at(self, listen: &str) -> Self {
        Self { listen: listen.to_owned(), ..self }
    }

    /// Sends a message to the broker with a producer.
    pub(crate) async fn send(&self, message: Message) -> SendResult {
        let client = self.client.clone();
        let sent = self.control.on(&self.console_node, async move {
            let producer = Producer::start(&client, "PG", ProducerConfig::default())?;
            producer.send(message).await
        });
        sent.await.expect("the node is running").expect("the send succeeds")
    }

    /// Sends a raw HTTP request and parses the response.
    pub(crate) async fn request(&self, request: String) -> Response {
        let (net, listen) = (self.runtime.net.clone(), self.listen.clone());
        let response = self.control.on(&self.console_node, async move {
            let mut stream = net.connect(&listen, SECOND).await.expect("the console is listening");
            stream.write_all(request.as_bytes()).await.expect("the request is written");
            let mut response = Vec::new();
            // The connection may be reset if the console rejects the request before reading all of
            // it.
            let _ = stream.read_to_end(&mut response).await;
            String::from_utf8(response).expect("the response is UTF-8")
        });
        let response = response.await.expect("the node is running");
        let (head, body) =
            response.split_once("\r\n\r\n").expect("the response has headers and a body");
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
        Response {
            status: status.expect("a status code"),
            head: head.to_owned(),
            body: body.to_owned(),
        }
    }

    /// Sends a GET request.
    pub(crate) async fn get(&self, path: &str) -> Response {
        self.get_with(path, "").await
    }

    /// Sends a GET request with additional headers, each terminated by `\r\n`.
    pub(crate) async fn get_with(&self, path: &str, headers: &str) -> Response {
        let host = &self.listen;
        let request =
            format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{headers}Connection: close\r\n\r\n");
        self.request(request).await
    }

    /// Runs a query of the JSON API, asserts that it succeeds, and returns its result.
    pub(crate) async fn query(&self, path: &str) -> Value {
        let response = self.get(&format!("/api/v1{path}")).await;
        assert_eq!(response.status, 200, "{path}: {}", response.body);
        assert_documented("get", path, &response.json());
        response.json()
    }

    /// Runs an action of the JSON API with additional headers.
    pub(crate) async fn try_action(&self, path: &str, body: Value, headers: &str) -> Response {
        let headers = format!("Content-Type: application/json\r\n{headers}");
        self.submit(&format!("/api/v1{path}"), &body.to_string(), &headers).await
    }

    /// Runs an action of the JSON API, asserts that it succeeds, and returns its result.
    pub(crate) async fn action(&self, path: &str, body: Value) -> Value {
        let response = self.try_action(path, body, "").await;
        assert_eq!(response.status, 200, "{path}: {}", response.body);
        assert_documented("post", path, &response.json());
        response.json()
    }

    /// Posts a form to `path` with the CSRF token taken from `page`.
    pub(crate) async fn post(&self, page: &str, path: &str, form: &str) -> Response {
        self.post_with(page, path, form, "").await
    }

    /// Posts a form like [`Self::post`], with additional headers.
    pub(crate) async fn post_with(
        &self,
        page: &str,
        path: &str,
        form: &str,
        headers: &str,
    ) -> Response {
        let page = self.get_with(page, headers).await;
        let form = format!("token={}&{form}", page.field("token").unwrap_or("none"));
        self.submit(path, &form, headers).await
    }

    /// Posts a form without adding a CSRF token.
    pub(crate) async fn submit(&self, path: &str, form: &str, headers: &str) -> Response {
        let (host, length) = (&self.listen, form.len());
        self.request(format!(
            "POST {path} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {length}\r\n{headers}Connection: \
             close\r\n\r\n{form}"
        ))
        .await
    }

    /// Asserts that `response` is a redirect and follows it.
    pub(crate) async fn follow(&self, response: &Response) -> Response {
        assert_eq!(response.status, 303, "{}", response.body);
        self.get(response.header("location").expect("a Location header")).await
    }
}
