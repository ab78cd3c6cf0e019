//! The broker names that the name servers have seen, whether or not they are registered now.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use futures_util::future::{join_all, try_join3};
use protocol::body::KvTable;
use protocol::header::{DeleteKvConfigRequestHeader, GetKvListByNamespaceRequestHeader};
use protocol::known_brokers::{LOGS, NAMES, PAIRS, missing_replicas};
use protocol::leader::Listing;
use protocol::route::GATEWAY_REJECTION;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::RemotingError;
use runtime::sync::Stop;

use crate::error::ClientError;
use crate::listings::{find_leader, unless_late};
use crate::operators::admin::{Admin, Master};
use crate::route::MASTER_ID;
use crate::transport::invalid_response;

/// The union of the brokers that the name servers know.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct KnownBrokers {
    /// The brokers, keyed by name.
    pub brokers: BTreeMap<String, KnownBroker>,
    /// The addresses of the name servers that did not respond.
    pub unreachable_namesrvs: Vec<String>,
    /// The address of a gateway that responded in place of a name server.
    pub(super) gateway: Option<String>,
}

/// A broker name that has registered and has not been [forgotten](Admin::forget_broker).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct KnownBroker {
    /// The cluster name.
    pub cluster: String,
    /// The broker name.
    pub name: String,
    /// The addresses of the registered replicas, keyed by broker id.
    pub addresses: BTreeMap<i64, String>,
    /// The last addresses of the replicas of a pair that are not registered. This includes a former
    /// master.
    pub missing_slaves: Vec<String>,
    /// The other addresses that a name server lists as the master.
    pub(super) rivals: BTreeSet<String>,
}

/// A broker or replica that an operation failed to reach. If a request timed out, its change may
/// still take effect.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Missed {
    /// The broker name.
    pub broker: String,
    /// The replica, or `None` if the operation missed the whole broker.
    pub replica: Option<String>,
    /// The cause.
    pub error: Arc<ClientError>,
}

/// The result of an operation on all brokers.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[must_use = "the operation may have missed brokers"]
pub struct Outcome<T> {
    /// The masters on which the operation succeeded, with their results.
    pub reached: Vec<(Master, T)>,
    /// The other brokers and replicas.
    pub missed: Vec<Missed>,
}

/// The cause of the error of an expected replica that no name server lists.
#[derive(Debug, thiserror::Error)]
#[error("the replica is not registered")]
pub(super) struct NotRegistered;

impl Missed {
    /// Returns true if no name server lists the replica, so that no connection was attempted.
    pub fn is_unregistered(&self) -> bool {
        let ClientError::Remoting(RemotingError::Connect { source, .. }) = &*self.error else {
            return false;
        };
        source.get_ref().is_some_and(|cause| cause.is::<NotRegistered>())
    }

    pub(crate) fn broker(name: &str, error: ClientError) -> Self {
        Self { broker: name.to_owned(), replica: None, error: Arc::new(error) }
    }
}

impl fmt::Display for Missed {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let broker = &self.broker;
        match (&self.replica, &*self.error) {
            (None, ClientError::BrokerUnknown { .. }) => {
                write!(to, "{broker}: no master is registered")
            }
            (None, error) => write!(to, "{broker}: {error}"),
            (Some(replica), _) if self.is_unregistered() => {
                write!(
                    to,
                    "{broker}, replica {replica}: {NotRegistered}, so it is down or draining"
                )
            }
            (Some(replica), error) => write!(to, "{broker}, replica {replica}: {error}"),
        }
    }
}

impl KnownBroker {
    /// Returns the registered master or leader.
    pub fn master(&self) -> Option<Master> {
        let address = self.addresses.get(&MASTER_ID)?.clone();
        Some(Master { cluster: self.cluster.clone(), name: self.name.clone(), address })
    }

