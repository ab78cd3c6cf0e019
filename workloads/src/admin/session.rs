//! The operator's connection to one broker, and the comparison of responses with expected values.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use hotfire_client::Credentials;
use invariants::history::{Basis, Mismatch};
use protocol::{BodyError, RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, Reply, Service};
use runtime::Boxed;
use runtime::sync::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::stage::Stage;

/// The time limit of each request.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(8);
/// How often a pop is retried after a failed read, which a `buggify!` site can cause at any time.
pub(super) const POP_RETRIES_MAX: usize = 12;

/// The time after which a follower reports a forwarded change without having applied it; see
/// "Exceptions" in durability.md. The documented wait is 1 s, and the margin allows for clock drift.
const FOLLOWER_WAIT: Duration = Duration::from_millis(800);

/// The responses of a broker that is temporarily unable to serve, or to confirm, a valid request.
const TRANSIENT: [ResponseCode; 5] = [
    ResponseCode::SYSTEM_BUSY,
    ResponseCode::SERVICE_NOT_AVAILABLE,
    ResponseCode::FLUSH_DISK_TIMEOUT,
    ResponseCode::FLUSH_SLAVE_TIMEOUT,
    ResponseCode::SLAVE_NOT_AVAILABLE,
];

/// The body with which the operator responds to requests from the broker.
pub(crate) const CALLBACK_BODY: &str = r#"{"messageQueueTable":{}}"#;

/// The reason why a procedure ended early.
pub(crate) enum Failure {
    /// A request had an unknown outcome, so the correct response to later requests is unknown.
    Interrupted(String),
    /// A response differed from the expected response.
    Mismatch(Mismatch),
}

/// The result of one or more steps of a procedure.
pub(crate) type Step<T = ()> = Result<T, Failure>;

/// Builds a request whose header has the fields of the JSON object `fields`.
pub(crate) fn request(code: RequestCode, fields: Value) -> RemotingCommand {
    with(RemotingCommand::request_without_header(code), fields)
}

/// Builds a request with a JSON body and no header fields.
pub(crate) fn post(code: RequestCode, body: Value) -> RemotingCommand {
    RemotingCommand::request_without_header(code).with_body(body.to_string())
}

/// Returns `request` with the header fields of the JSON object `fields` added or replaced.
pub(crate) fn with(mut request: RemotingCommand, fields: Value) -> RemotingCommand {
    for (name, value) in fields.as_object().into_iter().flatten() {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        request.ext_fields.insert(name.as_str(), text);
    }
    request
}

/// Stores the requests that the broker sends to the operator, and responds with success.
#[derive(Default)]
struct Callbacks(Mutex<Vec<RemotingCommand>>);

impl Service for Callbacks {
    fn serve(&self, _: Connection, request: RemotingCommand) -> Boxed<'static, Option<Reply>> {
        let response = RemotingCommand::response_to(&request, ResponseCode::SUCCESS);
        let reply = (!request.is_oneway()).then(|| response.with_body(CALLBACK_BODY).into());
        self.0.lock().push(request);
        Box::pin(std::future::ready(reply))
    }
}

/// The role of a replica.
#[derive(Deserialize)]
pub(crate) struct ReplicaStatus {
    pub(crate) leads: bool,
    pub(crate) epoch: u64,
    pub(crate) end: u64,
    /// The replica's number in its replica group.
    number: Option<u64>,
}

impl ReplicaStatus {
    /// Parses the body of a response to GET_BROKER_HA_STATUS.
    pub(crate) fn parse(body: &[u8]) -> Option<Self> {
        Self::deserialize(serde_json::from_slice::<Value>(body).ok()?.get("hotfire")?).ok()
    }

    /// Returns true if the replica belongs to a replica group.
    pub(crate) fn is_elected(&self) -> bool {
        self.number.is_some()
    }
}

/// One connection to one broker. It never reconnects, so a broker restart interrupts the procedure.
pub(crate) struct Session {
    pub(crate) broker_name: String,
    pub(crate) address: String,
    /// The unique name of the procedure's topic, group, client and account.
    pub(crate) name: String,
    /// Whether the broker is a master or a leader.
    pub(crate) is_leader: bool,
    pub(crate) stage: Stage,
    client: remoting::Client,
    connection: Connection,
    callbacks: Arc<Callbacks>,
    timeout: Duration,
}

