//! Backs up the log to the bucket, and restores a store from that backup.
//!
//! *Invariants:* a chunk contains only committed and flushed records. A head is uploaded only after
//! the chunks from its log start to its position, so the newest head can always be restored. A leader
//! compares the bucket with its log before it writes. Releases wait for the backup, but sends do not.

mod catalog;
mod cleanup;
mod coverage;
pub(crate) mod error;
pub(crate) mod findings;
pub(crate) mod histories;
mod policy;
mod reconcile;
mod replay;
pub(crate) mod restore;
pub(crate) mod rollback;
mod source;
pub(crate) mod status;
mod task;
mod upload;

pub(crate) use task::run;
