//! Converts messages between their gRPC form and their stored form. Performs no I/O.

mod digest;
pub(crate) mod inbound;
pub(crate) mod outbound;
mod reserved;
