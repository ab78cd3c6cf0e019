//! Routes the foreign messages of a pull to the consumers that subscribe to them.
//!
//! ```text
//! queue ── reader rejects it ──► %RETRY%GROUP ── reader rejects it ──► CONSUME_MESSAGE_DIRECTLY
//! ```
//!
//! The detour keeps a slow consumer with the new filter from delaying the original queue.

pub(crate) mod direct;
pub(crate) mod routing;
mod transfer;
