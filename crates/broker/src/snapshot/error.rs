//! The errors of reading and transferring snapshots.

use std::io;

use protocol::body::BodyError;
use state::parts::PartError;
use store::checked_file::CheckError;

use crate::base::StartError;

/// The reason why a snapshot cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{0} is missing")]
    Missing(String),
    #[error("{name} is corrupt: {cause}")]
    Corrupt { name: String, cause: CheckError },
    #[error("failed to decode the part {name}: {cause}")]
    Part { name: String, cause: PartError },
    #[error("the snapshot has version {0}; upgrade this broker to the version that wrote it")]
    Version(u32),
    #[error("retention has deleted the log after the previous generation")]
    Outdated,
    #[error("state/ and config/ are from different stores")]
    Foreign,
    #[error("state/ is an older copy than config/, and the log does not continue it")]
    Stale,
    #[error("its {} do not match its digest; restart the replica that sent it", .0.join(" and "))]
    Altered(Vec<String>),
    #[error("failed to create a snapshot: {0}")]
    Defect(&'static str),
    #[error("the replica that sent it is still applying its log")]
    SeveralPositions,
    #[error("its snapshot has a file named {0:?}")]
    FileName(String),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Table(#[from] BodyError),
    #[error(transparent)]
    Import(#[from] StartError),
}

/// The `ha` and `tier` crates only log the cause.
impl From<SnapshotError> for String {
    fn from(error: SnapshotError) -> Self {
        error.to_string()
    }
}