impl Session {
    /// Connects to the broker at `address`. Returns `None` if the broker is unreachable.
    pub(crate) async fn connect(
        stage: &Stage,
        broker_name: &str,
        address: String,
        name: String,
    ) -> Option<Self> {
        let callbacks = Arc::new(Callbacks::default());
        let service = Some(callbacks.clone() as Arc<dyn Service>);
        let client = remoting::Client::new((&stage.runtime).into(), service, Default::default());
        let connection = client.connection(&address).await.ok()?;
        Some(Self {
            broker_name: broker_name.to_owned(),
            address,
            name,
            is_leader: false,
            stage: stage.clone(),
            client,
            connection,
            callbacks,
            timeout: TIMEOUT,
        })
    }

    /// Opens another connection to the same broker.
    pub(crate) async fn connect_again(&self) -> Step<Self> {
        self.connect_to(&self.address).await
    }

    /// Opens another connection to the same broker, on which `service` handles the broker's requests
    /// and each request has the time limit `timeout`.
    pub(crate) async fn connect_serving(
        &self,
        service: Arc<dyn Service>,
        timeout: Duration,
    ) -> Step<Self> {
        let client =
            remoting::Client::new((&self.stage.runtime).into(), Some(service), Default::default());
        let connection = client.connection(&self.address).await;
        Ok(Self {
            broker_name: self.broker_name.clone(),
            address: self.address.clone(),
            name: self.name.clone(),
            is_leader: self.is_leader,
            stage: self.stage.clone(),
            client,
            connection: connection.map_err(|error| Failure::Interrupted(error.to_string()))?,
            callbacks: Arc::default(),
            timeout,
        })
    }

    /// Opens a connection to a replica of the same broker name.
    pub(crate) async fn connect_to(&self, address: &str) -> Step<Self> {
        let (is_leader, name) = (self.is_leader && address == self.address, self.name.clone());
        let session = Self::connect(&self.stage, &self.broker_name, address.to_owned(), name).await;
        let unreachable = || Failure::Interrupted(format!("failed to connect to {address}"));
        Ok(Self { is_leader, ..session.ok_or_else(unreachable)? })
    }

    /// Waits until the connection has ended.
    pub(crate) async fn closed(&self) {
        self.connection.closed().await;
    }

    /// Queries the broker's replication status.
    pub(crate) async fn replica_status(&self) -> Step<ReplicaStatus> {
        let response = self.get(RequestCode::GET_BROKER_HA_STATUS, json!({})).await?;
        ReplicaStatus::parse(&response.command.body).ok_or_else(|| response.interrupted())
    }

    /// Closes the connection.
    pub(crate) async fn close(self) {
        self.client.shutdown().await;
    }

    /// Queries whether the broker is a master or a leader.
    pub(crate) async fn read_role(&mut self) -> Step {
        self.is_leader = self.setting("brokerId").await? == "0";
        Ok(())
    }

    /// Returns the current value of a broker setting.
    pub(crate) async fn setting(&self, name: &str) -> Step<String> {
        let response = self.get(RequestCode::GET_BROKER_CONFIG, json!({})).await?;
        let text = String::from_utf8_lossy(&response.command.body);
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        value.map(str::to_owned).ok_or_else(|| response.malformed(format!("{name} is missing")))
    }

    /// Sends a request signed with `credentials`, and returns the response whatever its code.
    pub(crate) async fn call_as(
        &self,
        credentials: Option<&Credentials>,
        mut request: RemotingCommand,
    ) -> Step<Response> {
        let code = request.request_code();
        if let Some(credentials) = credentials {
            credentials.sign(&mut request);
        }
        let (clock, began) = (&self.stage.runtime.clock, self.stage.runtime.clock.monotonic());
        let command = self.connection.request(request, self.timeout).await;
        let command = command.map_err(|error| Failure::Interrupted(format!("{code}: {error}")))?;
        if command.remark.as_ref().is_some_and(|it| it.contains("accounts may be outdated")) {
            return Err(Failure::Interrupted(format!("{code}: the replica has not caught up")));
        }
        let is_forwarded = !self.is_leader && command.ext_fields.get("stateRecordOffset").is_some();
        if is_forwarded && clock.monotonic().since(began) >= FOLLOWER_WAIT {
            return Err(Failure::Interrupted(format!("{code}: the follower may lack the change")));
        }
        let basis = if self.is_leader { Basis::Process } else { Basis::Leader };
        Ok(Response { request: code, command, basis })
    }

