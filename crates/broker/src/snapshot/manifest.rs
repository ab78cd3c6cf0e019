//! The description of one snapshot.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use state::State;
use store::state_files;

use super::SnapshotError;
use crate::log::lineage::{Gap, Lineage};
use crate::log::machine::Snapshot;
use crate::log::mark::Hashes;
use crate::log::system_topics::Names;

const VERSION: u32 = 1;

/// Identifies one generation of one store.
#[derive(Clone, Copy, Default)]
pub(crate) struct GenerationId {
    pub(super) id: u32,
    pub(super) number: u64,
}

/// The contents of `state/manifest`, and the last line of a stream.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Manifest {
    version: u32,
    /// A random number that the exports repeat, or 0 before the first startup.
    pub(super) id: u32,
    pub(super) generation: u64,
    /// The snapshot includes all records before this log offset.
    pub(super) position: u64,
    base: Option<u64>,
    gap: Option<Gap>,
    is_mirror: bool,
    /// The hash of each part's file.
    pub(super) parts: Hashes,
    /// The hashes that the tables had in memory.
    pub(super) digest: Hashes,
    /// The hashes of the files in `config/` that were imported, until exports have replaced them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) imported: Hashes,
    /// The names of the broker that saved the snapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) names: Option<Names>,
    /// All names whose unused system topics this broker has removed.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) retired_names: BTreeSet<Names>,
}

impl Manifest {
    /// Describes a snapshot, without any files.
    pub(super) fn of(snapshot: &Snapshot) -> Self {
        let Lineage { base, gap, is_mirror, position, is_saved: _ } = snapshot.lineage;
        let digest = digest_of(&snapshot.state);
        Self { version: VERSION, position, base, gap, is_mirror, digest, ..Self::default() }
    }

    pub(super) fn check_version(&self) -> Result<(), SnapshotError> {
        if self.version == VERSION { Ok(()) } else { Err(SnapshotError::Version(self.version)) }
    }

    pub(super) fn lineage(&self) -> Lineage {
        let Self { base, gap, is_mirror, position, .. } = *self;
        Lineage { base, gap, is_mirror, position, is_saved: false }
    }

    /// Returns true if a replay of the log leads from this snapshot to `later`.
    pub(super) fn leads_to(&self, later: &Self) -> bool {
        self.position <= later.position
            && Lineage { position: later.position, ..self.lineage() } == later.lineage()
    }

    /// Returns true if only the generation numbers differ.
    pub(super) fn has_contents_of(&self, other: &Self) -> bool {
        *self == Self { generation: self.generation, ..other.clone() }
    }

    /// Returns both file names of each part.
    pub(super) fn files(&self) -> impl Iterator<Item = String> {
        self.parts.iter().flat_map(|(part, hash)| state_files::file_names(part, hash))
    }
}

/// Returns the hashes of all tables.
pub(super) fn digest_of(state: &State) -> Hashes {
    let tables = state.digest(&Default::default()).into_iter();
    tables.map(|(table, hash)| (table, format!("{hash:x}"))).collect()
}

/// Returns the tables of `state` whose hashes differ from the `recorded` ones.
pub(super) fn find_altered(state: &State, recorded: &Hashes) -> Vec<String> {
    let mut tables = digest_of(state);
    // Another version may hash other tables.
    tables.retain(|table, hash| recorded.get(table).is_some_and(|expected| expected != hash));
    tables.into_keys().collect()
}
