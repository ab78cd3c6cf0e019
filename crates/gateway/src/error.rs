//! The errors that prevent startup.

use std::io;

/// The reason why a gateway cannot start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum GatewayError {
    /// The list of name servers is empty.
    #[error("no name server is configured; pass -n HOST:PORT, or set namesrvAddr")]
    NoNameServer,
    /// An address is malformed.
    #[error("{0:?} is not an address; expected HOST:PORT")]
    InvalidAddress(String),
    /// The advertised address has a wildcard host or port 0.
    #[error("clients cannot connect to {0}; advertise neither a wildcard host nor port 0")]
    WildcardAdvertised(String),
    /// The ports after this address do not suffice for the broker names.
    #[error("{address} cannot be the first of {count} consecutive ports from 1 to 65535")]
    PortRange {
        /// The address of the first broker name.
        address: String,
        /// The number of broker names, including reserved ports.
        count: usize,
    },
    /// A broker name is empty or contains a separator.
    #[error("{0:?} is not a broker name; separate names with commas, and reserve a port with -")]
    InvalidBroker(String),
    /// A broker name is listed twice.
    #[error("the broker name {0} is listed twice")]
    DuplicateBroker(String),
    /// All ports are reserved.
    #[error("the list of brokers contains only reserved ports")]
    NoBroker,
    /// A port cannot be bound.
    #[error("failed to listen on {address}")]
    Listen {
        /// The listen address.
        address: String,
        /// The I/O error.
        source: io::Error,
    },
    /// Broker names are added automatically, but the first name is not configured.
    #[error("gatewayAutoAddBrokers requires the first name in gatewayBrokerNames or --brokers")]
    NoSeries,
}
