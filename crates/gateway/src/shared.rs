//! The state that all tasks of a gateway share.

use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;

use runtime::Clock;
use runtime::sync::Stop;

use crate::budget::Budget;
use crate::config::{GatewayConfig, RESERVED};
use crate::dial::Dialer;
use crate::directory::Directory;
use crate::port::Port;
use crate::series;

/// The numbers of requests since startup.
#[derive(Default)]
pub(crate) struct Totals {
    pub(crate) forwarded: AtomicU64,
    pub(crate) repeated: AtomicU64,
    pub(crate) unknown: AtomicU64,
    pub(crate) rejected: AtomicU64,
}

pub(crate) struct Shared {
    pub(crate) config: GatewayConfig,
    /// The address of the first port.
    pub(crate) local_addr: SocketAddr,
    pub(crate) clock: Clock,
    pub(crate) dialer: Dialer,
    pub(crate) directory: Directory,
    /// The listed ports, followed by the ports that may open later.
    pub(crate) ports: Vec<Port>,
    pub(crate) connections: Budget,
    /// The bytes of retained requests.
    pub(crate) retained: Budget,
    /// The bytes that are reserved for large, incomplete requests.
    pub(crate) partial: Budget,
    /// The memory of incomplete and unwritten responses, in bytes.
    pub(crate) responses: Budget,
    pub(crate) totals: Totals,
    pub(crate) rejections: rejections::Rejections,
    pub(crate) stopping: Stop,
}

impl Shared {
    pub(crate) fn lacks_response_memory(&self) -> bool {
        self.responses.used() >= self.config.response_bytes_max
    }

    /// Returns the broker name of a port, unless the port is reserved or the name is not yet known.
    pub(crate) fn broker_name(&self, index: usize) -> Option<&str> {
        let name = self.listed_names().get(index).or(self.ports[index].added_name.get())?;
        (name != RESERVED).then_some(name.as_str())
    }

    /// Returns the broker name for which the unlisted port at `index` can be opened.
    pub(crate) fn expected_name(&self, index: usize) -> Option<String> {
        // `first_name` depends on the brokers that run at startup, so gateways can disagree on it.
        series::continuation(&self.config.brokers, index).filter(|_| self.config.auto_add_brokers)
    }

    /// Returns true if the broker `name` has an open port.
    pub(crate) fn serves(&self, name: &str) -> bool {
        (0..self.ports.len()).any(|index| self.broker_name(index) == Some(name))
    }

    /// Returns the unlisted port that can be opened for the broker `name`.
    pub(crate) fn unlisted_port(&self, name: &str) -> Option<&Port> {
        (self.config.port_count()..self.ports.len())
            .find(|index| self.expected_name(*index).as_deref() == Some(name))
            .map(|index| &self.ports[index])
    }

    /// Returns the registered broker names that get no port, or whose port has failed to open.
    pub(crate) fn unserved_names(&self) -> Vec<String> {
        let is_opening =
            |name: &str| self.unlisted_port(name).is_some_and(|port| !port.attempted.is_stopped());
        // A port gets its name before `attempted` is signaled, so `serves` must be evaluated last.
        let is_unserved = |name: &String| !is_opening(name) && !self.serves(name);
        self.directory.names().into_iter().filter(is_unserved).collect()
    }

    fn listed_names(&self) -> &[String] {
        match self.directory.first_name.get() {
            Some(name) if self.config.brokers.is_empty() => std::slice::from_ref(name),
            _ => &self.config.brokers,
        }
    }
}
