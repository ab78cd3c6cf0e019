//! Writes the state in the formats of RocketMQ and of the versions before store format 6.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use runtime::sync::yield_now;
use state::{Offsets, State};
use store::state_files::OMITTED_LEASES;

use super::files::{
    CHECKS_FILE, DELAYS_FILE, ExtraOffsets, Extras, GROUPS_FILE, LEASE_FILE_PREFIX, MANIFEST_FILE,
    MARKED_FILES, MODES_FILE, Manifest, OFFSETS_FILE, TIER_FILE, TOPICS_FILE, hashes_of,
};
use crate::base::table_file;
use crate::log::lineage::Lineage;
use crate::log::machine::Snapshot;
use crate::log::mark::{self, Mark};
use crate::log::replica::Replica;
use crate::snapshot::generations::named;
use crate::snapshot::manifest::GenerationId;
use crate::snapshot::received::Files;

/// The maximum number of leases that a running broker exports.
const LEASES_MAX: usize = 1_000;
/// The files in the order of their writes. The last file describes the others.
const FILES: [&str; 8] = [
    TOPICS_FILE,
    GROUPS_FILE,
    OFFSETS_FILE,
    TIER_FILE,
    MODES_FILE,
    DELAYS_FILE,
    CHECKS_FILE,
    MANIFEST_FILE,
];

/// The exports that this process has written.
#[derive(Default)]
pub(crate) struct Exports {
    /// The snapshot that all files contain.
    last: Option<Snapshot>,
    /// The position in the mark of each of [`MARKED_FILES`].
    positions: BTreeMap<String, u64>,
    omits_leases: bool,
}

impl Exports {
    /// Writes the files that differ from `snapshot`. They are complete only during a shutdown.
    pub(crate) async fn update(
        &mut self,
        replica: &Replica,
        snapshot: &Snapshot,
        generation: GenerationId,
    ) -> io::Result<()> {
        let last = self.last.take().filter(|_| snapshot.lineage.is_saved);
        let omits_leases =
            !replica.stopping.is_stopped() && snapshot.state.offsets.lease_count() > LEASES_MAX;
        let mut has_written = false;
        let has_same_leases =
            std::mem::replace(&mut self.omits_leases, omits_leases) == omits_leases;
        for name in FILES {
            let is_current = last.as_ref().is_some_and(|last| is_same(name, snapshot, last))
                && (name != OFFSETS_FILE || has_same_leases)
                && (name != MANIFEST_FILE || !has_written);
            if !is_current && let Some(text) = self.encode(name, snapshot, Some(generation)) {
                let path = replica.config().table_path(name);
                table_file::replace(&replica.disk, &path, &text).await.map_err(named(name))?;
                has_written = true;
            }
        }
        self.last = Some(snapshot.clone());
        Ok(())
    }

    /// Replaces the files of another writer, including the backups, which could be imported again.
    pub(crate) async fn replace_imported(
        &mut self,
        replica: &Replica,
        snapshot: &Snapshot,
        generation: GenerationId,
    ) -> io::Result<()> {
        for _ in 0..2 {
            self.last = None;
            self.update(replica, snapshot, generation).await?;
        }
        let directory = replica.config().table_dir();
        for file in replica.disk.list(&directory).await? {
            if file.name.starts_with(LEASE_FILE_PREFIX) {
                replica.disk.remove_file(&format!("{directory}/{}", file.name)).await?;
            }
        }
        Ok(())
    }

