//! Writes the replicated state to the files in `config/`, so that startup replays only the end of
//! the log.
//!
//! A table's file is written when the table has changed, and once more afterwards, so that its
//! `.bak` is current too. [`MANIFEST_FILE`] is written last. It records up to which offset the
//! unchanged files are still valid.
//!
//! *Invariant:* the log is durable up to a snapshot's position, unless the snapshot came from the
//! leader. Retention never deletes a segment after that position.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use runtime::probe::Occasion;
use serde::Serialize;
use state::{Offsets, Positions, State, UNKNOWN};

use crate::base::table_file;
use crate::log::applier::{Applier, ApplyError, BUGGIFIED_DELAY, Cursor};
use crate::log::checks::check_pop_states;
use crate::log::compat_files::DELAYS_FILE;
use crate::log::files::{
    CHECKS_FILE, ExtraOffsets, Extras, MANIFEST_FILE, MARKED_FILES, MODES_FILE, Manifest,
    OFFSETS_FILE, hashes_of,
};
use crate::log::lease_file::LeaseFiles;
use crate::log::lineage::{Gap, Lineage};
use crate::log::machine::{Machine, Snapshot};
use crate::log::replica::{Replica, deref_to_replica};
use crate::log::tier_file::{self, SavedTier, TIER_FILE};
use crate::log::{digest, mark};

/// The state of one file on disk.
#[derive(Clone, Default)]
pub(super) struct Written {
    /// The version of the table.
    pub(super) version: u64,
    /// The position in the file's mark.
    pub(super) position: u64,
    /// 0 if the file is outdated, 1 if only its `.bak` is, and otherwise 2.
    pub(super) copies: u8,
}

/// The state of the snapshot on disk. The lock on it serializes writes.
#[derive(Default)]
pub(crate) struct Saved {
    pub(super) marked: [Written; 3],
    pub(super) leases: LeaseFiles,
    pub(super) tier: SavedTier,
    /// The contents of the other files, by name.
    pub(super) texts: BTreeMap<&'static str, Bytes>,
    /// The log offset that the snapshot on disk includes.
    pub(crate) position: u64,
    /// The position and the contents of the manifest, if it exists.
    pub(super) manifest: Option<(u64, Manifest)>,
    /// True if the manifest has a base or is missing, although a table's file has no mark.
    pub(super) has_stale_base: bool,
}

impl Snapshot {
    /// Returns the versions of the tables in [`MARKED_FILES`].
    pub(super) fn marked_versions(&self) -> [u64; 3] {
        [self.versions.topics, self.versions.groups, self.versions.offsets]
    }

    /// Encodes the table in `MARKED_FILES[index]`.
    pub(super) fn encode_table(
        &self,
        index: usize,
        position: u64,
        lease_file: Option<String>,
    ) -> Bytes {
        let State { topics, groups, offsets, .. } = &*self.state;
        let at = (position, hashes_of(&self.state, MARKED_FILES[index]));
        match index {
            0 => with_mark(topics.to_wrapper().encode(), at, topics.deletions()),
            1 => with_mark(groups.to_wrapper().encode(), at, &()),
            _ => {
                let Offsets { pending_resets, pops, fences, .. } = offsets.clone();
                let (local, pops) = (
                    self.local_commits.clone(),
                    (!pops.is_empty()).then(|| lease_file.is_none().then_some(pops)),
                );
                with_mark(
                    offsets.to_json(),
                    at,
                    &ExtraOffsets { pending_resets, fences: Some(fences), local, pops, lease_file },
                )
            }
        }
    }

