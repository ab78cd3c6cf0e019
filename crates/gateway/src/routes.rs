//! Serves routes, cluster lists and topic lists, in which the gateway's ports replace the brokers' addresses.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use message::permission;
use protocol::body::{BrokerData, ClusterInfo, TopicList, TopicRouteData};
use protocol::route::{MASTER_ID, fold_write_names};
use protocol::{BodyError, RemotingCommand, RequestCode, ResponseCode};

use crate::config::{Advertise, PortRange};
use crate::directory::FetchError;
use crate::error::GatewayError;
use crate::lookup::Lookup;
use crate::scan::Head;
use crate::session::FORWARD_TIMEOUT;
use crate::shared::Shared;

#[derive(Debug, thiserror::Error)]
pub(crate) enum RouteError {
    #[error("no name server has responded")]
    NoNameServer,
    #[error("the broker {0} has no port; list all broker names in --brokers")]
    Unlisted(String),
    #[error("the file of --advertise is unreadable: {0}")]
    File(#[from] io::Error),
    #[error("the file of --advertise is not UTF-8")]
    Encoding,
    #[error("the address of --advertise is invalid: {0}")]
    Address(#[from] GatewayError),
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error(transparent)]
    Fetch(#[from] FetchError),
}

/// Returns the response to a lookup from `client`, which has connected to `local`.
pub(crate) async fn serve(
    shared: Arc<Shared>,
    head: Head,
    lookup: Lookup,
    (client, local): (SocketAddr, IpAddr),
) -> RemotingCommand {
    // After a timeout, a client would close the connection, which also carries its pulls.
    let result =
        shared.clock.timeout(FORWARD_TIMEOUT, look_up(&shared, head, lookup, client, local)).await;
    result.unwrap_or(Err(RouteError::NoNameServer)).unwrap_or_else(|error| {
        let remark = format!("the gateway failed to build the route: {error}");
        head.response(ResponseCode::SYSTEM_ERROR).with_remark(remark)
    })
}

async fn look_up(
    shared: &Shared,
    head: Head,
    lookup: Lookup,
    client: SocketAddr,
    local: IpAddr,
) -> Result<RemotingCommand, RouteError> {
    let mut request = RemotingCommand::request_without_header(head.code);
    if let Some(topic) = lookup.topic {
        request.ext_fields.insert("topic", topic);
        request.ext_fields.insert(protocol::known_brokers::CLIENT_FIELD, client.to_string());
    }
    if let Some(cluster) = lookup.cluster {
        request.ext_fields.insert("cluster", cluster);
    }
    let found = query(shared, &request).await?;
    let response = head.response(found.response_code());
    if found.response_code() != ResponseCode::SUCCESS {
        return Ok(response.with_remark(found.remark.unwrap_or_default()));
    }
    let range = advertised(shared, local).await?;
    if head.code == RequestCode::GET_ROUTEINFO_BY_TOPIC {
        let mut route = TopicRouteData::decode(&found.body)?;
        for broker in &route.broker_datas {
            open_port(shared, &broker.broker_name).await;
        }
        if lookup.may_be_tool {
            // All names of a broker lead to its leader here, so a tool would only repeat its requests.
            fold_write_names(&mut route);
        }
        PortMap::new(shared, range).rewrite_route(&mut route)?;
        return Ok(response.with_body(route.encode()));
    }
    let ports = PortMap::new(shared, range);
    if head.code != RequestCode::GET_BROKER_CLUSTER_INFO {
        let mut list = TopicList::decode(&found.body)?;
        // A tool requests the remaining system topics from this address.
        let first_port = ports.names.iter().position(Option::is_some);
        list.broker_addr = list.broker_addr.and(first_port).map(|index| ports.range.address(index));
        return Ok(response.with_body(list.encode()));
    }
    let mut cluster = ClusterInfo::decode(&found.body)?;
    cluster.broker_addr_table.retain(|_, broker| ports.rewrite_broker(broker));
    for names in cluster.cluster_addr_table.values_mut() {
        names.retain(|name| ports.index(name).is_some());
    }
    Ok(response.with_body(cluster.encode()))
}

/// Opens the port of a broker that has registered since the last poll, because clients cache routes.
async fn open_port(shared: &Shared, name: &str) {
    if name.contains('#') || shared.serves(name) {
        return;
    }
    if let Some(port) = shared.unlisted_port(name) {
        port.requested.stop();
        port.attempted.stopped().await;
    }
}

/// Returns the first successful response, because a restarted name server lacks topics.
async fn query(shared: &Shared, request: &RemotingCommand) -> Result<RemotingCommand, RouteError> {
    let directory = &shared.directory;
    let mut servers = directory.reachable();
    if servers.is_empty() {
        servers.clone_from(&shared.config.namesrv);
    }
    let mut rejection = None;
    for server in servers {
        let Ok(response) = directory.request(&server, request.clone()).await else { continue };
        if response.response_code() == ResponseCode::SUCCESS {
            if shared.config.brokers.is_empty() && directory.first_name.get().is_none() {
                // The first broker may have registered since the last poll.
                directory.fetch(&server).await?;
            }
            return Ok(response);
        }
        rejection = Some(response);
    }
    rejection.ok_or(RouteError::NoNameServer)
}

/// Returns the advertised ports for a client that has connected to `local`.
pub(crate) async fn advertised(shared: &Shared, local: IpAddr) -> Result<PortRange, RouteError> {
    let count = shared.config.port_count();
    match &shared.config.advertise {
        Advertise::Local => Ok(SocketAddr::new(local, shared.local_addr.port()).into()),
        Advertise::Address(address) => Ok(PortRange::parse_advertised(address, count)?),
        Advertise::File(path) => {
            let bytes = shared.dialer.runtime.disk.read(path).await?;
            let text = std::str::from_utf8(&bytes).ok().filter(|text| !text.contains('\0'));
            let address = text.ok_or(RouteError::Encoding)?.trim_start_matches('\u{feff}').trim();
            Ok(PortRange::parse_advertised(address, count)?)
        }
    }
}

/// The advertised ports, and the broker name of each.
struct PortMap<'a> {
    range: PortRange,
    names: Vec<Option<&'a str>>,
}

impl<'a> PortMap<'a> {
    fn new(shared: &'a Shared, range: PortRange) -> Self {
        let names = (0..shared.ports.len()).map(|index| shared.broker_name(index)).collect();
        Self { range, names }
    }

