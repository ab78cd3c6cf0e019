//! Saves, loads and transfers the replicated state as one value at one log position.
//!
//! ```text
//!                   ┌─► state/          two generations, from which startup loads
//! machine ─► parts ─┴─► stream          for other replicas and the backup
//!         └───────────► config/*.json   exports for RocketMQ, older versions and operators
//! ```
//!
//! *Invariant:* a snapshot loads completely or not at all.

pub(crate) mod adopt;
pub(crate) mod compat;
mod decode;
mod error;
pub(crate) mod gaps;
mod generations;
pub(crate) mod load;
mod manifest;
pub(crate) mod received;
mod save;
mod stream;
mod transfer;

pub(crate) use error::SnapshotError;
pub(crate) use save::{Saved, Snapshots};
