//! Loads and persists the committed offsets in `consumerOffset.json`.

use std::io;

use runtime::Disk;

use crate::config::BrokerConfig;
use crate::config_file;
use crate::error::StartError;
use crate::offsets::Offsets;
use crate::state::State;
use crate::{transactions, undecided};

const OFFSETS_FILE: &str = "consumerOffset.json";

/// Loads the committed offsets, which are empty if the file is missing. A corrupt file is an error,
/// because silently losing the offsets would make every group repeat or skip messages.
pub(crate) async fn read(disk: &Disk, config: &BrokerConfig) -> Result<Offsets, StartError> {
    let path = config.table_path(OFFSETS_FILE);
    Ok(config_file::load(disk, &path, Offsets::from_json).await?.unwrap_or_default())
}

/// Returns the path of the file.
pub(crate) fn path(config: &BrokerConfig) -> String {
    config.table_path(OFFSETS_FILE)
}

/// Replaces the file with the current offsets. The file is durable when this returns.
pub(crate) async fn write(state: &State) -> io::Result<()> {
    state.transactions.note_progress(state.store.flushed().reached(), &mut state.offsets());
    transactions::write_checks(state).await?;
    let json = {
        let mut offsets = state.offsets();
        if state.store.is_truncation_pending() {
            // The truncation may remove commits and rollbacks that the progress has already passed.
            undecided::rewind_progress(&mut offsets);
        }
        offsets.to_json()
    };
    if state.is_slave() {
        // The transaction progress from the master covers records that are durable only on the master.
        // If a power loss removed them here, a promotion would skip pending half messages forever.
        state.store.flush().await.map_err(io::Error::other)?;
    }
    config_file::replace(&state.disk, &path(&state.config), &json).await
}
