//! The cluster connection shared by all client commands, and the conversion of client errors into
//! user-facing failures.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use hotfire_client::health::KnownBrokers;
use hotfire_client::lookup::Matches;
use hotfire_client::{AttemptOutcome, Client, ClientConfig, ClientError, Credentials, SendError};
use message::topic;
use protocol::ResponseCode;
use remoting::RemotingError;
use runtime::Runtime;
use runtime_tokio::TokioRuntime;

use super::contexts::{self, Context, Contexts};
use super::diagnosis::{self, DENIED, INCOMPLETE, NO_GROUP, NO_MASTER, UNTRUSTED};
use crate::config::address::namesrv_addresses;
use crate::failure::Failure;
use crate::node::tls;
use crate::term::output;

/// The suggested fix when a name server knows no broker.
const NO_BROKER: &str =
    "start a broker or node, and check that its namesrvAddr lists this name server";

/// The environment variable that contains the ACL access key.
const ACCESS_KEY: &str = "HOTFIRE_ACCESS_KEY";
/// The environment variable that contains the ACL secret key.
const SECRET_KEY: &str = "HOTFIRE_SECRET_KEY";
/// The default name server address.
pub(crate) const NAMESRV_DEFAULT: &str = "127.0.0.1:9876";

/// The suggested fix when a broker listed in a route is unreachable.
const BROKER_UNREACHABLE: &str = "check that the broker is running and that its advertised \
                                  address (brokerIP1) is reachable from this machine";
/// The polling interval while waiting for a topic to be created.
const TOPIC_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The runtime and cluster client of a command-line tool.
pub(crate) struct Tool {
    /// The runtime that the client runs on.
    pub(crate) runtime: Runtime,
    /// The cluster client.
    pub(crate) client: Client,
    /// The name server addresses, separated by semicolons.
    pub(crate) namesrv: String,
}

/// Reads the ACL credentials from the environment, or else from the context. They are not accepted
/// as arguments, which every user of the machine could see.
pub(crate) fn credentials() -> Result<Option<Credentials>, Failure> {
    let of = |name: &str| std::env::var(name).ok().filter(|text| !text.is_empty());
    match (of(ACCESS_KEY), of(SECRET_KEY)) {
        (None, None) => Ok(contexts::selected().and_then(Context::credentials)),
        (Some(access_key), Some(secret_key)) => Ok(Some(Credentials { access_key, secret_key })),
        _ => Err(Failure::new(format!("only one of {ACCESS_KEY} and {SECRET_KEY} is set"))
            .remedy("set both variables, or neither")),
    }
}

/// Returns the name servers of a client command: those of `-n`, the context or the environment.
pub(crate) fn name_servers(flag: Option<String>) -> Result<Vec<String>, Failure> {
    let given = flag.or_else(|| Some(contexts::selected()?.namesrv.clone()));
    let addresses = namesrv_addresses(given)?;
    Ok(if addresses.is_empty() { vec![NAMESRV_DEFAULT.to_owned()] } else { addresses })
}

fn open_runtime() -> Result<Runtime, Failure> {
    // Client commands store no files, so the root directory is irrelevant.
    TokioRuntime::open(Path::new("."))
        .map_err(|error| Failure::from_error("failed to start the client", &error))
}

impl Tool {
    /// Creates the client. Connections are opened by the first request.
    pub(crate) fn start(namesrv: Option<String>) -> Result<Self, Failure> {
        Self::start_with(namesrv, ClientConfig::new)
    }

    /// Like [`Tool::start`], with the configuration that `configure` creates from the name servers.
    pub(crate) fn start_with(
        namesrv: Option<String>,
        configure: impl FnOnce(Vec<String>) -> ClientConfig,
    ) -> Result<Self, Failure> {
        let mut runtime = open_runtime()?;
        tls::connect(&mut runtime)?;
        Ok(Self::new(runtime, configure(name_servers(namesrv)?), credentials()?))
    }

    /// Creates a client for a second cluster. It uses only the settings of the context `name`, so that
    /// the account of the first cluster signs no request to the second.
    pub(crate) fn for_context(name: &str) -> Result<Self, Failure> {
        let contexts = Contexts::load()?;
        let context = contexts.get(name)?;
        let mut runtime = open_runtime()?;
        if context.tls || context.tls_config.is_some() {
            tls::connect_with(&mut runtime, context.tls_config.as_deref())?;
        }
        let addresses = name_servers(Some(context.namesrv.clone()))?;
        Ok(Self::new(runtime, ClientConfig::new(addresses), context.credentials()))
    }

