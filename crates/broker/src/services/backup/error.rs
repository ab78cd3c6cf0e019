//! The errors of a restore.

use tier::TierError;

use crate::base::StartError;

/// The reason why [`restore`](crate::restore) failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// A setting is missing or invalid, or does not match the backup.
    #[error(transparent)]
    Config(#[from] StartError),
    /// A directory of the store contains files.
    #[error("the store is not empty: it contains {path}")]
    NotEmpty {
        /// The first file or directory that was found.
        path: String,
    },
    /// The bucket has no head for this broker name.
    #[error("{url} contains no backup; check tierUrl, brokerClusterName and brokerName")]
    NoBackup {
        /// The broker name's prefix.
        url: String,
    },
    /// The options do not select exactly one store.
    #[error("select one of the stores in {url} by its id")]
    StoreIdRequired {
        /// The broker name's prefix.
        url: String,
        /// A description of each store, which starts with its id.
        choices: Vec<String>,
    },
    /// The log has a gap before the snapshot's position.
    #[error("the chunk {url} is missing, but the snapshot needs the log up to offset {needed_to}")]
    Incomplete {
        /// The pattern of the missing chunk's URL.
        url: String,
        /// The snapshot's position.
        needed_to: u64,
    },
    /// A request failed, or an object is corrupt.
    #[error(transparent)]
    Bucket(#[from] TierError),
    /// The store could not be written.
    #[error("failed to write the store: {0}")]
    Store(String),
    /// The backup does not reach back to the requested time.
    #[error("the earliest time that store {store} can restore is {}", text::utc(*earliest_ms))]
    TooEarly {
        /// The selected store.
        store: tier::StoreId,
        /// The time of its oldest head, in ms since the Unix epoch.
        earliest_ms: u64,
    },
}
