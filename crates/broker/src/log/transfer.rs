//! Transfers the state to a follower that cannot derive it from the log.
//!
//! A follower needs a snapshot if it has another base than the leader, if it missed records, or if
//! its state includes records that its log lacks. RocketMQ masters and older versions write no
//! state records, so their whole tables replace the follower's.

use std::sync::Arc;

use bytes::Bytes;
use ha::{SnapshotChunks, Table};
use runtime::sync::yield_now;
use serde::{Deserialize, Serialize};
use state::{Delays, Groups, Offsets, Positions, State, Topics, UNKNOWN};

use crate::log::applier::Cursor;
use crate::log::chunks::{self, Files, Received, text};
use crate::log::files::{MANIFEST_FILE, MARKED_FILES, hashes_of};
use crate::log::lineage::{Gap, Lineage};
use crate::log::replica::Replica;
use crate::log::snapshot::{self, Snapshots};
use crate::log::tier_file::{self, TIER_FILE};
use crate::log::{digest, load};

/// A follower's description of its state, which it sends in its handshake.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Summary {
    /// The follower's base, or `None` if it needs a snapshot in any case.
    base: Option<u64>,
    /// True if the follower knows that its state has a defect.
    #[serde(default)]
    has_defect: bool,
}

impl Snapshots {
    /// Returns the summary of this follower's state.
    pub(crate) fn summary(&self) -> String {
        let Replica { machine, store, .. } = &self.applier.replica;
        let lineage @ Lineage { base, gap, is_saved, positions, .. } = *machine.lineage.lock();
        let (has_gap, has_defect) = (gap.is_some(), lineage.defect().is_some());
        let is_ahead = positions.max().max(machine.applied.reached()) > store.replicated_to();
        let is_ahead = is_ahead || machine.state().tier.position > store.replicated_to();
        let base = base.filter(|_| is_saved && !has_gap && !is_ahead);
        serde_json::to_string(&Summary { base, has_defect }).expect("a summary contains no map")
    }

    /// Returns true if the follower that sent `summary` must receive a snapshot.
    ///
    /// # Errors
    /// Returns the cause if this leader must refuse the follower.
    pub(crate) fn must_send(&self, summary: &str) -> Result<bool, String> {
        let machine = &self.machine;
        let Summary { base, has_defect } = serde_json::from_str(summary).unwrap_or_default();
        if base == machine.lineage.lock().base {
            return Ok(false);
        }
        let is_only_slave = self.ha.as_ref().is_none_or(|ha| ha.other_replicas().len() <= 1);
        if self.config().peers.is_none() && is_only_slave {
            // A master has no successor, and no other replica can have a better state.
            self.accept_gap();
        }
        match machine.defect() {
            None => Ok(true),
            // The follower can still acknowledge the log, and requests a snapshot again.
            Some(_) if has_defect => Ok(false),
            Some(defect) => Err(format!("the leader cannot send a snapshot: {defect}")),
        }
    }

    /// Adopts a leader's state despite its gap. The new base makes each follower install that state.
    pub(super) fn accept_gap(&self) {
        if self.machine.lineage.lock().gap == Some(Gap::LostFiles) {
            self.hold_after_lost_tables();
        }
        let (mut local, mut lineage) = (self.machine.local.lock(), self.machine.lineage.lock());
        let cause = lineage.defect();
        if lineage.gap.take().is_some() {
            tracing::error!(cause, "no replica can supply the metadata; changes may be lost");
            lineage.base = Some(self.rng.next_u64().max(1));
            local.drop_fenced(&self.state().offsets.fences, 0);
        }
    }

    /// Returns a snapshot whose leases are encoded on demand.
    pub(crate) async fn chunks(&self) -> Result<SnapshotChunks, String> {
        let (files, state) = self.encode_files(false).await?;
        Ok(chunks::split(files, &state.offsets.pops))
    }

    /// Returns a snapshot for an older version.
    pub(crate) async fn whole(&self) -> Result<Bytes, String> {
        serde_json::to_vec(&self.encode_files(true).await?.0).map(Bytes::from).map_err(text)
    }

