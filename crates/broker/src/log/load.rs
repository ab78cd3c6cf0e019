//! Loads a snapshot into the [`Machine`], and determines from which offset the log applies to it.
//!
//! | File | Position |
//! |---|---|
//! | Listed in the manifest | The manifest's |
//! | Newer than the manifest, or an older `.bak` | Its own |
//! | Without a mark, because RocketMQ or an older version wrote it | Unknown, until a leader adopts it |
//! | Lost | The start of the log, with a gap unless the log is known to contain the whole state |

use std::io::ErrorKind;

use message::{delay, topic};
use runtime::{Disk, Rng, Runtime};
use state::{Positions, Table, UNKNOWN};
use store::Store;

use crate::base::{BrokerConfig, StartError, table_file};
use crate::log::checks::check_pop_states;
use crate::log::compat_files::CompatFiles;
use crate::log::files::{Decoded, MANIFEST_FILE, MARKED_FILES, Manifest, Source, has_replicas};
use crate::log::lineage::{Gap, Lineage};
use crate::log::machine::Machine;
use crate::log::snapshot::{Saved, Written};
use crate::log::system_topics::system_topics;
use crate::log::tier_file::SavedTier;
use crate::log::{digest, mark, verify};

/// Loads the snapshot of a store that has just been opened. Also returns true if there was no
/// topic file.
///
/// # Errors
/// Returns an error that names the file if it is corrupt and cannot be rebuilt.
pub(crate) async fn load(
    runtime: &Runtime,
    config: &BrokerConfig,
    store: &Store,
    is_leader: bool,
    has_epochs: bool,
) -> Result<(Machine, Saved, bool), StartError> {
    let (mut machine, disk) = (Machine::default(), &runtime.disk);
    let decoded = Source::Disk(disk, config).read_all().await?;
    machine.compat_files = CompatFiles::read(disk, config).await?;
    let has_rebuilt_offsets = store.has_rebuilt_expired_offsets().await;
    // A master recovers these files' contents from its delay index and from its slaves' handshakes.
    let lost = lost_file(&decoded, has_rebuilt_offsets);
    let decoded = match lost.filter(|_| config.peers.is_some() || !is_leader) {
        Some(name) => record_lost_file(disk, config, decoded, name).await?,
        None => decoded,
    };
    if has_rebuilt_offsets && let Err(error) = store.clear_rebuilt_expired_offsets().await {
        tracing::warn!(%error, "failed to save expired.json; retrying");
    }
    let mut lineage = lineage(config, store, &decoded, is_leader, has_epochs)?;
    if decoded.has_lost_tier {
        lineage.add_gap(Gap::LostFiles);
    }
    if verify::has_mismatch(&decoded.altered) {
        let parts = &decoded.altered;
        tracing::error!(
            ?parts,
            "the metadata in config/ does not match its recorded digest; a replica needs a \
             snapshot, and a single broker continues with that metadata"
        );
        machine.digests.lock().mismatches += 1;
        // Unlike a mismatch with the leader, this proves which replica is faulty.
        lineage.add_gap(Gap::LostFiles);
    }
    let Decoded {
        mut state,
        local_commits,
        leases,
        found,
        manifest,
        manifest_position,
        has_stale_exports,
        ..
    } = decoded;
    state.delays = state.delays.lowered_to(|level| match store.lost_deliveries() {
        true => 0,
        false => queue_end(store, topic::SCHEDULE, delay::queue_id(level)),
    });
    *machine.lineage.lock() = lineage;
    machine.local.lock().commits = local_commits;
    machine.replace(|empty| *empty = state);
    let mut saved = Saved { position: lineage.positions.min(), leases, ..Saved::default() };
    for (index, version) in machine.snapshot().marked_versions().into_iter().enumerate() {
        // The file may have been loaded from its backup.
        let is_listed = manifest.files.get(MARKED_FILES[index]) == found[index].as_ref();
        let position = found[index].unwrap_or(UNKNOWN);
        saved.marked[index] = Written { version, position, copies: u8::from(is_listed) };
    }
    saved.tier = SavedTier::loaded(&machine.state().tier);
    let is_import = manifest_position.is_none() && lineage.gap.is_none();
    saved.has_stale_base = (manifest.base.is_some() || is_import) && lineage.base.is_none();
    saved.manifest = manifest_position.map(|position| (position, manifest));
    add_defaults(&machine, config, runtime.clock.now_ms());
    if !has_stale_exports {
        saved.texts.extend(machine.snapshot().encode_unmarked());
    }
    runtime::sim_check!(digest::loaded(&machine, config));
    runtime::sim_check!(check_pop_states(&machine.state().offsets));
    runtime::sim_assert!(
        saved.position <= lineage.positions.min(),
        "retention could delete records that the replay needs"
    );
    Ok((machine, saved, found[0].is_none()))
}

/// Returns the name of a missing part of the snapshot that has no position.
fn lost_file(decoded: &Decoded, has_rebuilt_offsets: bool) -> Option<&'static str> {
    if !decoded.has_delays && decoded.manifest.base.is_some() {
        return Some("config/delayOffset.json");
    }
    // The versions that know no log start did not write this file.
    (has_rebuilt_offsets && decoded.state.log_start.is_some()).then_some("expired.json")
}