    /// Adds the `leader` and the other replicas in `listings`. If name servers disagree about a
    /// replica, those that list the leader win.
    fn add_replicas(&mut self, leader: Option<String>, listings: &[&Listing]) {
        let mut listings = listings.to_vec();
        listings.sort_by_key(|listing| listing.master(&self.name) != leader.as_deref());
        for listing in listings {
            let Some(data) = listing.brokers.broker_addr_table.get(&self.name) else { continue };
            for (id, address) in &data.broker_addrs {
                if *id == MASTER_ID && leader.as_ref() != Some(address) {
                    self.rivals.insert(address.clone());
                } else if !self.addresses.values().any(|known| known == address) {
                    self.addresses.entry(*id).or_insert_with(|| address.clone());
                }
            }
        }
    }
}

impl KnownBrokers {
    /// Returns the registered masters, sorted by cluster and broker name.
    pub fn masters(&self) -> Vec<Master> {
        let mut masters: Vec<_> = self.brokers.values().filter_map(KnownBroker::master).collect();
        masters.sort();
        masters
    }

    /// Returns the brokers that have no registered master.
    pub fn missing(&self) -> Vec<Missed> {
        let missing = self.brokers.values().filter(|it| it.master().is_none());
        missing.map(|it| Missed::broker(&it.name, ClientError::no_master(&it.name))).collect()
    }

    /// Runs `operation` on every master concurrently. Each known broker is either reached or missed.
    pub async fn on_masters<T, F>(&self, operation: impl Fn(Master) -> F) -> Outcome<T>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let masters = self.masters();
        let results = join_all(masters.clone().into_iter().map(operation)).await;
        let mut outcome = Outcome { reached: Vec::new(), missed: self.missing() };
        for (master, result) in masters.into_iter().zip(results) {
            match result {
                Ok(value) => outcome.reached.push((master, value)),
                Err(error) => outcome.missed.push(Missed::broker(&master.name, error)),
            }
        }
        outcome
    }

    /// Returns the union of `views`, with one leader for each broker name.
    async fn merge(views: &[View], remoting: &remoting::Client) -> Self {
        let mut known = Self::default();
        let listings: Vec<&Listing> = views.iter().map(|view| &view.registered).collect();
        for (name, data) in listings.iter().flat_map(|listing| &listing.brokers.broker_addr_table) {
            known.entry(name, &data.cluster);
        }
        for (name, broker) in &mut known.brokers {
            let leader = find_leader(remoting, &listings, name).await;
            broker.add_replicas(leader, &listings);
        }
        for (name, cluster) in views.iter().flat_map(|view| &view.names) {
            known.entry(name, cluster);
        }
        for (name, saved) in views.iter().flat_map(|view| &view.pairs) {
            let Some(broker) = known.brokers.get_mut(name) else { continue };
            let registered: Vec<&str> = broker.addresses.values().map(String::as_str).collect();
            let missing = missing_replicas(saved, &registered);
            if missing.len() > broker.missing_slaves.len() {
                broker.missing_slaves = missing.into_iter().map(str::to_owned).collect();
            }
        }
        known
    }

    fn entry(&mut self, name: &str, cluster: &str) -> &mut KnownBroker {
        self.brokers.entry(name.to_owned()).or_insert_with(|| KnownBroker {
            cluster: cluster.to_owned(),
            name: name.to_owned(),
            ..KnownBroker::default()
        })
    }
}

/// Builds the request for a key-value namespace of a name server.
pub(super) fn namespace_request(namespace: &str) -> RemotingCommand {
    let header = GetKvListByNamespaceRequestHeader { namespace: namespace.to_owned() };
    RemotingCommand::request(RequestCode::GET_KVLIST_BY_NAMESPACE, &header)
}

/// Decodes the response to a [`namespace_request`]. A namespace that does not exist is empty.
pub(super) fn namespace_entries(
    response: Result<RemotingCommand, ClientError>,
) -> Result<BTreeMap<String, String>, ClientError> {
    match response {
        Err(ClientError::Refused {
            code: ResponseCode::QUERY_NOT_FOUND | ResponseCode::REQUEST_CODE_NOT_SUPPORTED,
            ..
        }) => Ok(BTreeMap::new()),
        response => KvTable::decode(&response?.body)
            .map(|it| it.table)
            .map_err(|error| invalid_response("the name server", error)),
    }
}

