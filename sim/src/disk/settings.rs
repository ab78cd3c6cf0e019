//! The speed, capacity and fault settings of a disk.

use std::time::Duration;

use crate::latency::Latency;

/// The settings of a node's disk. Probabilities are between 0 and 1.
#[derive(Clone, Debug)]
pub(crate) struct DiskSettings {
    /// The latency of every asynchronous operation.
    pub(crate) latency: Latency,
    /// A multiplier for every latency.
    pub(crate) slow: u32,
    /// A path fragment, and the delay added to operations on matching files.
    pub(crate) slow_files: (String, Duration),
    /// The capacity in bytes.
    pub(crate) capacity: u64,
    /// The space that other programs use, in bytes.
    pub(crate) foreign_bytes: u64,
    /// Whether a write to allocated blocks needs free space, and a failed fsync reports a full disk.
    pub(crate) copy_on_write: bool,
    /// The probability that a read fails.
    pub(crate) read_error: f64,
    /// The probability that a write fails.
    pub(crate) write_error: f64,
    /// The probability that an fsync fails.
    pub(crate) sync_error: f64,
    /// The number of upcoming fsyncs that fail regardless of `sync_error`.
    pub(crate) sync_errors_due: u32,
    /// The number of upcoming file removals that fail without removing the file.
    pub(crate) remove_errors_due: u32,
    /// The probability that background writeback of a file fails. The file's next fsync reports the
    /// error.
    pub(crate) writeback_error: f64,
    /// The number of upcoming fsyncs that write one page to the wrong position.
    pub(crate) misdirections_due: u32,
    /// Only files whose path contains this string have misdirected writes.
    pub(crate) misdirections_within: String,
    /// Whether misdirected pages are evicted from the cache immediately, so that reads see the
    /// device's contents.
    pub(crate) misdirections_evict: bool,
    /// The probability that a power failure loses a dirty page, a length change or a directory
    /// change. With `None`, each power failure picks its own probability, from losing nothing to
    /// losing everything.
    pub(crate) lost: Option<f64>,
    /// The probability that a surviving dirty page is torn.
    pub(crate) torn: f64,
    /// The maximum interval between background writeback passes. Zero disables writeback.
    pub(crate) writeback: Duration,
    /// Whether the disk is stalled, so that no asynchronous operation completes.
    pub(crate) stalled: bool,
}

impl Default for DiskSettings {
    fn default() -> Self {
        Self {
            latency: Latency::between(Duration::from_micros(60), Duration::from_millis(500)),
            slow: 1,
            slow_files: (String::new(), Duration::ZERO),
            capacity: 1 << 40,
            foreign_bytes: 0,
            copy_on_write: false,
            read_error: 0.0,
            write_error: 0.0,
            sync_error: 0.0,
            sync_errors_due: 0,
            remove_errors_due: 0,
            writeback_error: 0.0,
            misdirections_due: 0,
            misdirections_within: String::new(),
            misdirections_evict: false,
            lost: None,
            torn: 0.3,
            writeback: Duration::from_secs(10),
            stalled: false,
        }
    }
}
