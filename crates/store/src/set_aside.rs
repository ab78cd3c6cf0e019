//! The directories under `set-aside/`, which keep records that left the log for a doubtful reason.
//!
//! Each directory has the layout of a store, with the affected segments, the snapshot and a note.

use std::io;

use runtime::{Disk, EntryKind};
use serde::{Deserialize, Serialize};

use crate::error::if_exists;
use crate::layout::{Layout, join};
use crate::state_files;

/// The name of the note in each directory.
pub const SET_ASIDE_NOTE: &str = "set-aside.json";

/// The reason why records were set aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum SetAsideReason {
    /// The leader lacks a tail that may have been acknowledged.
    CommittedTail,
    /// The replica had to replicate the whole log again, without proof that its own had expired.
    Resynchronisation,
    /// Recovery ended the log at an invalid record that an incomplete write does not explain.
    CorruptTail,
    /// The leader released segments that had not expired, and this replica has space for them.
    EarlyRelease,
    /// A gap separates the segments from the log, which had already started after them.
    BeforeLogStart,
}

impl std::fmt::Display for SetAsideReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::CommittedTail => "the leader lacks messages that may have been acknowledged",
            Self::Resynchronisation => "the replica had to replicate the whole log again, and could not verify that these messages had expired",
            Self::CorruptTail => "recovery ended the log at a corrupt record",
            Self::EarlyRelease => "the leader released these messages before they expired, as it does on a full disk",
            Self::BeforeLogStart => "these segments reappeared before the start of the log, and do not connect to it",
        })
    }
}

/// The note that describes a set-aside directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SetAside {
    /// The reason.
    pub reason: SetAsideReason,
    /// The log offset of the first removed record. Earlier records only complete its segment.
    pub from: u64,
    /// The time of the removal, in ms since the Unix epoch.
    pub at_ms: u64,
    /// True if a full disk has forced the deletion of the records, so that only the note remains.
    #[serde(default)]
    pub is_deleted: bool,
}

impl SetAside {
    pub(crate) fn new(reason: SetAsideReason, from: u64, at_ms: u64) -> Self {
        Self { reason, from, at_ms, is_deleted: false }
    }

    /// Replaces the note in its existing directory.
    pub(crate) async fn save(&self, disk: &Disk, layout: &Layout) -> io::Result<()> {
        disk.replace(&join(&self.directory(layout), SET_ASIDE_NOTE), &serde_json::to_vec(self)?)
            .await
    }

    /// Returns the directory's path, which ends like `2026-03-01T101500.250Z-4096`.
    pub(crate) fn directory(&self, layout: &Layout) -> String {
        let time = text::utc(self.at_ms).replace(':', "");
        join(&layout.set_aside(), &format!("{time}-{}", self.from))
    }

    /// Creates the directory with the note and the snapshot, and returns the directory for the
    /// segments. The call can be repeated after a crash.
    pub(crate) async fn create(&self, disk: &Disk, layout: &Layout) -> io::Result<String> {
        let directory = self.directory(layout);
        let tables = join(&directory, "config");
        disk.create_dir(&tables).await?;
        self.save(disk, layout).await?;
        for file in disk.list(&layout.config()).await? {
            if file.kind == EntryKind::File && file.name.ends_with(".json") {
                let text = disk.read(&join(&layout.config(), &file.name)).await?;
                disk.replace(&join(&tables, &file.name), &text).await?;
            }
        }
        // A running broker deletes the files in `state/` while they would be copied.
        state_files::allow_import(disk, &join(&directory, state_files::DIRECTORY)).await?;
        let segments = join(&directory, "commitlog");
        disk.create_dir(&segments).await?;
        Ok(segments)
    }
}

/// Returns the set-aside directories with their notes, oldest first. The store does not manage a
/// directory without a valid note, or one that an operator has renamed.
pub(crate) async fn list(disk: &Disk, layout: &Layout) -> io::Result<Vec<(String, SetAside)>> {
    let mut found = Vec::new();
    for entry in disk.list(&layout.set_aside()).await? {
        if entry.kind != EntryKind::Directory {
            continue;
        }
        let directory = join(&layout.set_aside(), &entry.name);
        let text = if_exists(disk.read(&join(&directory, SET_ASIDE_NOTE)).await)?;
        let note = text.and_then(|text| serde_json::from_slice::<SetAside>(&text).ok());
        if let Some(note) = note.filter(|note| note.directory(layout) == directory) {
            found.push((directory, note));
        }
    }
    found.sort_by_key(|(_, note)| note.at_ms);
    Ok(found)
}
