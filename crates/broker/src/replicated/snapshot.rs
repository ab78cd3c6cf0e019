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

use bytes::Bytes;
use runtime::Disk;
use serde::{Deserialize, Serialize};

use crate::delay::compat_files::DELAYS_FILE;
use crate::metadata::table_file;
use crate::pop::request_modes;
use crate::replicated::applier::{Applier, ApplyError, Cursor};
use crate::replicated::machine::{Extras, Lineage, Machine, Positions, UNKNOWN};
use crate::replicated::mark;

pub(crate) const TOPICS_FILE: &str = "topics.json";
pub(crate) const GROUPS_FILE: &str = "subscriptionGroup.json";
pub(crate) const OFFSETS_FILE: &str = "consumerOffset.json";
pub(crate) const CHECKS_FILE: &str = "transactionChecks.json";
pub(crate) const MANIFEST_FILE: &str = "snapshot.json";

/// The files that have a mark, in the order of [`Positions::all`].
pub(super) const MARKED_FILES: [&str; 3] = [TOPICS_FILE, GROUPS_FILE, OFFSETS_FILE];

/// The extra state in the mark of [`MANIFEST_FILE`].
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Manifest {
    pub(super) base: Option<u64>,
    pub(super) has_gap: bool,
    /// The position in the mark of each file that is valid up to the manifest's position.
    pub(super) files: BTreeMap<String, u64>,
    pub(super) extras: Extras,
}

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
    /// The contents of the other files, by name.
    pub(super) texts: BTreeMap<&'static str, Bytes>,
    /// The position of the manifest.
    pub(super) position: u64,
    /// True if the manifest has a base although a table's file has no mark.
    pub(super) has_stale_base: bool,
}

impl Saved {
    /// Returns the log offset that the snapshot on disk includes.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }
}

/// Returns the versions of the tables in [`MARKED_FILES`].
pub(super) fn versions(machine: &Machine) -> [u64; 3] {
    let (topics, offsets) = (machine.topics.lock().changes(), machine.offsets.lock().changes());
    [topics, machine.groups_changed.reached(), offsets]
}

/// Encodes the table in `MARKED_FILES[index]`.
pub(super) fn encode_table(machine: &Machine, index: usize, position: u64) -> Bytes {
    let (topics, groups) = (|| machine.topics.lock().clone(), || machine.groups.lock().clone());
    let table = match index {
        0 => topics().to_wrapper().encode(),
        1 => groups().to_wrapper().encode(),
        _ => machine.offsets.lock().to_json(),
    };
    match index {
        _ if position == UNKNOWN => table,
        0 => mark::add(&table, position, topics().deletions()),
        1 => mark::add(&table, position, &()),
        _ => mark::add(&table, position, machine.offsets.lock().extra()),
    }
}

/// Encodes the files without a mark. Startup replays the log over them from the manifest's position.
pub(super) fn encode_unmarked(machine: &Machine) -> [(&'static str, Bytes); 3] {
    let checks = serde_json::to_vec(&*machine.checks.lock()).expect("the keys are integers");
    [
        (request_modes::FILE, machine.request_modes.lock().encode()),
        (DELAYS_FILE, machine.compat_files.delays().encode()),
        (CHECKS_FILE, checks.into()),
    ]
}

/// Encodes [`MANIFEST_FILE`].
pub(super) fn encode_manifest(machine: &Machine, files: [u64; 3], position: u64) -> Bytes {
    let Lineage { base, has_gap, .. } = *machine.lineage.lock();
    let files = MARKED_FILES.map(str::to_owned).into_iter().zip(files).collect();
    let extras = machine.extras.lock().clone();
    mark::add(b"{}", position, &Manifest { base, has_gap, files, extras })
}

/// Returns the log offset that each part of the state includes.
pub(super) fn positions(machine: &Machine, cursor: &Cursor) -> Positions {
    machine.lineage.lock().positions.map(|position| position.max(cursor.position()))
}

/// The parts of the broker's state that are used for writing snapshots.
pub(crate) struct Snapshots<'a> {
    pub(crate) applier: Applier<'a>,
    pub(crate) disk: &'a Disk,
    pub(crate) saved: &'a tokio::sync::Mutex<Saved>,
}

