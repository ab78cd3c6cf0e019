//! One call: its client, its deadline, and the remoting requests that it sends on the client's behalf.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use acl::{Denial, Login, Principal};
use protocol::body::{SubscriptionGroupConfig, TopicConfig};
use protocol::header::{GetSubscriptionGroupConfigRequestHeader, TopicRequestHeader};
use protocol::{Language, RemotingCommand, RequestCode, ResponseCode};
use rejections::{Cause, Rejection};
use remoting::RemotingError;
use runtime::sync::{Either, race};
use runtime::{Boxed, Monotonic};

use crate::host::{Leader, STARTUP_FIELD};
use crate::link::Link;
use crate::local_tasks::Completing;
use crate::proto::{Code, Status};
use crate::routes;
use crate::sessions::{ClientKey, Session};
use crate::typed::HostConnection;

/// The backoff between attempts while a broker has no leader.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// The interval at which a waiting request checks whether its broker has a new leader.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a replaced leader may take to forward a request that it held during a transfer.
const REPLACED_LEADER_GRACE: Duration = Duration::from_millis(250);

/// A broker, and a topic in whose route the broker appears.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    pub(crate) topic: &'a str,
    pub(crate) broker: &'a str,
}

/// The reason why an attempt has no usable response.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The request had no effect, so it can be repeated.
    Unavailable(String),
    /// The request may have taken effect.
    Unknown(String),
    /// The request is invalid or not allowed.
    Rejected(Status),
}

impl Failure {
    /// Returns the failure of a typed call that has passed its deadline.
    pub(crate) fn late_host() -> Self {
        Self::Unknown("the broker did not respond before the call's deadline".to_owned())
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        Self::Rejected(status)
    }
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Unavailable(cause) => {
                Status::new(Code::PROXY_TIMEOUT, format!("the broker is unavailable: {cause}"))
            }
            Failure::Unknown(cause) => {
                Status::new(Code::INTERNAL_SERVER_ERROR, format!("the outcome is unknown: {cause}"))
            }
            Failure::Rejected(status) => status,
        }
    }
}

/// Whether a request may be repeated after an attempt with an unknown outcome.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// The request is idempotent.
    Always,
    /// The request is repeated only if it had no effect.
    IfNoEffect,
}

/// The context of one call.
#[derive(Clone)]
pub(crate) struct Call<'a> {
    pub(crate) link: &'a Link,
    pub(crate) client: &'a str,
    pub(crate) language: Language,
    /// The SDK's version, or an empty string.
    pub(crate) version: &'a str,
    /// The authenticated client, if access control is enabled.
    pub(crate) login: Option<Login>,
    pub(crate) deadline: Monotonic,
}

