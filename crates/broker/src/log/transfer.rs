//! Transfers the state to a follower that cannot derive it from the log.
//!
//! A follower needs a snapshot if it has another base than the leader, if it missed records, or if
//! its state includes records that its log lacks. RocketMQ masters and older versions write no
//! state records, so their whole tables replace the follower's.

use std::collections::BTreeMap;

use bytes::Bytes;
use ha::Table;
use serde::{Deserialize, Serialize};
use state::{Delays, Groups, Offsets, Positions, State, Topics, UNKNOWN};

use crate::log::applier::Cursor;
use crate::log::files::{MANIFEST_FILE, MARKED_FILES, Source};
use crate::log::machine::Lineage;
use crate::log::replica::Replica;
use crate::log::snapshot::{self, Snapshots};
use crate::log::{digest, load};

/// A follower's description of its state, which it sends in its handshake.
#[derive(Serialize, Deserialize)]
struct Summary {
    /// The follower's base, or `None` if it needs a snapshot in any case.
    base: Option<u64>,
}

/// The contents of a snapshot's files, by name.
type Files = BTreeMap<String, String>;

impl Snapshots {
    /// Returns the summary of this follower's state.
    pub(crate) fn summary(&self) -> String {
        let Replica { machine, store, .. } = &self.applier.replica;
        let Lineage { base, has_gap, is_saved, positions } = *machine.lineage.lock();
        let is_ahead = positions.max().max(machine.applied.reached()) > store.replicated_to();
        let base = base.filter(|_| is_saved && !has_gap && !is_ahead);
        serde_json::to_string(&Summary { base }).expect("a summary contains only a number")
    }

    /// Returns a snapshot for the follower that sent `summary`, if it needs one.
    pub(crate) async fn snapshot_for(&self, summary: &str) -> Option<Bytes> {
        let machine = &self.machine;
        let base = serde_json::from_str(summary).ok().and_then(|it: Summary| it.base);
        if base == machine.lineage.lock().base {
            return None;
        }
        let mut cursor = self.applier.cursor.lock().await;
        if let Err(error) = self.applier.catch_up(&mut cursor).await {
            tracing::warn!(%error, "failed to apply the latest records; sending an older snapshot");
        }
        let positions = snapshot::positions(machine, &cursor);
        let (snapshot, [topics, groups, offsets, rest]) = (machine.snapshot(), positions.all());
        drop(cursor);
        let tables = [0, 1, 2]
            .map(|at| (MARKED_FILES[at], snapshot.encode_table(at, positions.all()[at], None)));
        let manifest = snapshot.encode_manifest([topics, groups, offsets], rest);
        let files = tables.into_iter().chain(snapshot.encode_unmarked());
        let files: Files = (files.chain([(MANIFEST_FILE, manifest)]))
            .map(|(name, text)| (name.to_owned(), String::from_utf8_lossy(&text).into_owned()))
            .collect();
        runtime::sim_check!(digest::transferred(
            &snapshot.state,
            &self.config(),
            positions,
            &files
        ));
        Some(serde_json::to_vec(&files).expect("the files are strings").into())
    }

    /// Durably replaces this follower's state with the leader's snapshot.
    ///
    /// # Errors
    /// Returns the cause if the snapshot is invalid or cannot be written.
    pub(crate) async fn install(&self, snapshot: &[u8]) -> Result<(), String> {
        let (Replica { machine, store, clock, .. }, config) = (&**self, &self.config());
        let files: Files = serde_json::from_slice(snapshot).map_err(text)?;
        let decoded = Source::Transfer(&files).read_all().await.map_err(text)?;
        let [topics, groups, offsets] = decoded.found.map(|position| position.unwrap_or(UNKNOWN));
        let rest = decoded.manifest_position.unwrap_or(UNKNOWN);
        let positions = Positions { topics, groups, offsets, rest };
        let mut saved = self.saved.lock().await;
        let mut cursor = self.applier.cursor.lock().await;
        machine.replace(|state| *state = decoded.state);
        machine.local.lock().confirm_all(&machine.state().offsets);
        load::add_defaults(machine, config, clock.now_ms());
        runtime::sim_check!(digest::transferred(&self.state(), config, positions, &files));
        // A leader that is still applying its log can be behind this follower's retention.
        let first = store.min_offset().0;
        let (base, has_gap) = (decoded.manifest.base, positions.min() < first);
        let positions = positions.map(|position| position.max(first));
        *machine.lineage.lock() = Lineage { base, has_gap, is_saved: false, positions };
        store.retain_from(positions.min().min(saved.position));
        *cursor = Cursor::new(store, machine);
        runtime::sim_assert!(
            positions.min() == UNKNOWN || cursor.position() == positions.min(),
            "the applier does not continue at the installed snapshot"
        );
        drop(cursor);
        runtime::sim_assert!(!self.is_leader(), "a leader installed a snapshot");
        runtime::sim_assert!(
            machine.applied.reached() <= positions.min(),
            "records after the installed snapshot are marked as applied"
        );
        runtime::sim_assert!(
            !machine.lineage.lock().is_saved,
            "the backups of the previous base would be kept"
        );
        runtime::sometimes!("broker: a follower installed a snapshot");
        tracing::info!(position = positions.min(), "installed the leader's metadata snapshot");
        self.save_locked(&mut saved).await.map_err(text)
    }

    /// Replaces one table with that of a master that writes no state records. The topics, the
    /// groups and the deletions are durable on return.
    ///
    /// # Errors
    /// Returns the cause if the table is invalid or cannot be written.
    pub(crate) async fn replace_table(&self, table: Table, body: &[u8]) -> Result<(), String> {
        let Replica { machine, store, .. } = &self.applier.replica;
        let mut saved = self.saved.lock().await;
        let mut cursor = self.applier.cursor.lock().await;
        let positions = Positions::at(UNKNOWN);
        if machine.lineage.lock().positions != positions {
            *machine.lineage.lock() = Lineage { positions, ..Lineage::default() };
            machine.replace(|state| (state.locks, state.overrides) = Default::default());
            *cursor = Cursor::new(store, machine);
        }
        let mut next = State::clone(&self.state());
        match table {
            Table::Topics => next.topics = Topics::from_json(body).map_err(text)?,
            Table::Groups => next.groups = Groups::from_json(body).map_err(text)?,
            Table::Offsets => next.offsets = Offsets::from_json(body).map_err(text)?,
            Table::Delays => next.delays = Delays::from_json(body).map_err(text)?,
            Table::Checks => next.checks = serde_json::from_slice(body).map_err(text)?,
            Table::Deletions => return store.take_deletions(body).await.map_err(text),
        }
        machine.replace(|state| *state = next);
        machine.local.lock().confirm_all(&machine.state().offsets);
        drop(cursor);
        match table {
            Table::Topics | Table::Groups => self.save_locked(&mut saved).await.map_err(text),
            _ => Ok(()),
        }
    }
}

fn text(error: impl ToString) -> String {
    error.to_string()
}
