//! Builds a snapshot from the files in `config/`, and replays its tables to one log position.
//!
//! | File | Position |
//! |---|---|
//! | Listed in `snapshot.json` | That of `snapshot.json` |
//! | Newer than `snapshot.json`, or an older `.bak` | Its own |
//! | Without a mark, because RocketMQ or an operator wrote it | Unknown, until a leader adopts it |
//! | Lost | The start of the log, with a gap unless the log is known to contain the whole state |

use std::io;
use std::sync::Arc;

use runtime::Disk;
use state::{Positions, Record, State, UNKNOWN, change};
use store::{StateEntry, Store};

use super::evidence::{Edited, Evidence};
use super::files::{Decoded, MARKED_FILES, Manifest, OFFSETS_FILE, Source, has_replicas};
use crate::base::{BrokerConfig, StartError};
use crate::log::applier::ApplyError;
use crate::log::lineage::{Gap, Lineage};
use crate::log::machine::Snapshot;
use crate::log::retention::rules::hold_for_import;
use crate::snapshot::adopt::lower_delays;
use crate::snapshot::generations::Loaded;

/// The replication state of a starting broker.
#[derive(Clone, Copy)]
pub(crate) struct Membership {
    pub(crate) is_leader: bool,
    pub(crate) has_epochs: bool,
    /// True if another replica has connected to this store.
    pub(crate) has_peers: bool,
}

/// A [`Lineage`] with one position for each file.
#[derive(Default)]
struct Origin {
    base: Option<u64>,
    gap: Option<Gap>,
    is_mirror: bool,
    positions: Positions,
}

/// Imports files into a store that has just been opened.
pub(crate) struct Importer<'a> {
    pub(crate) disk: &'a Disk,
    pub(crate) config: &'a BrokerConfig,
    pub(crate) store: &'a Store,
    pub(crate) membership: Membership,
    /// The log offset from which a repeated import needs the log.
    pub(crate) replayed_from: u64,
}

impl<'a> Importer<'a> {
    pub(crate) fn new(
        disk: &'a Disk,
        config: &'a BrokerConfig,
        store: &'a Store,
        membership: Membership,
    ) -> Self {
        Self { disk, config, store, membership, replayed_from: UNKNOWN }
    }

    /// Imports all files.
    ///
    /// # Errors
    /// Returns an error that names the file if it is corrupt and cannot be rebuilt.
    pub(in crate::snapshot) async fn import_all(&mut self) -> Result<Loaded, StartError> {
        let decoded = Source::Disk(self.disk, self.config).read_all().await?;
        let Origin { base, gap, is_mirror, positions } =
            origin(self.config, self.store, &decoded, self.membership)?;
        // The files stay valid until the first generation is written, so a full disk rejects no change.
        let is_saved = base.is_some() && decoded.manifest_position.is_some();
        let position = positions.max().max(decoded.state.tier.position);
        let mut lineage = Lineage { base, gap, is_mirror, is_saved, position };
        // A master computes the progress again from its delay index.
        let needs_delays = self.config.peers.is_some() || !self.membership.is_leader;
        let lacks_delays = needs_delays && !decoded.has_delays && decoded.manifest.base.is_some();
        if lacks_delays {
            tracing::error!("config/delayOffset.json is missing; this replica needs a snapshot");
        }
        if lacks_delays || decoded.is_incomplete {
            lineage.add_gap(Gap::LostFiles);
        }
        let Decoded { mut state, mut local_commits, altered, .. } = decoded;
        lower_delays(&mut state, self.store);
        self.replay(&mut state, positions, &mut lineage).await?;
        local_commits.retain(|key, _| !state.offsets.fences.rejects(key, positions.offsets));
        if decoded.found != [None; 3] {
            tracing::info!("imported the metadata in config/");
        }
        Ok(Loaded { snapshot: Snapshot { state: state.into(), local_commits, lineage }, altered })
    }

    /// Replaces the tables of `snapshot` that RocketMQ or an operator has written.
    pub(crate) async fn import_edits(
        &mut self,
        snapshot: Snapshot,
        evidence: Evidence,
    ) -> Result<Snapshot, StartError> {
        if evidence.edited.is_empty() {
            return Ok(snapshot);
        }
        let Snapshot { state: saved, mut local_commits, lineage } = snapshot;
        let first = self.store.min_offset().0;
        let end = self.store.appended().reached();
        let from = lineage.position;
        let mut state = State::clone(&saved);
        // Only a known position shows that the state is ahead of the log.
        let position = if from > end { from } else { UNKNOWN };
        let mut lineage = Lineage { base: None, is_saved: false, position, ..lineage };
        self.replay(&mut state, Positions::at(from.max(first)), &mut lineage).await?;
        // RocketMQ always writes the offsets, and it appends to the log or also writes the other tables.
        let has_all = evidence.edited.len() == MARKED_FILES.len();
        if has_all || from < end && evidence.edited.contains_key(OFFSETS_FILE) {
            self.import_unmarked(&mut state, &saved).await?;
            state.log_start = state.log_start.filter(|start| *start >= first);
        }
        for (name, table) in evidence.edited {
            let removed = table.removed_from(&state);
            tracing::warn!(?removed, "imported config/{name}, because it has no key \"hotfire\"");
            match table {
                Edited::Topics(topics) => {
                    hold_for_import(&mut state, &topics, self.store);
                    state.topics = topics.with_deletions(state.topics.deletions().clone())
                }
                Edited::Groups(groups) => state.groups = groups,
                Edited::Offsets(offsets) => {
                    state = state.with_committed(&offsets);
                    local_commits = Default::default();
                }
            }
        }
        Ok(Snapshot { state: Arc::new(state), local_commits, lineage })
    }

