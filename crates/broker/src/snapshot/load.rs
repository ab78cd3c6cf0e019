//! Chooses the snapshot from which a broker starts.
//!
//! | `state/` | `config/` | Result |
//! |---|---|---|
//! | Valid | Exports, even if they are corrupt or missing | The generation |
//! | Valid | A table without the key `hotfire` | The generation with that table |
//! | Any | Written later by an older version | The files in `config/` |
//! | Never written | Any | The files in `config/` |
//! | Lost, stale or foreign | Exports | A replica has a gap, and a single broker stops |

use std::io::{self, ErrorKind};
use std::sync::Arc;

use runtime::probe::Occasion;
use runtime::{Disk, Runtime};
use state::State;
use store::Store;
use store::state_files::{DIRECTORY, MANIFEST};

use super::adopt::{add_defaults, lower_delays, remove_defaults};
use super::compat::evidence::Evidence;
use super::compat::export::Exports;
use super::compat::files::{Source, has_replicas};
use super::compat::import::Importer;
pub(crate) use super::compat::import::Membership;
use super::generations::{Generations, Loaded};
use super::{Saved, SnapshotError};
use crate::base::{BrokerConfig, StartError};
use crate::log::checks::check_pop_states;
use crate::log::compat_files::CompatFiles;
use crate::log::lineage::Gap;
use crate::log::machine::{Machine, Snapshot};
use crate::log::system_topics::Names;
use crate::log::{digest, verify};

/// The result of [`load`].
pub(crate) struct Started {
    pub(crate) machine: Machine,
    pub(crate) saved: Saved,
    /// True if the store had no topics.
    pub(crate) is_new: bool,
}

/// Loads the snapshot of a store that has just been opened.
///
/// # Errors
/// Returns an error with the cause and the fix if the snapshot is lost and no replica can supply it.
pub(crate) async fn load(
    runtime: &Runtime,
    config: &BrokerConfig,
    store: &Store,
    membership: Membership,
) -> Result<Started, StartError> {
    let disk = &runtime.disk;
    let mut generations = Generations::new(disk, config);
    let mut importer = Importer::new(disk, config, store, membership);
    let Loaded { mut snapshot, altered } = choose(&mut generations, &mut importer).await?;
    if generations.latest.id == 0 {
        generations.latest.id = (runtime.rng.stream("broker/snapshot").next_u64() as u32).max(1);
    }
    if let Some(former) = &generations.former_names {
        remove_defaults(Arc::make_mut(&mut snapshot.state), former, store, runtime.clock.now_ms());
    }
    let is_new = snapshot.state.topics.names().next().is_none();
    let mut machine = Machine::new(CompatFiles::read(disk, config).await?);
    machine.retired_topics = generations.retired_names.iter().flat_map(Names::topics).collect();
    if verify::has_mismatch(&altered) {
        tracing::error!(
            ?altered,
            "the metadata does not match its recorded digest; a replica needs a snapshot, and a \
             single broker continues with that metadata"
        );
        machine.count_mismatch();
        // Unlike a mismatch with the leader, this proves which replica is faulty.
        snapshot.lineage.add_gap(Gap::LostFiles);
    }
    let first = store.min_offset().0;
    if snapshot.lineage.position < first {
        let position = std::mem::replace(&mut snapshot.lineage.position, first);
        snapshot.lineage.add_gap(Gap::MissingRecords);
        machine.has_skipped_segments = true;
        if membership.is_leader {
            tracing::error!(position, first, "metadata changes before the log's start are lost");
        }
    }
    if store.has_rebuilt_expired_offsets().await {
        // A master recovers the offsets from its slaves' handshakes.
        let needs_snapshot = config.peers.is_some() || !membership.is_leader;
        let recorded = record_lost_offsets(&mut generations, &mut snapshot, store, needs_snapshot);
        recorded.await.map_err(StartError::disk(config.root_path(DIRECTORY)))?;
    }
    let Snapshot { state, local_commits, lineage } = snapshot;
    let mut state = Arc::unwrap_or_clone(state);
    if lineage.base.is_none() {
        lower_delays(&mut state, store);
    }
    add_defaults(&mut state, config, runtime.clock.now_ms());
    if lineage.is_saved && lineage.gap.is_none() {
        runtime::sim_check!(digest::report(&state, config, lineage.position, Occasion::Loaded));
    }
    runtime::sim_check!(check_pop_states(&state.offsets));
    machine.local.lock().commits = local_commits;
    machine.install(state, lineage);
    let position = lineage.position.min(importer.replayed_from);
    let saved = Saved { generations, exports: Exports::default(), position };
    Ok(Started { machine, saved, is_new })
}