impl Snapshots<'_> {
    /// Flushes the log if a record has been applied since the last snapshot. Cancel safe.
    pub(crate) async fn flush_changes(&self) {
        let last_change = self.applier.cursor.lock().await.last_change();
        if self.applier.store.flushed().reached() < last_change {
            // The following save reports a failure.
            let _ = self.applier.store.flush().await;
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
        let machine = self.applier.machine;
        if machine.lineage.lock().is_saved {
            return self.write_outdated(saved).await;
        }
        if std::mem::take(&mut saved.has_stale_base) {
            // Once the adopted files have marks, a crash must not leave them under the old base.
            let manifest = mark::add(b"{}", UNKNOWN, &Manifest::default());
            let written = self.write(MANIFEST_FILE, &manifest).await;
            written.inspect_err(|_| saved.has_stale_base = true)?;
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

    async fn write_outdated(&self, saved: &mut Saved) -> io::Result<()> {
        let Applier { store, machine, .. } = &self.applier;
        let mut cursor = self.applier.cursor.lock().await;
        self.applier.catch_up(&mut cursor).await.map_err(|error| match error {
            ApplyError::Disk(error) => error,
            unknown => io::Error::other(unknown),
        })?;
        let positions = positions(machine, &cursor);
        if positions.offsets == UNKNOWN && store.is_truncation_pending() {
            // The truncation may remove commits and rollbacks that the progress has already passed.
            machine.offsets.lock().rewind_transactions();
        }
        let (mut marked, mut tables) = (saved.marked.clone(), Vec::new());
        for (index, version) in versions(machine).into_iter().enumerate() {
            let file = &mut marked[index];
            if file.version != version || file.copies == 0 {
                *file = Written { version, position: positions.all()[index], copies: 0 };
            }
            if file.copies < 2 {
                file.copies += 1;
                tables.push((index, encode_table(machine, index, file.position)));
            }
        }
        // If no record has been applied, the position can advance without forcing an fsync.
        let is_idle =
            cursor.last_change() <= saved.position && positions == Positions::at(cursor.position());
        let flushed = store.flushed().reached().max(saved.position);
        let position =
            if is_idle && tables.is_empty() { positions.rest.min(flushed) } else { positions.rest };
        let manifest = encode_manifest(machine, marked.clone().map(|it| it.position), position);
        runtime::sim_check!(self.check_position(saved, &cursor, position));
        let mut texts = Vec::from(encode_unmarked(machine));
        texts.push((MANIFEST_FILE, manifest));
        drop(cursor);
        texts.retain(|(name, text)| saved.texts.get(name) != Some(text));
        if tables.is_empty() && texts.is_empty() {
            return Ok(());
        }
        runtime::sim_check!(super::digest::saved(
            machine,
            self.applier.config,
            if position < positions.rest { Positions::at(position) } else { positions }
        ));
        let included = if position < positions.rest { position } else { positions.max() };
        if store.flushed().reached() < included.min(store.appended().reached()) {
            store.flush().await.map_err(io::Error::other)?;
        }
        runtime::sim_assert!(
            store.flushed().reached() >= position.min(store.visible().reached())
                || position <= machine.lineage.lock().positions.max(),
            "a snapshot at {position} includes records that are not durable"
        );
        for (index, text) in tables {
            self.write(MARKED_FILES[index], &text).await?;
            saved.marked[index] = marked[index].clone();
            runtime::sometimes!("broker: a snapshot was partly written");
            if runtime::buggify!("broker: a snapshot is written slowly") {
                self.applier.clock.sleep(super::applier::BUGGIFIED_DELAY).await;
            }
        }
        for (name, text) in texts {
            self.write(name, &text).await?;
            saved.texts.insert(name, text);
        }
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
        let Applier { store, machine, .. } = &self.applier;
        let Lineage { has_gap, is_saved, positions, .. } = *machine.lineage.lock();
        machine.offsets.lock().check_pop_states();
        runtime::sim_assert!(
            position >= cursor.last_change(),
            "a replay from {position} would repeat records"
        );
        runtime::sim_assert!(
            position <= cursor.position().max(positions.rest),
            "a replay from {position} would skip records"
        );
        runtime::sim_assert!(
            has_gap || !is_saved || store.min_offset().0 <= saved.position,
            "retention deleted records after the snapshot at {}",
            saved.position
        );
    }

    async fn write(&self, name: &str, text: &[u8]) -> io::Result<()> {
        let path = self.applier.config.table_path(name);
        let written = table_file::replace(self.disk, &path, text).await;
        written.map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))
    }
}
