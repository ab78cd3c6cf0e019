//! A gRPC connection of a procedure, and the comparison of statuses with expected values.

use grpc::proto::{
    AckEntry, AckMessageRequest, AckMessageResponse, ChangeInvisibleRequest,
    ChangeInvisibleResponse, Code, Command, DeadLetterRequest, Filter, FilterKind, Message,
    MessageQueue, Method, ReceiveMessageRequest, Resource, SendMessageRequest, SendMessageResponse,
    SendResult, Settings, Status, StatusResponse, SystemProperties, Time,
};
use grpc::{Client, ClientError, Commands, Responses};
use hotfire_client::Credentials;

use crate::admin::context::Context;
use crate::admin::pop::lease::{Change, Delivery, Pop};
use crate::admin::session::{Failure, Step, TIMEOUT};

/// The duration, in ms, from which a call may have repeated a request that is still in flight.
const REPEATS_AFTER_MS: u64 = 850;

/// One connection to one replica, which clones share. It never reconnects.
#[derive(Clone)]
pub(crate) struct Endpoint<'a> {
    cx: &'a Context<'a>,
    client: Client,
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        Self::Interrupted(error.to_string())
    }
}

impl<'a> Endpoint<'a> {
    /// Connects with the client ID `NAME-role`.
    pub(crate) async fn connect(cx: &'a Context<'a>, role: &str) -> Step<Self> {
        Self::connect_to(cx, &cx.entry, role).await
    }

    /// Connects to the replica with this remoting address.
    pub(crate) async fn connect_to(cx: &'a Context<'a>, replica: &str, role: &str) -> Step<Self> {
        Self::connect_as(cx, replica, role, cx.session.stage.credentials.as_ref()).await
    }

    /// Like [`Endpoint::connect_to`], with another account.
    pub(crate) async fn connect_as(
        cx: &'a Context<'a>,
        replica: &str,
        role: &str,
        account: Option<&Credentials>,
    ) -> Step<Self> {
        let (stage, host) = (&cx.session.stage, replica.split(':').next().unwrap_or_default());
        let address = format!("{host}:{}", crate::grpc::PORT);
        let id = format!("{}-{role}", cx.session.name);
        let client = Client::connect(&stage.runtime, &address, &id, account);
        Ok(Self { cx, client: client.await? })
    }

    /// Returns the name of the procedure's topic and group.
    pub(crate) fn name(&self) -> Option<Resource> {
        Resource::named(&self.cx.session.name)
    }

    /// Makes a call and returns the response, whatever its status.
    pub(crate) async fn call<R: prost::Message + Default>(
        &self,
        method: Method,
        request: &impl prost::Message,
    ) -> Step<R> {
        let started_ms = self.cx.now_ms();
        let response = self.client.call(method, request, TIMEOUT).await?;
        if self.cx.now_ms() >= started_ms + REPEATS_AFTER_MS {
            return Err(Failure::Interrupted(format!("{} was too slow", method.name())));
        }
        Ok(response)
    }

    /// Makes a call that must return `code`.
    pub(crate) async fn expect(
        &self,
        method: Method,
        request: &impl prost::Message,
        code: Code,
    ) -> Step {
        let response: StatusResponse = self.call(method, request).await?;
        self.has_code(method, response.status.as_ref(), code)
    }

    /// Checks a status, unless it reports a transient failure or a route that is not known yet.
    pub(super) fn has_code(&self, method: Method, status: Option<&Status>, code: Code) -> Step {
        let status = status.cloned().unwrap_or_default();
        let text = format!("{} returned {status}", method.name());
        match status.code() {
            _ if status.message.contains("does not exist yet") => Err(Failure::Interrupted(text)),
            actual if actual == code => Ok(()),
            Code::TOO_MANY_REQUESTS
            | Code::TOPIC_NOT_FOUND
            | Code::REQUEST_TIMEOUT
            | Code(50_000..) => Err(Failure::Interrupted(text)),
            _ => Err(self.cx.mismatch(format!("{text}, expected {}", code.name()))),
        }
    }

    /// Builds a message for the procedure's topic.
    pub(crate) fn message(&self, body: &str, system: SystemProperties) -> Message {
        let message_id = format!("{}-{body}", self.cx.session.name);
        let system = Some(SystemProperties { message_id, ..system });
        Message { topic: self.name(), system, body: body.to_owned().into(), ..Message::default() }
    }

    /// Sends messages in one request, which must store all of them.
    pub(crate) async fn send(&self, messages: Vec<Message>) -> Step<Vec<SendResult>> {
        let (method, request) = (Method::SendMessage, SendMessageRequest { messages });
        let response: SendMessageResponse = self.call(method, &request).await?;
        for status in response.entries.iter().map(|it| &it.status).chain([&response.status]) {
            self.has_code(method, status.as_ref(), Code::OK)?;
        }
        let sent = request.messages.iter().flat_map(|it| &it.system).map(|it| &it.message_id);
        let ids = response.entries.iter().map(|it| &it.message_id);
        self.cx.check("the list of message IDs", Vec::from_iter(ids), Vec::from_iter(sent))?;
        Ok(response.entries)
    }

