//! The reference model: what each broker really stored, against which all responses are checked.
//!
//! Loss is observed, not predicted. The model decodes every write to a CommitLog, and derives each
//! broker's complete log at the end of the run. A written record is either in that log or was
//! truncated. Queues, offsets, transactions and delays all follow from the complete log.

mod adopted_tier;
mod backlog;
mod detachment;
mod log;
mod pending;
mod reference;
mod tree;
mod truncation;

pub(crate) use adopted_tier::tier_manifest;
pub(crate) use detachment::replicated_end;
pub(crate) use log::{Log, last_record};
pub use reference::{Losses, Model};
pub(crate) use tree::{LogTree, Written};
pub(crate) use truncation::{Cause, Level};
