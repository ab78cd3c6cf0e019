//! Recognises the files in `config/` that another writer has produced.
//!
//! An export has a generation in its `hotfire` key. An older version writes the key without one, and
//! RocketMQ and operators remove the key. Any other change may be corruption, and is no evidence.

use std::collections::BTreeMap;

use runtime::Disk;
use serde::de::IgnoredAny;
use state::{Groups, Offsets, State, Topics};
use store::state_files;

use super::files::{GROUPS_FILE, MANIFEST_FILE, Manifest, OFFSETS_FILE, TOPICS_FILE};
use crate::base::{BrokerConfig, StartError, table_file};
use crate::log::lineage::Lineage;
use crate::log::mark::{self, Hashes, Mark};
use crate::snapshot::SnapshotError;
use crate::snapshot::manifest::{GenerationId, find_altered};

const NAMES_LOGGED_MAX: usize = 20;

/// A table without the `hotfire` key.
pub(super) enum Edited {
    Topics(Topics),
    Groups(Groups),
    Offsets(Offsets),
}

impl Edited {
    /// Returns the first names that `state` has and this table lacks.
    pub(super) fn removed_from(&self, state: &State) -> Vec<String> {
        let mut names = match self {
            Self::Topics(_) => state.topics.names().map(str::to_owned).collect(),
            Self::Groups(_) => state.groups.names(),
            Self::Offsets(_) => state.offsets.committed.keys().cloned().collect(),
        };
        names.retain(|name| match self {
            Self::Topics(topics) => topics.get(name).is_none(),
            Self::Groups(groups) => groups.get(name).is_none(),
            Self::Offsets(offsets) => !offsets.committed.contains_key(name),
        });
        names.sort();
        names.truncate(NAMES_LOGGED_MAX);
        names
    }
}

/// The writers of the files in `config/`.
#[derive(Default)]
pub(crate) struct Evidence {
    pub(crate) has_exports: bool,
    /// The files that an older version has written, with their positions.
    older: BTreeMap<&'static str, u64>,
    /// The generation from which `snapshot.json` was exported.
    pub(crate) exported: Option<GenerationId>,
    exported_base: Option<u64>,
    pub(super) edited: BTreeMap<&'static str, Edited>,
    /// The hashes of the other writers' files.
    hashes: Hashes,
    /// The digest in each export.
    digests: BTreeMap<&'static str, Hashes>,
    /// The cause for each invalid file.
    invalid: BTreeMap<&'static str, String>,
}

impl Evidence {
    /// Examines each file whose hash is not in `imported`. Changes no file.
    pub(crate) async fn find(
        disk: &Disk,
        config: &BrokerConfig,
        imported: &Hashes,
    ) -> Result<Self, StartError> {
        let mut evidence = Self::default();
        for name in [OFFSETS_FILE, TOPICS_FILE, GROUPS_FILE, MANIFEST_FILE] {
            let path = config.table_path(name);
            // A crash of another broker can leave only the backup. RocketMQ always writes the offsets.
            let reads_backup = [OFFSETS_FILE, MANIFEST_FILE].contains(&name)
                || evidence.hashes.contains_key(OFFSETS_FILE);
            let backup = reads_backup.then(|| table_file::backup(&path));
            for path in [path].into_iter().chain(backup) {
                let Some(text) = table_file::read(disk, &path).await? else { continue };
                match evidence.examine(name, &text, imported) {
                    Ok(()) => break,
                    Err(cause) => _ = evidence.invalid.entry(name).or_insert(cause),
                }
            }
        }
        Ok(evidence)
    }

    fn examine(
        &mut self,
        name: &'static str,
        text: &[u8],
        imported: &Hashes,
    ) -> Result<(), String> {
        let hash = state_files::hash(text);
        if imported.get(name) == Some(&hash) {
            return Ok(());
        }
        match mark::read::<IgnoredAny>(text)? {
            Some(Mark { generation: Some(number), snapshot_id: id, digest, .. }) => {
                if name == MANIFEST_FILE {
                    self.exported = Some(GenerationId { id, number });
                    self.exported_base =
                        mark::read::<Manifest>(text)?.and_then(|mark| mark.extra.base);
                }
                self.has_exports = true;
                self.digests.insert(name, digest);
                return Ok(());
            }
            Some(Mark { position, .. }) => _ = self.older.insert(name, position),
            None => _ = self.edited.insert(name, parse(name, text)?),
        }
        self.hashes.insert(name.to_owned(), hash);
        Ok(())
    }

    /// Returns true if an older version has completed a snapshot at or after `position`. An earlier
    /// snapshot is a restored copy.
    pub(crate) fn has_older_version(&self, position: u64) -> bool {
        self.older.get(MANIFEST_FILE).is_some_and(|written| *written >= position)
    }

    /// Returns the cause if the exports show that a valid generation is not this store's snapshot.
    pub(crate) fn conflict(
        &self,
        own: GenerationId,
        lineage: Lineage,
        log_start: u64,
    ) -> Option<SnapshotError> {
        let exported = self.exported.filter(|_| own.id != 0)?;
        if exported.id != own.id {
            return Some(SnapshotError::Foreign);
        }
        let is_continued = lineage.position >= log_start && lineage.base == self.exported_base;
        (exported.number > own.number && !is_continued).then_some(SnapshotError::Stale)
    }

    pub(crate) fn hashes(&self) -> Hashes {
        self.hashes.clone()
    }

    /// Logs the changed files that are not imported, and keeps the invalid ones as `NAME.damaged`.
    pub(crate) async fn report_ignored(&self, disk: &Disk, config: &BrokerConfig, state: &State) {
        const FIX: &str =
            "a manual edit takes effect only in valid JSON without the key \"hotfire\"";
        let outdated = self.older.keys().map(|name| (name, "state/ has a newer snapshot"));
        let invalid = self.invalid.iter().map(|(name, cause)| (name, cause.as_str()));
        for (name, cause) in Vec::from_iter(invalid.chain(outdated)) {
            tracing::error!(
                cause,
                "ignoring config/{name}, and keeping it as {name}.damaged; {FIX}"
            );
            // After a failure, the next export keeps the file as its backup.
            let _ = table_file::set_aside(disk, &config.table_path(name)).await;
        }
        for (name, digest) in &self.digests {
            if !self.invalid.contains_key(name) && !find_altered(state, digest).is_empty() {
                tracing::warn!("ignoring config/{name}, which is from another snapshot; {FIX}");
            }
        }
    }
}

fn parse(name: &str, text: &[u8]) -> Result<Edited, String> {
    let (key, table) = match name {
        TOPICS_FILE => ("topicConfigTable", Topics::from_json(text).map(Edited::Topics)),
        GROUPS_FILE => ("subscriptionGroupTable", Groups::from_json(text).map(Edited::Groups)),
        OFFSETS_FILE => ("offsetTable", Offsets::from_json(text).map(Edited::Offsets)),
        _ => return Err("it has no checksum".into()),
    };
    let table = table.map_err(|error| error.to_string())?;
    // Any other JSON object would parse as an empty table.
    let has_key = memchr::memmem::find(text, format!("\"{key}\"").as_bytes()).is_some();
    if has_key { Ok(table) } else { Err(format!("it has no key \"{key}\"")) }
}
