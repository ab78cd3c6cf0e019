//! ConsumeQueues: for each topic and queue, the locations of its messages in the CommitLog.
//!
//! A store may have 100,000 queues. This table lists everything that grows with their number:
//!
//! | Resource | Module | Bound |
//! |---|---|---|
//! | a queue's counters, about 400 bytes with its table slot | `table` | one per queue |
//! | cached log offsets and store times, 130 to 500 bytes | `summary` | one per used queue |
//! | a topic's name, shared by its queues | `table` | one per topic |
//! | a file's start and length, 16 bytes | `queue` | one per file |
//! | open files | `open_files` | `queue_files_open_max` across all queues |
//! | the list of queues to fsync | `table` | one per queue |
//! | the list of queues with messages after the checkpoint | `table` | one per queue |
//! | the list of queues that retention visits | `table` | one per queue |
//! | the list of queues with a stale file | `stale` | one per queue |
//! | buffered entries that are not written yet | `writer` | `ENTRIES_BUFFERED_MAX` across all queues |

mod cache;
mod clean;
mod ends;
mod entry;
mod handle;
mod open_files;
mod queue;
mod stale;
mod summary;
mod table;
mod writer;

pub(crate) use cache::QueueCache;
pub(crate) use ends::{EndsStamp, encode as encode_ends, restore_offsets as restore_ends};
pub(crate) use entry::Entry;
pub use handle::QueueHandle;
pub(crate) use queue::{Queue, Span};
pub(crate) use summary::MessageTime;
pub(crate) use table::Queues;
pub(crate) use writer::Put;
