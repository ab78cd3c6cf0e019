//! Appends records, waits for their durability guarantee, and selects the response code.

pub(crate) mod ack;
pub(crate) mod append;
pub(crate) mod deduplication;
pub(crate) mod fingerprint_table;
pub(crate) mod pending;
pub(crate) mod pending_work;
mod queued_progress;
mod receipt;
pub(crate) mod state_log;
pub(crate) mod writer;

pub(crate) use receipt::{Committed, Exemption, Written};
pub(crate) use state_log::{StateLog, Ticket};
pub(crate) use writer::Writer;