/// The brokers that one name server knows.
struct View {
    registered: Listing,
    names: BTreeMap<String, String>,
    pairs: BTreeMap<String, String>,
    /// The server's address, if it is a gateway.
    gateway: Option<String>,
}

impl Admin {
    /// Returns the brokers that any name server knows. RocketMQ's name servers know only the
    /// registered brokers.
    ///
    /// # Errors
    /// Returns an error if no name server responds.
    pub async fn known_brokers(&self) -> Result<KnownBrokers, ClientError> {
        let (servers, responded) = (self.0.0.transport.all_namesrvs().await, Stop::new());
        let mut queries = Vec::new();
        for server in &servers {
            queries.push(unless_late(&self.0.0.clock, &responded, self.view(server)));
        }
        let results = join_all(queries).await;
        let (mut views, mut unreachable_namesrvs, mut error) = (Vec::new(), Vec::new(), None);
        for (address, result) in servers.into_iter().zip(results) {
            match result {
                Some(Ok(view)) => views.push(view),
                failed => {
                    error = error.or(failed.and_then(Result::err));
                    unreachable_namesrvs.push(address);
                }
            }
        }
        if views.is_empty() {
            return Err(error.unwrap_or(ClientError::NoNamesrv));
        }
        let gateway = views.iter().find_map(|view| view.gateway.clone());
        let merged = KnownBrokers::merge(&views, &self.0.0.transport.remoting).await;
        Ok(KnownBrokers { unreachable_namesrvs, gateway, ..merged })
    }

    /// Removes a retired broker name from every name server. Returns false if the name was unknown.
    ///
    /// # Errors
    /// Returns an error if a replica of the broker is registered, or if a name server is unreachable.
    /// The call is safe to retry.
    pub async fn forget_broker(&self, name: &str) -> Result<bool, ClientError> {
        let mut was_known = false;
        for address in self.0.0.transport.all_namesrvs().await {
            let view = self.view(&address).await?;
            if view.registered.brokers.broker_addr_table.contains_key(name) {
                let remark = format!("broker {name} is still registered");
                return Err(ClientError::Refused {
                    address,
                    code: ResponseCode::SYSTEM_ERROR,
                    remark,
                });
            }
            was_known |= view.names.contains_key(name);
        }
        self.forget_slaves(name).await?;
        self.delete_key(LOGS, name).await?;
        self.delete_key(NAMES, name).await.map(|()| was_known)
    }

    /// Removes the [missing slaves](KnownBroker::missing_slaves) of a broker from every name server.
    ///
    /// # Errors
    /// Returns an error if a name server is unreachable. The call is safe to retry.
    pub async fn forget_slaves(&self, name: &str) -> Result<(), ClientError> {
        self.delete_key(PAIRS, name).await
    }

    pub(super) async fn delete_key(&self, namespace: &str, key: &str) -> Result<(), ClientError> {
        let header = DeleteKvConfigRequestHeader { namespace: namespace.into(), key: key.into() };
        let request = RemotingCommand::request(RequestCode::DELETE_KV_CONFIG, &header);
        self.0.0.transport.request_all_namesrvs(&request).await
    }

    async fn view(&self, address: &str) -> Result<View, ClientError> {
        let entries = |namespace| async move {
            let response = self.0.0.transport.request(address, namespace_request(namespace)).await;
            let is_gateway = matches!(
                &response,
                Err(ClientError::Refused { remark, .. }) if remark == GATEWAY_REJECTION
            );
            namespace_entries(response).map(|table| (table, is_gateway))
        };
        let listing = self.0.0.transport.request(address, Listing::request());
        let (clusters, (names, is_gateway), (pairs, _)) =
            try_join3(listing, entries(NAMES), entries(PAIRS)).await?;
        let gateway = is_gateway.then(|| address.to_owned());
        let registered =
            Listing::decode(&clusters).map_err(|error| invalid_response(address, error))?;
        Ok(View { registered, names, pairs, gateway })
    }
}
