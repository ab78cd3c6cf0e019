//! The errors of store inspection.

use std::io;

/// An error that prevented or aborted the inspection of a store.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    /// The directory does not contain a store.
    #[error("no commitlog directory found; specify the store's root (storePathRootDir)")]
    NoStore,
    /// The separately configured CommitLog directory is empty or missing.
    #[error("{directory} is empty or missing; mount its disk, or correct storePathCommitLog")]
    NoLog {
        /// The configured CommitLog directory.
        directory: String,
    },
    /// An essential I/O operation failed.
    #[error("{path}: {source}; check the disk and the permissions")]
    Disk {
        /// The path that was being read or modified.
        path: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// No record starts at the requested offset.
    #[error(
        "no record starts at offset {offset}{}; omit the offset to list all records",
        and_next(*next)
    )]
    NoRecord {
        /// The requested log offset.
        offset: u64,
        /// The offset of the next record, if there is one.
        next: Option<u64>,
    },
    /// The requested queue does not exist.
    #[error("ConsumeQueue {topic}/{queue_id} does not exist; omit --queue to read the CommitLog")]
    NoQueue {
        /// The topic.
        topic: String,
        /// The queue id.
        queue_id: u32,
    },
}

impl InspectError {
    pub(super) fn disk(path: &str, source: io::Error) -> Self {
        Self::Disk { path: path.into(), source }
    }
}

fn and_next(next: Option<u64>) -> String {
    next.map_or_else(String::new, |at| format!(", the next one starts at {at}"))
}
