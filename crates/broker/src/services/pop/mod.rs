//! Pop consumption: leases, acknowledgements and redelivery after the invisible time.
//!
//! The leader decides in memory ([`leases`]) and writes each decision to the log. Every replica
//! applies the decisions to its committed state. A response waits until its decision is
//! committed.

pub(crate) mod acks;
mod arrivals;
pub(crate) mod backlog;
pub(crate) mod budget;
pub(crate) mod cancellations;
pub(crate) mod deadlines;
pub(crate) mod delivery;
pub(crate) mod expiring;
pub(crate) mod foreign;
mod freed;
pub(crate) mod history;
mod isolation;
pub(crate) mod leases;
mod liveness;
pub(crate) mod polling;
pub(crate) mod priority;
pub(crate) mod renewal;
pub(crate) mod report;
pub(crate) mod request;
mod retention;
pub(crate) mod retry_relay;
pub(crate) mod retry_topic;
pub(crate) mod service;
pub(crate) mod table;
pub(crate) mod views;
pub(crate) mod waiters;
pub(crate) mod wakeups;
