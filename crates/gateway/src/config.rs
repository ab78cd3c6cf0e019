//! The configuration of a gateway, and its validation.

use std::net::{IpAddr, SocketAddr};

use remoting::ServerConfig;
use tls::Tls;

use crate::error::GatewayError;

/// The entry of [`GatewayConfig::brokers`] that reserves the port of a retired name.
pub(crate) const RESERVED: &str = "-";
/// The default of [`GatewayConfig::response_bytes_max`].
const RESPONSE_BYTES_MAX: usize = 128 << 20;

/// The source of the address that routes contain for the first broker name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Advertise {
    /// The local address of the client's connection.
    #[default]
    Local,
    /// This `HOST:PORT`.
    Address(String),
    /// The `HOST:PORT` in this file, which is read for each route.
    File(String),
}

/// The configuration of a gateway.
#[derive(Clone)]
#[non_exhaustive]
pub struct GatewayConfig {
    /// The `HOST:PORT` of the first broker name. The other names use the following ports.
    pub listen: String,
    /// The addresses of the name servers.
    pub namesrv: Vec<String>,
    /// The address in routes.
    pub advertise: Advertise,
    /// The broker names in port order, with `-` for a reserved port. An empty list selects the
    /// cluster's only name.
    pub brokers: Vec<String>,
    /// Whether names that continue the series in `brokers`, such as `broker-b` after `broker-a`, get
    /// their ports when they register.
    pub auto_add_brokers: bool,
    /// The TLS context for clients, brokers and name servers.
    pub tls: Option<Tls>,
    /// The limits on connections, idle time, partial frames and queued responses.
    pub limits: ServerConfig,
    /// The total memory of responses above which they are streamed instead of buffered, in bytes.
    pub response_bytes_max: usize,
    /// Whether clients may list the names of all topics, which needs no account.
    pub lists_topics: bool,
    /// Whether requests that list and manage topics are relayed to the first name server, which
    /// attributes them to the gateway's address. This suits only a test cluster, so it has no setting.
    pub relays_topic_admin: bool,
}

impl GatewayConfig {
    /// Creates the configuration for a cluster with one broker name and no TLS.
    pub fn new(listen: impl Into<String>, namesrv: Vec<String>) -> Self {
        Self {
            listen: listen.into(),
            namesrv,
            advertise: Advertise::Local,
            brokers: Vec::new(),
            auto_add_brokers: false,
            tls: None,
            limits: ServerConfig::default(),
            response_bytes_max: RESPONSE_BYTES_MAX,
            lists_topics: false,
            relays_topic_admin: false,
        }
    }

    /// Validates the configuration without any I/O.
    ///
    /// # Errors
    /// Returns the first invalid setting.
    pub fn check(&self) -> Result<(), GatewayError> {
        if self.namesrv.is_empty() {
            return Err(GatewayError::NoNameServer);
        }
        for (index, name) in self.brokers.iter().enumerate() {
            if name.is_empty() || name.contains([' ', ',', ';']) {
                return Err(GatewayError::InvalidBroker(name.clone()));
            }
            if name != RESERVED && self.brokers[..index].contains(name) {
                return Err(GatewayError::DuplicateBroker(name.clone()));
            }
        }
        if !self.brokers.is_empty() && self.brokers.iter().all(|name| name == RESERVED) {
            return Err(GatewayError::NoBroker);
        }
        if self.auto_add_brokers && self.brokers.is_empty() {
            return Err(GatewayError::NoSeries);
        }
        PortRange::parse(&self.listen, self.port_count())?;
        if let Advertise::Address(address) = &self.advertise {
            PortRange::parse_advertised(address, self.port_count())?;
        }
        Ok(())
    }

    pub(crate) fn port_count(&self) -> usize {
        self.brokers.len().max(1)
    }
}

/// A host with one port for each broker name.
pub(crate) struct PortRange {
    /// A name or an IP address, without brackets.
    host: String,
    first: u16,
}

impl From<SocketAddr> for PortRange {
    fn from(first: SocketAddr) -> Self {
        Self { host: first.ip().to_string(), first: first.port() }
    }
}

impl PortRange {
    /// Parses the address of the first of `count` ports.
    pub(crate) fn parse(address: &str, count: usize) -> Result<Self, GatewayError> {
        let invalid = || GatewayError::InvalidAddress(address.to_owned());
        let (host, port) = address.rsplit_once(':').ok_or_else(invalid)?;
        let first = port.parse::<u16>().map_err(|_| invalid())?;
        let host = host.trim_matches(['[', ']']);
        let is_name = host.chars().all(|letter| letter.is_alphanumeric() || "-._".contains(letter));
        if host.is_empty() || !(is_name || host.parse::<IpAddr>().is_ok()) {
            return Err(invalid());
        }
        if usize::from(first) + count > 1 << 16 || (first == 0 && count > 1) {
            return Err(GatewayError::PortRange { address: address.to_owned(), count });
        }
        Ok(Self { host: host.to_owned(), first })
    }

    /// Parses an address to which clients must be able to connect.
    pub(crate) fn parse_advertised(address: &str, count: usize) -> Result<Self, GatewayError> {
        let range = Self::parse(address, count)?;
        if range.first == 0 || range.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified()) {
            return Err(GatewayError::WildcardAdvertised(address.to_owned()));
        }
        Ok(range)
    }

    /// Returns the address of the broker name at `index`.
    pub(crate) fn address(&self, index: usize) -> String {
        let port = usize::from(self.first) + index;
        match self.host.contains(':') {
            true => format!("[{}]:{port}", self.host),
            false => format!("{}:{port}", self.host),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(listen: &str, advertise: &str, brokers: &str) -> Result<(), GatewayError> {
        let mut config = GatewayConfig::new(listen, vec!["namesrv:9876".to_owned()]);
        config.advertise = Advertise::Address(advertise.to_owned());
        config.brokers = brokers.split(',').map(str::to_owned).collect();
        config.check()
    }

    #[test]
    fn invalid_settings_are_rejected_with_their_cause() {
        check("0.0.0.0:65533", "[fd00::1]:1", "-,a,-").unwrap();
        for (listen, advertise, brokers, cause) in [
            ("host:1", "host:1", "a,b,a", "listed twice"),
            ("host:1", "host:1", "a,,b", "not a broker name"),
            ("host:1", "host:1", "-", "only reserved"),
            ("host:65535", "host:1", "a,b", "consecutive"),
            ("host:0", "host:1", "a,b", "consecutive"),
            ("host:1", "host:65535", "a,b", "consecutive"),
            ("host:1", "[::]:1", "a", "wildcard"),
            ("host:1", "tcp://host:1", "a", "HOST:PORT"),
        ] {
            let error = check(listen, advertise, brokers).unwrap_err().to_string();
            assert!(error.contains(cause), "{cause}: {error}");
        }
    }
}
