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
    pub(crate) ports: Vec<Port>,
    pub(crate) connections: Budget,
    /// The bytes of retained requests.
    pub(crate) retained: Budget,
    /// The bytes that are reserved for large, incomplete requests.
    pub(crate) partial: Budget,
    /// The memory of incomplete and unwritten responses, in bytes.
    pub(crate) responses: Budget,
    pub(crate) totals: Totals,
    pub(crate) stopping: Stop,
}

impl Shared {
    pub(crate) fn lacks_response_memory(&self) -> bool {
        self.responses.used() >= self.config.response_bytes_max
    }

    /// Returns the broker name of a port, unless the port is reserved or the name is not yet known.
    pub(crate) fn broker_name(&self, index: usize) -> Option<&str> {
        let name = self.config.brokers.get(index).or(self.directory.only_name.get())?;
        (name != RESERVED).then_some(name.as_str())
    }
}
