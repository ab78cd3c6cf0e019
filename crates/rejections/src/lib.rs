//! Counts the requests that a server rejects, and describes those that keep failing.
//!
//! Brokers, name servers and gateways each have one [`Rejections`] table, which is keyed by cause,
//! account and topic. `hotfire cluster check` shows its [`Report`]s as findings.
//!
//! *Invariant:* clients choose the keys without authentication, so the table is bounded, and a report
//! contains no control character and no command with an invalid name. This crate performs no I/O.

mod cause;
mod report;
mod source;
mod streak;
mod table;

pub use cause::Cause;
pub use report::Report;
pub use source::Source;
pub use table::{Rejection, Rejections};