    /// Sends a request and returns the response, unless the response reports a transient failure.
    pub(crate) async fn call(&self, request: RemotingCommand) -> Step<Response> {
        for _ in 0..POP_RETRIES_MAX {
            let response = self.call_once(request.clone()).await?;
            if !response.is_failed_pop() {
                return Ok(response);
            }
        }
        self.call_once(request).await
    }

    /// Like [`Session::call`], but does not retry a pop that failed to read a message.
    pub(crate) async fn call_once(&self, request: RemotingCommand) -> Step<Response> {
        let response = self.call_as(self.stage.credentials.as_ref(), request).await?;
        match response.is_transient() {
            true => Err(response.interrupted()),
            false => Ok(response),
        }
    }

    /// Sends a request that has no response.
    pub(crate) fn send_oneway(&self, mut request: RemotingCommand) -> Step {
        if let Some(credentials) = &self.stage.credentials {
            credentials.sign(&mut request);
        }
        self.connection.oneway(request).map_err(|error| Failure::Interrupted(error.to_string()))
    }

    /// Sends a request that must return `code`.
    pub(crate) async fn expect(
        &self,
        request: RemotingCommand,
        code: ResponseCode,
    ) -> Step<Response> {
        let response = self.call(request).await?;
        response.has_code(code)?;
        Ok(response)
    }

    /// Sends a request that must succeed.
    pub(crate) async fn ok(&self, request: RemotingCommand) -> Step<Response> {
        self.expect(request, ResponseCode::SUCCESS).await
    }

    /// Sends a request without a body that must succeed.
    pub(crate) async fn get(&self, code: RequestCode, fields: Value) -> Step<Response> {
        self.ok(request(code, fields)).await
    }

    /// Sends a request that is invalid in every state of the broker, and must return `code`.
    pub(crate) async fn rejects(&self, request: RemotingCommand, code: ResponseCode) -> Step {
        let fields = request.ext_fields.clone();
        let response = self.call_as(self.stage.credentials.as_ref(), request).await?;
        if response.code() == ResponseCode::SUCCESS {
            return Err(response.malformed(format!("an invalid request succeeded: {fields:.80?}")));
        }
        if response.is_transient() { Ok(()) } else { response.has_code(code) }
    }

    /// Returns the last request with `code` that the broker has sent to the operator.
    pub(crate) fn callback(&self, code: RequestCode) -> Option<RemotingCommand> {
        let received = self.callbacks.0.lock();
        received.iter().rfind(|request| request.request_code() == code).cloned()
    }

    /// Waits for `ms` milliseconds.
    pub(crate) async fn sleep(&self, ms: u64) {
        self.stage.runtime.clock.sleep(Duration::from_millis(ms)).await;
    }
}

/// A response, with methods that compare it with expected values.
pub(crate) struct Response {
    request: RequestCode,
    pub(crate) command: RemotingCommand,
    basis: Basis,
}

impl Response {
    /// Declares that the expected values depend on the state that `basis` describes.
    pub(crate) fn based_on(self, basis: Basis) -> Self {
        Self { basis, ..self }
    }

    pub(crate) fn code(&self) -> ResponseCode {
        self.command.response_code()
    }

    fn remark(&self) -> &str {
        self.command.remark.as_deref().unwrap_or_default()
    }

    /// Returns true for a POP request that failed to read a message.
    pub(crate) fn is_failed_pop(&self) -> bool {
        [RequestCode::POP_MESSAGE, RequestCode::DEAD_LETTER_POPPED].contains(&self.request)
            && self.remark().contains("from the disk")
    }

    pub(super) fn is_transient(&self) -> bool {
        // A forwarded request that times out, or a write without a quorum, returns SYSTEM_ERROR.
        // A change with a new record version is refused until every replica has connected once.
        let causes = ["outcome is unknown", "has not reported its version"];
        TRANSIENT.contains(&self.code()) || causes.iter().any(|it| self.remark().contains(it))
    }

