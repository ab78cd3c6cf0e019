//! Startup, role changes, background tasks, metrics and the gRPC host.

pub(crate) mod broker;
pub(crate) mod drain;
pub(crate) mod endpoint;
pub(crate) mod jobs;
mod known_logs;
pub(crate) mod metrics;
pub(crate) mod replication;
pub(crate) mod role;
mod segment_size;
pub(crate) mod service;
pub(crate) mod supervisor;