    /// Returns the files of a snapshot and their state, unless the state has a defect.
    async fn encode_files(&self, with_pops: bool) -> Result<(Files, Arc<State>), String> {
        let mut cursor = self.applier.cursor.lock().await;
        if let Err(error) = self.applier.catch_up(&mut cursor).await {
            tracing::warn!(%error, "failed to apply the latest records; sending an older snapshot");
        }
        let positions = snapshot::positions(&self.machine, &cursor);
        let (mut snapshot, [topics, groups, offsets, rest]) =
            (self.machine.snapshot(), positions.all());
        drop(cursor);
        if let Some(defect) = snapshot.lineage.defect() {
            return Err(format!("failed to create a snapshot: {defect}"));
        }
        let state = snapshot.state.clone();
        if !with_pops {
            Arc::make_mut(&mut snapshot.state).offsets.pops = Default::default();
        }
        let mut files = Vec::from(snapshot.encode_unmarked());
        for (at, name) in MARKED_FILES.into_iter().enumerate() {
            files.push((name, snapshot.encode_table(at, positions.all()[at], None)));
            yield_now().await;
        }
        if state.tier.version > 0 {
            files.push((TIER_FILE, tier_file::encode(&state.tier, &hashes_of(&state, TIER_FILE))));
        }
        let manifest = snapshot.manifest([topics, groups, offsets]);
        files.push((MANIFEST_FILE, snapshot.encode_manifest(rest, &manifest)));
        let files: Files = files
            .into_iter()
            .map(|(name, text)| (name.to_owned(), String::from_utf8_lossy(&text).into_owned()))
            .collect();
        runtime::sim_check!(digest::transferred(&state, &self.config(), positions, &files));
        Ok((files, state))
    }

    /// Durably replaces the state of a follower, or of a leader that has not started to serve.
    ///
    /// # Errors
    /// Returns the cause if the snapshot cannot be written.
    pub(crate) async fn install(&self, received: Received) -> Result<(), String> {
        let (Replica { machine, store, clock, .. }, config) = (&**self, &self.config());
        let (positions, Received { decoded, files }) = (received.positions(), received);
        let mut saved = self.saved.lock().await;
        let mut cursor = self.applier.cursor.lock().await;
        let had_defect = machine.defect().is_some();
        // This replica never applies the resets and deletions that the snapshot includes.
        let commit_position = machine.commit_position().min(store.replicated_to());
        machine.replace(|state| *state = decoded.state);
        machine.local.lock().drop_fenced(&machine.state().offsets.fences, commit_position);
        machine.local.lock().confirm_all(&machine.state().offsets);
        load::add_defaults(machine, config, clock.now_ms());
        runtime::sim_check!(digest::transferred(&self.state(), config, positions, &files));
        // A leader that is still applying its log can be behind this follower's retention.
        let first = store.min_offset().0;
        let (base, inherited) =
            (decoded.manifest.base, decoded.manifest.has_gap.then_some(Gap::Inherited));
        let gap = inherited.max((positions.min() < first).then_some(Gap::MissingRecords));
        let positions = positions.map(|position| position.max(first));
        *machine.lineage.lock() = Lineage { base, gap, positions, ..Lineage::default() };
        store.retain_from(positions.min().min(saved.position));
        *cursor = Cursor::new(store, machine);
        runtime::sim_assert!(
            positions.min() == UNKNOWN || cursor.position() == positions.min(),
            "the applier does not continue at the installed snapshot"
        );
        drop(cursor);
        runtime::sim_assert!(
            !self.is_leader() || had_defect,
            "a whole leader installed a snapshot"
        );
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
            machine.replace(|state| {
                (state.locks, state.overrides, state.quotas, state.log_start) = Default::default()
            });
            *cursor = Cursor::new(store, machine);
        }
        {
            let mut lineage = machine.lineage.lock();
            (lineage.is_mirror, lineage.gap) = (true, None);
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
