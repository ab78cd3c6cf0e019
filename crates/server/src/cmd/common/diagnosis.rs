//! Determines the likely cause of a failed request, so that commands suggest the right fix.

use std::sync::Arc;

use hotfire_client::route::Route;
use hotfire_client::{Client, ClientError};
use message::topic;

use crate::failure::{Failure, Unknown};

/// The suggested fix when a broker's ACL denies a request.
pub(crate) const DENIED: &str = "set HOTFIRE_ACCESS_KEY and HOTFIRE_SECRET_KEY to an account that \
                                 has this permission, or pass its --context";
/// The suggested fix when a broker does not know the account or its secret key.
pub(crate) const WRONG_KEY: &str = "check the context, or HOTFIRE_ACCESS_KEY and HOTFIRE_SECRET_KEY. \
                                    A new broker lacks the accounts until `hotfire broker join`";
/// The suggested fix when a server's certificate fails verification.
pub(crate) const UNTRUSTED: &str = "pass --tls-config with this cluster's CA certificate, and check \
                                    the host names and the expiry of the server's certificate";
/// The suggested fix when a broker does not create consumer groups automatically.
pub(crate) const NO_GROUP: &str = "create the group with `hotfire group create`";
/// The suggested fix when a broker has no master.
pub(crate) const NO_MASTER: &str = "start the master, or run `hotfire cluster check`";
/// The suggested fix when a command has missed a broker.
pub(crate) const INCOMPLETE: &str =
    "follow the advice of `hotfire cluster check`, then repeat the command";
/// The suggested fix when permissions forbid reading or writing a topic.
pub(crate) const FORBIDDEN: &str = "check the topic's permission with `hotfire topic list --all`, \
                                    and brokerPermission with `hotfire broker config`";

/// Returns the suggested fix when a server accepts a connection and closes it without a response.
pub(crate) fn closed_remedy(namesrv: &str) -> String {
    let remedy = "if the server requires TLS, pass --tls-config with the certificate of its CA or a \
                  client's settings; otherwise check the server's log";
    let Some(name) = super::contexts::unused_with_tls(namesrv) else { return remedy.to_owned() };
    format!(
        "pass --context {name}, which has this cluster's TLS settings; with -n or NAMESRV_ADDR, no \
         context applies by default"
    )
}

/// Explains why a topic has no writable queue. Returns `None` if the topic does not exist and
/// nothing else prevents the send.
pub(crate) async fn explain_unwritable(client: &Client, name: &str, what: &str) -> Option<Failure> {
    let route = match client.route_to_read(name).await {
        Ok(route) => route,
        Err(_) => match check_masters(client).await {
            Err(error) if matches!(*error, ClientError::BrokerUnknown { .. }) => {
                return Some(Failure::from_error(what, &*error).remedy(NO_MASTER));
            }
            // The brokers that could create the topic may be read-only.
            _ => client.route_to_read(topic::AUTO_CREATE).await.ok()?,
        },
    };
    route.publish.is_empty().then(|| unwritable(&route, name, what))
}

/// Returns an error if no broker is registered, or if a known broker has no master.
async fn check_masters(client: &Client) -> Result<(), Arc<ClientError>> {
    client.admin().all_masters().await?;
    client.admin().known_brokers().await?.missing().pop().map_or(Ok(()), |it| Err(it.error))
}

fn unwritable(route: &Route, name: &str, what: &str) -> Failure {
    let (with_master, without): (Vec<&str>, Vec<&str>) =
        route.broker_names().partition(|broker| route.master(broker).is_some());
    let mut failure = Failure::new(what);
    if !with_master.is_empty() {
        let brokers = with_master.join(", ");
        let cause =
            format!("{brokers} accepts no messages for {name}: the broker or topic is read-only");
        failure = failure.because(cause).remedy(FORBIDDEN);
    }
    if !without.is_empty() {
        let cause = format!("no master is registered for {}", without.join(", "));
        failure = failure.because(cause).remedy(NO_MASTER);
    }
    failure
}

/// Creates the failure for a topic that exists but has no readable queue on a broker.
pub(crate) fn unreadable(name: &str, what: impl Into<String>) -> Failure {
    Failure::new(what)
        .because(format!("topic {name} exists, but the topic or its broker is not readable"))
        .remedy(FORBIDDEN)
}

/// Creates the failure for a consumer group that no broker knows.
pub(crate) fn group_not_found(name: &str) -> Failure {
    Failure::new(format!("consumer group {name} not found"))
        .remedy("list the consumer groups with `hotfire group list`")
        .about(Unknown::Group(name.into()))
}

/// Creates the failure for a topic that no broker hosts.
pub(crate) fn topic_not_found(name: &str) -> Failure {
    Failure::new(format!("topic {name} not found"))
        .remedy("list the topics with `hotfire topic list`")
        .about(Unknown::Topic(name.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_master_is_distinguished_from_a_read_only_broker() {
        let summary = |id: i64| {
            let brokers = [("b".to_owned(), [(id, "host:1".to_owned())].into())].into();
            unwritable(&Route { brokers, ..Route::default() }, "T", "failed").summary()
        };
        assert!(summary(0).ends_with("read-only"), "{}", summary(0));
        assert_eq!(summary(1), "failed: no master is registered for b");
    }
}
