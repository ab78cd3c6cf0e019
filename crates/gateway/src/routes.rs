//! Serves routes and cluster lists, in which the gateway's ports replace the brokers' addresses.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use message::permission;
use protocol::body::{BrokerData, ClusterInfo, TopicRouteData};
use protocol::route::MASTER_ID;
use protocol::{BodyError, RemotingCommand, RequestCode, ResponseCode};

use crate::config::{Advertise, PortRange};
use crate::directory::FetchError;
use crate::error::GatewayError;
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

/// Returns the response to a lookup from a client that has connected to `local`.
pub(crate) async fn serve(
    shared: Arc<Shared>,
    head: Head,
    topic: Option<String>,
    local: IpAddr,
) -> RemotingCommand {
    // After a timeout, a client would close the connection, which also carries its pulls.
    let result = shared.clock.timeout(FORWARD_TIMEOUT, look_up(&shared, head, topic, local)).await;
    result.unwrap_or(Err(RouteError::NoNameServer)).unwrap_or_else(|error| {
        let remark = format!("the gateway failed to build the route: {error}");
        head.response(ResponseCode::SYSTEM_ERROR).with_remark(remark)
    })
}

async fn look_up(
    shared: &Shared,
    head: Head,
    topic: Option<String>,
    local: IpAddr,
) -> Result<RemotingCommand, RouteError> {
    let mut request = RemotingCommand::request_without_header(head.code);
    if let Some(topic) = topic {
        request.ext_fields.insert("topic", topic);
    }
    let found = query(shared, &request).await?;
    let response = head.response(found.response_code());
    if found.response_code() != ResponseCode::SUCCESS {
        return Ok(response.with_remark(found.remark.unwrap_or_default()));
    }
    let range = advertised(shared, local).await?;
    let names = (0..shared.ports.len()).map(|index| shared.broker_name(index)).collect();
    let ports = PortMap { range, names };
    if head.code == RequestCode::GET_ROUTEINFO_BY_TOPIC {
        let mut route = TopicRouteData::decode(&found.body)?;
        ports.rewrite_route(&mut route)?;
        return Ok(response.with_body(route.encode()));
    }
    let mut cluster = ClusterInfo::decode(&found.body)?;
    cluster.broker_addr_table.values_mut().try_for_each(|broker| ports.rewrite_broker(broker))?;
    Ok(response.with_body(cluster.encode()))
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
            if shared.config.brokers.is_empty() && directory.only_name.get().is_none() {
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
    let count = shared.ports.len();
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

impl PortMap<'_> {
    fn rewrite_route(&self, route: &mut TopicRouteData) -> Result<(), RouteError> {
        for broker in &mut route.broker_datas {
            // Direct clients do not send to a pair without a master either.
            if !broker.broker_addrs.contains_key(&MASTER_ID) {
                let own = route
                    .queue_datas
                    .iter_mut()
                    .filter(|queues| queues.broker_name == broker.broker_name);
                own.for_each(|queues| queues.perm &= !permission::WRITE);
            }
            self.rewrite_broker(broker)?;
        }
        Ok(())
    }

    fn rewrite_broker(&self, broker: &mut BrokerData) -> Result<(), RouteError> {
        let name = broker.broker_name.as_str();
        let index = self.index(name).or_else(|| self.index(name.rsplit_once('#')?.0));
        let index = index.ok_or_else(|| RouteError::Unlisted(name.to_owned()))?;
        broker.broker_addrs = [(MASTER_ID, self.range.address(index))].into();
        Ok(())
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
    fn a_route_keeps_its_queues_and_needs_a_port_for_each_broker() {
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
        assert!(ports.rewrite_route(&mut route).unwrap_err().to_string().contains("--brokers"));
    }
}
