//! The CommitLog: an append-only sequence of segments that stores the messages of all topics.

mod allocate;
mod append;
mod commit;
mod copy;
mod damage;
mod examine;
mod flush;
mod log;
mod newest;
mod pool;
mod prepare;
mod read;
mod repair;
mod settle;
mod sound;
mod staged;
mod walk;
mod warm;

pub(crate) use allocate::{ALLOCATED_MIN, keep_allocated};
pub(crate) use append::takes_place;
pub use append::{Append, Appended, Appender};
pub(crate) use commit::keep_committing;
pub use copy::Part;
pub use damage::Damage;
pub(crate) use flush::keep_flushing;
pub(crate) use log::{CommitLog, Opened};
pub(crate) use prepare::keep_prepared;
pub(crate) use read::{Bad, Found, check, next_at, record_at, sound_at};
pub(crate) use settle::{DOUBT_LEN, Unsettled};
pub(crate) use sound::next_sound;
pub(crate) use walk::Walk;
pub(crate) use warm::keep_warm;
