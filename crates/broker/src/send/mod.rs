//! Sends: admission, the fast and the ordinary path, deduplication and acknowledgement.

pub(crate) mod ack;
pub(crate) mod admission;
pub(crate) mod context;
pub(crate) mod deduplication;
pub(crate) mod fast_path;
mod pending;
mod prepare;
pub(crate) mod put;
pub(crate) mod reply;

pub(crate) mod send_message;
pub(crate) mod writer;