impl Call<'_> {
    pub(crate) fn now(&self) -> Monotonic {
        self.link.endpoint.clock.monotonic()
    }

    /// Returns the key of the client's state.
    pub(crate) fn key(&self) -> ClientKey {
        let account = self.login.as_ref().and_then(Login::access_key);
        ClientKey { account: account.map(str::to_owned), id: self.client.to_owned() }
    }

    /// Records that the client is alive, and applies `change` to the client's session.
    pub(crate) fn update_session<T>(&self, change: impl FnOnce(&mut Session) -> T) -> Option<T> {
        self.link.endpoint.sessions.update(self.key(), self.now(), change)
    }

    /// Returns this call with a deadline that is `timeout` from now.
    pub(crate) fn with_timeout(&self, timeout: Duration) -> Self {
        Self { deadline: self.now() + timeout, ..self.clone() }
    }

    /// Applies an access check to the client, and records a denial as that of a `code` request. The
    /// check uses the current accounts, because a call can outlive its authorization.
    pub(crate) fn check(
        &self,
        code: RequestCode,
        check: impl FnOnce(&Principal<'_>) -> Result<(), Denial>,
    ) -> Result<(), Status> {
        let Some(login) = &self.login else { return Ok(()) };
        let acl = self.link.endpoint.host.acl().expect("only a broker with ACL authenticates");
        let checked = acl.resume(login, None).and_then(|it| check(&it));
        checked.map_err(|denied| deny(self.link, code, login.access_key(), &denied))
    }

    /// Counts a request for `topic` that the endpoint itself rejects with `status`. A denial has been
    /// counted by [`deny`].
    pub(crate) fn count_rejection(&self, topic: &str, status: &Status) {
        let cause = match status.code() {
            Code::TOPIC_NOT_FOUND => Cause::MissingTopic,
            Code::FORBIDDEN | Code::UNAUTHORIZED if status.message.starts_with("[ACL]") => return,
            Code::FORBIDDEN => Cause::Forbidden,
            Code::TOO_MANY_REQUESTS | Code::REQUEST_TIMEOUT => Cause::Unavailable,
            code if code.0 >= Code::INTERNAL_SERVER_ERROR.0 => Cause::Unavailable,
            _ => Cause::InvalidMessage,
        };
        let account = self.login.as_ref().and_then(Login::access_key).unwrap_or_default();
        let rejection = Rejection::new(cause, self.link.peer.ip(), &status.message);
        self.link.endpoint.host.rejections().record(self.now(), rejection.of(account, topic));
    }

    /// Checks the client's permissions for `request`, and signs the request with its account.
    pub(crate) fn authorize(
        &self,
        mut request: RemotingCommand,
    ) -> Result<RemotingCommand, Status> {
        let code = request.request_code();
        request.language = self.language;
        self.check(code, |caller| {
            caller.check(&request)?;
            if let Some(credentials) = caller.credentials() {
                credentials.sign(&mut request);
            }
            Ok(())
        })?;
        Ok(request)
    }

    /// Returns the connection for a typed call, if the host is the target's leader and the current
    /// accounts pass `check`. Otherwise the caller sends a remoting request, which reports any denial.
    pub(crate) fn typed(
        &self,
        target: Target<'_>,
        check: impl FnOnce(&Principal<'_>) -> Result<(), Denial>,
    ) -> Option<Arc<dyn HostConnection>> {
        let endpoint = &self.link.endpoint;
        if target.broker != endpoint.broker_name || endpoint.host.leader()? != Leader::Host {
            return None;
        }
        if let Some(login) = &self.login {
            check(&endpoint.host.acl()?.resume(login, None).ok()?).ok()?;
        }
        self.link.host()
    }

    /// Waits for a typed call until the deadline, after which the typed call continues as a task.
    pub(crate) async fn complete<T: 'static>(
        &self,
        typed: Boxed<'static, T>,
    ) -> Result<T, Failure> {
        let completing = Completing::new(typed, &self.link.tasks);
        let result = self.link.endpoint.clock.timeout_at(self.deadline, completing).await;
        result.map_err(|_| Failure::late_host())
    }

    /// Returns the broker that a handle names. Fails with `invalid` if the topic does not exist.
    pub(crate) async fn target<'t>(
        &self,
        topic: &'t str,
        broker: &'t str,
        invalid: Code,
    ) -> Result<Target<'t>, Status> {
        let endpoint = &self.link.endpoint;
        // The host knows its own leader, and another broker's absence from a route can be temporary.
        if broker != endpoint.broker_name {
            endpoint.routes.get(topic).await.map_err(|status| match status.code() {
                Code::TOPIC_NOT_FOUND => Status { code: invalid.0, ..status },
                _ => status,
            })?;
        }
        Ok(Target { topic, broker })
    }

    /// Authorizes and sends a request, and waits for an election if necessary.
    pub(crate) async fn request(
        &self,
        target: Target<'_>,
        request: RemotingCommand,
        repeat: Repeat,
    ) -> Result<RemotingCommand, Status> {
        let request = self.authorize(request)?;
        self.retry(target, repeat, || self.attempt(target, request.clone())).await
    }

    /// Repeats `attempt` until it returns a response or must not be repeated.
    pub(crate) async fn retry<F: Future<Output = Result<RemotingCommand, Failure>>>(
        &self,
        target: Target<'_>,
        repeat: Repeat,
        attempt: impl Fn() -> F,
    ) -> Result<RemotingCommand, Status> {
        let mut unknown = None;
        loop {
            let failure = match attempt().await {
                // A leader that loses its role reports pending changes with this code.
                Ok(it) if repeat == Repeat::Always && it.code == ResponseCode::SYSTEM_ERROR.0 => {
                    Failure::Unknown(it.remark.unwrap_or_default())
                }
                Ok(response) => return Ok(response),
                Err(failure @ Failure::Unavailable(_)) => failure,
                Err(failure @ Failure::Unknown(_)) if repeat == Repeat::Always => failure,
                Err(failure) => return Err(failure.into()),
            };
            if !self.back_off(target.topic).await {
                return Err(unknown.unwrap_or(failure).into());
            }
            if matches!(failure, Failure::Unknown(_)) {
                unknown = Some(failure);
            }
        }
    }

    /// Waits before another attempt on `topic`. Returns false if no attempt should follow.
    pub(crate) async fn back_off(&self, topic: &str) -> bool {
        let (link, endpoint) = (self.link, &self.link.endpoint);
        endpoint.routes.suspect(topic);
        if self.now() + 2 * RETRY_BACKOFF >= self.deadline {
            return false;
        }
        runtime::sometimes!("grpc: a call waited for its broker");
        endpoint.clock.sleep(RETRY_BACKOFF).await;
        !endpoint.stop.is_stopped() && !link.closed.is_stopped()
    }

    /// Sends an authorized request once.
    pub(crate) async fn attempt(
        &self,
        target: Target<'_>,
        request: RemotingCommand,
    ) -> Result<RemotingCommand, Failure> {
        self.attempt_at(self.leader(target, routes::AGE_MAX), target, request).await
    }

    /// Like [`Call::attempt`], for a leader that the caller has looked up.
    pub(crate) async fn attempt_at(
        &self,
        leader: Option<Leader>,
        target: Target<'_>,
        request: RemotingCommand,
    ) -> Result<RemotingCommand, Failure> {
        let response = match leader {
            Some(Leader::Host) => {
                let refused =
                    || Failure::Unavailable("it accepts no further connection".to_owned());
                let host = self.link.host().ok_or_else(refused)?;
                host.remoting().request(request, self.deadline.since(self.now())).await
            }
            // Boxing the larger future keeps local calls small.
            Some(Leader::At(address)) => Box::pin(self.forward(target, &address, request)).await?,
            None => return Err(Failure::Unavailable(format!("{} has no leader", target.broker))),
        };
        match response {
            Ok(response) => unless_unavailable(response),
            Err(error @ RemotingError::TooManyRequests { .. }) => {
                Err(Status::new(Code::TOO_MANY_REQUESTS, error.to_string()).into())
            }
            Err(error) if error.is_unknown() => Err(Failure::Unknown(error.to_string())),
            Err(error) => Err(Failure::Unavailable(error.to_string())),
        }
    }

    /// Sends a request to another node, and stops waiting if that node is replaced as the leader.
    async fn forward(
        &self,
        target: Target<'_>,
        address: &str,
        request: RemotingCommand,
    ) -> Result<Result<RemotingCommand, RemotingError>, Failure> {
        let is_poll = request.ext_fields.get("pollTime").is_some_and(|ms| ms != "0");
        let age_max = if is_poll { routes::AGE_MAX } else { routes::SUSPECT_AGE_MAX };
        let replaced = || async {
            let same = Leader::At(address.to_owned());
            loop {
                self.link.endpoint.clock.sleep(LEADER_CHECK_INTERVAL).await;
                if self.leader(target, age_max).is_some_and(|leader| leader != same) {
                    return format!("{address} is no longer the leader of {}", target.broker);
                }
            }
        };
        let (upstream, clock) = (&self.link.upstream, &self.link.endpoint.clock);
        match race(clock.timeout_at(self.deadline, upstream.connection(address)), replaced()).await
        {
            Either::Left(Ok(Ok(_))) => {}
            Either::Left(Ok(Err(error))) => return Ok(Err(error)),
            Either::Left(Err(_)) => {
                return Err(Failure::Unavailable(format!("timed out connecting to {address}")));
            }
            Either::Right(cause) => return Err(Failure::Unavailable(cause)),
        }
        runtime::sometimes!("grpc: a request was forwarded to another node");
        let response = upstream.request(address, request, self.deadline.since(self.now()));
        let abandoned = async {
            let cause = replaced().await;
            clock.sleep(REPLACED_LEADER_GRACE).await;
            cause
        };
        match race(response, abandoned).await {
            Either::Left(response) => Ok(response),
            Either::Right(cause) => Err(Failure::Unknown(cause)),
        }
    }

    /// Returns the leader of the target broker. The host knows its own leader sooner than the name
    /// servers do.
    pub(crate) fn leader(&self, target: Target<'_>, age_max: Duration) -> Option<Leader> {
        let endpoint = &self.link.endpoint;
        let own = (target.broker == endpoint.broker_name).then(|| endpoint.host.leader());
        own.flatten().or_else(|| {
            let route = endpoint.routes.cached(target.topic, age_max)?;
            route.broker(target.broker)?.leader.clone().map(Leader::At)
        })
    }

    /// Returns the target's settings of its topic, or the defaults if the topic does not exist there.
    pub(crate) async fn topic(&self, target: Target<'_>) -> Result<Arc<TopicConfig>, Failure> {
        let (cache, now) = (&self.link.topics, self.now());
        if let Some(config) = cache.get(target.topic, target.broker, now) {
            return Ok(config);
        }
        let header = TopicRequestHeader { topic: target.topic.to_owned() };
        let request = RemotingCommand::request(RequestCode::GET_TOPIC_CONFIG, &header);
        let body = Box::pin(self.query(target, request, ResponseCode::TOPIC_NOT_EXIST)).await?;
        let config = body.map(|body| TopicConfig::decode(&body)).transpose().map_err(malformed)?;
        Ok(cache.put(target.topic, target.broker, now, config.unwrap_or_default()))
    }

    /// Returns the target's settings of a group. If the group does not exist there, returns the settings
    /// with which a receive from the target's topic would create it, without a group name.
    pub(crate) async fn group(
        &self,
        target: Target<'_>,
        group: &str,
    ) -> Result<Arc<SubscriptionGroupConfig>, Failure> {
        let (cache, now) = (&self.link.groups, self.now());
        if let Some(config) = cache.get(group, target.broker, now) {
            return Ok(config);
        }
        let header = GetSubscriptionGroupConfigRequestHeader { group: group.to_owned() };
        let request = RemotingCommand::request(RequestCode::GET_SUBSCRIPTIONGROUP_CONFIG, &header);
        let missing = ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST;
        if let Some(body) = Box::pin(self.query(target, request, missing)).await? {
            let config = SubscriptionGroupConfig::decode(&body).map_err(malformed)?;
            return Ok(cache.put(group, target.broker, now, config));
        }
        // This result is not cached, because the group may be created for another topic.
        let has_topic = !["", message::topic::AUTO_CREATE].contains(&target.topic);
        let consume_message_orderly = has_topic && Box::pin(self.topic(target)).await?.is_fifo();
        Ok(Arc::new(SubscriptionGroupConfig { consume_message_orderly, ..Default::default() }))
    }

    /// Sends a read-only request once. Returns its body, or `None` for the code `missing`.
    async fn query(
        &self,
        target: Target<'_>,
        request: RemotingCommand,
        missing: ResponseCode,
    ) -> Result<Option<bytes::Bytes>, Failure> {
        let response = match self.attempt(target, self.authorize(request)?).await {
            Err(Failure::Unknown(cause)) => return Err(Failure::Unavailable(cause)),
            response => response?,
        };
        match response.response_code() {
            ResponseCode::SUCCESS => Ok(Some(response.body)),
            code if code == missing => Ok(None),
            ResponseCode::SYSTEM_ERROR => {
                Err(Failure::Unavailable(response.remark.unwrap_or_default()))
            }
            _ => Err(status_of(&response).into()),
        }
    }
}

