//! A snapshot from another replica or from the backup.

use std::collections::BTreeMap;
use std::io;

use runtime::Disk;
use state::State;

use super::SnapshotError;
use super::generations::Generations;
use crate::base::{BrokerConfig, table_file};
use crate::log::lineage::Lineage;
use crate::log::machine::Snapshot;
use crate::log::verify;

/// The contents of a snapshot's files, by name.
pub(crate) type Files = BTreeMap<String, String>;

/// A verified snapshot.
pub(crate) struct Received {
    pub(super) state: State,
    pub(super) lineage: Lineage,
    /// The files of an older version whose tables have different positions. Only an import, which
    /// needs the log, can use them.
    pub(super) unaligned: Option<Files>,
}

impl Received {
    pub(super) fn new(
        state: State,
        lineage: Lineage,
        altered: Vec<String>,
    ) -> Result<Self, SnapshotError> {
        if verify::has_mismatch(&altered) {
            return Err(SnapshotError::Altered(altered));
        }
        Ok(Self { state, lineage, unaligned: None })
    }

    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    /// Durably writes the snapshot to a store that is being restored.
    pub(crate) async fn write(self, disk: &Disk, config: &BrokerConfig) -> io::Result<()> {
        let Some(files) = self.unaligned else {
            let snapshot =
                Snapshot { state: self.state.into(), lineage: self.lineage, ..Snapshot::default() };
            return Generations::new(disk, config).save(&snapshot).await;
        };
        for (name, text) in files {
            table_file::replace(disk, &config.table_path(&name), text.as_bytes()).await?;
        }
        Ok(())
    }
}
