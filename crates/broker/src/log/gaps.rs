//! Resolves a gap in the state when no leader can send a snapshot.
//!
//! | Replica | Resolution |
//! |---|---|
//! | Without other replicas | Adopts its state, which it has rebuilt from the log as far as possible |
//! | An elected leader | If the election allows it, fetches another member's state or adopts its own |
//! | A master with slaves | Fetches the state of a slave at startup |

use std::time::Duration;

use ha::Ha;

use crate::base::StartError;
use crate::log::chunks;
use crate::log::lineage::Gap;
use crate::log::snapshot::Snapshots;

/// The interval between two checks for a gap, and between two requests for a slave's state.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long a master that has lost files waits for its slaves.
const SLAVE_WAIT_MAX: Duration = Duration::from_secs(10);
/// The number of checks without a leader after which a majority dismisses its digest mismatches.
const DISMISSED_AFTER: u32 = 5;

/// Resolves the gap of a leader that has not started to serve yet.
///
/// # Errors
/// Returns an error if a master has lost files, and would overwrite the state of a slave.
pub(crate) async fn resolve_at_start(
    snapshots: &Snapshots,
    is_promoted: bool,
) -> Result<(), StartError> {
    let gap = snapshots.machine.lineage.lock().gap;
    let Some(gap) = gap.filter(|_| snapshots.is_leader()) else { return Ok(()) };
    if let Some(ha) = &snapshots.ha {
        if let Some(election) = ha.election() {
            if !election.may_adopt_state() {
                return Ok(());
            }
            // After `accept-loss`, a member with a shorter log can still have an intact state.
            if let Err(cause) = recover_from_peers(snapshots, ha, gap).await {
                tracing::warn!(cause, "failed to recover the metadata from another member");
            }
        } else if let Err(cause) = recover_from_slaves(snapshots, ha, gap).await {
            if gap != Gap::LostFiles {
                // The base is unchanged, so the slaves keep their state for the next startup.
                tracing::error!(cause, "failed to recover the missing metadata changes");
                return Ok(());
            }
            if !is_promoted {
                let cause = format!(
                    "failed to recover the lost metadata files from a slave: {cause}; start the \
                     slave and then this broker, or run `hotfire promote {}`. If no slave has \
                     survived, delete replication.json to continue with the metadata in the log",
                    snapshots.name
                );
                let path = snapshots.config().table_dir();
                return Err(StartError::Disk { path, source: std::io::Error::other(cause) });
            }
        }
    }
    snapshots.accept_gap();
    if let Err(error) = snapshots.save().await {
        tracing::error!(%error, "failed to write a metadata snapshot; retrying");
    }
    Ok(())
}

/// Like [`recover_from_peers`], but waits for the slaves after a loss of files.
async fn recover_from_slaves(snapshots: &Snapshots, ha: &Ha, gap: Gap) -> Result<(), String> {
    let deadline = snapshots.clock.monotonic() + SLAVE_WAIT_MAX;
    loop {
        let result = recover_from_peers(snapshots, ha, gap).await;
        if result.is_ok() || gap != Gap::LostFiles || snapshots.clock.monotonic() >= deadline {
            return result;
        }
        snapshots.clock.sleep(INTERVAL).await;
    }
}

/// Installs the state of another replica. Also succeeds if no replica has a better state.
async fn recover_from_peers(snapshots: &Snapshots, ha: &Ha, gap: Gap) -> Result<(), String> {
    let mut result = Ok(());
    for peer in ha.other_replicas() {
        match recover_from(snapshots, ha, &peer, gap).await {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(cause) => result = Err(format!("{peer}: {cause}")),
        }
    }
    result
}

/// Returns true if the state of `peer` was installed, and false if it is no better than this state.
async fn recover_from(
    snapshots: &Snapshots,
    ha: &Ha,
    peer: &str,
    gap: Gap,
) -> Result<bool, String> {
    let response = ha.request_state(peer).await.map_err(|error| error.to_string())?;
    let Some((mut reader, common)) = response else { return Ok(false) };
    let received = chunks::receive(&mut reader).await?;
    let (store, at) = (&snapshots.store, received.positions());
    let is_continued = store.min_offset().0 <= at.min() && at.max() <= common;
    if gap != Gap::LostFiles {
        let has_same_base = received.decoded.manifest.base == snapshots.machine.lineage.lock().base;
        let is_readable = store.quarantined().iter().all(|range| range.to <= at.min());
        if !(is_continued && has_same_base && is_readable) {
            return Ok(false);
        }
    } else if !is_continued {
        return Err("this log does not continue the slave's metadata".into());
    }
    snapshots.install(received).await?;
    store.continue_queues(&snapshots.state().topics.all_queue_starts());
    tracing::warn!(peer, "recovered the metadata from another replica");
    Ok(true)
}

/// Dismisses a digest mismatch that keeps a group from electing a leader. Never returns. Cancel safe.
pub(crate) async fn watch_mismatch(snapshots: &Snapshots, ha: &Ha) {
    let Some(election) = ha.election() else { return std::future::pending().await };
    let mut leaderless_checks = 0;
    loop {
        snapshots.clock.sleep(INTERVAL).await;
        let gap = snapshots.machine.lineage.lock().gap;
        if gap != Some(Gap::DigestMismatch) || ha.master_for_clients().is_some() {
            leaderless_checks = 0;
            continue;
        }
        // If a majority disagrees with a failed leader, that leader was probably the faulty replica.
        // The count continues when another voter has dismissed its mismatch first.
        let others = ha.voters().iter().filter(|it| it.is_reachable && !it.is_whole).count();
        leaderless_checks += u32::from(leaderless_checks > 0 || others + 1 >= election.majority());
        if leaderless_checks >= DISMISSED_AFTER {
            tracing::warn!("no reachable voter matches the last digest; dismissing the mismatch");
            snapshots.machine.lineage.lock().gap.take_if(|gap| *gap == Gap::DigestMismatch);
        }
    }
}
