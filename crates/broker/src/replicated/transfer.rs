//! Transfers the state to a follower that cannot derive it from the log.
//!
//! A follower needs a snapshot if it has another base than the leader, if it missed records, or if
//! its state includes records that its log lacks. RocketMQ masters and older versions write no
//! state records, so their whole tables replace the follower's.

use std::collections::BTreeMap;

use bytes::Bytes;
use ha::Table;
use serde::{Deserialize, Serialize};
use store::Store;

use crate::consume::offsets::Offsets;
use crate::delay::compat_files::DELAYS_FILE;
use crate::metadata::groups::Groups;
use crate::metadata::topics::Topics;
use crate::pop::request_modes::{self, RequestModes};
use crate::replicated::applier::{Applier, Cursor};
use crate::replicated::load::{self, Loaded, check, parse, parse_manifest};
use crate::replicated::machine::{Lineage, Machine, Positions, UNKNOWN};
use crate::replicated::snapshot::{
    self, CHECKS_FILE, GROUPS_FILE, MANIFEST_FILE, MARKED_FILES, OFFSETS_FILE, Snapshots,
    TOPICS_FILE,
};

/// A follower's description of its state, which it sends in its handshake.
#[derive(Serialize, Deserialize)]
struct Summary {
    /// The follower's base, or `None` if it needs a snapshot in any case.
    base: Option<u64>,
}

/// The contents of a snapshot's files, by name.
type Files = BTreeMap<String, String>;

