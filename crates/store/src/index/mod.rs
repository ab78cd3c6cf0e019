//! The key index: IndexFiles in RocketMQ's format, for looking up messages by key.
//!
//! ```text
//! dispatch ──► KeyCollector ──commit──► Index ──► newest file   (slots in memory, entries on disk)
//!                                         │
//!                    query ◄──────────────┴─────► older files   (entirely on disk)
//! ```
//!
//! *Invariant:* a key is never found before its message is visible, and every match is read from
//! the log and compared with the key. The index is derived data, so corrupt files are rebuilt from
//! the log.

mod active;
mod chain;
mod collector;
mod format;
mod key;
mod name;
mod open;
mod query;
mod set;

pub(crate) use collector::KeyCollector;
pub(crate) use format::{ENTRY_LEN, HEADER_LEN, SLOT_LEN};
pub(crate) use name::parse as parse_name;
pub(crate) use open::{RecoveryInfo, open};
pub(crate) use query::query;
pub use query::{QUERY_COUNT_MAX, QueryRequest, QueryResult};
pub(crate) use set::Index;
