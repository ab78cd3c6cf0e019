//! Offline tools that check, dump and repair a store. The broker does not use them.
//!
//! *Invariant:* everything except [`repair`] is read-only and reads through
//! [`runtime::Disk::open_sparse`], so it allocates no blocks and needs no write permission. The
//! tools work on stores of both RocketMQ 4.9 and hotfire. Files are open only while they are read.
//! Memory use depends on the number of queues, not on their length; see `queues.rs` and `index.rs`.

mod check;
mod dump;
mod error;
mod finding;
mod index;
mod json;
mod queues;
mod repair;
mod snapshot;
mod survey;
mod trust;
mod walk;
mod window;

pub use check::{CheckOptions, Report, Summary, check};
pub use dump::{DumpRequest, Dumped, Sink, dump};
pub use error::InspectError;
pub use finding::{FINDINGS_PER_KIND_MAX, Finding, Findings, Group, Kind, Severity};
pub use repair::{Plan, Remedy, Step, repair};
pub use survey::Survey;