async fn choose(
    generations: &mut Generations,
    importer: &mut Importer<'_>,
) -> Result<Loaded, StartError> {
    let Importer { disk, config, store, membership, .. } = *importer;
    let generation = generations.load(store.min_offset().0).await;
    let evidence = Evidence::find(disk, config, &generations.imported).await?;
    generations.imported.extend(evidence.hashes());
    // Operators seed a new broker with the files of another.
    let is_unused = store.appended().reached() == 0 && !membership.has_epochs;
    let cause = match generation {
        Err(error @ (SnapshotError::Io(_) | SnapshotError::Version(_))) => {
            return Err(unusable(config, error.to_string()));
        }
        Ok(Some(loaded)) => {
            let lineage = loaded.snapshot.lineage;
            // An older version may have truncated the log before the generation.
            let position = Some(lineage.position).filter(|at| *at <= store.appended().reached());
            if evidence.has_older_version(position.unwrap_or(0)) {
                return importer.import_all().await;
            }
            let conflict = evidence.conflict(generations.latest, lineage, store.min_offset().0);
            if conflict.is_none() {
                evidence.report_ignored(disk, config, &loaded.snapshot.state).await;
                let snapshot = importer.import_edits(loaded.snapshot, evidence).await?;
                return Ok(Loaded { snapshot, ..loaded });
            }
            conflict
        }
        _ if evidence.has_older_version(0) => None,
        Ok(None) if !evidence.has_exports || is_unused => None,
        Ok(None) => Some(SnapshotError::Missing(MANIFEST.to_owned())),
        Err(cause) => Some(cause),
    };
    // A crash before the next export must not make the two directories look unrelated.
    generations.latest = evidence.exported.unwrap_or(generations.latest);
    match cause {
        Some(cause) => replace_lost(cause, generations.may_import().await, importer).await,
        None => importer.import_all().await,
    }
}

/// Returns the tables with which a broker starts after the loss of its snapshot.
async fn replace_lost(
    cause: SnapshotError,
    may_import: bool,
    importer: &mut Importer<'_>,
) -> Result<Loaded, StartError> {
    let Importer { config, membership, .. } = *importer;
    let is_alone = membership.is_leader && !membership.has_peers && !has_replicas(config);
    if may_import {
        let loaded = importer.import_all().await?;
        if is_alone || loaded.snapshot.lineage.base.is_some() {
            tracing::warn!(%cause, "rebuilt the snapshot from config/ and the log");
            return Ok(loaded);
        }
    } else if is_alone {
        let first = match cause {
            SnapshotError::Foreign => {
                "if config/ is the copy, delete config/snapshot.json and its .bak. Otherwise move state/ aside, and "
            }
            SnapshotError::Stale => "move state/ aside, and ",
            _ => "",
        };
        let fix = "run `hotfire store repair` on this store to rebuild it from config/ and the log";
        return Err(unusable(
            config,
            format!("the metadata snapshot is lost: {cause}; {first}{fix}"),
        ));
    }
    tracing::error!(%cause, "the metadata snapshot is lost; this replica needs another replica's");
    // These tables matter only if the operator accepts the loss.
    let mut snapshot =
        importer.import_all().await.map(|loaded| loaded.snapshot).unwrap_or_default();
    snapshot.lineage.add_gap(Gap::LostFiles);
    Ok(Loaded { snapshot, altered: Vec::new() })
}

fn unusable(config: &BrokerConfig, cause: String) -> StartError {
    StartError::Disk {
        path: config.root_path(DIRECTORY),
        source: io::Error::new(ErrorKind::InvalidData, cause),
    }
}

/// Moves the evidence that `expired.json` was lost from that file to the snapshot.
async fn record_lost_offsets(
    generations: &mut Generations,
    snapshot: &mut Snapshot,
    store: &Store,
    needs_snapshot: bool,
) -> io::Result<()> {
    // The versions that know no log start did not write the file.
    if needs_snapshot && snapshot.state.log_start.is_some() {
        // A replica that has just discarded its log has lost no file.
        if store.appended().reached() > store.min_offset().0 {
            tracing::error!("expired.json was lost; this replica needs a snapshot");
        }
        snapshot.lineage.add_gap(Gap::LostFiles);
        match generations.save(snapshot).await {
            Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(()),
            saved => saved?,
        }
    }
    if let Err(error) = store.clear_rebuilt_expired_offsets().await {
        tracing::warn!(%error, "failed to save expired.json; retrying");
    }
    Ok(())
}

/// Returns the state in the snapshot of a stopped broker, for offline commands.
pub(crate) async fn saved_state(
    disk: &Disk,
    config: &BrokerConfig,
) -> Result<Arc<State>, StartError> {
    let mut generations = Generations::new(disk, config);
    let generation = generations.load(0).await;
    let evidence = Evidence::find(disk, config, &generations.imported).await?;
    match generation {
        Ok(Some(loaded)) if !evidence.has_older_version(loaded.snapshot.lineage.position) => {
            Ok(loaded.snapshot.state)
        }
        Err(cause) if !evidence.has_older_version(0) => Err(unusable(config, cause.to_string())),
        _ => Ok(Source::Disk(disk, config).read_all().await?.state.into()),
    }
}
