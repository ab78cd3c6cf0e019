//! A simulated network of TCP-like byte streams.
//!
//! Modelled faults:
//! - Long-tailed latency, data split and merged at any boundary, short writes, and packet loss that
//!   appears as a delay ([`NetShape`]).
//! - [`crate::fault::partition`]: no traffic passes in one or both directions. Sent data arrives
//!   after the heal, unless the connection times out first.
//! - [`crate::fault::clog`]: all traffic is delayed.
//! - [`crate::fault::reset`]: connections between live processes are reset.
//! - [`crate::fault::refuse`]: connections are refused even though the port has a listener.
//! - [`crate::fault::accept_error`]: an accept fails as if file descriptors were exhausted.
//! - Process kill ([`crate::Control::kill`]): peers are either reset immediately, or read to the
//!   end of the stream and are reset on their next write.
//! - Power failure ([`crate::Control::power_fail`]): peers receive nothing until the machine
//!   restarts and resets their stale connections.
//!
//! Not modelled: lost, duplicated, corrupted or reordered bytes within a stream.

mod backend;
mod close;
mod hub;
mod link;
mod partition;
mod shape;
mod stream;
mod wire;

pub use shape::NetShape;

pub(crate) use backend::SimNet;
pub(crate) use hub::{Hub, SlowReader};
