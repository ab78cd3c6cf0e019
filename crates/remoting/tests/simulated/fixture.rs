//! The test fixture: a server node, a client node, and a service with scripted behaviors.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{
    Client, ClientConfig, Connection, Handles, RemotingError, Reply, Server, ServerConfig, Service,
};
use runtime::sync::Stop;
use runtime::{Boxed, Runtime};
use sim::{Node, World};

/// Responds with the request's body and fields.
pub(crate) const ECHO: RequestCode = RequestCode(9001);
/// Never responds.
pub(crate) const NEVER: RequestCode = RequestCode(9002);
/// Responds once [`TestService::gate`] is open.
pub(crate) const GATED: RequestCode = RequestCode(9003);
/// Sends an echo request back to the caller and forwards the response.
pub(crate) const BACK: RequestCode = RequestCode(9004);
/// Responds with 16 KiB slices. The request body is their number, in decimal.
pub(crate) const SLICES: RequestCode = RequestCode(9005);

/// Suspends the request, and responds once [`TestService::gate`] is open.
pub(crate) const HELD: RequestCode = RequestCode(9006);
/// Has a queue timeout of zero.
pub(crate) const IMPATIENT: RequestCode = RequestCode(9007);

/// A timeout so long that reaching it means that the test hangs.
pub(crate) const FOREVER: Duration = Duration::from_secs(100_000);

pub(crate) const SLICE: usize = 16 << 10;

pub(crate) fn request(code: RequestCode, body: impl Into<Bytes>) -> RemotingCommand {
    RemotingCommand::request_without_header(code).with_body(body)
}

/// The service under test, whose behavior depends on the request code.
#[derive(Default)]
pub(crate) struct TestService {
    pub(crate) gate: Stop,
    pub(crate) served: AtomicUsize,
    /// The number of [`HELD`] requests that have passed the gate.
    pub(crate) resumed: Arc<AtomicUsize>,
    pub(crate) closed: AtomicUsize,
    pub(crate) connections: Mutex<Vec<Connection>>,
}

impl Service for TestService {
    fn opened(&self, connection: &Connection) {
        self.connections.lock().unwrap().push(connection.clone());
    }

    fn serve(&self, on: Connection, request: RemotingCommand) -> Boxed<'static, Option<Reply>> {
        self.served.fetch_add(1, Ordering::Relaxed);
        let (gate, resumed) = (self.gate.clone(), self.resumed.clone());
        let response = RemotingCommand::response_to(&request, ResponseCode::SUCCESS);
        Box::pin(async move {
            match request.request_code() {
                NEVER => std::future::pending().await,
                GATED => gate.stopped().await,
                HELD => {
                    let _waiting = on.suspend();
                    gate.stopped().await;
                    resumed.fetch_add(1, Ordering::Relaxed);
                }
                BACK => {
                    let back = self::request(ECHO, request.body.clone());
                    let response =
                        on.request(back, FOREVER).await.expect("the caller is connected");
                    return Some(response.into());
                }
                SLICES => {
                    let count = std::str::from_utf8(&request.body).unwrap().parse().unwrap();
                    let slices = vec![Bytes::from(vec![5; SLICE]); count];
                    return Some(Reply::with_slices(response, slices));
                }
                _ => {}
            }
            let mut response = response.with_body(request.body.clone());
            response.ext_fields = request.ext_fields;
            Some(response.into())
        })
    }

    fn patience(&self, request: &RemotingCommand) -> Option<Duration> {
        (request.request_code() == IMPATIENT).then_some(Duration::ZERO)
    }

    fn is_quick(&self, request: &RemotingCommand) -> bool {
        matches!(request.request_code(), SLICES | HELD | BACK)
    }

    fn closed(&self, _: &Connection) {
        self.closed.fetch_add(1, Ordering::Relaxed);
    }
}

/// A simulated world with a server node and a client node.
pub(crate) struct Fixture {
    pub(crate) world: World,
    pub(crate) server_node: Node,
    pub(crate) client_node: Node,
    pub(crate) service: Arc<TestService>,
}

pub(crate) fn fixture(seed: u64) -> Fixture {
    let world = World::new(seed);
    let (server_node, client_node) = (world.node("server"), world.node("client"));
    Fixture { world, server_node, client_node, service: Arc::default() }
}

impl Fixture {
    pub(crate) fn server_runtime(&self) -> Runtime {
        self.world.runtime(&self.server_node)
    }

    pub(crate) fn client_runtime(&self) -> Runtime {
        self.world.runtime(&self.client_node)
    }

    pub(crate) async fn server(&self, config: ServerConfig) -> Server {
        let handles = Handles::from(&self.server_runtime());
        Server::start(handles, "0.0.0.0:10911", self.service.clone(), config).await.unwrap()
    }

    pub(crate) fn client(&self) -> Client {
        let answers: Arc<dyn Service> = Arc::new(TestService::default());
        let handles = Handles::from(&self.client_runtime());
        Client::new(handles, Some(answers), ClientConfig::default())
    }

    /// Sends all requests concurrently and returns their outcomes in request order.
    pub(crate) async fn all_at_once(
        &self,
        client: &Client,
        requests: Vec<RemotingCommand>,
    ) -> Vec<Result<RemotingCommand, RemotingError>> {
        let tasks = self.client_runtime().tasks;
        let receivers: Vec<_> = requests
            .into_iter()
            .map(|request| {
                let (sender, receiver) = tokio::sync::oneshot::channel();
                let client = client.clone();
                tasks.detach("ask", async move {
                    let _ = sender.send(client.request(ADDRESS, request, FOREVER).await);
                });
                receiver
            })
            .collect();
        let mut outcomes = Vec::new();
        for receiver in receivers {
            outcomes.push(receiver.await.expect("the request task returns an outcome"));
        }
        outcomes
    }
}

pub(crate) const ADDRESS: &str = "server:10911";
