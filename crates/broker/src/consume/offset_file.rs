//! Loads and persists the committed offsets in `consumerOffset.json`.

use std::io;

use runtime::Disk;
use store::Store;

use crate::config::BrokerConfig;
use crate::config::dynamic::DynamicConfig;
use crate::consume::offsets::Offsets;
use crate::error::StartError;
use crate::metadata::table_file;
use crate::sync::Locked;
use crate::transactions;
use crate::transactions::state::{Transactions, rewind_progress};

const OFFSETS_FILE: &str = "consumerOffset.json";

/// The parts of the broker's state that are used for persisting the offsets.
pub(crate) struct OffsetFile<'a> {
    pub(crate) config: &'a DynamicConfig,
    pub(crate) disk: &'a Disk,
    pub(crate) store: &'a Store,
    pub(crate) offsets: &'a Locked<Offsets>,
    pub(crate) transactions: &'a Transactions,
}

/// Loads the committed offsets, which are empty if the file is missing. A corrupt file is an error,
/// because silently losing the offsets would make every group repeat or skip messages.
pub(crate) async fn read(disk: &Disk, config: &BrokerConfig) -> Result<Offsets, StartError> {
    let path = config.table_path(OFFSETS_FILE);
    Ok(table_file::load(disk, &path, Offsets::from_json).await?.unwrap_or_default())
}

/// Returns the path of the file.
pub(crate) fn path(config: &BrokerConfig) -> String {
    config.table_path(OFFSETS_FILE)
}

/// Replaces the file with the current offsets. The file is durable when this returns.
pub(crate) async fn write(file: &OffsetFile<'_>) -> io::Result<()> {
    file.transactions.note_progress(file.store.flushed().reached(), &mut file.offsets.lock());
    transactions::write_checks(file.config, file.disk, file.transactions).await?;
    let json = {
        let mut offsets = file.offsets.lock();
        if file.store.is_truncation_pending() {
            // The truncation may remove commits and rollbacks that the progress has already passed.
            rewind_progress(&mut offsets);
        }
        offsets.to_json()
    };
    if file.config.is_slave() {
        // The transaction progress from the master covers records that are durable only on the
        // master. If a power loss removed them here, a promotion would skip pending half messages
        // forever.
        file.store.flush().await.map_err(io::Error::other)?;
    }
    table_file::replace(file.disk, &path(file.config), &json).await
}