impl Snapshots<'_> {
    /// Returns the summary of this follower's state.
    pub(crate) fn summary(&self) -> String {
        let Applier { machine, store, .. } = &self.applier;
        let Lineage { base, has_gap, is_saved, positions } = *machine.lineage.lock();
        let is_ahead = positions.max().max(machine.applied.reached()) > store.copied_to();
        let base = base.filter(|_| is_saved && !has_gap && !is_ahead);
        serde_json::to_string(&Summary { base }).expect("a summary contains only a number")
    }

    /// Returns a snapshot for the follower that sent `summary`, if it needs one.
    pub(crate) async fn snapshot_for(&self, summary: &str) -> Option<Bytes> {
        let machine = self.applier.machine;
        let base = serde_json::from_str(summary).ok().and_then(|it: Summary| it.base);
        if base == machine.lineage.lock().base {
            return None;
        }
        let mut cursor = self.applier.cursor.lock().await;
        if let Err(error) = self.applier.catch_up(&mut cursor).await {
            tracing::warn!(%error, "failed to apply the latest records; sending an older snapshot");
        }
        let positions = snapshot::positions(machine, &cursor);
        let [topics, groups, offsets, rest] = positions.all();
        let tables = MARKED_FILES.into_iter().enumerate().map(|(index, name)| {
            (name, snapshot::encode_table(machine, index, positions.all()[index]))
        });
        let manifest = snapshot::encode_manifest(machine, [topics, groups, offsets], rest);
        let files = tables.chain(snapshot::encode_unmarked(machine));
        let files: Files = (files.chain([(MANIFEST_FILE, manifest)]))
            .map(|(name, text)| (name.to_owned(), String::from_utf8_lossy(&text).into_owned()))
            .collect();
        runtime::sim_check!(super::digest::transferred(
            machine,
            self.applier.config,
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
        let Applier { machine, store, config, clock, .. } = &self.applier;
        let files: Files = serde_json::from_slice(snapshot).map_err(text)?;
        let file = |name| files.get(name).map(String::as_bytes).ok_or(format!("{name} is missing"));
        let topics = check(parse(file(TOPICS_FILE)?, Topics::from_json)?)?;
        let groups: Loaded<_, ()> = check(parse(file(GROUPS_FILE)?, Groups::from_json)?)?;
        let offsets = check(parse(file(OFFSETS_FILE)?, Offsets::from_json)?)?;
        let manifest = check(parse_manifest(file(MANIFEST_FILE)?)?)?;
        let modes = RequestModes::from_json(file(request_modes::FILE)?).map_err(text)?;
        let checks = serde_json::from_slice(file(CHECKS_FILE)?).map_err(text)?;
        let position = |position: Option<u64>| position.unwrap_or(UNKNOWN);
        let positions = Positions {
            topics: position(topics.position),
            groups: position(groups.position),
            offsets: position(offsets.position),
            rest: position(manifest.position),
        };

        let mut saved = self.saved.lock().await;
        let mut cursor = self.applier.cursor.lock().await;
        machine.compat_files.replace_delays(file(DELAYS_FILE)?).map_err(text)?;
        machine.change_topics(|table| table.replace(topics.table, topics.extra));
        machine.change_groups(|table| *table = groups.table);
        machine.offsets.lock().replace_with_leaders(offsets.table, offsets.extra);
        *machine.request_modes.lock() = modes;
        *machine.checks.lock() = checks;
        *machine.extras.lock() = manifest.extra.extras;
        machine.overrides_changed.raise_to(machine.overrides_changed.reached() + 1);
        load::add_defaults(machine, config, clock.now_ms());
        runtime::sim_check!(super::digest::transferred(machine, config, positions, &files));
        // A leader that is still applying its log can be behind this follower's retention.
        let first = store.min_offset().0;
        let (base, has_gap) = (manifest.extra.base, positions.min() < first);
        let positions = positions.map(|position| position.max(first));
        *machine.lineage.lock() = Lineage { base, has_gap, is_saved: false, positions };
        store.retain_from(positions.min().min(saved.position()));
        *cursor = Cursor::new(store, machine);
        runtime::sim_assert!(
            positions.min() == UNKNOWN || cursor.position() == positions.min(),
            "the applier does not continue at the installed snapshot"
        );
        drop(cursor);
        runtime::sim_assert!(config.is_slave(), "a leader installed a snapshot");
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
        let Applier { machine, store, .. } = &self.applier;
        let mut saved = self.saved.lock().await;
        let mut cursor = self.applier.cursor.lock().await;
        let positions = Positions::at(UNKNOWN);
        if machine.lineage.lock().positions != positions {
            *machine.lineage.lock() = Lineage { positions, ..Lineage::default() };
            *machine.extras.lock() = Default::default();
            *cursor = Cursor::new(store, machine);
        }
        match table {
            Table::Topics => {
                let topics = Topics::from_json(body).map_err(text)?;
                machine.change_topics(|table| table.replace(topics, BTreeMap::new()));
            }
            Table::Groups => {
                let groups = Groups::from_json(body).map_err(text)?;
                machine.change_groups(|table| *table = groups);
            }
            Table::Offsets => {
                let offsets = Offsets::from_json(body).map_err(text)?;
                machine.offsets.lock().replace_with_leaders(offsets, Default::default());
            }
            Table::Delays => machine.compat_files.replace_delays(body).map_err(text)?,
            Table::Checks => *machine.checks.lock() = serde_json::from_slice(body).map_err(text)?,
            Table::Deletions => store.take_deletions(body).await.map_err(text)?,
        }
        drop(cursor);
        match table {
            Table::Topics | Table::Groups => self.save_locked(&mut saved).await.map_err(text),
            _ => Ok(()),
        }
    }
}

/// Encodes a table for a follower of an older version.
pub(crate) fn encode_for_old_follower(machine: &Machine, store: &Store, table: Table) -> Bytes {
    match table {
        Table::Topics => snapshot::encode_table(machine, 0, UNKNOWN),
        Table::Groups => snapshot::encode_table(machine, 1, UNKNOWN),
        Table::Offsets => snapshot::encode_table(machine, 2, UNKNOWN),
        Table::Delays => machine.compat_files.delays().encode(),
        Table::Checks => serde_json::to_vec(&*machine.checks.lock()).unwrap_or_default().into(),
        Table::Deletions => store.deletions(),
    }
}

fn text(error: impl ToString) -> String {
    error.to_string()
}
