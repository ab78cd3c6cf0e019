//! Loads a snapshot into the [`Machine`], and determines from which offset the log applies to it.
//!
//! | File | Position |
//! |---|---|
//! | Listed in the manifest | The manifest's |
//! | Newer than the manifest, or an older `.bak` | Its own |
//! | Without a mark, because RocketMQ or an older version wrote it | Unknown, until a leader adopts it |
//! | Missing, although the manifest lists it | The start of the log |

use std::collections::BTreeMap;
use std::fmt::Display;

use message::{delay, topic};
use runtime::{Clock, Disk, Rng};
use serde::de::DeserializeOwned;
use store::Store;

use crate::config::BrokerConfig;
use crate::consume::offsets::Offsets;
use crate::delay::compat_files::CompatFiles;
use crate::error::StartError;
use crate::metadata::groups::Groups;
use crate::metadata::table_file;
use crate::metadata::topics::Topics;
use crate::pop::request_modes::{self, RequestModes};
use crate::replicated::machine::{Lineage, Machine, Positions, UNKNOWN};
use crate::replicated::mark::{self, Mark};
use crate::replicated::snapshot::{
    self, CHECKS_FILE, GROUPS_FILE, MANIFEST_FILE, MARKED_FILES, Manifest, OFFSETS_FILE, Saved,
    TOPICS_FILE, Written,
};

/// A parsed file. The mark is an error if it does not match the contents.
type Parsed<T, E> = (T, Result<Option<Mark<E>>, String>);

/// A table, and the position and extra state of its mark.
pub(super) struct Loaded<T, E> {
    pub(super) table: T,
    /// `None` if the file is missing.
    pub(super) position: Option<u64>,
    pub(super) extra: E,
}

/// Parses a file with an optional mark.
pub(super) fn parse<T, E: DeserializeOwned, D: Display>(
    text: &[u8],
    table: impl Fn(&[u8]) -> Result<T, D>,
) -> Result<Parsed<T, E>, String> {
    Ok((table(text).map_err(|error| error.to_string())?, mark::read(text)))
}

/// Separates a parsed file into its parts, or returns the cause if its mark is invalid.
pub(super) fn check<T, E: Default>((table, mark): Parsed<T, E>) -> Result<Loaded<T, E>, String> {
    let Mark { position, extra } = mark?.unwrap_or(Mark { position: UNKNOWN, extra: E::default() });
    Ok(Loaded { table, position: Some(position), extra })
}

/// Parses a manifest, which has no fields apart from its mark.
pub(super) fn parse_manifest(text: &[u8]) -> Result<Parsed<(), Manifest>, String> {
    let mark = mark::read(text)?.ok_or("it has no checksum")?;
    Ok(((), Ok(Some(mark))))
}

async fn read<T: Default, E: Default>(
    disk: &Disk,
    path: String,
    parse: impl Fn(&[u8]) -> Result<Parsed<T, E>, String>,
) -> Result<Loaded<T, E>, StartError> {
    let Some(parsed) = table_file::load(disk, &path, parse).await? else {
        return Ok(Loaded { table: T::default(), position: None, extra: E::default() });
    };
    // An edit is indistinguishable from corruption, so using the backup could undo an edit.
    check(parsed).map_err(|cause| StartError::Table {
        cause: format!(
            "{cause} (to keep a manual edit, remove the key \"hotfire\" from the file; to rebuild \
             the file from its backup and the log, delete the file)"
        ),
        path,
    })
}

/// Loads the snapshot of a store that has just been opened. Also returns true if there was no
/// topic file.
///
/// # Errors
/// Returns an error that names the file if it is corrupt and cannot be rebuilt.
pub(crate) async fn load(
    (disk, clock): (&Disk, &Clock),
    config: &BrokerConfig,
    store: &Store,
) -> Result<(Machine, Saved, bool), StartError> {
    let path = |name| config.table_path(name);
    let topics = read(disk, path(TOPICS_FILE), |text| parse(text, Topics::from_json)).await?;
    let groups: Loaded<_, ()> =
        read(disk, path(GROUPS_FILE), |text| parse(text, Groups::from_json)).await?;
    let offsets = read(disk, path(OFFSETS_FILE), |text| parse(text, Offsets::from_json)).await?;
    let manifest = read(disk, path(MANIFEST_FILE), parse_manifest).await?;
    let modes = table_file::load(disk, &path(request_modes::FILE), RequestModes::from_json).await?;
    let parse_checks = |text: &[u8]| serde_json::from_slice::<BTreeMap<u64, u32>>(text);
    let checks = table_file::load(disk, &path(CHECKS_FILE), parse_checks).await?;
    let compat_files = CompatFiles::read(disk, config).await?;

    let found = [topics.position, groups.position, offsets.position];
    let lineage = lineage(config, store, found, &manifest)?;
    let machine = Machine { compat_files, ..Machine::default() };
    *machine.lineage.lock() = lineage;
    machine.change_topics(|table| table.replace(topics.table, topics.extra));
    machine.change_groups(|table| *table = groups.table);
    machine.offsets.lock().replace(offsets.table, offsets.extra);
    *machine.request_modes.lock() = modes.unwrap_or_default();
    *machine.checks.lock() = checks.unwrap_or_default();

    let mut saved = Saved { position: lineage.positions.min(), ..Saved::default() };
    for (index, version) in snapshot::versions(&machine).into_iter().enumerate() {
        // The file may have been loaded from its backup.
        let is_listed = manifest.extra.files.get(MARKED_FILES[index]) == found[index].as_ref();
        let position = found[index].unwrap_or(UNKNOWN);
        saved.marked[index] = Written { version, position, copies: u8::from(is_listed) };
    }
    saved.has_stale_base = manifest.extra.base.is_some() && lineage.base.is_none();
    if !found.contains(&Some(UNKNOWN)) {
        *machine.extras.lock() = manifest.extra.extras;
    }
    add_defaults(&machine, config, clock.now_ms());
    machine.compat_files.lower_to(|level| {
        if store.lost_deliveries() {
            return 0;
        }
        queue_end(store, topic::SCHEDULE, delay::queue_id(level))
    });
    saved.texts.extend(snapshot::encode_unmarked(&machine));
    runtime::sim_check!(super::digest::loaded(&machine, config));
    runtime::sim_check!(machine.offsets.lock().check_pop_states());
    runtime::sim_assert!(
        saved.position <= lineage.positions.min(),
        "retention could delete records that the replay needs"
    );
    Ok((machine, saved, found[0].is_none()))
}

