//! Verifies the POP rules of docs/reference/delivery.md, over remoting and over gRPC.

pub(super) mod absence;
pub(super) mod consumer;
pub(super) mod exhaustion;
pub(super) mod idle;
pub(super) mod large;
pub(crate) mod lease;
pub(super) mod long_poll;
mod model;
pub(super) mod poison;
pub(super) mod priority;
pub(super) mod redrive;
pub(super) mod walk;