/// Returns `response`, unless it reports that the broker is unavailable.
pub(crate) fn unless_unavailable(response: RemotingCommand) -> Result<RemotingCommand, Failure> {
    if response.response_code() == ResponseCode::SERVICE_NOT_AVAILABLE {
        return Err(Failure::Unavailable(response.remark.unwrap_or_default()));
    }
    Ok(response)
}

/// The requests under which the route query and the settings of a starting SDK are denied.
const STARTUP_REQUESTS: [RequestCode; 3] = [
    RequestCode::GET_ROUTEINFO_BY_TOPIC,
    RequestCode::HEART_BEAT,
    RequestCode::GET_SUBSCRIPTIONGROUP_CONFIG,
];

/// Records a denial as that of a `code` request, and returns the status for the client.
pub(crate) fn deny(
    link: &Link,
    code: RequestCode,
    access_key: Option<&str>,
    denied: &Denial,
) -> Status {
    let mut request = RemotingCommand::request_without_header(code);
    request.ext_fields = access_key.map(|name| ("AccessKey", name)).into_iter().collect();
    if let Some(group) = link.group.lock().clone() {
        request.ext_fields.insert("consumerGroup", group);
    }
    if STARTUP_REQUESTS.contains(&code) && !link.has_started.load(Ordering::Relaxed) {
        request.ext_fields.insert(STARTUP_FIELD, "true");
    }
    link.endpoint.host.record_denial(link.peer, &request, denied);
    if !link.endpoint.host.has_current_accounts() {
        let cause = "this replica has not received the current accounts yet";
        return Failure::Unavailable(cause.to_owned()).into();
    }
    let code = if denied.is_unauthenticated() { Code::UNAUTHORIZED } else { Code::FORBIDDEN };
    Status::new(code, denied.remark())
}

