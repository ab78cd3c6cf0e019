//! Checks that hotfire can take over a RocketMQ store or master without losing or misreading data.
//!
//! *Invariant:* the checks modify nothing, so RocketMQ can start again after a refusal.

pub(crate) mod expired;
pub(crate) mod features;
pub(crate) mod master;
pub(crate) mod pop_state;
pub(crate) mod stored;

pub(crate) use stored::refuse_unsupported;
pub use stored::{check_contents, check_store};
