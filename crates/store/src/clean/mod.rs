//! Retention: deletes old segments from the head of the log, and rejects appends while the disk is
//! nearly full.
//!
//! *Invariant:* only the oldest segment is deleted, and only if it is no longer written and all its
//! records are dispatched and checkpointed. The segment leaves the segment set before its file is
//! removed. Each removal is durable before the next begins, and the first failure ends the pass.
//!
//! `policy` selects the segments without doing any I/O, `release` applies the leader's log start to
//! that selection, `backlog` keeps the segments that consumers need, and `task` deletes the others.

mod backlog;
mod copy_cost;
mod delayed;
mod leader;
mod losses;
mod moved;
mod policy;
mod pressure;
mod progress;
mod release;
mod rules;
mod set_aside;
mod task;
mod unconsumed;

pub use leader::RetentionLeader;
pub use losses::UnconsumedLoss;
pub use progress::{Backlog, Backlogs};
pub use rules::RetentionRules;
pub(crate) use task::{Cleaner, CleanerState};