    /// Imports the files that never have a key, if they differ from their export in `saved`.
    async fn import_unmarked(&self, state: &mut State, saved: &State) -> Result<(), StartError> {
        let files = Source::Disk(self.disk, self.config).read_unmarked().await?;
        if let Some(modes) = files.request_modes.filter(|modes| *modes != saved.request_modes) {
            tracing::warn!("imported config/messageRequestMode.json");
            state.request_modes = modes;
        }
        if let Some(checks) = files.checks.filter(|checks| *checks != saved.checks) {
            tracing::warn!("imported config/transactionChecks.json");
            state.checks = checks;
        }
        if let Some(delays) = files.delays.filter(|delays| *delays != saved.delays) {
            tracing::warn!("imported config/delayOffset.json");
            state.delays = delays;
        }
        Ok(())
    }

    /// Applies the records before the position of `lineage` to the tables that lack them.
    async fn replay(
        &mut self,
        state: &mut State,
        positions: Positions,
        lineage: &mut Lineage,
    ) -> Result<(), StartError> {
        self.replayed_from = positions.min();
        if positions.min() == lineage.position {
            return Ok(());
        }
        let limit = lineage.position.min(self.store.appended().reached());
        let mut reader = self.store.state_reader(positions.min());
        while let Some(entry) = reader.replay(limit).await.map_err(StartError::disk("commitlog"))? {
            let StateEntry::Record { offset, store_timestamp: time_ms, body } = entry else {
                lineage.add_gap(Gap::MissingRecords);
                continue;
            };
            let changes = change::decode(&body).map_err(|cause| {
                StartError::disk("commitlog")(io::Error::other(ApplyError::Unknown {
                    offset,
                    cause,
                }))
            })?;
            for change in &changes {
                state.apply(&Record { change, offset, time_ms, snapshot: positions });
            }
        }
        if reader.position() < limit {
            lineage.add_gap(Gap::MissingRecords);
        }
        if limit < lineage.position {
            // The log may grow past the position, but the older tables never get those records.
            lineage.base = None;
        }
        // The tier's position is inside a record.
        lineage.position = lineage.position.max(reader.position());
        Ok(())
    }
}

/// Combines the positions in the marked files with the manifest.
fn origin(
    config: &BrokerConfig,
    store: &Store,
    decoded: &Decoded,
    Membership { is_leader, has_epochs, .. }: Membership,
) -> Result<Origin, StartError> {
    let (first, end) = (store.min_offset().0, store.appended().reached());
    let found = decoded.found;
    let Some(rest) = decoded.manifest_position else {
        // A member with epochs has had its group's state, which can have imported tables but no record.
        let had_state = end > 0 || has_epochs && config.peers.is_some();
        if had_state && !found.contains(&Some(UNKNOWN)) {
            tracing::error!("the snapshot is missing; rebuilding the metadata from the log");
            let [topics, groups, offsets] = found.map(|it| it.unwrap_or(0).max(first));
            let positions = Positions { topics, groups, offsets, rest: first };
            return Ok(Origin { gap: Some(Gap::LostFiles), positions, ..Origin::default() });
        }
        let is_new = end == 0 && found == [None; 3];
        let [topics, groups, offsets] = found.map(|it| it.map_or(UNKNOWN, |it| it.max(first)));
        let positions = Positions { topics, groups, offsets, rest: UNKNOWN };
        let positions = if is_new { Positions::at(0) } else { positions };
        return Ok(Origin { base: is_new.then_some(0), positions, ..Origin::default() });
    };
    let Manifest { base, has_gap, gap, is_mirror, ref files, .. } = decoded.manifest;
    let mut gap = gap.or(has_gap.then_some(Gap::MissingRecords));
    let mut all = [0; 3];
    for (index, name) in MARKED_FILES.into_iter().enumerate() {
        let listed = files.get(name).copied().unwrap_or(UNKNOWN);
        all[index] = match found[index] {
            Some(own) if own == listed => own.max(rest),
            Some(own) if own < listed && own < first && listed != UNKNOWN => {
                if !is_leader || has_replicas(config) {
                    gap = Some(Gap::LostFiles);
                    continue;
                }
                let cause = format!(
                    "only an older version is readable, and retention has deleted the log between \
                     its offset {own} and offset {first} (to use that version, remove its key \
                     \"hotfire\"; a replica can instead start with an empty store)"
                );
                return Err(StartError::Table { path: config.table_path(name), cause });
            }
            Some(own) => own,
            // RocketMQ creates some tables only when it needs them.
            None if files.is_empty() && gap.is_none() => UNKNOWN,
            None => {
                tracing::warn!(name, "a metadata file is missing; rebuilding it from the log");
                if base != Some(0) || first > 0 {
                    gap = Some(Gap::LostFiles);
                }
                0
            }
        };
    }
    let [topics, groups, offsets] = all;
    let is_foreign = all.contains(&UNKNOWN);
    let positions = Positions {
        topics,
        groups,
        offsets,
        rest: if offsets == UNKNOWN { UNKNOWN } else { rest },
    };
    if positions.min() < first {
        gap = gap.max(Some(Gap::MissingRecords));
        if is_leader {
            let position = positions.min();
            tracing::error!(position, first, "metadata changes before the log's start are lost");
        }
    }
    let base = base.filter(|_| !is_foreign);
    let positions = positions.map(|position| position.max(first));
    Ok(Origin { base, gap, is_mirror, positions })
}