/// Durably records the gap that a lost file leaves, because startup creates that file again.
async fn record_lost_file(
    disk: &Disk,
    config: &BrokerConfig,
    mut decoded: Decoded,
    name: &str,
) -> Result<Decoded, StartError> {
    let Some(position) = decoded.manifest_position else { return Ok(decoded) };
    tracing::error!("{name} is missing; this replica needs a snapshot");
    (decoded.manifest.has_gap, decoded.manifest.gap) = (true, Some(Gap::LostFiles));
    let path = config.table_path(MANIFEST_FILE);
    match table_file::replace(disk, &path, &mark::add(b"{}", position, &decoded.manifest)).await {
        Err(source) if source.kind() != ErrorKind::StorageFull => {
            Err(StartError::Disk { path, source })
        }
        // On a full disk, the next snapshot records the gap.
        _ => Ok(decoded),
    }
}

/// Adds the system topics and groups, which each broker derives from its own configuration.
pub(super) fn add_defaults(machine: &Machine, config: &BrokerConfig, now_ms: u64) {
    machine.replace(|state| {
        state.topics = state.topics.clone().with_defaults(system_topics(config), now_ms);
        state.groups = state.groups.clone().with_built_in_groups(now_ms);
    });
}

/// Combines the positions in the marked files with the manifest.
fn lineage(
    config: &BrokerConfig,
    store: &Store,
    decoded: &Decoded,
    is_leader: bool,
    has_epochs: bool,
) -> Result<Lineage, StartError> {
    let (first, end) = (store.min_offset().0, store.appended().reached());
    let found = decoded.found;
    let Some(rest) = decoded.manifest_position else {
        // A member with epochs has had its group's state, which can have imported tables but no record.
        let had_state = end > 0 || has_epochs && config.peers.is_some();
        if had_state && !found.contains(&Some(UNKNOWN)) {
            tracing::error!(
                "config/snapshot.json is missing; rebuilding the metadata from the log"
            );
            let [topics, groups, offsets] = found.map(|it| it.unwrap_or(0).max(first));
            let positions = Positions { topics, groups, offsets, rest: first };
            return Ok(Lineage { gap: Some(Gap::LostFiles), positions, ..Lineage::default() });
        }
        let is_new = end == 0 && found == [None; 3];
        let [topics, groups, offsets] = found.map(|it| it.map_or(UNKNOWN, |it| it.max(first)));
        let positions = Positions { topics, groups, offsets, rest: UNKNOWN };
        let positions = if is_new { Positions::at(0) } else { positions };
        return Ok(Lineage { base: is_new.then_some(0), positions, ..Lineage::default() });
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
    let positions =
        Positions { topics, groups, offsets, rest: if is_foreign { UNKNOWN } else { rest } };
    if positions.min() < first {
        gap = gap.max(Some(Gap::MissingRecords));
        if is_leader {
            let position = positions.min();
            tracing::error!(position, first, "metadata changes before the log's start are lost");
        }
    }
    let base = base.filter(|_| !is_foreign);
    let positions = positions.map(|position| position.max(first));
    Ok(Lineage { base, gap, is_saved: base.is_some(), is_mirror, positions })
}

/// Prepares the state of a broker that is about to lead. If the state has no base, or includes
/// records that the log lacks, it is adopted as the state at the end of the log under a new base.
/// Returns true in that case.
pub(crate) fn adopt(machine: &Machine, store: &Store, applied: u64, rng: &Rng) -> bool {
    let end = store.appended().reached();
    let mut lineage = machine.lineage.lock();
    // A gap stays recorded, because another replica may have a better state.
    let positions = lineage.positions.map(|position| position.max(applied));
    if lineage.base.is_some() && positions.max().max(machine.state().tier.position) <= end {
        return false;
    }
    let base = Some(rng.stream("broker/base").next_u64().max(1));
    let adopted = positions.map(|position| position.min(end));
    *lineage = Lineage { base, is_saved: false, is_mirror: false, positions: adopted, ..*lineage };
    drop(lineage);
    let is_ahead = positions.all().iter().any(|at| *at > end && *at != UNKNOWN);
    machine.replace(|state| {
        if is_ahead {
            tracing::warn!(end, "the metadata is ahead of the log; rewinding it to the log's end");
            state.offsets = state.offsets.clone().with_transactions_rewound();
            (state.checks, state.delays) = (Table::default(), state.delays.lowered_to(|_| 0));
        }
        let known = state.topics.clone();
        let end_of = |topic: &str, id| match queue_end(store, topic, id) {
            // Only the snapshot knows a queue that was deleted before the start of this log.
            0 if store.min_offset().0 > 0 => known.queue_start(topic, id),
            next => next,
        };
        let topics = known.clone().lowered_to(end, end_of);
        state.topics = topics.with_queue_starts(&store.deleted_queues());
        let (offsets, lowered) = state
            .offsets
            .lowered_to(|topic, id| u32::try_from(id).map_or(0, |id| end_of(topic, id) as i64));
        state.offsets = offsets;
        state.offsets.fences = state.offsets.fences.lowered_to(end);
        state.log_start = state.log_start.map(|start| start.min(end));
        state.tier.lower_to(end);
        if lowered > 0 {
            tracing::warn!(
                lowered,
                "lowered committed offsets that were beyond their queues' ends"
            );
        }
    });
    true
}

/// Returns the offset after a queue's last message, whether or not that message is visible yet.
fn queue_end(store: &Store, topic: &str, id: u32) -> u64 {
    store.find_queue(topic, id).map_or(0, |queue| queue.appended_end().max(queue.known_end()).0)
}
