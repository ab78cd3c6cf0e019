//! Provides snapshots to the backup and to offline commands.

use std::io::ErrorKind;

use bytes::Bytes;
use runtime::Disk;
use state::State;

use crate::base::{BrokerConfig, StartError};
use crate::log::files::Source;
use crate::log::snapshot::Snapshots;
use crate::log::tier_file::TIER_FILE;

impl Snapshots {
    /// Returns the snapshot for a head, or the cause if the state has a defect.
    pub(crate) async fn encode_for_backup(&self) -> Result<Bytes, String> {
        if self.ha.is_none() {
            // No other replica can supply the changes that a corrupt range has destroyed.
            self.accept_gap();
        }
        self.whole().await
    }
}

/// Returns the state in the snapshot of a stopped broker, unless that store has never had a tier.
pub(crate) async fn saved_state(
    disk: &Disk,
    config: &BrokerConfig,
) -> Result<Option<State>, StartError> {
    let files = match disk.list(&config.table_dir()).await {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        files => files.map_err(StartError::disk(config.table_dir()))?,
    };
    if !files.iter().any(|file| file.name.starts_with(TIER_FILE)) {
        return Ok(None);
    }
    Ok(Some(Source::Disk(disk, config).read_all().await?.state))
}
