//! The replicated state: topics, groups, offsets, queue locks and everything else that clients
//! change apart from messages.
//!
//! ```text
//! request ──► log (leader) ──► state record in the CommitLog ──► commit point
//!                                                                    │ on every replica
//!             response ◄── applier ──► machine ──► snapshot ──► config/*.json
//! ```
//!
//! *Invariant:* the [`Machine`](machine::Machine) changes only by applying visible records in log
//! order or by installing a snapshot, so it never shows a change that a failover could remove.

pub(crate) mod admin;
pub(crate) mod applier;
pub(crate) mod change;
mod checks;
mod digest;
pub(crate) mod load;
pub(crate) mod log;
pub(crate) mod machine;
mod mark;
pub(crate) mod overrides;
pub(crate) mod reconcile;
pub(crate) mod snapshot;
pub(crate) mod transfer;