    fn new(runtime: Runtime, config: ClientConfig, credentials: Option<Credentials>) -> Self {
        let namesrv = config.namesrv.join(";");
        let client = Client::start(&runtime, ClientConfig { credentials, ..config });
        Self { runtime, client, namesrv }
    }

    /// Converts a failed request into a failure with a suggested fix.
    pub(crate) fn failed(&self, what: impl Into<String>, error: &ClientError) -> Failure {
        if let ClientError::TopicUnknown { topic } = error {
            return self.topic_not_found(what, topic, "`hotfire topic create` creates a topic");
        }
        let failure = Failure::from_error(what, error);
        match error {
            ClientError::Refused { address, code, .. }
                if *code == ResponseCode::REQUEST_CODE_NOT_SUPPORTED
                    && self.namesrv.split(';').any(|namesrv| namesrv == address) =>
            {
                failure.remedy(format!(
                    "{address} is not a name server; name servers usually listen on port \
                     9876"
                ))
            }
            ClientError::Refused {
                code: ResponseCode::REQUEST_CODE_NOT_SUPPORTED, remark, ..
            } if remark.contains("request type") => failure
                .remedy("the server runs RocketMQ or an older hotfire; see `hotfire cluster`"),
            _ if error.is_denied() && failure.summary().contains("or its secret key is wrong") => {
                failure.remedy(diagnosis::WRONG_KEY)
            }
            _ if error.is_denied() => failure.remedy(DENIED),
            _ if failure.summary().contains("invalid peer certificate") => {
                failure.remedy(UNTRUSTED)
            }
            ClientError::Refused { code: ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST, .. } => {
                failure.remedy(NO_GROUP)
            }
            ClientError::BrokerUnknown { broker_name, .. } if broker_name.is_empty() => {
                failure.remedy(NO_BROKER)
            }
            ClientError::BrokerUnknown { .. } => failure.remedy(NO_MASTER),
            ClientError::Remoting(RemotingError::Closed { .. }) => {
                failure.remedy(diagnosis::closed_remedy(&self.namesrv))
            }
            ClientError::Remoting(
                RemotingError::Connect { address, .. }
                | RemotingError::Timeout { peer: address, .. },
            ) if !self.has_namesrv_port(address) => failure.remedy(BROKER_UNREACHABLE),
            ClientError::Remoting(_) | ClientError::RouteTimeout { .. } => failure.remedy(format!(
                "check that a cluster is running at {}, pass -n HOST:PORT, or run `hotfire \
                 standalone`",
                self.namesrv
            )),
            _ => failure,
        }
    }

    /// Returns true if `address` has the port of a name server. Host names are not compared,
    /// because `address` may be a resolved form of a configured name.
    fn has_namesrv_port(&self, address: &str) -> bool {
        let port = address.rsplit(':').next();
        self.namesrv.split(';').any(|namesrv| namesrv.rsplit(':').next() == port)
    }

    /// Returns the known brokers without any registered replica, which no route lists. A failed
    /// lookup is only a warning, because the caller already has a result.
    pub(crate) async fn stopped_brokers(&self) -> Vec<String> {
        let known = self.client.admin().known_brokers().await.unwrap_or_else(|error| {
            output::warn(&format!("failed to check for stopped brokers: {error}"));
            KnownBrokers::default()
        });
        known.brokers.into_values().filter(|it| it.addresses.is_empty()).map(|it| it.name).collect()
    }

    /// Fails if a stopped broker could have more messages of `topic`.
    pub(crate) async fn require_all_brokers(&self, topic: &str) -> Result<(), Failure> {
        let stopped = self.stopped_brokers().await;
        if stopped.is_empty() {
            return Ok(());
        }
        Err(Failure::new(format!("the result may lack messages of {topic}"))
            .because(format!("no replica is registered for {}", stopped.join(", ")))
            .remedy(INCOMPLETE))
    }

