//! Backs up the log to the bucket, and restores a store from that backup.
//!
//! *Invariants:* a chunk contains only committed and flushed records. A head is uploaded only after
//! the chunks from its log start to its position, so the newest head can always be restored. Nothing
//! waits for the backup.

mod cleanup;
mod coverage;
pub(crate) mod error;
mod policy;
pub(crate) mod restore;
pub(crate) mod rollback;
mod source;
pub(crate) mod status;
mod task;
mod upload;

pub(crate) use task::run;
