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

pub(crate) mod begin;
pub(crate) mod check;
pub(crate) mod half_messages;
pub(crate) mod load;
pub(crate) mod resolve;
pub(crate) mod service;
pub(crate) mod set_aside;

pub(crate) use begin::{register_half, resume, store_half, system_queue};
pub(crate) use check::run_checks;
pub(crate) use resolve::{Decision, HalfMessageId, Resolution, resolve, try_resolve_all};