    /// Fails if a search of `topic`, or of all topics, has missed a broker.
    pub(crate) async fn require_complete(
        &self,
        matches: &Matches,
        topic: Option<&str>,
    ) -> Result<(), Failure> {
        if let Some(missed) = matches.missed.first() {
            let scope = topic.unwrap_or("all topics; select a topic with --topic");
            return Err(self.failed(format!("failed to query {scope}"), &missed.error));
        }
        self.require_all_brokers(topic.unwrap_or("any topic")).await
    }

    /// Fails unless the consumer group exists.
    pub(crate) async fn require_group(&self, name: &str) -> Result<(), Failure> {
        match self.client.admin().group_exists(name).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(diagnosis::group_not_found(name)),
            Err(error) => {
                Err(self.failed(format!("failed to look up consumer group {name}"), &error))
            }
        }
    }

    /// Creates the failure for a topic that no broker hosts. `remedy` is the advice for the case
    /// that a broker is running.
    fn topic_not_found(&self, what: impl Into<String>, topic: &str, remedy: &str) -> Failure {
        let namesrv = &self.namesrv;
        // Every broker hosts the system topics, so a missing system topic means that no broker is
        // registered.
        if topic::is_system(topic) {
            let cause = format!("no broker is registered at {namesrv}");
            return Failure::new(what).because(cause).remedy(NO_BROKER);
        }
        Failure::new(what)
            .because(format!("topic {topic} does not exist on any broker registered at {namesrv}"))
            .remedy(format!("check its name; {remedy}. If its broker is down, `hotfire cluster check` reports it"))
    }

    /// Converts a failed send into a failure with a suggested fix.
    pub(crate) async fn send_failed(&self, what: String, error: &SendError) -> Failure {
        let failure = match error {
            SendError::Route(ClientError::TopicUnknown { topic }) => {
                let explained = diagnosis::explain_unwritable(&self.client, topic, &what).await;
                return explained.unwrap_or_else(|| {
                    self.topic_not_found(
                        what,
                        topic,
                        "create it, or set autoCreateTopicEnable=true",
                    )
                });
            }
            SendError::Route(error) => return self.failed(what, error),
            _ => Failure::from_error(what, error),
        };
        match error.attempts().last().map(|attempt| &attempt.outcome) {
            Some(AttemptOutcome::NotSent { .. }) => failure.remedy(BROKER_UNREACHABLE),
            Some(AttemptOutcome::Unknown { reason }) if reason.contains(" is closed") => {
                failure.remedy(diagnosis::closed_remedy(&self.namesrv))
            }
            Some(AttemptOutcome::Answered { code, remark: Some(remark) })
                if ClientError::is_denial(*code, remark) =>
            {
                failure.remedy(DENIED)
            }
            _ => failure,
        }
    }

    /// Waits until the topic has a route, and returns true if it had to wait. Name servers learn of
    /// a topic shortly after its first message.
    ///
    /// # Errors
    /// Fails if the first request to the name servers fails, or if the topic is not readable.
    pub(crate) async fn wait_for(&self, name: &str) -> Result<bool, Failure> {
        let what = || format!("failed to read topic {name}");
        let mut waited = false;
        loop {
            match self.client.route_to_read(name).await {
                Ok(route) if !route.subscribe.is_empty() => return Ok(waited),
                Ok(_) => return Err(diagnosis::unreadable(name, what())),
                Err(ClientError::TopicUnknown { .. }) => {}
                // Keep waiting, because the cluster may be restarting.
                Err(error) if waited => tracing::warn!(%error, "still waiting for {name}"),
                Err(error) => return Err(self.failed(what(), &error)),
            }
            if !waited {
                // Every broker hosts this topic, so its route shows whether any broker is
                // registered.
                let has_broker = self.client.route_to_read(topic::SELF_TEST).await.is_ok();
                output::status(&match has_broker {
                    true => {
                        format!("topic {name} does not exist yet; waiting for its first message")
                    }
                    false => {
                        format!("no broker is registered at {}; waiting for a broker", self.namesrv)
                    }
                });
            }
            waited = true;
            self.runtime.clock.sleep(TOPIC_POLL_INTERVAL).await;
        }
    }
}

/// Creates the failure for an unreachable broker that a route lists.
pub(crate) fn broker_unreachable(address: &str, error: &dyn Error) -> Failure {
    Failure::from_error(format!("failed to connect to {address}"), error).remedy(BROKER_UNREACHABLE)
}
