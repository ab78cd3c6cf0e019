//! The state of one client connection. This module performs no I/O and reads no clock.

mod callbacks;
mod machine;
mod policy;
mod registrations;
mod request;
mod store_host;
#[cfg(test)]
mod tests;

pub(crate) use machine::Session;
pub(crate) use request::FORWARD_TIMEOUT;