    /// Encodes the files without a mark, to which the manifest's position applies.
    pub(super) fn encode_unmarked(&self) -> [(&'static str, Bytes); 3] {
        let checks = serde_json::to_vec(&self.state.checks).expect("the keys are integers");
        let (modes, delays) = (self.state.request_modes.encode(), self.state.delays.to_json());
        [(MODES_FILE, modes), (DELAYS_FILE, delays), (CHECKS_FILE, checks.into())]
    }

    /// Encodes the result of [`Snapshot::manifest`].
    pub(super) fn encode_manifest(&self, position: u64, manifest: &Manifest) -> Bytes {
        mark::add_with_digest(b"{}", position, manifest, &hashes_of(&self.state, MANIFEST_FILE))
    }

    /// Returns the contents of [`MANIFEST_FILE`].
    pub(super) fn manifest(&self, files: [u64; 3]) -> Manifest {
        let Lineage { base, gap, is_mirror, .. } = self.lineage;
        let files = MARKED_FILES.map(str::to_owned).into_iter().zip(files).collect();
        let State { quotas, overrides, locks, log_start, request_modes, checks, .. } =
            State::clone(&self.state);
        let (request_modes, checks) = (Some(request_modes), Some(checks));
        let record_version = Some(self.state.record_version).filter(|version| *version > 0);
        let tier_version = Some(self.state.tier.version).filter(|it| *it > 0);
        let extras = Extras {
            retention: self.state.retention.clone(),
            quotas,
            tier_version,
            lost_tails: self.state.lost_tails.clone(),
            overrides,
            locks,
            log_start,
            record_version,
            request_modes,
            checks,
        };
        Manifest { base, has_gap: gap.is_some(), gap, is_mirror, files, extras }
    }
}

fn with_mark(
    table: Bytes,
    (position, digest): (u64, mark::Hashes),
    extra: &impl Serialize,
) -> Bytes {
    if position == UNKNOWN {
        table
    } else {
        mark::add_with_digest(&table, position, extra, &digest)
    }
}

/// Returns the log offset that each part of the state includes.
pub(super) fn positions(machine: &Machine, cursor: &Cursor) -> Positions {
    machine.lineage.lock().positions.map(|position| position.max(cursor.position()))
}

/// Writes and transfers snapshots in one role.
pub(crate) struct Snapshots {
    pub(crate) applier: Applier,
    pub(crate) saved: Arc<tokio::sync::Mutex<Saved>>,
}

deref_to_replica!(Snapshots.applier);

impl Snapshots {
    /// Flushes the log if a record has been applied since the last snapshot. Cancel safe.
    pub(crate) async fn flush_changes(&self) {
        let last_change = self.applier.cursor.lock().await.last_change();
        if self.store.flushed().reached() < last_change {
            // The following save reports a failure.
            let _ = self.store.flush().await;
        }
    }

    /// Writes the files that are outdated. They are durable on return.
    ///
    /// # Errors
    /// Returns an error that names the file. The previous snapshot remains valid.
    pub(crate) async fn save(&self) -> io::Result<()> {
        let mut saved = self.saved.lock().await;
        self.save_locked(&mut saved).await
    }

    /// Like [`Snapshots::save`], for a caller that holds the lock.
    pub(super) async fn save_locked(&self, saved: &mut Saved) -> io::Result<()> {
        let machine = &self.machine;
        if machine.lineage.lock().is_saved {
            if self.stopping.is_stopped() && saved.leases.is_in_use {
                // Move the leases back into the offset file and its backup, for older versions.
                saved.marked[2].copies = 0;
                self.write_outdated(saved).await?;
            }
            return self.write_outdated(saved).await;
        }
        if saved.has_stale_base {
            // Once the adopted files have marks, a crash must leave them neither under the old base nor
            // without a manifest, which would look like a loss.
            let gap = machine.lineage.lock().gap;
            self.write_interim_manifest(saved, (UNKNOWN, Manifest::default()), gap).await?;
            saved.has_stale_base = false;
        }
        // The backups belong to another base, so they must be replaced as well.
        saved.marked = Default::default();
        for _ in 0..2 {
            saved.texts.remove(MANIFEST_FILE);
            self.write_outdated(saved).await?;
        }
        runtime::sim_assert!(!saved.has_stale_base, "a new base was saved under the old manifest");
        machine.lineage.lock().is_saved = true;
        Ok(())
    }

    /// Writes a manifest that applies until the tables have been written.
    async fn write_interim_manifest(
        &self,
        saved: &mut Saved,
        (position, manifest): (u64, Manifest),
        gap: Option<Gap>,
    ) -> io::Result<()> {
        let manifest = Manifest { has_gap: gap.is_some(), gap, ..manifest };
        saved.texts.remove(MANIFEST_FILE);
        self.write(MANIFEST_FILE, &mark::add(b"{}", position, &manifest)).await?;
        saved.manifest = Some((position, manifest));
        Ok(())
    }

