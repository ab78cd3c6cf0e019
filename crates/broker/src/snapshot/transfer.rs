//! Transfers the state to a follower that cannot derive it from the log.
//!
//! A follower needs a snapshot if it has another base than the leader, if it missed records, or if
//! its state includes records that its log lacks. RocketMQ masters and older versions write no
//! state records, so their whole tables replace the follower's.

use bytes::Bytes;
use ha::{SnapshotChunks, Table};
use runtime::sync::yield_now;
use serde::{Deserialize, Serialize};
use state::{Delays, Groups, Offsets, State, Topics, UNKNOWN};

use super::adopt::add_defaults;
use super::compat::{chunks, export};
use super::manifest::digest_of;
use super::received::Received;
use super::{SnapshotError, Snapshots, stream};
use crate::log::applier::Cursor;
use crate::log::digest;
use crate::log::lineage::{Gap, Lineage};
use crate::log::machine::Snapshot;
use crate::log::replica::Replica;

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
        let lineage @ Lineage { base, gap, is_saved, position, .. } = machine.lineage();
        let (has_gap, has_defect) = (gap.is_some(), lineage.defect().is_some());
        let is_ahead = position.max(machine.applied.reached()) > store.replicated_to();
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
        if base == machine.lineage().base {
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
        let lineage = self.machine.lineage();
        let Some(gap) = lineage.gap else { return };
        tracing::error!(
            cause = lineage.defect(),
            "no replica can supply the metadata; changes may be lost"
        );
        let hold = if gap == Gap::LostFiles { self.hold_after_lost_tables() } else { None };
        self.machine.accept_gap(self.rng.next_u64().max(1), hold, &self.store.deleted_queues());
    }

    /// Returns a snapshot for a replica with this record version.
    pub(crate) async fn chunks(&self, version: u32) -> Result<SnapshotChunks, SnapshotError> {
        let snapshot = self.capture_for_transfer().await?;
        if uses_older_encoding(version >= stream::SINCE_VERSION) {
            return Ok(chunks::encode(snapshot).await);
        }
        Ok(stream::encode(&snapshot))
    }

    /// Returns a snapshot for a version that reads no chunks.
    pub(crate) async fn whole(&self) -> Result<Bytes, SnapshotError> {
        let files = export::encode_files(&self.capture_for_transfer().await?).await;
        Ok(serde_json::to_vec(&files)?.into())
    }

    /// Returns the snapshot for a head in the bucket, which every replica must be able to read.
    pub(crate) async fn encode_for_backup(&self) -> Result<Bytes, SnapshotError> {
        if self.ha.is_none() {
            // No other replica can supply the changes that a corrupt range has destroyed.
            self.accept_gap();
        }
        if uses_older_encoding(self.supports_version(stream::SINCE_VERSION)) {
            return self.whole().await;
        }
        let mut bytes = Vec::new();
        for chunk in stream::encode(&self.capture_for_transfer().await?) {
            bytes.extend_from_slice(&chunk);
            yield_now().await;
        }
        Ok(bytes.into())
    }

    /// Returns the state without this replica's own commits, unless the state has a defect.
    async fn capture_for_transfer(&self) -> Result<Snapshot, SnapshotError> {
        let mut cursor = self.applier.cursor.lock().await;
        if let Err(error) = self.applier.catch_up(&mut cursor).await {
            tracing::warn!(%error, "failed to apply the latest records; sending an older snapshot");
        }
        let Snapshot { state, lineage, .. } = self.capture(&cursor);
        if let Some(defect) = lineage.defect() {
            return Err(SnapshotError::Defect(defect));
        }
        runtime::sim_check!(digest::transferred(
            &state,
            &self.config(),
            lineage,
            digest_of(&state)
        ));
        Ok(Snapshot { state, lineage, ..Snapshot::default() })
    }

    /// Durably replaces the state of a follower, or of a leader that has not started to serve.
    ///
    /// # Errors
    /// Returns the cause if the snapshot cannot be written.
    pub(crate) async fn install(&self, received: Received) -> Result<(), SnapshotError> {
        let Replica { machine, store, clock, .. } = &self.applier.replica;
        let Received { mut state, lineage: sent, unaligned: None } = received else {
            return Err(SnapshotError::SeveralPositions);
        };
        let sent_digest = digest_of(&state);
        add_defaults(&mut state, &self.config(), clock.now_ms());
        let mut saved = self.saved.lock().await;
        let mut cursor = self.applier.cursor.lock().await;
        runtime::sim_assert!(
            !self.is_leader() || machine.defect().is_some(),
            "a whole leader installed a snapshot"
        );
        // A leader that is still applying its log can be behind this follower's retention.
        let position = sent.position.max(store.min_offset().0);
        let gap = sent.gap.max((sent.position < position).then_some(Gap::MissingRecords));
        let lineage = Lineage { base: sent.base, gap, position, ..Lineage::default() };
        // This replica never applies the resets and deletions that the snapshot includes.
        let commit_position = machine.commit_position().min(store.replicated_to());
        machine.install(state, lineage);
        machine.local.lock().drop_fenced(&machine.state().offsets.fences, commit_position);
        machine.local.lock().confirm_all(&machine.state().offsets);
        runtime::sim_check!(digest::transferred(&self.state(), &self.config(), sent, sent_digest));
        store.retain_from(position.min(saved.retained_from()));
        *cursor = Cursor::new(store, machine);
        runtime::sim_assert!(
            position == UNKNOWN || cursor.position() == position,
            "the applier does not continue at the installed snapshot"
        );
        drop(cursor);
        runtime::sim_assert!(
            machine.applied.reached() <= position,
            "records after the installed snapshot are marked as applied"
        );
        runtime::sim_assert!(
            !machine.lineage().is_saved,
            "the generation of the previous base would be kept"
        );
        runtime::sometimes!("broker: a follower installed a snapshot");
        tracing::info!(position, "installed the leader's metadata snapshot");
        Ok(self.save_locked(&mut saved).await?)
    }

    /// Replaces one table with that of a master that writes no state records. The topics, the
    /// groups and the deletions are durable on return.
    ///
    /// # Errors
    /// Returns the cause if the table is invalid or cannot be written.
    pub(crate) async fn replace_table(
        &self,
        table: Table,
        body: &[u8],
    ) -> Result<(), SnapshotError> {
        let Replica { machine, store, .. } = &self.applier.replica;
        let mut saved = self.saved.lock().await;
        let mut cursor = self.applier.cursor.lock().await;
        let mut next = State::clone(&self.state());
        match table {
            Table::Topics => next.topics = Topics::from_json(body)?,
            Table::Groups => next.groups = Groups::from_json(body)?,
            Table::Offsets => next.offsets = Offsets::from_json(body)?,
            Table::Delays => next.delays = Delays::from_json(body)?,
            Table::Checks => next.checks = serde_json::from_slice(body)?,
            Table::Deletions => store.take_deletions(body).await.map_err(std::io::Error::other)?,
        }
        let Lineage { is_mirror: was_mirror, is_saved, .. } = machine.lineage();
        if !was_mirror {
            (next.locks, next.overrides, next.quotas, next.log_start) = Default::default();
        }
        // No record makes the previous generation catch up, so a durable change needs both.
        let is_durable = matches!(table, Table::Topics | Table::Groups);
        let has_changed = is_durable && digest_of(&next) != digest_of(&self.state());
        let is_saved = is_saved && was_mirror && !has_changed;
        machine.install(
            next,
            Lineage { is_mirror: true, is_saved, position: UNKNOWN, ..Lineage::default() },
        );
        if !was_mirror {
            *cursor = Cursor::new(store, machine);
        }
        machine.local.lock().confirm_all(&machine.state().offsets);
        drop(cursor);
        if is_durable {
            self.save_locked(&mut saved).await?;
        }
        Ok(())
    }
}

/// The simulator runs only one version, so it also uses the older encoding without a need.
fn uses_older_encoding(is_stream_supported: bool) -> bool {
    !is_stream_supported || runtime::buggify!("broker: a snapshot uses the older encoding")
}
