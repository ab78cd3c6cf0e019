//! Transactional messages. A message is stored as a half message, delivered when its producer
//! commits, and checked periodically while it is pending.
//!
//! ```text
//! send ──► half topic ──► END_TRANSACTION: appends the message and an op record together
//!               │                          (a rollback appends only the op record)
//!               └── timeout ──► CHECK_TRANSACTION_STATE to a producer, by default up to 15 times
//! ```
//!
//! The topics and records are those of RocketMQ, so either broker can take over the other's store.
//! The pending transactions are kept in memory and rebuilt from the two queues at startup. As in
//! RocketMQ, the offsets at which that scan starts are stored with the consumer offsets.

mod begin;
mod check;
mod decide;
mod load;

pub(crate) use begin::{begun, resume, store_half};
pub(crate) use check::keep_checking;
pub(crate) use decide::{Decision, Ended, HalfName, decide, decide_now};
pub(crate) use load::{checks_text, read_checks, take_checks, write_checks};