    /// Replaces the addresses, and removes the brokers without a port. Their readable queues remain,
    /// so that all consumers of a group divide the same queues.
    fn rewrite_route(&self, route: &mut TopicRouteData) -> Result<(), RouteError> {
        let mut unlisted = None;
        for mut broker in std::mem::take(&mut route.broker_datas) {
            let has_master = broker.broker_addrs.contains_key(&MASTER_ID);
            let has_port = self.rewrite_broker(&mut broker);
            // Direct clients do not send to a pair without a master either.
            if !has_master || !has_port {
                let own = route
                    .queue_datas
                    .iter_mut()
                    .filter(|queues| queues.broker_name == broker.broker_name);
                own.for_each(|queues| queues.perm &= !permission::WRITE);
            }
            if has_port {
                route.broker_datas.push(broker);
            } else {
                unlisted.get_or_insert(broker.broker_name);
            }
        }
        match unlisted {
            Some(name) if route.broker_datas.is_empty() => Err(RouteError::Unlisted(name)),
            _ => Ok(()),
        }
    }

    /// Replaces the addresses of `broker`. Returns false if it has no port.
    fn rewrite_broker(&self, broker: &mut BrokerData) -> bool {
        let name = broker.broker_name.as_str();
        let index = self.index(name).or_else(|| self.index(name.rsplit_once('#')?.0));
        let Some(index) = index else { return false };
        broker.broker_addrs = [(MASTER_ID, self.range.address(index))].into();
        true
    }

    fn index(&self, name: &str) -> Option<usize> {
        self.names.iter().position(|listed| *listed == Some(name))
    }
}

#[cfg(test)]
mod tests {
    use protocol::body::QueueData;
    use protocol::route::Route;

    use super::*;

    #[test]
    fn a_route_keeps_its_queues_and_needs_a_port_for_one_broker() {
        let mut route = TopicRouteData::default();
        for (name, id) in [("a", 1), ("b", 0), ("b#1", 0)] {
            route.broker_datas.push(BrokerData {
                broker_name: name.to_owned(),
                broker_addrs: [(id, "first:1".to_owned()), (2, "second:1".to_owned())].into(),
                ..BrokerData::default()
            });
            route.queue_datas.push(QueueData {
                broker_name: name.to_owned(),
                perm: permission::READ | permission::WRITE,
                read_queue_nums: 2,
                write_queue_nums: 2,
                ..QueueData::default()
            });
        }
        let direct = Route::new("Orders", &route);
        let range = PortRange::parse("mq:80", 3).unwrap();
        let mut ports = PortMap { range, names: vec![Some("a"), None, Some("b")] };
        ports.rewrite_route(&mut route).unwrap();
        let relayed = Route::new("Orders", &route);
        assert_eq!(relayed.addresses().collect::<Vec<_>>(), ["mq:80", "mq:82", "mq:82"]);
        assert_eq!((relayed.publish, relayed.subscribe), (direct.publish, direct.subscribe));
        ports.names.pop();
        ports.rewrite_route(&mut route).unwrap();
        let partial = Route::new("Orders", &route);
        assert_eq!(partial.addresses().collect::<Vec<_>>(), ["mq:80"]);
        assert_eq!(partial.subscribe.len(), 6);
        ports.names.clear();
        assert!(ports.rewrite_route(&mut route).unwrap_err().to_string().contains("--brokers"));
    }
}
