//! Routes foreign messages to the consumers that subscribe to them.
//!
//! ```text
//! queue ──► routing ─────────────────────► transfer ──► %RETRY%GROUP ──► pull
//!   │                                       ▲    │         │     ▲
//!   └─ filter is absent ──► catch_up ───────┘    │      routing  dispatch ──► direct
//!                                                │         ▼     │
//!                                                └────► %RETRY%GROUP_TOPIC ──► pop
//! ```
//!
//! A message waits only in the POP retry topic, whose leases let later messages overtake it.

pub(crate) mod catch_up;
mod direct;
pub(crate) mod dispatch;
mod receivers;
pub(crate) mod routing;
pub(crate) mod transfer;