    /// Encodes a file, unless the state needs no such file.
    fn encode(
        &mut self,
        name: &str,
        snapshot: &Snapshot,
        generation: Option<GenerationId>,
    ) -> Option<Bytes> {
        let state = &*snapshot.state;
        let position = snapshot.lineage.position;
        if MARKED_FILES.contains(&name) {
            self.positions.insert(name.to_owned(), position);
        }
        let mark = Mark {
            position,
            generation: generation.map(|source| source.number),
            snapshot_id: generation.map_or(0, |source| source.id),
            digest: hashes_of(state, name),
            extra: (),
        };
        Some(match name {
            TOPICS_FILE => {
                mark::add_with(&state.topics.to_wrapper().encode(), &mark, state.topics.deletions())
            }
            GROUPS_FILE => mark::add_with(&state.groups.to_wrapper().encode(), &mark, &()),
            OFFSETS_FILE => {
                mark::add_with(&state.offsets.to_json(), &mark, &self.extra_offsets(snapshot))
            }
            TIER_FILE if state.tier.version == 0 => return None,
            TIER_FILE => mark::add_with(b"{}", &mark, &state.tier),
            MODES_FILE => state.request_modes.encode(),
            DELAYS_FILE => state.delays.to_json(),
            CHECKS_FILE => serde_json::to_vec(&state.checks).expect("the keys are integers").into(),
            _ => mark::add_with(b"{}", &mark, &self.manifest(snapshot)),
        })
    }

    fn extra_offsets(&self, snapshot: &Snapshot) -> ExtraOffsets {
        let Offsets { pending_resets, pops, fences, .. } = snapshot.state.offsets.clone();
        ExtraOffsets {
            pending_resets,
            fences: Some(fences),
            local: snapshot.local_commits.clone(),
            pops: (!pops.is_empty()).then(|| (!self.omits_leases).then_some(pops)),
            lease_file: self.omits_leases.then(|| OMITTED_LEASES.to_owned()),
        }
    }

    fn manifest(&self, snapshot: &Snapshot) -> Manifest {
        let Lineage { base, gap, is_mirror, .. } = snapshot.lineage;
        let state = State::clone(&snapshot.state);
        let extras = Extras {
            overrides: state.overrides,
            locks: state.locks,
            log_start: state.log_start,
            quotas: state.quotas,
            lost_tails: state.lost_tails,
            retention: state.retention,
            filters: state.filters,
            skips: state.skips,
            deferrals: state.deferrals,
            dead_letters: state.dead_letters,
            record_version: Some(state.record_version).filter(|version| *version > 0),
            tier_version: Some(state.tier.version).filter(|version| *version > 0),
            request_modes: Some(state.request_modes),
            checks: Some(state.checks),
            delays: Some(String::from_utf8_lossy(&state.delays.to_json()).into_owned()),
        };
        Manifest {
            base,
            has_gap: gap.is_some(),
            gap,
            is_mirror,
            files: self.positions.clone(),
            extras,
        }
    }
}

/// Returns true if the file `name` is the same for both snapshots.
fn is_same(name: &str, snapshot: &Snapshot, last: &Snapshot) -> bool {
    let new = &snapshot.state;
    let old = &last.state;
    match name {
        TOPICS_FILE => {
            new.topics.is_same(&old.topics) && new.topics.deletions().ptr_eq(old.topics.deletions())
        }
        GROUPS_FILE => new.groups.is_same(&old.groups),
        OFFSETS_FILE => {
            new.offsets.is_same(&old.offsets) && snapshot.local_commits.ptr_eq(&last.local_commits)
        }
        TIER_FILE => new.tier.is_same(&old.tier),
        MODES_FILE => new.request_modes == old.request_modes,
        DELAYS_FILE => new.delays == old.delays,
        CHECKS_FILE => new.checks == old.checks,
        _ => snapshot.has_tables_of(last) && snapshot.lineage == last.lineage,
    }
}

/// Encodes all files as an older version would, for a transfer or a backup.
pub(crate) async fn encode_files(snapshot: &Snapshot) -> Files {
    let mut exports = Exports::default();
    let mut files = Files::new();
    for name in FILES {
        if let Some(text) = exports.encode(name, snapshot, None) {
            files.insert(name.to_owned(), String::from_utf8_lossy(&text).into_owned());
        }
        yield_now().await;
    }
    files
}
