//! A stateless relay that gives remoting clients one address, and keeps their connections open
//! across a failover.
//!
//! Each broker name has one port, which also serves routes. Each client connection has one task, and
//! at most one *upstream* connection to the leader. `session` decides the fate of every frame
//! without I/O, and `connection` moves the bytes.
//!
//! *Invariants:* a request gets at most one response, a send is forwarded at most once, and every
//! connection to a broker starts with a PROXY header.

mod budget;
mod config;
mod connection;
mod dial;
mod directory;
mod error;
mod frames;
mod leader;
mod lookup;
mod metrics;
mod own_address;
mod port;
mod report;
mod routes;
mod scan;
mod series;
mod server;
mod session;
mod shared;
mod socket;
mod topic_admin;

pub use config::{Advertise, GatewayConfig};
pub use error::GatewayError;
pub use metrics::{METRICS, Metric};
pub use server::Gateway;
