//! The CommitLog: an append-only sequence of segments that stores the messages of all topics.

mod allocate;
mod append;
mod checks;
mod combine;
mod commit;
mod corruption;
mod examine;
mod flush;
mod full_disk;
mod log;
mod newest;
mod pool;
mod prepare;
mod read;
mod repair;
mod replicate;
mod role_change;
mod scan;
mod staged;
mod state_feed;
mod state_reader;
mod tenure;
mod truncate;
mod unreadable;
mod unsynced_tail;
mod walk;
mod warm;

pub(crate) use allocate::{ALLOCATED_MIN, keep_allocated};
pub(crate) use append::has_queue_offset;
pub use append::{Append, Appended, Appender};
pub(crate) use commit::keep_committing;
pub use corruption::Corruption;
pub(crate) use flush::keep_flushing;
pub(crate) use log::{CommitLog, Opened};
pub(crate) use prepare::keep_prepared;
pub(crate) use read::{
    BadRecord, Found, check_stored, check_stored_fields, next_at, record_at, valid_record_at,
};
pub use replicate::Part;
pub(crate) use scan::{next_readable_offset, next_valid_offset};
pub use state_feed::StateEntry;
pub(crate) use state_feed::is_state_record;
pub use state_reader::StateReader;
pub(crate) use tenure::Tenure;
pub(crate) use unsynced_tail::{SUSPECT_LEN, UnsyncedTail};
pub(crate) use walk::Walk;
pub(crate) use warm::keep_warm;
