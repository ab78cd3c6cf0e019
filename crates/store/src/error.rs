//! The store's errors, with one enum per operation. Each message states the cause and the remedy.

use std::io;

use message::PhysicalOffset;
use runtime::sync::Closed;

use crate::flow::Busy;

/// An error from deleting a topic.
#[derive(Debug, thiserror::Error)]
pub enum DeleteError {
    /// `deleted.json` could not be written. Nothing was deleted.
    #[error("failed to write deleted.json: {source}; the topic was not deleted")]
    Disk {
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The store failed or shut down during the deletion.
    #[error("the deletion was interrupted: {0}; restart the broker and check the topic")]
    Closed(Closed),
}

/// An error from opening the store. No durable data has been changed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A setting is too small for the store to work.
    #[error("{setting} is {value}; set it to {least} or more")]
    Config {
        /// The setting's name in [`StoreConfig`](crate::StoreConfig).
        setting: &'static str,
        /// The configured value.
        value: u64,
        /// The minimum allowed value.
        least: u64,
    },
    /// Another process has locked the store.
    #[error("{path} is locked: {source}; stop the other broker or use a different store directory")]
    Locked {
        /// The lock file.
        path: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// Durable data no longer parses as records, because of bit rot, a lost file or outside
    /// modification. The store refuses to open, because recovery would truncate acknowledged
    /// messages.
    #[error(
        "the CommitLog is corrupt at offset {offset} ({cause}), although it was durable up to \
         {durable_to}; restore the segment from a backup or replica, or move the store aside. \
         In a replica group, never restore single files; use an empty store"
    )]
    Damaged {
        /// The offset of the first unreadable record.
        offset: PhysicalOffset,
        /// The offset up to which the checkpoint covers the log.
        durable_to: PhysicalOffset,
        /// A description of the corruption.
        cause: String,
    },
    /// The CommitLog is missing although other files show that the store had one. Its disk may be
    /// unmounted or its path wrong. Opening would discard all queues and consumer offsets.
    #[error(
        "the CommitLog in {directory} is missing or empty, but {left} {} that this store had \
         messages. {hint}If the log is permanently lost, move those files away and restart: the \
         broker keeps its topics and starts with an empty log",
        if left.contains(',') { "show" } else { "shows" }
    )]
    LogMissing {
        /// The configured CommitLog directory.
        directory: String,
        /// The paths of the files that show that a CommitLog existed.
        left: String,
        /// A suggestion for what to check first.
        hint: String,
    },
    /// The CommitLog's own directory belongs to another store.
    #[error(
        "the CommitLog in {directory} belongs to another store, because its file log-volume or its \
         records do not match the store's root; mount the correct volumes, or correct \
         storePathCommitLog or storePathRootDir. If they do belong together, give both directories \
         a file log-volume with the same contents"
    )]
    ForeignLog {
        /// The CommitLog's directory.
        directory: String,
    },
    /// An I/O operation failed.
    #[error("{what}: {source}; {}", remedy(source))]
    Disk {
        /// The failed operation, including the path.
        what: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The store failed permanently during recovery.
    #[error("failed to recover the store: {0}; check the disk and restart")]
    Failed(Closed),
}

impl OpenError {
    /// Creates the error for an I/O failure on `what`.
    pub(crate) fn disk(what: &str, source: io::Error) -> Self {
        Self::Disk { what: what.into(), source }
    }

    /// Creates the error for a durable record at `offset` that is no longer readable.
    pub(crate) fn corrupt(offset: u64, durable_to: u64, cause: String) -> Self {
        let (offset, durable_to) = (PhysicalOffset(offset), PhysicalOffset(durable_to));
        Self::Damaged { offset, durable_to, cause }
    }
}

/// Returns the suggested remedy for an I/O error at startup.
fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "this user has no permission: run as the owner of the files, or change their owner"
        }
        io::ErrorKind::ReadOnlyFilesystem => "the file system is mounted read-only: remount it",
        io::ErrorKind::StorageFull => "free up disk space and restart",
        _ => "check the disk and restart",
    }
}

/// An error from appending a message. Nothing was written to the log, and no queue offset was
/// consumed.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// The next segment is still being prepared. Drop the appender, await
    /// [`Store::segment_ready`](crate::Store::segment_ready) and retry.
    #[error("the next segment is not ready yet; try again")]
    SegmentNotReady,
    /// The message exceeds a size limit of the current configuration.
    #[error("the {part} of {len} bytes exceeds the limit of {max}; reduce its size")]
    TooLarge {
        /// The part that is too large: body, properties, topic, record or batch.
        part: &'static str,
        /// The part's length in bytes.
        len: u64,
        /// The maximum allowed length in bytes.
        max: u64,
    },
    /// The properties contain a zero byte. The checksum only covers the body, so recovery would
    /// mistake such a record for a torn write.
    #[error(
        "the properties contain a zero byte, which is not allowed; encode binary values as text"
    )]
    ZeroByte,
    /// The topic is not a valid directory name.
    #[error("the topic {topic:?} is not a valid directory name; use a different name")]
    Topic {
        /// The rejected topic name.
        topic: String,
    },
    /// The store is a replica. Only its master accepts messages.
    #[error("this broker is a slave; send to its master")]
    IsCopy,
    /// The store is shutting down, or has failed permanently after an fsync or write error.
    #[error("{0}")]
    Poisoned(Closed),
    /// Flow control is temporarily rejecting appends.
    #[error("[{cause}] {why}; retry after {} ms", cause.retry_after_ms())]
    Busy {
        /// The exhausted resource.
        cause: Busy,
        /// A description of the cause, with measurements and, where there is one, a remedy.
        why: String,
    },
}

/// An error from appending data replicated from another broker.
#[derive(Debug, thiserror::Error)]
pub enum ReplicateError {
    /// The data does not continue this log. Whole records before the mismatch may have been
    /// appended.
    #[error("the replicated data does not continue this log at offset {at}: {cause}")]
    Misfit {
        /// The CommitLog offset of the mismatch.
        at: PhysicalOffset,
        /// A description of the mismatch.
        cause: String,
    },
    /// The store rejects appends, temporarily or permanently.
    #[error(transparent)]
    Append(#[from] AppendError),
    /// An I/O operation failed.
    #[error("failed to replicate the log: {0}; check the disk")]
    Disk(#[from] io::Error),
}

/// An error from reading stored data.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The record was valid once and is now corrupt.
    #[error(
        "the record at CommitLog offset {offset} is corrupt ({cause}); restore the segment from a \
         backup or replica, or resend the message"
    )]
    Damaged {
        /// The CommitLog offset of the record.
        offset: PhysicalOffset,
        /// A description of the corruption.
        cause: String,
    },
    /// An I/O operation failed.
    #[error("failed to read offset {offset}: {source}; check the disk")]
    Disk {
        /// The CommitLog offset of the failed read.
        offset: PhysicalOffset,
        /// The underlying I/O error.
        source: io::Error,
    },
}

/// An error from shutting the store down. The next startup runs crash recovery.
#[derive(Debug, thiserror::Error)]
pub enum ShutdownError {
    /// The store had already failed, or failed during the final flush.
    #[error("the store had failed: {0}; check the disk. The next startup will run recovery")]
    Poisoned(Closed),
    /// An I/O operation failed in the last steps of the shutdown.
    #[error("{what}: {source}; the next startup will run recovery")]
    Disk {
        /// The failed operation, including the path.
        what: String,
        /// The underlying I/O error.
        source: io::Error,
    },
}

/// Converts a `NotFound` error to `None`, for operations on files that may not exist.
pub(crate) fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
