//! Saves the replicated state, so that startup replays only the end of the log.
//!
//! *Invariant:* the log is durable up to a snapshot's position, unless the snapshot came from the
//! leader. Retention never deletes a segment after that position.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use runtime::probe::Occasion;
use state::{State, UNKNOWN};

use super::compat::export::Exports;
use super::generations::Generations;
use crate::log::applier::{Applier, ApplyError, BUGGIFIED_DELAY, Cursor};
use crate::log::checks::check_pop_states;
use crate::log::digest;
use crate::log::machine::Snapshot;
use crate::log::replica::{Replica, deref_to_replica};

/// The state of the snapshot on disk. The lock on it serializes writes.
pub(crate) struct Saved {
    pub(super) generations: Generations,
    pub(super) exports: Exports,
    /// The log offset from which the next startup replays the log.
    pub(super) position: u64,
}

impl Saved {
    /// Returns the log offset from which either generation needs the log.
    pub(crate) fn retained_from(&self) -> u64 {
        self.generations.previous_position().unwrap_or(UNKNOWN).min(self.position)
    }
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

    /// Writes a generation and the exports. The generation is durable on return.
    ///
    /// # Errors
    /// Returns an error that names the file. The previous snapshot remains valid.
    pub(crate) async fn save(&self) -> io::Result<()> {
        let mut saved = self.saved.lock().await;
        self.save_locked(&mut saved).await
    }

    /// Like [`Snapshots::save`], for a caller that holds the lock.
    pub(super) async fn save_locked(&self, saved: &mut Saved) -> io::Result<()> {
        let Replica { store, machine, .. } = &self.applier.replica;
        let snapshot = self.capture_for_disk(saved).await?;
        let position = snapshot.lineage.position;
        if store.flushed().reached() < position.min(store.appended().reached())
            && !(position == saved.position && saved.generations.contains(&snapshot))
        {
            store.flush().await.map_err(io::Error::other)?;
        }
        runtime::sim_assert!(
            store.flushed().reached() >= position.min(store.visible().reached())
                || position <= machine.lineage().position,
            "a snapshot at {position} includes records that are not durable"
        );
        if position != saved.position || !saved.generations.contains(&snapshot) {
            runtime::sim_check!(digest::report(
                &snapshot.state,
                &self.config(),
                position,
                Occasion::Saved
            ));
        }
        if let Err(error) = saved.generations.save(&snapshot).await {
            if error.kind() == ErrorKind::StorageFull {
                // The previous generation must not keep retention from freeing space.
                store.retain_from(saved.position.min(position));
            }
            return Err(error);
        }
        saved.position = position;
        machine.mark_saved();
        store.retain_from(saved.retained_from());
        if runtime::buggify!("broker: a snapshot is written slowly") {
            self.clock.sleep(BUGGIFIED_DELAY).await;
        }
        match self.export(saved, &snapshot).await {
            Err(error) if !self.stopping.is_stopped() => {
                tracing::error!(%error, "failed to export the metadata to config/; retrying");
                Ok(())
            }
            exported => exported,
        }
    }

    async fn export(&self, saved: &mut Saved, snapshot: &Snapshot) -> io::Result<()> {
        let Saved { generations, exports, .. } = saved;
        if generations.imported.is_empty() {
            return exports.update(self, snapshot, generations.latest).await;
        }
        exports.replace_imported(self, snapshot, generations.latest).await?;
        // From now on, the same files would be a new edit.
        generations.imported.clear();
        generations.save(snapshot).await
    }

    /// Returns the state at the position of `cursor`.
    pub(super) fn capture(&self, cursor: &Cursor) -> Snapshot {
        let mut snapshot = self.machine.snapshot();
        snapshot.lineage.position = snapshot.lineage.position.max(cursor.position());
        snapshot
    }

    async fn capture_for_disk(&self, saved: &Saved) -> io::Result<Snapshot> {
        let Replica { store, machine, .. } = &self.applier.replica;
        let mut cursor = self.applier.cursor.lock().await;
        self.applier.catch_up(&mut cursor).await.map_err(|error| match error {
            ApplyError::Disk(error) => error,
            unknown => io::Error::other(unknown),
        })?;
        if machine.lineage().position == UNKNOWN && store.is_truncation_pending() {
            // The truncation may remove commits and rollbacks that the progress has already passed.
            let mut state = State::clone(&machine.state());
            state.offsets = state.offsets.with_transactions_rewound();
            machine.install(state, machine.lineage());
        }
        let mut snapshot = self.capture(&cursor);
        // If no record has been applied, the position can advance without forcing an fsync.
        if cursor.last_change() <= saved.position && saved.generations.contains(&snapshot) {
            let flushed = store.flushed().reached().max(saved.position);
            snapshot.lineage.position = snapshot.lineage.position.min(flushed);
        }
        self.check_position(saved, &cursor, snapshot.lineage.position);
        Ok(snapshot)
    }

    /// Checks the position of a new generation, and that the log continues the `saved` snapshot.
    fn check_position(&self, saved: &Saved, cursor: &Cursor, position: u64) {
        let lineage = self.machine.lineage();
        runtime::sim_check!(check_pop_states(&self.state().offsets));
        store::guard!(
            position >= cursor.last_change(),
            "a replay from {position} would repeat records"
        );
        store::guard!(
            position <= cursor.position().max(lineage.position),
            "a replay from {position} would skip records"
        );
        runtime::sim_assert!(
            lineage.gap.is_some()
                || !lineage.is_saved
                || self.store.min_offset().0 <= saved.position,
            "retention deleted records after the snapshot at {}",
            saved.position
        );
    }
}
