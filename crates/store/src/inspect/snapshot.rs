//! Verifies the checksums of the snapshot in `state/`.

use std::collections::BTreeMap;
use std::io;

use runtime::Disk;
use serde::Deserialize;

use super::finding::{Kind, Severity};
use crate::checked_file::Checked;
use crate::layout::{Layout, join};
use crate::state_files::{self, DIRECTORY, IMPORT_MARKER, MANIFEST, PREVIOUS_MANIFEST};

#[derive(Deserialize)]
struct Manifest {
    parts: BTreeMap<String, String>,
}

/// Passes each finding to `report`, with its path and its cause.
pub(super) async fn check(
    disk: &Disk,
    layout: &Layout,
    mut report: impl FnMut(Severity, Kind, String, String),
) {
    let directory = join(layout.root(), DIRECTORY);
    let mut defects = BTreeMap::new();
    let mut is_usable = false;
    for name in [MANIFEST, PREVIOUS_MANIFEST] {
        is_usable |= is_complete(disk, &directory, name, &mut defects).await;
    }
    let had_snapshot = !defects.is_empty() || has_exports(disk, layout).await;
    if is_usable {
        for (path, cause) in defects {
            report(Severity::Warning, Kind::SnapshotFile, path, cause);
        }
    } else if had_snapshot && disk.read(&join(&directory, IMPORT_MARKER)).await.is_err() {
        let causes = Vec::from_iter(defects.iter().map(|(path, cause)| format!("{path}: {cause}")));
        let cause = if causes.is_empty() { "it has no manifest".into() } else { causes.join("; ") };
        report(Severity::Error, Kind::SnapshotLost, directory, cause);
    }
}

/// Returns true if a manifest and one file of each of its parts are valid.
async fn is_complete(
    disk: &Disk,
    directory: &str,
    name: &str,
    defects: &mut BTreeMap<String, String>,
) -> bool {
    let path = join(directory, name);
    let manifest = state_files::read_manifest(disk, &path).await;
    let Some(Manifest { parts }) = valid(manifest, &path, defects) else { return false };
    let mut is_complete = true;
    for (part, hash) in parts {
        let paths = state_files::file_names(&part, &hash).map(|name| join(directory, &name));
        let mut has_file = false;
        for path in &paths {
            let contents = state_files::read_part(disk, path, &hash).await;
            has_file |= valid(contents, path, defects).is_some();
        }
        if !has_file {
            defects.entry(paths[0].clone()).or_insert_with(|| "it is missing".into());
            is_complete = false;
        }
    }
    is_complete
}

fn valid<T>(
    read: io::Result<Checked<T>>,
    path: &str,
    defects: &mut BTreeMap<String, String>,
) -> Option<T> {
    let cause = match read {
        Ok(Checked::Valid(contents)) => return Some(contents),
        Ok(Checked::Missing) => return None,
        Ok(Checked::Corrupt(cause)) => cause.to_string(),
        Err(error) => error.to_string(),
    };
    defects.insert(path.to_owned(), cause);
    None
}

/// Returns true if `config/` was exported from a snapshot in `state/`.
async fn has_exports(disk: &Disk, layout: &Layout) -> bool {
    for file in disk.list(&layout.config()).await.unwrap_or_default() {
        let text = disk.read(&join(&layout.config(), &file.name)).await.unwrap_or_default();
        if memchr::memmem::find(&text, br#""snapshotId":"#).is_some() {
            return true;
        }
    }
    false
}