    async fn write_outdated(&self, saved: &mut Saved) -> io::Result<()> {
        let Replica { store, machine, .. } = &self.applier.replica;
        let mut cursor = self.applier.cursor.lock().await;
        self.applier.catch_up(&mut cursor).await.map_err(|error| match error {
            ApplyError::Disk(error) => error,
            unknown => io::Error::other(unknown),
        })?;
        let positions = positions(machine, &cursor);
        if positions.offsets == UNKNOWN && store.is_truncation_pending() {
            // The truncation may remove commits and rollbacks that the progress has already passed.
            machine.replace(|it| it.offsets = it.offsets.clone().with_transactions_rewound());
        }
        let snapshot = machine.snapshot();
        let (mut marked, mut tables) = (saved.marked.clone(), Vec::new());
        for (index, version) in snapshot.marked_versions().into_iter().enumerate() {
            let file = &mut marked[index];
            if file.version != version || file.copies == 0 {
                *file = Written { version, position: positions.all()[index], copies: 0 };
            }
            if file.copies < 2 {
                file.copies += 1;
                tables.push(index);
            }
        }
        // If no record has been applied, the position can advance without forcing an fsync.
        let is_idle =
            cursor.last_change() <= saved.position && positions == Positions::at(cursor.position());
        let flushed = store.flushed().reached().max(saved.position);
        let position =
            if is_idle && tables.is_empty() { positions.rest.min(flushed) } else { positions.rest };
        runtime::sim_check!(self.check_position(saved, &cursor, position));
        drop(cursor);
        let manifest = snapshot.manifest(marked.clone().map(|it| it.position));
        if let Some(previous) = saved.manifest.clone().filter(|(_, it)| it.gap < manifest.gap) {
            // After a crash, the new tables would hide the gap.
            self.write_interim_manifest(saved, previous, manifest.gap).await?;
        }
        let mut texts = Vec::from(snapshot.encode_unmarked());
        texts.push((MANIFEST_FILE, snapshot.encode_manifest(position, &manifest)));
        texts.retain(|(name, text)| saved.texts.get(name) != Some(text));
        let has_new_tier = saved.tier.is_outdated(&snapshot.state.tier);
        if tables.is_empty() && texts.is_empty() && !has_new_tier {
            return Ok(());
        }
        let included = if position < positions.rest { Positions::at(position) } else { positions };
        let state = &snapshot.state;
        runtime::sim_check!(digest::report_marked(
            state,
            &self.config(),
            included,
            Occasion::Saved
        ));
        if store.flushed().reached() < included.max().min(store.appended().reached()) {
            store.flush().await.map_err(io::Error::other)?;
        }
        runtime::sim_assert!(
            store.flushed().reached() >= position.min(store.visible().reached())
                || position <= machine.lineage.lock().positions.max(),
            "a snapshot at {position} includes records that are not durable"
        );
        for index in tables {
            let (name, position) = (MARKED_FILES[index], marked[index].position);
            let lease_file = match name == OFFSETS_FILE && position != UNKNOWN {
                true => saved.leases.save(self, &state.offsets).await?,
                false => None,
            };
            self.write(name, &snapshot.encode_table(index, position, lease_file.clone())).await?;
            if name == OFFSETS_FILE
                && let Err(error) = saved.leases.prune(self, lease_file).await
            {
                tracing::warn!(%error, "failed to delete an obsolete lease file; retrying later");
            }
            saved.marked[index] = marked[index].clone();
            runtime::sometimes!("broker: a snapshot was partly written");
            if runtime::buggify!("broker: a snapshot is written slowly") {
                self.clock.sleep(BUGGIFIED_DELAY).await;
            }
        }
        if has_new_tier {
            self.write(TIER_FILE, &tier_file::encode(&state.tier, &hashes_of(state, TIER_FILE)))
                .await?;
            saved.tier.record_write(&state.tier);
        }
        for (name, text) in texts {
            self.write(name, &text).await?;
            saved.texts.insert(name, text);
        }
        saved.manifest = Some((position, manifest));
        saved.position = positions.min().min(position);
        runtime::sim_assert!(
            saved.marked.iter().all(|file| file.copies > 0),
            "a snapshot omits a table"
        );
        store.retain_from(saved.position);
        Ok(())
    }

    /// Checks the position of a new manifest, and that the log continues the `saved` snapshot.
    fn check_position(&self, saved: &Saved, cursor: &Cursor, position: u64) {
        let Replica { store, machine, .. } = &self.applier.replica;
        let Lineage { gap, is_saved, positions, .. } = *machine.lineage.lock();
        check_pop_states(&machine.state().offsets);
        runtime::sim_assert!(
            position >= cursor.last_change(),
            "a replay from {position} would repeat records"
        );
        runtime::sim_assert!(
            position <= cursor.position().max(positions.rest),
            "a replay from {position} would skip records"
        );
        runtime::sim_assert!(
            gap.is_some() || !is_saved || store.min_offset().0 <= saved.position,
            "retention deleted records after the snapshot at {}",
            saved.position
        );
    }

    async fn write(&self, name: &str, text: &[u8]) -> io::Result<()> {
        let path = self.config().table_path(name);
        let written = table_file::replace(&self.disk, &path, text).await;
        written.map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))
    }
}
