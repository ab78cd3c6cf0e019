//! Finds messages by ID or key, and explains what has happened to each message. The command line and
//! the console share this lookup.
//!
//! Every record that a broker derives from a message keeps the message's keys and unique ID, so the key
//! index finds all of them. The brokers authorize each query. A part that cannot be read is reported as
//! unknown, and never as absent.

mod brokers;
mod consumption;
mod explain;
mod records;
mod report;
mod routing;
mod search;
mod trace;

pub use brokers::Lookup;
pub use records::{destination, is_delayed, is_staged, original_topic};
pub use report::{Delivery, Event, Gap, GroupStatus, Reason, Report, State, Status, Step};
pub use search::{Found, Matches, Search, Term};
