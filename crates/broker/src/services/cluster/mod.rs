//! Name server registration, and forwarding from followers to the leader.

pub(crate) mod discovery;
pub(crate) mod envelope;
pub(crate) mod forward;
pub(crate) mod forward_auth;
pub(crate) mod forwarder;
pub(crate) mod log_reports;
pub(crate) mod member_name_servers;
pub(crate) mod name_servers;
pub(crate) mod namesrv_auth;
mod probe;
pub(crate) mod registered_logs;
pub(crate) mod registration;
pub(crate) mod standby;

use crate::base::BrokerConfig;

/// Returns the broker's client address and its replication address. The client address has the same
/// form as in routes, because tools find a replica's route by comparing the two strings.
pub(crate) fn addresses(config: &BrokerConfig) -> (String, String) {
    let listen = config.ha_listen.as_deref().unwrap_or_default();
    let known = config.peers.as_ref().and_then(|peers| peers.addresses.get(&peers.own));
    let port = |address: &str| address.rsplit_once(':').map(|(_, port)| port.to_owned());
    let address = config.advertise.clone().unwrap_or_else(|| config.listen.clone());
    let host = address.rsplit_once(':').map_or("", |(host, _)| host);
    let host = config.ha_advertise_host.as_deref().unwrap_or(host);
    let ha_port = config.ha_advertise_port.map(|port| port.to_string()).or_else(|| port(listen));
    let ha_address = format!("{host}:{}", ha_port.unwrap_or_default());
    let ha_address = known.cloned().unwrap_or(ha_address);
    let address = match (&config.advertise_host, port(&address)) {
        (Some(name), Some(port)) => format!("{name}:{port}"),
        _ => address,
    };
    (address, ha_address)
}

#[cfg(test)]
mod tests {
    use std::sync::OnceLock;

    use super::*;

    #[test]
    fn replicas_and_name_servers_receive_the_same_client_address() {
        let advertised: std::net::SocketAddr = "10.0.0.1:30911".parse().unwrap();
        for advertise_host in [None, Some("broker-0.example.com".to_owned())] {
            let config = BrokerConfig {
                advertise: Some(advertised.to_string()),
                advertise_host,
                ..BrokerConfig::new("broker-a", store::StoreConfig::default())
            };
            let registered = registration::advertised_address(&config, &OnceLock::from(advertised));
            assert_eq!(addresses(&config).0, registered);
        }
    }
}