    fn describe(&self) -> String {
        format!("{} returned {} {:?}", self.request, self.code(), self.remark())
    }

    /// Returns a failure that ends the procedure without a result.
    pub(crate) fn interrupted(&self) -> Failure {
        Failure::Interrupted(self.describe())
    }

    /// Returns a mismatch that no fault excuses.
    pub(crate) fn malformed(&self, problem: String) -> Failure {
        let details = format!("{}: {problem}", self.describe());
        Failure::Mismatch(Mismatch { basis: Basis::Request, details })
    }

    /// Checks that a value derived from this response equals `expected`.
    pub(crate) fn check<A, E>(&self, what: &str, actual: A, expected: E) -> Step
    where
        A: PartialEq<E> + Debug,
        E: Debug,
    {
        if actual == expected {
            return Ok(());
        }
        let details = format!("{}: {what} is {actual:?}, expected {expected:?}", self.describe());
        Err(Failure::Mismatch(Mismatch { basis: self.basis, details }))
    }

    /// Checks the response code.
    pub(crate) fn has_code(&self, code: ResponseCode) -> Step {
        self.check("the code", self.code(), code)
    }

    /// Returns a header field that the response must have. An error without that field is well formed.
    pub(crate) fn field(&self, name: &str) -> Step<&str> {
        let value = self.command.ext_fields.get(name);
        if value.is_none() {
            self.has_code(ResponseCode::SUCCESS)?;
        }
        value.ok_or_else(|| self.malformed(format!("{name} is missing")))
    }

    /// Returns a numeric header field that the response must have.
    pub(crate) fn number(&self, name: &str) -> Step<u64> {
        self.field(name)?.parse().map_err(|error| self.malformed(format!("{name}: {error}")))
    }

    /// Checks the value of a header field.
    pub(crate) fn has_field(&self, name: &str, expected: impl ToString) -> Step {
        self.check(name, self.field(name)?, expected.to_string())
    }

    /// Decodes a body that is in RocketMQ's JSON dialect.
    pub(crate) fn decode<T>(&self, decode: fn(&[u8]) -> Result<T, BodyError>) -> Step<T> {
        decode(&self.command.body).map_err(|error| self.malformed(error.to_string()))
    }

    /// Returns the value at a JSON pointer in the body, or null if there is none.
    pub(crate) fn at(&self, pointer: &str) -> Step<Value> {
        let body = serde_json::from_slice::<Value>(&self.command.body);
        let body = body.map_err(|error| self.malformed(error.to_string()))?;
        Ok(body.pointer(pointer).cloned().unwrap_or_default())
    }

    /// Checks the value at a JSON pointer in the body.
    pub(crate) fn has(&self, pointer: &str, expected: impl Into<Value>) -> Step {
        self.check(pointer, self.at(pointer)?, expected.into())
    }

    /// Checks whether the array at a JSON pointer in the body contains `item`.
    pub(crate) fn lists(&self, pointer: &str, item: &str, expected: bool) -> Step {
        let is_listed = self.at(pointer)?.as_array().is_some_and(|all| all.contains(&json!(item)));
        self.check(&format!("the presence of {item} in {pointer}"), is_listed, expected)
    }

    /// Returns the bodies of the messages in the response.
    pub(crate) fn messages(&self) -> Step<Vec<String>> {
        let messages = message::record::decode_all(self.command.body.clone());
        let messages = messages.map_err(|error| self.malformed(error.to_string()))?;
        Ok(messages.iter().map(|it| String::from_utf8_lossy(&it.message.body).into()).collect())
    }

    /// Returns the log offset of the first message in the response.
    pub(crate) fn first_log_offset(&self) -> Step<u64> {
        let first = message::record::View::parse(&self.command.body);
        first.map(|it| it.physical_offset.0).map_err(|error| self.malformed(error.to_string()))
    }

    /// Checks the bodies of the messages in the response.
    pub(crate) fn has_messages(&self, expected: &[&str]) -> Step {
        self.check("the list of messages", self.messages()?, expected)
    }
}
