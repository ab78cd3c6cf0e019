//! Binds a CommitLog with its own path to its store, because the two volumes can be mixed up.
//!
//! Both directories have a file with the same token. A missing file is created again, so a log or a
//! root that was moved or replaced still opens.

use std::io;

use runtime::{Clock, Disk};

use crate::error::{OpenError, if_exists};
use crate::layout::{LOG_VOLUME, Layout, join};

/// Fails without changing a file if the log directory belongs to another store.
pub(crate) async fn bind(disk: &Disk, clock: &Clock, layout: &Layout) -> Result<(), OpenError> {
    let directory = layout.commit_log();
    if directory == layout.default_commit_log() {
        return Ok(());
    }
    let failed = |error| OpenError::disk(&directory, error);
    let in_log = join(&directory, LOG_VOLUME);
    let in_root = join(layout.root(), LOG_VOLUME);
    let of_log = if_exists(disk.read(&in_log).await).map_err(failed)?;
    let of_root = if_exists(disk.read(&in_root).await).map_err(failed)?;
    let token = match (of_log, of_root) {
        (Some(log), Some(root)) if log == root => return Ok(()),
        (Some(_), Some(_)) => return Err(OpenError::ForeignLog { directory }),
        (Some(token), None) | (None, Some(token)) => token,
        (None, None) => {
            let lock = disk.identity(&layout.lock()).await.map_err(failed)?.unwrap_or_default();
            format!("{} {lock}\n", clock.now_ms()).into()
        }
    };
    for path in [in_log, in_root] {
        match disk.replace(&path, &token).await {
            // A full disk must not keep consumers from reading.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => break,
            written => written.map_err(|error| OpenError::disk(&path, error))?,
        }
    }
    Ok(())
}
