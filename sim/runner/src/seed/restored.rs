//! The observations of one restore. They are judged when the committed log is known.

use std::collections::BTreeMap;
use std::ops::Range;

use invariants::disk::{QueueKey, Record};
use invariants::history::Seen;
use protocol::body::TierReport;

pub(crate) struct Restore {
    /// The leader's report before the restore.
    pub(crate) report: TierReport,
    /// The time up to which the log was restored, in ms since the Unix epoch.
    pub(crate) until_ms: Option<u64>,
    /// The restored store, or the reason why the backup was unusable.
    pub(crate) result: Result<RestoredStore, String>,
}

pub(crate) struct RestoredStore {
    pub(crate) store_id: String,
    /// The restored part of the log.
    pub(crate) range: Range<u64>,
    pub(crate) records: Vec<Record>,
    /// The queues that the restored broker has served.
    pub(crate) queues: BTreeMap<QueueKey, ServedQueue>,
    /// The error that prevented reading the other queues.
    pub(crate) read_error: Option<String>,
    /// The true time after the last read, in ms.
    pub(crate) read_at_ms: u64,
}

pub(crate) struct ServedQueue {
    pub(crate) offsets: Range<u64>,
    pub(crate) messages: BTreeMap<u64, Seen>,
}
