//! Binds a CommitLog with its own path to its store, because the two volumes can be mixed up.
//!
//! Both directories have a file with the same token. A missing file is created again, so a log or a
//! root that was moved or replaced still opens.

use std::io;

use bytes::Bytes;
use message::record::{MAGIC_BLANK, MAGIC_V1, MAGIC_V2};
use runtime::{Clock, Disk};

use crate::checkpoint::Checkpoint;
use crate::error::{OpenError, if_exists};
use crate::layout::{LOG_VOLUME, Layout, join, segment_base};

/// Fails if the log directory belongs to another store, and changes no file. Returns the token that
/// [`bind`] must write once recovery has accepted the log.
pub(crate) async fn check(
    disk: &Disk,
    clock: &Clock,
    layout: &Layout,
) -> Result<Option<Bytes>, OpenError> {
    let directory = layout.commit_log();
    if directory == layout.default_commit_log() {
        return Ok(None);
    }
    let failed = |error| OpenError::disk(&directory, error);
    let [in_log, in_root] = paths(layout);
    let of_log = if_exists(disk.read(&in_log).await).map_err(failed)?;
    let of_root = if_exists(disk.read(&in_root).await).map_err(failed)?;
    let token = match (of_log, of_root) {
        (Some(log), Some(root)) if log == root => return Ok(None),
        (Some(_), Some(_)) => return Err(OpenError::ForeignLog { directory }),
        (Some(token), None) | (None, Some(token)) => token,
        (None, None) => {
            let lock = disk.identity(&layout.lock()).await.map_err(failed)?.unwrap_or_default();
            format!("{} {lock}\n", clock.now_ms()).into()
        }
    };
    if splits_a_record(disk, layout).await.map_err(failed)? {
        return Err(OpenError::ForeignLog { directory });
    }
    Ok(Some(token))
}

/// Returns true if the checkpoint ends inside a record, where recovery would truncate a foreign log.
async fn splits_a_record(disk: &Disk, layout: &Layout) -> io::Result<bool> {
    let page = if_exists(disk.read(&layout.checkpoint()).await)?;
    let Some(checkpoint) = page.and_then(|page| Checkpoint::decode(&page)) else {
        return Ok(false);
    };
    for entry in disk.list(&layout.commit_log()).await? {
        let position =
            segment_base(&entry.name).and_then(|base| checkpoint.committed_to.checked_sub(base));
        if let Some(position) = position.filter(|position| position + 8 <= entry.len) {
            let segment = disk.open_segment(&join(&layout.commit_log(), &entry.name)).await?;
            let found = segment.slice(position + 4, 4)?;
            // A power loss can leave zeros in any part of the next record's magic number.
            let fits = |magic: u32| {
                found
                    .iter()
                    .zip(magic.to_be_bytes())
                    .all(|(byte, wanted)| [0, wanted].contains(byte))
            };
            return Ok(![MAGIC_V1, MAGIC_V2, MAGIC_BLANK].into_iter().any(fits));
        }
    }
    Ok(false)
}

fn paths(layout: &Layout) -> [String; 2] {
    [join(&layout.commit_log(), LOG_VOLUME), join(layout.root(), LOG_VOLUME)]
}

/// Writes `token` to both directories.
pub(crate) async fn bind(disk: &Disk, layout: &Layout, token: Bytes) -> Result<(), OpenError> {
    for path in paths(layout) {
        match disk.replace(&path, &token).await {
            // A full disk must not keep consumers from reading.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => break,
            written => written.map_err(|error| OpenError::disk(&path, error))?,
        }
    }
    Ok(())
}
