//! The broker's part of a decommission. An admin client drives the steps and carries the messages.
//!
//! *Invariant:* the leader enters `done` only if no message is pending, and stores none afterwards.

mod backlog;
mod broadcasts;
mod export;
mod import;
mod owner;
mod service;
mod transitions;

pub(crate) use service::Decommission;
