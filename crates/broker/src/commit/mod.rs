//! Appends records, waits for their durability guarantee, and selects the response code.

pub(crate) mod pending_work;
mod queued_progress;
mod receipt;
pub(crate) mod state_log;

pub(crate) use receipt::{Committed, Exemption};
pub(crate) use state_log::{StateLog, Ticket};