/// Converts a broker's response code and remark to a status.
pub(crate) fn status_of(response: &RemotingCommand) -> Status {
    let code = match response.response_code() {
        ResponseCode::SUCCESS => Code::OK,
        ResponseCode::SYSTEM_BUSY | ResponseCode::POLLING_FULL | ResponseCode::FLOW_CONTROL => {
            Code::TOO_MANY_REQUESTS
        }
        ResponseCode::FLUSH_DISK_TIMEOUT => Code::MASTER_PERSISTENCE_TIMEOUT,
        ResponseCode::FLUSH_SLAVE_TIMEOUT => Code::SLAVE_PERSISTENCE_TIMEOUT,
        ResponseCode::SLAVE_NOT_AVAILABLE => Code::HA_NOT_AVAILABLE,
        ResponseCode::NO_PERMISSION => Code::FORBIDDEN,
        ResponseCode::TOPIC_NOT_EXIST => Code::TOPIC_NOT_FOUND,
        ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST => Code::CONSUMER_GROUP_NOT_FOUND,
        ResponseCode::SUBSCRIPTION_PARSE_FAILED => Code::ILLEGAL_FILTER_EXPRESSION,
        ResponseCode::REQUEST_CODE_NOT_SUPPORTED => Code::NOT_IMPLEMENTED,
        ResponseCode::MESSAGE_ILLEGAL
        | ResponseCode::INVALID_PARAMETER
        | ResponseCode::ILLEGAL_OPERATION => Code::BAD_REQUEST,
        _ => Code::INTERNAL_SERVER_ERROR,
    };
    Status::new(code, response.remark.as_deref().unwrap_or(code.name()))
}

/// Returns the status for a broker's response that cannot be decoded.
pub(crate) fn malformed(error: impl std::fmt::Display) -> Status {
    Status::new(
        Code::INTERNAL_SERVER_ERROR,
        format!("failed to decode a broker's response: {error}"),
    )
}
