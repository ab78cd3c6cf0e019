//! Reads and writes `identity.json`, which records the log that a store contains.
//!
//! The file only adds to the evidence of the epochs. A store without the file must share an epoch
//! with its peers, so the loss of the file never admits a foreign store.

use election::epochs::Epochs;
use election::identity::StoreIdentity;
use runtime::Disk;
use store::checked_file;

use crate::handles::Handles;

const NAME: &str = "identity.json";

/// Returns the path of the file `name` in the directory of `path`.
pub(crate) fn beside(path: &str, name: &str) -> String {
    let directory_len = path.rfind('/').map_or(0, |at| at + 1);
    format!("{}{name}", &path[..directory_len])
}

/// Returns the identity of the store whose root contains `sibling`, unless it is missing or corrupt.
pub async fn load_identity(disk: &Disk, sibling: &str) -> Option<StoreIdentity> {
    let path = beside(sibling, NAME);
    match checked_file::read(disk, &path).await {
        Ok(file) => file.or_rebuild(&path, "the store's epochs identify its log"),
        Err(error) => {
            tracing::error!(path, %error, "failed to read the store's identity; using its epochs");
            None
        }
    }
}

/// Saves the identity. A failure is only logged, because a full disk must not prevent a startup.
pub(crate) async fn save(disk: &Disk, sibling: &str, identity: &StoreIdentity) {
    let path = beside(sibling, NAME);
    match checked_file::write(disk, &path, identity).await {
        Ok(()) => tracing::info!("this store contains {identity}"),
        Err(error) => {
            tracing::warn!(path, %error, "failed to save the store's identity; retrying at the next startup");
        }
    }
}

/// Creates the id of a log. The replicas of an existing log derive the same id from the random
/// writer id of its oldest epoch.
pub(crate) fn new_log_id(handles: &Handles, epochs: &Epochs) -> String {
    let random = || handles.rng.stream("ha/log").next_u64();
    format!("{:016x}", epochs.iter().next().map_or_else(random, |epoch| epoch.writer))
}