/// Adds the system topics and groups, which each broker derives from its own configuration.
pub(super) fn add_defaults(machine: &Machine, config: &BrokerConfig, now_ms: u64) {
    machine.change_topics(|topics| topics.add_system_topics(config, now_ms));
    let groups = machine.groups.lock().clone();
    if message::group::BUILT_IN.iter().any(|group| groups.get(group).is_none()) {
        machine.change_groups(|table| *table = (*groups).clone().with_built_in_groups(now_ms));
    }
}

/// Combines the positions that were `found` in the marked files with the manifest.
fn lineage(
    config: &BrokerConfig,
    store: &Store,
    found: [Option<u64>; 3],
    manifest: &Loaded<(), Manifest>,
) -> Result<Lineage, StartError> {
    let (first, end) = (store.min_offset().0, store.appended().reached());
    let Some(rest) = manifest.position else {
        let is_new = end == 0 && found == [None; 3];
        let [topics, groups, offsets] = found.map(|it| it.map_or(UNKNOWN, |it| it.max(first)));
        let positions = Positions { topics, groups, offsets, rest: UNKNOWN };
        let positions = if is_new { Positions::at(0) } else { positions };
        return Ok(Lineage { base: is_new.then_some(0), positions, ..Lineage::default() });
    };
    let Manifest { base, mut has_gap, ref files, .. } = manifest.extra;
    let mut all = [0; 3];
    for (index, name) in MARKED_FILES.into_iter().enumerate() {
        let listed = files.get(name).copied().unwrap_or(UNKNOWN);
        all[index] = match found[index] {
            Some(own) if own == listed => own.max(rest),
            Some(own) if own < listed && own < first && listed != UNKNOWN => {
                let cause = format!(
                    "only an older version is readable, and retention has deleted the log between \
                     its offset {own} and offset {first} (to use that version, remove its key \
                     \"hotfire\"; a replica can instead start with an empty store)"
                );
                return Err(StartError::Table { path: config.table_path(name), cause });
            }
            Some(own) => own,
            None => {
                tracing::warn!(name, "a metadata file is missing; rebuilding it from the log");
                has_gap |= base != Some(0);
                0
            }
        };
    }
    let [topics, groups, offsets] = all;
    let is_foreign = all.contains(&UNKNOWN);
    let positions =
        Positions { topics, groups, offsets, rest: if is_foreign { UNKNOWN } else { rest } };
    if positions.min() < first {
        has_gap = true;
        if !config.is_slave() {
            let position = positions.min();
            tracing::error!(position, first, "metadata changes before the log's start are lost");
        }
    }
    let base = base.filter(|_| !is_foreign);
    let positions = positions.map(|position| position.max(first));
    Ok(Lineage { base, has_gap, is_saved: base.is_some(), positions })
}

/// Prepares the state of a broker that is about to lead. If the state has no base, or includes
/// records that the log lacks, it is adopted as the state at the end of the log under a new base.
/// Returns true in that case.
pub(crate) fn adopt(machine: &Machine, store: &Store, applied: u64, rng: &Rng) -> bool {
    let end = store.appended().reached();
    let mut lineage = machine.lineage.lock();
    // A gap stays recorded, so that the broker requests a snapshot when it follows again.
    let positions = lineage.positions.map(|position| position.max(applied));
    if lineage.base.is_some() && positions.max() <= end {
        return false;
    }
    let base = Some(rng.stream("broker/base").next_u64().max(1));
    let adopted = positions.map(|position| position.min(end));
    *lineage = Lineage { base, has_gap: false, is_saved: false, positions: adopted };
    drop(lineage);
    let is_ahead = positions.all().iter().any(|at| *at > end && *at != UNKNOWN);
    if is_ahead {
        tracing::warn!(end, "the metadata is ahead of the log; rewinding it to the log's end");
        machine.offsets.lock().rewind_transactions();
        machine.checks.lock().clear();
        machine.compat_files.lower_to(|_| 0);
    }
    machine.change_topics(|topics| {
        topics.lower_deletions(end, |topic, id| queue_end(store, topic, id));
        topics.import_queue_starts(&store.deleted_queues());
    });
    let lowered = machine
        .offsets
        .lock()
        .lower_to(|topic, id| u32::try_from(id).map_or(0, |id| queue_end(store, topic, id) as i64));
    if lowered > 0 {
        tracing::warn!(lowered, "lowered committed offsets that were beyond their queues' ends");
    }
    true
}

/// Returns the offset after a queue's last message, whether or not that message is visible yet.
fn queue_end(store: &Store, topic: &str, id: u32) -> u64 {
    store.find_queue(topic, id).map_or(0, |queue| queue.appended_end().max(queue.known_end()).0)
}