    /// Opens a Telemetry stream, and returns it with the settings that the server completed.
    pub(super) async fn telemetry(&self, own: Settings) -> Step<(Settings, (Commands, Responses))> {
        let (mut commands, mut responses) = self.client.telemetry().await?;
        commands.send(&Command { settings: Some(own), ..Command::default() })?;
        let clock = &self.cx.session.stage.runtime.clock;
        let first = clock.timeout(TIMEOUT, responses.next::<Command>()).await;
        let first = first.unwrap_or(Err(ClientError::Timeout(TIMEOUT)))?.unwrap_or_default();
        self.has_code(Method::Telemetry, first.status.as_ref(), Code::OK)?;
        Ok((first.settings.unwrap_or_default(), (commands, responses)))
    }

    /// Builds a receive from all queues of the procedure's topic.
    pub(crate) fn receive_request(&self, pop: Pop) -> ReceiveMessageRequest {
        let kind = if pop.filter.0 == "TAG" { FilterKind::Tag } else { FilterKind::Sql };
        ReceiveMessageRequest {
            group: self.name(),
            queue: Some(MessageQueue { topic: self.name(), id: -1, ..Default::default() }),
            filter: Some(Filter { kind: kind.into(), expression: pop.filter.1.to_owned() }),
            batch_size: pop.count as i32,
            invisible: Some(Time::from_ms(pop.invisible_ms)),
            auto_renew: pop.is_push,
            long_polling: Some(Time::from_ms(pop.wait_ms)),
            attempt_id: pop.attempt.map(|it| it.to_string()),
        }
    }

    /// Receives once. Returns `None` if the broker failed to read a message.
    pub(crate) async fn receive(
        &self,
        request: &ReceiveMessageRequest,
    ) -> Step<Option<Vec<Message>>> {
        let (status, messages) = self.client.receive(request, TIMEOUT).await?;
        if status.message.contains("from the disk") {
            return Ok(None);
        }
        let code = if messages.is_empty() { Code::MESSAGE_NOT_FOUND } else { Code::OK };
        self.has_code(Method::ReceiveMessage, Some(&status), code)?;
        for message in &messages {
            let digest = message.system.as_ref().and_then(|system| system.digest.as_ref());
            let checksum = format!("{:X}", crc32fast::hash(&message.body));
            self.cx.check("the digest", digest.map(|it| &it.checksum), Some(&checksum))?;
        }
        Ok(Some(messages))
    }

    pub(crate) async fn try_pop(&self, pop: Pop) -> Step<Option<Vec<Delivery>>> {
        let delivery = |message: Message| {
            let system = message.system.unwrap_or_default();
            Delivery {
                topic: message.topic.unwrap_or_default().name,
                queue_id: system.queue_id as u32,
                offset: system.queue_offset() as u64,
                body: String::from_utf8_lossy(&message.body).into(),
                retries: (system.delivery_attempt() - 1) as u32,
                handle: system.receipt_handle.unwrap_or_default(),
            }
        };
        let messages = self.receive(&self.receive_request(pop)).await?;
        Ok(messages.map(|all| all.into_iter().map(delivery).collect()))
    }

    pub(crate) async fn ack(&self, expected: &[(&Delivery, bool)]) -> Step {
        let entry = |(it, _): &(&Delivery, bool)| AckEntry {
            message_id: String::new(),
            receipt_handle: it.handle.clone(),
        };
        let (method, entries) = (Method::AckMessage, expected.iter().map(entry).collect());
        let request = AckMessageRequest { group: self.name(), topic: self.name(), entries };
        let response: AckMessageResponse = self.call(method, &request).await?;
        for (result, (_, succeeds)) in response.entries.iter().zip(expected) {
            self.has_code(method, result.status.as_ref(), code(*succeeds))?;
        }
        let is_uniform = expected.iter().all(|it| it.1 == expected[0].1);
        let overall = if is_uniform { code(expected[0].1) } else { Code::MULTIPLE_RESULTS };
        self.has_code(method, response.status.as_ref(), overall)?;
        self.cx.check("the number of results", response.entries.len(), expected.len())
    }

    pub(crate) async fn change(&self, of: &Delivery, to: Change, succeeds: bool) -> Step<String> {
        let request = ChangeInvisibleRequest {
            group: self.name(),
            topic: self.name(),
            receipt_handle: of.handle.clone(),
            invisible: Some(Time::from_ms(to.invisible_ms)),
            suspend: to.suspends,
        };
        let method = Method::ChangeInvisibleDuration;
        let response: ChangeInvisibleResponse = self.call(method, &request).await?;
        self.has_code(method, response.status.as_ref(), code(succeeds))?;
        Ok(response.receipt_handle)
    }

    pub(crate) async fn forward(&self, delivery: &Delivery, succeeds: bool) -> Step {
        let receipt_handle = delivery.handle.clone();
        let request = DeadLetterRequest { group: self.name(), topic: self.name(), receipt_handle };
        self.expect(Method::ForwardMessageToDeadLetterQueue, &request, code(succeeds)).await
    }
}

fn code(succeeds: bool) -> Code {
    if succeeds { Code::OK } else { Code::INVALID_RECEIPT_HANDLE }
}
