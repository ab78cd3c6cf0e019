//! The replica's state, the applier that derives it from the log, and the history of messages.
//!
//! ```text
//! request ──► commit (leader) ──► state record in the CommitLog ──► commit point
//!                                                                       │ on every replica
//!                response ◄── machine ◄── applier ◄─────────────────────┘
//! ```
//!
//! *Invariant:* the [`Machine`] changes only by applying visible records in log
//! order or by installing a snapshot, so it never shows a change that a failover could remove.

pub(crate) mod appended_changes;
pub(crate) mod applier;
pub(crate) mod checks;
pub(crate) mod compat_files;
pub(crate) mod consumer_filters;
pub(crate) mod digest;
pub(crate) mod history;
pub(crate) mod last_run;
pub(crate) mod lineage;
pub(crate) mod local_offsets;
pub(crate) mod machine;
pub(crate) mod mark;
pub(crate) mod replica;
pub(crate) mod resets;
pub(crate) mod retention;
pub(crate) mod system_topics;
pub(crate) mod tier;
pub(crate) mod tier_location;
pub(crate) mod tier_role;
pub(crate) mod verify;
pub(crate) mod versions;

pub(crate) use machine::Machine;
pub(crate) use replica::{Replica, deref_to_replica};
