//! Startup and shutdown errors.

use std::io;

/// The broker failed to start. Everything that it had opened is closed again.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A setting has an invalid value.
    #[error("{setting} is {value:?}: {cause}")]
    Config {
        /// The setting's name in [`BrokerConfig`](crate::BrokerConfig).
        setting: &'static str,
        /// The invalid value.
        value: String,
        /// Why the value is invalid, and how to fix it.
        cause: String,
    },
    /// The persisted replication state cannot be read or written.
    #[error(transparent)]
    Replication(#[from] ha::ReplicaStateError),
    /// The store failed to open.
    #[error(transparent)]
    Store(#[from] store::OpenError),
    /// A metadata file or directory cannot be read or written.
    #[error("{path}: {source}{}", disk_advice(source))]
    Disk {
        /// The file or directory.
        path: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A metadata file is corrupt.
    #[error("{path} is corrupt: {cause}; repair it, or move it away to start without it")]
    Table {
        /// The file.
        path: String,
        /// The parse error.
        cause: String,
    },
    /// The broker cannot listen on an address.
    #[error("cannot listen on {address}: {source}; check whether another broker uses the address")]
    Listen {
        /// The configured address.
        address: String,
        /// The underlying I/O error.
        source: io::Error,
    },
}

/// Returns the advice for an I/O error. An error about a file's contents has its own advice.
fn disk_advice(error: &io::Error) -> &'static str {
    if error.kind() == io::ErrorKind::InvalidData {
        ""
    } else {
        "; check the disk and its permissions"
    }
}

impl StartError {
    /// Returns true if the startup failed because a disk has no free space.
    pub fn is_disk_full(&self) -> bool {
        std::iter::successors(std::error::Error::source(self), |it| it.source())
            .filter_map(|it| it.downcast_ref::<io::Error>())
            .any(|it| it.kind() == io::ErrorKind::StorageFull)
    }

    /// Returns a function that adds `path` to an I/O error.
    pub(crate) fn disk(path: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        |source| Self::Disk { path: path.into(), source }
    }
}

/// The reason why [`Broker::run`](crate::Broker::run) ended without a graceful shutdown.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The first startup or a restart failed.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The store failed, and the broker was shut down.
    #[error("the store failed: {reason}; check the disk and restart the broker")]
    Failed {
        /// The store's description of the failure.
        reason: String,
    },
    /// A requested shutdown was not clean.
    #[error(transparent)]
    Shutdown(#[from] ShutdownError),
}

/// The broker stopped, but the shutdown was not clean. The next startup runs recovery.
#[derive(Debug, thiserror::Error)]
pub enum ShutdownError {
    /// The store failed to close.
    #[error(transparent)]
    Store(#[from] store::ShutdownError),
    /// The final write of a metadata file failed.
    #[error("failed to write {path}: {source}; the next startup replays the log instead")]
    Table {
        /// The file.
        path: String,
        /// The underlying I/O error.
        source: io::Error,
    },
}
