//! Keeps `config/retention.json`, which distinguishes an edited `fileReservedTime` from the setting
//! of a new or restored replica. The file is part of neither a snapshot nor a backup.

use std::time::Duration;

use store::checked_file;

use crate::base::retention_inputs::FileHistory;
use crate::base::table_file;
use crate::log::replica::Replica;

const HISTORY_FILE: &str = "retention.json";
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Compares the configuration with that of the last startup. Writes no file.
pub(super) async fn load(replica: &Replica) {
    let path = replica.config().table_path(HISTORY_FILE);
    let loaded = table_file::load(&replica.disk, &path, checked_file::decode).await;
    let previous: Option<FileHistory> = loaded.unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to load {HISTORY_FILE}; fileReservedTime is treated as unedited");
        None
    });
    let end = replica.store.appended().reached();
    let reserved_ms = replica.config().store.retention.reserved_ms;
    let edited_at = match previous {
        Some(previous) if previous.reserved_ms == reserved_ms => previous.edited_at,
        Some(_) => Some(end),
        None => None,
    };
    let lacked_tier = match previous {
        Some(previous) => previous.predates_tier || !previous.has_tier,
        None => replica.state().tier.store_id.is_none(),
    };
    let has_tier = replica.tier.is_some();
    let predates_tier = has_tier && lacked_tier && end > 0;
    let mut inputs = replica.machine.retention_inputs.lock();
    inputs.file = FileHistory { reserved_ms, edited_at, has_tier, predates_tier };
    inputs.is_file_saved = previous == Some(inputs.file);
}

/// Saves the history of a replica that has started. Retries until the role ends.
pub(crate) async fn save(replica: Replica) {
    let inputs = &replica.machine.retention_inputs;
    if inputs.lock().is_file_saved {
        return;
    }
    let path = replica.config().table_path(HISTORY_FILE);
    let text = checked_file::encode(&inputs.lock().file).expect("the fields are numbers and flags");
    while let Err(error) = table_file::replace(&replica.disk, &path, &text).await {
        tracing::warn!(%error, "failed to write {HISTORY_FILE}; retrying");
        if !replica.sleep(RETRY_INTERVAL).await {
            return;
        }
    }
    inputs.lock().is_file_saved = true;
}
